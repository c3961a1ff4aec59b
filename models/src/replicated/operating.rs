//! What an operator may do in any state: back up a replica, restart it, recover from its disk, and ask for its health.
//!
//! None of these changes the world, so they add no states.

use std::collections::VecDeque;
use std::time::Duration;

use quorate::durable::Recover;
use quorate::id::{ClusterId, NodeId};
use quorate::internal::replicated::{Condition, back_up_unread, best_condition, have_equal_states};
use quorate::machine::{Effect, Input, InputOf, Machine, Recorder};
use quorate::raft::{self, EntryPayload, Index, StoreId, Term};
use quorate::replicated::backup::{BackupStep, NewCluster, Restoration, RestorationStep};
use quorate::replicated::{ARCHIVE, Config, Member, Message, Timer};
use quorate::time::Time;

use super::counter::page;
use super::disk::promises::PROMISES;
use super::{Counter, Node, ReplicatedSpec};
use quorate_check::node::ImageOf;
use quorate_check::simulate::to_usize;
use quorate_check::spec::{Observation, ensure};

pub(super) const RESTORED: &str = "a backup restores the state and the pages of its replica";
pub(super) const RECOVERED: &str = "a recovery has each write on its disk once, with its pages";
pub(super) const FRESH: &str = "a new cluster repeats no index and no session";
pub(super) const READY: &str = "a ready node has all writes before its start";

const ME: NodeId = NodeId(0);
const ELECTION: InputOf<Node> = Input::Timer(Timer::Raft(raft::Timer::Election));
/// This clock was never set, so indices jump by a fixed amount.
const UNIX_TIME: Duration = Duration::ZERO;

type Disk = ImageOf<ReplicatedSpec>;
type Checked = Result<(), &'static str>;

/// With at most two voters, each applied entry is on each disk.
pub(super) fn check_backups(seen: &Observation<'_, ReplicatedSpec>) -> Checked {
    let old = seen.after;
    if old.applied() == Index(0) {
        return Ok(());
    }
    if old.applied() != seen.before.applied() {
        let file = back_up(old).ok_or(RESTORED)?;
        let restoration = Restoration::from_backup(new_cluster().ok_or(RESTORED)?, Counter::default(), None);
        let new = found(restoration, &file).ok_or(RESTORED)?;
        ensure(new.state() == old.state(), RESTORED)?;
        check_fresh(&new, old)?;
    }
    let restoration = Restoration::from_survivor(
        new_cluster().ok_or(RECOVERED)?,
        Counter::default(),
        seen.node_after.disk(),
    );
    let new = found(restoration, &[]).ok_or(RECOVERED)?;
    let increments = &new.state().0;
    let is_unique = increments.iter().enumerate().all(|(at, it)| !increments[..at].contains(it));
    ensure(increments.starts_with(&old.state().0) && is_unique, RECOVERED)?;
    check_fresh(&new, old)
}

/// A recovered node must return to the state from which it has answered before its crash. This replays its disk up to that entry.
pub(super) fn check_replay(seen: &Observation<'_, ReplicatedSpec>) -> Checked {
    let old = seen.before;
    let applied = old.status().applied;
    let raft = seen.after.raft();
    // Without a snapshot, the same entries run again. And a node may have applied entries that only the others have stored.
    let has_earlier_snapshot = raft.snapshot().is_some_and(|snapshot| snapshot.last.index <= applied.index);
    if !has_earlier_snapshot || raft.term_at(applied.index) != Some(applied.term) {
        return Ok(());
    }
    let mut config = old.config().clone();
    config.max_calls_per_step = 1;
    let mut disk = seen.node_after.disk().clone();
    let mut new =
        Node::recover(Member { me: seen.node, config: config.into() }, &disk, 0).map_err(|_| PROMISES)?;
    run_until(&mut new, &mut disk, Input::Start, applied.index).ok_or(PROMISES)?;

    // The commit index is not durable. A new leader announces it, or else the only node elects itself.
    let peer = old.config().raft.voters.iter().find(|node| **node != seen.node);
    let commit = peer.map_or(ELECTION, |peer| {
        let append = raft::Message::AppendEntries {
            term: Term(new.raft().term().0 + 1),
            session: 0,
            prev: applied,
            entries: std::iter::empty().collect(),
            commit: applied.index,
        };
        Input::Message { from: *peer, message: Message::Raft(append) }
    });
    run_until(&mut new, &mut disk, commit, applied.index).ok_or(PROMISES)?;
    ensure(new.applied() == applied.index && have_equal_states(&new, old), PROMISES)
}

