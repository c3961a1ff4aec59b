//! State machine replication: runs any durable machine on a Raft group. The replicated log serves as the machine's
//! disk, so the machine survives the loss of any minority of replicas.
//!
//! For example, a transaction coordinator that is lost with its disk leaves its participants in doubt. On a Raft group,
//! the leader runs the coordinator: its records are proposed to the log, and its messages wait until they are
//! committed. When the leader fails, the next one recovers the coordinator from the log, as after any crash, under the
//! same id. The machine itself is unchanged; it needs only [`Recover`] and the sizes of its records ([`Replicated`]).
//!
//! # Start here
//! The modules `commit_on_raft` and `saga_on_raft` are ready to use. For a machine of your own:
//!
//! 1. Implement [`Replicated`].
//! 2. Run an [`OnRaft`] for each [`Member`], or a [`Managed`] if the members may change.
//! 3. Send the machine's requests to the leader. Its notices arrive inside a [`Notice`].
//! 4. Wrap each peer outside the group in a [`GroupClient`].
//!
//! `Change`, [`Message`] and `Timer` are internal: an event loop passes them on and stores them without
//! looking inside.
//!
//! # Which effects wait for a commit
//! All messages and notices of the machine wait, even those that it marks as immediate. A leader may have
//! been deposed without knowing it, and must not answer from its stale state (see
//! [`docs/learn/decisions.md`]). So the outputs of a step wait until its records are committed, which only
//! the current leader can achieve. A step without records appends nothing, and waits for a [linearizable
//! read](crate::raft::Request::Read) instead. Raft's own effects are not delayed.
//!
//! The one exception is a commit coordinator's report of heuristic damage. It only passes on what a
//! participant has said, so it is true even at a deposed leader. If it waited, the leader could be lost after
//! its followers had stored the end of the transaction, and no successor would report the damage.
//!
//! [`docs/learn/decisions.md`]: ../../quorate/manual/decisions/index.html
//!
//! # What is durable
//! The records of one step form one Raft command, or several if they exceed `max_command_bytes`. As on a
//! disk, a crash may keep only a prefix of them. No single record may exceed that limit: see
//! [`Replicated::fit_to_records`].
//!
//! Every replica applies the committed commands to an [`Image`] in memory. A new leader recovers the machine
//! from that image once an entry of its own term is committed and everything before that entry is applied.
//! The log is compacted with snapshots of the image. For a large image, set [`Replicated::PARTS_LEVEL`].
//!
//! # Backpressure
//! A step cannot be undone, so Raft must not refuse its records afterwards. A replica therefore checks its
//! limits before the step. At [`Member::max_pending_steps`] or at Raft's `max_uncommitted_bytes`, it refuses
//! requests with [`Notice::Full`]. It drops messages only at twice those limits, so that new requests cannot
//! crowd out the votes that finish earlier ones. All records count towards the limits, including those that
//! the machine's own compaction writes. Timers, and requests that [add no work](Replicated::adds_work), may
//! exceed the byte limit.
//!
//! # The id of the machine
//! The machine on the group has an id of its own, which is no replica's ([`Member::machine_id`]). Nodes outside of the
//! group send messages for that id to every replica, and treat messages of any replica as sent by it: [`GroupClient`]
//! does both. A replica that does not lead drops them, as any message may be lost. To replace a replica, see [`Managed`].
//!
#![cfg_attr(feature = "commit", doc = "```")]
#![cfg_attr(not(feature = "commit"), doc = "```ignore")]
//! use quorate::commit::{self, Coordinator};
//! use quorate::id::{ClusterId, NodeId};
//! use quorate::machine::{Effect, Input, Machine};
//! use quorate::on_raft::{Member, Message, OnRaft};
//! use quorate::{raft, time::Time};
//!
//! let (cluster, group) = (ClusterId(1), NodeId(100));
//! let raft = raft::Member { me: NodeId(1), config: raft::Config::new(cluster, [1, 2, 3].map(NodeId)).into() };
//! let machine = commit::Member { me: group, config: commit::Config::new(cluster, [group, NodeId(8)]).into() };
//! let replica = OnRaft::<Coordinator<u64>>::new(Member::new(raft, group, machine))?;
//!
//! // A new replica registers its store with the other two. The machine runs once one of them leads.
//! let (next, effects) = replica.stepped(Input::Start, Time::ZERO, &[17, 4]);
//! let sent = effects.iter().filter(|effect| matches!(effect, Effect::Send { message: Message::Raft(_), .. }));
//! assert_eq!((sent.count(), next.machine().is_some()), (2, false));
//! # Ok::<(), raft::ConfigError>(())
//! ```

