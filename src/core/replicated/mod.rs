//! State machine replication: a replicated service from one deterministic [`StateMachine`], with linearizable reads and
//! exactly-once retries.
//!
//! [`docs/guides/service.md`] is the guide to the adapter.
//!
//! A [`Replica`] is a Raft node together with a copy of the state. It accepts writes and reads whether it
//! leads or not, saves and restores snapshots, and follows membership changes. Like every machine it does no
//! I/O. The design follows chapter 6 of Ongaro's dissertation.
//!
//! # Start here
//! Implement [`StateMachine`], and read [`Error`] to learn when a write may be repeated. With `driver::service`, that is all that you
//! need from this module. In an event loop of your own, run a [`Replica`] with a [`Config`]: pass it each [`Request`], and answer your
//! clients from its [`Notice`]s. The section "Your duties" of [`docs/embed/event-loop.md`] lists the
//! duties of such a loop.
//!
//! | further items | purpose |
//! |---|---|
//! | [`client`], [`SessionId`], [`CommandNumber`] | retries that run a command once |
//! | [`backup`] | backups, and recovery after the loss of a majority |
//! | [`Status`], [`Condition`], [`Halt`] | monitor a replica |
//! | [`Message`], [`Operation`], [`Encoded`], [`Rules`], [`Timer`] | internal: an event loop passes and stores them unread |
//!
//! # Example
#![cfg_attr(feature = "testing", doc = "```")]
#![cfg_attr(not(feature = "testing"), doc = "```ignore")]
//! use std::{sync::Arc, time::Duration};
//! use quorate::id::{ClusterId, NodeId, RequestId};
//! use quorate::raft::{self, Index};
//! use quorate::replicated::{Config, Member, Notice, Replica, Request, StateMachine};
//! use quorate::testing::Cluster;
//! use quorate::{machine::{Effect, Input, Machine}, time::Time};
//!
//! #[derive(Clone, Debug, Default)]
//! struct Counter(u64);
//!
//! impl StateMachine for Counter {
//!     type Command = u64;
//!     type Response = u64;
//!     type Query = ();
//!     type Answer = u64;
//!     type Snapshot = [u64; 1];
//!
//!     fn apply(&mut self, _: Index, amount: u64) -> u64 {
//!         self.0 = self.0.saturating_add(amount);
//!         self.0
//!     }
//!     fn query(&self, (): ()) -> u64 { self.0 }
//!     fn snapshot(&self) -> [u64; 1] { [self.0] }
//!     fn restore(&mut self, sum: u64) { self.0 = sum; }
//! }
//!
//! let nodes = [1, 2, 3].map(NodeId);
//! let config = Arc::new(Config::new(raft::Config::new(ClusterId(1), nodes)));
//! let mut cluster = Cluster::<Replica<Counter>>::new(7);
//! for me in nodes {
//!     cluster.add(me, Member { me, config: config.clone() });
//! }
//! let id = RequestId(1);
//! cluster.request(nodes[0], Request::Write { id, command: 5, number: None });
//! cluster.advance(Duration::from_secs(2));
//! cluster.request(nodes[1], Request::Read { id, query: () });
//! cluster.deliver_all();
//! cluster.expect_notice(nodes[1], |notice| *notice == Notice::Answered { id, answer: 5 });
//!
//! // The cluster only repeats this pure step.
//! let read = Input::Request(Request::ReadLocal { id, query: () });
//! let (_next, effects) = cluster.machine(nodes[2]).stepped(read, Time::ZERO, &[]);
//! assert!(matches!(effects[..], [Effect::Notify { notice: Notice::Answered { answer: 5, .. }, .. }]));
//! ```
//!
//! # How a write ends
//! | notice | meaning | may it be repeated? |
//! |---|---|---|
//! | [`Notice::Applied`] | it ran once, with this response | |
//! | [`Error::NotApplied`] | it did not run, and never will | yes |
//! | [`Error::Unknown`], or a crash | it may have run, or may still run | only in a session, under the same number |
//!
//! Requests that are pending at the same time may take effect in any order.
//!
//! # Overload
//! A cluster that is offered more than its capacity serves about that capacity, and rejects the rest. To that
//! end, each node follows two rules:
//!
//! 1. **It retransmits a write only if the log shows that the write was lost**, or in a new term. To find
//!    out, it appends a *probe* of a few bytes once per [`retry_interval`](Config::retry_interval) while a
//!    write waits. A write that was sent before a probe, but is still missing when the probe is applied,
//!    counts as lost.
//! 2. **Once writes are slow, it limits the writes in flight to the number that have recently succeeded.** A
//!    write is slow once it has taken a third of [`request_timeout`](Config::request_timeout). After a write
//!    has timed out, the limit stays for another timeout, and until a probe shows that the log has passed
//!    that write. Further writes queue at the node, in order of arrival. After a timeout, or while more are
//!    pending than one timeout can serve, those that have waited long go last. If they time out in the queue,
//!    they fail as [`Error::NotApplied`], unless their caller has numbered them.
//!    [Renewals](StateMachine::is_keep_alive) skip the queue. If writes keep timing out for a whole
//!    timeout, the node lowers the limit for two timeouts, and sends the newest writes first. Callers who give
//!    up early then succeed, and stop retrying.
//!
//! These rules have limits:
//!
//! - Until a write is slow, all writes are sent immediately. So a sudden batch with 40 s of work blocks the
//!   log for 40 s, even for renewals. [`max_pending_requests`](Config::max_pending_requests) and
//!   [`max_pending_bytes`](Config::max_pending_bytes) bound such a batch.
//! - A node cannot tell high latency from a long queue. If even a single write counts as slow,
//!   as with fsyncs of 1 s, some writes fail while the load rises. Raise the timeout to three times the
//!   duration of a write.
//! - Each replica may always have 16 writes in flight, or one of 16 KiB or more. If these minimums of all
//!   replicas together take half of the timeout, fewer writes succeed than the capacity allows, or none. On a
//!   host, each busy group has its own minimum.
//! - Callers who give up in less than two fifths of the timeout, and retry, can sustain an overload. So can
//!   those who wait for less than all of it, if the log advances only in occasional batches, as with slow
//!   fsyncs, or if the minimums above take much of the callers' time.
//! - A session cannot acknowledge any response beyond its oldest waiting write. So one session admits about
//!   [`max_responses`](SessionLimits::max_responses) writes per timeout, and rejects the others.
//! - A majority sets the pace. A follower that is far behind catches up only after the overload, and its own
//!   requests time out until then.
//! - Reads are not limited.
//!
//! # Sessions
//! A client [opens a session](Request::OpenSession) and gives each command a [number](CommandNumber). The replicas retain
//! the response to each number until the client acknowledges it. So the client can repeat a command at any node, and the
//! command runs once. A follower forwards writes without a number in a session of its own. The [`client`] keeps these rules for you.
//!
//! # Log time
//! Unused sessions expire by *log time*: each leader appends the time that has passed on its own monotonic clock. So all
//! replicas expire a session at the same entry, and the clocks of two nodes are never compared. A state machine gets the same
//! time from [`StateMachine::advance`], and asks for it with [`StateMachine::next_deadline`].
//!
//! - Between two advances, log time exceeds real time by less than 1 ms, plus the drift of the leaders' clocks. Add that
//!   millisecond to a lease that must never end early.
//! - Log time stands still without a leader, and while there is neither a session nor a deadline. An election renews nothing.
//!   While there is a deadline, a new leader appends advances at growing intervals, so short leaderships count as well. A
//!   stall of the leader then counts as at most two [`clock_interval`](Config::clock_interval)s.
//!
//! # Following the state
//! A watch or a subscription is a cursor into the state. Remember [`Replica::applied`], read with [`Request::ReadCaughtUp`], and
//! read again after a step has raised the index. A restored snapshot raises it too.
//!
//! # Work of the leader
//! If a command is based on something that only the current leader knows, a later leader must not append it.
//! Send it with [`Request::WriteInTerm`], in the term of [`Replica::leadership`].
//!
//! # The archive
//! History that never changes need not stay in memory. A state machine seals it into pages, and [hands them
//! over](StateMachine::take_page). Each node appends them to the log [`ARCHIVE`] of its store, for ever. A query returns the
//! numbers of pages, and [`Request::ReadPage`] reads them.
//!
//! - A snapshot contains only the count and the hash of the pages that it *covers*. These pages are durable before the snapshot
//!   is. Later ones may be lost in a crash: the replay of the log seals them again.
//! - A follower fetches the covered pages from its leader before it accepts the first chunk of a snapshot. It keeps them across
//!   restarts, leaders and snapshots. Meanwhile the leader compacts its log as usual.
//! - A replica [halts](Halt::ArchiveMismatch) if its pages are not those of its state or of its leader.
//!
//! # The quota
//! A node whose disk runs full stops. So a write that [may grow](StateMachine::may_grow) the state fails with
//! [`Cause::DiskFull`] unless its node, the leader and a quorum have room for their next snapshots. Reads and deletions go
//! on. A node with little room compacts its log early, so deleting makes writes possible again. The archive counts as
//! well, and only a larger disk makes room for it.
//!
//! The node that receives a request decides before it proposes the command. A committed command runs on every replica,
//! whatever its disk. The size of a disk comes from [`Request::DiskSpace`] and [`Config::max_disk_bytes`].
//!
//! If one node is full while a quorum has room, the full node hands over its leadership, and falls behind
//! until it has room again. Deleting data helps that node too: the leader saves snapshots early, and sends
//! them in place of the log. The pause between two such snapshots grows to 32 `clock_interval`s, or to one
//! interval per 8 MiB of state if that is longer.
//!
//! A leader that is short of space does not delay its next snapshot for a follower that is receiving one. The
//! transfer then restarts, so a follower behind a slow link may not catch up until the leader has more space.
//!
//! # Damage
//! After [`Request::Damaged`], a replica saves a snapshot from its memory, which replaces the damaged chunks or entries. It
//! [halts](Halt::Damaged) if its memory lacks them, so it never votes with a log that has lost an entry. Pages of the archive are
//! not in memory. A read of a damaged one [fails](Cause::DamagedPage), and a leader that cannot send it hands over.
//!
//! # Divergence
//! Raft makes the logs equal, but a state machine that is not deterministic still reaches different states. So while there
//! are writes, the replicas compare a hash once in each [`clock_interval`](Config::clock_interval): the state's
//! [`digest`](StateMachine::digest), or from level 3 on by default a hash of all responses so far. A difference is reported
//! as [`Notice::Diverged`].
//!
//! A replica that differs from a hash on which a majority agrees is *overruled*. It is not ready, and fails writes and all
//! reads but [local ones](Request::ReadLocal) with [`Cause::Diverged`]. It still votes and stores entries, but hands over its
//! leadership and sends no snapshot. That lasts across restarts, until a majority agrees with it again. If it has run the
//! wrong release, start the right one, which replays the log. Otherwise replace the node. If no hash has a majority, all
//! replicas keep answering, because none is known to be better.
//!
//! The hash of the responses has these limits:
//!
//! - It misses a divergence until a response shows it. It ignores all order, also within a string, and floating-point
//!   numbers, because those may follow the order of a `HashMap` in a correct program.
//! - Responses count as behaviour. A release that changes one, even the text of an error or the name of a variant, must do so
//!   under a new [`VERSION`](StateMachine::VERSION), or implement `digest`. It may add a field that is zero, empty or `None`
//!   until that version is active.
//!
//! # Backups
//! The module [`backup`] saves the state of a replica, and founds a new cluster from that file or from one surviving disk.
//!
//! # Which effects wait for the disk
//! Answers and forwarded commands do not wait for an fsync. An answer depends only on committed entries,
//! which a majority has on disk already, and a forwarded command promises nothing about the sender's disk.
//!
//! [`docs/embed/event-loop.md`]: ../../quorate/manual/event_loop/index.html
//! [`docs/guides/service.md`]: ../../quorate/manual/service/index.html

