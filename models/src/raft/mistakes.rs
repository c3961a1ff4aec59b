//! Models an operator who starts a Raft node wrongly: with a wiped disk, an older copy of its disk, another
//! node's disk, or the wrong voters. Also defines which of these mistakes a cluster must survive.

use std::sync::Arc;

use quorate::Payload;
use quorate::durable::{Image, Record, Recover, RecoverError};
use quorate::id::NodeId;
use quorate::raft::{
    Cell, Config, Entry, EntryPayload, LOG, Member, Raft, SNAPSHOT, STORES, StoreId, Stores, Term,
};

use super::application::has_state;
use super::{Application, HistoryOf, RaftOf, RaftSpec};
use quorate_check::check::{Level, by_level};
use quorate_check::node::ImageOf;
use quorate_check::spec::{Event, Observation, Property};
use quorate_check::world::{FoundState, Limits, Mistake, World, disk_of};

/// Recovery fails if the node id or the voters recorded on the disk differ from the configuration.
const WRONG_START_REFUSED: &str = "a start with another node's disk or other voters is refused";

/// A disk as it is after a new node's first step: it has a store id, but has not registered it with the other
/// voters.
///
/// A real node generates the id at random. Here it is a parameter, because the model checker cannot try all
/// ids.
pub(super) fn new_disk<A: Application>(
    spec: &RaftSpec<A>,
    node: NodeId,
    id: StoreId,
) -> ImageOf<RaftSpec<A>> {
    let member = Member { me: node, config: Arc::clone(&spec.config) };
    let stores = Stores { registered: spec.config.voters.len() == 1, ids: [(node, id)].into() };
    let mut disk = Image::default();
    for record in [member.identity_record(), Record::Put { cell: STORES, value: Cell::Stores(stores) }] {
        // Writing a cell never fails.
        let _ = disk.apply(record);
    }
    disk
}

/// The state that `node` finds when it is started by `mistake`.
pub(super) fn wrong_start<A: Application>(
    spec: &RaftSpec<A>,
    node: NodeId,
    mistake: Mistake,
    disk: &ImageOf<RaftSpec<A>>,
    applied: u64,
) -> Option<FoundState<RaftSpec<A>>> {
    // Don't offer mistakes if the application has state, because the history would then have to model what
    // the application loses along with the disk.
    if has_state::<A>() {
        return None;
    }
    match mistake {
        Mistake::EmptyDisk => {
            let id = match disk.get(STORES) {
                Some(Cell::Stores(stores)) => stores.ids.get(&node).map_or(0, |id| id.0),
                _ => return None,
            };
            Some(FoundState::from_disk(spec, node, new_disk(spec, node, StoreId(id.wrapping_add(1))), 0))
        }
        Mistake::OlderDisk(lost) => {
            let kept = disk.last_index(LOG)?.checked_sub(lost)?;
            // We build the older copy by truncating the log, and keep the current snapshot. Skip the case in
            // which the snapshot would then end after the log, because a real older copy could not look like
            // that.
            if matches!(disk.get(SNAPSHOT), Some(Cell::Snapshot { snapshot, .. }) if snapshot.last.index.0 > kept)
            {
                return None;
            }
            let mut older = disk.clone();
            older.apply(Record::Truncate { log: LOG, from: kept + 1 }).ok()?;
            if let Some(term) = overwritten_term::<A>(disk, kept + 1) {
                let entry = Entry { term, payload: EntryPayload::Noop };
                older.apply(Record::append(LOG, kept + 1, entry)).ok()?;
            }
            Some(FoundState::from_disk(spec, node, older, applied.min(kept)))
        }
        Mistake::DiskOf(other) => {
            Some(FoundState::from_disk(spec, node, disk_of(spec, other, node, disk), applied))
        }
        Mistake::OtherPeers => {
            let config = Arc::new(with_other_peers(&spec.config, node));
            let recovered: Result<_, RecoverError> =
                RaftOf::<A>::recover(Member { me: node, config }, disk, applied);
            Some(FoundState { disk: disk.clone(), applied, recovered })
        }
    }
}

/// Invents a term for an entry that the node could have had at `index`, before the current entry overwrote
/// it. The term lies strictly between the terms of the previous entry and the current one. `None` if there is
/// no such term.
fn overwritten_term<A: Application>(disk: &ImageOf<RaftSpec<A>>, index: u64) -> Option<Term> {
    let term_at = |index| disk.entry(LOG, index).map_or(0, |entry| entry.term.0);
    let term = term_at(index).checked_sub(1)?;
    (term > term_at(index - 1)).then_some(Term(term))
}

/// A copy of `config` with the wrong voters: only `node`, or an additional peer if `node` really is the only
/// voter.
fn with_other_peers(config: &Config, node: NodeId) -> Config {
    let mut config = config.clone();
    config.voters = if config.voters.len() > 1 { vec![node] } else { vec![node, NodeId(node.0 + 1)] };
    config
}

