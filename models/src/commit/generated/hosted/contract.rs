//! What resources, callers and operators may rely on in a dispatcher: limits, deadlines and reports. Any order that keeps them passes.
//!
//! `resources.rs` judges the outcomes of the transactions.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::time::Duration;

use quorate::commit::participant::{self, Phase};
use quorate::commit::{Nodes, Participant, Rejection, TxId, Vote, coordinator};
use quorate::id::{NodeId, RequestId};
use quorate::internal::commit::{
    Action, AfterReport, Answer, Call, CallLimits, Error, Event, Notice, Request, Slot,
};
use quorate::time::Time;

use super::resources::{Listing, Work};

/// The longest time in which a coordinator answers a transaction: two timeouts for a place, three for each vote, one for the outcome,
/// and one for the precision of ticks.
pub(super) fn answer_time(vote_timeout: Duration, resources: u32) -> Duration {
    vote_timeout * (3 * resources + 4)
}

/// A branch that has not ended.
#[derive(Debug, Default)]
struct Branch {
    /// Its participants followed by its coordinator, and the number of its prepare in the order of arrival.
    class: Nodes,
    arrival: usize,
    takes_place: bool,
    awaits_prepare: bool,
    is_preparing: bool,
    has_outcome: bool,
    is_ending: bool,
    has_failed: bool,
}

#[derive(Debug, Default)]
struct Resource {
    branches: BTreeMap<TxId, Branch>,
    max_prepares: usize,
    max_prepared: Option<usize>,
}

#[derive(Debug)]
struct Caller {
    since: Time,
    resources: u32,
    /// When its request was passed to the host.
    admitted_at: Option<Time>,
    has_id: bool,
    /// Whether one of its resources is written off, so that it never begins.
    is_doomed: bool,
}

#[derive(Debug)]
pub(super) struct Contract {
    limits: CallLimits,
    /// Those that may be called.
    resources: BTreeMap<Slot, Resource>,
    callers: BTreeMap<RequestId, Caller>,
    /// The branches of other stores, and since when the surveys list them. `None` once one is reported.
    foreign: BTreeMap<(Slot, String), Option<Time>>,
    arrivals: usize,
    has_had_callers: bool,
    is_stopped: bool,
    /// Recognises the report that the current step owes to the operator.
    owed: Option<fn(&Event) -> bool>,
    /// The branches of other stores that the current step must report.
    overdue: BTreeSet<String>,
    /// The states of `must_reach` that were reached.
    pub(super) states: Vec<&'static str>,
}

impl Resource {
    fn count(&self, wanted: impl Fn(&Branch) -> bool) -> usize {
        self.branches.values().filter(|it| wanted(it)).count()
    }
}

/// The inputs of the dispatcher.
impl Contract {
    pub(super) const fn new(limits: CallLimits) -> Self {
        Self {
            limits,
            resources: BTreeMap::new(),
            callers: BTreeMap::new(),
            foreign: BTreeMap::new(),
            arrivals: 0,
            has_had_callers: false,
            is_stopped: false,
            owed: None,
            overdue: BTreeSet::new(),
            states: Vec::new(),
        }
    }

    pub(super) fn attach(&mut self, slot: Slot, participant: &Participant<Work>, concurrency: Option<usize>) {
        let resource = self.resources.entry(slot).or_default();
        resource.max_prepares = concurrency.unwrap_or(usize::MAX).clamp(1, self.limits.max_calls);
        for (tx, phase) in participant.transactions() {
            if slot != Slot::MAIN && !matches!(phase, Phase::Finished(_)) {
                resource.branches.entry(tx).or_default().takes_place = true;
            }
        }
    }

    /// A limit binds only if the resource has had one since before the first transaction.
    pub(super) fn limit_prepared(&mut self, slot: Slot, limit: usize) {
        if let Some(resource) = self.resources.get_mut(&slot)
            && (resource.max_prepared.is_some() || !self.has_had_callers)
        {
            resource.max_prepared = Some(limit);
        }
    }

    pub(super) fn begin(&mut self, id: RequestId, resources: usize, now: Time) {
        self.has_had_callers = true;
        let resources = resources.try_into().unwrap();
        self.callers
            .insert(id, Caller { since: now, resources, admitted_at: None, has_id: false, is_doomed: false });
    }

