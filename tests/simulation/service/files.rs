//! Files that cannot be opened, and files that a tool replaces or deletes.

use quorate::testing::simulation::Fault;

use super::damage::{WRITES, assert_has, compacting, write};
use super::fixture::{SECOND, cluster, health, scripted};
use super::journal::Journal;

#[cfg(unix)]
#[test]
fn two_seconds_without_a_descriptor_do_no_harm() {
    scripted(async |sim| {
        let node = cluster::<Journal>(sim, 1, compacting).any();
        write(&node, 0..1).await;
        let fault = Fault::NoDescriptors(node.host());
        let heal = async || {
            sim.sleep(2 * SECOND).await;
            sim.heal(fault);
        };
        sim.inject(fault);
        super::both(sim, &heal, async || write(&node, 1..WRITES).await).await;
        sim.inject(fault);
        let read_page = async || _ = node.call(async |it| it.read_page(0).await).await.unwrap().unwrap();
        super::both(sim, &heal, read_page).await;
        assert_has(&node, WRITES).await;
        assert_eq!((node.starts(), health(&node).await.metrics.damage_found), (1, 0));
    });
}
