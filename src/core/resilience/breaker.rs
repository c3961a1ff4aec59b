//! A circuit breaker: stops calls to a service that keeps failing, and lets a few probe calls through later to
//! find out whether the service has recovered.
//!
//! Applications use `driver::admission::SharedBreaker`. An event loop of your own uses [`Breaker`], which has these states:
//!
//! ```text
//!            failures in the window >= threshold, over min_calls
//!   Closed ------------------------------------------------------> Open
//!      ^                                                          |    ^
//!      | the round can no longer                  open_for passed |    | failures in the round
//!      | reach probe_threshold                                    v    | >= probe_threshold
//!      '------------------------------------------------------- HalfOpen
//! ```
//!
//! | to | use |
//! |---|---|
//! | judge the last calls, the last seconds, or consecutive failures | [`Config::window`], [`Config::max_age`], [`Config::consecutive`] |
//! | open at a slow-call rate | [`Config::slow`] |
//! | stay open longer after each failed round | [`Config::max_open_for`] |
//! | give one call more time than [`Config::lease`] | [`Breaker::extend_lease`] |
//! | open only for the `Retry-After` of an unavailable service | [`Breaker::limit_open_time`] |
//! | force open, disable, or only count | [`Breaker::set_mode`] |
//!
//! Source: the pattern is from Michael Nygard (*Release It!*, 2007, "Circuit Breaker"). Window, threshold and
//! half-open rounds follow resilience4j and use its names.
//!
//! # Promises
//! - **The window slides.** It holds exactly the last [`Config::window`] outcomes. After 10,000 successes
//!   through a window of 10, five failures open a breaker with a threshold of one half.
//! - **The threshold is exact.** It is a [`Ratio`], compared in integers after every counted outcome once
//!   [`Config::min_calls`] outcomes are in the window. As in resilience4j, a failure rate equal to the
//!   threshold opens the breaker.
//! - **The limit on probes is exact.** At most [`Config::probes_in_flight`] tokens are outstanding in the
//!   half-open state. The first caller after the open time is admitted as the first probe and counts towards
//!   the limit. The breaker admits no more probes than the round still lacks outcomes.
//! - **Every token is finished once**: as succeeded, failed, ignored or cancelled. Finishing a token a second
//!   time or in a later [`Generation`], or finishing an unknown token, changes nothing and returns a
//!   [`FinishError`].
//! - **The breaker never gets stuck.** Once `open_for` has passed, the next caller is admitted. A token that
//!   is not finished within [`Config::lease`] counts as failed: its slot is free again, and the round
//!   continues or reopens. (In resilience4j, a probe that never ended kept the breaker half-open for ever:
//!   #903.)
//! - **The clock is passed in, and may go back.** A reading below an earlier one causes no transition by
//!   itself. The open time ends at the first reading that is `open_for` past the lowest reading since the
//!   breaker opened, and leases are measured in the same way. So a step back, however large, at worst
//!   restarts the current wait, and slightly unordered readings from many threads are harmless.
//! - **Bounded memory, allocated once**: at most [`Config::max_in_flight`] tokens are outstanding, and
//!   [`Breaker::new`] allocates the room for them.
//!
//! # Decisions
//! *A half-open round* takes up to [`Config::probes`] outcomes, and ends as soon as the remaining ones cannot change
//! its result. By default, five failures reopen the breaker and six successes close it. So one long probe blocks no call.
//! [`Config::probe_threshold`] corresponds to [`Config::threshold`]; at `1/probes` any failure reopens. An
//! ignored or cancelled probe frees its place for another one.
//!
//! *A transition invalidates every outstanding token*, because it begins a new generation.
//! [`docs/learn/decisions.md`] explains why the breaker uses tokens.
//!
//! *Outstanding tokens are stored, not just counted.* With only a count, finishing one token twice would look
//! like finishing another. Their number is limited ([`Refusal::Full`]), so tokens have leases in every state.
//! Otherwise lost tokens could fill the table for good.
//!
//! [`docs/learn/decisions.md`]: ../../../quorate/manual/decisions/index.html
//!
//! *An expired lease needs no new generation.* Each token has a serial number that is unique within its
//! generation. So the breaker recognises an expired token that is finished late, while the other probes of
//! the round still count.
//!
//! *Only an outcome opens the breaker.* When old successes leave a time-based window, the failure rate of the
//! remaining outcomes rises. The breaker compares that rate with the threshold only when the next outcome
//! arrives.
//!
//! *There is no timer.* Every call begins with [`Breaker::poll`], which expires leases and ends open times in
//! the order in which they were due, and as of their due time.
//!
//! *Nothing is durable.* A new process starts with a closed breaker. Tokens are valid only for the breaker that
//! issued them.
//!
//! # Two interfaces
//! [`Breaker::acquire`] and [`Breaker::finish`] are for direct use, behind a lock or within one thread:
//! ```
//! # use core::time::Duration;
//! use quorate::resilience::breaker::{Breaker, Config, ConfigError, Outcome, Refusal};
//! use quorate::time::{Delay, Time};
//!
//! let mut config = Config::default();
//! (config.window, config.min_calls) = (4, 4);
//! config.open_for = Delay::exactly(Duration::from_secs(30));
//! let mut breaker = Breaker::new(config)?;
//! let no_jitter = |_| 0; // open_for is no range, so that nothing is drawn
//!
//! for outcome in [Outcome::Succeeded, Outcome::Failed, Outcome::Succeeded, Outcome::Failed] {
//!     let token = breaker.acquire(Time::ZERO, no_jitter).expect("closed");
//!     let changed = breaker.finish(token, outcome, Time::ZERO, no_jitter);
//!     assert!(changed.is_ok(), "it was outstanding");
//! }
//! let refused = breaker.acquire(Time::ZERO.after(Duration::from_secs(10)), no_jitter);
//! assert_eq!(refused, Err(Refusal::Open { retry_after: Duration::from_secs(20) }));
//!
//! let probe = breaker.acquire(Time::ZERO.after(Duration::from_secs(30)), no_jitter);
//! assert!(probe.is_ok());
//! # Ok::<(), ConfigError>(())
//! ```
//! As a [`Machine`](crate::machine::Machine) the breaker receives [`Request`]s and replies with [`Notice`]s. It
//! uses the same two functions:
//! ```
//! use quorate::id::RequestId;
//! use quorate::machine::{Effect, Input, Machine, Release};
//! use quorate::resilience::breaker::{Breaker, Config, ConfigError, Notice, Outcome, Request};
//! use quorate::time::Time;
//!
//! let breaker = Breaker::new(Config::default())?;
//! let acquire = Input::Request(Request::Acquire { id: RequestId(7) });
//! let (breaker, effects) = breaker.stepped(acquire, Time::ZERO, &[]);
//! let [Effect::Notify { notice: Notice::Admitted { id: RequestId(7), token }, release: Release::Immediate }] =
//!     effects.as_slice()
//! else {
//!     panic!("a closed breaker admits")
//! };
//! let finish = Input::Request(Request::Finish { token: token.clone(), outcome: Outcome::Succeeded });
//! let (breaker, _) = breaker.stepped(finish, Time::ZERO, &[]);
//! assert_eq!((breaker.calls(), breaker.failures(), breaker.in_flight()), (1, 0, 0));
//! # Ok::<(), ConfigError>(())
//! ```

