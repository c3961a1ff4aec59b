//! Type-erased messages, timers, requests and actions (see `erased.rs`).

use std::any::Any;
use std::convert::Infallible;
use std::fmt;
use std::mem::discriminant;
use std::sync::Arc;

use serde::Serialize;
use serde_json::value::RawValue;

use super::downcast;
use crate::network::Envelope;
use crate::replay::{RecordedTrace, RecordedTraceOf, Trace, TraceOf};
use crate::spec::Spec;
use crate::world::{Action, ActionOf, CrashPoint, Script};

/// An action of any protocol.
pub(crate) type AnyAction = Action<AnyValue, AnyValue, AnyValue>;
/// A message of any protocol, with its sender and its receiver.
pub(crate) type AnyEnvelope = Envelope<AnyValue>;
/// A trace of any protocol.
pub(crate) type AnyTrace = Trace<AnyAction>;

/// A type-erased message, timer or request.
#[derive(Clone)]
pub(crate) struct AnyValue(Arc<dyn Content>);

/// The trait object inside an [`AnyValue`].
pub(crate) trait Content: Any + fmt::Debug + Send + Sync {
    fn equals(&self, other: &AnyValue) -> bool;
    /// Whether both are the same variant of an enum. Always true for other types.
    fn is_same_variant(&self, other: &AnyValue) -> bool;
    fn to_json(&self) -> serde_json::Result<Box<RawValue>>;
    /// Appends the postcard encoding of this value to `bytes`.
    fn append_postcard(&self, bytes: &mut Vec<u8>);
}

impl<T: Any + Eq + fmt::Debug + Serialize + Send + Sync> Content for T {
    fn equals(&self, other: &AnyValue) -> bool {
        self == other.typed::<T>()
    }

    fn is_same_variant(&self, other: &AnyValue) -> bool {
        discriminant(self) == discriminant(other.typed::<T>())
    }

    fn to_json(&self) -> serde_json::Result<Box<RawValue>> {
        serde_json::value::to_raw_value(self)
    }

    fn append_postcard(&self, bytes: &mut Vec<u8>) {
        // Postcard cannot encode some types, such as sequences of unknown length. We then append only a prefix of
        // the value, which is still deterministic.
        let _ = postcard::to_extend(self, bytes);
    }
}

impl AnyValue {
    pub(crate) fn new(value: impl Content) -> Self {
        Self(Arc::new(value))
    }

    pub(crate) fn copy_of<T: Content + Clone>(value: &T) -> Self {
        Self::new(value.clone())
    }

    pub(crate) fn typed<T: Any>(&self) -> &T {
        downcast(&*self.0)
    }

    fn to_typed<T: Any + Clone>(&self) -> T {
        self.typed::<T>().clone()
    }
}

impl std::ops::Deref for AnyValue {
    type Target = dyn Content;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

impl PartialEq for AnyValue {
    fn eq(&self, other: &Self) -> bool {
        self.0.equals(other)
    }
}

impl fmt::Debug for AnyValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl AnyEnvelope {
    pub(crate) fn of<M: Content + Clone>(envelope: &Envelope<M>) -> Self {
        Self { from: envelope.from, to: envelope.to, message: AnyValue::copy_of(&envelope.message) }
    }
}

impl AnyAction {
    #[inline(never)]
    pub(crate) fn of<S: Spec>(action: &ActionOf<S>) -> Self {
        action.map(AnyValue::copy_of, AnyValue::copy_of, AnyValue::copy_of)
    }

    #[inline(never)]
    pub(crate) fn typed<S: Spec>(&self) -> ActionOf<S> {
        self.map(AnyValue::to_typed, AnyValue::to_typed, AnyValue::to_typed)
    }
}

impl AnyTrace {
    pub(crate) fn of<S: Spec>(trace: &TraceOf<S>) -> Self {
        Self { origin: trace.origin, actions: trace.actions.iter().map(AnyAction::of::<S>).collect() }
    }

    pub(crate) fn typed<S: Spec>(&self) -> TraceOf<S> {
        Trace { origin: self.origin, actions: self.actions.iter().map(AnyAction::typed::<S>).collect() }
    }
}

impl RecordedTrace<AnyAction> {
    pub(crate) fn of<S: Spec>(recorded: &RecordedTraceOf<S>) -> Self {
        let RecordedTrace { header, trace, times } = recorded;
        Self { header: header.clone(), trace: AnyTrace::of::<S>(trace), times: times.clone() }
    }

    pub(crate) fn into_typed<S: Spec>(self) -> RecordedTraceOf<S> {
        RecordedTrace { header: self.header, trace: self.trace.typed::<S>(), times: self.times }
    }
}

impl<M, T, R> Action<M, T, R> {
    fn map<N, U, Q>(
        &self,
        message: impl Fn(&M) -> N,
        timer: impl Fn(&T) -> U,
        request: impl Fn(&R) -> Q,
    ) -> Action<N, U, Q> {
        let mapped: Result<_, Infallible> =
            self.try_map(|it| Ok(message(it)), |it| Ok(timer(it)), |it| Ok(request(it)));
        let Ok(action) = mapped;
        action
    }

    /// The same action with its message, its timer or its request converted.
    pub(crate) fn try_map<N, U, Q, E>(
        &self,
        message: impl Fn(&M) -> Result<N, E>,
        timer: impl Fn(&T) -> Result<U, E>,
        request: impl Fn(&R) -> Result<Q, E>,
    ) -> Result<Action<N, U, Q>, E> {
        self.try_map_by(&message, &timer, &request)
    }

    /// The body of `try_map`. It calls itself for an interrupted step, so it cannot be generic in its closures.
    fn try_map_by<N, U, Q, E>(
        &self,
        message: &dyn Fn(&M) -> Result<N, E>,
        timer: &dyn Fn(&T) -> Result<U, E>,
        request: &dyn Fn(&R) -> Result<Q, E>,
    ) -> Result<Action<N, U, Q>, E> {
        let envelope = |it: &Envelope<M>| -> Result<_, E> {
            Ok(Envelope { from: it.from, to: it.to, message: message(&it.message)? })
        };
        let script = Script::from(self.choices());
        Ok(match self {
            Self::Deliver(sent, _) => Action::Deliver(envelope(sent)?, script),
            Self::Duplicate(sent, _) => Action::Duplicate(envelope(sent)?, script),
            Self::Drop(sent) => Action::Drop(envelope(sent)?),
            Self::Fire(node, fired, _) => Action::Fire(*node, timer(fired)?, script),
            Self::Request(node, asked, _) => Action::Request(*node, request(asked)?, script),
            Self::Flush(node) => Action::Flush(*node),
            Self::Inbox(node, pick, _) => Action::Inbox(*node, *pick, script),
            Self::Crash(node, CrashPoint::Pending(cut), _) => {
                Action::Crash(*node, CrashPoint::Pending(*cut), script)
            }
            Self::Crash(node, CrashPoint::InStep { step, outputs }, _) => {
                let step = Box::new(step.try_map_by(message, timer, request)?);
                Action::Crash(*node, CrashPoint::InStep { step, outputs: *outputs }, script)
            }
            Self::WrongStart(node, mistake, _) => Action::WrongStart(*node, *mistake, script),
            Self::Tick(node, by) => Action::Tick(*node, *by),
        })
    }
}
