//! Disaster recovery for groups that have lost their majority. Reads a copy of their shards from survivors or
//! a backup, and carries out the steps that a [`Rescue`] asks for.

use core::iter::from_fn;
use core::time::Duration;
use std::collections::BTreeMap;
use std::io::{Read, Seek};
use std::path::Path;
use std::sync::Arc;

use super::backup_file::{Origin, Reader, Section, add_claims, check_application, verify_backup};
use super::leader::{keep_pace, make_call};
use super::pause::Pause;
use super::shared::Shared;
use super::survivors::{ask_previous_owners, read_best, read_rivals};
use super::{Node, RecoveryError, Rescued, Sharded};
use crate::driver::runtime::monitor::block_on;
use crate::driver::runtime::{files, lock};
use crate::driver::service::RecoveryPlan;
use crate::id::GroupId;
use crate::internal::sharding::{
    BackupHeader, Claims, MoveRun, Remedy, Rescue, RescueStep, add_rescued, admits_backup, awaits_restore,
    is_of_one_shard, is_own_backup, record_predecessor,
};
use crate::sharding::{Group, Layout, ShardMove};

/// The name that error messages use for a backup that is read from a stream.
const STREAM_NAME: &str = "the backup";

/// Disaster recovery. These calls block, and hold in memory the state of a group, and of those that unfinished moves link to it.
/// Other moves pause meanwhile.
///
/// **These calls are experimental.** The safest way is to restore a backup into a [new cluster](super::Setup::restoring), which leaves
/// the old disks as they are.
///
/// They act only on [lost](Layout::is_lost) groups. First **stop the lost nodes for good**, and [remove](Self::remove) them. Nothing
/// else fences them: a majority of the old group that runs again would serve the same keys.
///
/// A restore and a recovery fail closed. A copy of the lost keys may be at each member of the group, and at the source of each
/// unfinished move into it. A source that is not lost answers through its leader. If one of them has neither answered nor been removed,
/// the call [refuses](RecoveryError::NewerSource), unless you accept the loss.
///
/// The new groups need sound nodes for a majority of [`replicas`](crate::sharding::Goals::replicas). Only a cluster with fewer nodes
/// goes on without them, and [reports that](Rescued::few_replicas).
///
/// The indices of the rescued keys jump to the Unix time in microseconds, [as those of a service](crate::replicated::backup::NewCluster).
impl<S: Sharded> Node<S> {
    /// Fills the shards of all lost groups from a [backup](Self::backup). All other keys remain as they are. In a cluster whose
    /// founders were started as [`restoring`](super::Setup::restoring), this restores every key.
    ///
    /// A restore deletes the survivors of those groups. So it [refuses](RecoveryError::NewerSource) if one is silent, or newer than the
    /// backup: [recover](Self::recover_group_unless_older) that group first. Any later log entry makes a survivor newer, even that of
    /// an election. The [plan](Self::plan_restore) lists all survivors.
    ///
    /// A shard that was just arriving in a lost group comes from its previous owner instead, if that group is not lost.
    ///
    /// Shards may have moved since the backup. `restore` fills those that the map now assigns to a lost group, wherever they were then.
    /// The map itself does not go back, so each shard still has one owner; `layout().shards()` lists them.
    ///
    /// `restore` refuses the backup of another cluster, even one with the same number, because its keys would replace yours. A cluster
    /// that was itself restored also accepts the backups of the clusters that it was restored from. In two cases a cluster accepts any
    /// backup, so check the file with `verify_backup`:
    ///
    /// - It was founded for a restore, and some of its first keys are still missing. Only the backup of an ancestor may have them.
    /// - It was founded for a restore, and gave up all keys instead.
    ///
    /// # Errors
    /// [`RecoveryError`]. Nothing changes before the whole file is verified. After a later failure, repeat the same call with the same file.
    /// A shard with an unreadable value fails the call only after the other shards are restored.
    pub fn restore(&self, backup: impl AsRef<Path>) -> Result<Rescued, RecoveryError> {
        self.restore_file(backup.as_ref(), Doubts::Refuse)
    }

