//! The reason why a step or a recovery violates one of the common properties.

use std::fmt::Debug;
use std::sync::Arc;

use quorate::durable::{ApplyError, RecoverError};

use super::{CHOICES_DECLARED, STEPS_NEVER_PANIC};
use crate::node::{RECORDS_APPLY, RECOVERY_RESTORES_STATE};
use crate::panics::last_suppressed;

/// The property that each message can cross a real network. Reports list it only when it is violated.
pub(crate) const MESSAGES_DECODE: &str = "each message can be encoded and decoded";

/// A property violation, with an optional explanation. The explanation is only printed in traces, and is
/// ignored when worlds are compared.
#[derive(Clone, Debug)]
pub(crate) struct Breach {
    pub(crate) property: &'static str,
    /// An `Arc<Reason>` is one word, unlike a `String` or an `Arc<str>`. That matters because every `World`
    /// has a field of this type.
    pub(crate) reason: Option<Arc<Reason>>,
}

/// A sentence that explains a violation, such as a panic message.
#[derive(Debug)]
pub(crate) struct Reason(pub(crate) String);

impl Breach {
    /// A violation that needs no reason.
    pub(crate) const fn of(property: &'static str) -> Self {
        Self { property, reason: None }
    }

    fn because(property: &'static str, reason: String) -> Self {
        Self { property, reason: Some(Arc::new(Reason(reason))) }
    }

    /// The violation for a panic in a machine's method. Call it right after catching the panic, because the
    /// message is read from a thread-local.
    pub(crate) fn machine_panicked() -> Self {
        Self::because(STEPS_NEVER_PANIC, format!("It {}", last_panic()))
    }

    pub(crate) fn undeclared_choices(ranges: &[u32]) -> Self {
        Self::because(CHOICES_DECLARED, format!("It calls `cx.choose` with {ranges:?}"))
    }

    /// The violation for a panic during recovery. Call it right after catching the panic, because the message
    /// is read from a thread-local.
    pub(crate) fn recovery_panicked() -> Self {
        Self::because(RECOVERY_RESTORES_STATE, format!("`recover` {}", last_panic()))
    }

    pub(crate) fn recovery_failed(error: &RecoverError) -> Self {
        Self::because(RECOVERY_RESTORES_STATE, format!("`recover` fails: {error}"))
    }

    pub(crate) fn state_differs(difference: &str) -> Self {
        Self::because(RECOVERY_RESTORES_STATE, format!("`check_durable_state` fails: {difference}"))
    }

    pub(crate) fn undecodable(message: &dyn Debug, error: &str) -> Self {
        Self::because(MESSAGES_DECODE, format!("{message:?} cannot: {error}"))
    }

    pub(crate) fn record_refused(error: &ApplyError) -> Self {
        Self::because(RECORDS_APPLY, format!("The disk refuses a record: {error}"))
    }
}

fn last_panic() -> String {
    last_suppressed().unwrap_or_else(|| "panicked".to_owned())
}
