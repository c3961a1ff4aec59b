//! The memory of a replica on a small device.

use quorate::durable::Image;

use crate::fixture::MTU;
use crate::links::{Path, SECOND};
use crate::service::{Load, Service};

/// The settings that the documentation of `WireOptions` names.
fn small() -> Service {
    Service::started(3, MTU, 7, |config| {
        config.compact_after_bytes = 8 << 10;
        config.raft.max_cached_entries = 32;
        config.raft.max_cached_bytes = 8 << 10;
        config.raft.trailing_entries = 32;
    })
}

/// The bytes of the heap that each node frees when it ends.
fn weigh(mut service: Service) -> Vec<u64> {
    // A disk in memory shares its entries with the node.
    service.sites.iter_mut().for_each(|site| site.image = Image::default());
    let nodes = service.sites.iter_mut().map(|site| site.node.take());
    nodes.map(|node| allocation_counter::measure(|| drop(node)).bytes_current.unsigned_abs()).collect()
}

#[test]
fn four_settings_keep_a_replica_at_16_kb() {
    let mut service = small();
    assert_eq!(service.write(1000, Load { per_second: 100, keys: 1, bytes: 10 }), 0);
    let bytes = weigh(service);
    assert!(bytes.iter().all(|bytes| (4000..=16 << 10).contains(bytes)), "{bytes:?}");
}

#[test]
fn fragments_of_lost_messages_are_freed() {
    let [without_loss, with_loss] = [0, 50].map(|loss_per_mille| {
        let mut service = small();
        service.set_paths(Path { loss_per_mille, ..Path::NEAR });
        service.write(200, Load { per_second: 100, keys: 1, bytes: 2000 });
        service.set_paths(Path::NEAR);
        service.run(25 * SECOND);
        weigh(service)[1]
    });
    assert!(with_loss < without_loss * 3 / 2, "{with_loss} bytes; without the loss, {without_loss}");
}
