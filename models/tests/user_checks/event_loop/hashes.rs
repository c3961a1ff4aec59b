//! Unequal values with one hash fail a check, because the search would skip one of them.

use std::hash::{Hash, Hasher};

use quorate_check::prelude::*;
use quorate_check::spec::Event;
use quorate_check::{assert_all_hold, assert_all_hold_with_stateright};
use serde::{Deserialize, Serialize};

use super::assert_fails;

/// A number whose `Hash` may omit it, which is legal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Permute)]
struct Number {
    value: u64,
    is_omitted: bool,
}

impl Hash for Number {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (!self.is_omitted).then_some(self.value).hash(hasher);
    }
}

/// The part of a world whose numbers are not hashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Omission {
    Nothing,
    Machine,
    Message,
    Request,
    History,
}

impl Omission {
    fn number(self, part: Self, value: u64) -> Number {
        Number { value, is_omitted: self == part }
    }
}

/// Sends each requested number to the second node, which retains the latest.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
struct Register {
    #[permute(skip)]
    omission: Omission,
    latest: Number,
}

impl Machine for Register {
    type Config = ();
    type Message = Number;
    type Timer = Never;
    type Request = Number;
    type Cell = Never;
    type Entry = Never;
    type Notice = Never;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Request(number) => {
                cx.send(NodeId(1), self.omission.number(Omission::Message, number.value));
            }
            Input::Message { message, .. } => {
                self.latest = self.omission.number(Omission::Machine, message.value);
            }
            _ => {}
        }
    }
}

impl Spec for Omission {
    type Machine = Register;
    type History = Number;

    fn nodes(&self) -> usize {
        2
    }

    fn recover(&self, _: NodeId, _: &ImageOf<Self>, _: u64) -> Result<Register, RecoverError> {
        Ok(Register { omission: *self, latest: Number::default() })
    }

    fn check_durable_state(&self, _: &Register, _: &ImageOf<Self>) -> Result<(), &'static str> {
        Ok(())
    }

    fn requests(&self, _: &World<Self>, node: NodeId, requests: &mut Vec<Number>) {
        if node == NodeId(0) {
            requests.extend([1, 2].map(|value| self.number(Self::Request, value)));
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut Number) -> Result<(), &'static str> {
        if let Event::Requested(number) = seen.event {
            *history = self.number(Self::History, number.value);
        }
        Ok(())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::sometimes("a number arrives", |world| {
            world.machines().any(|register: &Register| register.latest.value > 0)
        })]
    }
}

#[test]
fn unequal_values_with_one_hash_fail_the_check() {
    let limits = Limits { requests: Some(1), ..Limits::faults(1, 0, 0) };
    let engines: [fn(Omission, Limits); 2] = [assert_all_hold, assert_all_hold_with_stateright];
    for engine in engines {
        engine(Omission::Nothing, limits);
        for (omission, property) in [
            (Omission::Machine, "unequal machines and disks have different hashes"),
            (Omission::Message, "unequal messages, requests and timers have different hashes"),
            (Omission::Request, "unequal messages, requests and timers have different hashes"),
            (Omission::History, "unequal histories have different hashes"),
        ] {
            assert_fails(|| engine(omission, limits), &[property, "Derive `Hash`"]);
        }
    }
}
