//! CRDTs: a phone and a laptop edit one shopping list while they cannot reach each other, and agree afterwards.
//!
//! ```text
//! cargo run --example crdt
//! ```
//!
//! Each device runs `AntiEntropy`, which stores its changes and exchanges them with the other.
//! `testing::Cluster` plays the network, the disks and the clock, so the story runs in virtual time and is the
//! same on every run.

use std::time::Duration;

use quorate::clock::Epoch;
use quorate::config::Member;
use quorate::crdt::sync::{AntiEntropy, Config, Incarnation, Notice, Request};
use quorate::crdt::{AddWinsSet, SetOp};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::testing::Cluster;

const PHONE: NodeId = NodeId(1);
const LAPTOP: NodeId = NodeId(2);

type Devices = Cluster<AntiEntropy<AddWinsSet<&'static str>>>;

fn main() {
    let mut devices = Devices::new(7);
    for me in [PHONE, LAPTOP] {
        let member = Member { me, config: Config::new(ClusterId(1), [PHONE, LAPTOP]).into() };
        // A real process picks a random epoch at each start, so that its changes never reuse an earlier id.
        devices.add(me, Incarnation { member, epoch: Epoch(me.0) });
    }

    println!("The phone adds milk and eggs.");
    change(&mut devices, PHONE, SetOp::Add("milk"));
    change(&mut devices, PHONE, SetOp::Add("eggs"));
    assert_eq!(sync_and_show(&mut devices), [["eggs", "milk"]; 2]);

    println!("The phone goes offline. It adds bread, and milk once more. The laptop removes milk and eggs.");
    devices.network.partition([PHONE]);
    change(&mut devices, PHONE, SetOp::Add("bread"));
    change(&mut devices, PHONE, SetOp::Add("milk"));
    change(&mut devices, LAPTOP, SetOp::Remove("milk"));
    change(&mut devices, LAPTOP, SetOp::Remove("eggs"));
    assert_eq!(sync_and_show(&mut devices), [vec!["bread", "eggs", "milk"], vec![]]);

    println!("The phone's battery runs out. Later it restarts from its disk, and is online again.");
    devices.restart(PHONE);
    devices.network.heal();
    assert_eq!(sync_and_show(&mut devices), [["bread", "milk"]; 2]);

    // A removal only cancels the additions that its author had seen.
    println!("Milk stays, because the laptop had not seen the second addition when it removed the first.");
}

/// A change is acknowledged as soon as it is on the device's own disk. It waits for no other device.
fn change(devices: &mut Devices, device: NodeId, op: SetOp<&'static str>) {
    // Only last-writer-wins types use the wall clock.
    devices.request(device, Request::Change { id: RequestId(1), wall_ms: 0, op });
    devices.expect_notice(device, |notice| matches!(notice, Notice::Changed { .. }));
}

/// Gives the devices time to exchange their changes, and returns the lists of the phone and the laptop.
fn sync_and_show(devices: &mut Devices) -> [Vec<&'static str>; 2] {
    devices.advance(Duration::from_secs(10));
    [("phone", PHONE), ("laptop", LAPTOP)].map(|(name, device)| {
        let items: Vec<_> = devices.machine(device).state().iter().copied().collect();
        println!("  {name:6} {items:?}");
        items
    })
}

#[test]
fn concurrent_edits_converge() {
    main();
}
