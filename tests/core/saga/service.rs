//! A service gives its application idempotency, tombstones and ordered calls, as the orchestrator requires.

use proptest::prelude::*;
use quorate::durable::{IDENTITY, Identity, Record, Recover, RecoverError};
use quorate::id::{ClusterId, NodeId};
use quorate::machine::{Effect, Input, Machine, Release};
use quorate::saga::service::{Config, JOURNAL, OWNERS, Owner, Refusal, Rejection, Request};
use quorate::saga::{
    Action, Call, Epoch, IdempotencyKey, Message, OnUnknownOutcome, Outcome, SagaId, Service, Stage, StepId,
};
use quorate::time::Time;
use quorate_core::internal::hidden::saga_service::{Cell, Entry};

use crate::bench::{Bench, diamond};
use crate::service_bench::{Disk, HERE, KEY, OWNER, ServiceBench, call, key, member};

use Action::{Do, Probe, Undo};

fn with_epoch(epoch: u64, call: Call<u32>) -> Call<u32> {
    Call { epoch: Epoch(epoch), ..call }
}

fn with_low_watermark(low_watermark: u64, call: Call<u32>) -> Call<u32> {
    Call { low_watermark: SagaId(low_watermark), ..call }
}

#[test]
fn repeated_calls_have_one_effect_and_the_same_answer() {
    let mut guard = ServiceBench::new();
    for attempt in 0..3 {
        guard.receive(Call { attempt, ..call(KEY, Do) });
    }
    guard.carry_out_next();
    assert_eq!(guard.application_requests, [(KEY, Do)]);
    let answer = Call { attempt: 2, ..call(KEY, Do) }.answer(Outcome::Done);
    assert_eq!(guard.answers, [answer], "the last waiting call gets the answer");
    for action in [Do, Probe] {
        assert_eq!(guard.answer_to(call(KEY, action)), Some(Outcome::Done));
    }
    guard.call(KEY, Undo);
    guard.call(KEY, Undo);
    guard.carry_out_next();
    for (action, outcome) in [(Undo, Outcome::Undone), (Do, Outcome::Refused), (Probe, Outcome::Refused)] {
        assert_eq!(guard.answer_to(call(KEY, action)), Some(outcome));
    }
    assert_eq!(guard.application_requests, [(KEY, Do), (KEY, Undo)]);
}

#[test]
fn a_probe_of_a_key_never_seen_changes_nothing() {
    let mut guard = ServiceBench::new();
    assert_eq!(guard.answer_to(call(KEY, Probe)), Some(Outcome::Unseen));
    assert_eq!((guard.stage(KEY), guard.application_requests.len()), (None, 0));
}

#[test]
fn an_undo_of_an_unknown_key_leaves_a_durable_tombstone() {
    let mut guard = ServiceBench::new();
    assert_eq!(guard.answer_to(call(KEY, Undo)), Some(Outcome::Undone));
    for _ in 0..2 {
        for (action, outcome) in [(Do, Outcome::Refused), (Probe, Outcome::Refused), (Undo, Outcome::Undone)]
        {
            assert_eq!(guard.answer_to(call(KEY, action)), Some(outcome));
        }
        guard.crash();
    }
    assert_eq!(guard.application_requests, [], "the application must not be asked");
}

#[test]
fn a_refusal_is_final() {
    let mut guard = ServiceBench::new();
    guard.call(KEY, Do);
    guard.request(Request::Refused { key: KEY });
    for _ in 0..2 {
        for (action, outcome) in [(Do, Outcome::Refused), (Probe, Outcome::Refused), (Undo, Outcome::Undone)]
        {
            assert_eq!(guard.answer_to(call(KEY, action)), Some(outcome));
        }
        guard.crash();
    }
    assert_eq!(guard.application_requests, [(KEY, Do)]);
}

#[test]
fn the_application_gets_one_request_per_key_at_a_time() {
    let mut guard = ServiceBench::new();
    guard.call(KEY, Do);
    assert_eq!(guard.answer_to(call(KEY, Undo)), Some(Outcome::RetryLater));
    assert_eq!(guard.answer_to(call(KEY, Probe)), None, "the probe waits for the application");
    guard.carry_out_next();
    assert_eq!(guard.answers.pop_front().map(|answer| answer.action), Some(Probe));
    guard.call(KEY, Undo);
    assert_eq!(guard.answer_to(call(KEY, Do)), Some(Outcome::RetryLater));
    guard.request(Request::Done { key: KEY });
    assert_eq!(guard.refused, [(KEY, Refusal::InProgress)]);
    guard.carry_out_next();
    assert_eq!(guard.answers.pop_front().map(|answer| answer.outcome), Some(Outcome::Undone));
}

