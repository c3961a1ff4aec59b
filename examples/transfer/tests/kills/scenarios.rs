//! Single cases of the commit protocol, one after the other on the same cluster.

use std::process::Command;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate::commit::participant::{Cell, Entry};
use quorate::commit::{JOURNAL, Outcome, TxId};
use quorate::driver::WalStore;
use quorate::durable::{IDENTITY, Identity, Record};
use quorate::id::{ClusterId, NodeId};
use quorate_transfer::branch::Branch;
use quorate_transfer::cluster::{Bank, Cluster, Process, TIMEOUT};
use quorate_transfer::lines;
use quorate_transfer::protocol::{Answer, GIVEN_UP};

use crate::check::prepared;

fn ask_once(cluster: &Cluster, process: Process, words: &str) -> Answer {
    let request = words.parse().expect("a valid request");
    lines::ask(cluster.client_address(process), &request, Duration::from_secs(20)).expect("an answer")
}

/// Repeats a request until its outcome is known.
fn ask(cluster: &Cluster, process: Process, words: &str) -> Answer {
    example_support::wait(words, || match ask_once(cluster, process, words) {
        Answer::Unknown(_) => None,
        answer => Some(answer),
    })
}

/// Sends `FROM TO AMOUNT`, and returns the id and the answer. On a busy machine a vote may time out, and the banks then refuse
/// that id for ever. So each attempt has a new id, which begins with `name`.
fn transfer(cluster: &Cluster, name: &str, booking: &str) -> (String, Answer) {
    let mut attempt = 0;
    example_support::wait(name, || {
        await_nothing_prepared(cluster);
        attempt += 1;
        let id = format!("{name}-{attempt}");
        let answer = ask(cluster, Process::Coordinator, &format!("transfer {id} {booking}"));
        (answer != Answer::Aborted(GIVEN_UP.to_owned())).then_some((id, answer))
    })
}

/// Waits until both banks have applied the decision, which they do a moment after the answer.
fn await_nothing_prepared(cluster: &Cluster) {
    wait("nothing to be prepared", || Bank::BOTH.into_iter().all(|bank| prepared(cluster, bank).is_empty()));
}

fn balance(cluster: &Cluster, bank: Bank, account: &str) -> i64 {
    await_nothing_prepared(cluster);
    let mut client = cluster.connect(bank).expect("the database is there");
    client.query_one("SELECT balance FROM account WHERE name = $1", &[&account]).expect("an account").get(0)
}

