//! Episodes of requests and waits at any gateway, with drawn nodes, sizes and faults. Each judges the exact outcome, and its time.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use quorate::id::{NodeId, RequestId};
use quorate::internal::gateway::{Failure, Fallback, Gateway, Message, Request, Timer, Verdict};
use quorate::internal::hidden;
use quorate::machine::Machine;
use quorate::raft;
use quorate::saga::workflow::{Command, Filter, Notice, Refusal, Remedy, Returned, Status};
use quorate::saga::{SagaId, Version};

use super::callers::stamped;
use super::fixture::SECOND;
use super::gateway::is_forwarding;
use super::graphs::NODES;
use super::group::{DRAIN_TIME, Group, MOMENT, PLANS, SINGLE, TIMEOUT, done, engine_config, failed, key_of};
use super::succession::PATIENCE;
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

pub(super) const GENERATOR: Generator = Generator {
    claim: "each request and each wait at a gateway ends truly and in time",
    must_reach: &[],
    run,
};

const LEADER: NodeId = NODES[0];
const FIRST: SagaId = SagaId(1);
/// The most attempts on the way to a leader, and the most sagas in a page.
const WINDOW: usize = 256;
const STAY: Duration = Duration::from_millis(500);
const GRACE: Duration = Duration::from_millis(500);

const EPISODES: [fn(&mut Dice, NodeId); 16] = [
    waits_follow_a_new_leader,
    a_wait_outlasts_lost_news,
    old_news_ends_no_later_wait,
    a_lost_reply_has_a_deadline,
    no_write_is_repeated,
    a_full_window_delays_requests,
    requests_wait_for_a_leader,
    old_levels_forward_nothing,
    a_leader_lacks_a_plan,
    a_stop_records_running_steps,
    a_priority_waits,
    a_busy_leader_owes_a_tick,
    strangers_get_no_reply,
    large_values_stay_within_a_message,
    a_pause_outlasts_its_leader,
    a_paused_saga_is_paused_everywhere,
];

fn run(run: &mut Run) {
    let random = &mut run.dice();
    for episode in EPISODES {
        run.count_events(1);
        let follower = random.pick(&NODES[1..]);
        episode(random, follower);
    }
}

fn plain_group() -> Group {
    Group::new(&|_, _| {})
}

/// Starts a saga at `node`, whose caller waits for its end.
fn start_and_wait(group: &mut Group, node: NodeId, plan: usize) -> RequestId {
    let command = group.start_command(plan);
    let id = group.submit_and_wait(node, command);
    group.deliver();
    group.assert_accepted(id);
    id
}

#[track_caller]
fn assert_waits_end(group: &mut Group, expected: &[(NodeId, SagaId, Option<Status>)]) {
    let mut found = take(&mut group.inbox().ended_waits);
    found.sort_by_key(|(_, saga, _)| *saga);
    assert_eq!(found, expected, "the waits that end by now");
}

/// The request fails exactly `time` from now.
#[track_caller]
fn assert_fails_after(group: &mut Group, id: RequestId, time: Duration, failure: Failure) {
    group.tick(time - MOMENT);
    assert_eq!(group.outcome(id), None, "the request must wait for {time:?}");
    group.tick(MOMENT);
    assert_eq!(group.outcome(id), Some(Err(failure)), "the outcome after {time:?}");
}

const fn is_reply(message: &Message) -> bool {
    matches!(message, Message::Reply { .. })
}

/// The verdicts since the last call.
fn take_verdicts(group: &mut Group) -> Vec<Verdict> {
    let messages = take(&mut group.cluster.delivered).into_iter().map(|(.., message)| message);
    messages
        .filter_map(|message| if let Message::Reply { verdict, .. } = message { Some(verdict) } else { None })
        .collect()
}

fn list(group: &mut Group, node: NodeId, limit: usize) -> Vec<u64> {
    let id = group.next_id();
    group.submit(node, Command::List { id, filter: Filter::All, after: SagaId(0), limit });
    group.deliver();
    let Some(Ok(Notice::Listed { sagas, .. })) = group.outcome(id) else { panic!("a list must be answered") };
    sagas.iter().map(|saga| saga.id.0).collect()
}

