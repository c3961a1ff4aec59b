//! A mutant of any machine: it sends before its sync.

use quorate::machine::{EffectOf, InnerContext, Origin};
use quorate_check::prelude::*;

/// Runs `machine` unchanged, unless it `is_hasty`. Then no message waits for the records before it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct MaybeHasty<M> {
    pub(super) machine: M,
    pub(super) is_hasty: bool,
}

impl<M: Machine> Machine for MaybeHasty<M> {
    type Config = M::Config;
    type Message = M::Message;
    type Timer = M::Timer;
    type Request = M::Request;
    type Cell = M::Cell;
    type Entry = M::Entry;
    type Notice = M::Notice;

    fn admit_message(&mut self, from: NodeId, origin: Option<Origin>, message: &M::Message) -> bool {
        self.machine.admit_message(from, origin, message)
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let emit = |effect: EffectOf<M>, cx: &mut _| match effect {
            Effect::Send { to, message, .. } if self.is_hasty => {
                Context::<Self>::send_immediate(cx, to, message);
            }
            effect => Context::<Self>::emit(cx, effect),
        };
        self.machine
            .step(input, &mut InnerContext::<Self, _, _, _>::new(cx, emit).with_encoding(|message| message));
    }
}
