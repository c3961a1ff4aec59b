//! The origin's side: the requests of this node's callers, and the sagas whose end they wait for.
//!
//! A reply to a waiting caller subscribes this node to the saga. The leader's news may be lost, and a new leader has no subscribers.
//! So the origin also reads each awaited saga again, which renews the subscription.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;
use core::ops::Bound::{Excluded, Unbounded};

use super::{Failure, Fallback, Gateway, Message, Notice, SagaCopy, Stop, Submission, Verdict};
use crate::id::{NodeId, RequestId};
use crate::machine::Context;
use crate::on_raft::forwarding::{Attempt, Expiry, PendingRequest, Target};
use crate::raft::Term;
use crate::saga::SagaId;
use crate::saga::workflow::{self, Command, Refusal, Workflow};
use crate::time::Time;
use crate::versions::FORWARDING_LEVEL;
use crate::wire::encoded_bytes;

/// The most waits that one tick visits. This bounds the load of their renewal.
const WAITS_PER_TICK: usize = 64;
/// Renewals run ahead of the ticks only while fewer requests are pending. So they leave a part of the window to callers.
const RESUBSCRIBING_PENDING_MAX: usize = 128;

/// A request on its way.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Job {
    purpose: Purpose,
    command: Command,
    fallback: Fallback,
    awaits: bool,
    /// The earlier pages of a list.
    listed: Vec<Arc<Workflow>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Purpose {
    Caller(RequestId),
    Renewal(SagaId),
}

/// A saga for which callers wait.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Wait {
    key: Arc<str>,
    /// The attempt of the latest caller. News for an earlier one may be older than that call: a saga that was stuck, but is retried.
    since: u64,
    /// The term and the time of the subscription.
    subscribed: Option<(Term, Time)>,
    is_renewing: bool,
}

/// Where requests go now.
#[derive(Clone, Copy)]
enum Route {
    To(Target),
    /// They wait for a leader.
    Wait,
    /// They fail, because this node or its group does not forward.
    Refuse,
}

impl Gateway {
    pub(super) fn submit(&mut self, Submission { request, awaits, fallback }: Submission, now: Time) {
        let Some(id) = request.command.id() else { return };
        let purpose = Purpose::Caller(id);
        self.enqueue(Job { purpose, command: request.command, fallback, awaits, listed: Vec::new() }, now);
    }

    fn enqueue(&mut self, job: Job, now: Time) {
        self.forwarder.submit(PendingRequest {
            is_write: !matches!(job.command, Command::Get { .. } | Command::List { .. }),
            bytes: encoded_bytes(&job.command),
            deadline: now.after(self.request_timeout),
            request: job,
        });
    }

    fn route(&self) -> Route {
        let replica = self.replica();
        let term = replica.raft().term();
        // The first record of a new group is its level.
        let knows_level = replica.is_current() && !replica.committed().is_empty();
        match self.other_leader() {
            None if self.is_serving() && knows_level => Route::To(Target { leader: self.me(), term }),
            _ if !self.forwards => Route::Refuse,
            Some(leader) if replica.level() >= FORWARDING_LEVEL => Route::To(Target { leader, term }),
            Some(_) if knows_level => Route::Refuse,
            _ => Route::Wait,
        }
    }

    fn target(&self) -> Option<Target> {
        if let Route::To(target) = self.route() { Some(target) } else { None }
    }

    pub(super) fn other_leader(&self) -> Option<NodeId> {
        self.replica().raft().leader().filter(|leader| *leader != self.me())
    }

    /// Sends or refuses the next request. Returns whether there was one.
    pub(super) fn dispatch(&mut self, cx: &mut impl Context<Self>) -> bool {
        match self.route() {
            Route::To(target) => self.ask(target, cx),
            Route::Wait => false,
            Route::Refuse => {
                let Some(job) = self.forwarder.withdraw() else { return false };
                self.fail(&job, Failure::NotLeader(self.other_leader()), cx);
                true
            }
        }
    }