#[test]
fn the_next_call_retries_a_failed_request() {
    let mut guard = ServiceBench::new();
    for (action, outcome) in [(Do, Outcome::RetryLater), (Undo, Outcome::Refused)] {
        guard.call(KEY, action);
        guard.pending.clear();
        guard.answers.clear();
        guard.request(Request::Failed { key: KEY });
        assert_eq!(guard.answers.pop_front().map(|answer| answer.outcome), Some(outcome));
        guard.call(KEY, action);
        assert_eq!(guard.pending, [(KEY, action)]);
        guard.carry_out_next();
    }
    assert!(!guard.has_effect(KEY));
}

#[test]
fn a_step_that_may_have_an_effect_is_undone() {
    let mut guard = ServiceBench::new();
    guard.call(KEY, Do);
    guard.effects.insert(KEY, (true, 1));
    guard.crash();
    guard.call(KEY, Undo);
    assert_eq!(guard.pending, [(KEY, Undo)]);
    guard.carry_out_next();
    assert!(!guard.has_effect(KEY));
}

#[test]
fn an_executor_of_an_earlier_epoch_has_no_effect() {
    let mut guard = ServiceBench::new();
    guard.receive(with_epoch(3, call(key(1, 1), Probe)));
    for _ in 0..2 {
        for (epoch, action) in [(1, Do), (2, Probe), (2, Undo), (2, Do)] {
            let superseded = Outcome::Superseded { epoch: Epoch(3) };
            assert_eq!(guard.answer_to(with_epoch(epoch, call(KEY, action))), Some(superseded));
        }
        assert_eq!((guard.stage(KEY), guard.application_requests.len()), (None, 0));
        guard.crash();
    }
    let other = IdempotencyKey { owner: NodeId(1), ..KEY };
    guard.receive(with_epoch(1, call(other, Do)));
    assert_eq!(guard.pending, [(other, Do)], "each orchestrator has its own epochs");
}

#[test]
fn requests_and_answers_wait_for_their_records() {
    let guard = ServiceBench::new();
    let mut machine = guard.node.machine;
    let inputs = [
        Input::Message { from: OWNER, message: Message::Call(call(KEY, Do)) },
        Input::Request(Request::Done { key: KEY }),
        Input::Message { from: OWNER, message: Message::Call(call(KEY, Undo)) },
        Input::Request(Request::Undone { key: KEY }),
    ];
    for input in inputs {
        let (next, effects) = machine.stepped(input, Time::ZERO, &[]);
        machine = next;
        let record =
            effects.iter().position(|effect| matches!(effect, Effect::Persist(Record::Append { .. })));
        let said = |effect: &Effect<_, _, _, _, _>| {
            matches!(
                effect,
                Effect::Send { release: Release::AfterPersist, .. }
                    | Effect::Notify { release: Release::AfterPersist, .. }
            )
        };
        let first = effects.iter().position(said);
        assert!(record.is_some() && record < first, "{effects:?}");
    }
}

#[test]
fn a_crash_at_any_point_leaves_one_effect_or_none_for_each_key() {
    // `Do`, then `Undo`. Each call is repeated until it is answered.
    for crash in 0..40 {
        let mut guard = ServiceBench::new();
        guard.node.crash_after = Some(crash);
        for (action, wanted) in [(Do, Outcome::Done), (Undo, Outcome::Undone)] {
            let heard = (0..4).any(|_| {
                guard.call(KEY, action);
                guard.carry_out_next();
                guard.answers.drain(..).any(|answer| answer.outcome == wanted)
            });
            assert!(heard, "{action:?} with a crash after {crash} effects");
            assert_eq!(guard.has_effect(KEY), action == Do);
        }
        assert_eq!(guard.effects.get(&KEY), Some(&(false, 1)), "one effect, which is undone");
    }
}

