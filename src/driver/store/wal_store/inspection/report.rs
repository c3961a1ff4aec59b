//! The result of an inspection.

use core::fmt;

use crate::durable::Identity;
use crate::id::GroupId;
use crate::raft::{Index, Position};

/// What the store of a stopped node or host holds, and where it is damaged. `Display` gives the report for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Inspection {
    /// The owner of the store.
    pub identity: Identity,
    /// The size of its files.
    pub bytes: u64,
    /// One replica for a node, and one for each group of a host. None for a machine that does not run Raft.
    pub replicas: Vec<StoredReplica>,
    /// The first damage in each part. Empty if the store is sound.
    pub flaws: Vec<Flaw>,
}

/// How far a replica has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredReplica {
    /// The group, on a host.
    pub group: Option<GroupId>,
    /// The last index of its snapshot; 0 without one.
    pub snapshot: Index,
    /// The last entry that a recovery would apply. In a damaged log, that is the one before the damage. `None` if the log is of no
    /// use without its damaged snapshot, or is not that of a service.
    pub last: Option<Position>,
    /// The pages of its archive.
    pub pages: u64,
}

/// Damage in a closed store. `Display` names the file and the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Flaw {
    /// The group, if the damage affects one group of a host.
    pub group: Option<GroupId>,
    /// What is damaged.
    pub part: DamagedPart,
    pub(in crate::driver) finding: String,
}

/// The part of a store that has a [`Flaw`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DamagedPart {
    /// Entries that the snapshot covers. Nothing is lost.
    CoveredEntries,
    /// Later entries, or the last batches.
    Log,
    /// The snapshot, or an unfinished one.
    Snapshot,
    /// A page of the archive.
    Archive,
}

impl fmt::Display for Inspection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}: {} bytes", self.identity.node, self.identity.cluster, self.bytes)?;
        self.replicas.iter().try_for_each(|replica| write!(f, "\n{replica}"))?;
        if self.flaws.is_empty() {
            return f.write_str("\nThe store is sound.");
        }
        self.flaws.iter().try_for_each(|flaw| write!(f, "\n{flaw}"))
    }
}

impl fmt::Display for StoredReplica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.group.map_or(Ok(()), |group| write!(f, "{group}: "))?;
        match self.last {
            Some(Position { term, index }) => write!(f, "last entry: term {}, index {}", term.0, index.0)?,
            None => f.write_str("last entry: unknown")?,
        }
        write!(f, "; snapshot up to index {}; {} pages in the archive", self.snapshot.0, self.pages)
    }
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.group.map_or(Ok(()), |group| write!(f, "{group}: "))?;
        let remedy = match self.part {
            DamagedPart::CoveredEntries => {
                "The snapshot covers this entry, so nothing is lost: start the node"
            }
            DamagedPart::Log => {
                "The log has lost records: replace the node. If no sound copy is left, salvage it up to the damage"
            }
            DamagedPart::Snapshot => "This is a snapshot: replace the node, or restore a backup",
            DamagedPart::Archive => "This is the archive: replace the node while the other copies are sound",
        };
        write!(f, "{}. {remedy}.", self.finding)
    }
}
