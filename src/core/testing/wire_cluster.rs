//! The network, the disks and the clock for a test of an application on `WireNode`s.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::any::Any;
use core::time::Duration;
use core::{fmt, mem};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Random;
use crate::durable::{Identity, Image, Record, Recover, RecoverError};
use crate::id::{ClusterId, NodeId};
use crate::machine::Machine;
use crate::node::{
    BlockingStore, DiskSpace, NodeWarning, StoreJob, WireAction, WireNode, WireOptions, WireStartError,
    WriteJob,
};
use crate::time::Time;
use crate::wire;

/// The virtual time that a packet travels, and that a write takes.
const TICK: Duration = Duration::from_millis(1);

/// Runs [`WireNode`]s in virtual time, to test the application of [your own event loop](crate::node).
///
/// The cluster has the network, the disks and the clock, and your test has the nodes. To crash a node, drop it, and
/// [`start`](Self::start) it again. A packet and a write each take a millisecond, so a crash can interrupt a write. The seed
/// reproduces a run.
///
/// Packets and disks hold bytes, as real ones do. So the nodes may have different types, such as two releases of your application:
/// call [`tick`](Self::tick), and then [`serve`](Self::serve) for each node.
///
#[cfg_attr(feature = "raft", doc = "```")]
#[cfg_attr(not(feature = "raft"), doc = "```ignore")]
/// use std::time::Duration;
/// use quorate::id::{ClusterId, NodeId};
/// use quorate::raft::{Config, Member, Raft};
/// use quorate::testing::WireCluster;
///
/// let ids = [1, 2, 3].map(NodeId);
/// let member = |me| Member { me, config: Config::new(ClusterId(1), ids).into() };
/// let mut cluster = WireCluster::new(ClusterId(1), 7);
/// let mut old = ids.map(|id| cluster.start::<Raft<u32>>(id, member(id)).unwrap());
/// cluster.run(Duration::from_secs(5), &mut old, |_node, _notice, _now| {});
///
/// // The next release has wider commands. Node 3 restarts with it.
/// let [one, two, _] = old;
/// let mut old = [one, two];
/// let mut new = cluster.start::<Raft<u64>>(NodeId(3), member(NodeId(3)))?;
/// for _ in 0..5000 {
///     cluster.tick();
///     old.iter_mut().for_each(|node| cluster.serve(node, |_, _, _| {}));
///     cluster.serve(&mut new, |_, _, _| {});
/// }
/// assert!(new.machine().leader().is_some());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Panics
/// Its methods panic if a node stores a value that does not read back, or cannot decode one that is on its disk.
#[non_exhaustive]
pub struct WireCluster {
    /// The longest packet of the nodes that start from now on. The default is 1,200.
    pub max_packet_bytes: usize,
    /// The percentage of packets that the network loses. The default is 0.
    pub loss_percent: u32,
    /// The nodes that can neither send nor receive.
    pub isolated: BTreeSet<NodeId>,
    /// The warnings of all nodes, in order. A test usually asserts that there are none.
    pub warnings: Vec<(NodeId, NodeWarning)>,
    cluster: ClusterId,
    now: Time,
    random: Random,
    disks: BTreeMap<NodeId, EncodedDisk>,
    /// The packets that were sent in this tick.
    sent: Vec<Packet>,
    /// The packets that were sent in the last tick. Those that no node takes in this tick are lost.
    arrived: Vec<Packet>,
}

struct Packet {
    from: NodeId,
    to: NodeId,
    bytes: Vec<u8>,
}

/// A disk whose cells and entries are encoded, so that a node with other types can open it.
#[derive(Default)]
struct EncodedDisk {
    image: Image<Vec<u8>, Vec<u8>>,
    writing: Option<Writing>,
}

/// A batch that is not durable yet.
struct Writing {
    /// One record for each change that a crash can separate.
    records: Vec<Record<Vec<u8>, Vec<u8>>>,
    /// The `WriteJob`, with the types of its node.
    job: Box<dyn Any>,
}

