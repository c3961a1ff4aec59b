//! The record of a run: counts, requests without an answer, reached properties, the trace hash.

use std::ops::AddAssign;

use quorate::id::NodeId;
use quorate::ledger::Output;
use serde::Serialize;
use smallvec::SmallVec;

use super::digest::Digest;
use super::features::FeaturePairs;
use super::timeline::Timeline;
use super::{ANSWERED_ONCE, CANARY, Simulated};
use crate::check::Kind;
use crate::spec::Claim;
use crate::world::{Action, ActionOf, Rules, Transition, World};

/// Counts of events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Tally {
    /// All actions.
    pub events: u64,
    /// Messages that arrived, without those counted in `duplicated`.
    pub delivered: u64,
    /// Messages that arrived while another copy was in flight.
    pub duplicated: u64,
    /// Messages lost, in the network or at a node that was down.
    pub lost: u64,
    /// Timers that expired.
    pub expired: u64,
    /// Records that became durable.
    pub flushed: u64,
    /// Crashes.
    pub crashes: u64,
    /// Crashes that discarded pending effects.
    pub lossy_crashes: u64,
    /// Starts with an operator's mistake.
    pub wrong_starts: u64,
    /// Those of them that recovery refused.
    pub refused_starts: u64,
    /// Runs in which disks stayed slow after the faults had ended.
    pub slow_disks: u64,
    /// Runs in which links stayed slow after the faults had ended.
    pub slow_links: u64,
    /// Seeds in which links had a bandwidth.
    pub narrow_links: u64,
    /// Seeds in which nodes were lost for good.
    pub lost_nodes: u64,
    /// Pauses.
    pub pauses: u64,
    /// Partitions.
    pub partitions: u64,
    /// Clocks set forward or back.
    pub clock_steps: u64,
    /// How often the fault target changed to a node or to a new leadership of the same node: elections won, where
    /// leaders are elected.
    pub target_changes: u64,
    /// Targeted faults injected.
    pub targeted_faults: u64,
    /// Requests made.
    pub requests: u64,
    /// Requests answered, of those that have a number.
    pub answered: u64,
    /// Virtual time, in nanoseconds.
    pub simulated_ns: u128,
    /// The part of it after the faults ended.
    pub healing_ns: u128,
}

impl Tally {
    /// The number of events without crashes and wrong starts: those continue even if nothing else happens.
    pub(super) const fn events_without_crashes(&self) -> u64 {
        self.events.saturating_sub(self.crashes).saturating_sub(self.wrong_starts)
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.events += other.events;
        self.delivered += other.delivered;
        self.duplicated += other.duplicated;
        self.lost += other.lost;
        self.expired += other.expired;
        self.flushed += other.flushed;
        self.crashes += other.crashes;
        self.lossy_crashes += other.lossy_crashes;
        self.wrong_starts += other.wrong_starts;
        self.refused_starts += other.refused_starts;
        self.slow_disks += other.slow_disks;
        self.slow_links += other.slow_links;
        self.narrow_links += other.narrow_links;
        self.lost_nodes += other.lost_nodes;
        self.pauses += other.pauses;
        self.partitions += other.partitions;
        self.clock_steps += other.clock_steps;
        self.target_changes += other.target_changes;
        self.targeted_faults += other.targeted_faults;
        self.requests += other.requests;
        self.answered += other.answered;
        self.simulated_ns += other.simulated_ns;
        self.healing_ns += other.healing_ns;
    }
}

/// An action and its virtual time.
pub(super) type Timed<S> = (u64, ActionOf<S>);

/// The record of a run so far.
pub(super) struct RunRecord<S: Simulated> {
    pub(super) tally: Tally,
    pub(super) digest: Digest,
    pub(super) open_requests: OpenRequests,
    pub(super) feature_pairs: FeaturePairs,
    timeline: Timeline,
    /// The number of requests drawn.
    pub(super) requests_drawn: u64,
    /// The `sometimes` properties that were not reached yet, by index.
    unreached: Vec<usize>,
    /// The states of [`Simulated::must_reach`] that were not reached yet, by index.
    missed: Vec<usize>,
    /// The event at which the canary property is violated.
    pub(super) canary: Option<u64>,
    /// All actions so far, if they are to be recorded.
    pub(super) actions: Option<Vec<Timed<S>>>,
}

impl<S: Simulated> RunRecord<S> {
    pub(super) fn new(rules: &Rules<S>) -> Self {
        let properties = rules.properties().iter().enumerate();
        let sometimes = properties.filter(|(_, property)| property.kind == Kind::Sometimes);
        Self {
            tally: Tally::default(),
            digest: Digest::new(),
            open_requests: OpenRequests::default(),
            feature_pairs: FeaturePairs::default(),
            timeline: Timeline::default(),
            requests_drawn: 0,
            unreached: sometimes.map(|(at, _)| at).collect(),
            missed: (0..rules.spec().must_reach().len()).collect(),
            canary: None,
            actions: None,
        }
    }

