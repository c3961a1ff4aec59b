//! Invalid messages are rejected with a notice and change nothing. No input makes a participant panic.

use proptest::prelude::*;
use quorate::id::{NodeId, RequestId};
use quorate::machine::{Input, InputOf};
use quorate::saga::choreography::{Answer, Facts, GlobalSagaId, Notice, Participant, Rejection, Request};
use quorate::saga::{Action, Cause, OnUnknownOutcome, Outcome, Resolution, SagaId, StepId, StepSet};
use quorate_core::internal::hidden::choreography::{Message, Publication, Timer};

use crate::bench::{Bench, DEFINITION, INPUT, LONG, ME, SAGA, VERSION, diamond, diamond_with_tail, n, s};

type Word = Message<u32>;

fn facts(done: &[u8], failed: &[u8], clean: &[u8]) -> Facts {
    let set = |steps: &[u8]| steps.iter().map(|step| s(*step)).collect();
    let mut facts = Facts::default();
    (facts.done, facts.failed, facts.without_effect) = (set(done), set(failed), set(clean));
    facts.cause = failed.first().map(|step| Cause::Refused(s(*step)));
    facts
}

fn event_message(saga: GlobalSagaId, facts: Facts) -> Word {
    let fingerprint = diamond(OnUnknownOutcome::Retry).fingerprint();
    let (definition, version, input) = (DEFINITION, VERSION, INPUT);
    let low_watermark = SagaId(0);
    Message::Event(Publication { saga, low_watermark, definition, version, fingerprint, input, facts })
}

/// Delivers a message and returns why it was rejected. A rejected message must change nothing.
fn rejected(bench: &mut Bench, at: u64, from: u64, message: Word) -> Option<Rejection> {
    let (before, told) = (bench.machine(n(at)).clone(), bench.notices.len());
    bench.step(n(at), Input::Message { from: n(from), message });
    match bench.notices[told..] {
        [(_, Notice::Rejected { from: named, reason })] => {
            assert_eq!((named, bench.machine(n(at))), (n(from), &before), "rejected messages change nothing");
            Some(reason)
        }
        _ => None,
    }
}

#[test]
fn impossible_events_are_rejected() {
    use Rejection::{Contradiction, NotAParticipant, UnknownDefinition, UnknownSaga};
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    bench.serve_one();
    bench.deliver_one();
    let nothing = Facts::default();
    let mut wished = nothing;
    wished.cancel_requested = Some(Cause::Cancelled);
    let mut alien = facts(&[], &[], &[]);
    alien.done = StepSet::of(StepId(40));
    let mut causeless = facts(&[0], &[2], &[]);
    causeless.cause = Some(Cause::DeadlineExceeded);
    let mine = |saga| GlobalSagaId { initiator: ME, saga: SagaId(saga) };
    let Message::Event(event) = event_message(SAGA, nothing) else { panic!("not an event") };
    let other = Message::Event(Publication { input: 3, ..event });
    let shapeless = Message::Event(Publication { saga: mine(2), fingerprint: 0, ..event });
    let cases = [
        (1, 9, event_message(SAGA, nothing), NotAParticipant),
        (1, 1, event_message(SAGA, nothing), NotAParticipant),
        (1, 2, event_message(GlobalSagaId { initiator: n(9), saga: SagaId(1) }, nothing), NotAParticipant),
        (1, 2, Message::Forgotten { initiator: n(9), low_watermark: SagaId(3) }, NotAParticipant),
        (0, 2, event_message(mine(7), nothing), UnknownSaga),
        (1, 2, Message::Ack { saga: mine(7), facts: nothing }, UnknownSaga),
        (1, 2, shapeless, UnknownDefinition),
        (1, 2, other, Contradiction),
        (0, 1, event_message(SAGA, wished), Contradiction),
        (0, 1, Message::Ack { saga: SAGA, facts: wished }, Contradiction),
        // A participant knows the state of its own steps.
        (1, 2, event_message(SAGA, facts(&[0, 1], &[], &[])), Contradiction),
        (1, 2, event_message(SAGA, facts(&[0], &[1], &[])), Contradiction),
        (1, 2, event_message(SAGA, facts(&[0], &[2], &[1])), Contradiction),
        // An unknown step; a step done too early; a step both done and refused; a step without effect and without a
        // cause.
        (1, 2, event_message(SAGA, alien), Contradiction),
        (1, 2, event_message(SAGA, facts(&[2], &[], &[])), Contradiction),
        (1, 2, event_message(SAGA, facts(&[0], &[0], &[])), Contradiction),
        (1, 2, event_message(SAGA, facts(&[0], &[], &[2])), Contradiction),
        (1, 2, event_message(SAGA, causeless), Contradiction),
        // A pivot that was given up but may have an effect; a step undone before those that depend on it.
        (1, 3, event_message(SAGA, facts(&[0], &[3], &[])), Contradiction),
        (1, 0, event_message(SAGA, facts(&[0], &[2], &[0, 2])), Contradiction),
        // A contradiction to known facts: the first step is done, so it cannot fail any more.
        (1, 0, event_message(SAGA, facts(&[], &[0], &[])), Contradiction),
    ];
    for (at, from, message, reason) in cases {
        let told = format!("{message:?}");
        assert_eq!(rejected(&mut bench, at, from, message), Some(reason), "{told}");
    }
    bench.run();
    assert!(bench.end().is_some(), "the saga must still end");
}

