//! The leadership moves away from a failing step, or on request.

use std::future::{pending, ready};
use std::ops::Range;
use std::time::Duration;

use quorate::driver::sagas::{Delay, Event, Failure, Filter, Saga, Sagas, Setup, Status, Step};
use quorate::id::NodeId;
use quorate::raft::Refusal;
use quorate::replicated::{Cause, Error};
use quorate::testing::simulation::{Fault, Sim, SimNodes, Simulation};

use super::cluster::{open_all, slow};
use super::fixture::{HOUR, Log, ok, stop};
use super::{SECOND, crash, once};

const MINUTE: Duration = Duration::from_secs(60);

fn long_run() -> Simulation {
    Simulation::new(0..1).default_limits().repeat_first(0).time_limit(HOUR).real_time_limit(10 * MINUTE)
}

/// Three nodes, of which the first has `priority`. Rare heartbeats make minutes cheap.
fn start_nodes(sim: Sim, definitions: &[&Saga<u32>], priority: u8) -> SimNodes<Sagas> {
    start_configured(sim, definitions, priority, |_| ())
}

fn start_configured(
    sim: Sim,
    definitions: &[&Saga<u32>],
    priority: u8,
    configure: fn(&mut Setup),
) -> SimNodes<Sagas> {
    let definitions: Vec<_> = definitions.iter().copied().cloned().collect();
    sim.nodes(3, move |boot| {
        let setup = definitions.iter().fold(Setup::new(), Setup::with);
        let mut setup = setup.replicated(boot.cluster(), boot.me(), boot.members());
        configure(&mut setup);
        let raft = setup.raft.as_mut().unwrap();
        raft.priority = if boot.me() == NodeId(1) { priority } else { 0 };
        raft.heartbeat_interval = SECOND / 3;
        if boot.is_first() {
            setup.create(boot.directory())?;
        }
        Ok(setup.open(boot.directory())?)
    })
}

/// Starts a saga for each input, which is also its key.
async fn start_each(nodes: &SimNodes<Sagas>, saga: &Saga<u32>, inputs: Range<u32>) {
    for input in inputs {
        nodes.retry(async |sagas| sagas.start(saga, &input.to_string(), &input).await).await;
    }
}

/// The inputs from here on fail on every host.
const BAD: u32 = 100;

/// A saga whose step fails for bad inputs, and on the host `broken`. It logs the host of each call.
fn choosy(sim: Sim, broken: &'static str, log: &Log) -> Saga<u32> {
    let log = log.clone();
    let charge = move |step: Step<u32>| {
        log.add(sim.host());
        let fails = step.input >= BAD || sim.host().to_string() == broken;
        ready(if fails { Err(Failure::from("no answer")) } else { Ok(()) })
    };
    Saga::new("choosy").pivot("charge", charge).policy(|policy| policy.max_backoff = 4 * SECOND)
}

/// A saga whose step succeeds only on the host `healthy`. It logs the host of each call.
fn routed(sim: Sim, healthy: &'static str, log: &Log) -> Saga<u32> {
    let log = log.clone();
    let charge = move |_: Step<u32>| {
        log.add(sim.host());
        ready(if sim.host().to_string() == healthy { Ok(()) } else { Err(Failure::from("no route")) })
    };
    Saga::new("routed").pivot("charge", charge).policy(|policy| policy.max_backoff = 4 * SECOND)
}

fn leaders(log: &Log) -> Vec<String> {
    let mut hosts = log.lines();
    hosts.dedup();
    hosts
}

fn single(sim: Sim, log: &Log) -> Saga<u32> {
    slow(sim, log).at_most_once().policy(|policy| policy.timeout = Delay::exactly(HOUR))
}

fn transfer(from: &Sagas, to: NodeId) -> Result<(), Refusal> {
    from.cluster().transfer_leadership(to).wait().map_err(|error| match error {
        Error::NotApplied(Cause::Refused(refusal)) => refusal,
        other => panic!("{other}"),
    })
}

