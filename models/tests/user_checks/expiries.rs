//! A list of commands finds mistakes outside of `apply`.
#![allow(clippy::disallowed_methods, reason = "a hashed order and a clock are the planted mistakes")]

use std::collections::{BTreeSet, HashSet};
use std::hash::{Hash, Hasher};
use std::time::{Duration, UNIX_EPOCH};

use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate_check::state_machine::{DETERMINISTIC, SNAPSHOTS_PRESERVE_BEHAVIOUR, check_commands};

/// Longer than the time of the world.
const HOLD: Duration = Duration::from_secs(30);
const SEATS: [u64; 3] = [1, 2, 3];

#[derive(Clone, Copy, Debug, PartialEq, Hash)]
enum Bug {
    OrderInExpiry,
    ClockInExpiry,
    /// Only the third deadline after a command reads the clock.
    ClockInThirdExpiry,
    OrderInDigest,
    OrderInPage,
    LostArgument,
    SecondsInExpiry,
    SecondsInThirdExpiry,
    SecondsInDigest,
    /// A snapshot omits the field that only an expiry sets.
    LostExpiry,
    RefusesAll,
}

/// Holds on seats, which expire together.
#[derive(Clone, Debug, Default)]
struct Holds {
    bug: Option<Bug>,
    held: HashSet<u64>,
    freed: Vec<u64>,
    waited: Duration,
}

impl Holds {
    fn new(bug: Option<Bug>) -> Self {
        Self { bug, ..Self::default() }
    }

    fn sorted(&self) -> BTreeSet<u64> {
        self.held.iter().copied().collect()
    }
}

impl Hash for Holds {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.bug, self.sorted(), &self.freed, self.waited).hash(hasher);
    }
}

fn seconds() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_secs()
}

type Part = (BTreeSet<u64>, Vec<u64>, Duration);

impl StateMachine for Holds {
    type Command = u64;
    type Response = bool;
    type Query = ();
    type Answer = ();
    type Snapshot = [Part; 1];

    fn apply(&mut self, _: Index, seat: u64) -> bool {
        self.bug != Some(Bug::RefusesAll) && self.held.insert(seat)
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> [Part; 1] {
        [(self.sorted(), self.freed.clone(), self.waited)]
    }

    fn restore(&mut self, (held, freed, waited): Part) {
        self.held.extend(held);
        self.freed = if self.bug == Some(Bug::LostExpiry) { Vec::new() } else { freed };
        self.waited = waited;
    }

    fn empty(&self) -> Self {
        Self::new(self.bug.filter(|bug| *bug != Bug::LostArgument))
    }

    fn next_deadline(&self) -> Option<Duration> {
        let is_periodic = matches!(self.bug, Some(Bug::ClockInThirdExpiry | Bug::SecondsInThirdExpiry));
        let holds_expire = self.bug != Some(Bug::SecondsInDigest);
        ((holds_expire && !self.held.is_empty()) || is_periodic).then(|| HOLD - self.waited)
    }

    fn advance(&mut self, _: Index, elapsed: Duration) {
        self.waited += elapsed;
        if self.waited < HOLD {
            return;
        }
        match self.bug {
            Some(Bug::OrderInExpiry) => self.freed.extend(&self.held),
            Some(Bug::ClockInExpiry) => self.freed.push(UNIX_EPOCH.elapsed().unwrap().subsec_nanos().into()),
            Some(Bug::SecondsInExpiry) => self.freed.push(seconds()),
            Some(Bug::SecondsInThirdExpiry) => {
                self.freed.push(if self.freed.len() == 2 { seconds() } else { 0 });
            }
            Some(Bug::ClockInThirdExpiry) => {
                let nanos = UNIX_EPOCH.elapsed().unwrap().subsec_nanos();
                self.freed.push(if self.freed.len() == 2 { nanos.into() } else { 0 });
            }
            _ => self.freed.extend(self.sorted()),
        }
        self.held.clear();
        self.waited = Duration::ZERO;
    }

    fn digest(&self) -> Option<u64> {
        match self.bug {
            Some(Bug::OrderInDigest) => self.held.iter().next().copied(),
            Some(Bug::SecondsInDigest) => Some(seconds()),
            _ => None,
        }
    }

    fn take_page(&mut self) -> Option<Vec<u8>> {
        let is_sealed = self.bug == Some(Bug::OrderInPage) && self.held.len() == SEATS.len();
        is_sealed.then(|| self.held.drain().flat_map(u64::to_le_bytes).collect())
    }
}

#[test]
fn correct_expiries_hold() {
    check_commands(Holds::new(None), SEATS, []).assert_holds();
}

#[test]
fn mistakes_outside_of_apply_are_found() {
    for (bug, property) in [
        (Bug::OrderInExpiry, "at the next deadlines"),
        (Bug::ClockInExpiry, "at the next deadlines"),
        (Bug::OrderInDigest, DETERMINISTIC),
        (Bug::OrderInPage, DETERMINISTIC),
        (Bug::LostArgument, SNAPSHOTS_PRESERVE_BEHAVIOUR),
        (Bug::LostExpiry, "a snapshot restores the state after the next deadlines"),
    ] {
        let report = check_commands(Holds::new(Some(bug)), SEATS, []);
        let violation = report.violation.unwrap_or_else(|| panic!("{bug:?} holds"));
        assert!(violation.property.contains(property), "{bug:?}: {violation:?}");
    }
}

#[test]
fn a_mistake_at_the_third_deadline_is_found() {
    let violation =
        check_commands(Holds::new(Some(Bug::ClockInThirdExpiry)), SEATS, []).violation.expect("a violation");
    assert!(violation.property.contains("at the next deadlines"), "{violation:?}");
}

#[test]
fn a_clock_that_counts_seconds_is_found_outside_of_apply() {
    for bug in [Bug::SecondsInExpiry, Bug::SecondsInThirdExpiry, Bug::SecondsInDigest] {
        // The property depends on the moment at which the second changes.
        let report = check_commands(Holds::new(Some(bug)), [1], []);
        assert!(!report.holds(), "{bug:?} holds");
    }
}

#[test]
#[should_panic(expected = "NEVER REACHED: a command changes the state")]
fn a_list_that_changes_nothing_fails() {
    check_commands(Holds::new(Some(Bug::RefusesAll)), SEATS, []).assert_holds();
}
