//! The event loop of the last release.

#[path = "programs.rs"]
pub mod programs;

use old as quorate;
use old::durable::Identity;
use old::node::{WireAction, WireOptions};
use old::time::Time;

use crate::cluster::{MAX_PACKET_BYTES, Packets, World};
pub use programs::start;
use programs::{Program, Running};

fn options(identity: Identity, seed: u64) -> WireOptions {
    WireOptions::new(identity, MAX_PACKET_BYTES, seed)
}

fn serve<P: Program>(running: &mut Running<P>, packets: Packets, world: &mut World) -> Packets {
    let Running { me, node, disk, requests } = running;
    let now = Time(world.now);
    for (_, packet) in packets {
        node.receive(None, &packet, now).expect("the last release can read each packet");
    }
    let mut sent = Vec::new();
    while let Some(action) = node.poll(now) {
        match action {
            WireAction::Send { to, packet, .. } => sent.push((to.0, packet)),
            WireAction::Write(records) => {
                records.iter().for_each(|record| disk.apply(record.clone()).unwrap());
                node.written(records);
            }
            WireAction::Load { log, from, upto } => {
                node.loaded(log, from, disk.range(log, from..=upto).cloned().collect(), now);
            }
            WireAction::Measure => {}
            WireAction::Notify(notice) => requests.extend(P::on_notice(*me, notice, world)),
            WireAction::Unsendable { error, .. } => panic!("{me}: {error}"),
        }
    }
    sent
}
