//! When a transaction gets its places, and what its caller is told.

use quorate::commit::coordinator::{Notice, Phase, Refusal, Request};
use quorate::commit::{Mode, Outcome, TxId};
use quorate::id::{NodeId, RequestId};
use quorate::internal::commit::{self as hosted, Slot};
use quorate::time::Time;

use super::{Expected, Reference, Report};
use crate::generated::commit::hosted::resources::Work;
use crate::generated::commit::hosted::told::Told;

#[derive(Debug)]
pub(super) struct Caller {
    id: RequestId,
    branches: Vec<(NodeId, Work)>,
    stage: Stage,
    deadline: Time,
    is_answered: bool,
    /// The resources at which it has a place.
    places: Vec<Slot>,
    outcome: Option<Outcome>,
    /// The local resources that have not finished their part.
    busy: Vec<Slot>,
    blamed: Option<(String, Option<String>)>,
    awaited: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    Waiting,
    Beginning,
    Begun(TxId),
}

impl Caller {
    fn class(&self) -> impl Iterator<Item = NodeId> {
        self.branches.iter().map(|(node, _)| *node)
    }

    fn answer(&mut self, told: Told) -> Expected {
        self.is_answered = true;
        Expected::Answer(self.id, told)
    }

    fn verdict(&mut self, tx: TxId) -> Expected {
        self.answer(match (self.outcome, self.blamed.clone()) {
            (None, _) => Told::Unknown(Some(tx)),
            (Some(Outcome::Commit), _) => Told::Committed(tx),
            (_, Some((name, cause))) => Told::Aborted { tx, resource: Some(name), cause, awaited: None },
            (_, None) => Told::Aborted { tx, resource: None, cause: None, awaited: self.awaited.clone() },
        })
    }
}

/// Admission.
impl Reference {
    /// A caller asks for a transaction, with its branches in the order of their names.
    pub(in super::super) fn begin(&mut self, id: RequestId, branches: Vec<(NodeId, Work)>, now: Time) {
        let caller = Caller {
            id,
            branches,
            stage: Stage::Waiting,
            deadline: now.after(2 * self.limits.vote_timeout),
            is_answered: false,
            places: Vec::new(),
            outcome: None,
            busy: Vec::new(),
            blamed: None,
            awaited: None,
        };
        let has_queue =
            self.callers.iter().any(|it| it.stage == Stage::Waiting && it.class().eq(caller.class()));
        let may_begin = !has_queue && self.bottleneck(&caller).is_none();
        self.callers.push(caller);
        if may_begin {
            self.admit(self.callers.len() - 1);
        }
    }

    /// The first resource at which the class of `caller` has as many places as are free, and its limit.
    fn bottleneck(&self, caller: &Caller) -> Option<(&'static str, usize)> {
        caller.class().find_map(|node| {
            let (slot, resource) = self.resources.iter().find(|(slot, _)| slot.node() == node)?;
            let holders = Vec::from_iter(self.callers.iter().filter(|it| it.places.contains(slot)));
            let own = holders.iter().filter(|it| it.class().eq(caller.class())).count();
            let limit = resource.max_prepared?;
            (own + holders.len() + resource.inherited.len() >= limit).then_some((resource.name, limit))
        })
    }

    fn admit(&mut self, at: usize) {
        let caller = &mut self.callers[at];
        let local = self.resources.iter().filter(|(slot, _)| caller.class().any(|node| node == slot.node()));
        caller.places = local.filter(|(_, it)| it.max_prepared.is_some()).map(|(slot, _)| *slot).collect();
        caller.stage = Stage::Beginning;
        let has_local = caller.class().any(|node| node.0 > u64::from(u32::MAX));
        let mode = match self.roster.mode {
            _ if caller.branches.len() == 1 => Mode::PresumedNothing,
            Mode::PresumedCommit if has_local => Mode::PresumedNothing,
            mode => mode,
        };
        let id = caller.id;
        let branches = caller.branches.clone();
        self.expected.push(Expected::Request(hosted::Request::Coordinator(
            if self.roster.has_parallel_prepares {
                Request::Begin { id, mode, branches }
            } else {
                Request::BeginInOrder { id, mode, branches }
            },
        )));
    }

    /// Answers the callers whose transactions have finished, frees their places, and admits the oldest applicants.
    pub(super) fn settle_callers(&mut self) {
        for caller in self.callers.iter_mut().filter(|it| it.outcome.is_some()) {
            let Stage::Begun(tx) = caller.stage else { continue };
            caller.places.retain(|slot| self.resources[slot].calls.as_ref().is_some_and(|it| it.knows(tx)));
            if !caller.is_answered && caller.busy.is_empty() {
                self.expected.push(caller.verdict(tx));
            }
        }
        self.callers.retain(|it| !it.is_answered || !it.places.is_empty());
        while let Some(at) =
            self.callers.iter().position(|it| it.stage == Stage::Waiting && self.bottleneck(it).is_none())
        {
            self.admit(at);
            self.states.push("a transaction waits for a place, and then begins");
        }
    }

    /// Whether a clean stop must still wait for a transaction that has no id.
    pub(super) fn has_applicants(&self) -> bool {
        let is_applicant = |it: &Caller| it.stage == Stage::Beginning && !it.places.is_empty();
        self.callers.iter().any(|it| it.stage == Stage::Waiting || is_applicant(it))
    }

