//! What `with_faults` draws.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use quorate::testing::simulation::Simulation;

use super::{Idle, MILLISECOND};

#[test]
fn the_default_mix_draws_each_fault_but_rot_and_at_most_three_at_once() {
    let drawn = Arc::new(Mutex::new(BTreeSet::new()));
    let names = Arc::clone(&drawn);
    Simulation::new(0..60).run(async move |sim| {
        // `Idle` ignores a stop.
        sim.tolerate_node_errors();
        let _twins = sim.nodes(2, |_| Ok(Idle)).twin();
        let watch = async {
            while sim.faults_continue() {
                let faults = sim.active_faults();
                assert!(faults.len() <= 3, "{faults:?}");
                let name = |fault| format!("{fault:?}").split('(').next().unwrap().to_owned();
                names.lock().unwrap().extend(faults.into_iter().map(name));
                sim.sleep(100 * MILLISECOND).await;
            }
        };
        sim.with_faults(watch).await;
    });
    let expected = [
        "Kill KillInWrite Pause Stop PowerCut PowerCutInWrite Blackout",
        "Isolate Cut CutOneWay DropIncoming DropOutgoing Flap SlowNetwork Reset SwapAddresses",
        "SlowDisk HungDisk FullDisk FailingDisk ClockDrift ClockAhead ClockBehind",
    ];
    let expected = expected.iter().flat_map(|line| line.split(' ')).map(str::to_owned);
    assert_eq!(*drawn.lock().unwrap(), BTreeSet::from_iter(expected));
}
