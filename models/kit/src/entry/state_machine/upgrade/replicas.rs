//! The replicas of both releases, which apply one log and must agree after each entry.
//!
//! Each release has an *original*, which has applied the whole log, and *copies*, which have restored a
//! snapshot on the way. A copy must have the hash of its original. We also keep applying entries to it,
//! because it may differ in a cache that `Hash` omits.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use quorate::raft::Index;

use super::Upgradable;
use super::mistake::{UpgradeMistake, Violated};
use super::values::{LEVEL, ListedCommand, ReleaseDirection, empty_at};
use crate::hash::fingerprint;
use crate::state_machine::Value;

/// How many of the latest copies each release keeps. That is enough for a copy of the old release's last
/// snapshot to apply the activation and the entry after it.
const COPIES_MAX: usize = 4;

/// An entry of the log.
pub(super) enum LogEntry<'a, Old: Upgradable, New: Upgradable> {
    Command(&'a ListedCommand<Old, New>),
    Advance(Duration),
    /// Activates the `VERSION` of the new release.
    Activation,
}

impl<Old: Upgradable, New: Upgradable> Clone for LogEntry<'_, Old, New> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Old: Upgradable, New: Upgradable> Copy for LogEntry<'_, Old, New> {}

impl<Old: Upgradable, New: Upgradable> fmt::Display for LogEntry<'_, Old, New> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command(command) => write!(f, "apply {:?}", command.new),
            Self::Advance(elapsed) => write!(f, "log time advances by {elapsed:?}"),
            Self::Activation => write!(f, "version {} becomes active", New::VERSION),
        }
    }
}

/// A [`LogEntry`] as one release reads it.
enum DecodedEntry<'a, S: Upgradable> {
    Command(&'a S::Command),
    Advance(Duration),
    SetVersion(u32),
}

impl<'a, Old: Upgradable, New: Upgradable> LogEntry<'a, Old, New> {
    fn for_new(self) -> DecodedEntry<'a, New> {
        match self {
            Self::Command(command) => DecodedEntry::Command(&command.new),
            Self::Advance(elapsed) => DecodedEntry::Advance(elapsed),
            Self::Activation => DecodedEntry::SetVersion(New::VERSION),
        }
    }

    /// `None` if the old release cannot apply this entry.
    fn for_old(self) -> Option<DecodedEntry<'a, Old>> {
        match self {
            Self::Command(command) => command.old.as_ref().map(DecodedEntry::Command),
            Self::Advance(elapsed) => Some(DecodedEntry::Advance(elapsed)),
            Self::Activation => {
                (New::VERSION == Old::VERSION).then_some(DecodedEntry::SetVersion(Old::VERSION))
            }
        }
    }
}

/// What a replica shows of an entry, apart from its state.
#[derive(Debug, Hash)]
struct EntryOutputs<R> {
    response: Option<R>,
    pages: Vec<Vec<u8>>,
    next_deadline: Option<Duration>,
    digest: Option<u64>,
}

fn apply<S: Upgradable>(
    state: &mut S,
    index: Index,
    input: &DecodedEntry<'_, S>,
) -> EntryOutputs<S::Response> {
    let mut response = None;
    match *input {
        DecodedEntry::Command(command) => response = Some(state.apply(index, command.clone())),
        DecodedEntry::Advance(elapsed) => state.advance(index, elapsed),
        DecodedEntry::SetVersion(version) => state.set_version(version),
    }
    // A replica does not ask for pages after an activation.
    let takes_pages = !matches!(input, DecodedEntry::SetVersion(_));
    let pages = std::iter::from_fn(|| takes_pages.then(|| state.take_page())?).collect();
    EntryOutputs { response, pages, next_deadline: state.next_deadline(), digest: state.digest() }
}

/// The replicas of one release.
#[derive(Clone)]
struct ReleaseReplicas<S> {
    original: S,
    /// Each copy with the direction in which its snapshot was passed, oldest first.
    copies: Vec<(S, ReleaseDirection)>,
}

impl<S: Upgradable> ReleaseReplicas<S> {
    fn found(version: u32) -> Self {
        let mut original = empty_at::<S>(version);
        original.set_level(LEVEL);
        Self { original, copies: Vec::new() }
    }