    pub(super) fn expire_callers(&mut self, now: Time) {
        for at in 0..self.callers.len() {
            let caller = &self.callers[at];
            match (caller.stage, self.bottleneck(caller)) {
                _ if caller.is_answered || now < caller.deadline => {}
                (Stage::Begun(tx), _) => self.expected.push(self.callers[at].verdict(tx)),
                (Stage::Waiting, Some((name, limit))) => {
                    self.expected.push(Expected::Report(Report::Crowded(name.into(), limit)));
                    self.expected.push(self.callers[at].answer(Told::Busy));
                }
                _ => {}
            }
        }
    }

    pub(super) fn dismiss_callers(&mut self) {
        for mut caller in self.callers.drain(..).filter(|it| !it.is_answered) {
            match caller.stage {
                Stage::Waiting => self.expected.push(caller.answer(Told::Stopped)),
                Stage::Beginning => {}
                Stage::Begun(tx) => self.expected.push(caller.verdict(tx)),
            }
        }
    }
}

/// Answers.
impl Reference {
    pub(super) fn on_coordinator(&mut self, notice: &Notice, now: Time) {
        let period = self.limits.vote_timeout;
        match *notice {
            Notice::Begun { id, tx } => {
                let caller = self.callers.iter_mut().find(|it| it.id == id).expect("a caller");
                let turns = if self.roster.has_parallel_prepares { 1 } else { caller.branches.len() };
                caller.stage = Stage::Begun(tx);
                caller.deadline = now.after(period * u32::try_from(3 * turns).unwrap());
            }
            Notice::Refused { id, reason } => {
                self.callers.retain(|it| it.id != id);
                let told = match reason {
                    Refusal::Full => Told::Busy,
                    Refusal::NotAParticipant(node) => Told::NoSuchResource(self.name(node)),
                    Refusal::DuplicateParticipant(node) => Told::DuplicateResource(self.name(node)),
                    Refusal::WrittenOff(node) => Told::WrittenOff(self.name(node)),
                    other => Told::Refused(other),
                };
                self.expected.push(Expected::Answer(id, told));
            }
            Notice::Decided { tx, outcome } => {
                if let Some(caller) = self.caller(tx) {
                    caller.outcome = Some(outcome);
                    caller.deadline = now.after(period);
                }
            }
            Notice::Status { id, phase, ref awaited } => {
                let told = match phase {
                    Some(Phase::Decided(it)) => {
                        Told::Decided(it, awaited.iter().map(|it| self.name(*it)).collect())
                    }
                    Some(_) => Told::Undecided,
                    None => Told::Forgotten,
                };
                self.expected.push(Expected::Answer(id, told));
            }
            Notice::WrittenOff { id, ref report } => {
                self.write_off(report.participant, &report.transactions);
                self.expected.push(Expected::Answer(
                    id,
                    Told::Report(report.participant, report.transactions.clone()),
                ));
            }
            Notice::Overdue { tx, .. } => self.expected.push(Expected::Report(Report::Overdue(tx))),
            Notice::HeuristicDamage { tx, participant, heuristic_outcome } => {
                self.expected.push(Expected::Report(Report::Damage(tx, participant, heuristic_outcome)));
            }
            Notice::Rejected { from, reason } => {
                self.expected.push(Expected::Report(Report::Rejected(from, reason)));
            }
            _ => {}
        }
    }

    fn write_off(&mut self, node: NodeId, transactions: &[(TxId, Option<Outcome>)]) {
        let Some((&slot, resource)) = self.resources.iter_mut().find(|(slot, _)| slot.node() == node) else {
            return;
        };
        resource.calls = None;
        resource.max_prepared = None;
        transactions.iter().for_each(|(tx, _)| self.set_busy(*tx, slot, false));
    }

    pub(super) fn set_busy(&mut self, tx: TxId, slot: Slot, is_busy: bool) {
        if let Some(caller) = self.caller(tx) {
            caller.busy.retain(|other| *other != slot);
            caller.busy.extend(is_busy.then_some(slot));
        }
    }

    /// Returns whether a caller will be told of this resource.
    pub(super) fn blame(&mut self, tx: TxId, resource: String, cause: Option<String>) -> bool {
        let caller = self.caller(tx).filter(|it| !it.is_answered && it.blamed.is_none());
        caller.map(|caller| caller.blamed = Some((resource, cause))).is_some()
    }

    pub(super) fn lacks_vote(&mut self, tx: TxId, node: NodeId) {
        let name = self.name(node);
        if let Some(caller) = self.caller(tx) {
            assert!(caller.class().any(|it| it == node), "{tx} awaits only its own resources, not {name}");
            caller.awaited = Some(name);
        }
    }

    fn caller(&mut self, tx: TxId) -> Option<&mut Caller> {
        self.callers.iter_mut().find(|it| it.stage == Stage::Begun(tx))
    }

    pub(in super::super) fn name(&self, node: NodeId) -> String {
        let found = self.roster.nodes.iter().find(|(_, named)| **named == node);
        found.expect("each participant has a name").0.clone()
    }
}
