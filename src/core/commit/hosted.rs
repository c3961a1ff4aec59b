//! Two-phase commit with resources that the node calls itself: every decision of `driver::transactions`.
//!
//! The [`Host`] is a machine: a coordinator or a served participant, and a participant for each local resource. The
//! [`Dispatcher`] receives its notices once the ledger has released them. It decides which resource is called when, and what a
//! waiting caller is told. The driver only makes these calls.

// | file | concern |
// |---|---|
// | `host.rs`, `records.rs` | several machines on one store |
// | `finished.rs`, `shape.rs` | a change of the work's type: finished work is discarded, and unfinished work is checked |
// | `dispatcher.rs`, `worker.rs` | calls of the resources, their queues, and the scan |
// | `receipts.rs` | the evidence that a resource stores with its vote |
// | `survey.rs` | branches that another store has left |
// | `admission.rs` | the bound on prepared branches |
// | `prepares.rs` | the bound on running prepares, and the share of each class |
// | `roster.rs`, `waiters.rs` | the order and mode of a transaction, and the answer to its caller |
// | `branch.rs`, `reports.rs` | what resources and the application receive |

mod admission;
mod branch;
mod dispatcher;
mod finished;
mod host;
mod prepares;
mod receipts;
mod records;
mod reports;
mod roster;
mod shape;
mod survey;
mod waiters;
mod worker;

pub use branch::{BranchId, InvalidBranchId, Owner, ReceiptCarrier};
pub use dispatcher::{Action, AfterReport, CallLimits, Dispatcher};
pub use finished::discard_finished;
pub use host::{Cell, Entry, Host, Main, Notice, Request, Timer, Work};
pub use receipts::Receipt;
pub use records::{AdapterCell, Catalog, Slot, Stored};
pub use reports::{BranchEnded, CallFailure, Error, Event, Status};
pub use roster::Roster;
pub use shape::ShapeError;
pub use waiters::Answer;
pub use worker::{Call, CallSuccess};
