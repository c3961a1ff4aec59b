//! Writes that are valid in one leadership only.

use quorate::id::NodeId;
use quorate::raft::Term;
use quorate::replicated::{Cause, Error, Notice, Request};

use crate::bench::{Bench, ID, item};

const ENDED: Result<usize, Error> = Err(Error::NotApplied(Cause::LeadershipEnded));

fn write(bench: &mut Bench, node: NodeId, term: Term) -> Result<usize, Error> {
    bench.cluster.request(node, Request::WriteInTerm { id: ID, command: item(), term });
    bench.result(node)
}

#[test]
fn only_the_leader_of_the_term_appends() {
    let mut bench = Bench::new(|_| {});
    let (first, other) = (bench.leader, bench.other);
    let term = bench.cluster.machine(first).leadership().unwrap();
    assert_eq!((write(&mut bench, first, term), write(&mut bench, other, term)), (Ok(1), ENDED));
    for (from, to) in [(first, other), (other, first)] {
        bench.cluster.request(from, Request::TransferLeadership { id: ID, to });
        assert_eq!(bench.answer(from), Notice::Done { id: ID });
        assert_eq!(write(&mut bench, first, term), ENDED);
    }
    let later = bench.cluster.machine(first).leadership().unwrap();
    assert_eq!(write(&mut bench, first, later), Ok(2));
}

#[test]
fn a_write_that_a_transfer_delays_is_not_forwarded() {
    let mut bench = Bench::new(|_| {});
    let (leader, term) = (bench.leader, bench.cluster.machine(bench.leader).raft().term());
    bench.cluster.request(leader, Request::TransferLeadership { id: ID, to: bench.other });
    bench.cluster.request(leader, Request::WriteInTerm { id: ID, command: item(), term });
    bench.wait(1);
    let failed = Notice::Failed { id: ID, error: ENDED.unwrap_err() };
    bench.cluster.expect_notice(leader, |notice| *notice == failed);
    assert_eq!(bench.read(bench.other), Ok(0));
}

#[test]
fn a_leadership_begins_with_its_first_applied_entry() {
    let mut bench = Bench::new(|_| {});
    bench.cluster.request(bench.leader, Request::TransferLeadership { id: ID, to: bench.other });
    while !bench.cluster.machine(bench.other).raft().is_leader() {
        assert!(bench.cluster.deliver_one());
    }
    assert_eq!(bench.cluster.machine(bench.other).leadership(), None);
    bench.cluster.deliver_all();
    assert_eq!(bench.leader_now(), bench.other);
}
