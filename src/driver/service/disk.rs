//! A replicated service whose state is a database on disk. The decisions are in the core's `replicated/disk.rs`.

// | file | concern |
// |---|---|
// | `disk/state_machine.rs` | the trait that an application implements |
// | `disk/erased.rs` | that trait without its types, and with its panics caught |
// | `disk/home.rs` | the directories of the database, and its readers |
// | `disk/files.rs` | a directory becomes the parts of a copy, and these become a directory |
// | `disk/runner.rs` | the open database, and how it carries out each job |
// | `disk/workers.rs` | the driver's two threads for those jobs |
// | `disk/replica.rs`, `disk/relay.rs` | the same machine and jobs in an application's own event loop |
// | `disk/start.rs` | a node starts |
// | `disk/backup.rs` | backups, restores and recoveries |
// | `disk/check.rs` | the test of an application's database |

mod backup;
#[cfg(feature = "testing")]
pub(crate) mod check;
mod erased;
mod files;
mod home;
mod relay;
mod replica;
mod runner;
mod start;
mod state_machine;
pub(super) mod workers;

use core::fmt;
use core::marker::PhantomData;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use self::erased::decode_response;
use self::workers::Workers;
use super::erased::AnyValue;
use super::node::Node;
use super::reply::{Untyped, Value};
use super::{
    BackupError, BackupInfo, Event, Health, Leadership, Member, Progress, Reply, Service, Session, Stage,
};
use crate::driver::adapter::running::{RunningNode, forward_lifecycle, forward_probes};
use crate::driver::event_loop::error::NodeError;
use crate::driver::runtime::metrics::Metrics;
use crate::driver::runtime::monitor::block_on;
use crate::id::NodeId;
use crate::internal::replicated::disk::Echo;
use crate::raft::{Index, MemberChange, StoreId};
use crate::replicated::{Cause, CommandNumber, Error, Status};

pub(super) use self::backup::read_survivor;
pub use self::erased::StateError;
pub use self::home::ReadGuard;
pub use self::replica::{
    DiskBackup, DiskJob, DiskJobResult, DiskNotice, DiskReplica, DiskRequest, OpenDatabase,
};
pub(super) use self::start::refuse_database;
pub use self::state_machine::{Batch, DiskStateMachine, Fallible};

/// The handle to a running replica whose state is [on disk](DiskStateMachine). Clones refer to the same node, which stops when the
/// last one is dropped.
///
/// It is a [`Service`] with other reads: a query runs on your own thread, through a [reader](Self::reader). Start it with
/// [`Setup::start_on_disk`](super::Setup::start_on_disk).
///
/// A thread of the node applies the commands, so a long batch deposes no leader. Requests behind it time out, and the health shows
/// [`Applying`](super::Condition::Applying). After a minute, a leader hands over.
///
/// # Limits and defaults
///
/// | limit | value |
/// |---|---|
/// | a batch | 1,024 entries, or about 1 MiB; one batch at a time |
/// | the health shows `Applying` | after a call of 1 s |
/// | a leader hands over | once, after a batch of 60 s; after its copies have failed for about a minute; once, after a checkpoint has left no room for writes for a minute |
/// | disk space | three times the state, plus the log |
/// | the growth of the log between two calls of `sync` | about half the state, and at least `compact_after_bytes` (64 MiB) |
/// | a copy | always the whole database. A backup waits while one is made for a follower; a follower waits for no backup |
/// | the files of a database | plain files and directories, whose names are UTF-8 without `:` and `\` |
pub struct DiskService<D: DiskStateMachine> {
    service: Service<Echo>,
    workers: Arc<Workers>,
    state_machine: PhantomData<fn() -> D>,
}

/// Requests of clients.
impl<D: DiskStateMachine> DiskService<D> {
    /// As [`Service::write`].
    ///
    /// The cause [`ResponseNotRetained`](Cause::ResponseNotRetained) is final: the command has run once. This node has received its
    /// effect inside a copy, or its response does not read back as written. If you need the outcome, store it under an id.
    pub fn write(&self, command: D::Command) -> Reply<D::Response> {
        self.submit(&command, None)
    }