    /// The same record, with requests that were open before.
    pub(super) fn with_open_requests(self, open_requests: OpenRequests) -> Self {
        Self { open_requests, ..self }
    }

    /// Records an action at `now`, with its node's transition and the world after it.
    ///
    /// # Errors
    /// The name of the violated property.
    pub(super) fn note(
        &mut self,
        rules: &Rules<S>,
        now: u64,
        action: &ActionOf<S>,
        passage: Option<&Transition<S>>,
        after: &World<S>,
    ) -> Result<(), &'static str> {
        self.count(action);
        self.tally.refused_starts += u64::from(passage.is_some_and(Transition::is_refused_start));
        self.digest.note::<S>(now, action);
        if let Some(actions) = &mut self.actions {
            actions.push((now, action.clone()));
        }
        let answered = self.open_requests.note(rules.spec(), action, passage);
        if let Some(property) = rules.violated(after) {
            return Err(property);
        }
        self.tally.answered += answered?;
        self.timeline.now = now;
        observe_time(rules.spec(), &mut self.timeline, action, passage, after)?;
        self.unreached.retain(|at| match rules.properties().get(*at).map(|property| &property.claim) {
            Some(Claim::State(holds)) => !holds(after),
            _ => false,
        });
        let required = rules.spec().must_reach();
        self.missed.retain(|at| required.get(*at).is_some_and(|(_, holds)| !holds(after)));
        if self.canary == Some(self.tally.events) { Err(CANARY) } else { Ok(()) }
    }

    /// Records an action that was refused, so that the trace shows it.
    pub(super) fn note_withheld(&mut self, now: u64, action: ActionOf<S>) {
        if let Some(actions) = &mut self.actions {
            actions.push((now, action));
        }
    }

    /// The `sometimes` properties and the required states, and whether each was reached.
    pub(super) fn reached(&self, rules: &Rules<S>) -> Vec<(&'static str, bool)> {
        let properties = rules.properties().iter().enumerate();
        let sometimes = properties.filter(|(_, property)| property.kind == Kind::Sometimes);
        let sometimes = sometimes.map(|(at, property)| (property.name, !self.unreached.contains(&at)));
        let required = rules.spec().must_reach().iter().enumerate();
        sometimes.chain(required.map(|(at, (name, _))| (*name, !self.missed.contains(&at)))).collect()
    }

    fn count(&mut self, action: &ActionOf<S>) {
        let tally = &mut self.tally;
        tally.events += 1;
        match action {
            Action::Deliver(..) => tally.delivered += 1,
            Action::Duplicate(..) => tally.duplicated += 1,
            Action::Drop(_) => tally.lost += 1,
            Action::Fire(..) => tally.expired += 1,
            Action::Request(..) => tally.requests += 1,
            Action::Flush(_) => tally.flushed += 1,
            Action::Crash(..) => tally.crashes += 1,
            Action::WrongStart(..) => tally.wrong_starts += 1,
            Action::Inbox(..) | Action::Tick(..) => {}
        }
    }
}

/// Calls [`Simulated::observe_time`] for an action.
pub(super) fn observe_time<S: Simulated>(
    spec: &S,
    timeline: &mut Timeline,
    action: &ActionOf<S>,
    passage: Option<&Transition<S>>,
    after: &World<S>,
) -> Result<(), &'static str> {
    let outputs: SmallVec<[_; 4]> = passage.into_iter().flat_map(Transition::outputs).collect();
    spec.observe_time(timeline, action, &outputs, after)
}

/// The requests without an answer, and the node that each was made of.
#[derive(Clone, Debug, Default)]
pub(super) struct OpenRequests {
    open: Vec<(NodeId, u64)>,
}

impl OpenRequests {
    /// The requests without an answer, whose nodes have not crashed since.
    pub(super) fn open(&self) -> &[(NodeId, u64)] {
        &self.open
    }

    /// Records an action's request and answers. Returns the number of answers.
    ///
    /// # Errors
    /// [`ANSWERED_ONCE`], if an answer matches no open request.
    pub(super) fn note<S: Simulated>(
        &mut self,
        spec: &S,
        action: &ActionOf<S>,
        passage: Option<&Transition<S>>,
    ) -> Result<u64, &'static str> {
        if let Action::Request(node, request, _) = action
            && let Some(number) = spec.request_number(request)
        {
            self.open.push((*node, number));
        }
        let outputs = passage.into_iter().flat_map(Transition::outputs);
        let answers = outputs.filter_map(|output| match output {
            Output::Notify(notice) => spec.answered_number(notice),
            _ => None,
        });
        let mut answered = 0;
        for number in answers {
            let place = self.open.iter().position(|(_, open)| *open == number).ok_or(ANSWERED_ONCE)?;
            self.open.swap_remove(place);
            answered += 1;
        }
        if let Action::Crash(node, ..) | Action::WrongStart(node, ..) = action {
            self.open.retain(|(asked, _)| asked != node);
        }
        Ok(answered)
    }
}
