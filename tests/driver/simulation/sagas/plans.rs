//! The plan of one run: items, conditions, and steps without an undo.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate::driver::sagas::{Error, Failure, Refusal, Saga, Sagas, Setup, Status, Step, StepStatus};
use quorate::testing::simulation::simulate;
use quorate::wire::Encoding;

use super::fixture::{HOUR, Log, done, eventually, needs_operator, ok, refusal, stop, undone};
use super::{DIRECTORY, SECOND, crash, once, scripted};

type Order = Vec<u32>;

fn reserve(step: Step<Order>) -> Result<u32, Failure> {
    match step.input[step.item()] {
        0 => Err(Failure::refused("sold out")),
        price => Ok(price),
    }
}

fn charge(step: Step<Order>) -> Result<u32, Failure> {
    Ok(step.results::<u32>("reserve")?.iter().sum())
}

#[test]
fn each_item_has_a_step_up_to_the_limit() {
    once(|_| {
        let saga =
            Saga::new("order").step_without_undo("reserve", async |step| reserve(step)).for_each(Order::len);
        let saga = saga.blocking_pivot("charge", charge);
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        for count in [0, 1, 63] {
            let order: Order = (1..=count).collect();
            let report = ok(sagas.run(&saga, &count.to_string(), &order));
            assert_eq!(report.results::<u32>("reserve").unwrap(), order);
            assert_eq!(report.result::<u32>("charge").unwrap(), order.iter().sum::<u32>());
            assert!(matches!(report.results::<u32>("charge"), Err(Error::NoResult { .. })));
        }
        assert!(matches!(ok(sagas.get("1")).result::<u8>("reserve[0]"), Err(Error::WrongType { .. })));
        assert_eq!(refusal(sagas.start(&saga, "large", &vec![1; 64])), Refusal::TooManySteps { steps: 65 });
    });
}

#[test]
fn items_in_order_are_compensated_in_reverse() {
    scripted(|_| {
        let log = Log::default();
        let saga = Saga::new("order").blocking_step_without_undo("quote", done);
        let saga = saga.blocking_step("reserve", reserve, log.undo()).for_each_in_order(Order::len);
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        let report = ok(sagas.run(&saga, "a", &vec![1, 2, 0, 4]));
        assert_eq!((report.status(), report.error("reserve[2]")), (Status::Compensated, Some("sold out")));
        assert_eq!(log.lines(), ["undo Some(2)", "undo Some(1)"]);
        assert_eq!(report.steps().iter().map(|step| step.calls).collect::<Vec<_>>(), [1, 2, 2, 1, 0]);
    });
}

#[test]
fn a_run_retains_its_plan_when_the_count_changes() {
    scripted(|_| {
        let single = Saga::new("order").signal::<bool>("go", HOUR).blocking_step("reserve", reserve, undone);
        let first = single.clone().for_each(Order::len);
        let sagas = Setup::new().with(&first).open(DIRECTORY).unwrap();
        ok(sagas.start(&first, "a", &vec![5, 6, 7]));
        crash(sagas);
        for changed in [single.clone(), single.clone().for_each_in_order(Order::len), first.only_if("go")] {
            let sagas = Setup::new().with(&changed).open(DIRECTORY).unwrap();
            assert_eq!(needs_operator(sagas.wait("a")).status(), Status::Paused);
            stop(sagas);
        }
        let sagas = Setup::new().with(&single.for_each(|_| 1)).open(DIRECTORY).unwrap();
        ok(sagas.signal("a", "go", &true));
        assert_eq!(ok(sagas.wait("a")).results::<u32>("reserve").unwrap(), [5, 6, 7]);
    });
}

/// A new leader recovers all open sagas in one step, which has no time to build a plan for each.
#[test]
fn runs_with_equal_counts_share_their_plan() {
    once(|_| {
        let saga = Saga::new("order").signal::<()>("go", HOUR).blocking_step("reserve", reserve, undone);
        let saga = saga.for_each(Order::len);
        let check = |sagas: &Sagas| {
            let [a, b, c] = ["a", "b", "c"].map(|key| Arc::clone(&ok(sagas.get(key)).state().outline));
            assert!(Arc::ptr_eq(&a, &c));
            assert_eq!([a.steps.len(), b.steps.len()], [3, 4]);
        };
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        for (key, order) in [("a", vec![1, 2]), ("b", vec![1, 2, 3]), ("c", vec![3, 4])] {
            ok(sagas.start(&saga, key, &order));
        }
        check(&sagas);
        crash(sagas);
        check(&Setup::new().with(&saga).open(DIRECTORY).unwrap());
    });
}

#[test]
fn an_earlier_result_skips_steps_in_each_encoding() {
    use StepStatus::{Done, Pending, Skipped, Waiting};

    once(|_| {
        let log = Log::default();
        let saga =
            Saga::new("order").blocking_step_without_undo("is large", |step: Step<u32>| Ok(step.input > 100));
        let saga = saga.blocking_step("discount", done, log.undo()).unless("is large");
        let saga = saga.signal::<()>("approval", HOUR).only_if("is large").blocking_pivot("charge", done);
        for encoding in [Encoding::Adaptive, Encoding::SelfDescribing, Encoding::Postcard] {
            let mut setup = Setup::new().with(&saga);
            setup.encoding = encoding;
            let sagas = setup.open(format!("/{encoding:?}")).unwrap();
            let steps = |key| ok(sagas.get(key)).steps().iter().map(|step| step.status).collect::<Vec<_>>();
            ok(sagas.run(&saga, "small", &1));
            assert_eq!(steps("small"), [Done, Done, Skipped, Done]);
            ok(sagas.start(&saga, "large", &500));
            eventually(|| (steps("large") == [Done, Skipped, Waiting, Pending]).then_some(()));
            assert_eq!(ok(sagas.cancel("large")).status(), Status::Compensated);
        }
        assert!(log.lines().is_empty(), "a skipped step was compensated");
    });
}

