//! The callers of a load balancer, and its properties.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate::id::RequestId;
use quorate::routing::balancer::{
    Balancer, Config, EndpointStatus, Notice, Outcome, Request, Strategy, Token,
};
use quorate::routing::{Endpoint, EndpointId};
use quorate::time::Time;
use serde::{Deserialize, Serialize};

use super::spec::{self, RoutingSpec};
use quorate_check::spec::{Property, ensure};

pub use super::worlds::balancer as protocol;

const IN_FLIGHT: &str = "the calls in flight are the tokens that have not ended";
const ONCE: &str = "a token ends once";
const GENERATION: &str = "an id names one generation of one endpoint";
const ISOLATED: &str = "a call affects only the health of its own endpoint";
const ELIGIBLE: &str = "a pick goes to an eligible endpoint that is not avoided";
const SPILLS: &str = "a retry that has tried its whole group goes to the next";
const LAST_RESORT: &str = "a retry that has tried all healthy endpoints goes to an ejected one";
const PREFERS_LIVE: &str = "a later retry prefers a working endpoint to one that has failed its trial";
const READMITTED: &str = "exactly the success of a call that began during an ejection ends it early";
const REFUSED: &str = "a pick is refused only without endpoints or at the limit";
const SHARES: &str = "shares stay within one pick of the weights";
const DRAWS: &str = "equally good endpoints are drawn in proportion to their weights";
const LOAD: &str = "a pick respects the loads";
const TRAFFIC: &str = "an endpoint in slow start receives calls";
pub(super) const ALWAYS: &[&str] = &[
    IN_FLIGHT,
    ONCE,
    GENERATION,
    ISOLATED,
    ELIGIBLE,
    SPILLS,
    LAST_RESORT,
    PREFERS_LIVE,
    READMITTED,
    REFUSED,
    SHARES,
    DRAWS,
    LOAD,
    TRAFFIC,
];

/// The number that [`Outcome::Rejected`] documents.
const REJECTIONS_THAT_WIN_NO_CALLS: u8 = 8;

