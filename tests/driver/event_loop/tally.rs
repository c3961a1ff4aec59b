//! A small durable machine: every node counts amounts, and sends them to the others until they acknowledge.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::driver::{self, Handle, Notices, Options, Runtime, Store};
use quorate::durable::{DurableState, Identity, Image, Record, Recover, RecoverError};
use quorate::id::{CellId, LogId, NodeId};
use quorate::machine::{Context, Input, InputOf, Machine};
use quorate::time::Delay;
use serde::{Deserialize, Serialize};

pub(crate) use crate::loopback::{CLUSTER, eventually, listener, runtime};

pub(crate) const fn identity(node: u64) -> Identity {
    Identity { cluster: CLUSTER, node: NodeId(node) }
}
pub(crate) const LOG: LogId = LogId(0);
const RETRY: Duration = Duration::from_millis(20);

/// The state: the amounts that this node received, and its progress with those of each other node.
#[derive(Clone, Debug)]
pub(crate) struct Tally {
    me: NodeId,
    amounts: Vec<u64>,
    received: BTreeMap<NodeId, Received>,
    acked: BTreeMap<NodeId, u64>,
    done: u64,
    spins: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Received {
    pub(crate) seq: u64,
    pub(crate) total: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Config {
    pub(crate) me: NodeId,
    pub(crate) others: Vec<NodeId>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Message {
    Copy { seq: u64, amount: u64 },
    Ack { seq: u64 },
    Padding(Vec<u8>),
    Ping,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Request {
    Add(u64),
    Read {
        from: u64,
        upto: u64,
    },
    Pad {
        to: NodeId,
        bytes: usize,
    },
    Ping {
        to: NodeId,
    },
    Echo,
    Panic,
    /// From now on, a timer is always due.
    #[cfg_attr(not(feature = "tokio"), allow(dead_code, reason = "threads do not starve each other"))]
    Spin,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Notice {
    Started { seq: u64, received: BTreeMap<NodeId, Received> },
    Done(u64),
    Entries { from: u64, entries: Vec<u64> },
    Padded(usize),
    Pinged,
    Echo,
}

impl Machine for Tally {
    type Config = Config;
    type Message = Message;
    type Timer = ();
    type Request = Request;
    type Cell = Received;
    type Entry = u64;
    type Notice = Notice;

    fn is_urgent(message: &Message) -> bool {
        *message == Message::Ping
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Start => {
                cx.notify(Notice::Started {
                    seq: self.amounts.len() as u64,
                    received: self.received.clone(),
                });
                cx.set_timer((), Delay::exactly(RETRY));
            }
            Input::Request(Request::Spin) => {
                self.spins = true;
                self.step(Input::Timer(()), cx);
            }
            Input::Timer(()) if self.spins => cx.set_timer((), Delay::exactly(Duration::from_nanos(1))),
            Input::Timer(()) => {
                for (&to, &acked) in self.acked.iter().filter(|&(&to, _)| to != self.me) {
                    let missing = (1..).zip(&self.amounts).skip_while(|(seq, _)| *seq <= acked);
                    for (seq, &amount) in missing.take(64) {
                        cx.send(to, Message::Copy { seq, amount });
                    }
                }
                cx.set_timer((), Delay::between(RETRY, RETRY * 2));
            }
            Input::Request(Request::Add(amount)) => {
                self.amounts.push(amount);
                let index = self.amounts.len() as u64;
                cx.persist(Record::append(LOG, index, amount));
                self.acked
                    .keys()
                    .filter(|&&to| to != self.me)
                    .for_each(|&to| cx.send(to, Message::Copy { seq: index, amount }));
                // A message to the node itself arrives once the entry is durable.
                cx.send(self.me, Message::Ack { seq: index });
            }
            Input::Request(Request::Read { from, upto }) => cx.load(LOG, from, upto),
            Input::Request(Request::Pad { to, bytes }) => {
                cx.send_immediate(to, Message::Padding(vec![7; bytes]));
            }
            Input::Request(Request::Ping { to }) => cx.send_immediate(to, Message::Ping),
            Input::Request(Request::Echo) => cx.notify_immediate(Notice::Echo),
            Input::Request(Request::Panic) => panic!("as the test asked"),
            Input::Message { from, message: Message::Copy { seq, amount } } => {
                let had = self.received.entry(from).or_default();
                if seq == had.seq + 1 {
                    *had = Received { seq, total: had.total + amount };
                    cx.persist(Record::Put { cell: cell(from), value: *had });
                }
                cx.send(from, Message::Ack { seq: had.seq });
            }
            Input::Message { from, message: Message::Ack { seq } } => {
                let acked = self.acked.entry(from).or_default();
                *acked = seq.max(*acked);
                let all = self.acked.values().copied().min().unwrap_or(0);
                (self.done + 1..=all).for_each(|seq| cx.notify(Notice::Done(seq)));
                self.done = self.done.max(all);
            }
            Input::Message { message: Message::Padding(bytes), .. } => {
                cx.notify_immediate(Notice::Padded(bytes.len()));
            }
            Input::Message { message: Message::Ping, .. } => cx.notify_immediate(Notice::Pinged),
            Input::Loaded { from, entries, .. } => cx.notify(Notice::Entries { from, entries }),
        }
    }
}

/// The cell for the progress of `node`.
fn cell(node: NodeId) -> CellId {
    CellId(u8::try_from(node.0).expect("tests number nodes from 1"))
}

impl Tally {
    /// A new node with no peers.
    pub(crate) fn new(me: NodeId) -> Self {
        Self {
            me,
            amounts: Vec::new(),
            received: BTreeMap::new(),
            acked: BTreeMap::from([(me, 0)]),
            done: 0,
            spins: false,
        }
    }
}

impl Recover for Tally {
    fn recover(
        config: Config,
        stored: &(impl DurableState<Received, u64> + ?Sized),
        applied: u64,
    ) -> Result<Self, RecoverError> {
        let mut amounts = Vec::new();
        stored.entries(LOG, 1, &mut |_, amount| {
            amounts.push(amount);
            true
        })?;
        let mut received = BTreeMap::new();
        for &other in &config.others {
            received.extend(stored.cell(cell(other))?.map(|value| (other, value)));
        }
        let everyone = config.others.iter().chain([&config.me]);
        let acked = everyone.map(|&node| (node, if node == config.me { amounts.len() as u64 } else { 0 }));
        Ok(Self { me: config.me, acked: acked.collect(), amounts, received, done: applied, spins: false })
    }

    fn check_durable_state(&self, _image: &Image<Received, u64>) -> Result<(), &'static str> {
        Ok(())
    }
}

/// A running node and its notices.
pub(crate) struct Node<const ON_TOKIO: bool> {
    pub(crate) handle: Handle<Tally>,
    pub(crate) notices: Notices<Tally>,
}

impl<const ON_TOKIO: bool> Node<ON_TOKIO> {
    pub(crate) fn runtime() -> Runtime {
        runtime(ON_TOKIO)
    }

    pub(crate) fn start(mut options: Options, store: impl Store<Received, u64> + 'static) -> Self {
        options.runtime = Self::runtime();
        let config = Config { me: options.identity.node, others: options.peers.keys().copied().collect() };
        let (handle, notices) = driver::start(options, config, 0, store).unwrap();
        Self { handle, notices }
    }

    /// A single node, after its first notice.
    pub(crate) fn alone(store: impl Store<Received, u64> + 'static) -> Self {
        let node = Self::start(Options::new(identity(1)), store);
        assert!(matches!(node.next(), Notice::Started { .. }));
        node
    }

    pub(crate) fn request(&self, request: Request) {
        self.handle.request(request).unwrap();
    }

    /// The next notice. Fails after a timeout, so that no test hangs.
    pub(crate) fn next(&self) -> Notice {
        let notice = self.notices.recv_timeout(Duration::from_secs(60));
        notice.expect("the node runs").expect("a notice comes")
    }

    pub(crate) fn wait_done(&self, seq: u64) {
        while self.next() != Notice::Done(seq) {}
    }

    pub(crate) fn stop(self) {
        self.handle.shutdown();
        self.handle.join().unwrap();
    }
}

/// Options for nodes 1 to `count`. Each has its own listener, and all others as peers.
pub(crate) fn cluster(count: u64) -> Vec<Options> {
    let bound: Vec<_> = (1..=count).map(|id| (NodeId(id), listener())).collect();
    let addresses: BTreeMap<_, _> =
        bound.iter().map(|(id, listener)| (*id, listener.local_addr().unwrap())).collect();
    let options = bound.into_iter().map(|(id, listener)| {
        let mut options = Options::new(Identity { cluster: CLUSTER, node: id });
        options.listener = Some(listener);
        options.peers = addresses.clone();
        options.peers.remove(&id);
        options
    });
    options.collect()
}