/// One tick visits 64 waits. A new leader must learn of all at once.
fn waits_follow_a_new_leader(random: &mut Dice, follower: NodeId) {
    let mut group = plain_group();
    let origin = random.pick(&NODES);
    let count = random.pick(&[1, 3, 3, 3, 3, 3, 140, WINDOW + 4]);
    for _ in 0..count {
        let command = group.start_command(0);
        group.submit_and_wait(origin, command);
    }
    group.deliver();
    let limit = random.pick(&[count - 1, count + 1]);
    assert_eq!(
        list(&mut group, follower, limit),
        Vec::from_iter(1..=count.min(limit) as u64),
        "the listed sagas"
    );
    let is_long =
        |verdict: &Verdict| matches!(verdict, Verdict::Listed { sagas, .. } if sagas.len() > WINDOW);
    assert!(!take_verdicts(&mut group).iter().any(is_long), "a page must have at most {WINDOW} sagas");

    group.depose(follower);
    group.deliver();
    group.tick(MOMENT);
    while group.answer_all(&done()) > 0 {
        group.deliver();
    }
    let expected = (1..=count as u64).map(|id| (origin, SagaId(id), Some(Status::Completed)));
    assert_waits_end(&mut group, &expected.collect::<Vec<_>>());
}

fn a_wait_outlasts_lost_news(random: &mut Dice, follower: NodeId) {
    let is_retained = !random.one_in(3);
    let mut group =
        Group::new(&|_, config| engine_config(config).retention = SECOND * if is_retained { 99 } else { 1 });
    start_and_wait(&mut group, follower, 0);
    take_verdicts(&mut group);
    for _ in 0..random.index(3) {
        group.tick(TIMEOUT - MOMENT);
        assert_eq!(take_verdicts(&mut group), [], "a subscription must last for a timeout");
        // A second tick must not renew what is being renewed.
        group.pass(MOMENT);
        group.tick(Duration::ZERO);
        assert_eq!(take_verdicts(&mut group), [Verdict::Moving(FIRST)], "one renewal, which copies no saga");
    }
    group.answer_all(&done());
    group.deliver_except(|message| matches!(message, Message::Settled { .. }));
    group.tick(TIMEOUT - MOMENT);
    group.wake_engine();
    assert_waits_end(&mut group, &[]);
    group.tick(MOMENT);
    assert_waits_end(&mut group, &[(follower, FIRST, is_retained.then_some(Status::Completed))]);
    take_verdicts(&mut group);
    group.tick(2 * TIMEOUT);
    assert_eq!(take_verdicts(&mut group), [], "a wait that has ended must not be renewed");
}

fn old_news_ends_no_later_wait(random: &mut Dice, follower: NodeId) {
    let mut group = plain_group();
    let key = key_of(start_and_wait(&mut group, follower, 0));
    group.answer_all(&Returned::Unstorable("too large".into()));
    group.deliver();
    assert_waits_end(&mut group, &[(follower, FIRST, Some(Status::Stuck))]);
    // The next run uses the same numbers for its attempts.
    if random.one_in(2) {
        group.restart(follower);
        group.heartbeat();
    }
    let id = group.next_id();
    let retry = Command::Resolve { id, key, step: "step".into(), remedy: Remedy::Retry, unfit: Vec::new() };
    group.submit_and_wait(follower, retry);
    group.deliver();
    group.assert_accepted(id);
    let old = take(&mut group.cluster.delivered).into_iter().filter(|(.., message)| is_forwarding(message));
    group.cluster.network.extend(old);
    group.deliver();
    assert_waits_end(&mut group, &[]);
    assert_eq!(group.answer_all(&done()), 1, "a retry must run once");
    group.deliver();
    assert_waits_end(&mut group, &[(follower, FIRST, Some(Status::Completed))]);
}

/// A read is repeated at a later leader. A write waits briefly for the earlier one.
fn a_lost_reply_has_a_deadline(random: &mut Dice, follower: NodeId) {
    let mut group = plain_group();
    let start = group.start(0);
    let is_write = random.one_in(2);
    let command = if is_write { group.start_command(0) } else { group.get_command(start) };
    let id = group.submit(follower, command);
    group.deliver_except(is_reply);
    if random.one_in(3) {
        return assert_fails_after(&mut group, id, TIMEOUT, Failure::Unknown);
    }
    group.depose(random.pick(&NODES[1..]));
    group.deliver();
    group.tick(MOMENT);
    if is_write {
        assert_fails_after(&mut group, id, GRACE, Failure::Unknown);
    } else {
        group.assert_accepted(id);
    }
}