mod canonical;
mod config;
mod leases;
mod machine;
mod outage;
mod state;
#[cfg(test)]
mod tests;
mod untracked;
#[cfg(feature = "serde")]
mod untrusted;
mod window;

use core::time::Duration;

use super::backoff::{Backoff, draw};
use crate::id::no_nodes_inside;
use crate::time::{Time, nanos};

pub use super::{FinishError, Generation, Outcome, Ratio, Token};
pub use config::{Config, ConfigError, MAX_IN_FLIGHT, MAX_WINDOW, Mode, SlowCalls};
pub use machine::{Notice, Request};
pub use state::{Change, Event, Refusal, State};
pub use untracked::UntrackedConfig;

use leases::{Lease, Outstanding};
use outage::Outage;
use window::{Sample, Window};

/// A circuit breaker. See the [module](self).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Breaker {
    config: Config,
    generation: Generation,
    mode: Mode,
    /// Always `Phase::Closed` if `mode` is not `Mode::Normal`, even for `Mode::ForcedOpen`.
    phase: Phase,
    /// How often the open time has doubled since the breaker was closed.
    doublings: u32,
    /// The recent outcomes. Empty unless the breaker is closed.
    window: Window,
    /// The tokens of the calls in flight. Empty while the breaker is open.
    outstanding: Outstanding,
    #[cfg_attr(feature = "serde", serde(skip))]
    outage: Option<Outage>,
}

