//! The trait that an application implements.

use alloc::vec::Vec;
use core::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::application::Sequel;
use crate::raft::Index;
use crate::wire::Encoding;

/// A value that can be stored and sent. Implemented for every type with serde's traits.
///
/// Stored values outlive a release. [`Encoding`] lists the types that each format can read, and how a type may change.
pub trait Data: Serialize + DeserializeOwned {}
impl<T: Serialize + DeserializeOwned> Data for T {}

/// One part of a snapshot of `S`.
pub type PartOf<S> = <<S as StateMachine>::Snapshot as IntoIterator>::Item;

/// The active [level](super::Rules::level) of a cluster: see [`StateMachine::set_level`]. The default is level 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct ActiveLevel {
    /// The level.
    pub level: u32,
    /// A random number below 2^52, which the cluster chooses once, at level 2. It is 0 before.
    ///
    /// Add it to each id that a client presents again later. If the cluster is lost and created anew, its counters and indices
    /// begin again, and the id of an old client would otherwise name the lease or the session of a new one.
    pub id_offset: u64,
}

impl ActiveLevel {
    /// Keeps an offset plus an index below 2^53, so that ids survive JSON parsers that use floating point.
    const ID_OFFSETS: u64 = 1 << 52;

    /// A value for tests of a state machine. `id_offset` is taken modulo 2^52.
    #[must_use]
    pub const fn new(level: u32, id_offset: u64) -> Self {
        Self { level, id_offset: id_offset % Self::ID_OFFSETS }
    }
}

/// The state of a replicated service. [`Default`] is the state before the first command.
///
/// Every method must be deterministic and must not panic: no clock, random number, I/O, or decision by the order of a hashed
/// container. Otherwise replicas [diverge](super#divergence). The methods run inside a step, so each call must take much less than an
/// election timeout.
pub trait StateMachine: Default {
    /// A change of the state.
    type Command: Data;
    /// The result of a command. Sessions retain it for retries.
    type Response: Data + Clone;
    /// A question about the state. It needs serde only if the service has [clients](super::client) in other processes.
    type Query;
    /// The result of a query.
    type Answer;
    /// The state as a sequence of parts: an array of one for a small state, or a map, whose entries are the parts.
    type Snapshot: IntoIterator<Item: Data>;

    /// The highest version of [`apply`](Self::apply) that this release supports. Raise it with each change of behaviour.
    ///
    /// This release adds a field to a command. The example needs the features `cbor` and `testing`.
    ///
    #[cfg_attr(all(feature = "cbor", feature = "testing"), doc = "```")]
    #[cfg_attr(not(all(feature = "cbor", feature = "testing")), doc = "```ignore")]
    /// use quorate::id::{ClusterId, NodeId, RequestId};
    /// use quorate::replicated::{Config, Member, Replica, Request, StateMachine, Notice};
    /// use quorate::{raft, testing::Cluster, wire::Encoding};
    ///
    /// #[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
    /// struct Add {
    ///     amount: u64,
    ///     #[serde(default, skip_serializing_if = "Option::is_none")]
    ///     cap: Option<u64>, // new in version 1
    /// }
    ///
    /// #[derive(Default)]
    /// struct Counter(u64);
    ///
    /// impl StateMachine for Counter {
    ///     type Command = Add;
    ///     type Response = u64;
    ///     type Query = ();
    ///     type Answer = u64;
    ///     type Snapshot = [u64; 1];
    ///     const ENCODING: Encoding = Encoding::SelfDescribing;
    ///     const VERSION: u32 = 1;
    ///
    ///     fn version_of(add: &Add) -> u32 { add.cap.is_some().into() }
    ///     fn apply(&mut self, _: raft::Index, add: Add) -> u64 {
    ///         self.0 = self.0.saturating_add(add.amount).min(add.cap.unwrap_or(u64::MAX));
    ///         self.0
    ///     }
    ///     fn query(&self, (): ()) -> u64 { self.0 }
    ///     fn snapshot(&self) -> [u64; 1] { [self.0] }
    ///     fn restore(&mut self, sum: u64) { self.0 = sum; }
    /// }
    ///
    /// // A test without I/O, in virtual time. The cluster can also crash, restart and partition nodes.
    /// fn main() {
    ///     let nodes = [1, 2, 3].map(NodeId);
    ///     let mut cluster = Cluster::<Replica<Counter>>::new(7);
    ///     for me in nodes {
    ///         cluster.add(me, Member { me, config: Config::new(raft::Config::new(ClusterId(1), nodes)).into() });
    ///     }
    ///     let command = Add { amount: 5, cap: Some(3) };
    ///     cluster.request(nodes[0], Request::Write { id: RequestId(1), command, number: None });
    ///     cluster.advance(std::time::Duration::from_secs(5));
    ///     cluster.expect_notice(nodes[0], |notice| matches!(notice, Notice::Applied { response: 3, .. }));
    /// }
    /// ```
    const VERSION: u32 = 0;

