//! Clusters of the included driver upgrade node by node under load, on real sockets and directories.
//!
//! The programs in `nodes/` are compiled twice, once against each release. So they also show that a program
//! for the last release needs no other changes than those that the two modules below make.
#![allow(clippy::duplicate_mod, reason = "each release needs its own copy of the programs")]

mod client;
mod cluster;
#[path = "../history.rs"]
mod history;
mod outside;

#[path = "nodes"]
mod old_nodes {
    use old as quorate;

    pub mod calls;
    pub mod crdts;
    pub mod lists;
    pub mod registers;
    pub mod sagas;
    pub mod shared;
    pub mod transactions;

    fn step_key(step: &quorate::driver::sagas::Step<crate::history::Item>) -> String {
        step.idempotency_key()
    }

    /// Low limits, so that the upgraded nodes find compacted logs and collected tombstones.
    fn tune_crdts(config: &mut quorate::crdt::sync::Config) {
        config.max_log_entries = 32;
        config.collect_after_events = 32;
    }

    /// Small blocks, so that the upgraded nodes find an archive.
    fn tune_sagas(config: &mut quorate::saga::workflow::Config) {
        config.sagas_per_block = 16;
    }
}

#[path = "nodes"]
mod new_nodes {
    use new as quorate;

    pub mod calls;
    pub mod crdts;
    pub mod lists;
    pub mod registers;
    pub mod sagas;
    pub mod shared;
    pub mod transactions;

    fn step_key(step: &quorate::driver::sagas::Step<crate::history::Item>) -> String {
        step.step_key()
    }

    // These settings are private in this release.
    fn tune_crdts(_: &mut quorate::crdt::sync::Config) {}
    fn tune_sagas(_: &mut quorate::saga::workflow::Config) {}
}

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use client::FrontEnd;
use cluster::{Cluster, Node, retry};
use history::Release::{self, Held, New, Old};
use history::{NEW_LEVEL, OLD_LEVEL};
use outside::{Accounts, PARKED, SagaNode, Shop};

/// Founds a cluster whose nodes start with this function of `nodes/`.
macro_rules! cluster {
    ($founders:expr, $module:ident::$start:ident $(, $outside:ident)?) => {
        Cluster::new($founders, move |boot| {
            Ok(match boot.release {
                Old => old_nodes::$module::$start(boot $(, &$outside)?)? as _,
                Held | New => new_nodes::$module::$start(boot $(, &$outside)?)? as _,
            })
        })
    };
}

/// Upgrades with the level held, rolls back, and upgrades for good. The last round opens stores of the new level.
fn upgrade_with_level(cluster: &Cluster<dyn Node>) {
    cluster.roll(Held);
    cluster.await_level(OLD_LEVEL);
    cluster.roll(Old);
    cluster.roll(New);
    cluster.await_level(NEW_LEVEL);
    cluster.roll(New);
}

/// For a family in which this release adds no level, so that it can always be rolled back.
fn upgrade_and_roll_back(cluster: &Cluster<dyn Node>) {
    [New, Old, New].into_iter().for_each(|release| cluster.roll(release));
}

#[test]
fn a_service_upgrades_and_rolls_back() {
    upgrade_with_level(&cluster!(&[Old; 3], lists::service));
}

#[test]
fn shards_move_while_they_upgrade_and_roll_back() {
    upgrade_with_level(&cluster!(&[Old; 3], lists::shards));
}

#[test]
fn a_remote_client_writes_once_through_an_upgrade() {
    let front_end = FrontEnd::new();
    let cluster = Cluster::<dyn Node>::new(&[Old; 3], move |boot| match boot.release {
        Old => Ok(old_nodes::lists::service(boot)? as _),
        Held | New => front_end.start_node(boot),
    });
    cluster.roll(Held);
    cluster.roll(New);
    cluster.await_level(NEW_LEVEL);
    cluster.roll(New);
}