    /// As [`Service::write_once`]. A node that has restarted since the command ran may answer a retry with
    /// [`ResponseNotRetained`](Cause::ResponseNotRetained). So may a node that has received the command's effect
    /// in a copy of the leader's database, or that cannot decode the response.
    pub fn write_once(&self, number: CommandNumber, command: D::Command) -> Reply<D::Response> {
        self.submit(&command, Some(number))
    }

    /// The reader for one linearizable read: its data have every write that has finished at any node.
    ///
    /// Begin the query after the reply, and drop the guard after the query. Writes go on meanwhile.
    pub fn reader(&self) -> Reply<ReadGuard<D::Reader>> {
        self.guard_after(Node::read)
    }

    /// The reader for one stale read of this node's data, which may be of any age. It needs no other node.
    ///
    /// The data never go back while the node runs. After a power cut they may, as far as the last
    /// [`sync`](DiskStateMachine::sync).
    pub fn local_reader(&self) -> Reply<ReadGuard<D::Reader>> {
        self.guard_after(Node::read_local)
    }

    /// As [`Service::open_session`].
    pub fn open_session(&self) -> Reply<Session> {
        self.service.open_session()
    }

    /// As [`Service::close_session`].
    pub fn close_session(&self, session: Session) {
        self.service.close_session(session);
    }

    /// As [`Service::applied`].
    #[must_use]
    pub fn applied(&self) -> Index {
        self.service.applied()
    }

    /// As [`Service::applied_after`].
    pub fn applied_after(&self, index: Index) -> Reply<Index> {
        self.service.applied_after(index)
    }

    /// As [`Service::leadership`]. By then, the database has all writes of earlier leaders.
    pub fn leadership(&self) -> Reply<Leadership> {
        self.service.leadership()
    }

    /// As [`Service::write_as_leader`].
    pub fn write_as_leader(&self, leadership: &Leadership, command: D::Command) -> Reply<D::Response> {
        let reply = self.service.write_during(leadership, relay::prepare::<D>(&command));
        reply.converted(decode_response::<D::Response>)
    }

    fn submit(&self, command: &D::Command, number: Option<CommandNumber>) -> Reply<D::Response> {
        self.service
            .node()
            .write(relay::prepare::<D>(command), number, None)
            .converted(decode_response::<D::Response>)
    }

    /// Submits a read that only waits until the database is recent enough, and turns its reply into a
    /// `ReadGuard`.
    ///
    /// The replica hands back unchanged a query whose type it does not know, so we pass the `Workers` as the
    /// query. The guard is made from them only when the caller takes the reply, so it refers to the database
    /// that is current by then.
    fn guard_after(&self, read: fn(&Node, AnyValue) -> Untyped) -> Reply<ReadGuard<D::Reader>> {
        read(self.service.node(), Box::new(Arc::clone(&self.workers))).converted(|value: Value| {
            let current = value.downcast::<Arc<Workers>>()?.runner.current();
            current.map_or(Some(Err(Error::NotApplied(Cause::Stopped))), |current| {
                ReadGuard::new(current).map(Ok)
            })
        })
    }
}

/// Requests and views of operators.
impl<D: DiskStateMachine> DiskService<D> {
    /// As [`Service::change_members`].
    ///
    /// A new node is promoted once it has stored the copy and the entries after it, which may be before its database has opened that
    /// copy. No write depends on that: the node votes and stores entries meanwhile, and after a crash it installs the copy from its own
    /// disk. It is like any voter that has just restarted: requests at it wait, and so do all requests if it becomes the leader.
    ///
    /// If the installation fails, the node stops, and the cluster has lost one voter. So wait until it is ready before you stop another
    /// node. To replace a healthy node without that risk, `Promote` the new one only once it is ready.
    pub fn change_members(&self, changes: impl IntoIterator<Item = MemberChange>) -> Reply<()> {
        self.service.change_members(changes)
    }

