//! The package, mostly without a node. `examples/sqlite` runs it on real processes.

mod commands;
mod coverage;
mod digest;
mod export;
mod fixture;
mod foreign_keys;
mod guards;
mod kills;
mod migrations;
mod nodes;
mod queries;
mod random;
mod released_digests;
mod replace;
#[cfg(target_os = "linux")]
mod temporary_files;
