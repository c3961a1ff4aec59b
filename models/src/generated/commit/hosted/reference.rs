//! The reference of a dispatcher: it gets the same inputs, and computes each action from flat lists.

mod callers;
mod calls;
mod scans;

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate::commit::participant::{self, Phase, Refusal};
use quorate::commit::{Outcome, Participant, Rejection, TxId, Vote};
use quorate::id::{NodeId, RequestId};
use quorate::internal::commit::{
    Action, AfterReport, Call, CallFailure, CallLimits, CallSuccess, Event, Notice, Receipt, Request, Roster,
    Slot,
};
use quorate::time::Time;

use super::resources::Work;
use super::told::{Told, shortened};
use callers::Caller;
use calls::Calls;
use scans::Scans;

const REFUSALS_OF_OPERATORS: [Refusal; 3] =
    [Refusal::NotInDoubt, Refusal::TooManyResolved, Refusal::NothingToForget];

/// An action of the dispatcher.
#[derive(Debug, PartialEq)]
pub(super) enum Expected {
    Submit(Slot, participant::Request),
    Request(Request<Work>),
    List { slot: Slot, is_survey: bool },
    Report(Report),
    AbortOrphan(Slot, TxId),
    ConfirmDamage(Slot, TxId),
    Answer(RequestId, Told),
    Drained,
}

/// An event for the operator.
#[derive(Debug, PartialEq)]
pub(super) enum Report {
    Failed(String, Option<TxId>),
    NotPrepared(String, TxId, String),
    Overdue(TxId),
    InDoubt(TxId),
    WrittenOff(TxId),
    Damage(TxId, NodeId, Outcome),
    Rejected(NodeId, Rejection),
    Orphan(String, TxId),
    Unfinished(usize),
    Crowded(String, usize),
    Foreign(String, String),
}

#[derive(Debug)]
struct Resource {
    name: &'static str,
    /// `None` once the resource is written off.
    calls: Option<Calls>,
    scans: Scans,
    max_prepared: Option<usize>,
    /// The unfinished branches of an earlier start.
    inherited: Vec<TxId>,
}

#[derive(Debug)]
pub(super) struct Reference {
    me: NodeId,
    limits: CallLimits,
    roster: Arc<Roster>,
    resources: BTreeMap<Slot, Resource>,
    /// Those that wait or have places, oldest first.
    callers: Vec<Caller>,
    refusal: Option<Refusal>,
    unfinished: usize,
    is_draining: bool,
    /// The actions of the current step, without its calls.
    expected: Vec<Expected>,
    /// The states of `must_reach` that were reached.
    pub(super) states: Vec<&'static str>,
}

impl Reference {
    pub(super) const fn new(me: NodeId, roster: Arc<Roster>, limits: CallLimits) -> Self {
        Self {
            me,
            limits,
            roster,
            resources: BTreeMap::new(),
            callers: Vec::new(),
            refusal: None,
            unfinished: 0,
            is_draining: false,
            expected: Vec::new(),
            states: Vec::new(),
        }
    }

    pub(super) fn attach(
        &mut self,
        name: &'static str,
        slot: Slot,
        participant: &Participant<Work>,
        concurrency: Option<usize>,
    ) {
        let select = |wanted: fn(Phase) -> bool| {
            Vec::from_iter(participant.transactions().filter(|(_, phase)| wanted(*phase)).map(|(tx, _)| tx))
        };
        let in_doubt = select(|phase| phase == Phase::InDoubt { heuristic: None });
        let inherited = select(|phase| !matches!(phase, Phase::Finished(_)));
        let calls = Some(Calls::new(self.limits.max_calls, concurrency, in_doubt));
        self.resources
            .insert(slot, Resource { name, calls, scans: Scans::default(), max_prepared: None, inherited });
    }

