//! Ended sagas during their retention.

use std::future::ready;

use quorate::driver::sagas::{Error, Failure, Filter, Refusal, Report, Saga, Sagas, Setup, Status, Step};
use quorate::saga::Resolution;
use quorate::testing::simulation::Fault;

use super::fixture::{HOUR, ok, outcome, refusal, stop};
use super::{DIRECTORY, SECOND, crash, once, scripted};

fn order() -> Saga<u32> {
    let charge =
        |step: Step<u32>| ready(if step.input == 2 { Err(Failure::refused("é")) } else { Ok(step.input) });
    Saga::new("order").signal::<u32>("go", HOUR).pivot("charge", charge)
}

fn finish(sagas: &Sagas, number: u32) -> Report {
    let key = number.to_string();
    ok(sagas.start(&order(), &key, &number));
    ok(sagas.signal(&key, "go", &number));
    ok(sagas.wait(&key))
}

/// The reply to each kind of request about an ended saga.
fn replies(sagas: &Sagas, number: u32) -> String {
    let key = &number.to_string();
    let replies = [
        sagas.run(&order(), key, &number),
        sagas.start(&order(), key, &99),
        sagas.signal(key, "go", &number),
        sagas.signal(key, "go", &99_u32),
        sagas.cancel(key),
        sagas.resolve(key, "charge", Resolution::Retry),
        sagas.give_up(key, "charge"),
    ];
    let report = ok(sagas.get(key));
    let values = (report.id(), report.input::<u32>(), report.result::<u32>("charge"), report.steps());
    format!("{:?} {values:?}", replies.map(outcome))
}

#[test]
fn an_archived_saga_gives_the_same_replies() {
    scripted(|_| {
        let open = |sagas_per_block| {
            let mut setup = Setup::new().with(&order());
            setup.config.set_sagas_per_block(sagas_per_block);
            setup.config.max_sagas = 8;
            setup.open(DIRECTORY).unwrap()
        };
        let mut sagas = open(0);
        (1..=8).for_each(|number: u32| drop(ok(sagas.start(&order(), &number.to_string(), &number))));
        // The blocks will have interleaved ids.
        let ended = [8, 2, 5, 1, 7, 3, 6];
        ended.into_iter().for_each(|number| drop(finish(&sagas, number)));
        let expected = ended.map(|number| replies(&sagas, number));
        assert_eq!(refusal(sagas.start(&order(), "9", &9)), Refusal::Full { limit: 8 });
        for _ in 0..2 {
            crash(sagas);
            sagas = open(3);
            assert_eq!(ended.map(|number| replies(&sagas, number)), expected);
            let mut after = None;
            for keys in [["1", "2"], ["3", "4"], ["5", "6"], ["7", "8"]] {
                let page = ok(sagas.list(Filter::All, after, 2));
                assert_eq!(page.iter().map(Report::key).collect::<Vec<_>>(), keys);
                after = page.last().map(Report::id);
            }
        }
        assert_eq!(finish(&sagas, 9).id().0, 9, "archived sagas leave room in the table");
    });
}

#[test]
fn a_full_archive_refuses_starts_until_it_expires() {
    scripted(|sim| {
        for life in 0..3 {
            let mut setup = Setup::new().with(&order());
            setup.config.set_sagas_per_block(2);
            setup.config.max_archive_bytes = 500;
            setup.config.retention = 10 * SECOND;
            let sagas = setup.open(DIRECTORY).unwrap();
            assert_eq!([1, 3].map(|number| finish(&sagas, number).id().0), [2 * life + 1, 2 * life + 2]);
            let error = outcome(sagas.start(&order(), "new", &0)).unwrap_err();
            assert!(matches!(error, Error::Refused(Refusal::Full { limit: 500 })));
            assert!(error.to_string().contains("max_archive_bytes"), "{error}");
            ok(sagas.start(&order(), "1", &1));
            sim.block_on(sim.sleep(11 * SECOND));
            stop(sagas);
        }
    });
}

/// The defaults must sustain 10 sagas a second for a day. Here the retention and the limits are smaller by one factor.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn three_replicas_sustain_ten_sagas_a_second() {
    const SCALE: u32 = 2000;

    once(|sim| {
        let echo = |step: Step<u64>| ready(Ok(step.input));
        let saga = Saga::new("order")
            .step_without_undo("reserve", echo)
            .pivot("charge", echo)
            .retriable("ship", echo);
        let defined = saga.clone();
        let nodes = sim.nodes(3, move |boot| {
            let mut setup = Setup::new().with(&defined).replicated(boot.cluster(), boot.me(), boot.members());
            setup.config.retention /= SCALE;
            setup.config.max_archive_bytes /= SCALE as usize;
            setup.config.max_sagas /= SCALE as usize;
            setup.config.set_sagas_per_block(32);
            if boot.is_first() {
                setup.create(boot.directory())?;
            }
            Ok(setup.open(boot.directory())?)
        });
        let run = async |number: u64| {
            let attempt = async |sagas: &Sagas| {
                let reply = sagas.run(&saga, &format!("{number:036}"), &number).await;
                assert!(!matches!(reply, Err(Error::Refused(_))), "{reply:?}");
                reply
            };
            nodes.retry(attempt).await
        };
        sim.block_on(async {
            run(0).await;
            let began = sim.now();
            // Over two retentions.
            let clients = sim.concurrently(10, async |client| {
                for second in 0..100 {
                    sim.sleep((began + second * SECOND).saturating_sub(sim.now())).await;
                    assert_eq!(run(u64::from(second) * 10 + client as u64).await.status(), Status::Completed);
                }
            });
            clients.await;
            assert!(sim.now() - began < 105 * SECOND);
            let archived = run(900).await.id();
            sim.inject(Fault::Blackout);
            sim.heal_all();
            assert_eq!(run(900).await.id(), archived);
        });
    });
}

#[test]
fn sagas_with_different_items_and_retries_pack_densely() {
    once(|_| {
        let flaky = |step: Step<usize>| {
            let fails = step.call_number() == 1 && (step.input + step.item()).is_multiple_of(19);
            ready(if fails { Err(Failure::from("reset")) } else { Ok(step.item()) })
        };
        let saga = Saga::new("order").step_without_undo("reserve", flaky).for_each(|number| number % 10 + 1);
        let mut setup = Setup::new().with(&saga);
        setup.config.max_archive_bytes = 128 * 250;
        let sagas = setup.open(DIRECTORY).unwrap();
        let ended: Vec<_> =
            (0..130).map(|number| ok(sagas.run(&saga, &format!("{number:036}"), &number))).collect();
        let listed = ok(sagas.list(Filter::All, None, usize::MAX));
        assert!(listed.iter().map(Report::state).eq(ended.iter().map(Report::state)));
    });
}

#[test]
fn a_reused_key_names_its_latest_saga() {
    scripted(|sim| {
        let mut setup = Setup::new().with(&order());
        setup.config.set_sagas_per_block(2);
        setup.config.retention = 10 * SECOND;
        let sagas = setup.open(DIRECTORY).unwrap();
        let first = finish(&sagas, 1);
        // A younger saga retains the block after the first one has expired.
        sim.block_on(sim.sleep(8 * SECOND));
        drop(finish(&sagas, 2));
        sim.block_on(sim.sleep(3 * SECOND));
        let second = finish(&sagas, 1);
        drop(finish(&sagas, 3));
        assert_ne!(second.id(), first.id());
        assert_eq!(ok(sagas.start(&order(), "1", &1)).id(), second.id());
    });
}
