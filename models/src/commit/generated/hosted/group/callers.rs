//! What the caller of a replica may rely on: its request runs at most once, and its answer is true, neither hasty nor late.
//!
//! The reference records what the replica has sent and received. Any moment within the bounds is right for giving up.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::commit::coordinator::Refusal;
use quorate::id::{NodeId, RequestId};
use quorate::internal::commit_on_raft::{PeerMessage, Question, Verdict};
use quorate::internal::on_raft::Attempt;
use quorate::raft::Term;
use quorate::time::Time;

use super::{LEADER_TIMEOUT, QUESTION_BYTES};
use crate::commit::generated::hosted::contract::answer_time;
use crate::commit::generated::hosted::resources::Work;
use crate::commit::generated::hosted::told::Told;
use crate::commit::generated::process::TICK;

/// A leader that has stepped down needs this time for its last answers.
const MIN_GRACE: Duration = Duration::from_millis(200);
/// No caller waits longer for a leader that is gone.
const MAX_GRACE: Duration = Duration::from_secs(2);

#[derive(Debug)]
struct Caller {
    node: NodeId,
    question: Question,
    work: Option<Work>,
    deadline: Time,
    /// Its latest attempt, unless that was declined.
    sent: Option<Sent>,
    /// Whether its replica has led while it was free to run the request itself.
    may_run_locally: bool,
}

#[derive(Debug)]
struct Sent {
    attempt: Attempt,
    /// Once the leader has confirmed the attempt: the time by which it must answer.
    promised: Option<Time>,
    answer: Option<Told>,
    /// When the replica first had another leader, or none.
    doubted_at: Option<Time>,
    /// When the replica last had a reason to expect a reply.
    expected_at: Time,
}

impl Caller {
    const fn is_read(&self) -> bool {
        matches!(self.question, Question::Status(_))
    }

    /// The attempt whose reply the replica must wait for. It may repeat a read once it has lost the leader.
    fn binding(&self) -> Option<&Sent> {
        self.sent.as_ref().filter(|sent| !self.is_read() || sent.doubted_at.is_none())
    }

    fn allows(&self, told: &Told, now: Time) -> bool {
        if let Some(answer) = self.sent.as_ref().and_then(|sent| sent.answer.as_ref())
            && (answer == told || self.binding().is_some())
        {
            return answer == told;
        }
        match (told, &self.sent) {
            (Told::Stopped, _) => false,
            (Told::NoLeader, _) => self.binding().is_none() && now >= self.deadline,
            _ if self.may_run_locally => true,
            (Told::Unknown(None), Some(sent)) => {
                let has_lost_leader = sent.doubted_at.is_some_and(|it| now.since(it) >= MIN_GRACE);
                let can_repeat = self.is_read() && sent.promised.is_none();
                let is_overdue = now >= self.deadline && sent.promised.is_none_or(|it| now >= it);
                is_overdue || (has_lost_leader && !can_repeat)
            }
            // A replica may estimate the size.
            (Told::Refused(Refusal::TooLarge { limit: QUESTION_BYTES }), None) => {
                postcard::to_vec(&self.question).unwrap().len() > QUESTION_BYTES / 2
            }
            _ => false,
        }
    }

    fn latest_answer(&self) -> Time {
        let Some(sent) = &self.sent else { return self.deadline };
        let timeout = sent.promised.map_or(self.deadline, |it| it.after(LEADER_TIMEOUT));
        let latest = timeout.min(sent.expected_at.after(MAX_GRACE));
        if self.is_read() { latest.max(self.deadline) } else { latest }
    }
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
        let caller = Caller {
            node,
            question,
            work,
            deadline: now.after(LEADER_TIMEOUT),
            sent: None,
            may_run_locally: false,
        };
        self.waiting.insert(RequestId(self.requests), caller);
        RequestId(self.requests)
    }

    pub(super) fn crashed(&mut self, node: NodeId) {
        self.waiting.retain(|_, it| it.node != node);
        self.replied.values_mut().for_each(|leader| _ = leader.take_if(|it| *it == node));
    }

    pub(super) fn leads(&mut self, node: NodeId) {
        self.at(node).filter(|it| it.binding().is_none()).for_each(|it| it.may_run_locally = true);
    }

    pub(super) fn sent(&mut self, from: NodeId, to: NodeId, message: &PeerMessage, now: Time) {
        match *message {
            PeerMessage::Ask(attempt, ref question) => {
                let caller = self.at(from).find(|it| it.question == *question).expect("a caller");
                assert!(
                    caller.binding().is_none(),
                    "a request is repeated only if it has not run: {caller:?}"
                );
                caller.sent =
                    Some(Sent { attempt, promised: None, answer: None, doubted_at: None, expected_at: now });
                caller.may_run_locally = false;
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
            let Some(sent) = &mut caller.sent else { continue };
            match message {
                PeerMessage::Declined(it) if *it == sent.attempt => caller.sent = None,
                PeerMessage::Accepted(it) if *it == sent.attempt => {
                    let running = match &caller.question {
                        Question::Run(branches) => {
                            answer_time(vote_timeout, branches.len().try_into().unwrap())
                        }
                        _ => Duration::ZERO,
                    };
                    sent.promised.get_or_insert(now.after(running));
                    sent.expected_at = now;
                }
                PeerMessage::Answered(it, verdict) if *it == sent.attempt => {
                    sent.answer = Some(read(verdict.clone()));
                }
                _ => {}
            }
        }
    }

    /// `term` is that of the leader of `node`, if it knows one. Until a leader has confirmed a request, its caller waits for elections too.
    pub(super) fn follows(&mut self, node: NodeId, term: Option<Term>, now: Time) {
        for sent in self.at(node).flat_map(|it| &mut it.sent) {
            if term != Some(sent.attempt.term) {
                sent.doubted_at.get_or_insert(now);
            }
            if term.map_or(sent.promised.is_none(), |term| term == sent.attempt.term) {
                sent.expected_at = now;
            }
        }
    }

    /// Returns the caller's question, and the work of its transaction.
    pub(super) fn answered(&mut self, id: RequestId, told: Told, now: Time) -> (Question, Option<Work>) {
        let caller = self.waiting.remove(&id).expect("each request is answered once");
        assert!(caller.allows(&told, now), "{told:?} at {now:?} is no answer for {caller:?}");
        self.answers.insert(id, told);
        (caller.question, caller.work)
    }

    /// Requires that `node` has passed on each answer that it has received.
    pub(super) fn judge(&mut self, node: NodeId, now: Time) {
        for caller in self.at(node) {
            assert!(
                caller.binding().is_none_or(|sent| sent.answer.is_none()),
                "the answer is due at {now:?}: {caller:?}"
            );
        }
    }

    /// Requires that no replica has missed a deadline.
    pub(super) fn judge_deadlines(&self, now: Time) {
        for caller in self.waiting.values().filter(|it| !it.may_run_locally) {
            assert!(
                now <= caller.latest_answer().after(TICK),
                "the answer is overdue at {now:?}: {caller:?}"
            );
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
