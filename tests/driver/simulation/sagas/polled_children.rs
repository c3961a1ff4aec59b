//! The parent from the guide of 0.1.4, which starts and polls its children itself. Such programs must keep
//! working: under overload, outages, deployments and an upgrade.
//!
//! The program is included here, so the tests call its own functions. The parent starts a child by name
//! and version, so a test can register a different `stay`, such as one with a slow hotel.
#![allow(dead_code, reason = "no test runs the program's main")]

use quorate::driver::sagas::StepStatus;
use quorate::testing::simulation::{Sim, Simulation};

use super::fixture::{Log, eventually, ok, outcome, stop, undone};
use super::replicated::{DIRECTORIES, create_stores, replica};
use super::{DIRECTORY, SECOND, once};
use crate::queueing::Workers;

include!("polled_children_program.rs");

const MINUTE: Duration = Duration::from_secs(60);
const DEADLINE: Duration = Duration::from_secs(30);

fn rome() -> Trip {
    vec!["Rome".to_owned()]
}

fn pass(sim: Sim, time: Duration) {
    sim.block_on(sim.sleep(time));
}

/// The guide's parent with another pivot.
fn trip_with(charge: impl Fn(Step<Trip>) -> Result<(), Failure> + Send + Sync + 'static) -> Saga<Trip> {
    Saga::new("trip")
        .blocking_step("stay", await_child, undo_child)
        .for_each(Trip::len)
        .blocking_pivot("charge", charge)
        .blocking_retriable("confirm", confirm_child)
        .for_each(Trip::len)
}

/// The guide's parent, with a bank that is down for the first minute.
fn trip_with_late_bank(sim: Sim) -> Saga<Trip> {
    trip_with(move |_| if sim.now() < MINUTE { Err("the bank is down".into()) } else { Ok(()) })
}

#[test]
fn open_trips_finish_after_a_rolling_upgrade() {
    once(|sim| {
        let trip = trip_with_late_bank(sim);
        create_stores();
        let open = |at: usize, max_level| {
            let mut setup = replica(at).with(&trip).with(&stay());
            setup.max_level = max_level;
            setup.open(DIRECTORIES[at]).unwrap()
        };
        let mut nodes = [0, 1, 2].map(|at| open(at, 2));
        eventually(|| start_trip(&nodes[0], "t", &rome()).ok());
        for (at, node) in nodes.iter_mut().enumerate() {
            pass(sim, 3 * SECOND);
            stop(node.clone());
            *node = open(at, u8::MAX);
        }
        pass(sim, MINUTE);
        for key in ["t", "t/stay/0"] {
            assert_eq!(ok(nodes[0].wait(key)).status(), Status::Completed, "{key}");
        }
        assert_eq!(nodes[0].cluster().health().status.level, 3);
    });
}

/// The hotel serves 600 calls a minute, and 1,200 trips arrive. A release costs as much as a booking.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn trips_complete_at_twice_the_capacity() {
    once(|sim| {
        let hotel = Workers::new(sim, 8);
        let visit = move || sim.block_on(hotel.work(SECOND * 4 / 5));
        let revisit = visit.clone();
        let book = move |step: Step<String>| {
            visit();
            Ok(step.input)
        };
        let release = move |_, _| {
            revisit();
            Ok(())
        };
        let stay = Saga::new("stay").blocking_step("book", book, release).concurrency(8);
        let stay = stay.signal::<()>("confirm", Duration::MAX);
        let sagas = Setup::new().with(&trip().deadline(DEADLINE)).with(&stay).open(DIRECTORY).unwrap();

        let mut rejected = 0;
        for number in 0..2400 {
            pass(sim, (SECOND * number / 20).saturating_sub(sim.now()));
            let started = start_trip(&sagas, &number.to_string(), &rome());
            rejected += u32::from(matches!(started, Err(Error::Busy)));
        }
        let statistics = sagas.statistics();
        let trips = statistics.completed / 2;
        assert!(trips > 1100 && statistics.compensated == 0, "{rejected} rejected: {statistics:?}");
    });
}

#[test]
fn open_trips_survive_a_new_version_of_their_child() {
    once(|sim| {
        // The earlier child takes the number of a hotel, which is down until after the deployment.
        let book = move |step: Step<u32>| {
            if sim.now() < MINUTE {
                Err("the hotel is down".into())
            } else {
                Ok(format!("hotel {}", step.input))
            }
        };
        let old_stay = Saga::new("stay").version(0).blocking_step("book", book, undone);
        let old_stay = old_stay.signal::<()>("confirm", Duration::MAX);
        let sagas = Setup::new().with(&trip()).with(&old_stay).with(&stay()).open(DIRECTORY).unwrap();
        for key in ["paid", "cancelled"] {
            ok(sagas.start(&old_stay, &format!("{key}/stay/0"), &7));
            start_trip(&sagas, key, &rome()).unwrap();
        }
        pass(sim, 5 * SECOND);
        ok(sagas.cancel("cancelled"));
        pass(sim, MINUTE);

        assert_eq!(ok(sagas.wait("paid")).results::<String>("stay").unwrap(), ["hotel 7"]);
        assert_eq!(ok(sagas.wait("paid/stay/0")).status(), Status::Completed);
        for key in ["cancelled", "cancelled/stay/0"] {
            assert_eq!(ok(sagas.wait(key)).status(), Status::Compensated, "{key}");
        }
    });
}

