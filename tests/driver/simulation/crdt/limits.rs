//! A replica under more changes than its queues hold.

use std::time::Duration;

use quorate::crdt::MapOp;
use quorate::driver::crdt::{Error, Reply};
use quorate::testing::simulation::Fault;

use super::{Stock, counts, setup_of};

const INBOX: usize = 4;
const UNWRITTEN: usize = 8;
const CHANGES: usize = 16;
const PAUSE: Duration = Duration::from_millis(50);

#[test]
fn refused_changes_take_no_room_from_later_ones() {
    crate::scenario(0..2).run(async |sim| {
        let nodes = sim.nodes(1, |boot| {
            let mut setup = setup_of(boot);
            setup.options.limits.requests = INBOX;
            setup.config.set_max_unwritten(UNWRITTEN);
            Ok(setup.open::<Stock>(boot.directory())?)
        });
        let node = nodes.any();
        let script = node.call(async |replica| {
            let add = || replica.change(MapOp::Update(0, 1));
            assert_accepted(INBOX, (0..CHANGES).map(|_| add()).collect()).await;
            sim.sleep(PAUSE).await;

            // Single changes pass the inbox, and wait for the disk.
            sim.inject(Fault::HungDisk(node.host()));
            let mut replies = Vec::new();
            for _ in 0..CHANGES {
                replies.push(add());
                sim.sleep(PAUSE).await;
            }
            sim.heal_all();
            assert_accepted(UNWRITTEN, replies).await;
            assert_eq!(counts(replica)[&0], (INBOX + UNWRITTEN) as i128);
        });
        script.await.unwrap();
    });
}

/// Checks that the first `count` changes succeed, and that the replica is too busy for the others.
async fn assert_accepted(count: usize, replies: Vec<Reply>) {
    for (place, reply) in replies.into_iter().enumerate() {
        let expected = if place < count { Ok(()) } else { Err(Error::Busy) };
        assert_eq!(reply.await, expected, "change {place}, with room for {count}");
    }
}

#[test]
fn a_node_whose_disk_hangs_for_a_minute_is_not_running() {
    crate::scenario(0..1).run(async |sim| {
        let node = sim.nodes(1, |boot| Ok(setup_of(boot).open::<Stock>(boot.directory())?)).any();
        let script = node.call(async |replica| {
            sim.inject(Fault::HungDisk(node.host()));
            let change = replica.change(MapOp::Update(1, 1));
            sim.sleep(Duration::from_secs(50)).await;
            assert!(replica.health().is_running());
            sim.sleep(Duration::from_secs(20)).await;
            assert!(!replica.health().is_running());
            sim.heal_all();
            let _ = change.await;
            sim.sleep(Duration::from_secs(1)).await;
            assert!(replica.health().is_running());
        });
        script.await.unwrap();
    });
}