/// Each of these commands may have had its effect, so the origin must not repeat it at the next leader.
fn no_write_is_repeated(random: &mut Dice, follower: NodeId) {
    let mut group = plain_group();
    let key = key_of(group.start(0));
    let ids = [(); 3].map(|()| group.next_id());
    let step = "step".into();
    let writes = [
        Command::wake(ids[0], key.clone(), "step"),
        Command::Cancel { id: ids[1], key: key.clone() },
        Command::Resolve { id: ids[2], key, step, remedy: Remedy::Retry, unfit: Vec::new() },
    ];
    for write in writes {
        group.submit(follower, write);
    }
    group.deliver_except(is_reply);
    group.depose(random.pick(&NODES[1..]));
    group.deliver();
    group.tick(MOMENT);
    group.tick(GRACE);
    for id in ids {
        assert_eq!(group.outcome(id), Some(Err(Failure::Unknown)), "the outcome of {id}");
    }
}

fn a_full_window_delays_requests(_: &mut Dice, follower: NodeId) {
    let mut group = plain_group();
    let mut get = || {
        let command = group.get_command(RequestId(0));
        group.submit(follower, command)
    };
    let reads: Vec<_> = (0..=WINDOW).map(|_| get()).collect();
    assert_eq!(take(&mut *group.cluster.network).len(), WINDOW, "the attempts on their way");
    group.tick(TIMEOUT / 4);
    let command = group.start_command(0);
    let write = group.submit(follower, command);
    group.pass(3 * TIMEOUT / 4);
    assert_eq!(group.outcome(reads[WINDOW - 1]), Some(Err(Failure::Unknown)), "a read without a reply");
    assert_eq!(group.outcome(reads[WINDOW]), Some(Err(Failure::Busy)), "a read that has never left");
    // The write has left late, and has a whole timeout for its reply.
    group.tick(TIMEOUT - MOMENT);
    group.assert_accepted(write);
}

fn requests_wait_for_a_leader(random: &mut Dice, follower: NodeId) {
    let mut group = plain_group();
    start_and_wait(&mut group, follower, 0);
    start_and_wait(&mut group, follower, 0);
    group.cluster.fire(follower, Timer::Replica(hidden::on_raft::Timer::Raft(raft::Timer::Election)));
    group.cluster.network.clear();
    let command = group.start_command(0);
    let id = group.submit(follower, command);
    group.tick(Duration::ZERO);
    if random.one_in(2) {
        assert_fails_after(&mut group, id, TIMEOUT, Failure::NotLeader(None));
        assert_waits_end(&mut group, &[(follower, FIRST, None), (follower, SagaId(2), None)]);
        group.heartbeat();
        assert_eq!(group.engine().open_sagas(), 2, "a start that has failed must never run");
    } else {
        group.tick(TIMEOUT - MOMENT);
        group.heartbeat();
        group.assert_accepted(id);
        assert_waits_end(&mut group, &[]);
    }
}

fn old_levels_forward_nothing(random: &mut Dice, follower: NodeId) {
    let level = random.pick(&[0, 0, 1, 2]);
    let mut group = Group::new(&|_, config| {
        config.member.max_level = level;
        config.forwards = level < 2;
    });
    let command = group.start_command(0);
    let id = group.submit(follower, command);
    assert_eq!(
        group.outcome(id),
        Some(Err(Failure::NotLeader(Some(LEADER)))),
        "a follower must refuse at once"
    );

    let start = |id, input: u8| {
        Command::start(id, key_of(id), PLANS[0].into(), Version(1), [input].into(), Vec::new())
    };
    let id = group.next_id();
    group.submit_with(LEADER, start(id, 1), false, Fallback::Other(start(id, 0).into()));
    let other = group.next_id();
    group.submit_with(LEADER, start(other, 1), false, Fallback::Missing);
    group.deliver();
    assert_eq!(*group.assert_accepted(id).progress.input, [level.min(1)], "only level 0 gets the fallback");
    let is_busy = group.outcome(other) == Some(Err(Failure::Busy));
    assert_eq!(is_busy, level == 0, "only level 0 refuses a value without a fallback");
}

/// The leader is the last node of a deployment.
fn a_leader_lacks_a_plan(random: &mut Dice, follower: NodeId) {
    let mut group = Group::new(&|node, config| {
        if node == follower {
            engine_config(config).plans.remove(0);
        }
    });
    start_and_wait(&mut group, LEADER, 0);
    group.depose(follower);
    group.deliver();
    group.tick(MOMENT);
    assert_waits_end(&mut group, &[(LEADER, FIRST, Some(Status::Paused))]);
    for node in [LEADER, follower] {
        let id = group.next_id();
        let version = Version(random.roll(1..=2));
        group.submit(node, Command::start(id, key_of(id), PLANS[0].into(), version, [].into(), Vec::new()));
        group.deliver();
        let refusal = Ok(Notice::Refused { id, reason: Refusal::UnknownPlan });
        let expected = if node == LEADER && version == Version(1) { Err(Failure::Busy) } else { refusal };
        assert_eq!(group.outcome(id), Some(expected), "only a plan that the origin has is worth a retry");
    }
    let id = group.next_id();
    let key = key_of(RequestId(1));
    group.submit(LEADER, Command::start(id, key, PLANS[1].into(), Version(1), [].into(), Vec::new()));
    group.deliver();
    assert!(
        matches!(group.outcome(id), Some(Ok(Notice::Conflict { .. }))),
        "a conflict must reach its origin"
    );
}

