//! State machines that a user checks from a list of commands.
#![allow(clippy::disallowed_methods, reason = "the order of a hashed set is the planted mistake")]

use std::collections::{BTreeSet, HashSet};
use std::hash::{Hash, Hasher};
use std::panic::catch_unwind;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate_check::check::Report;
use quorate_check::state_machine::{
    DETERMINISTIC, SNAPSHOTS_PRESERVE_BEHAVIOUR, VALUES_READ_BACK, assert_commands_and_queries_hold,
    assert_commands_and_queries_hold_with_stateright, check_commands,
};
use serde::{Deserialize, Serialize};

use super::assert_explained;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Bug {
    #[default]
    None,
    /// The draw takes the first entry of a hashed set.
    HashOrder,
    /// The draw reads the wall clock, in whole seconds.
    CoarseClock,
    /// The passing of time reads a global.
    GlobalInAdvance,
    /// A snapshot does not say whether the draw has happened.
    ShortSnapshot,
}

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
enum Command {
    Enter(u64),
    Draw,
    /// The number does not reach the other replicas.
    Whisper(#[serde(skip)] u64),
}

#[derive(Clone, Debug, Default, Hash)]
struct Raffle {
    bug: Bug,
    entrants: BTreeSet<u64>,
    is_drawn: bool,
}

impl StateMachine for Raffle {
    type Command = Command;
    type Response = Option<u64>;
    type Query = ();
    type Answer = ();
    type Snapshot = [(BTreeSet<u64>, bool); 1];

    fn apply(&mut self, _: Index, command: Command) -> Option<u64> {
        match command {
            _ if self.is_drawn => None,
            Command::Enter(who) | Command::Whisper(who) => self.entrants.insert(who).then_some(who),
            Command::Draw => {
                self.is_drawn = true;
                match self.bug {
                    Bug::HashOrder => {
                        self.entrants.iter().copied().collect::<HashSet<_>>().into_iter().next()
                    }
                    Bug::CoarseClock => Some(UNIX_EPOCH.elapsed().unwrap().as_secs()),
                    _ => self.entrants.first().copied(),
                }
            }
        }
    }

    fn advance(&mut self, _: Index, _: Duration) {
        static VISITORS: AtomicU64 = AtomicU64::new(0);
        if self.bug == Bug::GlobalInAdvance {
            self.entrants.insert(VISITORS.fetch_add(1, Ordering::Relaxed));
        }
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Self::Snapshot {
        [(self.entrants.clone(), self.is_drawn && self.bug != Bug::ShortSnapshot)]
    }

    fn restore(&mut self, part: (BTreeSet<u64>, bool)) {
        (self.entrants, self.is_drawn) = part;
    }

    fn empty(&self) -> Self {
        Self { bug: self.bug, ..Self::default() }
    }
}

const COMMANDS: [Command; 3] = [Command::Enter(1), Command::Enter(2), Command::Draw];

fn checked(bug: Bug) -> Report {
    check_commands(Raffle { bug, ..Raffle::default() }, COMMANDS, [])
}

#[test]
fn a_correct_state_machine_holds() {
    assert_commands_and_queries_hold(Raffle::default(), COMMANDS, []);
    assert_commands_and_queries_hold_with_stateright(Raffle::default(), COMMANDS, []);
}

#[test]
fn each_source_of_nondeterminism_is_found_with_a_trace() {
    for (bug, last_step) in [(Bug::HashOrder, "Draw"), (Bug::CoarseClock, "Draw"), (Bug::GlobalInAdvance, "")]
    {
        let violation = checked(bug).violation.unwrap_or_else(|| panic!("{bug:?} holds"));
        assert_eq!(violation.property, DETERMINISTIC, "{bug:?}");
        assert!(violation.steps.last().is_some_and(|step| step.contains(last_step)), "{violation:?}");
    }
}

#[test]
fn stateright_finds_nondeterminism_too() {
    let raffle = Raffle { bug: Bug::GlobalInAdvance, ..Raffle::default() };
    assert_explained(
        || assert_commands_and_queries_hold_with_stateright(raffle, COMMANDS, []),
        &[DETERMINISTIC],
    );
}

#[test]
fn a_short_snapshot_is_found() {
    let raffle = || Raffle { bug: Bug::ShortSnapshot, ..Raffle::default() };
    let words = [SNAPSHOTS_PRESERVE_BEHAVIOUR, "Draw", "is_drawn: true", "is_drawn: false"];
    assert_explained(|| assert_commands_and_queries_hold(raffle(), COMMANDS, []), &words);
    assert_explained(|| assert_commands_and_queries_hold_with_stateright(raffle(), COMMANDS, []), &words);
}

#[test]
fn a_command_that_reads_back_differently_is_found() {
    let report = check_commands(Raffle::default(), [Command::Whisper(7)], []);
    assert_eq!(report.violation.unwrap().property, VALUES_READ_BACK);
    let check = || assert_commands_and_queries_hold(Raffle::default(), [Command::Whisper(7)], []);
    assert_explained(check, &["Encoding::SelfDescribing"]);
}

#[test]
#[should_panic(expected = "NEVER REACHED: a call reaches the service")]
fn a_check_without_commands_fails() {
    check_commands(Raffle::default(), [], []).assert_holds();
}

/// `apply` returns nothing unless it draws, so only a query would miss a guest.
#[derive(Clone, Debug, Default)]
struct Guests<const HAS_SNAPSHOT: bool>(HashSet<u64>);

impl<const HAS_SNAPSHOT: bool> Hash for Guests<HAS_SNAPSHOT> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.iter().collect::<BTreeSet<_>>().hash(hasher);
    }
}

