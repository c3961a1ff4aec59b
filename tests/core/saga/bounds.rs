//! Every queue, map and log has a limit. A request above the limit is refused.

use quorate::saga::{Action, End, Entry, JOURNAL, Notice, OnUnknownOutcome, RequestRefusal, SagaId};

use crate::bench::{Bench, Fate, SAGA, diamond, s};

#[test]
fn the_limit_of_sagas_includes_ended_ones() {
    let mut bench = Bench::with([diamond(OnUnknownOutcome::Retry)], |config| config.max_sagas = 2);
    let ids: Vec<_> = (1..=3).map(|saga| bench.begin_as(SagaId(saga))).collect();
    let full =
        |bench: &Bench, id| bench.answers(id) == [Notice::Refused { id, reason: RequestRefusal::Full }];
    assert!(full(&bench, ids[2]) && !full(&bench, ids[1]));
    bench.run();
    let id = bench.begin_as(SagaId(3));
    assert!(full(&bench, id), "an ended saga counts until it is forgotten");
    bench.forget(SagaId(1));
    let id = bench.begin_as(SagaId(3));
    assert_eq!(bench.answers(id), [Notice::Accepted { id }]);
}

#[test]
fn the_log_stays_short_despite_long_sagas_and_crashes() {
    let run = |crash: usize| {
        let mut bench = Bench::with([diamond(OnUnknownOutcome::Retry)], |config| {
            config.max_sagas = 4;
            config.set_max_log_entries(12);
        });
        // The first saga waits for its pivot while many others begin and end.
        bench.set_fates(3, Action::Do, &[Fate::Lost; 3]);
        bench.begin();
        bench.run();
        for saga in 2..12 {
            bench.begin_as(SagaId(saga));
            bench.run();
            bench.forget(SagaId(saga));
            if saga == 6 {
                bench.crash_after = Some(crash);
            }
            assert!(bench.disk.log(JOURNAL).count() <= 13, "at most one entry above the limit");
            assert!(bench.machine().log_entries() <= 12);
        }
        bench.resolve(3, quorate::saga::Resolution::Retry);
        bench.run();
        assert_eq!(bench.end(), Some(End::Completed), "crash after {crash}");
        bench
    };
    assert!(!run(10_000).stuck().is_empty());
    for crash in 0..60 {
        assert_eq!(run(crash).crashes, 1);
    }
}

#[test]
fn shortening_the_log_does_not_rewrite_recent_sagas() {
    let mut bench = Bench::with([diamond(OnUnknownOutcome::Retry)], |config| {
        config.max_sagas = 4;
        config.set_max_log_entries(60);
    });
    bench.set_fates(3, Action::Do, &[Fate::Lost; 3]);
    bench.begin();
    bench.run();
    let mut shortened = 0;
    for saga in (2..40).map(SagaId) {
        bench.begin_as(saga);
        let began = bench.disk.last_index(JOURNAL).expect("the first entry of the saga");
        loop {
            let before = bench.machine().log_entries();
            if !bench.deliver_one() {
                break;
            }
            shortened += usize::from(bench.machine().log_entries() < before);
            let there =
                matches!(bench.disk.entry(JOURNAL, began), Some(Entry::Saga { saga: of, .. }) if *of == saga);
            assert!(there, "the first entry of {saga} was rewritten too early");
        }
        bench.forget(saga);
    }
    assert!(shortened > 0, "the log was never shortened");
}

#[test]
fn many_sagas_run_side_by_side() {
    let mut bench = Bench::with([diamond(OnUnknownOutcome::Probe)], |config| config.max_sagas = 100);
    for saga in 1..=100 {
        bench.begin_as(SagaId(saga));
    }
    bench.run();
    let ended = |notice: &&Notice<u32>| matches!(notice, Notice::Ended { end: End::Completed, .. });
    assert_eq!(bench.notices.iter().filter(ended).count(), 100);
    for saga in (1..=100).rev() {
        bench.forget(SagaId(saga));
    }
    assert_eq!((bench.machine().sagas().len(), bench.machine().highest_forgotten()), (0, Some(SagaId(100))));
    bench.crash();
    assert_eq!(bench.machine().sagas().len(), 0);
}

#[test]
fn a_saga_takes_a_record_for_each_step_and_two_more() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    let before = bench.machine().log_entries();
    bench.begin();
    bench.run();
    bench.forget(SAGA);
    assert_eq!(bench.machine().log_entries() - before, 4 + 2);
    assert_eq!(bench.services.received.len(), 4);
    assert_eq!(bench.services.received[0], (s(0), Action::Do));
}
