//! Request forwarding: any replica accepts a request, and the leader runs it at most once.
//!
//! A transaction may wait long for a resource. So the leader confirms a request before it answers. The request then leaves the window of
//! the [`Forwarder`], and transactions with a slow resource do not hold up the others.
//!
//! **All answers are immediate**, so a hung disk delays none. An outcome rests on committed entries, which a majority has stored. Any
//! other answer states that nothing has changed, or that nothing is known.

use alloc::collections::BTreeMap;
use core::time::Duration;

use super::{Notice, PeerMessage, Question, Replica, Stop, Verdict};
use crate::commit::coordinator::Refusal;
use crate::commit::hosted::{Answer, Error, Stored, Work};
use crate::id::{NodeId, RequestId};
use crate::machine::Context;
use crate::on_raft::forwarding::{Attempt, Expiry, Forwarder, PendingRequest, Target};
use crate::time::Time;

/// How long a request waits for its answer once its leader is replaced or gone. A leader that has stepped down still answers.
const GRACE: Duration = Duration::from_secs(1);
/// An upper bound for the encoded lengths of a name and of its work.
const LENGTHS_BYTES: usize = 20;

/// The replica that waits for an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Caller {
    Own(RequestId),
    Other(NodeId, Attempt),
}

/// The requests of this replica's application, except those that it runs itself. The driver bounds their number.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Asking {
    forwarder: Forwarder<(RequestId, Question)>,
    /// The requests that another replica runs, and when their callers stop waiting.
    accepted: BTreeMap<Attempt, (RequestId, Time)>,
}

impl Asking {
    pub(super) const fn new(forwarder: Forwarder<(RequestId, Question)>) -> Self {
        Self { forwarder, accepted: BTreeMap::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.forwarder.pending() == 0 && self.accepted.is_empty()
    }
}

impl Question {
    fn size_bytes(&self) -> usize {
        match self {
            Self::Run(branches) => {
                branches.iter().map(|(name, work)| name.len() + work.len() + LENGTHS_BYTES).sum()
            }
            Self::Status(_) => 0,
            Self::WriteOff(name) => name.len(),
        }
    }

    /// The most vote timeouts until the leader answers: two for a place, three for each vote, and one for the outcome.
    fn periods(&self) -> u32 {
        let Self::Run(branches) = self else { return 0 };
        u32::try_from(branches.len()).unwrap_or(u32::MAX).saturating_add(1).saturating_mul(3)
    }
}

/// At the replica that is asked.
impl<W: Work> Replica<W> {
    pub(super) fn ask(&mut self, id: RequestId, question: Question, cx: &mut impl Context<Self>) {
        let bytes = question.size_bytes();
        let limit = self.hosted_config.max_question_bytes;
        // Also at the leader, so that a result does not depend on the node.
        if bytes > limit {
            return cx.notify_immediate(Notice::Answer(id, Err(Error::Refused(Refusal::TooLarge { limit }))));
        }
        let is_write = !matches!(question, Question::Status(_));
        let deadline = cx.now().after(self.hosted_config.leader_timeout);
        self.asking.forwarder.submit(PendingRequest { request: (id, question), is_write, bytes, deadline });
    }

    /// Runs the waiting requests here, or sends them to the leader.
    pub(super) fn send_questions(&mut self, cx: &mut impl Context<Self>) {
        let Some(target) = self.target() else { return };
        if target.leader == self.on_raft().raft().id() {
            self.deduplicator.lead(target.term);
            while self.is_accepting()
                && let Some((id, question)) = self.asking.forwarder.withdraw()
            {
                self.accept(Caller::Own(id), question, cx);
            }
            return;
        }
        while let Some((attempt, pending)) = self.asking.forwarder.next_attempt(target) {
            let (_, question) = &pending.request;
            // Immediate: the request depends on nothing that this replica has stored.
            cx.send_immediate(target.leader, Stored::Adapter(PeerMessage::Ask(attempt, question.clone())));
        }
    }

    pub(super) fn on_accepted(&mut self, attempt: Attempt, now: Time) {
        let Some((id, question)) = self.asking.forwarder.answered(attempt) else { return };
        let running = self.hosted_config.limits.vote_timeout.saturating_mul(question.periods());
        self.asking
            .accepted
            .insert(attempt, (id, now.after(running).after(self.hosted_config.leader_timeout)));
    }

    pub(super) fn on_declined(&mut self, attempt: Attempt) {
        self.asking.forwarder.declined(attempt);
    }

    pub(super) fn on_answered(
        &mut self,
        attempt: Attempt,
        result: Result<Answer, Error>,
        cx: &mut impl Context<Self>,
    ) {
        // The confirmation may be lost.
        self.on_accepted(attempt, cx.now());
        if let Some((id, _)) = self.asking.accepted.remove(&attempt) {
            cx.notify_immediate(Notice::Answer(id, result));
        }
    }

    pub(super) fn expire_questions(&mut self, cx: &mut impl Context<Self>) {
        let now = cx.now();
        let target = self.target();
        for ((id, _), expiry) in self.asking.forwarder.tick(target, now) {
            let error = match expiry {
                Expiry::Unsent => Error::NoLeader,
                Expiry::Unanswered => Error::Unknown { tx: None },
            };
            cx.notify_immediate(Notice::Answer(id, Err(error)));
        }
        self.asking.accepted.retain(|attempt, (id, deadline)| {
            if target.is_none_or(|target| target.term != attempt.term) {
                *deadline = now.after(GRACE).min(*deadline);
            }
            if *deadline <= now {
                cx.notify_immediate(Notice::Answer(*id, Err(Error::Unknown { tx: None })));
            }
            now < *deadline
        });
    }

    fn target(&self) -> Option<Target> {
        let raft = self.on_raft().raft();
        Some(Target { leader: raft.leader()?, term: raft.term() })
    }
}

/// At the leader.
impl<W: Work> Replica<W> {
    pub(super) fn on_ask(
        &mut self,
        from: NodeId,
        attempt: Attempt,
        question: Question,
        cx: &mut impl Context<Self>,
    ) {
        let is_member = self.on_raft().raft().membership().get(from).is_some();
        if !is_member || !self.deduplicator.admit(from, attempt) {
            return;
        }
        // Immediate: after a crash this replica never leads the attempt's term again, so both replies remain true.
        if self.is_accepting() {
            cx.send_immediate(from, Stored::Adapter(PeerMessage::Accepted(attempt)));
            self.accept(Caller::Other(from, attempt), question, cx);
        } else {
            cx.send_immediate(from, Stored::Adapter(PeerMessage::Declined(attempt)));
        }
    }

    fn is_accepting(&self) -> bool {
        self.leading.as_ref().is_some_and(|leading| leading.yields_at.is_none())
            && self.on_raft().raft().transfer_target().is_none()
            && self.stop == Stop::NotRequested
    }

    fn accept(&mut self, caller: Caller, question: Question, cx: &mut impl Context<Self>) {
        if let Some(leading) = &mut self.leading
            && let Err(error) = leading.accept::<W>(caller, question, cx.now())
        {
            Self::answer(caller, Err(error), cx);
        }
    }

    pub(super) fn answer(caller: Caller, result: Result<Answer, Error>, cx: &mut impl Context<Self>) {
        match caller {
            Caller::Own(id) => cx.notify_immediate(Notice::Answer(id, result)),
            Caller::Other(node, attempt) => {
                cx.send_immediate(
                    node,
                    Stored::Adapter(PeerMessage::Answered(attempt, Verdict::new(result))),
                );
            }
        }
    }
}
