//! A circuit breaker whose closed state admits calls and counts successes without a lock.
//!
//! The core's [`Breaker`] is behind a mutex. One atomic word summarises its state for the fast path:
//! ```text
//! generation (45 bits) | ADMITS | COUNTS | room (17 bits)
//! ```
//! - `generation` changes with the breaker's state, so the outcome of a call admitted in an earlier state is
//!   ignored.
//! - `ADMITS`: the breaker is closed. A call is admitted by just reading the word, and remembers the
//!   generation.
//! - `COUNTS`: no number of successes can open the breaker, so successes may be *deferred*. A success then
//!   only decrements `room`, and the `Breaker` is told later.
//! - `room`: after this many more successes, the breaker's window contains nothing but successes. At zero,
//!   another success changes nothing, so it need not even write the word.
//!
//! Every other operation takes the lock, and first passes the deferred successes to the `Breaker`. If the
//! operation may change the state, it clears `COUNTS` while it runs. So the `Breaker` sees outcomes in an
//! order that is consistent with real time, and the shared breaker is linearizable.
//!
//! A second atomic holds the time until which the breaker is open, so an open breaker also rejects calls
//! without the lock.

use core::sync::atomic::Ordering::{AcqRel, Acquire, Release};
use core::time::Duration;
use std::sync::Arc;

use smallvec::SmallVec;

use super::listeners::{Transition, Transitions, state_after};
use super::{AtomicU64, Moment, Mutex, Rng, Telemetry, lock};
use crate::config::ConfigError;
use crate::resilience::breaker::{Breaker, Change, Event, MAX_WINDOW, Mode, Refusal, State, UntrackedConfig};
use crate::resilience::policy::Notice;
use crate::resilience::{Outcome, Token};
use crate::time::Time;

const ROOM: u64 = 2 * MAX_WINDOW as u64 - 1;
const COUNTS: u64 = ROOM + 1;
const ADMITS: u64 = COUNTS << 1;
const GENERATION: u64 = ADMITS << 1;
/// How many spin-loop iterations a thread waits after a failed compare-and-swap on `word`, to reduce
/// contention.
const BACKOFF_SPINS: u32 = 32;

/// A circuit breaker alone, for many threads and tasks. Clones refer to the same breaker.
///
/// While it is closed, it admits a call with one atomic read. It does not track such a call, so there is no lease and no
/// limit on calls in flight: a call that hangs counts only when its timeout ends it. See [`UntrackedConfig`].
/// Probes are tracked, and their limit is exact. Its metrics and events are those of a policy, but only for transitions.
///
/// ```
/// use quorate::driver::admission::{CallError, SharedBreaker};
/// use quorate::resilience::{breaker::UntrackedConfig, retry::Class};
///
/// let breaker = SharedBreaker::new("payments", UntrackedConfig::consecutive(1))?;
/// breaker.on_transition(|it| println!("payments: {:?}", it.to));
/// let pay = || breaker.call_blocking(Class::of, || Err::<(), _>("down"));
/// assert_eq!(pay(), Err(CallError::Failed("down")));
/// assert!(matches!(pay(), Err(CallError::Refused(_))));
/// # Ok::<(), quorate::config::ConfigError>(())
/// ```
#[derive(Clone, Debug)]
pub struct SharedBreaker(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    word: AtomicU64,
    /// The breaker is known to be open until this [`Time`], so `admit` can reject calls without the lock. The
    /// first rejected call sets it. Only `set_mode` can cut the open time short, and it resets this to 0.
    open_until: AtomicU64,
    origin: Moment,
    locked: Mutex<Locked>,
    transitions: Transitions,
    telemetry: Telemetry,
}

#[derive(Debug)]
struct Locked {
    breaker: Breaker,
    rng: Rng,
    /// The value that we last stored in the word's `room` field. The difference from the field's current
    /// value is the number of deferred successes.
    room: u64,
}

type Changes = SmallVec<Change, 2>;

/// The guard of one call through a [`SharedBreaker`]. If it is dropped without [`finish`](Self::finish), the call has
/// failed, unless it has [its own timeout](Self::allow).
#[derive(Debug)]
#[must_use = "dropping a permit ends its call"]
pub struct BreakerPermit<'a> {
    shared: &'a Shared,
    admission: Admission,
    outcome: Outcome,
}

#[derive(Debug)]
enum Admission {
    /// Admitted while the breaker was closed. It holds the word's generation and `ADMITS` bits from that
    /// moment, so that the outcome is ignored if the state has changed since.
    Closed(u64),
    Probe(Token),
}

