//! The events that a node of sagas reports to operators.

use crate::driver::service::{self, cluster::ClusterEvent};
use crate::raft;
use crate::replicated::Operation;

/// An event for operators, from [`Sagas::cluster`](super::Sagas::cluster). With the feature `tracing`, each
/// is logged as well.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// As [`service::Event::Registering`].
    Registering,
    /// Another leader, other members, or a rejected peer.
    Raft(raft::Notice<Operation>),
    /// As [`service::Event::SnapshotFailed`].
    SnapshotFailed,
    /// A saga has become stuck or paused. Only the leader reports it. A crash or a change of the leader can
    /// lose this event, so also list the sagas that need an operator.
    NeedsOperator {
        /// The key of the saga.
        key: String,
        /// A line for people, with the last errors.
        description: String,
    },
    /// A step of a saga, or its compensation, has failed for the first time. The leader reports each step at
    /// most once a minute.
    #[non_exhaustive]
    StepFailed {
        /// The key of the saga.
        key: String,
        /// A line for people, with the step and its error.
        description: String,
    },
    /// The archive of ended sagas has reached 80% of its limit. Raise `max_archive_bytes`, or shorten the
    /// retention. Each leader reports this once, and again after the archive has shrunk below 70%.
    #[non_exhaustive]
    ArchiveNearlyFull {
        /// The size of the archive.
        bytes: u64,
        /// The value of `max_archive_bytes`.
        max_bytes: u64,
    },
    /// A saga could not start, because the archive of ended sagas is full. Starts fail until the retention of
    /// the oldest sagas has passed. It is reported as often as
    /// [`ArchiveNearlyFull`](Self::ArchiveNearlyFull).
    #[non_exhaustive]
    ArchiveFull {
        /// The size of the archive.
        bytes: u64,
        /// The value of `max_archive_bytes`.
        max_bytes: u64,
    },
    /// A step of sagas keeps failing at this leader, which would therefore transfer its leadership. It stays
    /// for now, because a call is running that the next leader could not repeat.
    #[non_exhaustive]
    YieldDeferred {
        /// A line for people, with the step and the saga of that call.
        description: String,
    },
    /// The cluster comes from a disaster recovery, and holds every new saga until an operator lifts the hold.
    /// Each node reports this once after its start.
    SagasHeld,
}

impl Event {
    /// The event of the same name that a service reports, so that one function can handle both. `None` if
    /// only sagas report this event.
    #[must_use]
    pub fn to_service_event(&self) -> Option<service::Event> {
        match self {
            Self::Registering => Some(service::Event::Registering),
            Self::Raft(notice) => Some(service::Event::Raft(notice.clone())),
            Self::SnapshotFailed => Some(service::Event::SnapshotFailed),
            Self::NeedsOperator { key, description } => {
                Some(service::Event::NeedsOperator { key: key.clone(), description: description.clone() })
            }
            Self::StepFailed { .. }
            | Self::ArchiveNearlyFull { .. }
            | Self::ArchiveFull { .. }
            | Self::YieldDeferred { .. }
            | Self::SagasHeld => None,
        }
    }
}

impl ClusterEvent for Event {
    const REGISTERING: Self = Self::Registering;
    const SNAPSHOT_FAILED: Self = Self::SnapshotFailed;

    fn of_raft(notice: raft::Notice<Operation>) -> Self {
        Self::Raft(notice)
    }

    fn log(&self) {
        if let Some(event) = self.to_service_event() {
            return event.log();
        }
        event!(warn, "{self:?}");
    }
}