// | file | concern |
// |---|---|
// | `api.rs` | messages, timers, notices to the application |
// | `change.rs` | records of one step, as a command of the log |
// | `disk.rs` | the committed records, and their snapshots |
// | `config.rs` | configuration of a replica, and every limit |
// | `replica.rs` | Raft and the machine above it, one step at a time |
// | `leadership.rs` | the machine while this replica leads, and outputs that wait for commits |
// | `level.rs` | rolling upgrades: new records start once all members can read them |
// | `group_client.rs` | a machine outside of the group that communicates with the machine on it |
// | `managed.rs` | requests of operators: a group replaces its members |
// | `retirement.rs` | a graceful stop: the transfer of the leadership |
// | `repair.rs` | a snapshot replaces what the disk cannot read |
// | `permute.rs` | a replica with its nodes renamed: for checks |
// | `adapter.rs` | what only the driver's adapters use |
// | `commit/`, `saga/` | the modules `commit_on_raft` and `saga_on_raft`, which `lib.rs` declares |

pub(crate) mod adapter;
mod api;
mod change;
mod config;
mod disk;
mod group_client;
mod leadership;
mod level;
mod managed;
#[cfg(feature = "check")]
mod permute;
mod repair;
mod replica;
mod retirement;

use crate::durable::{Image, Recover};
use crate::machine::{Machine, RecordOf};
use crate::raft::Raft;
use crate::replicated::Data;
use crate::replicated::applier::{Applier, Encoder};
use crate::shared::Shared;

pub use api::{Message, Notice};
pub use config::{ConfigError, Group, Member};
pub use group_client::GroupClient;
pub use managed::{ClientRequest, Managed, Request};

/// Not part of the public API: see `internal/hidden.rs`.
pub(crate) mod hidden {
    pub use super::api::Timer;
    pub use super::change::Change;
}
pub(crate) use hidden::*;

use config::ReplicaConfig;
use disk::Disk;
use leadership::{Leadership, Wait};

/// A machine that can be replicated with Raft: it can recover, and its records have sizes.
pub trait Replicated:
    Recover<Config: Clone, Cell: Data + Clone + PartialEq, Entry: Data + Clone + PartialEq>
{
    /// The size of a record in bytes, as counted against the limits of [`raft::Config`](crate::raft::Config).
    fn size_bytes(record: &RecordOf<Self>) -> usize;

    /// Adapts the limits in `config` to records of at most `max_bytes`, which is Raft's `max_command_bytes`. A longer record
    /// restarts the machine, so refuse the request that would cause it. By default, nothing changes.
    fn fit_to_records(config: &mut Self::Config, max_bytes: usize) {
        let _ = (config, max_bytes);
    }

    /// Whether `request` is refused while too many bytes are uncommitted. Return `false` only for requests whose number the
    /// machine bounds itself, such as the results of its own calls.
    fn adds_work(request: &Self::Request) -> bool {
        let _ = request;
        true
    }

    /// Whether `notice` leaves immediately, ahead of the records of its step. This is only for a notice that
    /// is true even if this replica is deposed and those records never commit.
    #[doc(hidden)]
    fn precedes_commit(notice: &Self::Notice) -> bool {
        let _ = notice;
        false
    }

    /// The highest level of this release, for rolling upgrades. Raise it when the machine writes records that its earlier
    /// releases cannot read or continue, and write those only from that [level](Self::set_level) on.
    ///
    /// A group begins at level 0. Its leader activates a level through the log once all members support it. After that, no member
    /// can return to an earlier release. A machine with levels leaves the cell 255 to the group, and implements the next three
    /// functions.
    const LEVEL: u8 = 0;

    /// The value of a cell that stores `level`.
    #[must_use]
    fn level_cell(level: u8) -> Option<Self::Cell> {
        let _ = level;
        None
    }

    /// The level in a value of [`level_cell`](Self::level_cell).
    fn level_in(cell: &Self::Cell) -> u8 {
        let _ = cell;
        0
    }

    /// Sets the active level: before the first step of a leadership, and whenever the level rises.
    fn set_level(&mut self, level: u8) {
        let _ = level;
    }

    /// The [level](Self::LEVEL) from which snapshots are encoded in parts of a few entries. Otherwise one step encodes the whole
    /// image, which for a large one outlasts an election timeout.
    ///
    /// Earlier releases of this crate cannot read such a snapshot. So name a new level, or 0 for a machine that has never run.
    const PARTS_LEVEL: Option<u8> = None;
}

