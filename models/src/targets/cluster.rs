//! A cluster of [`WireNode`]s that exchange bytes. The input of the fuzzer chooses the requests and the faults.
//!
//! Unlike a world, it runs the shipped event loop, framing and timers. Time passes in ticks, during which the cluster works without
//! faults, so a few bytes reach a deep state. After the last byte all faults end, and the cluster must settle.

use std::collections::BTreeMap;
use std::mem::take;
use std::time::Duration;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::durable::{Identity, Image, Recover};
use quorate::id::{ClusterId, NodeId};
use quorate::machine::Machine;
use quorate::node::{
    BlockingStore, DiskSpace, InboundStream, NodeWarning, StoreJob, WireAction, WireNode, WireOptions,
    WriteJob,
};
use quorate::time::Time;
use quorate_check::fuzz::Outcome;
use quorate_check::simulate::to_usize;
use quorate_check::spec::ensure;
use serde::Serialize;
use serde::de::DeserializeOwned;

const DEADLINE: &str = "a node has no action before its deadline";
const PACKET_SIZE: &str = "no packet exceeds max_packet_bytes";
const DAMAGE: &str = "a packet with a flipped bit is refused";
const SETTLES: &str = "the cluster settles once the faults end";

const TICK: Duration = Duration::from_millis(50);
/// The most network hops of one tick.
const ROUNDS_MAX: usize = 32;
/// The most ticks under faults, which bounds the time that an input takes.
const TICKS_MAX: u64 = 200;
/// A minute: after failed elections, one election timeout can take ten seconds.
const HEALING_TICKS: u64 = 1200;
const USED_BYTES: u64 = 1000;
const AMPLE_BYTES: u64 = 1 << 40;

pub(crate) type Checked = Result<(), String>;
pub(crate) type DiskOf<Mc> = Image<<Mc as Machine>::Cell, <Mc as Machine>::Entry>;

/// The applications of all nodes, with the properties of their protocol.
pub(crate) trait Workload {
    type Machine: Recover<Message: Serialize + DeserializeOwned, Cell: Clone, Entry: Clone>;

    /// The longest message of the transport.
    const MESSAGE_BYTES: usize;
    /// Whether the machine may emit a longer one. It is then lost, and the cluster must settle all the same.
    const MAY_EXCEED_MESSAGES: bool = false;

    fn cluster(&self) -> ClusterId;

    /// The node starts, perhaps after a crash that has ended its requests. Returns its configuration.
    fn start(&mut self, node: NodeId, now: Time) -> Result<<Self::Machine as Machine>::Config, String>;

    /// Draws something that the application of `node` wants.
    fn act(
        &mut self,
        node: NodeId,
        machine: &Self::Machine,
        u: &mut Unstructured<'_>,
        now: Time,
    ) -> Drawn<()>;

    /// The requests that are due, each with its node.
    fn take_requests(&mut self, now: Time) -> Result<Requests<Self::Machine>, String>;

    fn on_notice(
        &mut self,
        node: NodeId,
        machine: &Self::Machine,
        notice: <Self::Machine as Machine>::Notice,
        now: Time,
    ) -> Checked;

    /// Checks a node that has taken steps.
    fn check(&mut self, node: NodeId, machine: &Self::Machine, now: Time) -> Checked;

    /// Called in each tick after the faults have ended, with the machines in the order of their ids.
    fn is_settled(&mut self, machines: &[&Self::Machine], now: Time) -> bool;
}

pub(crate) type Requests<Mc> = Vec<(NodeId, <Mc as Machine>::Request)>;

/// The nodes have the ids from 0 on.
pub(crate) struct Cluster<W: Workload> {
    pub(crate) workload: W,
    pub(crate) hosts: Vec<Host<W::Machine>>,
    transport: Transport,
    in_flight: Vec<Packet>,
    /// Copies of packets, which arrive at any later time.
    delayed: Vec<Packet>,
    now: Time,
    ticks: u64,
    starts: u64,
    notices: u64,
}

pub(crate) struct Host<Mc: Machine> {
    pub(crate) node: WireNode<Mc>,
    pub(crate) disk: DiskOf<Mc>,
    writing: Option<WriteJob<Mc::Cell, Mc::Entry>>,
    streams: BTreeMap<NodeId, InboundStream>,
    is_isolated: bool,
    is_disk_stalled: bool,
    free_bytes: u64,
}

