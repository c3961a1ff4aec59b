//! The pure logic behind `driver::transactions`: two-phase commit in which the node itself calls the
//! resources (databases or services). The driver only performs the calls that this module asks for.
//!
//! The [`Host`] is a machine that bundles several two-phase commit machines on one store. The [`Dispatcher`]
//! receives the host's notices once the records before them are durable. It decides which resource is called
//! when, and what a waiting caller is told.
//!
//! Terms used in this module:
//! - A *local* resource is called by the coordinator's own process. Its participant runs inside the `Host`.
//! - A *served* resource runs on a node of its own. To the coordinator it is a *remote* resource.
//! - The *main* machine is the one that other nodes talk to: the coordinator, or the participant of a served
//!   resource.
//! - A *branch* is one resource's part of one transaction.
//! - The *scan* periodically lists the branches that are prepared at a resource, and aborts the *orphans*:
//!   those that belong to no open transaction.

// | file | concern |
// |---|---|
// | `host.rs`, `role.rs`, `records.rs` | several machines on one store |
// | `finished.rs`, `shape.rs` | upgrades that change the work's type: discarding finished work, and checking unfinished work |
// | `dispatcher.rs`, `worker.rs` | calls to the resources, their queues, and the scan |
// | `receipts.rs` | text that a resource stores with its yes vote, and gets back at commit or abort |
// | `survey.rs` | finding branches that another coordinator's store has left prepared |
// | `first_scan.rs` | after a restart, looking for proof that the store is an older copy |
// | `places.rs` | the limit on prepared branches |
// | `backlog.rs` | transactions that wait for that limit, or for the coordinator's congestion window |
// | `prepares.rs` | the limit on running prepares, and how it is shared between sets of resources |
// | `roster.rs`, `waiters.rs` | the order and mode of a transaction, and the answer to its caller |
// | `branch.rs`, `reports.rs` | what resources and the application receive |

mod backlog;
mod branch;
mod dispatcher;
mod finished;
mod first_scan;
mod host;
mod places;
mod prepares;
mod receipts;
mod records;
mod reports;
mod role;
mod roster;
mod shape;
mod survey;
mod waiters;
mod worker;

pub use branch::{BranchId, InvalidBranchId, Owner, ReceiptCarrier};
pub use dispatcher::{Action, AfterReport, CallLimits, Dispatcher};
pub use finished::discard_finished;
pub use host::{Cell, Entry, Host, Notice, Request, Timer, Work};
pub use receipts::Receipt;
pub use records::{AdapterCell, Catalog, Slot, Stored};
pub use reports::{BranchEnded, CallFailure, Error, Event, OutdatedStore, Status};
pub use role::Main;
pub use roster::Roster;
pub use shape::ShapeError;
pub use waiters::Answer;
pub use worker::{Call, CallSuccess};