impl SharedBreaker {
    /// Creates a closed breaker. `name` appears in its metrics and events.
    ///
    /// # Errors
    /// [`ConfigError`], if `config` is invalid.
    pub fn new(name: &str, config: UntrackedConfig) -> Result<Self, ConfigError> {
        let mut locked = Locked { breaker: Breaker::untracked(config)?, rng: Rng::new(), room: 0 };
        Ok(Self(Arc::new(Shared {
            word: AtomicU64::new(locked.next_word()),
            open_until: AtomicU64::new(0),
            origin: Moment::now(),
            locked: Mutex::new(locked),
            transitions: Transitions::new(),
            telemetry: Telemetry::new(name),
        })))
    }

    /// Requests a permit. It never waits.
    ///
    /// # Errors
    /// [`Refusal`]: the call must not be made.
    #[inline]
    pub fn try_acquire(&self) -> Result<BreakerPermit<'_>, Refusal> {
        let (shared, word) = (&*self.0, self.0.word.load(Acquire));
        let admission = match word & ADMITS {
            0 => shared.admit()?,
            _ => Admission::Closed(word & !(COUNTS | ROOM)),
        };
        Ok(BreakerPermit { shared, admission, outcome: Outcome::Failed })
    }

    /// The current state.
    #[must_use]
    pub fn state(&self) -> State {
        self.0.with_lock(|locked, changes| {
            locked.poll(self.0.now(), changes);
            locked.breaker.state()
        })
    }

    /// Sets the [mode](Breaker::set_mode).
    pub fn set_mode(&self, mode: Mode) {
        self.0.with_lock(|Locked { breaker, .. }, _| {
            self.0.open_until.store(0, Release);
            breaker.set_mode(mode);
            self.0.transitions.push(breaker.state());
        });
        self.0.transitions.deliver();
        self.0.telemetry.report(&[Notice::ModeSet(Some(mode))], [0; 2], [0; 2]);
    }

    /// Adds a listener for each later [`Transition`].
    pub fn on_transition(&self, listener: impl Fn(Transition) + Send + Sync + 'static) {
        self.0.transitions.listeners.add(Arc::new(listener));
    }
}

impl BreakerPermit<'_> {
    /// Declares that the caller ends this call after `timeout`, and then reports [`Outcome::Failed`]. So dropping the permit is no
    /// failure, except in a panic, and the default lease of a probe covers the timeout.
    pub fn allow(&mut self, timeout: Duration) {
        self.outcome = Outcome::Cancelled;
        if let Admission::Probe(token) = &self.admission {
            let breaker = &mut lock(&self.shared.locked).breaker;
            if let Some(length) = breaker.config().extended_lease(timeout) {
                breaker.extend_lease(token, length);
            }
        }
    }

    /// Ends the call with this outcome.
    #[inline]
    pub fn finish(mut self, outcome: Outcome) {
        self.outcome = outcome;
    }
}

impl Drop for BreakerPermit<'_> {
    #[inline]
    fn drop(&mut self) {
        if self.outcome == Outcome::Cancelled && std::thread::panicking() {
            self.outcome = Outcome::Failed;
        }
        match (&self.admission, self.outcome) {
            (&Admission::Closed(began), Outcome::Succeeded) => self.shared.count_success(began),
            (&Admission::Closed(began), Outcome::Failed) => self.shared.count(began, true),
            (Admission::Closed(_), Outcome::Ignored | Outcome::Cancelled) => {}
            (Admission::Probe(token), outcome) => self.shared.finish_probe(token.clone(), outcome),
        }
    }
}

impl Shared {
    #[inline]
    fn count_success(&self, began: u64) {
        let mut word = self.word.load(Acquire);
        while word & !ROOM == began | COUNTS {
            if word & ROOM == 0 {
                return;
            }
            if self.word.compare_exchange(word, word - 1, AcqRel, Acquire).is_ok() {
                return;
            }
            word = self.after_a_lost_race();
        }
        self.count(began, false);
    }

    /// Spins briefly after a failed compare-and-swap, then reloads the word. That lets the winning thread
    /// finish a few calls while the cache line is still on its core.
    #[cold]
    fn after_a_lost_race(&self) -> u64 {
        (0..BACKOFF_SPINS).for_each(|_| core::hint::spin_loop());
        self.word.load(Acquire)
    }

    fn count(&self, began: u64, failed: bool) {
        let mut locked = lock(&self.locked);
        if locked.phase() == began && locked.survives_a_failure() {
            // This outcome cannot open the breaker, so leave `COUNTS` set. Other threads keep deferring
            // successes without the lock, and those are ordered after this outcome.
            let window = locked.breaker.config().window.into();
            locked.catch_up(self.word.swap(began | COUNTS | window, AcqRel));
            locked.room = window;
            locked.breaker.record(1, failed, || Time::ZERO, |_| 0);
        } else {
            drop(locked);
            self.count_exclusively(began, failed);
        }
    }