    pub(super) fn on_notice(&mut self, notice: &Notice<Work>) {
        use coordinator::Notice as Coordinator;
        use participant::Notice::{Abort, Commit, HeuristicDamage, InDoubt, WrittenOff};

        match *notice {
            Notice::Prepare { slot, tx, ref class, .. } => {
                self.arrivals += 1;
                let Some(resource) = self.resources.get_mut(&slot) else { return };
                let class = class.iter().copied().chain([tx.coordinator]).collect();
                let new = Branch { class, arrival: self.arrivals, ..Branch::default() };
                resource.branches.entry(tx).or_insert(Branch {
                    takes_place: true,
                    awaits_prepare: true,
                    ..new
                });
            }
            Notice::Participant(slot, Commit { tx, .. } | Abort { tx, .. }) => self.instruct(slot, tx),
            Notice::Participant(_, HeuristicDamage { .. })
            | Notice::Coordinator(Coordinator::HeuristicDamage { .. }) => {
                self.owed = Some(|it| matches!(it, Event::HeuristicDamage { .. }));
            }
            Notice::Participant(Slot::MAIN, InDoubt { .. }) => {
                self.owed = Some(|it| matches!(it, Event::InDoubt { .. }));
            }
            Notice::Participant(Slot::MAIN, WrittenOff { .. }) => {
                self.owed = Some(|it| matches!(it, Event::WrittenOff { .. }));
            }
            Notice::Coordinator(Coordinator::Overdue { .. }) => {
                self.owed = Some(|it| matches!(it, Event::Overdue { .. }));
            }
            Notice::Coordinator(Coordinator::Begun { id, .. }) => {
                self.callers.get_mut(&id).unwrap().has_id = true;
            }
            Notice::Coordinator(Coordinator::WrittenOff { ref report, .. }) => {
                self.resources.retain(|slot, _| slot.node() != report.participant);
                self.states.push("a hosted resource is written off");
            }
            _ => {}
        }
    }

    /// The branch must commit or abort.
    pub(super) fn instruct(&mut self, slot: Slot, tx: TxId) {
        let Some(resource) = self.resources.get_mut(&slot) else { return };
        let branch = resource.branches.entry(tx).or_default();
        branch.has_outcome = true;
        branch.awaits_prepare = false;
    }

    /// A call has returned. Without a vote, it has failed.
    pub(super) fn returned(&mut self, slot: Slot, tx: TxId, vote: Option<Vote>) {
        let Some(resource) = self.resources.get_mut(&slot) else { return };
        let branch = resource.branches.get_mut(&tx).expect("a running call");
        branch.is_preparing = false;
        let was_ending = take(&mut branch.is_ending);
        if was_ending && vote.is_none() {
            branch.has_failed = true;
            self.owed = Some(|it| matches!(it, Event::Failed { tx: Some(_), .. }));
        } else if was_ending || (!branch.has_outcome && matches!(vote, Some(Vote::No | Vote::ReadOnly))) {
            resource.branches.remove(&tx);
        }
    }

    /// A list has arrived. `None` if it has failed.
    pub(super) fn listed(&mut self, slot: Slot, listing: Option<&Listing>, now: Time) {
        let Some(listing) = listing else {
            self.owed = Some(|it| matches!(it, Event::Failed { tx: None, .. }));
            return;
        };
        let Some(foreign) = &listing.foreign else { return };
        self.foreign.retain(|(at, id), _| *at != slot || foreign.contains(id));
        for id in foreign {
            let since = self.foreign.entry((slot, id.clone())).or_insert(Some(now));
            self.overdue
                .extend(since.take_if(|it| now.since(*it) >= self.limits.vote_timeout).map(|_| id.clone()));
        }
    }

    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
        self.resources.clear();
    }

    pub(super) fn is_idle(&self) -> bool {
        self.callers.is_empty() && self.resources.values().all(|it| it.branches.is_empty())
    }
}

/// The judges of its actions.
impl Contract {
    pub(super) fn judge(&mut self, actions: &[Action<Work>], now: Time) {
        use coordinator::Request::{Begin, BeginInOrder};

        let mut has_reported = false;
        for action in actions {
            match action {
                Action::Call { owner, tx, call, .. } => self.judge_call(owner.slot, *tx, call),
                Action::Request(Request::Coordinator(
                    Begin { id, branches, .. } | BeginInOrder { id, branches, .. },
                )) => {
                    self.judge_admission(*id, branches, now);
                }
                Action::Submit(slot, participant::Request::Done { tx }) => {
                    assert!(!self.has(*slot, *tx), "{tx} is confirmed only after it has ended");
                }
                Action::Report(event) => {
                    has_reported = true;
                    self.judge_report(event);
                }
                Action::Reported(
                    AfterReport::AbortOrphan(slot, tx) | AfterReport::ConfirmDamage(slot, tx),
                ) => {
                    assert!(has_reported || self.has(*slot, *tx), "{action:?} follows its report");
                }
                Action::Answer(id, result) => self.judge_answer(*id, result, now),
                Action::Drained => {
                    assert!(
                        self.callers.values().all(|it| it.has_id || it.is_doomed),
                        "a clean stop waits for its queue, but {actions:?} leaves {:?}",
                        self.callers
                    );
                }
                _ => {}
            }
        }
        assert!(self.owed.is_none() && self.overdue.is_empty(), "a report is missing in {actions:?}");
        for resource in self.resources.values() {
            let is_due = |it: &Branch| it.has_outcome && !it.has_failed && !it.is_preparing;
            assert!(
                resource.count(is_due) == 0 || resource.count(|it| it.is_ending) > 0,
                "an outcome waits only for other outcomes: {resource:?}"
            );
            let is_full = resource.count(|it| it.is_preparing) == resource.max_prepares;
            for waiting in resource.branches.values().filter(|it| it.awaits_prepare) {
                assert!(
                    is_full || resource.count(|it| it.is_preparing && it.class == waiting.class) > 0,
                    "a prepare waits only for its own class, or for a full resource: {resource:?}"
                );
            }
        }
        for caller in self.callers.values() {
            if !caller.has_id && caller.admitted_at.is_some_and(|it| it < now) {
                self.states.push("a transaction waits for a congested link");
            }
            let limit = answer_time(self.limits.vote_timeout, caller.resources);
            assert!(now.since(caller.since) <= limit, "{caller:?} is answered in time");
            assert!(
                !self.is_stopped || (caller.admitted_at.is_some() && !caller.has_id),
                "a stop answers {caller:?}"
            );
        }
    }