impl<const HAS_SNAPSHOT: bool> StateMachine for Guests<HAS_SNAPSHOT> {
    type Command = Command;
    type Response = Option<u64>;
    type Query = u64;
    type Answer = bool;
    type Snapshot = BTreeSet<u64>;

    fn apply(&mut self, _: Index, command: Command) -> Option<u64> {
        match command {
            Command::Enter(who) => _ = self.0.insert(who),
            Command::Draw => return self.0.iter().next().copied(),
            Command::Whisper(_) => panic!("a guest whispers"),
        }
        None
    }

    fn query(&self, who: u64) -> bool {
        self.0.contains(&who)
    }

    fn snapshot(&self) -> BTreeSet<u64> {
        self.0.iter().copied().filter(|_| HAS_SNAPSHOT).collect()
    }

    fn restore(&mut self, who: u64) {
        self.0.insert(who);
    }
}

#[test]
fn a_snapshot_that_only_queries_would_miss_is_found() {
    let check = || assert_commands_and_queries_hold(Guests::<false>::default(), [Command::Enter(1)], [1]);
    assert_explained(check, &[SNAPSHOTS_PRESERVE_BEHAVIOUR, "restored: Guests({})"]);
}

#[test]
fn the_order_of_a_hashed_set_in_the_state_is_found() {
    let report = check_commands(Guests::<true>::default(), COMMANDS, [1]);
    assert_eq!(report.violation.unwrap().property, DETERMINISTIC);
}

#[test]
#[should_panic(expected = "a guest whispers")]
fn a_panic_is_reported_with_its_message() {
    assert_commands_and_queries_hold(Guests::<true>::default(), [Command::Whisper(0)], [1]);
}

/// Each command is the version that it needs.
#[derive(Clone, Debug, Default, Hash)]
struct Gated(u32);

impl StateMachine for Gated {
    type Command = u32;
    type Response = ();
    type Query = ();
    type Answer = ();
    type Snapshot = [u32; 1];
    const VERSION: u32 = 1;

    fn version_of(command: &u32) -> u32 {
        *command
    }

    fn apply(&mut self, _: Index, command: u32) {
        self.0 = command;
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> [u32; 1] {
        [self.0]
    }

    fn restore(&mut self, last: u32) {
        self.0 = last;
    }
}

#[test]
fn a_version_that_was_not_raised_is_found() {
    assert_commands_and_queries_hold(Gated::default(), [0, 1], []);
    let violation = check_commands(Gated::default(), [0, 2], []).violation.expect("a violation");
    assert_eq!(violation.property, "version_of each command is at most VERSION");
}

/// Its response loses a number on the way to the caller, but only if the first two commands are 2 and 1.
#[derive(Clone, Debug, Default, Hash)]
struct Echo(u32);

impl StateMachine for Echo {
    type Command = u32;
    type Response = Command;
    type Query = ();
    type Answer = ();
    type Snapshot = [u32; 1];

    fn apply(&mut self, _: Index, command: u32) -> Command {
        self.0 = self.0 * 10 + command;
        Command::Whisper(u64::from(self.0 == 21))
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> [u32; 1] {
        [self.0]
    }

    fn restore(&mut self, digits: u32) {
        self.0 = digits;
    }
}

#[test]
fn a_response_is_checked_after_any_two_commands() {
    let violation = check_commands(Echo::default(), [1, 2], []).violation.expect("a violation");
    assert_eq!(violation.property, VALUES_READ_BACK);
}

/// Its snapshot omits the text.
#[derive(Clone, Debug, Default, Hash)]
struct Notepad(String);

impl StateMachine for Notepad {
    type Command = String;
    type Response = ();
    type Query = ();
    type Answer = ();
    type Snapshot = [(); 0];

    fn apply(&mut self, _: Index, text: String) {
        self.0 = text;
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> [(); 0] {
        []
    }

    fn restore(&mut self, (): ()) {}
}

#[test]
fn a_failure_shows_only_the_ends_of_a_large_value() {
    let text = format!("first {} last", "é".repeat(100_000));
    let panic = catch_unwind(|| assert_commands_and_queries_hold(Notepad::default(), [text], []))
        .expect_err("the check fails");
    let message: &String = panic.downcast_ref().unwrap();
    assert!(message.len() < 40_000, "{} bytes", message.len());
    for words in ["first é", "characters are omitted", "é last", "`snapshot` and `restore`"] {
        assert!(message.contains(words), "{words:?} is missing in\n{message}");
    }
}
