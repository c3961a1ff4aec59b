//! The durable state of a replica: a log of changes, and a snapshot of the whole state in a cell, which is
//! written when the log is compacted.

use alloc::collections::{BTreeMap, BTreeSet};
use core::mem::take;

use super::log_size::{LogSize, encode_entry};
use super::lost::LostStates;
use super::recent::{Encoded, Recent};
use super::relay::{Echo, Relay};
use super::short::Shortening;
use super::summing::Summing;
use super::{
    AntiEntropy, Changes, EpochEnds, Generation, Incarnation, Membership, Message, Notice, Snapshot,
};
use crate::clock::Epoch;
use crate::crdt::kernel::Part;
use crate::crdt::replica::OwnReplica;
use crate::crdt::store::Derived;
use crate::crdt::{Crdt, Delta, DotStore, Replica};
use crate::durable::{
    DurableState, IDENTITY, Identity, Image, Record, Recover, RecoverError, read_cell, replay,
};
use crate::id::{CellId, LogId, NodeId};
use crate::machine::{Context, Machine};
use crate::shared::Shared;

/// The cell of the whole state.
pub const STATE: CellId = CellId(1);
pub(super) const MEMBERS: CellId = CellId(2);
pub(super) const DEFERRED: CellId = CellId(3);
const COLLECTOR: CellId = CellId(4);
pub(super) const ENDS: CellId = CellId(5);
const LOG: LogId = LogId(0);

/// The value of a durable cell.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(
    feature = "serde",
    serde(bound(deserialize = "S: DotStore + serde::Serialize + serde::Deserialize<'de>"))
)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Cell<S> {
    /// The owner of this disk, and the epoch of the latest run that wrote to it.
    Identity {
        /// The cluster and the node.
        owner: Identity,
        /// The epoch.
        epoch: Epoch,
    },
    /// The state. Entries of the log that it contains may remain after a crash, and lead to the same state again.
    State(Snapshot<S>),
    /// The nodes that were admitted or retired.
    Members(BTreeMap<NodeId, Membership>),
    /// The epochs that this pruning of a sole member has left to the next one.
    Deferred(Generation, BTreeSet<Epoch>),
    /// Written by releases before 0.2, and ignored: the collecting member that seals the tombstones of lists.
    Collector(NodeId),
    /// The ends of the pruned epochs.
    Ends(EpochEnds),
    /// The content of a [`Notice::Outdated`] that the application has not dismissed.
    Lost {
        /// The number of the notice.
        number: u64,
        /// The state from before the pruning.
        state: Crdt<S>,
    },
}

impl<S: DotStore> AntiEntropy<S> {
    /// A replica with an empty disk.
    ///
    /// # Errors
    /// [`RecoverError::Config`], if the configuration is invalid.
    pub fn new(incarnation: Incarnation) -> Result<Self, RecoverError> {
        let Incarnation { member: crate::config::Member { me, config }, epoch } = incarnation;
        config.validate(me).map_err(RecoverError::config)?;
        Ok(Self {
            me,
            config: Shared(config),
            own: OwnReplica(Replica::new(me, epoch)),
            identity_persisted: false,
            data: Snapshot::default(),
            ends: EpochEnds::default(),
            lost: LostStates::default(),
            has_unchecked_records: Derived(false),
            decisions: BTreeMap::new(),
            round: None,
            summing: Summing::default(),
            collected_at: 0,
            removed: 0,
            repeats: 0,
            has_lists: false,
            recent: Recent::new(),
            unsent: Delta::default(),
            known: BTreeMap::new(),
            relay: Relay::default(),
            short: Shortening::default(),
            runs: BTreeMap::new(),
            owed: BTreeMap::new(),
            owed_announcements: BTreeMap::new(),
            flights: BTreeMap::new(),
            announced: BTreeMap::new(),
            incoming: BTreeMap::new(),
            transfers: 0,
            deferred: None,
            unwritten: 0,
            log_end: 0,
            log_entries: 0,
            log_size: LogSize::default(),
            log_prunings: 0,
            syncs: false,
        })
    }

