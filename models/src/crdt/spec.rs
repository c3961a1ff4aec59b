//! The checker's specification of a group of CRDT replicas: which changes they make, and what their disks
//! contain at the start.

use std::sync::Arc;

use quorate::clock::{Actor, Epoch};
use quorate::config::Member;
use quorate::crdt::Crdt;
use quorate::crdt::sync::{AntiEntropy, Cell, Changes, Config, Incarnation, Request, STATE};
use quorate::durable::{IDENTITY, Identity, Image, Record, Recover, RecoverError};
use quorate::id::{CellId, ClusterId, LogId, NodeId, RequestId};
use quorate::internal::hidden::sync::Message;
use quorate::machine::{Codec, RecordOf};
use serde::{Deserialize, Serialize};
use serde_json::{Value, from_value, json};

use super::properties::{self, History};
use super::{Op, Store};
use crate::support::waivers;
use quorate_check::liveness::{Fairness, LeadsTo};
use quorate_check::node::ImageOf;
use quorate_check::simulate::to_usize;
use quorate_check::spec::{InitialState, Observation, Property, Spec, Waiver};
use quorate_check::world::{Action, ActionOf, FoundState, Mistake, World};

pub(super) type Replica = AntiEntropy<Store>;
/// The message size limit in the runs that test chunked transfers. It is tiny, so that most changes need
/// several chunks.
const MESSAGE_BYTES: usize = 96;
/// With this many epochs of one node, a digest counts as long, and messages carry its hash instead.
pub(super) const LONG_PAST: usize = 6;
const LOG: LogId = LogId(0);
const MEMBERS: CellId = CellId(2);
const DEFERRED: CellId = CellId(3);

/// Some replicas with a configuration.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CrdtSpec {
    /// The configuration of all replicas.
    pub config: Arc<Config>,
    /// The operations that the first node may apply, and those that the other nodes may apply. Each write is
    /// given a distinct value.
    pub ops: [Vec<Op>; 2],
    /// The changes that all replicas have at the start. The first node made each of them in a separate epoch.
    pub past: Vec<Op>,
    /// Whether replicas are retired and admitted again. If, in addition, `past` is not empty and the other
    /// nodes have no operations, the first node starts from a backup in which it is the sole member.
    pub retires: bool,
    /// Which node makes the first request, the second, and so on. Any node may make the requests after the
    /// end of this list.
    pub turns: Vec<NodeId>,
    /// A node that can neither send nor receive messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut_off: Option<NodeId>,
}

impl CrdtSpec {
    /// A group of `replicas` replicas that write a single key and collect no garbage.
    #[must_use]
    pub fn new(replicas: u64) -> Self {
        let mut config = Config::new(ClusterId(1), (0..replicas).map(NodeId));
        config.set_collect_after_events(u64::MAX);
        config.prune_after_epochs = usize::MAX;
        // Disable the second comparison of digests after a start. The checker has no bound on message delays,
        // and the second comparison would mask bugs in the first.
        config.max_message_delay = None;
        // Disable flow control: an ignored request is the same as a lost message, which every world has
        // anyway. Never discard the log after a pruning, because we model a backup as a prefix of the log.
        config.set_resend_after_intervals(0);
        config.set_discard_after_prunings(u32::MAX);
        Self {
            config: Arc::new(config),
            ops: Default::default(),
            past: Vec::new(),
            retires: false,
            turns: Vec::new(),
            cut_off: None,
        }
        .with_ops(&[Op::Write(0, 0)])
    }

    /// Sets the operations of all replicas.
    #[must_use]
    pub fn with_ops(self, ops: &[Op]) -> Self {
        Self { ops: [ops.into(), ops.into()], ..self }
    }

    /// Adds enough earlier epochs to `past` that messages carry short digests.
    pub(super) fn with_long_past(mut self) -> Self {
        self.past.extend([Op::Increment; LONG_PAST]);
        self
    }

    /// Whether tombstones are collected or epochs pruned.
    pub(super) fn collects(&self) -> bool {
        self.config.collect_after_events() < u64::MAX || self.config.prune_after_epochs < usize::MAX
    }

    /// Whether changes travel along a tree.
    pub(super) fn relays(&self) -> bool {
        self.config.replicas.len() - 1 > self.config.fan_out
    }

