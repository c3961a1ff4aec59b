//! One node of a world: its machine, its ledger, its disk, and the inputs that its driver has yet to deliver.
//! The ledger is the one used in production. It holds back a step's outputs, except immediate ones, until the
//! records before them are durable (fsynced).

mod context;
mod crash;
mod inbox;

use std::collections::VecDeque;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, OnceLock};

use quorate::durable::{ApplyError, Image};
use quorate::id::{NodeId, Permutation, Permute};
use quorate::ledger::{LedgerOf, Output, PendingEffect};
use quorate::machine::RecordOf;
use quorate::time::Time;
use smallvec::SmallVec;

use crate::hash::fingerprint;
use crate::spec::{CellOf, EntryOf, Spec, TimerOf};
use crate::world::Breach;

pub(crate) use context::TimersSet;
pub use crash::CrashCut;
pub(crate) use crash::PendingOf;
pub use inbox::{InboxPick, PendingInput, PendingInputOf};

/// The content of a disk.
pub type ImageOf<S> = Image<CellOf<S>, EntryOf<S>>;

/// A disk image with a lazily computed fingerprint (64-bit hash). A disk changes far less often than its
/// machine, so successive states share it and hash it only once.
#[derive(Clone, Debug)]
pub struct Disk<V, E> {
    fingerprint: OnceLock<u64>,
    image: Image<V, E>,
}

impl<V, E> Disk<V, E> {
    const fn new(image: Image<V, E>) -> Self {
        Self { fingerprint: OnceLock::new(), image }
    }
}

impl<V: Hash, E: Hash> Disk<V, E> {
    fn fingerprint(&self) -> u64 {
        *self.fingerprint.get_or_init(|| fingerprint(&self.image))
    }
}

impl<V: PartialEq, E: PartialEq> PartialEq for Disk<V, E> {
    fn eq(&self, other: &Self) -> bool {
        self.image == other.image
    }
}

impl<V: Eq, E: Eq> Eq for Disk<V, E> {}

/// The state of one node.
pub struct Node<S: Spec> {
    /// The machine.
    pub machine: S::Machine,
    /// The effects that have not left the node yet. Invariant: between two actions, none of them is ready to
    /// leave.
    pub ledger: LedgerOf<S::Machine>,
    /// Inputs still to be delivered, oldest first.
    pub inbox: VecDeque<PendingInputOf<S>>,
    /// The last index that the application has durably applied.
    pub applied: u64,
    /// The time that the machine reads. It begins at zero with each start, as in a driver, and moves only by
    /// [ticks](crate::spec::Spec::ticks).
    pub now: Time,
    /// The [true time](Self::true_time) of the latest start.
    pub started_at: Time,
    disk: Arc<Disk<CellOf<S>, EntryOf<S>>>,
    /// Whether the network never loses messages. Each step copies this flag and the next from the rules, and
    /// comparisons ignore both.
    pub(crate) is_lossless: bool,
    /// Whether `sort_held_sends` must leave the ledger alone. On a network without losses, the order of the held sends
    /// decides which of them a crash loses. If the world keeps equal messages, sorting would remove the copies.
    pub(crate) keeps_send_order: bool,
}

impl<S: Spec> Node<S> {
    /// A node whose machine has just started, with the content of its disk. Its [`started_at`](Self::started_at) is zero.
    #[must_use]
    pub fn new(id: NodeId, machine: S::Machine, image: ImageOf<S>, applied: u64, now: Time) -> Self {
        let disk = Arc::new(Disk::new(image));
        let ledger = LedgerOf::<S::Machine>::new(id);
        Self {
            machine,
            ledger,
            inbox: VecDeque::new(),
            applied,
            now,
            started_at: Time::ZERO,
            disk,
            is_lossless: false,
            keeps_send_order: false,
        }
    }

    /// This node after a restart with the recovered `machine`. The disk is kept, and the clock restarts at
    /// zero.
    pub(crate) fn restarted(&self, id: NodeId, machine: S::Machine) -> Self {
        let node = Self::new(id, machine, self.disk().clone(), self.applied, Time::ZERO);
        Self { started_at: self.true_time(), ..node }
    }

