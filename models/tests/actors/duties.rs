//! An actor performs the duties of an event loop, and a crash can separate them.

use quorate::machine::{Capabilities, Origin};
use quorate_check::actor::{MachineActor, crashes};
use quorate_check::prelude::*;
use quorate_check::stateright::actor::{ActorModel, ActorModelState, Network};
use quorate_check::stateright::{Expectation, Model};

use super::violated_property;

const LOG: LogId = LogId(0);
const ENTRY: u8 = 7;
const REFUSED: u8 = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Seen {
    Loopback,
    Loaded(u8),
    Received(u8),
}

/// On an empty disk, node 0 appends an entry, sends two messages to node 1 and one to itself, and then reads the entry back.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Probe {
    writes: bool,
    chooses_among: u32,
}

impl Machine for Probe {
    type Config = ();
    type Message = u8;
    type Timer = Never;
    type Request = Never;
    type Cell = Never;
    type Entry = u8;
    type Notice = Seen;

    fn admit_message(&mut self, _: NodeId, _: Option<Origin>, message: &u8) -> bool {
        *message != REFUSED
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        cx.choose(self.chooses_among);
        match input {
            Input::Start if self.writes => {
                cx.persist(Record::append(LOG, 1, ENTRY));
                cx.send(NodeId(1), REFUSED);
                cx.send(NodeId(1), ENTRY);
                cx.send(NodeId(0), ENTRY);
            }
            Input::Message { .. } if self.writes => {
                cx.notify(Seen::Loopback);
                cx.load(LOG, 1, 1);
            }
            Input::Message { message, .. } => cx.notify(Seen::Received(message)),
            Input::Loaded { entries, .. } => cx.notify(Seen::Loaded(entries[0])),
            _ => {}
        }
    }
}

fn model(chooses_among: u32) -> ActorModel<MachineActor<Probe>> {
    let probe = MachineActor::<Probe>::new(move |me, disk| {
        Ok(Probe { writes: me == NodeId(0) && disk.is_empty(), chooses_among })
    });
    let probe = probe.with_notices(|_| true);
    ActorModel::new((), ())
        .actors([probe.clone(), probe])
        .init_network(Network::new_ordered([]))
        .max_crashes(1)
        .within_boundary(|_, state| crashes(state) <= 2)
}

fn seen(state: &ActorModelState<MachineActor<Probe>>, node: usize) -> &[Seen] {
    state.actor_states[node].storage().notices()
}

#[test]
fn an_actor_loops_back_loads_and_admits() {
    let model = model(1)
        .property(Expectation::Always, "a loopback follows its record", |_, state| {
            seen(state, 0).is_empty() || !state.actor_states[0].storage().disk().is_empty()
        })
        .property(Expectation::Sometimes, "a record holds three outputs", |_, state| {
            state.actor_states[0].pending_effects() == 4
        })
        .property(Expectation::Always, "a refused message is not stepped", |_, state| {
            !seen(state, 1).contains(&Seen::Received(REFUSED))
        })
        .property(Expectation::Sometimes, "all inputs arrive", |_, state| {
            seen(state, 0) == [Seen::Loopback, Seen::Loaded(ENTRY)]
                && seen(state, 1) == [Seen::Received(ENTRY)]
        });
    assert_eq!(violated_property(model), None);
}

#[test]
fn an_actor_crashes_between_its_sync_and_its_send() {
    let model = model(1)
        .property(Expectation::Always, "starts are bounded", |_, state| {
            state.actor_states.iter().map(|node| node.storage().starts()).sum::<u64>() <= 4
        })
        .property(Expectation::Sometimes, "one node restarts twice", |_, state| {
            state.actor_states[0].storage().starts() == 3
        })
        .property(
            Expectation::Sometimes,
            "the record is durable, and its messages never leave",
            |_, state| {
                let has_recovered_entry = !state.actor_states[0].machine().writes;
                has_recovered_entry && state.network.len() == 0 && seen(state, 1).is_empty()
            },
        );
    assert_eq!(violated_property(model), None);
}

#[test]
#[should_panic(expected = "calls `cx.choose`")]
fn an_actor_refuses_a_machine_that_chooses() {
    model(2).init_states();
}

/// The message that `Envoy` cannot send to an older peer.
const NOVEL: u8 = 1;
/// The message that `Envoy` replaces with `ENTRY` for every peer.
const DRAFT: u8 = 2;

/// Sends one message to node 1 when it starts.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Envoy {
    message: u8,
    origin: Option<Origin>,
}

impl Machine for Envoy {
    type Config = ();
    type Message = u8;
    type Timer = Never;
    type Request = Never;
    type Cell = Never;
    type Entry = Never;
    type Notice = Never;

    const CAPABILITIES: Capabilities = Capabilities::bit(32);

    fn for_peer(message: u8, peer: Capabilities) -> Option<u8> {
        match message {
            DRAFT => Some(ENTRY),
            NOVEL if peer == Capabilities::NONE => None,
            _ => Some(message),
        }
    }

    fn origin(&self) -> Option<Origin> {
        self.origin
    }

    fn step(&mut self, _: InputOf<Self>, cx: &mut impl Context<Self>) {
        cx.send(NodeId(1), self.message);
    }
}

fn envoy(message: u8, origin: Option<Origin>) -> MachineActor<Envoy> {
    MachineActor::new(move |_, _| Ok(Envoy { message, origin }))
}

fn first_messages(actor: MachineActor<Envoy>) -> Vec<u8> {
    let states = ActorModel::new((), ()).actor(actor).init_states();
    states[0].network.iter_all().map(|envelope| *envelope.msg).collect()
}

#[test]
fn an_actor_adapts_a_message_to_its_peer() {
    assert_eq!(first_messages(envoy(DRAFT, None)), [ENTRY]);
}

#[test]
#[should_panic(expected = "call `without_older_peers`")]
fn an_actor_refuses_a_message_with_an_older_form() {
    first_messages(envoy(NOVEL, None));
}

#[test]
#[should_panic(expected = "call `without_origins`")]
fn an_actor_refuses_a_sender_with_an_origin() {
    first_messages(envoy(ENTRY, Some(Origin::new(1, None))));
}

#[test]
fn an_actor_may_leave_out_origins_and_older_peers() {
    let actor = envoy(NOVEL, Some(Origin::new(1, None))).without_origins().without_older_peers();
    assert_eq!(first_messages(actor), [NOVEL]);
}