#[test]
fn the_leadership_reaches_the_node_with_a_route() {
    long_run().run(async |sim| {
        let log = Log::default();
        let saga = routed(sim, "n3", &log);
        let nodes = start_nodes(sim, &[&saga], 1);
        sim.sleep(5 * SECOND).await;
        start_each(&nodes, &saga, 1..4).await;
        sim.sleep(25 * SECOND).await;
        assert_eq!(leaders(&log), ["n1"]);
        sim.sleep(55 * SECOND).await;
        assert_eq!(leaders(&log), ["n1", "n2", "n3"]);
    });
}

#[test]
fn two_bad_sagas_cause_no_yield() {
    long_run().run(async |sim| {
        let log = Log::default();
        let saga = choosy(sim, "none", &log);
        let nodes = start_nodes(sim, &[&saga], 0);
        start_each(&nodes, &saga, BAD..BAD + 2).await;
        sim.sleep(45 * SECOND).await;
        assert_eq!(leaders(&log).len(), 1);
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn only_failures_that_begin_after_a_success_count() {
    long_run().run(async |sim| {
        let log = Log::default();
        let saga = choosy(sim, "none", &log);
        let nodes = start_nodes(sim, &[&saga], 0);
        start_each(&nodes, &saga, BAD..BAD + 4).await;
        sim.sleep(SECOND).await;
        start_each(&nodes, &saga, 0..1).await;
        sim.sleep(45 * SECOND).await;
        assert_eq!(leaders(&log).len(), 1);
        start_each(&nodes, &saga, BAD + 4..BAD + 7).await;
        sim.sleep(45 * SECOND).await;
        assert_eq!(leaders(&log).len(), 2);
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_bad_saga_does_not_return_the_lead_to_a_broken_node() {
    long_run().run(async |sim| {
        let log = Log::default();
        let saga = choosy(sim, "n1", &log);
        let nodes = start_nodes(sim, &[&saga], 1);
        sim.sleep(5 * SECOND).await;
        start_each(&nodes, &saga, 0..3).await;
        sim.sleep(45 * SECOND).await;
        start_each(&nodes, &saga, BAD..BAD + 1).await;
        sim.sleep(90 * SECOND).await;
        assert_eq!(leaders(&log), ["n1", "n2"]);
    });
}

#[test]
fn a_setting_turns_yielding_off() {
    long_run().run(async |sim| {
        let log = Log::default();
        let saga = routed(sim, "none", &log);
        let nodes = start_configured(sim, &[&saga], 0, |setup| setup.yields_leadership = false);
        start_each(&nodes, &saga, 1..4).await;
        sim.sleep(45 * SECOND).await;
        assert_eq!(leaders(&log).len(), 1);
    });
}

/// The mail server is down for all nodes. An export and the charge of each order run at most once.
#[test]
fn a_dead_mail_server_cancels_no_order() {
    long_run().run(async |sim| {
        let hosts = Log::default();
        let mail = routed(sim, "none", &hosts);
        let export = single(sim, &Log::default());
        let charge = |_: Step<u32>| ready(Ok::<_, Failure>(()));
        let order = Saga::new("order").deadline(10 * SECOND).pivot("charge", charge).at_most_once();
        let nodes = start_nodes(sim, &[&mail, &export, &order], 1);
        sim.sleep(5 * SECOND).await;
        start_each(&nodes, &mail, 1..4).await;
        start_each(&nodes, &export, 60..61).await;
        for key in 100..114 {
            assert_eq!(leaders(&hosts), ["n1"]);
            start_each(&nodes, &order, key..key + 1).await;
            sim.sleep(4 * SECOND).await;
        }
        let await_report = async |sagas: &Sagas| loop {
            if let Event::YieldDeferred { description, .. } =
                sagas.cluster().next_event_async().await.unwrap()
            {
                break description;
            }
        };
        let report = nodes.get(NodeId(1)).call(await_report).await.unwrap();
        assert!(report.contains("\"charge\"") && report.contains("\"60\""), "{report}");
        sim.sleep(15 * SECOND).await;
        let sagas = nodes.retry(async |sagas| sagas.list(Filter::All, None, 100).await).await;
        assert!(sagas.iter().skip(3).all(|saga| saga.status() == Status::Completed), "{sagas:?}");
        assert_eq!(leaders(&hosts), ["n1", "n2"]);
    });
}

/// Each order has 10 s to reach its pivot. The step behind it hangs for 25 s and runs at most once, so one such
/// call is always running.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_hung_service_cancels_no_order_through_a_yield() {
    long_run().run(async move |sim| {
        let log = Log::default();
        let hosts = log.clone();
        let charge = move |_: Step<u32>| {
            hosts.add(sim.host());
            ready(Ok::<_, Failure>(()))
        };
        let hang = |_: Step<u32>| pending::<Result<(), Failure>>();
        let saga = Saga::new("order").deadline(10 * SECOND).pivot("charge", charge).at_most_once();
        let saga = saga.retriable("text", hang).at_most_once();
        let saga = saga.policy(|policy| policy.timeout = Delay::exactly(25 * SECOND));
        let nodes = start_nodes(sim, &[&saga], 0);
        for order in 0..25 {
            start_each(&nodes, &saga, order..order + 1).await;
            sim.sleep(4 * SECOND).await;
        }
        let orders = nodes.retry(async |sagas| sagas.list(Filter::All, None, 100).await).await;
        let cancelled = orders.iter().filter(|order| order.cause().is_some()).count();
        assert_eq!((cancelled, log.lines().len(), leaders(&log).len()), (0, 25, 1));
        let steps = orders.iter().flat_map(|order| order.state().steps.iter());
        let mut errors = steps.filter_map(|step| step.error.as_deref());
        let timeout = errors.next().unwrap();
        assert!(errors.all(|error| error == timeout), "a hand-over has interrupted a call");
    });
}

/// The engine starts each queued call in the request that ends the previous one.
#[test]
fn a_yield_finds_the_gap_in_a_queue_of_single_calls() {
    long_run().run(async |sim| {
        let hosts = Log::default();
        let failing = routed(sim, "n2", &hosts);
        let wire = single(sim, &Log::default()).concurrency(1);
        let nodes = start_nodes(sim, &[&failing, &wire], 1);
        sim.sleep(5 * SECOND).await;
        start_each(&nodes, &failing, 1..4).await;
        start_each(&nodes, &wire, 10..16).await;
        sim.sleep(55 * SECOND).await;
        assert_eq!(leaders(&hosts), ["n1", "n2"]);
        assert!(nodes.retry(async |sagas| sagas.list(Filter::NeedsOperator, None, 9).await).await.is_empty());
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn an_outage_for_all_causes_ever_rarer_hand_overs() {
    long_run().run(async |sim| {
        let log = Log::default();
        let saga = routed(sim, "none", &log).policy(|policy| policy.max_backoff = 30 * SECOND);
        let nodes = start_nodes(sim, &[&saga], 0);
        start_each(&nodes, &saga, 1..4).await;
        sim.sleep(25 * MINUTE).await;
        assert_eq!(leaders(&log).len(), 1 + 2 * 3, "one round at once, and one after ten minutes");
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_yield_waits_for_a_call_that_runs_at_most_once() {
    long_run().run(async |sim| {
        let hosts = Log::default();
        let calls = Log::default();
        let failing = routed(sim, "n2", &hosts);
        let wire = single(sim, &calls);
        let nodes = start_nodes(sim, &[&failing, &wire], 1);
        sim.sleep(5 * SECOND).await;
        nodes.retry(async |sagas| sagas.start(&wire, "long", &150).await).await;
        start_each(&nodes, &failing, 1..4).await;
        sim.sleep(40 * SECOND).await;

        // Further calls of this kind are not held back.
        nodes.retry(async |sagas| sagas.start(&wire, "short", &1).await).await;
        sim.sleep(10 * SECOND).await;
        assert_eq!(calls.lines().len(), 2);
        sim.sleep(85 * SECOND).await;
        nodes.retry(async |sagas| sagas.start(&wire, "later", &1).await).await;
        sim.sleep(5 * SECOND).await;
        assert_eq!((calls.lines().len(), leaders(&hosts).len()), (3, 1));

        sim.sleep(25 * SECOND).await;
        for key in ["long", "short", "later", "1"] {
            assert_eq!(nodes.retry(async |sagas| sagas.get(key).await).await.status(), Status::Completed);
        }
    });
}

#[test]
fn a_hand_over_waits_for_steps_as_a_stop_does() {
    once(|sim| {
        let log = Log::default();
        let saga = slow(sim, &log);
        let [leader, follower, _other] = open_all(&saga, |_, _| {});
        let quick = leader.run(&saga, "quick", &3);
        let long = leader.run(&saga, "long", &8);
        log.await_lines(2);
        assert_eq!(transfer(&leader, follower.health().node), Ok(()));

        let step = ok(leader.get("long")).state().steps[0].clone();
        assert!(step.may_have_effect && step.restarts == 0, "{step:?}");
        assert_eq!([quick, long].map(|run| ok(run).result::<u32>("a").unwrap()), [1, 2]);
        assert_eq!(follower.statistics().calls, 1);
    });
}

#[test]
fn an_operator_cannot_interrupt_a_single_call() {
    once(|sim| {
        let log = Log::default();
        let saga = single(sim, &log);
        let [leader, follower, _other] = open_all(&saga, |_, _| {});
        let run = leader.run(&saga, "a", &40);
        log.await_lines(1);
        assert_eq!(transfer(&leader, follower.health().node), Err(Refusal::TimedOut));
        ok(leader.run(&saga, "b", &0));
        assert_eq!(transfer(&leader, follower.health().node), Ok(()));
        assert_eq!(ok(run).status(), Status::Completed);
    });
}

#[test]
fn steps_continue_after_a_failed_hand_over() {
    once(|sim| {
        let log = Log::default();
        let saga = slow(sim, &log);
        let [leader, follower, other] = open_all(&saga, |_, _| {});
        let dead = other.health().node;
        crash(other);
        ok(leader.start(&saga, "a", &50));
        log.await_lines(1);
        assert_eq!(transfer(&leader, leader.health().node), Ok(()));
        assert_eq!(transfer(&leader, NodeId(9)), Err(Refusal::NotAVoter));
        assert!(matches!(transfer(&follower, dead), Err(Refusal::NotLeader { .. })));
        assert_eq!(transfer(&leader, dead), Err(Refusal::TimedOut));
        sim.block_on(sim.sleep(SECOND));
        assert_eq!(log.lines().len(), 2);
    });
}

#[test]
fn a_stop_ends_a_hand_over() {
    once(|sim| {
        let log = Log::default();
        let saga = slow(sim, &log);
        let [leader, follower, other] = open_all(&saga, |_, _| {});
        let run = follower.run(&saga, "a", &2);
        log.await_lines(1);
        let first = leader.cluster().transfer_leadership(follower.health().node);
        assert_eq!(transfer(&leader, other.health().node), Err(Refusal::Transferring));
        stop(leader);
        assert_eq!(first.wait(), Err(Error::NotApplied(Cause::Refused(Refusal::Transferring))));
        assert_eq!(ok(run).result::<u32>("a").unwrap(), 1);
    });
}

#[test]
fn a_higher_priority_waits_for_a_single_call() {
    long_run().run(async |sim| {
        let saga = single(sim, &Log::default());
        let nodes = start_nodes(sim, &[&saga], 1);
        sim.sleep(5 * SECOND).await;
        sim.inject(Fault::Kill(nodes.get(NodeId(1)).host()));
        nodes.retry(async |sagas| sagas.start(&saga, "a", &10).await).await;
        sim.heal_all();
        sim.sleep(15 * SECOND).await;
        assert_eq!(nodes.retry(async |sagas| sagas.get("a").await).await.status(), Status::Completed);
        assert_eq!(nodes.retry(async |sagas| sagas.leader().ok_or("no leader")).await, NodeId(1));
    });
}