pub(super) fn sometimes() -> Property<RoutingSpec> {
    Property::sometimes("a call outlives its endpoint", |world| {
        let history = &world.history().balancer;
        history.tokens.iter().any(|(token, name)| history.current.get(name) != Some(&token.endpoint()))
    })
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Setup {
    pub(super) config: Config,
    /// The sets of endpoints that updates choose from. The first update has the first.
    pub(super) sets: Vec<Vec<Endpoint>>,
    pub(super) picks: u64,
    pub(super) updates: u64,
    pub(super) checks: u64,
    /// Whether endpoints reject calls, and a retry may have tried all endpoints but the first.
    #[serde(default)]
    pub(super) has_late_retries: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    /// The open calls, with the name that their endpoint had at the pick.
    tokens: Vec<(Token, Arc<str>)>,
    /// The open calls that began during the present ejection of their endpoint.
    trials: Vec<Token>,
    /// The endpoints that have failed such a call, and have not answered since.
    failed_trials: BTreeSet<EndpointId>,
    /// The endpoints that have failed any call, and have not answered since.
    failed: BTreeSet<EndpointId>,
    /// The rejections of each endpoint since its last success, if the strategy weighs loads.
    rejections: BTreeMap<EndpointId, u8>,
    ended: Option<Token>,
    current: BTreeMap<Arc<str>, EndpointId>,
    highest_id: Option<EndpointId>,
    /// The picks of each endpoint, while no turn was skipped and nothing has changed.
    shares: Option<BTreeMap<EndpointId, u64>>,
    picks: u64,
    updates: u64,
    checks: u64,
}

impl History {
    pub(super) fn requests(&self, setup: &Setup) -> Vec<Request> {
        let sets = if self.updates == 0 { 1 } else { usize::MAX };
        let sets = setup.sets.iter().take(sets).filter(|_| self.updates < setup.updates);
        let mut requests: Vec<_> = sets.cloned().map(Request::Update).collect();
        if self.updates > 0 && self.picks < setup.picks {
            let key = (setup.config.strategy == Strategy::Hash).then(|| vec![7]);
            let pick = |avoid| Request::Pick { id: RequestId(0), key: key.clone(), avoid };
            requests.push(pick(Vec::new()));
            requests.extend(self.ended.as_ref().map(|token| pick(vec![token.endpoint()])));
            requests.extend(
                setup.has_late_retries.then(|| pick(self.current.values().skip(1).copied().collect())),
            );
        }
        for token in self.tokens.iter().map(|(token, _)| token).chain(&self.ended) {
            let ends = [Outcome::Succeeded, Outcome::Failed, Outcome::Cancelled];
            let ends = ends.into_iter().chain(setup.has_late_retries.then_some(Outcome::Rejected));
            requests.extend(ends.map(|outcome| Request::Finish { token: token.clone(), outcome }));
        }
        for &endpoint in self.current.values().filter(|_| self.checks < setup.checks) {
            requests.extend([true, false].map(|passed| Request::Checked { endpoint, passed }));
        }
        requests
    }

    pub(super) fn next_end(&self) -> Option<Request> {
        self.tokens
            .first()
            .map(|(token, _)| Request::Finish { token: token.clone(), outcome: Outcome::Succeeded })
    }

    pub(super) fn observe(
        &mut self,
        setup: &Setup,
        request: &Request,
        notice: Option<&spec::Notice>,
        [before, after]: [&Balancer; 2],
        reading: Time,
    ) -> Result<(), &'static str> {
        let status: Vec<_> = after.status().collect();
        // The other properties take the eligible endpoints from the balancer.
        let is_well = |of: &EndpointStatus| of.is_up && !of.is_ejected;
        let has_choice = status.iter().any(|of| is_well(of) && !of.is_draining);
        ensure(!has_choice || status.iter().all(|of| is_well(of) || !of.is_eligible), ELIGIBLE)?;
        let eligible = |balancer: &Balancer| balancer.status().map(|of| of.is_eligible).collect::<Vec<_>>();
        if eligible(before) != eligible(after) {
            self.shares = None;
        }
        let was_trial = self.follow_ejections(request, [before, after], reading)?;
        match (request, notice) {
            (Request::Update(endpoints), _) => self.updated(endpoints, &status)?,
            (Request::Pick { avoid, .. }, Some(spec::Notice::Balancer(Notice::Picked { token, .. }))) => {
                self.picked(&setup.config, token, avoid, &status)?;
            }
            (Request::Pick { .. }, _) => {
                ensure(
                    self.current.is_empty() || self.tokens.len() >= setup.config.max_in_flight as usize,
                    REFUSED,
                )?;
            }
            (Request::Finish { token, outcome }, refusal) => {
                let held = self.tokens.iter().position(|(held, _)| held == token);
                ensure(held.is_some() == refusal.is_none() && (held.is_some() || before == after), ONCE)?;
                if held.is_some() && setup.has_late_retries {
                    self.follow_failures(token.endpoint(), *outcome, was_trial);
                }
                if held.is_some()
                    && matches!(setup.config.strategy, Strategy::LeastConnections | Strategy::Hash)
                {
                    self.follow_rejections(token.endpoint(), *outcome);
                }
                self.ended = held.map(|at| self.tokens.remove(at).0).or(self.ended.take());
                let was_ejected = |id| before.status().any(|of| of.id == id && of.is_ejected);
                let mut others = status.iter().filter(|of| of.id != token.endpoint());
                ensure(others.all(|of| !of.is_ejected || was_ejected(of.id)), ISOLATED)?;
            }
            _ => self.checks += 1,
        }
        for (token, name) in &self.tokens {
            ensure(
                after.endpoint(token.endpoint()).is_some_and(|endpoint| endpoint.name == *name),
                GENERATION,
            )?;
        }
        let calls = |id| self.tokens.iter().filter(|(token, _)| token.endpoint() == id).count();
        let is_exact = |of: &EndpointStatus| {
            of.in_flight as usize == calls(of.id) && (of.in_flight > 0 || !of.is_draining)
        };
        ensure(status.iter().all(is_exact) && after.in_flight() as usize == self.tokens.len(), IN_FLIGHT)?;
        if setup.config.strategy == Strategy::PeakEwma && self.picks == 0 && setup.config.slow_start.is_zero()
        {
            ensure(draws_by_weight(after, reading), DRAWS)?;
        }
        let warms_up = setup.config.strategy == Strategy::SmoothWeights && !setup.config.slow_start.is_zero();
        ensure(!warms_up || reaches_all(after, reading), TRAFFIC)
    }

    /// Checks which calls end an ejection, and returns whether a trial has ended. This precedes the removal of a finished token.
    fn follow_ejections(
        &mut self,
        request: &Request,
        [before, after]: [&Balancer; 2],
        reading: Time,
    ) -> Result<bool, &'static str> {
        let mut was_trial = false;
        let is_ejected = |balancer: &Balancer, token: &Token| {
            balancer.status().any(|of| of.id == token.endpoint() && of.is_ejected)
        };
        if let Request::Finish { token, outcome } = request
            && self.tokens.iter().any(|(held, _)| held == token)
            && is_ejected(before, token)
        {
            // An ejection that is due ends before the call, whose failure may then begin another.
            let mut polled = before.clone();
            polled.poll(reading);
            self.trials.retain(|trial| is_ejected(&polled, trial));
            was_trial = self.trials.contains(token);
            let has_recovered = was_trial && *outcome == Outcome::Succeeded;
            ensure(!is_ejected(&polled, token) || is_ejected(after, token) != has_recovered, READMITTED)?;
            self.trials.retain(|trial| trial != token);
        }
        self.trials.retain(|trial| is_ejected(after, trial));
        Ok(was_trial)
    }

    fn follow_failures(&mut self, id: EndpointId, outcome: Outcome, was_trial: bool) {
        if outcome == Outcome::Failed {
            self.failed.insert(id);
            self.failed_trials.extend(was_trial.then_some(id));
        } else if outcome != Outcome::Cancelled {
            self.failed.remove(&id);
            self.failed_trials.remove(&id);
        }
    }

    fn follow_rejections(&mut self, id: EndpointId, outcome: Outcome) {
        if outcome == Outcome::Rejected {
            let count = self.rejections.entry(id).or_default();
            *count = REJECTIONS_THAT_WIN_NO_CALLS.min(*count + 1);
        } else if outcome == Outcome::Succeeded {
            self.rejections.remove(&id);
        }
    }

    fn updated(&mut self, endpoints: &[Endpoint], status: &[EndpointStatus]) -> Result<(), &'static str> {
        (self.shares, self.updates) = ((self.picks == 0).then(BTreeMap::new), self.updates + 1);
        let current = status.iter().filter(|of| !of.is_draining);
        let wanted = endpoints.iter().filter(|endpoint| endpoint.weight > 0);
        ensure(current.clone().count() == wanted.count(), GENERATION)?;
        for of in current.clone() {
            let is_right =
                self.current.get(&of.endpoint.name).map_or(Some(of.id) > self.highest_id, |id| *id == of.id);
            ensure(is_right && endpoints.contains(&of.endpoint), GENERATION)?;
        }
        self.current = current.map(|of| (Arc::clone(&of.endpoint.name), of.id)).collect();
        self.highest_id = self.highest_id.max(self.current.values().max().copied());
        Ok(())
    }

    fn picked(
        &mut self,
        config: &Config,
        token: &Token,
        avoid: &[EndpointId],
        status: &[EndpointStatus],
    ) -> Result<(), &'static str> {
        let mut candidates: Vec<_> = status.iter().filter(|of| of.is_eligible && !of.is_draining).collect();
        let untried = status.iter().filter(|of| of.is_up && !avoid.contains(&of.id));
        let untried = untried.filter(|of| !(of.is_ejected && of.has_hung));
        // If the last call of each eligible endpoint has failed too, the balancer may choose either kind.
        let is_spare = |id| avoid.len() > 1 && !avoid.contains(&id) && self.failed_trials.contains(&id);
        let takes_spare =
            is_spare(token.endpoint()) && candidates.iter().all(|of| self.failed.contains(&of.id));
        let is_wanted = |id| !avoid.contains(&id) && (takes_spare || !is_spare(id));
        let untried = untried.filter(|of| is_wanted(of.id));
        let is_last_resort = untried.clone().all(|of| of.is_ejected);
        let untried = untried.filter(|of| is_last_resort || !of.is_ejected);
        let mut next_priority = untried.clone().map(|of| of.endpoint.priority).min();
        if candidates.iter().any(|of| is_wanted(of.id)) {
            candidates.retain(|of| is_wanted(of.id));
            next_priority = None;
        } else if next_priority.is_some() {
            candidates = untried.filter(|of| Some(of.endpoint.priority) == next_priority).collect();
        }
        let property = match next_priority {
            _ if is_spare(token.endpoint()) => PREFERS_LIVE,
            Some(_) if is_last_resort => LAST_RESORT,
            Some(_) => SPILLS,
            None => ELIGIBLE,
        };
        let picked = *candidates.iter().find(|of| of.id == token.endpoint()).ok_or(property)?;
        self.tokens.push((token.clone(), Arc::clone(&picked.endpoint.name)));
        self.trials.extend(picked.is_ejected.then(|| token.clone()));
        self.picks += 1;
        self.shares = self.shares.take().filter(|_| avoid.is_empty());
        // The remaining properties are those of the strategy among all candidates.
        if !config.slow_start.is_zero() || next_priority.is_some() {
            return Ok(());
        }
        // An endpoint that only rejects is idle, but need not relieve one that serves.
        let serves = |of: &EndpointStatus| self.rejections.get(&of.id) != Some(&REJECTIONS_THAT_WIN_NO_CALLS);
        if serves(picked) && !picked.is_failing {
            candidates.retain(|of| serves(of));
        }
        let weight = |of: &EndpointStatus| u64::from(of.endpoint.weight);
        let (total, load): (u64, _) =
            (candidates.iter().map(|of| weight(of)).sum(), u64::from(picked.in_flight) - 1);
        match (config.strategy, config.max_load_percent, &mut self.shares) {
            (Strategy::SmoothWeights | Strategy::RoundRobin, _, Some(shares)) => {
                *shares.entry(picked.id).or_default() += 1;
                let error = |of: &EndpointStatus| {
                    (shares.get(&of.id).unwrap_or(&0) * total).abs_diff(self.picks * weight(of))
                };
                ensure(candidates.iter().all(|of| error(of) < total), SHARES)
            }
            (Strategy::LeastConnections, ..) => {
                // Any healthy endpoint precedes one that fails.
                let is_no_better = |of: &&EndpointStatus| {
                    (picked.is_failing, load * weight(of))
                        <= (of.is_failing, u64::from(of.in_flight) * weight(picked))
                };
                ensure(candidates.iter().all(is_no_better), LOAD)
            }
            (Strategy::Hash, Some(percent), _) => {
                let share = self.tokens.len() as u64 * weight(picked) * u64::from(percent);
                ensure(load < share.div_ceil(total * 100), LOAD)
            }
            _ => Ok(()),
        }
    }
}

