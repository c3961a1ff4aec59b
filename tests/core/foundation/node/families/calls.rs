//! Calls between nodes.

use std::collections::BTreeSet;

use quorate::id::RequestId;
use quorate::rpc::CallError::{MayHaveRun, NotRun};
use quorate::rpc::{Cause, Config, Incarnation, Notice, Request, RpcNode};

use super::*;

const LIMIT: usize = 8064;

fn nodes() -> Fleet<RpcNode<Blob>> {
    Fleet::new(3, |_, random| Incarnation::new(Config::default(), random))
}

fn call(request: Blob) -> Request<Blob> {
    Request::Call { id: RequestId(request.job), to: ONE, deadline: Time(u64::MAX), request }
}

#[test]
fn calls_run_at_most_once() {
    let mut ran = BTreeSet::new();
    nodes().work(
        0..3500,
        |fleet, job| fleet.net.ask(fleet.node_for(job), call(Blob::mixed(job, LIMIT))),
        |fleet, at, notice| match notice {
            Notice::Called { from, call, request, .. } => {
                assert!(ran.insert((from, call)));
                fleet.net.ask(at, Request::Reply { to: from, call, result: Ok(request) });
            }
            Notice::Ended { id, result: Ok(answer) } => {
                assert_eq!(answer.job, id.0);
                fleet.finish(id.0);
            }
            _ => {}
        },
    );
}

#[test]
fn a_request_or_answer_that_fits_no_message_fails() {
    let mut fleet = nodes();
    for payload in Blob::too_large(LIMIT) {
        let Some(Notice::Ended { result: Err(NotRun(cause)), .. }) = fleet.answer(TWO, call(payload.clone()))
        else {
            panic!("no refusal");
        };
        assert!(matches!(cause, Cause::TooLarge { limit, .. } if limit == LIMIT as u64));
        fleet.net.ask(TWO, call(Blob::new(0, 1)));
        let result = fleet.first(|fleet, at, notice| {
            if let Notice::Called { from, call, .. } = notice {
                fleet.net.ask(at, Request::Reply { to: from, call, result: Ok(payload.clone()) });
            }
            if let Notice::Ended { result, .. } = notice { Some(result) } else { None }
        });
        assert_eq!(result, Err(MayHaveRun(cause)));
    }
}

#[test]
fn a_request_with_an_overstated_size_is_sent() {
    assert_eq!(nodes().answer(TWO, call(Blob { declared_bytes: 100_000, ..Blob::new(0, 8) })), None);
}

#[test]
fn the_list_of_open_calls_fits_into_a_message() {
    let mut fleet = nodes();
    fleet.net.max_fragmented_bytes = Some(0);
    fleet.restart(TWO);
    let refusal = (0..1000).find_map(|job| fleet.answer(TWO, call(Blob::new(job, 1))));
    assert!(matches!(refusal, Some(Notice::Ended { result: Err(NotRun(Cause::CallerBusy)), .. })));
    fleet.wait(SECOND);
}
