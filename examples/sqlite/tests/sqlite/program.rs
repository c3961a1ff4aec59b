//! The commands of the program.

use example_support::{Processes, free_ports, run};

use crate::processes::{Cluster, NODES, PROGRAM, output, send};

/// Repeats a transfer to ada until it is acknowledged, and returns her balance. An attempt without an answer may count too.
fn pay_ada(cluster: &Cluster, node: u16) -> i64 {
    let pay = || {
        send(cluster.client_port(node), "transfer bank ada 5 salary")
            .strip_prefix("ok -")?
            .trim()
            .parse()
            .ok()
    };
    cluster.processes.wait("a transfer", pay).unwrap()
}

#[test]
fn one_command_starts_three_nodes() {
    let root = tempfile::tempdir().unwrap();
    let port = free_ports(7);
    let processes = Processes::new(PROGRAM, root.path());
    let data = root.path().join("data").display().to_string();
    processes.start("cluster", ["cluster", &data, "--port", &port.to_string()]).unwrap();
    let expect = |node: u16, request: &str, answer: &str| {
        let address = format!("127.0.0.1:{}", port + node);
        let ask = || output(&["send", &address, request]).filter(|found| found.starts_with(answer));
        processes.wait(answer, ask).unwrap();
    };
    expect(1, "transfer bank ada 5 salary", "ok -");
    expect(2, "transfer ada bob 900 rent", "refused: CHECK constraint failed: covered");
    expect(3, "balance bob", "ok 0");
    expect(3, "transfer ada bob much rent", "invalid");

    processes.kill(["cluster"]);
    let have_ended = || NODES.into_iter().all(|node| send(port + node, "") == "failed").then_some(());
    processes.wait("the nodes to end with their parent", have_ended).unwrap();
}

#[test]
fn a_backup_and_a_survivor_each_found_a_new_cluster() {
    let cluster = Cluster::start();
    let early = pay_ada(&cluster, 1);
    let backup = cluster.root.path().join("backup").display().to_string();
    cluster
        .processes
        .wait("a backup", || output(&["backup", &backup, "--dir", &cluster.directory(2)]))
        .unwrap();
    assert!(output(&["verify", &backup]).unwrap().contains("is intact"));
    let late = pay_ada(&cluster, 3);

    let survivor = cluster.directory(3);
    assert!(cluster.operate(&["recover", "--from", &survivor], 5).is_err(), "the survivor runs");
    if cfg!(unix) {
        cluster.processes.stop(1).unwrap();
    }
    cluster.processes.kill(NODES);
    assert!(output(&["verify", &survivor]).unwrap().contains("quorate.state was not read"));

    let refusal = cluster.operate(&["restore", &backup, "--with", &survivor], 4).unwrap_err();
    assert!(refusal.contains("--accept-loss"), "{refusal}");
    cluster.operate(&["restore", &backup], 4).unwrap();
    let refusal = cluster.operate(&["recover", "--from", &survivor, "--salvage"], 5).unwrap_err();
    assert!(refusal.contains("--salvage does not work"), "{refusal}");
    // Without --from, the command recovers the node's own directory.
    std::fs::rename(survivor, cluster.directory(5)).unwrap();
    cluster.operate(&["recover", "--backup", &backup], 5).unwrap();

    for (node, expected) in [(4, early..late), (5, late..i64::MAX)] {
        cluster.start_node(node);
        let balance = cluster.balance(node, "ada");
        assert!(expected.contains(&balance), "node {node} has {balance}, and not {expected:?}");
        assert!(pay_ada(&cluster, node) > balance);
    }
    add_node_6(&cluster);
}

/// The log of a recovered cluster lacks the old entries, so a new member needs a copy.
fn add_node_6(cluster: &Cluster) {
    cluster.operate(&["init", "--join"], 6).unwrap();
    cluster.start_node(6);
    let store = || {
        let json = output(&["status", "--json", "--dir", &cluster.directory(6)])?;
        Some(json.split_once("\"store\":\"")?.1.split_once('"')?.0.to_owned())
    };
    let store = cluster.processes.wait("the store of the new node", store).unwrap();
    let member = format!("6={}", cluster.address(6));
    let add = ["members", "add", &member, "--store", &store, "--timeout=120", "--dir", &cluster.directory(5)];
    run(PROGRAM, add).unwrap();
    let balance = cluster.balance(5, "ada");
    assert!(pay_ada(cluster, 6) > balance);
    assert!(cluster.generation(6) > 1);
}
