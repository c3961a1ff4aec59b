//! A backup of shards while one replica has a wrong state.

use std::time::Duration;

use quorate::driver::sharding::RecoveryError;
use quorate::id::{ClusterId, NodeId};
use quorate::testing::simulation::{Sim, SimNode};

use super::backups::SlowFile;
use super::fixture::{Fixture, Member, launch, long_scenario, setup_of};
use super::journals::{Flaw, Journals};

/// One of these nodes leads the group.
#[test]
fn a_backup_of_shards_has_the_state_of_the_majority() {
    long_scenario(back_up_beside::<1>);
    long_scenario(back_up_beside::<2>);
    long_scenario(back_up_beside::<3>);
}

fn back_up_beside<const WRONG: u64>(sim: Sim) {
    sim.tolerate_node_errors();
    let old: Fixture = Fixture::with_program(3, |boot| {
        let flaw = Flaw::AddsToTokens((boot.me() == NodeId(WRONG)).into());
        launch(boot, setup_of(boot).with_state(Journals::with_flaw(flaw)))
    });
    old.node(WRONG).append(0).unwrap();
    // The replica takes its snapshot before the next comparison, and has diverged by the time that it sends the bytes.
    let early = old.node(WRONG).with(|node| node.backup_to(SlowFile(Duration::from_secs(3))));
    assert!(matches!(early, Err(RecoveryError::NoSnapshot(_))), "{early:?}");
    let bytes = old.node(WRONG).back_up();
    old.0.all().iter().for_each(SimNode::destroy);

    let node: Member = Fixture::restoring(1, ClusterId(2)).any();
    assert_eq!(node.with(|node| node.restore_from(&bytes[..])).unwrap().lost, []);
    assert_eq!(node.run(|node| node.read(0)), Ok(vec![0]));
}