    /// The time since the world began, as the sum of this node's ticks. Unlike [`now`](Self::now) it runs on through a crash, so a
    /// property can compare it across restarts. No machine can read it.
    #[must_use]
    pub const fn true_time(&self) -> Time {
        Time(self.started_at.0.saturating_add(self.now.0))
    }

    /// The content of the disk.
    #[must_use]
    pub fn disk(&self) -> &ImageOf<S> {
        &self.disk.image
    }

    /// The same node with another disk.
    pub(crate) fn with_disk(self, image: ImageOf<S>, applied: u64) -> Self {
        Self { disk: Arc::new(Disk::new(image)), applied, ..self }
    }

    /// Makes records durable.
    ///
    /// # Errors
    /// [`ApplyError`], if a record does not fit the content of the disk. The disk is unchanged then.
    pub fn persist(
        &mut self,
        records: impl IntoIterator<Item = RecordOf<S::Machine>>,
    ) -> Result<(), ApplyError> {
        self.persist_each(&mut records.into_iter())
    }

    /// The body of `persist`. It takes a `dyn Iterator` so that it is not compiled again for each iterator
    /// type.
    fn persist_each(
        &mut self,
        records: &mut dyn Iterator<Item = RecordOf<S::Machine>>,
    ) -> Result<(), ApplyError> {
        let mut image = self.disk.image.clone();
        for record in records {
            image.apply(record)?;
        }
        self.disk = Arc::new(Disk::new(image));
        Ok(())
    }

    /// Checks that the disk, once all pending records are durable, equals the durable state of the machine.
    ///
    /// # Errors
    /// The violated property.
    pub(crate) fn check_durable_state(&self, spec: &S) -> Result<(), Breach> {
        let mut records = self.pending_records().peekable();
        if records.peek().is_none() {
            return spec.check_durable_state(&self.machine, &self.disk.image).map_err(Breach::state_differs);
        }
        let mut image = self.disk.image.clone();
        for record in records {
            image.apply(record.clone()).map_err(|error| Breach::record_refused(&error))?;
        }
        spec.check_durable_state(&self.machine, &image).map_err(Breach::state_differs)
    }

    /// The records that are not durable yet.
    pub fn pending_records(&self) -> impl Iterator<Item = &RecordOf<S::Machine>> {
        self.ledger.pending().filter_map(|held| match held {
            PendingEffect::Record(record) => Some(record),
            PendingEffect::Output(_) => None,
        })
    }

    /// The number of sends that wait for a record.
    #[must_use]
    pub fn held_sends(&self) -> usize {
        self.ledger
            .pending()
            .filter(|held| matches!(held, PendingEffect::Output(Output::Send { .. })))
            .count()
    }

    /// Sorts the sends held in the ledger, so that states that differ only in their order compare equal. Does
    /// nothing if the order matters (see `keeps_send_order`).
    pub(crate) fn sort_held_sends(&mut self) {
        if !self.keeps_send_order {
            self.ledger.canonicalize();
        }
    }

    /// Resets the deadline of every timer to zero. The search fires a timer at any moment, regardless of its
    /// deadline, so in a world without a clock, deadlines would only make equivalent states look different.
    pub(crate) fn clear_due_times(&mut self) {
        let set: SmallVec<TimerOf<S>, 4> = self.ledger.timers().iter().map(|(timer, _)| timer).collect();
        set.into_iter().for_each(|timer| self.ledger.timers_mut().set(timer, Time::ZERO));
    }
}

/// The property that, after each step, recovery from all emitted records restores the durable state of the
/// machine.
pub const RECOVERY_RESTORES_STATE: &str = "recovery restores the durable state";
/// The property that each record fits the durable state to which it is applied.
pub const RECORDS_APPLY: &str = "every record applies to the disk";

impl<S: Spec> Clone for Node<S> {
    fn clone(&self) -> Self {
        Self {
            machine: self.machine.clone(),
            ledger: self.ledger.clone(),
            inbox: self.inbox.clone(),
            applied: self.applied,
            now: self.now,
            started_at: self.started_at,
            disk: Arc::clone(&self.disk),
            is_lossless: self.is_lossless,
            keeps_send_order: self.keeps_send_order,
        }
    }
}

