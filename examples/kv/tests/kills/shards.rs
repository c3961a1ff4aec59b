//! A cluster with shards: the replies of Redis Cluster, and the commands of an operator.

use std::net::SocketAddr;

use quorate::sharding::slot_of;

use crate::client::{masters, sections};
use crate::handshakes::replies;
use crate::processes::{Cluster, free_ports, output, refused, wait};

fn start(nodes: u16, spare: u16, options: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(nodes, free_ports(2 * (nodes + spare)));
    cluster.options = ["--sharded"].iter().chain(options).map(|word| (*word).to_owned()).collect();
    for node in 0..cluster.len() {
        cluster.init(node);
    }
    // Only `kv init` needs the option.
    cluster.options.remove(0);
    (0..cluster.len()).for_each(|node| cluster.spawn(node));
    (0..cluster.len()).for_each(|node| await_line(&cluster, node, "at rest"));
    cluster
}

fn await_line(cluster: &Cluster, node: usize, text: &str) {
    cluster.processes.wait(text, || cluster.log(node).contains(text).then_some(())).unwrap();
}

/// Repeats a request, and follows redirects, until it is applied.
fn follow(mut node: SocketAddr, request: &str) -> String {
    wait("a reply", || {
        let reply = replies(node, request);
        if let Some(redirect) = reply.strip_prefix("-MOVED ") {
            node = redirect.split_once(' ').unwrap().1.parse().unwrap();
            return None;
        }
        (!reply.ends_with("not applied")).then_some(reply)
    })
}

#[test]
fn requests_and_transactions_stay_within_a_slot() {
    let cluster = start(1, 0, &[]);
    let node = cluster.clients()[0];
    let cross = "-CROSSSLOT Keys in request don't hash to the same slot";
    let aborted = "-EXECABORT Transaction discarded because of previous errors.";
    for (requests, expected) in [
        ("SET a 1, SET b 2, INCR a, GET b, GET a", "+OK +OK :2 $1 2 $1 2"),
        ("MGET a b, MSET a 1 b 1, DEL a b, EXISTS a b, GET a", "CROSS CROSS CROSS CROSS $1 2"),
        ("MSET {u}a 1 {u}b 2, MGET {u}b {u}a, DBSIZE", "+OK *2 $1 2 $1 1 :4"),
        ("MULTI, INCR {u}a, PING, DEL {u}b, EXEC, GET b", "+OK +QUEUED +QUEUED +QUEUED *3 :2 +PONG :1 $1 2"),
        ("MULTI, INCR a, INCR b, EXEC, GET a", "+OK +QUEUED +QUEUED CROSS $1 2"),
        ("MULTI, INCR a, DEL a b, EXEC, GET a", "+OK +QUEUED CROSS ABORTED $1 2"),
        ("MULTI, DBSIZE, EXEC", "+OK -ERR Command not allowed inside a transaction ABORTED"),
        ("CLUSTER KEYSLOT somekey, CLUSTER KEYSLOT foo{hash_tag}", ":11058 :2515"),
        ("SET c 007, INCR c", "+OK -ERR value is not an integer or out of range"),
    ] {
        assert_eq!(
            replies(node, requests).replace(cross, "CROSS").replace(aborted, "ABORTED"),
            expected,
            "{requests}"
        );
    }
    let increments: Vec<_> = (0..600).map(|number| format!("INCR k{}", number % 200)).collect();
    let expected: Vec<_> = (0..600).map(|number| format!(":{}", number / 200 + 1)).collect();
    assert_eq!(replies(node, &increments.join(",")), expected.join(" "));
    assert!(replies(node, "CLUSTER NODES").contains(" myself,master - 0 0 "));
    assert!(replies(node, "CLUSTER NODES").contains(" connected 0-16383\n"), "adjacent shards are one range");
    assert!(replies(node, "CLUSTER INFO").contains("cluster_state:ok cluster_slots_assigned:16384"));
}

