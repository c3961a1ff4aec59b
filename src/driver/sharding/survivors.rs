//! Reads the surviving replicas (*survivors*) of a group that has lost its majority. This file has both
//! sides: the node that runs the recovery and compares them, and the nodes that send it their state.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::panic::resume_unwind;
use std::sync::Arc;

use super::backup::Snapshots;
use super::shared::{STOPPED, Shared};
use super::{RecoveryError, Sharded};
use crate::driver::runtime::monitor::block_on;
use crate::driver::runtime::{Boxed, lock};
use crate::driver::service::{BackupBytes, Host, RecoverySource, SourceVerdict};
use crate::driver::store::wal_store::GroupStore;
use crate::id::{GroupId, NodeId};
use crate::internal::sharding::{
    Answer, BackupAttempts, Call, Claims, Failure, GroupCall, Loaded, Loader, Outcome, SILENT_MEMBER, Spool,
    members_left,
};
use crate::raft::Position;
use crate::replicated::backup::BackupFault;
use crate::replicated::{self, Config};
use crate::sharding::{Group, Layout};

/// How long we wait for a survivor to apply its log, in multiples of the request timeout.
const LOAD_TIMEOUTS: u32 = 6;

/// The result of applying a replica's whole log, including uncommitted entries. `T` is the resulting state.
pub(super) struct Survivor<T> {
    last: Position,
    unchanged_since: Option<Duration>,
    /// `None` if the replica has never received an entry.
    state: Option<T>,
}

/// A survivor whose state is encoded as a backup.
pub(super) type Lent = Survivor<VecDeque<Vec<u8>>>;

/// Asks each survivor of `group` for its log position, and adds it to `claims`. Returns the most advanced
/// survivor's index in `claims` and its state, or `None` if no survivor has any entry.
pub(super) fn read_best<S: Sharded>(
    shared: &Arc<Shared>,
    layout: &Layout,
    group: GroupId,
    prototype: &S,
    claims: &mut Claims,
) -> Result<Option<(usize, Group<S>)>, RecoveryError> {
    let me = shared.profile.id;
    let mut members = members_left(layout, group);
    // List this node first, so that it wins a tie. Its replica need not be fetched over the network.
    members.sort_by_key(|node| *node != me);
    let snapshots = Snapshots::new(shared);
    let mut own = None;
    let mut holders = BTreeMap::new();
    for &node in &members {
        let found = if node == me {
            read_own(&shared.host, group, prototype.empty()).map(|survivor| {
                own = survivor.state;
                (survivor.last, age(shared, survivor.unchanged_since))
            })
        } else {
            ask(shared, &snapshots, node, group).map_err(str::to_owned)
        };
        let has_entries = found.as_ref().is_ok_and(|(last, _)| last.index.0 > 0);
        let place = claims.list_member(group, node, describe(shared, node, group, found));
        holders.extend(has_entries.then_some((place, node)));
    }
    let all = layout.group(group).into_iter().flat_map(|group| &group.members);
    // Also list the removed members in the plan. Skip the fake member of a cluster that was founded for a
    // restore, which we recognise by its empty address.
    let is_real = |id: NodeId| layout.node(id).is_some_and(|node| !node.address.is_empty());
    for &node in all.filter(|node| !members.contains(node) && is_real(**node)) {
        let mut source =
            describe(shared, node, group, Err("if its disk exists, start it instead".to_owned()));
        source.verdict = SourceVerdict::Removed;
        claims.list(source);
    }

    let best = claims.best_replica(group).and_then(|place| holders.remove_entry(&place));
    let Some((place, holder)) = best else { return Ok(None) };
    let state = if let Some(state) = own.filter(|_| holder == me) {
        state
    } else {
        let mut loader = Loader::new(Group::new(prototype.empty()), shared.host.config());
        let mut attempts = BackupAttempts::fetching(group, holder);
        match snapshots.fetch(&mut attempts, group, &mut |bytes| Ok(loader.feed(bytes)?)) {
            Err(RecoveryError::NoSnapshot(_)) => return Err(RecoveryError::SurvivorSilent(group, holder)),
            fetched => fetched?,
        }
        loader.finish()?
    };
    claims.add_replica(place, group, &state).map_err(RecoveryError::Obstructed)?;
    Ok(Some((place, state)))
}

/// Adds the survivors that a restore would delete to `claims`, one group at a time. Returns whether any of them has entries.
pub(super) fn read_rivals<S: Sharded>(
    shared: &Arc<Shared>,
    layout: &Layout,
    prototype: &S,
    claims: &mut Claims,
) -> bool {
    let mut has_rival = false;
    for group in claims.groups_with_keys() {
        match read_best(shared, layout, group, prototype, claims) {
            Ok(best) => has_rival |= best.is_some(),
            // We could not read the best survivor, and a recovery would fail in the same way. List it as a
            // source that may be newer, so that the restore is rejected with an error that tells the operator
            // how to proceed.
            Err(error) => {
                let mut source = RecoverySource::default();
                source.name = format!("the best survivor of {group}");
                source.remark = Some(error.to_string());
                source.verdict = SourceVerdict::Uncertain;
                claims.list(source);
            }
        }
    }
    has_rival
}