/// The current state with its counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[repr(u8)]
enum Phase {
    Closed,
    Open {
        /// When the breaker opened. Moved back if the clock goes back.
        since: Time,
        /// The first probe is admitted this long after `since`.
        wait: Duration,
    },
    HalfOpen {
        successes: u32,
        failures: u32,
        slow: u32,
    },
}

no_nodes_inside!(Breaker, State, Change, Event, Refusal);

impl Breaker {
    /// Creates a closed breaker with an empty window, in generation 0.
    ///
    /// # Errors
    /// [`ConfigError`], if `config` is invalid.
    pub fn new(config: Config) -> Result<Self, ConfigError> {
        config.validate()?;
        Ok(Self {
            config,
            generation: Generation(0),
            mode: Mode::Normal,
            phase: Phase::Closed,
            doublings: 0,
            window: Window::new(&config),
            outstanding: Outstanding::with_capacity(config.max_in_flight as usize),
            outage: None,
        })
    }

    /// Requests admission for a call at `now`.
    ///
    /// First does what [`poll`](Self::poll) does, until nothing is due; `choose` is the same as there.
    ///
    /// # Errors
    /// [`Refusal`]: the call must not be made.
    #[inline]
    pub fn acquire(&mut self, now: Time, choose: impl FnMut(u32) -> u32) -> Result<Token, Refusal> {
        if self.needs_poll(now) {
            self.poll_all(now, choose);
        }
        if self.phase != Phase::Closed || self.mode == Mode::ForcedOpen || self.is_full() {
            self.admits(now)?;
            if self.is_full() {
                // The table is full, but `admits` passed, so we are in a mode that never refuses a call. Make
                // space by forgetting the oldest token, whose outcome will not be counted.
                self.outstanding.end_oldest();
            }
        }
        Ok(Token { generation: self.generation, serial: self.outstanding.admit(now) })
    }

    /// Whether a call would be admitted. The breaker must have been polled at `now`.
    #[inline(always)]
    pub(super) fn admits(&self, now: Time) -> Result<(), Refusal> {
        let in_flight = self.outstanding.len();
        match self.phase {
            Phase::Open { since, wait } => Err(Refusal::Open { retry_after: rest_of(wait, since, now) }),
            Phase::HalfOpen { .. } if in_flight >= self.max_probes_now() => {
                Err(Refusal::Probing { retry_after: self.next_lease_expires_in(now) })
            }
            _ if self.mode == Mode::ForcedOpen => Err(Refusal::ForcedOpen),
            _ if self.is_full() && self.mode == Mode::Normal => {
                Err(Refusal::Full { retry_after: self.next_lease_expires_in(now) })
            }
            Phase::Closed | Phase::HalfOpen { .. } => Ok(()),
        }
    }

    /// Ends `token` at `now` and counts the outcome of its call. Returns the transition that it caused, if any.
    ///
    /// First does what [`poll`](Self::poll) does, until nothing is due; `choose` is the same as there. So a
    /// token whose lease has expired by `now` is no longer outstanding.
    ///
    /// # Errors
    /// [`FinishError`], if the token is not outstanding. Its end changed nothing.
    #[inline]
    pub fn finish(
        &mut self,
        token: Token,
        outcome: Outcome,
        now: Time,
        mut choose: impl FnMut(u32) -> u32,
    ) -> Result<Option<Change>, FinishError> {
        if self.needs_poll(now) {
            self.poll_all(now, &mut choose);
        }
        if token.generation != self.generation {
            let late = token.generation.is_before(self.generation);
            return Err(if late { FinishError::Late } else { FinishError::Unknown });
        }
        let since = self.outstanding.end(token.serial)?.since;
        let slow = self.config.slow.is_some_and(|slow| has_passed(slow.after, since, now));
        let failed = match outcome {
            Outcome::Succeeded => false,
            Outcome::Failed => true,
            Outcome::Ignored | Outcome::Cancelled => return Ok(None),
        };
        if !failed && !slow && self.window.is_full_of_successes(&self.config) {
            self.age_outage(1);
            return Ok(None);
        }
        Ok(self.count(Sample { failed, slow }, now, choose))
    }

