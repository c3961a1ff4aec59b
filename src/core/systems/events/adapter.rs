//! The client-side logic for an [`EventLog`](super::EventLog), as state machines without I/O. The driver and
//! the model checker run the same code.
//!
//! Each machine has a `step` method, which is first called with [`Outcome::Begin`]. It returns one [`Call`]
//! at a time. The caller performs that call and passes the outcome to the next `step`, until the machine is
//! [done](Next::Done) or fails. To get the next items of a subscription, step it with `Outcome::Begin` again.
#![allow(clippy::must_use_candidate, reason = "only the driver and the models call these functions")]

// | file | concern |
// |---|---|
// | `call.rs` | calls, their retries, and the answers of single requests |
// | `append.rs`, `cursor.rs` | appends; reads of events, and the cursors of their subscriptions |
// | `topics.rs` | the cursor of a subscriber of topics |
// | `backlog.rs`, `publisher.rs`, `settler.rs` | batches of messages and of verdicts, and the budget of memory |
// | `tally.rs` | whether a producer's flush succeeds |
// | `consumer.rs` | fetches, credit, and the deadlines of prefetched messages |
// | `line.rs` | which idle consumers fetch |
// | `repository.rs`, `runner.rs`, `round.rs` | the loops of aggregates, projections and the outbox |
// | `interests.rs` | which subscribers a write concerns |

mod append;
mod backlog;
mod call;
mod consumer;
mod cursor;
mod interests;
mod line;
mod publisher;
mod repository;
mod round;
mod runner;
mod settler;
mod tally;
mod topics;

pub use append::Appender;
pub use backlog::{Backlog, Budget, Results, Sender};
pub use call::{
    Call, Next, Outcome, RETRY_TIMING, STOPPED, Stepped, WriteError, answers, attempts_of, may_pass,
    queue_timeout,
};
pub use consumer::{Fetched, Fetching, Prefetch, Readiness, Turn};
pub use cursor::{Follower, PositionCheck, RangeRead};
pub use interests::{Changes, ChangesQuery, Interest, Interests, SubscriberId};
pub use line::{Line, LineRound, PlaceId};
pub use publisher::Publisher;
pub use repository::{Generations, Operation, RootRead, run_in_memory};
pub use round::{Round, Rounds};
pub use runner::{Runner, ViewProgress};
pub use settler::Settler;
pub use tally::{FlushMark, ItemNumber, Tally};
pub use topics::{TopicCursor, concerns_only_messages, decode, encode};