    fn ask(&mut self, target: Target, cx: &mut impl Context<Self>) -> bool {
        let level = self.replica().level();
        let Some((attempt, pending)) = self.forwarder.next_attempt(target) else { return false };
        let PendingRequest { request: Job { awaits, purpose, .. }, bytes, .. } = *pending;
        let command = match (&pending.request.fallback, level) {
            (Fallback::Other(command), 0) => Some(Command::clone(command)),
            (Fallback::Missing, 0) => None,
            _ => Some(pending.request.command.clone()),
        };
        self.forwarder.set_deadline(attempt, cx.now().after(self.request_timeout));
        let fits = target.leader == self.me() || bytes <= self.replica().raft().config().max_command_bytes;
        match command {
            Some(Command::Get { key, .. }) if matches!(purpose, Purpose::Renewal(_)) => {
                self.post(target.leader, Message::Renew { attempt, key }, cx);
            }
            Some(command) if fits => self.post(target.leader, Message::Ask { attempt, command, awaits }, cx),
            // The transport might drop it, and the engine would refuse it.
            Some(_) => {
                let refusal = Refusal::TooLarge { bytes, limit: self.engine.max_saga_bytes };
                self.on_verdict(attempt, Verdict::Refused(refusal), cx);
            }
            // The application knows the level by now, so a repetition gets the error of the encoding.
            None => self.on_verdict(attempt, Verdict::Busy, cx),
        }
        true
    }

    pub(super) fn on_verdict(&mut self, attempt: Attempt, verdict: Verdict, cx: &mut impl Context<Self>) {
        let job = match verdict {
            Verdict::Declined => return self.forwarder.declined(attempt),
            Verdict::Interrupted => self.forwarder.interrupted(attempt),
            _ => self.forwarder.answered(attempt),
        };
        let Some(job) = job else { return };
        let reply = match (job.purpose, verdict) {
            (_, Verdict::Busy) => return self.fail(&job, Failure::Busy, cx),
            // During a deployment, the leader may be the last node that gets a new definition.
            (_, Verdict::Refused(Refusal::UnknownPlan)) if self.could_start(&job.command) => {
                return self.fail(&job, Failure::Busy, cx);
            }
            (Purpose::Caller(id), Verdict::Accepted(copy)) => {
                workflow::Notice::Accepted { id, saga: copy.into_saga() }
            }
            (Purpose::Caller(id), Verdict::Conflict(copy)) => {
                workflow::Notice::Conflict { id, saga: copy.into_saga() }
            }
            (Purpose::Caller(id), Verdict::Refused(reason)) => workflow::Notice::Refused { id, reason },
            (Purpose::Caller(id), Verdict::Listed { sagas, is_cut }) => {
                return self.on_page(id, job, sagas, is_cut, cx);
            }
            (Purpose::Renewal(id), Verdict::Moving(found)) if found == id => {
                if let Some(wait) = self.waits.get_mut(&id) {
                    wait.subscribed = Some((attempt.term, cx.now()));
                    wait.is_renewing = false;
                }
                return;
            }
            (Purpose::Renewal(id), Verdict::Accepted(copy)) if copy.saga.id == id => {
                // If this news is too old for the latest caller, the wait is renewed again.
                self.waits.entry(id).and_modify(|wait| wait.is_renewing = false);
                return self.on_news(attempt, copy.into_saga(), cx);
            }
            // A write was interrupted, or the retention of an awaited saga has passed.
            _ => return self.fail(&job, Failure::Unknown, cx),
        };
        if let workflow::Notice::Accepted { saga, .. } | workflow::Notice::Conflict { saga, .. } = &reply
            && job.awaits
            && self.is_moving(saga)
        {
            self.begin_wait(saga, attempt, cx.now());
        }
        cx.notify_immediate(Notice::Reply(reply));
    }

    /// Whether `command` starts a saga whose plan this follower has.
    fn could_start(&self, command: &Command) -> bool {
        let (Command::Start { name, version, .. } | Command::StartWithItems { name, version, .. }) = command
        else {
            return false;
        };
        !self.is_serving() && self.engine.find(name, *version).is_some()
    }

    fn on_page(
        &mut self,
        id: RequestId,
        mut job: Job,
        page: Vec<SagaCopy>,
        is_cut: bool,
        cx: &mut impl Context<Self>,
    ) {
        let mut continues = false;
        if let (Command::List { after, limit, .. }, Some(last)) = (&mut job.command, page.last()) {
            *after = last.saga.id;
            *limit = limit.saturating_sub(page.len());
            continues = is_cut && *limit > 0;
        }
        job.listed.extend(page.into_iter().map(SagaCopy::into_saga));
        if continues {
            self.enqueue(job, cx.now());
        } else {
            cx.notify_immediate(Notice::Reply(workflow::Notice::Listed { id, sagas: job.listed }));
        }
    }

