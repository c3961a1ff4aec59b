//! Ghost state for the breaker, which the checker keeps beside it: which caller holds which token, and a
//! simple reference model that predicts the breaker's behaviour.
//!
//! If the breaker is correct, everything here except the callers' tokens follows from the breaker's own
//! state. So the ghost state does not enlarge the search.

use std::time::Duration;

use quorate::resilience::breaker::{Config, Mode, Outcome, State, Token};
use quorate::time::{Delay, Time};
use smallvec::SmallVec;

/// A caller with a token.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Call {
    /// The token.
    pub token: Token,
    /// While the token is outstanding, the lowest clock reading since it was issued. `None` once the breaker
    /// has invalidated it, for example because its lease expired.
    pub since: Option<Time>,
}

/// An outcome in the window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Sample {
    failed: bool,
    slow: bool,
    /// In a time-based window, the lowest clock reading since it was counted.
    since: Option<Time>,
}

/// The state that the breaker should be in, by the reference model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Phase {
    /// Closed, with the last outcomes, oldest first.
    Closed(SmallVec<Sample, 4>),
    /// No call passes.
    Open {
        /// The lowest reading of the clock since it opened.
        since: Time,
        /// How long the breaker stays open.
        wait: Duration,
    },
    /// Half-open, with the outcomes of the round.
    HalfOpen {
        /// How many probes succeeded.
        successes: u32,
        /// How many failed.
        failures: u32,
        /// How many were slow.
        slow: u32,
    },
}

/// The ghost state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct History {
    /// The callers that hold a token, sorted by token. All other callers are idle.
    pub calls: SmallVec<Call, 4>,
    /// The last token that a caller finished. We keep it so that we can try to finish it a second time.
    pub last_finished: Option<Token>,
    /// The state that the breaker should be in.
    pub phase: Phase,
    /// The mode.
    pub mode: Mode,
    /// The upper bound of the range for the last open time, which doubles with backoff. Reset to `None` when
    /// the breaker closes.
    pub open_for: Option<Duration>,
    /// The clock reading in the last call of the breaker.
    pub last_reading: Time,
}

impl Default for History {
    fn default() -> Self {
        Self {
            calls: SmallVec::new(),
            last_finished: None,
            phase: Phase::Closed(SmallVec::new()),
            mode: Mode::Normal,
            open_for: None,
            last_reading: Time::ZERO,
        }
    }
}

/// The transition that an outcome should cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The breaker opens, as of this time.
    Opens(Time),
    /// The breaker closes.
    Closes,
}

impl History {
    /// The calls whose tokens are outstanding.
    pub fn outstanding(&self) -> impl Iterator<Item = (&Token, Time)> {
        self.calls.iter().filter_map(|call| call.since.map(|since| (&call.token, since)))
    }

    /// Whether a caller holds this token, or it is the one that was finished last.
    pub(super) fn knows(&self, token: &Token) -> bool {
        self.last_finished.as_ref() == Some(token) || self.calls.iter().any(|call| call.token == *token)
    }

    /// Records that the breaker is called at clock reading `now`. If the clock has gone back, waits that
    /// began later now count from `now`.
    pub(super) fn on_call(&mut self, now: Time) {
        self.last_reading = now;
        self.for_each_time(|since| *since = now.min(*since));
    }

    fn for_each_time(&mut self, change: impl Fn(&mut Time)) {
        self.calls.iter_mut().filter_map(|call| call.since.as_mut()).for_each(&change);
        match &mut self.phase {
            Phase::Open { since, .. } => change(since),
            Phase::Closed(window) => window.iter_mut().filter_map(|it| it.since.as_mut()).for_each(change),
            Phase::HalfOpen { .. } => {}
        }
    }

    /// Removes the outcomes that are too old at `now`.
    pub(super) fn expire(&mut self, config: &Config, now: Time) {
        if let (Phase::Closed(window), Some(max_age)) = (&mut self.phase, config.max_age) {
            window.retain(|sample| sample.since.is_some_and(|since| now.since(since) < max_age));
        }
    }

    /// Records that the breaker has opened. Returns the range in which its open time must lie, including any
    /// backoff.
    pub(super) fn on_opened(&mut self, config: &Config) -> Delay {
        let Delay { min, max: first } = config.open_for;
        let max = self.open_for.map_or(first, |last| (last * 2).min(config.max_open_for.unwrap_or(first)));
        self.open_for = Some(max);
        let min = min.as_nanos() * max.as_nanos() / first.as_nanos();
        Delay::between(Duration::from_nanos(u64::try_from(min).unwrap_or(u64::MAX)), max)
    }

