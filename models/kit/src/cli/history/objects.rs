//! Sequential specifications that only the `history` command uses: a string with appends, and a wrapper that
//! gives any object another initial state.

use std::collections::BTreeSet;
use std::fmt;

use serde::Deserialize;

use crate::history::{Access, HistoryOf, KvOutcome, NoHints, Observed, SearchHints, Sequential, Step};

/// A string, empty at first.
///
/// Every order of concurrent appends gives a different string, which would blow up the search. But a string
/// that is not a prefix of any value in `reads` cannot explain a read until a `Set` replaces it. So we merge
/// all such strings into one state, `None`.
pub(super) struct Text {
    reads: BTreeSet<String>,
}

impl Text {
    pub(super) fn of(history: &HistoryOf<Self>) -> Self {
        let reads = history.calls().iter().filter_map(|call| match call.returned()? {
            (_, KvOutcome::Value(text)) => text.as_deref().map(str::to_owned),
            _ => None,
        });
        Self { reads: reads.collect() }
    }
}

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
    type State = Option<String>;
    type Operation = TextOperation;
    type Outcome = KvOutcome;

    fn initial(&self) -> Option<String> {
        Some(String::new())
    }

    fn apply(&self, state: &mut Option<String>, operation: &TextOperation) -> KvOutcome {
        let next = match operation {
            TextOperation::Get => return KvOutcome::Value(state.as_deref().map(Box::from)),
            TextOperation::Set(text) => Some(text.clone()),
            TextOperation::Append(text) => state.take().map(|before| before + text),
        };
        *state = next.filter(|text| {
            text.is_empty()
                || self.reads.range::<String, _>(text..).next().is_some_and(|read| read.starts_with(text))
        });
        KvOutcome::Done
    }

    fn step(
        &self,
        state: &Self::State,
        operation: &TextOperation,
        outcome: Option<&KvOutcome>,
    ) -> Step<Self::State> {
        match (operation, outcome) {
            // Treat a read that returned null as a read of the empty string.
            (TextOperation::Get, Some(KvOutcome::Value(read)))
                if state.as_deref() == read.as_deref().or(Some("")) =>
            {
                Step::Unchanged
            }
            (TextOperation::Get, None) => Step::Unchanged,
            (TextOperation::Set(_) | TextOperation::Append(_), None | Some(KvOutcome::Done)) => {
                let mut next = state.clone();
                self.apply(&mut next, operation);
                if next == *state { Step::Unchanged } else { Step::Becomes(next) }
            }
            _ => Step::Impossible,
        }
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

    /// Uses the inner object's hints only if the initial state is unchanged, because they may assume it. For
    /// example, the hints of a list assume that it starts empty.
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

    fn is_necessary(&self, operation: &S::Operation) -> bool {
        self.0.is_necessary(operation)
    }

    fn representative(&self, operation: &'a S::Operation) -> Option<&'a S::Operation> {
        self.0.representative(operation)
    }

    fn is_plausible(&self, state: &S::State) -> bool {
        self.0.is_plausible(state)
    }
}
