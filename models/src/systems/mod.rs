//! The models of the further systems.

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
