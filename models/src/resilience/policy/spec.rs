//! The checker's specification of a policy: what its callers, its operator and its clock can do, how states
//! are made canonical, and what coverage counts.

use std::time::Duration;

use quorate::durable::{Image, Recover, RecoverError};
use quorate::id::{NodeId, RequestId};
use quorate::machine::Never;
use quorate::resilience::Outcome;
use quorate::resilience::breaker::{Breaker, Mode};
use quorate::resilience::policy::{Config, Notice, Policy, Refusal, Request};
use quorate::resilience::rate_limit::Quota;
use quorate::resilience::retry::Attempt;
use quorate::time::Time;
use quorate_check::check::Bounds;
use quorate_check::coverage::{START, UNLISTED, Vocabulary};
use quorate_check::labels;
use quorate_check::node::Node;
use quorate_check::spec::{Event, Observation, Property, Spec, Waiver};
use quorate_check::world::World;
use serde::{Deserialize, Serialize};

use super::history::{self, History};
use super::shedding::Shedding;
use crate::support::waivers;

/// A policy with its callers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct PolicySpec {
    pub(super) config: Config,
    pub(super) callers: usize,
    /// The unit of time. A caller is willing to wait for zero, one or two units.
    pub(super) unit: Duration,
    /// Whether the mode and the quota change.
    pub(super) operator: bool,
    /// Whether waiting calls are shed.
    #[serde(default)]
    pub(super) sheds: bool,
    /// Whether each failure asks for an endless pause, which the policy limits to two units.
    #[serde(default)]
    pub(super) pauses: bool,
}

impl PolicySpec {
    pub(super) fn max_pause(&self) -> Duration {
        if self.pauses { 2 * self.unit } else { Duration::ZERO }
    }

    /// The quotas that an operator sets.
    fn quotas(&self) -> [Option<Quota>; 3] {
        [self.config.quota, Quota::new(1, 2 * self.unit, 1).ok(), None]
    }

    /// A time long enough for every wait to finish, and for the rate limit to be fully replenished.
    pub(super) fn horizon(&self) -> Duration {
        let cells = self.quotas().into_iter().flatten().map(|quota| quota.interval() * quota.burst());
        let breaker = self.config.breaker.map(|breaker| breaker.lease + breaker.open_for.max);
        cells.chain(breaker).fold(2 * self.unit, Duration::max)
    }
}

impl Spec for PolicySpec {
    type Machine = Shedding;
    type History = History;

    fn nodes(&self) -> usize {
        1
    }

    fn recover(&self, _: NodeId, disk: &Image<Never, Never>, _: u64) -> Result<Shedding, RecoverError> {
        let mut policy = Policy::recover(self.config, disk, 0)?;
        policy.set_max_pause(self.max_pause(), Time::ZERO);
        Ok(Shedding { policy, limit: self.sheds.then_some(self.unit) })
    }

