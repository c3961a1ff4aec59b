//! A type-erased handle to a replica of a data group. It keeps the rest of the adapter from being generic
//! over the state machine, so that code is compiled only once.

use core::any::Any;
use core::future::ready;
use std::sync::Mutex;

use super::Sharded;
use super::survivors::{self, Lent};
use crate::driver::runtime::{Boxed, lock};
use crate::driver::service::{BackupBytes, Health, Host, Leadership, Reply, Service};
use crate::id::{GroupId, NodeId};
use crate::internal::sharding::{
    Answer, Conversion, Failure, GroupCall, Outcome, Submission, imported_bytes, needs_conversion,
};
use crate::raft::Index;
use crate::replicated::{Cause, Error};
use crate::sharding::{
    Group, GroupAnswer, GroupCommand, GroupLimits, GroupQuery, GroupResponse, KeyRange, Measure, MoveId,
    Obstacle, Step,
};

pub(super) trait Replica: Any + Send + Sync {
    /// Submits the call immediately, even if the returned future is never polled.
    fn serve(&self, call: GroupCall) -> Boxed<Outcome>;
    fn measure(&self, ranges: Vec<KeyRange>) -> Boxed<Option<Vec<(KeyRange, Measure)>>>;
    /// The move of which the group is the source and whose outcome it has not learned, according to this
    /// replica's local state.
    fn offer(&self) -> Boxed<Result<Option<(MoveId, KeyRange)>, Failure>>;
    fn set_limits(&self, limits: GroupLimits) -> Boxed<()>;
    /// Builds a linearizable read that asks for nothing. We send it to another replica to check that it has
    /// caught up.
    fn empty_read(&self) -> Option<GroupCall>;
    /// A snapshot for a backup, or the reason why its shards could never be restored.
    fn capture(&self) -> Boxed<Result<Result<BackupBytes, Obstacle>, Failure>>;
    /// For a recovery: applies the whole stored log of this replica of `group` to a new state, including
    /// uncommitted entries, and encodes the result. `None` if the store cannot be read.
    fn lend(&self, group: GroupId) -> Boxed<Option<Lent>>;
    fn applied(&self) -> Index;
    fn health(&self) -> Health;
    fn leadership(&self) -> Reply<Leadership>;
    fn transfer_leadership(&self, to: NodeId) -> Reply<()>;
    /// Begins a graceful stop, and waits for its end.
    fn stop(&self) -> Boxed<()>;
    /// Begins a clean stop, and waits for its end.
    fn stop_cleanly(&self) -> Boxed<()>;
}

/// The implementation of `Replica` for the state machine `S`.
pub(super) struct Typed<S: Sharded> {
    pub(super) service: Service<Group<S>>,
    pub(super) host: Host,
    /// An empty state with this node's constructor arguments, from which we create further empty states.
    pub(super) prototype: Mutex<S>,
}

pub(super) fn typed<S: Sharded>(replica: &dyn Replica) -> Option<&Service<Group<S>>> {
    (replica as &dyn Any).downcast_ref::<Typed<S>>().map(|typed| &typed.service)
}

impl<S: Sharded> Replica for Typed<S> {
    fn serve(&self, call: GroupCall) -> Boxed<Outcome> {
        let written = |reply: Reply<GroupResponse<S::Response>>| -> Boxed<Outcome> {
            Box::pin(async { Submission::<S>::written(reply.await?) })
        };
        match Submission::<S>::of(call) {
            Ok(Submission::Read(query)) => {
                let reply = self.service.read(query);
                Box::pin(async { Submission::<S>::answered(reply.await?) })
            }
            Ok(Submission::Write(command)) => {
                let reply = self.service.write(command);
                let host = self.host.clone();
                Box::pin(async move {
                    Submission::<S>::written(reply.await.map_err(|error| name_own_disk(&host, error))?)
                })
            }
            Ok(Submission::Step(step))
                if needs_conversion(&step, S::VERSION, || self.service.health().status.level) =>
            {
                let prototype = lock(&self.prototype).empty();
                Box::pin(import_converted(self.service.clone(), prototype, step))
            }
            Ok(Submission::Step(step)) => match imported_bytes(&step).zip(self.host.space()) {
                Some((bytes, space)) if bytes > space.move_room => {
                    Box::pin(ready(Err(Failure::not_applied(Cause::DiskFull(self.host.id())))))
                }
                // Let an import use the disk's reserve although the node is full. Otherwise no shard could
                // leave a full node, because the destination often includes other members of the source,
                // which are full too.
                Some((_, space)) if space.is_full => {
                    written(self.service.write_within_reserve(GroupCommand::Step(step)))
                }
                _ => written(self.service.write(GroupCommand::Step(step))),
            },
            Err(failure) => Box::pin(ready(Err(failure))),
        }
    }

