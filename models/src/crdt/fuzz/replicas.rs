//! Fuzzes a group of CRDT replicas over a transport with a small message limit, so that changes and states
//! travel in chunks.

use std::mem::take;
use std::time::Duration;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::clock::Epoch;
use quorate::config::Member;
use quorate::crdt::sync::{Cell, Changes, Config, Incarnation, Notice, Request};
use quorate::crdt::{Document, Replica};
use quorate::durable::{IDENTITY, Identity, Record};
use quorate::id::{ClusterId, LogId, NodeId, RequestId};
use quorate::time::{Delay, Time};
use quorate_check::fuzz::Outcome;
use quorate_check::simulate::to_usize;
use quorate_check::spec::ensure;

use super::board::{Board, BoardOp, State, arbitrary_change, value};
use crate::crdt::releases::MixedReplica;
use crate::crdt::spec::LONG_PAST;
use crate::targets::cluster::{Checked, Cluster, DiskOf, Requests, Workload};

const NOT_TWICE: &str = "no increment counts twice";

type Node = MixedReplica<Document<Board>>;

struct Replicas {
    config: Config,
    /// The node that behaves like 0.1.4.
    older: Option<NodeId>,
    /// The most operations of one change, besides its increment.
    max_ops: usize,
    starts: u64,
    /// The state that each application has built from its notices.
    copies: Vec<State>,
    /// How many changes were requested and not refused. Each increments the counter once, so its final value
    /// must lie between `acknowledged` and this.
    requested: u128,
    acknowledged: u128,
    outbox: Requests<Node>,
}

/// Runs replicas under faults. Afterwards all must have the same state, with every acknowledged change.
///
/// # Errors
/// The violated property.
#[inline]
pub fn cluster(bytes: &[u8]) -> Outcome {
    let mut u = Unstructured::new(bytes);
    let Ok(&[transport, switches, size]) = u.bytes(3) else { return Ok(0) };
    let either = |bit: u8, usual: usize, small: usize| if switches >> bit & 1 == 1 { small } else { usual };
    let (nodes, max_ops) = dimensions(size);
    let mut config = Config::new(ClusterId(1), (0..nodes as u64).map(NodeId));
    config.sync_interval = Delay::between(Duration::from_millis(50), Duration::from_millis(100));
    config.max_message_delay = Some(Duration::from_secs(1));
    config.set_max_recent_deltas(either(1, 64, 1));
    config.set_max_unwritten(either(2, 64, 2));
    config.set_max_log_entries(either(3, 64, 3) as u64);
    config.set_collect_after_events(either(4, 4096, 2) as u64);
    config.prune_after_epochs = either(5, config.prune_after_epochs, 1);
    config.fan_out = either(6, 8, 1);
    let copies = vec![State::default(); nodes];
    let past = either(7, 0, LONG_PAST) as u64;
    let disks =
        config.replicas.iter().map(|&node| disk_after(past, Identity { cluster: config.cluster, node }));
    let Some(disks) = disks.collect() else { return Ok(0) };
    let workload = Replicas {
        older: config.replicas.last().copied().filter(|_| switches & 1 == 1),
        max_ops,
        config,
        starts: past,
        copies,
        requested: past.into(),
        acknowledged: past.into(),
        outbox: Vec::new(),
    };
    Cluster::start(workload, disks, transport)?.run(&mut u)
}

/// Maps a byte to the number of nodes and the limit on operations per change. Most of the run time goes into
/// encoding, copying and joining entries for each pair of nodes, so only a few byte values select a large
/// group or long changes.
const fn dimensions(size: u8) -> (usize, usize) {
    let nodes = match size % 16 {
        15 => 4,
        12.. => 3,
        _ => 2,
    };
    let max_ops = match size / 16 {
        15 => usize::MAX,
        // The smallest number of list items for which a delta is packed.
        14 => 16,
        _ => 2,
    };
    (nodes, max_ops)
}

/// A disk whose log has one change from each of `runs` earlier epochs of the first node.
fn disk_after(runs: u64, owner: Identity) -> Option<DiskOf<Node>> {
    let mut disk = DiskOf::<Node>::default();
    for run in 1..=runs {
        let epoch = Epoch(run);
        let delta = State::default().apply(&mut Replica::new(NodeId(0), epoch), BoardOp::Changes(1)).ok()?;
        disk.apply(Record::Put { cell: IDENTITY, value: Cell::Identity { owner, epoch } }).ok()?;
        disk.apply(Record::append(LogId(0), run, Changes::Delta(delta))).ok()?;
    }
    Some(disk)
}

impl Workload for Replicas {
    type Machine = Node;

    const MESSAGE_BYTES: usize = 512;
    /// The older node cannot use short digests, and a whole digest may exceed the message limit.
    const MAY_EXCEED_MESSAGES: bool = true;

    fn cluster(&self) -> ClusterId {
        self.config.cluster
    }

    fn start(&mut self, me: NodeId, _: Time) -> Result<(Incarnation, Option<NodeId>), String> {
        self.starts += 1;
        self.copies[to_usize(me.0)] = State::default();
        let member = Member { me, config: self.config.clone().into() };
        Ok((Incarnation { member, epoch: Epoch(self.starts) }, self.older))
    }

    fn act(
        &mut self,
        node: NodeId,
        Node { replica, .. }: &Node,
        u: &mut Unstructured<'_>,
        _: Time,
    ) -> Drawn<()> {
        let mut ops = arbitrary_change(replica.state(), u)?;
        ops.truncate(self.max_ops);
        ops.push(BoardOp::Changes(1));
        self.requested += 1;
        self.outbox.push((node, Request::ChangeAll { id: RequestId(0), wall_ms: 0, ops }));
        Ok(())
    }

    fn take_requests(&mut self, _: Time) -> Result<Requests<Node>, String> {
        Ok(take(&mut self.outbox))
    }

    fn on_notice(&mut self, me: NodeId, _: &Node, notice: Notice<Document<Board>>, _: Time) -> Checked {
        let copy = &mut self.copies[to_usize(me.0)];
        match notice {
            Notice::Restored { state } => *copy = state,
            Notice::Joined { changes } => _ = changes.join_into(copy),
            Notice::Changed { .. } => self.acknowledged += 1,
            Notice::Refused { .. } => self.requested -= 1,
            Notice::Members { .. } => {}
            notice => return Err(format!("{me} reports {notice:?} in a cluster without defects")),
        }
        Ok(())
    }

    fn check(&mut self, _: NodeId, Node { replica, .. }: &Node, _: Time) -> Checked {
        Ok(ensure(replica.state().changes.value() <= self.requested, NOT_TWICE)?)
    }

    fn is_settled(&mut self, nodes: &[&Node], _: Time) -> bool {
        let replicas: Vec<_> = nodes.iter().map(|node| &node.replica).collect();
        if !replicas.iter().all(|replica| replica.is_in_sync()) {
            return false;
        }
        let first = value(replicas[0].state());
        let mut states = replicas.iter().map(|replica| replica.state()).chain(&self.copies);
        replicas[0].state().changes.value() >= self.acknowledged && states.all(|state| value(state) == first)
    }
}
