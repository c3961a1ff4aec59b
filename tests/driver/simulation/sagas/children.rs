//! Steps that start child sagas: under deadlines, overload, a full store, deployments and faults.

use std::time::Duration;

use quorate::driver::sagas::{
    Cause, Failure, Filter, Refusal, Report, Saga, Sagas, Setup, Status, Step, StepStatus,
};
use quorate::testing::simulation::{Sim, Simulation};

use super::fixture::{HOUR, Log, done, eventually, needs_operator, ok, outcome, refusal, stop, undone};
use super::replicated::{DIRECTORIES, create_stores, replica};
use super::{DIRECTORY, SECOND, crash, once};
use crate::queueing::Workers;

pub(super) type Trip = Vec<String>;

const MINUTE: Duration = Duration::from_secs(60);
const DEADLINE: Duration = Duration::from_secs(30);

pub(super) fn cities(names: &[&str]) -> Trip {
    names.iter().map(|name| (*name).to_owned()).collect()
}

pub(super) fn pass(sim: Sim, time: Duration) {
    sim.block_on(sim.sleep(time));
}

/// Logs each booking and each release. Atlantis has no hotel, and Oslo answers only after the first minute.
pub(super) fn stay(sim: Sim, log: &Log) -> Saga<String> {
    let bookings = log.clone();
    let book = move |step: Step<String>| match step.input.as_str() {
        "Atlantis" => Err(Failure::refused("no hotel")),
        "Oslo" if sim.now() < MINUTE => Err(Failure::not_yet(5 * SECOND)),
        city => {
            bookings.add(format!("book {city}"));
            Ok(step.input)
        }
    };
    Saga::new("stay").blocking_step("book", book, log.undo())
}

fn with_stays(trip: Saga<Trip>, stay: &Saga<String>) -> Saga<Trip> {
    trip.child("stay", stay, |step| Ok(step.input[step.item()].clone())).for_each(Trip::len)
}

/// Its pivot returns the results of the stays.
pub(super) fn trip(stay: &Saga<String>) -> Saga<Trip> {
    with_stays(Saga::new("trip"), stay).blocking_pivot("charge", |step| Ok(step.results::<String>("stay")?))
}

fn child(sagas: &Sagas, parent: &str, step: &str) -> Report {
    ok(sagas.get(&ok(sagas.get(parent)).child_key(step).unwrap()))
}

