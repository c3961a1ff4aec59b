//! Replicas that exchange encoded messages through one queue. The tests in `tests/core/crdt` include this file too.

use std::collections::VecDeque;

use quorate::clock::Epoch;
use quorate::config::Member;
use quorate::crdt::DotStore;
use quorate::crdt::sync::{AntiEntropy, Cell, Changes, Config, Incarnation, Notice, Request};
use quorate::durable::{Image, Record, Recover};
use quorate::id::{CellId, ClusterId, NodeId, RequestId};
use quorate::ledger::{LedgerOf, Output};
use quorate::machine::{Capabilities, Codec, Input, InputOf, Machine};
use quorate::time::Time;
use quorate::wire;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(super) const ID: RequestId = RequestId(0);

pub(super) fn encoded(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    wire::encode(value, usize::MAX, &mut bytes).unwrap();
    bytes
}

pub(super) fn capabilities_of_0_1_4() -> Capabilities {
    [16, 17, 18, 19, 22, 27].map(Capabilities::bit).into_iter().fold(Capabilities::NONE, Capabilities::union)
}

pub(super) fn incarnation(me: usize, nodes: usize) -> Incarnation {
    let config = Config::new(ClusterId(1), (0..nodes as u64).map(NodeId)).into();
    Incarnation { member: Member { me: NodeId(me as u64), config }, epoch: Epoch(1) }
}

#[derive(Clone)]
pub(super) struct Peer<S: DotStore> {
    pub(super) run: Incarnation,
    pub(super) ledger: LedgerOf<AntiEntropy<S>>,
    pub(super) machine: AntiEntropy<S>,
    pub(super) disk: Image<Cell<S>, Changes<S>>,
    pub(super) notices: Vec<Notice<S>>,
    /// Whether it runs 0.1.4, and so neither sends nor receives the shape of values.
    pub(super) is_old: bool,
    /// Without a codec, it sends no chunks and measures no bytes.
    pub(super) has_codec: bool,
    /// Whether its messages, and those to it, are lost.
    pub(super) is_cut_off: bool,
    /// Whether its records wait for [`Network::write`].
    pub(super) is_disk_hung: bool,
}

impl<S: DotStore> Peer<S> {
    /// Whether no timer is set.
    pub(super) fn is_idle(&self) -> bool {
        self.ledger.next_due().is_none()
    }

    /// Whether it knows that it is no member. It then keeps asking for changes.
    pub(super) fn is_retired(&self) -> bool {
        self.machine.members().all(|member| member != self.run.member.me)
    }
}

#[derive(Clone)]
pub(super) struct Network<S: DotStore> {
    pub(super) peers: Vec<Peer<S>>,
    pub(super) queue: VecDeque<(usize, usize, Vec<u8>)>,
    pub(super) max_bytes: usize,
    pub(super) delivered_bytes: usize,
    /// The number of messages.
    pub(super) sent: usize,
    now: Time,
}

impl<S: DotStore + Serialize + DeserializeOwned> Network<S> {
    pub(super) fn new(nodes: usize, max_bytes: usize) -> Self {
        Self::configured(nodes, max_bytes, |_| ())
    }

    pub(super) fn configured(nodes: usize, max_bytes: usize, configure: impl Fn(&mut Config)) -> Self {
        let run = |me| {
            let mut run = incarnation(me, nodes);
            configure(std::sync::Arc::make_mut(&mut run.member.config));
            run
        };
        let peer = |run: Incarnation| Peer {
            ledger: LedgerOf::<AntiEntropy<S>>::new(run.member.me),
            machine: AntiEntropy::new(run.clone()).unwrap(),
            run,
            disk: Image::default(),
            notices: Vec::new(),
            is_old: false,
            has_codec: true,
            is_cut_off: false,
            is_disk_hung: false,
        };
        let peers = (0..nodes).map(|me| peer(run(me))).collect();
        let mut network =
            Self { peers, queue: VecDeque::new(), max_bytes, delivered_bytes: 0, sent: 0, now: Time::ZERO };
        (0..nodes).for_each(|node| network.step(node, Input::Start));
        network
    }

    pub(super) fn restart(&mut self, node: usize) {
        let peer = &mut self.peers[node];
        AntiEntropy::<S>::seed_config(&mut peer.run, 0);
        peer.machine = AntiEntropy::recover(peer.run.clone(), &peer.disk, 0).unwrap();
        peer.ledger = LedgerOf::<AntiEntropy<S>>::new(peer.run.member.me);
        self.step(node, Input::Start);
    }

