//! The verdict of a check, and the explanation of a violation.

use std::any::type_name;
use std::fmt;

use super::call::{Answer, Call, History, Key};
use super::linearizable::HistoryOf;
use super::object::Sequential;
use super::search::OPEN_MAX;
use crate::numbers::{count, count_noun};
use crate::quiet::quietly;
use crate::scope_summary::print_claims_once;

/// The verdict of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Verdict {
    /// The history satisfies the guarantee.
    Holds,
    /// The history violates the guarantee.
    Violated(Violation),
    /// The check could not decide.
    Undecided(Undecided),
}

impl Verdict {
    /// Whether the history certainly satisfies the guarantee.
    #[must_use]
    pub const fn holds(&self) -> bool {
        matches!(self, Self::Holds)
    }

    /// The violation, if there is one.
    #[must_use]
    pub const fn violation(&self) -> Option<&Violation> {
        match self {
            Self::Violated(violation) => Some(violation),
            _ => None,
        }
    }
}

/// Runs the `check` of `history`, and prints its `claim` the first time that it holds for an object of type `S`.
pub(super) fn summarised<S: Sequential>(
    claim: &'static str,
    history: &HistoryOf<S>,
    check: impl FnOnce() -> Verdict,
) -> Verdict {
    let verdict = quietly(check);
    if verdict.holds() {
        print_claims_once("a history", type_name::<S>(), &[claim], &|| {
            let unknown = history.calls().iter().filter(|call| call.returned().is_none()).count();
            format!("holds for {}, {unknown} of unknown outcome", count_noun(history.calls().len(), "call"))
        });
    }
    verdict
}

/// Why a check could not decide.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Undecided {
    /// The budget of configurations ran out.
    Budget {
        /// The object whose check ran out of budget, if objects are checked separately.
        key: Option<Key>,
    },
    /// An object was updated, and not read after the last update.
    NeverRead {
        /// The object.
        key: Key,
        /// The time after which reads are final.
        quiet: u64,
    },
    /// The history exceeds a fixed limit of the check, so a larger budget would not help.
    TooLarge {
        /// The limit and the remedy, in a sentence.
        reason: String,
    },
}

/// A history that a check does not support.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnsupportedHistory {
    /// The check only supports writes and reads; this call is another operation.
    NotARegister {
        /// The index in [`History::calls`].
        call: usize,
    },
    /// The check needs distinct values. This call writes a value that was written before, or the initial one.
    NotDistinct {
        /// The index of this call in [`History::calls`].
        call: usize,
    },
}

/// A set of calls that violates a guarantee by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The reason in a sentence.
    pub reason: &'static str,
    /// The indices of the calls in [`History::calls`], ascending.
    pub calls: Vec<usize>,
    /// The call that could not be placed in an order, if known.
    pub stuck: Option<usize>,
    /// Whether every one of these calls is necessary: if the outcome of any one were unknown, the others could be
    /// explained.
    pub minimal: bool,
}

impl Violation {
    /// The violation in a few lines, one for each call, ordered by time.
    #[must_use]
    pub fn explain<O: fmt::Display, R: fmt::Display>(&self, history: &History<O, R>) -> String {
        let mut lines = vec![self.reason.to_owned()];
        let found = self.calls.iter().filter_map(|at| history.calls().get(*at).map(|call| (*at, call)));
        let rows: Vec<_> = found.map(|(at, call)| (at, row(history, call))).collect();
        let width =
            |cell: fn(&Row) -> &String| rows.iter().map(|(_, row)| cell(row).len()).max().unwrap_or(0);
        let (who, when) = (width(|row| &row.who), width(|row| &row.when));
        for (at, row) in &rows {
            let mark = if self.stuck == Some(*at) { "  <- cannot be placed" } else { "" };
            let Row { who: w, when: t, what } = row;
            lines.push(format!("  {w:who$}  {t:when$}  {what}{mark}"));
        }
        if !self.minimal {
            lines.push("  (not all of these may be necessary)".to_owned());
        }
        lines.join("\n")
    }
}

/// A call as text.
struct Row {
    who: String,
    when: String,
    what: String,
}

fn row<O: fmt::Display, R: fmt::Display>(history: &History<O, R>, call: &Call<O, R>) -> Row {
    let Call { client, called, operation, .. } = call;
    let (until, outcome) = match &call.answer {
        Answer::Returned { at, outcome } => (at.to_string(), outcome.to_string()),
        Answer::Unknown => ("?".to_owned(), "unknown".to_owned()),
    };
    let key = history.name(call.key);
    Row {
        who: format!("client {}", client.0),
        when: format!("{called}..{until}"),
        what: format!("{key}: {operation} -> {outcome}"),
    }
}

impl Undecided {
    /// The reason in a sentence.
    #[must_use]
    pub fn explain<O, R>(&self, history: &History<O, R>) -> String {
        // The only object of a file without keys has an empty name.
        let named = |key: Key| Some(history.name(key)).filter(|name| !name.is_empty());
        match self {
            Self::Budget { key } => {
                let place = key.and_then(named).map(|name| format!(" on key {name}")).unwrap_or_default();
                format!("the budget ran out{place}: increase it to decide")
            }
            Self::NeverRead { key, quiet } => {
                let object =
                    named(*key).map_or_else(|| "the object".to_owned(), |name| format!("key {name}"));
                format!("{object} was updated, but not read after {quiet}, the time of the last update")
            }
            Self::TooLarge { reason } => reason.clone(),
        }
    }

    pub(super) fn too_many_calls() -> Self {
        let limit = count(u32::MAX.into());
        Self::TooLarge { reason: format!("the history has more than {limit} calls: check a shorter one") }
    }

    pub(super) fn too_much_overlap() -> Self {
        let limit = count(OPEN_MAX as u64);
        let reason = format!(
            "the calls on one object, times the number that are in progress together, must be at most {limit}: \
             check a shorter history, or spread the calls over more keys"
        );
        Self::TooLarge { reason }
    }
}

impl fmt::Display for UnsupportedHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotARegister { call } => {
                write!(f, "call {call} is neither a write nor a read, and this check supports no others")
            }
            Self::NotDistinct { call } => {
                write!(
                    f,
                    "call {call} writes a value that the key had before; this check needs distinct values"
                )
            }
        }
    }
}

impl std::error::Error for UnsupportedHistory {}

#[cfg(test)]
mod tests {
    use super::Undecided;

    /// A history that reaches one of these limits needs too much memory for a test.
    #[test]
    fn the_limits_on_calls_and_overlap_are_not_called_a_budget() {
        for (undecided, limit) in
            [(Undecided::too_many_calls(), "4,294,967,295"), (Undecided::too_much_overlap(), "67,108,864")]
        {
            assert!(
                matches!(&undecided, Undecided::TooLarge { reason } if reason.contains(limit)),
                "{undecided:?}"
            );
        }
    }
}
