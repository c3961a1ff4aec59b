//! The moves of the shared random test that are an orchestrator's own: its timers and crashes, and a second executor.

use std::sync::Arc;

use quorate::machine::Input;
use quorate::saga::{Request, Resolution};
use quorate_core::internal::hidden::saga::Timer;

use crate::bench::{Bench, Name, s};
use crate::dice::Dice;

pub fn next_move(bench: &mut Bench, saga: Name, random: &mut Dice) {
    let latest = bench.executors.len() - 1;
    match random.index(32) {
        0 => bench.crash(),
        1..3 => bench.crash_after = Some(random.index(6)),
        3 => bench.start(),
        4 if bench.executors[latest].is_set(Timer::Deadline { saga }) => {
            bench.step(Input::Timer(Timer::Deadline { saga }));
        }
        5..8 => {
            let step = s(random.pick(&[0, 1, 2, 3, 4, 5]));
            bench.request(|id| Request::Resolve { id, saga, step, resolution: Resolution::Retry });
        }
        8..20 => {
            let at = if random.one_in(2) { latest } else { random.index(latest + 1) };
            let mut timers = bench.executors[at].timers();
            timers.retain(|timer| matches!(timer, Timer::Step { .. }));
            if let Some(timer) = random.try_pick(&timers) {
                bench.step_at(at, Input::Timer(timer));
            }
        }
        20 => restart_without_definition(bench, random),
        _ => _ = bench.deliver_one(),
    }
}

/// The next start has the definition again.
fn restart_without_definition(bench: &mut Bench, random: &mut Dice) {
    let complete = bench.member.clone();
    let definitions = &mut Arc::make_mut(&mut bench.member.config).definitions;
    definitions.remove(random.index(definitions.len()));
    bench.crash();
    bench.member = complete;
}

/// Stops all faults, and retries stuck steps.
pub fn heal(bench: &mut Bench) {
    bench.crash_after = None;
    if bench.machine().config().definitions != bench.member.config.definitions {
        bench.crash();
    }
    for _ in 0..10 {
        bench.run();
        for (saga, state) in bench.machine().clone().sagas() {
            for step in state.stuck.iter() {
                bench.request(|id| Request::Resolve { id, saga, step, resolution: Resolution::Retry });
            }
        }
    }
}

pub fn assert_forgotten(bench: &mut Bench) {
    bench.crash();
    assert_eq!(bench.machine().sagas().len(), 0);
}
