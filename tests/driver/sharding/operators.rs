//! Requests of operators, and their mistakes.

use quorate::driver::sharding::Objection;
use quorate::driver::{StartError, StoreError};
use quorate::sharding::{MapError, Shortfall};

use super::*;

#[track_caller]
fn objection(request: Pending<(), Error>) -> Objection {
    match wait(request) {
        Err(Error::Refused(objection)) => objection,
        other => panic!("expected a refusal, got {other:?}"),
    }
}

#[test]
fn ranges_split_move_and_merge_under_load() {
    let fixture = Fixture::new(3, |_| {});
    let node = fixture.node(2);
    wait(node.set_balancing(false)).unwrap();
    let load = Load::start(&fixture);
    let (lower, upper) = (owner(&node, 0), owner(&node, 100));
    let boundary = node.layout().shard(&key(100)).unwrap().range.start.clone();
    assert_eq!(
        objection(node.merge(boundary.clone())),
        Objection::Map(MapError::CannotMerge(boundary.clone()))
    );
    for _repeated in 0..2 {
        wait(node.split(key(40))).unwrap();
        wait(node.move_shard(key(40), upper)).unwrap();
    }
    assert_eq!(rest(&node).shards, 4);
    wait(node.merge(boundary)).unwrap();
    assert_eq!([39, 40, 100].map(|name| owner(&node, name)), [lower, upper, upper]);
    assert_eq!(node.layout().shard(&key(100)).unwrap().range.start, key(40));
    wait(node.move_shard(key(100), lower)).unwrap();
    assert_eq!(rest(&node).shards, 3);
    assert!(node.layout().is_retired(upper));
    load.verify(&node);
}

#[test]
fn one_founder_gains_replicas_as_nodes_join() {
    let fixture = Fixture::new(1, |_| {});
    let node = fixture.node(1);
    assert_eq!(node.write(count(0)).wait(), Ok(1));
    assert_eq!(rest(&node).shortfalls, [Shortfall::TooFewNodes { up: 1, needed: 3 }]);
    fixture.join(2, 1);
    let last = fixture.join(3, 1);
    assert_eq!(rest(&last).shortfalls, []);
    fixture.kill(1);
    assert_eq!(last.write(count(0)).wait(), Ok(2));
    wait(last.set_balancing(false)).unwrap();
}

#[test]
fn the_first_groups_span_failure_domains() {
    let fixture = Fixture::new(4, |setup| {
        let (rack, placeholder) = (
            setup.service.options.identity.node.0.div_ceil(2),
            Setup::new(ClusterId(1), NodeId(1), [(NodeId(1), "a:1")]),
        );
        *setup = std::mem::replace(setup, placeholder).in_domain(format!("rack-{rack}"));
        (setup.goals.replicas, setup.goals.max_moves) = (2, 0);
    });
    let layout = fixture.node(1).layout();
    let mut members = Vec::new();
    for (id, group) in layout.groups() {
        let racks: Vec<_> = group.members.iter().map(|node| &layout.node(*node).unwrap().domain).collect();
        assert!(racks.len() == 2 && racks[0] != racks[1], "{id} is in {racks:?}");
        members.extend(group.members.iter().map(|node| node.0));
    }
    members.sort_unstable();
    assert_eq!(members, [1, 1, 2, 2, 3, 3, 4, 4]);
}

#[test]
fn a_bad_setup_or_directory_is_refused() {
    let fixture = Fixture::new(0, |_| {});
    let (directory, setup) = (fixture.directory(1), || fixture.setup(1, &[]));
    let field = |setup: Setup| match setup.create(&directory) {
        Err(StartError::Options(error)) => error.field,
        other => panic!("expected invalid options, got {other:?}"),
    };
    let changed = |change: fn(&mut Setup)| {
        let mut setup = setup();
        change(&mut setup);
        setup
    };
    assert_eq!(field(changed(|setup| setup.goals.replicas = 0)), "goals.replicas");
    assert_eq!(field(changed(|setup| setup.timing.chunk_bytes = 0)), "timing.chunk_bytes");
    assert_eq!(
        field(changed(|setup| setup.timing.down_after = Duration::from_millis(1))),
        "timing.down_after"
    );
    assert_eq!(field(setup().joining()), "nodes");
    assert_eq!(field(Setup::new(ClusterId(1), NodeId(1), [(NodeId(1), "0.0.0.0:7100")])), "nodes");

    let store_error = || match setup().start::<Counters>(&directory) {
        Err(StartError::Store(error)) => error,
        other => panic!("expected an error of the store, got {other:?}"),
    };
    assert!(!Setup::exists(&directory) && matches!(store_error(), StoreError::Missing { .. }));
    setup().create(&directory).unwrap();
    assert!(Setup::exists(&directory) && setup().create(&directory).is_err());
    std::fs::write(directory.join("layout"), b"damaged").unwrap();
    assert!(matches!(store_error(), StoreError::Damaged { .. }));
}

#[test]
fn a_new_node_that_was_created_as_a_founder_is_refused() {
    let fixture = Fixture::new(3, |_| {});
    let mistaken = fixture.create(4, fixture.setup(4, &[1, 2, 3]));
    assert_eq!(objection(mistaken.ready()), Objection::NotJoining(NodeId(4)));
    assert!(mistaken.join().unwrap_err().to_string().contains("Setup::joining"));
    std::fs::remove_dir_all(fixture.directory(4)).unwrap();
    let node = fixture.join(4, 1);
    wait(node.drain(NodeId(1))).unwrap();
    rest(&node);
    assert_eq!(node.layout().voters(), [2, 3, 4].map(NodeId));
}

#[test]
fn every_node_names_the_leader_of_the_map() {
    let fixture = Fixture::new(3, |_| {});
    let (voter, other) = (fixture.node(1), fixture.join(4, 1));
    assert!(other.health().iter().all(|(group, _)| *group != quorate::sharding::MAP));
    eventually("both name the leader", || {
        let leader = voter.health()[0].1.status.leader;
        leader.is_some() && [&voter, &other].map(|node| node.leader_of(quorate::sharding::MAP)) == [leader; 2]
    });
}
