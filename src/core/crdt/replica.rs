//! The source of events: the handle of a replica, and one change by it.

use super::dot_set::DotSet;
use super::kernel::History;
use super::store::Derived;
use super::{DotStore, Join, Refusal, Scope};
use crate::clock::{Actor, CausalContext, Dot, DotRange, Epoch, HybridClock, Timestamp};
use crate::id::NodeId;

/// How far the timestamps of a replica may be ahead of its wall clock.
const MAX_AHEAD_MS: u64 = 60_000;

/// The handle with which one process changes one [`Crdt`](super::Crdt). The only source of new events.
///
/// Create a new one at every start, with a new random epoch. Then no event is ever confused with another, even if the process
/// starts from an old backup or from a copy of another node's state. For the same reason, the handle cannot be cloned.
///
/// Each state needs a handle of its own. A change of a second state is [refused](Refusal::OtherState).
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub struct Replica {
    actor: Actor,
    /// The number of the last event.
    seq: u64,
    clock: HybridClock,
    wall_ms: u64,
    /// If set, each timestamp first reads `wall_ms` from here.
    #[cfg_attr(feature = "check", permute(skip))]
    wall_clock: Derived<Option<fn() -> u64>>,
}

impl Replica {
    /// The handle of a process of `node` that has just started. Draw `epoch` at random from all 64-bit numbers.
    ///
    /// It reads no clock, so [set its wall time](Self::set_wall_time) before each last-writer-wins change.
    #[must_use]
    pub const fn new(node: NodeId, epoch: Epoch) -> Self {
        let actor = Actor { node, epoch };
        Self { actor, seq: 0, clock: HybridClock::new(MAX_AHEAD_MS), wall_ms: 0, wall_clock: Derived(None) }
    }

    /// The handle of a process of `node` that has just started, with a [random epoch](Epoch::random). Its
    /// last-writer-wins changes read the system's clock.
    #[cfg(feature = "std")]
    #[must_use]
    #[cfg_attr(
        all(target_family = "wasm", not(target_os = "emscripten")),
        deprecated = "panics in WebAssembly: use `Replica::new`, with an epoch that the host has drawn"
    )]
    #[allow(deprecated, reason = "this function has the same warning")]
    pub fn fresh(node: NodeId) -> Self {
        Self { wall_clock: Derived(Some(Timestamp::system_wall_ms)), ..Self::new(node, Epoch::random()) }
    }

    /// The handle of a process that continues after its change number `seq`: only for checks, which explore many
    /// continuations of one run.
    #[cfg(feature = "check")]
    #[must_use]
    pub const fn resumed(actor: Actor, seq: u64) -> Self {
        Self { seq, ..Self::new(actor.node, actor.epoch) }
    }

    /// The node and its epoch.
    #[inline]
    #[must_use]
    pub const fn actor(&self) -> Actor {
        self.actor
    }

    /// Sets the wall time, in milliseconds since an origin that all nodes share. Only last-writer-wins types and insertions
    /// into a [`RecordMap`](super::RecordMap) use it. From now on the replica does not read the system's clock, so call this before
    /// each such change.
    pub const fn set_wall_time(&mut self, wall_ms: u64) {
        self.wall_ms = wall_ms;
        self.wall_clock.0 = None;
    }

    /// Gives back the sequence numbers of the last `events` events, so that they are used again. Only for a
    /// change that was rolled back before anyone saw it.
    pub(super) const fn take_back(&mut self, events: u64) {
        self.seq = self.seq.saturating_sub(events);
    }

    /// The next event.
    #[inline]
    pub(super) const fn next(&self) -> Dot {
        Dot { actor: self.actor, seq: self.seq.saturating_add(1) }
    }
}

/// A `Replica` that can be cloned, because the model checker clones machines. Two clones would issue the same
/// dots, but that is harmless there: each lives in its own branch of the search.
#[derive(Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct OwnReplica(pub(super) Replica);

impl Clone for OwnReplica {
    fn clone(&self) -> Self {
        Self(Replica { wall_clock: self.0.wall_clock.clone(), ..self.0 })
    }
}