// | file | concern |
// |---|---|
// | `state_machine.rs`, `application.rs` | the trait of the application, and the form in which a replica calls it |
// | `api.rs`, `halt.rs`, `config.rs` | requests, notices, errors, and every limit |
// | `message.rs` | messages, and the operations in the log |
// | `sessions.rs`, `session.rs`, `parts.rs` | the replicated state: sessions around the application's state |
// | `applier.rs`, `codec.rs` | Raft with a state: applies entries, saves and restores snapshots |
// | `replica.rs` | one step of a replica |
// | `request.rs` | the path of a request, from its admission to its answer |
// | `backlog.rs`, `budget.rs` | long runs of entries and reads are spread over steps |
// | `clock.rs`, `level.rs` | log time; rolling upgrades of the application and of this library |
// | `founding.rs` | a new cluster chooses its version and its id offset before its first write |
// | `retirement.rs` | a snapshot replaces the entries from before an upgrade |
// | `archive.rs`, `fetch.rs` | pages of history on disk, and their transfer to a follower |
// | `quota.rs` | growth is refused before a disk is full |
// | `repair.rs` | a snapshot replaces damage; a leader with a bad disk hands over |
// | `backup.rs`, `detached.rs`, `table.rs` | backups and recovery; the state outside of a replica |
// | `health.rs`, `watch.rs`, `readiness.rs` | whether a node is ready, or what it waits for |
// | `addresses.rs` | the addresses of the members |
// | `digest.rs` | replicas that diverge are detected, and stop answering |
// | `disk.rs` | a state that a database keeps on disk |
// | `client.rs` | the client: the choice of the node, retries, sessions and command numbers |
// | `adapter.rs` | what only the driver's adapters use |

