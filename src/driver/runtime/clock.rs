//! The clocks: the monotonic time of a runtime, the wall clock, and a stopwatch for real work.

use core::time::Duration;
use std::sync::LazyLock;
use std::sync::mpsc::Sender;
use std::time::{Instant, SystemTime};

use super::Runtime;
use crate::time::Time;

/// The real instant whose time is [`HEAD_START`].
static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
/// A paused clock of tokio may stand before [`ORIGIN`]. This much room keeps its time above zero.
const HEAD_START: Duration = Duration::from_secs(30 * 24 * 3600);
/// The longest real time for which [`Runtime::hold_clock`] has an effect. So virtual time goes on beside a disk that hangs.
#[cfg(feature = "driver-tokio")]
const HOLD_MAX: Duration = Duration::from_secs(10);

impl Runtime {
    /// The monotonic time. On tokio it is the time of that runtime, on every thread, so a test can pause it.
    pub(crate) fn now(&self) -> Time {
        if_simulated!(|_| time_of(instant()));
        time_of(self.tokio_instant().unwrap_or_else(Instant::now))
    }

    /// The time since `earlier`, which [`now`](Self::now) has returned.
    pub(crate) fn since(&self, earlier: Time) -> Duration {
        self.now().since(earlier)
    }

    /// The wall time since the Unix epoch. Under a paused clock it advances with the virtual time.
    pub(crate) fn wall_time(&self) -> Duration {
        if_simulated!(|process| process.wall_time());
        let wall = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        match self.virtual_instant() {
            Some(instant) => {
                let real = Instant::now();
                let ahead = instant.saturating_duration_since(real);
                wall.saturating_add(ahead).saturating_sub(real.saturating_duration_since(instant))
            }
            None => wall,
        }
    }

    /// Keeps a paused clock from jumping to its next timer until the guard is dropped. Work on a thread takes no virtual time
    /// with it; otherwise tokio would find all of its tasks idle, and every timeout would pass during one write to the disk.
    pub(crate) fn hold_clock(&self) -> ClockHold {
        match self {
            #[cfg(feature = "driver-tokio")]
            Self::Tokio(handle) if self.virtual_instant().is_some() => {
                let (hold, released) = std::sync::mpsc::channel();
                // tokio does not advance its clock while a blocking task runs.
                drop(handle.spawn_blocking(move || released.recv_timeout(HOLD_MAX)));
                ClockHold { _release: Some(hold) }
            }
            _ => ClockHold::default(),
        }
    }

    /// The instant of a runtime whose clock is not the real one.
    fn virtual_instant(&self) -> Option<Instant> {
        self.can_be_paused().then_some(())?;
        let before = Instant::now();
        let instant = self.tokio_instant()?;
        (instant < before || instant > Instant::now()).then_some(instant)
    }

    /// Only a runtime of tokio with one thread can pause its clock.
    fn can_be_paused(&self) -> bool {
        if_simulated!(|_| false);
        match self {
            Self::Threads => false,
            #[cfg(feature = "driver-tokio")]
            Self::Tokio(handle) => handle.runtime_flavor() == tokio::runtime::RuntimeFlavor::CurrentThread,
        }
    }

    /// The instant of a runtime that can pause its clock.
    fn tokio_instant(&self) -> Option<Instant> {
        match self {
            #[cfg(feature = "driver-tokio")]
            Self::Tokio(handle) if self.can_be_paused() => {
                // `enter` would panic in the destructor of a thread-local value.
                if tokio::runtime::Handle::try_current().is_err_and(|error| error.is_thread_local_destroyed())
                {
                    return None;
                }
                let _entered = handle.enter();
                Some(tokio::time::Instant::now().into_std())
            }
            _ => None,
        }
    }
}

/// The wall clock, for code that belongs to no node.
pub(crate) fn wall_clock() -> SystemTime {
    if_simulated!(|process| SystemTime::UNIX_EPOCH + process.wall_time());
    SystemTime::now()
}

/// The monotonic clock of the operating system.
#[inline]
fn instant() -> Instant {
    if_simulated!(|process| *ORIGIN + process.uptime());
    Instant::now()
}

/// A point in time for code that belongs to no node, such as a circuit breaker. Inside a tokio runtime it is that runtime's.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment(AmbientInstant);

#[cfg(feature = "driver-tokio")]
type AmbientInstant = tokio::time::Instant;
#[cfg(not(feature = "driver-tokio"))]
type AmbientInstant = Instant;

impl Moment {
    #[inline]
    #[allow(clippy::useless_conversion, reason = "the type depends on a feature")]
    pub(crate) fn now() -> Self {
        if_simulated!(|_| Self(instant().into()));
        Self(AmbientInstant::now())
    }

    #[inline]
    pub(crate) fn elapsed(self) -> Duration {
        Self::now().0.saturating_duration_since(self.0)
    }
}

fn time_of(instant: Instant) -> Time {
    let origin = *ORIGIN;
    Time::ZERO.after(match instant.checked_duration_since(origin) {
        Some(after) => HEAD_START.saturating_add(after),
        None => HEAD_START.saturating_sub(origin.duration_since(instant)),
    })
}

/// The guard of [`Runtime::hold_clock`].
#[derive(Debug, Default)]
#[must_use = "the clock is held until this is dropped"]
pub(crate) struct ClockHold {
    _release: Option<Sender<()>>,
}

/// Measures how long work really takes, also under a paused clock: for metrics and time slices, never for a deadline.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stopwatch(Instant);

impl Stopwatch {
    pub(crate) fn start() -> Self {
        Self(instant())
    }

    pub(crate) fn elapsed(self) -> Duration {
        #[cfg(feature = "testing")]
        super::simulated::current().inspect(|process| process.work());
        instant().saturating_duration_since(self.0)
    }
}
