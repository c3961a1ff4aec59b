//! The tests of the example: its store and its loop against the library's suites, and whole clusters of
//! processes.

mod cluster;
mod conformance;
mod database;
mod disk_faults;
mod faulty_store;
mod processes;
mod store;
