//! How the destination of a move treats imported values. It converts them to its own version of the
//! application, and keeps them from expiring until it serves them.
//!
//! An imported key that is due to expire is *parked*: we take it out of the application's state, and put it
//! back when the move completes. Replicas convert and park only from `ARRIVAL_LEVEL` on (see `versions.rs`).
//! Below that level, the node converts each chunk before it submits it (see `Conversion`).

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

/// Converts `changes` from application version `from` to version `to`. We import them into an empty state of
/// the old version, upgrade that state, and export the result. Returns `None` if a value cannot be decoded or
/// encoded.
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
    // Start by marking every key as deleted. If the upgrade removes a key, the destination must also delete
    // any older value of that key which an earlier chunk has delivered.
    let mut converted: BTreeMap<_, _> = changes.iter().map(|(key, _)| (key.clone(), None)).collect();
    // An upgrade may create keys even in an empty state, such as defaults. Skip those keys unless they are
    // part of `changes`, because they would overwrite real values from other chunks.
    let seeded: BTreeSet<_> = upgraded(Vec::new())?.export(&all).map(|(key, _)| key).collect();
    // The values need no checksum: they are imported in this step, or enter a log below `ARRIVAL_LEVEL`.
    for (key, value) in upgraded(changes)?.encoded(&all, ARRIVAL_LEVEL) {
        if converted.contains_key(&key) || !seeded.contains(&key) {
            converted.insert(key, Some(value?));
        }
    }
    Some(converted.into_iter().collect())
}

impl Member {
    /// Parks the imported keys that would expire if log time advanced by `elapsed`: moves them from `state`
    /// to `parked`, so that the advance does not see them.
    ///
    /// One expiry can change several keys, and our copy is incomplete. For example, we may hold a reservation
    /// from before the source expired it, and an account that already has the refund. Expiring the
    /// reservation here would refund it twice.
    pub(super) fn park<S: Keyed>(&mut self, state: &mut S, elapsed: Duration) {
        let Some(range) = self.imported_range().cloned() else { return };
        // The application may expire only a limited batch at a time, in which case `expiring` reports more
        // keys once the first batch is gone. Repeat until nothing new is parked.
        let mut has_parked = true;
        while core::mem::take(&mut has_parked) {
            for key in state.expiring(elapsed).into_iter().flatten().filter(|key| range.contains(key)) {
                let only = KeyRange::only(key.clone());
                let value = state.encoded(&only, self.level).next().and_then(|(_, value)| value);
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

/// Whether this node must convert the values in `step` itself: they may be from an older version of the
/// application, and the group's `level` is too low for the replicas to convert them.
///
/// We compare with `newest_version`, the highest version that this node supports, because our replica may lag
/// and not know the group's active version. `level` may be stale too, but levels never decrease, so that can
/// only cause an unnecessary `true`.
#[must_use]
pub fn needs_conversion(step: &Step, newest_version: u32, level: impl FnOnce() -> u32) -> bool {
    matches!(&step.action, Action::Import(piece) if piece.version < newest_version) && level() < ARRIVAL_LEVEL
}

/// The bytes that `step` adds to the log of its destination, if it imports any.
#[must_use]
pub fn imported_bytes(step: &Step) -> Option<u64> {
    if let Action::Import(piece) = &step.action { Some(piece.bytes.0.len() as u64) } else { None }
}

/// Converts an imported chunk on the node, before it enters the log. This is needed if the destination is
/// below `ARRIVAL_LEVEL`, because its replicas then do not convert values themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Conversion {
    /// The active level of the destination, after a linearizable read.
    pub level: u32,
    /// Its active version at that moment.
    pub version: u32,
}

impl Conversion {
    /// Returns `step` with its values converted to the destination's version, or unchanged if they need no
    /// conversion.
    ///
    /// # Errors
    /// The reply to give the mover if the chunk is unreadable, or if it is split into several pieces. We see
    /// only one piece at a time, so such a chunk must wait until the group reaches `ARRIVAL_LEVEL`.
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

    /// Checks the group's `reply` to the converted step, and returns the reply to give the mover. `version`
    /// is the group's active version after the step, if known.
    #[must_use]
    pub fn confirm(self, reply: StepReply, version: Option<u32>) -> StepReply {
        // An upgrade may have entered the log between our conversion and the import. The values would then
        // stay in the old version. Unless we can rule that out, reply `Ended`, which makes the mover undo the
        // move. The planner can then start it again.
        let is_certain = self.level >= ARRIVAL_LEVEL || version == Some(self.version);
        if is_certain { reply } else { StepReply(Reply::Ended) }
    }
}
