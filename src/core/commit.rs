//! Atomic commit with two-phase commit (2PC): all participants of a distributed transaction commit, or none does.
//!
//! [`docs/guides/transactions.md`] is the guide to the adapter.
//!
//! # Start here
//! To run transactions over your databases, use `driver::transactions`. In an event loop of your own:
//!
//! 1. Run one [`Coordinator`], and a [`Participant`] beside each database. A [`Config`] lists their nodes.
//! 2. Send [`coordinator::Request::Begin`] with the work of each participant.
//! 3. Answer each [`participant::Notice::Prepare`] with a [`Vote`], and later [carry out the outcome](#what-the-application-must-do).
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
//! | at a participant | its vote, the outcome, and that the outcome was carried out | the same |
//!
//! A participant also persists "no" and read-only votes, although the literature does not log them. Otherwise
//! a delayed duplicate of the prepare would look like a new transaction, and could get a different vote.
//! Every message and notice waits until the records before it are fsynced. The exceptions claim nothing about
//! durable state: a coordinator's refusals and reports of heuristic damage, rejections of invalid input, and
//! the `Overdue` and `InDoubt` reminders.
//!
//! # What the application must do
//! If you run a [`Participant`] in an event loop of your own, these are its application's duties.
//! [`docs/embed/event-loop.md`] has a program that follows them.
//!
//! 1. **Answer each [`Prepare`](participant::Notice::Prepare).** Vote yes only once the work can survive a
//!    crash. After a restart, a prepare may arrive again for work that is already prepared.
//! 2. **Carry out each *instruction*** (a notice to commit or abort) durably, and then
//!    [confirm](participant::Request::Done) it. After a crash, the unconfirmed instructions are delivered
//!    again, so detect duplicates by the [`TxId`]. Alternatively, store the *position* of each instruction (an
//!    ascending sequence number) together with the result, and pass the last position to recovery.
//! 3. **After each start, send [`QueryOutcome`](participant::Request::QueryOutcome) for every transaction
//!    that you find prepared.** By default the participant has no record of a transaction before its vote is
//!    durable. If it crashed before that, no notice may ever name the transaction, and its locks would stay.
//! 4. **Undo the prepared work when a request is refused** with
//!    [`NoVoteWanted`](participant::Refusal::NoVoteWanted) or
//!    [`AlreadyFinished`](participant::Refusal::AlreadyFinished). The latter is how the query in duty 3
//!    reports a transaction of which the participant has no record.
//! 5. **Report `InDoubt`, `WrittenOff` and `HeuristicDamage` to an operator.** Confirm the last of these
//!    with `Done` once it has been handled. Each restart reports the damage again, until you send
//!    [`Forget`](participant::Request::Forget).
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
// | `tcc.rs` | try-confirm/cancel (TCC): a layer on both, for businesses that reserve | |
// | `*/api.rs` | requests, notices and timers | |
// | `*/recovery.rs` | durable records, and crash recovery from them | |
// | `*/invariants.rs`, `*/permute.rs` | invariants of one node, which deserialization checks, and renaming | |

mod config;
mod congestion;
pub mod coordinator;
#[cfg(feature = "wire")]
#[allow(missing_docs, clippy::must_use_candidate, reason = "only the driver and the models use it")]
pub(crate) mod hosted;
mod ids;
mod message;
pub mod participant;
pub mod paxos;
mod rejection;
mod series;
pub mod tcc;

use crate::Payload;
pub use crate::durable::JOURNAL;
pub use config::{Config, ConfigError, Member};
pub use coordinator::Coordinator;
pub use ids::{Mode, Nodes, Outcome, TxId, Vote};
pub use message::Message;
pub use participant::Participant;
pub use rejection::Rejection;