/// A replica of machine `M`.
pub type OnRaft<M> = Replica<
    M,
    <M as Machine>::Config,
    <M as Machine>::Cell,
    <M as Machine>::Entry,
    <M as Machine>::Message,
    <M as Machine>::Notice,
>;

/// The command of the replicated log under machine `M`.
pub type ChangeOf<M> = Change<<M as Machine>::Cell, <M as Machine>::Entry>;

/// The messages between replicas of machine `M` and the nodes that communicate with it.
pub type MessageOf<M> = Message<ChangeOf<M>, <M as Machine>::Message>;

type DiskApplier<V, E> = Applier<Disk<V, E>, Change<V, E>, Encoder<disk::DiskParts<V, E>>>;

/// A replica: a Raft node, the committed state and, while the replica leads, the machine. See [`OnRaft`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Replica<M, F, V, E, X, N> {
    applier: DiskApplier<V, E>,
    config: Shared<ReplicaConfig<F>>,
    /// Whether the machine has failed to recover from the committed records. It then never runs on this
    /// replica again until a restart.
    corrupt: bool,
    /// Which of the other voters a `corrupt` leader offers the leadership to next (see `hand_over`).
    handovers: usize,
    /// Whether a Raft read is in flight. It may have been started by an earlier leadership.
    is_reading: bool,
    leadership: Option<Leadership<M, X, N>>,
    order: Option<managed::Order>,
    levels: level::Levels,
    retirement: retirement::Retirement,
    /// The earliest time at which we may take another snapshot to repair a corrupt disk (see `repair.rs`).
    next_repair: crate::time::Time,
}

/// Read-only views of a replica, for checks, metrics and tests.
///
/// The in-memory state may not be durable yet. Never answer a client from these methods, only from effects.
impl<M: Replicated> OnRaft<M> {
    /// The Raft node of this replica.
    #[must_use]
    pub const fn raft(&self) -> &Raft<ChangeOf<M>> {
        &self.applier.raft
    }

    /// The committed state of the machine, as far as this replica knows it.
    #[must_use]
    pub const fn committed(&self) -> &Image<M::Cell, M::Entry> {
        &self.applier.state.image
    }

    /// The machine, while this replica leads. Its state runs ahead of what is committed.
    #[must_use]
    pub fn machine(&self) -> Option<&M> {
        self.leadership.as_ref().map(|life| &life.machine)
    }

    /// Whether this replica has applied an entry of the current term, which implies that it has applied
    /// everything that earlier leaders committed.
    #[cfg(feature = "saga")]
    pub(crate) fn is_current(&self) -> bool {
        self.applier.applied.term == self.raft().term()
    }

    /// The number of steps of the machine that wait for their commits.
    #[must_use]
    pub fn pending_steps(&self) -> usize {
        self.leadership.as_ref().map_or(0, |life| life.pending.len())
    }

