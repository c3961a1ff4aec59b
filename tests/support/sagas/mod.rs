//! The fixtures and tests that hold for orchestration and for choreography. The binaries of both include this module.
//!
//! Each binary has a module `bench`, whose items have the same names, and imports its machine's module as `protocol`.

pub mod fixture;
mod random;
pub mod recovery;
pub mod services;
mod stories;