    /// Marks a token as no longer outstanding, although its caller still holds it. Returns when its lease
    /// began, or `None` if it was not outstanding.
    pub(super) fn on_lapsed(&mut self, token: &Token) -> Option<Time> {
        self.calls.iter_mut().find(|call| call.token == *token)?.since.take()
    }

    /// A caller finished its token and is idle again. Returns the start of the lease if it was outstanding.
    pub(super) fn on_finished(&mut self, token: &Token) -> Option<Time> {
        let at = self.calls.iter().position(|call| call.token == *token)?;
        let call = self.calls.remove(at);
        self.last_finished = Some(call.token);
        call.since
    }

    /// Moves the reference model to `phase`. Every transition invalidates all outstanding tokens.
    pub(super) fn enter(&mut self, phase: Phase) {
        self.open_for = self.open_for.filter(|_| !matches!(phase, Phase::Closed(_)));
        self.phase = phase;
        self.calls.iter_mut().for_each(|call| call.since = None);
    }

    /// Whether the breaker has missed a deadline: a lease or the open time had run out by its last clock
    /// reading, but is still in effect.
    pub(super) fn is_overdue(&self, config: &Config) -> bool {
        let over = match self.phase {
            Phase::Open { since, wait } => self.last_reading >= since.after(wait),
            Phase::Closed(_) | Phase::HalfOpen { .. } => false,
        };
        over || self.outstanding().any(|(_, since)| self.last_reading >= since.after(config.lease))
    }

    /// Counts a call that ran from `since` until `at`. Returns the transition that it should cause.
    pub(super) fn count_outcome(
        &mut self,
        config: &Config,
        outcome: Outcome,
        since: Time,
        at: Time,
    ) -> Option<Verdict> {
        let failed = match outcome {
            Outcome::Succeeded => false,
            Outcome::Failed => true,
            Outcome::Ignored | Outcome::Cancelled => return None,
        };
        let slow = config.slow.is_some_and(|slow| at.since(since) >= slow.after);
        let too_slow =
            |part, whole| config.slow.is_some_and(|slow| reached(slow.threshold.into(), part, whole));
        self.expire(config, at);
        match &mut self.phase {
            Phase::Closed(_) if self.mode == Mode::Disabled => None,
            Phase::Closed(window) => {
                window.push(Sample { failed, slow, since: config.max_age.map(|_| at) });
                if window.len() > config.window as usize {
                    window.remove(0);
                }
                let (_, [calls, failures, slow]) = self.expected();
                let rate = reached(config.threshold.into(), failures, calls) || too_slow(slow, calls);
                (rate && calls >= config.min_calls && self.mode == Mode::Normal).then_some(Verdict::Opens(at))
            }
            Phase::HalfOpen { successes, failures, slow: slow_probes } => {
                *(if failed { &mut *failures } else { &mut *successes }) += 1;
                *slow_probes += u32::from(slow);
                let probes = config.probes;
                if reached(config.probe_threshold.into(), *failures, probes) || too_slow(*slow_probes, probes)
                {
                    return Some(Verdict::Opens(at));
                }
                // The round closes the breaker only if it cannot fail any more, however many of the remaining
                // probes fail or are slow.
                let can_fail = (1..=probes.saturating_sub(*successes + *failures)).any(|more| {
                    reached(config.probe_threshold.into(), *failures + more, probes)
                        || too_slow(*slow_probes + more, probes)
                });
                (!can_fail).then_some(Verdict::Closes)
            }
            Phase::Open { .. } => None,
        }
    }

    /// The expected state, and the numbers of counted, failed and slow calls.
    pub(super) fn expected(&self) -> (State, [u32; 3]) {
        match &self.phase {
            Phase::Closed(window) if self.mode != Mode::ForcedOpen => {
                let count = |of: fn(&Sample) -> bool| window.iter().map(|it| u32::from(of(it))).sum();
                (State::Closed, [count(|_| true), count(|it| it.failed), count(|it| it.slow)])
            }
            Phase::Closed(_) | Phase::Open { .. } => (State::Open, [0; 3]),
            &Phase::HalfOpen { successes, failures, slow } => {
                (State::HalfOpen, [successes + failures, failures, slow])
            }
        }
    }

    /// Shifts all times so that `from` becomes `to`.
    pub(super) fn shift_time(&mut self, from: Time, to: Time) {
        let moved = |time: Time| Time(time.0.wrapping_sub(from.0).wrapping_add(to.0));
        self.last_reading = moved(self.last_reading);
        self.for_each_time(|since| *since = moved(*since));
    }
}

/// Whether `part / whole` is at least the given ratio.
fn reached((numerator, denominator): (u32, u32), part: u32, whole: u32) -> bool {
    whole > 0 && part * denominator >= numerator * whole
}

crate::support::waivers::without_symmetry!(History);
