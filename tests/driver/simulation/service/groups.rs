//! What the groups of a host share: the disk, the event loop, the cache and the stop.

use std::time::Duration;

use quorate::driver::link::MemoryNetwork;
use quorate::driver::service::{GroupError, Host, Served, Service, Setup};
use quorate::id::{GroupId, NodeId};
use quorate::replicated::{Cause, Error};
use quorate::testing::simulation::Fault;
use quorate::time::Delay;

use super::fixture::{
    Bulky, Counter, ELECTION, MILLISECOND, PARTS, SECOND, SLOW, SLOW_TIME, linked, only_one_of, scripted,
};

const A: GroupId = GroupId(0);
const B: GroupId = GroupId(7);

#[test]
fn one_sync_serves_many_groups() {
    scripted(async |sim| {
        let host = create_host(only_one_of(1));
        let groups: Vec<Service<Counter>> = (0..100).flat_map(|id| found([&host], GroupId(id))).collect();
        groups.iter().for_each(|group| assert_eq!(group.write(1).wait(), Ok(1)));
        sim.sleep(100 * MILLISECOND).await;
        let before = host.metrics().batches;
        let replies: Vec<_> = groups.iter().map(|group| group.write(1)).collect();
        replies.into_iter().for_each(|reply| assert_eq!(reply.wait(), Ok(2)));
        assert_eq!(host.metrics().batches - before, 1);
    });
}

#[test]
fn a_slow_group_does_not_hold_up_the_others() {
    scripted(async |sim| {
        let host = create_host(only_one_of(1));
        let [[slow], [quick]] = [A, B].map(|group| found::<Counter, 1>([&host], group));
        assert_eq!((slow.write(0).await, quick.write(0).await), (Ok(0), Ok(0)));
        let mut replies: Vec<_> = (0..200).map(|_| slow.write(SLOW)).collect();
        let last = replies.pop().unwrap();
        assert_eq!(replies.swap_remove(0).await, Ok(SLOW));
        for sum in 1..=15 {
            assert_eq!(sim.timeout(12 * SLOW_TIME, quick.write(1)).await, Some(Ok(sum)));
        }
        assert!(last.wait_timeout(Duration::ZERO).is_err());
    });
}

#[test]
fn snapshots_leave_most_of_the_loop_to_writes() {
    scripted(async |sim| {
        let mut setup = only_one_of(1);
        Bulky::configure(&mut setup);
        // Heartbeats are rare, so the timer of each chunk must wake the event loop by itself.
        setup.config.raft.heartbeat_interval = 400 * MILLISECOND;
        setup.config.raft.election_timeout = Delay::between(1200 * MILLISECOND, 1800 * MILLISECOND);
        let host = create_host(setup);
        let groups = [A, B].map(|group| found::<Bulky, 1>([&host], group));
        sim.sleep(ELECTION).await;
        groups.iter().for_each(|[group]| group.write(Bulky::large_command()).wait().unwrap());
        let saved = || groups.each_ref().map(|[group]| group.health().status.snapshots_saved);

        // Snapshots get between a third and a fifth of the time.
        let copying = 2 * PARTS * MILLISECOND;
        sim.sleep(3 * copying).await;
        assert_eq!(saved(), [0, 0]);
        sim.sleep(2 * copying).await;
        assert_eq!(saved(), [1, 1]);
    });
}

#[test]
fn the_cache_is_divided_among_the_groups() {
    const CACHED_ENTRIES: u8 = 64;
    scripted(async |sim| {
        let network = MemoryNetwork::new();
        let hosts = [1, 2, 3].map(|id| {
            let mut setup = linked(id, 3, network.link(NodeId(id)));
            setup.config.raft.max_cached_entries = CACHED_ENTRIES.into();
            create_host(setup)
        });
        let [first, second, lagging] = found::<Counter, 3>(hosts.each_ref(), A);
        assert_eq!(lagging.read(()).await, Ok(0));
        lagging.shutdown();
        let _idle: Vec<[Service<Counter>; 2]> =
            (1..16).map(|id| found([&hosts[0], &hosts[1]], GroupId(id))).collect();
        sim.sleep(ELECTION).await;

        // These entries fit the whole cache, but not the share of an idle group.
        (1..=10).for_each(|sum| assert_eq!(first.write(1).wait(), Ok(sum)));
        sim.sleep(3 * SECOND).await;
        assert_eq!(hosts[2].start::<Counter>(A).unwrap().read(()).await, Ok(10));
        assert!(second.health().last.0 < CACHED_ENTRIES.into());
        assert!(hosts[0].metrics().loads + hosts[1].metrics().loads > 0);
    });
}

#[test]
fn a_clean_stop_of_a_host_finishes_accepted_writes() {
    finishes_accepted_writes(|host, groups| {
        host.shutdown();
        assert_eq!(groups[0].write(1).wait(), Err(Error::NotApplied(Cause::Stopped)));
        host.join().unwrap();
    });
}

#[test]
fn dropping_a_host_finishes_accepted_writes() {
    finishes_accepted_writes(|host, groups| drop((host, groups)));
}

#[test]
fn a_refusal_in_a_shared_frame_reaches_its_own_caller() {
    scripted(async |sim| {
        let nodes = sim.nodes(1, |_| Ok(create_host(only_one_of(1))));
        let node = nodes.any();
        let script = node.call(async |host| {
            // The first creation occupies the disk, so the other two share the next frame.
            sim.inject(Fault::HungDisk(sim.host()));
            let mut creations = Vec::new();
            for group in [A, B, A] {
                let host = host.clone();
                creations.push(sim.spawn(async move { host.create_group(group, [host.id()]) }));
                sim.sleep(10 * MILLISECOND).await;
            }
            sim.heal_all();
            let results: Vec<_> = creations.into_iter().map(|it| sim.block_on(it).unwrap()).collect();
            assert!(matches!(results[..], [Ok(()), Ok(()), Err(GroupError::Exists(A))]), "{results:?}");
        });
        script.await.unwrap();
    });
}

/// Submits slow writes to two groups, calls `stop`, and checks that all of them succeed and are stored.
fn finishes_accepted_writes(stop: fn(Host, [Service<Counter>; 2])) {
    scripted(async move |sim| {
        let host = create_host(only_one_of(1));
        let groups = [A, B].map(|group| found::<Counter, 1>([&host], group)).map(|[replica]| replica);
        sim.sleep(ELECTION).await;
        let replies: Vec<_> = groups.iter().flat_map(|group| [SLOW; 5].map(|it| group.write(it))).collect();
        stop(host, groups);
        replies.into_iter().for_each(|reply| _ = reply.wait().unwrap());

        sim.sleep(SECOND).await;
        let host = only_one_of(1).start_host("/n1").unwrap();
        for group in [A, B] {
            assert_eq!(host.start::<Counter>(group).unwrap().read(()).await, Ok(5 * SLOW));
        }
    });
}

fn create_host(setup: Setup) -> Host {
    let directory = format!("/{}", setup.options.identity.node);
    setup.create_host(&directory).unwrap();
    setup.start_host(&directory).unwrap()
}

fn found<S: Served, const N: usize>(hosts: [&Host; N], group: GroupId) -> [Service<S>; N] {
    hosts.map(|host| {
        host.create_group(group, hosts.map(Host::id)).unwrap();
        host.start(group).unwrap()
    })
}
