//! Backup, restore and recovery.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use example_support::wait;

use crate::cluster::{Cluster, PROGRAM, assert_contains, exchange};

#[test]
fn a_backup_under_writes_has_every_acknowledged_write() {
    let mut cluster = Cluster::of(3);
    let (leader, written) = (cluster.leader(&[1, 2, 3]), AtomicU64::new(0));
    let acknowledged = thread::scope(|scope| {
        let backup = scope.spawn(|| {
            let before =
                wait("writes", || Some(written.load(Ordering::SeqCst)).filter(|count| *count >= 100));
            cluster.succeeds(&format!("backup file --dir @{}", leader % 3 + 1));
            before
        });
        while !backup.is_finished() {
            cluster.write(leader, [written.load(Ordering::SeqCst)]);
            written.fetch_add(1, Ordering::SeqCst);
        }
        backup.join().unwrap()
    });
    cluster.write(leader, [u64::MAX]);
    cluster.processes.kill(1..=3);
    assert_contains(&cluster.succeeds("verify file"), "is intact");
    assert_eq!(fs::metadata(cluster.path("file")).unwrap().permissions().mode() & 0o077, 0);

    assert_warns(&cluster.create("restore file", 4, "--cluster 2"));
    cluster.start(4);
    let restored = cluster.read(4);
    assert!(restored.len() as u64 >= acknowledged, "{acknowledged} writes, but {restored:?}");
    assert_eq!(restored, (0..restored.len() as u64).collect(), "the writes up to one moment");

    let store = cluster.prepare(5, "--cluster 2");
    cluster.change(&[4], &format!("add {} --store {store} --timeout 100", cluster.named(5))).unwrap();
    cluster.processes.kill([4, 5]);
    [4, 5].into_iter().for_each(|id| cluster.start(id));
    assert_eq!(cluster.read(5), restored);
}

#[test]
fn one_disk_of_three_recovers_and_old_nodes_are_rejected() {
    let mut cluster = Cluster::of(3);
    cluster.write(1, 0..20);
    let all: BTreeSet<u64> = (0..20).collect();
    assert_eq!(cluster.read(1), all);
    cluster.processes.kill([2, 3]);
    cluster.fails("backup file --dir @1", "cannot confirm");
    cluster.fails("backup - --dir @1", "cannot confirm");
    wait("the loss of the leader", || cluster.status(1).filter(|status| status["leader"].is_null()));
    cluster.fails("members remove 2 --dir @1 --timeout 0", "see `recover`");
    cluster.fails(&format!("recover {} --cluster 2", cluster.node(1)), "open in another process");
    cluster.processes.kill([1]);
    cluster.fails(&format!("recover {}", cluster.node(1)), "another id");
    assert_eq!(names(&cluster), ["1", "2", "3"], "failed commands leave nothing behind");

    assert_warns(&cluster.create("recover", 1, "--cluster 2"));
    assert_eq!(names(&cluster), ["1", "1.old", "2", "3"]);
    cluster.fails(&format!("recover {} --cluster 3", cluster.node(1)), "1.old exists");
    cluster.fails(&format!("run {}", cluster.node(1)), "belongs to node 1 of cluster 2");

    // The old nodes return against the advice. They are a majority, and send their writes to the address of node 1.
    (1..=3).for_each(|id| cluster.start(id));
    cluster.write(2, [100]);
    wait("a rejected connection", || {
        let metrics = exchange(cluster.metrics_port(1), "GET /metrics HTTP/1.0\r\n\r\n")?;
        let line = metrics.lines().find(|line| line.starts_with("quorate_rejected_identity_total"))?;
        (!line.ends_with(" 0")).then_some(())
    });
    assert_eq!(cluster.read(1), all);
    cluster.write(1, [200]);
    assert!(!cluster.read(2).contains(&200));

    cluster.create("recover --from @1.old", 4, "--cluster 3");
    cluster.start(4);
    assert_eq!(cluster.read(4), all, "the old store is intact");
}

#[test]
fn a_backup_goes_to_the_standard_output() {
    let mut cluster = Cluster::of(1);
    cluster.write(1, 0..30);
    let backup = |output: Stdio| {
        let mut command = Command::new(PROGRAM);
        command.args(cluster.words("backup - --dir @1")).current_dir(cluster.path(""));
        command.stdout(output).output().unwrap()
    };
    let written = backup(Stdio::piped());
    assert!(written.status.success(), "{}", String::from_utf8_lossy(&written.stderr));
    assert!(!cluster.path("-").exists());
    fs::write(cluster.path("file"), written.stdout).unwrap();

    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let broken = backup(writer.into());
    assert!(!broken.status.success());
    assert_contains(&String::from_utf8_lossy(&broken.stderr), "cannot write to the standard output");

    cluster.create("restore file", 2, "--cluster 2");
    cluster.start(2);
    assert_eq!(cluster.read(2), (0..30).collect());
}

/// The runbook chooses between a backup and a store by the term first.
#[test]
fn verify_reports_the_term_of_a_backup_and_of_a_store() {
    let cluster = Cluster::of(1);
    cluster.write(1, [7]);
    cluster.succeeds("backup file --dir @1");
    cluster.processes.kill([1]);

    let term = |source: &str| {
        let report = cluster.succeeds(&format!("verify {source}"));
        let (_, rest) = report.split_once("term ").unwrap_or_else(|| panic!("no term in: {report}"));
        rest.split(',').next().unwrap().parse::<u64>().unwrap()
    };
    assert_eq!(term("file"), term("@1"));
}

