//! Tests that would pass in vain, or never end, and what their reports say.

use quorate::testing::simulation::{Fault, FaultKind, FaultMix, Simulation};

use super::reports::assert_fails;
use super::{Idle, MILLISECOND, SECOND, idle_node, scripted};

#[test]
fn clients_that_block_do_not_count_as_concurrent() {
    assert_fails(scripted(), "start each with `sim.spawn`", async |sim| {
        sim.concurrently(2, async |_| sim.block_on(sim.sleep(SECOND))).await;
    });
}

#[test]
fn a_harmless_fault_excuses_no_hung_stop() {
    assert_fails(scripted(), "n1 hangs in its stop or start", async |sim| {
        sim.inject(Fault::ClockDrift(idle_node(sim).host(), 100));
        sim.with_fault_mix(FaultMix::only([FaultKind::Stop]), sim.sleep(10 * SECOND)).await;
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn an_endless_loop_of_periods_of_faults_is_a_hang() {
    assert_fails(Simulation::new(0..1), "has not ended after", async |sim| {
        idle_node(sim);
        while sim.now() < 1200 * SECOND {
            let heartbeats = async move {
                while sim.faults_continue() {
                    sim.sleep(MILLISECOND).await;
                }
            };
            let work = async { sim.spawn(heartbeats).await.unwrap() };
            sim.with_fault_mix(FaultMix::only([FaultKind::Pause]), work).await;
        }
    });
}

#[test]
fn a_mock_may_ask_whether_faults_continue() {
    scripted()
        .run(async |sim| assert_eq!(idle_node(sim).call(async |_| sim.faults_continue()).await, Ok(false)));
}

#[test]
fn a_crash_loop_displaces_no_fault_from_a_report() {
    assert_fails(scripted(), "fault: ClockDrift", async |sim| {
        let node = sim.nodes(1, |boot| if boot.is_first() { Ok(Idle) } else { Err("no start".into()) }).any();
        sim.tolerate_node_errors();
        sim.inject(Fault::ClockDrift(node.host(), 100));
        sim.inject(Fault::Kill(node.host()));
        sim.heal(Fault::Kill(node.host()));
        sim.sleep(60 * SECOND).await;
        panic!("the end");
    });
}
