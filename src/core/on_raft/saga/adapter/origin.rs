//! The gateway as an *origin*: forwards the requests of this node's callers to the leader, and tracks the
//! sagas whose end they are waiting for.
//!
//! When the leader replies to a caller that wants to await a saga, it also *subscribes* this node to the
//! saga, and sends `Message::Settled` when the saga ends or needs an operator. That message may be lost, and
//! a new leader knows nothing of earlier subscriptions. So we periodically *renew* each wait: we ask for the
//! saga's state again, which also subscribes us again.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;
use core::ops::Bound::{Excluded, Unbounded};

use super::{Failure, Fallback, Gateway, Message, Notice, SagaCopy, Stop, Submission, Verdict};
use crate::id::{NodeId, RequestId};
use crate::machine::Context;
use crate::on_raft::adapter::forwarding::{Attempt, Expiry, PendingRequest, Target};
use crate::raft::Term;
use crate::saga::SagaId;
use crate::saga::workflow::{self, Command, Engine, Refusal, Workflow};
use crate::time::Time;
use crate::versions::FORWARDING_LEVEL;
use crate::wire::encoded_bytes;

/// The most awaited sagas that one call of `renew_waits` checks. This bounds the load that renewals put on
/// the leader.
const WAITS_PER_TICK: usize = 64;
/// After a change of leader, `resubscribe` renews waits only while fewer requests than this are pending. That
/// leaves part of the forwarding window free for the requests of callers.
const RESUBSCRIBING_PENDING_MAX: usize = 128;

/// A request that is queued for the leader or in flight to it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Job {
    purpose: Purpose,
    command: Command,
    fallback: Fallback,
    awaits: bool,
    /// For a `Command::List` that takes several round trips, the sagas received so far.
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
    /// The number of the attempt with which the latest caller began to wait. We ignore reports for earlier
    /// attempts, because they may be outdated: the saga may have been stuck then, but retried before this
    /// caller asked.
    since: u64,
    /// The term and the time in which a leader last confirmed that it will notify us about this saga.
    subscribed: Option<(Term, Time)>,
    is_renewing: bool,
}

/// What to do with queued requests at the moment.
#[derive(Clone, Copy)]
enum Route {
    To(Target),
    /// Keep them queued, because we do not know the leader or the group's feature level yet.
    Wait,
    /// Fail them with `NotLeader`, because forwarding is turned off here or the group's feature level is too
    /// low for it.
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
        // We know the group's feature level once we have applied all that earlier leaders committed, and at
        // least one record. In a new group, the first record sets the level.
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