/// One change while it is made: creates events, and records which entries they supersede.
#[derive(Debug)]
pub struct Change<'a> {
    replica: &'a mut Replica,
    /// The number of the last event before this change.
    before: u64,
    pub(super) superseded: DotSet,
    /// Whether the change has superseded an entry that it created itself, for example by writing a register
    /// twice.
    pub(super) rewrites: bool,
    /// Whether stores must also put the entries that they remove into the delta that they return. `apply_all`
    /// needs them to roll the change back.
    pub(super) returns_superseded: bool,
    /// Whether the change updates a key of a map. Writing the value that is already there is then not a
    /// no-op: it must create a new entry, so that it survives a concurrent removal of the key.
    pub(super) is_in_map: bool,
}

impl<'a> Change<'a> {
    #[inline]
    pub(super) fn new(replica: &'a mut Replica) -> Self {
        Self {
            before: replica.seq,
            replica,
            superseded: DotSet::default(),
            rewrites: false,
            returns_superseded: false,
            is_in_map: false,
        }
    }

    /// The replica that makes the change.
    #[inline]
    #[must_use]
    pub const fn actor(&self) -> Actor {
        self.replica.actor
    }

    /// Creates an event. Use it for one entry only: if two entries had one dot, removing one would remove both.
    #[inline]
    pub const fn event(&mut self) -> Dot {
        let dot = self.replica.next();
        self.replica.seq = dot.seq;
        dot
    }

    /// Creates `events` consecutive events, starting with the [next one](Self::next_event).
    pub(super) const fn advance(&mut self, events: u64) {
        self.replica.seq = self.replica.seq.saturating_add(events);
    }

    /// The dot of the next event.
    pub(super) const fn next_event(&self) -> Dot {
        self.replica.next()
    }

    /// Runs `fill`, which applies operations to a fresh store. The caller can use that store as its own
    /// delta. If `fill` fails, the sequence numbers that it has used are given back.
    pub(super) fn build(
        &mut self,
        fill: impl FnOnce(&mut Change<'_>) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let before = self.replica.seq;
        // Use a separate `Change`, and discard what it has superseded. The operations can only supersede each
        // other's entries, which no other replica has seen.
        let result = fill(&mut Change::new(self.replica));
        if result.is_err() {
            self.replica.seq = before;
        }
        result
    }

    /// Removes the entry with this dot everywhere. The store that the change returns must contain its key.
    #[inline]
    pub fn supersede(&mut self, dot: Dot) {
        self.rewrites |= dot.seq > self.before && dot.actor == self.actor();
        self.superseded.insert(DotRange::of(dot));
    }

    /// As [`supersede`](Self::supersede) for each dot.
    #[inline]
    pub(super) fn supersede_all(&mut self, dots: CausalContext) {
        self.rewrites |= dots.last(self.actor()) > self.before;
        if self.superseded.is_empty() {
            self.superseded = dots.into();
        } else {
            self.superseded.union(&dots);
        }
    }

    /// Adds `later` to `delta`. Both are results of one store in this change: of two additions to a set, for example.
    pub fn combine<S: DotStore>(&self, delta: &mut S, later: &S) {
        delta.join(later, &Join::new(None, &History::default(), Scope::Deltas));
    }

    /// A timestamp for a last-writer-wins entry that supersedes one with the timestamp `newest`.
    ///
    /// It is greater than `newest`, unless `newest` is too far ahead of the wall clock: a node with a wrong clock must not drag
    /// the others along.
    pub fn timestamp(&mut self, newest: Option<Timestamp>) -> Timestamp {
        let Replica { clock, wall_ms, wall_clock, .. } = &mut *self.replica;
        if let Some(read) = wall_clock.0 {
            *wall_ms = read();
        }
        if let Some(newest) = newest {
            // `observe` fails and leaves our clock alone if `newest` is too far in the future. That is fine:
            // our write supersedes the old entry by its dot, whatever the timestamps are.
            let _ = clock.observe(newest, *wall_ms);
        }
        clock.issue(*wall_ms).unwrap_or(Timestamp::at(*wall_ms))
    }

    /// The events of this change, and the entries that they supersede. `None` if nothing changed.
    #[inline]
    pub(super) fn finish(mut self) -> Option<(DotRange, DotSet)> {
        if self.before == self.replica.seq {
            if self.superseded.is_empty() {
                return None;
            }
            // The change only removed entries, so it has no event yet. Give it one. Otherwise a replica that
            // missed the removal would have the same events as we have, and the two would never notice that
            // they differ.
            let _ = self.event();
        }
        let events =
            DotRange { actor: self.actor(), first: self.before.saturating_add(1), last: self.replica.seq };
        Some((events, self.superseded))
    }
}
