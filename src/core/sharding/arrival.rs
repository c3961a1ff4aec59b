//! What a destination does with the values that arrive: it converts them to its version, and keeps them from expiring.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use super::key::Bytes;
use super::member::{Member, Values};
use super::step::{Action, Body, Reply};
use super::tree::Tree;
use super::{Key, KeyRange, Keyed, Obstacle, Step, StepReply};
use crate::versions::ARRIVAL_LEVEL;
use crate::wire;

/// Keys with their encoded values. `None` is a deletion.
pub(super) type Changes = Vec<(Key, Option<Bytes>)>;

/// Converts `changes` of version `from` to version `to`, by an upgrade of a state that has only them. `None` if a value is
/// unreadable.
pub(super) fn convert<S: Keyed>(prototype: &S, changes: Changes, from: u32, to: u32) -> Option<Changes> {
    let upgraded = |changes| {
        let mut state = prototype.empty();
        if from > 0 {
            state.set_version(from);
        }
        let is_readable = state.replace(changes);
        state.set_version(to);
        is_readable.then_some(state)
    };
    let all = KeyRange::all();
    // A key that the upgrade removes must also lose its earlier copy.
    let mut converted: BTreeMap<_, _> = changes.iter().map(|(key, _)| (key.clone(), None)).collect();
    // A key that every upgrade creates does not come from these values, and must not replace one that has arrived.
    let seeded: BTreeSet<_> = upgraded(Vec::new())?.export(&all).map(|(key, _)| key).collect();
    for (key, value) in upgraded(changes)?.encoded(&all) {
        if converted.contains_key(&key) || !seeded.contains(&key) {
            converted.insert(key, Some(value?));
        }
    }
    Some(converted.into_iter().collect())
}

impl Member {
    /// Takes the imported keys that an advance by `elapsed` would change out of the state. The copy is incomplete, so an expiry
    /// could see one of its keys before the source's expiry, and another after it.
    pub(super) fn park<S: Keyed>(&mut self, state: &mut S, elapsed: Duration) {
        let Some(range) = self.imported_range().cloned() else { return };
        // A machine that expires a bounded batch names further keys once these are gone.
        let mut has_parked = true;
        while core::mem::take(&mut has_parked) {
            for key in state.expiring(elapsed).into_iter().flatten().filter(|key| range.contains(key)) {
                let only = KeyRange::only(key.clone());
                let value = state.encoded(&only).next().and_then(|(_, value)| value);
                if let Some(value) = value {
                    state.drop_range(&only, 1);
                    has_parked |= self.parked.insert(key, value).is_none();
                }
            }
        }
    }

    /// Returns the parked keys to the state. If a value is unreadable, changes nothing and returns false.
    pub(super) fn unpark(&mut self, values: &mut dyn Values) -> bool {
        let is_readable =
            values.replace(self.parked.entries().map(|(key, value)| (key, Some(value))).collect());
        if is_readable {
            self.parked = Tree::default();
        }
        is_readable
    }
}

/// Whether `step` may have old values that a group at `level` would not convert. `newest_version` is the highest that this node
/// supports, since its replica may not know the active one yet. The level may be stale too, but never falls.
#[must_use]
pub fn needs_conversion(step: &Step, newest_version: u32, level: impl FnOnce() -> u32) -> bool {
    matches!(&step.action, Action::Import(piece) if piece.version < newest_version) && level() < ARRIVAL_LEVEL
}

/// The bytes that `step` adds to the log of its destination, if it imports any.
#[must_use]
pub fn imported_bytes(step: &Step) -> Option<u64> {
    if let Action::Import(piece) = &step.action { Some(piece.bytes.0.len() as u64) } else { None }
}

/// The conversion of one step for a destination below `ARRIVAL_LEVEL`, whose replicas convert nothing. The node converts the
/// chunk before it enters the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Conversion {
    /// The active level of the destination, after a linearizable read.
    pub level: u32,
    /// Its active version at that moment.
    pub version: u32,
}

impl Conversion {
    /// The step to submit.
    ///
    /// # Errors
    /// The reply for the mover, if the chunk is unreadable, or is in several pieces and so must wait for the level.
    pub fn convert<S: Keyed>(self, prototype: &S, mut step: Step) -> Result<Step, StepReply> {
        let Self { level, version } = self;
        let Action::Import(piece) = &mut step.action else { return Ok(step) };
        if level >= ARRIVAL_LEVEL || piece.version >= version {
            return Ok(step);
        }
        if piece.offset > 0 || !piece.is_final {
            return Err(StepReply(Reply::Outdated));
        }
        let unreadable = || StepReply(Reply::Blocked(Obstacle::Unreadable));
        let mut body = wire::decode_in_any_order::<Body>(&piece.bytes.0).map_err(|_| unreadable())?;
        body.values = convert(prototype, body.values, piece.version, version).ok_or_else(unreadable)?;
        let mut bytes = Vec::new();
        wire::encode(&body, usize::MAX, &mut bytes).map_err(|_| unreadable())?;
        piece.version = version;
        piece.digest = xxhash_rust::xxh3::xxh3_64(&bytes);
        piece.bytes = bytes.into();
        Ok(step)
    }

    /// The reply for the mover, after the group has replied to the step. `version` is its active version afterwards, if known.
    #[must_use]
    pub fn confirm(self, reply: StepReply, version: Option<u32>) -> StepReply {
        // An upgrade may have entered the log just before the values, which would then stay unconverted. `Ended` makes the mover
        // undo its move, so that the planner can begin it again.
        let is_certain = self.level >= ARRIVAL_LEVEL || version == Some(self.version);
        if is_certain { reply } else { StepReply(Reply::Ended) }
    }
}
