//! Whole checks, as tests and the command line call them.

pub mod check;
pub(crate) mod registry;
#[cfg(feature = "state-machine")]
pub mod state_machine;
pub mod trace;
pub(crate) mod whole_spec;
