//! Health, the graceful stop, and the quota on real stores.

use std::time::Duration;

use quorate::driver::service::{Condition, Event, Health, Obstacle};
use quorate::id::NodeId;
use quorate::raft::{MemberChange, Notice, Status, StoreId};
use quorate::replicated::{Cause, Error};
use quorate::time::Delay;

use super::{GATE, Host, Node, OLD, SLOW_KEY, put, read, stop, three};
use crate::tally::eventually;

/// The health of the leader, once it meets `wanted`.
fn of_leader(nodes: &[Node], what: &str, wanted: impl Fn(&Health) -> bool) -> Health {
    let mut found = None;
    eventually(what, || {
        found = nodes.iter().map(Node::health).find(|it| it.status.leader == Some(it.node) && wanted(it));
        found.is_some()
    });
    found.unwrap()
}

#[test]
fn a_leader_shows_the_lag_and_the_silence_of_a_dead_member() {
    let (_hosts, nodes) = three();
    // A write at a follower would open a session. The leader would then append the time so often that a slow disk always lags.
    let first = of_leader(&nodes, "one leads", Health::is_ready).node;
    put(&nodes[usize::try_from(first.0).unwrap() - 1], 0, 1);
    let all =
        |it: &Health| it.members.iter().all(|member| member.is_live == Some(true) && member.lag == Some(0));
    let leader = of_leader(&nodes, "all are up to date", all).node;
    let dead = usize::try_from(leader.0).unwrap() % 3;
    stop(&nodes[dead]);
    assert_eq!(
        (nodes[dead].health().condition, nodes[dead].health().status.leader),
        (Condition::Stopped, None)
    );
    (0..5).for_each(|key| _ = put(&nodes[(dead + 1) % 3], key, 1));
    let is_silent =
        |it: &Health| it.is_ready() && it.members.iter().filter(|it| it.is_live == Some(true)).count() == 2;
    let health =
        of_leader(&nodes, "one is silent", |it| is_silent(it) && it.members[dead].is_live == Some(false));
    let member = health.members[dead];
    // A later leader has no figures for it.
    assert!(member.lag.is_none_or(|lag| lag >= 5) && member.last_contact.is_none_or(|it| it.as_secs() >= 1));
    assert_eq!(member.waits_for, Some(Obstacle::Contact));
    assert!(health.to_string().contains(&format!("{}: voter, silent", member.node)), "{health}");
    let (page, labels) = (health.to_prometheus(), format!("cluster=\"1\",node=\"{}\"", health.node.0));
    for sample in [
        format!("quorate_ready{{{labels}}} 1"),
        format!("quorate_condition{{{labels},condition=\"ready\"}} 1"),
        format!("quorate_term{{{labels}}} {}", health.status.term.0),
        format!("quorate_member_live{{{labels},member=\"{}\"}} 0", member.node.0),
        format!("quorate_batches_total{{{labels}}} {}", health.metrics.batches),
    ] {
        assert!(page.lines().any(|line| line == sample), "{sample} in {page}");
    }
    stop(&nodes[(dead + 1) % 3]);
    eventually("no leader", || nodes[(dead + 2) % 3].health().condition == Condition::NoLeader);
}

#[test]
fn the_first_start_names_the_missing_node() {
    let hosts = [1, 2, 3].map(|id| Host::new(OLD, id));
    let nodes = [0, 1].map(|at| hosts[at].create(hosts[at].setup(&hosts)));
    let names = |node: &Node| matches!(node.health().condition, Condition::Registering { missing, .. } if missing == [NodeId(3)]);
    eventually("only the third is missing", || nodes.iter().all(names));
}

#[test]
fn a_promotion_says_what_it_waits_for_and_a_removal_shows() {
    let [first, second, third, nobody] = [1, 2, 3, 4].map(|id| Host::new(OLD, id));
    let nodes = [first.create(first.setup(&[]))];
    let change = |change: MemberChange| {
        eventually("changed", || nodes[0].change_members([change.clone()]).wait().is_ok());
    };
    let waits_for =
        |obstacle| of_leader(&nodes, "it waits", |it| it.members.last().unwrap().waits_for == Some(obstacle));
    let joining = second.join(&nodes[0], &nobody.address());
    waits_for(Obstacle::Contact);
    assert!(matches!(joining.health().condition, Condition::Joining { store: Some(_), .. }));
    let _mistyped = third.create(third.setup(&[]).joining());
    change(MemberChange::Add {
        node: third.id,
        store: StoreId(u64::MAX),
        address: third.address().to_bytes(),
    });
    waits_for(Obstacle::OtherStore);
    change(MemberChange::Remove { node: third.id });
    change(MemberChange::Move { node: second.id, address: second.address().to_bytes() });
    let is_voter =
        |it: Health| it.is_ready() && it.members.last().is_some_and(|it| it.status == Status::Voter);
    eventually("it is a ready voter", || is_voter(joining.health()));
    let nodes = [nodes[0].clone(), joining];
    let remove = |node: &Node| node.change_members([MemberChange::Remove { node: first.id }]).wait().is_ok();
    eventually("the first is removed", || {
        nodes[0].health().condition == Condition::Removed || {
            nodes.iter().any(remove);
            false
        }
    });
}

