//! Random faults of network, disk, services and operators, and a second executor: the guarantees of a saga always hold.
//! Once the faults stop, every saga ends.

use proptest::prelude::*;
use quorate::machine::Input;
use quorate::saga::{Action, Definition, Kind, OnUnknownOutcome, Resolution, SagaId, StepGraph, Timer};

use crate::bench::{
    Bench, DEFINITION, Fate, LONG, SAGA, VERSION, diamond, diamond_with_tail, forward_diamond, step,
};

/// A random action.
#[derive(Clone, Copy, Debug)]
enum Move {
    Deliver(usize),
    Lose(usize),
    Repeat(usize),
    Fire(usize),
    Crash,
    CrashWithin(usize),
    TakeOver,
    Cancel,
    Deadline,
    Retry(u8),
}

fn some_move() -> impl Strategy<Value = Move> {
    prop_oneof![
        20 => (0usize..8).prop_map(Move::Deliver),
        3 => (0usize..8).prop_map(Move::Lose),
        3 => (0usize..8).prop_map(Move::Repeat),
        6 => (0usize..8).prop_map(Move::Fire),
        1 => Just(Move::Crash),
        2 => (0usize..6).prop_map(Move::CrashWithin),
        1 => Just(Move::TakeOver),
        1 => Just(Move::Cancel),
        1 => Just(Move::Deadline),
        1 => (0u8..6).prop_map(Move::Retry),
    ]
}

fn some_fates() -> impl Strategy<Value = Vec<(u8, Action, Vec<Fate>)>> {
    let fate = prop_oneof![Just(Fate::Lost), Just(Fate::Unanswered), Just(Fate::Later), Just(Fate::Refused)];
    let action = prop_oneof![2 => Just(Action::Do), 1 => Just(Action::Undo), 1 => Just(Action::Probe)];
    prop::collection::vec((0u8..6, action, prop::collection::vec(fate, 1..4)), 0..5)
}

/// A random definition: each step depends on some earlier ones. The last step is the pivot and depends on all others.
fn any_graph(after: &[u8], doubt: OnUnknownOutcome) -> Definition {
    let mut outline = StepGraph::new();
    for (at, mask) in (0u8..).zip(after) {
        let on: Vec<u8> = (0..at).filter(|on| mask & (1 << on) != 0).collect();
        outline.add_step(step(u64::from(at) + 1, Kind::Compensatable, &on, doubt));
    }
    let all: Vec<u8> = (0u8..).zip(after).map(|(at, _)| at).collect();
    outline.add_step(step(all.len() as u64 + 1, Kind::Pivot, &all, doubt));
    Definition::new(DEFINITION, VERSION, outline).expect("valid")
}

fn some_plan() -> impl Strategy<Value = Definition> {
    let doubt = prop_oneof![Just(OnUnknownOutcome::Probe), Just(OnUnknownOutcome::Retry)];
    (0..4, prop::collection::vec(any::<u8>(), 1..5), doubt).prop_map(|(which, after, doubt)| {
        let plan = match which {
            0 => diamond(doubt),
            1 => diamond_with_tail(doubt),
            2 => forward_diamond(doubt),
            _ => any_graph(&after, doubt),
        };
        plan.with_deadline(LONG)
    })
}

fn apply_move(bench: &mut Bench, what: Move) {
    let among = |len: usize, at: usize| at % len.max(1);
    match what {
        Move::Deliver(at) => {
            let len = bench.network.len();
            if len > 0 {
                bench.network.swap(0, among(len, at));
                bench.deliver_one();
            }
        }
        Move::Lose(at) => {
            let lost = among(bench.network.len(), at);
            bench.network.remove(lost);
        }
        Move::Repeat(at) => {
            if let Some(message) = bench.network.get(among(bench.network.len(), at)).cloned() {
                bench.network.push_back(message);
            }
        }
        Move::Fire(at) => {
            let who = at % bench.executors.len();
            let mut of_steps = bench.executors[who].timers();
            of_steps.retain(|timer| matches!(timer, Timer::Step { .. }));
            if let Some(timer) = of_steps.get(among(of_steps.len(), at)) {
                bench.step_at(who, Input::Timer(*timer));
            }
        }
        Move::Crash => bench.crash(),
        Move::CrashWithin(effects) => bench.crash_after = Some(effects),
        Move::TakeOver => bench.boot(),
        Move::Cancel => {
            bench.cancel();
        }
        Move::Deadline => {
            let timer = Timer::Deadline { saga: SAGA };
            if bench.executors.last().is_some_and(|executor| executor.is_set(timer)) {
                bench.step(Input::Timer(timer));
            }
        }
        Move::Retry(step) => {
            bench.resolve(step, Resolution::Retry);
        }
    }
}

/// Stops all faults. Begins the saga if the orchestrator does not know it, and retries stuck steps.
fn heal(bench: &mut Bench) {
    bench.crash_after = None;
    bench.services.fates.clear();
    bench.begin();
    for _ in 0..10 {
        bench.run();
        let stuck = bench.machine().sagas().find(|(id, _)| *id == SAGA).map(|(_, standing)| standing.stuck);
        for step in stuck.into_iter().flat_map(quorate::saga::StepSet::iter) {
            bench.resolve(step.0, Resolution::Retry);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(crate::tier::cases(3000)) })]

    #[test]
    fn a_saga_keeps_its_guarantees_under_random_faults(
        plan in some_plan(),
        fates in some_fates(),
        moves in prop::collection::vec(some_move(), 0..80),
        log in 4u64..20,
    ) {
        let mut bench = Bench::with([plan.clone()], |config| {
            (config.max_sagas, config.max_log_entries) = (2, log);
        });
        for (step, action, fates) in &fates {
            // A correct service never refuses a retriable step.
            let forward = plan.pivot().is_some_and(|pivot| plan.dependencies(quorate::saga::StepId(*step)).contains(pivot))
                || *step > 3 && plan.steps().len() == 5 && plan.pivot() != Some(quorate::saga::StepId(4))
                || *step == 3 && plan.pivot() == Some(quorate::saga::StepId(0));
            let fates: Vec<_> = fates.iter().copied().filter(|fate| !forward || *fate != Fate::Refused).collect();
            bench.set_fates(*step, *action, &fates);
        }
        bench.begin();
        // Another saga, so that the log is shortened while the first one runs.
        bench.begin_as(SagaId(2));
        bench.network.clear();
        for what in moves {
            apply_move(&mut bench, what);
        }
        heal(&mut bench);
        let end = bench.end();
        prop_assert!(end.is_some(), "the saga must end: {:?}", bench.notices);
        if let Some(end) = end {
            bench.assert_guarantees(&plan, end);
        }
    }
}
