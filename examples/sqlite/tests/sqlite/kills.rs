//! Processes are killed during writes, copies and installations. All databases then agree with what the callers were told.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use example_support::Random;
use rusqlite::{Connection, OpenFlags};

use crate::processes::{Cluster, NODES, send};

/// The answer to each transfer, by its memo.
type Answers = BTreeMap<String, String>;
/// The sender, the receiver, the amount and the memo.
type Transfer = (String, String, i64, String);

/// Stops the clients, also after a panic.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

#[test]
fn the_databases_agree_with_the_answers_after_kills() {
    let cluster = Cluster::start();
    // A copy of this size has dozens of chunks, so a kill can meet it.
    let large = format!("transfer bank ada 0 {}", "x".repeat(400 << 10));
    cluster
        .processes
        .wait("a large row", || send(cluster.client_port(1), &large).starts_with("ok").then_some(()))
        .unwrap();

    let is_stopped = AtomicBool::new(false);
    let acknowledged = AtomicU64::new(0);
    let answers = thread::scope(|scope| {
        let stop = Stop(&is_stopped);
        let (cluster, is_stopped, acknowledged) = (&cluster, &is_stopped, &acknowledged);
        let clients =
            NODES.map(|node| scope.spawn(move || write_at(cluster, node, is_stopped, acknowledged)));
        let await_writes = || {
            let goal = acknowledged.load(SeqCst) + 10;
            cluster.processes.wait("writes", || (acknowledged.load(SeqCst) >= goal).then_some(())).unwrap();
        };
        for victims in [&[1][..], &[2], &[3], &NODES] {
            await_writes();
            cluster.processes.kill(victims);
            victims.iter().for_each(|node| cluster.start_node(*node));
        }
        // The leader's checkpoint, and then the follower's unpacked files.
        for (victims, directory) in [(&[1, 2][..], "outgoing"), (&[3], "incoming")] {
            assert!(
                (0..30).any(|_| kill_in_transfer(cluster, victims, directory)),
                "no kill met {directory}"
            );
            await_writes();
        }
        drop(stop);
        clients.into_iter().flat_map(|client| client.join().unwrap()).collect::<Answers>()
    });
    compare(&cluster, &answers);
}

fn write_at(cluster: &Cluster, node: u16, is_stopped: &AtomicBool, acknowledged: &AtomicU64) -> Answers {
    let mut random = Random::new(node.into());
    let mut answers = Answers::new();
    while !is_stopped.load(SeqCst) {
        let memo = format!("{node}-{}", answers.len());
        let from = random.pick(&["bank", "ada", "bob", "nobody"]);
        let request =
            format!("transfer {from} {} {} {memo}", random.pick(&["ada", "bob"]), 1 + random.below(9));
        let answer = send(cluster.client_port(node), &request);
        acknowledged.fetch_add(answer.starts_with("ok").into(), SeqCst);
        answers.insert(memo, answer);
        thread::sleep(Duration::from_millis(20));
    }
    answers
}

/// Makes node 3 need a copy, and kills the one of `victims` that has `directory`. Returns whether the kill came in time.
fn kill_in_transfer(cluster: &Cluster, victims: &[u16], directory: &str) -> bool {
    cluster.processes.kill([3]);
    let generation = cluster.generation(3);
    outrun_node_3(cluster);
    cluster.start_node(3);

    // Node 3 may also catch up without a copy, from entries that the leader's link has retained.
    let has_met = thread::scope(|scope| {
        let read = scope.spawn(|| cluster.balance(3, "bank"));
        while !read.is_finished() {
            if let Some(&victim) = victims.iter().find(|node| cluster.state(**node, directory).exists()) {
                cluster.processes.kill([victim]);
                let has_met = cluster.state(victim, directory).exists();
                cluster.start_node(victim);
                return has_met;
            }
            thread::sleep(Duration::from_millis(1));
        }
        false
    });
    NODES.into_iter().for_each(|node| _ = cluster.balance(node, "bank"));
    has_met && cluster.generation(3) > generation
}

/// Fills the log with refused transfers, until the other nodes have discarded entries that node 3 lacks.
fn outrun_node_3(cluster: &Cluster) {
    let last = [1, 2].map(|node| cluster.status(node, "last")).into_iter().max().unwrap();
    let refused = format!("transfer nobody ada 1 {}", "x".repeat(400 << 10));
    let has_compacted = || {
        send(cluster.client_port(1), &refused);
        [1, 2].into_iter().all(|node| cluster.status(node, "snapshot") > last + 2).then_some(())
    };
    cluster.processes.wait("a compaction", has_compacted).unwrap();
}

fn compare(cluster: &Cluster, answers: &Answers) {
    // A write without an answer may still commit, so the databases may be read at different entries.
    let read_equal = || {
        let [first, second, third] = NODES.map(|node| read_database(cluster, node));
        (first == second && second == third).then_some(first)
    };
    let (transfers, balances) = cluster.processes.wait("equal databases", read_equal).unwrap();

    // The balances follow from the transfers, and each answer named the balance at its place among them.
    let mut expected = BTreeMap::<String, i64>::new();
    let mut results = BTreeMap::new();
    for (from, to, amount, memo) in transfers {
        *expected.entry(to).or_default() += amount;
        let balance = expected.entry(from).or_default();
        *balance -= amount;
        assert!(
            amount == 0 || results.insert(memo, format!("ok {balance}\n")).is_none(),
            "a transfer ran twice"
        );
    }
    assert_eq!(balances, expected);
    for (memo, answer) in answers {
        let result = results.remove(memo);
        match answer.split([' ', ':']).next().unwrap() {
            "ok" => assert_eq!(result.as_ref(), Some(answer), "{memo}"),
            "refused" | "failed" => assert_eq!(result, None, "{memo}: {answer}"),
            word => assert!(matches!(word, "unknown" | ""), "{memo}: {answer}"),
        }
    }
    assert_eq!(results, BTreeMap::new(), "nobody has asked for these transfers");
    assert!(answers.values().any(|answer| answer.starts_with("refused")));
}

fn read_database(cluster: &Cluster, node: u16) -> (Vec<Transfer>, BTreeMap<String, i64>) {
    cluster.balance(node, "bank");
    let file = cluster.state(node, &format!("{}/bank.db", cluster.generation(node)));
    let mut database = Connection::open_with_flags(file, OpenFlags::SQLITE_OPEN_READ_ONLY).unwrap();
    let snapshot = database.transaction().unwrap();
    let mut transfers =
        snapshot.prepare("SELECT sender, receiver, amount, memo FROM transfer ORDER BY id").unwrap();
    let transfers = transfers.query_map([], |row| row.try_into()).unwrap().map(Result::unwrap).collect();
    let mut balances = snapshot.prepare("SELECT name, balance FROM account").unwrap();
    let balances =
        balances.query_map([], |row| <(String, i64)>::try_from(row)).unwrap().map(Result::unwrap).collect();
    (transfers, balances)
}
