//! Sagas through any replica, with the messages that a real network seldom loses or repeats.

use std::time::Duration;

use quorate::durable::Recover;
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::Input;
use quorate::on_raft::{self, Member};
use quorate::raft;
use quorate::saga::workflow::{self, Command, Plan, PlanStep, Remedy, Returned, Status, WallTime, Work};
use quorate::saga::{Action, Kind, SagaId, StepId, Version};
use quorate::testing::{Application, Cluster, Node, Random};
use quorate_core::internal::gateway::{
    Config, Failure, Fallback, Gateway, Message, Notice, Request, Submission, Timer, Verdict,
};

type Group = Cluster<Gateway, Clock>;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const LEADER: NodeId = NODES[0];
const FOLLOWER: NodeId = NODES[1];
const TIMEOUT: Duration = Duration::from_secs(2);
const ID: RequestId = RequestId(1);
const NOW: WallTime = WallTime(1);

/// Answers the questions for the time.
struct Clock;

impl Application<Gateway> for Clock {
    fn on_notice(&mut self, _: &Node<Gateway>, notice: &Notice) -> Option<Request> {
        match notice {
            Notice::ClockWanted => Some(Request::Clock(NOW)),
            Notice::Replica(on_raft::Notice::Inner(workflow::Notice::TimeWanted)) => {
                Some(for_engine(Command::Tick))
            }
            _ => None,
        }
    }
}

const fn for_engine(command: Command) -> Request {
    Request::Replica(on_raft::Request::Inner(workflow::Request { now: NOW, command }))
}

/// A group whose follower waits for a saga. Its only step is running.
fn waiting_group() -> Group {
    let mut group = Group::with_application(Random::Seeded(1), Clock);
    for me in NODES {
        let mut raft = raft::Config::new(ClusterId(1), NODES);
        raft.priority = u8::from(me == LEADER);
        let steps = vec![PlanStep::new("step", Kind::Pivot, Work::Call, vec![])];
        let plan = Plan::new("plan", Version(1), None, steps).unwrap();
        let engine = workflow::Member {
            me: NodeId(100),
            config: workflow::Config::new(ClusterId(1), vec![plan], 7).into(),
        };
        let member = Member::new(raft::Member { me, config: raft.into() }, engine.me, engine);
        group.add(
            me,
            Config {
                member,
                run: 1,
                request_timeout: TIMEOUT,
                forwards: true,
                drain_time: TIMEOUT,
                may_yield: true,
            },
        );
    }
    group.advance(TIMEOUT);
    submit(
        &mut group,
        Command::Start {
            id: ID,
            key: "a".into(),
            name: "plan".into(),
            version: Version(1),
            input: [1].into(),
        },
    );
    group.deliver_all();
    group
}

fn submit(group: &mut Group, command: Command) {
    let request = workflow::Request { now: NOW, command };
    group.request(FOLLOWER, Request::Submit(Submission { request, awaits: true, fallback: Fallback::Same }));
}

fn retry(group: &mut Group) {
    submit(
        group,
        Command::Resolve {
            id: ID,
            key: "a".into(),
            step: "step".into(),
            remedy: Remedy::Retry,
            unfit: vec![],
        },
    );
}

/// Answers the calls that the leader has made, and returns their number.
fn answer_calls(group: &mut Group, returned: &Returned) -> usize {
    let mut calls = 0;
    for notice in group.take_notices(LEADER) {
        if let Notice::Replica(on_raft::Notice::Inner(workflow::Notice::Call(call))) = notice {
            group.request(LEADER, for_engine(call.answer(returned.clone())));
            calls += 1;
        }
    }
    calls
}

fn get_stuck(group: &mut Group) -> usize {
    let calls = answer_calls(group, &Returned::Unstorable("too large".into()));
    group.deliver_all();
    calls
}

fn ended_wait(group: &mut Group) -> Option<Status> {
    group.take_notices(FOLLOWER).into_iter().find_map(|notice| match notice {
        Notice::WaitEnded { saga, .. } => Some(saga.expect("a known state").status(true)),
        _ => None,
    })
}

/// Delivers all messages of forwarding a second time.
fn duplicate(group: &mut Group) {
    for (from, to, message) in group.delivered.clone() {
        if !matches!(message, Message::Raft(_) | Message::ChunkSaved) {
            group.deliver_to(to, from, message);
        }
    }
    group.deliver_all();
}

#[test]
fn a_wait_ends_although_the_news_is_lost() {
    let mut group = waiting_group();
    answer_calls(&mut group, &Returned::Done([2].into()));
    group.deliver_except(|_, _, message| matches!(message, Message::Settled { .. }));
    assert_eq!(ended_wait(&mut group), None);
    group.advance(2 * TIMEOUT);
    assert_eq!(ended_wait(&mut group), Some(Status::Completed));
}

#[test]
fn the_renewal_of_a_wait_copies_no_saga() {
    let mut group = waiting_group();
    group.delivered.clear();
    group.advance(3 * TIMEOUT / 2);
    let verdicts = group.delivered.iter().filter_map(|(.., message)| match message {
        Message::Reply { verdict, .. } => Some(verdict),
        _ => None,
    });
    assert!(matches!(verdicts.collect::<Vec<_>>()[..], [Verdict::Moving(_)]));
}

