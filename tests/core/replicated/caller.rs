//! The client that is not a member, with the test as its transport and its nodes.

use std::time::Duration;

use quorate::id::RequestId;
use quorate::replicated::client::{self, CallerConfig};
use quorate::replicated::{Cause, CommandNumber, Error, Notice, Request, SessionId, SessionLimits};
use quorate::time::Time;

type Caller = client::Caller<u8, u8, u8, u8>;
type Action = client::Action<u8, u8, u8, u8>;

const LIMITS: SessionLimits = SessionLimits { timeout_ms: 60_000, max_responses: 64, max_sessions: 64 };
const TIMEOUT: Duration = Duration::from_secs(15);

fn at(millis: u64) -> Time {
    Time::ZERO.after(Duration::from_millis(millis))
}

fn actions(caller: &mut Caller, millis: u64) -> Vec<Action> {
    std::iter::from_fn(|| caller.poll(at(millis))).collect()
}

fn sent_write(caller: &mut Caller, millis: u64) -> (RequestId, CommandNumber) {
    match actions(caller, millis)[..] {
        [Action::Send { request: Request::Write { id, number: Some(number), .. }, .. }] => (id, number),
        ref other => panic!("one write is sent: {other:?}"),
    }
}

const fn failed(id: RequestId, error: Error) -> Action {
    Action::Done(Notice::Failed { id, error })
}

/// A caller with a connection to the first of three nodes, and the id of a write whose attempt is due.
fn writing() -> (Caller, RequestId) {
    let mut caller = Caller::new(CallerConfig::new(3), 0).unwrap();
    assert_eq!(actions(&mut caller, 0), [], "it dials only for a call");
    let call = caller.write(1, TIMEOUT, at(0));
    assert_eq!(actions(&mut caller, 0), [Action::Connect { position: 0 }]);
    caller.on_connected(LIMITS, at(0));
    let [Action::Send { request: Request::OpenSession { id }, .. }] = actions(&mut caller, 0)[..] else {
        panic!("a session comes first")
    };
    caller.on_notice(Notice::SessionOpened { id, session: SessionId(9) }, at(0));
    (caller, call)
}

#[test]
fn a_write_keeps_its_number_at_the_next_node() {
    let (mut caller, call) = writing();
    let (first, number) = sent_write(&mut caller, 0);
    caller.on_closed(Cause::Unreachable, at(1));
    assert_eq!(actions(&mut caller, 1), [Action::Disconnect, Action::Connect { position: 1 }]);
    caller.on_connected(LIMITS, at(100));
    let (second, repeated) = sent_write(&mut caller, 100);
    assert_eq!(repeated, number);

    caller.on_notice(Notice::Applied { id: first, response: 0 }, at(101));
    assert_eq!(actions(&mut caller, 101), [], "the first attempt has ended with its connection");
    caller.on_notice(Notice::Applied { id: second, response: 5 }, at(101));
    assert_eq!(actions(&mut caller, 101), [Action::Done(Notice::Applied { id: call, response: 5 })]);
    assert!(caller.is_idle());
}

#[test]
fn a_slow_node_is_kept_and_a_silent_one_is_left() {
    let (mut caller, _) = writing();
    sent_write(&mut caller, 0);
    for millis in (1000..=4000).step_by(1000) {
        assert_eq!(actions(&mut caller, millis), []);
        caller.on_keep_alive(at(millis));
    }
    assert_eq!(caller.deadline(), Some(at(5500)));
    assert_eq!(actions(&mut caller, 5500), [Action::Disconnect, Action::Connect { position: 1 }]);
}

#[test]
fn at_its_deadline_a_write_is_unknown_only_if_it_was_sent() {
    let (mut caller, sent) = writing();
    sent_write(&mut caller, 0);
    caller.on_closed(Cause::Unreachable, at(0));
    let unsent = caller.write(2, TIMEOUT, at(0));
    let ends = actions(&mut caller, 15_000);
    assert!(ends.contains(&failed(sent, Error::Unknown(Cause::Unreachable))), "{ends:?}");
    assert!(ends.contains(&failed(unsent, Error::NotApplied(Cause::Unreachable))), "{ends:?}");
}

#[test]
fn a_write_that_may_have_run_is_not_repeated_in_a_new_session() {
    let (mut caller, call) = writing();
    sent_write(&mut caller, 0);
    caller.on_closed(Cause::Unreachable, at(0));
    actions(&mut caller, 0);
    caller.on_connected(LIMITS, at(100));
    let (id, _) = sent_write(&mut caller, 100);
    let error = Error::Unknown(Cause::SessionExpired);
    caller.on_notice(Notice::Failed { id, error }, at(100));
    assert!(actions(&mut caller, 100).contains(&failed(call, error)));
    assert!(caller.is_idle());
}

#[test]
fn calls_end_once_all_nodes_have_rejected_the_client() {
    let mut caller = Caller::new(CallerConfig::new(2), 0).unwrap();
    let call = caller.read(0, TIMEOUT, at(0));
    actions(&mut caller, 0);
    caller.on_closed(Cause::Rejected, at(0));
    assert_eq!(actions(&mut caller, 0), [Action::Disconnect, Action::Connect { position: 1 }]);
    caller.on_closed(Cause::Rejected, at(0));
    assert_eq!(
        actions(&mut caller, 0),
        [Action::Disconnect, failed(call, Error::NotApplied(Cause::Rejected))]
    );
}

#[test]
fn calls_beyond_the_limits_wait_and_then_fail() {
    let mut config = CallerConfig::new(1);
    config.max_in_flight = 1;
    config.max_calls = 2;
    let mut caller = Caller::new(config, 0).unwrap();
    let [.., third] = [0; 3].map(|query| caller.read(query, TIMEOUT, at(0)));
    let refusal = failed(third, Error::NotApplied(Cause::Full));
    assert_eq!(actions(&mut caller, 0), [refusal, Action::Connect { position: 0 }]);
    caller.on_connected(LIMITS, at(0));
    assert!(matches!(actions(&mut caller, 0)[..], [Action::Send { .. }]));
    assert_eq!(Caller::new(CallerConfig::new(0), 0).unwrap_err().field, "nodes");
}
