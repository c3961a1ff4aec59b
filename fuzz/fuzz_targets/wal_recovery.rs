//! Edits the files of a write-ahead log, and opens it.
#![no_main]

#[path = "../../tests/driver/store/recovery.rs"]
mod recovery;

quorate_check::fuzz_target!(recovery::edit_and_open);