    /// Lets the lease of `token` last for at least `length`, counted from its admission. Other tokens keep their leases. Changes
    /// nothing if the token is not outstanding. A serialised breaker omits extensions.
    ///
    /// [`Config::extended_lease`] computes the length from the timeout of a call.
    pub fn extend_lease(&mut self, token: &Token, length: Duration) {
        if token.generation == self.generation {
            let extension = length.saturating_sub(self.config.base_lease());
            self.outstanding.extend(token.serial, nanos(extension));
        }
    }

    /// Sets the mode. Another mode than the current one begins a generation with an empty window, so that all
    /// outstanding tokens are late. On its return to [`Mode::Normal`] the breaker is closed.
    ///
    /// In a mode that admits every call, a call beyond [`Config::max_in_flight`] ends the oldest token, uncounted.
    pub fn set_mode(&mut self, mode: Mode) {
        if mode != self.mode {
            self.mode = mode;
            self.enter(Phase::Closed);
        }
    }

    /// Applies one change that was due by `now`: an expired lease, or the end of the open time.
    ///
    /// [`acquire`](Self::acquire) and [`finish`](Self::finish) call this until nothing is due. Callers that need the
    /// events call `poll` themselves until it returns `None`, before those functions or from their own timer. That
    /// takes at most two calls more than tokens are outstanding.
    ///
    /// `choose(n)` must return a random number below `n`, where `n` is at most [`JITTER_STEPS`](super::JITTER_STEPS). It draws the
    /// jitter, and is called only if the breaker opens and [`Config::open_for`] is a range.
    pub fn poll(&mut self, now: Time, choose: impl FnOnce(u32) -> u32) -> Option<Event> {
        self.outstanding.observe(now);
        if let Phase::Open { since, wait } = &mut self.phase {
            *since = now.min(*since);
            if !has_passed(*wait, *since, now) {
                return None;
            }
            self.enter(Phase::HalfOpen { successes: 0, failures: 0, slow: 0 });
            return Some(Event::HalfOpened);
        }
        if !self.has_expired_lease(now) {
            self.window.expire(&self.config, now);
            return None;
        }
        let serial = self.outstanding.next_to_expire()?.serial;
        let expired = self.outstanding.end(serial).ok()?;
        let token = Token { generation: self.generation, serial };
        let due = expired.since.after(self.length_of(&expired));
        let sample = Sample { failed: true, slow: self.config.slow.is_some() };
        Some(Event::LeaseExpired { token, change: self.count(sample, due, choose) })
    }

    /// A cheap check for the hot path. If it returns false, [`poll`](Self::poll) would change nothing. It may
    /// return true unnecessarily.
    #[inline]
    fn needs_poll(&self, now: Time) -> bool {
        match self.phase {
            Phase::Open { since, wait } => now < since || has_passed(wait, since, now),
            _ => self.config.max_age.is_some() || !self.outstanding.are_all_recent(self.config.lease, now),
        }
    }

    #[cold]
    fn poll_all(&mut self, now: Time, mut choose: impl FnMut(u32) -> u32) {
        while self.poll(now, &mut choose).is_some() {}
    }

    fn has_expired_lease(&self, now: Time) -> bool {
        // No lease can have expired unless the oldest has reached the base length. Test that first, to avoid
        // searching the extended leases in the common case.
        self.outstanding
            .oldest()
            .is_some_and(|oldest| has_passed(self.config.base_lease(), oldest.since, now))
            && self.next_lease_expires_in(now).is_zero()
    }

    fn length_of(&self, lease: &Lease) -> Duration {
        self.config.base_lease().saturating_add(Duration::from_nanos(lease.extension))
    }

    #[inline]
    fn is_full(&self) -> bool {
        self.outstanding.len() >= self.config.max_in_flight as usize
    }

    /// Counts an outcome that occurred at time `at`, and opens or closes the breaker if the outcome calls for
    /// it.
    fn count(&mut self, sample: Sample, at: Time, choose: impl FnOnce(u32) -> u32) -> Option<Change> {
        self.age_outage(1);
        match &mut self.phase {
            Phase::Closed if self.mode == Mode::Disabled => None,
            Phase::Closed => {
                self.window.record(&self.config, sample, at);
                self.must_open().then(|| self.open(at, choose))
            }
            Phase::HalfOpen { successes, failures, slow } => {
                *(if sample.failed { failures } else { successes }) += 1;
                *slow += u32::from(sample.slow);
                if self.has_round_failed() { Some(self.open(at, choose)) } else { self.close_if_decided() }
            }
            // Unreachable in practice: opening invalidates all tokens, so no outcome arrives while we are
            // open.
            Phase::Open { .. } => None,
        }
    }

