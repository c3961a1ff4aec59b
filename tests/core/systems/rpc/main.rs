//! Scenarios of request-response with many calls, exact times, or limits that differ between nodes.
#![allow(clippy::unwrap_used, reason = "a test may fail loudly")]

use std::time::Duration;

use quorate::durable::{Image, Recover};
use quorate::id::{NodeId, RequestId};
use quorate::machine::{Effect, Input, InputOf, Machine, Recorder};
use quorate::rpc::CallError::{self, MayHaveRun, NotRun};
use quorate::rpc::{CallId, Cause, Config, Incarnation, Notice, Request, RpcNode, Timer};
use quorate::time::Time;
use quorate_core::internal::hidden::rpc::{Message, RunId, SessionId};

type Node = RpcNode<Vec<u8>>;
type Change = fn(&mut Config);

const CALLER: usize = 0;
const CALLEE: usize = 1;
const NEVER: Time = Time(u64::MAX);
const STOPPED: CallError = NotRun(Cause::Stopped);

/// A caller, a callee, and what they have emitted.
struct Pair {
    nodes: [Node; 2],
    now: Time,
    in_flight: Vec<(usize, Message<Vec<u8>>)>,
    called: Vec<(CallId, Time)>,
    abandoned: Vec<CallId>,
    ended: Vec<(u64, Result<Vec<u8>, CallError>)>,
}

fn node(entropy: u64, change: Change) -> Node {
    let mut config = Config::default();
    change(&mut config);
    Node::recover(Incarnation::new(config, entropy), &Image::default(), 0).unwrap()
}

impl Pair {
    fn new(caller: Change, callee: Change) -> Self {
        let nodes = [node(0, caller), node(0, callee)];
        Self { nodes, now: Time::ZERO, in_flight: vec![], called: vec![], abandoned: vec![], ended: vec![] }
    }

    fn step(&mut self, at: usize, input: InputOf<Node>) {
        let mut cx = Recorder::new(self.now, &[]);
        self.nodes[at].step(input, &mut cx);
        for effect in cx.effects {
            match effect {
                Effect::Send { message, .. } => self.in_flight.push((at, message)),
                Effect::Notify { notice, .. } => match notice {
                    Notice::Called { call, deadline, .. } => self.called.push((call, deadline)),
                    Notice::Abandoned { call, .. } => self.abandoned.push(call),
                    Notice::Ended { id, result } => self.ended.push((id.0, result)),
                    other => panic!("{other:?}"),
                },
                _ => {}
            }
        }
    }

    /// Delivers messages until there are none.
    fn settle(&mut self) {
        while !self.in_flight.is_empty() {
            for (from, message) in std::mem::take(&mut self.in_flight) {
                self.step(1 - from, Input::Message { from: NodeId(from as u64), message });
            }
        }
        self.nodes.iter().for_each(|node| node.check().unwrap());
    }

    fn call(&mut self, id: u64, deadline: Time) {
        let call = Request::Call { id: RequestId(id), to: NodeId(1), deadline, request: vec![0; 4] };
        self.step(CALLER, Input::Request(call));
    }

    /// Answers the call that arrived last.
    fn reply(&mut self) {
        let (call, _) = self.called.pop().unwrap();
        self.step(CALLEE, Input::Request(Request::Reply { to: NodeId(0), call, result: Ok(vec![]) }));
    }

    /// The callee refuses the call `id`, because it stops.
    fn refuse_as_stopped(&mut self, id: u64) {
        self.call(id, NEVER);
        self.settle();
        let (call, _) = self.called.pop().unwrap();
        self.step(CALLEE, Input::Request(Request::Reply { to: NodeId(0), call, result: Err(STOPPED) }));
        self.settle();
        assert_eq!(self.ended.pop(), Some((id, Err(STOPPED))));
    }

