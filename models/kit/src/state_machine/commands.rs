//! The model of a state machine for which a user supplies only a list of commands.

use quorate::replicated::StateMachine;
use quorate::time::Time;
use quorate::wire::Encoding;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::determinism::REPETITIONS;
use super::{Client, DETERMINISTIC, Entry, Model, Property, Reply, Scope, VALUES_READ_BACK, Value};
use crate::hash::fingerprint;
use crate::simulate::Rng;
use crate::spec::ensure;

/// How many commands of any choice follow a prefix of the list.
const FREE_COMMANDS: u8 = 2;

/// One client sends a prefix of the list, and then a few of its commands in any order.
#[derive(Clone, Debug, Hash)]
pub(super) struct Commands<S: StateMachine> {
    empty: S,
    list: Vec<S::Command>,
    /// The length of the prefix so far.
    in_order: usize,
    /// The number of commands after the prefix.
    free: u8,
    is_waiting: bool,
}

impl<S: StateMachine> Commands<S> {
    pub(super) const fn new(empty: S, list: Vec<S::Command>) -> Self {
        Self { empty, list, in_order: 0, free: 0, is_waiting: false }
    }
}

/// One client, and one step of the log's time.
pub(super) fn scope() -> Scope {
    Scope { restores_exactly: true, ..Scope::new(1).ticks(1) }
}

impl<S> Model for Commands<S>
where
    S: StateMachine<Command: Value, Response: Value, Query: Value, Answer: Value> + Value,
{
    type State = S;
    type Action = S::Command;
    type Tag = ();
    type Ghost = ();

    fn actions(&self, _client: usize, _now: Time) -> Vec<S::Command> {
        if self.is_waiting || self.free == FREE_COMMANDS { Vec::new() } else { self.list.clone() }
    }

    fn act(&mut self, command: S::Command, cx: &mut Client<'_, Self>) {
        let is_next = self.list.get(self.in_order).map(fingerprint) == Some(fingerprint(&command));
        if self.free == 0 && is_next {
            self.in_order += 1;
        } else {
            self.free += 1;
        }
        self.is_waiting = true;
        cx.write((), command);
    }

    fn reply(&mut self, (): (), _reply: Reply<S>, _cx: &mut Client<'_, Self>) {
        self.is_waiting = false;
    }

    fn empty(&self) -> S {
        self.empty.clone()
    }

    fn observe((): &mut (), before: &S, entry: Entry<'_, S>, after: &S) -> Result<(), &'static str> {
        let Entry::Command { index, command, response } = entry else { return Ok(()) };
        ensure(reads_back(S::ENCODING, command) && reads_back(S::ENCODING, response), VALUES_READ_BACK)?;
        let expected = fingerprint(&(response, after));
        for mut replica in (0..REPETITIONS).map_while(|_| rebuilt(before)) {
            let response = replica.apply(index, command.clone());
            while replica.take_page().is_some() {}
            ensure(fingerprint(&(&response, &replica)) == expected, DETERMINISTIC)?;
        }
        Ok(())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::observed(VALUES_READ_BACK)]
    }

    fn sampled(_rng: &mut Rng) -> (Self, Scope) {
        (Self::new(S::default(), Vec::new()), scope())
    }
}

/// An equal state as another replica builds it. A clone would not do: it retains the order of a `HashMap`.
fn rebuilt<S: StateMachine + Value>(state: &S) -> Option<S> {
    let mut replica = state.empty();
    replica.set_version(S::VERSION);
    for part in state.snapshot() {
        let bytes = S::ENCODING.encode(&part).ok()?;
        replica.restore(Encoding::decode(&bytes).ok()?);
    }
    (fingerprint(&replica) == fingerprint(state)).then_some(replica)
}

fn reads_back<T: Value + Serialize + DeserializeOwned>(encoding: Encoding, value: &T) -> bool {
    let Ok(bytes) = encoding.encode(value) else { return false };
    Encoding::decode::<T>(&bytes).is_ok_and(|copy| fingerprint(&copy) == fingerprint(value))
}
