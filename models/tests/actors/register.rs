//! A durable register that serves stateright's clients, and is judged by its linearizability tester.

use quorate_check::actor::{MachineActor, crashes};
use quorate_check::prelude::*;
use quorate_check::stateright::Expectation;
use quorate_check::stateright::actor::register::{RegisterActor, RegisterMsg};
use quorate_check::stateright::actor::{ActorModel, Network};
use quorate_check::stateright::semantics::LinearizabilityTester;
use quorate_check::stateright::semantics::register::Register;

use super::hasty::MaybeHasty;
use super::violated_property;

const LINEARIZABLE: &str = "the history is linearizable";
const VALUE: CellId = CellId(0);
const UNWRITTEN: char = '-';

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Server(char);

impl Machine for Server {
    type Config = ();
    type Message = RegisterMsg<u64, char, ()>;
    type Timer = Never;
    type Request = Never;
    type Cell = char;
    type Entry = Never;
    type Notice = Never;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Message { from, message: RegisterMsg::Put(id, value) } => {
                self.0 = value;
                cx.persist(Record::Put { cell: VALUE, value });
                cx.send(from, RegisterMsg::PutOk(id));
            }
            Input::Message { from, message: RegisterMsg::Get(id) } => {
                cx.send(from, RegisterMsg::GetOk(id, self.0));
            }
            _ => {}
        }
    }
}

#[test]
fn a_durable_register_is_linearizable() {
    assert_eq!(violation_with(None), None);
}

#[test]
fn a_reply_before_its_sync_is_not_linearizable() {
    assert_eq!(violation_with(Some(NodeId(0))), Some(LINEARIZABLE));
}

/// One client writes and then reads. The server crashes once.
fn violation_with(hasty: Option<NodeId>) -> Option<&'static str> {
    let server = MachineActor::<MaybeHasty<Server>>::new(move |me, disk| {
        let machine = Server(disk.get(VALUE).copied().unwrap_or(UNWRITTEN));
        Ok(MaybeHasty { machine, is_hasty: hasty == Some(me) })
    })
    .with_frozen_clock();
    let model = ActorModel::new((), LinearizabilityTester::new(Register(UNWRITTEN)))
        .actor(RegisterActor::Server(server))
        .actor(RegisterActor::Client { put_count: 1, server_count: 1 })
        .init_network(Network::new_unordered_nonduplicating([]))
        .max_crashes(1)
        // Stateright's client would repeat its first call after a crash.
        .within_boundary(|_, state| crashes(state) <= 1 && !state.crashed[1])
        .record_msg_out(RegisterMsg::record_invocations)
        .record_msg_in(RegisterMsg::record_returns)
        .property(Expectation::Always, LINEARIZABLE, |_, state| state.history.serialized_history().is_some())
        .property(Expectation::Sometimes, "both calls return despite a crash", |_, state| {
            state.history.len() == 2 && state.network.len() == 0 && crashes(state) == 1
        });
    violated_property(model)
}
