//! Only a crash uses up the restarts of a step.

use std::time::Duration;

use quorate::driver::sagas::{Failure, Report, Saga, Setup, Status, Step};
use quorate::testing::simulation::{Fault, HostId, Sim};

use super::cluster::roles;
use super::{SECOND, once};

/// Its step may be restarted once, and ends `length` after each of three faults of the leader has begun.
fn after_three_faults(sim: Sim, fault: fn(HostId) -> Fault, length: Duration) -> Report {
    let saga = Saga::new("s").pivot("a", move |step: Step<()>| async move {
        if step.call_number() <= 3 {
            sim.sleep((15 * step.call_number() * SECOND + length).saturating_sub(sim.now())).await;
        }
        Ok::<_, Failure>(())
    });
    let registered = saga.clone();
    let nodes = sim.nodes(3, move |boot| {
        let mut setup = Setup::new().with(&registered).replicated(boot.cluster(), boot.me(), boot.members());
        setup.config.max_restarts = 2;
        if boot.is_first() {
            setup.create(boot.directory())?;
        }
        Ok(setup.open(boot.directory())?)
    });
    sim.block_on(async {
        nodes.retry(async |sagas| sagas.start(&saga, "a", &()).await).await;
        for round in 1..=3 {
            sim.sleep((15 * round * SECOND).saturating_sub(sim.now())).await;
            sim.inject(fault(roles(&nodes).await.0.host()));
            sim.sleep(10 * SECOND).await;
            sim.heal_all();
        }
        nodes.retry(async |sagas| sagas.get("a").await).await
    })
}

#[test]
fn elections_use_up_no_restarts() {
    once(|sim| assert_eq!(after_three_faults(sim, Fault::Isolate, 9 * SECOND).status(), Status::Completed));
}

#[test]
fn an_answer_that_an_election_loses_counts_no_restart() {
    once(|sim| assert_eq!(after_three_faults(sim, Fault::Isolate, SECOND / 5).status(), Status::Completed));
}

#[test]
fn crashes_of_leaders_use_up_the_restarts() {
    once(|sim| assert_eq!(after_three_faults(sim, Fault::Kill, 9 * SECOND).status(), Status::Stuck));
}
