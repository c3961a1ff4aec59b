//! A machine whose world also runs the pure half of its adapter.
//!
//! That half receives notices only after the ledger has released them, so it lives in the history. Its steps, and those of the
//! systems that it calls, are *acts*: requests of the world that may or may not reach the machine.

use std::marker::PhantomData;

use quorate::id::Permute;
use quorate::internal::InnerContext;
use quorate::machine::{Context, EffectOf, Input, InputOf, Machine};

/// Something that happens beside the machine `M`.
pub(crate) trait Act<M: Machine> {
    /// The request that the machine receives with it.
    fn into_request(self) -> Option<M::Request>;
}

/// The machine `M`, with the acts `A` as its requests. Its worlds have one node, and no symmetry.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
pub(crate) struct Staged<M, A>(#[permute(skip)] pub(crate) M, #[permute(skip)] PhantomData<A>);

impl<M, A> Staged<M, A> {
    pub(crate) const fn new(machine: M) -> Self {
        Self(machine, PhantomData)
    }
}

impl<M: Machine, A: Act<M>> Machine for Staged<M, A> {
    type Config = M::Config;
    type Message = M::Message;
    type Timer = M::Timer;
    type Request = A;
    type Cell = M::Cell;
    type Entry = M::Entry;
    type Notice = M::Notice;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let input = match input {
            Input::Request(act) => act.into_request().map(Input::Request),
            Input::Start => Some(Input::Start),
            Input::Message { from, message } => Some(Input::Message { from, message }),
            Input::Timer(timer) => Some(Input::Timer(timer)),
            Input::Loaded { log, from, entries } => Some(Input::Loaded { log, from, entries }),
        };
        if let Some(input) = input {
            forward(&mut self.0, input, cx);
        }
    }
}

fn forward<M: Machine, A: Act<M>, C: Context<Staged<M, A>>>(machine: &mut M, input: InputOf<M>, cx: &mut C) {
    let emit = |effect: EffectOf<M>, cx: &mut C| cx.emit(effect);
    machine.step(input, &mut InnerContext::<Staged<M, A>, _, _, M::Message>::new(cx, emit));
}
