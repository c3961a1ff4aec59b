//! Resources in the coordinator's process.

use std::collections::HashSet;
use std::path::Path;
use std::sync::mpsc::{Sender, channel};
use std::thread::{self, ThreadId};

use quorate::driver::transactions::{
    BranchId, Error, Resource, ResourceError, Setup, Status, Transactions, Vote,
};

use crate::fixture::{Account, answer, patient, wait};

const TRANSFER: [(&str, i64); 2] = [("a", -5), ("b", 5)];

fn setup(a: &Account, b: &Account) -> Setup<i64> {
    patient(Setup::new()).resource("a", a.clone()).resource("b", b.clone())
}

fn open(dir: &Path) -> (Transactions<i64>, Account, Account) {
    let (a, b) = (Account::default(), Account::default());
    (setup(&a, &b).open(dir).unwrap(), a, b)
}

#[test]
fn a_commit_is_visible_and_then_unknown() {
    let dir = tempfile::tempdir().unwrap();
    let (transactions, a, b) = open(dir.path());
    let tx = answer(transactions.run(TRANSFER)).unwrap();
    assert_eq!((a.state().balance, b.state().balance), (-5, 5));
    assert_eq!(answer(transactions.status(tx)).unwrap(), Status::Unknown, "not the presumption");
    answer(transactions.run([("a", 7)])).unwrap();
    b.state().vote = Some(Vote::ReadOnly);
    answer(transactions.run(TRANSFER)).unwrap();
    assert_eq!((a.state().balance, b.count("commit")), (-3, 1));
}

#[test]
fn a_failed_prepare_is_aborted_and_names_its_cause() {
    let dir = tempfile::tempdir().unwrap();
    let (transactions, a, b) = open(dir.path());
    b.state().failing.extend(["prepare", "prepared"]);
    let error = answer(transactions.run(TRANSFER)).unwrap_err().to_string();
    assert!(error.ends_with("because \"b\" did not prepare: prepare is broken"), "{error}");
    assert!(a.state().prepared.is_empty() && b.state().prepared.is_empty());

    b.state().failing.clear();
    let error = answer(transactions.run([("a", i64::MIN), ("b", 1)])).unwrap_err().to_string();
    assert!(error.ends_with("the resource panicked"), "{error}");
    b.state().vote = Some(Vote::No);
    let error = answer(transactions.run(TRANSFER)).unwrap_err().to_string();
    assert!(error.ends_with("\"b\" voted no"), "{error}");
    assert_eq!((a.settled(), b.settled()), (0, 0));
}

#[test]
fn a_prepare_that_a_crash_interrupts_is_aborted_without_a_scan() {
    let dir = tempfile::tempdir().unwrap();
    let (transactions, a, b) = open(dir.path());
    a.state().failing.insert("prepared");
    b.state().failing.insert("prepared");
    b.state().hanging.insert("prepare");
    let reply = transactions.run(TRANSFER);
    let id = b.await_call("prepare");
    transactions.shutdown_now();
    assert!(matches!(answer(reply), Err(Error::Unknown { tx: Some(tx), .. }) if tx == id.tx()));
    assert!(matches!(answer(transactions.run(TRANSFER)), Err(Error::Stopped)));
    b.state().hanging.clear();
    transactions.join().unwrap();

    let _running = setup(&a, &b).open(dir.path()).unwrap();
    assert_eq!((a.settled(), b.settled(), b.count("prepare")), (0, 0, 1));
}

#[test]
fn waiting_prepares_leave_room_for_commits() {
    let (dir, a, b) = (tempfile::tempdir().unwrap(), Account::default(), Account::default());
    let mut setup = setup(&a, &b);
    setup.parallel_prepares = true;
    (setup.max_calls, setup.config.max_transactions) = (2, 6);
    let transactions = setup.open(dir.path()).unwrap();
    a.state().hanging.insert("prepare");
    let mut replies = vec![transactions.run(TRANSFER)];
    wait("b to vote", || b.state().passed.contains("prepare"));
    b.state().hanging.insert("prepare");
    replies.extend((0..5).map(|_| transactions.run([("b", 1)])));
    assert!(matches!(answer(transactions.run(TRANSFER)), Err(Error::Busy)));
    wait("two prepares", || b.count("prepare") >= 3);
    a.state().hanging.clear();
    answer(replies.remove(0)).unwrap();
    assert_eq!(b.count("prepare"), 3);
    b.state().hanging.clear();
    assert!(replies.into_iter().all(|reply| answer(reply).is_ok()));
    assert_eq!(b.settled(), 10);
}

