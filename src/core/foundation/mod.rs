//! What every protocol is built on. Nothing here imports a protocol.
//!
//! | file | concern |
//! |---|---|
//! | `machine.rs` | the contract: inputs, effects, capabilities |
//! | `ledger.rs` | write-ahead order, group commit, timers |
//! | `node.rs` | a node to poll: the order of disk jobs, the addresses of peers, packets |
//! | `durable.rs` | records, images, recovery; the shared journal |
//! | `wire.rs`, `serial.rs` | postcard and CBOR, checksums, frames |
//! | `versions.rs` | all capability bits and levels |
//! | `window.rs` | congestion control, shared by services, registers and transactions |
//! | `id.rs`, `time.rs`, `clock.rs`, `quorum.rs` | ids; time and delays; logical clocks; majorities |
//! | `config.rs`, `retryable.rs`, `payload.rs` | what the configurations, errors and data of all families share |
//! | `either.rs` | two kinds of machines in one type |
//! | `run.rs`, `sequence.rs`, `shared.rs` | containers that are cheap to clone |

#[cfg(feature = "crdt")]
pub mod clock;
pub mod config;
pub mod durable;
pub mod either;
pub mod id;
pub mod ledger;
pub mod machine;
pub mod node;
pub(crate) mod payload;
pub mod quorum;
pub mod retryable;
pub(crate) mod run;
#[cfg(any(feature = "coordination", feature = "sharding"))]
pub(crate) mod sequence;
#[cfg(feature = "serde")]
pub(crate) mod serial;
#[cfg(any(
    feature = "commit",
    feature = "crdt",
    feature = "raft",
    feature = "routing",
    feature = "rpc",
    feature = "saga"
))]
pub(crate) mod shared;
pub mod time;
pub(crate) mod versions;
#[cfg(any(feature = "commit", feature = "leaderless", all(feature = "raft", feature = "wire")))]
#[cfg_attr(
    not(any(feature = "leaderless", all(feature = "raft", feature = "wire"))),
    allow(dead_code, reason = "transactions do not reorder their queue")
)]
pub(crate) mod window;
#[cfg(feature = "encoding")]
#[cfg_attr(
    not(feature = "wire"),
    allow(dead_code, unused_imports, reason = "only the machines on the wire need these")
)]
pub mod wire;
