//! The further systems. They are supported, but receive only fixes and no new features.
//!
//! `coordination`, `events` and `sharding` are state machines on Raft. The other three need only the foundation.

#[cfg(feature = "coordination")]
pub mod coordination;
#[cfg(feature = "events")]
pub mod events;
#[cfg(feature = "leaderless")]
pub mod leaderless;
#[cfg(feature = "routing")]
pub mod routing;
#[cfg(feature = "rpc")]
pub mod rpc;
#[cfg(feature = "sharding")]
pub mod sharding;