    #[cold]
    fn open(&mut self, at: Time, choose: impl FnOnce(u32) -> u32) -> Change {
        let (backoff, more) = (self.config.backoff(), self.doublings.saturating_add(1));
        let limit = self.open_time_limit();
        // Double the open time when a half-open round fails. The exception is a service that has announced a
        // pause shorter than the current backoff (see `outage.rs`): that failure is no reason to back off
        // further.
        let backs_off = self.phase != Phase::Closed && limit >= backoff.range(self.doublings).min;
        if backs_off && backoff.range(more) != backoff.range(self.doublings) {
            self.doublings = more;
        }
        // Scale the range down to the limit instead of cutting it off. Otherwise all breakers that were told the
        // same pause would wait for exactly that long, and probe together.
        let wait = draw(Backoff { first: backoff.range(self.doublings), max: limit }.range(0), choose);
        self.enter(Phase::Open { since: at, wait });
        Change::Opened { wait }
    }

    /// Closes the breaker if the half-open round would pass even if all of its remaining probes failed.
    fn close_if_decided(&mut self) -> Option<Change> {
        (!self.would_round_fail(self.probes_missing())).then(|| {
            self.enter(Phase::Closed);
            Change::Closed
        })
    }

    /// Switches to `phase` and starts a new generation, which invalidates all outstanding tokens. Otherwise a
    /// slow call from before the transition could be counted as a probe, or against the new window.
    fn enter(&mut self, phase: Phase) {
        if phase == Phase::Closed {
            self.doublings = 0;
        }
        self.phase = phase;
        self.generation = self.generation.next();
        self.outstanding.clear();
        self.window.clear();
        self.outage = None;
    }

    #[inline]
    fn must_open(&self) -> bool {
        let (calls, failures, slow) = (self.window.len(), self.window.failures(), self.window.slow());
        (self.config.threshold.is_reached_by(failures, calls) || self.is_too_slow(slow, calls))
            && calls >= self.config.min_calls
            && self.mode == Mode::Normal
    }

    fn has_round_failed(&self) -> bool {
        self.would_round_fail(0)
    }

    /// Whether the half-open round would reopen the breaker if `more` further probes were both slow and
    /// failed.
    fn would_round_fail(&self, more: u32) -> bool {
        self.config.probe_threshold.is_reached_by(self.failures() + more, self.config.probes)
            || self.is_too_slow(self.slow_calls() + more, self.config.probes)
    }

    #[inline]
    fn is_too_slow(&self, slow: u32, calls: u32) -> bool {
        self.config.slow.is_some_and(|limit| limit.threshold.is_reached_by(slow, calls))
    }

    /// The number of outcomes that the half-open round still needs.
    fn probes_missing(&self) -> u32 {
        self.config.probes.saturating_sub(self.calls())
    }

    /// How many probes may be in flight now: the configured limit, but no more than the round still needs.
    fn max_probes_now(&self) -> usize {
        self.config.probes_in_flight.min(self.probes_missing()) as usize
    }

    pub(super) fn next_lease_expires_in(&self, now: Time) -> Duration {
        match self.outstanding.next_to_expire() {
            Some(next) => rest_of(self.length_of(next), next.since, now),
            None => self.config.base_lease(),
        }
    }

    /// The configuration.
    #[must_use]
    pub const fn config(&self) -> &Config {
        &self.config
    }

    /// The mode.
    #[must_use]
    pub const fn mode(&self) -> Mode {
        self.mode
    }

    /// The state as of the last call. It does not include changes that have become due since.
    #[must_use]
    pub const fn state(&self) -> State {
        match self.phase {
            Phase::Closed if matches!(self.mode, Mode::ForcedOpen) => State::Open,
            Phase::Closed => State::Closed,
            Phase::Open { .. } => State::Open,
            Phase::HalfOpen { .. } => State::HalfOpen,
        }
    }

