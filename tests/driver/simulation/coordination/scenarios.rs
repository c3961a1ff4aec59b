//! Leases, locks and local views under scripted faults.

use std::time::Duration;

use quorate::coordination::jobs::{Job, Schedule};
use quorate::coordination::keyspace::{Get, KeyRange, KeyspaceError, Put};
use quorate::coordination::{Fence, FencingToken, LeaseTerms, RecipeError};
use quorate::driver::coordination::{CoordinationError, KeyspaceNode};
use quorate::id::NodeId;
use quorate::testing::simulation::{Fault, Sim};

use super::fixture::{MOMENT, NODES, Node, PATIENCE, SECOND, by_role, eventually, in_time, on_one_node};

const TTL: Duration = Duration::from_secs(5);
const HOUR: Duration = Duration::from_secs(3600);

/// Runs a script in the process of a follower. It also gets that follower, the leader, and the other follower.
pub fn at_a_follower(script: impl AsyncFn(Sim, &KeyspaceNode, [Node; NODES]) + Send + Sync + 'static) {
    crate::scenario(0..2).time_limit(PATIENCE).run(async move |sim| {
        let [leader, own, other] = by_role(sim, &sim.keyspace(NODES)).await;
        own.call(async |node| script(sim, node, [own.clone(), leader, other]).await).await.unwrap();
    });
}

#[test]
fn a_lease_ends_after_its_time_unless_it_is_kept() {
    on_one_node(async |sim, node| {
        let kept = node.keep_alive(TTL).await.unwrap();
        node.execute(Put::new("kept", "").lease(kept.id())).await.unwrap();
        let sent = sim.now();
        let lease = node.grant(TTL).await.unwrap();
        node.execute(Put::new("left", "").lease(lease)).await.unwrap();

        let mut watch = node.watch(KeyRange::all()).await.unwrap();
        assert_eq!(watch.next().await.unwrap().events[0].entry.key(), b"left");
        let life = sim.now() - sent;
        assert!((TTL..TTL + TTL / 10).contains(&life), "{life:?}");
        assert_eq!(node.renew(lease).await, Err(KeyspaceError::LeaseNotFound(lease).into()));
        assert!(node.get("kept").await.unwrap().is_some());
        node.revoke(kept.id()).await.unwrap();
        assert_eq!(sim.timeout(TTL / 3 + MOMENT, kept.ended()).await, Some(Ok(())));

        drop(node.keep_alive(HOUR).await.unwrap());
        sim.sleep(MOMENT).await;
        assert_eq!(node.status().await.unwrap().leases, 0);
    });
}

#[test]
fn a_dead_leader_is_succeeded_and_observers_follow() {
    at_a_follower(async |sim, node, [_, leader, _]| {
        let mut observer = node.observe("a");
        assert_eq!(observer.next().await, Ok(None));
        let lead = async |node: &KeyspaceNode| {
            let guard = node.campaign("a", "one").ttl(TTL).await.unwrap();
            sim.sleep(SECOND).await;
            guard.proclaim("two").await.unwrap();
            sim.sleep(SECOND).await;
            node.service().shutdown_now();
            assert!(matches!(guard.lost().await, Err(RecipeError::Unavailable(_))));
            assert!(!guard.is_valid());
            guard.token()
        };
        let campaign = node.campaign("a", "three");
        let successor = sim.spawn(async move {
            assert_eq!(observer.next().await.unwrap().unwrap().value(), b"one");
            let candidate = sim.spawn(campaign.into_future());
            assert_eq!(observer.next().await.unwrap().unwrap().value(), b"two");
            let guard = candidate.await.unwrap().unwrap();
            assert_eq!(observer.next().await.unwrap().unwrap().value(), b"three");
            guard.token()
        });
        let old = leader.call(lead).await.unwrap();
        leader.destroy();
        assert!(successor.await.unwrap() > old);
    });
}

#[test]
fn a_holder_renews_and_is_told_when_the_majority_is_gone() {
    at_a_follower(async |sim, node, [_, leader, other]| {
        let guard = node.lock("a").ttl(TTL).await.unwrap();
        assert_eq!(sim.timeout(TTL * 3 / 2, guard.lost()).await, None);
        leader.destroy();
        other.destroy();
        let deadline = sim.now() + guard.remaining();
        assert_eq!(guard.lost().await, Err(RecipeError::LeaseLost));
        assert!(!guard.is_valid());
        let notice = deadline - sim.now();
        assert!((TTL / 11..TTL / 10).contains(&notice), "{notice:?}");
    });
}

