//! Compares the backups and surviving stores from which a service or a group of shards could be recovered, so
//! that an operator does not pick an older one by mistake.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use super::founder::founded_at;
use crate::id::{ClusterId, GroupId};
use crate::raft::Position;

/// The sources that a restore, a recovery or a salvage would use, beside the others. `Display` gives the report for the operator.
///
/// Sources of one Raft group are ordered by the [position](RecoverySource::last) that each would reach: by term, then by index.
/// The longer log of an earlier term may end with entries that never committed, and lack acknowledged ones.
///
/// Positions of different logs cannot be compared. Two groups of shards are ordered by the moves that they have seen. Two clusters
/// are ordered by [age](RecoverySource::age), where that is certain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[must_use = "a plan changes nothing"]
pub struct RecoveryPlan {
    /// A store or a backup of shards appears once for each of its groups.
    pub sources: Vec<RecoverySource>,
}

/// A store or a backup in a [`RecoveryPlan`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct RecoverySource {
    /// Its path, or its node.
    pub name: String,
    /// Whether it is a backup.
    pub is_backup: bool,
    /// The cluster that it comes from, if it was read.
    pub cluster: Option<ClusterId>,
    /// Its group of shards. A backup does not record that.
    pub group: Option<GroupId>,
    /// The last entry that a recovery from it would apply, if it was read. In a damaged log, that is the one before the damage.
    pub last: Option<Position>,
    /// The time since a backup began, or the **least** age of a store's last entry.
    ///
    /// A store records no times. Its age is that of the file with this entry, or that of a newer backup. A copy of the file looks
    /// younger, and so does a file to which other groups write. So no store is preferred because of this field.
    pub age: Option<Duration>,
    /// Its damage, or why it was not read.
    pub remark: Option<String>,
    /// How it compares with the chosen sources.
    pub verdict: SourceVerdict,
}

/// How a source compares with those that a command uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum SourceVerdict {
    /// The command uses it.
    Chosen,
    /// The chosen sources are at least as new.
    NotNewer,
    /// It is newer than a chosen source.
    Newer,
    /// It cannot be read or compared, so it may be newer.
    #[default]
    Uncertain,
    /// It has shards that no chosen source has.
    Complement,
    /// Its group has given away the keys that it has, so they may be of any age.
    Retired,
    /// An operator has removed its node, so it is not read. If its disk exists, it may be newer.
    Removed,
    /// A salvage was not given the directory of this member. If its disk exists, it may be newer.
    Unseen,
}

/// A recovery would pass over a source that is newer, or may be.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewerSource {
    /// That source.
    pub source: Box<RecoverySource>,
}

impl RecoveryPlan {
    /// Checks that the chosen sources are the newest ones.
    ///
    /// # Errors
    /// Another source is [newer](SourceVerdict::Newer), or [may be](SourceVerdict::Uncertain). Of several newer ones that can be
    /// compared, the error has the newest.
    pub fn check(&self) -> Result<(), NewerSource> {
        let with = |verdict| self.sources.iter().filter(move |source| source.verdict == verdict);
        let newest = with(SourceVerdict::Newer)
            .reduce(|best, other| if other.supersedes(best) { other } else { best });
        let newer = newest.or_else(|| with(SourceVerdict::Uncertain).next());
        newer.map_or(Ok(()), |source| Err(NewerSource { source: Box::new(source.clone()) }))
    }
}

/// Builds the plan for recovering a service from `chosen`, with a verdict on each of the `others`. All ages
/// are as of `unix_time`.
pub fn plan_service(
    chosen: RecoverySource,
    others: Vec<RecoverySource>,
    unix_time: Duration,
) -> RecoveryPlan {
    let mut chosen = RecoverySource { verdict: SourceVerdict::Chosen, ..chosen };
    let mut sources = others;
    for other in &mut sources {
        other.verdict = other.compared_with(&chosen, unix_time);
        match other.verdict {
            SourceVerdict::Newer => chosen.precede(other),
            SourceVerdict::NotNewer => other.precede(&chosen),
            _ => {}
        }
    }
    sources.insert(0, chosen);
    RecoveryPlan { sources }
}

impl RecoverySource {
    /// Whether this source has a later last entry than `other`, by term and then by index. Both must be of
    /// the same Raft group.
    pub(crate) fn is_ahead_of(&self, other: &Self) -> bool {
        self.last > other.last
    }

    /// Whether this source is certainly newer than `other`. Across clusters, only a backup has a certain age.
    fn supersedes(&self, other: &Self) -> bool {
        if self.cluster == other.cluster {
            self.group == other.group && self.is_ahead_of(other)
        } else {
            self.is_backup && self.age.zip(other.age).is_some_and(|(own, other)| own < other)
        }
    }

    /// Records that `later` has all entries of this source. If this is a store and `later` is a backup, the
    /// store's last entry is at least as old as that backup, which may improve our lower bound for its age.
    pub(crate) fn precede(&mut self, later: &Self) {
        if later.is_backup && !self.is_backup {
            self.age = self.age.max(later.age);
        }
    }