/// Whether one period of turns reaches every eligible endpoint, with the lowest random numbers.
fn reaches_all(balancer: &Balancer, reading: Time) -> bool {
    let mut balancer = balancer.clone();
    balancer.poll(reading);
    let mut missing: Vec<_> = balancer.status().filter(|of| of.is_eligible).collect();
    for _ in 0..missing.iter().map(|of| of.endpoint.weight).sum() {
        let Ok(token) = balancer.pick(reading, |_| 0) else { return true };
        missing.retain(|of| of.id != token.endpoint());
        // A success could restore an endpoint, and so change which ones are eligible.
        balancer.finish(token, Outcome::Cancelled, reading);
    }
    missing.is_empty()
}

/// Whether each eligible endpoint gets as many of the possible first draws as its weight. Equal weights need no such draw.
fn draws_by_weight(balancer: &Balancer, reading: Time) -> bool {
    let eligible: Vec<_> = balancer.status().filter(|of| of.is_eligible).collect();
    let weights = eligible.iter().map(|of| of.endpoint.weight);
    if weights.clone().min() == weights.clone().max() {
        return true;
    }
    let pick = |draw: u32| balancer.clone().pick(reading, |upto| draw % upto).map(|token| token.endpoint());
    let picks: Vec<_> = (0..weights.sum()).flat_map(pick).collect();
    eligible.iter().all(|of| picks.iter().filter(|id| **id == of.id).count() == of.endpoint.weight as usize)
}