    /// As [`restore`](Self::restore), although a survivor is newer or silent, or a previous owner is silent. **Writes that only they
    /// have are lost, in all lost groups**, so read the [plan](Self::plan_restore) first.
    ///
    /// # Errors
    /// [`RecoveryError`].
    pub fn restore_accepting_loss(&self, backup: impl AsRef<Path>) -> Result<Rescued, RecoveryError> {
        self.restore_file(backup.as_ref(), Doubts::Accept)
    }

    fn restore_file(&self, path: &Path, doubts: Doubts) -> Result<Rescued, RecoveryError> {
        let restored = files::open(path).map_err(RecoveryError::from).and_then(|mut file| {
            let name = path.display().to_string();
            // We normally read the file several times, to verify it before we change anything. A pipe or a
            // device cannot be rewound, so restore from it in one pass.
            if file.length()?.is_none() {
                return self.restore_stream(&mut file, &name, doubts);
            }
            verify_backup(&mut file)?;
            file.rewind()?;
            let (mut reader, header) = Reader::open(&mut file)?;
            let restore = self.admit_restore(&mut reader, header, &name, doubts, &mut drop)?;
            file.rewind()?;
            let (mut reader, _) = Reader::open(&mut file)?;
            self.fill(&restore, Vec::new(), &mut reader)
        });
        restored.map_err(|error| error.at(path))
    }

    /// As [`restore`](Self::restore), from any reader. The data of each group is verified before it is used.
    ///
    /// A reader or a pipe can be read only once. So if there are survivors to compare, all groups of the backup that have lost keys
    /// are in memory together.
    ///
    /// # Errors
    /// [`RecoveryError`].
    pub fn restore_from(&self, mut backup: impl Read) -> Result<Rescued, RecoveryError> {
        self.restore_stream(&mut backup, STREAM_NAME, Doubts::Refuse)
    }

    /// As [`restore_accepting_loss`](Self::restore_accepting_loss), from any reader.
    ///
    /// # Errors
    /// [`RecoveryError`].
    pub fn restore_from_accepting_loss(&self, mut backup: impl Read) -> Result<Rescued, RecoveryError> {
        self.restore_stream(&mut backup, STREAM_NAME, Doubts::Accept)
    }

    fn restore_stream(
        &self,
        backup: &mut dyn Read,
        name: &str,
        doubts: Doubts,
    ) -> Result<Rescued, RecoveryError> {
        let (mut reader, header) = Reader::open(backup)?;
        let mut held = Vec::new();
        let restore =
            self.admit_restore(&mut reader, header, name, doubts, &mut |section| held.push(section))?;
        if held.is_empty() && reader.has_ended() {
            // The backup has none of the lost keys. Add an empty section, so that a rescue still runs and
            // reports which groups remain lost.
            held.push(Section { shards: Vec::new(), state: Group::new(self.empty_state()), cluster: None });
        }
        self.fill(&restore, held, &mut reader)
    }

    /// Decides whether a restore may begin, and changes nothing. If there are survivors to compare, it reads the backup to its end,
    /// and passes each section with lost keys to `hold`.
    fn admit_restore(
        &self,
        reader: &mut Reader<'_>,
        header: BackupHeader,
        name: &str,
        doubts: Doubts,
        hold: &mut dyn FnMut(Section<S>),
    ) -> Result<Restore, RecoveryError> {
        let shared = self.shared();
        let (pause, layout) = pause_for_restore(shared)?;
        check_application::<S>(&header)?;
        let own_cluster = check_backup(shared, &layout, &header)?.then_some(header.cluster);
        let mut claims = Claims::of_lost_groups(&layout, None);
        ask_previous_owners(shared, &layout, &mut claims);
        if doubts == Doubts::Refuse {
            let prototype = self.empty_state();
            if read_rivals(shared, &layout, &prototype, &mut claims) {
                let origin = Origin { name, own_cluster, unix_time: self.unix_time() };
                while let Some((_, section)) =
                    reader.next_claim(&origin, &prototype, shared.host.config(), &mut claims)?
                {
                    hold(section);
                }
            }
            claims.check_restore().map_err(RecoveryError::NewerSource)?;
        }
        Ok(Restore { pause, layout, header, claims, doubts })
    }