#[test]
fn an_older_source_needs_a_confirmation() {
    let mut cluster = Cluster::of(3);
    cluster.write(3, [7]);
    cluster.succeeds("backup early --dir @3");
    cluster.processes.kill([3]);
    cluster.write(1, [8]);
    cluster.succeeds("backup late --dir @1");
    cluster.processes.kill([1, 2]);
    assert_contains(&cluster.succeeds("verify late"), " UTC");

    let node = format!("{} --cluster 2", cluster.node(3));
    let plan = cluster.succeeds(&format!("recover --plan --backup late --with early {node}"));
    ["chosen", "at least", "not newer", "NEWER"].iter().for_each(|part| assert_contains(&plan, part));
    cluster.fails(&format!("recover --backup late {node}"), "--accept-loss");
    cluster.fails(&format!("recover --salvage --with @1 {node}"), "is newer");
    let new = format!("{} --cluster 2", cluster.node(4));
    assert_contains(&cluster.succeeds(&format!("restore early --plan {new}")), "chosen");
    cluster.fails(&format!("restore early --with @1 {new}"), "is newer");
    assert_eq!(names(&cluster), ["1", "2", "3", "early", "late"]);

    cluster.create("recover --backup late --accept-loss", 3, "--cluster 2");
    cluster.start(3);
    assert_eq!(cluster.read(3), [7].into());
}

#[test]
fn nothing_is_overwritten_and_damage_is_refused() {
    let cluster = Cluster::of(1);
    cluster.write(1, [7]);
    cluster.succeeds("backup file --dir @1");
    let mut bytes = fs::read(cluster.path("file")).unwrap();
    cluster.write(1, [8]);
    cluster.fails("backup file --dir @1", "never overwritten");
    assert_eq!(fs::read(cluster.path("file")).unwrap(), bytes);
    cluster.fails("backup 1/file --dir @1", "inside the node's directory");
    cluster.fails("backup missing/file --dir @1", "cannot write missing/file");

    cluster.processes.kill([1]);
    cluster.fails("backup other --dir @1", "no node answers");
    cluster.fails(&format!("init {}", cluster.node(1)), "never overwritten");
    cluster.fails(&format!("restore file {} --cluster 2", cluster.node(1)), "exists");
    cluster.fails(
        &format!("restore file {} --cluster 2 --peer {}", cluster.node(2), cluster.named(3)),
        "must name only",
    );
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(cluster.path("file"), bytes).unwrap();
    cluster.fails("verify file", "damaged");
    cluster.fails(&format!("restore file {} --cluster 2", cluster.node(2)), "damaged");
    assert_eq!(names(&cluster), ["1", "file"]);
    cluster.start(1);
    assert_eq!(cluster.read(1), [7, 8].into());
}

#[test]
fn a_moved_node_stops_and_leaves_its_successor_alone() {
    let mut cluster = Cluster::of(1);
    cluster.write(1, [7]);
    cluster.succeeds("backup file --dir @1");
    fs::rename(cluster.path("1"), cluster.path("aside")).unwrap();
    // Node 2 takes over the path of node 1, which still runs.
    let options = format!("{} --cluster 2", cluster.node(2).replace("@2", "@1"));
    cluster.succeeds(&format!("restore file {options}"));
    cluster.options.insert(2, options);
    cluster.start(2);
    assert_eq!(cluster.read(2), [7].into());

    wait("the end of node 1", || {
        let answer = exchange(cluster.client_port(1), "8\n");
        assert!(!answer.is_some_and(|text| text.starts_with('[')), "a write was acknowledged");
        cluster.processes.check().err()
    });
    assert_contains(&cluster.processes.log(1), "was moved, deleted or replaced");
    cluster.processes.may_end(1);
    cluster.succeeds("status --dir @1");
    assert_eq!(cluster.read(2), [7].into());
}

#[test]
fn a_damaged_store_is_inspected_and_salvaged() {
    let mut cluster = Cluster::of(1);
    cluster.write(1, 0..20);
    cluster.fails("verify @1", "open in another process");
    cluster.processes.kill([1]);
    assert_contains(&cluster.succeeds("verify @1"), "The store is sound");

    let files = fs::read_dir(cluster.path("1")).unwrap().map(|entry| entry.unwrap().path());
    let segment = files.filter(|path| path.extension().is_some_and(|it| it == "log")).max().unwrap();
    let mut bytes = fs::read(&segment).unwrap();
    *bytes.iter_mut().rfind(|byte| **byte != 0).unwrap() ^= 1;
    fs::write(segment, bytes).unwrap();
    cluster.fails("verify @1", "is damaged");
    cluster.fails(&format!("recover {} --cluster 2", cluster.node(1)), "salvaged");

    assert_contains(&cluster.create("recover --salvage", 1, "--cluster 2"), "all writes after index");
    cluster.start(1);
    assert_eq!(cluster.read(1), (0..19).collect());
}

#[track_caller]
fn assert_warns(output: &str) {
    ["lost", "stop", "init --join"].iter().for_each(|part| assert_contains(&output.to_lowercase(), part));
}

/// The files and directories beside the logs.
fn names(cluster: &Cluster) -> Vec<String> {
    let names = fs::read_dir(cluster.path(""))
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| !name.ends_with(".log")).collect::<BTreeSet<_>>().into_iter().collect()
}
