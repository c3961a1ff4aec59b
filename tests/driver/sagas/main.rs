//! The adapter of sagas, with real stores, threads and processes.
#![cfg(all(feature = "saga", feature = "std"))]
#![allow(unreachable_pub, reason = "a test binary has no public")]

#[cfg(feature = "raft")]
mod archive;
mod calls;
mod compaction;
mod fixture;
#[path = "../../support/golden.rs"]
mod golden;
mod keys;
#[cfg(feature = "tokio")]
mod kills;
mod operators;
#[cfg(feature = "tokio")]
mod paused;
#[cfg(feature = "raft")]
mod recovery;
#[cfg(feature = "raft")]
mod replicated;
mod stored_values;
mod types;
mod values;
mod waits;

use std::sync::Mutex;
use std::sync::mpsc::{Receiver, Sender, channel};

use quorate::driver::sagas::{Failure, Step};

use fixture::*;

fn refused<I>(_: Step<I>) -> Result<(), Failure> {
    Err(Failure::refused("no"))
}

/// A function that blocks until the sender sends, or is dropped.
fn gate() -> (Sender<()>, impl Fn() + Send + Sync) {
    let (open, wait) = channel();
    let wait: Mutex<Receiver<()>> = Mutex::new(wait);
    (open, move || _ = wait.lock().unwrap().recv())
}