    /// Restores the sections that were already read (`held`), and then those that remain in `reader`.
    fn fill(
        &self,
        restore: &Restore,
        held: Vec<Section<S>>,
        reader: &mut Reader<'_>,
    ) -> Result<Rescued, RecoveryError> {
        let Restore { pause, layout, header, claims, doubts } = restore;
        let shared = self.shared();
        if let Some(change) = record_predecessor(layout, header) {
            event!(
                info,
                "the map records the restore from {} as a node that has left: {change:?}",
                header.cluster
            );
            // Ignore a rejection by the map, which only means that an earlier attempt has already recorded
            // this.
            drop(block_on(shared.change(change))?);
        }
        let is_own =
            header.identity.is_some() && header.identity == shared.link.gate.lock().affiliation().identity;

        let mut total = Rescued::default();
        let mut obstacle = None;
        let unread = from_fn(|| reader.load_next(self.empty_state(), shared.host.config()).transpose());
        for section in held.into_iter().map(Ok).chain(unread) {
            let Section { shards, state, cluster } = section?;
            let is_own = is_own && cluster == Some(header.cluster);
            let rescue = Rescue::from_backup(shards, state, is_own, self.unix_time());
            let rescue = rescue.map_err(RecoveryError::Obstructed)?;
            match block_on(carry_out(pause, rescue, Some(claims), *doubts)) {
                Err(RecoveryError::Obstructed(found)) if is_of_one_shard(found) => obstacle = Some(found),
                rescued => add_rescued(&mut total, rescued?),
            }
        }
        obstacle.map(RecoveryError::Obstructed).map_or(Ok(total), Err)
    }

    /// What a [restore](Self::restore) would use, beside the survivors of all lost groups. Nothing is changed.
    ///
    /// # Errors
    /// [`RecoveryError`], if the restore would refuse the file.
    pub fn plan_restore(&self, backup: impl AsRef<Path>) -> Result<RecoveryPlan, RecoveryError> {
        let (_pause, layout) = pause_for_restore(self.shared())?;
        Ok(self.survey(&layout, None, Some(backup.as_ref()))?.plan(Remedy::Restore))
    }

    /// What a [recovery](Self::recover_group) of `group` would use, beside its other survivors and the latest `backup`. Nothing is
    /// changed. It works at any node.
    ///
    /// A backup has one part for each group of its time. Positions of different groups cannot be compared, so the plan orders those by
    /// the moves that they have seen. It asks the previous owner of an arriving shard whether it still has that shard. If that owner
    /// does not answer, the plan shows that it may be newer.
    ///
    /// # Errors
    /// [`RecoveryError`].
    pub fn plan_recovery(
        &self,
        group: GroupId,
        backup: Option<&Path>,
    ) -> Result<RecoveryPlan, RecoveryError> {
        let (_pause, layout) = pause_for_lost(self.shared(), group)?;
        Ok(self.survey(&layout, Some(group), backup)?.plan(Remedy::Recover))
    }

    /// Fills the shards of a lost group from its [best](RecoveryPlan) surviving replica. Call it at any survivor. If you have a
    /// backup, call [`recover_group_unless_older`](Self::recover_group_unless_older) instead.
    ///
    /// The replica's whole log is applied. Acknowledged writes that had not reached it are lost, and writes with an unknown outcome
    /// may take effect. At each survivor, the writes of the other groups wait while its replica is read.
    ///
    /// A shard that was just arriving comes from its previous owner, which retains it until a new group has it. That also works for
    /// a group without survivors, at any node.
    ///
    /// If the previous owner is lost too, this call reads its survivors. A restore only compares them. Unfinished moves can also lead from `group` to
    /// further lost groups. This call reads their survivors too, and may rescue the shards of those moves, or refuse for their sake.
    ///
    /// # Errors
    /// [`RecoveryError`]. It is [`NewerSource`](RecoveryError::NewerSource) if a member that was not removed cannot be read, or a
    /// previous owner does not answer.
    pub fn recover_group(&self, group: GroupId) -> Result<Rescued, RecoveryError> {
        self.recover(group, None, Doubts::Refuse)
    }