    /// The current generation. Only a transition or another mode changes it.
    #[must_use]
    pub const fn generation(&self) -> Generation {
        self.generation
    }

    /// The number of outstanding tokens.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.outstanding.len()
    }

    /// The outstanding tokens, oldest first.
    pub fn outstanding(&self) -> impl Iterator<Item = Token> {
        self.outstanding.iter().map(|lease| Token { generation: self.generation, serial: lease.serial })
    }

    /// The number of counted outcomes: in the window, or in the half-open round.
    #[must_use]
    pub fn calls(&self) -> u32 {
        match self.phase {
            Phase::HalfOpen { successes, failures, .. } => successes.saturating_add(failures),
            Phase::Closed | Phase::Open { .. } => self.window.len(),
        }
    }

    /// How many of the counted [`calls`](Self::calls) failed.
    #[must_use]
    pub const fn failures(&self) -> u32 {
        match self.phase {
            Phase::HalfOpen { failures, .. } => failures,
            Phase::Closed | Phase::Open { .. } => self.window.failures(),
        }
    }

    /// How many of the counted [`calls`](Self::calls) were [slow](Config::slow).
    #[must_use]
    pub const fn slow_calls(&self) -> u32 {
        match self.phase {
            Phase::HalfOpen { slow, .. } => slow,
            Phase::Closed | Phase::Open { .. } => self.window.slow(),
        }
    }

    /// The outcomes in the window, oldest first; `true` is a failure. Empty unless the breaker is closed.
    pub fn outcomes(&self) -> impl Iterator<Item = bool> {
        self.window.iter()
    }

    /// Checks the invariants that hold for every breaker made by [`new`](Self::new).
    ///
    /// # Errors
    /// A short description of the violated invariant.
    pub fn check(&self) -> Result<(), &'static str> {
        self.config.validate().map_err(|_| "the configuration is invalid")?;
        self.window.check(&self.config)?;
        self.outstanding.check()?;
        let in_flight = self.outstanding.len();
        if in_flight > self.config.max_in_flight as usize {
            return Err("more calls are in flight than may be");
        }
        if self.phase != Phase::Closed && self.window.len() > 0 {
            return Err("the window counts although the breaker is not closed");
        }
        if self.phase != Phase::Closed && self.mode != Mode::Normal {
            return Err("the breaker has opened although its mode forbids that");
        }
        if self.slow_calls() > self.calls() {
            return Err("more calls are slow than were counted");
        }
        match self.phase {
            Phase::Closed if self.must_open() && self.config.max_age.is_none() => {
                Err("the breaker is closed although its window is over the threshold")
            }
            Phase::Open { .. } if in_flight > 0 => Err("calls are in flight although the breaker is open"),
            Phase::Open { wait, .. } if wait > self.config.backoff().max => {
                Err("the breaker is open for longer than configured")
            }
            Phase::HalfOpen { .. } if in_flight > self.max_probes_now() => {
                Err("more probes are in flight than may be")
            }
            // Check only that the round is incomplete, not that it is undecided. A deserialised breaker may
            // have a round that can no longer fail, and its next outcome then closes it.
            Phase::HalfOpen { .. } if self.probes_missing() == 0 => {
                Err("the breaker is half-open although the round is complete")
            }
            Phase::HalfOpen { .. } if self.has_round_failed() => {
                Err("the breaker is half-open although too many probes failed")
            }
            Phase::Closed | Phase::Open { .. } | Phase::HalfOpen { .. } => Ok(()),
        }
    }
}

/// How much of `wait` is left at `now`, if it began at `since`. Uses `u64` nanoseconds, which are faster than
/// `Duration`, unless `wait` is too long for them (centuries).
#[inline]
fn rest_of(wait: Duration, since: Time, now: Time) -> Duration {
    match u64::try_from(wait.as_nanos()) {
        Ok(wait) => Duration::from_nanos(wait.saturating_sub(now.0.saturating_sub(since.0))),
        Err(_) => wait.saturating_sub(now.since(since)),
    }
}

/// Whether `wait` has passed between `since` and `now`. Compares nanoseconds directly, because building a
/// `Duration` would cost a division on the hot path.
#[inline]
fn has_passed(wait: Duration, since: Time, now: Time) -> bool {
    u128::from(now.0.saturating_sub(since.0)) >= wait.as_nanos()
}