#[test]
fn keys_below_the_watermark_are_dropped_and_rejected() {
    let mut guard = ServiceBench::new();
    for saga in 1..=3 {
        guard.call(key(saga, 0), Do);
        guard.carry_out_next();
    }
    guard.receive(with_low_watermark(3, call(key(4, 0), Undo)));
    for _ in 0..2 {
        assert_eq!(guard.machine.keys().map(|(key, _)| key.saga.0).collect::<Vec<_>>(), [3, 4]);
        assert_eq!(guard.machine.owner(OWNER), Some(Owner { epoch: Epoch(1), low_watermark: SagaId(3) }));
        for (saga, action) in [(1, Do), (2, Undo), (2, Probe), (0, Do)] {
            assert_eq!(guard.answer_to(call(key(saga, 0), action)), None);
            assert_eq!(guard.rejected.pop(), Some(Rejection::Forgotten));
        }
        guard.request(Request::Done { key: key(2, 7) });
        assert_eq!(guard.refused.pop(), Some((key(2, 7), Refusal::Forgotten)));
        guard.crash();
    }
    assert_eq!(guard.application_requests.len(), 3);
}

#[test]
fn the_low_watermark_never_decreases() {
    let mut guard = ServiceBench::new();
    guard.receive(with_epoch(1, with_low_watermark(5, call(key(5, 0), Do))));
    guard.receive(with_epoch(2, with_low_watermark(2, call(key(6, 0), Do))));
    assert_eq!(guard.machine.owner(OWNER), Some(Owner { epoch: Epoch(2), low_watermark: SagaId(5) }));
}

#[test]
fn ten_thousand_sagas_leave_a_short_log_and_few_keys() {
    let mut guard = ServiceBench::with(|config| {
        config.max_keys = 4;
        config.set_max_log_entries(8);
    });
    for saga in 1..=10_000_u64 {
        let low_watermark = saga.saturating_sub(2).max(1);
        guard.receive(with_low_watermark(low_watermark, call(key(saga, 0), Do)));
        guard.carry_out_next();
        guard.receive(with_low_watermark(low_watermark, call(key(saga, 1), Undo)));
        assert!(guard.machine.log_entries() <= 8 && guard.machine.keys().len() <= 4, "{:?}", guard.machine);
    }
    assert!(guard.disk.log(JOURNAL).count() <= 8);
}

#[test]
fn a_service_recovers_from_a_log_before_its_head_is_dropped() {
    let member = member(|config| {
        config.max_keys = 2;
        config.set_max_log_entries(4);
    });
    let mut machine = Service::<u32>::new(member.clone()).expect("a valid configuration");
    let said = |request| Input::Request(request);
    let called = |key, action| Input::Message { from: OWNER, message: Message::Call(call(key, action)) };
    let (first, second) = (key(1, 0), key(2, 0));
    let mut disk = Disk::default();
    let mut longest = 0;
    for input in [
        called(first, Do),
        called(second, Do),
        said(Request::Done { key: second }),
        called(second, Undo),
        said(Request::Undone { key: second }),
    ] {
        let (next, effects) = machine.stepped(input, Time::ZERO, &[]);
        machine = next;
        assert!(machine.log_entries() <= 4, "{machine:?}");
        for effect in effects {
            let Effect::Persist(record) = effect else { continue };
            disk.apply(record).expect("a valid record");
            let back = Service::<u32>::recover(member.clone(), &disk, 0).expect("every prefix recovers");
            assert_eq!(back.check(), Ok(()), "{back:?}");
            longest = longest.max(back.log_entries());
        }
    }
    assert_eq!(longest, 5, "rewritten entries are there twice until the head is dropped");
}

#[test]
fn a_full_service_asks_to_be_called_later() {
    let mut guard = ServiceBench::with(|config| {
        config.max_owners = 1;
        config.max_keys = 1;
        config.set_max_log_entries(2);
    });
    guard.call(KEY, Do);
    guard.carry_out_next();
    let other = IdempotencyKey { owner: NodeId(1), ..KEY };
    for call in [call(key(1, 1), Do), call(key(1, 1), Undo), call(other, Do), call(other, Probe)] {
        assert_eq!(guard.answer_to(call), Some(Outcome::RetryLater));
    }
    guard.request(Request::Refused { key: key(1, 1) });
    guard.request(Request::Refused { key: other });
    assert_eq!(guard.refused, [(key(1, 1), Refusal::Full), (other, Refusal::Full)]);
    assert_eq!(
        guard.answer_to(with_low_watermark(2, call(key(2, 0), Undo))),
        Some(Outcome::Undone),
        "a forgotten key makes room"
    );
}

#[test]
fn an_input_that_is_too_large_is_refused_for_good() {
    let mut guard = ServiceBench::with(|config| config.max_input_bytes = 3);
    assert_eq!(guard.answer_to(call(KEY, Do)), Some(Outcome::Refused));
    assert_eq!((guard.stage(KEY), guard.application_requests.len()), (Some(Stage::Refused), 0));
}

