//! A replicated coordinator with shared resources, as `driver::transactions` runs it: the shipped replica with its dispatcher and its scan.
//!
//! One transaction has about ten entries, too many to explore each order of Raft's messages. The other worlds do that. Here an act
//! includes all messages that it causes, and the search covers the order of calls, lists and elections. A deposed leader does not know
//! of its successor, and still reaches the databases. A crash between two records is left to the worlds of a single node.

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

use crate::plain::{Plain, PlainSpec};
use crate::waivers;

const ATOMIC: &str = "no leader aborts a branch that a leader commits";
const BARRED: &str = "the scan aborts only after an entry that follows its list has committed";
const ORPHANS: &str = "the scan reports no branch that has committed";
const ONCE: &str = "a request is prepared at most once, under a new id";
const TRUE_ANSWER: &str = "a caller is told the true outcome";
const FINISHES: &str = "a leader with a majority ends every branch";
const RECEIPT: &str = "a commit gets the receipt of its prepare";
const BOUNDED: &str = "prepared branches stay within their limit";
const FAIR: &str = "a slow resource leaves a place for transactions without it";
const SHARE: &str = "the stalled prepares of one class leave room for another class";
const VALID: &str = "a transaction commits only if each resource has agreed";
const REPORTED: &str = "a write-off reports each commit that its resource has not carried out";
const DAMAGE: &str = "an operator's wrong decision is reported";

#[derive(Clone, Debug, Default)]
pub(super) struct SharedSpec {
    /// The number of resources of each transaction.
    widths: &'static [usize],
    elections: u8,
    /// The most scans, beside that of each new leader.
    ticks: u8,
    /// The most prepared branches of the first resource.
    limit: Option<usize>,
    /// The most prepares that the first resource serves at once.
    concurrency: Option<usize>,
    /// Whether only the first leader begins transactions and ticks, and no leader turns deaf.
    is_narrow: bool,
    /// The most incidents. A world that has any returns each list at once.
    incidents: u8,
    /// Whether the second resource is served by a node of its own. Prepares are then parallel, and commits presumed.
    is_served: bool,
    /// Whether one pending step fills the log, and snapshots replace it early.
    has_short_log: bool,
}

pub(super) fn deposed(level: Level) -> (Plain<SharedSpec>, Limits) {
    SharedSpec { elections: 1, ticks: by_level(level, 1, 2, 3), ..transactions(&[2]) }.world()
}

pub(super) fn reelected(level: Level) -> (Plain<SharedSpec>, Limits) {
    let is_narrow = by_level(level, true, true, false);
    SharedSpec { elections: 2, ticks: 1, is_narrow, ..transactions(&[1]) }.world()
}

pub(super) fn places(_: Level) -> (Plain<SharedSpec>, Limits) {
    SharedSpec { limit: Some(2), is_narrow: true, ..transactions(&[2, 2, 1]) }.world()
}

pub(super) fn shares(_: Level) -> (Plain<SharedSpec>, Limits) {
    SharedSpec { concurrency: Some(2), is_narrow: true, ..transactions(&[1, 1, 2]) }.world()
}

pub(super) fn incidents(level: Level) -> (Plain<SharedSpec>, Limits) {
    SharedSpec { incidents: by_level(level, 2, 3, 3), has_short_log: true, ..transactions(&[2]) }.world()
}

pub(super) fn served(level: Level) -> (Plain<SharedSpec>, Limits) {
    SharedSpec { incidents: by_level(level, 2, 3, 3), is_served: true, ..transactions(&[2]) }.world()
}

pub(super) fn queued(level: Level) -> (Plain<SharedSpec>, Limits) {
    SharedSpec { incidents: by_level(level, 1, 2, 2), limit: Some(1), ..transactions(&[1, 1]) }.world()
}

fn transactions(widths: &'static [usize]) -> SharedSpec {
    SharedSpec { widths, ..SharedSpec::default() }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Act {
    Run,
    /// This pending call takes effect and returns. A list takes two acts for that.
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
        // Without incidents, only an election ends the deafness of a leader.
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
        let mut properties =
            Vec::from([ATOMIC, VALID, ORPHANS, ONCE, TRUE_ANSWER, FINISHES, RECEIPT].map(Property::observed));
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
