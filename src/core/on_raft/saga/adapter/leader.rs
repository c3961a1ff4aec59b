//! The gateway as a leader: passes forwarded requests to the engine, and sends each reply back to the node
//! that the request came from, its *origin*.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;

use super::handover::Handover;
use super::{Gateway, Message, ReplicaNotice, SagaCopy, Suspension, Verdict};
use crate::id::{NodeId, RequestId};
use crate::machine::{Context, Input};
use crate::on_raft::adapter::forwarding::Attempt;
use crate::on_raft::{self, Notice};
use crate::saga::workflow::{self, Command, Status, Workflow};
use crate::wire::encoded_bytes;

/// The most sagas in one page of a list for another node.
const PAGE_SAGAS: usize = 256;

/// A request that we have passed to the engine, with what we need to route the reply back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Served {
    origin: NodeId,
    attempt: Attempt,
    interest: Interest,
}

/// What the requesting node wants to learn about a saga: its current state, a later notification when it ends
/// or needs an operator, or both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Interest {
    State,
    StateAndEnd,
    End,
}

impl Gateway {
    pub(super) fn on_ask(
        &mut self,
        origin: NodeId,
        attempt: Attempt,
        mut command: Command,
        interest: Interest,
        cx: &mut impl Context<Self>,
    ) {
        // Drop a forwarded attempt that we may have seen before. Otherwise we could run one copy and decline
        // the other, and the origin would retry a write that has already run.
        let is_own = origin == self.me();
        let is_member = self.replica().raft().membership().get(origin).is_some();
        if !(is_own || (is_member && self.deduplicator.admit(origin, attempt))) {
            return;
        }
        let Some((reading, at)) = self.clock.filter(|_| self.is_serving()) else {
            return self.post(origin, Message::Reply { attempt, verdict: Verdict::Declined }, cx);
        };
        // Request ids are unique only per node, so replace the id with one of ours before the engine sees it.
        let Some(id) = id_of(&mut command) else { return };
        self.last_id = RequestId(self.last_id.0.wrapping_add(1));
        *id = self.last_id;
        if !is_own && let Command::List { limit, .. } = &mut command {
            *limit = PAGE_SAGAS.min(*limit);
        }
        self.served.insert(self.last_id, Served { origin, attempt, interest });
        let request = workflow::Request { now: reading.after(cx.now().since(at)), command };
        self.step_replica(Input::Request(on_raft::Request::Inner(request)), cx);
    }

    /// Whether we can serve requests: the engine runs on this node, and we are not retiring or about to
    /// transfer the leadership.
    pub(super) fn is_serving(&self) -> bool {
        if self.handover.is_some_and(Handover::declines_requests) {
            return false;
        }
        let replica = self.replica();
        replica.machine().is_some() && !replica.is_retiring() && replica.raft().transfer_target().is_none()
    }

    /// Handles a notice of the replica. A reply to a request is sent to the requesting node. Any other notice
    /// is returned, to be passed on to the application.
    pub(super) fn on_notice(
        &mut self,
        notice: ReplicaNotice,
        cx: &mut impl Context<Self>,
    ) -> Option<ReplicaNotice> {
        use workflow::Notice::{Accepted, Conflict, Listed, Refused, Settled};

        let (id, mut verdict) = match notice {
            Notice::Inner(Accepted { id, saga }) => (id, Verdict::Accepted(self.copy(saga))),
            Notice::Inner(Conflict { id, saga }) => (id, Verdict::Conflict(self.copy(saga))),
            Notice::Inner(Refused { id, reason }) => (id, Verdict::Refused(reason)),
            Notice::Inner(Listed { id, sagas }) => (id, self.page(self.served.get(&id)?.origin, sagas)),
            Notice::NotLeader { request, .. } => (request.command.id()?, Verdict::Declined),
            Notice::Full { ref request } => match request.command.id() {
                Some(id) => (id, Verdict::Busy),
                None => return Some(notice),
            },
            Notice::Inner(Settled(ref saga)) => {
                for (origin, attempt) in self.subscribers.remove(&saga.id).unwrap_or_default() {
                    self.post(origin, Message::Settled { attempt, saga: self.copy(Arc::clone(saga)) }, cx);
                }
                return Some(notice);
            }
            Notice::LeadershipLost { .. } => {
                self.subscribers.clear();
                self.unsubscribe_waits();
                // A later leader may still commit the records of these requests, so we must not report them
                // as declined. Their outcome is unknown.
                for Served { origin, attempt, .. } in take(&mut self.served).into_values() {
                    self.post(origin, Message::Reply { attempt, verdict: Verdict::Interrupted }, cx);
                }
                return Some(notice);
            }
            _ => return Some(notice),
        };
        let Served { origin, attempt, interest } = self.served.remove(&id)?;
        if let Verdict::Accepted(copy) | Verdict::Conflict(copy) = &verdict
            && interest != Interest::State
            && self.is_moving(&copy.saga)
        {
            self.subscribers.entry(copy.saga.id).or_default().insert(origin, attempt);
            if interest == Interest::End {
                verdict = Verdict::Moving(copy.saga.id);
            }
        }
        self.post(origin, Message::Reply { attempt, verdict }, cx);
        None
    }

    fn copy(&self, saga: Arc<Workflow>) -> SagaCopy {
        let suspension = match self.status(&saga) {
            Status::Paused => Suspension::Paused,
            Status::Held => Suspension::Held,
            _ => Suspension::None,
        };
        SagaCopy { saga, suspension }
    }

    /// Builds the reply to a `Command::List`. For another node, we truncate the list to `max_command_bytes`,
    /// so that it fits into a message. We always include the first saga, which fits because every saga fits
    /// into a command.
    fn page(&self, origin: NodeId, listed: Vec<Arc<Workflow>>) -> Verdict {
        let mut sagas: Vec<_> = listed.into_iter().map(|saga| self.copy(saga)).collect();
        if origin == self.me() {
            return Verdict::Listed { sagas, is_cut: false };
        }
        let max_bytes = self.replica().raft().config().max_command_bytes;
        let fitting = sagas.iter().scan(max_bytes, |room, saga| {
            *room = room.checked_sub(encoded_bytes(saga))?;
            Some(())
        });
        let count = fitting.count().max(1);
        let is_cut = count < sagas.len() || count == PAGE_SAGAS;
        sagas.truncate(count);
        Verdict::Listed { sagas, is_cut }
    }
}

/// The request id in `command`. `None` for commands without one, such as answers to calls, which must never
/// be forwarded from another node. Also `None` for `Run` and `Wait`: older releases cannot decode them, so a
/// gateway waits through `Message::Ask::awaits` instead.
const fn id_of(command: &mut Command) -> Option<&mut RequestId> {
    match command {
        Command::Start { id, .. }
        | Command::StartWithItems { id, .. }
        | Command::Get { id, .. }
        | Command::List { id, .. }
        | Command::Cancel { id, .. }
        | Command::Signal { id, .. }
        | Command::Resolve { id, .. }
        | Command::Reconcile { id, .. } => Some(id),
        Command::Run { .. }
        | Command::Wait { .. }
        | Command::Begun { .. }
        | Command::Answer { .. }
        | Command::Tick
        | Command::Drain
        | Command::DrainWithin(_) => None,
    }
}
