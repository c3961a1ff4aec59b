//! The durable state of a Raft node, and crash recovery from it.
//!
//! A store remembers the next index of a log even when the log is empty, but recovery has no way to read that
//! index. So if something other than this machine has emptied the log, the store may reject our first append
//! as a gap, and the node stops. The fuzz target `raft_recovery` does not generate such disks.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::{
    Config, Entries, Entry, EntryPayload, Index, LOG, Lineage, Member, Membership, Payload, Position,
    Promise, Raft, SnapshotInfo, Stores, Term,
};
use crate::durable::{DurableState, IDENTITY, Identity, Image, Recover, RecoverError, read_cell};
use crate::id::{CellId, LogId, NodeId};
use crate::shared::Shared;

/// The cell of the hard state: the current term and the vote.
pub const HARD_STATE: CellId = CellId(1);
/// The cell of the stores that the voters have registered.
pub const STORES: CellId = CellId(2);
/// The cell of the incarnation with which a follower forwards reads.
pub const INCARNATION: CellId = CellId(5);
/// The cell of the duration that the node promises to leaders, for their leases.
pub const PROMISE: CellId = CellId(6);
/// The cell of the [identity](Raft::cluster_identity) of the cluster.
pub const LINEAGE: CellId = CellId(7);
/// The cell in which the replica of a service records that it has diverged. Raft itself does not use it.
pub const OVERRULED: CellId = CellId(8);

/// The value of a durable cell.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Cell {
    /// The owner of this disk. Always the first record on it.
    Identity {
        /// The cluster and the node.
        owner: Identity,
        /// The voters, ascending.
        // Symmetry reduction only swaps voters with each other, so the sorted list of all voters does not
        // change.
        #[cfg_attr(feature = "check", permute(skip))]
        voters: Vec<NodeId>,
    },
    /// The current term and the vote in it (paper, figure 2): always written together.
    HardState {
        /// The current term.
        term: Term,
        /// The vote in it.
        vote: Option<NodeId>,
    },
    /// This node's store and those of the other voters.
    Stores(Stores),
    /// The current snapshot.
    Snapshot {
        /// What identifies it.
        snapshot: SnapshotInfo,
        /// The log of its chunks.
        chunks: LogId,
        /// The entry before the first one in the log of entries.
        log_start: Position,
        /// The latest members in the entries that it contains. `None` if they had never changed.
        members: Option<Arc<Membership>>,
    },
    /// The snapshot that a leader is sending. The other log of chunks contains what has arrived.
    Receiving(SnapshotInfo),
    /// The latest [incarnation](super::BatchId::incarnation).
    Incarnation(u64),
    /// For how long after a restart the node must elect no leader: see [`Config::lease`].
    Promise(Duration),
    /// The [identity](Raft::cluster_identity) of the cluster.
    Lineage(#[cfg_attr(feature = "check", permute(skip))] u64),
    /// The entry at which a majority has contradicted the replica of a service.
    Overruled(Index),
}

impl<C: Payload> Raft<C> {
    pub(super) fn restore_entry(&mut self, index: u64, entry: Entry<C>) -> Result<(), RecoverError> {
        let last = self.last();
        let expected = last.index.0.saturating_add(1);
        if index != expected {
            return Err(RecoverError::Gap { log: LOG, expected, found: index });
        }
        if entry.term < last.term || entry.term.0 == 0 {
            return Err(RecoverError::Inconsistent("an entry's term is before that of the entry before it"));
        }
        if entry.term > self.term {
            return Err(RecoverError::Inconsistent("an entry's term is later than the node's own"));
        }
        if matches!(entry.payload, EntryPayload::Chunk(_)) {
            return Err(RecoverError::Inconsistent("the log contains a part of a snapshot"));
        }
        self.log.push(Entries::one(entry));
        self.log.evict(&self.config);
        Ok(())
    }

    /// Checks that the disk belongs to this node. If the disk lists other founding voters than the
    /// configuration does, the disk wins. `check_configured_voters` decides later whether the difference is
    /// an error.
    fn restore_identity(
        &mut self,
        stored: &(impl DurableState<Cell, Entry<C>> + ?Sized),
    ) -> Result<(), RecoverError> {
        let found = read_cell!(stored, IDENTITY, Cell::Identity { owner, voters } => (owner, voters));
        let (owner, voters) = found.unzip();
        let own = Identity { cluster: self.config.cluster, node: self.me };
        self.identity_persisted =
            own.recover(owner, stored, &[HARD_STATE, STORES, INCARNATION, PROMISE, LINEAGE])?;
        if let Some(voters) = voters.filter(|voters| *voters != self.config.voters) {
            let mut config = Config::clone(&self.config);
            config.voters = voters;
            config.validate(self.me).map_err(RecoverError::config)?;
            self.first_members = Shared(Arc::new(Membership::of_voters(&config.voters)));
            self.config = Shared(Arc::new(config));
        }
        Ok(())
    }