    /// As [`Service::transfer_leadership`].
    pub fn transfer_leadership(&self, to: NodeId) -> Reply<()> {
        self.service.transfer_leadership(to)
    }

    /// As [`Service::status`].
    pub fn status(&self) -> Reply<Status> {
        self.service.status()
    }

    /// As [`Service::health`].
    #[must_use]
    pub fn health(&self) -> Health {
        self.service.health()
    }

    /// As [`Service::members`].
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        self.service.members()
    }

    /// As [`Service::joining_store`].
    #[must_use]
    pub fn joining_store(&self) -> Option<StoreId> {
        self.service.joining_store()
    }

    /// As [`Service::next_event`]. A copy for a follower that fails is an [`Event::NeedsOperator`]. So is a checkpoint for one that
    /// has lasted a minute.
    #[must_use]
    pub fn next_event(&self) -> Option<Event> {
        self.service.next_event()
    }

    /// As [`Service::next_event_async`].
    pub async fn next_event_async(&self) -> Option<Event> {
        self.service.next_event_async().await
    }

    /// As [`Service::metrics`].
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        self.service.metrics()
    }

    /// As [`Service::backup`], from a [checkpoint](DiskStateMachine::checkpoint) beside the writes. It needs room for that on this
    /// node's disk, and waits while a copy for a follower is made. See [`Setup::restore_on_disk`](super::Setup::restore_on_disk).
    ///
    /// # Errors
    /// [`BackupError`], also if `path` exists.
    pub fn backup(
        &self,
        path: impl AsRef<Path>,
        progress: impl FnMut(Stage, Progress),
    ) -> Result<BackupInfo, BackupError> {
        self.service.backup(path, progress)
    }

    /// As [`backup`](Self::backup), to any writer. The caller makes the bytes durable.
    ///
    /// # Errors
    /// [`BackupError`]. What was written until then is no valid backup.
    pub fn backup_to(
        &self,
        output: impl Write,
        progress: impl FnMut(Stage, Progress),
    ) -> Result<BackupInfo, BackupError> {
        self.service.backup_to(output, progress)
    }

    /// As [`Service::shutdown`].
    pub fn shutdown(&self) {
        self.service.shutdown();
    }

    /// As [`Service::shutdown_now`]. A call of the database that has begun runs to its end.
    pub fn shutdown_now(&self) {
        self.service.shutdown_now();
    }

    /// As [`Service::shutdown_gracefully`].
    pub fn shutdown_gracefully(&self) {
        self.service.shutdown_gracefully();
    }

    /// Blocks until the node has stopped, and has closed its sockets, its store and its database. The directory stays locked for as
    /// long as a [`ReadGuard`] exists, or a [`backup`](Self::backup) runs.
    ///
    /// # Errors
    /// As [`Service::join`]. After an error or a panic of the database, [`NodeError::Halted`] has its text.
    pub fn join(&self) -> Result<(), NodeError> {
        block_on(self.join_async())
    }

    /// As [`join`](Self::join), for asynchronous code.
    ///
    /// # Errors
    /// [`NodeError`], if the node stopped because of a failure.
    pub async fn join_async(&self) -> Result<(), NodeError> {
        let outcome = self.service.join_async().await;
        self.workers.ended().await;
        outcome
    }
}

impl<D: DiskStateMachine> RunningNode for DiskService<D> {
    forward_lifecycle!();
    forward_probes!();

    fn shutdown_gracefully(&self) {
        self.shutdown_gracefully();
    }
}

impl<D: DiskStateMachine> Clone for DiskService<D> {
    fn clone(&self) -> Self {
        Self { service: self.service.clone(), workers: Arc::clone(&self.workers), state_machine: PhantomData }
    }
}

impl<D: DiskStateMachine> fmt::Debug for DiskService<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DiskService").field(&self.service.node().handle).finish()
    }
}