impl<S: Spec> PartialEq for Node<S> {
    fn eq(&self, other: &Self) -> bool {
        self.machine == other.machine
            && self.ledger == other.ledger
            && self.inbox == other.inbox
            && self.applied == other.applied
            && self.now == other.now
            && self.started_at == other.started_at
            && self.disk == other.disk
    }
}

impl<S: Spec> Eq for Node<S> {}

impl<S: Spec> Hash for Node<S> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.machine.hash(state);
        self.ledger.hash(state);
        self.inbox.hash(state);
        self.applied.hash(state);
        self.now.hash(state);
        state.write_u64(self.disk.fingerprint());
        // `started_at` is nonzero only after a restart of a node whose clock had moved. Skipping it when it
        // is zero keeps the fingerprints of all other nodes independent of this field.
        if self.started_at != Time::ZERO {
            self.started_at.hash(state);
        }
    }
}

impl<S: Spec> fmt::Debug for Node<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("machine", &self.machine)
            .field("held", &self.ledger.pending().collect::<Vec<_>>())
            .field("timers", &self.ledger.timers().iter().map(|(timer, _)| timer).collect::<Vec<_>>())
            .field("inbox", &self.inbox)
            .field("disk", &self.disk.image)
            .field("applied", &self.applied)
            .finish()
    }
}

impl<S: Spec> Permute for Node<S> {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.machine.permute(by);
        self.ledger.permute(by);
        self.sort_held_sends();
        self.inbox.iter_mut().for_each(|owed| owed.permute(by));
        let mut image = self.disk.image.clone();
        image.permute(by);
        self.disk = Arc::new(Disk::new(image));
    }
}

/// An immutable node, shared by worlds, with values that are costly to compute. They are computed on demand,
/// because simulations never need them.
pub struct Frozen<S: Spec> {
    fingerprint: OnceLock<u64>,
    signature: OnceLock<u64>,
    held_sends: usize,
    node: Node<S>,
}

impl<S: Spec> Frozen<S> {
    /// Freezes a node.
    #[must_use]
    pub fn new(node: Node<S>) -> Self {
        let held_sends = node.held_sends();
        Self { fingerprint: OnceLock::new(), signature: OnceLock::new(), held_sends, node }
    }

    /// The fingerprint of the whole node.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        *self.fingerprint.get_or_init(|| fingerprint(&self.node))
    }

    /// A summary that does not change when nodes are renamed.
    #[must_use]
    pub fn signature(&self, spec: &S) -> u64 {
        *self.signature.get_or_init(|| {
            fingerprint(&(
                spec.signature(&self.machine),
                self.ledger.pending().len(),
                self.held_sends,
                self.inbox.len(),
                self.applied,
                self.now,
                self.ledger.timers(),
            ))
        })
    }

    /// The number of sends that wait for a record.
    #[must_use]
    pub const fn held_sends(&self) -> usize {
        self.held_sends
    }

    /// The same node after renaming nodes.
    #[must_use]
    pub(crate) fn renamed(&self, by: &Permutation<'_>) -> Self {
        let mut node = self.node.clone();
        node.permute(by);
        Self {
            fingerprint: OnceLock::new(),
            signature: self.signature.clone(),
            held_sends: self.held_sends,
            node,
        }
    }
}

impl<S: Spec> std::ops::Deref for Frozen<S> {
    type Target = Node<S>;

    fn deref(&self) -> &Node<S> {
        &self.node
    }
}

impl<S: Spec> fmt::Debug for Frozen<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.node.fmt(f)
    }
}

impl<S: Spec> PartialEq for Frozen<S> {
    fn eq(&self, other: &Self) -> bool {
        let print = |node: &Self| node.fingerprint.get().copied();
        print(self).zip(print(other)).is_none_or(|(one, other)| one == other) && self.node == other.node
    }
}

impl<S: Spec> Eq for Frozen<S> {}
