//! Definitions that share the names of their steps, but disagree in positions, items, types and timeouts.

use std::future::{Ready, ready};

use quorate::driver::sagas::{
    Delay, Error, Failure, Filter, Refusal, Report, Resolution, Saga, Sagas, Setup, Status, Step, StepStatus,
};
use quorate::testing::simulation::{Fault, Sim};

use super::fixture::{HOUR, Log, needs_operator, ok, outcome, refusal, stop, twice};
use super::{DIRECTORY, SECOND, once, scripted};

/// The name, the version, the steps before the signal `go`, and those after it.
type Shape = (&'static str, u32, &'static [&'static str], &'static [&'static str]);

const SHAPES: [Shape; 3] = [
    ("order", 2, &["pack"], &["pay", "packet"]),
    ("order", 1, &["packet", "pay"], &["pack"]),
    ("refund", 1, &[], &["pay", "pack", "packet"]),
];

fn count_items(version: u32, step: &str, input: usize) -> usize {
    match (step, version) {
        ("pack", 1) | ("pay", 2) => input,
        ("packet", _) => 2,
        _ => input % 2,
    }
}

/// Each function returns its own identity, and logs it with the results of the step before. The pivot refuses an odd input.
fn define((name, version, early, late): Shape, log: &Log) -> Saga<usize> {
    let mut saga = Saga::new(name).version(version);
    let mut previous = None;
    for &own in early.iter().chain(late) {
        if own == late[0] {
            saga = saga.signal::<()>("go", HOUR);
        }
        let identity =
            move |step: &Step<usize>| format!("{} {name} {version} {own} {}", step.key(), step.item());
        let run_log = log.clone();
        let run = move |step: Step<usize>| {
            let read: Vec<String> = previous.map_or(Vec::new(), |name| step.results(name).unwrap());
            run_log.add(format!("{} after {read:?}", identity(&step)));
            ready(Ok(identity(&step)))
        };
        let undo_log = log.clone();
        let undo = move |step: Step<usize>, result: Option<String>| {
            undo_log.add(format!("{} undoes {}", identity(&step), result.unwrap()));
            ready(Ok(()))
        };
        saga = saga.step(own, run, undo).for_each_in_order(move |input| count_items(version, own, *input));
        previous = Some(own);
    }
    saga.pivot("charge", |step| {
        ready(if step.input % 2 == 1 { Err(Failure::refused("odd")) } else { Ok(()) })
    })
}

fn judge(report: &Report, (name, version, early, late): Shape, input: usize, log: &Log) {
    let key = report.key();
    let mut expected = Vec::new();
    let mut undos = Vec::new();
    let mut read = Vec::new();
    for own in early.iter().chain(late) {
        let items = 0..count_items(version, own, input);
        let results: Vec<_> = items.map(|item| format!("{key} {name} {version} {own} {item}")).collect();
        assert_eq!(report.results::<String>(own).unwrap(), results);
        expected.extend(results.iter().map(|result| format!("{result} after {read:?}")));
        undos.extend(results.iter().map(|result| format!("{result} undoes {result}")));
        read = results;
    }
    let mut statuses = (Status::Completed, StepStatus::Done);
    if input % 2 == 1 {
        expected.extend(undos.into_iter().rev());
        statuses = (Status::Compensated, StepStatus::Undone);
    }
    assert_eq!(log.lines().into_iter().filter(|line| line.starts_with(key)).collect::<Vec<_>>(), expected);
    assert!(report.steps().iter().all(|step| (report.status(), step.status) == statuses), "{report}");
}

#[test]
fn each_saga_runs_its_own_functions_in_one_directory() {
    scripted(|sim| sim.block_on(run_all_shapes(sim, 1)));
}

#[test]
fn each_saga_runs_its_own_functions_on_three_replicas() {
    once(|sim| sim.block_on(run_all_shapes(sim, 3)));
}

async fn run_all_shapes(sim: Sim, replicas: usize) {
    let log = Log::default();
    let defined = SHAPES.map(|shape| define(shape, &log));
    let deployed = defined.clone();
    let nodes = sim.nodes(replicas, move |boot| {
        let order = if boot.is_first() { [0, 1, 2] } else { [2, 0, 1] };
        let mut setup = order.into_iter().fold(Setup::new(), |setup, at| setup.with(&deployed[at]));
        if replicas > 1 {
            setup = setup.replicated(boot.cluster(), boot.me(), boot.members());
        }
        setup.config.set_sagas_per_block(4);
        if boot.is_first() {
            setup.create(boot.directory())?;
        }
        Ok(setup.open(boot.directory())?)
    });
    let restart = async || {
        sim.sleep(2 * SECOND).await;
        sim.inject(Fault::Blackout);
        sim.heal_all();
    };
    // The key, the shape and the input. The numbers of eleven items are in another order than their names.
    let runs = [("a", 0, 3), ("b", 1, 11), ("c", 2, 0), ("d", 1, 2), ("e", 2, 3), ("f", 0, 2)];
    for (key, shape, input) in runs {
        nodes.retry(async |sagas| sagas.start(&defined[shape], key, &input).await).await;
    }
    restart().await;
    for (key, ..) in runs.into_iter().rev() {
        nodes.retry(async |sagas| sagas.signal(key, "go", &()).await).await;
        nodes.retry(async |sagas| sagas.wait(key).await).await;
    }
    restart().await;

    // A start under another version finds the saga. Under another name it conflicts, even if the input is ignored.
    for (key, shape, input) in runs {
        for (other, saga) in SHAPES.iter().zip(&defined) {
            let is_found = async |sagas: &Sagas| match sagas.start_or_get(saga, key, &(input % 3)).await {
                Err(Error::KeyInUse(_)) => Ok(false),
                reply => reply.map(|_| true),
            };
            assert_eq!(nodes.retry(is_found).await, other.0 == SHAPES[shape].0);
        }
    }
    let reports = nodes.retry(async |sagas| sagas.list(Filter::All, None, usize::MAX).await).await;
    assert_eq!(reports.iter().map(Report::key).collect::<Vec<_>>(), runs.map(|(key, ..)| key));
    for (report, (_, shape, input)) in reports.iter().zip(runs) {
        judge(report, SHAPES[shape], input, &log);
    }
}

fn succeed(_: Step<()>) -> Ready<Result<(), Failure>> {
    ready(Ok(()))
}

#[test]
fn a_stuck_step_has_the_timeout_and_type_of_its_version() {
    scripted(|sim| {
        let old = Saga::new("order")
            .pivot("charge", |_| std::future::pending::<Result<u8, Failure>>())
            .policy(twice)
            .policy(|policy| policy.timeout = Delay::exactly(5 * SECOND))
            .retriable("mail", succeed);
        let new = Saga::new("order")
            .version(2)
            .step_without_undo("mail", succeed)
            .pivot("charge", |_| std::future::pending::<Result<bool, Failure>>())
            .policy(twice)
            .policy(|policy| policy.timeout = Delay::exactly(SECOND));
        let sagas = Setup::new().with(&new).with(&old).open(DIRECTORY).unwrap();
        for (saga, key, seconds) in [(&old, "old", 10), (&new, "new", 2)] {
            let began = sim.now();
            assert_eq!(needs_operator(sagas.run(saga, key, &())).stuck(), ["charge"]);
            assert_eq!((sim.now() - began).as_secs(), seconds);
            assert_eq!(refusal(sagas.resolve(key, "mail", Resolution::Retry)), Refusal::NotStuck);
        }
        assert!(
            sagas
                .step_statistics()
                .iter()
                .map(|it| (&*it.step, it.failed_attempts))
                .eq([("charge", 4), ("mail", 0)])
        );
        assert!(matches!(outcome(sagas.complete("old", "charge", &true)), Err(Error::WrongType { .. })));
        assert!(matches!(outcome(sagas.complete("new", "charge", &1_u8)), Err(Error::WrongType { .. })));
        assert_eq!(ok(sagas.complete("old", "charge", &7_u8)).result::<u8>("charge").unwrap(), 7);
        assert!(ok(sagas.complete("new", "charge", &true)).result::<bool>("charge").unwrap());
        stop(sagas);
    });
}