#[derive(Clone, Copy)]
struct Transport {
    max_packet_bytes: usize,
    has_streams: bool,
    seed: u8,
}

#[derive(Clone)]
struct Packet {
    from: NodeId,
    to: NodeId,
    bytes: Vec<u8>,
}

impl<W: Workload> Cluster<W> {
    /// Starts a node on each disk. `setup` selects the transport and the random numbers.
    pub(crate) fn start(workload: W, disks: Vec<DiskOf<W::Machine>>, setup: u8) -> Result<Self, String> {
        let max_packet_bytes = [160, 250, W::MESSAGE_BYTES][usize::from(setup % 3)];
        let mut cluster = Self {
            workload,
            hosts: Vec::new(),
            transport: Transport { max_packet_bytes, has_streams: setup & 4 != 0, seed: setup },
            in_flight: Vec::new(),
            delayed: Vec::new(),
            now: Time::ZERO,
            ticks: 0,
            starts: 0,
            notices: 0,
        };
        for (id, disk) in (0..).zip(disks) {
            let host = cluster.boot(NodeId(id), disk)?;
            cluster.hosts.push(host);
        }
        Ok(cluster)
    }

    /// Runs until the bytes are used up, and then until the cluster has settled. Returns the number of notices.
    pub(crate) fn run(&mut self, u: &mut Unstructured<'_>) -> Outcome {
        self.run_with_faults(u)?;
        for host in &mut self.hosts {
            host.is_isolated = false;
            host.is_disk_stalled = false;
            host.free_bytes = AMPLE_BYTES;
        }
        for _ in 0..HEALING_TICKS {
            self.tick()?;
            let machines: Vec<_> = self.hosts.iter().map(|host| host.node.machine()).collect();
            if self.workload.is_settled(&machines, self.now) {
                return Ok(self.notices);
            }
        }
        Err(SETTLES.into())
    }

    pub(crate) fn run_with_faults(&mut self, u: &mut Unstructured<'_>) -> Checked {
        while let Ok(&[kind, number]) = u.bytes(2)
            && self.ticks < TICKS_MAX
        {
            let number = usize::from(number);
            let at = number % self.hosts.len();
            let packet = number.checked_rem(self.in_flight.len());
            let host = &mut self.hosts[at];
            match (kind % 32, packet) {
                (0..=4, _) => (0..=number % 8).try_for_each(|_| self.tick())?,
                (5..=15, _) => _ = self.workload.act(NodeId(at as u64), host.node.machine(), u, self.now),
                (16, _) => self.crash(at, number / 8)?,
                (17, _) => host.is_isolated ^= true,
                (18, _) => host.is_disk_stalled ^= true,
                (19, _) => host.free_bytes = [0, 4000, 40_000, AMPLE_BYTES][number / 64],
                (20, _) => self.in_flight.append(&mut self.delayed),
                (21, Some(packet)) => drop(self.in_flight.remove(packet)),
                (22, Some(packet)) => self.delayed.push(self.in_flight[packet].clone()),
                (23, Some(packet)) => self.in_flight.rotate_left(packet),
                (24, Some(packet)) => self.damage(packet, u.arbitrary::<u16>().unwrap_or(0).into())?,
                _ => _ = self.round()?,
            }
        }
        Ok(())
    }

    fn boot(&mut self, node: NodeId, disk: DiskOf<W::Machine>) -> Result<Host<W::Machine>, String> {
        self.starts += 1;
        let identity = Identity { cluster: self.workload.cluster(), node };
        let seed = (self.starts << 8) | u64::from(self.transport.seed);
        let mut options = WireOptions::with_seed(identity, self.transport.max_packet_bytes, seed);
        options.max_fragmented_bytes = W::MESSAGE_BYTES;
        let config = self.workload.start(node, self.now)?;
        let recovered = WireNode::recover(options, config, &disk, 0);
        Ok(Host {
            node: recovered.map_err(|error| format!("{node} does not start: {error}"))?,
            disk,
            writing: None,
            streams: BTreeMap::new(),
            is_isolated: false,
            is_disk_stalled: false,
            free_bytes: AMPLE_BYTES,
        })
    }

    /// Restarts a node. Of the batch that it was writing, at most `durable` records have reached the disk.
    fn crash(&mut self, at: usize, durable: usize) -> Checked {
        let host = &mut self.hosts[at];
        if let Some(job) = host.writing.take() {
            let kept = &job.records()[..durable.min(job.records().len())];
            host.disk.persist(kept).map_err(|error| error.to_string())?;
        }
        let disk = take(&mut host.disk);
        self.hosts[at] = self.boot(NodeId(at as u64), disk)?;
        Ok(())
    }

