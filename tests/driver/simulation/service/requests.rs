//! How requests and wake-ups end, above all at a stop.

use std::time::Duration;

use quorate::driver::service::{Condition, Event, Service};
use quorate::id::NodeId;
use quorate::raft::Index;
use quorate::replicated::{Cause, Error, StateMachine};
use quorate::testing::simulation::Fault;
use quorate::time::Delay;

use super::fixture::{
    Counter, ELECTION, MILLISECOND, SECOND, cluster, create, elected, only_one_of, scripted,
};

const STOPPED: Error = Error::NotApplied(Cause::Stopped);

#[test]
fn pipelined_writes_through_all_nodes_run_once() {
    scripted(async |sim| {
        let nodes = elected(sim, &sim.service::<Counter>(3)).await;
        let write = async |service: &Service<Counter>| {
            sim.concurrently(100, async |_| service.write(1).await.unwrap()).await
        };
        let mut sums = sim.concurrently(3, async |at| nodes[at].call(&write).await.unwrap()).await.concat();
        sums.sort_unstable();
        assert_eq!(sums, Vec::from_iter(1..=300));
        for node in &nodes {
            let reads = node.call(async |service| [service.read(()).await, service.read_local(()).await]);
            assert_eq!(reads.await, Ok([Ok(300); 2]));
        }
    });
}

#[test]
fn pending_requests_end_when_the_node_stops() {
    scripted(async |sim| {
        let mut setup = only_one_of(2);
        setup.options.limits.stop_timeout = SECOND;
        let node = create::<Counter>(setup);
        assert_eq!(node.next_event(), Some(Event::Registering));
        let write = node.write(1).wait_timeout(MILLISECOND).unwrap_err();
        let read = node.read(());
        let began = sim.now();
        drop(node);
        assert_eq!(write.await, Err(Error::Unknown(Cause::Stopped)));
        assert_eq!(read.await, Err(STOPPED));
        assert_eq!((sim.now() - began).as_secs(), 1);
    });
}

#[test]
fn a_leader_that_stops_hands_over_and_answers_its_clients() {
    scripted(async |sim| {
        let nodes = cluster::<Counter>(sim, 3, |setup| {
            // Only the first node ever campaigns by itself, and the others would return the leadership to it.
            let is_first = setup.options.identity.node == NodeId(1);
            let timeout = if is_first { SECOND } else { 1000 * SECOND };
            setup.config.raft.election_timeout = Delay::between(timeout, timeout * 2);
            setup.config.raft.disk_timeout = timeout * 10;
            setup.config.raft.priority = is_first.into();
        });
        sim.sleep(2 * ELECTION).await;
        let [leader, follower, _] = elected(sim, &nodes).await;
        let stop = leader.call(async |service| {
            let replies: Vec<_> = (0..50).map(|_| service.write(1)).collect();
            service.shutdown_gracefully();
            assert_eq!(service.read(()).await, Err(STOPPED));
            service.join_async().await.unwrap();
            replies.into_iter().for_each(|reply| _ = reply.wait().unwrap());
        });
        assert_eq!(sim.timeout(SECOND, stop).await, Some(Ok(())));
        sim.inject(Fault::Kill(leader.host()));
        assert_eq!(follower.call(async |service| service.read(()).await).await, Ok(Ok(50)));
    });
}

#[test]
fn a_node_without_a_leader_stops_gracefully_too() {
    scripted(async |sim| {
        let node = create::<Counter>(only_one_of(2));
        let reply = node.read(());
        sim.sleep(SECOND).await;
        node.shutdown_gracefully();
        assert_eq!(node.health().condition, Condition::Stopping);
        node.join().unwrap();
        assert_eq!(node.health().condition, Condition::Stopped);
        assert_eq!(reply.await, Err(Error::NotApplied(Cause::TimedOut)));
    });
}

#[test]
fn a_deadline_wakes_consumers_and_a_stop_ends_all_waits() {
    scripted(async |sim| {
        let mut setup = only_one_of(1);
        setup.config.clock_interval = 3600 * SECOND;
        let node = create::<Countdown>(setup);
        let leadership = node.leadership().await.unwrap();
        let never = node.applied_after(Index(u64::MAX));
        let ended = leadership.ended();
        // These waiters give up, which must not remove the others.
        (0..100).for_each(|_| drop(node.applied_after(Index(u64::MAX))));

        let mut seen = node.write(5 * SECOND).await.unwrap();
        while !node.read_local(()).await.unwrap().is_zero() {
            seen = node.applied_after(seen).await.unwrap();
        }
        assert_eq!(sim.now().as_secs(), 5);

        let ended = ended.wait_timeout(Duration::ZERO).unwrap_err();
        node.shutdown();
        node.join().unwrap();
        assert_eq!(never.await, Err(STOPPED));
        assert_eq!(node.applied_after(node.applied()).await, Err(STOPPED));
        assert_eq!(ended.await, Ok(()));
        assert_eq!(node.leadership().await.err(), Some(STOPPED));
        assert!(!leadership.is_current());
    });
}

/// The log time that remains.
#[derive(Default)]
struct Countdown(Duration);

impl StateMachine for Countdown {
    type Command = Duration;
    type Response = Index;
    type Query = ();
    type Answer = Duration;
    type Snapshot = [Duration; 1];

    fn apply(&mut self, index: Index, time: Duration) -> Index {
        self.0 = time;
        index
    }
    fn query(&self, (): ()) -> Duration {
        self.0
    }
    fn snapshot(&self) -> [Duration; 1] {
        [self.0]
    }
    fn restore(&mut self, time: Duration) {
        self.0 = time;
    }
    fn advance(&mut self, _: Index, elapsed: Duration) {
        self.0 = self.0.saturating_sub(elapsed);
    }
    fn next_deadline(&self) -> Option<Duration> {
        Some(self.0).filter(|time| !time.is_zero())
    }
}