pub(crate) mod adapter;
pub(crate) mod addresses;
mod api;
pub(crate) mod application;
pub(crate) mod applier;
mod archive;
mod backlog;
pub mod backup;
pub(crate) mod budget;
pub mod client;
mod clock;
pub(crate) mod codec;
mod config;
mod detached;
pub(crate) mod digest;
pub(crate) mod disk;
mod fetch;
mod founding;
mod halt;
pub(crate) mod health;
pub(crate) mod level;
mod message;
mod parts;
mod quota;
mod readiness;
mod repair;
pub(crate) mod replica;
pub(crate) mod request;
mod retirement;
mod session;
mod sessions;
mod state_machine;
#[cfg(feature = "check")]
pub(crate) mod table;
pub(crate) mod watch;

pub use api::{Cause, CommandNumber, Error, Notice, Request, SessionId, Status, Timer};
pub use archive::ARCHIVE;
pub use codec::Encoded;
pub use config::{Config, ConfigError, Member};
pub use halt::Halt;
pub use health::Condition;
pub use message::{Message, Operation, Rules, SessionLimits};
pub use replica::Replica;
pub use state_machine::{ActiveLevel, Data, PartOf, StateMachine};

/// Not part of the public API: see `internal/hidden.rs`.
pub(crate) mod hidden {
    pub use super::message::PageOffset;
}
pub(crate) use hidden::*;
