//! Fuzzing of the answers that any replica gives: to valid and invalid requests, across elections, timeouts and shutdowns.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate::commit::{self, TxId, Vote};
use quorate::id::{NodeId, RequestId};
use quorate::internal::commit::{
    self as hosted, Answer, Call, CallFailure, CallSuccess, Error, Event, Status,
};
use quorate::internal::commit_on_raft::{Notice, Progress, Question, Request, Timer};
use quorate::internal::hidden;
use quorate::machine::{Input, InputOf};
use quorate::raft;
use quorate::time::Time;
use quorate_check::fuzz::Outcome;
use quorate_check::spec::ensure;

use super::group::{Group, NODES, Node, Partition, raft_timer};
use super::{SharedSpec, TRUE_ANSWER};

type Checked = Result<(), &'static str>;

/// The work that a resource fails to prepare.
const BAD_WORK: u8 = 1;
const REASON: &str = "the account is closed";
const UNKNOWN_RESOURCE: &str = "c";
/// How often the periodic timers expire at the end. A leader repeats lost entries only after a heartbeat.
const ROUNDS_TO_FINISH: usize = 4;

/// Each question gets one answer, which agrees with what the resources did.
///
/// # Errors
/// The violated property.
#[inline]
pub fn questions(bytes: &[u8]) -> Outcome {
    let mut callers = Callers { group: Group::new(&SharedSpec::default()), ..Callers::default() };
    NODES.into_iter().try_for_each(|node| callers.step(node, Input::Start))?;
    callers.step(NODES[0], raft_timer(raft::Timer::Election))?;
    for &[act, choice] in bytes.as_chunks().0.iter().take(24) {
        callers.act(act, choice)?;
    }
    callers.finish()?;
    Ok(callers.asked)
}

const fn host_tick() -> InputOf<Node> {
    Input::Timer(Timer::Group(hidden::on_raft::Timer::Inner(hosted::Timer::Tick)))
}

/// The replicas, with resources that return each call at once.
#[derive(Default)]
struct Callers {
    group: Group,
    now: Time,
    asked: u64,
    open: BTreeMap<RequestId, Question>,
    /// Whether a transaction has committed, according to its resources and its caller.
    outcomes: BTreeMap<TxId, bool>,
}

impl Callers {
    fn act(&mut self, act: u8, choice: u8) -> Checked {
        let node = NODES[usize::from(act / 16) % NODES.len()];
        let choice = usize::from(choice);
        match act % 16 {
            0..=5 => {
                let lists: [&[&str]; 6] =
                    [&["a"], &["a", "b"], &["b", "a"], &["a", "a"], &["a", UNKNOWN_RESOURCE], &[]];
                let work = if choice > 170 { BAD_WORK } else { 0 };
                let branches = lists[choice % lists.len()].iter().map(|name| ((*name).into(), vec![work]));
                self.ask(node, Question::Run(branches.collect()))
            }
            6 | 7 => match self.outcomes.keys().nth(choice % self.outcomes.len().max(1)) {
                Some(tx) => self.ask(node, Question::Status(*tx)),
                None => Ok(()),
            },
            8 => self.ask(node, Question::WriteOff(UNKNOWN_RESOURCE.into())),
            9 => self.pass(Duration::from_millis(5 * choice as u64)),
            10 => {
                let partitions = [None, Some(Partition::Deaf(node)), Some(Partition::Isolated(node))];
                self.group.partition = partitions[choice % partitions.len()];
                Ok(())
            }
            11 => self.step(node, raft_timer(raft::Timer::Election)),
            12 => self.step(node, host_tick()),
            13 if choice < 64 => self.step(node, Input::Request(Request::Drain)),
            14 => {
                let limit = Request::LimitPrepared { resource: "a".into(), limit: 1 + choice % 2 };
                self.step(node, Input::Request(limit))
            }
            _ => self.step(node, raft_timer(raft::Timer::Probe)),
        }
    }

    fn ask(&mut self, node: NodeId, question: Question) -> Checked {
        self.asked += 1;
        let id = RequestId(self.asked);
        self.open.insert(id, question.clone());
        self.step(node, Input::Request(Request::Ask(id, question)))
    }

    fn pass(&mut self, time: Duration) -> Checked {
        self.now = self.now.after(time);
        NODES.into_iter().try_for_each(|node| self.step(node, Input::Timer(Timer::Tick)))
    }

