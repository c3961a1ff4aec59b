//! The record of a run: counts, requests without an answer, reached properties, the trace hash.

use std::ops::AddAssign;

use quorate::id::NodeId;
use serde::Serialize;

use super::digest::Digest;
use super::erased::{AnySimulated, Effects};
use super::features::FeaturePairs;
use super::timeline::Timeline;
use super::{ANSWERED_ONCE, CANARY};
use crate::basics::Kind;
use crate::erased::{AnyAction, AnyWorld};
use crate::world::Action;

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
    /// The number of events other than crashes and wrong starts. The simulator keeps injecting those even
    /// when the protocol is idle, so they are no sign of activity.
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
pub(super) type Timed = (u64, AnyAction);

/// The record of a run so far.
pub(super) struct RunRecord {
    pub(super) tally: Tally,
    pub(super) digest: Digest,
    pub(super) open_requests: OpenRequests,
    pub(super) feature_pairs: FeaturePairs,
    pub(super) timeline: Timeline,
    /// The number of requests generated so far, which is also the serial number of the next one.
    pub(super) requests_drawn: u64,
    /// The `sometimes` properties that were not reached yet, by index.
    unreached: Vec<usize>,
    /// The states of [`must_reach`](super::Simulated::must_reach) that were not reached yet, by index.
    missed: Vec<usize>,
    /// The number of the event at which to report a fake violation (`CANARY`), to test that failures are
    /// noticed.
    pub(super) canary: Option<u64>,
    /// All actions so far, if they are to be recorded.
    pub(super) actions: Option<Vec<Timed>>,
}

impl RunRecord {
    pub(super) fn new(rules: &dyn AnySimulated) -> Self {
        let properties = rules.rules().properties().enumerate();
        let sometimes = properties.filter(|(_, (_, kind))| *kind == Kind::Sometimes);
        Self {
            tally: Tally::default(),
            digest: Digest::new(),
            open_requests: OpenRequests::default(),
            feature_pairs: FeaturePairs::default(),
            timeline: Timeline::default(),
            requests_drawn: 0,
            unreached: sometimes.map(|(at, _)| at).collect(),
            missed: (0..required_states(rules).count()).collect(),
            canary: None,
            actions: None,
        }
    }

    /// Returns this record with `open_requests` carried over from an earlier part of the run.
    pub(super) fn with_open_requests(self, open_requests: OpenRequests) -> Self {
        Self { open_requests, ..self }
    }

    /// Records an action at `now`, with its effects and the world after it.
    ///
    /// # Errors
    /// The name of the violated property.
    pub(super) fn note(
        &mut self,
        rules: &dyn AnySimulated,
        now: u64,
        action: &AnyAction,
        effects: &Effects,
        after: &AnyWorld,
    ) -> Result<(), &'static str> {
        self.count(action);
        self.tally.refused_starts += u64::from(effects.refused_start);
        self.digest.note(now, action);
        if let Some(actions) = &mut self.actions {
            actions.push((now, action.clone()));
        }
        let answered = self.open_requests.note(action, effects);
        if let Some(property) = rules.violated(after) {
            return Err(property);
        }
        self.tally.answered += answered?;
        if let Some(property) = effects.violated_in_time {
            return Err(property);
        }
        self.unreached.retain(|at| rules.predicate(*at, after) == Some(false));
        self.missed.retain(|at| !rules.is_in_required_state(*at, after));
        if self.canary == Some(self.tally.events) { Err(CANARY) } else { Ok(()) }
    }

    /// Records an action that was refused, so that the trace shows it.
    pub(super) fn note_withheld(&mut self, now: u64, action: AnyAction) {
        if let Some(actions) = &mut self.actions {
            actions.push((now, action));
        }
    }

    /// The `sometimes` properties and the required states, and whether each was reached.
    pub(super) fn reached(&self, rules: &dyn AnySimulated) -> Vec<(&'static str, bool)> {
        let properties = rules.rules().properties().enumerate();
        let sometimes = properties.filter(|(_, (_, kind))| *kind == Kind::Sometimes);
        let sometimes = sometimes.map(|(at, (name, _))| (name, !self.unreached.contains(&at)));
        let required = required_states(rules).enumerate();
        sometimes.chain(required.map(|(at, name)| (name, !self.missed.contains(&at)))).collect()
    }

    fn count(&mut self, action: &AnyAction) {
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

/// The names of the states that a campaign must reach.
fn required_states(rules: &dyn AnySimulated) -> impl Iterator<Item = &'static str> {
    (0..).map_while(|index| rules.required_state(index))
}

/// The requests that have not been answered yet, as pairs of the receiving node and the request number.
#[derive(Clone, Debug, Default)]
pub(super) struct OpenRequests {
    open: Vec<(NodeId, u64)>,
}

impl OpenRequests {
    /// The unanswered requests. Those whose node has crashed since are not included, because no answer is
    /// expected.
    pub(super) fn open(&self) -> &[(NodeId, u64)] {
        &self.open
    }

    /// Records an action's request and answers. Returns the number of answers.
    ///
    /// # Errors
    /// [`ANSWERED_ONCE`], if an answer matches no open request.
    pub(super) fn note(&mut self, action: &AnyAction, effects: &Effects) -> Result<u64, &'static str> {
        self.open.extend(effects.asked);
        for number in &effects.answered {
            let place = self.open.iter().position(|(_, open)| open == number).ok_or(ANSWERED_ONCE)?;
            self.open.swap_remove(place);
        }
        if let Action::Crash(node, ..) | Action::WrongStart(node, ..) = action {
            self.open.retain(|(asked, _)| asked != node);
        }
        Ok(effects.answered.len() as u64)
    }
}
