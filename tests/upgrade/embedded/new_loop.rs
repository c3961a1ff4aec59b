//! The event loop of `old_loop.rs` after the steps of the release note.

#[path = "programs.rs"]
pub mod programs;

use new as quorate;
use new::durable::Identity;
use new::id::NodeId;
use new::node::{WireAction, WireOptions};
use new::time::Time;

use crate::cluster::{MAX_PACKET_BYTES, Packets, World};
pub use programs::start;
use programs::{Program, Running};

fn options(identity: Identity, seed: u64) -> WireOptions {
    WireOptions::with_seed(identity, MAX_PACKET_BYTES, seed)
}

fn serve<P: Program>(running: &mut Running<P>, packets: Packets, world: &mut World) -> Packets {
    let Running { me, node, disk, requests } = running;
    let now = Time(world.now);
    for (from, packet) in packets {
        node.receive(NodeId(from), &packet, now);
    }
    let mut sent = Vec::new();
    while let Some(action) = node.poll(now) {
        match action {
            WireAction::Send { to, packet, .. } => sent.push((to.0, packet)),
            WireAction::Store(job) => node.done(job.run(disk).unwrap(), now),
            WireAction::Notify(notice) => requests.extend(P::on_notice(*me, notice, world)),
            WireAction::Warn(warning) => panic!("{me}: {warning}"),
        }
    }
    sent
}
