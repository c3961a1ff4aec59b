//! The replicas with their databases and their callers, and what each act does to them.

use std::collections::BTreeMap;

use quorate::commit::Vote;
use quorate::id::{NodeId, RequestId};
use quorate::internal::commit::{
    self as hosted, Answer, BranchId, Call, CallSuccess, Error, Event, Owner, Slot,
};
use quorate::internal::commit_on_raft::{LeaderEpoch, Notice, Packed, Progress, Question, Request, Timer};
use quorate::machine::{Input, InputOf};
use quorate::{on_raft, raft};
use quorate_check::spec::ensure;

use super::group::{Group, NODES, Node, Partition, RESOURCES, raft_timer};
use super::{
    ATOMIC, Act, BARRED, BOUNDED, FAIR, FINISHES, ONCE, ORPHANS, RECEIPT, SHARE, SharedSpec, TRUE_ANSWER,
};

type Checked = Result<(), &'static str>;

/// The slot of the first resource. Only its lists are slow, and only it has a limit.
const FIRST: Slot = Slot(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum State {
    Asked,
    Prepared,
    Committed,
    Aborted,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Branch {
    /// The number of its request, which is also its work.
    run: u8,
    slot: Slot,
    state: State,
}

/// Who has made a call. Without a branch, the call is a listing.
type Caller = (NodeId, LeaderEpoch, Owner, Option<BranchId>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Pending {
    Call(Call<Packed>),
    Listing,
    /// A list that was read, and has not returned.
    Listed(Vec<String>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::commit_on_raft) struct Site {
    pub(super) group: Group,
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
}

impl Site {
    pub(super) fn start(&mut self, spec: &SharedSpec) -> Checked {
        self.group = Group::new(spec.limit, spec.concurrency);
        self.is_running = true;
        NODES.into_iter().try_for_each(|node| self.step(node, Input::Start))?;
        self.step(self.leader(), raft_timer(raft::Timer::Election))?;
        self.complete_calls()
    }

    /// The first two nodes lead in turn.
    pub(super) fn leader(&self) -> NodeId {
        NODES[usize::from(self.elections % 2)]
    }

    pub(super) fn take(&mut self, spec: &SharedSpec, act: Act) -> Checked {
        match act {
            Act::Run => self.run(spec)?,
            Act::Advance(at) => self.advance(at)?,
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
                self.step(self.leader(), raft_timer(raft::Timer::Election))?;
                ensure(self.group.leads(self.leader()), FINISHES)?;
            }
            Act::Finish => return self.finish(spec),
        }
        self.check(spec)
    }

    /// The third node never leads, so it forwards each request.
    fn run(&mut self, spec: &SharedSpec) -> Checked {
        let run = self.runs;
        self.runs += 1;
        let width = spec.widths[usize::from(run)];
        let branches = RESOURCES[..width].iter().map(|name| ((*name).to_owned(), vec![run])).collect();
        self.step(NODES[2], Input::Request(Request::Ask(RequestId(run.into()), Question::Run(branches))))?;
        let is_first_of_class = !spec.widths[..usize::from(run)].contains(&width);
        let is_waiting = is_first_of_class && self.branches.values().all(|branch| branch.run != run);
        ensure(spec.limit.is_none() || !is_waiting, FAIR)?;
        ensure(spec.concurrency.is_none() || !is_waiting, SHARE)
    }

    /// All calls return, and the leader scans once more. A deposed leader remains cut off until no branch is left.
    fn finish(&mut self, spec: &SharedSpec) -> Checked {
        self.complete_calls()?;
        self.tick(self.leader())?;
        self.complete_calls()?;
        ensure(self.branches.values().all(|branch| branch.state != State::Prepared), FINISHES)?;
        ensure(self.elections > 0 || self.told.len() == usize::from(self.runs), FINISHES)?;
        self.heal()?;
        self.complete_calls()?;
        self.check(spec)?;
        // All runs end in one state.
        *self = Self::default();
        Ok(())
    }

    fn check(&self, spec: &SharedSpec) -> Checked {
        for run in 0..self.runs {
            let has = |state| self.branches.values().any(|branch| branch.run == run && branch.state == state);
            ensure(!(has(State::Committed) && has(State::Aborted)), ATOMIC)?;
            let is_true = |is_commit: &bool| !has(if *is_commit { State::Aborted } else { State::Committed });
            ensure(self.told.get(&run).is_none_or(is_true), TRUE_ANSWER)?;
        }
        let has_place = |it: &&Branch| it.slot == FIRST && matches!(it.state, State::Asked | State::Prepared);
        ensure(
            spec.limit.is_none_or(|limit| self.branches.values().filter(has_place).count() <= limit),
            BOUNDED,
        )
    }

    /// The probe lets the earlier leader step down, and catch up.
    fn heal(&mut self) -> Checked {
        self.group.partition = None;
        self.step(self.leader(), raft_timer(raft::Timer::Probe))
    }

    fn tick(&mut self, node: NodeId) -> Checked {
        self.step(node, Input::Timer(Timer::Group(on_raft::Timer::Inner(hosted::Timer::Tick))))
    }

    fn complete_calls(&mut self) -> Checked {
        while !self.pending.is_empty() {
            self.advance(0)?;
        }
        Ok(())
    }

    fn advance(&mut self, at: usize) -> Checked {
        if let ((_, _, owner, _), Pending::Listing) = self.pending[at] {
            self.pending[at].1 = Pending::Listed(self.prepared(owner.slot));
            return Ok(());
        }
        match self.pending.remove(at) {
            ((node, leader_epoch, Owner { slot, .. }, Some(id)), Pending::Call(call)) => {
                self.apply(&id, &call)?;
                let result = Ok(CallSuccess { vote: Vote::Yes, receipt: Some(id.to_string()) });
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
        leader_epoch: LeaderEpoch,
        slot: Slot,
        ids: Vec<String>,
    ) -> Checked {
        if !ids.is_empty() {
            self.barriers.insert(node, self.group.next_index(node));
            self.deposed_has_listed |= node != self.leader() && self.group.leads(node);
        }
        self.progress(node, leader_epoch, Progress::Listed(slot, Ok(ids)))
    }

    fn apply(&mut self, id: &BranchId, call: &Call<Packed>) -> Checked {
        let Some(branch) = self.branches.get_mut(id) else { return ensure(*call == Call::Abort, ATOMIC) };
        branch.state = match (call, branch.state) {
            (Call::Prepare(_), State::Asked | State::Aborted) => State::Prepared,
            (Call::Commit(_), State::Prepared | State::Committed) => State::Committed,
            (Call::Abort, State::Asked | State::Prepared | State::Aborted) => State::Aborted,
            _ => return Err(ATOMIC),
        };
        Ok(())
    }

    fn progress(&mut self, node: NodeId, leader_epoch: LeaderEpoch, progress: Progress) -> Checked {
        self.step(node, Input::Request(Request::Progress(leader_epoch, progress)))
    }

    fn step(&mut self, node: NodeId, input: InputOf<Node>) -> Checked {
        let notices = self.group.step(node, input);
        notices.into_iter().try_for_each(|(node, notice)| self.carry_out(node, notice))?;
        self.pending.sort_by(|(a, _), (b, _)| a.cmp(b));
        Ok(())
    }

    /// Does what the driver does.
    fn carry_out(&mut self, node: NodeId, notice: Notice) -> Checked {
        match notice {
            Notice::Call { leader_epoch, owner, tx, call, receipt, .. } => {
                if matches!(call, Call::Commit(_)) {
                    ensure(receipt == Some(owner.branch(tx).to_string()), RECEIPT)?;
                }
                if let Call::Prepare(work) = &call {
                    let branch = Branch { run: work[0], slot: owner.slot, state: State::Asked };
                    ensure(
                        self.branches.values().all(|it| (it.run, it.slot) != (branch.run, branch.slot)),
                        ONCE,
                    )?;
                    ensure(self.branches.insert(owner.branch(tx), branch).is_none(), ONCE)?;
                }
                self.pending.push(((node, leader_epoch, owner, Some(owner.branch(tx))), Pending::Call(call)));
            }
            Notice::List { leader_epoch, owner, .. } if owner.slot == FIRST => {
                self.pending.push(((node, leader_epoch, owner, None), Pending::Listing));
            }
            Notice::List { leader_epoch, owner, .. } => {
                self.return_list(node, leader_epoch, owner.slot, self.prepared(owner.slot))?;
            }
            Notice::Report(Event::OrphanAborted { tx, .. }) => {
                ensure(
                    self.barriers.get(&node).is_some_and(|entry| self.group.commit_index(node) >= *entry),
                    BARRED,
                )?;
                ensure(
                    self.branches.iter().all(|(id, it)| id.tx() != tx || it.state != State::Committed),
                    ORPHANS,
                )?;
                self.has_aborted_an_orphan = true;
            }
            Notice::Reported(leader_epoch, step) => {
                self.progress(node, leader_epoch, Progress::Reported(step))?;
            }
            Notice::Answer(_, Err(Error::Unknown { .. })) | Notice::Report(_) | Notice::Group(_) => {}
            Notice::Answer(id, result) => {
                let is_commit = matches!(result, Ok(Answer::Committed(_)));
                self.told.extend(u8::try_from(id.0).map(|run| (run, is_commit)));
            }
        }
        Ok(())
    }
}
