//! Checks a replicated coordinator with shared resources (databases that every replica can reach), as
//! `driver::transactions` runs it. It uses the real `Replica`, with its dispatcher and its scan for orphaned
//! branches.
//!
//! One transaction takes about ten log entries, too many to explore every order of Raft's messages, which the
//! other worlds do. Here one action (an `Act`) also delivers all messages that it causes, and the search
//! covers the order of resource calls, listings and elections. A deposed leader does not know of its
//! successor, and can still reach the databases. Crashes between two records are left to the single-node
//! worlds.

mod group;
pub(super) mod questions;
mod served;
mod site;

use quorate::id::NodeId;
use quorate_check::check::{Level, by_level};
use quorate_check::spec::Property;
use quorate_check::world::Limits;
use serde::{Deserialize, Serialize};

use group::Partition;
use site::{Incident, Site};

use crate::support::plain::{Plain, PlainSpec};
use crate::support::waivers;

/// No branch of a transaction is committed while another is aborted, whichever leaders make the calls.
const ATOMIC: &str = "no leader aborts a branch that a leader commits";
/// A leader aborts an orphan only after committing an entry that it proposed after the listing. A deposed
/// leader cannot commit one, so it never aborts its successor's branches.
const BARRED: &str = "the scan aborts only after an entry that follows its list has committed";
/// The scan never mistakes a branch of a committed transaction for an orphan.
const ORPHANS: &str = "the scan reports no branch that has committed";
/// A deposed leader sees the numbers of its successor, and must not conclude that the log has lost them.
const UP_TO_DATE: &str = "no leader takes the log for an older copy";
/// A request is prepared at most once at each resource, and no branch id is used twice.
const ONCE: &str = "a request is prepared at most once, under a new id";
/// The outcome that a caller is told matches what the databases do.
const TRUE_ANSWER: &str = "a caller is told the true outcome";
/// Once the faults stop, every branch is committed or aborted, so no locks stay held.
const FINISHES: &str = "a leader with a majority ends every branch";
/// The commit call gets the receipt that the prepare returned, even under another leader.
const RECEIPT: &str = "a commit gets the receipt of its prepare";
/// A resource has no more prepared branches than its `max_prepared`. This is checked only in worlds without
/// faults, because the late prepare of an earlier leader does not count against the limit.
const BOUNDED: &str = "prepared branches stay within their limit";
/// Transactions that wait for a slow resource do not use up another resource's `max_prepared`: the first
/// transaction over a different set of resources is still admitted.
const FAIR: &str = "a slow resource leaves a place for transactions without it";
/// The same for `max_concurrent_prepares`: stalled prepares over one set of resources do not block the first
/// prepare over another set.
const SHARE: &str = "the stalled prepares of one class leave room for another class";
/// A transaction commits only if every resource has voted yes or read-only.
const VALID: &str = "a transaction commits only if each resource has agreed";
/// A write-off's report lists every committed transaction whose branch is still prepared at the lost
/// resource.
const REPORTED: &str = "a write-off reports each commit that its resource has not carried out";
/// A heuristic decision that contradicts the outcome is eventually reported as damage.
const DAMAGE: &str = "an operator's wrong decision is reported";

#[derive(Clone, Debug, Default)]
pub(super) struct SharedSpec {
    /// The number of resources of each transaction.
    widths: &'static [usize],
    elections: u8,
    /// The most scans, not counting the one that each new leader starts with.
    ticks: u8,
    /// The most prepared branches of the first resource.
    limit: Option<usize>,
    /// The most prepares that the first resource serves at once.
    concurrency: Option<usize>,
    /// Whether to shrink the search: only the first leader begins transactions and ticks, and no leader stops
    /// receiving messages.
    is_narrow: bool,
    /// The most `Incident`s (faults, timeouts and operator actions). If there are any, listings return
    /// immediately, to keep the search small.
    incidents: u8,
    /// Whether the second resource runs on a node of its own. The coordinator then prepares in parallel, and
    /// uses presumed commit.
    is_served: bool,
    /// Whether one pending step fills the log, and snapshots replace it early.
    has_short_log: bool,
}

/// One leader change during a transaction. The deposed leader keeps scanning and calling the resources, and
/// must not harm its successor's branches.
pub(super) fn deposed(level: Level) -> (Plain<SharedSpec>, Limits) {
    SharedSpec { elections: 1, ticks: by_level(level, 1, 2, 3), ..transactions(&[2]) }.world()
}

/// Two leader changes, so that the first leader leads again while calls from its first leadership are still
/// in flight. It must not mistake their results for those of new calls.
pub(super) fn reelected(level: Level) -> (Plain<SharedSpec>, Limits) {
    let is_narrow = by_level(level, true, true, false);
    SharedSpec { elections: 2, ticks: 1, is_narrow, ..transactions(&[1]) }.world()
}