#[test]
fn mistakes_are_refused_with_the_name() {
    let dir = tempfile::tempdir().unwrap();
    let (transactions, a, b) = open(dir.path());
    for (branches, expected) in [
        (vec![("a", 1), ("c", 1)], "there is no resource \"c\""),
        (vec![("a", 1), ("a", 1)], "resource \"a\" is listed twice"),
        (vec![], "no participant"),
    ] {
        let error = answer(transactions.run(branches)).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let address = std::net::SocketAddr::from(([127, 0, 0, 1], 25_001));
    let many = (0..61).fold(Setup::new(), |setup, name| setup.resource(name.to_string(), a.clone()));
    for (setup, dir, expected) in [
        (setup(&a, &b), dir.path().to_owned(), "is open in another process"),
        (setup(&a, &b).resource("a", a.clone()), dir.path().join("x"), "\"a\" is added twice"),
        (setup(&a, &b).remote("c", quorate::id::NodeId(2), address), dir.path().join("x"), "Setup::node"),
        (many, dir.path().join("x"), "\"60\" exceeds the 60 names"),
    ] {
        let error = setup.open(dir).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[cfg(feature = "tokio")]
#[test]
fn resources_and_callers_can_await_on_tokio() {
    use quorate::driver::transactions::{BranchId, Resource, ResourceError};

    struct Slow(Account);

    impl Resource<i64> for Slow {
        async fn prepare(&self, id: &BranchId, amount: &i64) -> Result<Vote, ResourceError> {
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
            self.0.prepare(id, amount).await
        }

        async fn commit(&self, id: &BranchId, amount: &i64) -> Result<(), ResourceError> {
            self.0.commit(id, amount).await
        }

        async fn abort(&self, id: &BranchId) -> Result<(), ResourceError> {
            self.0.abort(id).await
        }

        async fn prepared(&self, prefix: &str) -> Result<Vec<String>, ResourceError> {
            self.0.prepared(prefix).await
        }
    }

    let (dir, a, b) = (tempfile::tempdir().unwrap(), Account::default(), Account::default());
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        // Enough transactions to compact each journal, and to replace tombstones by a low watermark.
        for _ in 0..2 {
            let mut setup =
                patient(Setup::new()).resource("a", Slow(a.clone())).resource("b", Slow(b.clone()));
            setup.config.max_tombstones = 4;
            setup.config.set_journal_slack(4);
            let transactions = setup.on_tokio().open(dir.path()).unwrap();
            for reply in (0..100).map(|_| transactions.run(TRANSFER)).collect::<Vec<_>>() {
                reply.await.unwrap();
            }
            transactions.shutdown();
            transactions.join_async().await.unwrap();
        }
    });
    assert_eq!((a.settled(), b.settled(), a.count("abort")), (-1_000, 1_000, 0));
}

/// Reports the thread of each prepare.
struct Threads(Sender<ThreadId>);

impl Resource<i64> for Threads {
    async fn prepare(&self, _: &BranchId, _: &i64) -> Result<Vote, ResourceError> {
        self.0.send(thread::current().id())?;
        Ok(Vote::Yes)
    }

    async fn commit(&self, _: &BranchId, _: &i64) -> Result<(), ResourceError> {
        Ok(())
    }

    async fn abort(&self, _: &BranchId) -> Result<(), ResourceError> {
        Ok(())
    }

    async fn prepared(&self, _: &str) -> Result<Vec<String>, ResourceError> {
        Ok(Vec::new())
    }
}

#[test]
fn calls_reuse_their_threads() {
    let dir = tempfile::tempdir().unwrap();
    let (report, threads) = channel();
    let transactions = patient(Setup::new()).resource("a", Threads(report)).open(dir.path()).unwrap();
    let mut seen = HashSet::new();
    let is_reused = (0..100).any(|_| {
        answer(transactions.run([("a", 1)])).unwrap();
        !seen.insert(threads.recv().unwrap())
    });
    assert!(is_reused, "each of 100 prepares has started a thread");
}

#[test]
fn a_call_does_not_wait_for_a_busy_thread() {
    let dir = tempfile::tempdir().unwrap();
    let (transactions, a, _) = open(dir.path());
    // This leaves a few threads in the pool.
    answer(transactions.run(TRANSFER)).unwrap();
    a.state().hanging.insert("prepare");
    // One at a time, because in a burst each thread that takes a call would start the next thread.
    let mut replies = Vec::new();
    for _ in 0..16 {
        replies.push(transactions.run([("a", 1)]));
        wait("the prepare to begin", || a.count("prepare") == 1 + replies.len());
    }
    a.state().hanging.clear();
    assert!(replies.into_iter().all(|reply| answer(reply).is_ok()));
}
