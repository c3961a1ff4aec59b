//! Checks a rolling upgrade between two releases of a state machine.
//!
//! A `Model` has one type of state, so this check has a breadth-first search of its own. Its logs have the
//! shape of those in `commands.rs`, with one more kind of entry: the activation of the new version.

// | file | concern |
// |---|---|
// | `values.rs` | one release reads a command, a response or a snapshot of the other |
// | `replicas.rs` | the replicas of both releases apply one log, and must agree |
// | `mistake.rs` | the properties, and the advice for each |

mod mistake;
mod replicas;
mod values;

use std::collections::VecDeque;
use std::time::Duration;

use quorate::replicated::StateMachine;

use super::Value;
use super::commands::FREE_COMMANDS;
use super::determinism::FOLLOWED_DEADLINES;
use super::queries::has_answers;
use crate::hash::{Set, fingerprint};
use crate::numbers::count_noun;
use crate::panics::{catch_panic, last_suppressed};
use crate::scope_summary::ScopeSummary;
use mistake::{PROPERTIES, UpgradeMistake, Violated};
use replicas::{Exercised, LogEntry, MixedReplicas};
use values::ListedCommand;

/// Runs begin at up to this many of the versions that both releases implement, newest first. It needs a
/// limit, because version numbers may be as sparse as dates.
const SHARED_VERSIONS_MAX: usize = 8;
/// How far log time advances, besides advancing to a deadline.
const TICK: Duration = Duration::from_secs(1);

/// A state machine whose values the check can copy, compare and print.
trait Upgradable: StateMachine<Command: Value, Response: Value> + Value {}
impl<S: StateMachine<Command: Value, Response: Value> + Value> Upgradable for S {}

/// Fails a test unless a cluster can be upgraded node by node from the release `Old` to the release `New`,
/// and rolled back until the new [`VERSION`](StateMachine::VERSION) is active.
///
/// `old_commands` are commands that the old release accepts, and `new_commands` use what the new release
/// adds. List each variant, with different values in fields of the same type. The check applies each prefix
/// of the two lists, followed by any two of their commands. At any one point, log time may advance by a
/// second or through three deadlines. It requires that:
///
/// - Each release reads the commands, responses and snapshots that the other writes before the activation.
/// - Until then, both compute the same responses, states, pages, deadlines and digests. This is checked at
///   each version that both implement, or at the latest eight.
/// - The new version can become active after any entry. A replica of `New` then behaves the same, and gives
///   the same answers to `queries`, whether it has replayed the log or restored a snapshot of either release.
///
/// States with equal hashes count as equal, so leave caches out of `Hash`, and hash a `HashMap` in sorted
/// order. Queries never leave their node, so `Old` is not queried, and its answers may differ.
///
/// The names of fields and variants must stay the same even with `Encoding::Postcard`, which does not store
/// them, because a rename could not be told from a swap. Keep an old name with `#[serde(rename)]`.
///
/// This check compares two releases. To check each by itself, call
/// [`assert_commands_and_queries_hold`](super::assert_commands_and_queries_hold).
///
/// # Panics
/// If a requirement is violated. The message has the values that differ, a shortest log, and what to change.
///
/// Also if the lists are too weak to show anything: no old command changes the state, no command changes an
/// answer (unless `Answer` is `()`), or `VERSION` was raised but nothing depends on it.
#[track_caller]
pub fn assert_upgrade_holds<Old, New>(
    old_commands: impl IntoIterator<Item = Old::Command>,
    new_commands: impl IntoIterator<Item = New::Command>,
    queries: impl IntoIterator<Item = New::Query>,
) where
    Old: StateMachine<Command: Value, Response: Value> + Value,
    New: StateMachine<Command: Value, Response: Value, Query: Value, Answer: Value> + Value,
{
    let checked = check_constants::<Old, New>().and_then(|()| {
        let old = old_commands.into_iter().map(ListedCommand::<Old, New>::of_old);
        let new = new_commands.into_iter().map(ListedCommand::of_new);
        let commands: Vec<_> = old.chain(new).collect::<Result<_, _>>()?;
        let exercised = Exercised::default();
        UpgradeSearch { commands: &commands, queries: Vec::from_iter(queries), exercised }.run()
    });
    let states = match checked {
        Ok(states) => count_noun(states, "state"),
        Err(mistake) => panic!("{mistake}"),
    };
    let bounds =
        [("commands_out_of_order", Some(FREE_COMMANDS.into())), ("deadlines", Some(FOLLOWED_DEADLINES))];
    let headline = format!("the upgrade from version {} to {} holds in {states}", Old::VERSION, New::VERSION);
    ScopeSummary::of_invariants(&PROPERTIES, &bounds.into()).print(&headline);
}

/// Checks that the new release can start on the data of the old one.
fn check_constants<Old: Upgradable, New: Upgradable>() -> Result<(), UpgradeMistake> {
    let (old, new, oldest) = (Old::VERSION, New::VERSION, New::MIN_VERSION);
    let detail = if new < old {
        format!("`VERSION` falls from {old} to {new}: never lower it, and name the old release first")
    } else if oldest > old {
        format!(
            "the new `MIN_VERSION` is {oldest}, but the old release only reaches version {old}: keep the code \
             for version {old} in this release, and raise `MIN_VERSION` in the next one"
        )
    } else if Old::MIN_VERSION > old {
        format!("the old `MIN_VERSION` is {}: it must be at most its `VERSION`, {old}", Old::MIN_VERSION)
    } else if !Old::APPLICATION.is_empty() && Old::APPLICATION != New::APPLICATION {
        format!(
            "`APPLICATION` changes from {:?} to {:?}, so the new release rejects the old data: keep the name",
            Old::APPLICATION,
            New::APPLICATION
        )
    } else {
        return Ok(());
    };
    Err(Violated::Constants.because(detail))
}