/// Whether Raft promises to survive this mistake at `node`.
///
/// - A minority of the disks may be wiped. Those nodes never take part again, and every quorum of the others
///   includes a node that has the committed entries.
/// - An older copy of a disk may lack entries that are committed, if a majority of all disks still has
///   them. It must not lack an acknowledged entry that is not committed yet, because the leader still counts
///   the acknowledgement. If the copy contains an invented entry (see `overwritten_term`), no real leader may
///   have had that term.
/// - A start that recovery rejects does no harm.
pub(super) fn survives<A: Application>(world: &World<RaftSpec<A>>, node: NodeId, mistake: Mistake) -> bool {
    let (history, voters) = (world.history(), world.nodes().len());
    let minority = voters.saturating_sub(1) / 2;
    match mistake {
        Mistake::EmptyDisk => history.emptied.contains(node) || history.emptied.len() < minority,
        Mistake::OlderDisk(lost) => {
            let last = world.node(node).and_then(|node| node.disk().last_index(LOG)).unwrap_or(0);
            let dropped = last.saturating_sub(lost) + 1..=last;
            let invented =
                world.node(node).and_then(|node| overwritten_term::<A>(node.disk(), *dropped.start()));
            let is_real = history.leaders.iter().any(|(term, _)| Some(*term) == invented);
            !is_real
                && dropped.into_iter().all(|index| {
                    let chosen = usize::try_from(index - 1).ok().and_then(|at| history.committed.get(at));
                    let holds = |other: NodeId| {
                        let held = world.node(other).and_then(|other| other.disk().entry(LOG, index));
                        history.emptied.contains(other) || held == chosen.map(|chosen| &chosen.entry)
                    };
                    let others = world.ids().filter(|other| *other != node && holds(*other)).count();
                    chosen.is_some() && others > voters / 2
                })
        }
        Mistake::DiskOf(_) | Mistake::OtherPeers => true,
    }
}

/// Records in the history which disks have lost data. If a node with a wiped disk ever completes
/// registration, it loses its exemption, so the properties then notice the committed entries that it lacks.
pub(super) fn record_disk_loss<A: Application>(
    seen: &Observation<'_, RaftSpec<A>>,
    history: &mut HistoryOf<A>,
) {
    match seen.event {
        Event::WrongStart { mistake: Mistake::EmptyDisk, refused: false } => {
            history.record_emptied_disk(seen.node);
        }
        Event::WrongStart { mistake: Mistake::OlderDisk(_), refused: false } => {
            history.outdated.insert(seen.node);
            history.unreported.insert(seen.node);
        }
        Event::Crashed | Event::WrongStart { .. } => {}
        _ if is_registered(seen.after) => history.emptied.remove(seen.node),
        _ => {}
    }
}

fn is_registered<C: Payload>(raft: &Raft<C>) -> bool {
    raft.stores().is_some_and(|stores| stores.registered)
}

/// The properties of mistaken starts, and the situation that worlds with new stores must reach.
pub(super) fn properties<A: Application>(spec: &RaftSpec<A>) -> Vec<Property<RaftSpec<A>>> {
    let mut all = Vec::new();
    if !has_state::<A>() {
        all.push(
            Property::observed(WRONG_START_REFUSED)
                .with_premise(|seen, _| contradicts_identity(seen).is_some()),
        );
    }
    if spec.has_new_stores {
        all.push(Property::sometimes("all nodes are registered", |world| {
            world.machines().all(is_registered)
        }));
    }
    all
}

/// Returns the property that this event violates, if any.
pub(super) fn observe<A: Application>(seen: &Observation<'_, RaftSpec<A>>) -> Result<(), &'static str> {
    if contradicts_identity(seen) == Some(false) { Err(WRONG_START_REFUSED) } else { Ok(()) }
}

/// For a start with another node's disk or the wrong voters, whether recovery rejected it. `None` for any
/// other event.
fn contradicts_identity<A: Application>(seen: &Observation<'_, RaftSpec<A>>) -> Option<bool> {
    match seen.event {
        Event::WrongStart { mistake: Mistake::DiskOf(_) | Mistake::OtherPeers, refused } => Some(refused),
        _ => None,
    }
}

/// Checks that one operator mistake does no harm. In a single term, a leader commits its first entry, and any
/// one node may be started wrongly at any time.
pub(super) fn emptied_disk(level: Level) -> (RaftSpec, Limits) {
    let limits = Limits { requests: Some(0), ..Limits::faults(2, by_level(level, 0, 0, 1), 0) };
    (RaftSpec::new(3, 1), Limits { wrong_starts: Some(1), ..limits })
}

/// A leader commits its first entry, and one node is restarted from an older copy of its disk that has a
/// different entry at that index. That node must not take the old entry for the committed one.
pub(super) fn older_disk(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec { has_probes: level != Level::Quick, ..RaftSpec::new(3, 3) };
    let spec = spec.with_initial_disks(&[(2, &[1][..]); 3]).with_candidates(&[(3, 0)]);
    let limits = Limits { requests: Some(0), ..Limits::faults(3, 0, 0) };
    (spec.configured(|config| config.eager_commit = true), Limits { wrong_starts: Some(1), ..limits })
}

/// The first start of a cluster: the nodes have new stores, and must register with each other before any of
/// them takes part.
pub(super) fn first_start(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec { has_new_stores: true, ..RaftSpec::new(3, 1) };
    (
        spec,
        Limits { requests: Some(0), ..Limits::faults(by_level(level, 2, 2, 3), by_level(level, 0, 1, 1), 0) },
    )
}

/// Like `first_start`, but one disk may be wiped at any time, even in the middle of registration.
pub(super) fn first_start_emptied(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec { has_new_stores: true, ..RaftSpec::new(3, 1) };
    let limits = Limits { requests: Some(0), ..Limits::faults(by_level(level, 2, 2, 3), 0, 0) };
    (spec, Limits { wrong_starts: Some(1), ..limits })
}
