//! A register with chain replication (van Renesse and Schneider, 2004), and two clients. The history of their calls must be
//! linearizable. `docs/check/checking.md` explains it. `BUG=hasty` plants a bug.

use quorate::ledger::Output;
use quorate_check::history::{
    self, BUDGET, Client, EventKind, History, Key, RegisterOperation, RegisterOutcome, linearizable,
};
use quorate_check::prelude::*;
use quorate_check::spec::{Event, ensure};
use serde::{Deserialize, Serialize};

pub(crate) const LINEARIZABLE: &str = "the history of the clients is linearizable";

/// Writes go to the head, and from there to the tail. The tail answers all calls. The other nodes are clients.
const HEAD: NodeId = NodeId(0);
const TAIL: NodeId = NodeId(1);
const STORED: CellId = CellId(0);

/// A call of a client, with an id that no other call has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Permute, Serialize, Deserialize)]
pub(crate) enum Call {
    Read { id: u64 },
    Write { id: u64, value: u64 },
}

/// The value that a call has read; `None` for a write.
type Answer = Option<u64>;

/// A value, with its place in the order of writes.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Permute, Serialize, Deserialize,
)]
pub(crate) struct Stored {
    version: u64,
    value: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Permute, Serialize, Deserialize)]
pub(crate) enum Message {
    Call(Call),
    Copy { stored: Stored, client: NodeId, id: u64 },
    Reply { id: u64, answer: Answer },
}

/// A world has one type of machine, so servers and clients are variants of it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
pub(crate) enum Node {
    /// The planted bug: a hasty head answers a write before the tail has it.
    Server {
        stored: Stored,
        is_hasty: bool,
    },
    Client {
        awaited: Option<u64>,
    },
}

impl Machine for Node {
    type Config = ();
    type Message = Message;
    type Timer = Never;
    type Request = Call;
    type Cell = Stored;
    type Entry = Never;
    type Notice = Answer;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match (self, input) {
            (Self::Server { stored, is_hasty }, Input::Message { from, message }) => {
                serve(stored, *is_hasty, from, message, cx);
            }
            (Self::Client { awaited }, Input::Request(call)) => {
                let (server, id) = match call {
                    Call::Read { id } => (TAIL, id),
                    Call::Write { id, .. } => (HEAD, id),
                };
                *awaited = Some(id);
                cx.send(server, Message::Call(call));
            }
            (Self::Client { awaited }, Input::Message { message: Message::Reply { id, answer }, .. })
                if *awaited == Some(id) =>
            {
                *awaited = None;
                cx.notify(answer);
            }
            _ => {}
        }
    }
}

fn serve(stored: &mut Stored, is_hasty: bool, from: NodeId, message: Message, cx: &mut impl Context<Node>) {
    match message {
        Message::Call(Call::Read { id }) => cx.send(from, Message::Reply { id, answer: Some(stored.value) }),
        Message::Call(Call::Write { id, value }) => {
            *stored = Stored { version: stored.version.saturating_add(1), value };
            cx.persist(Record::Put { cell: STORED, value: *stored });
            cx.send(TAIL, Message::Copy { stored: *stored, client: from, id });
            if is_hasty {
                cx.send(from, Message::Reply { id, answer: None });
            }
        }
        Message::Copy { stored: copy, client, id } => {
            // A later write may have overtaken this one.
            if copy.version > stored.version {
                *stored = copy;
                cx.persist(Record::Put { cell: STORED, value: copy });
            }
            cx.send(client, Message::Reply { id, answer: None });
        }
        Message::Reply { .. } => {}
    }
}

/// What a client has seen.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
pub(crate) enum Seen {
    Called(Call),
    Returned(Answer),
    /// The client has crashed. Its call may take effect at any later time, or never.
    Abandoned,
}

#[derive(Clone)]
pub(crate) struct Chain {
    pub(crate) is_hasty: bool,
}

impl Spec for Chain {
    type Machine = Node;
    type History = Vec<(NodeId, Seen)>;

    fn nodes(&self) -> usize {
        4
    }

    fn recover(&self, me: NodeId, disk: &ImageOf<Self>, _applied: u64) -> Result<Node, RecoverError> {
        let stored = disk.get(STORED).copied().unwrap_or_default();
        Ok(match me {
            HEAD | TAIL => Node::Server { stored, is_hasty: self.is_hasty },
            _ => Node::Client { awaited: None },
        })
    }

    fn check_durable_state(&self, node: &Node, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        let Node::Server { stored, .. } = node else { return Ok(()) };
        ensure(disk.get(STORED).copied().unwrap_or_default() == *stored, "the stored value")
    }

    fn requests(&self, world: &World<Self>, me: NodeId, requests: &mut Vec<Call>) {
        if world.node(me).is_some_and(|node| node.machine == Node::Client { awaited: None }) {
            // Each write has a value of its own, so that a read shows which write it has seen.
            let id = world.history().len() as u64 + 1;
            requests.extend([Call::Read { id }, Call::Write { id, value: id }]);
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut Self::History) -> Result<(), &'static str> {
        match (&seen.event, seen.before) {
            (Event::Requested(call), _) => history.push((seen.node, Seen::Called(**call))),
            (Event::Crashed, Node::Client { awaited: Some(_) }) => history.push((seen.node, Seen::Abandoned)),
            _ => {}
        }
        for output in seen.outputs {
            if let Output::Notify(answer) = output {
                history.push((seen.node, Seen::Returned(*answer)));
                ensure(is_linearizable(history), LINEARIZABLE)?;
            }
        }
        Ok(())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::observed(LINEARIZABLE),
            Property::sometimes("a read returns a written value", |world: &World<Self>| {
                world.history().iter().any(|(_, seen)| matches!(seen, Seen::Returned(Some(1..))))
            }),
        ]
    }

    fn faults_are_invisible(&self) -> bool {
        true
    }
}

fn is_linearizable(history: &[(NodeId, Seen)]) -> bool {
    // The place of an event in the history serves as its time.
    let events = (0..).zip(history).map(|(at, (node, seen))| {
        let kind = match *seen {
            Seen::Called(Call::Read { .. }) => EventKind::Called(Key(0), RegisterOperation::Read),
            Seen::Called(Call::Write { value, .. }) => {
                EventKind::Called(Key(0), RegisterOperation::Write(value))
            }
            Seen::Returned(Some(value)) => EventKind::Returned(RegisterOutcome::Value(value)),
            Seen::Returned(None) => EventKind::Returned(RegisterOutcome::Done),
            Seen::Abandoned => EventKind::Unknown,
        };
        history::Event { client: Client(u32::try_from(node.0).unwrap_or(u32::MAX)), at, kind }
    });
    let register = history::Register { initial: 0 };
    History::from_events(events).is_ok_and(|calls| linearizable(&register, &calls, BUDGET).holds())
}

fn main() -> std::process::ExitCode {
    let is_hasty = std::env::var("BUG").is_ok_and(|bug| bug == "hasty");
    // The servers do not recognise a repeated write, so the network must not duplicate one.
    let limits = Limits { requests: Some(3), ..Limits::faults(3, 1, 0) };
    cli::main(&Registry::of_world("register", Chain { is_hasty }, limits))
}
