//! The engine of sagas, alone and on Raft.

use std::sync::Arc;

use quorate::id::RequestId;
use quorate::saga::workflow::{
    Call, Command, Config, Engine, Notice, Plan, PlanStep, Refusal, Remedy, Request, Returned, Status,
    WallTime, Work, Workflow,
};
use quorate::saga::{Action, Kind, StepId, Version};
use quorate::saga_on_raft::EngineOnRaft;

use super::*;

type Shop = Fleet<EngineOnRaft>;
type Steps = fn(&Call) -> Returned;

const SUCCEED: Steps = |_| Returned::Done([].into());

/// An order has two steps in a row, and a batch has 64 in parallel.
fn config(random: u64) -> Config {
    let step = |name: &str| PlanStep::new(name, Kind::Compensatable, Work::Call, vec![]);
    let order = vec![step("reserve"), PlanStep::new("charge", Kind::Pivot, Work::Call, vec![StepId(0)])];
    let batch = (0..64).map(|number| step(&format!("item-{number}"))).collect();
    let wordy = (0..64).map(|number| step(&format!("item-{number:0100}"))).collect();
    let plans = [("order", order), ("batch", batch), ("wordy", wordy)];
    Config::new(
        CLUSTER,
        plans.map(|(name, steps)| Plan::new(name, Version(1), None, steps).unwrap()).into(),
        random,
    )
}

fn shop() -> Shop {
    Fleet::new(3, |me, random| replica(me, config(random)))
}

fn start(name: &str, job: u64, bytes: usize) -> Command {
    let key = format!("{job:05}").into();
    Command::Start {
        id: RequestId(job),
        key,
        name: name.into(),
        version: Version(1),
        input: vec![7; bytes].into(),
    }
}

fn ask<M: Hosted<Request = Request>>(fleet: &mut Fleet<M>, at: NodeId, command: Command) {
    fleet.net.ask(at, Request { now: WallTime(fleet.net.now.0), command });
}

/// The duties of an application.
fn serve<M: Hosted<Request = Request>>(fleet: &mut Fleet<M>, at: NodeId, notice: &Notice, steps: Steps) {
    match notice {
        Notice::TimeWanted => ask(fleet, at, Command::Tick),
        Notice::Call(call) => ask(fleet, at, call.answer(steps(call))),
        Notice::Accepted { saga, .. } | Notice::Settled(saga) if saga.status(true) == Status::Completed => {
            fleet.finish(saga.key.parse().unwrap());
        }
        _ => {}
    }
}

/// The notice of the engine. Fails if the engine has restarted under the same leader, as it does after a refused record.
fn inner(shop: &Shop, at: NodeId, notice: on_raft::Notice<Request, Notice>) -> Option<Notice> {
    let raft = shop.machine(at).raft();
    match notice {
        on_raft::Notice::Inner(notice) => Some(notice),
        on_raft::Notice::LeadershipLost { term } if raft.is_leader() && raft.term() == term => {
            panic!("the engine restarted")
        }
        _ => None,
    }
}

fn run_orders(shop: &mut Shop, jobs: Range<u64>, input_bytes: impl Fn(u64) -> usize) {
    shop.work(
        jobs,
        |shop, job| ask(shop, shop.leader(), start("order", job, input_bytes(job))),
        |shop, at, notice| inner(shop, at, notice).iter().for_each(|notice| serve(shop, at, notice, SUCCEED)),
    );
}

/// Runs until a saga has settled, or `command` is refused. Returns the saga, or the limit.
fn settle(shop: &mut Shop, command: Command, steps: Steps) -> Result<Arc<Workflow>, usize> {
    ask(shop, shop.leader(), command);
    shop.first(|shop, at, notice| {
        let notice = inner(shop, at, notice)?;
        serve(shop, at, &notice, steps);
        match notice {
            Notice::Settled(saga) => Some(Ok(saga)),
            Notice::Refused { reason: Refusal::TooLarge { limit, .. }, .. } => Some(Err(limit)),
            _ => None,
        }
    })
}

fn limit_of(shop: &mut Shop, name: &str) -> usize {
    settle(shop, start(name, 0, 1 << 20), SUCCEED).unwrap_err()
}

fn engine(shop: &Shop) -> &Engine {
    shop.machine(shop.leader()).machine().unwrap()
}

#[test]
fn sagas_complete_whatever_the_size_of_messages() {
    let mut fleet = Fleet::<Engine>::new(1, |me, random| member(me, config(random)));
    fleet.work(
        0..600,
        |fleet, job| ask(fleet, ONE, start("order", job, Blob::mixed(job, 100_000).size_bytes())),
        |fleet, at, notice| serve(fleet, at, &notice, SUCCEED),
    );
    assert!(fleet.has_compacted(ONE) && fleet.machine(ONE).archived_sagas().count() > 400);
}