    /// Another caller makes `count` calls. Returns how many of them run.
    fn call_from(&mut self, from: NodeId, count: u64) -> usize {
        let nonce = CallId { run: RunId(7), sequence: 0 };
        self.step(CALLEE, Input::Message { from, message: Message::Open { nonce } });
        let Some((_, Message::Opened { session: Some(session), .. })) = self.in_flight.pop() else {
            panic!("no session")
        };
        for sequence in 0..count {
            let call = CallId { sequence, ..nonce };
            let message = Message::Call { session, call, time_left: Duration::from_secs(1), request: vec![] };
            self.step(CALLEE, Input::Message { from, message });
        }
        std::mem::take(&mut self.called).len()
    }

    fn expire(&mut self, at: usize, timer: Timer) {
        self.step(at, Input::Timer(timer));
    }
}

#[test]
fn a_slow_call_does_not_hold_back_later_ones() {
    let mut pair = Pair::new(|it| it.max_calls = 2, |it| it.max_calls = 2);
    pair.call(0, NEVER);
    for id in 1..100 {
        pair.call(id, NEVER);
        pair.settle();
        pair.reply();
        pair.settle();
        assert_eq!(pair.ended.pop(), Some((id, Ok(vec![]))));
        assert_eq!(pair.nodes[CALLEE].usage().retained, 1);
    }
}

#[test]
fn a_running_call_is_not_sent_again() {
    let mut pair = Pair::new(|_| (), |_| ());
    pair.call(0, NEVER);
    pair.settle();
    pair.expire(CALLER, Timer::Retry);
    let (_, message) = pair.in_flight.pop().unwrap();
    pair.step(CALLEE, Input::Message { from: NodeId(0), message });
    assert!(matches!(&pair.in_flight[..], [(CALLEE, Message::Resend { calls, .. })] if calls.is_empty()));
}

#[test]
fn queued_probes_cause_one_copy_of_a_lost_request() {
    let mut pair = Pair::new(|_| (), |_| ());
    pair.call(0, NEVER);
    pair.settle();
    pair.call(1, NEVER);
    pair.in_flight.clear();
    (0..5).for_each(|_| pair.expire(CALLER, Timer::Retry));

    // A slow link delivers in order while the timer continues. It also loses the first copy.
    let mut copies = 0;
    for _ in 0..500 {
        pair.expire(CALLER, Timer::Retry);
        let (from, message) = pair.in_flight.remove(0);
        let is_copy = matches!(message, Message::Call { .. });
        copies += usize::from(is_copy);
        if !is_copy || copies > 1 {
            pair.step(1 - from, Input::Message { from: NodeId(from as u64), message });
        }
    }
    assert_eq!((copies, pair.called.len()), (2, 2));
}

#[test]
fn a_barrier_moves_no_call_into_a_new_session() {
    let mut pair = Pair::new(|_| (), |_| ());
    pair.call(0, NEVER);
    pair.settle();
    pair.reply();
    pair.in_flight.clear();
    pair.call(1, NEVER);
    pair.in_flight.clear();
    pair.expire(CALLER, Timer::Retry);
    pair.settle();
    assert!(pair.called.pop().is_some(), "the copy runs");

    pair.nodes[CALLEE] = node(2, |_| ());
    pair.expire(CALLER, Timer::Retry);
    assert!(matches!(pair.in_flight.pop(), Some((_, Message::Open { .. }))), "the first barrier is lost");
    pair.expire(CALLER, Timer::Retry);
    pair.settle();
    assert_eq!(pair.ended.last(), Some(&(1, Err(MayHaveRun(Cause::SessionLost)))));
    assert_eq!(pair.called, []);
}

#[test]
fn a_new_caller_replaces_only_a_silent_and_idle_one() {
    for (sweeps, is_running, is_admitted) in [(9, false, false), (10, true, false), (10, false, true)] {
        let mut pair = Pair::new(|_| (), |it| it.max_peers = 1);
        pair.call(0, NEVER);
        pair.settle();
        if !is_running {
            pair.reply();
        }
        (0..sweeps).for_each(|_| pair.expire(CALLEE, Timer::Sweep));
        let message = Message::Open { nonce: CallId { run: RunId(7), sequence: 0 } };
        pair.step(CALLEE, Input::Message { from: NodeId(7), message });
        let Some((_, Message::Opened { session, .. })) = pair.in_flight.pop() else { panic!("no reply") };
        assert_eq!(session.is_some(), is_admitted, "after {sweeps} sweeps");
        assert_eq!(pair.nodes[CALLEE].usage().sessions, 1);
    }
}

