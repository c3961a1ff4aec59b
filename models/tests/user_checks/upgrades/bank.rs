//! Releases that differ in their behaviour. Version 1 of this bank charges a fee for each deposit.

use std::collections::{BTreeMap, HashMap};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use quorate::raft::Index;
use quorate::replicated::{ActiveLevel, StateMachine};
use quorate_check::state_machine::assert_upgrade_holds;
use serde::{Deserialize, Serialize};

use super::assert_fails;

/// The release before the fee. All other constants are releases at version 1.
const FIRST: u8 = 0;
const CORRECT: u8 = 1;
const CHARGES_EARLY: u8 = 2;
/// The response is as before, so only the state shows the fee.
const CHARGES_EARLY_AND_SILENTLY: u8 = 3;
const SAVES_FEES_EARLY: u8 = 4;
/// It counts fees that it does not charge yet, and does not save them either.
const COUNTS_FEES_EARLY: u8 = 5;
const NEVER_SAVES_FEES: u8 = 6;
/// The activation reads a cache that `restore` does not rebuild.
const MIGRATES_FROM_A_CACHE: u8 = 7;
const QUERIES_A_CACHE: u8 = 8;
const PAYS_MORE_INTEREST: u8 = 9;
const PAYS_INTEREST_SOONER: u8 = 10;
const CHANGES_THE_DIGEST: u8 = 11;
const SEALS_PAGES: u8 = 12;
const USES_THE_ID_OFFSET: u8 = 13;
const PANICS_AT_THE_ACTIVATION: u8 = 14;
/// As `CHARGES_EARLY`, which is correct once `MIN_VERSION` is 1.
const RETIRES_VERSION_0: u8 = 15;
const RENAMES_THE_APPLICATION: u8 = 16;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Clone, Debug, Default)]
struct Bank<const RELEASE: u8> {
    version: u32,
    balances: HashMap<u8, u64>,
    fees: u64,
    id_offset: u64,
    /// A cache: the sum of the deposits.
    deposited: u64,
    has_page: bool,
}

impl<const RELEASE: u8> Hash for Bank<RELEASE> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.version, BTreeMap::from_iter(&self.balances), self.fees).hash(hasher);
    }
}

#[derive(Serialize, Deserialize)]
enum Part {
    Balances(HashMap<u8, u64>),
    Fees(u64),
}

impl<const RELEASE: u8> StateMachine for Bank<RELEASE> {
    type Command = (u8, u64);
    type Response = u64;
    type Query = u8;
    type Answer = u64;
    type Snapshot = Vec<Part>;
    const VERSION: u32 = (RELEASE != FIRST) as u32;
    const MIN_VERSION: u32 = (RELEASE == RETIRES_VERSION_0) as u32;
    const APPLICATION: &'static str = if RELEASE == RENAMES_THE_APPLICATION { "savings" } else { "bank" };

    fn apply(&mut self, _: Index, (account, amount): (u8, u64)) -> u64 {
        let is_early = matches!(RELEASE, CHARGES_EARLY | CHARGES_EARLY_AND_SILENTLY | RETIRES_VERSION_0);
        let fee = u64::from(self.version > 0 || is_early);
        *self.balances.entry(account).or_default() += amount - fee;
        self.deposited += amount;
        self.fees += u64::from(self.version > 0 || matches!(RELEASE, COUNTS_FEES_EARLY | SAVES_FEES_EARLY));
        self.has_page = RELEASE == SEALS_PAGES;
        match RELEASE {
            CHARGES_EARLY_AND_SILENTLY => amount,
            USES_THE_ID_OFFSET => amount + self.id_offset,
            _ => amount - fee,
        }
    }

    fn query(&self, account: u8) -> u64 {
        if RELEASE == QUERIES_A_CACHE {
            self.deposited
        } else {
            self.balances.get(&account).map_or(0, |it| *it)
        }
    }

    fn snapshot(&self) -> Vec<Part> {
        let saves_fees = (self.version > 0 && RELEASE != NEVER_SAVES_FEES) || RELEASE == SAVES_FEES_EARLY;
        let balances = Part::Balances(self.balances.clone());
        [balances].into_iter().chain(saves_fees.then_some(Part::Fees(self.fees))).collect()
    }

    fn restore(&mut self, part: Part) {
        match part {
            Part::Balances(balances) => self.balances = balances,
            Part::Fees(fees) => self.fees = fees,
        }
    }

    fn set_version(&mut self, version: u32) {
        self.version = version;
        assert!(RELEASE != PANICS_AT_THE_ACTIVATION || self.balances.len() < 2, "two accounts");
        if RELEASE == MIGRATES_FROM_A_CACHE {
            self.fees = self.deposited;
        }
    }

    fn set_level(&mut self, active: ActiveLevel) {
        self.id_offset = active.id_offset;
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.balances.contains_key(&1).then_some(if RELEASE == PAYS_INTEREST_SOONER { DAY / 2 } else { DAY })
    }

