//! What the leader of a data group does: it runs the group's mover, reports sizes, and yields to the preferred leader.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::replica::Replica;
use super::shared::Shared;
use crate::driver::lock;
use crate::driver::runtime::either;
use crate::id::{GroupId, NodeId};
use crate::internal::sharding::{
    Answer, Call, GroupCall, MapCall, MoveQueue, MoveRun, Reporter, group_limits,
};
use crate::sharding::{Layout, MoverCall};

/// Runs until the replica stops.
pub(super) async fn run(shared: Arc<Shared>, group: GroupId, replica: Arc<dyn Replica>) {
    while let Ok(leadership) = replica.leadership().await {
        let ended = async { _ = leadership.ended().await };
        shared.executor.spawn(replica.set_limits(group_limits()));
        either(ended, either(move_shards(&shared, group), tend(&shared, group, &*replica))).await;
        if shared.executor.is_closed() {
            return;
        }
    }
}

async fn move_shards(shared: &Arc<Shared>, group: GroupId) {
    let max_command_bytes = shared.host.config().raft.max_command_bytes;
    let mut queue = MoveQueue::new(group);
    while let Ok(layout) = shared.layout_with(|layout| queue.next(layout).is_some()).await {
        let Some(task) = queue.next(&layout) else { continue };
        let mut run = MoveRun::new(task, &shared.timing, max_command_bytes, shared.executor.now());
        let overtaken = async { _ = shared.layout_with(|layout| queue.is_overtaken(task, layout)).await };
        either(overtaken, drive(shared, &mut run)).await;
        if let Some(obstacle) = queue.end(&run, &shared.layout()) {
            drop(shared.call_map(MapCall::Obstructed(group, obstacle)).await);
            shared.executor.sleep(shared.timing.stuck_after).await;
        }
    }
}

/// Makes the calls of a mover, one after the other.
async fn drive(shared: &Arc<Shared>, run: &mut MoveRun) {
    while let Some(call) = run.call() {
        match call {
            MoverCall::Map(change) => run.on_map(shared.change(change).await.ok(), &shared.layout()),
            MoverCall::Write(group, step) => ask(shared, run, group, GroupCall::Step(step)).await,
            MoverCall::Read(group, export) => ask(shared, run, group, GroupCall::Export(export)).await,
        }
        let pace = run.pace(&shared.layout(), &shared.timing, shared.executor.now());
        shared.copied_bytes.fetch_add(pace.copied_bytes, Relaxed);
        if let Some(undo) = pace.undo {
            event!(warn, "a move has made no progress for {:?}: {undo:?}", shared.timing.stuck_after);
            drop(shared.change(undo).await);
        }
        shared.executor.sleep(pace.pause).await;
        if shared.executor.is_closed() {
            return;
        }
    }
}

/// One attempt of a mover's call to a group.
async fn ask(shared: &Arc<Shared>, run: &mut MoveRun, group: GroupId, call: GroupCall) {
    let layout = shared.layout();
    let lags = shared.lags(group);
    let member = run.turns.next(&lock(&shared.contacts), &layout, group, lags, &shared.timing);
    let answer = match member {
        Some((node, timeout)) => shared.call(node, Call::Group(group, call), timeout).await.ok(),
        None => None,
    };
    let reply = if let Some(Answer::Step(reply)) = answer { Some(reply) } else { None };
    run.on_group(reply, &shared.layout());
}

async fn tend(shared: &Arc<Shared>, group: GroupId, replica: &dyn Replica) {
    let mut reporter = Reporter::new(group);
    while !shared.executor.is_closed() {
        // The pause comes first: a preferred leader that has just handed over is about to stop.
        shared.executor.sleep(shared.timing.report_interval).await;
        let layout = shared.layout();
        report(shared, &mut reporter, &layout, replica).await;
        if let Some(successor) = reporter.successor(&layout, shared.profile.id) {
            hand_over(shared, group, replica, successor).await;
        }
    }
}

/// Stops at the first failure. The next interval then begins again.
async fn report(shared: &Arc<Shared>, reporter: &mut Reporter, layout: &Layout, replica: &dyn Replica) {
    let applied = replica.applied();
    for ranges in reporter.due(layout, applied) {
        let Some(shards) = replica.measure(ranges).await else { return };
        if let Some(change) = reporter.report(layout, shards)
            && !matches!(shared.change(change).await, Ok(Ok(_)))
        {
            return;
        }
    }
    reporter.on_reported(layout, applied);
}

/// A transfer to a member that lags would hold up writes. Only a read shows that the member has also applied its log.
async fn hand_over(shared: &Arc<Shared>, group: GroupId, replica: &dyn Replica, to: NodeId) {
    let members = replica.health().members;
    if members.iter().any(|it| it.node == to && it.is_live == Some(true) && it.waits_for.is_none())
        && let Some(read) = replica.empty_read()
        && shared.call(to, Call::Group(group, read), Reporter::read_timeout(&shared.timing)).await.is_ok()
    {
        _ = replica.transfer_leadership(to).await;
    }
}
