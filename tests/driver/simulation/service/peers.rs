//! The connections that a node opens: a follower whose leader does not answer, and former members.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate::driver::Resolver;
use quorate::driver::service::{Condition, Location, Service, Setup};
use quorate::id::NodeId;
use quorate::raft::MemberChange;
use quorate::testing::simulation::{Fault, Sim, SimNode, SimNodes};

use super::fixture::{Counter, MILLISECOND, SECOND, elected, health, scripted};

type Node = SimNode<Service<Counter>>;

const MINUTE: Duration = Duration::from_secs(60);
const NOBODY: u64 = 0;

fn cluster_with(sim: Sim, change: impl Fn(&mut Setup) + Send + Sync + 'static) -> SimNodes<Service<Counter>> {
    sim.nodes(3, move |boot| {
        let mut setup = boot.service_setup().listen_on("0.0.0.0:7100".parse()?);
        change(&mut setup);
        if boot.is_first() {
            setup.create(boot.directory())?;
        }
        Ok(setup.start(boot.directory())?)
    })
}

/// Three nodes, and the id of the one whose resolver returns a port on which nobody listens.
fn misdirected_cluster(sim: Sim) -> (SimNodes<Service<Counter>>, Arc<AtomicU64>) {
    let victim = Arc::new(AtomicU64::new(NOBODY));
    let shared = Arc::clone(&victim);
    let nodes = cluster_with(sim, move |setup| {
        let me = setup.options.identity.node;
        let victim = Arc::clone(&shared);
        setup.options.resolver = Resolver::new(move |name, port| {
            let port = if victim.load(Ordering::Relaxed) == me.0 { 1 } else { port };
            Ok(vec![SocketAddr::from(([10, 0, 0, name[1..].parse().unwrap()], port))])
        });
        // The other nodes reconnect before an election timeout.
        setup.options.limits.connect_timeout = 80 * MILLISECOND;
        setup.options.limits.connect_interval = 10 * MILLISECOND;
    });
    (nodes, victim)
}

async fn restart(sim: Sim, node: &Node) {
    sim.inject(Fault::Kill(node.host()));
    sim.heal(Fault::Kill(node.host()));
    node.started().await;
}

#[test]
fn a_follower_that_starts_without_a_way_out_is_never_ready() {
    scripted(async |sim| {
        let (nodes, victim) = misdirected_cluster(sim);
        let [leader, mute, _] = elected(sim, &nodes).await;
        victim.store(mute.id().0, Ordering::Relaxed);
        restart(sim, &mute).await;
        for _ in 0..30 {
            let report = health(&mute).await;
            assert!(!report.is_ready() && report.is_live(), "{report}");
            let seems_to_catch_up = matches!(report.condition, Condition::CatchingUp(_));
            assert!(!seems_to_catch_up || report.status.leader.is_none(), "{report}");
            sim.sleep(100 * MILLISECOND).await;
        }
        assert_eq!(health(&mute).await.condition, Condition::LeaderUnreachable(leader.id()));

        victim.store(NOBODY, Ordering::Relaxed);
        sim.sleep(SECOND).await;
        assert!(health(&mute).await.is_ready());
        assert_eq!(mute.call(async |service| service.read(()).await).await, Ok(Ok(0)));
    });
}

#[test]
fn a_follower_is_ready_for_four_timeouts_without_an_answer() {
    scripted(async |sim| {
        let (nodes, victim) = misdirected_cluster(sim);
        let [leader, mute, other] = elected(sim, &nodes).await;
        victim.store(mute.id().0, Ordering::Relaxed);
        sim.inject(Fault::Reset(mute.host()));
        sim.sleep(1100 * MILLISECOND).await;
        assert_eq!(health(&mute).await.condition, Condition::Ready);
        sim.sleep(200 * MILLISECOND).await;
        assert_eq!(health(&mute).await.condition, Condition::LeaderUnreachable(leader.id()));
        assert!(health(&leader).await.is_ready() && health(&other).await.is_ready());
    });
}

/// Few heartbeats and keep-alives, so that minutes pass quickly.
fn calm(setup: &mut Setup) {
    crate::sites::set_election_timeout(&mut setup.config.raft, 3 * SECOND / 2);
    setup.config.raft.heartbeat_interval = SECOND;
    setup.options.limits.keep_alive = 2 * SECOND;
    setup.options.limits.connect_interval = SECOND;
}

async fn change(leader: &Node, change: MemberChange) {
    assert_eq!(leader.call(async |service| service.change_members([change]).await).await, Ok(Ok(())));
}

/// Whether `node` tries to connect to any peer within three seconds.
async fn dials(sim: Sim, node: &Node) -> bool {
    let attempts = async || {
        let metrics = health(node).await.metrics;
        metrics.connects + metrics.connects_failed
    };
    let before = attempts().await;
    sim.sleep(3 * SECOND).await;
    attempts().await > before
}

