//! What the leader of a data group does: it runs the group's mover, reports sizes, and yields to the preferred leader.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::replica::Replica;
use super::shared::Shared;
use crate::driver::runtime::{either, reached};
use crate::id::{GroupId, NodeId};
use crate::internal::sharding::{
    Answer, Call, Failure, GroupCall, MapCall, MoveQueue, MoveRun, OfferWatch, Reporter, group_limits,
    report_interval,
};
use crate::sharding::{Layout, MoverCall};

/// Performs the leader's duties whenever this replica leads its group. Runs until the replica stops.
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
        either(overtaken, drive(shared, group, &mut run)).await;
        queue.end(&run);
    }
}

/// Makes the calls of a mover, one after the other.
async fn drive(shared: &Arc<Shared>, group: GroupId, run: &mut MoveRun) {
    while let Some(call) = run.call().filter(|_| !shared.executor.is_closed()) {
        make_call(shared, run, call).await;
        keep_pace(shared, group, run).await;
    }
}

pub(super) async fn make_call(shared: &Arc<Shared>, run: &mut MoveRun, call: MoverCall) {
    match call {
        MoverCall::Map(change) => run.on_map(shared.change(change).await.ok(), &shared.layout()),
        MoverCall::Write(group, step) => ask(shared, run, group, GroupCall::Step(step)).await,
        MoverCall::Read(group, export) => ask(shared, run, group, GroupCall::Export(export)).await,
    }
}

/// Runs between two calls of a mover: reports a new obstacle for `group`, undoes the move if it is stuck, and
/// sleeps for the rate limit or the backoff.
pub(super) async fn keep_pace(shared: &Arc<Shared>, group: GroupId, run: &mut MoveRun) {
    run.skip_silent_source(&shared.layout(), &shared.timing, shared.executor.now());
    let reported = run.obstacle();
    let pace = run.pace(&shared.layout(), &shared.timing, shared.executor.now());
    shared.copied_bytes.fetch_add(pace.copied_bytes, Relaxed);
    if let Some(obstacle) = run.obstacle().filter(|it| Some(*it) != reported) {
        drop(shared.call_map(MapCall::Obstructed(group, obstacle)).await);
    }
    if let Some(undo) = pace.undo {
        event!(warn, "a move has made no progress for {:?}: {undo:?}", shared.timing.stuck_after);
        drop(shared.change(undo).await);
    }
    shared.executor.sleep(pace.pause).await;
}

/// One attempt of a mover's call to a group.
async fn ask(shared: &Arc<Shared>, run: &mut MoveRun, group: GroupId, call: GroupCall) {
    let layout = shared.layout();
    let lags = shared.lags(group);
    let member = run.turns.next(&shared.contacts_of(&layout, group), &layout, group, lags, &shared.timing);
    let answer = match member {
        Some((node, timeout)) => shared.call(node, Call::Group(group, call), timeout).await,
        None => Err(Failure::ABSENT),
    };
    match answer {
        Ok(Answer::Step(reply)) => run.on_group(Some(reply), &shared.layout()),
        Ok(_) => run.on_group(None, &shared.layout()),
        Err(failure) => run.on_failure(&failure, &shared.layout()),
    }
}

async fn tend(shared: &Arc<Shared>, group: GroupId, replica: &dyn Replica) {
    let mut reporter = Reporter::new(group);
    let mut watch = OfferWatch::new(group);
    while !shared.executor.is_closed() {
        end_missed_move(shared, &mut watch, replica).await;
        // Sleep before we consider a transfer. If the preferred leader has just handed over to us, it is
        // about to stop, and we must not hand the leadership straight back.
        shared.executor.sleep(report_interval(&shared.timing)).await;
        let layout = shared.layout();
        report(shared, &mut reporter, &layout, replica).await;
        if let Some(successor) = reporter.successor(&layout, shared.profile.id) {
            hand_over(shared, group, replica, successor).await;
        }
    }
}

/// Resumes serving if our group is still the source of a move that was undone and finished without it (see
/// `OfferWatch`). Errors are ignored, because the next interval tries again.
async fn end_missed_move(shared: &Shared, watch: &mut OfferWatch, replica: &dyn Replica) {
    let applied = replica.applied();
    if watch.is_due(applied)
        && let Ok(offer) = replica.offer().await
        && let Some(step) = watch.on_offer(applied, offer, &shared.layout())
    {
        reached("sharding: a source resumes by itself");
        drop(replica.serve(GroupCall::Step(step)).await);
    }
}

/// Measures the group's shards, and reports changed sizes to the map. We stop at the first failure, and start
/// over in the next interval.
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

/// Transfers the leadership to `to`, if that member is live and up to date. A transfer to a member that lags
/// would stall writes. Our own view covers only replication, so we also send it a linearizable read, which
/// shows that it has applied its log.
async fn hand_over(shared: &Arc<Shared>, group: GroupId, replica: &dyn Replica, to: NodeId) {
    let members = replica.health().members;
    if members.iter().any(|it| it.node == to && it.is_live == Some(true) && it.waits_for.is_none())
        && let Some(read) = replica.empty_read()
        && shared.call(to, Call::Group(group, read), Reporter::read_timeout(&shared.timing)).await.is_ok()
    {
        _ = replica.transfer_leadership(to).await;
    }
}