#[test]
fn an_unreadable_result_of_a_child_is_reported() {
    once(|sim| {
        let stay = Saga::<String>::new("stay").blocking_step("book", |_| Ok(17_u32), undone);
        let stay = stay.signal::<()>("confirm", Duration::MAX);
        let sagas = Setup::new().with(&trip()).with(&stay).open(DIRECTORY).unwrap();
        start_trip(&sagas, "t", &rome()).unwrap();
        pass(sim, 5 * SECOND);
        let parent = ok(sagas.get("t"));
        assert!(parent.error("stay[0]").is_some_and(|error| error.contains("book")), "{parent}");
    });
}

/// The parent has called its pivot, so its deadline no longer applies. The child must wait for it.
#[test]
fn a_trip_that_is_charged_after_its_deadline_keeps_its_room() {
    once(|sim| {
        let trip = trip_with_late_bank(sim).deadline(DEADLINE);
        let sagas = Setup::new().with(&trip).with(&stay()).open(DIRECTORY).unwrap();
        start_trip(&sagas, "t", &rome()).unwrap();
        pass(sim, MINUTE);
        for key in ["t", "t/stay/0"] {
            assert_eq!(ok(sagas.wait(key)).status(), Status::Completed, "{key}");
        }
    });
}

#[test]
fn a_child_with_its_own_deadline_calls_for_an_operator() {
    once(|sim| {
        let stay = stay().deadline(DEADLINE);
        let sagas = Setup::new().with(&trip_with_late_bank(sim)).with(&stay).open(DIRECTORY).unwrap();
        start_trip(&sagas, "t", &rome()).unwrap();
        pass(sim, MINUTE);
        let parent = outcome(sagas.wait("t"));
        assert!(
            matches!(&parent, Err(Error::NeedsOperator(it)) if it.stuck() == ["confirm[0]"]),
            "{parent:?}"
        );
    });
}

/// The children are paused because their definition is missing. A `cancel` or a `signal` would be rejected.
#[test]
fn a_paused_child_only_makes_its_parent_wait() {
    once(|sim| {
        let trip = trip_with_late_bank(sim);
        let log = Log::default();
        let book = |step: Step<String>| match step.input.as_str() {
            "Rome" => Ok(step.input),
            _ => Err(Failure::not_yet(MINUTE)),
        };
        let stay = Saga::new("stay").blocking_step("book", book, log.undo());
        let stay = stay.signal::<()>("confirm", Duration::MAX);
        let sagas = Setup::new().with(&trip).with(&stay).open(DIRECTORY).unwrap();
        start_trip(&sagas, "paid", &rome()).unwrap();
        start_trip(&sagas, "cancelled", &vec!["Oslo".to_owned()]).unwrap();
        pass(sim, 5 * SECOND);
        stop(sagas);

        let sagas = Setup::new().with(&trip).open(DIRECTORY).unwrap();
        ok(sagas.cancel("cancelled"));
        pass(sim, 2 * MINUTE);
        for (key, index) in [("cancelled", 0), ("paid", 2)] {
            let step = ok(sagas.get(key)).steps().remove(index);
            assert!(step.calls > 10 && step.status != StepStatus::Stuck, "{step:?}");
            assert_eq!((step.failed_attempts, step.last_error), (0, None), "{key}");
        }
        stop(sagas);

        let sagas = Setup::new().with(&trip).with(&stay).open(DIRECTORY).unwrap();
        assert_eq!(ok(sagas.wait("paid")).status(), Status::Completed);
        assert_eq!(ok(sagas.wait("cancelled")).status(), Status::Compensated);
        assert_eq!(log.lines(), ["undo None"]);
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn children_end_as_their_parents_do_under_faults() {
    const TRIPS: usize = 12;

    Simulation::new(0..6).default_limits().run(async |sim| {
        let nodes = sim.nodes(3, |boot| {
            let setup = Setup::new().with(&trip()).with(&stay());
            let setup = setup.replicated(boot.cluster(), boot.me(), boot.members());
            if boot.is_first() {
                setup.create(boot.directory())?;
            }
            Ok(setup.start(boot.directory())?)
        });
        let trip = trip();
        let travel = async |number: usize| {
            sim.delay(20 * SECOND).await;
            let (city, end) = [("Oslo", Status::Completed), ("Atlantis", Status::Compensated)][number % 2];
            let cities = vec!["Rome".to_owned(), city.to_owned()];
            let parent = nodes.retry(async |it| it.run(&trip, &number.to_string(), &cities).await).await;
            assert_eq!(parent.status(), end, "{parent}");
        };
        sim.with_faults(sim.concurrently(TRIPS, travel)).await;
        let all = nodes.retry(async |it| it.list(Filter::All, None, usize::MAX).await).await;
        assert_eq!(all.len(), 3 * TRIPS);
        for end in [Status::Completed, Status::Compensated] {
            assert_eq!(all.iter().filter(|saga| saga.status() == end).count(), all.len() / 2, "{all:?}");
        }
    });
}
