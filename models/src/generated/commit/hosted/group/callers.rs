//! The reference of request forwarding. It follows each request by the messages of its replica, and knows when that replica must answer.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::id::{NodeId, RequestId};
use quorate::internal::commit_on_raft::{PeerMessage, Question, Verdict};
use quorate::internal::on_raft::Attempt;
use quorate::raft::Term;
use quorate::time::Time;

use super::LEADER_TIMEOUT;
use crate::generated::commit::hosted::resources::Work;
use crate::generated::commit::hosted::told::Told;
use crate::generated::commit::process::{SECOND, TICK};

#[derive(Debug)]
struct Caller {
    node: NodeId,
    question: Question,
    work: Option<Work>,
    deadline: Time,
    stage: Stage,
}

#[derive(Clone, Debug, PartialEq)]
enum Stage {
    Queued,
    /// Its replica has led since, and may run the request itself.
    AtLeader,
    Sent {
        attempt: Attempt,
        until: Time,
    },
    Accepted {
        attempt: Attempt,
        until: Time,
    },
    /// The current step must give this answer.
    Due(Told),
}

#[derive(Debug, Default)]
pub(super) struct Callers {
    waiting: BTreeMap<RequestId, Caller>,
    requests: u64,
    /// The attempts that a leader has replied to, with that leader while its answer is still to come.
    replied: BTreeMap<(NodeId, Attempt), Option<NodeId>>,
    pub(super) answers: BTreeMap<RequestId, Told>,
    pub(super) has_declined: bool,
}