    /// The records that initialise a new store with `state`.
    #[cfg(feature = "std")]
    pub(crate) fn first_records(owner: Identity, state: &Crdt<S>) -> [Record<Cell<S>, Changes<S>>; 2] {
        let whole = Snapshot { state: state.clone(), prunings: BTreeMap::new() };
        let identity = Cell::Identity { owner, epoch: Epoch(0) };
        [
            Record::Put { cell: IDENTITY, value: identity },
            Record::Put { cell: STATE, value: Cell::State(whole.for_disk()) },
        ]
    }

    /// Appends changes that we have just joined to the log, and compacts the log if it has grown too large.
    pub(super) fn record(&mut self, changes: Changes<S>, cx: &mut impl Context<Self>) {
        if !self.identity_persisted {
            self.identity_persisted = true;
            let value = Cell::Identity { owner: self.identity(), epoch: self.own.0.actor().epoch };
            cx.persist(Record::Put { cell: IDENTITY, value });
        }
        self.relay.echo = Echo::default();
        self.note_epochs(&changes);
        self.note_lists(&changes);
        self.count_removed(&changes);
        self.log_end = self.log_end.saturating_add(1);
        self.log_entries = self.log_entries.saturating_add(1);
        let entry = self.entry_for_disk(&changes);
        let encoded = encode_entry(&entry, cx);
        let bytes = encoded.as_ref().map_or(0, Encoded::len);
        self.remember(&changes, encoded);
        let has_outgrown_state = self.count_entry(bytes, cx);
        cx.persist(Record::append(LOG, self.log_end, entry));
        let is_whole = matches!(changes, Changes::State(_));
        if self.log_entries > self.config.max_log_entries
            || has_outgrown_state
            || is_whole && self.log_prunings >= self.config.discard_after_prunings
        {
            cx.persist(if is_whole {
                // The entry that we just appended is a whole state, and recovery replaces everything before
                // it. So we need no separate snapshot.
                Record::Remove { cell: STATE }
            } else {
                Record::Put { cell: STATE, value: Cell::State(self.data.for_disk()) }
            });
            // Keep the last entry, so that recovery knows at which index the log continues.
            cx.persist(Record::Discard { log: LOG, upto: self.log_end.saturating_sub(1) });
            (self.log_entries, self.log_prunings) = (1, 0);
            self.log_size.bytes = 0;
        }
        if !matches!(changes, Changes::None) {
            cx.notify(Notice::Joined { changes });
        }
        // `cx.send` delivers this message to ourselves only once the entry is fsynced. One such message is in
        // flight at a time: if more entries follow, `on_written` sends the next.
        if self.unwritten == 0 {
            cx.send(self.me, Message::Written { upto: self.log_end });
        }
        self.unwritten = self.unwritten.saturating_add(1);
    }

    /// Writes the whole state with its check, if an earlier release has stored it without one. Otherwise that
    /// data could be misread after a change of its type, until the log is next compacted.
    pub(super) fn add_missing_check(&mut self, cx: &mut impl Context<Self>) {
        if take(&mut self.has_unchecked_records.0) {
            cx.persist(Record::Put { cell: STATE, value: Cell::State(self.data.for_disk()) });
        }
    }

    fn remember(&mut self, changes: &Changes<S>, encoded: Option<Encoded<S>>) {
        if let Changes::Delta(delta) = changes {
            self.recent.push(delta, encoded, self.config.max_recent_deltas);
        } else if let Changes::State(_) = changes {
            // A whole state means a pruning. The cached deltas may contain events that it has forgotten,
            // which would look new to a peer, so drop them.
            self.recent = Recent::new();
            self.log_prunings = self.log_prunings.saturating_add(1);
        }
    }

