//! The commands on three nodes of sagas.

use std::process::Command;

use example_support::wait;
use serde_json::Value;

use crate::cluster::{Cluster, assert_contains, exchange};

fn await_order(cluster: &Cluster, at: u16, key: &str, status: &str) {
    wait(status, || exchange(cluster.client_port(at), &format!("{key}\n")).filter(|it| it.contains(status)));
}

#[test]
fn an_operator_settles_pivots_and_reads_the_last_disk() {
    let mut cluster = Cluster::empty();
    cluster.program = "shop";
    cluster.found(3, |_| String::new());
    for key in ["paid", "unpaid", "open"] {
        await_order(&cluster, 1, key, "Stuck");
    }
    wait("the first error", || (1..=3).find(|id| cluster.processes.log(id).contains("a step has failed")));

    cluster.fails("sagas resolve paid charge --dir @1", "required");
    cluster.fails("sagas resolve paid charge --done --without-effect --dir @1", "cannot be used with");
    cluster.fails("sagas resolve paid charge --done --dir @1", "\"charge\" returns u32");
    cluster.fails("sagas resolve paid chrage --done --dir @1", "no such step");
    cluster.fails("sagas resolve paid charge --undone --dir @1", "only a stuck compensation");
    assert_contains(&cluster.succeeds("sagas resolve paid charge --done --result 17 --dir @1"), "Completed");
    cluster.succeeds("sagas resolve unpaid charge --without-effect --dir @1");
    await_order(&cluster, 1, "unpaid", "Compensated");

    // A node that has led has all that was committed before.
    let last = wait("a hand-over", || {
        let leader = cluster.leader(&[1, 2, 3]);
        let next = leader % 3 + 1;
        let output = cluster.run(&format!("members lead {next} --dir @{leader}")).ok()?;
        assert_contains(&output, &format!("node {next} leads"));
        Some(next)
    });
    cluster.processes.kill([1, 2, 3]);
    let mut list = Command::new(env!("CARGO_BIN_EXE_operated"));
    let output =
        list.args(["shop", "sagas", "list", "--dir"]).arg(cluster.path(&last.to_string())).output().unwrap();
    assert_contains(
        &String::from_utf8_lossy(&output.stderr),
        "may lag, and may hold entries that never committed",
    );
    let saga: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!([&saga["key"], &saga["status"]], ["open", "Stuck"]);
    assert_eq!(saga["call_keys"]["charge"]["step"], saga["stuck_calls"]["charge"]);
    cluster.fails("sagas list --dir @9", "no node answers");
}

#[test]
fn an_operator_recovers_a_cluster_and_releases_its_sagas() {
    let mut cluster = Cluster::empty();
    cluster.program = "shop";
    cluster.found(1, |_| String::new());
    for key in ["paid", "unpaid"] {
        await_order(&cluster, 1, key, "Stuck");
    }
    cluster.fails("sagas lift-hold --dir @1", "does not come from a recovery");
    let recover = format!("recover {} --cluster 2", cluster.node(1));
    cluster.fails(&recover, "open in another process");
    cluster.processes.kill([1]);
    assert_contains(&cluster.succeeds(&format!("{recover} --plan")), "chosen");
    cluster.fails(&format!("{recover} --with @9"), "--accept-loss");
    assert_contains(&cluster.create("recover", 1, "--cluster 2"), "Open sagas on hold: 2.");
    cluster.start(1);
    cluster.await_ready(1);

    // The new member restores the snapshot, and forwards all the commands below.
    let store = cluster.prepare(2, "--cluster 2");
    cluster.change(&[1], &format!("add {} --store {store} --timeout 100", cluster.named(2))).unwrap();
    cluster.await_ready(2);
    std::fs::write(cluster.path("bank"), "").unwrap();
    for key in ["cancelled", "new", "late"] {
        await_order(&cluster, 2, key, "Held");
    }
    cluster.fails("sagas retry paid --dir @2", "is held");
    cluster.fails("sagas cancel new --dir @2", "is held");
    cluster.fails("sagas resolve new charge --done --result 17 --dir @2", "another step comes first");
    for finding in [
        "resolve paid charge --done --result 17",
        "resolve unpaid charge --without-effect",
        "resolve cancelled reserve --done",
        "cancel cancelled --held",
        "resolve cancelled reserve --undone",
    ] {
        assert_contains(&cluster.succeeds(&format!("sagas {finding} --dir @2")), "Held");
    }
    assert_contains(&cluster.succeeds("sagas release paid --dir @2"), "Completed");
    assert_contains(&cluster.succeeds("status --dir @2"), "sagas lift-hold");
    for key in ["unpaid", "cancelled", "new"] {
        cluster.succeeds(&format!("sagas release {key} --dir @2"));
    }
    for (key, status) in
        [("unpaid", "Compensated"), ("cancelled", "Compensated"), ("new", "Completed"), ("later", "Held")]
    {
        await_order(&cluster, 2, key, status);
    }
    cluster.succeeds("sagas lift-hold --dir @2");
    await_order(&cluster, 2, "after", "Completed");
    assert!(!cluster.succeeds("status --dir @1").contains("sagas lift-hold"));
    assert_eq!(
        cluster.succeeds("sagas list --stuck --dir @2").lines().count(),
        2,
        "`late` and `later` stay held"
    );
}