impl Callers {
    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.replied.values().all(Option::is_none)
    }

    /// Messages identify a request by its question, so one replica must not have two equal ones.
    pub(super) fn has(&self, question: &Question) -> bool {
        self.waiting.values().any(|it| it.question == *question)
    }

    pub(super) fn add(
        &mut self,
        node: NodeId,
        question: Question,
        work: Option<Work>,
        now: Time,
    ) -> RequestId {
        self.requests += 1;
        let caller =
            Caller { node, question, work, deadline: now.after(LEADER_TIMEOUT), stage: Stage::Queued };
        self.waiting.insert(RequestId(self.requests), caller);
        RequestId(self.requests)
    }

    pub(super) fn expect(&mut self, id: RequestId, told: Told) {
        self.waiting.get_mut(&id).unwrap().stage = Stage::Due(told);
    }

    pub(super) fn crashed(&mut self, node: NodeId) {
        self.waiting.retain(|_, it| it.node != node);
        self.replied.values_mut().for_each(|leader| _ = leader.take_if(|it| *it == node));
    }

    pub(super) fn leads(&mut self, node: NodeId) {
        self.at(node).filter(|it| it.stage == Stage::Queued).for_each(|it| it.stage = Stage::AtLeader);
    }

    pub(super) fn sent(&mut self, from: NodeId, to: NodeId, message: &PeerMessage) {
        match *message {
            PeerMessage::Ask(attempt, ref question) => {
                let caller = self.at(from).find(|it| it.question == *question).expect("a caller");
                let is_queued = matches!(caller.stage, Stage::Queued | Stage::AtLeader);
                assert!(is_queued, "a request is repeated only if it has not run: {caller:?}");
                caller.stage = Stage::Sent { attempt, until: caller.deadline };
            }
            PeerMessage::Accepted(attempt) | PeerMessage::Declined(attempt) => {
                let leader = matches!(message, PeerMessage::Accepted(_)).then_some(from);
                self.has_declined |= leader.is_none();
                assert_eq!(self.replied.insert((to, attempt), leader), None, "{attempt:?} is admitted once");
            }
            PeerMessage::Answered(attempt, _) => {
                assert_eq!(
                    self.replied.insert((to, attempt), None),
                    Some(Some(from)),
                    "{attempt:?} is answered once"
                );
            }
            PeerMessage::Group(_) => {}
        }
    }

    pub(super) fn received(
        &mut self,
        node: NodeId,
        message: &PeerMessage,
        vote_timeout: Duration,
        now: Time,
    ) {
        for caller in self.at(node) {
            let (Stage::Sent { attempt, .. } | Stage::Accepted { attempt, .. }) = caller.stage else {
                continue;
            };
            let is_sent = matches!(caller.stage, Stage::Sent { .. });
            caller.stage = match message {
                PeerMessage::Declined(it) if *it == attempt && is_sent => Stage::Queued,
                PeerMessage::Accepted(it) if *it == attempt && is_sent => {
                    let periods = if let Question::Run(branches) = &caller.question {
                        3 * branches.len() + 3
                    } else {
                        0
                    };
                    let running = vote_timeout * u32::try_from(periods).unwrap();
                    Stage::Accepted { attempt, until: now.after(running + LEADER_TIMEOUT) }
                }
                PeerMessage::Answered(it, verdict) if *it == attempt => Stage::Due(read(verdict.clone())),
                _ => continue,
            };
        }
    }

    /// A replica looks at its deadlines. `term` is that of its leader, if it knows one.
    pub(super) fn tick(&mut self, node: NodeId, term: Option<Term>, now: Time) {
        for caller in self.at(node) {
            match &mut caller.stage {
                Stage::Sent { attempt, .. }
                    if term > Some(attempt.term) && matches!(caller.question, Question::Status(_)) =>
                {
                    caller.stage = Stage::Queued;
                }
                Stage::Sent { until, .. } | Stage::Accepted { until, .. } if now >= *until => {
                    caller.stage = Stage::Due(Told::Unknown(None));
                }
                Stage::Sent { attempt, until } if term > Some(attempt.term) => {
                    *until = now.after(SECOND / 2).min(*until);
                }
                Stage::Accepted { attempt, until } if term != Some(attempt.term) => {
                    *until = now.after(SECOND).min(*until);
                }
                _ => {}
            }
            if caller.stage == Stage::Queued && now >= caller.deadline {
                caller.stage = Stage::Due(Told::NoLeader);
            }
        }
    }

    /// Returns the work of the caller's transaction.
    pub(super) fn answered(&mut self, id: RequestId, told: Told, now: Time) -> Option<Work> {
        let caller = self.waiting.remove(&id).expect("each request is answered once");
        let is_right = match &caller.stage {
            Stage::Due(expected) => *expected == told,
            Stage::AtLeader => told != Told::Stopped && (told != Told::NoLeader || now >= caller.deadline),
            _ => false,
        };
        assert!(is_right, "{told:?} at {now:?} is no answer for {caller:?}");
        self.answers.insert(id, told);
        caller.work
    }

    /// Requires that `node` has given each answer that is due.
    pub(super) fn judge(&mut self, node: NodeId, now: Time) {
        for caller in self.at(node) {
            assert!(!matches!(caller.stage, Stage::Due(_)), "the answer is due at {now:?}: {caller:?}");
        }
    }

    /// Requires that no replica has missed a deadline.
    pub(super) fn judge_deadlines(&self, now: Time) {
        for caller in self.waiting.values() {
            let until = match caller.stage {
                Stage::Queued => caller.deadline,
                Stage::Sent { until, .. } | Stage::Accepted { until, .. } => until,
                Stage::AtLeader | Stage::Due(_) => continue,
            };
            assert!(now <= until.after(TICK), "the answer is overdue at {now:?}: {caller:?}");
        }
    }

    fn at(&mut self, node: NodeId) -> impl Iterator<Item = &mut Caller> {
        self.waiting.values_mut().filter(move |it| it.node == node)
    }
}

fn read(verdict: Verdict) -> Told {
    match verdict {
        Verdict::Committed(tx) => Told::Committed(tx),
        Verdict::Undecided => Told::Undecided,
        Verdict::Decided { outcome, awaited } => Told::Decided(outcome, awaited),
        Verdict::Forgotten => Told::Forgotten,
        Verdict::Report(report) => Told::Report(report.participant, report.transactions),
        Verdict::Aborted { tx, resource, reason, awaited } => {
            Told::Aborted { tx, resource, cause: reason, awaited }
        }
        Verdict::Unknown(tx) => Told::Unknown(tx),
        Verdict::NoSuchResource(name) => Told::NoSuchResource(name),
        Verdict::DuplicateResource(name) => Told::DuplicateResource(name),
        Verdict::WrittenOff(name) => Told::WrittenOff(name),
        Verdict::Refused(reason) => Told::Refused(reason),
        Verdict::Busy => Told::Busy,
    }
}