fn wait(what: &str, mut happens: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !happens() {
        assert!(begun.elapsed() < TIMEOUT, "timeout while waiting for {what}");
        thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn transfers_are_atomic_and_leave_nothing_prepared() {
    let Some(mut cluster) = crate::start_cluster() else { return };
    for bank in Bank::BOTH {
        cluster.open_accounts(bank, [("x", 100), ("y", 100)]).expect("a new database takes accounts");
    }
    let committed = the_same_id_is_the_same_transfer(&cluster);
    an_impossible_transfer_is_refused_with_a_reason(&cluster);
    a_transfer_settled_before_it_is_sent_never_happens(&cluster, &committed);
    a_transfer_to_a_locked_account_is_aborted(&cluster);
    a_prepared_transaction_without_a_vote_is_rolled_back(&mut cluster);
    an_unfinished_prepare_of_a_killed_bank_is_rolled_back(&mut cluster);
    a_bank_in_doubt_waits_until_it_learns_the_outcome(&mut cluster);
    a_crashed_server_loses_no_money(&mut cluster);
    a_killed_server_starts_again_past_a_hung_orphan(&mut cluster);
    the_store_and_the_names_of_an_earlier_release_are_resumed(&mut cluster);
}

/// Returns the id of a transfer that both banks have committed.
fn the_same_id_is_the_same_transfer(cluster: &Cluster) -> String {
    let [between_banks, _] = [("once", "a/x b/x 30"), ("inside", "a/y a/x 5")].map(|(name, booking)| {
        let (id, answer) = transfer(cluster, name, booking);
        assert_eq!(answer, Answer::Committed);
        for _ in 0..2 {
            await_nothing_prepared(cluster);
            assert_eq!(
                ask(cluster, Process::Coordinator, &format!("transfer {id} {booking}")),
                Answer::Committed
            );
        }
        id
    });
    let (ax, ay, bx) =
        (balance(cluster, Bank::A, "x"), balance(cluster, Bank::A, "y"), balance(cluster, Bank::B, "x"));
    assert_eq!((ax, ay, bx), (75, 95, 130));
    between_banks
}

fn an_impossible_transfer_is_refused_with_a_reason(cluster: &Cluster) {
    for (name, booking, reason) in [
        ("poor", "a/x b/x 76", "insufficient funds"),
        ("nobody", "a/x b/z 1", "there is no such account"),
        ("stranger", "a/z b/x 1", "there is no such account"),
        ("poor-inside", "a/x a/y 76", "insufficient funds"),
    ] {
        assert_eq!(transfer(cluster, name, booking).1, Answer::Aborted(reason.to_owned()), "{name}");
    }
    // Both banks refuse, each for its own reason.
    let much = ask(cluster, Process::Coordinator, "transfer much a/x b/x 9223372036854775807");
    assert!(matches!(much, Answer::Aborted(_)), "{much}");
    let nowhere = ask(cluster, Process::Coordinator, "transfer nowhere a/x c/x 1");
    assert_eq!(nowhere, Answer::Error("there is no bank c".to_owned()));
    assert_eq!((balance(cluster, Bank::A, "x"), balance(cluster, Bank::B, "x")), (75, 130));
}

fn a_transfer_settled_before_it_is_sent_never_happens(cluster: &Cluster, committed: &str) {
    let given_up = Answer::Aborted("given up".to_owned());
    assert_eq!(ask(cluster, Process::Bank(Bank::A), "settle late"), given_up);
    assert_eq!(ask(cluster, Process::Coordinator, "transfer late a/x b/x 1"), given_up);
    // Either bank can refuse the id.
    assert_eq!(ask(cluster, Process::Bank(Bank::B), "settle later"), given_up);
    assert_eq!(ask(cluster, Process::Coordinator, "transfer later a/x b/x 1"), given_up);
    assert_eq!(ask(cluster, Process::Bank(Bank::B), &format!("settle {committed}")), Answer::Committed);
    assert_eq!((balance(cluster, Bank::A, "x"), balance(cluster, Bank::B, "x")), (75, 130));
}

fn a_transfer_to_a_locked_account_is_aborted(cluster: &Cluster) {
    let mut client = cluster.connect(Bank::B).expect("the database is there");
    let mut holder = client.transaction().expect("it begins");
    holder.execute("SELECT 1 FROM account WHERE name = 'x' FOR UPDATE", &[]).expect("it locks");
    let busy = ask(cluster, Process::Coordinator, "transfer busy a/x b/x 1");
    assert_eq!(busy, Answer::Aborted("given up".to_owned()));
    holder.rollback().expect("it ends");
    assert_eq!(balance(cluster, Bank::A, "x"), 75);
}

/// The bank was killed between `PREPARE TRANSACTION` and its vote. It must not touch prepared transactions of others.
fn a_prepared_transaction_without_a_vote_is_rolled_back(cluster: &mut Cluster) {
    let bank = Process::Bank(Bank::A);
    cluster.kill_node(bank);
    let mut client = cluster.connect(Bank::A).expect("the database is there");
    for (name, account) in [("quorate-1-500", "x"), ("not-of-quorate", "y")] {
        let change = format!("UPDATE account SET balance = 0 WHERE name = '{account}'");
        let prepare = format!("BEGIN; {change}; PREPARE TRANSACTION '{name}'");
        client.batch_execute(&prepare).expect("it prepares");
    }
    start(cluster, bank);
    wait("the bank to roll back", || prepared(cluster, Bank::A) == ["not-of-quorate"]);
    client.batch_execute("ROLLBACK PREPARED 'not-of-quorate'").expect("it is still there");
    assert_eq!(transfer(cluster, "free-again", "a/x b/x 1").1, Answer::Committed);
    assert_eq!((balance(cluster, Bank::A, "x"), balance(cluster, Bank::B, "x")), (74, 131));
}

/// The server continues the last statement of a killed process. So a transaction is prepared after the restarted bank has
/// checked for prepared ones.
fn an_unfinished_prepare_of_a_killed_bank_is_rolled_back(cluster: &mut Cluster) {
    prepare_slowly(cluster, Bank::A, -7);
    let asking = ask_in_background(cluster, "transfer slow a/x b/x 7");
    let mut client = cluster.connect(Bank::A).expect("the database is there");
    let mut is_preparing = || {
        let query =
            "SELECT 1 FROM pg_stat_activity WHERE state = 'active' AND query LIKE 'PREPARE TRANSACTION%'";
        !client.query(query, &[]).expect("it answers").is_empty()
    };
    wait("the bank to prepare", &mut is_preparing);
    cluster.kill_node(Process::Bank(Bank::A));
    start(cluster, Process::Bank(Bank::A));
    let answer = asking.join().expect("it is asked").expect("it is answered");
    assert_eq!(answer, Answer::Aborted("given up".to_owned()));
    wait("the server to end the statement", || !is_preparing());
    assert_eq!((balance(cluster, Bank::A, "x"), balance(cluster, Bank::B, "x")), (74, 131));
}

/// A bank that has voted yes stays in doubt while no reachable node knows the outcome. A bank that has not voted
/// resolves the doubt.
fn a_bank_in_doubt_waits_until_it_learns_the_outcome(cluster: &mut Cluster) {
    prepare_slowly(cluster, Bank::B, 9);
    let mut number = 0;
    wait("a bank to be in doubt", || {
        number += 1;
        let asking = ask_in_background(cluster, &format!("transfer doubt-{number} a/x b/x 9"));
        wait("the bank that pays to prepare", || !prepared(cluster, Bank::A).is_empty());
        cluster.kill_node(Process::Coordinator);
        cluster.kill_node(Process::Bank(Bank::B));
        assert!(asking.join().expect("it is asked").is_none(), "there must be no answer");
        if stays_in_doubt(cluster) {
            return true;
        }
        // The coordinator had aborted before it was killed.
        start(cluster, Process::Coordinator);
        start(cluster, Process::Bank(Bank::B));
        false
    });
    start(cluster, Process::Bank(Bank::B));
    wait("the other bank to resolve the doubt", || prepared(cluster, Bank::A).is_empty());
    start(cluster, Process::Coordinator);
    let words = format!("transfer doubt-{number} a/x b/x 9");
    assert!(matches!(ask(cluster, Process::Coordinator, &words), Answer::Aborted(_)));
    assert_eq!((balance(cluster, Bank::A, "x"), balance(cluster, Bank::B, "x")), (74, 131));
}

/// Whether bank a has asked for the outcome several times without success, and its transaction is still prepared.
fn stays_in_doubt(cluster: &mut Cluster) -> bool {
    let times = |cluster: &Cluster| {
        cluster.log(Process::Bank(Bank::A)).matches("in doubt, and no reachable node").count()
    };
    let before = times(cluster);
    wait("bank a to ask without success, or to learn the outcome", || {
        cluster.check_nodes().expect("it lives");
        times(cluster) >= before + 4 || prepared(cluster, Bank::A).is_empty()
    });
    times(cluster) >= before + 4 && !prepared(cluster, Bank::A).is_empty()
}

/// Makes `PREPARE TRANSACTION` take seconds if an account of `bank` changes by `amount`.
fn prepare_slowly(cluster: &Cluster, bank: Bank, amount: i64) {
    let slow = format!(
        "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS
             'BEGIN IF NEW.amount = {amount} THEN PERFORM pg_sleep(4); END IF; RETURN NULL; END';
         CREATE CONSTRAINT TRIGGER slow AFTER INSERT ON entry DEFERRABLE INITIALLY DEFERRED
             FOR EACH ROW EXECUTE FUNCTION slow();"
    );
    let mut client = cluster.connect(bank).expect("the database is there");
    client.batch_execute(&slow).expect("a deferred trigger is run by PREPARE TRANSACTION");
}

/// Sends a request to the coordinator in the background. `None` if there is no answer.
fn ask_in_background(cluster: &Cluster, words: &str) -> JoinHandle<Option<Answer>> {
    let (coordinator, request) =
        (cluster.client_address(Process::Coordinator), words.parse().expect("a valid request"));
    thread::spawn(move || lines::ask(coordinator, &request, Duration::from_secs(20)).ok())
}

fn start(cluster: &mut Cluster, process: Process) {
    cluster.start_node(process, &[]).and_then(|()| cluster.await_node(process)).expect("it comes back");
}

fn a_crashed_server_loses_no_money(cluster: &mut Cluster) {
    cluster.server_mut(Bank::A).kill();
    // The outcome is unknown until the server is back, or until the other bank refuses.
    let unknown = ask_once(cluster, Process::Coordinator, "transfer crash a/x b/x 1");
    assert!(matches!(unknown, Answer::Unknown(_) | Answer::Aborted(_)), "{unknown}");
    cluster.server_mut(Bank::A).start().expect("the server comes back");
    let mut tries = 0;
    wait("the bank to be back", || {
        tries += 1;
        ask(cluster, Process::Coordinator, &format!("transfer back-{tries} a/x b/x 1")) == Answer::Committed
    });
    assert_eq!(balance(cluster, Bank::A, "x") + balance(cluster, Bank::B, "x"), 205);
}

/// PostgreSQL refuses to start while a child process of the killed server uses its directory.
fn a_killed_server_starts_again_past_a_hung_orphan(cluster: &mut Cluster) {
    let mut client = cluster.connect(Bank::A).expect("the database is there");
    let backend: i32 = client.query_one("SELECT pg_backend_pid()", &[]).expect("an answer").get(0);
    let stopped = Command::new("sh").args(["-c", &format!("kill -STOP {backend}")]).status();
    assert!(stopped.expect("a shell").success());
    let server = cluster.server_mut(Bank::A);
    server.kill();
    server.start().expect("the server starts again");
}

/// A plain participant has learned of a commit, whose transaction is prepared under a short name.
fn the_store_and_the_names_of_an_earlier_release_are_resumed(cluster: &mut Cluster) {
    let bank = Process::Bank(Bank::B);
    await_nothing_prepared(cluster);
    cluster.kill_node(bank);
    let dir =
        cluster.args(bank).into_iter().skip_while(|arg| arg != "--dir").nth(1).expect("it has a directory");
    std::fs::remove_dir_all(&dir).expect("it is removed");
    let (owner, tx) =
        (Identity { cluster: ClusterId(1), node: NodeId(3) }, TxId { coordinator: NodeId(1), number: 600 });
    let work = Some(Branch { transfer: "old".to_owned(), changes: Vec::new() });
    let entry = Entry::Decided {
        tx,
        outcome: Outcome::Commit,
        heuristic_outcome: None,
        done: false,
        position: 1,
        work,
    };
    let records =
        [Record::Put { cell: IDENTITY, value: Cell::Identity(owner) }, Record::append(JOURNAL, 1, entry)];
    WalStore::create(dir.as_ref(), owner, &records).expect("it is created");
    let prepare =
        "BEGIN; UPDATE account SET balance = 7 WHERE name = 'y'; PREPARE TRANSACTION 'quorate-1-600'";
    cluster.connect(Bank::B).expect("the database is there").batch_execute(prepare).expect("it prepares");
    start(cluster, bank);
    assert_eq!(balance(cluster, Bank::B, "y"), 7);
}
