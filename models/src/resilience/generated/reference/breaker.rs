//! The reference model of a circuit breaker, with all its options.

use std::time::Duration;

use quorate::resilience::breaker::{Change, Config, Mode, Refusal, State};
use quorate::resilience::{FinishError, Outcome, Ratio};

/// The admission of one call.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Ticket {
    generation: u64,
    number: usize,
}

struct Lease {
    ticket: Ticket,
    since: Duration,
    length: Duration,
}

struct Sample {
    has_failed: bool,
    is_slow: bool,
    at: Duration,
    pause: Option<Duration>,
}

pub(crate) struct BreakerModel {
    pub(crate) config: Config,
    /// Whether the jitter selects the longest open time, or the shortest.
    pub(crate) draws_longest: bool,
    pub(crate) generation: u64,
    /// The transitions that a listener has received.
    pub(crate) transitions: Vec<(State, State)>,
    pub(crate) state: State,
    mode: Mode,
    opened_at: Duration,
    open_for: Duration,
    failed_rounds: u32,
    /// The window, or the half-open round.
    samples: Vec<Sample>,
    leases: Vec<Lease>,
    tickets: usize,
    /// The pause that belongs to the next sample.
    announced: Option<Duration>,
}

impl BreakerModel {
    pub(crate) const fn new(config: Config) -> Self {
        Self {
            config,
            draws_longest: false,
            generation: 0,
            transitions: Vec::new(),
            state: State::Closed,
            mode: Mode::Normal,
            opened_at: Duration::ZERO,
            open_for: Duration::ZERO,
            failed_rounds: 0,
            samples: Vec::new(),
            leases: Vec::new(),
            tickets: 0,
            announced: None,
        }
    }

    pub(crate) fn acquire(&mut self, now: Duration) -> Result<Ticket, Refusal> {
        self.pass_time(now);
        self.refusal(now).map_or(Ok(()), Err)?;
        if self.in_flight() == self.config.max_in_flight {
            self.leases.remove(0);
        }
        self.tickets += 1;
        let ticket = Ticket { generation: self.generation, number: self.tickets };
        self.leases.push(Lease { ticket, since: now, length: self.base_lease() });
        Ok(ticket)
    }

    pub(crate) fn refusal(&self, now: Duration) -> Option<Refusal> {
        let Config { probes, probes_in_flight, max_in_flight, .. } = self.config;
        let [calls, ..] = self.counts();
        let running = self.in_flight();
        let retry_after = self.next_expiry().unwrap_or(now) - now;
        match (self.mode, self.state) {
            (Mode::ForcedOpen, _) => Some(Refusal::ForcedOpen),
            (_, State::Open) => Some(Refusal::Open { retry_after: self.opened_at + self.open_for - now }),
            (_, State::HalfOpen) if running == probes_in_flight || running + calls == probes => {
                Some(Refusal::Probing { retry_after })
            }
            (Mode::Normal, _) if running == max_in_flight => Some(Refusal::Full { retry_after }),
            _ => None,
        }
    }

    pub(crate) fn finish(
        &mut self,
        ticket: Ticket,
        outcome: Outcome,
        now: Duration,
    ) -> Result<Option<Change>, FinishError> {
        self.pass_time(now);
        if ticket.generation != self.generation {
            return Err(FinishError::Late);
        }
        let lease = self.leases.remove(self.position(ticket).ok_or(FinishError::Ended)?);
        Ok(self.count(outcome, now - lease.since, now))
    }

    /// Counts a call without a ticket.
    pub(crate) fn record(&mut self, outcome: Outcome, now: Duration) -> Option<Change> {
        if self.state == State::Closed { self.count(outcome, Duration::ZERO, now) } else { None }
    }

    pub(crate) fn extend_lease(&mut self, ticket: Ticket, length: Duration) {
        if let Some(at) = self.position(ticket) {
            self.leases[at].length = self.leases[at].length.max(length);
        }
    }

    /// The caller declares its timeout.
    pub(crate) fn allow(&mut self, ticket: Ticket, timeout: Duration) {
        if self.config.lease == Config::DEFAULT_LEASE {
            self.extend_lease(ticket, timeout + Duration::from_secs(1));
        }
    }

    pub(crate) fn limit_open_time(&mut self, ticket: Ticket, pause: Duration) {
        if self.position(ticket).is_some() {
            self.announced = Some(pause);
        }
    }

    pub(crate) fn set_mode(&mut self, mode: Mode) {
        if mode != self.mode {
            self.mode = mode;
            self.enter(if mode == Mode::ForcedOpen { State::Open } else { State::Closed });
        }
    }

    /// Drops what a serialised breaker omits.
    pub(crate) fn reload(&mut self) {
        let length = self.base_lease();
        self.leases.iter_mut().for_each(|lease| lease.length = length);
        self.samples.iter_mut().for_each(|sample| sample.pause = None);
        self.announced = None;
    }