/// How much of the search's bounds a log has used.
#[derive(Clone, Copy, Default, Hash)]
struct SpentBounds {
    /// How many commands the log has in list order, from the start of the list.
    in_order: usize,
    /// The number of commands after that prefix.
    free: u8,
    advances: u64,
    /// Whether the last entry advanced time. All advances of a log are consecutive.
    is_advancing: bool,
}

/// A log, and the replicas that have applied it.
struct ExploredLog<'a, Old: Upgradable, New: Upgradable> {
    first_version: u32,
    log: Vec<LogEntry<'a, Old, New>>,
    spent: SpentBounds,
    replicas: MixedReplicas<Old, New>,
}

struct UpgradeSearch<'a, Old: Upgradable, New: Upgradable> {
    commands: &'a [ListedCommand<Old, New>],
    queries: Vec<New::Query>,
    exercised: Exercised,
}

impl<'a, Old: Upgradable, New: Upgradable<Query: Value, Answer: Value>> UpgradeSearch<'a, Old, New> {
    /// Explores every log within the bounds, and returns the number of distinct states.
    fn run(mut self) -> Result<usize, UpgradeMistake> {
        let mut frontier = VecDeque::new();
        let shared = Old::MIN_VERSION.max(New::MIN_VERSION)..=Old::VERSION;
        for first_version in shared.rev().take(SHARED_VERSIONS_MAX) {
            let replicas = traced::<Old, New>(first_version, &[], || {
                MixedReplicas::found(first_version, &self.queries)
            })?;
            frontier.push_back(ExploredLog {
                first_version,
                log: Vec::new(),
                spent: SpentBounds::default(),
                replicas,
            });
        }
        let mut visited = Set::default();
        while let Some(branch) = frontier.pop_front() {
            let first_version = branch.first_version;
            for (entry, spent) in self.next_entries(&branch) {
                let log = [&branch.log[..], &[entry]].concat();
                let replicas = traced(first_version, &log, || {
                    branch.replicas.after(entry, &self.queries, &mut self.exercised)
                })?;
                if visited.insert(fingerprint(&(spent, &replicas))) {
                    frontier.push_back(ExploredLog { first_version, log, spent, replicas });
                }
            }
        }
        self.check_exercised().map(|()| visited.len())
    }

    /// The entries that may follow the log of `branch`, each with the bounds that the longer log has used.
    fn next_entries(&self, branch: &ExploredLog<'a, Old, New>) -> Vec<(LogEntry<'a, Old, New>, SpentBounds)> {
        let version = branch.replicas.version();
        let spent = SpentBounds { is_advancing: false, ..branch.spent };
        let mut entries = Vec::new();
        for (position, command) in self.commands.iter().enumerate() {
            if command.version > version || spent.free == FREE_COMMANDS {
                continue;
            }
            let spent = if spent.free == 0 && position == spent.in_order {
                SpentBounds { in_order: position + 1, ..spent }
            } else {
                SpentBounds { free: spent.free + 1, ..spent }
            };
            entries.push((LogEntry::Command(command), spent));
        }
        if version < New::VERSION {
            // An activation does not interrupt the advances, so that it can fall between two deadlines.
            entries.push((LogEntry::Activation, branch.spent));
        }
        let is_first = spent.advances == 0;
        let may_advance = is_first || (branch.spent.is_advancing && spent.advances < FOLLOWED_DEADLINES);
        let deadline = branch.replicas.next_deadline().filter(|_| may_advance);
        let advanced = SpentBounds { advances: spent.advances + 1, is_advancing: true, ..spent };
        for elapsed in deadline.into_iter().chain(is_first.then_some(TICK)) {
            entries.push((LogEntry::Advance(elapsed), advanced));
        }
        entries
    }

    /// Fails if the search has passed only because the user's lists gave it nothing to compare.
    fn check_exercised(&self) -> Result<(), UpgradeMistake> {
        let Exercised { changes_state, changes_answer, uses_new_version } = self.exercised;
        // A change of `ENCODING` needs a new version only for the snapshot that follows its activation.
        let needs_use = New::VERSION > Old::VERSION && New::ENCODING == Old::ENCODING;
        if !changes_state {
            Err(UpgradeMistake::never_reached(
                "a command changes the state of the old release",
                "add such a command to `old_commands`",
            ))
        } else if !changes_answer && has_answers::<New>() {
            Err(UpgradeMistake::never_reached(
                super::queries::ANSWER_CHANGES,
                "add a query whose answer depends on the commands",
            ))
        } else if needs_use && !uses_new_version {
            Err(UpgradeMistake::never_reached(
                "the new version makes a difference",
                "add a command that needs the new version, or that behaves differently once it is active. If the \
                 release changes no behaviour, leave `VERSION` as it was",
            ))
        } else {
            Ok(())
        }
    }
}

/// Runs `step`, which brings the replicas to the end of `log`. If it fails or panics, adds the log to the
/// mistake.
fn traced<Old: Upgradable, New: Upgradable>(
    first_version: u32,
    log: &[LogEntry<'_, Old, New>],
    step: impl FnOnce() -> Result<MixedReplicas<Old, New>, UpgradeMistake>,
) -> Result<MixedReplicas<Old, New>, UpgradeMistake> {
    let panicked = || Err(Violated::NoPanic.because(last_suppressed().unwrap_or_default()));
    catch_panic(step).unwrap_or_else(panicked).map_err(|mistake| {
        let start = format!("the cluster begins at version {first_version}");
        mistake.after(std::iter::once(start).chain(log.iter().map(ToString::to_string)).collect())
    })
}