#[test]
fn a_refused_child_undoes_its_finished_sibling() {
    once(|sim| {
        let log = Log::default();
        let trip = with_stays(Saga::new("trip"), &stay(sim, &log)).for_each_in_order(Trip::len);
        let sagas = Setup::new().with(&trip).open(DIRECTORY).unwrap();
        let report = ok(sagas.run(&trip, "t", &cities(&["Rome", "Atlantis"])));
        assert_eq!((report.status(), report.error("stay[1]")), (Status::Compensated, Some("book: no hotel")));
        assert_eq!(log.lines(), ["book Rome", r#"undo Some("Rome")"#]);
        let rome = child(&sagas, "t", "stay[0]");
        assert_eq!(
            (rome.cause(), rome.parent_key(), report.parent_key()),
            (Some(Cause::Cancelled), Some("t"), None)
        );
        assert!(sim.now() < SECOND, "nobody polls");
    });
}

#[test]
fn a_trip_is_not_charged_without_its_room() {
    once(|sim| {
        let log = Log::default();
        let charge = move |_| if sim.now() < MINUTE { Err("the bank is down".into()) } else { Ok(()) };
        let trip = with_stays(Saga::new("trip"), &stay(sim, &log).deadline(DEADLINE))
            .blocking_pivot("charge", charge);
        let sagas = Setup::new().with(&trip).open(DIRECTORY).unwrap();
        ok(sagas.start(&trip, "paid", &cities(&["Rome"])));
        ok(sagas.start(&trip, "late", &cities(&["Oslo"])));
        pass(sim, SECOND);
        assert_eq!(ok(sagas.get("late")).steps()[0].status, StepStatus::Waiting);
        assert_eq!(refusal(sagas.cancel(child(&sagas, "paid", "stay[0]").key())), Refusal::PastPivot);
        pass(sim, MINUTE);
        assert_eq!(ok(sagas.wait("paid")).status(), Status::Completed);
        assert_eq!(child(&sagas, "paid", "stay[0]").status(), Status::Completed);
        assert_eq!(ok(sagas.wait("late")).error("stay[0]"), Some("the child has missed a deadline"));
        assert_eq!(log.lines(), ["book Rome", "undo None"]);
    });
}

#[test]
fn an_accepted_parent_finishes_beside_a_full_archive() {
    once(|sim| {
        let small = Saga::new("small").blocking_pivot("do", done);
        let trip = with_stays(Saga::new("trip").signal::<()>("approval", HOUR), &stay(sim, &Log::default()));
        let mut setup = Setup::new().with(&trip).with(&small);
        setup.config.max_archive_bytes = 1;
        setup.config.set_sagas_per_block(1);
        let sagas = setup.open(DIRECTORY).unwrap();
        ok(sagas.start(&trip, "t", &cities(&["Rome"])));
        ok(sagas.run(&small, "first", &()));
        assert_eq!(refusal(sagas.run(&small, "second", &())), Refusal::Full { limit: 1 });
        ok(sagas.signal("t", "approval", &()));
        assert_eq!(ok(sagas.wait("t")).status(), Status::Completed);
    });
}

/// The hotel serves one call a second. A trip needs three, and one arrives each second.
#[test]
fn trips_with_children_complete_under_overload() {
    once(|sim| {
        let hotel = Workers::new(sim, 1);
        let visit = move || sim.block_on(hotel.work(SECOND));
        let revisit = visit.clone();
        let book = move |step: Step<String>| {
            visit();
            Ok(step.input)
        };
        let release = move |_, _| {
            revisit();
            Ok(())
        };
        let trip =
            trip(&Saga::new("stay").blocking_step("book", book, release).concurrency(1)).deadline(DEADLINE);
        let sagas = Setup::new().with(&trip).open(DIRECTORY).unwrap();
        for number in 0..180 {
            ok(sagas.start(&trip, &number.to_string(), &cities(&["Rome"; 3])));
            pass(sim, SECOND);
        }
        let all = ok(sagas.list(Filter::All, None, usize::MAX));
        let trips = all.iter().filter(|saga| saga.parent_key().is_none());
        let completed = trips.skip(60).filter(|trip| trip.status() == Status::Completed).count();
        assert!(
            completed >= 30,
            "{completed} trips, but the hotel can serve about 35 after the first minute"
        );
    });
}

#[test]
fn a_new_version_of_the_child_starts_no_second_one() {
    once(|sim| {
        let log = Log::default();
        let old = stay(sim, &log);
        let sagas = Setup::new().with(&trip(&old)).open(DIRECTORY).unwrap();
        ok(sagas.start(&trip(&old), "t", &cities(&["Oslo"])));
        pass(sim, SECOND);
        stop(sagas);

        // The first deployment forgets the old version, so the child is paused, and its parent waits.
        let trip = trip(&stay(sim, &log).version(2));
        let sagas = Setup::new().with(&trip).open(DIRECTORY).unwrap();
        pass(sim, MINUTE);
        let statuses = [ok(sagas.get("t")).status(), child(&sagas, "t", "stay[0]").status()];
        assert_eq!(statuses, [Status::Running, Status::Paused]);
        stop(sagas);

        let sagas = Setup::new().with(&trip).with(&old).open(DIRECTORY).unwrap();
        assert_eq!(ok(sagas.wait("t")).result::<Trip>("charge").unwrap(), ["Oslo"]);
        assert_eq!((log.lines().len(), ok(sagas.list(Filter::All, None, 9)).len()), (1, 2));
    });
}

/// A parent that is given up leaves its child running, and that child outlives the parent's key.
#[test]
fn a_reused_key_picks_up_no_old_child() {
    once(|sim| {
        let stay = stay(sim, &Log::default());
        let trip = trip(&stay);
        let open = |setup: Setup| {
            let mut setup = setup.with(&stay);
            setup.config.retention = SECOND;
            setup.open(DIRECTORY).unwrap()
        };
        let sagas = open(Setup::new().with(&trip));
        let old_child = ok(sagas.start(&trip, "t", &cities(&["Oslo"]))).child_key("stay[0]").unwrap();
        pass(sim, SECOND);
        stop(sagas);
        let sagas = open(Setup::new());
        assert_eq!(ok(sagas.give_up("t", "stay[0]")).effects(), ["stay[0]"]);
        stop(sagas);
        pass(sim, 5 * SECOND);

        let sagas = open(Setup::new().with(&trip));
        pass(sim, SECOND);
        assert_eq!(ok(sagas.run(&trip, "t", &cities(&["Rome"]))).result::<Trip>("charge").unwrap(), ["Rome"]);
        assert_eq!(ok(sagas.get(&old_child)).status(), Status::Running);
    });
}

#[test]
fn a_child_with_a_pivot_is_the_pivot_of_its_parent() {
    once(|sim| {
        let payment = Saga::<()>::new("payment").blocking_pivot("charge", done).sleep("settle", MINUTE);
        let order = Saga::<()>::new("order").child("pay", &payment, |_| Ok(()));
        let invalid = order.clone().blocking_step("reserve", done, undone);
        let error = Setup::new().with(&invalid).open(DIRECTORY).unwrap_err().to_string();
        assert!(error.contains("\"pay\" is a pivot, because its child has one"), "{error}");

        let order = order.child("stay", &stay(sim, &Log::default()), |_| Ok("Atlantis".to_owned()));
        let sagas = Setup::new().with(&order).open(DIRECTORY).unwrap();
        ok(sagas.start(&order, "o", &()));
        pass(sim, SECOND);
        assert_eq!(refusal(sagas.cancel("o")), Refusal::PastPivot);
        pass(sim, MINUTE);
        assert_eq!(needs_operator(sagas.wait("o")).stuck(), ["stay"]);
        assert_eq!(ok(sagas.complete("o", "stay", &"a tent".to_owned())).status(), Status::Completed);
    });
}

#[test]
fn a_result_that_does_not_fit_leaves_the_parent_stuck() {
    once(|_| {
        let log = Log::default();
        let large = Saga::<()>::new("large").blocking_step("a", |_| Ok("x".repeat(80)), log.undo());
        let parent = Saga::<String>::new("parent").child("large", &large, |_| Ok(()));
        let mut setup = Setup::new().with(&parent);
        setup.config.max_saga_bytes = 100;
        let sagas = setup.open(DIRECTORY).unwrap();
        let stuck = needs_operator(sagas.run(&parent, "p", &"x".repeat(80)));
        assert!(stuck.error("large").unwrap().contains("max_saga_bytes"), "{stuck}");
        ok(sagas.cancel("p"));
        assert_eq!((ok(sagas.wait("p")).status(), log.lines().len()), (Status::Compensated, 1));
    });
}

#[test]
fn two_different_children_need_two_versions() {
    once(|sim| {
        let [stay, with_other_log] = [(); 2].map(|()| stay(sim, &Log::default()));
        let with = |other: &Saga<String>| Setup::new().with(&trip(&stay)).with(other).open(DIRECTORY);
        for other in [stay.clone().sleep("rest", HOUR), stay.clone().deadline(HOUR), with_other_log] {
            let error = with(&other).unwrap_err().to_string();
            assert!(error.contains("two different sagas \"stay\""), "{error}");
        }
        stop(with(&stay.clone()).unwrap());
    });
}

#[test]
fn children_that_poll_or_fail_starve_no_new_child() {
    for fails in [false, true] {
        Simulation::new(0..1).default_limits().repeat_first(0).run(async move |sim| {
            let book = move |step: Step<bool>| {
                sim.block_on(sim.sleep(SECOND));
                match (step.input, fails) {
                    (true, _) => Ok(()),
                    (false, true) => Err("timeout".into()),
                    (false, false) => Err(Failure::not_yet(5 * SECOND)),
                }
            };
            let stay = Saga::new("stay").blocking_step("book", book, undone).concurrency(1);
            let trip = Saga::<bool>::new("trip").child("stay", &stay, |step| Ok(step.input));
            let sagas = Setup::new().with(&trip).open(DIRECTORY).unwrap();
            for number in 0..40 {
                ok(sagas.start(&trip, &format!("old-{number}"), &false));
            }
            pass(sim, 20 * SECOND);
            ok(sagas.start(&trip, "new", &true));
            pass(sim, 2 * MINUTE);
            assert_eq!(ok(sagas.get("new")).status(), Status::Completed);
            crash(sagas);
        });
    }
}

#[test]
fn a_child_waits_for_level_3() {
    once(|sim| {
        let log = Log::default();
        let trip = trip(&stay(sim, &log));
        let mut alone = Setup::new().with(&trip);
        alone.max_level = 2;
        assert!(alone.open(DIRECTORY).unwrap_err().to_string().contains("max_level"));

        create_stores();
        let open = |at: usize, max_level| {
            let mut setup = replica(at).with(&trip);
            setup.max_level = max_level;
            setup.open(DIRECTORIES[at]).unwrap()
        };
        let mut nodes = [open(0, 3), open(1, 3), open(2, 2)];
        eventually(|| outcome(nodes[0].start(&trip, "t", &cities(&["Rome"]))).ok());
        pass(sim, 5 * SECOND);
        let all = ok(nodes[0].list(Filter::All, None, 9));
        assert!(all.len() == 1 && all[0].error("stay[0]").unwrap().contains("level 3"), "{all:?}");
        stop(nodes[2].clone());
        nodes[2] = open(2, 3);
        assert_eq!(eventually(|| outcome(nodes[0].wait("t")).ok()).status(), Status::Completed);
        assert_eq!(log.lines(), ["book Rome"]);
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn children_end_as_their_parents_do_under_faults() {
    const TRIPS: usize = 12;

    Simulation::new(0..4).default_limits().run(async |sim| {
        let trip = trip(&stay(sim, &Log::default()));
        let nodes = sim.sagas(3, &trip);
        let travel = async |number: usize| {
            sim.delay(20 * SECOND).await;
            let (city, end) = [("Paris", Status::Completed), ("Atlantis", Status::Compensated)][number % 2];
            let input = cities(&["Rome", city]);
            let parent = nodes.retry(async |it| it.run(&trip, &number.to_string(), &input).await).await;
            assert_eq!(parent.status(), end, "{parent}");
        };
        sim.with_faults(sim.concurrently(TRIPS, travel)).await;
        let all = nodes.retry(async |it| it.list(Filter::All, None, usize::MAX).await).await;
        let status_of = |key| all.iter().find(|saga| Some(saga.key()) == key).map(Report::status);
        let children: Vec<_> = all.iter().filter(|saga| saga.parent_key().is_some()).collect();
        assert!((TRIPS * 3 / 2..=TRIPS * 2).contains(&children.len()), "{all:?}");
        assert!(
            children.iter().all(|child| status_of(child.parent_key()) == Some(child.status())),
            "{all:?}"
        );
    });
}