    /// A damaged copy of a packet arrives before it.
    fn damage(&mut self, packet: usize, bit: usize) -> Checked {
        let Packet { from, to, mut bytes } = self.in_flight[packet].clone();
        let at = bit / 8 % bytes.len();
        bytes[at] ^= 1 << (bit % 8);
        let Some(host) = self.hosts.get_mut(to_usize(to.0)) else { return Ok(()) };
        host.node.receive_certified(from, from, &bytes, self.now);
        // A poll returns the warnings first, so this one takes no other action of a correct node.
        let is_refused =
            matches!(host.node.poll(self.now), Some(WireAction::Warn(NodeWarning::BadPacket { .. })));
        Ok(ensure(is_refused, DAMAGE)?)
    }

    fn tick(&mut self) -> Checked {
        self.ticks += 1;
        self.now = self.now.after(TICK);
        for _ in 0..ROUNDS_MAX {
            if !self.round()? {
                break;
            }
        }
        Ok(())
    }

    /// One network hop, and one write of each disk. Returns whether any node had work.
    fn round(&mut self) -> Result<bool, String> {
        for packet in take(&mut self.in_flight) {
            self.deliver(&packet);
        }
        for (node, request) in self.workload.take_requests(self.now)? {
            self.hosts[to_usize(node.0)].node.request(request, self.now);
        }
        let mut had_work = false;
        for at in 0..self.hosts.len() {
            had_work |= self.poll(at)?;
        }
        Ok(had_work)
    }

    /// If the receiver refuses the packet, its next poll returns a warning, which fails the run.
    fn deliver(&mut self, Packet { from, to, bytes }: &Packet) {
        if self.hosts[to_usize(from.0)].is_isolated {
            return;
        }
        let Some(host) = self.hosts.get_mut(to_usize(to.0)).filter(|host| !host.is_isolated) else { return };
        if self.transport.has_streams {
            let stream = host.streams.entry(*from).or_insert_with(|| host.node.accept(Some(*from)));
            // The pieces of a stream end inside headers and bodies.
            bytes.chunks(71).for_each(|piece| _ = host.node.receive_stream(stream, piece, self.now));
        } else {
            host.node.receive(*from, bytes, self.now);
        }
    }

    /// The event loop of one node. Returns whether the node had work.
    fn poll(&mut self, at: usize) -> Result<bool, String> {
        let me = NodeId(at as u64);
        let now = self.now;
        let host = &mut self.hosts[at];
        let space = DiskSpace { used_bytes: Some(USED_BYTES), free_bytes: Some(host.free_bytes) };
        if let Some(job) = host.writing.take_if(|_| !host.is_disk_stalled) {
            let written = host.disk.persist(job.records()).map(|()| space);
            host.node.done(job.finish(written).map_err(|error| error.to_string())?, now);
        }
        let is_due = host.node.deadline().is_some_and(|deadline| deadline <= now);
        while let Some(action) = host.node.poll(now) {
            ensure(is_due, DEADLINE)?;
            match action {
                WireAction::Send { to, packet, .. } => {
                    ensure(packet.len() <= self.transport.max_packet_bytes, PACKET_SIZE)?;
                    self.in_flight.push(Packet { from: me, to, bytes: packet });
                }
                WireAction::Store(StoreJob::Write(job)) => host.writing = Some(job),
                WireAction::Store(StoreJob::Measure(job)) => host.node.done(job.finish(space), now),
                WireAction::Store(job) => {
                    host.node.done(job.run(&mut host.disk).map_err(|error| error.to_string())?, now);
                }
                WireAction::Notify(notice) => {
                    self.notices += 1;
                    self.workload.on_notice(me, host.node.machine(), notice, now)?;
                }
                WireAction::Warn(NodeWarning::Unsendable { .. }) if W::MAY_EXCEED_MESSAGES => {}
                WireAction::Warn(NodeWarning::Store(_)) if host.is_disk_stalled => {}
                WireAction::Warn(warning) => return Err(format!("{me} warns: {warning}")),
            }
        }
        if is_due {
            self.workload.check(me, host.node.machine(), now)?;
        }
        Ok(is_due)
    }
}