    fn measure(&self, ranges: Vec<KeyRange>) -> Boxed<Option<Vec<(KeyRange, Measure)>>> {
        let reply = self.service.read_local(GroupQuery::Measure(ranges));
        Box::pin(async {
            if let Ok(GroupAnswer::Measured(shards)) = reply.await { Some(shards) } else { None }
        })
    }

    fn offer(&self) -> Boxed<Result<Option<(MoveId, KeyRange)>, Failure>> {
        let reply = self.service.read_local(GroupQuery::Offer);
        Box::pin(async {
            if let GroupAnswer::Offer(offer) = reply.await? { Ok(offer) } else { Err(Failure::AnswerNotSent) }
        })
    }

    fn set_limits(&self, limits: GroupLimits) -> Boxed<()> {
        let reply = self.service.write(GroupCommand::SetLimits(limits));
        Box::pin(async { drop(reply.await) })
    }

    fn empty_read(&self) -> Option<GroupCall> {
        Submission::<S>::empty_read()
    }

    fn capture(&self) -> Boxed<Result<Result<BackupBytes, Obstacle>, Failure>> {
        let service = self.service.clone();
        Box::pin(async move {
            let snapshot = service.capture().await?;
            // We ask for the obstacle after taking the snapshot. An obstacle is never cleared, so if there is
            // none now, there was none in the snapshot.
            match service.read_local(GroupQuery::Obstacle).await? {
                GroupAnswer::Obstacle(Some(obstacle)) => Ok(Err(obstacle)),
                _ => Ok(Ok(snapshot)),
            }
        })
    }

    fn lend(&self, group: GroupId) -> Boxed<Option<Lent>> {
        let prototype = lock(&self.prototype);
        survivors::lend(&self.host, group, prototype.empty())
    }

    fn applied(&self) -> Index {
        self.service.applied()
    }

    fn health(&self) -> Health {
        self.service.health()
    }

    fn leadership(&self) -> Reply<Leadership> {
        self.service.leadership()
    }

    fn transfer_leadership(&self, to: NodeId) -> Reply<()> {
        self.service.transfer_leadership(to)
    }

    fn stop_cleanly(&self) -> Boxed<()> {
        self.service.shutdown();
        let service = self.service.clone();
        Box::pin(async move { drop(service.join_async().await) })
    }

    fn stop(&self) -> Boxed<()> {
        self.service.shutdown_gracefully();
        let service = self.service.clone();
        Box::pin(async move { drop(service.join_async().await) })
    }
}

/// Makes a `DiskFull` error name this node if its own disk is full. A replica names the fullest disk of its
/// group, but the caller counts the full members to decide whether to retry, so it must learn about each of
/// them.
fn name_own_disk(host: &Host, error: Error) -> Error {
    match error {
        Error::NotApplied(Cause::DiskFull(_)) if host.space().is_some_and(|space| space.is_full) => {
            Error::NotApplied(Cause::DiskFull(host.id()))
        }
        error => error,
    }
}

/// Converts the values of `step` to the active version of the group, and imports them.
async fn import_converted<S: Sharded>(service: Service<Group<S>>, prototype: S, step: Step) -> Outcome {
    // Do a linearizable read first. A replica that lags or has just restarted may still report an older
    // version than the group's active one.
    service.read(GroupQuery::Measure(Vec::new())).await?;
    let before = service.status().await?;
    let conversion = Conversion { level: before.level, version: before.version };
    let step = match conversion.convert(&prototype, step) {
        Ok(step) => step,
        Err(reply) => return Ok(Answer::Step(reply)),
    };
    let GroupResponse::Step(reply) = service.write(GroupCommand::Step(step)).await? else {
        return Err(Failure::AnswerNotSent);
    };
    let after = service.status().await.ok();
    Ok(Answer::Step(conversion.confirm(reply, after.map(|status| status.version))))
}
