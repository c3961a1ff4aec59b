//! Two executors of the same sagas on one store: the superseded one does no harm.

use quorate::id::{ClusterId, RequestId};
use quorate::machine::{Input, Machine};
use quorate::saga::{Action, Config, End, Epoch, Message, Notice, OnUnknownOutcome, Request, RequestRefusal};
use quorate::time::Time;

use crate::bench::{Bench, Fate, INPUT, SAGA, diamond, s};

/// Runs `bench` until `effects` effects have happened.
fn run_until(bench: &mut Bench, effects: usize) {
    bench.begin();
    while bench.effects < effects && (bench.deliver_one() || bench.fire_one()) {}
}

/// Fires every timer of the executor at `at`, and delivers the resulting messages.
fn fire_all_timers(bench: &mut Bench, at: usize) {
    for _ in 0..20 {
        for timer in bench.executors[at].timers() {
            // An earlier timer may have cancelled this one.
            if bench.executors[at].is_set(timer) {
                bench.step_at(at, Input::Timer(timer));
            }
        }
        bench.deliver_all();
    }
}

#[test]
fn a_replaced_executor_does_no_harm() {
    for refused in [None, Some(1), Some(3)] {
        let story = || {
            let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
            bench.set_fates(0, Action::Do, &[Fate::Unanswered]);
            if let Some(step) = refused {
                bench.set_fates(step, Action::Do, &[Fate::Refused]);
            }
            bench
        };
        let mut whole = story();
        run_until(&mut whole, usize::MAX);
        for taken_over in 0..whole.effects {
            for early in [false, true] {
                let mut bench = story();
                run_until(&mut bench, taken_over);
                bench.start();
                if early {
                    fire_all_timers(&mut bench, 0);
                }
                bench.run();
                fire_all_timers(&mut bench, 0);
                bench.run();
                let end = bench.end().expect("an end");
                assert_eq!(end == End::Completed, refused.is_none());
                bench.assert_guarantees(&diamond(OnUnknownOutcome::Retry), end);
            }
        }
    }
}

#[test]
fn an_executor_that_learns_of_a_later_epoch_stops() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    let call = bench.network.pop_front().expect("step 0 is called");
    bench.start();
    bench.deliver_all();
    bench.network.push_back(call);
    bench.deliver_all();
    assert_eq!(bench.executors[0].machine.superseded(), Some(Epoch(2)));
    assert!(bench.notices.contains(&Notice::Superseded { epoch: Epoch(2) }));
    let id = RequestId(99);
    bench.step_at(0, Input::Request(Request::Cancel { id, saga: SAGA }));
    let refused = Notice::Refused { id, reason: RequestRefusal::Superseded { epoch: Epoch(2) } };
    assert_eq!(bench.answers(id), [refused]);
    assert_eq!(bench.end(), Some(End::Completed));
}

#[test]
fn answers_of_another_epoch_are_refused() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    bench.deliver_one();
    let answer = bench.network.pop_front().expect("step 0 has answered");
    bench.crash();
    let before = bench.machine().clone();
    bench.step(Input::Message { from: answer.0, message: answer.2.clone() });
    assert_eq!(bench.machine(), &before);
    let Message::Answer(mut answer) = answer.2 else { panic!("not an answer") };
    answer.epoch = Epoch(9);
    bench.step(Input::Message { from: quorate::id::NodeId(1), message: Message::Answer(answer) });
    assert_eq!(bench.machine(), &before);
    bench.run();
    assert_eq!(bench.end(), Some(End::Completed));
}

#[test]
fn calls_wait_until_the_epoch_is_durable() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    bench.network.clear();
    let machine = &mut bench.executors[0].machine;
    let disk = bench.disk.clone();
    *machine = quorate::durable::Recover::recover(bench.member.clone(), &disk, 0).expect("recovers");
    let (next, effects) = machine.stepped(Input::Start, Time::ZERO, &[]);
    assert_eq!(next.epoch(), Epoch(2));
    assert!(matches!(effects[0], quorate::machine::Effect::Persist(_)));
    assert!(effects[1..].iter().any(|effect| matches!(
        effect,
        quorate::machine::Effect::Send { release: quorate::machine::Release::AfterPersist, .. }
    )));
}

#[test]
fn an_executor_starts_at_or_above_the_configured_epoch() {
    let mut config = Config::new(ClusterId(7), [diamond(OnUnknownOutcome::Retry)]);
    config.min_epoch = Epoch(41);
    let mut bench = Bench::not_started(config);
    bench.start();
    assert_eq!(bench.machine().epoch(), Epoch(41));
    bench.crash();
    assert_eq!(bench.machine().epoch(), Epoch(42));
    bench.begin();
    let Some((.., Message::Call(call))) = bench.network.front() else { panic!("step 0 is called") };
    assert_eq!((call.epoch, call.key.step, call.input), (Epoch(42), s(0), INPUT));
}
