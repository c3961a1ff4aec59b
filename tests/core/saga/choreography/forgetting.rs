//! Forgetting finished sagas, and late events about them.

use quorate::id::NodeId;
use quorate::saga::choreography::{GlobalSagaId, Notice, Refusal, Request};
use quorate::saga::{End, Kind, OnUnknownOutcome, SagaId, Version};
use quorate_core::internal::hidden::choreography::Message;

use crate::bench::{
    Bench, DEFINITION, INPUT, ME, SAGA, define_as, diamond, diamond_with_tail, n, two_parallel_steps,
};

fn forgotten(at: NodeId, low_watermark: u64) -> (NodeId, Notice<u32>) {
    (at, Notice::Forgotten { initiator: ME, low_watermark: SagaId(low_watermark) })
}

fn live_saga_count(bench: &Bench) -> usize {
    bench.nodes.iter().map(|node| node.machine.sagas().len()).sum()
}

#[test]
fn a_forgotten_saga_is_removed_from_every_node() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    bench.deliver_all();
    let id = bench.forget(SAGA);
    assert!(bench.accepted(id));
    bench.deliver_all();
    assert_eq!(live_saga_count(&bench), 0);
    for node in 0..4 {
        assert!(bench.notices.contains(&forgotten(n(node), 2)));
        assert_eq!(bench.machine(n(node)).forgotten_below(ME), SagaId(2));
    }
    let again = bench.forget(SAGA);
    assert!(bench.accepted(again), "the saga is already forgotten");
}

#[test]
fn late_events_of_a_forgotten_saga_change_nothing() {
    let plan = diamond_with_tail(OnUnknownOutcome::Retry);
    let mut bench = Bench::new(plan.clone());
    bench.begin();
    let mut late = Vec::new();
    while !bench.network.is_empty() || !bench.calls.is_empty() {
        late.extend(bench.network.iter().cloned());
        let _ = bench.deliver_one() || bench.serve_one();
    }
    bench.forget(SAGA);
    bench.deliver_all();
    // The applications have forgotten the keys as well.
    bench.services.outcomes.clear();
    for crash in [false, true] {
        if crash {
            (0..4).for_each(|node| bench.crash(n(node)));
        }
        bench.network.extend(late.iter().cloned());
        bench.run();
        assert_eq!(live_saga_count(&bench), 0);
        bench.assert_guarantees(&plan, End::Completed);
    }
    assert!(!bench.rejected(), "a late event is valid: {:?}", bench.notices);
    let id = bench.begin();
    assert_eq!(bench.answers(id), [Notice::Refused { id, reason: Refusal::IdTooLow }]);
}

#[test]
fn no_node_forgets_a_saga_before_all_know_its_end() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    while bench.end_at(ME, SAGA).is_none() {
        assert!(bench.deliver_one() || bench.serve_one());
    }
    bench.stop(n(1));
    bench.forget(SAGA);
    bench.run();
    assert_eq!(live_saga_count(&bench), 4, "node 1 may not know the end");
    bench.boot(n(1));
    bench.run();
    assert_eq!(live_saga_count(&bench), 0);
}

#[test]
fn a_participant_that_missed_a_forget_learns_of_it_later() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    bench.deliver_all();
    bench.forget(SAGA);
    bench.network.clear();
    assert_eq!(live_saga_count(&bench), 3);
    bench.crash(n(3));
    bench.run();
    assert_eq!(live_saga_count(&bench), 2, "node 3 repeated its event and learned the end");
    bench.begin_as(GlobalSagaId { initiator: ME, saga: SagaId(2) });
    bench.run();
    assert!(bench.notices.contains(&forgotten(n(1), 2)) && bench.notices.contains(&forgotten(n(2), 2)));
    assert_eq!(live_saga_count(&bench), 4);
}

#[test]
fn sagas_are_forgotten_in_the_order_of_their_ids() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    for saga in 1..=3 {
        bench.begin_as(GlobalSagaId { initiator: ME, saga: SagaId(saga) });
    }
    bench.deliver_all();
    bench.forget(GlobalSagaId { initiator: ME, saga: SagaId(2) });
    bench.deliver_all();
    assert_eq!((live_saga_count(&bench), bench.machine(ME).forgotten_below(ME)), (12, SagaId(0)));
    bench.forget(SAGA);
    bench.deliver_all();
    assert_eq!((live_saga_count(&bench), bench.machine(n(3)).forgotten_below(ME)), (4, SagaId(3)));
}

#[test]
fn only_participants_learn_that_a_saga_is_forgotten() {
    let version = Version(2);
    let wide = define_as(
        version,
        &[(1, Kind::Compensatable, &[]), (3, Kind::Compensatable, &[])],
        OnUnknownOutcome::Retry,
    );
    let mut bench = Bench::with([two_parallel_steps(OnUnknownOutcome::Retry), wide], |_| {});
    bench.begin();
    bench.request(ME, |id| Request::Begin {
        id,
        saga: SagaId(2),
        definition: DEFINITION,
        version,
        input: INPUT,
    });
    bench.deliver_all();
    bench.forget(SAGA);
    let told = bench.network.iter().filter(|(_, _, message)| matches!(message, Message::Forgotten { .. }));
    let told: Vec<NodeId> = told.map(|(_, to, _)| *to).collect();
    assert_eq!(told, [n(1), n(2)], "node 3 takes part only in the next saga");
}

#[test]
fn a_request_to_forget_survives_a_crash() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    bench.run();
    let mut early = bench.clone();
    bench.stop(n(2));
    bench.crash(ME);
    bench.forget(SAGA);
    bench.crash(ME);
    bench.boot(n(2));
    bench.run();
    assert_eq!(live_saga_count(&bench), 0);

    early.crash(ME);
    early.run();
    assert_eq!(live_saga_count(&early), 4, "no request to forget was durable");
    let told = |(at, notice): &&(NodeId, Notice<u32>)| *at == ME && matches!(notice, Notice::Ended { .. });
    assert_eq!(early.notices.iter().filter(told).count(), 2, "the end is notified again");
}

#[test]
fn a_restart_repeats_the_notice_of_forgotten_sagas() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    bench.deliver_all();
    bench.forget(SAGA);
    bench.deliver_all();
    bench.notices.clear();
    for node in 0..4 {
        bench.crash(n(node));
        assert_eq!(bench.notices.pop(), Some(forgotten(n(node), 2)));
    }
}

#[test]
fn each_initiator_has_sagas_of_its_own() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    let others = (0..4).map(|node| GlobalSagaId { initiator: n(node), saga: SagaId(1) });
    others.clone().for_each(|name| {
        bench.begin_as(name);
    });
    bench.deliver_all();
    for name in others {
        for node in 0..4 {
            assert_eq!(bench.end_at(n(node), name), Some(End::Completed));
        }
    }
    assert_eq!(bench.services.outcomes.len(), 16);
    bench.forget(GlobalSagaId { initiator: n(2), saga: SagaId(1) });
    bench.deliver_all();
    assert_eq!((live_saga_count(&bench), bench.machine(n(1)).forgotten_below(ME)), (12, SagaId(0)));
}

#[test]
fn only_the_initiator_can_have_a_saga_forgotten() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    bench.serve_one();
    bench.deliver_one();
    for at in [0, 1] {
        let message = Message::Forgotten { initiator: ME, low_watermark: SagaId(9) };
        bench.network.push_front((n(2), n(at), message));
        bench.deliver_one();
    }
    assert!(bench.rejected(), "a saga that has not ended cannot be forgotten");
    bench.run();
    assert_eq!(bench.end(), Some(End::Completed));
}
