//! The specification of an object: its behaviour when operations are executed one after the other.

use std::hash::Hash;

/// A sequential specification: the outcome of each operation, and the state after it. Objects must be deterministic.
///
/// Only [`initial`](Self::initial) and [`apply`](Self::apply) define the object. The other methods make checks faster,
/// and have correct defaults.
pub trait Sequential {
    /// The state of the object between operations.
    type State: Clone + Eq + Hash;
    /// An operation.
    type Operation: Clone + Eq + Hash;
    /// The outcome of an operation.
    type Outcome: Clone + Eq;

    /// The initial state.
    fn initial(&self) -> Self::State;

    /// Executes `operation` on `state`, and returns its outcome.
    fn apply(&self, state: &mut Self::State, operation: &Self::Operation) -> Self::Outcome;

    /// Executes `operation` on `state`, and compares the outcome. With `None`, any outcome is possible.
    fn step(
        &self,
        state: &Self::State,
        operation: &Self::Operation,
        outcome: Option<&Self::Outcome>,
    ) -> Step<Self::State> {
        let mut next = state.clone();
        let answered = self.apply(&mut next, operation);
        match outcome {
            Some(outcome) if *outcome != answered => Step::Impossible,
            _ if next == *state => Step::Unchanged,
            _ => Step::Becomes(next),
        }
    }

    /// Whether `operation` with this `outcome` (`None`: any) never changes any state, such as a read or a failed swap.
    /// It is not enough that it leaves *one* state unchanged.
    fn is_read(&self, operation: &Self::Operation, outcome: Option<&Self::Outcome>) -> bool {
        let _ = (operation, outcome);
        false
    }

    /// `operation` as a plain write or read of the whole state, if it is one. Objects with only such operations have
    /// faster checks, whose cost does not grow with the number of overlapping operations.
    fn access(
        &self,
        operation: &Self::Operation,
        outcome: Option<&Self::Outcome>,
    ) -> Option<Access<Self::State>> {
        let _ = (operation, outcome);
        None
    }

    /// Hints for the search, computed from the whole history.
    fn search_hints<'a>(
        &'a self,
        history: &mut dyn Iterator<Item = Observed<'a, Self::Operation, Self::Outcome>>,
    ) -> Box<dyn SearchHints<'a, Self> + 'a> {
        let _ = history;
        Box::new(NoHints)
    }
}

/// An operation of a history, with the known part of its outcome.
#[derive(Clone, Copy, Debug)]
pub struct Observed<'a, O, R> {
    /// The operation.
    pub operation: &'a O,
    /// The outcome, if known.
    pub outcome: Option<&'a R>,
    /// Whether the operation certainly took effect.
    pub certain: bool,
    /// The earliest time at which it can take effect.
    pub called: u64,
    /// The latest time at which it can take effect. `None` if it may take effect at any later time.
    pub returned: Option<u64>,
}

/// The result of an operation with a given outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<T> {
    /// The operation cannot have this outcome in this state.
    Impossible,
    /// The outcome is possible, and the state is unchanged.
    Unchanged,
    /// The outcome is possible, and this is the new state.
    Becomes(T),
}

/// An operation on an object that is only written and read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access<T> {
    /// Sets the state to this value, whatever it was.
    Write(T),
    /// Returns this value, and leaves the state unchanged.
    Read(T),
    /// A read of unknown outcome.
    UnknownRead,
}

/// Hints for the search, computed from the outcomes of a history. The default of each method is correct for
/// any history.
pub trait SearchHints<'a, S: Sequential + ?Sized> {
    /// Whether the effect of an operation of unknown outcome can be necessary to explain a known outcome. `false` only
    /// if every order that explains the history with its effect also does without it.
    fn may_matter(&self, operation: &S::Operation) -> bool {
        let _ = operation;
        true
    }

    /// Whether `operation`, which is not known to have taken effect, must have done so in every order that
    /// explains the history.
    fn is_necessary(&self, operation: &S::Operation) -> bool {
        let _ = operation;
        false
    }

    /// A canonical stand-in for `operation`, used when it is not known to have taken effect. Swapping the two
    /// must not change any known outcome, in any order. The search then treats all operations with the same
    /// stand-in as interchangeable. `None` if `operation` is interchangeable only with equal operations.
    fn representative(&self, operation: &'a S::Operation) -> Option<&'a S::Operation> {
        let _ = operation;
        None
    }

    /// Whether the search should go on from `state`. If any order explains the history, then at least one
    /// such order must pass only through plausible states.
    fn is_plausible(&self, state: &S::State) -> bool {
        let _ = state;
        true
    }
}

/// No hints.
#[derive(Clone, Copy, Debug)]
pub struct NoHints;

impl<S: Sequential + ?Sized> SearchHints<'_, S> for NoHints {}
