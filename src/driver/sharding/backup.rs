//! Takes a backup of a running cluster. This file has both sides: the node that writes the file, and the
//! nodes that take snapshots and serve them to it. [`BackupAttempts`] decides whom to ask, and whether the
//! snapshots are consistent with each other.

use core::future::ready;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use super::backup_file::{self, Writer};
use super::pause::{Pause, Renewal};
use super::shared::Shared;
use super::{Node, RecoveryError, ShardBackup, Sharded};
use crate::driver::runtime::monitor::block_on;
use crate::driver::runtime::{lock, random, reached};
use crate::id::{GroupId, NodeId};
use crate::internal::replicated::{bytes_of, wrap_bytes};
use crate::internal::sharding::{
    Answer, BackupAttempts, BackupCall, BackupHeader, Block, Call, Cut, Failure, Outcome, Spool,
};
use crate::sharding::Layout;

/// Backups. These calls block: on tokio, use `spawn_blocking`.
impl<S: Sharded> Node<S> {
    /// Writes a backup of all shards to the new file `path`, at any node. The file appears once it is complete and durable.
    ///
    /// It holds each key once, with every write that was acknowledged before the call. It is **no single point in time**: each group
    /// takes its snapshot by itself. Moves pause until all have done so. Writes go on.
    ///
    /// # Errors
    /// [`RecoveryError`], also if `path` exists, or if a node stops before it has sent its snapshots.
    pub fn backup(&self, path: impl AsRef<Path>) -> Result<ShardBackup, RecoveryError> {
        backup_file::create(path.as_ref(), &|file| back_up(self.shared(), S::APPLICATION, file))
    }

    /// As [`backup`](Self::backup), to any writer. The caller makes the bytes durable.
    ///
    /// # Errors
    /// [`RecoveryError`]. What was written until then is no valid backup.
    pub fn backup_to(&self, mut output: impl Write) -> Result<ShardBackup, RecoveryError> {
        back_up(self.shared(), S::APPLICATION, &mut output)
    }
}

fn back_up(
    shared: &Arc<Shared>,
    application: &str,
    output: &mut dyn Write,
) -> Result<ShardBackup, RecoveryError> {
    let unix_seconds = shared.executor.runtime().wall_time().as_secs();
    let mut attempts = BackupAttempts::default();
    let (cut, snapshots) = block_on(take_snapshots(shared, &mut attempts))?;
    let header = BackupHeader {
        cluster: shared.host.config().raft.cluster,
        identity: shared.link.gate.lock().affiliation().identity,
        application: application.to_owned(),
        partitioning: shared.profile.partitioning,
        unix_seconds,
    };
    let mut writer = Writer::begin(output, header)?;
    for (group, shards) in cut.sections() {
        writer.add(&Block::Section(shards))?;
        snapshots.fetch(&mut attempts, group, &mut |bytes| writer.add(&Block::Data(bytes.to_vec())))?;
    }
    writer.finish()
}

async fn take_snapshots(
    shared: &Arc<Shared>,
    attempts: &mut BackupAttempts,
) -> Result<(Cut, Snapshots), RecoveryError> {
    let pause = Pause::new(shared)?;
    loop {
        let layout = await_cut(&pause).await?;
        let cut = attempts.begin(&layout).map_err(RecoveryError::of_backup)?;
        let snapshots = Snapshots::new(shared);
        loop {
            let next = attempts.next_capture(&layout, &lock(&shared.contacts));
            let Some((group, node)) = next else { break };
            attempts.on_capture(node, &snapshots.call(node, BackupCall::Capture(group)).await);
        }
        let (later, _) = pause.layout().await?;
        if attempts.is_settled(&cut, &later).map_err(RecoveryError::of_backup)? {
            return Ok((cut, snapshots));
        }
        reached("sharding: a move spoils the snapshots of a backup");
    }
}

