//! Lost groups: reads a copy of their shards, and makes the calls of its [`Rescue`].

use core::time::Duration;
use std::io::{Read, Seek};
use std::path::Path;
use std::sync::Arc;

use super::backup_file::{Reader, verify_backup};
use super::leader::{keep_pace, make_call};
use super::pause::Pause;
use super::shared::{STOPPED, Shared};
use super::{Node, RecoveryError, Rescued, Sharded};
use crate::driver::lock;
use crate::driver::monitor::block_on;
use crate::driver::runtime::files;
use crate::id::GroupId;
use crate::internal::sharding::{
    BackupHeader, Block, Loaded, Loader, MoveRun, Rescue, RescueStep, admits_backup, awaits_restore,
    record_predecessor,
};
use crate::replicated::backup::BackupFault;
use crate::sharding::{Group, Layout, ShardMove};

/// Disaster recovery. These calls block, and hold the state of one group in memory. Other moves pause meanwhile.
///
/// They act only on [lost](Layout::is_lost) groups. First **stop the lost nodes for good**, and [remove](Self::remove) them. Nothing
/// else fences them: a majority of the old group that runs again would serve the same keys.
///
/// The indices of the rescued keys jump to the Unix time in microseconds, so none repeats.
impl<S: Sharded> Node<S> {
    /// Fills the shards of all lost groups from a [backup](Self::backup). All other keys remain as they are. In a cluster whose
    /// founders were started as [`restoring`](super::Setup::restoring), this restores every key.
    ///
    /// # Errors
    /// [`RecoveryError`]. Nothing changes before the whole file is verified. After a later failure, repeat the call with the same file.
    pub fn restore(&self, backup: impl AsRef<Path>) -> Result<Rescued, RecoveryError> {
        let path = backup.as_ref();
        let restored = files::open(path).map_err(RecoveryError::from).and_then(|mut file| {
            // A pipe or a device can be read only once.
            if file.length()?.is_some() {
                verify_backup(&mut file)?;
                file.rewind()?;
            }
            self.restore_from(file)
        });
        restored.map_err(|error| error.at(path))
    }

    /// As [`restore`](Self::restore), from any reader. The data of each group is verified before it is used.
    ///
    /// # Errors
    /// [`RecoveryError`].
    pub fn restore_from(&self, mut backup: impl Read) -> Result<Rescued, RecoveryError> {
        let shared = self.shared();
        let (mut reader, header) = Reader::open(&mut backup)?;
        // The founders may have started only a moment ago.
        let founded = shared.layout_with(|layout| layout.shard_count() > 0);
        block_on(shared.executor.timeout(shared.timing.request_timeout, founded));
        let pause = Pause::new(shared)?;
        let (layout, _) = block_on(pause.layout())?;
        check_backup(shared, &layout, &header, S::APPLICATION)?;
        if let Some(change) = record_predecessor(&layout, &header) {
            // The map refuses it only if an earlier attempt has made the record.
            drop(block_on(shared.change(change))?);
        }
        let is_own =
            header.identity.is_some() && header.identity == shared.link.border.gate().affiliation().identity;

        let mut total = Rescued::default();
        let mut block = reader.next()?;
        while let Block::Section(shards) = block {
            let mut loader = Loader::new(Group::new(self.empty_state()), shared.host.config());
            block = reader.next()?;
            while let Block::Data(bytes) = &block {
                loader.feed(bytes)?;
                block = reader.next()?;
            }
            let rescue = Rescue::from_backup(shards, loader.finish()?, is_own, self.unix_time());
            let rescued = block_on(carry_out(&pause, rescue.map_err(RecoveryError::Obstructed)?))?;
            total.shards += rescued.shards;
            total.keys += rescued.keys;
            total.lost = rescued.lost;
        }
        if block == Block::End { Ok(total) } else { Err(reader.blocks.damage().into()) }
    }

    /// Fills the shards of a lost group from its replica on this node. The writes of this node's other groups wait while it is read.
    ///
    /// The replica's whole log is applied. Acknowledged writes that had not reached it are lost, and writes with an unknown outcome
    /// may take effect. Among several survivors, choose the one whose [health](Self::health) shows the longest log.
    ///
    /// # Errors
    /// [`RecoveryError`].
    pub fn recover_group(&self, group: GroupId) -> Result<Rescued, RecoveryError> {
        let host = &self.shared().host;
        let pause = pause_for_lost(self.shared(), group)?;
        let empty = Group::new(self.empty_state());
        let config = host.config().clone();
        let copy = host.with_store(move |store| {
            store.view(group).map(|stored| Loaded::new(empty, &config, &stored).map(Loaded::into_state))
        });
        let copy = match copy.map_err(|_| STOPPED)? {
            None => return Err(no_replica(&self.layout(), group)),
            // The source of the group's first move may still have the shard.
            Some(Err(BackupFault::Empty)) => Group::new(self.empty_state()),
            Some(copy) => copy?,
        };
        block_on(carry_out(&pause, Rescue::from_survivor(group, copy, self.unix_time())))
    }

