//! Wire nodes on links with a latency, a rate and losses, and on disks with a size. Time is virtual, so each run is exact.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use oorandom::Rand32;
use quorate::durable::{Identity, Image, Record};
use quorate::id::{ClusterId, LogId, NodeId};
use quorate::machine::{Machine, RecordOf};
use quorate::node::{DiskSpace, NodeWarning, StoreJob, WireAction, WireNode, WireOptions, WriteJob};
use quorate::time::Time;
use quorate::wire;
use serde::Serialize;

use crate::fixture::Hosted;

pub const CLUSTER: ClusterId = ClusterId(1);
pub const SECOND: Duration = Duration::from_secs(1);
pub const MILLISECOND: Duration = Duration::from_millis(1);

/// One direction between two nodes.
#[derive(Clone, Copy, Default)]
pub struct Path {
    pub latency: Duration,
    /// Each packet takes up to so many microseconds longer, so packets overtake each other.
    pub jitter_micros: u32,
    pub loss_per_mille: u32,
    /// The bytes in a second, and the packets that may wait. Urgent packets have a connection of their own.
    pub bottleneck: Option<(u32, usize)>,
}

impl Path {
    pub const NEAR: Self = Self::with_round_trip(1);

    pub const fn with_round_trip(millis: u64) -> Self {
        Self {
            latency: Duration::from_micros(millis * 500),
            jitter_micros: 0,
            loss_per_mille: 0,
            bottleneck: None,
        }
    }
}

#[derive(Clone, Default)]
pub struct Link {
    pub path: Path,
    /// The bytes that have left the queue.
    pub bytes: usize,
    /// When each waiting packet will have left.
    queue: VecDeque<Time>,
}

type Write<M> = WriteJob<<M as Machine>::Cell, <M as Machine>::Entry>;

pub struct Site<M: Machine> {
    pub node: Option<WireNode<M>>,
    pub image: Image<M::Cell, M::Entry>,
    pub notices: Vec<M::Notice>,
    /// The time for one batch of records.
    pub sync: Duration,
    pub is_disk_hung: bool,
    /// A write beyond it fails the test.
    pub capacity: Option<u64>,
    used: u64,
    sizes: BTreeMap<(LogId, u64), u64>,
    /// The write in progress, and when it ends.
    batch: Option<(Time, Write<M>)>,
}

pub struct Sites<M: Machine> {
    pub sites: Vec<Site<M>>,
    /// By sender, and then by receiver.
    pub links: Vec<Vec<Link>>,
    pub now: Time,
    pub random: Rand32,
    config: Box<dyn Fn(NodeId) -> M::Config>,
    packet_bytes: usize,
    /// The receiver and the bytes of each packet, by its arrival and its number.
    packets: BTreeMap<(Time, u64), (NodeId, usize, Vec<u8>)>,
    sent: u64,
}

impl<M: Hosted + Machine<Entry: Serialize>> Sites<M> {
    pub fn new(
        count: usize,
        packet_bytes: usize,
        seed: u64,
        config: impl Fn(NodeId) -> M::Config + 'static,
    ) -> Self {
        let mut sites = Self {
            sites: (0..count).map(|_| Site::new()).collect(),
            links: vec![vec![Link { path: Path::NEAR, ..Link::default() }; count]; count],
            now: Time::ZERO,
            random: Rand32::new(seed),
            config: Box::new(config),
            packet_bytes,
            packets: BTreeMap::new(),
            sent: 0,
        };
        (0..count).for_each(|at| sites.start(at));
        sites
    }

    pub fn start(&mut self, at: usize) {
        let me = NodeId(at as u64);
        let identity = Identity { cluster: CLUSTER, node: me };
        let options = WireOptions::with_seed(identity, self.packet_bytes, self.random.rand_u32().into());
        let site = &mut self.sites[at];
        site.node = Some(WireNode::recover(options, (self.config)(me), &site.image, 0).unwrap());
    }

    pub fn crash(&mut self, at: usize) {
        let site = &mut self.sites[at];
        site.node = None;
        site.batch = None;
    }

    pub fn set_paths(&mut self, path: Path) {
        self.links.iter_mut().flatten().for_each(|link| link.path = path);
    }

    pub fn set_paths_of(&mut self, at: usize, path: Path) {
        for other in 0..self.sites.len() {
            self.links[at][other].path = path;
            self.links[other][at].path = path;
        }
    }

    pub fn machine(&self, at: usize) -> &M {
        self.sites[at].node.as_ref().unwrap().machine()
    }

    pub fn request(&mut self, at: usize, request: M::Request) {
        self.sites[at].node.as_mut().unwrap().request(request, self.now);
    }

