//! The receipts of a single coordinator's branches.

use quorate::driver::transactions::{Setup, Transactions};

use super::fixture::{Account, answer, patient, stop};
use super::{DIRECTORY, scripted};

fn open(accounts: &[(&str, &Account)]) -> Transactions<i64> {
    let add =
        |setup: Setup<i64>, (name, account): &(&str, &Account)| setup.resource(*name, (*account).clone());
    accounts.iter().fold(patient(Setup::new()), add).open(DIRECTORY).unwrap()
}

#[test]
fn receipts_outlast_a_start_without_their_resource() {
    scripted(|_| {
        let [a, b] = [Account::default(), Account::default()];
        a.state().receipts = vec!["of a".to_owned()];
        b.stall_with_receipts(&["outer", "inner"]);
        let first = open(&[("a", &a), ("b", &b)]);
        answer(first.run([("a", -5), ("b", 5)])).unwrap();
        stop!(first);

        // These transactions compact the journal of receipts.
        let second = open(&[("a", &a)]);
        for _ in 0..300 {
            answer(second.run([("a", 1)])).unwrap();
        }
        stop!(second);

        let third = open(&[("a", &a), ("b", &b)]);
        assert_eq!(b.next_receipts(), ["outer", "inner"]);
        stop!(third);
    });
}

#[test]
fn oversized_receipts_abort_their_transaction() {
    scripted(|_| {
        let a = Account::default();
        a.state().receipts = vec!["x".repeat(5000)];
        let transactions = open(&[("a", &a)]);
        let error = answer(transactions.run([("a", 1)])).unwrap_err().to_string();
        assert!(error.contains("shorten them to 4096"), "{error}");
        assert_eq!(a.settled(), 0);
    });
}