    /// As [`recover_group`](Self::recover_group), unless the survivors are older than `backup`. Once they were recovered, no restore
    /// could replace their keys.
    ///
    /// # Errors
    /// [`RecoveryError::NewerSource`] if the backup is newer: [restore](Self::restore) it, after the recovery of all other groups.
    pub fn recover_group_unless_older(
        &self,
        group: GroupId,
        backup: impl AsRef<Path>,
    ) -> Result<Rescued, RecoveryError> {
        self.recover(group, Some(backup.as_ref()), Doubts::Refuse)
    }

    /// As [`recover_group`](Self::recover_group), without the survivors and previous owners that cannot be read. **Writes that only they
    /// have are lost.**
    ///
    /// # Errors
    /// [`RecoveryError`].
    pub fn recover_group_accepting_loss(&self, group: GroupId) -> Result<Rescued, RecoveryError> {
        self.recover(group, None, Doubts::Accept)
    }

    /// **Deletes the keys** of a lost group, also on its survivors and at the previous owner of an arriving shard.
    /// Its shards are then empty, and can be written again.
    ///
    /// # Errors
    /// [`RecoveryError`].
    pub fn give_up_group(&self, group: GroupId) -> Result<Rescued, RecoveryError> {
        let (pause, _) = pause_for_lost(self.shared(), group)?;
        let rescue = Rescue::giving_up(group, self.empty_state(), self.unix_time());
        block_on(carry_out(&pause, rescue, None, Doubts::Accept))
    }

    fn recover(
        &self,
        group: GroupId,
        backup: Option<&Path>,
        doubts: Doubts,
    ) -> Result<Rescued, RecoveryError> {
        let (pause, layout) = pause_for_lost(self.shared(), group)?;
        let mut claims = Claims::of_lost_groups(&layout, Some(group));
        ask_previous_owners(self.shared(), &layout, &mut claims);
        let mut copies = BTreeMap::new();
        for lost in claims.groups() {
            let best = read_best(self.shared(), &layout, lost, &self.empty_state(), &mut claims)?;
            copies.extend(best.map(|best| (lost, best)));
        }
        // Check for silent nodes before `check_place`. Its error may advise a restore, which would be the
        // wrong advice while a silent node may still have the data.
        match doubts {
            Doubts::Refuse => claims.check_answers().map_err(RecoveryError::NewerSource)?,
            Doubts::Accept => claims.accept_loss(),
        }
        claims.check_place(&layout, group, self.id()).map_err(|at| RecoveryError::NoReplica(group, at))?;
        backup.map_or(Ok(()), |path| self.add_backup(path, &layout, &mut claims))?;
        if doubts == Doubts::Refuse {
            claims.plan(Remedy::Recover).check().map_err(RecoveryError::NewerSource)?;
        }

        let rescue =
            Rescue::of_survivors(group, copies, self.empty_state(), &claims, &layout, self.unix_time());
        block_on(carry_out(&pause, rescue, Some(&claims), doubts))
    }

    /// Reads every source of the keys of the lost group `only`, or of all lost groups, without changing
    /// anything.
    fn survey(
        &self,
        layout: &Layout,
        only: Option<GroupId>,
        backup: Option<&Path>,
    ) -> Result<Claims, RecoveryError> {
        let mut claims = Claims::of_lost_groups(layout, only);
        ask_previous_owners(self.shared(), layout, &mut claims);
        backup.map_or(Ok(()), |path| self.add_backup(path, layout, &mut claims))?;
        for lost in claims.groups() {
            read_best(self.shared(), layout, lost, &self.empty_state(), &mut claims)?;
        }
        Ok(claims)
    }

