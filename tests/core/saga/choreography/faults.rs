//! The moves of the shared random test that are a participant's own: its application, its timers and its crashes.

use quorate::saga::choreography::Request;
use quorate::saga::{Resolution, SagaId};
use quorate_core::internal::hidden::choreography::Timer;

use crate::bench::{Bench, INITIATORS, Name, SAGA, s};
use crate::dice::Dice;

pub fn next_move(bench: &mut Bench, saga: Name, random: &mut Dice) {
    let node = random.pick(&INITIATORS);
    let call = random.index(bench.calls.len().max(1));
    match random.index(32) {
        0 => bench.crash(node),
        1..3 => bench.node_mut(node).crash_after = Some(random.index(6)),
        3 => bench.stop(node),
        4..8 if !bench.node(node).is_up() => bench.boot(node),
        8 if bench.node(saga.initiator).is_set(Timer::Deadline { saga }) => {
            bench.fire(saga.initiator, Timer::Deadline { saga });
        }
        9..12 => {
            let step = s(random.pick(&[0, 1, 2, 3, 4, 5]));
            bench.request(node, |id| Request::Resolve { id, saga, step, resolution: Resolution::Retry });
        }
        12..21 => {
            if let Some(timer) = random.try_pick(&bench.timers(node)) {
                bench.fire(node, timer);
            }
        }
        _ if bench.calls.is_empty() => {}
        21 => _ = bench.calls.remove(call),
        _ => {
            bench.calls.swap(0, call);
            bench.serve_one();
        }
    }
}

/// Stops all faults, and retries stuck steps.
pub fn heal(bench: &mut Bench) {
    for node in INITIATORS {
        bench.node_mut(node).crash_after = None;
        if !bench.node(node).is_up() {
            bench.boot(node);
        }
    }
    for node in INITIATORS.repeat(10) {
        bench.run();
        for (saga, state) in bench.machine(node).clone().sagas() {
            for step in state.stuck.iter() {
                let id = bench.request(node, |id| Request::Resolve {
                    id,
                    saga,
                    step,
                    resolution: Resolution::Retry,
                });
                assert!(bench.accepted(id));
            }
        }
    }
    assert!(!bench.rejected(), "no correct message may be rejected: {:?}", bench.notices);
}

pub fn assert_forgotten(bench: &mut Bench) {
    // A participant that missed the end because the initiator crashed learns of it with the next saga.
    bench.begin_as(Name { saga: SagaId(99), ..SAGA });
    bench.run();
    assert!(bench.nodes.iter().all(|node| node.machine.sagas().all(|(name, _)| name != SAGA)));
}
