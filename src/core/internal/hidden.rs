//! The types that have no public path, although public items contain them.
//!
//! Most are the messages, timers and records of a machine, or the parts of a snapshot. An application passes
//! them on without looking inside, and can name them as associated types, such as `<M as Machine>::Timer`.
//! The driver, the models and the tests do look inside, so they import the types from here.
//!
//! Each family lists its own in a module `hidden`, and imports them from there if it needs them.

#[cfg(all(feature = "commit", feature = "siblings"))]
pub mod acceptor {
    pub use crate::commit::paxos::acceptor::hidden::*;
}

#[cfg(feature = "events")]
pub mod broker {
    pub use crate::events::broker::hidden::*;
}

#[cfg(all(feature = "saga", feature = "siblings"))]
pub mod choreography {
    pub use crate::saga::choreography::hidden::*;
}

#[cfg(feature = "commit")]
pub mod coordinator {
    pub use crate::commit::coordinator::hidden::*;
}

#[cfg(feature = "events")]
pub mod events {
    pub use crate::events::hidden::*;
}

#[cfg(feature = "coordination")]
pub mod keyspace {
    pub use crate::coordination::keyspace::hidden::*;
}

#[cfg(all(feature = "commit", feature = "siblings"))]
pub mod leader {
    pub use crate::commit::paxos::leader::hidden::*;
}

#[cfg(feature = "leaderless")]
pub mod leaderless {
    pub use crate::leaderless::hidden::*;
}

#[cfg(all(feature = "raft", feature = "wire"))]
pub mod on_raft {
    pub use crate::on_raft::hidden::*;
}

#[cfg(feature = "commit")]
pub mod participant {
    pub use crate::commit::participant::hidden::*;
}

#[cfg(all(feature = "commit", feature = "siblings"))]
pub mod paxos {
    pub use crate::commit::paxos::hidden::*;
}

#[cfg(all(feature = "raft", feature = "wire"))]
pub mod replicated {
    pub use crate::replicated::hidden::*;
}

#[cfg(feature = "rpc")]
pub mod rpc {
    pub use crate::rpc::hidden::*;
}

#[cfg(feature = "saga")]
pub mod saga {
    pub use crate::saga::hidden::*;
}

#[cfg(feature = "saga")]
pub mod saga_service {
    pub use crate::saga::service::hidden::*;
}

#[cfg(feature = "sharding")]
pub mod sharding {
    pub use crate::sharding::hidden::*;
}

#[cfg(feature = "crdt")]
pub mod sync {
    pub use crate::crdt::sync::hidden::*;
}

#[cfg(all(feature = "commit", feature = "siblings"))]
pub mod tcc {
    pub use crate::commit::tcc::hidden::*;
}

#[cfg(all(feature = "commit", feature = "siblings"))]
pub mod tcc_service {
    pub use crate::commit::tcc::service::hidden::*;
}

#[cfg(feature = "saga")]
pub mod workflow {
    pub use crate::saga::workflow::hidden::*;
}
