//! The messages with which replicas of sagas forward requests.

use quorate::id::RequestId;
use quorate::saga::workflow::{Command, Engine, Filter, HoldAction, Refusal, Remedy};
use quorate::saga::{Action, SagaId, StepId, Version};
use quorate::wire::Encoding;
use quorate::{on_raft, raft};
use quorate_core::internal::gateway::{Message, SagaCopy, Suspension, Verdict};
use serde_json::{from_value, json};

use crate::same_values;

#[test]
fn forwarded_requests() {
    let attempt = from_value(json!({ "run": u64::MAX, "number": 300, "term": 7 })).unwrap();
    let ask = |command| Message::Ask { attempt, command, awaits: true };
    let reply = |verdict| Message::Reply { attempt, verdict };
    let copy = || SagaCopy { saga: crate::workflow::workflow().into(), suspension: Suspension::Paused };
    let id = RequestId(70_000);
    let key = || "order-17".into();
    let start = |items| ask(Command::start(id, key(), "order".into(), Version(3), [1, 255].into(), items));
    let unfit = || vec![("order".into(), Version(2))];
    let messages = [
        ("start", start(vec![])),
        ("start-with-items", start(vec![2])),
        ("get", ask(Command::Get { id, key: key() })),
        ("list", ask(Command::List { id, filter: Filter::NeedsOperator, after: SagaId(300), limit: 9 })),
        ("cancel", ask(Command::Cancel { id, key: key() })),
        (
            "signal",
            ask(Command::Signal { id, key: key(), step: "go".into(), value: [4].into(), unfit: unfit() }),
        ),
        (
            "resolve",
            ask(Command::Resolve {
                id,
                key: key(),
                step: "go".into(),
                remedy: Remedy::GiveUp,
                unfit: unfit(),
            }),
        ),
        ("accepted", reply(Verdict::Accepted(copy()))),
        ("conflict", reply(Verdict::Conflict(copy()))),
        ("refused", reply(Verdict::Refused(Refusal::TooManySteps { steps: 300 }))),
        ("listed", reply(Verdict::Listed { sagas: vec![copy()], is_cut: true })),
        ("declined", reply(Verdict::Declined)),
        ("busy", reply(Verdict::Busy)),
        ("interrupted", reply(Verdict::Interrupted)),
        ("moving", reply(Verdict::Moving(SagaId(300)))),
        ("renew", Message::Renew { attempt, key: key() }),
        (
            "survived",
            Message::Survived {
                term: raft::Term(300),
                lost: raft::Term(7),
                calls: vec![(SagaId(300), StepId(2), Action::Undo)],
            },
        ),
        ("draining", Message::Draining),
        ("settled", Message::Settled { attempt, saga: copy() }),
    ];
    same_values("gateway-message", &messages);
}

#[test]
fn forwarded_reconciliation() {
    let attempt = from_value(json!({ "run": u64::MAX, "number": 300, "term": 7 })).unwrap();
    let ask = |action| Message::Ask {
        attempt,
        command: Command::Reconcile { id: RequestId(70_000), action },
        awaits: false,
    };
    let reply = |verdict| Message::Reply { attempt, verdict };
    let held = SagaCopy { saga: crate::workflow::workflow().into(), suspension: Suspension::Held };
    let messages = [
        ("cancel", ask(HoldAction::Cancel("order-17".into()))),
        ("release", ask(HoldAction::Release("order-17".into()))),
        ("release-up-to", ask(HoldAction::Removed(SagaId(300)))),
        ("lift", ask(HoldAction::Lift)),
        ("accepted", reply(Verdict::Accepted(held))),
        ("held", reply(Verdict::Refused(Refusal::Held))),
        ("not-held", reply(Verdict::Refused(Refusal::NotHeld))),
        ("out-of-turn", reply(Verdict::Refused(Refusal::OutOfTurn))),
    ];
    same_values("gateway-hold", &messages);
}

#[test]
fn a_gateway_has_the_messages_of_a_plain_replica() {
    let plain = on_raft::MessageOf::<Engine>::Raft(raft::Message::TimeoutNow { term: raft::Term(300) });
    assert_eq!(Encoding::Postcard.encode(&plain), Encoding::Postcard.encode(&Message::from(plain)));
}
