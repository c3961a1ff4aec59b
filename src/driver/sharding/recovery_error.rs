//! Why a backup, a restore or a recovery of shards has failed.

use core::fmt;
use std::io;
use std::path::{Path, PathBuf};

use super::Error;
use crate::driver::service::{BackupError, NewerSource, RecoverySource, SourceVerdict};
use crate::id::{ClusterId, GroupId, NodeId};
use crate::internal::sharding::BackupFailure;
use crate::replicated::backup::BackupFault;
use crate::sharding::{Obstacle, Partitioning};

/// Why a backup, a restore or a recovery of shards has failed. Each may be repeated. Shards that were rescued remain so.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum RecoveryError {
    /// A request to the map has failed.
    Map(Error),
    /// A file or a store cannot be read or written, or does not fit the state machine.
    Data(BackupError),
    /// No replica of this group has delivered a current snapshot.
    NoSnapshot(GroupId),
    /// Shards have changed during each attempt of the backup.
    Unsettled,
    /// The shards cannot move, so they cannot be restored either.
    Obstructed(Obstacle),
    /// The group is not [lost](crate::sharding::Layout::is_lost).
    NotLost(GroupId),
    /// No group is lost, so there is nothing to restore.
    NothingLost,
    /// This node has no replica of the group. These members of it have answered.
    NoReplica(GroupId, Vec<NodeId>),
    /// The new cluster has the id of the old one.
    SameCluster(ClusterId),
    /// The data has this kind of keys, and the state machine has another.
    OtherPartitioning(Partitioning),
    /// The store in this directory belongs to another cluster than the first one.
    OtherCluster(PathBuf),
    /// The backup is of another cluster, from which this one was not restored. The two ids may be equal.
    #[non_exhaustive]
    ForeignBackup {
        /// The id in the backup.
        found: ClusterId,
        /// The id of this cluster.
        own: ClusterId,
    },
    /// A recovery has found a newer backup, or a restore a newer survivor. Or a node that may have the lost keys has neither answered
    /// nor been removed. Nothing was changed.
    NewerSource(NewerSource),
    /// This node has the best replica of the group, but has not delivered it. Nothing was changed.
    SurvivorSilent(GroupId, NodeId),
    /// A salvage has found keys only in these retired groups.
    OnlyRetired(Vec<GroupId>),
    /// A salvage cannot order this replica and the backup. The replica took part in a move, and one of the two is from below level 2.
    Incomparable(Box<RecoverySource>),
    /// During the call, this group has become one whose nodes must be asked for lost keys. Repeat the call.
    Unasked(GroupId),
}

impl RecoveryError {
    pub(super) const fn of_backup(failure: BackupFailure) -> Self {
        match failure {
            BackupFailure::NoSnapshot(group) => Self::NoSnapshot(group),
            BackupFailure::Obstructed(obstacle) => Self::Obstructed(obstacle),
            BackupFailure::Unsettled => Self::Unsettled,
        }
    }

    /// Adds `path` to the error if it is an I/O error, so that the message names the file.
    pub(super) fn at(self, path: &Path) -> Self {
        if let Self::Data(error) = self { Self::Data(error.at(path)) } else { self }
    }
}

impl fmt::Display for RecoveryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Map(error) => write!(f, "the shard map: {error}"),
            Self::Data(BackupError::Store(error)) => {
                error.describe(f, "omit this directory, and take the keys that are then missing from a backup")
            }
            Self::Data(error) => error.fmt(f),
            Self::NoSnapshot(group) => write!(
                f,
                "no replica of {group} has delivered a snapshot: repeat the backup once the group has a leader, no node \
                 stops or drains, fewer than four other backups run, and all nodes run this release"
            ),
            Self::Unsettled => f.write_str("shards have changed during each attempt: stop arranging them, and repeat the backup"),
            Self::Obstructed(obstacle) => write!(f, "a restore moves shards, but {obstacle}"),
            Self::NotLost(group) => write!(
                f,
                "{group} is not lost: if a majority of its disks is gone, stop those nodes for good, and remove them first"
            ),
            Self::NothingLost => f.write_str(
                "no group is lost, and a restore replaces no live keys: remove the lost nodes first, or start the founders of a \
                 new cluster as restoring",
            ),
            Self::NoReplica(group, survivors) => match survivors.first() {
                Some(node) => write!(f, "this node has no replica of {group}: recover it at {node}"),
                None => write!(f, "no member of {group} runs: restore a backup, or give the group up"),
            },
            Self::NewerSource(newer) => match (newer.source.verdict, newer.source.group) {
                (SourceVerdict::Newer, Some(group)) => write!(
                    f,
                    "a survivor is newer than the backup, so nothing was changed. {}. Run `recover {}` at that node first, with \
                     this `--backup`. Or accept the loss, which then applies to all groups in the plan",
                    newer.source, group.0
                ),
                _ => newer.fmt(f),
            },
            Self::SurvivorSilent(group, node) => {
                write!(f, "{node} has the newest replica of {group}, but has not delivered it: recover the group there")
            }
            Self::OnlyRetired(groups) => write!(
                f,
                "only the retired groups {:?} are left, whose keys may be of any age: restore a backup, or name them as sources",
                groups.iter().map(|group| group.0).collect::<Vec<_>>()
            ),
            Self::Incomparable(replica) => write!(
                f,
                "{replica} may be older or newer than the backup: omit its directory if its node was cut off before the backup, or \
                 else omit the backup"
            ),
            Self::Unasked(group) => write!(
                f,
                "nodes were removed or have returned meanwhile, so {group} may have lost keys for which it was not asked: print the \
                 plan again, and repeat the command"
            ),
            Self::SameCluster(cluster) => write!(f, "cluster is {cluster}, as in the backup: found the new one with another id"),
            Self::OtherPartitioning(found) => {
                write!(f, "the data has the PARTITIONING {found:?}: use the state machine that wrote it")
            }
            Self::OtherCluster(path) => {
                write!(f, "{} belongs to another cluster than the first directory: omit one of them", path.display())
            }
            Self::ForeignBackup { found, own } if found == own => {
                write!(f, "the backup is of another cluster that also has the id {own}: choose a backup of this one")
            }
            Self::ForeignBackup { found, own } => {
                write!(f, "the backup is of {found}, but this is {own}: choose a backup of this cluster")
            }
        }
    }
}

impl core::error::Error for RecoveryError {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        match self {
            Self::Map(error) => Some(error),
            Self::Data(error) => error.source(),
            _ => None,
        }
    }
}

impl From<Error> for RecoveryError {
    fn from(error: Error) -> Self {
        Self::Map(error)
    }
}

impl From<BackupError> for RecoveryError {
    fn from(error: BackupError) -> Self {
        Self::Data(error)
    }
}

impl From<BackupFault> for RecoveryError {
    fn from(fault: BackupFault) -> Self {
        Self::Data(fault.into())
    }
}

impl From<io::Error> for RecoveryError {
    fn from(error: io::Error) -> Self {
        Self::Data(error.into())
    }
}
