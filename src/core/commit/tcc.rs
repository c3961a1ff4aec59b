//! TCC (try, confirm, cancel): a commit protocol for long business transactions. Every service first makes a reservation;
//! then all reservations are confirmed, or all are cancelled.
//!
//! # Start here
//! Run a [`Coordinator`], and a [`Service`] beside each application. Send [`coordinator::Request::Begin`],
//! and [answer](#what-an-application-must-do) each [`service::Notice::Try`], `Confirm` and `Cancel`.
//! The messages, and each `Cell`, `Entry` and `Timer` are internal: an event loop passes them on and stores
//! them without looking inside.
//!
//! # Sources
//! After *Towards Distributed Atomic Transactions over RESTful Services* (Pardon and Pautasso 2011; "P&P") and the TCC
//! mode of Seata.
//!
//! # What is shared with two-phase commit
//! TCC *is* a form of two-phase commit: try corresponds to prepare, confirm to commit, and the application holds a
//! reservation instead of a lock. So these machines are a thin layer around
//! [`commit::Coordinator`](crate::commit::Coordinator) and [`commit::Participant`](crate::commit::Participant), which
//! provide decisions, journals, tombstones, low watermarks and recovery. The coordinator presumes
//! [nothing](crate::commit::Mode::PresumedNothing). Confirming and cancelling are business operations, and not only log
//! records. Therefore this layer adds:
//!
//! - a service is done only when its application has *carried out* the outcome, not when it knows the outcome;
//! - carrying it out may fail: it is retried, and after too many attempts it is stuck; then the operators on both sides
//!   are notified, and either can resolve it;
//! - a reservation may expire, if a timeout is configured;
//! - services know only their coordinators and send no inquiries: the coordinator resends the decision until it is
//!   acknowledged.
//!
//! # Known problems of TCC, and how they are solved
//! - **A cancel arrives for a try that never did** (*empty cancel*; seata-go #685). The service stores a durable
//!   tombstone and replies as to any other cancel.
//! - **A try arrives after its cancel** (*suspension*; seata #2711). The service finds the tombstone, or the number is
//!   below the low watermark: it refuses, and nothing is reserved.
//! - **A message is duplicated.** The service repeats its first reply. The application is notified once between
//!   restarts.
//! - **A confirmation arrives for an expired reservation.** It is acknowledged, and both sides are notified of the
//!   damage, again after each restart of the service until an operator [forgets](service::Request::Forget) it.
//! - **A try times out at its service while the application may be reserving.** The service refuses only after the
//!   application has released the reservation.
//! - **A service crashes in the middle of a try.** The try was durable before the application received it. After the
//!   restart the application is instructed to cancel it, and the coordinator waits until that is done.
//! - **Confirming or cancelling fails.** It is retried, then [stuck](service::Notice::Stuck) at the service and the
//!   coordinator.
//! - **The coordinator crashes while services try.** The list of services was durable before the first try was sent, so
//!   all are cancelled.
//!
//! The number of tombstones for each coordinator is limited by the configuration. Beyond the limit the lowest ones are
//! replaced by a low watermark.
//!
//! # Reservations that expire
//! In P&P, a service may cancel a reservation by itself if it is not confirmed in time. A later confirmation
//! then finds a *heuristic* outcome: the service has done the opposite of the decision. Seata has no such
//! time limit. Here a reservation lasts indefinitely unless the service configures a
//! [timeout](Config::reservation_timeout), which must be much longer than the coordinator waits for tries. An
//! expired reservation is released immediately, and remembered until the decision arrives:
//!
//! - A cancellation then changes nothing.
//! - A confirmation is answered with what was done instead. The coordinator stops waiting for the service, and both
//!   notify their applications of the damage ([coordinator](coordinator::Notice::HeuristicDamage),
//!   [service](service::Notice::HeuristicDamage)). The service never silently reserves again, since the resource may be in other
//!   use by then.
//!
//! # What is durable before it is sent
//! - The coordinator persists the list of services before it sends the first try. It persists the decision,
//!   with the services that must acknowledge it, before it sends the decision. It also records the end of the
//!   transaction.
//! - A service persists a try before its application receives it, the result of the try before it replies,
//!   and the completion of a confirm or cancel before it acknowledges.
//!
//! Only the coordinator's refusals, its reports of damage and its `Overdue` and `Stuck` reminders, and
//! rejections of invalid input, do not wait for an fsync.
//!
//! # What an application must do
//! A service's application must identify transactions by their [id](crate::commit::TxId), and carry out a
//! duplicate instruction only once. Its cancel must cope with a try that has reserved only a part, or
//! nothing. It must report a cancel as done only once the try has returned: a reservation that is made later is
//! cancelled again when it is [reported](service::Request::Reserved), but stays if a crash prevents that report.
//!
//! # A flight and a hotel
//! ```
//! use std::sync::Arc;
//! use quorate::commit::Outcome;
//! use quorate::commit::tcc::{Config, ConfigError, Coordinator, Member, Service, coordinator, service};
//! use quorate::id::{ClusterId, NodeId, RequestId};
//! use quorate::machine::{Effect, Input, Machine};
//! use quorate::time::Time;
//!
//! # fn main() -> Result<(), ConfigError> {
//! let [agency, flight, hotel] = [1, 2, 3].map(NodeId);
//! let config = Arc::new(Config::new(ClusterId(1), [agency, flight, hotel]));
//! let member = |me| Member { me, config: config.clone() };
//! let mut coordinator = Coordinator::<u8>::new(member(agency))?;
//! let mut services = [Service::<u8>::new(member(flight))?, Service::new(member(hotel))?];
//! let (mut free, mut sold, mut decided) = ([2, 0], [0, 0], None);
//!
//! // No disk and no network: every effect is carried out at once. A real driver loop uses a ledger.
//! let begin = coordinator::Request::Begin { id: RequestId(1), branches: vec![(flight, 1), (hotel, 1)] };
//! let mut at_coordinator = vec![Input::Request(begin)];
//! while let Some(input) = at_coordinator.pop() {
//!     let (next, effects) = coordinator.stepped(input, Time::ZERO, &[]);
//!     coordinator = next;
//!     for effect in effects {
//!         let (to, message) = match effect {
//!             Effect::Send { to, message, .. } => (to, message),
//!             Effect::Notify { notice: coordinator::Notice::Decided { outcome, .. }, .. } => {
//!                 decided = Some(outcome);
//!                 continue;
//!             }
//!             _ => continue,
//!         };
//!         let at = if to == flight { 0 } else { 1 };
//!         let mut inputs = vec![Input::Message { from: agency, message }];
//!         while let Some(input) = inputs.pop() {
//!             let (next, effects) = services[at].stepped(input, Time::ZERO, &[]);
//!             services[at] = next;
//!             for effect in effects {
//!                 inputs.push(Input::Request(match effect {
//!                     Effect::Notify { notice: service::Notice::Try { tx, work }, .. } if free[at] >= work => {
//!                         free[at] -= work;
//!                         service::Request::Reserved { tx }
//!                     }
//!                     Effect::Notify { notice: service::Notice::Try { tx, .. }, .. } => {
//!                         service::Request::NotReserved { tx }
//!                     }
//!                     Effect::Notify { notice: service::Notice::Confirm { tx, work, .. }, .. } => {
//!                         sold[at] += work;
//!                         service::Request::Done { tx }
//!                     }
//!                     Effect::Notify { notice: service::Notice::Cancel { tx, .. }, .. } => {
//!                         free[at] += 1;
//!                         service::Request::Done { tx }
//!                     }
//!                     Effect::Send { message, .. } => {
//!                         at_coordinator.push(Input::Message { from: to, message });
//!                         continue;
//!                     }
//!                     _ => continue,
//!                 }));
//!             }
//!         }
//!     }
//! }
//! // The hotel is full, so the seat is given back.
//! assert_eq!((decided, free, sold), (Some(Outcome::Abort), [2, 0], [0, 0]));
//! # Ok(())
//! # }
//! ```

// | file | concern | source |
// |---|---|---|
// | `message.rs` | the messages between nodes, and their translation to two-phase commit | |
// | `config.rs` | the configuration of a node | |
// | `coordinator.rs` | the coordinator, which decides | P&P, 4 |
// | `service.rs` | the service, which reserves | P&P, 4 |
// | `service/carry_out.rs` | confirming and cancelling: failures, retries, operators | |
// | `service/expiry.rs` | reservations that expire | P&P, 4 |
// | `*/api.rs` | requests and notices of the applications | |

mod config;
pub mod coordinator;
mod message;
pub mod service;

pub use config::{Config, ConfigError, Member};
pub use coordinator::Coordinator;
pub use service::Service;

/// Not part of the public API: see `internal/hidden.rs`.
pub(crate) mod hidden {
    pub use super::message::Message;
}