#[test]
fn a_late_reply_does_not_prolong_a_guard() {
    const DELAY: Duration = Duration::from_millis(100);
    at_a_follower(async |sim, node, [own, ..]| {
        sim.inject(Fault::SlowNetwork(own.host(), DELAY));
        let terms = LeaseTerms::new(TTL);
        let guard = node.lock("a").terms(terms).await.unwrap();
        let longest = TTL - 2 * terms.max_clock_error - 2 * DELAY;
        let end = sim.now() + TTL;
        while sim.now() < end {
            assert!(guard.is_valid());
            assert!(guard.remaining() <= longest, "the round trip is not deducted from the guard");
            sim.sleep(DELAY / 2).await;
        }
    });
}

#[test]
fn a_key_is_deleted_after_the_node_of_its_latest_call_died() {
    at_a_follower(async |sim, node, [.., other]| {
        let _guard = node.lock("a").ttl(HOUR).await.unwrap();
        eventually(sim, "the level is 2", async || node.health().status.level >= 2).await;
        let lease = node.grant(HOUR).await.unwrap();
        let mut first = node.enqueue("a", lease, "");
        assert_eq!(sim.timeout(MOMENT, &mut first).await, None);
        other.call(async |node| drop(sim.spawn(node.enqueue("a", lease, "")))).await.unwrap();
        sim.sleep(MOMENT).await;
        assert!(node.get(format!("a/{:x}", lease.0)).await.unwrap().unwrap().version() > 1);

        other.destroy();
        drop(first);
        sim.sleep(SECOND).await;
        assert_eq!(node.range(Get::prefix("a/")).await.unwrap().count, 1, "the waiting key remains");
    });
}

#[test]
fn a_restarted_node_shows_no_empty_view() {
    crate::scenario(0..2).run(async |sim| {
        let nodes = by_role(sim, &sim.keyspace(NODES)).await;
        nodes[0].call(async |node| node.put("leader", "db1").await).await.unwrap().unwrap();
        let kills = nodes.each_ref().map(|node| Fault::Kill(node.host()));
        kills.into_iter().for_each(|kill| sim.inject(kill));
        sim.heal(kills[0]);
        nodes[0].started().await;

        let has_key =
            async |node: &KeyspaceNode| node.view_local().await.map(|it| it.get(b"leader").is_some());
        let alone = nodes[0].call(has_key).await.unwrap();
        assert!(matches!(alone, Err(CoordinationError::Unavailable(_))), "{alone:?}");
        sim.heal(kills[1]);
        assert_eq!(nodes[0].call(has_key).await, Ok(Ok(true)));
    });
}

#[test]
fn a_watch_outlasts_a_start_without_a_majority() {
    crate::scenario(0..2).run(async |sim| {
        let nodes = by_role(sim, &sim.keyspace(NODES)).await;
        let revision = nodes[0].call(async |node| node.put("a", "one").await).await.unwrap().unwrap();
        nodes.iter().for_each(|node| sim.inject(Fault::Kill(node.host())));
        sim.heal(Fault::Kill(nodes[0].host()));
        nodes[0].started().await;

        let script = nodes[0].call(async |node| {
            let mut watch = node.watch_from("a", revision);
            // The node's own read of its history times out together with this read.
            assert!(node.view_local().await.is_err());
            sim.sleep(SECOND).await;
            sim.heal_all();
            let page = in_time(sim, "the watch has an event", watch.next()).await.unwrap();
            assert_eq!(page.events[0].entry.value(), b"one");
        });
        script.await.unwrap();
    });
}

#[test]
fn an_observer_watches_again_after_a_compaction() {
    at_a_follower(async |sim, node, [own, ..]| {
        let setting = node.setting::<u32>("a");
        let mut observer = setting.watch();
        assert_eq!(observer.next().await, Ok(None));
        setting.set(&1).await.unwrap();
        node.compact(setting.set(&2).await.unwrap()).await.unwrap();
        assert_eq!(observer.next().await, Ok(Some(2)));

        // A watch is local, while another listing would need the leader.
        setting.set(&3).await.unwrap();
        sim.sleep(MOMENT).await;
        sim.inject(Fault::Isolate(own.host()));
        assert_eq!(sim.timeout(MOMENT, observer.next()).await, Some(Ok(Some(3))));
    });
}