#[test]
fn an_operator_may_report_manual_work_but_not_contradict() {
    let mut guard = ServiceBench::new();
    guard.request(Request::Refused { key: KEY });
    assert_eq!(guard.answer_to(call(KEY, Do)), Some(Outcome::Refused));
    guard.request(Request::Done { key: key(1, 1) });
    assert_eq!(guard.answer_to(call(key(1, 1), Do)), Some(Outcome::Done));
    guard.request(Request::Undone { key: key(1, 1) });
    assert_eq!(guard.answer_to(call(key(1, 1), Undo)), Some(Outcome::Undone));
    guard.call(key(1, 2), Do);
    guard.crash();
    guard.request(Request::Undone { key: key(1, 2) });
    assert_eq!((guard.accepted, guard.refused.len()), (4, 0));
    for (said, reason) in [
        (Request::Done { key: KEY }, Refusal::Contradiction),
        (Request::Undone { key: KEY }, Refusal::Contradiction),
        (Request::Refused { key: key(1, 1) }, Refusal::Contradiction),
        (Request::Failed { key: KEY }, Refusal::NotInProgress),
        (Request::Failed { key: key(1, 9) }, Refusal::NotInProgress),
    ] {
        guard.request(said);
        assert_eq!(guard.refused.pop(), Some((said.key(), reason)));
    }
    guard.request(Request::Refused { key: KEY });
    assert_eq!(guard.accepted, 5, "a repeated request is no contradiction");
}

#[test]
fn impossible_messages_are_rejected() {
    let mut guard = ServiceBench::new();
    let before = guard.machine.clone();
    let message = |call: Call<u32>| Message::Call(call);
    let cases = [
        (NodeId(1), message(call(KEY, Do)), Rejection::NotTheOwner),
        (HERE, message(call(IdempotencyKey { owner: HERE, ..KEY }, Do)), Rejection::NotTheOwner),
        (OWNER, message(with_low_watermark(2, call(KEY, Do))), Rejection::Malformed),
        (OWNER, Message::Answer(call(KEY, Do).answer(Outcome::Done)), Rejection::Misdirected),
    ];
    for (from, message, reason) in cases {
        guard.step(Input::Message { from, message });
        assert_eq!((guard.rejected.pop(), &guard.machine), (Some(reason), &before));
    }
}

#[test]
fn a_configuration_that_cannot_work_is_refused() {
    let built = |change: fn(&mut Config)| Service::<u32>::new(member(change)).unwrap_err().to_string();
    assert_eq!(built(|config| config.max_owners = 0), "max_owners is 0, but must be at least 1");
    assert_eq!(built(|config| config.max_keys = 0), "max_keys is 0, but must be at least 1");
    assert_eq!(
        built(|config| config.set_max_log_entries(3)),
        "max_log_entries must be at least 131072, twice max_keys"
    );
}

/// A disk with one finished and one unfinished key.
fn disk() -> Disk {
    let mut guard = ServiceBench::new();
    guard.call(KEY, Do);
    guard.carry_out_next();
    guard.call(key(1, 1), Do);
    guard.node.disk
}

fn recover(records: impl IntoIterator<Item = Record<Cell, Entry>>) -> Result<Service<u32>, RecoverError> {
    let mut disk = disk();
    records.into_iter().for_each(|record| disk.apply(record).expect("applies"));
    Service::recover(member(|_| {}), &disk, 0)
}

#[test]
fn a_foreign_or_contradictory_disk_is_refused() {
    let put = |cell, value| Record::Put { cell, value };
    let identity = |cluster, node| Cell::Identity(Identity { cluster, node });
    assert!(recover([]).is_ok());
    for (cluster, node) in [(ClusterId(8), HERE), (ClusterId(7), OWNER)] {
        let found = Identity { cluster, node };
        let foreign = recover([put(IDENTITY, Cell::Identity(found))]);
        assert_eq!(foreign.unwrap_err(), RecoverError::Foreign { found });
    }
    assert_eq!(recover([Record::Remove { cell: IDENTITY }]).unwrap_err(), RecoverError::Missing(IDENTITY));
    let owners =
        |owners: &[u64]| Cell::Owners(owners.iter().map(|node| (NodeId(*node), Owner::default())).collect());
    let inconsistent = [
        put(IDENTITY, owners(&[0])),
        put(OWNERS, identity(ClusterId(7), HERE)),
        put(OWNERS, owners(&[1, 0])),
        put(OWNERS, owners(&[0, 0])),
        Record::Remove { cell: OWNERS },
        Record::append(
            JOURNAL,
            4,
            Entry { key: IdempotencyKey { owner: NodeId(5), ..KEY }, stage: Stage::Done },
        ),
    ];
    for record in inconsistent {
        let found = recover([record.clone()]);
        assert!(matches!(found, Err(RecoverError::Inconsistent(_))), "{record:?}: {found:?}");
    }
}