/// Admission control: three transactions compete for a resource that allows two prepared branches.
pub(super) fn places(_: Level) -> (Plain<SharedSpec>, Limits) {
    SharedSpec { limit: Some(2), is_narrow: true, ..transactions(&[2, 2, 1]) }.world()
}

/// The prepare bulkhead: three transactions compete for a resource that serves two concurrent prepares.
pub(super) fn shares(_: Level) -> (Plain<SharedSpec>, Limits) {
    SharedSpec { concurrency: Some(2), is_narrow: true, ..transactions(&[1, 1, 2]) }.world()
}

/// Combines faults, timeouts and operator actions with a log that fills up and is replaced by snapshots.
pub(super) fn incidents(level: Level) -> (Plain<SharedSpec>, Limits) {
    SharedSpec { incidents: by_level(level, 2, 3, 3), has_short_log: true, ..transactions(&[2]) }.world()
}

/// Faults and operator actions with one shared resource and one that runs on its own node.
pub(super) fn served(level: Level) -> (Plain<SharedSpec>, Limits) {
    SharedSpec { incidents: by_level(level, 2, 3, 3), is_served: true, ..transactions(&[2]) }.world()
}

/// A fault or an operator action occurs while a second transaction is queued for admission.
pub(super) fn queued(level: Level) -> (Plain<SharedSpec>, Limits) {
    SharedSpec { incidents: by_level(level, 1, 2, 2), limit: Some(1), ..transactions(&[1, 1]) }.world()
}

fn transactions(widths: &'static [usize]) -> SharedSpec {
    SharedSpec { widths, ..SharedSpec::default() }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Act {
    Run,
    /// The pending call with this index takes effect and returns. A listing takes two acts: one to read, and
    /// one to return.
    Advance(usize),
    Tick(NodeId),
    /// The leader receives no further message.
    Deafen,
    /// The leader is cut off, and another one is elected.
    Depose,
    /// The faults end.
    Finish,
    Suffer(Incident),
}

waivers::without_symmetry!(Act, Site);

impl PlainSpec for SharedSpec {
    type State = Site;
    type Act = Act;

    fn start(&self, site: &mut Site) -> Result<(), &'static str> {
        site.start(self)
    }

    fn acts(&self, site: &Site, acts: &mut Vec<Act>) {
        if !site.is_running {
            return;
        }
        // In a world without incidents, only an election lets a deafened leader receive messages again.
        let is_deaf = self.incidents == 0 && matches!(site.group.partition, Some(Partition::Deaf(_)));
        let has_run_all = usize::from(site.runs) == self.widths.len();
        acts.extend((!has_run_all && !is_deaf).then_some(Act::Run));
        acts.extend((0..site.pending.len()).map(Act::Advance));
        if site.incidents < self.incidents {
            acts.extend(site.possible_incidents().into_iter().map(Act::Suffer));
        }
        if self.is_narrow && !has_run_all {
            return;
        }
        let may_tick = site.ticks < self.ticks && !(self.is_narrow && site.elections > 0);
        acts.extend((may_tick && !is_deaf).then_some(Act::Tick(site.leader())));
        if site.elections < self.elections {
            acts.push(Act::Depose);
            acts.extend(
                (site.group.partition.is_none() && has_run_all && !self.is_narrow).then_some(Act::Deafen),
            );
        }
        acts.extend((has_run_all && site.pending.is_empty() && !is_deaf).then_some(Act::Finish));
    }

    fn apply(&self, site: &mut Site, act: Act) -> Result<(), &'static str> {
        site.take(self, act)
    }

    fn properties(&self) -> Vec<Property<Plain<Self>>> {
        let mut properties = Vec::from(
            [ATOMIC, VALID, ORPHANS, UP_TO_DATE, ONCE, TRUE_ANSWER, FINISHES, RECEIPT]
                .map(Property::observed),
        );
        properties.push(Property::<Plain<Self>>::sometimes("a forwarded transaction commits", |world| {
            world.history().told.values().any(|is_commit| *is_commit)
        }));
        properties.push(Property::observed(if self.incidents == 0 { BARRED } else { REPORTED }));
        if self.is_served {
            properties.push(Property::observed(DAMAGE));
            properties.push(Property::<Plain<Self>>::sometimes("damage is reported", |world| {
                world.history().has_reported_damage
            }));
        }
        if self.has_short_log {
            properties.push(Property::<Plain<Self>>::sometimes("a snapshot replaces the log", |world| {
                world.history().group.has_snapshot()
            }));
        }
        if self.limit.is_some() && self.incidents == 0 {
            properties.extend([BOUNDED, FAIR].map(Property::observed));
        }
        if self.concurrency.is_some() {
            properties.push(Property::observed(SHARE));
        }
        if self.elections > 0 {
            properties.push(Property::<Plain<Self>>::sometimes("the scan aborts a late prepare", |world| {
                world.history().has_aborted_an_orphan
            }));
            properties.push(Property::<Plain<Self>>::sometimes("a deposed leader lists a branch", |world| {
                world.history().deposed_has_listed
            }));
        }
        properties
    }
}