/// What the cluster needs of a cell or an entry.
pub trait WireValue: Serialize + DeserializeOwned + Clone + 'static {}

impl<T: Serialize + DeserializeOwned + Clone + 'static> WireValue for T {}

impl WireCluster {
    /// A cluster whose disks are all empty.
    #[must_use]
    pub const fn new(cluster: ClusterId, seed: u32) -> Self {
        Self {
            max_packet_bytes: 1200,
            loss_percent: 0,
            isolated: BTreeSet::new(),
            warnings: Vec::new(),
            cluster,
            now: Time::ZERO,
            random: Random::Seeded(seed),
            disks: BTreeMap::new(),
            sent: Vec::new(),
            arrived: Vec::new(),
        }
    }

    /// The virtual time.
    #[must_use]
    pub const fn now(&self) -> Time {
        self.now
    }

    /// Recovers the node `id` from its disk. If the disk was in the middle of a write, it keeps a random prefix of that batch.
    ///
    /// # Errors
    /// As [`WireNode::recover`].
    pub fn start<M>(&mut self, id: NodeId, config: M::Config) -> Result<WireNode<M>, WireStartError>
    where
        M: Recover<Message: Serialize + DeserializeOwned, Cell: WireValue, Entry: WireValue>,
    {
        self.start_with(id, config, |config, stored| M::recover(config, stored, 0))
    }

    /// As [`start`](Self::start), for a machine that has another constructor, or an application that has applied entries durably.
    ///
    /// # Errors
    /// As [`WireNode::recover`].
    pub fn start_with<M>(
        &mut self,
        id: NodeId,
        config: M::Config,
        recover: impl FnOnce(M::Config, &Image<M::Cell, M::Entry>) -> Result<M, RecoverError>,
    ) -> Result<WireNode<M>, WireStartError>
    where
        M: Machine<Message: Serialize + DeserializeOwned, Cell: WireValue, Entry: WireValue>,
    {
        let disk = self.disks.entry(id).or_default();
        if let Some(Writing { mut records, .. }) = disk.writing.take() {
            records.truncate(self.random.draw() as usize % (records.len() + 1));
            disk.persist(&records);
        }
        let stored = disk.image.filter_map(
            |bytes| wire::decode_in_any_order(bytes).ok(),
            |bytes| wire::decode_in_any_order(bytes).ok(),
        );
        let stored = stored.ok_or(WireStartError::Recover(RecoverError::Unreadable))?;
        let seed = u64::from(self.random.draw()) << 32 | u64::from(self.random.draw());
        let options =
            WireOptions::with_seed(Identity { cluster: self.cluster, node: id }, self.max_packet_bytes, seed);
        WireNode::recover_with(options, config, &stored, |config| recover(config, &stored))
    }

    /// Runs `nodes` for `duration`. `react` is your application: it receives each notice with its node and the time.
    pub fn run<M>(
        &mut self,
        duration: Duration,
        nodes: &mut [WireNode<M>],
        mut react: impl FnMut(&mut WireNode<M>, M::Notice, Time),
    ) where
        M: Machine<Message: Serialize + DeserializeOwned, Cell: WireValue, Entry: WireValue>,
    {
        let end = self.now.after(duration);
        while self.now < end {
            self.tick();
            nodes.iter_mut().for_each(|node| self.serve(node, &mut react));
        }
    }

    /// Advances the time by a millisecond. The packets that were sent before arrive.
    pub fn tick(&mut self) {
        self.now = self.now.after(TICK);
        self.arrived = mem::take(&mut self.sent);
        self.arrived.retain(|packet| {
            let is_cut = self.isolated.contains(&packet.from) || self.isolated.contains(&packet.to);
            !is_cut && self.random.draw() % 100 >= self.loss_percent
        });
    }