    pub fn run(&mut self, duration: Duration) {
        let end = self.now.after(duration);
        loop {
            let arrival = self.packets.first_key_value().map(|((at, _), _)| *at);
            let next = self.sites.iter().filter_map(Site::deadline).chain(arrival).min();
            let Some(next) = next.filter(|next| *next <= end) else { break };
            self.now = self.now.max(next);
            while let Some(entry) = self.packets.first_entry().filter(|entry| entry.key().0 <= self.now) {
                let (from, to, packet) = entry.remove();
                if let Some(node) = &mut self.sites[to].node {
                    node.receive(from, &packet, self.now);
                }
            }
            (0..self.sites.len()).for_each(|at| self.serve(at));
        }
        self.now = end;
    }

    /// Polls a node, but only while its deadline says so.
    fn serve(&mut self, at: usize) {
        let now = self.now;
        while self.sites[at].deadline().is_some_and(|deadline| deadline <= now) {
            let site = &mut self.sites[at];
            site.serve_disk(now);
            let space = site.space();
            let node = site.node.as_mut().unwrap();
            match node.poll(now) {
                Some(WireAction::Send { to, packet, is_urgent, .. }) => {
                    self.send(at, to.0.try_into().unwrap(), packet, is_urgent);
                }
                Some(WireAction::Store(StoreJob::Write(job))) => {
                    site.batch = Some((now.after(site.sync), job));
                }
                Some(WireAction::Store(StoreJob::Measure(job))) => node.done(job.finish(space), now),
                Some(WireAction::Store(job)) => node.done(job.run(&mut site.image).unwrap(), now),
                Some(WireAction::Notify(notice)) => site.notices.push(notice),
                Some(WireAction::Warn(NodeWarning::Store(_))) if site.is_disk_hung => {}
                Some(WireAction::Warn(warning)) => panic!("{warning}"),
                None => {}
            }
        }
    }

    fn send(&mut self, from: usize, to: usize, packet: Vec<u8>, is_urgent: bool) {
        let link = &mut self.links[from][to];
        let mut leaves_at = self.now;
        if let Some((bytes_per_second, most_waiting)) = link.path.bottleneck.filter(|_| !is_urgent) {
            link.queue.retain(|at| *at > self.now);
            if link.queue.len() >= most_waiting {
                return;
            }
            let duration = SECOND * u32::try_from(packet.len()).unwrap() / bytes_per_second;
            leaves_at = link.queue.back().unwrap_or(&self.now).after(duration);
            link.queue.push_back(leaves_at);
        }
        link.bytes += packet.len();
        if self.random.rand_range(0..1000) >= link.path.loss_per_mille {
            let jitter = Duration::from_micros(self.random.rand_range(0..link.path.jitter_micros + 1).into());
            self.sent += 1;
            self.packets.insert(
                (leaves_at.after(link.path.latency + jitter), self.sent),
                (NodeId(from as u64), to, packet),
            );
        }
    }
}

impl<M: Hosted + Machine<Entry: Serialize>> Site<M> {
    fn new() -> Self {
        Self {
            node: None,
            image: Image::default(),
            notices: Vec::new(),
            sync: MILLISECOND,
            is_disk_hung: false,
            capacity: None,
            used: 0,
            sizes: BTreeMap::new(),
            batch: None,
        }
    }

    fn deadline(&self) -> Option<Time> {
        let written = self.batch.as_ref().filter(|_| !self.is_disk_hung).map(|(at, _)| *at);
        self.node.as_ref()?.deadline().into_iter().chain(written).min()
    }

    /// Finishes the write if it is due.
    fn serve_disk(&mut self, now: Time) {
        if let Some((_, job)) = self.batch.take_if(|(at, _)| *at <= now && !self.is_disk_hung) {
            job.records().iter().for_each(|record| self.write(record));
            let done = job.finish(Ok::<_, ()>(self.space())).unwrap();
            self.node.as_mut().unwrap().done(done, now);
        }
    }

    fn space(&self) -> DiskSpace {
        DiskSpace {
            used_bytes: Some(self.used),
            free_bytes: Some(self.capacity.unwrap_or(1 << 40) - self.used),
        }
    }

    fn write(&mut self, record: &RecordOf<M>) {
        self.image.apply(record.clone()).unwrap();
        let Some(capacity) = self.capacity else { return };
        match record {
            Record::Append { log, .. } => {
                for (index, entry) in record.appended() {
                    let mut bytes = Vec::new();
                    wire::encode(entry, usize::MAX, &mut bytes).unwrap();
                    let size = bytes.len() as u64;
                    self.sizes.insert((*log, index), size);
                    self.used += size;
                }
            }
            Record::Truncate { .. } | Record::Discard { .. } => {
                self.sizes.retain(|(log, index), _| self.image.entry(*log, *index).is_some());
                self.used = self.sizes.values().sum();
            }
            _ => {}
        }
        assert!(self.used <= capacity, "the disk overflows");
    }
}