/// Pauses the planner, and waits for a layout in which no shard is being handed to a new owner (a `Cut`).
/// After a timeout it returns the latest layout anyway, and the caller reports the group that is in the way.
async fn await_cut(pause: &Pause) -> Result<Arc<Layout>, RecoveryError> {
    let shared = &pause.shared;
    pause.layout().await?;
    let settled = shared.layout_with(|layout| Cut::new(layout).is_ok());
    let layout = shared.executor.timeout(shared.timing.request_timeout, settled).await;
    Ok(layout.transpose()?.unwrap_or_else(|| shared.layout()))
}

/// A handle to the snapshots that other nodes hold for one backup attempt. It keeps renewing them, and tells
/// those nodes to release them when it is dropped.
pub(super) struct Snapshots {
    shared: Arc<Shared>,
    pub(super) id: u64,
    _renewal: Renewal,
}

impl Snapshots {
    pub(super) fn new(shared: &Arc<Shared>) -> Self {
        let id = random();
        let renewal = Renewal::start(shared, move |shared| {
            notify_all(&shared, id, &BackupCall::Renew);
            ready(())
        });
        Self { shared: Arc::clone(shared), id, _renewal: renewal }
    }

    /// Passes the snapshot of `group` to `receive`, in pieces.
    pub(super) fn fetch(
        &self,
        attempts: &mut BackupAttempts,
        group: GroupId,
        receive: &mut dyn FnMut(&[u8]) -> Result<(), RecoveryError>,
    ) -> Result<(), RecoveryError> {
        let mut offset = 0;
        loop {
            let holder = attempts.next_fetch(group).map_err(RecoveryError::of_backup)?;
            let outcome = block_on(self.call(holder, BackupCall::Fetch(group, offset)));
            let Some(fetched) = attempts.on_fetch(outcome) else { continue };
            let bytes = bytes_of(&fetched);
            if bytes.is_empty() {
                return Ok(());
            }
            offset += bytes.len() as u64;
            receive(bytes)?;
        }
    }

    async fn call(&self, node: NodeId, call: BackupCall) -> Outcome {
        self.shared.call(node, Call::Backup(self.id, call), self.shared.timing.request_timeout).await
    }
}

impl Drop for Snapshots {
    fn drop(&mut self) {
        notify_all(&self.shared, self.id, &BackupCall::End);
    }
}

fn notify_all(shared: &Shared, id: u64, call: &BackupCall) {
    for (node, _) in shared.layout().nodes().filter(|(node, _)| shared.host.has_answered(*node)) {
        shared.link.notify(node, Call::Backup(id, call.clone()));
    }
}

/// Handles a call from the node that is writing the backup with this `id`.
pub(super) async fn serve(shared: Arc<Shared>, id: u64, call: BackupCall) -> Outcome {
    let now = || shared.executor.now();
    match call {
        BackupCall::Capture(group) => {
            let captured = shared.replica(group).ok_or(Failure::ABSENT)?.capture().await?;
            let snapshot = match captured {
                Ok(bytes) => (Spool::default(), bytes),
                Err(obstacle) => return Ok(Answer::Captured(Err(obstacle))),
            };
            let is_retained = lock(&shared.captures).insert(id, group, snapshot, &shared.timing, now());
            return if is_retained { Ok(Answer::Captured(Ok(()))) } else { Err(Failure::ABSENT) };
        }
        BackupCall::Fetch(group, offset) => {
            let mut captures = lock(&shared.captures);
            let (spool, encode) =
                captures.renew(id, now()).and_then(|it| it.get_mut(&group)).ok_or(Failure::ABSENT)?;
            let limit = shared.link.message_bytes as usize / 2;
            let bytes = spool.fetch(offset, limit, encode).ok_or(Failure::AnswerNotSent)?;
            return Ok(Answer::Encoded(wrap_bytes(bytes.into())));
        }
        BackupCall::Renew => _ = lock(&shared.captures).renew(id, now()),
        BackupCall::End => lock(&shared.captures).end(id),
    }
    Ok(Answer::Noted)
}