    /// Adjusts the initial disks in worlds with retirements, where the first node can be the sole member.
    /// `past` is the state after the changes in `self.past`.
    fn prepare_disks(&self, initial: &mut InitialState<Self>, past: &Crdt<Store>) -> Option<()> {
        let [(first, _), (second, _), ..] = &mut initial.disks[..] else { return Some(()) };
        let put = |disk: &mut ImageOf<Self>, cell, value: Value| {
            disk.apply(Record::Put { cell, value: from_value(value).ok()? }).ok()
        };
        let runs = self.past.len() as u64;
        let [_, others] = &self.ops;
        match (self.retires && runs > 0, others.is_empty()) {
            (false, _) => Some(()),
            // A sole member closes only the epochs that its previous pruning deferred. Pretend that such a
            // pruning happened in the last epoch, so that the next one really closes the earlier epochs.
            (true, false) => {
                let generation = json!({ "number": 1, "stable_events": 0, "author": runs });
                let prunings = json!({ "0": { "generation": generation, "closed": [] } });
                let state = json!({ "State": { "state": past, "prunings": prunings } });
                put(first, STATE, state.clone())?;
                put(second, STATE, state)?;
                put(first, DEFERRED, json!({ "Deferred": [generation, Vec::from_iter(1..runs)] }))
            }
            // The first node's disk is a backup in which the second node is retired. After the backup was
            // taken, the first node admitted the second and sent it an increment, so only the second disk has
            // both.
            (true, true) => {
                put(first, MEMBERS, json!({ "Members": { "1": { "version": 0, "is_member": false } } }))?;
                put(second, MEMBERS, json!({ "Members": { "1": { "version": 1, "is_member": true } } }))?;
                let actor = Actor { node: NodeId(0), epoch: Epoch(runs) };
                let delta = initial.history.change(past.seen(), actor, Op::Increment).ok()?;
                second.apply(Record::append(LOG, runs + 1, Changes::Delta(delta))).ok()
            }
        }
    }

    /// Changes the configuration.
    #[must_use]
    pub fn configured(mut self, change: impl FnOnce(&mut Config)) -> Self {
        change(Arc::make_mut(&mut self.config));
        self
    }
}

/// The epoch of the last run that wrote to this disk.
pub(super) fn last_epoch(disk: &ImageOf<CrdtSpec>) -> Epoch {
    match disk.get(IDENTITY) {
        Some(Cell::Identity { epoch, .. }) => *epoch,
        _ => Epoch(0),
    }
}

/// A request to apply `op`. The wall time is 0, because `Store` has no last-writer-wins part.
pub(super) const fn change(id: u64, op: Op) -> Request<Op> {
    Request::Change { id: RequestId(id), wall_ms: 0, op }
}

/// The request with the number `serial`. A write gets a value derived from `serial`, so that we can
/// distinguish the writes. The value stays below `u8::MAX`, which is reserved.
pub(super) fn numbered(serial: u64, op: Op) -> Request<Op> {
    let value = u8::try_from(serial % u64::from(u8::MAX)).unwrap_or(0);
    change(serial, if let Op::Write(key, _) = op { Op::Write(key, value) } else { op })
}

/// Retires `node` if `replica` regards it as a member, and admits it if not.
pub(super) fn toggle(replica: &Replica, serial: u64, node: NodeId) -> Request<Op> {
    let id = RequestId(serial);
    if replica.members().any(|member| member == node) {
        Request::Retire { id, node }
    } else {
        Request::Admit { id, node }
    }
}

impl Spec for CrdtSpec {
    type Machine = Replica;
    type History = History;

    fn nodes(&self) -> usize {
        self.config.replicas.len()
    }

    /// A real node picks a random epoch. Here we take the one after the last epoch on the disk, to keep the
    /// search deterministic.
    fn recover(&self, node: NodeId, disk: &ImageOf<Self>, applied: u64) -> Result<Replica, RecoverError> {
        let member = Member { me: node, config: Arc::clone(&self.config) };
        let epoch = Epoch(last_epoch(disk).0 + 1);
        Replica::recover(Incarnation { member, epoch }, disk, applied)
    }