    fn advance(&mut self, _: Index, elapsed: Duration) {
        if let Some(balance) = self.balances.get_mut(&1).filter(|_| elapsed >= DAY) {
            *balance += if RELEASE == PAYS_MORE_INTEREST { 2 } else { 1 };
        }
    }

    fn take_page(&mut self) -> Option<Vec<u8>> {
        std::mem::take(&mut self.has_page).then(|| vec![7])
    }

    fn digest(&self) -> Option<u64> {
        Some(self.balances.len() as u64 * if RELEASE == CHANGES_THE_DIGEST { 2 } else { 1 })
    }
}

fn upgrade<const OLD: u8, const NEW: u8>() {
    assert_upgrade_holds::<Bank<OLD>, Bank<NEW>>([(1, 10), (2, 20), (3, 30)], [], [1, 2]);
}

const UNLIKE: &str = "VIOLATED: both releases behave alike before the activation";
const BAD_SNAPSHOT: &str = "VIOLATED: a restored snapshot behaves like the original";

#[test]
fn new_behaviour_behind_the_version_holds() {
    upgrade::<FIRST, CORRECT>();
}

#[test]
fn a_release_that_changes_nothing_holds() {
    upgrade::<CORRECT, CORRECT>();
}

#[test]
fn a_changed_response_is_found_with_a_shortest_trace() {
    let trace = "a shortest trace:\n   1. the cluster begins at version 0\n   2. apply (1, 10)";
    let detail = "the response is 10 in the old release, but 9 in the new one";
    assert_fails(upgrade::<FIRST, CHARGES_EARLY>, &[UNLIKE, detail, "until `set_version`", trace]);
}

#[test]
fn a_changed_behaviour_without_a_new_version_is_found() {
    assert_fails(upgrade::<CORRECT, PAYS_MORE_INTEREST>, &[UNLIKE, "Raise `VERSION`", "advances by 86400s"]);
}

#[test]
fn each_other_difference_before_the_activation_is_found() {
    assert_fails(upgrade::<FIRST, CHARGES_EARLY_AND_SILENTLY>, &[UNLIKE, "{1: 10}", "{1: 9}"]);
    assert_fails(upgrade::<FIRST, SAVES_FEES_EARLY>, &[UNLIKE, "fees: 0", "fees: 1"]);
    assert_fails(upgrade::<FIRST, PAYS_INTEREST_SOONER>, &[UNLIKE, "`next_deadline` is Some(86400s)"]);
    assert_fails(upgrade::<FIRST, CHANGES_THE_DIGEST>, &[UNLIKE, "`digest` is 1"]);
    assert_fails(upgrade::<FIRST, SEALS_PAGES>, &[UNLIKE, "sealed pages is []"]);
    assert_fails(upgrade::<FIRST, USES_THE_ID_OFFSET>, &[UNLIKE, "the response is 10"]);
}

#[test]
fn a_new_field_that_snapshots_lose_is_found() {
    assert_fails(upgrade::<FIRST, COUNTS_FEES_EARLY>, &[BAD_SNAPSHOT, "fees: 0", "fees: 1"]);
    assert_fails(
        upgrade::<FIRST, NEVER_SAVES_FEES>,
        &[BAD_SNAPSHOT, "2. version 1 becomes active\n   3. apply"],
    );
}

#[test]
fn the_version_is_activated_after_each_prefix() {
    assert_fails(upgrade::<FIRST, MIGRATES_FROM_A_CACHE>, &[BAD_SNAPSHOT, "3. version 1 becomes active"]);
    let words = ["VIOLATED: neither release panics", "two accounts", "4. version 1 becomes active"];
    assert_fails(upgrade::<FIRST, PANICS_AT_THE_ACTIVATION>, &words);
}

#[test]
fn a_cache_that_is_not_restored_is_found() {
    assert_fails(
        upgrade::<FIRST, QUERIES_A_CACHE>,
        &["the answer to 1 is 10, but 0", "must rebuild each cache"],
    );
}

#[test]
fn deleting_an_old_version_needs_min_version() {
    assert_fails(upgrade::<CORRECT, CHARGES_EARLY>, &[UNLIKE, "begins at version 0", "raise `MIN_VERSION`"]);
    upgrade::<CORRECT, RETIRES_VERSION_0>();
}

#[test]
fn a_renamed_application_is_found() {
    assert_fails(upgrade::<FIRST, RENAMES_THE_APPLICATION>, &["from \"bank\" to \"savings\""]);
}

#[test]
fn queries_with_constant_answers_fail() {
    assert_fails(
        || assert_upgrade_holds::<Bank<FIRST>, Bank<CORRECT>>([(1, 10)], [], [2]),
        &["NEVER REACHED: a command changes the answer to a query", "add a query"],
    );
}