#[test]
fn sagas_complete_on_raft() {
    let mut shop = shop();
    let limit = limit_of(&mut shop, "order");
    assert!((5500..6000).contains(&limit), "the manual states this limit");
    assert_eq!(settle(&mut shop, start("order", 0, limit + 1), SUCCEED), Err(limit));
    run_orders(&mut shop, 0..600, |job| if job.is_multiple_of(20) { limit } else { 100 });
    assert!(is_compacted(shop.machine(ONE).committed()) && engine(&shop).archived_sagas().count() > 400);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_replica_of_sagas_catches_up_from_a_snapshot() {
    let mut shop = shop();
    shop.net.stop(THREE);
    run_orders(&mut shop, 0..3800, |_| 2000);
    assert!(shop.has_compacted(ONE) && shop.has_compacted(TWO));
    shop.restart(THREE);
    let last = shop.machine(shop.leader()).committed().last_index(JOURNAL);
    shop.wait_for(THREE, |replica| replica.committed().last_index(JOURNAL) >= last);
}

#[test]
fn a_result_that_fits_no_command_needs_an_operator() {
    let saga = settle(&mut shop(), start("order", 0, 3000), |_| Returned::Done([7; 3000].into())).unwrap();
    assert_eq!(saga.status(true), Status::Stuck);
}

#[test]
fn a_plan_that_fits_no_command_is_refused() {
    assert!(settle(&mut shop(), start("wordy", 0, 0), SUCCEED).is_err());
}

#[test]
fn long_errors_are_shortened_to_fit_a_command() {
    let mut shop = shop();
    let limit = limit_of(&mut shop, "batch");
    let refuse: Steps = |call| match call.action {
        Action::Undo => SUCCEED(call),
        _ => Returned::Refused("é".repeat(200).into()),
    };
    let ended = settle(&mut shop, start("batch", 1000, limit), refuse).unwrap();
    // Each of these answers writes a copy of the saga.
    let unstorable: Steps = |_| Returned::Unstorable("é".repeat(200).into());
    settle(&mut shop, start("batch", 1001, limit), unstorable).unwrap();
    run_orders(&mut shop, 0..130, |_| 8);
    assert!(engine(&shop).archived_sagas().any(|saga| saga.key == ended.key));
}

fn reopen(shop: &mut Shop, max_fragmented_bytes: Option<usize>) {
    shop.wait(2 * SECOND);
    shop.net.max_fragmented_bytes = max_fragmented_bytes;
    NODES.into_iter().for_each(|id| shop.restart(id));
    shop.wait(2 * SECOND);
}

/// A shop with a saga that no command can hold. Its first step was interrupted.
fn shop_with_a_larger_saga() -> Shop {
    let mut shop = shop();
    reopen(&mut shop, Some(32 << 10));
    let leader = shop.leader();
    ask(&mut shop, leader, start("order", 0, 10_000));
    reopen(&mut shop, None);
    shop
}

#[test]
fn a_larger_stored_saga_is_cancelled_before_its_pivot() {
    let mut shop = shop_with_a_larger_saga();
    let leader = shop.leader();
    ask(&mut shop, leader, Command::Tick);
    let call = shop.first(|shop, at, notice| match inner(shop, at, notice)? {
        Notice::Call(call) => Some(call),
        _ => None,
    });
    // The drain keeps the pivot from being called.
    let cancel = Command::Cancel { id: RequestId(1), key: Arc::clone(&call.saga.key) };
    for command in [Command::Drain, call.answer(SUCCEED(&call)), cancel] {
        ask(&mut shop, leader, command);
    }
    reopen(&mut shop, None);
    assert_eq!(settle(&mut shop, Command::Tick, SUCCEED).unwrap().status(true), Status::Compensated);
}

#[test]
fn giving_up_a_larger_stored_saga_gets_a_reply() {
    let mut shop = shop_with_a_larger_saga();
    shop.configure = |me, random| replica(me, Config::new(CLUSTER, vec![], random));
    reopen(&mut shop, None);
    let give_up = Command::Resolve {
        id: RequestId(1),
        key: "00000".into(),
        step: "reserve".into(),
        remedy: Remedy::GiveUp,
        unfit: vec![],
    };
    assert!(settle(&mut shop, give_up, SUCCEED).is_err());
}

#[test]
fn larger_stored_sagas_and_blocks_stop_nothing() {
    let mut shop = shop();
    reopen(&mut shop, Some(32 << 10));
    run_orders(&mut shop, 0..130, |_| 100);
    let leader = shop.leader();
    ask(&mut shop, leader, start("order", 1000, 10_000));
    reopen(&mut shop, None);
    let large = settle(&mut shop, start("order", 1000, 10_000), |_| Returned::Done([7].into())).unwrap();
    assert_eq!(large.status(true), Status::Completed);
    run_orders(&mut shop, 130..700, |_| 8);
    reopen(&mut shop, None);
    assert!(engine(&shop).sagas().any(|saga| *saga == *large));
    assert!(engine(&shop).archived_sagas().count() > 550);
}

#[test]
fn an_engine_needs_its_own_id() {
    assert_needs_its_own_id::<Engine>(|me| member(me, config(1)));
}