/// `started` is the value of the counter when the node started.
pub(super) fn check_health(node: &Node, now: Time, started: usize) -> Checked {
    ensure(best_condition(node, now) != Condition::Ready || node.state().0.len() >= started, READY)
}

/// The old cluster may have gone on for long.
fn check_fresh(new: &Node, old: &Node) -> Checked {
    ensure(new.applied().0 > old.applied().0 + (1 << 30) && new.sessions().next().is_none(), FRESH)
}

fn back_up(replica: &Node) -> Option<Vec<u8>> {
    let mut writer = back_up_unread(replica, UNIX_TIME).ok()?;
    let mut file = Vec::new();
    loop {
        match writer.next_step(&replica.status()).ok()? {
            BackupStep::Write(bytes) => file.extend(bytes),
            BackupStep::ReadPage(number) => {
                writer.add_page(page(*replica.state().1.sealed.get(to_usize(number))?).into());
            }
            BackupStep::Done(_) => return Some(file),
        }
    }
}

fn founder() -> Member {
    Member { me: ME, config: Config::new(raft::Config::new(ClusterId(2), [ME])).into() }
}

fn new_cluster() -> Option<NewCluster> {
    NewCluster::new(founder(), &Disk::default(), StoreId(9), UNIX_TIME, usize::MAX).ok()
}

/// Writes the new store, and runs its node. `None` after an error, or if the archive is not that of the state.
fn found(mut restoration: Restoration<'_, Counter>, file: &[u8]) -> Option<Node> {
    let mut disk = Disk::default();
    let mut pieces = file.chunks(64);
    loop {
        match restoration.next_step().ok()? {
            RestorationStep::Read => restoration.feed(pieces.next().unwrap_or_default()),
            RestorationStep::Write(records) => {
                records.into_iter().try_for_each(|record| disk.apply(record)).ok()?;
            }
            RestorationStep::Report(..) => {}
            RestorationStep::Done(_) => break,
        }
    }
    let node = run_alone(&mut disk)?;
    let stored = disk.log(ARCHIVE).map(|(_, entry)| match &entry.payload {
        EntryPayload::Chunk(chunk) => chunk.data.to_vec(),
        _ => Vec::new(),
    });
    let has_pages = stored.eq(node.state().1.sealed.iter().copied().map(page));
    (has_pages && node.leadership().is_some()).then_some(node)
}

/// Starts and elects the founder.
fn run_alone(disk: &mut Disk) -> Option<Node> {
    let mut node = Node::recover(founder(), &*disk, 0).ok()?;
    for input in [Input::Start, ELECTION] {
        run_until(&mut node, disk, input, Index(u64::MAX))?;
    }
    Some(node)
}

/// Steps a node whose disk is never late, until it rests or has applied `last`. Its messages to others are lost.
fn run_until(node: &mut Node, disk: &mut Disk, input: InputOf<Node>, last: Index) -> Option<()> {
    let me = node.raft().id();
    let mut inputs = VecDeque::from([input]);
    while node.applied() < last
        && let Some(input) = inputs.pop_front()
    {
        let mut cx = Recorder::new(Time::ZERO, &[]);
        node.step(input, &mut cx);
        for effect in cx.effects {
            match effect {
                Effect::Persist(record) => disk.apply(record).ok()?,
                Effect::Send { to, message, .. } if to == me => {
                    inputs.push_back(Input::Message { from: me, message });
                }
                Effect::Load { log, from, upto } => {
                    let entries = disk.range(log, from..=upto).cloned().collect();
                    inputs.push_back(Input::Loaded { log, from, entries });
                }
                Effect::Send { .. }
                | Effect::SetTimer { .. }
                | Effect::CancelTimer(_)
                | Effect::Notify { .. } => {}
            }
        }
    }
    Some(())
}