    /// The oldest version that this release still implements. Raise it when you delete the code for older ones.
    ///
    /// Within seconds after a version becomes active, each running node replaces the earlier entries by a snapshot. A node that
    /// still has an entry or a snapshot of an older version than this one [halts](super::Halt::RetiredVersion) instead of applying
    /// it. A backup of such a version is refused, and the writes to a new cluster wait for this version.
    const MIN_VERSION: u32 = 0;

    /// The format of new commands, snapshots and retained responses. Stored values are read in the format that they have.
    ///
    /// With a self-describing format, writes wait for [level](super::Rules::level) 1. In a running cluster, first deploy a
    /// release with the format's feature to all members, and change this constant in the next one. Old values keep their format
    /// until a snapshot replaces them, so raise [`VERSION`](Self::VERSION) in that release, and change the types in a later one.
    const ENCODING: Encoding = Encoding::Checked;

    /// The name of this state machine. Backups and data directories record it, and a program refuses to start on, restore or recover
    /// data with another name. Data without a name is accepted, and a directory gets the name at its next start.
    ///
    /// To change the name, stop each node in turn and delete the file `quorate.application` in its directory. A host of many groups
    /// has `quorate.application.N` for group N. Older backups keep the old name.
    const APPLICATION: &'static str = "";

    /// Applies the committed command at `index` of the log.
    fn apply(&mut self, index: Index, command: Self::Command) -> Self::Response;

    /// Answers a query.
    fn query(&self, query: Self::Query) -> Self::Answer;

    /// The current state. Its parts are encoded later, one chunk in each step, while commands are applied. A large state
    /// should share its memory with the snapshot, for example through `Arc`.
    fn snapshot(&self) -> Self::Snapshot;

    /// Adds one part of a snapshot. The parts arrive in order, and the first one finds the [empty](Self::empty) state.
    fn restore(&mut self, part: PartOf<Self>);

    /// The state before the first command, with the arguments of this one. Each snapshot is restored into it.
    ///
    /// Implement it for a state with arguments, such as the handle of a metric: see
    /// [`Replica::recover_with`](super::Replica::recover_with). Arguments may differ between replicas, so they must not change
    /// what `apply` does. Send limits through the log.
    #[must_use]
    fn empty(&self) -> Self {
        Self::default()
    }

    /// The entry at `index` advances [log time](super#log-time) by `elapsed`, in whole milliseconds.
    ///
    /// Keep the clock and the deadlines in the snapshot. `elapsed` may include time from before the previous entry, so start a
    /// timeout at the end of the first advance after its command. A running service must switch this method on with a new
    /// [`VERSION`](Self::VERSION).
    fn advance(&mut self, index: Index, elapsed: Duration) {
        let _ = (index, elapsed);
    }

    /// The log time until the state needs an [`advance`](Self::advance). The leader asks after each entry, so keep it cheap.
    ///
    /// Return zero while a timeout waits for its start, or while expired items are left over from the last advance.
    fn next_deadline(&self) -> Option<Duration> {
        None
    }