    pub(super) fn limit_prepared(&mut self, slot: Slot, limit: usize) {
        if let Some(resource) = self.resources.get_mut(&slot).filter(|it| it.calls.is_some()) {
            resource.max_prepared = Some(limit);
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.callers.is_empty() && self.resources.values().flat_map(|it| &it.calls).all(Calls::is_idle)
    }

    pub(super) fn on_notice(&mut self, notice: &Notice<Work>, now: Time) {
        match *notice {
            Notice::Coordinator(ref notice) => self.on_coordinator(notice, now),
            Notice::Participant(slot, ref notice) => self.on_participant(slot, notice),
            Notice::Prepare { slot, tx, work, ref class } => {
                if let Some(calls) = self.calls(slot) {
                    calls.prepare(tx, work, class.clone());
                    self.set_busy(tx, slot, true);
                }
            }
            Notice::Tick => self.on_tick(now),
            Notice::Handled(id) => {
                self.expected
                    .push(Expected::Answer(id, self.refusal.take().map_or(Told::Handled, Told::NotResolved)));
            }
            Notice::Unfinished(count) => {
                self.unfinished = count;
                self.is_draining = true;
            }
            Notice::Declined { tx, from, ref reason } => _ = self.blame(tx, self.name(from), reason.clone()),
            Notice::LacksVote(tx, node) => self.lacks_vote(tx, node),
        }
        self.settle_callers();
        let is_drained = self.is_draining && self.unfinished == 0 && !self.has_applicants();
        if is_drained && matches!(notice, Notice::Tick | Notice::Unfinished(_)) {
            self.is_draining = false;
            self.expected.push(Expected::Drained);
        }
    }

    fn on_participant(&mut self, slot: Slot, notice: &participant::Notice<Work>) {
        use participant::Notice;
        let Some(Resource { name, calls: Some(calls), .. }) = self.resources.get_mut(&slot) else { return };
        let mut report = |report| self.expected.push(Expected::Report(report));
        match *notice {
            Notice::Commit { tx, work, .. } => calls.end(tx, Call::Commit(work.into())),
            Notice::Abort { tx, .. } => calls.end(tx, Call::Abort),
            Notice::Refused { tx, reason: Refusal::AlreadyFinished } => {
                if !calls.knows(tx) {
                    report(Report::Orphan((*name).into(), tx));
                }
                self.expected.push(Expected::AbortOrphan(slot, tx));
            }
            Notice::Refused { reason, .. } if REFUSALS_OF_OPERATORS.contains(&reason) => {
                self.refusal = Some(reason);
            }
            Notice::HeuristicDamage { tx, heuristic_outcome, .. } => {
                report(Report::Damage(tx, self.me, heuristic_outcome));
                self.expected.push(Expected::ConfirmDamage(slot, tx));
            }
            Notice::InDoubt { tx } => report(Report::InDoubt(tx)),
            Notice::WrittenOff { tx } => report(Report::WrittenOff(tx)),
            Notice::Rejected { from, reason } => report(Report::Rejected(from, reason)),
            _ => {}
        }
    }

    fn on_tick(&mut self, now: Time) {
        for (&slot, resource) in &mut self.resources {
            let Some(calls) = &mut resource.calls else { continue };
            calls.retry(self.limits.max_calls);
            self.states.extend(calls.has_waiting_classes().then_some("the prepares of two classes wait"));
            self.expected
                .extend(resource.scans.begin(now).map(|is_survey| Expected::List { slot, is_survey }));
        }
        self.expire_callers(now);
    }

    pub(super) fn reported(&mut self, step: AfterReport) {
        let (AfterReport::AbortOrphan(slot, tx) | AfterReport::ConfirmDamage(slot, tx)) = step;
        let Some(Resource { calls: Some(calls), scans, .. }) = self.resources.get_mut(&slot) else { return };
        if matches!(step, AfterReport::AbortOrphan(..)) {
            scans.due = Time::ZERO;
            calls.end(tx, Call::Abort);
        } else if !calls.knows(tx) {
            self.expected.push(Expected::Submit(slot, participant::Request::Done { tx }));
        }
    }

    pub(super) fn returned(
        &mut self,
        slot: Slot,
        tx: TxId,
        call: &Call<Work>,
        result: &Result<CallSuccess, CallFailure>,
    ) {
        if let Call::Prepare(_) = call {
            self.prepare_returned(slot, tx, result);
            return self.settle_callers();
        }
        let resource = self.resources.get_mut(&slot).unwrap();
        if result.is_ok() {
            resource.inherited.retain(|other| *other != tx);
        } else {
            self.expected.push(Expected::Report(Report::Failed(resource.name.into(), Some(tx))));
        }
        if let Some(calls) = &mut resource.calls {
            calls.ending_returned(tx, result.is_ok());
            self.expected
                .extend(result.is_ok().then_some(Expected::Submit(slot, participant::Request::Done { tx })));
        }
        self.set_busy(tx, slot, false);
        self.settle_callers();
    }

    fn prepare_returned(&mut self, slot: Slot, tx: TxId, result: &Result<CallSuccess, CallFailure>) {
        let name = self.resources[&slot].name;
        let vote = result.as_ref().ok().map(|it| it.vote);
        let cause = result.as_ref().err().map(|it| it.0.to_string());
        if matches!(vote, None | Some(Vote::No)) {
            if slot == Slot::MAIN {
                self.expected
                    .push(Expected::Request(Request::Decline { tx, reason: cause.clone().map(shortened) }));
            }
            let is_told = self.blame(tx, name.into(), cause.clone());
            let untold = cause.filter(|_| !is_told).map(|cause| Report::NotPrepared(name.into(), tx, cause));
            self.expected.extend(untold.map(Expected::Report));
        }
        let has_left_nothing = matches!(vote, Some(Vote::No | Vote::ReadOnly));
        let receipt = result.as_ref().ok().and_then(|it| it.receipt.clone()).filter(|_| !has_left_nothing);
        if !self
            .calls(slot)
            .is_some_and(|calls| calls.prepare_returned(tx, has_left_nothing, receipt.clone()))
        {
            return;
        }
        self.expected.push(match (vote, receipt) {
            (_, Some(text)) => Expected::Request(Request::Prepared(Receipt { slot, tx, text })),
            (Some(vote), None) => Expected::Submit(slot, participant::Request::Vote { tx, vote }),
            (None, None) => Expected::Submit(slot, participant::Request::Fail { tx }),
        });
        if has_left_nothing {
            self.set_busy(tx, slot, false);
        }
    }

    pub(super) fn stop(&mut self) {
        self.resources.values_mut().for_each(|resource| resource.calls = None);
        self.dismiss_callers();
        self.expected
            .extend((self.unfinished > 0).then_some(Expected::Report(Report::Unfinished(self.unfinished))));
    }

    /// Compares the actions of one step with the expected ones. `is_surveying` describes the scan of a slot.
    pub(super) fn judge(&mut self, actions: &[Action<Work>], is_surveying: &dyn Fn(Slot) -> bool) {
        for action in actions {
            let actual = match *action {
                Action::Call { owner, tx, ref call, ref receipt } => {
                    let next = self.calls(owner.slot).and_then(Calls::next);
                    let is_next = next.as_ref().is_some_and(|(next_tx, next_call, next_receipt)| {
                        (*next_tx, next_call) == (tx, call)
                            && (next_receipt.is_none() || next_receipt == receipt)
                    });
                    assert!(is_next, "expected the call {next:?}, not {action:?}");
                    continue;
                }
                Action::Submit(slot, request) => Expected::Submit(slot, request),
                Action::Request(ref request) => Expected::Request(request.clone()),
                Action::List(owner) => {
                    Expected::List { slot: owner.slot, is_survey: is_surveying(owner.slot) }
                }
                Action::Report(ref event) => Expected::Report(Report::new(event.clone())),
                Action::Reported(step) => {
                    let is_early = self.expected.iter().any(|it| matches!(it, Expected::Report(_)));
                    assert!(!is_early, "{step:?} follows its report");
                    match step {
                        AfterReport::AbortOrphan(slot, tx) => Expected::AbortOrphan(slot, tx),
                        AfterReport::ConfirmDamage(slot, tx) => Expected::ConfirmDamage(slot, tx),
                    }
                }
                Action::Answer(id, ref result) => Expected::Answer(id, Told::new(result.clone())),
                Action::Drained => Expected::Drained,
            };
            let Some(at) = self.expected.iter().position(|it| *it == actual) else {
                panic!("expected one of {:?}, not {actual:?}", self.expected)
            };
            self.states.extend(self.expected.remove(at).state());
        }
        assert!(self.expected.is_empty(), "expected {:?} beside {actions:?}", self.expected);
        for calls in self.resources.values_mut().flat_map(|it| &mut it.calls) {
            assert_eq!(calls.next(), None, "each call begins as soon as its limits allow");
        }
    }

    fn calls(&mut self, slot: Slot) -> Option<&mut Calls> {
        self.resources.get_mut(&slot)?.calls.as_mut()
    }
}

impl Expected {
    const fn state(&self) -> Option<&'static str> {
        Some(match self {
            Self::Report(Report::Orphan(..)) => "a scan aborts an orphan",
            Self::Report(Report::Foreign(..)) => "a survey reports a foreign branch",
            Self::Report(Report::Crowded(..)) => "a transaction gets no place in time",
            Self::Report(Report::Damage(..)) => "a served resource reports damage",
            Self::Answer(_, Told::Report(..)) => "a hosted resource is written off",
            Self::Answer(_, Told::Stopped) => "a stop dismisses a waiting transaction",
            _ => return None,
        })
    }
}

impl Report {
    fn new(event: Event) -> Self {
        match event {
            Event::Failed { resource, tx, .. } => Self::Failed(resource, tx),
            Event::NotPrepared { resource, tx, cause, .. } => {
                Self::NotPrepared(resource, tx, cause.to_string())
            }
            Event::Overdue { tx, .. } => Self::Overdue(tx),
            Event::InDoubt { tx, .. } => Self::InDoubt(tx),
            Event::WrittenOff { tx, .. } => Self::WrittenOff(tx),
            Event::HeuristicDamage { tx, participant, heuristic_outcome, .. } => {
                Self::Damage(tx, participant, heuristic_outcome)
            }
            Event::Rejected { from, reason, .. } => {
                assert_eq!(reason, Rejection::TooLate, "valid messages are never rejected");
                Self::Rejected(from, reason)
            }
            Event::OrphanAborted { resource, tx, .. } => Self::Orphan(resource, tx),
            Event::Unfinished { count, .. } => Self::Unfinished(count),
            Event::Crowded { resource, limit, .. } => Self::Crowded(resource, limit),
            Event::ForeignBranch { resource, branch, .. } => Self::Foreign(resource, branch.to_string()),
            other => panic!("no reference expects {other:?}"),
        }
    }
}
