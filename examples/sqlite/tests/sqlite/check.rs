//! `check_disk_state` accepts both banks, and finds each fault of the tally.

use std::sync::Arc;

use quorate::testing::check_disk_state;
use redb::{ReadableDatabase, ReadableTable};
use sqlite_bank::bank::{Bank, Command};
use sqlite_bank::on_redb::{self, ACCOUNTS, RedbBank};

use crate::tally::{Change, Controls, Fault, Tally};

const TRANSFERS: [(&str, &str, u32); 4] =
    [("bank", "ada", 5), ("ada", "bob", 3), ("ada", "eve", 900), ("bob", "bob", 1)];

fn transfers() -> [Command; 4] {
    TRANSFERS.map(|(from, to, amount)| Command::Transfer {
        from: from.into(),
        to: to.into(),
        amount,
        memo: "rent".into(),
    })
}

#[test]
fn the_bank_on_sqlite_passes() {
    check_disk_state::<Bank>((), &transfers(), |pool| {
        let all = "SELECT concat(
            (SELECT group_concat(name || ' ' || balance, char(10) ORDER BY name) FROM account),
            (SELECT group_concat(char(10) || id || ' ' || memo ORDER BY id) FROM transfer))";
        Ok(pool.connection()?.query_row(all, [], |row| row.get(0))?)
    });
}

#[test]
fn the_bank_on_redb_passes() {
    let transfers = TRANSFERS.map(|(from, to, amount)| on_redb::Command::Transfer {
        from: from.into(),
        to: to.into(),
        amount,
        memo: String::new(),
    });
    check_disk_state::<RedbBank>((), &transfers, |database| {
        let mut dump = String::new();
        for account in database.begin_read()?.open_table(ACCOUNTS)?.iter()? {
            let (name, balance) = account?;
            dump += &format!("{} {}\n", name.value(), balance.value());
        }
        Ok(dump)
    });
}

fn check_tally(controls: Arc<Controls>) {
    check_disk_state::<Tally>(controls, &[1, 2, 3, 4].map(Change::Add), |tally| Ok(tally.sum().to_string()));
}

/// The children of the second call skip the first.
#[test]
#[should_panic(expected = "store the stamp and the whole batch in one transaction")]
fn a_stamp_outside_the_transaction_is_found() {
    assert!(std::panic::catch_unwind(|| check_tally(Arc::default())).is_ok());
    check_tally(Controls::with(Fault::LateStamp));
}

#[test]
#[should_panic(expected = "also of an empty one")]
fn an_empty_batch_without_its_stamp_is_found() {
    check_tally(Controls::with(Fault::NoStampWithoutCommands));
}

#[test]
#[should_panic(expected = "`checkpoint` must read stamp and data in one transaction")]
fn an_inconsistent_copy_is_found() {
    check_tally(Controls::with(Fault::TornCopy));
}

#[test]
#[should_panic(expected = "results depend on the bounds of batches")]
fn results_that_depend_on_batches_are_found() {
    check_tally(Controls::with(Fault::BonusForEachBatch));
}