    fn restore(&mut self, changes: &Changes<S>) {
        match changes {
            Changes::State(snapshot) => {
                let foreign = take(&mut self.data.state.foreign);
                self.data.clone_from(snapshot);
                self.data.state.foreign = foreign;
            }
            _ => _ = changes.join_into(&mut self.data.state),
        }
        // Recovery has no codec, so cache the delta in decoded form. `estimate_log` encodes it at startup.
        self.remember(changes, None);
        self.recent.limit_replayed();
        self.log_size.replayed_patches += u64::from(matches!(changes, Changes::Patch(_)));
    }
}

impl<S: DotStore> Recover for AntiEntropy<S>
where
    Self: Machine<Config = Incarnation, Cell = Cell<S>, Entry = Changes<S>>,
{
    fn recover(
        incarnation: Incarnation,
        stored: &(impl DurableState<Cell<S>, Changes<S>> + ?Sized),
        _applied: u64,
    ) -> Result<Self, RecoverError> {
        let epoch = incarnation.epoch;
        let mut replica = Self::new(incarnation)?;
        let (owner, last) =
            read_cell!(stored, IDENTITY, Cell::Identity { owner, epoch } => (owner, epoch)).unzip();
        replica.identity().recover(owner, stored, &[STATE, MEMBERS, DEFERRED, COLLECTOR, ENDS])?;
        if last == Some(epoch) {
            return Err(RecoverError::Inconsistent(
                "the epoch was used in the last run: draw a new one at random at each start",
            ));
        }
        let state = read_cell!(stored, STATE, Cell::State(state) => state);
        let has_checked_state = state.as_ref().is_some_and(|it| it.state.history.check.0.is_some());
        if let Some(state) = state {
            replica.data = state;
            let state = &mut replica.data.state;
            state.foreign.0 = state.history.take_check().map_err(RecoverError::ChangedType)?;
            state.unpack();
            replica.has_unchecked_records.0 = !has_checked_state;
        }
        replica.recover_lost(stored)?;
        replica.decisions =
            read_cell!(stored, MEMBERS, Cell::Members(decisions) => decisions).unwrap_or_default();
        replica.deferred = read_cell!(stored, DEFERRED, Cell::Deferred(by, epochs) => (by, epochs));
        replay(stored, LOG, |index, mut changes| {
            if replica.log_entries > 0 && index != replica.log_end.saturating_add(1) {
                let expected = replica.log_end.saturating_add(1);
                return Err(RecoverError::Gap { log: LOG, expected, found: index });
            }
            replica.has_unchecked_records.0 |= !has_checked_state && changes.lacks_check();
            replica.take_check(&mut changes).map_err(RecoverError::ChangedType)?;
            changes.unpack();
            replica.restore(&changes);
            replica.log_end = index;
            replica.log_entries = replica.log_entries.saturating_add(1);
            Ok(())
        })?;
        replica.ends =
            read_cell!(stored, ENDS, Cell::Ends(ends) => ends).unwrap_or_default().matching(&replica.data);
        replica.data.state.lineage.0 = replica.data.lineage();
        replica.has_lists = replica.state().has(Part::Place);
        Ok(replica)
    }

    fn check_durable_state(&self, image: &Image<Cell<S>, Changes<S>>) -> Result<(), &'static str> {
        let epoch = Epoch(self.own.0.actor().epoch.0.wrapping_add(1));
        let member = self.config.member(self.me);
        let stored = Self::recover(Incarnation { member, epoch }, image, 0);
        let Ok(stored) = stored else { return Err("recovery fails") };
        // A state that contains NaN is not equal even to itself. In that case, compare only the dots of the
        // entries.
        let is_same = stored.data == self.data
            || self.data.ne(&self.data) && stored.state().live() == self.state().live();
        if is_same
            && stored.digest() == self.digest()
            && stored.ends == self.ends
            && stored.lost().map(|(number, _)| number).eq(self.lost().map(|(number, _)| number))
            && stored.deferred == self.deferred
            && stored.log_end == self.log_end
        {
            Ok(())
        } else {
            Err("the durable state differs")
        }
    }
}