#[test]
fn a_callee_with_a_small_table_serves_every_call() {
    let mut pair = Pair::new(|_| (), |it| it.max_calls = 1);
    pair.call(0, NEVER);
    pair.settle();
    pair.reply();
    pair.settle();
    (1..20).for_each(|id| pair.call(id, NEVER));
    // The oldest calls are lost, so later ones fill the table.
    pair.in_flight.drain(..3);
    for _ in 0..60 {
        pair.settle();
        (0..pair.called.len()).for_each(|_| pair.reply());
        pair.expire(CALLER, Timer::Retry);
    }
    assert_eq!(pair.ended.iter().filter(|(_, result)| result.is_ok()).count(), 20);
}

#[test]
fn a_call_to_a_silent_callee_survives_its_restart() {
    let mut pair = Pair::new(|_| (), |_| ());
    pair.call(0, NEVER);
    pair.settle();
    (pair.nodes[CALLEE], pair.called) = (node(2, |_| ()), vec![]);
    (0..2).for_each(|_| pair.expire(CALLER, Timer::Retry));
    pair.call(1, NEVER);
    pair.settle();
    pair.reply();
    pair.settle();
    assert_eq!(pair.ended, [(0, Err(MayHaveRun(Cause::SessionLost))), (1, Ok(vec![]))]);
}

#[test]
fn a_stopping_callee_gets_no_new_call() {
    let mut pair = Pair::new(|_| (), |_| ());
    pair.call(0, NEVER);
    pair.refuse_as_stopped(1);
    pair.reply();
    pair.settle();
    assert_eq!(pair.ended.pop(), Some((0, Ok(vec![]))), "a running call finishes");
    for id in 2..6 {
        pair.call(id, NEVER);
        pair.settle();
        assert_eq!(pair.ended.pop(), Some((id, Err(STOPPED))));
        (0..10).for_each(|_| pair.expire(CALLER, Timer::Retry));
    }
    assert_eq!(pair.called, []);
}

#[test]
fn only_calls_from_before_a_stop_are_in_doubt() {
    let mut pair = Pair::new(|_| (), |_| ());
    pair.call(0, Time(100));
    pair.refuse_as_stopped(1);
    pair.call(2, Time(100));
    pair.now = Time(100);
    pair.expire(CALLER, Timer::Deadline);
    assert_eq!(pair.ended, [(0, Err(MayHaveRun(Cause::TimedOut))), (2, Err(NotRun(Cause::TimedOut)))]);
}

#[test]
fn a_stopped_callee_gets_calls_after_its_restart() {
    let mut pair = Pair::new(|_| (), |_| ());
    pair.refuse_as_stopped(0);
    pair.nodes[CALLEE] = node(2, |_| ());
    pair.call(1, NEVER);
    pair.settle();
    assert_eq!(pair.called.len(), 1);
}

#[test]
fn a_callee_that_never_exits_gets_calls_again() {
    let mut pair = Pair::new(|_| (), |_| ());
    pair.refuse_as_stopped(0);
    for id in 1..=50 {
        pair.expire(CALLER, Timer::Retry);
        pair.call(id, NEVER);
        pair.settle();
    }
    assert_eq!(pair.called.len(), 1);
}

#[test]
fn a_stopping_callee_yields_its_place_to_another() {
    let mut pair = Pair::new(|it| it.max_peers = 1, |_| ());
    pair.refuse_as_stopped(0);
    let call = Request::Call { id: RequestId(1), to: NodeId(2), deadline: NEVER, request: vec![] };
    pair.step(CALLER, Input::Request(call));
    assert_eq!(pair.ended, []);
}