    pub(crate) fn pass_time(&mut self, now: Duration) {
        self.leases.iter_mut().for_each(|lease| lease.since = lease.since.min(now));
        while let Some(due) = self.next_expiry().filter(|due| *due <= now) {
            let at = self.leases.iter().position(|lease| lease.since + lease.length == due).unwrap();
            let lease = self.leases.remove(at);
            self.count(Outcome::Failed, lease.length, due);
        }
        self.opened_at = self.opened_at.min(now);
        if self.state == State::Open && self.mode == Mode::Normal && self.opened_at + self.open_for <= now {
            self.enter(State::HalfOpen);
        }
        self.drop_old_samples(now);
    }

    pub(crate) fn next_expiry(&self) -> Option<Duration> {
        self.leases.iter().map(|lease| lease.since + lease.length).min()
    }

    pub(crate) fn in_flight(&self) -> u32 {
        self.leases.len().try_into().unwrap()
    }

    /// The counted calls, the failed ones and the slow ones.
    pub(crate) fn counts(&self) -> [u32; 3] {
        let mut counts = [0; 3];
        for sample in &self.samples {
            counts[0] += 1;
            counts[1] += u32::from(sample.has_failed);
            counts[2] += u32::from(sample.is_slow);
        }
        counts
    }

    fn position(&self, ticket: Ticket) -> Option<usize> {
        self.leases.iter().position(|lease| lease.ticket == ticket)
    }

    fn base_lease(&self) -> Duration {
        if self.config.lease == Config::DEFAULT_LEASE { Duration::from_secs(60) } else { self.config.lease }
    }

    fn drop_old_samples(&mut self, now: Duration) {
        if let (State::Closed, Some(max_age)) = (self.state, self.config.max_age) {
            self.samples.iter_mut().for_each(|sample| sample.at = sample.at.min(now));
            self.samples.retain(|sample| now < sample.at + max_age);
        }
    }

    fn count(&mut self, outcome: Outcome, took: Duration, at: Duration) -> Option<Change> {
        if matches!(outcome, Outcome::Ignored | Outcome::Cancelled) || self.mode == Mode::Disabled {
            return None;
        }
        let is_slow = self.config.slow.is_some_and(|slow| took >= slow.after);
        self.samples.push(Sample {
            has_failed: outcome == Outcome::Failed,
            is_slow,
            at,
            pause: self.announced.take(),
        });
        if self.state == State::Closed { self.judge_window(at) } else { self.judge_round(at) }
    }

    fn judge_window(&mut self, at: Duration) -> Option<Change> {
        self.drop_old_samples(at);
        if self.samples.len() > self.config.window as usize {
            self.samples.remove(0);
        }
        let [calls, failures, slow] = self.counts();
        let may_open = self.mode == Mode::Normal && calls >= self.config.min_calls;
        (may_open && self.is_unhealthy(self.config.threshold, failures, slow, calls)).then(|| self.open(at))
    }

    fn judge_round(&mut self, at: Duration) -> Option<Change> {
        let Config { probes, probe_threshold, .. } = self.config;
        let [calls, failures, slow] = self.counts();
        if self.is_unhealthy(probe_threshold, failures, slow, probes) {
            return Some(self.open(at));
        }
        let missing = probes - calls;
        if self.is_unhealthy(probe_threshold, failures + missing, slow + missing, probes) {
            return None;
        }
        self.enter(State::Closed);
        Some(Change::Closed)
    }

    fn is_unhealthy(&self, threshold: Ratio, failures: u32, slow: u32, calls: u32) -> bool {
        let reaches = |part: u32, ratio: Ratio| {
            let (numerator, denominator): (u32, u32) = ratio.into();
            part >= (calls * numerator).div_ceil(denominator)
        };
        reaches(failures, threshold) || self.config.slow.is_some_and(|it| reaches(slow, it.threshold))
    }

    fn open(&mut self, at: Duration) -> Change {
        let pause = self.samples.iter().rev().find_map(|sample| sample.pause).unwrap_or(Duration::MAX);
        let [shortest, _] = self.open_times();
        if self.state == State::HalfOpen && pause >= shortest {
            self.failed_rounds += 1;
        }
        self.opened_at = at;
        // A pause shrinks both ends of the range by the same factor.
        let times = self.open_times().map(|time| time.as_nanos());
        let drawn = times[usize::from(self.draws_longest)] * pause.as_nanos().min(times[1]) / times[1];
        self.open_for = Duration::from_nanos(drawn.try_into().unwrap());
        self.enter(State::Open);
        Change::Opened { wait: self.open_for }
    }

    /// The shortest and the longest open time.
    fn open_times(&self) -> [Duration; 2] {
        let first = self.config.open_for;
        let limit = self.config.max_open_for.unwrap_or(first.max);
        let longest = (0..self.failed_rounds).fold(first.max, |wait, _| limit.min(2 * wait));
        let shortest = first.min.as_nanos() * longest.as_nanos() / first.max.as_nanos();
        [Duration::from_nanos(shortest.try_into().unwrap()), longest]
    }

    fn enter(&mut self, state: State) {
        if state != self.state {
            self.transitions.push((self.state, state));
        }
        if state == State::Closed {
            self.failed_rounds = 0;
        }
        self.state = state;
        self.generation += 1;
        self.samples.clear();
        self.leases.clear();
        self.announced = None;
    }
}
