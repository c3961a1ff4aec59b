//! Generates the *circumstances* of a fuzzed input to a machine: how much time has passed, the results of
//! `cx.choose` in its step, and the `Origin` of a message.

use arbitrary::Unstructured;
use quorate::machine::{Context, EffectOf, Input, InputOf, Machine, Origin};
use quorate::time::Time;

use super::events::record;
use super::subject::{MachineOf, Subject};
use crate::hash::fingerprint;
use crate::simulate::{Rng, to_u32};

/// How many of the fuzzer's bytes seed the generator for one input.
const SEED_BYTES: usize = 12;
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

    /// Steps `machine` at the time `now`, and returns its effects. The first choices of the step follow `script`.
    /// In half of the steps all further choices are 0, and in the others each one is random.
    pub(super) fn step<M: Machine>(
        &mut self,
        machine: &mut M,
        input: InputOf<M>,
        now: Time,
        script: &[u32],
    ) -> Vec<EffectOf<M>> {
        let is_random = self.0.below(2) == 1;
        let random = is_random.then_some(&mut self.0);
        let mut cx = FuzzedContext::<M> { now, script: script.iter(), random, effects: Vec::new() };
        machine.step(input, &mut cx);
        cx.effects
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

/// The `Context` of one fuzzed step.
struct FuzzedContext<'a, M: Machine> {
    now: Time,
    script: std::slice::Iter<'a, u32>,
    /// Generates the choices after the end of `script`. Without it they are 0.
    random: Option<&'a mut Rng>,
    effects: Vec<EffectOf<M>>,
}

impl<M: Machine> Context<M> for FuzzedContext<'_, M> {
    fn now(&self) -> Time {
        self.now
    }

    fn choose(&mut self, upto: u32) -> u32 {
        let random = || self.random.as_mut().map_or(0, |rng| to_u32(rng.below(1 << u32::BITS)));
        let choice = self.script.next().copied().unwrap_or_else(random).checked_rem(upto).unwrap_or(0);
        record(format_args!("  choose({upto}) returns {choice}"));
        choice
    }

    fn emit(&mut self, effect: EffectOf<M>) {
        self.effects.push(effect);
    }
}