    fn check_durable_state(&self, _: &Shedding, _: &Image<Never, Never>) -> Result<(), &'static str> {
        Ok(())
    }

    fn requests(&self, world: &World<Self>, _: NodeId, requests: &mut Vec<Request>) {
        let history = world.history();
        if history.tokens().count() < self.callers {
            for attempt in [Attempt::First].into_iter().chain(self.config.budget.map(|_| Attempt::Retry)) {
                let acquire =
                    |units| Request::Acquire { id: RequestId(0), attempt, max_wait: self.unit * units };
                requests.extend([0, 1, 2].map(acquire));
            }
        }
        let outcomes = [Outcome::Cancelled, Outcome::Failed, Outcome::Succeeded, Outcome::Ignored];
        for (at, token) in history.tokens().chain(&history.ended).enumerate() {
            // Try all four outcomes for a running call. For a waiting or finished one the outcome should not
            // matter, so try only one that a breaker would count and one that it would not.
            let outcomes = outcomes.into_iter().take(if at < history.running.len() { 4 } else { 2 });
            requests.extend(outcomes.map(|outcome| Request::Finish { token: token.clone(), outcome }));
        }
        if self.operator {
            requests.extend([Mode::Normal, Mode::MetricsOnly, Mode::ForcedOpen].map(Request::SetMode));
            requests.extend(self.quotas().map(Request::SetQuota));
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut History) -> Result<(), &'static str> {
        history.observe(self, seen)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        history::properties(self)
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::COMMON
    }

    fn bounds(&self) -> Bounds {
        Bounds::from([
            ("callers", Some(self.callers as u64)),
            ("max_calls", Some(self.config.bulkhead.max_calls.into())),
            ("max_waiting", Some(self.config.bulkhead.max_waiting.into())),
            ("window", Some(self.config.breaker.map_or(0, |breaker| breaker.window.into()))),
        ])
    }

    fn ticks(&self) -> &[i64] {
        &[1, -1]
    }

    fn faults_are_invisible(&self) -> bool {
        true
    }

    /// Makes tokens and times relative. The clock is kept within `horizon` of the policy's last reading,
    /// because a step behaves the same at any greater distance.
    fn canonicalize(&self, _: NodeId, node: &Node<Self>, history: &History) -> Option<(Node<Self>, History)> {
        let (mut next, read) = (node.clone(), history.now);
        next.machine.policy = node.machine.canonicalize(read);
        let horizon = Time::ZERO.after(self.horizon()).0.cast_signed();
        let ahead = node.now.0.wrapping_sub(read.0).cast_signed().clamp(-horizon, horizon);
        next.now = Time(Breaker::CANONICAL_NOW.0.wrapping_add_signed(ahead));
        Some((next, history.canonicalize(&node.machine)))
    }

    fn vocabulary(&self) -> Vocabulary {
        Vocabulary {
            phases: &[&[FREE, QUEUED]],
            inputs: &[&[START, TIMER], REQUESTS],
            transitions: &[(FREE, QUEUED), (QUEUED, FREE)],
            outcomes: &[OUTCOMES],
            impossible: &[
                (&[QUEUED], &[START], "a policy starts empty"),
                (&[FREE], &[TIMER], "the timer is not set"),
            ],
            impossible_outcomes: &[],
        }
    }

    fn phase(&self, policy: &Shedding) -> &'static str {
        if policy.waiting() == 0 { FREE } else { QUEUED }
    }

    fn input(&self, _: &Shedding, event: &Event<'_, Self>) -> &'static str {
        if let Event::Requested(asked) = event { request(asked).unwrap_or(UNLISTED) } else { event.name() }
    }

    fn outcome(&self, notice: &Notice) -> Option<&'static str> {
        outcome(notice).or(Some(UNLISTED))
    }
}

const FREE: &str = "no call waits";
const QUEUED: &str = "calls wait";
const TIMER: &str = "a timer";

labels! {
    REQUESTS = fn request(request: &Request) {
        Request::Acquire { .. } => "acquire",
        Request::Finish { .. } => "finish",
        Request::SetMode(_) => "set mode",
        Request::SetQuota(_) => "set quota",
    }
}

labels! {
    OUTCOMES = fn outcome(notice: &Notice) {
        Notice::Admitted { .. } => "admitted",
        Notice::Queued { .. } => "queued",
        Notice::Started { .. } => "started",
        Notice::Refused { reason: Refusal::Breaker(_), .. } => "refused: breaker",
        Notice::Refused { reason: Refusal::Budget, .. } => "refused: budget",
        Notice::Refused { reason: Refusal::Full, .. } => "refused: full",
        Notice::Refused { reason: Refusal::Limited { .. }, .. } => "refused: rate limit",
        Notice::Dismissed { reason: Refusal::Breaker(_), .. } => "dismissed: breaker",
        Notice::Dismissed { reason: Refusal::Budget, .. } => "dismissed: budget",
        Notice::Dismissed { reason: Refusal::TimedOut, .. } => "dismissed: timed out",
        Notice::Finished { .. } => "finished",
        Notice::FinishRefused { .. } => "finish refused",
        Notice::Changed(_) => "breaker changed",
        Notice::ModeSet(_) => "mode set",
        Notice::QuotaSet => "quota set",
    }
}