    /// Moves the next sealed page out of the state, into the [archive](super#the-archive). After each `apply`, `advance` and
    /// `index_jumped`, it is called until it returns `None`.
    ///
    /// Pages are numbered 0, 1, 2, ... in this order. Keep their count, and all that is not sealed yet, in the snapshot. All
    /// replicas must seal the same bytes at the same entry, so a change of a page's size or format needs a new
    /// [`VERSION`](Self::VERSION). So does the first page of a running service. Aim at tens of KiB.
    fn take_page(&mut self) -> Option<Vec<u8>> {
        None
    }

    /// Rolling upgrades: `apply` must behave as `version` from now on. The empty state has version 0.
    ///
    /// The leader raises the version through the log once all members support it, so all replicas switch at the same entry.
    /// A new cluster does that before its first command, unless a founder stays silent for half of
    /// [`request_timeout`](super::Config::request_timeout). [`MIN_VERSION`](Self::MIN_VERSION) makes the commands wait even then.
    /// This method is also called before the first part of a snapshot is restored.
    fn set_version(&mut self, version: u32) {
        let _ = version;
    }

    /// The cluster runs this [level](super::Rules::level) of the library from now on, and has this id offset.
    ///
    /// From level 2 on, all replicas call this method at the entry that raises the level, and after the last part of each
    /// snapshot. So the snapshot need not contain the value, and a repeated call must change nothing. A state machine that contains
    /// another one forwards the call. A running service must begin to use the value with a new [`VERSION`](Self::VERSION).
    fn set_level(&mut self, active: ActiveLevel) {
        let _ = active;
    }

    /// The version that introduced `command`. A write waits for this version, since older replicas could not decode it.
    fn version_of(command: &Self::Command) -> u32 {
        let _ = command;
        0
    }

    /// Whether `command` may enlarge the state. Return false for deletions: the [quota](super#the-quota) admits only those
    /// while a disk is nearly full.
    fn may_grow(command: &Self::Command) -> bool {
        let _ = command;
        true
    }

    /// Whether `command` only keeps something alive, as the renewal of a lease does. Under [overload](super#overload), it passes the
    /// writes that wait at its node. Nothing slows such commands down, so they must be small and few.
    ///
    /// A state machine that contains another one forwards the call.
    fn is_keep_alive(command: &Self::Command) -> bool {
        let _ = command;
        false
    }

    /// This state, as of the entry at `from`, founds a new cluster whose log continues after `to`. It is called once for each
    /// restored backup or recovered disk, before the first snapshot of the new cluster.
    ///
    /// The old cluster may have issued further revisions, tokens or ids. Raise such counters by `to - from`, so that none repeats.
    fn index_jumped(&mut self, from: Index, to: Index) {
        let _ = (from, to);
    }

    /// A hash of the state, to detect replicas that [diverge](super#divergence). With the default, they compare their responses
    /// instead. Implement it if a wrong state would not show in the responses, for example because they are all `()`.
    ///
    /// While there are writes, all replicas call it at the same entry, once in each
    /// [`clock_interval`](super::Config::clock_interval). For a large state, update the hash in `apply` and `restore`. Equal
    /// states must have equal digests on all platforms, and in all releases with the same active version, because a replica
    /// whose digest differs from that of a majority stops answering.
    fn digest(&self) -> Option<u64> {
        None
    }

    /// Whether the latest [`snapshot`](Self::snapshot) still copies the state in the background. Meanwhile Raft continues,
    /// but commands, queries and the parts of the snapshot wait. `Service` does this for every state machine, and does not
    /// call this method.
    fn is_copying_snapshot(&self) -> bool {
        false
    }

    /// What the replica must do after the latest command. Only the group of a shard implements it.
    #[doc(hidden)]
    fn take_sequel(&mut self) -> Option<Sequel> {
        None
    }
}