    /// **Deletes the keys** of a lost group, also on its survivors. Its shards are then empty, and can be written again.
    ///
    /// # Errors
    /// [`RecoveryError`].
    pub fn give_up_group(&self, group: GroupId) -> Result<Rescued, RecoveryError> {
        let pause = pause_for_lost(self.shared(), group)?;
        block_on(carry_out(&pause, Rescue::giving_up(group, self.empty_state(), self.unix_time())))
    }

    fn empty_state(&self) -> S {
        lock(&self.shared().prototype).downcast_ref().map(S::empty).unwrap_or_default()
    }

    fn unix_time(&self) -> Duration {
        self.shared().executor.runtime().wall_time()
    }
}

fn check_backup(
    shared: &Shared,
    layout: &Layout,
    header: &BackupHeader,
    application: &str,
) -> Result<(), RecoveryError> {
    if !header.application.is_empty() && header.application != application {
        return Err(BackupFault::OtherApplication(header.application.clone()).into());
    }
    if header.partitioning != layout.partitioning() {
        return Err(RecoveryError::OtherPartitioning(header.partitioning));
    }
    let own = shared.host.config().raft.cluster;
    // With the old id, the certificate of an old node would be valid.
    if awaits_restore(layout) && header.cluster == own {
        return Err(RecoveryError::SameCluster(header.cluster));
    }
    if !layout.groups().any(|(group, _)| layout.is_lost(group)) {
        return Err(RecoveryError::NothingLost);
    }
    let identity = shared.link.border.gate().affiliation().identity;
    if !admits_backup(layout, own, identity, header) {
        return Err(RecoveryError::ForeignBackup { found: header.cluster, own });
    }
    Ok(())
}

fn pause_for_lost(shared: &Arc<Shared>, group: GroupId) -> Result<Pause, RecoveryError> {
    let pause = Pause::new(shared)?;
    let (layout, _) = block_on(pause.layout())?;
    layout.is_lost(group).then_some(pause).ok_or(RecoveryError::NotLost(group))
}

fn no_replica(layout: &Layout, group: GroupId) -> RecoveryError {
    let members = layout.group(group).into_iter().flat_map(|group| group.members.iter().copied());
    RecoveryError::NoReplica(
        group,
        members.filter(|id| layout.node(*id).is_some_and(|node| !node.is_down)).collect(),
    )
}

async fn carry_out<S: Sharded>(pause: &Pause, mut rescue: Rescue<S>) -> Result<Rescued, RecoveryError> {
    loop {
        let (layout, lightest) = pause.layout().await?;
        match rescue.next(&layout, &lightest).map_err(RecoveryError::Obstructed)? {
            RescueStep::Change(change) => {
                // After a refusal, the next layout shows what to do instead.
                if let Ok(epoch) = pause.shared.change(change.clone()).await? {
                    rescue.on_changed(change, epoch);
                }
            }
            RescueStep::Run(task) => run_move(&pause.shared, &mut rescue, &task, &layout).await,
            RescueStep::Done(rescued) => return Ok(rescued),
        }
    }
}

async fn run_move<S: Sharded>(
    shared: &Arc<Shared>,
    rescue: &mut Rescue<S>,
    task: &ShardMove,
    layout: &Layout,
) {
    let Shared { executor, host, timing, .. } = &**shared;
    let mut run = MoveRun::new(task, timing, host.config().raft.max_command_bytes, executor.now());
    // A move is undone after half of this time. A decided one would wait for its other group for ever.
    let patience = timing.stuck_after.saturating_mul(2);
    while let Some(call) =
        run.call().filter(|_| !executor.is_closed() && run.idle_time(executor.now()) < patience)
    {
        match rescue.answer(task, &call, layout) {
            Some(reply) => run.on_group(Some(reply), layout),
            None => make_call(shared, &mut run, call).await,
        }
        keep_pace(shared, task.from.unwrap_or(task.to), &mut run).await;
    }
    rescue.on_run(run.obstacle());
}