    /// Applies `input` to all replicas, which must agree. Returns the outputs of the original.
    fn apply(
        &mut self,
        index: Index,
        input: &DecodedEntry<'_, S>,
    ) -> Result<EntryOutputs<S::Response>, UpgradeMistake> {
        let outputs = apply(&mut self.original, index, input);
        let expected = (&outputs, &self.original);
        for (copy, direction) in &mut self.copies {
            let found = (&apply(copy, index, input), &*copy);
            if fingerprint(&found) != fingerprint(&expected) {
                return Err(Violated::Snapshots.because(format!(
                    "the last entry results in {expected:?}, but in {found:?} at {}",
                    copy_name(*direction)
                )));
            }
        }
        Ok(outputs)
    }

    /// Adds a copy that has restored a snapshot of `source`.
    fn add_copy<Writer: Upgradable>(
        &mut self,
        source: &Writer,
        direction: ReleaseDirection,
        version: u32,
    ) -> Result<(), UpgradeMistake> {
        let copy: S = direction.restore(source, version)?;
        if fingerprint(&copy) != fingerprint(&self.original) {
            let violated = if matches!(direction, ReleaseDirection::NewToNew) {
                Violated::Snapshots
            } else {
                Violated::Alike
            };
            return Err(violated.because(format!(
                "{} has the state {copy:?}, but one that has applied the log has {:?}",
                copy_name(direction),
                self.original
            )));
        }
        if self.copies.len() == COPIES_MAX {
            self.copies.remove(0);
        }
        self.copies.push((copy, direction));
        Ok(())
    }
}

const fn copy_name(direction: ReleaseDirection) -> &'static str {
    match direction {
        ReleaseDirection::OldToNew => "a new replica that has restored a snapshot of the old release",
        ReleaseDirection::NewToOld => "an old replica that has restored a snapshot of the new release",
        ReleaseDirection::NewToNew => "a new replica that has restored a snapshot of its own release",
    }
}

/// What the logs so far have exercised. A check that lacks one of these is vacuous.
#[derive(Clone, Copy, Default)]
pub(super) struct Exercised {
    /// A command has changed the state of the old release.
    pub(super) changes_state: bool,
    pub(super) changes_answer: bool,
    /// A command has needed the new version, or its activation has changed an output, an answer or a
    /// snapshot.
    pub(super) uses_new_version: bool,
}

/// All replicas, after some log.
#[derive(Clone)]
pub(super) struct MixedReplicas<Old, New> {
    version: u32,
    last: Index,
    /// `None` once a version is active that the old release lacks.
    old: Option<ReleaseReplicas<Old>>,
    new: ReleaseReplicas<New>,
    /// A replica of the new release that has skipped the activation, until we have seen that the activation
    /// makes a difference.
    unactivated: Option<New>,
    /// The hash of the answers of the new original.
    answers: u64,
}

/// Copies have the hashes of their originals, so we leave them out.
impl<Old: Hash, New: Hash> Hash for MixedReplicas<Old, New> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let old = self.old.as_ref().map(|old| &old.original);
        (self.version, self.last, old, &self.new.original, &self.unactivated).hash(hasher);
    }
}

impl<Old: Upgradable, New: Upgradable<Query: Value, Answer: Value>> MixedReplicas<Old, New> {
    /// The replicas of a cluster that begins at `version`.
    pub(super) fn found(version: u32, queries: &[New::Query]) -> Result<Self, UpgradeMistake> {
        let (old, new) = (Some(ReleaseReplicas::found(version)), ReleaseReplicas::found(version));
        let mut replicas = Self { version, last: Index(0), old, new, unactivated: None, answers: 0 };
        replicas.exchange_snapshots()?;
        replicas.answers = replicas.agreed_answers(queries)?;
        Ok(replicas)
    }

    pub(super) const fn version(&self) -> u32 {
        self.version
    }

    pub(super) fn next_deadline(&self) -> Option<Duration> {
        self.new.original.next_deadline()
    }

    /// The replicas after one more entry.
    pub(super) fn after(
        &self,
        entry: LogEntry<'_, Old, New>,
        queries: &[New::Query],
        exercised: &mut Exercised,
    ) -> Result<Self, UpgradeMistake> {
        let mut next = Self { last: Index(self.last.0 + 1), ..self.clone() };
        let outputs = next.new.apply(next.last, &entry.for_new())?;
        match (&mut next.old, entry.for_old()) {
            (Some(old), Some(input)) => {
                let before = fingerprint(&old.original);
                compare_releases::<Old, New>(&old.apply(next.last, &input)?, &outputs)?;
                exercised.changes_state |= outputs.response.is_some() && fingerprint(&old.original) != before;
            }
            _ => next.old = None,
        }
        if matches!(entry, LogEntry::Activation) {
            next.version = New::VERSION;
            next.unactivated = (self.version == Old::VERSION).then(|| self.new.original.clone());
        }
        // Compare the answers before the oldest copies are replaced, and again with the new copies.
        next.answers = next.agreed_answers(queries)?;
        next.exchange_snapshots()?;
        next.agreed_answers(queries)?;
        exercised.changes_answer |= next.answers != self.answers;
        exercised.uses_new_version |= next.differs_from_unactivated(entry, &outputs, queries);
        if exercised.uses_new_version {
            next.unactivated = None;
        }
        Ok(next)
    }

