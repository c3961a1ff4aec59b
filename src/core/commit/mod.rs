//! Atomic commit with two-phase commit (2PC): all participants of a distributed transaction commit, or none does.
//!
//! [`docs/guides/transactions.md`] is the guide to the adapter.
//!
//! # Start here
//! To run transactions over your databases, use `driver::transactions`. In an event loop of your own:
//!
//! 1. Run one [`Coordinator`], and a [`Participant`] beside each database. A [`Config`] lists their nodes.
//! 2. Send [`coordinator::Request::Begin`] with the work of each participant.
//! 3. Answer each [`participant::Notice::Prepare`] with a [`Vote`], and later [carry out the outcome](#the-notices-of-a-participant).
//! 4. [`coordinator::Notice::Decided`] reports the [`Outcome`].
//!
//! For services that make reservations and cannot hold locks, see [`tcc`]. [`Message`], [`JOURNAL`], and each
//! `Cell`, `Entry` and `Timer` are internal: an event loop passes them on and stores them without looking
//! inside.
//!
//! # The protocol
//! Implements presumed abort and presumed commit, after *Transaction Management in the R\* Distributed Database
//! Management System* (Mohan, Lindsay and Obermarck 1986; "R\*") and *Transaction Processing: Concepts and
//! Techniques* (Gray and Reuter 1992, chapters 10 to 12).
//!
//! Two-phase commit blocks: participants in doubt wait while their coordinator is down. [`paxos`] is the form of
//! atomic commit that blocks only if a majority is lost.
//!
//! # Who may abort when
//! A coordinator may abort until it decides, and a participant until its yes vote is durable. Both do so
//! after a timeout. From its yes vote until it learns the outcome, a participant is *in doubt*, and must not
//! decide by itself, however long it waits. It asks its coordinator, and then the other participants (its
//! *peers*). A peer that has not voted yet aborts, which settles the outcome for both. If no node knows the
//! outcome, the participant stays in doubt and [notifies](participant::Notice::InDoubt) its application each
//! time it has to ask its peers.
//!
//! An operator may then [resolve](participant::Request::Resolve) the transaction by hand. This is a
//! *heuristic* decision. If the real outcome turns out to be the opposite, atomicity is broken, and the
//! participant reports [heuristic damage](participant::Notice::HeuristicDamage).
//!
//! # A participant that is lost for good
//! The coordinator keeps an outcome until the participants have acknowledged it, so a participant that never
//! returns would eventually fill the coordinator's transaction table. An operator therefore [writes it
//! off](coordinator::Request::WriteOff), and gets a report of the affected transactions. If the participant
//! does return, its inquiries are answered with ["written off"](participant::Notice::WrittenOff).
//!
//! # A coordinator that has lost its disk
//! Its replacement needs a new node id. Under the old one it knows no outcome of its predecessor, and presumes
//! none, so those transactions stay in doubt until an operator resolves them. A participant that has worked
//! for the predecessor refuses its prepares, and it then reports
//! [`StoreReplaced`](coordinator::Notice::StoreReplaced). The same holds for TCC. In Paxos Commit, any leader
//! still finishes the old transactions.
//!
//! # What is durable before it is sent
//! | | presumed abort | presumed commit |
//! |---|---|---|
//! | before prepares are sent | (transaction numbers, a block at a time) | the participants |
//! | before a commit is announced | the decision, and who must acknowledge it | the decision, which also ends it |
//! | before an abort is announced | nothing: it is forgotten immediately | the decision, and who must acknowledge it |
//! | when all have acknowledged | an end record | an end record |
//! | at a participant | the prepare, its vote, the outcome, and that the outcome was carried out | the same |
//!
//! A participant persists two things that the literature does not log. It records a prepare before it asks its
//! application, because a crash before the vote would otherwise leave locks that no notice ever releases. It
//! records "no" and read-only votes, because a delayed duplicate of the prepare would otherwise look like a new
//! transaction, and could get a different vote.
//!
//! Every message and notice waits until the records before it are fsynced. The exceptions claim nothing about
//! durable state: a coordinator's refusals and reports of heuristic damage, rejections of invalid input, and
//! the `Overdue` and `InDoubt` reminders.
//!
//! # The notices of a participant
//! [`docs/embed/event-loop.md`] lists the duties of an application, and links a program that follows them.
//!
//! | [notice](participant::Notice) | meaning | [answer](participant::Request) |
//! |---|---|---|
//! | `Prepare` | Make the work durable, so that it can still commit or abort. It arrives at most once. | `Vote` or `Fail` |
//! | `Commit` | Apply the prepared work. | `Done` |
//! | `Abort` | Undo whatever is prepared, which may be nothing. | `Done` |
//! | `InDoubt`, `WrittenOff` | The outcome is overdue, and an operator may have to decide. | none |
//! | `HeuristicDamage` | An operator's decision was wrong. Each restart reports it again, until `Forget`. | `Done` |
//! | `Undecided`, `Refused`, `Rejected` | Information for a log. | none |
//!
//! `Commit` and `Abort` are called *instructions*. After a crash, the unconfirmed instructions are delivered
//! again, and each prepare without a durable vote is aborted. An application recognizes a duplicate by its
//! [`TxId`]. Alternatively, it stores the *position* of each instruction (an ascending sequence number) together
//! with the result, and passes the last position to recovery.
//!
//! # Example: a transfer between two accounts
//! ```
//! use std::sync::Arc;
//! use quorate::commit::{Config, Coordinator, Member, Mode, Outcome, Participant, Vote, coordinator, participant};
//! use quorate::id::{ClusterId, NodeId, RequestId};
//! use quorate::machine::{Effect, Input, Machine};
//! use quorate::time::Time;
//!
//! # fn main() -> Result<(), quorate::commit::ConfigError> {
//! let [bank, alice, bob] = [1, 2, 3].map(NodeId);
//! let config = Arc::new(Config::new(ClusterId(1), [bank, alice, bob]));
//! let member = |me| Member { me, config: config.clone() };
//! let mut coordinator = Coordinator::<i32>::new(member(bank))?;
//! let mut accounts = [Participant::<i32>::new(member(alice))?, Participant::new(member(bob))?];
//!
//! // No disk and no network here: every effect is executed at once. A real event loop uses the ledger.
//! let branches = vec![(alice, -50), (bob, 50)];
//! let id = RequestId(1);
//! let begin = coordinator::Request::Begin { id, mode: Mode::PresumedAbort, branches };
//! let mut at_coordinator = vec![Input::Request(begin)];
//! let (mut balances, mut outcome) = ([100, 100], None);
//! while let Some(input) = at_coordinator.pop() {
//!     let (next, effects) = coordinator.stepped(input, Time::ZERO, &[]);
//!     coordinator = next;
//!     for effect in effects {
//!         let (to, message) = match effect {
//!             Effect::Send { to, message, .. } => (to, message),
//!             Effect::Notify { notice: coordinator::Notice::Decided { outcome: known, .. }, .. } => {
//!                 outcome = Some(known);
//!                 continue;
//!             }
//!             _ => continue,
//!         };
//!         let account = if to == alice { 0 } else { 1 };
//!         let mut inputs = vec![Input::Message { from: bank, message }];
//!         while let Some(input) = inputs.pop() {
//!             let (next, effects) = accounts[account].stepped(input, Time::ZERO, &[]);
//!             accounts[account] = next;
//!             for effect in effects {
//!                 match effect {
//!                     Effect::Send { message, .. } => at_coordinator.push(Input::Message { from: to, message }),
//!                     Effect::Notify { notice: participant::Notice::Prepare { tx, work }, .. } => {
//!                         let vote = if balances[account] + work >= 0 { Vote::Yes } else { Vote::No };
//!                         inputs.push(Input::Request(participant::Request::Vote { tx, vote }));
//!                     }
//!                     Effect::Notify { notice: participant::Notice::Commit { tx, work, .. }, .. } => {
//!                         balances[account] += work;
//!                         inputs.push(Input::Request(participant::Request::Done { tx }));
//!                     }
//!                     _ => {}
//!                 }
//!             }
//!         }
//!     }
//! }
//! assert_eq!((outcome, balances), (Some(Outcome::Commit), [50, 150]));
//! # Ok(())
//! # }
//! ```
//!
//! [`docs/embed/event-loop.md`]: ../../quorate/manual/event_loop/index.html
//! [`docs/guides/transactions.md`]: ../../quorate/manual/transactions/index.html