    /// Restarts a node as after a crash between its last pruning and the record of the ends.
    #[allow(dead_code, reason = "not every includer loses ends")]
    pub(super) fn lose_ends(&mut self, node: usize) {
        self.peers[node].disk.apply(Record::Remove { cell: CellId(5) }).unwrap();
        self.restart(node);
    }

    pub(super) fn change(&mut self, node: usize, op: S::Op) {
        self.step(node, Input::Request(Request::Change { id: ID, wall_ms: 0, op }));
    }

    /// Restarts a node, makes a change, and lets one interval pass.
    pub(super) fn run(&mut self, node: usize, op: S::Op) {
        self.restart(node);
        self.change(node, op);
        self.deliver(usize::MAX);
        self.tick();
        self.deliver(usize::MAX);
    }

    pub(super) fn step(&mut self, node: usize, input: InputOf<AntiEntropy<S>>) {
        let Peer { ledger, machine, has_codec, is_disk_hung, .. } = &mut self.peers[node];
        let cx = ledger.context(self.now, || 0).with_encoding_check(|message| wire::check(message).is_ok());
        machine.step(input, &mut if *has_codec { cx.with_codec(Codec::wire(self.max_bytes)) } else { cx });
        let records = if *is_disk_hung { 0 } else { usize::MAX };
        self.write(node, records);
    }

    /// Makes at most so many records durable, and releases the effects that no longer wait.
    pub(super) fn write(&mut self, node: usize, records: usize) {
        let Peer { ledger, disk, .. } = &mut self.peers[node];
        if records > 0
            && let Some(batch) = ledger.begin_batch(records)
        {
            ledger.batch().for_each(|record| disk.apply(record.clone()).unwrap());
            ledger.complete(batch);
        }
        while let Some(output) = self.peers[node].ledger.next_output() {
            match output {
                Output::Send { to, message } => self.send(node, to.0.try_into().unwrap(), message),
                Output::Loopback(message) => {
                    self.step(node, Input::Message { from: NodeId(node as u64), message });
                }
                Output::Notify(notice) => self.peers[node].notices.push(notice),
                Output::Load { .. } => unreachable!("replicas load nothing"),
            }
        }
    }

    fn send(&mut self, from: usize, to: usize, message: <AntiEntropy<S> as Machine>::Message) {
        if self.peers[from].is_cut_off || self.peers.get(to).is_none_or(|peer| peer.is_cut_off) {
            return;
        }
        let is_old = self.peers[to].is_old || self.peers[from].is_old;
        let peer = if is_old { capabilities_of_0_1_4() } else { AntiEntropy::<S>::CAPABILITIES };
        let Some(message) = AntiEntropy::for_peer(message, peer) else { return };
        let bytes = encoded(&message);
        assert!(bytes.len() <= self.max_bytes, "a message of {} bytes", bytes.len());
        self.sent += 1;
        self.queue.push_back((from, to, bytes));
    }

    /// Delivers at most so many messages.
    pub(super) fn deliver(&mut self, messages: usize) {
        for _ in 0..messages {
            let Some((from, to, bytes)) = self.queue.pop_front() else { return };
            self.delivered_bytes += bytes.len();
            self.step(
                to,
                Input::Message { from: NodeId(from as u64), message: wire::decode(&bytes).unwrap() },
            );
        }
    }

    /// Lets one sync interval pass.
    pub(super) fn tick(&mut self) {
        self.now = self.now.after(std::time::Duration::from_secs(1));
        for node in 0..self.peers.len() {
            while let Some(timer) = self.peers[node].ledger.expire(self.now) {
                self.step(node, Input::Timer(timer));
            }
        }
    }

    pub(super) fn are_equal(&self) -> bool {
        self.peers.iter().all(|peer| peer.machine.digest() == self.peers[0].machine.digest())
    }

    /// All replicas must become equal within 30 intervals, and the members must later cancel their timers.
    #[track_caller]
    pub(super) fn settle(&mut self) {
        for interval in 0..160 {
            self.deliver(100_000);
            assert!(self.queue.is_empty() && (interval < 30 || self.are_equal()));
            self.tick();
        }
        for peer in &self.peers {
            assert!(encoded(peer.machine.state()) == encoded(self.peers[0].machine.state()));
            assert!(
                !peer
                    .notices
                    .iter()
                    .any(|notice| matches!(notice, Notice::Rejected { .. } | Notice::ChangedType { .. }))
            );
            assert!(peer.is_idle() || peer.is_retired(), "a member is silent");
            assert_eq!(peer.machine.check_durable_state(&peer.disk), Ok(()));
        }
    }
}