    /// Restores a snapshot of each original at a new copy of each release.
    fn exchange_snapshots(&mut self) -> Result<(), UpgradeMistake> {
        let new = self.new.original.clone();
        self.new.add_copy(&new, ReleaseDirection::NewToNew, self.version)?;
        let Some(old) = &mut self.old else { return Ok(()) };
        self.new.add_copy(&old.original, ReleaseDirection::OldToNew, self.version)?;
        old.add_copy(&new, ReleaseDirection::NewToOld, self.version)
    }

    /// The hash of the answers to `queries`, on which all replicas of the new release must agree.
    fn agreed_answers(&self, queries: &[New::Query]) -> Result<u64, UpgradeMistake> {
        let expected = answers(&self.new.original, queries);
        for (copy, direction) in &self.new.copies {
            for ((query, answer), other) in queries.iter().zip(&expected).zip(answers(copy, queries)) {
                if fingerprint(answer) != fingerprint(&other) {
                    return Err(Violated::Answers.because(format!(
                        "the answer to {query:?} is {answer:?}, but {other:?} at {}",
                        copy_name(*direction)
                    )));
                }
            }
        }
        Ok(fingerprint(&expected))
    }

    /// Applies `entry` to the replica that has skipped the activation. Returns whether that replica cannot
    /// apply it, or differs from the new original, whose `outputs` are given.
    fn differs_from_unactivated(
        &mut self,
        entry: LogEntry<'_, Old, New>,
        outputs: &EntryOutputs<New::Response>,
        queries: &[New::Query],
    ) -> bool {
        let Some(unactivated) = &mut self.unactivated else { return false };
        let has_other_outputs = match entry {
            LogEntry::Activation => false,
            LogEntry::Command(ListedCommand { old: None, .. }) => return true,
            _ => fingerprint(&apply(unactivated, self.last, &entry.for_new())) != fingerprint(outputs),
        };
        // We cannot compare the hashes of the states, because they differ as soon as a state stores its
        // version.
        let parts = |state: &New| -> Vec<_> {
            state.snapshot().into_iter().map(|part| New::ENCODING.encode(&part).ok()).collect()
        };
        has_other_outputs
            || fingerprint(&answers(unactivated, queries)) != self.answers
            || parts(unactivated) != parts(&self.new.original)
    }
}

fn answers<S: Upgradable<Query: Value>>(state: &S, queries: &[S::Query]) -> Vec<S::Answer> {
    queries.iter().map(|query| state.query(query.clone())).collect()
}

/// Checks that both releases have the same outputs for one entry.
fn compare_releases<Old: Upgradable, New: Upgradable>(
    old: &EntryOutputs<Old::Response>,
    new: &EntryOutputs<New::Response>,
) -> Result<(), UpgradeMistake> {
    let differ = |what: &str, old: &dyn fmt::Debug, new: &dyn fmt::Debug| {
        Err(Violated::Alike
            .because(format!("{what} is {old:?} in the old release, but {new:?} in the new one")))
    };
    // Sessions keep responses in their snapshots, so each release must read those of the other.
    if let (Some(old), Some(new)) = (&old.response, &new.response) {
        let as_new: New::Response =
            ReleaseDirection::OldToNew.pass::<Old, _>(old, &|| format!("the response {old:?}"))?;
        let as_old: Old::Response =
            ReleaseDirection::NewToOld.pass::<New, _>(new, &|| format!("the response {new:?}"))?;
        if fingerprint(&as_new) != fingerprint(new) || fingerprint(&as_old) != fingerprint(old) {
            return differ("the response", old, new);
        }
    }
    if old.pages != new.pages {
        return differ("the list of sealed pages", &old.pages, &new.pages);
    }
    if old.next_deadline != new.next_deadline {
        return differ("`next_deadline`", &old.next_deadline, &new.next_deadline);
    }
    // A release may add or remove its digest, because replicas compare digests only if both have one.
    match (old.digest, new.digest) {
        (Some(old), Some(new)) if old != new => differ("`digest`", &old, &new),
        _ => Ok(()),
    }
}
