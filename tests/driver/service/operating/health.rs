//! Health, the graceful stop, and the quota on real stores.

use quorate::driver::service::{Condition, Event, Health, Obstacle};
use quorate::id::NodeId;
use quorate::raft::{MemberChange, Notice, Status, StoreId};
use quorate::replicated::{Cause, Error};

use super::{Host, Node, OLD, put, read, stop};
use crate::loopback::eventually;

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
fn the_quota_measures_the_volume_and_follows_deletions() {
    let host = Host::new(OLD, 1);
    let node = host.create(host.setup(&[]));
    eventually("the volume is measured", || node.health().room_bytes.is_some());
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
