//! Wire nodes that sleep until a packet arrives or their deadline has come.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use oorandom::Rand32;
use quorate::durable::{Identity, Image, Recover};
use quorate::id::{ClusterId, NodeId};
use quorate::machine::{Effect, Machine, Release};
use quorate::node::{
    BlockingStore, DiskSpace, InboundStream, NodeWarning, StoreJob, StreamStep, WireAction, WireNode,
    WireOptions, WriteJob,
};
use quorate::testing::conformance::{Disk, Driver, Observation, Probe, Script};
use quorate::time::Time;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub const ONE: NodeId = NodeId(1);
pub const TWO: NodeId = NodeId(2);
pub const MTU: usize = 1200;
const SEED: u64 = 7;

/// All nodes get the same seed.
pub const fn options(node: NodeId) -> WireOptions {
    seeded_options(node, SEED)
}

pub const fn seeded_options(node: NodeId, seed: u64) -> WireOptions {
    WireOptions::with_seed(Identity { cluster: ClusterId(1), node }, MTU, seed)
}

pub fn send(to: NodeId, message: u64) -> Script {
    vec![Effect::Send { to, message, release: Release::Immediate }]
}

pub trait Hosted:
    Recover + Machine<Message: Serialize + DeserializeOwned, Cell: Clone, Entry: Clone>
{
}
impl<M: Recover + Machine<Message: Serialize + DeserializeOwned, Cell: Clone, Entry: Clone>> Hosted for M {}

pub struct Host<M: Machine> {
    pub node: WireNode<M>,
    pub notices: VecDeque<M::Notice>,
    pub free_bytes: u64,
    pub is_up: bool,
    pub image: Image<M::Cell, M::Entry>,
    pub disk: Disk,
    batch: Option<WriteJob<M::Cell, M::Entry>>,
    streams: BTreeMap<NodeId, InboundStream>,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Carrier {
    /// Each datagram takes 1 ms.
    Datagrams,
    /// Datagrams are lost, duplicated and reordered.
    FaultyDatagrams,
    /// Bytes arrive seven at a time.
    Streams,
}

pub struct Net<M: Machine> {
    pub hosts: BTreeMap<NodeId, Host<M>>,
    pub now: Time,
    /// For the nodes that boot from now on; `None` for the default.
    pub max_fragmented_bytes: Option<usize>,
    pub carrier: Carrier,
    /// Whether a node is not polled while its batch is being written.
    pub waits_for_disk: bool,
    /// The bug that each start under the conformance suite has the same seed.
    pub has_fixed_seed: bool,
    seed: u64,
    packets: Vec<(NodeId, NodeId, Vec<u8>)>,
    random: Rand32,
}

impl<M: Hosted> Net<M> {
    pub fn new(carrier: Carrier) -> Self {
        Self {
            hosts: BTreeMap::new(),
            now: Time::ZERO,
            max_fragmented_bytes: None,
            carrier,
            waits_for_disk: false,
            has_fixed_seed: false,
            seed: SEED,
            packets: Vec::new(),
            random: Rand32::new(1),
        }
    }

    pub fn boot(&mut self, id: NodeId, config: M::Config) {
        let image = self.hosts.remove(&id).map(|host| host.image).unwrap_or_default();
        self.boot_on(id, config, image);
    }

    pub fn boot_on(&mut self, id: NodeId, config: M::Config, image: Image<M::Cell, M::Entry>) {
        let mut options = seeded_options(id, self.seed);
        options.max_fragmented_bytes = self.max_fragmented_bytes.unwrap_or(options.max_fragmented_bytes);
        let host = Host {
            node: WireNode::recover(options, config, &image, 0).unwrap(),
            notices: VecDeque::new(),
            free_bytes: 1 << 40,
            is_up: true,
            image,
            disk: Disk::Working,
            batch: None,
            streams: BTreeMap::new(),
        };
        self.hosts.insert(id, host);
        self.serve(id);
    }

    pub fn host(&mut self, id: NodeId) -> &mut Host<M> {
        self.hosts.get_mut(&id).unwrap()
    }

    pub fn stop(&mut self, id: NodeId) {
        self.host(id).is_up = false;
    }

    pub fn ask(&mut self, id: NodeId, request: M::Request) {
        let now = self.now;
        self.host(id).node.request(request, now);
        self.serve(id);
    }