    fn check_durable_state(&self, machine: &Replica, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        machine.check_durable_state(disk)
    }

    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<Request<Op>>) {
        let serial = world.spent().requests;
        if self.turns.get(to_usize(serial)).is_some_and(|turn| *turn != node) {
            return;
        }
        let [first, others] = &self.ops;
        let ops = if node == NodeId(0) { first } else { others };
        requests.extend(ops.iter().map(|op| numbered(serial, *op)));
        if self.retires && node == NodeId(0) {
            requests.extend(world.machines().next().map(|first| toggle(first, serial, NodeId(1))));
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut History) -> Result<(), &'static str> {
        properties::observe(self, seen, history)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::all(self)
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::CRDT
    }

    fn fairness(&self, action: &ActionOf<Self>) -> Fairness {
        properties::fairness(action)
    }

    fn liveness_properties(&self) -> Vec<LeadsTo<Self>> {
        properties::liveness_properties(self)
    }

    /// A codec makes long messages travel in chunks. Provide one only with flow control, which chunks need,
    /// and without garbage collection, whose properties must inspect whole messages.
    fn codec(&self) -> Option<Codec<Message<Store>>> {
        (self.config.resend_after_intervals() > 1 && !self.collects()).then(|| Codec::wire(MESSAGE_BYTES))
    }

    /// Normally a run that wrote nothing can share its epoch with the next run. With chunks it cannot,
    /// because transfer ids contain the epoch. So in that case, use up an epoch at every crash.
    fn record_at_crash(&self, node: NodeId, disk: &ImageOf<Self>) -> Option<RecordOf<Replica>> {
        let epoch = Epoch(last_epoch(disk).0 + 1);
        let owner = Identity { cluster: self.config.cluster, node };
        self.codec().map(|_| Record::Put { cell: IDENTITY, value: Cell::Identity { owner, epoch } })
    }

    fn is_connected(&self, from: NodeId, to: NodeId) -> bool {
        self.cut_off.is_none_or(|node| node != from && node != to)
    }

    /// For a relay tree, delivers messages and fires timers until the group is idle, and starts the search
    /// from there. The simulator covers the startup, which has too many interleavings to search.
    fn prologue(&self, world: &World<Self>, offered: &[ActionOf<Self>]) -> Option<ActionOf<Self>> {
        if !self.relays() || self.turns.is_empty() || self.cut_off.is_some() {
            return None;
        }
        let delivery = offered.iter().find(|action| matches!(action, Action::Deliver(..)));
        let expiry = offered.iter().find(|action| matches!(action, Action::Fire(..)));
        delivery.or(expiry.filter(|_| world.in_flight() == 0)).cloned()
    }

    fn initial_states(&self) -> Vec<InitialState<Self>> {
        let mut initial = InitialState::<Self>::default();
        initial.disks.resize(self.nodes(), (Image::default(), 0));
        let mut state = Crdt::<Store>::default();
        for (op, run) in self.past.iter().zip(1..) {
            let actor = Actor { node: NodeId(0), epoch: Epoch(run) };
            let Ok(delta) = initial.history.change(state.seen(), actor, *op) else { return Vec::new() };
            state.join(&delta);
            for ((disk, _), node) in initial.disks.iter_mut().zip(&self.config.replicas) {
                let owner = Identity { cluster: self.config.cluster, node: *node };
                let identity =
                    Record::Put { cell: IDENTITY, value: Cell::Identity { owner, epoch: actor.epoch } };
                let entry = Record::append(LOG, run, Changes::Delta(delta.clone()));
                if disk.apply(identity).is_err() || disk.apply(entry).is_err() {
                    return Vec::new();
                }
            }
        }
        self.prepare_disks(&mut initial, &state).map(|()| initial).into_iter().collect()
    }

    /// Starts a node from an empty disk or from a backup. A replica must survive both, and may lose only the
    /// changes that it had not sent.
    fn wrong_start(
        &self,
        node: NodeId,
        mistake: Mistake,
        disk: &ImageOf<Self>,
        applied: u64,
    ) -> Option<FoundState<Self>> {
        let found = match mistake {
            Mistake::EmptyDisk => {
                let mut empty = Image::default();
                // Keep the identity cell, from which `recover` derives the next epoch. Otherwise the node
                // would reuse an epoch, which a real node avoids by picking one at random.
                let value = disk.get(IDENTITY)?.clone();
                empty.apply(Record::Put { cell: IDENTITY, value }).ok()?;
                empty
            }
            Mistake::OlderDisk(lost) => {
                // We model a backup by truncating the log. That works only while the log is complete: after a
                // compaction, a real backup would have an older snapshot, which we no longer have.
                let last = disk
                    .last_index(LOG)
                    .filter(|_| disk.get(STATE).is_none() && disk.entry(LOG, 1).is_some())?;
                let mut older = disk.clone();
                older.apply(Record::Truncate { log: LOG, from: last.checked_sub(lost)? + 1 }).ok()?;
                older
            }
            Mistake::DiskOf(_) | Mistake::OtherPeers => return None,
        };
        Some(FoundState::from_disk(self, node, found, applied))
    }

    /// Replicas are interchangeable only if none has a special role. The lowest id collects garbage and is
    /// the root of the relay tree. The first node made the changes in `past`, which may also make digests
    /// short, and hashes cannot be renamed.
    fn is_symmetric(&self) -> bool {
        let [first, others] = &self.ops;
        first == others
            && !self.collects()
            && !self.retires
            && self.past.is_empty()
            && self.turns.is_empty()
            && !self.relays()
            && self.codec().is_none()
    }

    fn merges_equal_messages(&self) -> bool {
        true
    }

    fn faults_are_invisible(&self) -> bool {
        true
    }

    fn summary(&self, machine: &Replica) -> String {
        let sync = if machine.is_in_sync() { "" } else { ", syncs" };
        format!("{:?}{sync}", machine.state().view())
    }
}
