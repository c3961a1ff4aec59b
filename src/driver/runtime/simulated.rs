//! The simulated operating system: a scheduler, clocks, random numbers, TCP and disks, all determined by one
//! seed.
//!
//! Each function of the runtime first asks whether its thread belongs to a simulation ([`current`]). So the rest of the driver, and
//! the code of users, run unchanged. `driver/simulation.rs` is the public interface.
//!
//! A [`World`] has [`Host`]s. A host has a clock and a disk, and runs one [`Process`] at a time. A process
//! has tasks and sockets.
//!
//! Only one task runs at a time. A *turn* lasts from when the scheduler picks a task until that task next
//! waits. The *true time* is the simulation's global virtual time, from which a host's clock may drift.

#[cfg(test)]
mod control;
mod dice;
mod disk;
mod fault;
mod folders;
mod host;
mod journal;
pub(in crate::driver) mod media;
mod network;
mod process;
mod scheduler;
mod stream;
mod thread;
mod timer;
mod unwinding;
mod world;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub(in crate::driver) use self::dice::Dice;
pub(in crate::driver) use self::disk::tree;
pub(in crate::driver) use self::disk::{Directory, File};
pub use self::fault::{Fault, HostId};
pub(in crate::driver) use self::host::{Crash, Host};
pub(in crate::driver) use self::journal::{Cause, Entry, Record, Topic, TurnMark};
pub(in crate::driver) use self::network::{Links, Listener};
pub(in crate::driver) use self::process::{Process, wait_until};
pub(in crate::driver) use self::scheduler::TaskHandle;
use self::thread::block_for;
pub(in crate::driver) use self::thread::{block, current, lock_in_turns, yield_now};
pub(in crate::driver) use self::unwinding::{abandon_if_killed, report_caught, unwind_if_killed};
pub(in crate::driver) use self::world::{Settings, World};

/// Locks a mutex inside the simulator, ignoring poisoning. These locks are never held while a task waits, so
/// a real blocking lock is safe here.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
