//! The attempts of one request at two balancers, and the properties. The attempts may overlap, as with hedges.

use quorate::internal::routing::{BalancerId, TriedEndpoints};
use quorate::routing::EndpointId;
use quorate::routing::balancer::Outcome;
use serde::{Deserialize, Serialize};

use super::spec::RoutingSpec;
use quorate_check::spec::{Property, ensure};

const UNSENT: &str = "an attempt counts as unsent only if its own policy has reported that";
const BELIEVED: &str = "the report of an attempt that overlaps no other is passed on";
const AVOIDED: &str = "a balancer avoids exactly the endpoints that it has picked for the request";
const EXCUSED: &str = "a breaker excuses exactly a refusal, a cancellation and an isolated failure, once";
pub(super) const ALWAYS: &[&str] = &[UNSENT, BELIEVED, AVOIDED, EXCUSED];

const BALANCERS: [usize; 2] = [0, 1];

pub(super) fn sometimes() -> Property<RoutingSpec> {
    Property::sometimes("one of two running attempts is reported as unsent", |world| {
        let running = &world.history().tried.running;
        running.len() > 1 && running.iter().any(|attempt| attempt.report == Some(true))
    })
}

/// What a balancer or a policy tells the record of the request. `attempt` is a place among the running attempts, which the record
/// never learns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, arbitrary::Arbitrary)]
#[allow(unreachable_pub, reason = "a type of the spec")]
pub enum Request {
    Refuse,
    Begin { balancer: usize, endpoint: EndpointId },
    Report { attempt: usize, is_unsent: bool },
    End { attempt: usize, outcome: Option<Outcome>, is_isolated: bool },
}

impl Request {
    pub(super) fn apply(self, tried: &mut TriedEndpoints) {
        match self {
            Self::Refuse => tried.refuse(),
            Self::Begin { balancer, endpoint } => tried.begin(BalancerId(balancer), endpoint),
            Self::Report { is_unsent, .. } => tried.report_delivery(is_unsent),
            Self::End { outcome, is_isolated, .. } => tried.end(outcome, || is_isolated),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    /// The endpoints that each balancer has picked.
    picks: [Vec<EndpointId>; 2],
    running: Vec<Attempt>,
    /// Whether an excuse awaits its policy. That of a nested balancer outlasts the end of the outer attempt.
    is_excused: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Attempt {
    /// Whether its policy has sent nothing.
    report: Option<bool>,
    has_overlapped: bool,
}

impl History {
    pub(super) fn requests(&self, attempts: u64) -> Vec<Request> {
        let mut all = vec![Request::Refuse];
        if (self.picks.iter().flatten().count() as u64) < attempts {
            // Both balancers number their endpoints from 0.
            let endpoint = |balancer: usize| EndpointId(self.picks[balancer].len() as u64);
            all.extend(BALANCERS.map(|balancer| Request::Begin { balancer, endpoint: endpoint(balancer) }));
        }
        for (attempt, Attempt { report, .. }) in self.running.iter().enumerate() {
            if report.is_none() {
                all.extend([false, true].map(|is_unsent| Request::Report { attempt, is_unsent }));
            }
            let outcomes = [Outcome::Succeeded, Outcome::Rejected, Outcome::Failed, Outcome::Cancelled];
            for outcome in outcomes.map(Some).into_iter().chain([None]) {
                all.extend([false, true].map(|is_isolated| Request::End { attempt, outcome, is_isolated }));
            }
        }
        all
    }

    pub(super) fn observe(&mut self, request: Request, after: &TriedEndpoints) -> Result<(), &'static str> {
        let mut copy = after.clone();
        let excuses = [copy.take_excuse(), copy.take_excuse()];
        match request {
            Request::Refuse => self.is_excused = true,
            Request::Begin { balancer, endpoint } => {
                self.picks[balancer].push(endpoint);
                self.running.iter_mut().for_each(|attempt| attempt.has_overlapped = true);
                self.running.push(Attempt { report: None, has_overlapped: !self.running.is_empty() });
                self.is_excused = false;
            }
            Request::Report { attempt, is_unsent } => self.running[attempt].report = Some(is_unsent),
            Request::End { attempt, outcome, is_isolated } => {
                self.running.remove(attempt);
                let has_failed = outcome.is_none_or(|outcome| outcome == Outcome::Failed);
                self.is_excused =
                    outcome == Some(Outcome::Cancelled) || (has_failed && (is_isolated || self.is_excused));
            }
        }
        ensure(excuses == [self.is_excused, false], EXCUSED)?;
        // Any running attempt may ask next.
        for attempt in &self.running {
            ensure(after.is_unsent() != Some(true) || attempt.report == Some(true), UNSENT)?;
            ensure(attempt.has_overlapped || after.is_unsent() == attempt.report, BELIEVED)?;
        }
        ensure(BALANCERS.iter().all(|id| after.avoided(BalancerId(*id)) == self.picks[*id]), AVOIDED)
    }
}
