//! Resources prepare in the order of their names.

use std::sync::Mutex;
use std::time::Duration;

use quorate::driver::transactions::{BranchId, Resource, ResourceError, Setup, Vote};
use quorate::testing::simulation::Sim;
use quorate::time::Delay;

use super::fixture::{Account, answer, patient, stop, wait};
use super::{DIRECTORY, scripted};

/// One row with a lock. A prepare first sleeps for as many milliseconds as its work names.
#[derive(Default)]
struct Row(Mutex<Option<BranchId>>);

impl Resource<i64> for Row {
    async fn prepare(&self, id: &BranchId, millis: &i64) -> Result<Vote, ResourceError> {
        Sim::current().unwrap().sleep(Duration::from_millis(millis.unsigned_abs())).await;
        wait("the lock", || self.0.lock().unwrap().get_or_insert_with(|| id.clone()) == id);
        Ok(Vote::Yes)
    }

    async fn commit(&self, id: &BranchId, _: &i64) -> Result<(), ResourceError> {
        self.abort(id).await
    }

    async fn abort(&self, id: &BranchId) -> Result<(), ResourceError> {
        self.0.lock().unwrap().take_if(|holder| holder == id);
        Ok(())
    }

    async fn prepared(&self, _: &str) -> Result<Vec<String>, ResourceError> {
        Ok(Vec::new())
    }
}

#[test]
fn opposite_transfers_do_not_deadlock() {
    scripted(|_| {
        let mut setup = patient(Setup::new()).resource("b", Row::default()).resource("a", Row::default());
        setup.max_calls = 2;
        let transactions = setup.open(DIRECTORY).unwrap();
        let transfers = [[("a", 0), ("b", 30)], [("b", 0), ("a", 30)]];
        let replies: Vec<_> = transfers.repeat(4).into_iter().map(|it| transactions.run(it)).collect();
        assert!(replies.into_iter().all(|reply| answer(reply).is_ok()));
    });
}

#[test]
fn each_resource_has_its_own_time_to_prepare() {
    scripted(|sim| {
        let names = ["a", "b", "c"];
        let mut setup =
            names.iter().fold(patient(Setup::new()), |setup, name| setup.resource(*name, Row::default()));
        setup.config.vote_timeout = Delay::exactly(Duration::from_secs(2));
        let transactions = setup.open(DIRECTORY).unwrap();
        let began = sim.now();
        answer(transactions.run(names.map(|name| (name, 2_400)))).unwrap();
        assert_eq!((sim.now() - began).as_secs(), 7);
    });
}

#[test]
fn an_abort_or_a_crash_never_calls_a_later_resource() {
    scripted(|_| {
        let a = Account::default();
        let b = Account::default();
        let open = || patient(Setup::new()).resource("a", a.clone()).resource("b", b.clone()).open(DIRECTORY);
        let transactions = open().unwrap();
        a.state().hanging.insert("prepare");
        drop(transactions.run([("b", 1), ("a", 1)]));
        a.await_call("prepare");
        transactions.shutdown_now();
        a.state().hanging.clear();
        stop!(transactions);

        let transactions = open().unwrap();
        a.state().vote = Some(Vote::No);
        answer(transactions.run([("b", 1), ("a", 1)])).unwrap_err();
        assert_eq!(a.settled(), 0);
        assert_eq!(b.state().calls, []);
    });
}

#[test]
fn a_transaction_commits_after_many_have_overtaken_it() {
    scripted(|_| {
        let a = Account::default();
        let b = Account::default();
        let mut setup = patient(Setup::new()).resource("a", a.clone()).resource("b", b.clone());
        setup.config.max_tombstones = 2;
        let transactions = setup.open(DIRECTORY).unwrap();
        a.state().hanging.insert("prepare");
        let slow = transactions.run([("a", 1), ("b", 100)]);
        for _ in 0..8 {
            answer(transactions.run([("b", 1)])).unwrap();
        }
        a.state().hanging.clear();
        answer(slow).unwrap();
        assert_eq!(b.settled(), 108);
    });
}
