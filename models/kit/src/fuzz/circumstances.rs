//! Generates the *circumstances* of a fuzzed input to a machine: how much time has passed, the results of
//! `cx.choose` in its step, and the `Origin` of a message.

use arbitrary::Unstructured;
use quorate::machine::{Input, InputOf, Machine, Origin};
use quorate::time::Time;

use super::events::record;
use super::subject::{MachineOf, Subject};
use crate::hash::fingerprint;
use crate::simulate::{Rng, to_u32};

/// How many of the fuzzer's bytes seed the generator for one input.
const SEED_BYTES: usize = 12;
/// We generate results for this many calls to `cx.choose` in a step. Later calls return 0.
const CHOICES: usize = 8;
/// The longest time between two inputs: over two years.
const PAUSE_NANOS_MAX: u64 = 1 << 56;

/// The random generator for the circumstances of one input.
pub(super) struct Circumstances(Rng);

impl Circumstances {
    /// Seeds a generator from the bytes of the next input, without consuming them. An existing corpus
    /// therefore decodes to the same inputs, whatever we generate here.
    pub(super) fn of_next_input(u: &Unstructured<'_>) -> Self {
        let bytes = u.peek_bytes(u.len().min(SEED_BYTES));
        Self(Rng::new(fingerprint(&bytes), "circumstances"))
    }

    /// Picks the time of the next input. Most pauses are tiny, so that several inputs arrive within one
    /// timeout. Some are long, and occasionally the clock goes back.
    pub(super) fn time_after(&mut self, now: Time) -> Time {
        Time(match self.0.below(32) {
            0 => now.0.saturating_sub(self.0.log_uniform(1, PAUSE_NANOS_MAX)),
            1..8 => now.0.saturating_add(self.0.log_uniform(1, PAUSE_NANOS_MAX)),
            _ => now.0.saturating_add(self.0.below(3)),
        })
    }

    pub(super) fn choices(&mut self) -> [u32; CHOICES] {
        if self.0.below(2) == 0 {
            return [0; CHOICES];
        }
        std::array::from_fn(|_| to_u32(self.0.below(1 << u32::BITS)))
    }

    /// Whether an event loop would pass `input` to the machine. A message from another node must first get
    /// past `admit_message`, which we call with a random origin.
    pub(super) fn admits<S: Subject>(
        &mut self,
        subject: &S,
        machine: &mut MachineOf<S>,
        input: &InputOf<MachineOf<S>>,
    ) -> bool {
        let Input::Message { from, message } = input else { return true };
        if *from == subject.node().0 {
            return true;
        }
        let origin = self.origin(machine.origin());
        record(format_args!("admit_message({from:?}, {origin:?}, {message:?})"));
        machine.admit_message(*from, origin, message)
    }

    /// Picks the origin of a message. Usually there is none or it is the receiver's `own`. Occasionally it
    /// has an unknown store or cluster.
    fn origin(&mut self, own: Option<Origin>) -> Option<Origin> {
        let [store, cluster] = [(); 2].map(|()| self.0.log_uniform(1, u64::MAX));
        match self.0.below(16) {
            0 => Some(Origin::new(store, Some(cluster))),
            1 => Some(Origin::new(store, own.and_then(|own| own.cluster))),
            2..8 => own,
            _ => None,
        }
    }
}
