//! Two clusters with one cluster id, and a reused address.

use std::collections::BTreeMap;
use std::sync::mpsc::channel;

use quorate::driver::{LinkErrorKind, OnLinkError};
use quorate::id::NodeId;
use quorate::sharding::Layout;
use quorate::wire;

use super::{Fixture, PATIENCE, count, eventually, wait};

type FirstFormat = (u64, Vec<NodeId>, BTreeMap<NodeId, String>, Layout);

/// The layout file, with the identity and its seal. `None` if it has the first format.
pub(super) fn saved(fixture: &Fixture, id: u64) -> Option<(FirstFormat, (Option<u64>, bool))> {
    let bytes = std::fs::read(fixture.directory(id).join("layout")).unwrap();
    wire::decode_with_checksum(&bytes, b"quorate sharding node 2").ok()
}

fn sealed_identity(fixture: &Fixture, id: u64) -> u64 {
    eventually("the seal is saved", || saved(fixture, id).is_some_and(|(_, (_, is_sealed))| is_sealed));
    saved(fixture, id).unwrap().1.0.unwrap()
}

#[test]
fn a_node_rejects_another_cluster_at_a_reused_address() {
    let [own, mut other] = [(); 2].map(|()| Fixture::new(2, |setup| setup.goals.replicas = 1));
    assert_ne!(sealed_identity(&own, 2), sealed_identity(&other, 1));
    [1, 2].into_iter().for_each(|id| own.kill(id));
    other.kill(1);
    other.listeners.insert(1, own.listeners[&1].try_clone().unwrap());
    let (report, reports) = channel();
    let mut setup = other.setup(1, &[2]);
    setup.service.options.on_link_error = OnLinkError::new(move |error| _ = report.send(error.kind));
    let stranger = other.run(1, setup);

    // The first counter belongs to the group of node 1.
    let node = own.start(2);
    let epoch = node.layout().epoch();
    let write = node.write(count(0));
    assert_eq!(reports.recv_timeout(PATIENCE), Ok(LinkErrorKind::OtherCluster));
    assert_eq!(stranger.read(0).wait(), Ok(0));
    assert_eq!(node.layout().epoch(), epoch);

    other.kill(1);
    own.start(1);
    assert_eq!(write.wait(), Ok(1));
}

#[test]
fn nodes_with_old_layout_files_acquire_the_identity() {
    let fixture = Fixture::new(3, |_| {});
    wait(fixture.node(1).set_balancing(false)).unwrap();
    fixture.join(4, 1);
    let identity = sealed_identity(&fixture, 1);
    assert_eq!(sealed_identity(&fixture, 4), identity);
    for id in 1..=4 {
        fixture.kill(id);
        let mut bytes = Vec::new();
        let (old, _) = saved(&fixture, id).unwrap();
        wire::encode_with_checksum(&old, b"quorate sharding node 1", usize::MAX, &mut bytes).unwrap();
        std::fs::write(fixture.directory(id).join("layout"), bytes).unwrap();
    }

    // Node 3 may still run the old release, so the others keep the format that it reads.
    let [.., node] = [1, 2, 4].map(|id| fixture.start(id));
    assert_eq!(node.write(count(0)).wait(), Ok(1));
    assert!([1, 2, 4].iter().all(|id| saved(&fixture, *id).is_none()));
    fixture.start(3);
    assert_eq!([1, 2, 3, 4].map(|id| sealed_identity(&fixture, id)), [identity; 4]);
}
