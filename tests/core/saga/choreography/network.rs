//! Events that are lost, duplicated, late or reordered.

use quorate::saga::{Action, Cause, End, OnUnknownOutcome};

use crate::bench::{Bench, Fate, SAGA, diamond, diamond_with_tail, n, s};

#[test]
fn each_message_may_be_lost_and_the_saga_ends_the_same() {
    for plan in [diamond(OnUnknownOutcome::Retry), diamond_with_tail(OnUnknownOutcome::Probe)] {
        for refused in [None, Some(2), Some(3)] {
            for lost in 0..40 {
                let mut bench = Bench::new(plan.clone());
                if let Some(step) = refused {
                    bench.set_fates(step, Action::Do, &[Fate::Refused]);
                }
                bench.begin();
                let mut sent = 0;
                for _ in 0..500 {
                    if !bench.network.is_empty() {
                        sent += 1;
                        if sent == lost + 1 {
                            bench.network.pop_front();
                            continue;
                        }
                        bench.deliver_one();
                    } else if !bench.serve_one() && !bench.fire_all() {
                        break;
                    }
                }
                let end = bench
                    .end()
                    .unwrap_or_else(|| panic!("no end after the loss of {lost}: {:?}", bench.notices));
                assert_eq!(end == End::Completed, refused.is_none());
                bench.assert_guarantees(&plan, end);
            }
        }
    }
}

#[test]
fn duplicate_messages_change_nothing_during_or_after_a_saga() {
    for refused in [None, Some(1), Some(3)] {
        let plan = diamond(OnUnknownOutcome::Retry);
        let mut bench = Bench::new(plan.clone());
        if let Some(step) = refused {
            bench.set_fates(step, Action::Do, &[Fate::Refused]);
        }
        bench.begin();
        let mut all = Vec::new();
        while !bench.network.is_empty() || !bench.calls.is_empty() {
            if let Some(message) = bench.network.front().cloned() {
                all.push(message.clone());
                bench.network.push_front(message);
                bench.deliver_one();
            }
            let _ = bench.deliver_one() || bench.serve_one();
        }
        let end = bench.end().expect("ended");
        bench.assert_guarantees(&plan, end);
        let (heard, told) = (bench.services.received.len(), bench.notices.len());
        bench.network.extend(all);
        bench.deliver_all();
        assert_eq!(
            (bench.services.received.len(), bench.notices.len()),
            (heard, told),
            "repeated messages must have no effect"
        );
        bench.assert_guarantees(&plan, end);
    }
}

#[test]
fn delivery_in_reverse_order_changes_nothing() {
    for refused in [None, Some(0), Some(2), Some(3)] {
        let plan = diamond_with_tail(OnUnknownOutcome::Retry);
        let mut bench = Bench::new(plan.clone());
        if let Some(step) = refused {
            bench.set_fates(step, Action::Do, &[Fate::Refused]);
        }
        bench.begin();
        while !bench.network.is_empty() || !bench.calls.is_empty() {
            if let Some(newest) = bench.network.pop_back() {
                bench.network.push_front(newest);
                bench.deliver_one();
            } else {
                bench.serve_one();
            }
        }
        let end = bench.end().expect("ended");
        assert_eq!(end == End::Completed, refused.is_none());
        bench.assert_guarantees(&plan, end);
    }
}

#[test]
fn no_step_begins_once_compensation_has_started() {
    let plan = diamond(OnUnknownOutcome::Retry);
    let mut bench = Bench::new(plan);
    bench.set_fates(1, Action::Do, &[Fate::Refused]);
    bench.begin();
    bench.serve_one();
    // The event that allows step 2 to begin is late. The refusal of step 1 is not.
    let late: Vec<_> = bench.network.iter().filter(|(_, to, _)| *to == n(2)).cloned().collect();
    bench.network.retain(|(_, to, _)| *to != n(2));
    bench.run();
    bench.network.extend(late);
    bench.run();
    let end = End::Compensated { cause: Cause::Refused(s(1)) };
    assert_eq!(bench.end(), Some(end));
    assert!(
        !bench.services.effect_log().iter().any(|(step, _)| *step == s(2)),
        "{:?}",
        bench.services.effect_log()
    );
    assert!(!bench.services.received.contains(&(s(2), Action::Do)));
}

#[test]
fn events_are_resent_until_acknowledged() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    bench.serve_one();
    for _ in 0..5 {
        assert_eq!(bench.network.len(), 2, "both dependent steps must be notified");
        bench.network.clear();
        assert!(bench.fire_all());
    }
    while bench.deliver_one() {}
    assert!(!bench.machine(n(0)).is_publishing(SAGA), "an acknowledgement ends the resends");
}

#[test]
fn a_participant_that_is_down_holds_up_its_steps_and_no_others() {
    let plan = diamond(OnUnknownOutcome::Retry);
    let mut bench = Bench::new(plan.clone());
    bench.stop(n(1));
    bench.begin();
    bench.run();
    assert_eq!(bench.services.effect_log(), [(s(0), Action::Do), (s(2), Action::Do)]);
    bench.boot(n(1));
    bench.run();
    assert_eq!(bench.end(), Some(End::Completed));
    bench.assert_guarantees(&plan, End::Completed);
}

#[test]
fn while_the_initiator_is_down_steps_are_carried_out_and_undone() {
    let plan = diamond_with_tail(OnUnknownOutcome::Retry);
    for refused in [None, Some(3)] {
        let mut bench = Bench::new(plan.clone());
        if let Some(step) = refused {
            bench.set_fates(step, Action::Do, &[Fate::Refused]);
        }
        bench.begin();
        while bench.services.effect_log().is_empty() {
            assert!(bench.deliver_one() || bench.serve_one());
        }
        bench.stop(n(0));
        bench.run();
        assert_eq!(bench.end_at(n(1), SAGA), None, "the end must still be unknown");
        let undone = |bench: &Bench| {
            bench.services.effect_log().iter().filter(|(_, way)| *way == Action::Undo).count()
        };
        assert_eq!(undone(&bench), if refused.is_some() { 3 } else { 0 });
        bench.boot(n(0));
        bench.run();
        let end = bench.end().expect("the saga must have ended");
        bench.assert_guarantees(&plan, end);
    }
}
