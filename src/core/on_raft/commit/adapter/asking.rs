//! Request forwarding: any replica accepts a request, and the leader runs it at most once.
//!
//! A transaction may wait a long time for a resource. So the leader first replies `Accepted`, and sends the
//! answer later. An accepted request no longer counts against the [`Forwarder`]'s limit on requests in
//! flight, so transactions on a slow resource do not hold up the others.
//!
//! **No answer waits for an fsync**, so a hung disk cannot delay one. This is why each `send_immediate` and
//! `notify_immediate` of an answer here is safe: an outcome is based on committed entries, which a majority
//! has already stored, and any other answer only says that nothing has changed or that nothing is known.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::{Notice, PeerMessage, Question, Replica, Stop, Verdict};
use crate::commit::adapter::{Answer, Error, Stored, Work};
use crate::commit::coordinator::Refusal;
use crate::id::{NodeId, RequestId};
use crate::machine::Context;
use crate::on_raft::adapter::forwarding::{Attempt, Expiry, Forwarder, PendingRequest, Target};
use crate::time::Time;

/// How much longer an accepted request waits for its answer once its leader is replaced or unknown. A leader
/// that has stepped down still answers.
const GRACE: Duration = Duration::from_secs(1);
/// An upper bound on the two length prefixes that encode a branch's name and work.
const LENGTHS_BYTES: usize = 20;

/// Who waits for an answer: our own application, or another replica that forwarded the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Caller {
    Own(RequestId),
    Other(NodeId, Attempt),
}

/// The requests of this replica's application that wait for a leader or were forwarded to one. The driver
/// limits their number.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Asking {
    forwarder: Forwarder<(RequestId, Question)>,
    /// The requests that a remote leader has accepted, each with the time at which we give up waiting for the
    /// answer.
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

    /// The longest that the leader can take to answer, in vote timeouts: two waiting for admission, three for
    /// each vote, and one for carrying out the outcome.
    fn periods(&self) -> u32 {
        let Self::Run(branches) = self else { return 0 };
        u32::try_from(branches.len()).unwrap_or(u32::MAX).saturating_add(1).saturating_mul(3)
    }
}

/// The side of the replica that receives a request from its application.
impl<W: Work> Replica<W> {
    pub(super) fn ask(&mut self, id: RequestId, question: Question, cx: &mut impl Context<Self>) {
        let bytes = question.size_bytes();
        let limit = self.hosted_config.max_question_bytes;
        // Enforce the message size limit even if we are the leader and need not forward the request, so that
        // the result does not depend on which replica is asked. The refusal changes nothing, so it need not
        // wait for an fsync.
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
        let mut sent = Vec::new();
        while let Some((attempt, pending)) = self.asking.forwarder.next_attempt(target) {
            let (_, question) = &pending.request;
            // The request says nothing about our durable state, so it need not wait for an fsync.
            cx.send_immediate(target.leader, Stored::Adapter(PeerMessage::Ask(attempt, question.clone())));
            sent.push(attempt);
        }
        // If the link to the leader is overloaded, each request leaves the queue just before its deadline. It
        // would still run, but its caller would get `Unknown`. So give it a new deadline for the reply.
        if self.asking.forwarder.is_window_full() {
            let deadline = cx.now().after(self.hosted_config.leader_timeout);
            sent.into_iter().for_each(|attempt| self.asking.forwarder.set_deadline(attempt, deadline));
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
        // The `Accepted` message may have been lost or overtaken, so treat the answer as implying it.
        self.on_accepted(attempt, cx.now());
        if let Some((id, _)) = self.asking.accepted.remove(&attempt) {
            // Answers need not wait for an fsync (see the module header).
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
            // Timeouts, here and below, claim nothing about our durable state, so they need not wait for an
            // fsync.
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

/// The side of the leader, which executes the requests.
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
        // Neither reply needs an fsync. If we crash, we never lead the attempt's term again, so we cannot
        // execute a declined attempt later, or an accepted one twice.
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
        // Answers need not wait for an fsync: an outcome is already committed on a majority, and other
        // answers promise nothing durable.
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
