//! Local reads at a node that has restarted.

use quorate::durable::Recover;
use quorate::id::NodeId;
use quorate::replicated::{Cause, Error, Member, Replica, Request};

use crate::bench::{Bench, ID, List, item};
use crate::snapshots::compacting;

fn read_caught_up(bench: &mut Bench, node: NodeId) -> Result<usize, Error> {
    bench.cluster.request(node, Request::ReadCaughtUp { id: ID, query: () });
    bench.result(node)
}

#[test]
fn a_restarted_node_answers_only_once_it_has_caught_up() {
    for configure in [|_: &mut _| {}, compacting] {
        let mut bench = Bench::new(configure);
        let node = bench.follower;
        (1..=5).for_each(|expected| assert_eq!(bench.write(bench.leader, item()), Ok(expected)));
        bench.cluster.network.partition([node]);
        bench.cluster.restart(node);
        assert_eq!(read_caught_up(&mut bench, node), Err(Error::NotApplied(Cause::TimedOut)));
        bench.cluster.network.heal();
        assert_eq!(read_caught_up(&mut bench, node), Ok(5));
    }
}

#[test]
fn a_node_that_has_caught_up_needs_no_majority() {
    let mut bench = Bench::new(|_| {});
    let node = bench.follower;
    assert_eq!(bench.write(bench.leader, item()), Ok(1));
    bench.cluster.network.partition([node]);
    bench.cluster.restart(node);
    // The outage outlasts `request_timeout`.
    bench.wait(20);
    bench.cluster.network.heal();
    bench.wait(3);
    bench.cluster.network.partition([node]);
    assert_eq!(read_caught_up(&mut bench, node), Ok(1));
}

#[test]
fn a_replica_refuses_an_applied_index() {
    let mut bench = Bench::new(|_| {});
    let me = bench.leader;
    assert_eq!(bench.write(me, item()), Ok(1));
    let member = Member { me, config: bench.cluster.machine(me).config().clone().into() };
    let error = Replica::<List>::recover(member, bench.cluster.disk(me), 2).unwrap_err().to_string();
    assert!(error.contains("applied is 2") && error.contains("DiskReplica"), "{error}");
}