#[test]
fn health_answers_while_a_snapshot_is_loading() {
    let host = Host::new(OLD, 1);
    let setup = || {
        let mut setup = host.setup(&[]);
        (setup.config.raft.max_chunk_bytes, setup.config.raft.disk_timeout) = (1000, Duration::from_secs(2));
        setup
    };
    let node = host.create(setup());
    let index = put(&node, SLOW_KEY, 1);
    (0..8).for_each(|key| _ = put(&node, key, 3000));
    eventually("a snapshot", || node.health().status.snapshot > index);
    stop(&node);
    let gate = GATE.lock();
    let node = host.start(setup());
    let is_halfway =
        |it| matches!(it, Condition::Loading(chunks) if chunks.done > 0 && Some(chunks.done) < chunks.total);
    eventually("it shows its progress", || is_halfway(node.health().condition));
    eventually("it admits that it hangs", || matches!(node.health().condition, Condition::Stalled(_)));
    drop(gate);
    eventually("it is ready", || node.health().is_ready());
    assert_eq!(node.read_local(()).wait().unwrap().values.len(), 9);
}

#[test]
fn a_leader_that_stops_hands_over_and_answers_its_clients() {
    let hosts = [1, 2, 3].map(|id| Host::new(OLD, id));
    let nodes = hosts.each_ref().map(|host| {
        let mut setup = host.setup(&hosts);
        // Only the first node ever campaigns by itself, and the others would return the leadership to it.
        let timeout = Duration::from_secs(if host.id.0 == 1 { 1 } else { 1000 });
        setup.config.raft.election_timeout = Delay::between(timeout, timeout * 2);
        (setup.config.raft.disk_timeout, setup.config.raft.priority) =
            (timeout * 10, (host.id.0 == 1).into());
        host.create(setup)
    });
    of_leader(&nodes, "all reply", |it| it.members.iter().all(|member| member.lag == Some(0)));
    let replies: Vec<_> = (0..50).map(|key| nodes[0].write((key, Some(String::new())))).collect();
    nodes[0].shutdown_gracefully();
    assert_eq!(nodes[0].read(()).wait(), Err(Error::NotApplied(Cause::Stopped)));
    nodes[0].join().unwrap();
    replies.into_iter().for_each(|reply| _ = reply.wait().unwrap());
    assert_eq!(read(&nodes[1]).revision, 50);
}

#[test]
fn a_node_without_a_leader_stops_gracefully_too() {
    let [host, absent] = [1, 2].map(|id| Host::new(OLD, id));
    let mut setup = host.setup(&[absent]);
    setup.config.request_timeout = Duration::from_millis(300);
    let node = host.create(setup);
    let reply = node.read(());
    node.shutdown_gracefully();
    assert!(matches!(node.health().condition, Condition::Stopping | Condition::Stopped));
    node.join().unwrap();
    assert!(matches!(reply.wait(), Err(Error::NotApplied(_))));
}

#[test]
fn the_quota_measures_the_volume_and_follows_deletions() {
    let host = Host::new(OLD, 1);
    let node = host.create(host.setup(&[]));
    eventually("the volume is measured", || cfg!(not(unix)) || node.health().room_bytes.is_some());
    stop(&node);
    let mut setup = host.setup(&[]);
    (setup.config.max_disk_bytes, setup.config.raft.max_chunk_bytes) = (1 << 20, 1 << 16);
    (setup.config.raft.max_command_bytes, setup.config.compact_after_bytes) = (60_000, u64::MAX);
    let node = host.start(setup);
    let write = |key| node.write((key, Some("x".repeat(50_000)))).wait();
    assert_eq!((0..20).find_map(|key| write(key).err()), Some(Error::NotApplied(Cause::DiskFull(host.id))));
    eventually("health names the disk", || node.health().full_disk == Some(host.id));
    read(&node).values.into_keys().for_each(|key| _ = node.write((key, None)).wait().unwrap());
    eventually("there is room", || node.health().full_disk.is_none() && write(0).is_ok());
}

#[test]
fn the_leader_of_another_cluster_does_not_count() {
    let [own, foreign, host] = [1, 1, 2].map(|id| Host::new(OLD, id));
    let leaders = [&own, &foreign].map(|it| it.create(it.setup(&[])));
    let node = host.join(&leaders[0], &host.address());
    eventually("it is ready", || node.health().is_ready());
    let index = (0..50).map(|key| put(&leaders[1], key, 1)).max().unwrap();
    let add =
        MemberChange::Add { node: host.id, store: StoreId(u64::MAX), address: host.address().to_bytes() };
    leaders[1].change_members([add]).wait().unwrap();
    while !matches!(node.next_event().unwrap(), Event::Raft(Notice::Rejected { .. })) {}
    let steps = node.metrics().steps;
    eventually("an append follows", || node.metrics().steps > steps + 40);
    assert!(node.health().commit < index);
}
