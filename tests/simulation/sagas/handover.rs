//! The leadership moves away from a failing step, or on request.

use std::future::ready;
use std::time::Duration;

use quorate::driver::sagas::{Delay, Failure, Saga, Sagas, Setup, Status, Step};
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
    let definitions: Vec<_> = definitions.iter().copied().cloned().collect();
    sim.nodes(3, move |boot| {
        let setup = definitions.iter().fold(Setup::new(), Setup::with);
        let mut setup = setup.replicated(boot.cluster(), boot.me(), boot.members());
        let raft = setup.raft.as_mut().unwrap();
        raft.priority = if boot.me() == NodeId(1) { priority } else { 0 };
        raft.heartbeat_interval = SECOND / 3;
        if boot.is_first() {
            setup.create(boot.directory())?;
        }
        Ok(setup.open(boot.directory())?)
    })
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
        nodes.retry(async |sagas| sagas.start(&saga, "a", &0).await).await;
        sim.sleep(25 * SECOND).await;
        assert_eq!(leaders(&log), ["n1"]);
        sim.sleep(55 * SECOND).await;
        assert_eq!(leaders(&log), ["n1", "n2", "n3"]);
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn an_outage_for_all_causes_ever_rarer_hand_overs() {
    long_run().run(async |sim| {
        let log = Log::default();
        let saga = routed(sim, "none", &log).policy(|policy| policy.max_backoff = 30 * SECOND);
        let nodes = start_nodes(sim, &[&saga], 0);
        nodes.retry(async |sagas| sagas.start(&saga, "a", &0).await).await;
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
        nodes.retry(async |sagas| sagas.start(&failing, "a", &0).await).await;
        sim.sleep(40 * SECOND).await;

        // Further calls of this kind wait, but not for as long as the first one takes.
        nodes.retry(async |sagas| sagas.start(&wire, "short", &1).await).await;
        sim.sleep(10 * SECOND).await;
        assert_eq!(calls.lines().len(), 1);
        sim.sleep(85 * SECOND).await;
        nodes.retry(async |sagas| sagas.start(&wire, "later", &1).await).await;
        sim.sleep(5 * SECOND).await;
        assert_eq!((calls.lines().len(), leaders(&hosts).len()), (3, 1));

        sim.sleep(25 * SECOND).await;
        for key in ["long", "short", "later", "a"] {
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