#[test]
fn a_skipped_signal_has_no_result_although_it_came_early() {
    use StepStatus::{Done, Skipped};

    once(|_| {
        let saga = Saga::<()>::new("claim").signal::<bool>("is barred", HOUR);
        let saga = saga.signal::<bool>("wants waiver", HOUR).unless("is barred");
        let saga = saga.optional_signal::<bool>("is approved", HOUR).only_if("wants waiver");
        let saga = saga.signal::<()>("go", HOUR).blocking_pivot("waive", done).only_if("is approved");
        let saga = saga.blocking_retriable("audit", |step| Ok(step.optional_result::<bool>("is approved")?));
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        for (key, is_barred) in [("barred", true), ("eligible", false)] {
            ok(sagas.start(&saga, key, &()));
            ok(sagas.signal(key, "wants waiver", &true));
            ok(sagas.signal(key, "is approved", &true));
            ok(sagas.signal(key, "is barred", &is_barred));
        }
        assert_eq!(refusal(sagas.signal("barred", "wants waiver", &true)), Refusal::SignalTooLate);
        crash(sagas);

        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        for (key, status, result) in [("barred", Skipped, None), ("eligible", Done, Some(true))] {
            ok(sagas.signal(key, "go", &()));
            let report = ok(sagas.wait(key));
            let statuses: Vec<_> = report.steps().iter().map(|step| step.status).collect();
            assert_eq!(statuses, [Done, status, status, Done, status, Done]);
            assert_eq!(report.result::<bool>("wants waiver").ok(), result);
            assert_eq!(report.result::<Option<bool>>("audit").unwrap(), result);
        }
    });
}

#[test]
fn skipped_items_have_no_results() {
    once(|_| {
        let saga = Saga::new("order").blocking_step_without_undo("is physical", |_| Ok(false));
        let saga = saga.blocking_step("reserve", reserve, undone).for_each(Order::len).only_if("is physical");
        let saga = saga.blocking_pivot("charge", charge);
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        assert_eq!(ok(sagas.run(&saga, "a", &vec![5, 6])).result::<u32>("charge").unwrap(), 0);
    });
}

#[test]
fn mistakes_in_options_name_their_remedy() {
    let first = || Saga::<()>::new("s").blocking_step_without_undo("a", |_| Ok(true));
    let second = || first().blocking_step_without_undo("b", done);
    let mistakes = [
        (first().concurrency(0), "must be at least 1"),
        (first().rate(0, HOUR), "must be at least 1"),
        (first().sleep("b", HOUR).for_each(|()| 2), "only waits"),
        (first().blocking_pivot("b", done).for_each(|()| 2), "several pivots"),
        (first().for_each(|()| 2).sleep("a[1]", HOUR), "rename one"),
        (first().for_each(|()| 2).sleep("b", HOUR).only_if("a"), "has no items"),
        (second().after(&[]).only_if("a"), "a step that it waits for"),
        (second().sleep("c", HOUR).only_if("b"), "returns a bool"),
        (second().only_if("a").unless("a"), "second condition"),
    ];
    for (saga, remedy) in mistakes {
        let error = saga.plan_parts().unwrap_err().to_string();
        assert!(error.contains(remedy), "{error}");
    }
}

/// Each item is sent at most once, under a key of its own, whatever happens to the replicas.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_of_items_on_three_replicas() {
    simulate(0..3, async |sim| {
        let log = Log::default();
        let logged = log.clone();
        let send = move |step: Step<usize>| {
            logged.add(step.call_key());
            async move {
                sim.delay(2 * SECOND).await;
                Ok(step.item())
            }
        };
        let saga = Saga::new("mail").step_without_undo("send", send).for_each(|count| *count);
        let saga = saga.at_most_once().concurrency(2).rate(3, SECOND);
        let nodes = sim.sagas(3, &saga);
        sim.with_faults(async {
            for number in (0_usize..).take_while(|_| sim.faults_continue()) {
                let count = number % 5;
                let report =
                    nodes.retry(async |sagas| sagas.run(&saga, &number.to_string(), &count).await).await;
                if report.status() == Status::Completed {
                    assert!(report.results::<usize>("send").unwrap().into_iter().eq(0..count));
                }
            }
        })
        .await;
        assert_eq!(BTreeSet::from_iter(log.lines()).len(), log.lines().len(), "a call was repeated");
    });
}

#[test]
fn definitions_with_equal_counts_share_no_plan() {
    once(|_| {
        let names = ["a", "b"];
        let define =
            |name| Saga::<usize>::new(name).blocking_step_without_undo(name, done).for_each(|count| *count);
        let [a, b] = names.map(define);
        let sagas = Setup::new().with(&a).with(&b).open(DIRECTORY).unwrap();
        for (saga, name) in [a, b].iter().zip(names) {
            assert_eq!(ok(sagas.start(saga, name, &2)).steps()[0].name, format!("{name}[0]"));
        }
    });
}
