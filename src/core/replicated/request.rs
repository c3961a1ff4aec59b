//! The path of a request through a replica, from its admission to its answer.
//!
//! | file | concern |
//! |---|---|
//! | `pending.rs` | the table of unanswered requests |
//! | `dispatch.rs` | requests are admitted, proposed or forwarded, and retried |
//! | `deadline.rs` | requests time out |
//! | `probe.rs` | a write is repeated once the log shows that it was lost |
//! | `window.rs` | under overload, writes wait at their node |
//! | `answer.rs` | applied entries answer requests |
//! | `catch_up.rs` | local reads, and the first catching up after a start |
//! | `verdict.rs` | the result that a waiting caller gets |

mod answer;
mod catch_up;
mod deadline;
pub(super) mod dispatch;
pub(super) mod pending;
pub(super) mod probe;
pub(crate) mod verdict;
pub(super) mod window;
