//! The readiness of replicas in an event loop of the application.

use std::time::Duration;

use quorate::durable::{Image, Recover};
use quorate::id::{LogId, NodeId, RequestId};
use quorate::machine::Machine;
use quorate::raft::{self, Index};
use quorate::replicated::{Condition, Config, Halt, Member, Message, Replica, Request};

use crate::fixture::MTU;
use crate::links::{CLUSTER, MILLISECOND, Path, SECOND, Sites};
use crate::service::Values;

type Watched = Sites<Replica<Values>>;

fn cluster(voters: usize) -> Watched {
    cluster_with(voters, |_| {})
}

fn cluster_with(voters: usize, configure: fn(&mut Config)) -> Watched {
    let mut config = Config::new(raft::Config::new(CLUSTER, (0..voters as u64).map(NodeId)));
    configure(&mut config);
    let seed = 1;
    Sites::new(voters, MTU, seed, move |me| Member { me, config: config.clone().into() })
}

/// Three ready nodes, their leader, and a follower.
fn ready_cluster() -> (Watched, usize, usize) {
    ready_cluster_with(|_| {})
}

fn ready_cluster_with(configure: fn(&mut Config)) -> (Watched, usize, usize) {
    let mut sites = cluster_with(3, configure);
    sites.run(3 * SECOND);
    assert!((0..3).all(|at| sites.machine(at).is_ready()));
    let leader = (0..3).find(|at| sites.machine(*at).raft().is_leader()).unwrap();
    (sites, leader, (leader + 1) % 3)
}

fn write(sites: &mut Watched, at: usize) {
    let command = (0, "x".repeat(500));
    sites.request(at, Request::Write { id: RequestId(0), command, number: None });
    sites.run(10 * MILLISECOND);
}

fn applied(sites: &Watched, at: usize) -> Index {
    sites.machine(at).applied()
}

#[test]
fn a_single_voter_becomes_ready_without_a_request() {
    let mut sites = cluster(1);
    assert!(!sites.machine(0).is_ready());
    sites.run(SECOND);
    assert!(sites.machine(0).is_ready());
}

#[test]
fn a_first_start_names_the_missing_voter() {
    let mut sites = cluster(3);
    sites.crash(2);
    sites.run(3 * SECOND);
    let condition = sites.machine(0).condition();
    assert!(
        matches!(&condition, Condition::Registering { missing, .. } if *missing == [NodeId(2)]),
        "{condition}"
    );
}

#[test]
fn all_replicas_stay_ready_under_load() {
    let (mut sites, leader, follower) = ready_cluster();
    for _ in 0..200 {
        write(&mut sites, follower);
        assert!((0..3).all(|at| sites.machine(at).is_ready()));
    }
    assert!(applied(&sites, leader) >= Index(200));
}

#[test]
fn an_isolated_replica_is_not_ready_until_it_returns() {
    let (mut sites, leader, follower) = ready_cluster();
    for isolated in [follower, leader] {
        sites.set_paths_of(isolated, Path { loss_per_mille: 1000, ..Path::NEAR });
        sites.run(3 * SECOND);
        assert_eq!(sites.machine(isolated).condition(), Condition::NoLeader);
        sites.set_paths(Path::NEAR);
        sites.run(3 * SECOND);
        assert!(sites.machine(isolated).is_ready());
    }
}

#[test]
fn a_restarted_replica_is_ready_only_with_what_it_missed() {
    let (mut sites, leader, follower) = ready_cluster();
    sites.crash(follower);
    (0..200).for_each(|_| write(&mut sites, leader));
    let missed = applied(&sites, leader);
    sites.start(follower);
    let mut knew_the_goal = false;
    for _ in 0..3000 {
        sites.run(MILLISECOND);
        if applied(&sites, follower) < missed {
            let condition = sites.machine(follower).condition();
            assert_ne!(condition, Condition::Ready);
            knew_the_goal |= matches!(&condition, Condition::CatchingUp(it) if it.total >= Some(missed.0));
        }
    }
    assert!(knew_the_goal);
    assert!(sites.machine(follower).is_ready());
}