    /// Rejects a configuration whose voters differ from the founding voters on disk, because that is an
    /// operator's mistake. The configured voters are irrelevant, and not checked, if the node joined an
    /// existing cluster or if the membership has changed since.
    fn check_configured_voters(&self, configured: &Config) -> Result<(), RecoverError> {
        let (stored, configured) = (&self.config.voters, &configured.voters);
        if stored == configured || stored.is_empty() || self.log.memberships().latest().is_some() {
            return Ok(());
        }
        Err(RecoverError::OtherVoters { stored: stored.clone(), configured: configured.clone() })
    }

    /// Checks that the registration state on disk is consistent: a node that has a term or a log must have
    /// completed registration (see `stores.rs`).
    fn check_order(&self) -> Result<(), RecoverError> {
        let took_part = self.term.0 > 0 || self.last().index.0 > 0;
        if took_part && self.stores.is_none() {
            return Err(RecoverError::Missing(STORES));
        }
        if let Some(stores) = self.stores() {
            if !stores.ids.contains_key(&self.me) {
                return Err(RecoverError::Inconsistent("the store ids lack that of the node itself"));
            }
            if !stores.ids.keys().all(|node| *node == self.me || self.config.voters.contains(node)) {
                return Err(RecoverError::Inconsistent(
                    "a store id is recorded for a node that is not a voter",
                ));
            }
            if stores.registered && stores.ids.len() != self.config.voters.len().max(1) {
                return Err(RecoverError::Inconsistent(
                    "the node is registered, but does not know the stores of all voters",
                ));
            }
        }
        if took_part && !self.is_registered() {
            return Err(RecoverError::Inconsistent(
                "the node has a term or a log, but never registered its store",
            ));
        }
        Ok(())
    }
}

impl<C: Payload> Recover for Raft<C> {
    fn recover(
        member: Member,
        stored: &(impl DurableState<Cell, Entry<C>> + ?Sized),
        applied: u64,
    ) -> Result<Self, RecoverError> {
        let configured = Arc::clone(&member.config);
        let mut raft = Self::blank(member).map_err(RecoverError::config)?;
        raft.restore_identity(stored)?;
        raft.stores = read_cell!(stored, STORES, Cell::Stores(stores) => Arc::new(stores.into()));
        raft.role = raft.first_role();
        let hard_state = read_cell!(stored, HARD_STATE, Cell::HardState { term, vote } => (term, vote));
        (raft.term, raft.vote) = hard_state.unwrap_or_default();
        let incarnation = read_cell!(stored, INCARNATION, Cell::Incarnation(number) => number);
        raft.reads.forwarded.incarnation = incarnation.unwrap_or_default();
        let promise = read_cell!(stored, PROMISE, Cell::Promise(duration) => duration);
        raft.promise = Promise::recovered(promise.unwrap_or_default());
        raft.lineage = Lineage::recovered(read_cell!(stored, LINEAGE, Cell::Lineage(identity) => identity));
        // The commit index is not persisted. Start from what the application has applied, which must have
        // been committed. `restore_log` raises it to the end of the snapshot, and the leader tells us the
        // rest.
        raft.commit = Index(applied);
        raft.restore_log(stored)?;
        raft.check_configured_voters(&configured)?;
        raft.check_order()?;
        let last = raft.last().index;
        if applied > last.0 {
            return Err(RecoverError::AppliedBeyondLog { applied, last: last.0 });
        }
        raft.applying = Index(applied);
        Ok(raft)
    }

    fn check_durable_state(&self, image: &Image<Cell, Entry<C>>) -> Result<(), &'static str> {
        let identity = match image.get(IDENTITY) {
            Some(Cell::Identity { owner, voters }) => {
                *owner == Identity { cluster: self.config.cluster, node: self.me }
                    && *voters == self.config.voters
            }
            _ => false,
        };
        if identity != self.identity_persisted {
            return Err("the durable identity differs");
        }
        let stores = match image.get(STORES) {
            Some(Cell::Stores(stores)) => Some(stores),
            _ => None,
        };
        if stores != self.stores() {
            return Err("the durable stores differ");
        }
        let hard_state = Cell::HardState { term: self.term, vote: self.vote };
        match image.get(HARD_STATE) {
            Some(durable) if *durable == hard_state => {}
            None if (self.term, self.vote) == (Term(0), None) => {}
            _ => return Err("the durable term or vote differs"),
        }
        let incarnation = image.get(INCARNATION).unwrap_or(&Cell::Incarnation(0));
        if *incarnation != Cell::Incarnation(self.reads.forwarded.incarnation) {
            return Err("the durable incarnation differs");
        }
        let promise = image.get(PROMISE).unwrap_or(&Cell::Promise(Duration::ZERO));
        if *promise != Cell::Promise(self.promise.emitted) {
            return Err("the durable promise differs");
        }
        if image.get(LINEAGE) != self.lineage.emitted.map(Cell::Lineage).as_ref() {
            return Err("the durable identity of the cluster differs");
        }
        self.check_durable_log(image)
    }
}
