//! Nodes restart from their saved layout.

use quorate::sharding::Layout;

use super::*;

#[test]
fn a_new_address_outlasts_the_setups_of_the_others() {
    let mut fixture = Fixture::new(3, |_| {});
    fixture.kill(2);
    let outdated = fixture.setup(1, &[2, 3]);
    let _old = fixture.listeners.insert(2, TcpListener::bind("127.0.0.1:0").unwrap());
    assert_eq!(fixture.start(2).write(count(0)).wait(), Ok(1));
    let address = fixture.listeners[&2].local_addr().unwrap().to_string();
    eventually("the address is saved", || {
        saved_layout(&fixture, 1).node(NodeId(2)).is_some_and(|node| *node.address == address)
    });
    [1, 3].into_iter().for_each(|id| fixture.kill(id));
    assert_eq!(fixture.run(1, outdated).write(count(0)).wait(), Ok(2));
}

/// The file has the disk's id, the founders, the outdated addresses, the layout, and the identity with its seal.
fn saved_layout(fixture: &Fixture, id: u64) -> Layout {
    identity::saved(fixture, id).unwrap().0.3
}

#[test]
fn the_saved_layout_of_this_release_is_read() {
    let golden =
        std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../data/golden/sharding/node-layout.bin");
    if !golden.exists() && std::env::var_os("QUORATE_BLESS").is_some() {
        let fixture = Fixture::new(2, |_| {});
        eventually("the shards are saved", || saved_layout(&fixture, 1).shard_count() == 2);
        std::fs::copy(fixture.directory(1).join("layout"), &golden).unwrap();
    }
    let fixture = Fixture::new(0, |_| {});
    // The setup replaces the saved address of the other node.
    let setup = fixture.setup(1, &[2]);
    setup.create(fixture.directory(1)).unwrap();
    std::fs::copy(golden, fixture.directory(1).join("layout")).unwrap();
    let layout = fixture.run(1, setup).layout();
    assert_eq!(layout.shards().map(|shard| shard.group.0).collect::<Vec<_>>(), [1, 2]);
    assert_eq!(
        (layout.voters(), &*layout.node(NodeId(2)).unwrap().label),
        (&[NodeId(1), NodeId(2)][..], "clients-2")
    );
}