/// Isolates a node while another one writes, and lets it return over `path`. Appends follow heartbeats within a round trip or two.
#[track_caller]
fn assert_returns_unready(mut sites: Watched, isolated: usize, writer: usize, path: Path) {
    sites.set_paths_of(isolated, Path { loss_per_mille: 1000, ..Path::NEAR });
    sites.run(3 * SECOND);
    for key in 0..800 {
        let command = (key % 500, "x".repeat(500));
        sites.request(writer, Request::Write { id: RequestId(0), command, number: None });
        sites.run(10 * MILLISECOND);
    }
    let missed = applied(&sites, writer);
    sites.set_paths_of(isolated, path);
    let mut stale = Duration::ZERO;
    for _ in 0..10_000 {
        sites.run(MILLISECOND);
        if sites.machine(isolated).is_ready() && applied(&sites, isolated) < missed {
            stale += MILLISECOND;
        }
    }
    assert!(stale <= 4 * path.latency, "ready with an old state for {stale:?}");
    assert!(sites.machine(isolated).is_ready() && applied(&sites, isolated) >= missed);
}

#[test]
fn a_replica_that_returns_is_not_ready_once_it_learns_of_what_it_missed() {
    let (sites, leader, follower) = ready_cluster();
    assert_returns_unready(sites, follower, leader, Path::with_round_trip(160));
    // Here the term changes meanwhile.
    let (sites, leader, follower) = ready_cluster();
    assert_returns_unready(sites, leader, follower, Path::with_round_trip(160));
}

#[test]
fn a_replica_is_not_ready_without_the_entries_after_a_slow_snapshot() {
    let (sites, leader, follower) = ready_cluster_with(|config| {
        config.compact_after_bytes = 20_000;
        config.raft.trailing_entries = 5;
    });
    let thin = Path { bottleneck: Some((100_000, 512)), ..Path::with_round_trip(40) };
    assert_returns_unready(sites, follower, leader, thin);
}

#[test]
fn replicas_stay_ready_under_load_after_an_outage_of_all_links() {
    let (mut sites, _, follower) = ready_cluster();
    sites.set_paths(Path { loss_per_mille: 1000, ..Path::NEAR });
    sites.run(5 * SECOND);
    sites.set_paths(Path::with_round_trip(20));
    let are_ready = |sites: &Watched| (0..3).all(|at| sites.machine(at).is_ready());
    for _ in 0..300 {
        if are_ready(&sites) {
            break;
        }
        write(&mut sites, follower);
    }
    for _ in 0..300 {
        assert!(are_ready(&sites));
        write(&mut sites, follower);
    }
}

#[test]
fn a_replica_with_a_full_disk_is_not_ready_until_it_grows() {
    let (mut sites, leader, follower) = ready_cluster();
    sites.sites[follower].capacity = Some(3 << 20);
    for key in 0..1800 {
        let command = (key % 500, "x".repeat(6000));
        sites.request(leader, Request::Write { id: RequestId(0), command, number: None });
        sites.run(10 * MILLISECOND);
    }
    assert_eq!(sites.machine(follower).condition(), Condition::DiskFull);
    sites.sites[follower].capacity = Some(1 << 30);
    sites.run(15 * SECOND);
    assert!(sites.machine(follower).is_ready());
}

#[test]
fn a_replica_admits_no_message_before_it_is_registered() {
    let config = Config::new(raft::Config::new(CLUSTER, (0..3).map(NodeId)));
    let member = Member { me: NodeId(0), config: config.into() };
    let mut replica = Replica::<Values>::recover(member, &Image::default(), 0).unwrap();
    assert!(!replica.admit_message(NodeId(1), None, &Message::Room(0)));
}

#[test]
fn a_halted_replica_is_stopped() {
    let mut sites = cluster_with(3, |config| config.raft.max_cached_entries = 1);
    sites.run(3 * SECOND);
    (0..5).for_each(|_| write(&mut sites, 0));
    sites.run(SECOND);
    (0..3).for_each(|at| sites.crash(at));
    sites.start(0);
    sites.request(0, Request::Damaged { log: LogId(0), index: 2 });
    sites.run(SECOND);
    assert_eq!(sites.machine(0).halt(), Some(Halt::Damaged(Index(2))));
    assert_eq!(sites.machine(0).condition(), Condition::Stopped);
}