    fn fail(&mut self, job: &Job, failure: Failure, cx: &mut impl Context<Self>) {
        match (job.purpose, failure) {
            (Purpose::Caller(id), _) => cx.notify_immediate(Notice::Failed { id, failure }),
            (Purpose::Renewal(id), Failure::Busy) => {
                self.waits.entry(id).and_modify(|wait| wait.is_renewing = false);
            }
            (Purpose::Renewal(id), Failure::Unknown) => self.end_wait(id, None, cx),
            // No other wait would reach a leader either.
            (Purpose::Renewal(_), Failure::NotLeader(_)) => {
                for id in take(&mut self.waits).into_keys() {
                    cx.notify_immediate(Notice::WaitEnded { id, saga: None });
                }
            }
        }
    }

    /// Fails the requests whose time is over.
    pub(super) fn expire(&mut self, cx: &mut impl Context<Self>) {
        let target = self.target();
        let is_congested = target.is_some() && self.forwarder.is_window_full();
        for (job, expiry) in self.forwarder.tick(target, cx.now()) {
            let failure = match expiry {
                Expiry::Unanswered => Failure::Unknown,
                Expiry::Unsent if is_congested => Failure::Busy,
                Expiry::Unsent => Failure::NotLeader(self.other_leader()),
            };
            self.fail(&job, failure, cx);
        }
    }

    fn begin_wait(&mut self, saga: &Workflow, attempt: Attempt, now: Time) {
        let new = || Wait { key: Arc::clone(&saga.key), since: 0, subscribed: None, is_renewing: false };
        let wait = self.waits.entry(saga.id).or_insert_with(new);
        wait.since = wait.since.max(attempt.number);
        wait.subscribed = Some((attempt.term, now));
    }

    /// A leader has reported the state that `saga` had at some time after `attempt` began.
    pub(super) fn on_news(&mut self, attempt: Attempt, saga: Arc<Workflow>, cx: &mut impl Context<Self>) {
        let is_fresh = self.waits.get(&saga.id).is_some_and(|wait| attempt.number >= wait.since);
        if is_fresh && self.forwarder.is_own(attempt) && !self.is_moving(&saga) {
            self.end_wait(saga.id, Some(saga), cx);
        }
    }

    fn end_wait(&mut self, id: SagaId, saga: Option<Arc<Workflow>>, cx: &mut impl Context<Self>) {
        if self.waits.remove(&id).is_some() {
            cx.notify_immediate(Notice::WaitEnded { id, saga });
        }
    }

    /// The engine of this node has ended. Another one may begin in the same term.
    pub(super) fn unsubscribe_waits(&mut self) {
        self.waits.values_mut().for_each(|wait| wait.subscribed = None);
        self.resubscribing.0 = None;
    }

    /// A new leader has no subscribers, so all waits are visited once, as fast as it answers. Returns whether this has visited any.
    pub(super) fn resubscribe(&mut self, now: Time) -> bool {
        let Some(Target { term, .. }) = self.target() else { return false };
        let (latest, unvisited) = &mut self.resubscribing;
        if latest.replace(term) != Some(term) {
            *unvisited = self.waits.len();
        }
        if *unvisited == 0 || self.forwarder.pending() >= RESUBSCRIBING_PENDING_MAX {
            return false;
        }
        *unvisited = unvisited.saturating_sub(WAITS_PER_TICK);
        self.renew_waits(now);
        true
    }

    /// Visits the next waits, and reads their sagas again where news may be missing.
    pub(super) fn renew_waits(&mut self, now: Time) {
        // A stop does not wait for the end of a saga.
        if self.stop != Stop::NotRequested {
            return;
        }
        let later = self.waits.range((Excluded(self.cursor), Unbounded));
        let visited = later.chain(self.waits.range(..=self.cursor)).take(WAITS_PER_TICK);
        let visited: Vec<_> = visited.map(|(id, wait)| (*id, self.needs_renewal(wait, now))).collect();
        for (id, needs_renewal) in visited {
            self.cursor = id;
            let Some(wait) = self.waits.get_mut(&id).filter(|_| needs_renewal) else { continue };
            wait.is_renewing = true;
            let command = Command::Get { id: RequestId(0), key: Arc::clone(&wait.key) };
            let purpose = Purpose::Renewal(id);
            self.enqueue(
                Job { purpose, command, fallback: Fallback::Same, awaits: true, listed: Vec::new() },
                now,
            );
        }
    }

    fn needs_renewal(&self, wait: &Wait, now: Time) -> bool {
        let is_subscribed = wait.subscribed.zip(self.target()).is_some_and(|((term, at), target)| {
            term == target.term && (target.leader == self.me() || now.since(at) < self.request_timeout)
        });
        !is_subscribed && !wait.is_renewing
    }
}