fn stop(group: &mut Group, node: NodeId, limit: Duration) {
    let drain = stamped(group.cluster.now, Command::DrainWithin(limit));
    group.request(node, Request::Stop(drain));
    group.deliver();
}

fn a_stop_records_running_steps(random: &mut Dice, follower: NodeId) {
    let mut group = plain_group();
    start_and_wait(&mut group, LEADER, SINGLE);
    let order = group.order(LEADER, follower);
    let ticks = random.roll(1..=3);
    let limit = (STAY - MOMENT) * ticks;
    stop(&mut group, LEADER, limit);
    let late_order = group.order(LEADER, follower);
    let refusals = [order, late_order].map(|id| (id, Err(raft::Refusal::Transferring)));
    assert_eq!(group.inbox().orders, refusals, "a stop must refuse each order");
    let stops_follower = random.one_in(2);
    if stops_follower {
        stop(&mut group, follower, limit);
    }
    for _ in 0..ticks {
        group.tick(STAY - MOMENT);
        assert_eq!(group.inbox().stopped, [], "all must stay while the leader drains");
    }
    let is_answered = random.one_in(2);
    if is_answered {
        group.answer_all(&done());
        group.deliver();
    } else {
        group.wake_engine();
    }
    // A successor that stops too ignores the transfer.
    if stops_follower && group.raft(LEADER).transfer_target().is_some() {
        group.expire(LEADER, raft::Timer::Transfer);
    } else {
        assert_ne!(group.leader(), LEADER, "a leader must hand over before it stops");
        assert!(
            group.engine().sagas().all(|saga| saga.steps[0].restarts == 0),
            "a stop must count no restart"
        );
    }
    assert_waits_end(
        &mut group,
        &[(LEADER, FIRST, Some(if is_answered { Status::Completed } else { Status::Stuck }))],
    );
    group.tick(STAY - MOMENT);
    assert_eq!(take(&mut group.inbox().stopped), [LEADER], "the leader must stop first");
    group.tick(MOMENT);
    assert_eq!(
        group.inbox().stopped,
        stops_follower.then_some(follower).as_slice(),
        "a follower must then stop"
    );
}

/// A preferred node takes over neither during a call that runs at most once, nor soon after its own yield.
fn a_priority_waits(random: &mut Dice, follower: NodeId) {
    let mut group = plain_group();
    let plan = random.pick(&[0, SINGLE, SINGLE]);
    group.start(plan);
    group.deliver();
    Arc::make_mut(&mut group.cluster.node_mut(follower).config.member.raft.config).priority = 1;
    group.restart(follower);
    group.heartbeat();
    assert_eq!(
        group.leader() == LEADER,
        plan == SINGLE,
        "only a call that runs at most once defers a priority"
    );
    group.answer_all(&done());
    group.deliver();
    group.heartbeat();
    assert_eq!(group.leader(), follower, "the preferred node must lead");

    (0..3).for_each(|_| _ = group.start(0));
    for _ in 0..2 {
        group.tick(PATIENCE);
        group.answer_all(&failed());
    }
    group.tick(DRAIN_TIME);
    group.deliver();
    for (time, is_back) in [(Duration::ZERO, false), (600 * SECOND - MOMENT, false), (MOMENT, true)] {
        group.tick(time);
        group.heartbeat();
        assert_eq!(
            group.leader() == follower,
            is_back,
            "a node that has yielded must lead again after its pause"
        );
    }
}

/// A hand-over times out while the replica is busy. The withheld call must still leave.
fn a_busy_leader_owes_a_tick(random: &mut Dice, follower: NodeId) {
    let room = random.pick(&[2, 3]);
    let mut group = Group::new(&|_, config| config.member.max_pending_steps = room);
    let start = group.start(SINGLE);
    group.order(LEADER, follower);
    group.deliver();
    group.start(SINGLE);
    group.deliver();
    assert_eq!(group.take_calls().len(), 1, "a hand-over must withhold a call that runs at most once");
    let mut get = || {
        let command = group.get_command(start);
        group.submit(LEADER, command)
    };
    let reads: Vec<_> = (0..=room).map(|_| get()).collect();
    assert_eq!(group.outcome(reads[room]), Some(Err(Failure::Busy)), "a busy replica must refuse");
    group.tick(30 * SECOND);
    group.assert_accepted(reads[room - 1]);
    group.tick(MOMENT);
    assert_eq!(group.take_calls().len(), 1, "the withheld call must leave");
}