#[test]
fn commands_for_one_group_say_that_shards_lack_them() {
    let mut cluster = start(1, 0, &[]);
    let (directory, at) = (cluster.directory(0).display().to_string(), cluster.clients()[0].to_string());
    let node_options = cluster.args(0)[1..].join(" ");
    let refusal = |line: &str| refused(&line.split(' ').collect::<Vec<_>>());
    for line in [
        format!("members --dir {directory}"),
        format!("restore {directory}/backup {node_options}"),
        format!("recover {node_options}"),
        format!("drain 1 --force --at {at}"),
    ] {
        assert!(refusal(&line).contains("is not available with shards"), "{line}");
    }
    assert!(refusal(&format!("drain 1 --at {at}")).contains("add a node first"));
    assert!(
        refusal(&format!("join --at {at} {}", node_options.replace("node-0", "other")))
            .contains("choose a new number")
    );
    cluster.stop(0);

    let mut plain = Cluster::start(1);
    let (at, node_options) = (plain.clients()[0], plain.args(0)[1..].join(" "));
    assert!(refusal(&format!("join --at {at} {node_options}")).contains("has no shards"));
    plain.kill(0);
    assert!(refusal(&format!("node --sharded {node_options}")).contains("without shards"));
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_node_joins_and_another_drains_by_one_command_each() {
    let mut cluster = start(3, 1, &["--domain", "rack-{id}"]);
    let keys: Vec<_> = (0..100).map(|number| format!("key{number}")).collect();
    let first = cluster.clients()[0];
    keys.iter().for_each(|key| assert_eq!(follow(first, &format!("SET {key} {key}")), "+OK"));

    let new = cluster.add_seat();
    let mut args = cluster.args(new);
    args[0] = "join".to_owned();
    while let Some(peer) = args.iter().position(|word| word == "--peer") {
        args.drain(peer..peer + 2);
    }
    args.push(format!("--at={first}"));
    cluster.processes.start(new, &args).unwrap();
    await_line(&cluster, new, "at rest");
    let last = cluster.clients()[new];
    let held = sections(last, "shards").unwrap().remove("node_4").unwrap();
    let slots: u32 = held.split(['=', ',']).nth(5).unwrap().parse().unwrap();
    assert!((11_500..=13_000).contains(&slots), "three quarters of the slots: {held}");

    let elsewhere = keys
        .iter()
        .map(|key| (key, replies(last, &format!("GET {key}"))))
        .find(|(_, it)| it.starts_with("-MOVED"));
    let (key, redirect) = elsewhere.expect("a quarter of the keys is elsewhere");
    assert!(redirect.starts_with(&format!("-MOVED {} 127.0.0.1:", slot_of(key.as_bytes()))), "{redirect}");
    let transaction = replies(last, &format!("MULTI, SET {key} x, DEL {key}, EXEC, PING"));
    assert!(
        transaction.starts_with("+OK +QUEUED +QUEUED -MOVED ") && transaction.matches("MOVED").count() == 1
    );
    wait("four masters that count all keys", || {
        let count = |node| replies(node, "DBSIZE")[1..].parse::<usize>().ok();
        let (total, masters) =
            (cluster.clients().into_iter().map(count).sum::<Option<usize>>()?, masters(first)?);
        (total == keys.len() && cluster.clients().iter().all(|node| masters.contains(node))).then_some(())
    });

    // The command asks the node that it drains.
    cluster.processes.may_end(0);
    assert!(output("drain 1 --at", &[first.to_string()]).contains("node 1 is removed"));
    await_line(&cluster, 0, "has left the cluster");
    cluster.kill(new);
    cluster.processes.start(new, &args).unwrap();
    wait("the restart", || sections(last, "shards"));
    keys.iter().for_each(|key| assert!(follow(last, &format!("GET {key}")).ends_with(key)));
}

#[test]
fn a_backup_and_stopped_stores_fill_new_clusters() {
    let mut old = start(2, 0, &[]);
    let files = tempfile::tempdir().unwrap();
    let [backup, salvaged] = ["backup", "salvaged"].map(|name| files.path().join(name).display().to_string());
    let directory = [old.directory(0)];
    assert!(output("status --wait 60 --dir", &directory).contains("ready"));
    assert!(output("shards repair-delay 900 --dir", &directory).contains("repairs begin after 900s"));
    assert!(output("shards maintenance 2 --dir", &directory).contains("is in maintenance"));
    assert_eq!(follow(old.clients()[0], "INCR visits"), ":1");
    assert!(output(&format!("backup {backup} --dir"), &directory).contains("a backup of the shards"));
    let streamed = std::process::Command::new(crate::processes::program())
        .args(["backup", "-", "--dir"])
        .args(&directory)
        .output()
        .unwrap();
    assert!(streamed.status.success(), "{}", String::from_utf8_lossy(&streamed.stderr));
    std::fs::write(files.path().join("streamed"), streamed.stdout).unwrap();
    assert!(output("verify", &[files.path().join("streamed")]).contains("a backup of the shards"));
    assert!(output("status --dir", &directory).contains(": connected"));
    assert_eq!(follow(old.clients()[0], "INCR visits"), ":2");
    old.kill_all();
    let salvage = format!("salvage {salvaged} --backup {backup} --with {}", old.directory(1).display());
    assert!(output(&format!("{salvage} --plan"), &old.args(0)[1..]).contains("not newer"));
    output(&salvage, &old.args(0)[1..]);

    for (file, options, expected) in [(backup, "", ":2"), (salvaged, "--accept-loss ", ":3")] {
        let mut new = Cluster::new(1, free_ports(2));
        new.options = ["--sharded", "--restoring", "--cluster", "77"].map(str::to_owned).into();
        new.init(0);
        new.spawn(0);
        await_line(&new, 0, "not restored");
        assert!(
            output(&format!("shards restore {file} --plan --dir"), &[new.directory(0)]).contains("chosen")
        );
        let report = output(&format!("shards restore {file} {options}--dir"), &[new.directory(0)]);
        assert!(report.contains("with 1 keys") && report.contains("on only 1 of the nodes"), "{report}");
        assert_eq!(follow(new.clients()[0], "INCR visits"), expected);
    }
}
