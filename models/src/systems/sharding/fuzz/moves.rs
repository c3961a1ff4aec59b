//! Fuzzing of a move as the leaders of two groups run it: calls and replies are lost, leaders change, and the move is undone.

use std::time::Duration;

use quorate::id::{GroupId, NodeId};
use quorate::internal::sharding::{Failure, MoveQueue, MoveRun, Timing};
use quorate::raft::Index;
use quorate::replicated::{Cause, StateMachine};
use quorate::sharding::{
    Change, GroupAnswer, GroupCommand, GroupLimits, GroupQuery, GroupResponse, Key, KeyRange, Layout,
    MoverCall,
};
use quorate::time::Time;
use quorate_check::fuzz::Outcome;
use quorate_check::spec::ensure;

use crate::sharding::cluster::{Cluster, GROUPS, Op, key};
use crate::sharding::properties::{TILES, is_tiled};

const ENDS: &str = "a move ends once its calls succeed";
const SERVED: &str = "after a move, exactly the owner of a key accepts writes";
const PATIENT: &str = "a leader undoes its move only after stuck_after without progress";
const PACED: &str = "a move copies no faster than copy_bytes_per_second";

/// The turns of both leaders in which a move must end. Each write during the move can add a chunk, which takes three calls.
const HEALING_CALLS: usize = 200;
const CALLS_A_WRITE: usize = 6;
const MAX_COMMAND_BYTES: usize = 64;
const BYTES_A_SECOND: u64 = 1000;

struct Fixture {
    cluster: Cluster,
    layout: Layout,
    timing: Timing,
    leaders: [(MoveQueue, Option<MoveRun>); 2],
    now: Time,
}

/// What happens to a call.
#[derive(Clone, Copy, PartialEq)]
enum Fate {
    Succeeds,
    LosesCall,
    LosesReply,
    MeetsFullDisk,
}

/// Each byte is an event at one of the two groups.
///
/// # Errors
/// The violated property.
pub fn moves(bytes: &[u8]) -> Outcome {
    let cluster = Cluster::founded(GroupLimits::default(), 0).0;
    let mut layout = cluster.map.layout().clone();
    let range = KeyRange { start: Key::default(), end: Some(key(b'c')) };
    layout
        .apply(&Change::Move { range, from: GROUPS[0], to: GROUPS[1] })
        .map_err(|error| error.to_string())?;
    let mut timing = Timing::default();
    timing.chunk_bytes = 20;
    timing.copy_bytes_per_second = BYTES_A_SECOND;
    let leaders = [0, 1].map(|at| (MoveQueue::new(GROUPS[at]), None));
    let mut fixture = Fixture { cluster, layout, timing, leaders, now: Time::ZERO };
    for byte in bytes {
        let at = usize::from(byte % 2);
        match byte / 2 % 16 {
            0 => fixture.leaders[at] = (MoveQueue::new(GROUPS[at]), None),
            1 => fixture.now = fixture.now.after(fixture.timing.stuck_after / 2),
            2..=4 => _ = fixture.write(at, b'a' + byte / 128),
            5 => fixture.lead(at, Fate::LosesCall)?,
            6 => fixture.lead(at, Fate::MeetsFullDisk)?,
            7 | 8 => fixture.lead(at, Fate::LosesReply)?,
            _ => fixture.lead(at, Fate::Succeeds)?,
        }
        ensure(is_tiled(&fixture.layout), TILES)?;
    }
    for call in 0..HEALING_CALLS + CALLS_A_WRITE * bytes.len() {
        fixture.lead(call % 2, Fate::Succeeds)?;
    }
    ensure(fixture.layout.moves().count() == 0, ENDS)?;
    let owner = fixture.layout.shard(&key(b'a')).map(|shard| shard.group);
    ensure([0, 1].into_iter().all(|at| fixture.write(at, b'a') == (owner == Some(GROUPS[at]))), SERVED)?;
    Ok(bytes.len() as u64)
}

impl Fixture {
    /// Returns whether the group has accepted the write.
    fn write(&mut self, at: usize, name: u8) -> bool {
        let command = Op { id: 1, keys: vec![name], is_deletion: false };
        let response = self.cluster.groups[at].apply(Index(1), GroupCommand::Write { command, number: None });
        !matches!(response, GroupResponse::Refused(_))
    }

    /// The leader of a group makes the next call of its move.
    fn lead(&mut self, at: usize, fate: Fate) -> Result<(), &'static str> {
        let Self { cluster, layout, timing, leaders, now } = self;
        let (queue, running) = &mut leaders[at];
        let Some(task) = queue.next(layout).cloned() else { return Ok(()) };
        let run = running.get_or_insert_with(|| MoveRun::new(&task, timing, MAX_COMMAND_BYTES, *now));
        let arrives = matches!(fate, Fate::Succeeds | Fate::LosesReply);
        let returns = fate == Fate::Succeeds;
        let slot = |group: GroupId| usize::from(group != GROUPS[0]);
        match run.call() {
            Some(MoverCall::Map(change)) => {
                let response = arrives.then(|| layout.apply(&change));
                run.on_map(response.filter(|_| returns), layout);
            }
            Some(MoverCall::Write(..)) if fate == Fate::MeetsFullDisk => {
                run.on_failure(&Failure::not_applied(Cause::DiskFull(NodeId(1))), layout);
            }
            Some(MoverCall::Write(group, step)) => {
                let response =
                    arrives.then(|| cluster.groups[slot(group)].apply(Index(1), GroupCommand::Step(step)));
                let reply = if let Some(GroupResponse::Step(reply)) = response { Some(reply) } else { None };
                run.on_group(reply.filter(|_| returns), layout);
            }
            Some(MoverCall::Read(group, export)) => {
                let answer = cluster.groups[slot(group)].query(GroupQuery::Export(export));
                let reply = if let GroupAnswer::Step(reply) = answer { Some(reply) } else { None };
                run.on_group(reply.filter(|_| returns), layout);
            }
            None => {}
        }
        let idle = run.idle_time(*now);
        let pace = run.pace(layout, timing, *now);
        ensure(pace.undo.is_none() || idle >= timing.stuck_after, PATIENT)?;
        // Once only the decision is left, a pause would keep the keys stopped for longer.
        if matches!(run.call(), Some(MoverCall::Write(..) | MoverCall::Read(..))) {
            let least = Duration::from_millis(pace.copied_bytes * 1000 / BYTES_A_SECOND);
            ensure(idle + pace.pause >= least, PACED)?;
        }
        *now = now.after(pace.pause.max(Duration::from_millis(1)));
        // The map refuses to undo a move that was decided meanwhile.
        _ = pace.undo.map(|undo| layout.apply(&undo));
        if run.call().is_none() || queue.is_overtaken(&task, layout) {
            queue.end(run);
            *running = None;
        }
        Ok(())
    }
}