    /// Checks the replica's own invariants.
    ///
    /// # Errors
    /// The violated invariant. It indicates a bug in this crate.
    pub fn check(&self) -> Result<(), &'static str> {
        self.raft().check()?;
        let Some(life) = &self.leadership else { return Ok(()) };
        if !self.raft().is_leader() || self.raft().term() != life.term {
            return Err("the machine runs although the replica does not lead");
        }
        let commits = life.pending.iter().filter_map(|step| match step.wait {
            Wait::Commit(index) => Some(index),
            _ => None,
        });
        let is_overdue = matches!(life.pending.front().map(|step| step.wait),
            Some(Wait::Commit(index)) if index <= self.raft().applying());
        if is_overdue || !commits.chain([self.raft().next_proposed()]).is_sorted_by(|a, b| a < b) {
            return Err("pending steps are out of order, committed already, or not proposed");
        }
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test")]
mod tests {
    use alloc::sync::Arc;
    use alloc::vec;

    use super::*;
    use crate::durable::{DurableState, Record, RecoverError};
    use crate::id::{CellId, ClusterId, NodeId};
    use crate::ledger::{LedgerOf, Output};
    use crate::machine::{Context, Input, InputOf, Never};
    use crate::raft;
    use crate::time::Time;

    const COUNT: CellId = CellId(0);

    /// Counts requests, durably.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    struct Counter(u64);

    impl Machine for Counter {
        type Config = ();
        type Message = u8;
        type Timer = Never;
        type Request = ();
        type Cell = u64;
        type Entry = Never;
        type Notice = u64;

        fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
            if let Input::Request(()) = input {
                self.0 = self.0.saturating_add(1);
                cx.persist(Record::Put { cell: COUNT, value: self.0 });
                cx.notify(self.0);
            }
        }
    }

    impl Recover for Counter {
        fn recover(
            (): (),
            stored: &(impl DurableState<u64, Never> + ?Sized),
            _applied: u64,
        ) -> Result<Self, RecoverError> {
            Ok(Self(stored.cell(COUNT)?.unwrap_or(0)))
        }

        fn check_durable_state(&self, image: &Image<u64, Never>) -> Result<(), &'static str> {
            let durable = image.get(COUNT).copied().unwrap_or(0);
            if durable == self.0 { Ok(()) } else { Err("the count differs") }
        }
    }

    impl Replicated for Counter {
        fn size_bytes(_record: &RecordOf<Self>) -> usize {
            8
        }
    }

    type Node = OnRaft<Counter>;

    /// Returns the leader of a single-replica group, with one step of its machine waiting to be committed.
    fn leading() -> Node {
        let (me, name) = (NodeId(1), NodeId(100));
        let mut config = raft::Config::new(ClusterId(1), [me]);
        config.pre_vote = false;
        let member = Member::new(raft::Member { me, config: Arc::new(config) }, name, ());
        let mut node = Node::recover(member, &Image::default(), 0).unwrap();
        let mut ledger = LedgerOf::<Node>::new(me);
        let mut inputs = vec![Input::Timer(Timer::Raft(raft::Timer::Election)), Input::Start];
        while let Some(input) = inputs.pop() {
            node.step(input, &mut ledger.context(Time::ZERO, || 0));
            while let Some(batch) = ledger.begin_batch(usize::MAX) {
                ledger.complete(batch);
            }
            while let Some(output) = ledger.next_output() {
                if let Output::Loopback(message) = output {
                    inputs.push(Input::Message { from: me, message });
                }
            }
        }
        node.step(Input::Request(()), &mut ledger.context(Time::ZERO, || 0));
        node
    }

    #[test]
    fn check_finds_an_inconsistent_leadership() {
        let replica = leading();
        assert_eq!((replica.check(), replica.pending_steps()), (Ok(()), 1));
        let finds = |change: fn(&mut Node)| {
            let mut changed = replica.clone();
            change(&mut changed);
            changed.check().is_err()
        };
        assert!(finds(|node| node.leadership.as_mut().unwrap().term.0 += 1), "it leads another term");
        assert!(
            finds(|node| node.leadership.as_mut().unwrap().pending[0].wait =
                Wait::Commit(node.raft().applying())),
            "committed"
        );
        assert!(
            finds(|node| node.leadership.as_mut().unwrap().pending[0].wait =
                Wait::Commit(node.raft().next_proposed())),
            "not proposed"
        );
        assert!(
            finds(|node| {
                let waiting = &mut node.leadership.as_mut().unwrap().pending;
                waiting.push_back(waiting[0].clone());
            }),
            "waits twice"
        );
    }
}
