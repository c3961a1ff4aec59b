//! Checks a rolling upgrade under `on_raft`: two replicas of different releases, either of which may lead. A
//! *level* is a version of the machine's record format, which may be used only once all replicas support it.
//!
//! The plain coordinator has no levels, so the replicas run a small test machine that records the level at
//! which it runs.

use std::sync::Arc;

use quorate::durable::{DurableState, Image, Record, Recover, RecoverError};
use quorate::id::{CellId, ClusterId, NodeId};
use quorate::ledger::Output;
use quorate::machine::{Context, Input, InputOf, Machine, Never, RecordOf};
use quorate::on_raft::{Member, Notice, OnRaft, Replicated};
use quorate::raft;

use quorate_check::check::{Bounds, Level, by_level};
use quorate_check::node::ImageOf;
use quorate_check::spec::{Event, InitialState, Observation, Property, Spec, Waiver, ensure};
use quorate_check::world::{Limits, World};

use crate::support::waivers;

/// No leader runs its machine at a level that the older replica does not support.
const SUPPORTED: &str = "a level starts only when all members support it";
/// No leader runs its machine below the level that it knows to be committed.
const CONTINUED: &str = "a leader runs its machine at the committed level";
/// The application is told `LevelActivated` before it gets any notice from a step at that level.
const NOTIFIED: &str = "the notice of a level precedes the notices of its steps";

/// The highest level of each replica.
const MAX_LEVELS: [u8; 2] = [2, 1];
/// The highest level that both replicas support.
const COMMON_LEVEL: u8 = 1;
const MAX_TERM: u64 = 2;
const STAMP: CellId = CellId(0);

/// A test machine that, for each request, persists its current level and reports it in a notice.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Stamper {
    level: u8,
}

waivers::without_symmetry!(Stamper);

impl Machine for Stamper {
    type Config = ();
    type Message = Never;
    type Timer = Never;
    type Request = ();
    type Cell = u8;
    type Entry = Never;
    type Notice = u8;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        if let Input::Request(()) = input {
            cx.persist(Record::Put { cell: STAMP, value: self.level });
            cx.notify(self.level);
        }
    }
}

impl Recover for Stamper {
    fn recover((): (), _: &(impl DurableState<u8, Never> + ?Sized), _: u64) -> Result<Self, RecoverError> {
        Ok(Self { level: 0 })
    }

    /// The machine reads nothing back.
    fn check_durable_state(&self, _: &Image<u8, Never>) -> Result<(), &'static str> {
        Ok(())
    }
}

impl Replicated for Stamper {
    const LEVEL: u8 = 2;

    fn size_bytes(_: &RecordOf<Self>) -> usize {
        1
    }

    fn level_cell(level: u8) -> Option<u8> {
        Some(level)
    }

    fn level_in(cell: &u8) -> u8 {
        *cell
    }

    fn set_level(&mut self, level: u8) {
        self.level = level;
    }
}

/// The bound of the world.
#[derive(Clone, Debug)]
pub(super) struct LevelsSpec {
    max_entries: u64,
}

/// What the applications have done and received.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Applications {
    has_requested: bool,
    /// For each replica, the level that its application was last told about since the replica started.
    notified: [u8; 2],
}

waivers::without_symmetry!(Applications);

/// The bound on the log allows for the first entries of two leaders, and for a level change or a request
/// between them.
pub(super) fn world(level: Level) -> (LevelsSpec, Limits) {
    (LevelsSpec { max_entries: by_level(level, 3, 4, 4) }, Limits::faults(2, by_level(level, 0, 0, 1), 0))
}

pub(super) fn raft_member(me: NodeId) -> raft::Member {
    let mut config = raft::Config::new(ClusterId(1), [NodeId(0), NodeId(1)]);
    config.pre_vote = false;
    config.check_quorum = false;
    config.eager_commit = false;
    config.max_inflight_messages = 1;
    config.set_max_gathered_entries(1);
    raft::Member { me, config: Arc::new(config) }
}

pub(super) fn registered_disk(node: NodeId) -> ImageOf<LevelsSpec> {
    let mut disk = Image::default();
    for record in raft_member(node).registered_records() {
        // An invalid record leaves a disk that the first check of the world refuses.
        let _ = disk.apply(record);
    }
    disk
}

fn slot(node: NodeId) -> usize {
    usize::from(node != NodeId(0))
}

/// The level of the machine on each leader, and the level that this leader knows as committed.
fn running_levels(world: &World<LevelsSpec>) -> impl Iterator<Item = (u8, u8)> {
    world.machines().filter_map(|replica| Some((replica.machine()?.level, replica.level())))
}

impl Spec for LevelsSpec {
    type Machine = OnRaft<Stamper>;
    type History = Applications;

    fn nodes(&self) -> usize {
        MAX_LEVELS.len()
    }

    fn recover(&self, node: NodeId, disk: &ImageOf<Self>, _: u64) -> Result<Self::Machine, RecoverError> {
        let mut member = Member::new(raft_member(node), NodeId(99), ());
        member.max_level = MAX_LEVELS[slot(node)];
        member.compact_after_bytes = u64::MAX;
        OnRaft::recover(member, disk, 0)
    }

    fn check_durable_state(&self, replica: &Self::Machine, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        replica.check_durable_state(disk)
    }

    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<()>) {
        let leads = world.node(node).is_some_and(|node| node.machine.machine().is_some());
        requests.extend((leads && !world.history().has_requested).then_some(()));
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut Applications) -> Result<(), &'static str> {
        history.has_requested |= matches!(seen.event, Event::Requested(()));
        let notified = &mut history.notified[slot(seen.node)];
        for output in seen.outputs {
            match output {
                Output::Notify(Notice::LevelActivated { level }) => *notified = *level,
                Output::Notify(Notice::Inner(level)) => ensure(*level <= *notified, NOTIFIED)?,
                _ => {}
            }
        }
        if matches!(seen.event, Event::Crashed) {
            *notified = 0;
        }
        Ok(())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(SUPPORTED, |world| {
                running_levels(world).all(|(level, _)| level <= COMMON_LEVEL)
            }),
            Property::always(CONTINUED, |world| running_levels(world).all(|(level, known)| level >= known)),
            Property::observed(NOTIFIED),
            Property::sometimes("the older replica leads at the common level", |world| {
                world.node(NodeId(1)).is_some_and(|node| {
                    node.machine.machine().is_some() && node.machine.level() == COMMON_LEVEL
                })
            }),
        ]
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::ON_RAFT
    }

    /// Begins with replicas that have registered with each other.
    fn initial_states(&self) -> Vec<InitialState<Self>> {
        let disks = vec![(registered_disk(NodeId(0)), 0), (registered_disk(NodeId(1)), 0)];
        vec![InitialState { disks, ..InitialState::default() }]
    }

    fn exceeded_bound(&self, replica: &OnRaft<Stamper>) -> Option<&'static str> {
        if replica.raft().term().0 > MAX_TERM {
            return Some("terms");
        }
        (replica.raft().last().index.0 > self.max_entries).then_some("entries")
    }

    fn bounds(&self) -> Bounds {
        Bounds::from([("terms", Some(MAX_TERM)), ("entries", Some(self.max_entries))])
    }

    fn merges_equal_messages(&self) -> bool {
        true
    }

    fn faults_are_invisible(&self) -> bool {
        true
    }

    /// The checker may treat a step that sends nothing and its fsync as one action, because each property is
    /// about a single replica.
    fn flushes_atomically(&self) -> bool {
        true
    }
}
