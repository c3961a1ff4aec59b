//! The limits of retained responses. Each response here has one byte.

use std::sync::Arc;

use quorate::replicated::{Cause, Error};

use crate::bench::{Bench, item};
use crate::snapshots::compacting;

const GONE: Result<usize, Error> = Err(Error::Unknown(Cause::ResponseNotRetained));

#[test]
fn a_command_without_a_retained_response_runs_once() {
    let mut bench = Bench::new(|config| {
        compacting(config);
        (config.max_session_bytes, config.max_response_bytes) = (2, 3);
    });
    let node = bench.other;
    let (one, two) = (bench.open(node), bench.open(node));
    let attempt = |bench: &mut Bench| {
        [(one, 0), (one, 1), (one, 2), (two, 0), (two, 1)]
            .map(|(session, number)| bench.numbered(node, session, number, 0))
    };
    assert_eq!(attempt(&mut bench), [1, 2, 3, 4, 5].map(Ok));
    // The limits in the log count, not those of this node.
    Arc::make_mut(&mut bench.cluster.node_mut(node).config.config).max_session_bytes = 0;
    for _ in 0..2 {
        bench.cluster.restart(node);
        assert_eq!(attempt(&mut bench), [Ok(1), Ok(2), GONE, Ok(4), GONE]);
    }
    (0..2).for_each(|_| assert_eq!(bench.numbered(node, one, 3, 3), Ok(6)));
}

#[test]
fn a_lower_limit_drops_retained_responses() {
    let mut bench = Bench::new(|_| {});
    let session = bench.open(bench.leader);
    assert_eq!(bench.numbered(bench.leader, session, 0, 0), Ok(1));
    for node in bench.cluster.ids() {
        Arc::make_mut(&mut bench.cluster.node_mut(node).config.config).max_response_bytes = 0;
        bench.cluster.restart(node);
    }
    bench.wait(2);
    assert_eq!((bench.numbered(bench.other, session, 0, 0), bench.read(bench.other)), (GONE, Ok(1)));
}

#[test]
fn delivered_responses_of_forwards_are_forgotten() {
    for level in [0, 1] {
        let mut bench = Bench::new(|config| config.max_level = level);
        assert_eq!(bench.write(bench.follower, item()), Ok(1));
        assert_eq!(bench.cluster.machine(bench.leader).status().response_bytes, 1);
        bench.wait(1);
        assert_eq!(bench.cluster.machine(bench.leader).status().response_bytes, 0);
        assert_eq!(bench.write(bench.follower, item()), Ok(2));
    }
}