    fn has(&self, slot: Slot, tx: TxId) -> bool {
        self.resources.get(&slot).is_some_and(|it| it.branches.contains_key(&tx))
    }

    fn judge_call(&mut self, slot: Slot, tx: TxId, call: &Call<Work>) {
        let resource = self.resources.get_mut(&slot).expect("no call follows a write-off or a stop");
        let branch = resource.branches.get_mut(&tx).expect("each call has an instruction");
        assert!(!branch.is_preparing && !branch.is_ending, "{tx} has one call at a time");
        if !matches!(call, Call::Prepare(_)) {
            assert!(branch.has_outcome, "{tx} ends only by its outcome");
            branch.is_ending = true;
            return assert!(resource.count(|it| it.is_ending) <= self.limits.max_calls, "max_calls holds");
        }
        assert!(take(&mut branch.awaits_prepare), "no prepare follows the outcome of {tx}");
        branch.is_preparing = true;
        let Branch { class, arrival, .. } = &resource.branches[&tx];
        assert!(resource.count(|it| it.is_preparing) <= resource.max_prepares, "the limit of prepares holds");
        let share = resource.count(|it| it.is_preparing && it.class == *class);
        assert!(share < resource.max_prepares.max(4), "one class leaves room for another");
        let overtaken = resource.count(|it| it.awaits_prepare && it.class == *class && it.arrival < *arrival);
        assert_eq!(overtaken, 0, "the prepares of a class begin in order");
        if resource.count(|it| it.awaits_prepare && it.class != *class) > 0 {
            self.states.push("the prepares of two classes wait");
        }
    }

    fn judge_admission(&mut self, id: RequestId, branches: &[(NodeId, Work)], now: Time) {
        let caller = self.callers.get_mut(&id).expect("an answered request never begins");
        caller.admitted_at = Some(now);
        let slots = branches.iter().filter_map(|(node, _)| Slot::of(*node));
        caller.is_doomed = slots.clone().any(|slot| !self.resources.contains_key(&slot));
        self.states
            .extend((now > caller.since).then_some("a transaction waits for a place, and then begins"));
        for resource in slots.filter_map(|slot| self.resources.get(&slot)) {
            let taken = resource.count(|it| it.takes_place);
            assert!(
                resource.max_prepared.is_none_or(|limit| taken < limit),
                "max_prepared holds: {resource:?}"
            );
        }
    }

    fn judge_report(&mut self, event: &Event) {
        self.owed.take_if(|is_owed| is_owed(event));
        self.states.push(match event {
            Event::OrphanAborted { .. } => "a scan aborts an orphan",
            Event::HeuristicDamage { .. } => "a served resource reports damage",
            Event::Crowded { .. } => "a transaction gets no place in time",
            Event::ForeignBranch { branch, .. } => {
                assert!(
                    self.overdue.remove(&branch.to_string()),
                    "{branch} is reported once, after vote_timeout"
                );
                "a survey reports a foreign branch"
            }
            Event::Rejected { reason, .. } => {
                return assert_eq!(*reason, Rejection::TooLate, "a valid message");
            }
            Event::StoreReplaced { .. } | Event::OutdatedStore(_) => {
                panic!("the store is the original: {event}")
            }
            _ => return,
        });
    }

    fn judge_answer(&mut self, id: RequestId, result: &Result<Answer, Error>, now: Time) {
        let Some(caller) = self.callers.remove(&id) else { return };
        let has_waited = now.since(caller.since) >= self.limits.vote_timeout;
        let is_justified = match result {
            Ok(Answer::Committed(tx)) => {
                has_waited
                    || self.resources.values().filter_map(|it| it.branches.get(tx)).all(|it| it.has_failed)
            }
            Err(Error::Busy) => has_waited || caller.admitted_at.is_some(),
            Err(Error::Unknown { .. } | Error::Stopped) => self.is_stopped,
            _ => true,
        };
        assert!(is_justified, "{result:?} is too early for {caller:?}");
        self.states.extend(
            matches!(result, Err(Error::Stopped)).then_some("a stop dismisses a waiting transaction"),
        );
    }
}
