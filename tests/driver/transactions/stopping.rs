//! A clean stop, and a change of the work's type after it.

use quorate::commit::participant::{Cell, Entry};
use quorate::commit::{JOURNAL, Outcome, TxId};
use quorate::driver::transactions::{
    BranchId, Error, Resource, ResourceError, Setup, Vote, discard_finished_work,
};
use quorate::driver::{Store, WalStore};
use quorate::durable::{DurableState, Identity, Record};
use quorate::id::{ClusterId, NodeId};

use crate::fixture::{Account, TIMEOUT, answer, patient, stop};

#[test]
fn a_clean_stop_finishes_accepted_transactions() {
    let dir = tempfile::tempdir().unwrap();
    let a = Account::default();
    let b = Account::default();
    let mut setup = patient(Setup::new()).resource("a", a.clone()).resource("b", b.clone());
    setup.options.limits.stop_timeout = TIMEOUT;
    let transactions = setup.open(dir.path()).unwrap();
    (0..50).for_each(|_| drop(transactions.run([("a", -1), ("b", 1)])));
    transactions.shutdown();
    assert!(matches!(answer(transactions.run([("a", 1)])), Err(Error::Stopped)));
    transactions.join().unwrap();
    assert_eq!((a.state().balance, b.state().balance), (-50, 50));
}

/// Accepts work of a type that no `i64` decodes as.
struct Texts;

impl Resource<String> for Texts {
    async fn prepare(&self, _: &BranchId, _: &String) -> Result<Vote, ResourceError> {
        Ok(Vote::Yes)
    }

    async fn commit(&self, _: &BranchId, _: &String) -> Result<(), ResourceError> {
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
fn only_unfinished_work_blocks_a_new_type() {
    let dir = tempfile::tempdir().unwrap();
    let a = Account::default();
    let open_old = || {
        let mut setup = patient(Setup::new()).resource("a", a.clone());
        setup.options.limits.stop_timeout = TIMEOUT;
        setup.open(dir.path()).unwrap()
    };
    let open_new = || patient(Setup::new()).resource("a", Texts).open(dir.path());
    let old = open_old();
    answer(old.run([("a", 50)])).unwrap();
    // The work 0 would decode as the empty text.
    a.state().failing.insert("commit");
    let stuck = answer(old.run([("a", 0)])).unwrap();
    stop!(old);
    let error = open_new().unwrap_err().to_string();
    assert!(error.contains("other types"), "{error}");

    a.state().failing.clear();
    let old = open_old();
    old.shutdown();
    old.join().unwrap();
    for _ in 0..2 {
        let new = open_new().unwrap();
        assert!(answer(new.run([("a", "text".to_owned())])).unwrap().number > stuck.number);
        stop!(new);
    }
}

#[test]
fn the_store_of_a_plain_participant_can_discard_finished_work() {
    let dir = tempfile::tempdir().unwrap();
    let identity = Identity { cluster: ClusterId(1), node: NodeId(2) };
    let tx = TxId { coordinator: NodeId(1), number: 1 };
    let preparing = Record::append(JOURNAL, 1, Entry::Preparing { tx, work: 50_i64 });
    WalStore::<Cell, _>::create(dir.path(), identity, &[preparing]).unwrap();
    assert!(!discard_finished_work(&dir, identity).unwrap());

    let outcome = Some(Outcome::Abort);
    let finished =
        Record::append(JOURNAL, 2, Entry::<i64>::Finished { tx, outcome, heuristic_outcome: None });
    WalStore::<Cell, _>::open(dir.path(), identity).unwrap().write(&[finished]).unwrap();
    assert!(discard_finished_work(&dir, identity).unwrap());
    let store = WalStore::<Cell, Entry<String>>::open(dir.path(), identity).unwrap();
    let mut entries = Vec::new();
    store.load(JOURNAL, 3..=9, usize::MAX, &mut entries).unwrap();
    assert_eq!(entries, [Entry::Finished { tx, outcome, heuristic_outcome: None }]);
    store.entries(JOURNAL, 0, &mut |_, _| true).unwrap();
}