fn strangers_get_no_reply(random: &mut Dice, follower: NodeId) {
    let mut group = plain_group();
    let command = group.start_command(0);
    let id = group.submit(follower, command);
    let Some((.., ask @ Message::Ask { mut attempt, .. })) = group.cluster.network.back().cloned() else {
        panic!("a follower must forward a start");
    };
    group.cluster.deliver_to(LEADER, NodeId(9), ask.clone());
    assert_eq!(group.engine().open_sagas(), 0, "the request of a stranger must not run");
    group.deliver();
    group.assert_accepted(id);

    attempt.number += 9;
    let command = random.pick(&[Command::Drain, Command::DrainWithin(Duration::ZERO)]);
    group.cluster.deliver_to(LEADER, follower, Message::Ask { attempt, command, awaits: false });
    group.start(0);
    group.deliver();
    assert_eq!(group.take_calls().len(), 2, "another node must not drain the engine");

    assert!(!Gateway::is_urgent(&ask), "a request is ordinary");
}

fn large_values_stay_within_a_message(random: &mut Dice, follower: NodeId) {
    const COMMAND_BYTES: usize = 2000;
    let mut group = Group::new(&|_, config| {
        Arc::make_mut(&mut config.member.raft.config).max_command_bytes = COMMAND_BYTES;
    });
    for bytes in [COMMAND_BYTES, 1100, random.pick(&[0, 900]), 1100, 1100] {
        let id = group.next_id();
        let start =
            Command::start(id, key_of(id), PLANS[0].into(), Version(1), vec![1; bytes].into(), Vec::new());
        group.submit(follower, start);
        let is_refused =
            matches!(group.outcome(id), Some(Ok(Notice::Refused { reason: Refusal::TooLarge { .. }, .. })));
        assert_eq!(is_refused, bytes == COMMAND_BYTES, "an origin must refuse exactly what fits no message");
        group.deliver();
    }
    assert_eq!(list(&mut group, follower, 9), [1, 2, 3, 4], "the listed sagas");
    for verdict in take_verdicts(&mut group) {
        if let Verdict::Listed { sagas, .. } = verdict {
            let bytes: usize = sagas.iter().map(|copy| copy.saga.size_bytes()).sum();
            assert!(bytes < COMMAND_BYTES, "a page must fit into a message");
        }
    }
}

/// The next leader calls a polling step exactly at the end of its pause, or of a wake from any node.
fn a_pause_outlasts_its_leader(random: &mut Dice, follower: NodeId) {
    const PAUSE: Duration = Duration::from_secs(10);
    let mut group = plain_group();
    let key = key_of(start_and_wait(&mut group, follower, 0));
    group.answer_all(&Returned::NotYet(PAUSE));
    group.deliver();
    group.depose(random.pick(&NODES[1..]));
    group.deliver();
    group.tick(PAUSE - MOMENT);
    group.wake_engine();
    assert_eq!(group.take_calls(), [], "a pause must not end early");
    if random.one_in(2) {
        let id = group.next_id();
        group.ask(random.pick(&NODES), Command::wake(id, key, "step"));
    } else {
        group.tick(MOMENT);
        group.wake_engine();
    }
    assert_waits_end(&mut group, &[]);
    assert_eq!(group.answer_all(&done()), 1, "the pause must end");
    group.deliver();
    assert_waits_end(&mut group, &[(follower, FIRST, Some(Status::Completed))]);
}

fn a_paused_saga_is_paused_everywhere(random: &mut Dice, follower: NodeId) {
    let mut group = plain_group();
    let start = start_and_wait(&mut group, follower, 0);
    let unreadable = Returned::Unreadable { reason: "no form".into(), has_begun: false };
    group.answer_all(&random.pick(&[unreadable, Returned::Mistaken("no such step".into())]));
    let get = group.get_command(start);
    let reply = group.ask(follower, get);
    assert!(
        matches!(&reply, Notice::Accepted { saga, .. } if saga.status(true) == Status::Paused),
        "{reply:?}"
    );
    assert_waits_end(&mut group, &[(follower, FIRST, Some(Status::Paused))]);
}