    /// Takes the next queued request, and sends it to the leader or fails it. Returns `false` if no request
    /// can be handled now.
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
            // The leader of an ordinary cluster may run a release that cannot decode this command, so give
            // the engine's answer ourselves. We have a route only once we know the group's level, and by then
            // we have also restored the snapshot with which a recovered cluster begins.
            Some(Command::Reconcile { .. }) if !Engine::is_recovered(self.replica().committed()) => {
                self.on_verdict(attempt, Verdict::Refused(Refusal::NotHeld), cx);
            }
            Some(command) if fits => self.post(target.leader, Message::Ask { attempt, command, awaits }, cx),
            // The request is larger than a Raft command. Reject it here: the engine would reject it anyway,
            // and the transport might drop so large a message, which would leave the caller without a reply.
            Some(_) => {
                let refusal = Refusal::TooLarge { bytes, limit: self.engine.max_saga_bytes };
                self.on_verdict(attempt, Verdict::Refused(refusal), cx);
            }
            // The group is at level 0, which needs postcard, but the value cannot be encoded that way. Answer
            // `Busy`. The driver knows the level by now, so when the caller retries, it gets the actual
            // encoding error.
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
            // We have this plan but the leader does not. During a rolling deployment the leader may be
            // upgraded last, so report an error that the caller will retry.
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
                // The saga has ended or needs an operator. `on_news` ignores this reply if another caller
                // began to wait after we asked, so clear `is_renewing` to allow a further renewal.
                self.waits.entry(id).and_modify(|wait| wait.is_renewing = false);
                return self.on_news(attempt, copy.into_saga(), cx);
            }
            // Either the leader was deposed during a write, so its outcome is unknown. Or a renewal did not
            // find the awaited saga, because its retention period is over.
            _ => return self.fail(&job, Failure::Unknown, cx),
        };
        if let workflow::Notice::Accepted { saga, .. } | workflow::Notice::Conflict { saga, .. } = &reply
            && job.awaits
            && self.is_moving(saga)
        {
            self.begin_wait(saga, attempt, cx.now());
        }
        // The leader replied only after its records were committed, so there is no fsync to wait for here.
        cx.notify_immediate(Notice::Reply(reply));
    }

    /// Whether `command` starts a saga with a plan that is configured on this node, while another node runs
    /// the engine.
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
            // The leader reports only committed state, so there is no fsync to wait for here.
            cx.notify_immediate(Notice::Reply(workflow::Notice::Listed { id, sagas: job.listed }));
        }
    }

    /// Reports that `job` got no reply from an engine. These notices say nothing about our durable state, so
    /// they need not wait for an fsync.
    fn fail(&mut self, job: &Job, failure: Failure, cx: &mut impl Context<Self>) {
        match (job.purpose, failure) {
            (Purpose::Caller(id), _) => cx.notify_immediate(Notice::Failed { id, failure }),
            (Purpose::Renewal(id), Failure::Busy) => {
                self.waits.entry(id).and_modify(|wait| wait.is_renewing = false);
            }
            (Purpose::Renewal(id), Failure::Unknown) => self.end_wait(id, None, cx),
            // We cannot reach a leader, so renewing the other waits would fail too. End them all.
            (Purpose::Renewal(_), Failure::NotLeader(_)) => {
                for id in take(&mut self.waits).into_keys() {
                    cx.notify_immediate(Notice::WaitEnded { id, saga: None });
                }
            }
        }
    }

    /// Fails the requests that have timed out.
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

    /// Handles a leader's report about an awaited saga, and ends the wait if the saga has ended or needs an
    /// operator. The report shows the state at some time after `attempt` was sent.
    pub(super) fn on_news(&mut self, attempt: Attempt, saga: Arc<Workflow>, cx: &mut impl Context<Self>) {
        let is_fresh = self.waits.get(&saga.id).is_some_and(|wait| attempt.number >= wait.since);
        if is_fresh && self.forwarder.is_own(attempt) && !self.is_moving(&saga) {
            self.end_wait(saga.id, Some(saga), cx);
        }
    }

    fn end_wait(&mut self, id: SagaId, saga: Option<Arc<Workflow>>, cx: &mut impl Context<Self>) {
        if self.waits.remove(&id).is_some() {
            // `saga` comes from the leader, which reports only committed state, so there is no fsync to wait
            // for.
            cx.notify_immediate(Notice::WaitEnded { id, saga });
        }
    }

    /// Marks all waits as needing renewal, because this node's engine has stopped and dropped its
    /// subscribers. We cannot rely on a new term to trigger that, because a new engine may start in the same
    /// term.
    pub(super) fn unsubscribe_waits(&mut self) {
        self.waits.values_mut().for_each(|wait| wait.subscribed = None);
        self.resubscribing.0 = None;
    }

    /// After a change of leader, renews all waits without waiting for ticks, because the new leader does not
    /// know about them. Each call checks one batch, unless too many requests are pending. Returns whether it
    /// checked a batch.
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

    /// Checks the next `WAITS_PER_TICK` awaited sagas, round robin. Asks the leader again about each one for
    /// which we may have missed a `Message::Settled`.
    pub(super) fn renew_waits(&mut self, now: Time) {
        // A graceful stop waits for pending requests, but not for sagas to end. So don't create more
        // requests.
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
