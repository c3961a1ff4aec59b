//! The clocks: the monotonic time of a runtime, the wall clock, and a stopwatch for real work.

use core::time::Duration;
use std::sync::LazyLock;
use std::sync::mpsc::Sender;
use std::time::{Instant, SystemTime};

use super::Runtime;
use crate::time::Time;

/// The reference point for converting an `Instant` to a `Time`. This instant maps to [`HEAD_START`].
static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
/// The `Time` at [`ORIGIN`]. A paused tokio clock can lag behind the real one and so be earlier than
/// `ORIGIN`. This offset keeps its `Time` above zero.
const HEAD_START: Duration = Duration::from_secs(30 * 24 * 3600);
/// The longest real time for which [`Runtime::hold_clock`] stops virtual time. Without a limit, a hung disk
/// would freeze the clock for ever.
#[cfg(feature = "tokio")]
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

    /// If a test has paused tokio's clock, keeps it from auto-advancing until the guard is dropped. Hold this
    /// while another thread works for a task. Otherwise tokio would see only idle tasks and jump ahead, so
    /// that every timeout would expire during a single disk write.
    pub(crate) fn hold_clock(&self) -> ClockHold {
        match self {
            #[cfg(feature = "tokio")]
            Self::Tokio(handle) if self.virtual_instant().is_some() => {
                let (hold, released) = std::sync::mpsc::channel();
                // tokio does not advance its clock while a blocking task runs.
                drop(handle.spawn_blocking(move || released.recv_timeout(HOLD_MAX)));
                ClockHold { _release: Some(hold) }
            }
            _ => ClockHold::default(),
        }
    }

    /// Tokio's current instant if it differs from the real clock, as it does once a test has paused it.
    /// Otherwise `None`.
    fn virtual_instant(&self) -> Option<Instant> {
        self.can_be_paused().then_some(())?;
        let before = Instant::now();
        let instant = self.tokio_instant()?;
        (instant < before || instant > Instant::now()).then_some(instant)
    }

    /// Whether this is tokio's current-thread runtime, the only kind whose clock can be paused.
    fn can_be_paused(&self) -> bool {
        if_simulated!(|_| false);
        match self {
            Self::Threads => false,
            #[cfg(feature = "tokio")]
            Self::Tokio(handle) => handle.runtime_flavor() == tokio::runtime::RuntimeFlavor::CurrentThread,
        }
    }

    /// Reads tokio's clock, if this is a runtime that can pause it. Otherwise `None`.
    fn tokio_instant(&self) -> Option<Instant> {
        match self {
            #[cfg(feature = "tokio")]
            Self::Tokio(handle) if self.can_be_paused() => {
                // We may be called from the destructor of a thread-local, after tokio's own thread-locals are
                // gone. `handle.enter()` would then panic.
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

/// The current wall-clock time, for code that has no `Runtime` because it does not belong to a node.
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

/// A monotonic timestamp for code that does not belong to a node, such as a circuit breaker. Inside a tokio
/// runtime it follows tokio's clock, so a test can pause it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment(AmbientInstant);

#[cfg(feature = "tokio")]
type AmbientInstant = tokio::time::Instant;
#[cfg(not(feature = "tokio"))]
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

/// Measures real elapsed time, even if tokio's clock is paused. Use it for metrics and time slices, but not
/// for deadlines.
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
