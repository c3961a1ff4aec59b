//! Every map and log has a limit. A request above the limit is refused.

use std::sync::Arc;

use quorate::saga::choreography::{GlobalSagaId, JOURNAL, Notice, Refusal, Rejection};
use quorate::saga::{Action, End, OnUnknownOutcome, Resolution, SagaId};

use crate::bench::{Bench, Fate, ME, diamond, n};

fn saga(saga: u64) -> GlobalSagaId {
    GlobalSagaId { initiator: ME, saga: SagaId(saga) }
}

#[test]
fn the_limit_of_sagas_counts_from_an_initiators_oldest() {
    let mut bench = Bench::with([diamond(OnUnknownOutcome::Retry)], |config| config.max_sagas = 2);
    let ids: Vec<_> = (1..=3).map(|number| bench.begin_as(saga(number))).collect();
    let full = |bench: &Bench, id| bench.answers(id) == [Notice::Refused { id, reason: Refusal::Full }];
    assert!(full(&bench, ids[2]) && !full(&bench, ids[1]));
    bench.run();
    bench.forget(saga(2));
    let id = bench.begin_as(saga(3));
    assert!(full(&bench, id), "the first saga has not ended");
    bench.forget(saga(1));
    let id = bench.begin_as(saga(3));
    assert!(bench.accepted(id));
    bench.run();
    assert!(!bench.rejected(), "every participant has room for the initiator's sagas");
    let id = bench.begin_as(GlobalSagaId { initiator: n(1), saga: SagaId(1) });
    assert!(bench.accepted(id), "each initiator has its own limit");
}

#[test]
fn participants_accept_new_sagas_without_news_of_forgotten_ones() {
    let mut bench = Bench::with([diamond(OnUnknownOutcome::Retry)], |config| config.max_sagas = 1);
    for number in 1..20 {
        let id = bench.begin_as(saga(number));
        assert!(bench.accepted(id), "{number}");
        bench.run();
        assert_eq!(bench.end_at(n(3), saga(number)), Some(End::Completed));
        bench.forget(saga(number));
        bench.network.clear();
    }
    assert!(!bench.rejected());
}

#[test]
fn a_participant_at_its_limit_rejects_and_joins_later() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    Arc::make_mut(&mut bench.node_mut(n(1)).config.config).max_sagas = 1;
    bench.crash(n(1));
    bench.begin_as(saga(1));
    bench.begin_as(saga(2));
    for _ in 0..5 {
        bench.deliver_all();
        bench.fire_all();
    }
    let beyond = Notice::Rejected { from: ME, reason: Rejection::BeyondLimit };
    assert!(bench.notices.contains(&(n(1), beyond)));
    bench.forget(saga(1));
    bench.run();
    assert_eq!(bench.end_at(ME, saga(2)), Some(End::Completed));
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn the_log_stays_short_despite_long_sagas_and_crashes() {
    let run = |crash: usize| {
        let mut bench = Bench::with([diamond(OnUnknownOutcome::Retry)], |config| {
            config.max_sagas = 3;
            config.set_max_log_entries(24);
        });
        // The first saga waits for its pivot while many others begin and end.
        bench.set_fates(3, Action::Do, &[Fate::Lost; 3]);
        bench.begin();
        bench.run();
        for number in 1..20 {
            let other = GlobalSagaId { initiator: n(1), saga: SagaId(number) };
            bench.begin_as(other);
            bench.run();
            bench.forget(other);
            bench.run();
            if number == 6 {
                bench.nodes.iter_mut().for_each(|node| node.crash_after = Some(crash));
            }
            for node in &bench.nodes {
                // The log may exceed its limit by one entry and the two rewritten ones, until its head is dropped.
                assert!(node.disk.log(JOURNAL).count() <= 24 + 1 + 2);
                assert!(node.machine.log_entries() <= 24);
            }
        }
        bench.resolve(3, Resolution::Retry);
        bench.run();
        assert_eq!(bench.end(), Some(End::Completed), "crash after {crash}");
        bench
    };
    assert!(!run(10_000).stuck().is_empty());
    for crash in 0..80 {
        assert!(run(crash).crashes > 0);
    }
}

#[test]
fn a_short_log_is_not_rewritten() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    bench.run();
    bench.forget(saga(1));
    bench.run();
    bench.begin_as(saga(2));
    bench.run();
    for node in &bench.nodes {
        assert_eq!(node.disk.log(JOURNAL).next().map(|(index, _)| index), Some(1), "no head may be dropped");
    }
}

#[test]
fn the_highest_saga_id_is_refused() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    let id = bench.begin_as(saga(u64::MAX));
    assert_eq!(bench.answers(id), [Notice::Refused { id, reason: Refusal::IdTooLow }]);
}

#[test]
fn saga_ids_ascend_and_a_repeated_begin_is_accepted() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    for id in [bench.begin_as(saga(5)), bench.begin_as(saga(5))] {
        assert!(bench.accepted(id));
    }
    let refused = |bench: &Bench, id, reason| bench.answers(id) == [Notice::Refused { id, reason }];
    let id = bench.begin_as(saga(4));
    assert!(refused(&bench, id, Refusal::IdTooLow));
    let (definition, version) = (crate::bench::DEFINITION, crate::bench::VERSION);
    let id = bench.request(ME, |id| quorate::saga::choreography::Request::Begin {
        id,
        saga: SagaId(5),
        definition,
        version,
        input: 0,
    });
    assert!(refused(&bench, id, Refusal::Exists));
    let id = bench.forget(saga(5));
    assert!(refused(&bench, id, Refusal::Running));
    let id = bench.forget(saga(6));
    assert!(refused(&bench, id, Refusal::UnknownSaga));
    let id = bench.resolve(0, Resolution::Retry);
    assert!(refused(&bench, id, Refusal::UnknownSaga));
    assert_eq!(bench.machine(ME).sagas().len(), 1);
}