#[test]
fn calls_carry_the_lowest_saga_that_is_not_forgotten() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    let low_watermark = |bench: &Bench| match bench.network.back() {
        Some((.., Message::Call(call))) => call.low_watermark,
        other => panic!("a call: {other:?}"),
    };
    bench.begin_as(SagaId(4));
    assert_eq!(low_watermark(&bench), SagaId(0));
    bench.begin_as(SagaId(6));
    bench.network.pop_back();
    bench.run();
    bench.begin_as(SagaId(8));
    bench.run();
    for (forgotten, lowest) in [(8, 4), (4, 6), (6, 9)] {
        bench.forget(SagaId(forgotten));
        bench.begin_as(SagaId(20 + lowest));
        // Only the saga that has just begun is unfinished.
        assert_eq!(low_watermark(&bench), SagaId(lowest));
        bench.run();
    }
}

/// A random action.
#[derive(Clone, Debug)]
enum Move {
    Call(Call<u32>),
    Work,
    Fail,
    Say(Request),
    CrashWithin(usize),
}

fn some_move() -> impl Strategy<Value = Move> {
    let action = || prop_oneof![4 => Just(Do), 1 => Just(Probe), 2 => Just(Undo)];
    let some_key = || {
        (0u64..2, 1u64..5, 0u8..2).prop_map(|(owner, saga, step)| IdempotencyKey {
            owner: NodeId(owner),
            saga: SagaId(saga),
            step: StepId(step),
        })
    };
    let some_call =
        (some_key(), action(), 1u64..4, 0u64..5).prop_map(|(key, action, epoch, low_watermark)| {
            Move::Call(with_epoch(epoch, with_low_watermark(low_watermark, call(key, action))))
        });
    prop_oneof![
        10 => some_call,
        8 => Just(Move::Work),
        2 => Just(Move::Fail),
        1 => some_key().prop_map(|key| Move::Say(Request::Done { key })),
        1 => some_key().prop_map(|key| Move::Say(Request::Refused { key })),
        1 => some_key().prop_map(|key| Move::Say(Request::Undone { key })),
        2 => (0usize..8).prop_map(Move::CrashWithin),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(crate::tier::cases(2000)) })]

    /// After each step, the bench checks the machine's invariants, and the machine against every prefix of its disk.
    #[test]
    fn any_input_keeps_a_service_valid_and_recoverable(
        moves in prop::collection::vec(some_move(), 0..100),
    ) {
        let mut guard = ServiceBench::with(|config| {
            config.max_owners = 2;
config.max_keys = 5;
config.set_max_log_entries(12);
        });
        let mut said: Vec<(IdempotencyKey, Outcome)> = Vec::new();
        for what in moves {
            let asked = guard.application_requests.len();
            match what {
                Move::Call(call) => guard.receive(call),
                Move::Work => guard.carry_out_next(),
                Move::Fail => {
                    if let Some((key, _)) = guard.pending.pop_front() {
                        guard.request(Request::Failed { key });
                    }
                }
                // An operator must not answer for a key while the application handles a request about it.
                Move::Say(request) if guard.pending.iter().any(|(key, _)| *key == request.key()) => {}
                Move::Say(request) => guard.request(request),
                Move::CrashWithin(effects) => guard.node.crash_after = Some(effects),
            }
            for (key, action) in guard.application_requests.get(asked..).unwrap_or_default() {
                let over = |(of, outcome): &(IdempotencyKey, Outcome)| of == key && match outcome {
                    Outcome::Done => *action == Do,
                    Outcome::Refused | Outcome::Undone => true,
                    _ => false,
                };
                prop_assert!(!said.iter().any(over), "{action:?} of {key:?} is requested after the answers {said:?}");
            }
            said.extend(guard.answers.drain(..).filter(|answer| {
                // The refusal of an undo is not final.
                (answer.action, answer.outcome) != (Undo, Outcome::Refused)
            }).map(|answer| (answer.key, answer.outcome)));
        }
    }
}