/// Three nodes after an election. The last one is down.
async fn with_dead_follower(sim: Sim, adjust: fn(&mut Setup)) -> [Node; 3] {
    let nodes = cluster_with(sim, adjust);
    sim.sleep(10 * SECOND).await;
    let all = elected(sim, &nodes).await;
    sim.inject(Fault::Kill(all[2].host()));
    all
}

#[test]
fn a_removed_member_is_dialled_for_a_minute_and_when_it_calls() {
    scripted(async |sim| {
        let [leader, follower, removed] = with_dead_follower(sim, calm).await;
        change(&leader, MemberChange::Remove { node: removed.id() }).await;
        sim.sleep(50 * SECOND).await;
        assert!(dials(sim, &leader).await && dials(sim, &follower).await);
        sim.sleep(10 * SECOND).await;
        assert!(!dials(sim, &leader).await && !dials(sim, &follower).await);

        // It learns of its removal only through the leader's connection.
        sim.heal_all();
        sim.sleep(15 * SECOND).await;
        assert_eq!(health(&removed).await.condition, Condition::Removed);
    });
}

#[test]
fn dialling_ends_although_another_node_accepts_at_the_address() {
    scripted(async |sim| {
        let replaced = Arc::new(AtomicU64::new(NOBODY));
        let shared = Arc::clone(&replaced);
        let nodes = cluster_with(sim, move |setup| {
            calm(setup);
            let replaced = Arc::clone(&shared);
            setup.options.resolver = Resolver::new(move |name, port| {
                let named: u8 = name[1..].parse().unwrap();
                let is_replaced = replaced.load(Ordering::Relaxed) == u64::from(named);
                let host = if is_replaced { named % 3 + 1 } else { named };
                Ok(vec![SocketAddr::from(([10, 0, 0, host], port))])
            });
        });
        sim.sleep(10 * SECOND).await;
        let [leader, follower, removed] = elected(sim, &nodes).await;
        replaced.store(removed.id().0, Ordering::Relaxed);
        sim.inject(Fault::Kill(removed.host()));
        change(&leader, MemberChange::Remove { node: removed.id() }).await;
        sim.sleep(MINUTE + 5 * SECOND).await;
        let rejected = async |node| health(node).await.metrics.rejected_identity;
        assert!(rejected(&leader).await + rejected(&follower).await > 10);
        assert!(!dials(sim, &leader).await && !dials(sim, &follower).await);
    });
}

#[test]
fn a_founder_that_has_left_the_list_is_not_dialled_for_ever() {
    scripted(async |sim| {
        let [leader, follower, removed] = with_dead_follower(sim, |setup| {
            calm(setup);
            setup.config.compact_after_bytes = 1;
            setup.config.raft.trailing_entries = 0;
        })
        .await;
        change(&leader, MemberChange::Remove { node: removed.id() }).await;
        sim.sleep(SECOND).await;
        let address = Location::try_from(leader.address()).unwrap().to_bytes();
        change(&leader, MemberChange::Move { node: leader.id(), address }).await;
        let moved = health(&leader).await.commit;
        while health(&follower).await.status.snapshot < moved {
            assert!(leader.call(async |service| service.write(1).await).await.unwrap().is_ok());
        }

        // Only its setup still names the removed node.
        restart(sim, &follower).await;
        sim.sleep(MINUTE + 5 * SECOND).await;
        assert!(!dials(sim, &follower).await);
    });
}

#[test]
fn a_dead_member_and_a_peer_outside_the_log_are_dialled() {
    scripted(async |sim| {
        let [leader, follower, dead] = with_dead_follower(sim, |setup| {
            calm(setup);
            if setup.options.identity.node == NodeId(1) {
                setup.options.add_peer(NodeId(9), "n9:7100".parse().unwrap());
            }
        })
        .await;
        let address = Location::try_from(leader.address()).unwrap().to_bytes();
        change(&leader, MemberChange::Move { node: leader.id(), address }).await;
        sim.sleep(MINUTE + 5 * SECOND).await;
        assert!(dials(sim, &leader).await && dials(sim, &follower).await);

        sim.heal_all();
        sim.sleep(MINUTE + 5 * SECOND).await;
        for node in [leader, follower, dead] {
            assert_eq!(dials(sim, &node).await, node.id() == NodeId(1));
        }
    });
}

#[test]
fn a_removal_that_is_not_committed_ends_no_dialling() {
    scripted(async |sim| {
        let [leader, follower, dead] = with_dead_follower(sim, calm).await;
        change(&leader, MemberChange::Demote { node: dead.id() }).await;
        sim.sleep(MINUTE).await;
        sim.inject(Fault::HungDisk(follower.host()));
        let remove = MemberChange::Remove { node: dead.id() };
        let removal = leader.call(async |service| service.change_members([remove]).await).await.unwrap();
        assert!(removal.is_err());
        assert_eq!(leader.call(async |service| service.members().len()).await, Ok(2));
        assert!(dials(sim, &leader).await);

        sim.heal(Fault::HungDisk(follower.host()));
        sim.sleep(3 * SECOND).await;
        assert!(!dials(sim, &leader).await);
    });
}
