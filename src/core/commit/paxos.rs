//! Paxos Commit: an atomic commit protocol that does not block when up to F acceptors and any leader fail.
//!
//! # Start here
//! Run a [`Leader`], 2F+1 [`Acceptor`]s, and a [`ResourceManager`] beside each database. Send
//! [`leader::Request::Begin`], and wait for [`leader::Notice::Decided`]. [One transaction](#one-transaction)
//! shows the steps. The leader that begins a transaction is called its *coordinator*. The messages, and each
//! `Cell`, `Entry` and `Timer` are internal: an event loop passes them on and stores them without looking
//! inside.
//!
//! # The protocol
//! The protocol is from *Consensus on Transaction Commit* (Gray and Lamport, ACM TODS 31(1), 2006; "the paper"). Each
//! resource manager's vote is a value chosen by Paxos consensus, in an instance of its own. A transaction commits if
//! every instance chooses a yes or a read-only vote. 2F+1 acceptors store the votes, so the outcome survives the loss
//! of any F of them and of every leader.
//!
//! # What is shared with two-phase commit
//! The two protocols share the types for transactions, votes, outcomes and work, the rejections, the journal,
//! and the common half of the [configuration](Config::commit). They also share the whole participant, which a
//! [`ResourceManager`] wraps. So an application can take part in either protocol, with the same requests,
//! notices, records, tombstones and operator actions. Only the commit modes are not shared: Paxos Commit
//! always presumes abort.
//!
//! With one acceptor, on the leader's node, Paxos Commit *is* two-phase commit (the paper, section 5): the acceptor's
//! record of all votes is the coordinator's decision, and the same messages cross the network
//! (`tests/core/commit/paxos/costs.rs` counts them). It is slower by the cost of the messages within that node, so
//! [two-phase commit](crate::commit) is implemented separately.
//!
//! # The normal case
//! 1. A leader asks the resource managers to prepare.
//! 2. Each resource manager sends its vote to the acceptors. This is phase 2a of ballot 0 in its
//!    instance.
//! 3. An acceptor that has all votes, or one no, persists all instances as one record and reports them in one
//!    message.
//! 4. The leader decides once a majority has reported each vote, or one no.
//!
//! With N resource managers and [F+1 acceptors asked at first](Config::initial_acceptors), that makes N +
//! N(F+1) + (F+1) + N messages. The paper counts one fewer, because there a resource manager begins the
//! transaction, and that request doubles as its vote.
//!
//! # When something is lost
//! Requests are retransmitted until they are answered. If votes are missing for too long, the leader begins a
//! new ballot, which covers all instances of the transaction. A leader also does so when it is asked about a
//! transaction that it does not know, either by a resource manager in doubt or by an acceptor that still
//! stores it. This is a *takeover*.
//!
//! In phase 1 a majority of acceptors promises to ignore lower ballots and reports the votes accepted so far. For each
//! instance the leader then proposes the vote reported in the highest ballot, and a no only where no vote was reported.
//! So no timeout aborts a transaction by itself: a vote that may have been chosen is never replaced.
//!
//! Any number of leaders may try at the same time. A ballot consists of a round and the leader's rank (its
//! index in the list of leaders). No leader begins the same ballot twice, because it reserves its round
//! numbers on disk. A leader whose ballot was preempted waits for a random time and then begins a higher one.
//! A leader that cannot reach a majority during a takeover gives up, since a waiting node will ask again.
//!
//! # What is durable before it is sent
//! | role | before | what |
//! |---|---|---|
//! | resource manager | it asks its application to prepare | the prepare |
//! | | it sends any vote | the vote |
//! | | it acknowledges a commit | the outcome |
//! | acceptor | it promises or reports | what it has promised and accepted, in all instances |
//! | leader | it names a transaction or begins a ballot | the reservation of that number, so that it is never reused |
//!
//! A message or notice is released only after the records emitted before it are fsynced. The exceptions claim
//! nothing about durable state: a leader's refusals, rejections of invalid input, and the `Overloaded`,
//! `Overdue` and `InDoubt` notices. A leader persists no transactions, because any leader can learn their
//! state from the acceptors. An acceptor persists votes only when it reports them. A crash may lose votes
//! that it has not reported yet, which is safe because no other node has counted them.
//!
//! # When a transaction is forgotten
//! An acceptor forgets a transaction when a leader tells it to. For an abort that happens
//! immediately, and for a commit once every resource manager that voted yes has acknowledged it. The acceptor
//! remembers for ever that the transaction is *finished*, so a delayed vote or ballot cannot begin it again.
//! Finished numbers are stored as ranges, so the space they need depends only on the number of gaps
//! (at most 64 for each coordinator).
//!
//! A resource manager that is in doubt about a finished transaction is told that it aborted. It cannot have
//! committed, because a commit is not forgotten until this resource manager has acknowledged it.
//!
//! An acceptor asks leaders about a transaction until it is told to forget it. So every transaction finishes
//! eventually, whichever nodes crashed.
//!
//! # One transaction
//! ```
//! use std::collections::{BTreeMap, VecDeque};
//! use std::sync::Arc;
//! use quorate::commit::paxos::{Acceptor, Config, ConfigError, Leader, Member, ResourceManager, leader};
//! use quorate::commit::{Outcome, Vote, participant};
//! use quorate::either::{Either, Notice};
//! use quorate::id::{ClusterId, NodeId, RequestId};
//! use quorate::machine::{Effect, Input, Machine};
//! use quorate::time::Time;
//!
//! # fn main() -> Result<(), ConfigError> {
//! let [first, second, alice, bob] = [1, 2, 21, 22].map(NodeId);
//! let acceptors = [11, 12, 13].map(NodeId); // F = 1
//! let config = Arc::new(Config::new(ClusterId(1), [first, second], acceptors, [alice, bob]));
//! let member = |me| Member { me, config: config.clone() };
//!
//! type Node = Either<Either<ResourceManager<i32>, Acceptor<i32>>, Leader<i32>>;
//! let mut nodes: BTreeMap<NodeId, Node> = BTreeMap::new();
//! for id in [alice, bob] {
//!     nodes.insert(id, Either::Left(Either::Left(ResourceManager::new(member(id))?)));
//! }
//! for id in acceptors {
//!     nodes.insert(id, Either::Left(Either::Right(Acceptor::new(member(id))?)));
//! }
//! for id in [first, second] {
//!     nodes.insert(id, Either::Right(Leader::new(member(id))?));
//! }
//! nodes.remove(&acceptors[2]); // one acceptor is lost: F = 1 tolerates that
//!
//! // No disks and no network: every effect is carried out at once. A real driver loop uses a ledger.
//! let begin = leader::Request::Begin { id: RequestId(1), branches: vec![(alice, -50), (bob, 50)] };
//! let mut inputs = VecDeque::from([(first, Input::Request(Either::Right(begin)))]);
//! let mut balances = BTreeMap::from([(alice, 100), (bob, 100)]);
//! let mut outcome = None;
//! while let Some((at, input)) = inputs.pop_front() {
//!     let Some(node) = nodes.get_mut(&at) else { continue };
//!     let (next, effects) = node.stepped(input, Time::ZERO, &[]);
//!     *node = next;
//!     for effect in effects {
//!         let answer = match effect {
//!             Effect::Send { to, message, .. } => {
//!                 inputs.push_back((to, Input::Message { from: at, message }));
//!                 continue;
//!             }
//!             Effect::Notify { notice: Notice::Left(Notice::Left(told)), .. } => match told {
//!                 participant::Notice::Prepare { tx, work } => {
//!                     let vote = if balances[&at] + work >= 0 { Vote::Yes } else { Vote::No };
//!                     participant::Request::Vote { tx, vote }
//!                 }
//!                 participant::Notice::Commit { tx, work, .. } => {
//!                     *balances.entry(at).or_default() += work;
//!                     participant::Request::Done { tx }
//!                 }
//!                 _ => continue,
//!             },
//!             Effect::Notify { notice: Notice::Right(leader::Notice::Decided { outcome: known, .. }), .. } => {
//!                 outcome = Some(known);
//!                 continue;
//!             }
//!             _ => continue,
//!         };
//!         inputs.push_back((at, Input::Request(Either::Left(Either::Left(answer)))));
//!     }
//! }
//! assert_eq!((outcome, balances[&alice], balances[&bob]), (Some(Outcome::Commit), 50, 150));
//! # Ok(())
//! # }
//! ```