    /// Polls a node, but only while its deadline says so.
    fn serve(&mut self, id: NodeId) {
        let now = self.now;
        let host = self.hosts.get_mut(&id).unwrap();
        while host.is_up && host.node.deadline().is_some_and(|deadline| deadline <= now) {
            if self.waits_for_disk && host.batch.is_some() {
                return;
            }
            match host.node.poll(now) {
                Some(WireAction::Send { to, packet, .. }) => {
                    assert!(packet.len() <= MTU);
                    self.packets.push((id, to, packet));
                }
                Some(WireAction::Store(StoreJob::Write(job))) => {
                    assert!(host.batch.replace(job).is_none(), "two batches at once");
                    host.write(now);
                }
                Some(WireAction::Store(StoreJob::Measure(job))) => {
                    host.node.done(job.finish(host.space()), now);
                }
                Some(WireAction::Store(job)) => host.node.done(job.run(&mut host.image).unwrap(), now),
                Some(WireAction::Notify(notice)) => host.notices.push_back(notice),
                Some(WireAction::Warn(NodeWarning::Store(_))) if host.disk == Disk::Paused => {}
                Some(WireAction::Warn(warning)) => panic!("{warning}"),
                None => {}
            }
        }
    }

    /// One millisecond.
    pub fn tick(&mut self) {
        self.now = self.now.after(Duration::from_millis(1));
        for packet in std::mem::take(&mut self.packets) {
            let fault =
                if self.carrier == Carrier::FaultyDatagrams { self.random.rand_range(0..50) } else { 50 };
            match fault {
                0 => {}
                1..5 => self.packets.push(packet),
                5 => {
                    self.packets.push(packet.clone());
                    self.deliver(packet);
                }
                _ => self.deliver(packet),
            }
        }
        self.hosts.keys().copied().collect::<Vec<_>>().into_iter().for_each(|id| self.serve(id));
    }

    fn deliver(&mut self, (from, to, packet): (NodeId, NodeId, Vec<u8>)) {
        let Some(host) = self.hosts.get_mut(&to).filter(|host| host.is_up) else { return };
        if self.carrier != Carrier::Streams {
            return host.node.receive(from, &packet, self.now);
        }
        let stream = host.streams.entry(from).or_insert_with(|| host.node.accept(None));
        for bytes in packet.chunks(7) {
            assert_ne!(host.node.receive_stream(stream, bytes, self.now), StreamStep::Close);
        }
        assert_eq!(stream.sender(), Some(from));
    }

    /// Runs until `found` returns something, at most for `timeout`.
    pub fn until<T>(
        &mut self,
        timeout: Duration,
        mut found: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<T> {
        let end = self.now.after(timeout);
        loop {
            let result = found(self);
            if result.is_some() || self.now >= end {
                return result;
            }
            self.tick();
        }
    }
}

impl<M: Hosted> Host<M> {
    fn write(&mut self, now: Time) {
        let Some(job) = self.batch.take_if(|_| self.disk != Disk::Paused) else { return };
        self.is_up &= self.disk == Disk::Working;
        if self.is_up {
            let written = self.image.persist(job.records()).map(|()| self.space());
            self.node.done(job.finish(written).unwrap(), now);
        }
    }

    const fn space(&self) -> DiskSpace {
        DiskSpace { used_bytes: Some(0), free_bytes: Some(self.free_bytes) }
    }
}

impl Driver for Net<Probe> {
    fn start(&mut self, node: NodeId) {
        self.boot(node, ());
    }

    fn waits_for_disk(&self) -> bool {
        self.waits_for_disk
    }

    fn crash(&mut self, node: NodeId) {
        self.stop(node);
        // The next start must not repeat the random numbers of this one.
        self.seed += u64::from(!self.has_fixed_seed);
    }

    fn request(&mut self, node: NodeId, request: Script) {
        self.ask(node, request);
    }

    fn next_notice(&mut self, node: NodeId, timeout: Duration) -> Option<Observation> {
        self.until(timeout, |net| net.host(node).notices.pop_front())
    }

    fn set_disk(&mut self, node: NodeId, disk: Disk) {
        self.host(node).disk = disk;
        let now = self.now;
        self.host(node).write(now);
    }
}
