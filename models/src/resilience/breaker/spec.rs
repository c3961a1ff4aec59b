//! The checker's specification of the breaker: what its callers and its clock can do, and how states are made
//! canonical.

use std::time::Duration;

use quorate::durable::{Image, RecoverError};
use quorate::id::{NodeId, RequestId};
use quorate::machine::Never;
use quorate::resilience::breaker::{Breaker, Config, Mode, Outcome, Request, State, Token};
use quorate::time::{Delay, Time};
use serde::{Deserialize, Serialize};

use super::coverage;
use super::history::Call;
use super::liveness;
use super::{History, properties};
use crate::support::waivers;
use quorate_check::check::Bounds;
use quorate_check::coverage::Vocabulary;
use quorate_check::liveness::{Fairness, LeadsTo};
use quorate_check::node::Node;
use quorate_check::spec::{Event, NoticeOf, Observation, PhaseLabel, Property, Spec, Waiver};
use quorate_check::world::{ActionOf, World};

/// Every way in which a call ends.
const OUTCOMES: [Outcome; 4] = [Outcome::Succeeded, Outcome::Failed, Outcome::Ignored, Outcome::Cancelled];

/// Every mode.
pub(super) const MODES: [Mode; 4] = [Mode::Normal, Mode::MetricsOnly, Mode::Disabled, Mode::ForcedOpen];

/// A breaker with a configuration and callers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BreakerSpec {
    /// The configuration of the breaker.
    pub config: Config,
    /// The number of callers.
    pub callers: usize,
    /// Whether an operator changes the mode.
    pub modes: bool,
}

impl BreakerSpec {
    /// A window of 3 that opens at 2 or more outcomes of which half failed, for 1 or 2 ns. Half-open rounds
    /// have 2 probes, one at a time, and any failure reopens. Leases last 2 ns. At most 3 calls are in flight,
    /// from 4 callers.
    #[must_use]
    pub fn new() -> Self {
        let mut config = Config::default();
        (config.window, config.min_calls) = (3, 2);
        config.open_for = Delay::between(nanos(1), nanos(2));
        (config.probes, config.probes_in_flight) = (2, 1);
        config.lease = nanos(2);
        config.max_in_flight = 3;
        Self { config, callers: 4, modes: false }
    }

    /// Changes the configuration.
    #[must_use]
    pub fn configured(mut self, change: impl FnOnce(&mut Config)) -> Self {
        change(&mut self.config);
        self
    }

    /// The longest that the breaker stays open.
    pub(super) fn longest_wait(config: &Config) -> Duration {
        config.max_open_for.unwrap_or(config.open_for.max.max(config.open_for.min))
    }
}

impl Default for BreakerSpec {
    fn default() -> Self {
        Self::new()
    }
}

impl Spec for BreakerSpec {
    type Machine = Breaker;
    type History = History;

    fn nodes(&self) -> usize {
        1
    }

    fn recover(&self, _: NodeId, _: &Image<Never, Never>, _: u64) -> Result<Breaker, RecoverError> {
        Breaker::new(self.config).map_err(|_| RecoverError::config("the breaker configuration is invalid"))
    }

