//! Objects that only the command line has: a string with appends, and any object with another initial state.

use std::fmt;

use serde::Deserialize;

use crate::history::{Access, KvOutcome, NoHints, Observed, SearchHints, Sequential, Step};

/// A string, empty at first.
pub(super) struct Text;

#[derive(Clone, PartialEq, Eq, Hash, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum TextOperation {
    Get,
    Set(String),
    Append(String),
}

impl fmt::Display for TextOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Get => f.write_str("get"),
            Self::Set(text) => write!(f, "set {text:?}"),
            Self::Append(text) => write!(f, "append {text:?}"),
        }
    }
}

impl Sequential for Text {
    type State = String;
    type Operation = TextOperation;
    type Outcome = KvOutcome;

    fn initial(&self) -> String {
        String::new()
    }

    fn apply(&self, state: &mut String, operation: &TextOperation) -> KvOutcome {
        match operation {
            TextOperation::Get => return KvOutcome::Value(Some(state.as_str().into())),
            TextOperation::Set(text) => state.clone_from(text),
            TextOperation::Append(text) => state.push_str(text),
        }
        KvOutcome::Done
    }

    fn is_read(&self, operation: &TextOperation, _: Option<&KvOutcome>) -> bool {
        *operation == TextOperation::Get
    }
}

/// An object that begins in the state `initial`.
pub(super) struct Initialized<S: Sequential> {
    pub(super) object: S,
    pub(super) initial: S::State,
}

impl<S: Sequential> Sequential for Initialized<S> {
    type State = S::State;
    type Operation = S::Operation;
    type Outcome = S::Outcome;

    fn initial(&self) -> S::State {
        self.initial.clone()
    }

    fn apply(&self, state: &mut S::State, operation: &S::Operation) -> S::Outcome {
        self.object.apply(state, operation)
    }

    fn step(
        &self,
        state: &S::State,
        operation: &S::Operation,
        outcome: Option<&S::Outcome>,
    ) -> Step<S::State> {
        self.object.step(state, operation, outcome)
    }

    fn is_read(&self, operation: &S::Operation, outcome: Option<&S::Outcome>) -> bool {
        self.object.is_read(operation, outcome)
    }

    fn access(&self, operation: &S::Operation, outcome: Option<&S::Outcome>) -> Option<Access<S::State>> {
        self.object.access(operation, outcome)
    }

    /// The hints of an object may rely on its own initial state.
    fn search_hints<'a>(
        &'a self,
        history: &mut dyn Iterator<Item = Observed<'a, S::Operation, S::Outcome>>,
    ) -> Box<dyn SearchHints<'a, Self> + 'a> {
        if self.initial == self.object.initial() {
            Box::new(InnerHints(self.object.search_hints(history)))
        } else {
            Box::new(NoHints)
        }
    }
}

struct InnerHints<'a, S>(Box<dyn SearchHints<'a, S> + 'a>);

impl<'a, S: Sequential> SearchHints<'a, Initialized<S>> for InnerHints<'a, S> {
    fn may_matter(&self, operation: &S::Operation) -> bool {
        self.0.may_matter(operation)
    }

    fn representative(&self, operation: &'a S::Operation) -> Option<&'a S::Operation> {
        self.0.representative(operation)
    }

    fn is_plausible(&self, state: &S::State) -> bool {
        self.0.is_plausible(state)
    }
}
