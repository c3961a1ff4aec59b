//! The state of a `shared` world (replicas, databases and callers), and how each action changes it.

mod incidents;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate::commit::{Outcome, TxId, Vote};
use quorate::id::{NodeId, RequestId};
use quorate::internal::commit::{
    self as hosted, Action, Answer, BranchId, Call, CallFailure, CallSuccess, Error, Event, Owner, Slot,
    Status, Stored,
};
use quorate::internal::commit_on_raft::{LeaderEpoch, Notice, Packed, Progress, Question, Request, Timer};
use quorate::internal::hidden;
use quorate::machine::{Input, InputOf};
use quorate::raft;
use quorate::time::Time;
use quorate::wire::Encoding;
use quorate_check::spec::ensure;

use super::group::{Group, NODES, Node, Partition, RESOURCES, hosted_config, raft_timer};
use super::served::{SERVED, Served, ServedHost};
use super::{
    ATOMIC, Act, BARRED, BOUNDED, FAIR, FINISHES, ONCE, ORPHANS, RECEIPT, REPORTED, SHARE, SharedSpec,
    TRUE_ANSWER, UP_TO_DATE, VALID,
};

pub(super) use incidents::Incident;

type Checked = Result<(), &'static str>;

/// The slot of the first resource. Only its lists are slow, and only it has a limit.
const FIRST: Slot = Slot(1);
/// The replica of the callers. It is the last to lead, so it forwards their requests.
const ORIGIN: NodeId = NODES[2];
/// Replaces the node of a call whose result nobody receives.
const CRASHED: NodeId = NodeId(99);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum State {
    Asked,
    Prepared,
    Committed,
    Aborted,
    /// It has only read, or an operator has decided it. So it may differ from the outcome.
    Released,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Branch {
    /// The number of its request, which is also its work.
    run: u8,
    slot: Slot,
    state: State,
    has_agreed: bool,
}

/// Who has made a call. Without a branch, the call is a listing. A served resource has no epoch.
type Caller = (NodeId, Option<LeaderEpoch>, Owner, Option<BranchId>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Pending {
    Call(Call<Packed>),
    Listing,
    /// A list that was read, and has not returned.
    Listed(Vec<String>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::on_raft::commit) struct Site {
    pub(super) group: Group,
    served: Option<Arc<Served>>,
    now: Time,
    branches: BTreeMap<BranchId, Branch>,
    /// Ascending, so that the order of the calls makes no other state.
    pub(super) pending: Vec<(Caller, Pending)>,
    /// The first entry that each node proposes after its last list with a branch.
    barriers: BTreeMap<NodeId, raft::Index>,
    /// Whether the caller of each request was told of a commit, or of an abort.
    pub(super) told: BTreeMap<u8, bool>,
    pub(super) runs: u8,
    pub(super) elections: u8,
    pub(super) ticks: u8,
    pub(super) has_aborted_an_orphan: bool,
    pub(super) deposed_has_listed: bool,
    pub(super) is_running: bool,
    has_slow_lists: bool,
    pub(super) incidents: u8,
    restarts: u8,
    /// The replicas that have stopped, or lack a resource.
    degraded: BTreeSet<NodeId>,
    /// The resource that an operator has asked to write off, and the transactions of its report.
    lost: Option<Slot>,
    report: Option<Vec<(TxId, Option<Outcome>)>>,
    /// The decision of an operator that the served resource has accepted.
    operator_commits: Option<bool>,
    pub(super) has_reported_damage: bool,
}

impl Site {
    pub(super) fn start(&mut self, spec: &SharedSpec) -> Checked {
        self.group = Group::new(spec);
        self.has_slow_lists = spec.incidents == 0;
        self.served = spec.is_served.then(|| Arc::new(Served::recover(&hosted_config(spec, SERVED), None)));
        self.step_served(Input::Start)?;
        self.is_running = true;
        NODES.into_iter().try_for_each(|node| self.step(node, Input::Start))?;
        self.step(self.leader(), raft_timer(raft::Timer::Election))?;
        self.complete_calls()
    }

    pub(super) fn leader(&self) -> NodeId {
        self.group.leader().unwrap_or(NODES[0])
    }

    pub(super) fn take(&mut self, spec: &SharedSpec, act: Act) -> Checked {
        match act {
            Act::Run => self.run(spec)?,
            Act::Advance(at) => self.advance(at, Some(Vote::Yes))?,
            Act::Suffer(incident) => self.suffer(spec, incident)?,
            Act::Tick(node) => {
                self.ticks += 1;
                self.tick(node)?;
            }
            Act::Deafen => self.group.partition = Some(Partition::Deaf(self.leader())),
            Act::Depose => {
                if matches!(self.group.partition, Some(Partition::Isolated(_))) {
                    self.heal()?;
                }
                self.group.partition = Some(Partition::Isolated(self.leader()));
                self.elections += 1;
                // The first two nodes lead in turn.
                let successor = NODES[usize::from(self.elections % 2)];
                self.step(successor, raft_timer(raft::Timer::Election))?;
                ensure(self.group.leads(successor), FINISHES)?;
            }
            Act::Finish => {
                if spec.incidents == 0 {
                    self.finish()?;
                } else {
                    self.recover(spec)?;
                }
                self.check(spec)?;
                // All runs end in one state.
                *self = Self::default();
            }
        }
        self.check(spec)
    }

    fn ask(&mut self, id: RequestId, question: Question) -> Checked {
        self.step(ORIGIN, Input::Request(Request::Ask(id, question)))
    }

    fn run(&mut self, spec: &SharedSpec) -> Checked {
        let run = self.runs;
        self.runs += 1;
        let width = spec.widths[usize::from(run)];
        let mut branches =
            Vec::from_iter(RESOURCES[..width].iter().map(|name| ((*name).to_owned(), vec![run])));
        if spec.is_served {
            branches[1].1 = Encoding::Postcard.encode(&branches[1].1).expect("bytes encode");
        }
        self.ask(RequestId(run.into()), Question::Run(branches))?;
        let is_first_of_class = !spec.widths[..usize::from(run)].contains(&width);
        let is_waiting = is_first_of_class && self.branches.values().all(|branch| branch.run != run);
        ensure(spec.limit.is_none() || self.incidents > 0 || !is_waiting, FAIR)?;
        ensure(spec.concurrency.is_none() || !is_waiting, SHARE)
    }

    /// All calls return, and the leader scans once more. A deposed leader remains cut off until no branch is left.
    fn finish(&mut self) -> Checked {
        self.complete_calls()?;
        self.tick(self.leader())?;
        self.complete_calls()?;
        ensure(!self.holds_locks(), FINISHES)?;
        ensure(self.elections > 0 || self.told.len() == usize::from(self.runs), FINISHES)?;
        self.heal()?;
        self.complete_calls()
    }

    fn holds_locks(&self) -> bool {
        self.branches.values().any(|branch| branch.state == State::Prepared && self.lost != Some(branch.slot))
    }

    fn has(&self, run: u8, state: State) -> bool {
        self.branches.values().any(|branch| branch.run == run && branch.state == state)
    }

    fn has_committed(&self, run: u8) -> bool {
        self.has(run, State::Committed) || self.told.get(&run) == Some(&true)
    }

    fn first_transaction(&self) -> TxId {
        self.branches.keys().next().expect("a transaction has begun").tx()
    }

    fn check(&self, spec: &SharedSpec) -> Checked {
        for run in 0..self.runs {
            let has = |state| self.has(run, state);
            ensure(!(has(State::Committed) && has(State::Aborted)), ATOMIC)?;
            let is_true = |is_commit: &bool| !has(if *is_commit { State::Aborted } else { State::Committed });
            ensure(self.told.get(&run).is_none_or(is_true), TRUE_ANSWER)?;
            let agreed =
                self.branches.values().filter(|branch| branch.run == run && branch.has_agreed).count();
            ensure(!self.has_committed(run) || agreed == spec.widths[usize::from(run)], VALID)?;
        }
        for (id, branch) in self.branches.iter().filter(|(_, branch)| self.lost == Some(branch.slot)) {
            let is_due = branch.state == State::Prepared
                && self.has_committed(branch.run)
                && self.operator_commits.is_none();
            let is_missing =
                self.report.as_ref().is_some_and(|all| !all.contains(&(id.tx(), Some(Outcome::Commit))));
            ensure(!(is_due && is_missing), REPORTED)?;
        }
        // The late prepare of an earlier leader takes no place.
        let limit = spec.limit.filter(|_| self.incidents == 0);
        let has_place = |it: &&Branch| it.slot == FIRST && matches!(it.state, State::Asked | State::Prepared);
        ensure(limit.is_none_or(|limit| self.branches.values().filter(has_place).count() <= limit), BOUNDED)
    }

    /// The probe lets the earlier leader step down, and catch up.
    fn heal(&mut self) -> Checked {
        self.group.partition = None;
        self.step(self.leader(), raft_timer(raft::Timer::Probe))
    }

    fn tick(&mut self, node: NodeId) -> Checked {
        self.step(node, Input::Timer(Timer::Group(hidden::on_raft::Timer::Inner(hosted::Timer::Tick))))
    }

    fn complete_calls(&mut self) -> Checked {
        while !self.pending.is_empty() {
            self.advance(0, Some(Vote::Yes))?;
        }
        Ok(())
    }

    /// A call without a vote fails.
    fn advance(&mut self, at: usize, vote: Option<Vote>) -> Checked {
        if let ((_, _, owner, _), Pending::Listing) = self.pending[at] {
            self.pending[at].1 = Pending::Listed(self.prepared(owner.slot));
            return Ok(());
        }
        match self.pending.remove(at) {
            ((node, leader_epoch, Owner { slot, .. }, Some(id)), Pending::Call(call)) => {
                self.apply(&id, &call, vote)?;
                let success = vote.map(|vote| CallSuccess { vote, receipt: Some(id.to_string()) });
                let result = success.ok_or_else(|| CallFailure(Arc::new(std::fmt::Error)));
                self.progress(node, leader_epoch, Progress::Returned { slot, tx: id.tx(), call, result })
            }
            ((node, leader_epoch, owner, _), Pending::Listed(ids)) => {
                self.return_list(node, leader_epoch, owner.slot, ids)
            }
            _ => Ok(()),
        }
    }

    fn prepared(&self, slot: Slot) -> Vec<String> {
        let prepared = self.branches.iter().filter(|(_, it)| it.slot == slot && it.state == State::Prepared);
        prepared.map(|(id, _)| id.to_string()).collect()
    }

    fn return_list(
        &mut self,
        node: NodeId,
        leader_epoch: Option<LeaderEpoch>,
        slot: Slot,
        ids: Vec<String>,
    ) -> Checked {
        if self.has_slow_lists && !ids.is_empty() {
            self.barriers.insert(node, self.group.next_index(node));
            self.deposed_has_listed |= node != self.leader() && self.group.leads(node);
        }
        self.progress(node, leader_epoch, Progress::Listed(slot, Ok(ids)))
    }

    fn apply(&mut self, id: &BranchId, call: &Call<Packed>, vote: Option<Vote>) -> Checked {
        let Some(branch) = self.branches.get_mut(id) else { return ensure(*call == Call::Abort, ATOMIC) };
        let follows_operator =
            branch.slot == Slot::MAIN && self.operator_commits == Some(*call != Call::Abort);
        branch.state = match (call, branch.state) {
            (Call::Prepare(_), State::Asked | State::Aborted) => {
                branch.has_agreed = matches!(vote, Some(Vote::Yes | Vote::ReadOnly));
                match vote {
                    // A prepare that fails may hold locks.
                    None | Some(Vote::Yes) => State::Prepared,
                    Some(Vote::No) => State::Aborted,
                    Some(Vote::ReadOnly) => State::Released,
                }
            }
            (_, state) if vote.is_none() => state,
            _ if follows_operator => State::Released,
            (Call::Abort, State::Released) => State::Released,
            (Call::Commit(_), State::Prepared | State::Committed) => State::Committed,
            (Call::Abort, State::Asked | State::Prepared | State::Aborted) => State::Aborted,
            _ => return Err(ATOMIC),
        };
        Ok(())
    }

    fn progress(&mut self, node: NodeId, leader_epoch: Option<LeaderEpoch>, progress: Progress) -> Checked {
        if let Some(leader_epoch) = leader_epoch {
            return self.step(node, Input::Request(Request::Progress(leader_epoch, progress)));
        }
        let Some(served) = self.served.as_mut().filter(|_| node == SERVED) else { return Ok(()) };
        let dispatcher = &mut Arc::make_mut(served).dispatcher;
        let mut actions = Vec::new();
        match progress {
            Progress::Returned { slot, tx, call, result } => {
                dispatcher.returned(slot, tx, call, result, &mut actions);
            }
            Progress::Listed(slot, ids) => dispatcher.listed(slot, ids, Time::ZERO, &mut actions),
            Progress::Reported(step) => dispatcher.reported(step, &mut actions),
        }
        self.settle_served(None, actions)
    }

    fn step(&mut self, node: NodeId, input: InputOf<Node>) -> Checked {
        let notices = self.group.step_at(self.now, node, input);
        notices.into_iter().try_for_each(|(node, notice)| self.carry_out(node, notice))?;
        while let Some((from, message)) = self.group.outbox.pop_front() {
            self.step_served(Input::Message { from, message })?;
        }
        self.pending.sort_by(|(a, _), (b, _)| a.cmp(b));
        Ok(())
    }

    fn step_served(&mut self, input: InputOf<ServedHost>) -> Checked {
        self.settle_served(Some(input), Vec::new())
    }

    fn settle_served(&mut self, input: Option<InputOf<ServedHost>>, actions: Vec<Action<Packed>>) -> Checked {
        let Some(served) = &mut self.served else { return Ok(()) };
        let outputs = Arc::make_mut(served).settle(input, actions);
        for action in outputs.actions {
            match action {
                Action::Call { owner, tx, call, receipt } => {
                    self.on_call((SERVED, None, owner), tx, call, receipt)?;
                }
                Action::List(owner) => {
                    self.return_list(SERVED, None, owner.slot, self.prepared(owner.slot))?;
                }
                Action::Report(event) => self.on_report(SERVED, &event)?,
                // The id of an operator's request is 1 for a commit.
                Action::Answer(id, Ok(_)) => self.operator_commits = Some(id == RequestId(1)),
                _ => {}
            }
        }
        for (to, message) in outputs.messages {
            if self.group.is_connected(SERVED, to) {
                self.step(to, Input::Message { from: SERVED, message: Stored::Main(message) })?;
            }
        }
        Ok(())
    }

    /// Does what the driver does.
    fn carry_out(&mut self, node: NodeId, notice: Notice) -> Checked {
        match notice {
            Notice::Call { leader_epoch, resource, owner, tx, call, receipt } => {
                // The driver finds a database by its name, and this model by its slot.
                ensure((resource == RESOURCES[0]) == (owner.slot == FIRST), ATOMIC)?;
                self.on_call((node, Some(leader_epoch), owner), tx, call, receipt)
            }
            Notice::List { leader_epoch, owner, .. } if owner.slot == FIRST && self.has_slow_lists => {
                self.pending.push(((node, Some(leader_epoch), owner, None), Pending::Listing));
                Ok(())
            }
            Notice::List { leader_epoch, owner, .. } => {
                self.return_list(node, Some(leader_epoch), owner.slot, self.prepared(owner.slot))
            }
            Notice::Report(event) => self.on_report(node, &event),
            Notice::Reported(leader_epoch, step) => {
                self.progress(node, Some(leader_epoch), Progress::Reported(step))
            }
            Notice::Answer(id, result) => self.on_answer(id, result),
            Notice::Group(_) => Ok(()),
        }
    }

    fn on_call(
        &mut self,
        (node, leader_epoch, owner): (NodeId, Option<LeaderEpoch>, Owner),
        tx: TxId,
        call: Call<Packed>,
        receipt: Option<String>,
    ) -> Checked {
        if matches!(call, Call::Commit(_)) {
            ensure(receipt == Some(owner.branch(tx).to_string()), RECEIPT)?;
        }
        if let Call::Prepare(work) = &call {
            let branch = Branch { run: work[0], slot: owner.slot, state: State::Asked, has_agreed: false };
            ensure(self.branches.values().all(|it| (it.run, it.slot) != (branch.run, branch.slot)), ONCE)?;
            ensure(self.branches.insert(owner.branch(tx), branch).is_none(), ONCE)?;
        }
        self.pending.push(((node, leader_epoch, owner, Some(owner.branch(tx))), Pending::Call(call)));
        Ok(())
    }

    fn on_report(&mut self, node: NodeId, event: &Event) -> Checked {
        self.has_reported_damage |= matches!(event, Event::HeuristicDamage { .. });
        ensure(!matches!(event, Event::OutdatedStore(_)), UP_TO_DATE)?;
        let Event::OrphanAborted { tx, .. } = event else { return Ok(()) };
        self.has_aborted_an_orphan = true;
        let is_barred = self.barriers.get(&node).is_some_and(|entry| self.group.commit_index(node) >= *entry);
        ensure(is_barred || !self.has_slow_lists, BARRED)?;
        ensure(self.branches.iter().all(|(id, it)| id.tx() != *tx || it.state != State::Committed), ORPHANS)
    }

    fn on_answer(&mut self, id: RequestId, result: Result<Answer, Error>) -> Checked {
        match result {
            Err(Error::Unknown { .. }) => Ok(()),
            Ok(Answer::Status(Status::Decided { outcome, .. })) => {
                self.tell_operator(self.first_transaction(), Some(outcome))
            }
            Ok(Answer::WrittenOff(report)) => {
                self.report = Some(report.transactions.clone());
                report.transactions.into_iter().try_for_each(|(tx, outcome)| self.tell_operator(tx, outcome))
            }
            result => u8::try_from(id.0)
                .map_or(Ok(()), |run| self.tell(run, matches!(result, Ok(Answer::Committed(_))))),
        }
    }

    fn tell_operator(&mut self, tx: TxId, outcome: Option<Outcome>) -> Checked {
        let run = self.branches.iter().find(|(id, _)| id.tx() == tx).map(|(_, branch)| branch.run);
        run.map_or(Ok(()), |run| self.tell(run, outcome == Some(Outcome::Commit)))
    }

    fn tell(&mut self, run: u8, is_commit: bool) -> Checked {
        ensure(*self.told.entry(run).or_insert(is_commit) == is_commit, TRUE_ANSWER)
    }
}
