//! The Lamport clock.

use crate::id::no_nodes_inside;

/// A Lamport clock: a counter that gives every event a greater number than all events that it may depend on.
///
/// The converse does not hold: a smaller number says nothing about causality. Use a [`VectorClock`](super::VectorClock) for
/// that. Two nodes may give the same number; for a total order, compare the pair of number and node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct LamportClock {
    last: u64,
}
no_nodes_inside!(LamportClock);

impl LamportClock {
    /// The number of a new local event, such as the sending of a message. `None` once all numbers are used up, which only a
    /// peer can cause that sends a number near the end.
    #[must_use = "the event needs the number"]
    pub fn tick(&mut self) -> Option<u64> {
        self.last = self.last.checked_add(1)?;
        Some(self.last)
    }

    /// Takes notice of the number that arrived with a message. Later events get greater ones.
    pub fn observe(&mut self, received: u64) {
        self.last = self.last.max(received);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_effect_has_a_greater_number_than_its_cause() {
        let (mut sender, mut receiver) = (LamportClock::default(), LamportClock::default());
        assert_eq!((sender.tick(), sender.tick(), receiver.tick()), (Some(1), Some(2), Some(1)));
        receiver.observe(2);
        assert_eq!(receiver.tick(), Some(3));
        receiver.observe(1);
        assert_eq!(receiver.tick(), Some(4));
        receiver.observe(u64::MAX);
        assert_eq!(receiver.tick(), None);
    }
}
