//! The private items of `replicated` that the driver needs for services, backups and hosts of many groups.

#[cfg(all(test, feature = "testing"))]
mod tests;

/// Items for a service whose state lives in a database on disk instead of in memory.
pub mod disk {
    pub use crate::replicated::backup::disk::{CopyWriter, Database, Rebuild, last_entry};
    pub use crate::replicated::disk::{
        Echo, EncodedBatch, FilePart, Job, JobResult, OnDisk, Response, Stamp,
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

pub use crate::replicated::addresses::{AddressBook, PeerChange, Place};
pub use crate::replicated::allowance::HostSpace;
pub use crate::replicated::application::{
    Application, Constants, Hooks, PreparedCommand, Retainable, Sequel,
};
pub use crate::replicated::backup::sources::{UtcTime, plan_service};
pub use crate::replicated::budget::TIME_SLICE;
pub use crate::replicated::codec::{PartSource, encoding_at};
pub use crate::replicated::digest::ResponseHash;
pub use crate::replicated::health::{Condition, MemberHealth, Obstacle, Vitals, with_disk};
pub use crate::replicated::level::{ASK_LEVEL, CAPABILITIES};
pub use crate::replicated::parcel::{Content, Letter, Parcel, Parcels};
pub use crate::replicated::request::verdict::Asked;
pub use crate::replicated::sharing::{SnapshotTurns, Survey, WriterCount};
pub use crate::replicated::stopping::{StopReport, Stopping};
#[cfg(feature = "check")]
pub use crate::replicated::table::{SessionTable, TableReply};
pub use crate::replicated::watch::Watch;
#[cfg(feature = "std")]
pub use functions::*;

/// Whether two replicas agree on everything that is derived from the log: the application's state, the client
/// sessions, the version, and the `Rules` by which the log is applied.
#[cfg(feature = "check")]
pub fn have_equal_states<S>(
    one: &crate::replicated::Replica<S>,
    other: &crate::replicated::Replica<S>,
) -> bool
where
    S: Application<Response: PartialEq> + PartialEq,
{
    one.applier.state == other.applier.state
}

#[cfg(feature = "std")]
mod functions {
    use alloc::sync::Arc;

    use super::Application;
    use crate::machine::Context;
    use crate::replicated::{Config, ConfigError, Data, Encoded, Halt, Replica};
    use crate::wire::Encoding;

    /// The highest version that a node with `config` runs, if its state machine implements those from `oldest`
    /// to `newest`.
    ///
    /// # Errors
    /// It can run none of them.
    pub fn supported_version(config: &Config, oldest: u32, newest: u32) -> Result<u32, ConfigError> {
        config.supported_version(oldest, newest)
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
