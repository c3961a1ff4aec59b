//! The names that a first program needs: `use quorate::prelude::*;`.
//!
//! They cover a replicated service, as in the tutorial. Other families have types of the same names, such as
//! `driver::sagas::Setup`. Import those by their path, which takes precedence over the prelude.

#[cfg(feature = "std")]
#[doc(no_inline)]
pub use crate::driver::service::{Location, Service, Setup};
#[doc(no_inline)]
pub use crate::id::{ClusterId, NodeId, RequestId};
#[cfg(feature = "raft")]
#[doc(no_inline)]
pub use crate::raft::{Index, MemberChange};
#[cfg(all(feature = "raft", feature = "wire"))]
#[doc(no_inline)]
pub use crate::replicated::StateMachine;
#[doc(no_inline)]
pub use crate::time::{Delay, Time};
#[cfg(feature = "wire")]
#[doc(no_inline)]
pub use crate::wire::Encoding;