#[test]
fn events_from_or_to_a_node_outside_the_saga_are_rejected() {
    let mut bench = Bench::new(diamond_with_tail(OnUnknownOutcome::Retry));
    let fingerprint = diamond_with_tail(OnUnknownOutcome::Retry).fingerprint();
    let (definition, version, input, low_watermark) = (DEFINITION, VERSION, INPUT, SagaId(0));
    let saga = GlobalSagaId { initiator: n(1), saga: SagaId(1) };
    let facts = Facts::default();
    let event = Publication { saga, low_watermark, definition, version, fingerprint, input, facts };
    assert_eq!(rejected(&mut bench, 2, 1, Message::Event(event.clone())), None);
    let mut bench = Bench::new(crate::bench::two_parallel_steps(OnUnknownOutcome::Retry));
    let fingerprint = crate::bench::two_parallel_steps(OnUnknownOutcome::Retry).fingerprint();
    for (at, from) in [(2, 3), (3, 1)] {
        let event = Message::Event(Publication { fingerprint, ..event.clone() });
        assert_eq!(rejected(&mut bench, at, from, event), Some(Rejection::NotAParticipant));
    }
}

fn answered(bench: &mut Bench, at: u64, answer: Answer) -> Option<Rejection> {
    let told = bench.notices.len();
    bench.step(n(at), Input::Request(Request::Answer(answer)));
    match bench.notices[told..] {
        [(_, Notice::Rejected { reason, .. })] => Some(reason),
        _ => None,
    }
}

#[test]
fn impossible_answers_of_an_application_are_rejected() {
    use Action::{Do, Probe, Undo};
    use Outcome::{Done, Refused, Undone, Unseen};
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    let answer = |step, action, outcome| Answer { key: SAGA.key(s(step)), attempt: 0, action, outcome };
    let nowhere = GlobalSagaId { initiator: ME, saga: SagaId(9) }.key(s(0));
    let cases = [
        (0, Answer { key: nowhere, ..answer(0, Do, Done) }, Rejection::UnknownSaga),
        (0, answer(1, Do, Done), Rejection::UnknownStep),
        (0, answer(9, Do, Done), Rejection::UnknownStep),
        (1, answer(1, Do, Done), Rejection::UnknownSaga),
        (0, answer(0, Undo, Undone), Rejection::UnexpectedAnswer),
        (0, answer(0, Do, Undone), Rejection::UnexpectedAnswer),
        (0, answer(0, Do, Unseen), Rejection::UnexpectedAnswer),
        (0, answer(0, Undo, Done), Rejection::UnexpectedAnswer),
        (
            0,
            answer(0, Do, Outcome::Superseded { epoch: quorate::saga::Epoch(3) }),
            Rejection::UnexpectedAnswer,
        ),
    ];
    for (at, answer, reason) in cases {
        assert_eq!(answered(&mut bench, at, answer), Some(reason), "{answer:?}");
    }
    assert_eq!(answered(&mut bench, 0, answer(0, Probe, Done)), None, "`Done` is a valid answer to any call");
    assert_eq!(answered(&mut bench, 0, answer(0, Do, Refused)), Some(Rejection::Contradiction));
    while bench.deliver_one() {}
    assert_eq!(answered(&mut bench, 3, answer(3, Do, Done)), Some(Rejection::UnknownSaga));
    assert_eq!(answered(&mut bench, 1, answer(1, Do, Refused)), None);
    while bench.deliver_one() {}
    assert_eq!(answered(&mut bench, 3, answer(3, Do, Done)), Some(Rejection::UnexpectedAnswer));
    bench.run();
    assert!(bench.end().is_some());
}