// | file | concern | source |
// |---|---|---|
// | `ballot.rs` | ballots, and the votes accepted in them | the paper, 4.1 |
// | `message.rs` | the messages between nodes | the paper, 4.2 |
// | `config.rs` | leaders, acceptors, and all limits | |
// | `manager.rs` | the resource manager: two-phase commit's participant with other messages | the paper, 4.2 |
// | `acceptor.rs` | the acceptor: stores promises and votes | |
// | `acceptor/phases.rs` | promising, accepting, forgetting | the paper, 4.2 |
// | `acceptor/table.rs` | the table of transactions | |
// | `acceptor/finished.rs` | compact sets of finished transactions | |
// | `leader.rs` | the leader: begins and decides transactions, and takes over those of failed leaders | |
// | `leader/begin.rs` | beginning transactions, and all resends | the paper, 4.2 |
// | `leader/ballots.rs` | counting votes, phase 1 and phase 2, takeover, giving up | the paper, 4.1 and 4.2 |
// | `leader/decide.rs` | outcomes: sent, acknowledged, forgotten | |
// | `*/api.rs`, `*/recovery.rs`, `*/invariants.rs` | as in [two-phase commit](crate::commit) | |

pub mod acceptor;
mod ballot;
mod config;
pub mod leader;
mod manager;
mod message;

pub use acceptor::Acceptor;
pub use ballot::{Accepted, Ballot, Instances, Votes};
pub use config::{Config, ConfigError, Member, Role};
pub use leader::Leader;
pub use manager::ResourceManager;

/// Not part of the public API: see `internal/hidden.rs`.
pub(crate) mod hidden {
    pub use super::message::Message;
}