/// A round restarts the coordinator first. So the upgrade has a new coordinator with an old participant, and
/// the rollback has the reverse.
fn upgrade_transactions(founders: &[Release]) {
    let accounts = Accounts::default();
    upgrade_and_roll_back(&cluster!(founders, transactions::start, accounts));
}

#[test]
fn transactions_upgrade_and_roll_back() {
    upgrade_transactions(&[Old; 2]);
}

#[test]
fn replicated_transactions_upgrade_and_roll_back() {
    upgrade_transactions(&[Old; 4]);
}

#[test]
fn transactions_run_on_new_stores_of_mixed_releases() {
    for founders in [[New, Old], [Old, New]] {
        let accounts = Accounts::default();
        let cluster: Cluster<dyn Node> = cluster!(&founders, transactions::start, accounts);
        cluster.roll(New);
    }
}

/// The store of a CRDT cannot be rolled back. The first round gives the old replicas epochs to prune.
#[test]
fn crdts_converge_while_they_upgrade() {
    let clusters: [Cluster<dyn Node>; 2] =
        [cluster!(&[Old; 3], crdts::list), cluster!(&[Old; 3], crdts::counters)];
    for cluster in clusters {
        [Old, New, New].into_iter().for_each(|release| cluster.roll(release));
    }
}

#[test]
fn registers_upgrade_and_roll_back() {
    upgrade_and_roll_back(&cluster!(&[Old; 3], registers::start));
}

#[test]
fn calls_upgrade_and_roll_back() {
    let runs = Arc::default();
    upgrade_and_roll_back(&cluster!(&[Old; 2], calls::start, runs));
}

#[test]
fn sagas_in_one_directory_finish_after_an_upgrade() {
    upgrade_sagas(&[Old]);
}

#[test]
fn sagas_on_three_nodes_finish_after_an_upgrade() {
    upgrade_sagas(&[Old; 3]);
}

/// The last release leaves a saga in each state. They stay there through an upgrade, a rollback and another
/// upgrade, and then finish. After each restart, `effects` checks that no call key has changed.
fn upgrade_sagas(founders: &[Release]) {
    let shop = Arc::<Shop>::default();
    let outside = Arc::clone(&shop);
    let cluster: Cluster<dyn SagaNode> = cluster!(founders, sagas::start, outside);
    let node = || cluster.nodes().next().unwrap();
    let await_status = |key: &str, expected: &str| {
        retry(key, || node().status(key).and_then(|it| if it == expected { Ok(()) } else { Err(it) }));
    };

    node().park();
    for release in [Held, Old, New] {
        PARKED.into_iter().for_each(|(key, parked, _)| await_status(key, parked));
        cluster.roll(release);
    }
    PARKED.into_iter().for_each(|(key, parked, _)| await_status(key, parked));
    if founders.len() > 1 {
        cluster.await_level(NEW_LEVEL);
    }
    shop.is_repaired.store(true, SeqCst);
    node().resume();
    // A paused saga continues only after a restart.
    cluster.roll(New);
    PARKED.into_iter().for_each(|(key, _, end)| await_status(key, end));
    node().effects(0).unwrap();

    // The check of the keys means something only for calls that both releases have made.
    let calls = shop.calls.lock().unwrap();
    let callers = |key: &str, action: &str| calls.get(&(key.into(), action.into())).map(|it| &it.callers);
    let charges =
        ["mid-call", "polling", "retrying", "paused", "trip", "doomed-trip"].map(|it| (it, "charge"));
    for (key, action) in charges.into_iter().chain([("compensating", "release"), ("stuck", "ship")]) {
        let callers = callers(key, action).unwrap();
        assert!(callers.contains(&Old) && callers.contains(&New), "{action} of {key}: {callers:?}");
    }
    assert!(callers("doomed-trip/stay/1", "cancel").is_some() && callers("trip/stay/1", "cancel").is_none());
}