/// Asks each group that has moved a shard into a lost group whether it still has that shard, and records the
/// answers in `claims`.
pub(super) fn ask_previous_owners(shared: &Arc<Shared>, layout: &Layout, claims: &mut Claims) {
    let read = |member, owner, export| {
        let call = Call::Group(owner, GroupCall::Export(export));
        match block_on(shared.call(member, call, shared.timing.request_timeout)) {
            Ok(Answer::Step(reply)) => Some(reply),
            _ => None,
        }
    };
    claims.ask_sources(layout, |node| shared.reaches(node), read);
}

fn describe(
    shared: &Shared,
    node: NodeId,
    group: GroupId,
    found: Result<(Position, Option<Duration>), String>,
) -> RecoverySource {
    let mut source = RecoverySource::default();
    source.name = node.to_string();
    source.group = Some(group);
    match found {
        Ok((last, age)) => {
            source.cluster = Some(shared.host.config().raft.cluster);
            source.last = Some(last);
            source.age = age;
        }
        Err(reason) => source.remark = Some(reason),
    }
    source
}

fn ask(
    shared: &Arc<Shared>,
    snapshots: &Snapshots,
    node: NodeId,
    group: GroupId,
) -> Result<(Position, Option<Duration>), &'static str> {
    if !shared.reaches(node) {
        return Err(SILENT_MEMBER);
    }
    let timeout = shared.timing.request_timeout.saturating_mul(LOAD_TIMEOUTS);
    match block_on(shared.call(node, Call::Survivor(snapshots.id, group), timeout)) {
        Ok(Answer::Survivor(last, age)) => Ok((last, age)),
        Err(Failure::Replica(replicated::Error::Unknown(_))) => Err(SILENT_MEMBER),
        _ => Err("it has not read its replica: ask for the plan at that node"),
    }
}

fn read_own<S: Sharded>(host: &Host, group: GroupId, empty: S) -> Result<Survivor<Group<S>>, String> {
    let config = host.config().clone();
    let read =
        host.with_store(move |store| load(store, group, empty, &config, |loaded| Ok(loaded.into_state())));
    let read = read.wait().map_err(|_| STOPPED.to_string())?;
    read.unwrap_or_else(|panic| resume_unwind(panic)).map_err(|fault| fault.to_string())
}

/// Answers [`Call::Survivor`].
pub(super) async fn serve(shared: Arc<Shared>, id: u64, group: GroupId) -> Outcome {
    let survivor = shared.replica(group).ok_or(Failure::ABSENT)?.lend(group).await.ok_or(Failure::ABSENT)?;
    let mut blocks = survivor.state.unwrap_or_default();
    let bytes: BackupBytes = Box::new(move || Some(blocks.pop_front().unwrap_or_default()));
    let now = shared.executor.now();
    let is_retained =
        lock(&shared.captures).insert(id, group, (Spool::default(), bytes), &shared.timing, now);
    is_retained
        .then(|| Answer::Survivor(survivor.last, age(&shared, survivor.unchanged_since)))
        .ok_or(Failure::ABSENT)
}

pub(super) fn lend<S: Sharded>(host: &Host, group: GroupId, empty: S) -> Boxed<Option<Lent>> {
    let config = host.config().clone();
    let encode = |loaded: Loaded<Group<S>>| {
        let mut blocks = VecDeque::new();
        loaded.back_up::<BackupFault>(|bytes| {
            blocks.push_back(bytes);
            Ok(())
        })?;
        Ok(blocks)
    };
    let read = host.with_store(move |store| load(store, group, empty, &config, encode));
    Box::pin(async { read.await.ok()?.ok()?.ok() })
}

fn load<S: Sharded, T>(
    store: &GroupStore,
    group: GroupId,
    empty: S,
    config: &Config,
    convert: impl FnOnce(Loaded<Group<S>>) -> Result<T, BackupFault>,
) -> Result<Survivor<T>, BackupFault> {
    let loaded = match store.view(group).map(|stored| Loaded::new(Group::new(empty), config, &stored)) {
        None | Some(Err(BackupFault::Empty)) => None,
        Some(loaded) => Some(loaded?),
    };
    Ok(Survivor {
        last: loaded.as_ref().map(Loaded::last).unwrap_or_default(),
        unchanged_since: store.unchanged_since(group),
        state: loaded.map(convert).transpose()?,
    })
}

fn age(shared: &Shared, unchanged_since: Option<Duration>) -> Option<Duration> {
    unchanged_since.map(|time| shared.executor.runtime().wall_time().saturating_sub(time))
}
