//! Machines on a Raft group.
//!
//! A replicated coordinator stands for all of them here. Sagas on Raft have generated runs, in `saga/generated/`.

pub mod commit;
