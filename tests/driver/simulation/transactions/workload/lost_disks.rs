//! Coordinators lose their disks under random faults, and start again under their old ids.
//!
//! The decisions on a lost disk are gone, so their branches stay prepared until an operator resolves them. But no
//! transfer may commit in one database and abort in another, and no caller may get a false verdict.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU32, Ordering};

use quorate::driver::transactions::{Outcome, Vote};
use quorate::testing::simulation::Simulation;

use super::super::databases::{Databases, LONGEST_LATENCY, State};
use super::{Bank, CLIENTS, COORDINATORS, LONGEST_PAUSE, REMOTE, coordinator_setup, server_setup};

const STARTS_PER_LOSS: u64 = 3;

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn a_new_disk_splits_no_transfer() {
    let paths = ["committed", "disk lost", "new disk refused", "commit waits for an operator"];
    Simulation::new(0..20).must_reach(paths).run(async |sim| {
        // A coordinator stops when it finds a branch that its store cannot have begun.
        sim.tolerate_node_errors();
        let bank = Bank { sim, databases: Databases::new(sim), transfers: RefCell::default() };
        let databases = bank.databases.clone();
        let all_losses = COORDINATORS.map(|_| AtomicU32::new(0));
        let coordinators = sim.nodes(COORDINATORS.len(), move |boot| {
            let losses = &all_losses[COORDINATORS.iter().position(|node| *node == boot.me()).unwrap()];
            if !boot.is_first() && sim.one_in(STARTS_PER_LOSS) {
                sim.count("disk lost");
                losses.fetch_add(1, Ordering::Relaxed);
            }
            let directory = format!("/disk-{}", losses.load(Ordering::Relaxed));
            let setup = coordinator_setup(boot, &databases)?.on_event(drop);
            // This fails unless the disk is new.
            _ = setup.create(&directory);
            Ok(setup.start(&directory)?)
        });
        let databases = bank.databases.clone();
        sim.nodes(REMOTE.len(), move |boot| {
            let (name, setup) = server_setup(boot)?;
            Ok(setup.on_event(drop).serve(name, databases.get(name), boot.directory())?)
        });
        sim.with_faults(sim.concurrently(CLIENTS, async |_| {
            while sim.faults_continue() {
                bank.burst(&coordinators.any()).await;
                sim.delay(LONGEST_PAUSE).await;
            }
        }))
        .await;
        sim.sleep(10 * LONGEST_LATENCY).await;
        judge(&bank);
    });
}

fn judge(bank: &Bank) {
    for (transfer, told) in (0..).zip(bank.transfers.borrow().iter()) {
        let branches = bank.databases.branches_of(transfer);
        let has = |state| branches.iter().any(|branch| branch.state == state);
        let commits = has(State::Committed) || told.outcomes.contains(&Outcome::Commit);
        let aborts = has(State::Aborted) || told.outcomes.contains(&Outcome::Abort);
        assert!(!(commits && aborts), "a transfer has two outcomes: {told:?}, {branches:?}");
        if commits && has(State::Voted(Vote::Yes)) {
            bank.sim.count("commit waits for an operator");
        }
    }
}
