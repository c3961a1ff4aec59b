//! Given-when-then tests of an aggregate.

use alloc::vec::Vec;
use core::fmt::Debug;

use super::Aggregate;
use crate::wire::Encoding;

/// Begins a test with the aggregate's history.
pub fn given<A: Aggregate>(history: impl IntoIterator<Item = A::Event>) -> Given<A> {
    let mut state = A::default();
    history.into_iter().for_each(|event| state.evolve(&event));
    Given(state)
}

/// The state of an aggregate under test.
#[derive(Debug)]
#[must_use = "nothing is tested without `when`"]
pub struct Given<A>(A);

impl<A: Aggregate> Given<A> {
    /// Decides a command.
    pub fn when(self, command: A::Command) -> Decided<A> {
        Decided { result: self.0.decide(&command), state: self.0 }
    }
}

/// The decision of an aggregate under test.
#[must_use = "nothing is tested without `then` or `then_rejected`"]
pub struct Decided<A: Aggregate> {
    state: A,
    result: Result<Vec<A::Event>, A::Rejection>,
}

impl<A: Aggregate<Event: Debug + PartialEq, Rejection: Debug + PartialEq>> Decided<A> {
    /// Expects these events, and returns the state after them.
    ///
    /// # Panics
    /// If the decision differs, or an event could not be stored. With snapshots, also if the state could not be stored.
    #[track_caller]
    pub fn then(mut self, expected: impl IntoIterator<Item = A::Event>) -> A {
        assert_eq!(self.result, Ok(expected.into_iter().collect()), "the decision (left) is not as expected");
        for event in self.result.iter().flatten() {
            assert_eq!(Encoding::SelfDescribing.encode(event).err(), None, "{event:?} cannot be stored");
            self.state.evolve(event);
        }
        if A::SNAPSHOT_INTERVAL > 0 {
            assert_eq!(
                Encoding::SelfDescribing.encode(&self.state).err(),
                None,
                "the state cannot be stored"
            );
        }
        self.state
    }

    /// Expects this rejection.
    ///
    /// # Panics
    /// If the decision differs.
    #[track_caller]
    pub fn then_rejected(self, expected: A::Rejection) {
        assert_eq!(self.result, Err(expected), "the decision (left) is not as expected");
    }
}
