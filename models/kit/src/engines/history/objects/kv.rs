//! A key of a key-value store, with get, set, del and incr as in the Redis protocol.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::hash::Set;
use crate::history::{Access, Observed, SearchHints, Sequential, Step};

/// One key of a key-value store, absent at first.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "nothing to set")]
pub struct Kv;

/// An operation on a [`Kv`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KvOperation {
    /// Returns the value, if there is one.
    Get,
    /// Sets the value.
    Set(Box<str>),
    /// Removes the value.
    Del,
    /// Adds one to the value, a decimal number of 64 bits. An absent value counts as 0.
    Incr,
}

/// The outcome of an operation on a [`Kv`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KvOutcome {
    /// The value, if there is one.
    Value(Option<Box<str>>),
    /// The value was set.
    Done,
    /// Whether there was a value to remove.
    Deleted(bool),
    /// The new number.
    Number(i64),
    /// The value is not a number, or would exceed 64 bits. It is unchanged.
    NotANumber,
}

impl Sequential for Kv {
    type State = Option<Box<str>>;
    type Operation = KvOperation;
    type Outcome = KvOutcome;

    fn initial(&self) -> Self::State {
        None
    }

    fn apply(&self, state: &mut Self::State, operation: &KvOperation) -> KvOutcome {
        match operation {
            KvOperation::Get => KvOutcome::Value(state.clone()),
            KvOperation::Set(value) => {
                *state = Some(value.clone());
                KvOutcome::Done
            }
            KvOperation::Del => KvOutcome::Deleted(state.take().is_some()),
            KvOperation::Incr => {
                let number =
                    state.as_deref().map_or(Some(0), decimal).and_then(|number| number.checked_add(1));
                match number {
                    Some(number) => {
                        *state = Some(number.to_string().into());
                        KvOutcome::Number(number)
                    }
                    None => KvOutcome::NotANumber,
                }
            }
        }
    }

    fn step(
        &self,
        state: &Self::State,
        operation: &KvOperation,
        outcome: Option<&KvOutcome>,
    ) -> Step<Self::State> {
        match (operation, outcome) {
            (KvOperation::Get, Some(KvOutcome::Value(value))) if value == state => Step::Unchanged,
            (KvOperation::Get, Some(_)) => Step::Impossible,
            (KvOperation::Get, None) => Step::Unchanged,
            _ => {
                let mut next = state.clone();
                let answered = self.apply(&mut next, operation);
                match outcome {
                    Some(outcome) if *outcome != answered => Step::Impossible,
                    _ if next == *state => Step::Unchanged,
                    _ => Step::Becomes(next),
                }
            }
        }
    }

    fn is_read(&self, operation: &KvOperation, outcome: Option<&KvOutcome>) -> bool {
        let failed = matches!(outcome, Some(KvOutcome::Deleted(false) | KvOutcome::NotANumber));
        matches!(operation, KvOperation::Get) || failed
    }

    fn access(&self, operation: &KvOperation, outcome: Option<&KvOutcome>) -> Option<Access<Self::State>> {
        match (operation, outcome) {
            (KvOperation::Set(value), None | Some(KvOutcome::Done)) => {
                Some(Access::Write(Some(value.clone())))
            }
            (KvOperation::Get, Some(KvOutcome::Value(value))) => Some(Access::Read(value.clone())),
            (KvOperation::Get, None) => Some(Access::UnknownRead),
            _ => None,
        }
    }

    /// A `Set` of a value that no `Get` returned can only affect an `Incr`, or a `Del` that reports whether
    /// the key was present. A `Del` does not look at the value, so without any `Incr`, all such writes are
    /// interchangeable.
    fn search_hints<'a>(
        &'a self,
        history: &mut dyn Iterator<Item = Observed<'a, KvOperation, KvOutcome>>,
    ) -> Box<dyn SearchHints<'a, Self> + 'a> {
        let mut seen = Seen { found: Set::default(), deleted: false, counted: false, unread: None };
        let mut written = Vec::new();
        for Observed { operation, outcome, .. } in history {
            match (operation, outcome) {
                (KvOperation::Get, Some(KvOutcome::Value(Some(value)))) => {
                    seen.found.insert(value);
                }
                (KvOperation::Set(value), _) => written.push((operation, value)),
                (KvOperation::Del, Some(_)) => seen.deleted = true,
                (KvOperation::Incr, _) => seen.counted = true,
                _ => {}
            }
        }
        let unread = written.into_iter().find(|(_, value)| !seen.found.contains(&***value));
        seen.unread = unread.map(|(operation, _)| operation);
        Box::new(seen)
    }
}

/// Parses a number in the format of the Redis protocol: without a plus sign or leading zeros.
fn decimal(text: &str) -> Option<i64> {
    text.parse().ok().filter(|number: &i64| number.to_string() == text)
}

/// What the history shows about the written values.
struct Seen<'a> {
    /// The values that were read.
    found: Set<&'a str>,
    /// Whether the history has a `Del` with a known outcome, which reveals whether the key was present.
    deleted: bool,
    /// Whether there is an `Incr`.
    counted: bool,
    /// Any one `Set` whose value was never read. It serves as the `representative` of all such writes.
    unread: Option<&'a KvOperation>,
}

impl<'a> SearchHints<'a, Kv> for Seen<'a> {
    fn may_matter(&self, operation: &KvOperation) -> bool {
        match operation {
            KvOperation::Set(value) => self.counted || self.deleted || self.found.contains(&**value),
            KvOperation::Get => false,
            KvOperation::Del | KvOperation::Incr => true,
        }
    }

    fn representative(&self, operation: &'a KvOperation) -> Option<&'a KvOperation> {
        match operation {
            KvOperation::Set(value) if !self.counted && !self.found.contains(&**value) => self.unread,
            _ => None,
        }
    }
}

impl fmt::Display for KvOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Get => f.write_str("get"),
            Self::Set(value) => write!(f, "set {value:?}"),
            Self::Del => f.write_str("del"),
            Self::Incr => f.write_str("incr"),
        }
    }
}

impl fmt::Display for KvOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Value(Some(value)) => write!(f, "{value:?}"),
            Self::Value(None) => f.write_str("nothing"),
            Self::Done => f.write_str("done"),
            Self::Deleted(true) => f.write_str("deleted"),
            Self::Deleted(false) => f.write_str("was not there"),
            Self::Number(number) => write!(f, "{number}"),
            Self::NotANumber => f.write_str("not a number"),
        }
    }
}