#[test]
fn an_operator_replaces_a_node_and_resolves_stuck_sagas() {
    let mut cluster = Cluster::empty();
    cluster.program = "shop";
    cluster.found(3, |_| String::new());
    for (at, key) in [(1, "a"), (2, "b"), (3, "c")] {
        await_order(&cluster, at, key, "Stuck");
    }
    wait("the event", || (1..=3).find(|id| cluster.processes.log(id).contains("needs an operator: \"a\"")));
    let leader = wait("a leader that counts three stuck sagas", || {
        let leader = cluster.leader(&[1, 2, 3]);
        let metrics = exchange(cluster.metrics_port(leader), "GET /metrics HTTP/1.1\r\n\r\n")?;
        let gauge = format!("quorate_sagas_needing_operator{{cluster=\"1\",node=\"{leader}\"}} 3");
        metrics.contains(&gauge).then_some(leader)
    });

    let lost = leader % 3 + 1;
    cluster.processes.kill([lost]);
    let store = cluster.prepare(4, "");
    let replace = format!("replace {lost} --with {} --store {store} --timeout 100", cluster.named(4));
    assert_contains(&cluster.change(&[1, 2, 3], &replace).unwrap(), "node 4 has replaced");
    cluster.await_ready(4);

    assert_eq!(cluster.succeeds("sagas list --stuck --dir @4").lines().count(), 3);
    let second: Value =
        serde_json::from_str(&cluster.succeeds("sagas list --after 1 --limit 1 --json --dir @4")).unwrap();
    assert_eq!(second["key"], "b");
    assert_eq!(second["steps"][1]["last_error"], "the bank is closed");
    assert_contains(
        &cluster.succeeds("sagas show a --dir @4"),
        "charge   Stuck         calls 1, last error \"the bank is closed\"",
    );
    let call_key = second["stuck_calls"]["charge"].as_str().unwrap();
    assert_contains(&cluster.succeeds("sagas show b --dir @4"), &format!("under the call key {call_key}"));
    cluster.fails("sagas show z --dir @4", "no saga has this key");
    cluster.fails("sagas cancel a --dir @4", "too late");
    cluster.fails("sagas list", "--dir is missing");

    std::fs::write(cluster.path("bank"), "").unwrap();
    cluster.succeeds("sagas retry a --dir @4");
    await_order(&cluster, 4, "a", "Completed");
    cluster.fails("sagas retry a --dir @4", "not stuck");
    assert_contains(&cluster.succeeds("sagas give-up b charge --dir @4"), "may remain: reserve, charge");
    assert_eq!(cluster.succeeds("sagas list --dir @4").lines().count(), 1);
    assert_eq!(cluster.succeeds("sagas list --all --dir @4").lines().count(), 3);

    let (_, closed_pipe) = std::io::pipe().unwrap();
    let mut list = Command::new(env!("CARGO_BIN_EXE_operated"));
    list.args(["shop", "sagas", "list", "--dir"]).arg(cluster.path("4"));
    assert!(list.stdout(closed_pipe).status().unwrap().success());

    // The remaining majority includes the new node.
    cluster.processes.stop(leader).unwrap();
    await_order(&cluster, 4, "d", "Completed");
    cluster.fails(&format!("run {} --max-disk-bytes 9", cluster.options[&leader]), "sagas have no quota");
    cluster.fails(&format!("run {} --stay-at-version 0", cluster.options[&leader]), "its own version");
}