    /// Gives `node` its packets and the result of its write, and carries out its actions. Call it once for each tick.
    pub fn serve<M>(
        &mut self,
        node: &mut WireNode<M>,
        mut react: impl FnMut(&mut WireNode<M>, M::Notice, Time),
    ) where
        M: Machine<Message: Serialize + DeserializeOwned, Cell: WireValue, Entry: WireValue>,
    {
        let me = node.identity().node;
        let now = self.now;
        let disk = self.disks.entry(me).or_default();
        disk.finish_write(node, now);
        for packet in self.arrived.extract_if(.., |packet| packet.to == me) {
            node.receive(packet.from, &packet.bytes, now);
        }
        while let Some(action) = node.poll(now) {
            match action {
                WireAction::Send { to, packet, .. } => self.sent.push(Packet { from: me, to, bytes: packet }),
                WireAction::Store(job) => disk.begin(job, node, now),
                WireAction::Notify(notice) => react(node, notice, now),
                WireAction::Warn(warning) => self.warnings.push((me, warning)),
            }
        }
    }
}

impl EncodedDisk {
    /// Begins a write, and carries out any other job immediately.
    fn begin<M>(&mut self, job: StoreJob<M::Cell, M::Entry>, node: &mut WireNode<M>, now: Time)
    where
        M: Machine<Cell: WireValue, Entry: WireValue>,
    {
        let done = match job {
            StoreJob::Write(job) => {
                let records = job.records().iter().flat_map(Record::split).map(encoded).collect();
                self.writing = Some(Writing { records, job: Box::new(job) });
                return;
            }
            StoreJob::Load(job) => {
                let entries =
                    self.image.range(job.log(), job.range()).map(|bytes| wire::decode_in_any_order(bytes));
                job.finish(
                    entries.collect::<Result<_, _>>().expect("the node can decode the entries on its disk"),
                )
            }
            StoreJob::Claim(job) => {
                let result = self.image.set_owner(job.owner());
                job.finish(result).expect("an image accepts an owner")
            }
            StoreJob::Measure(job) => job.finish(DiskSpace::UNKNOWN),
        };
        node.done(done, now);
    }

    fn finish_write<M: Machine<Cell: WireValue, Entry: WireValue>>(
        &mut self,
        node: &mut WireNode<M>,
        now: Time,
    ) {
        let Some(Writing { records, job }) = self.writing.take() else { return };
        self.persist(&records);
        let job =
            job.downcast::<WriteJob<M::Cell, M::Entry>>().expect("only the latest start of a node is served");
        let Ok(done) = job.finish(Ok::<_, core::convert::Infallible>(DiskSpace::UNKNOWN));
        node.done(done, now);
    }

    fn persist(&mut self, records: &[Record<Vec<u8>, Vec<u8>>]) {
        self.image.persist(records).expect("the records of a machine apply to its disk");
    }
}

fn encoded<V: WireValue, E: WireValue>(record: Record<V, E>) -> Record<Vec<u8>, Vec<u8>> {
    match record {
        Record::Put { cell, value } => Record::Put { cell, value: bytes_of(&value) },
        Record::Remove { cell } => Record::Remove { cell },
        Record::Append { log, index, entries } => {
            Record::Append { log, index, entries: entries.iter().map(bytes_of).collect() }
        }
        Record::Truncate { log, from } => Record::Truncate { log, from },
        Record::Discard { log, upto } => Record::Discard { log, upto },
    }
}

fn bytes_of(value: &impl WireValue) -> Vec<u8> {
    let mut bytes = Vec::new();
    let encoded = wire::check(value).and_then(|()| wire::encode(value, usize::MAX, &mut bytes));
    encoded.expect("a stored value reads back as written");
    bytes
}

impl fmt::Debug for WireCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WireCluster")
            .field("now", &self.now)
            .field("warnings", &self.warnings)
            .finish_non_exhaustive()
    }
}