#[test]
fn busy_callers_leave_places_for_a_new_one() {
    let mut pair = Pair::new(|_| (), |_| ());
    assert_eq!([5, 4, 6, 3].map(|from| pair.call_from(NodeId(from), 1024)), [1024, 128, 64, 32]);
    let mut pair = Pair::new(|_| (), |it| it.max_running = 8);
    assert_eq!([5, 4, 6].map(|from| pair.call_from(NodeId(from), 8)), [7, 1, 0]);
}

#[test]
fn a_small_callee_reserves_only_for_a_known_caller() {
    let small = || Pair::new(|_| (), |it| it.max_running = 4);
    assert_eq!(small().call_from(NodeId(5), 4), 4);
    let mut pair = small();
    assert_eq!([(4, 0), (5, 4), (4, 1)].map(|(from, count)| pair.call_from(NodeId(from), count)), [0, 3, 1]);
}

#[test]
fn the_callee_abandons_a_call_at_its_deadline() {
    let mut pair = Pair::new(|_| (), |_| ());
    pair.call(0, Time(100));
    pair.now = Time(30);
    pair.settle();
    let (call, deadline) = pair.called[0];
    assert_eq!(deadline, Time(100));
    for (now, abandoned) in [(99, vec![]), (100, vec![call])] {
        pair.now = Time(now);
        pair.expire(CALLEE, Timer::Sweep);
        assert_eq!(pair.abandoned, abandoned);
    }
    assert_eq!(pair.nodes[CALLEE].usage().running, 1, "until the application replies");
}

#[test]
fn a_caller_that_restarts_often_has_two_sessions() {
    let mut pair = Pair::new(|_| (), |it| it.max_peers = 1);
    for run in 0..10 {
        pair.nodes[CALLER] = node(2 * run, |_| ());
        pair.call(run, NEVER);
        pair.settle();
    }
    assert_eq!((pair.called.len(), pair.abandoned.len(), pair.nodes[CALLEE].usage().sessions), (10, 8, 2));
}

#[test]
fn each_limit_refuses_a_call_before_it_runs() {
    let too_large = Cause::TooLarge { bytes: 4, limit: 3 };
    let cases: [(Change, Change, Cause); 4] = [
        (|it| it.max_calls = 1, |_| (), Cause::CallerBusy),
        (|_| (), |it| it.max_running = 1, Cause::CalleeBusy),
        (|it| it.max_payload_bytes = 3, |_| (), too_large),
        (|_| (), |it| it.max_payload_bytes = 3, too_large),
    ];
    for (caller, callee, cause) in cases {
        let mut pair = Pair::new(caller, callee);
        (0..2).for_each(|id| pair.call(id, NEVER));
        pair.settle();
        assert_eq!(pair.ended.last(), Some(&(1, Err(NotRun(cause)))));
        assert_eq!(pair.called.len() + pair.ended.len(), 2);
    }
}

#[test]
fn an_unsorted_list_is_rejected() {
    let (run, from) = (RunId(1), NodeId(0));
    let (session, next) = (SessionId { run, number: 0 }, CallId { run, sequence: 5 });
    let message = Message::Progress { session, next, open: vec![2, 1], is_probe: true };
    let (_, effects) = node(0, |_| ()).stepped(Input::Message { from, message }, Time::ZERO, &[]);
    assert!(
        matches!(effects.last(), Some(Effect::Notify { notice: Notice::Rejected { .. }, .. })),
        "{effects:?}"
    );
}

#[test]
fn an_invalid_configuration_names_its_field() {
    let cases: [(&str, Change); 5] = [
        ("max_calls", |it| it.max_calls = 0),
        ("max_running", |it| it.max_running = 0),
        ("max_peers", |it| it.max_peers = 0),
        ("retry_interval", |it| it.retry_interval = Duration::ZERO),
        ("session_timeout", |it| it.session_timeout = it.retry_interval),
    ];
    for (field, change) in cases {
        let mut config = Config::default();
        change(&mut config);
        assert_eq!(config.validate().unwrap_err().field, field);
    }
}