#[test]
fn each_released_permit_admits_the_next_waiter() {
    const PERMITS: u32 = 3;
    on_one_node(async |sim, node| {
        let mut queue = Vec::new();
        for _ in 0..4 * PERMITS {
            queue.push(sim.spawn(node.semaphore("a", PERMITS).ttl(HOUR).into_future()));
            sim.sleep(MOMENT).await;
        }
        let mut holders = Vec::new();
        for (round, waiter) in queue.into_iter().enumerate() {
            if holders.len() == PERMITS as usize {
                drop(holders.remove(round % holders.len()));
            }
            holders.push(sim.timeout(SECOND, waiter).await.expect("a permit is free").unwrap().unwrap());
        }
    });
}

#[test]
fn a_runner_waits_for_a_fast_clock_and_reports_it() {
    at_a_follower(async |sim, node, [.., other]| {
        let job = || Job::new("j", Schedule::every(HOUR).unwrap()).unwrap();
        sim.inject(Fault::ClockAhead(other.host(), 2 * HOUR));
        other.call(async |node| node.job(job()).await.map(drop)).await.unwrap().unwrap();
        let runner = node.job(job()).await.unwrap();
        assert!(runner.clock_lag().await.unwrap().abs_diff(2 * HOUR) < SECOND);
        assert!(sim.timeout(SECOND, runner.next_run()).await.is_none());
    });
}

#[test]
fn members_learn_the_announcements_of_each_other() {
    crate::scenario(0..2).run(async |sim| {
        let nodes = sim.nodes(NODES, |boot| {
            let mut setup = boot.service_setup();
            assert_eq!(setup.options.announce(&"x".repeat(513)).unwrap_err().field, "announcement");
            // The text looks like an address, and must not be dialled.
            setup.options.announce(&format!("clients:{}", boot.me().0))?;
            if boot.is_first() {
                setup.create(boot.directory())?;
            }
            Ok(KeyspaceNode::start(setup, boot.directory())?)
        });
        for node in by_role(sim, &nodes).await {
            let read =
                async |node: &KeyspaceNode| [1, 2, 3].map(|id| node.service().announcement(NodeId(id)));
            let texts = node.call(read).await.unwrap().map(Option::unwrap_or_default);
            assert_eq!(texts, ["clients:1", "clients:2", "clients:3"]);
        }
    });
}

#[test]
fn a_waiter_that_times_out_leaves_no_key_and_no_lease() {
    on_one_node(async |sim, node| {
        let _guard = node.lock("a").await.unwrap();
        // The short timeouts end while the lease or the key is being written.
        for timeout in [0, 100, 1_000, 3_000, 20_000, 5_000_000].map(Duration::from_micros) {
            let began = sim.now();
            assert_eq!(node.lock("a").ttl(HOUR).timeout(timeout).await.unwrap_err(), RecipeError::TimedOut);
            let waited = sim.now() - began;
            assert!((timeout..timeout + MOMENT).contains(&waited), "{waited:?} of {timeout:?}");
            sim.sleep(MOMENT).await;
            assert_eq!(node.range(Get::prefix("a/")).await.unwrap().count, 1);
            assert_eq!(node.status().await.unwrap().leases, 1);
        }
    });
}

/// The server answers `Lock` with the key and the revision of `enqueue_with_revision`. Its client then reads the key.
#[test]
fn a_guard_fences_off_the_remote_holder_before_it() {
    at_a_follower(async |sim, node, _| {
        let first = node.lock("door").await.unwrap();
        let lease = node.grant(TTL).await.unwrap();
        let remote = sim.spawn(node.enqueue_with_revision("door", lease, "").into_future());
        sim.sleep(SECOND).await;
        let embedded = sim.spawn(node.lock("door").into_future());
        sim.sleep(SECOND).await;
        first.release().await.unwrap();

        let (entry, header) = remote.await.unwrap().unwrap();
        let read = node.range(Get::new(KeyRange::key(entry.key())).max_create(header)).await.unwrap();
        let expired = FencingToken(read.entries[0].create_revision().0);
        let mut fence = Fence::default();
        fence.admit(expired).unwrap();

        let current = embedded.await.unwrap().unwrap().token();
        assert!(current < FencingToken(header.0), "the header would have done as a token");
        assert!(fence.admit(current).is_ok());
        assert!(fence.admit(expired).is_err());
    });
}
