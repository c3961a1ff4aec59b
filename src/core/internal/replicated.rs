//! The private items of `replicated` that the driver needs for services, backups and hosts of many groups.

#[cfg(all(test, feature = "testing"))]
mod tests;

/// Items for a service whose state lives in a database on disk instead of in memory.
pub mod disk {
    pub use crate::replicated::backup::disk::{CopyWriter, Database, Rebuild, last_entry};
    pub use crate::replicated::disk::machine::{
        DatabaseSize, DiskMachine, Finished, FromDiskMachine, Opening, ToDiskMachine, with_notice,
        with_request,
    };
    pub use crate::replicated::disk::{
        Echo, EncodedBatch, FilePart, Job, JobResult, OnDisk, Response, Stamp, typed_notice,
    };
}

/// The parts of a client, and the protocol between the driver's client and a node.
pub mod client {
    pub use crate::replicated::client::attempts::Attempts;
    pub use crate::replicated::client::numbers::{CommandNumbers, SessionEnd};
    pub use crate::replicated::client::protocol::*;
    pub use crate::replicated::client::schedule::{RetrySchedule, RetryTiming};
    pub use crate::replicated::client::session::{SessionClient, SessionWrite, WriteStep};
    pub use crate::replicated::client::share::ClientShare;
}

use core::time::Duration;

use crate::id::ClusterId;
use crate::raft::Index;
use crate::replicated::Replica;
use crate::replicated::backup::{BackupFault, BackupPermit, BackupWriter};
use crate::time::Time;

pub use crate::replicated::adapter::allowance::HostSpace;
pub use crate::replicated::adapter::parcel::{Content, Letter, Parcel, Parcels};
pub use crate::replicated::adapter::sharing::{SnapshotTurns, Survey, WriterCount};
pub use crate::replicated::adapter::stopping::{StopReport, Stopping};
pub use crate::replicated::addresses::{AddressBook, PeerChange, Place};
pub use crate::replicated::application::{
    Application, Constants, Hooks, PreparedCommand, Retainable, Sequel,
};
pub use crate::replicated::backup::sources::{UtcTime, plan_service};
pub use crate::replicated::budget::TIME_SLICE;
pub use crate::replicated::codec::{PartSource, encoding_at};
pub use crate::replicated::digest::ResponseHash;
pub use crate::replicated::health::{Condition, MemberHealth, Obstacle, Vitals, with_disk};
pub use crate::replicated::level::{ASK_LEVEL, CAPABILITIES};
pub use crate::replicated::request::verdict::Asked;
#[cfg(feature = "check")]
pub use crate::replicated::table::{SessionTable, TableReply};
pub use crate::replicated::watch::{Observer, Publisher, Watch};
#[cfg(feature = "std")]
pub use functions::*;

/// Whether two replicas agree on everything that is derived from the log: the application's state, the client
/// sessions, the version, and the `Rules` by which the log is applied.
#[cfg(feature = "check")]
pub fn have_equal_states<S>(one: &Replica<S>, other: &Replica<S>) -> bool
where
    S: Application<Response: PartialEq> + PartialEq,
{
    one.applier.state == other.applier.state
}

/// Lets a replica that has taken no step catch up only once a request needs it.
pub const fn defer_catching_up<S: Application>(replica: &mut Replica<S>) {
    replica.defer_catching_up();
}

/// The condition of `replica` if it has heard of no later commit than its own. What a replica has really heard is
/// no part of its hash, so a property of a world must not depend on that.
#[cfg(feature = "check")]
pub fn best_condition<S: Application>(replica: &Replica<S>, now: Time) -> Condition {
    let mut observer = Observer::default();
    // The first step sets the index that the node must reach.
    observe(&mut observer, replica, now);
    observe(&mut observer, replica, now)
}

/// Shows the present state of `replica` to another observer than its own, and returns the condition according to that.
pub fn observe<S: Application>(observer: &mut Observer, replica: &Replica<S>, now: Time) -> Condition {
    observer.on_step(replica.raft(), replica.loads(), replica.status().applied, now);
    replica.condition_by(observer)
}

/// A permit for any state of `cluster`, for checks that back up each state without a read.
#[must_use]
pub const fn assumed_permit(cluster: ClusterId, unix_time: Duration) -> BackupPermit {
    BackupPermit { cluster, index: Index(0), unix_time }
}

/// Begins a backup with an [`assumed_permit`].
///
/// # Errors
/// As for `BackupWriter::new`.
pub fn back_up_unread<S: Application>(
    replica: &Replica<S>,
    unix_time: Duration,
) -> Result<BackupWriter<S>, BackupFault> {
    BackupWriter::new(replica, assumed_permit(replica.raft().config().cluster, unix_time))
}

#[cfg(feature = "std")]
mod functions {
    use alloc::sync::Arc;

    use super::Application;
    use crate::durable::Record;
    use crate::machine::Context;
    use crate::raft::{Cell, Entry};
    use crate::replicated::backup::NewCluster;
    use crate::replicated::{Config, ConfigError, Data, Encoded, Halt, Operation, Replica};
    use crate::wire::Encoding;

    /// The highest version that a node with `config` runs, if its state machine implements those from `oldest`
    /// to `newest`.
    ///
    /// # Errors
    /// It can run none of them.
    pub fn supported_version(config: &Config, oldest: u32, newest: u32) -> Result<u32, ConfigError> {
        config.supported_version(oldest, newest)
    }

    /// Prepares `cluster` for a restore of a database that supports no later version than `version`. Returns the
    /// record that marks its store as unfinished.
    pub fn begin_rebuild(cluster: &mut NewCluster, version: u32) -> Record<Cell, Entry<Operation>> {
        cluster.limit_version(version);
        cluster.unfinished_mark()
    }

    pub fn encode_with<T: Data>(encoding: Encoding, value: &T) -> Option<Encoded> {
        Encoded::with(encoding, value)
    }

    /// Wraps raw bytes as an `Encoded`. Hosts use this for their own messages to each other, which are not
    /// commands but travel in the same format.
    pub const fn wrap_bytes(bytes: Arc<[u8]>) -> Encoded {
        Encoded(bytes)
    }

    pub fn bytes_of(encoded: &Encoded) -> &[u8] {
        &encoded.0
    }

    pub const fn progress_of(done: u64, total: Option<u64>) -> crate::replicated::backup::Progress {
        crate::replicated::backup::Progress { done, total }
    }

    pub fn has_work<S: Application>(replica: &Replica<S>) -> bool {
        replica.has_work()
    }

    pub fn halt<S: Application>(replica: &mut Replica<S>, halt: Halt, cx: &mut impl Context<Replica<S>>) {
        replica.stop(halt, cx);
    }

    pub fn set_share<S: Application>(replica: &mut Replica<S>, entries: usize, bytes: usize, is_paced: bool) {
        replica.applier.raft.set_share(entries, bytes, is_paced);
    }

    /// Restricts a group to its share of the host's disk. `room` limits the bytes of further commands, and
    /// `trailing_bytes` limits the entries that stay in the log after a snapshot.
    pub const fn set_allowance<S: Application>(
        replica: &mut Replica<S>,
        room: u64,
        trailing_bytes: u64,
        log_percent: u64,
    ) {
        replica.set_allowance(room, trailing_bytes, log_percent);
    }

    /// Stops announcing this node's priority, so that no leader hands the leadership to it.
    pub const fn hide_priority<S: Application>(replica: &mut Replica<S>) {
        replica.applier.hides_priority = true;
    }
}
