//! Tests without a node: batches of a pipeline, the state machine, and the codes of errors.

use bytes::Bytes;
use quorate::raft::{Index, Refusal};
use quorate::replicated::{Cause, Error, StateMachine};

use crate::client::request;
use crate::command::{Op, Outcome, Read};
use crate::parsing::encode;
use crate::pipeline::{Batch, Pending, Pipeline};
use crate::reply::Reply;
use crate::resp::ARGUMENT_BYTES_MAX;
use crate::state::State;

/// The batches of requests that are separated by commas. Each must fit into an entry.
fn batches(requests: &str) -> Vec<Batch> {
    let mut pipeline = Pipeline::default();
    for line in requests.split(',') {
        pipeline.requests.push(&request(&line.split_whitespace().map(str::as_bytes).collect::<Vec<_>>()));
    }
    std::iter::from_fn(|| pipeline.next_batch()).inspect(|batch| drop(encode(&batch.ops))).collect()
}

fn sizes(requests: &str) -> Vec<usize> {
    batches(requests).iter().map(|batch| batch.ops.len()).collect()
}

fn run(state: &mut State, requests: &str) -> Vec<Outcome> {
    batches(requests).into_iter().flat_map(|batch| state.apply(Index(1), batch.ops)).collect()
}

fn set_largest() -> String {
    format!("SET a {},", "x".repeat(ARGUMENT_BYTES_MAX))
}

#[test]
fn a_pipeline_is_one_batch_up_to_the_limits() {
    assert_eq!(sizes("SET a 1, GET a, PING, INCR a"), [3]);
    assert_eq!(sizes(&"GET a,".repeat(600)), [512, 88]);
    assert_eq!(sizes(&set_largest().repeat(3)), [1, 1, 1]);
    assert_eq!(sizes("INCR a, QUIT, INCR a")[0], 1);
}

#[test]
fn a_transaction_is_never_split() {
    assert_eq!(sizes(&format!("INCR a, MULTI, {} EXEC", "INCR a,".repeat(600))), [1, 600]);
    assert_eq!(sizes(&format!("{0} MULTI, INCR b, {0} EXEC", set_largest())), [1, 2]);
}

#[test]
fn an_aborted_transaction_runs_nothing() {
    for refused in ["GET,", "UNKNOWN,", "MEMBERS CHANGE 1,", "SET a 1 EX 5,", &set_largest().repeat(2)] {
        let found = batches(&format!("MULTI, INCR a, {refused} INCR a, EXEC"));
        let [Batch { ops, replies, .. }] = &found[..] else { panic!("{} batches", found.len()) };
        assert!(ops.is_empty());
        assert!(
            matches!(replies.last(), Some(Pending::Reply(Reply::Error(text))) if text.starts_with("EXECABORT"))
        );
    }
    assert_eq!(sizes("MULTI, INCR a, DISCARD, EXEC, MULTI, INCR a"), [0]);
}

#[test]
fn only_a_transaction_can_exceed_the_limit_of_reads() {
    let requests = set_largest() + &"GET a,".repeat(70);
    let refused = |requests: &str| {
        run(&mut State::default(), requests).iter().filter(|outcome| **outcome == Outcome::TooLarge).count()
    };
    assert_eq!(refused(&requests), 0);
    assert_eq!(refused(&format!("MULTI, {requests} EXEC")), 6);
}

#[test]
fn incr_refuses_padded_numbers_from_version_1_on() {
    let mut state = State::default();
    let requests = "SET a 007, INCR a";
    assert_eq!(run(&mut state, requests)[1], Outcome::Integer(8), "old logs must replay as they ran");
    state.set_version(1);
    assert_eq!(run(&mut state, requests)[1], Outcome::NotAnInteger);
}

#[test]
fn a_snapshot_restores_the_state_at_its_start() {
    let summary = |state: &State| state.query(vec![Read::Count, Read::Digest, Read::Get("key7".into())]);
    let (mut state, mut restored) = (State::default(), State::default());
    let pairs = (0..3000).map(|n| (Bytes::from(format!("key{n}")), Bytes::from(n.to_string())));
    state.apply(Index(1), vec![Op::Set(pairs.collect())]);
    run(&mut state, "INCR key1, DEL key2");
    let (before, snapshot) = (summary(&state), state.snapshot());
    run(&mut state, "INCR key7");
    snapshot.for_each(|part| restored.restore(part));
    assert_eq!(summary(&restored), before);
    assert_ne!(summary(&state)[1], before[1]);
}

#[test]
fn replies_distinguish_failed_from_unknown_requests() {
    let text = |error| if let Reply::Error(text) = Reply::from(error) { text } else { panic!("no error") };
    let no_leader = Cause::Refused(Refusal::NotLeader { leader: None });
    for cause in
        [no_leader, Cause::TimedOut, Cause::Full, Cause::Replaced, Cause::Stopped, Cause::SessionExpired]
    {
        let (failed, unknown) = (text(Error::NotApplied(cause)), text(Error::Unknown(cause)));
        assert!(failed.starts_with("TRYAGAIN ") || failed.starts_with("CLUSTERDOWN "), "{failed}");
        assert!(failed.ends_with("not applied"), "{failed}");
        assert!(unknown.starts_with("ERR ") && unknown.ends_with("outcome unknown"), "{unknown}");
    }
}
