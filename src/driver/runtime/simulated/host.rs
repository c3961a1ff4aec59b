//! A simulated computer: its clocks, its disk and its current process.

use core::any::Any;
use core::time::Duration;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, Weak};

use super::disk::Disk;
use super::{Dice, HostId, Process, lock};

const MILLION: u32 = 1_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::driver) enum Crash {
    Kill,
    PowerCut,
}

pub(in crate::driver) struct Host {
    pub(in crate::driver) id: HostId,
    /// Whether random faults may target this host. Set once its node has first started, and cleared when the
    /// test destroys it.
    pub(in crate::driver) is_in_service: AtomicBool,
    /// Whether a node on this host uses the application's own `Link`, which simulated network faults cannot
    /// affect.
    pub(in crate::driver) has_own_link: AtomicBool,
    /// An empty instance of the state machine that this host's program last passed to `Setup::with_state`.
    /// Restoring a backup starts from it.
    pub(in crate::driver) prototype: Mutex<Option<Box<dyn Any + Send>>>,
    /// The source of random numbers for the programs on this host.
    pub(in crate::driver) entropy: Dice,
    pub(in crate::driver) disk: Disk,
    pub(super) clock: Mutex<Clock>,
    pub(super) process: Mutex<Weak<Process>>,
}

impl Host {
    pub(super) fn new(seed: u64, id: HostId) -> Self {
        Self {
            id,
            is_in_service: AtomicBool::new(false),
            has_own_link: AtomicBool::new(false),
            prototype: Mutex::default(),
            entropy: Dice::new(seed, &format!("entropy of {id}")),
            disk: Disk::new(Dice::new(seed, &format!("disk of {id}"))),
            clock: Mutex::new(Clock { set_at: Duration::ZERO, set_to: Duration::ZERO, rate_ppm: MILLION }),
            process: Mutex::default(),
        }
    }

    pub(in crate::driver) fn process(&self) -> Option<Arc<Process>> {
        lock(&self.process).upgrade().filter(|process| !process.is_dead())
    }
}

/// A host's monotonic clock. It can run faster or slower than the simulation's true time.
pub(super) struct Clock {
    set_at: Duration,
    set_to: Duration,
    rate_ppm: u32,
}

impl Clock {
    pub(super) fn read(&self, now: Duration) -> Duration {
        self.set_to + (now - self.set_at) * self.rate_ppm / MILLION
    }

    /// How much true time must pass for this clock to advance by at least `duration`.
    pub(super) fn true_duration(&self, duration: Duration) -> Duration {
        duration.saturating_mul(MILLION).saturating_add(Duration::from_nanos(u64::from(self.rate_ppm) - 1))
            / self.rate_ppm
    }

    /// From `now` on, makes the clock gain `ppm` parts per million. Returns whether that changed its rate.
    pub(super) fn set_drift(&mut self, now: Duration, ppm: i32) -> bool {
        self.set_to = self.read(now);
        self.set_at = now;
        let rate_ppm = MILLION.saturating_add_signed(ppm).max(1);
        core::mem::replace(&mut self.rate_ppm, rate_ppm) != rate_ppm
    }
}
