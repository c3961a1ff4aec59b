//! Steps the machine of a node, with a deterministic `Context`.

use std::cell::Cell;

use quorate::id::NodeId;
use quorate::ledger::{LedgerOf, Output, PendingEffect};
use quorate::machine::{Codec, Context, Effect, EffectOf, InputOf, Machine, Release};
use quorate::time::{Delay, Time};
use smallvec::SmallVec;

use super::Node;
use crate::network::transmitted;
use crate::spec::{MessageOf, Spec, TimerOf, Waiver};
use crate::world::Rules;

impl<S: Spec> Node<S> {
    /// Runs one step of the machine with `input`, and puts its effects into the ledger. `script` supplies the
    /// results of the step's calls to `cx.choose`. The `upto` argument of each call is appended to
    /// `choice_ranges`, even if the step panics afterwards.
    pub(crate) fn step(
        &mut self,
        rules: &Rules<S>,
        input: InputOf<S::Machine>,
        script: &[u32],
        choice_ranges: &mut Vec<u32>,
    ) -> StepOutcome<TimerOf<S>> {
        self.is_lossless = !rules.spec().loses_messages();
        self.keeps_send_order = self.is_lossless || rules.keeps_equal_messages();
        let outcome = StepOutcome {
            timers_set: SmallVec::new(),
            has_read_clock: Cell::new(false),
            has_effect: false,
            has_merged: false,
        };
        let mut port = ScriptedContext::<S> {
            rules,
            ledger: &mut self.ledger,
            now: self.now,
            script,
            choice_ranges,
            outcome,
        };
        self.machine.step(input, &mut port);
        port.outcome
    }
}

/// The timers that a step set, with the range of each delay, in order.
pub(crate) type TimersSet<T> = SmallVec<(T, Delay), 1>;

/// What the checker needs to know about a step, apart from the effects in the ledger.
pub(crate) struct StepOutcome<T> {
    /// The timers it set.
    pub(crate) timers_set: TimersSet<T>,
    pub(crate) has_read_clock: Cell<bool>,
    /// Whether it had an effect other than on timers.
    pub(crate) has_effect: bool,
    /// Whether one of its messages has merged with an equal one that waits for the same fsync.
    pub(crate) has_merged: bool,
}

/// The `Context` that a machine is stepped with in a world. It is deterministic: `choose` returns the values
/// in `script`, and timers get no jitter.
struct ScriptedContext<'a, S: Spec> {
    rules: &'a Rules<S>,
    ledger: &'a mut LedgerOf<S::Machine>,
    now: Time,
    script: &'a [u32],
    choice_ranges: &'a mut Vec<u32>,
    outcome: StepOutcome<TimerOf<S>>,
}

/// The result of a step's call to `choose` number `position`, when the script has run out.
///
/// Normally 0. After `ZEROS` calls we switch to pseudo-random values, because a step that keeps choosing
/// until it likes the result would otherwise loop forever.
fn unscripted_choice(position: usize) -> u32 {
    const ZEROS: usize = 4096;
    if position < ZEROS { 0 } else { oorandom::Rand32::new(position as u64).rand_u32() }
}

impl<S: Spec> ScriptedContext<'_, S> {
    /// Whether the ledger already holds an identical send, with nothing but other sends queued after it. If the
    /// world keeps equal messages, only the very last send counts, because the ledger itself drops a copy of that.
    fn is_among_last_sends(&self, to: NodeId, message: &MessageOf<S>) -> bool {
        let compared = if self.rules.keeps_equal_messages() { 1 } else { usize::MAX };
        let mut sends = self.ledger.pending().rev().take(compared).map_while(|held| match held {
            PendingEffect::Output(Output::Send { to, message }) => Some((*to, message)),
            _ => None,
        });
        sends.any(|send| send == (to, message))
    }
}

impl<S: Spec> Context<S::Machine> for ScriptedContext<'_, S> {
    fn can_draw(&self) -> bool {
        false
    }

    fn now(&self) -> Time {
        self.outcome.has_read_clock.set(true);
        self.now
    }

    fn choose(&mut self, upto: u32) -> u32 {
        if upto < 2 {
            return 0;
        }
        let asked = &mut *self.choice_ranges;
        let scripted =
            self.script.get(asked.len()).copied().unwrap_or_else(|| unscripted_choice(asked.len()));
        asked.push(upto);
        scripted.checked_rem(upto).unwrap_or(0)
    }

    fn can_encode(&self, message: &dyn Fn() -> MessageOf<S>) -> bool {
        self.rules.waives(Waiver::Encoding) || transmitted(&message()).is_ok()
    }

    fn codec(&self) -> Option<Codec<MessageOf<S>>> {
        self.rules.spec().codec()
    }

    fn emit(&mut self, effect: EffectOf<S::Machine>) {
        match &effect {
            Effect::SetTimer { timer, after } => self.outcome.timers_set.push((*timer, *after)),
            Effect::CancelTimer { .. } => {}
            _ => self.outcome.has_effect = true,
        }
        // Drop a send that duplicates one still waiting for the same fsync. Otherwise a retransmission timer that
        // keeps firing would grow the ledger without bound.
        if let Effect::Send { to, message, release: Release::AfterPersist } = &effect
            && self.is_among_last_sends(*to, message)
        {
            self.outcome.has_merged = true;
            return;
        }
        // Use zero jitter. The search fires a timer at any moment, regardless of its deadline, so jitter
        // would only make equivalent states look different.
        let mut port = self.ledger.context(self.now, || 0);
        Context::<S::Machine>::emit(&mut port, effect);
    }
}