    /// The network heals, and all timeouts pass.
    fn finish(&mut self) -> Checked {
        self.group.partition = None;
        for _ in 0..ROUNDS_TO_FINISH {
            for node in NODES {
                self.step(node, raft_timer(raft::Timer::Heartbeat))?;
                self.step(node, raft_timer(raft::Timer::Probe))?;
                self.step(node, host_tick())?;
            }
            self.pass(Duration::from_secs(3_600))?;
        }
        ensure(self.open.is_empty(), "each question is answered")
    }

    /// Steps a replica, and does what the driver does.
    fn step(&mut self, node: NodeId, input: InputOf<Node>) -> Checked {
        let mut notices = VecDeque::from(self.group.step_at(self.now, node, input));
        while let Some((node, notice)) = notices.pop_front() {
            if let Some(request) = self.carry_out(notice)? {
                notices.extend(self.group.step_at(self.now, node, Input::Request(request)));
            }
        }
        Ok(())
    }

    fn carry_out(&mut self, notice: Notice) -> Result<Option<Request>, &'static str> {
        Ok(match notice {
            Notice::Call { leader_epoch, owner, tx, call, .. } => {
                let mut result = Ok(CallSuccess { vote: Vote::Yes, receipt: None });
                match &call {
                    Call::Prepare(work) if work[0] == BAD_WORK => {
                        self.record(tx, false)?;
                        result = Err(CallFailure::from_reason(REASON.into()));
                    }
                    Call::Commit(_) => self.record(tx, true)?,
                    Call::Abort => self.record(tx, false)?,
                    _ => {}
                }
                Some(Request::Progress(
                    leader_epoch,
                    Progress::Returned { slot: owner.slot, tx, call, result },
                ))
            }
            Notice::List { leader_epoch, owner, .. } => {
                Some(Request::Progress(leader_epoch, Progress::Listed(owner.slot, Ok(Vec::new()))))
            }
            Notice::Reported(leader_epoch, step) => {
                Some(Request::Progress(leader_epoch, Progress::Reported(step)))
            }
            Notice::Answer(id, result) => {
                let question = self.open.remove(&id).ok_or("a question is answered once")?;
                self.judge(&question, result)?;
                None
            }
            Notice::Report(event @ Event::NotPrepared { .. }) => {
                ensure(event.to_string().contains(REASON), "a report has the error of the resource")?;
                None
            }
            Notice::Report(_) | Notice::Group(_) => None,
        })
    }

    fn record(&mut self, tx: TxId, is_commit: bool) -> Checked {
        ensure(*self.outcomes.entry(tx).or_insert(is_commit) == is_commit, TRUE_ANSWER)
    }

    fn judge(&mut self, question: &Question, result: Result<Answer, Error>) -> Checked {
        let branches = if let Question::Run(branches) = question { &branches[..] } else { &[] };
        let count = |name: &str| branches.iter().filter(|(resource, _)| resource == name).count();
        let text = result.as_ref().err().map(Error::to_string).unwrap_or_default();
        let fits = match (question, result) {
            (Question::Run(_), Ok(Answer::Committed(tx))) => {
                self.record(tx, true)?;
                count("a") == 1 && count(UNKNOWN_RESOURCE) == 0 && branches[0].1 != [BAD_WORK]
            }
            (Question::Run(_), Err(Error::Aborted { tx, cause, .. })) => {
                self.record(tx, false)?;
                text.contains(&tx.to_string()) && cause.is_none_or(|_| text.contains(REASON))
            }
            (Question::Status(tx), Ok(Answer::Status(status))) => {
                if let Status::Decided { outcome, .. } = status {
                    self.record(*tx, outcome == commit::Outcome::Commit)?;
                }
                true
            }
            (Question::Run(_), Err(Error::DuplicateResource(name))) => count(&name) > 1,
            (Question::Run(_), Err(Error::Refused(_))) => branches.is_empty(),
            (Question::Run(_) | Question::WriteOff(_), Err(Error::NoSuchResource(name))) => {
                name == UNKNOWN_RESOURCE
            }
            (_, result) => {
                matches!(result, Err(Error::Unknown { .. } | Error::Busy | Error::NoLeader | Error::Stopped))
            }
        };
        ensure(fits, "an answer fits its question")
    }
}
