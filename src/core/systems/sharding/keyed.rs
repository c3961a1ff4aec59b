//! `Keyed`, the trait that an application implements so that its state can be sharded.

use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Key, KeyRange, Partitioning};
use crate::replicated::{Data, StateMachine};

/// The maximum length of a key that a group proposes as a split point.
const MIDDLE_BYTES_MAX: usize = 4 << 10;

/// A state machine whose state is divided by keys, so that a range of keys can move to another group.
///
/// **All state must belong to a key.** Other state, such as a counter of ids, stays in its group and does not move. With a
/// [`Table`](super::Table), each method about ranges is one line: see the [module](super).
///
/// The index that [`apply`](StateMachine::apply) receives never decreases for a key, also across moves, so it can serve as a
/// revision. It may be higher than the index of the entry in the group's log.
///
/// # Upgrades and deadlines during a move
/// Each group activates a version by itself, so a shard can move from a group with an old version into one with a new version. The
/// destination then converts the values with your `set_version`, a few at a time. So convert each value by itself, and keep its key.
///
/// A key that falls due during its move expires once: at the source, or else at the destination after the move.
///
/// Both rules need level 2 in all groups. Below it, the destination does not convert old values, and an expiry
/// that changes several keys can take effect twice. So until then, keep your `VERSION`, and keep balancing off
/// if you have such expiries.
pub trait Keyed: StateMachine {
    /// Everything that belongs to one key. It moves in the machine's [`ENCODING`](StateMachine::ENCODING).
    type Value: Data;

    /// The kind of the keys. It must never change. Keys from [`Key::ordered`] need [`Partitioning::Order`], or they do not spread.
    const PARTITIONING: Partitioning = Partitioning::Slots;

    /// Every key that `command` may read or change. A change of an undeclared key can be lost in a move.
    ///
    /// A command is refused unless it has a key, and all its keys are in one shard.
    fn command_keys(command: &Self::Command) -> Vec<Key>;

    /// The keys of `query`. It may read every key from the lowest to the highest of them, so a scan declares its two ends.
    ///
    /// Beyond those keys, the state may contain stale copies from other groups. Scan a longer range shard by shard, each up to
    /// its [last key](KeyRange::last), and read the layout again if a shard has been split meanwhile.
    fn query_keys(query: &Self::Query) -> Vec<Key>;

    /// The entries of `range`, in ascending order. Only the first few are used, so the iterator must be lazy.
    fn export(&self, range: &KeyRange) -> impl Iterator<Item = (Key, Self::Value)>;

    /// Sets the value of `key`, and replaces an earlier one.
    ///
    /// Values from a group with a lower [version](StateMachine::set_version) are converted first: they are imported into an
    /// empty state of that version, which is then upgraded. That state has only some keys of the shard. So `set_version` must
    /// convert each value by itself, and keep its key.
    fn import(&mut self, key: Key, value: Self::Value);

    /// Removes the lowest `limit` keys of `range`, or all if there are fewer. Returns their number.
    fn drop_range(&mut self, range: &KeyRange, limit: usize) -> usize;

    /// The size of `range`, for balancing and splitting. It must not visit every key. An estimate that jumps makes shards move in vain.
    fn measure(&self, range: &KeyRange) -> Measure;

    /// For [ordered](Partitioning::Order) keys: the length of the prefix that `key` shares with the keys that must stay in its
    /// shard, such as 4 for `ann/cart` and `ann/orders`. No split separates the keys with that prefix, so a command may use them all.
    ///
    /// Return the same length for all of these keys, and at least 2: the first shards of a cluster divide the first two bytes.
    /// Boundaries that exist already remain. By default any key can be a boundary.
    #[must_use]
    fn colocated_prefix(key: &Key) -> Option<usize> {
        let _ = key;
        None
    }

    /// For a machine with [log time](crate::replicated#log-time): the keys that an [`advance`](StateMachine::advance) by
    /// `elapsed` would change now.
    ///
    /// Each group has its own log time. So `export` the time that remains, and let `import` make a deadline of it. A key can
    /// then expire late, by up to the duration of its move.
    ///
    /// Name every key of an expiry, also one that it would create. From [level](crate::replicated::Rules::level) 2 on, a
    /// destination sets these keys aside until it serves them, so an expiry takes effect once.
    ///
    /// The default is `None`: once the machine has had a [deadline](StateMachine::next_deadline), its group
    /// [refuses](super::Obstacle::LogTime) to give up shards.
    fn expiring(&self, elapsed: Duration) -> Option<Vec<Key>> {
        let _ = elapsed;
        None
    }
}

/// The range of keys that must stay in the same shard as `key`, according to `S::colocated_prefix`. `None` if
/// there is no such constraint.
#[must_use]
pub fn colocated<S: Keyed>(key: &Key) -> Option<KeyRange> {
    let length = S::colocated_prefix(key).filter(|_| S::PARTITIONING == Partitioning::Order)?;
    key.as_bytes().get(..length).map(KeyRange::with_prefix)
}

/// Measures `range`, and adjusts the proposed split point (`middle`) so that a split there would not separate
/// colocated keys.
pub(super) fn measure_shard<S: Keyed>(state: &S, range: &KeyRange) -> Measure {
    let mut measure = state.measure(range);
    if let Some(together) = measure.middle.as_ref().and_then(colocated::<S>) {
        let divides = |at: &Key| {
            let lower = KeyRange { start: range.start.clone(), end: Some(at.clone()) };
            let upper = KeyRange { start: at.clone(), end: range.end.clone() };
            range.contains(at) && [lower, upper].iter().all(|half| state.export(half).next().is_some())
        };
        measure.middle = [together.start].into_iter().chain(together.end).find(divides);
    }
    // A split at `middle` makes that key a bound of two shards. The commands that report or move a shard
    // contain both of its bounds, so truncate a long key to keep those commands within the size limit.
    if let Some(prefix) = measure.middle.as_ref().and_then(|key| key.as_bytes().get(..MIDDLE_BYTES_MAX)) {
        measure.middle = Some(Key::ordered(prefix));
    }
    measure
}

/// The size of a range of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Measure {
    /// The number of keys.
    pub keys: u64,
    /// The size of the keys and their values.
    pub bytes: u64,
    /// A key with about half of the range below it.
    pub middle: Option<Key>,
}

impl Measure {
    /// A measure with these fields.
    #[must_use]
    pub const fn new(keys: u64, bytes: u64, middle: Option<Key>) -> Self {
        Self { keys, bytes, middle }
    }
}