fn some_facts() -> impl Strategy<Value = Facts> {
    let cause = || {
        prop_oneof![
            4 => Just(None),
            1 => (0u8..7).prop_map(|step| Some(Cause::Refused(s(step)))),
            1 => (0u8..7).prop_map(|step| Some(Cause::Exhausted(s(step)))),
            1 => Just(Some(Cause::Cancelled)),
            1 => Just(Some(Cause::DeadlineExceeded)),
        ]
    };
    let sets = || {
        let any_set =
            prop::collection::vec(0u8..7, 0..5).prop_map(|steps| steps.iter().map(|step| s(*step)).collect());
        prop_oneof![3 => Just(StepSet::EMPTY), 2 => (1usize..7).prop_map(StepSet::first), 2 => any_set]
    };
    (cause(), cause(), sets(), sets(), sets()).prop_map(|(wish, cause, done, failed, clean)| {
        let mut facts = Facts::default();
        (facts.cancel_requested, facts.cause) = (wish, cause);
        (facts.done, facts.failed, facts.without_effect) = (done, failed, clean);
        facts
    })
}

fn some_name() -> impl Strategy<Value = GlobalSagaId> {
    (0u64..5, 1u64..4).prop_map(|(node, saga)| GlobalSagaId { initiator: n(node), saga: SagaId(saga) })
}

fn some_message(shape: u64) -> impl Strategy<Value = Word> {
    let (definition, version) = (DEFINITION, VERSION);
    prop_oneof![
        8 => (some_name(), 0u64..3, some_facts(), 0u32..8).prop_map(move |(saga, low_watermark, facts, odd)| {
            let input = if odd == 0 { 1 } else { INPUT };
            let (low_watermark, fingerprint) = (SagaId(low_watermark), shape);
            Message::Event(Publication { saga, low_watermark, definition, version, fingerprint, input, facts })
        }),
        4 => (some_name(), some_facts()).prop_map(|(saga, facts)| Message::Ack { saga, facts }),
        1 => (0u64..5, 0u64..5).prop_map(|(node, low_watermark)| Message::Forgotten {
            initiator: n(node),
            low_watermark: SagaId(low_watermark)
        }),
    ]
}

fn some_answer() -> impl Strategy<Value = Answer> {
    let action = prop_oneof![Just(Action::Do), Just(Action::Probe), Just(Action::Undo)];
    let outcome = prop_oneof![
        4 => Just(Outcome::Done),
        2 => Just(Outcome::Refused),
        4 => Just(Outcome::Undone),
        1 => Just(Outcome::Unseen),
        1 => Just(Outcome::RetryLater),
    ];
    (some_name(), 0u8..7, 0u16..3, action, outcome).prop_map(|(name, step, attempt, action, outcome)| {
        Answer { key: name.key(s(step)), attempt, action, outcome }
    })
}

fn some_request() -> impl Strategy<Value = Request<u32>> {
    let id = RequestId(1);
    let saga = || (1u64..4).prop_map(SagaId);
    let resolution =
        prop_oneof![Just(Resolution::Retry), Just(Resolution::Succeeded), Just(Resolution::WithoutEffect)];
    let (definition, version, input) = (DEFINITION, VERSION, INPUT);
    prop_oneof![
        3 => saga().prop_map(move |saga| Request::Begin { id, saga, definition, version, input }),
        1 => saga().prop_map(move |saga| Request::Cancel { id, saga }),
        1 => saga().prop_map(move |saga| Request::Forget { id, saga }),
        2 => (some_name(), 0u8..7, resolution).prop_map(move |(saga, step, resolution)| Request::Resolve {
            id,
            saga,
            step: s(step),
            resolution
        }),
        8 => some_answer().prop_map(Request::Answer),
    ]
}

fn some_input(shape: u64) -> impl Strategy<Value = InputOf<Participant<u32>>> {
    prop_oneof![
        1 => Just(Input::Start),
        10 => (0u64..6, some_message(shape)).prop_map(|(from, message)| Input::Message {
            from: NodeId(from),
            message
        }),
        3 => (some_name(), 0u8..7).prop_map(|(saga, step)| Input::Timer(Timer::Step { saga, step: s(step) })),
        1 => some_name().prop_map(|saga| Input::Timer(Timer::Resend { saga })),
        1 => some_name().prop_map(|saga| Input::Timer(Timer::Deadline { saga })),
        8 => some_request().prop_map(Input::Request),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(crate::tier::cases(2000)) })]

    /// After each step, the bench checks the machine's invariants, and the machine against every prefix of its disk.
    #[test]
    fn any_input_keeps_the_participant_valid_and_recoverable(
        inputs in prop::collection::vec((0u64..4, some_input(diamond_with_tail(OnUnknownOutcome::Probe).fingerprint())), 0..120),
        crash in 0usize..200,
    ) {
        let plan = diamond_with_tail(OnUnknownOutcome::Probe).with_deadline(LONG);
        let mut bench = Bench::with([plan], |config| {
config.max_sagas = 2;
config.set_max_log_entries(16);
});
        bench.nodes.iter_mut().for_each(|node| node.crash_after = Some(crash));
        for (at, input) in inputs {
            bench.step_any(n(at), input);
        }
    }
}
