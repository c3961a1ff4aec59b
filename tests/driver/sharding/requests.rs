//! Requests of clients: routed, redirected and refused.

use quorate::replicated::Cause;

use super::*;

#[test]
fn requests_here_are_held_in_a_move_and_then_redirected() {
    let fixture = Fixture::new(2, |setup| (setup.goals.replicas, setup.timing.chunk_bytes) = (1, 64 << 10));
    let (first, second) = (fixture.node(1), fixture.node(2));
    wait(first.set_balancing(false)).unwrap();
    let to = owner(&first, 200);
    let assert_moved = |result| match result {
        Err(Error::Moved(moved)) => {
            assert_eq!((moved.group, moved.node, &*moved.label), (to, NodeId(2), "clients-2"));
        }
        other => panic!("expected a redirect, got {other:?}"),
    };
    assert_moved(wait(first.write_here(count(200))));
    assert_moved(wait(first.read_here(200)));
    assert_eq!(second.read(200).wait(), Ok(0));

    let mut written = 0;
    thread::scope(|scope| {
        scope.spawn(|| wait(first.move_shard(key(0), to)).unwrap());
        eventually("the key has moved", || {
            let pipeline: Vec<_> = (0..8).map(|_| first.write_here(count(0))).collect();
            let (done, moved): (Vec<_>, Vec<_>) = pipeline.into_iter().map(wait).partition(Result::is_ok);
            written += done.len() as u64;
            moved.into_iter().map(assert_moved).count() > 0
        });
    });
    eventually("the second node knows of the move", || owner(&second, 0) == to);
    assert_eq!(wait(second.read_here(0)), Ok(written));
}

#[test]
fn keys_must_be_in_one_shard() {
    let fixture = Fixture::new(1, |setup| setup.goals.replicas = 1);
    let node = fixture.node(1);
    wait(node.set_balancing(false)).unwrap();
    let both = || Command::Count(vec![10, 20]);
    assert_eq!(node.write(both()).wait(), Ok(2));
    wait(node.split(key(20))).unwrap();
    assert_eq!(node.write(both()).wait(), Err(Error::CrossShard));
    assert_eq!(wait(node.write_here(both())), Err(Error::CrossShard));
    assert_eq!(node.write(Command::Count(vec![])).wait(), Err(Error::NoKey));
    assert_eq!(wait(node.write_here(Command::Count(vec![]))), Err(Error::NoKey));
    wait(node.merge(key(20))).unwrap();
    assert_eq!(node.write(both()).wait(), Ok(4));
}

#[test]
fn a_graceful_stop_answers_the_pending_requests() {
    let fixture = Fixture::new(3, |_| {});
    let node = fixture.node(1);
    let pending: Vec<_> = [0, 100, 200].map(|name| node.write(count(name))).into();
    node.shutdown_gracefully();
    assert_eq!(node.write(count(0)).wait(), Err(Error::NotApplied(Cause::Stopped)));
    pending.into_iter().for_each(|reply| assert_eq!(reply.wait(), Ok(1)));
    node.join().unwrap();
    assert_eq!(fixture.node(2).write(count(0)).wait(), Ok(2));
}