    fn add_backup(&self, path: &Path, layout: &Layout, claims: &mut Claims) -> Result<(), RecoveryError> {
        let shared = self.shared();
        let admit = |header: &BackupHeader| {
            check_application::<S>(header)?;
            check_backup(shared, layout, header)
        };
        add_claims(path, &self.empty_state(), shared.host.config(), self.unix_time(), &admit, claims)
            .map(drop)
    }

    fn empty_state(&self) -> S {
        lock(&self.shared().prototype).downcast_ref().map(S::empty).unwrap_or_default()
    }

    fn unix_time(&self) -> Duration {
        self.shared().executor.runtime().wall_time()
    }
}

/// A restore that has passed its checks. It holds the pause of the planner, because `claims` describes the
/// layout at the time of those checks, and new moves would invalidate it.
struct Restore {
    pause: Pause,
    layout: Arc<Layout>,
    header: BackupHeader,
    claims: Claims,
    doubts: Doubts,
}

/// What a recovery does if it could lose writes, because some copy is newer than the chosen one or has not
/// answered.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Doubts {
    Refuse,
    Accept,
}

/// Checks that this backup may be restored into the cluster. Returns whether this cluster wrote it.
fn check_backup(shared: &Shared, layout: &Layout, header: &BackupHeader) -> Result<bool, RecoveryError> {
    let own = shared.host.config().raft.cluster;
    // A cluster that is founded for a restore must have a new cluster id. Otherwise the TLS certificates of
    // the old cluster's nodes would be valid in it.
    if awaits_restore(layout) && header.cluster == own {
        return Err(RecoveryError::SameCluster(header.cluster));
    }
    if !layout.groups().any(|(group, _)| layout.is_lost(group)) {
        return Err(RecoveryError::NothingLost);
    }
    let identity = shared.link.gate.lock().affiliation().identity;
    if !admits_backup(layout, own, identity, header) {
        return Err(RecoveryError::ForeignBackup { found: header.cluster, own });
    }
    Ok(is_own_backup(own, identity, header))
}

fn pause_for_restore(shared: &Arc<Shared>) -> Result<(Pause, Arc<Layout>), RecoveryError> {
    // The founders may have started only a moment ago, so give them time to create the first shards.
    let founded = shared.layout_with(|layout| layout.shard_count() > 0);
    block_on(shared.executor.timeout(shared.timing.request_timeout, founded));
    let pause = Pause::new(shared)?;
    let (layout, _) = block_on(pause.layout())?;
    Ok((pause, layout))
}

fn pause_for_lost(shared: &Arc<Shared>, group: GroupId) -> Result<(Pause, Arc<Layout>), RecoveryError> {
    let pause = Pause::new(shared)?;
    let (layout, _) = block_on(pause.layout())?;
    layout.is_lost(group).then_some((pause, layout)).ok_or(RecoveryError::NotLost(group))
}

/// Runs `rescue` to its end. `claims` records which nodes were asked for their copies, and we abort if the
/// layout shows a further one. It is `None` if the keys are being given up.
async fn carry_out<S: Sharded>(
    pause: &Pause,
    rescue: Rescue<S>,
    claims: Option<&Claims>,
    doubts: Doubts,
) -> Result<Rescued, RecoveryError> {
    let mut rescue = rescue.with_replicas(pause.shared.goals.replicas);
    if let Some(claims) = claims.filter(|_| doubts == Doubts::Accept) {
        rescue.forgo_silent_sources(claims);
    }
    loop {
        let (layout, lightest) = pause.layout().await?;
        claims.map_or(Ok(()), |claims| claims.check_holders(&layout)).map_err(RecoveryError::Unasked)?;
        match rescue.next(&layout, &lightest).map_err(RecoveryError::Obstructed)? {
            RescueStep::Change(change) => {
                // If the map rejects the change, just continue: the rescue chooses its next step from a fresh
                // layout.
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
    let mut run =
        MoveRun::of(rescue.mover(task), timing, host.config().raft.max_command_bytes, executor.now());
    // An undecided move is undone after `stuck_after` without progress. A decided move cannot be undone, and
    // would wait for an unresponsive group for ever, so we abandon the run after twice that time.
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
    rescue.on_run(run.call().is_none(), run.obstacle());
}