#[test]
fn a_write_that_leaves_late_has_time_for_its_reply() {
    const WINDOW: usize = 256;
    let mut group = waiting_group();
    let tick_after = |group: &mut Group, time| {
        group.now = group.now.after(time);
        group.step(FOLLOWER, Input::Timer(Timer::Tick));
    };
    // These reads fill the window until they expire.
    (0..WINDOW).for_each(|_| submit(&mut group, Command::Get { id: ID, key: "a".into() }));
    tick_after(&mut group, TIMEOUT / 4);
    retry(&mut group);
    tick_after(&mut group, 3 * TIMEOUT / 4);
    tick_after(&mut group, TIMEOUT / 2);
    group.deliver_all();
    group.expect_notice(FOLLOWER, |notice| matches!(notice, Notice::Reply(workflow::Notice::Refused { .. })));
}

#[test]
fn old_news_does_not_end_a_later_wait() {
    let mut group = waiting_group();
    get_stuck(&mut group);
    assert_eq!(ended_wait(&mut group), Some(Status::Stuck));
    retry(&mut group);
    group.deliver_all();
    duplicate(&mut group);
    assert_eq!(ended_wait(&mut group), None);
}

#[test]
fn a_retry_without_a_reply_is_unknown_and_runs_once() {
    let mut group = waiting_group();
    get_stuck(&mut group);
    retry(&mut group);
    group.deliver_except(|_, _, message| matches!(message, Message::Reply { .. }));
    assert_eq!(get_stuck(&mut group), 1);
    duplicate(&mut group);
    group.advance(2 * TIMEOUT);
    assert_eq!(get_stuck(&mut group), 0);
    group
        .expect_notice(FOLLOWER, |notice| matches!(notice, Notice::Failed { failure: Failure::Unknown, .. }));
}

#[test]
fn an_engine_begins_again_after_a_failed_transfer() {
    let mut group = waiting_group();
    let to = NODES[2];
    group.crash(to, 0);
    group.request(LEADER, Request::Replica(on_raft::Request::TransferLeadership { id: ID, to }));
    // Raft refuses this result, which ends the engine.
    get_stuck(&mut group);
    assert!(group.machine(LEADER).replica().machine().is_none());
    group.advance(TIMEOUT);
    assert_eq!(answer_calls(&mut group, &Returned::Done([2].into())), 1);
    group.advance(2 * TIMEOUT);
    assert_eq!(ended_wait(&mut group), Some(Status::Completed));
}

fn running_step(group: &Group) -> &workflow::StepState {
    &group.machine(LEADER).replica().machine().unwrap().sagas().next().unwrap().steps[0]
}

#[test]
fn a_report_of_survived_calls_counts_once() {
    let mut group = waiting_group();
    for _ in 0..3 {
        group.crash(LEADER, usize::MAX);
        group.restart(LEADER);
        group.advance(TIMEOUT);
        if running_step(&group).restarts >= 2 {
            break;
        }
    }
    let restarts = running_step(&group).restarts;
    let now = group.machine(LEADER).replica().raft().term();
    let report = |term, lost, action| Message::Survived {
        term,
        lost: raft::Term(lost),
        calls: vec![(SagaId(1), StepId(0), action)],
    };
    let reports = [
        (FOLLOWER, report(raft::Term(now.0 - 1), 1, Action::Do), 0),
        (NodeId(9), report(now, 1, Action::Do), 0),
        (FOLLOWER, report(now, 1, Action::Undo), 0),
        (FOLLOWER, report(now, 2, Action::Do), 1),
        (FOLLOWER, report(now, 2, Action::Do), 1),
    ];
    for (from, message, spared) in reports {
        group.step(LEADER, Input::Message { from, message });
        group.deliver_all();
        assert_eq!(running_step(&group).restarts, restarts - spared);
        assert!(running_step(&group).may_have_effect);
    }
    let replica = group.machine(LEADER).replica();
    assert_eq!(replica.machine().unwrap().check_durable_state(replica.committed()), Ok(()));
}

#[test]
fn a_deposed_leader_must_live_on_before_it_reports() {
    let mut group = waiting_group();
    let has_reported = |group: &Group| {
        group.delivered.iter().any(|(.., message)| matches!(message, Message::Survived { .. }))
    };
    // The priority brings the leadership back, which deposes a node that has not crashed.
    group.crash(LEADER, usize::MAX);
    group.advance(TIMEOUT);
    group.restart(LEADER);
    group.advance(2 * TIMEOUT);
    assert!(!has_reported(&group));
    group.advance(2 * TIMEOUT);
    assert!(has_reported(&group));
}

#[test]
fn a_success_ends_the_growth_of_the_pause() {
    let mut group = waiting_group();
    let mut keys = 0_u32..;
    let mut call = |group: &mut Group, returned| {
        let key = keys.next().unwrap().to_string().into();
        submit(group, Command::start(ID, key, "plan".into(), Version(1), [1].into(), vec![]));
        group.deliver_all();
        assert!(answer_calls(group, &returned) > 0);
    };
    for outage in 1..=3 {
        call(&mut group, Returned::Done([2].into()));
        // A yield takes three sagas, and its patience begins with the second.
        call(&mut group, Returned::Failed("no route".into()));
        call(&mut group, Returned::Failed("no route".into()));
        group.advance(Duration::from_secs(31));
        call(&mut group, Returned::Failed("no route".into()));
        group.advance(2 * TIMEOUT);
        assert!(!group.machine(LEADER).replica().raft().is_leader(), "outage {outage}");

        // After the shortest pause, the priority brings the leadership back.
        group.now = group.now.after(Duration::from_secs(600));
        group.advance(2 * TIMEOUT);
    }
}
