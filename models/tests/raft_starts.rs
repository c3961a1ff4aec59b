//! Raft nodes that start for the first time, or that an operator starts with a wrong disk or configuration.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may fail loudly")]

use std::sync::atomic::{AtomicBool, AtomicU64};

use quorate::id::NodeId;
use quorate_check::check::{Level, Progress, RunOptions};
use quorate_check::simulate::{Campaign, Options, campaign};
use quorate_check::world::{Action, Limits, Mistake, Rules, Script};
use quorate_models::raft::{RaftSpec, protocol};

#[test]
fn only_an_emptied_disk_is_accepted_and_its_node_stays_out() {
    let limits = Limits { wrong_starts: Some(1), ..Limits::default() };
    let rules = Rules::new(RaftSpec::new(3, 2), limits);
    let world = rules.initial_worlds().remove(0);
    let says = |mistake| {
        let action = Action::WrongStart(NodeId(1), mistake, Script::new());
        let next = rules.apply_keeping_names(&world, &action).expect("it is possible");
        rules.describe(&world, &action, &next)
    };
    let emptied = says(Mistake::EmptyDisk);
    assert!(emptied.contains("accepted") && emptied.contains("-> new, recorded by 1 of 3"), "{emptied}");
    let other = says(Mistake::DiskOf(NodeId(2)));
    assert!(other.contains("refused") && other.contains("belong to n2"), "{other}");
    let alone = says(Mistake::OtherPeers);
    assert!(alone.contains("refused") && alone.contains("set up with the voters n0, n1, n2"), "{alone}");
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn the_worlds_of_new_and_emptied_disks_are_explored_to_the_end() {
    for name in ["first-start", "emptied-disk"] {
        let check =
            protocol().checks.into_iter().find(|check| check.name() == name).expect("a registered check");
        let report = check.run(Level::Quick, &RunOptions::default(), &Progress::default());
        println!("{name}: {} worlds, {:.1} s", report.unique, report.seconds);
        assert!(report.complete && report.holds_as_far_as_judged(), "{name}: {:#?}", report.violation);
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn seeds_with_mistakes_slow_links_and_lost_nodes_heal() {
    let options = Options { events: 1_000, canary: false };
    let plan = Campaign { seeds: 0..60, options, explained_max: 1, ..Campaign::default() };
    let report =
        campaign(&*protocol().simulation.unwrap(), &plan, &AtomicU64::new(0), &AtomicBool::new(false));
    assert!(report.failures.is_empty(), "{:?} {:#?}", report.failures, report.explained);
    let tally = report.tally;
    assert!(0 < tally.refused_starts && tally.refused_starts < tally.wrong_starts, "{tally:?}");
    assert!((4..20).contains(&tally.slow_disks) && (4..20).contains(&tally.slow_links), "{tally:?}");
    assert!(tally.lost_nodes > 0, "{tally:?}");
}