    fn check_durable_state(&self, _: &Breaker, _: &Image<Never, Never>) -> Result<(), &'static str> {
        Ok(())
    }

    /// Offers these requests: a call by an idle caller, every outcome for every held token, finishing the
    /// last finished token again, and finishing a token that was never issued. For the last, we take the
    /// token that a copy of the breaker would issue next.
    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<Request>) {
        let Some(node) = world.node(node) else { return };
        let history = world.history();
        if history.calls.len() < self.callers {
            requests.push(Request::Acquire { id: RequestId(0) });
        }
        requests.extend(MODES.into_iter().filter(|_| self.modes).map(Request::SetMode));
        let mut finish = |token: &Token, outcomes: &[Outcome]| {
            let ends = outcomes.iter().map(|&outcome| Request::Finish { token: token.clone(), outcome });
            requests.extend(ends);
        };
        let mut before: Option<&Call> = None;
        for call in &history.calls {
            if before != Some(call) {
                finish(&call.token, &OUTCOMES);
            }
            before = Some(call);
        }
        if let Some(spent) = &history.last_finished {
            finish(spent, &[Outcome::Succeeded, Outcome::Failed]);
        }
        if let Ok(unknown) = node.machine.clone().acquire(node.now, |_| 0) {
            finish(&unknown, &[Outcome::Failed]);
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut History) -> Result<(), &'static str> {
        properties::observe(self, seen, history)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::all(self)
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::COMMON
    }

    fn vocabulary(&self) -> Vocabulary {
        coverage::vocabulary()
    }

    fn phase(&self, machine: &Self::Machine) -> &'static str {
        coverage::phase(machine)
    }

    fn input(&self, before: &Self::Machine, event: &Event<'_, Self>) -> &'static str {
        coverage::input(before, event)
    }

    fn outcome(&self, notice: &NoticeOf<Self>) -> Option<&'static str> {
        coverage::outcome(notice)
    }

    fn liveness_properties(&self) -> Vec<LeadsTo<Self>> {
        liveness::liveness_properties()
    }

    fn fairness(&self, action: &ActionOf<Self>) -> Fairness {
        liveness::fairness(action)
    }

    fn bounds(&self) -> Bounds {
        let of = |number: u32| Some(u64::from(number));
        Bounds::from([
            ("callers", Some(self.callers as u64)),
            ("window", of(self.config.window)),
            ("probes", of(self.config.probes)),
            ("probes_in_flight", of(self.config.probes_in_flight)),
            ("max_in_flight", of(self.config.max_in_flight)),
        ])
    }

    fn makes_choices(&self) -> bool {
        self.config.open_for.max > self.config.open_for.min
    }

    fn ticks(&self) -> &[i64] {
        &[1, -1]
    }

    fn is_symmetric(&self) -> bool {
        false
    }

    fn faults_are_invisible(&self) -> bool {
        true
    }

    fn canonicalize(&self, _: NodeId, node: &Node<Self>, history: &History) -> Option<(Node<Self>, History)> {
        let (mut node, mut history) = (node.clone(), history.clone());
        let mut tokens: Vec<Token> = history.calls.iter().map(|call| call.token.clone()).collect();
        tokens.extend(history.last_finished.take());
        node.machine = node.machine.canonicalize_with_tokens(history.last_reading, &mut tokens);
        let mut tokens = tokens.into_iter();
        for call in &mut history.calls {
            if let Some(token) = tokens.next() {
                call.token = token;
            }
        }
        history.last_finished = tokens.next();
        history.calls.sort_unstable_by(|one, other| one.token.cmp(&other.token));
        node.now = self.clamp_clock(node.now, history.last_reading);
        history.shift_time(history.last_reading, Breaker::CANONICAL_NOW);
        Some((node, history))
    }

    fn phase_label(&self, machine: &Breaker) -> Option<PhaseLabel> {
        let (label, hue) = match machine.state() {
            State::Closed => ("closed", 145),
            State::Open => ("open", 5),
            State::HalfOpen => ("half-open", 45),
        };
        Some(PhaseLabel { label: label.to_owned(), hue })
    }

    fn summary(&self, machine: &Breaker) -> String {
        let (failures, calls) = (machine.failures(), machine.calls());
        let state = match machine.state() {
            State::Closed => format!("closed, {failures} of {calls} failed"),
            State::Open => "open".to_owned(),
            State::HalfOpen => format!("half-open, {failures} of {calls} failed"),
        };
        format!("{state}, {} in flight", machine.in_flight())
    }
}

impl BreakerSpec {
    /// Shifts `now` as if the breaker's last clock reading `read` were `CANONICAL_NOW`. The distance is
    /// capped where a larger one would make no difference (see the header of `breaker.rs`).
    fn clamp_clock(&self, now: Time, read: Time) -> Time {
        let (lease, wait) = (self.config.lease, Self::longest_wait(&self.config));
        let wait = wait.max(self.config.max_age.unwrap_or_default());
        let ahead = now.since(read).min(lease.saturating_add(wait));
        let behind = read.since(now).min(lease.max(wait));
        let behind = u64::try_from(behind.as_nanos()).unwrap_or(u64::MAX);
        Time(Breaker::CANONICAL_NOW.after(ahead).0.saturating_sub(behind))
    }
}

/// A duration in nanoseconds.
pub(super) const fn nanos(nanos: u64) -> Duration {
    Duration::from_nanos(nanos)
}
