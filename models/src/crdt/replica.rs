//! A replica with the codec that a driver would provide, so that it sends long messages in chunks.

use std::ops::Deref;

use quorate::crdt::sync::{AntiEntropy, Cell, Changes, Incarnation, Message, Notice, Request, Timer};
use quorate::id::Permute;
use quorate::machine::{Codec, Context, EffectOf, InputOf, Machine};
use quorate::time::Time;

use super::{Op, Store};

/// The machine under check.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
pub struct Replica {
    pub(super) machine: AntiEntropy<Store>,
    pub(super) message_bytes: Option<usize>,
}

impl Deref for Replica {
    type Target = AntiEntropy<Store>;

    fn deref(&self) -> &Self::Target {
        &self.machine
    }
}

impl Machine for Replica {
    type Config = Incarnation;
    type Message = Message<Store>;
    type Timer = Timer;
    type Request = Request<Op>;
    type Cell = Cell<Store>;
    type Entry = Changes<Store>;
    type Notice = Notice<Store>;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        self.machine.step(input, &mut WithCodec(cx, self.message_bytes));
    }
}

struct WithCodec<'a, Cx>(&'a mut Cx, Option<usize>);

impl<Cx: Context<Replica>> Context<AntiEntropy<Store>> for WithCodec<'_, Cx> {
    fn now(&self) -> Time {
        self.0.now()
    }

    fn choose(&mut self, upto: u32) -> u32 {
        self.0.choose(upto)
    }

    fn emit(&mut self, effect: EffectOf<Replica>) {
        self.0.emit(effect);
    }

    fn codec(&self) -> Option<Codec<Message<Store>>> {
        self.1.map(Codec::wire)
    }
}