// | file | concern | source |
// |---|---|---|
// | `ids.rs` | transaction ids; outcomes, votes, modes | R\*, 3 and 4 |
// | `series.rs` | the range of transaction numbers that belongs to one store | |
// | `message.rs` | messages between nodes | |
// | `config.rs` | members, timeouts, and all limits | |
// | `congestion.rs` | the limit on prepares in flight, and on their retransmission | |
// | `rejection.rs` | why a message is rejected | |
// | `coordinator.rs` | the state machine that decides | |
// | `coordinator/begin.rs` | beginning, prepares, resends, timeouts | |
// | `coordinator/turns.rs` | prepares in a fixed order, against deadlocks | |
// | `coordinator/decide.rs` | votes, decisions, acknowledgements, inquiries, forgetting | R\*, 2 to 4 |
// | `coordinator/write_off.rs` | participants that are lost for good | |
// | `participant.rs` | the state machine that votes | |
// | `participant/table.rs` | the state of each transaction; tombstones and low watermarks | |
// | `participant/vote.rs` | the first phase | R\*, 2 |
// | `participant/doubt.rs` | inquiries, and cooperative termination | R\*, 2 |
// | `participant/outcome.rs` | the second phase; heuristic decisions of operators and their damage | |
// | `participant/leftover.rs` | work that the application reports after its transaction has aborted | |
// | `tcc.rs` | try-confirm/cancel (TCC): a layer on both, for businesses that reserve | |
// | `*/api.rs` | requests, notices and timers | |
// | `*/recovery.rs` | durable records, and crash recovery from them | |
// | `*/invariants.rs`, `*/permute.rs` | invariants of one node, which deserialization checks, and renaming | |

#[cfg(feature = "wire")]
#[allow(missing_docs, clippy::must_use_candidate, reason = "only the driver and the models use it")]
pub(crate) mod adapter;
mod config;
mod congestion;
pub mod coordinator;
mod ids;
mod message;
pub mod participant;
#[cfg(feature = "siblings")]
pub mod paxos;
mod rejection;
mod series;
#[cfg(feature = "siblings")]
pub mod tcc;

use crate::Payload;
pub use crate::durable::JOURNAL;
pub use config::{Config, ConfigError, Member};
pub use coordinator::Coordinator;
pub use ids::{Mode, Nodes, Outcome, TxId, Vote};
pub use message::Message;
pub use participant::Participant;
pub use rejection::Rejection;
