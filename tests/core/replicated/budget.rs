//! A step has a budget of work, and replicas save their snapshots at different times.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::machine::{Effect, Input, Machine};
use quorate::replicated::{Message, Request, Timer};

use crate::bench::{Bench, ID, item};

#[test]
fn a_burst_is_answered_in_small_steps() {
    for request in
        [Request::Write { id: ID, command: item(), number: None }, Request::Read { id: ID, query: () }]
    {
        let Bench { mut cluster, leader, .. } = Bench::new(|config| config.max_calls_per_step = 3);
        // Messages of the leader to itself wait for its disk, so only the timer continues the work.
        cluster.node_mut(leader).disk_works = false;
        cluster.request(leader, Request::Write { id: ID, command: item(), number: None });
        (0..30).for_each(|_| cluster.request(leader, request.clone()));
        cluster.take_notices(leader);
        while cluster.machine(leader).status().pending > 0 {
            assert!(cluster.deliver_one() || cluster.expire_next());
            assert!(cluster.take_notices(leader).len() <= 3);
        }
    }
}

#[test]
fn a_slow_replay_waits_for_the_timer() {
    let mut bench = Bench::new(|config| config.max_calls_per_step = 3);
    (0..30).for_each(|_| bench.submit(bench.leader));
    bench.wait(1);
    let Bench { mut cluster, other: me, leader, .. } = bench;
    cluster.restart(me);
    cluster.fire(leader, Timer::Raft(quorate::raft::Timer::Heartbeat));
    let (from, _, message) = cluster.network.iter().find(|(_, to, _)| *to == me).unwrap().clone();
    let (replica, effects) = cluster.machine(me).stepped(Input::Message { from, message }, cluster.now, &[]);
    assert!(effects.iter().any(|effect| matches!(effect, Effect::SetTimer { timer: Timer::Work, .. })));
    let applied = |input, ms| {
        replica.stepped(input, cluster.now.after(Duration::from_millis(ms)), &[]).0.status().applied.index.0
    };
    let more = Input::Message { from: me, message: Message::Continue };
    assert_eq!(
        [applied(more.clone(), 1), applied(more, 9), applied(Input::Timer(Timer::Work), 9)],
        [6, 3, 6]
    );
}

#[test]
fn replicas_save_snapshots_at_different_entries() {
    let mut bench = Bench::new(|config| config.compact_after_bytes = 1000);
    for count in 1..=100 {
        assert_eq!(bench.write(bench.leader, item()), Ok(count));
        let saved: BTreeSet<_> =
            bench.cluster.nodes.values().map(|node| node.machine.status().snapshot).collect();
        assert!(count < 30 || saved.len() == 3, "{saved:?}");
    }
}