    #[cold]
    fn count_exclusively(&self, began: u64, failed: bool) {
        self.with_lock(|locked, changes| {
            if locked.phase() == began {
                let Locked { breaker, rng, .. } = locked;
                changes.extend(breaker.record(1, failed, || self.now(), |upto| rng.next_u32() % upto));
            }
        });
    }

    #[inline]
    fn admit(&self) -> Result<Admission, Refusal> {
        let open_until = Time(self.open_until.load(Acquire));
        let now = self.now();
        if now < open_until {
            return Err(Refusal::Open { retry_after: open_until.since(now) });
        }
        self.admit_exclusively()
    }

    #[cold]
    fn admit_exclusively(&self) -> Result<Admission, Refusal> {
        self.with_lock(|locked, changes| {
            let now = self.now();
            locked.poll(now, changes);
            let admission = match locked.breaker.state() {
                State::Closed => Ok(Admission::Closed(locked.phase())),
                State::Open | State::HalfOpen => locked.breaker.acquire(now, |_| 0).map(Admission::Probe),
            };
            if let Err(Refusal::Open { retry_after }) = admission {
                self.open_until.store(now.after(retry_after).0, Release);
            }
            admission
        })
    }

    fn finish_probe(&self, token: Token, outcome: Outcome) {
        self.with_lock(|locked, changes| {
            let now = self.now();
            locked.poll(now, changes);
            let finished = locked.breaker.finish(token, outcome, now, |upto| locked.rng.next_u32() % upto);
            changes.extend(finished.ok().flatten());
        });
    }

    /// Calls `change` with the breaker locked and up to date. Deferring is switched off and the deferred
    /// successes are applied first, and a new word is published afterwards. Listeners receive any transition
    /// after the lock is released.
    fn with_lock<R>(&self, change: impl FnOnce(&mut Locked, &mut Changes) -> R) -> R {
        let (mut locked, mut changes) = (lock(&self.locked), Changes::new());
        locked.catch_up(self.word.fetch_and(!COUNTS, AcqRel));
        let result = change(&mut locked, &mut changes);
        self.word.store(locked.next_word(), Release);
        changes.iter().for_each(|change| self.transitions.push(state_after(*change)));
        drop(locked);
        if !changes.is_empty() {
            self.report(&changes);
        }
        result
    }

    #[cold]
    fn report(&self, changes: &[Change]) {
        self.transitions.deliver();
        changes.iter().for_each(|change| self.telemetry.report(&[Notice::Changed(*change)], [0; 2], [0; 2]));
    }

    #[inline]
    fn now(&self) -> Time {
        Time::ZERO.after(self.origin.elapsed())
    }
}

impl Locked {
    /// Passes the deferred successes to the breaker. Their number is how far the `room` field of `word` has
    /// dropped since we stored it.
    #[inline]
    fn catch_up(&mut self, word: u64) {
        let successes = u32::try_from(self.room - (word & ROOM)).unwrap_or(MAX_WINDOW);
        self.breaker.record(successes, false, || Time::ZERO, |_| 0);
    }

    /// Whether the breaker would stay closed after one more failure, however many successes come before or
    /// after it.
    fn survives_a_failure(&self) -> bool {
        let (config, calls) = (self.breaker.config(), self.breaker.calls());
        calls >= config.min_calls && !config.threshold.is_reached_by(self.breaker.failures() + 1, calls)
    }

    /// Applies the transitions that time alone causes, such as half-opening, and adds them to `changes`.
    /// `Breaker::acquire` and `finish` would apply them too, but without telling us, so listeners would miss
    /// them.
    fn poll(&mut self, now: Time, changes: &mut Changes) {
        while let Some(event) = self.breaker.poll(now, |upto| self.rng.next_u32() % upto) {
            changes.extend(match event {
                Event::HalfOpened => Some(Change::HalfOpened),
                Event::LeaseExpired { change, .. } => change,
            });
        }
    }

    /// The generation and `ADMITS` bits of the word for the breaker's current state.
    fn phase(&self) -> u64 {
        let admits = if self.breaker.state() == State::Closed { ADMITS } else { 0 };
        self.breaker.generation().0.wrapping_mul(GENERATION) | admits
    }

    fn next_word(&mut self) -> u64 {
        let (config, calls, failures) =
            (self.breaker.config(), self.breaker.calls(), self.breaker.failures());
        // A success can open the breaker if it brings the window up to `min_calls` while there are too many
        // failures in it. Allow deferring only when that cannot happen.
        let counts = if failures == 0 || calls >= config.min_calls { COUNTS } else { 0 };
        self.room = config.window.saturating_sub(if failures == 0 { calls } else { 0 }).into();
        self.phase() | counts | self.room
    }
}