    fn compared_with(&self, chosen: &Self, unix_time: Duration) -> SourceVerdict {
        if self.last.is_none() || self.contradicts(chosen) || chosen.contradicts(self) {
            SourceVerdict::Uncertain
        } else if self.cluster == chosen.cluster {
            if self.is_ahead_of(chosen) { SourceVerdict::Newer } else { SourceVerdict::NotNewer }
        } else if chosen.is_younger_than(self, unix_time) {
            SourceVerdict::NotNewer
        } else if self.is_younger_than(chosen, unix_time) {
            SourceVerdict::Newer
        } else {
            SourceVerdict::Uncertain
        }
    }

    /// Whether the positions show that the two sources come from different clusters that happen to have the
    /// same id.
    ///
    /// Within one cluster, a source with an earlier term can have a higher index only through uncommitted
    /// entries. A backup has none of those. A store has fewer than `UNCOMMITTED_MAX`, whereas the indices of
    /// two restores differ by the microseconds between them.
    fn contradicts(&self, other: &Self) -> bool {
        const UNCOMMITTED_MAX: u64 = 1 << 20;
        let excess =
            self.last.zip(other.last).and_then(|(own, other)| other.index.0.checked_sub(own.index.0));
        let is_too_long = excess.is_some_and(|excess| other.is_backup || excess > UNCOMMITTED_MAX);
        self.cluster == other.cluster && self.is_ahead_of(other) && is_too_long
    }

    fn is_younger_than(&self, other: &Self, unix_time: Duration) -> bool {
        let greatest_age = if self.is_backup {
            self.age
        } else {
            self.last.and_then(|last| unix_time.checked_sub(founded_at(last.index)?))
        };
        greatest_age.zip(other.age).is_some_and(|(own, least)| own < least)
    }
}

impl fmt::Display for RecoveryPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.sources.is_empty() { "No source is left." } else { "The sources:" })?;
        self.sources.iter().try_for_each(|source| write!(f, "\n  {:<14} {source}", source.verdict))
    }
}

impl fmt::Display for RecoverySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.group.map_or(Ok(()), |group| write!(f, "{group} at "))?;
        f.write_str(&self.name)?;
        if let Some((cluster, Position { term, index })) = self.cluster.zip(self.last) {
            write!(f, ": {cluster}, term {}, index {}, ", term.0, index.0)?;
            match self.age {
                Some(age) if self.is_backup => write!(f, "{} old", Age(age))?,
                Some(age) => write!(f, "at least {} old", Age(age))?,
                None => f.write_str("age unknown")?,
            }
        }
        self.remark.as_ref().map_or(Ok(()), |remark| write!(f, " ({remark})"))
    }
}

impl fmt::Display for SourceVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Chosen => "chosen",
            Self::NotNewer => "not newer",
            Self::Newer => "NEWER",
            Self::Uncertain => "MAY BE NEWER",
            Self::Complement => "has other keys",
            Self::Retired => "retired",
            Self::Removed => "removed",
            Self::Unseen => "not seen",
        })
    }
}

impl fmt::Display for NewerSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let source = &self.source;
        let (is, remedy) = match source.verdict {
            SourceVerdict::Newer if source.is_backup => ("is", "Restore that backup"),
            SourceVerdict::Newer => ("is", "Recover from that store"),
            _ if source.last.is_some() => {
                ("may be", "Its position cannot be compared: use it if it is the later one")
            }
            _ => ("may be", "Make it readable"),
        };
        write!(
            f,
            "another source {is} newer, so nothing was changed. {source}. {remedy}, or confirm the loss of its writes"
        )
    }
}

impl core::error::Error for NewerSource {}

struct Age(Duration);

impl fmt::Display for Age {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0.as_secs();
        let minutes = seconds / 60;
        let hours = minutes / 60;
        match (hours, minutes) {
            (0, 0) => write!(f, "{seconds} s"),
            (0, _) => write!(f, "{minutes} min {} s", seconds % 60),
            (..24, _) => write!(f, "{hours} h {} min", minutes % 60),
            _ => write!(f, "{} d {} h", hours / 24, hours % 24),
        }
    }
}

/// Displays seconds of Unix time as a date.
#[derive(Clone, Copy, Debug)]
pub struct UtcTime(pub u64);

impl fmt::Display for UtcTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const DAY: u64 = 86_400;
        /// The calendar repeats after 400 years.
        const CYCLE_DAYS: u64 = 146_097;
        let mut year = 1970 + self.0 / DAY / CYCLE_DAYS * 400;
        let mut days = self.0 / DAY % CYCLE_DAYS;
        let mut month = 1;
        while let Some(rest) = days.checked_sub(days_in_month(year, month)) {
            days = rest;
            year += month / 12;
            month = month % 12 + 1;
        }
        write!(f, "{year}-{month:02}-{:02} ", days + 1)?;
        write!(f, "{:02}:{:02}:{:02} UTC", self.0 / 3600 % 24, self.0 / 60 % 60, self.0 % 60)
    }
}

const fn days_in_month(year: u64, month: u64) -> u64 {
    match month {
        2 if year.is_multiple_of(400) || (year.is_multiple_of(4) && !year.is_multiple_of(100)) => 29,
        2 => 28,
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}
