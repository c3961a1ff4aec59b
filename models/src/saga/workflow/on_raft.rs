//! The engine on two Raft replicas, either of which may lead. One replica is limited to feature level 0, like
//! an old release, so the leader must never write an archive block.
//!
//! The only step is a pivot that runs at most once. That makes it visible if a new leader does not know about
//! its predecessor's call: it would call the step again, or accept a cancellation.

use std::sync::Arc;

use quorate::durable::{Image, Recover, RecoverError};
use quorate::id::{ClusterId, NodeId};
use quorate::internal::hidden::on_raft::Timer;
use quorate::ledger::Output;
use quorate::on_raft::{self, Member};
use quorate::raft;
use quorate::saga::workflow::{Command, Engine, Notice, Request, Returned, Status, WallTime};
use quorate::saga_on_raft::EngineOnRaft;
use quorate_check::check::{Bounds, Level, by_level};
use quorate_check::node::ImageOf;
use quorate_check::spec::{Event, InitialState, Observation, Property, Spec, Waiver, ensure};
use quorate_check::world::{Action, ActionOf, Limits, World};

use super::WorkflowSpec;
use super::worlds::{Line, PIVOT, chain};
use crate::support::waivers;

pub(super) const ONE_CALL: &str = "under all leaders together, a step that runs at most once has one call";
const KNOWN_CALL: &str = "no leader forgets or cancels a saga whose pivot was called";
const READABLE: &str = "no saga is archived while a member cannot read blocks";

pub(super) const REPLICAS: [NodeId; 2] = [NodeId(0), NodeId(1)];
pub(super) const ENGINE: NodeId = NodeId(99);
const MAX_TERM: u64 = 2;

#[derive(Clone, Debug)]
pub(super) struct OnRaftSpec {
    workflow: WorkflowSpec,
    max_entries: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Applications {
    /// The number of commands of the script that were sent.
    sent: usize,
    was_called: bool,
    /// The answer that the function on this replica will send.
    answer: Option<(NodeId, Command)>,
}

waivers::without_symmetry!(Applications);

/// `max_entries` bounds the Raft log. It is large enough for the entries with which two leaders begin their
/// terms, and for one request to the engine under each.
pub(super) fn world(level: Level) -> (OnRaftSpec, Limits) {
    let mut workflow = chain(&[PIVOT], &[Line::Start("a", 0), Line::Cancel]);
    workflow.steps[0].is_at_most_once = true;
    workflow.long_log = true;
    (
        OnRaftSpec { workflow, max_entries: by_level(level, 4, 5, 5) },
        Limits::faults(by_level(level, 2, 3, 3), by_level(level, 0, 0, 1), 0),
    )
}

pub(super) fn raft_member(me: NodeId) -> raft::Member {
    let mut config = raft::Config::new(ClusterId(1), REPLICAS);
    config.pre_vote = false;
    config.check_quorum = false;
    config.eager_commit = false;
    config.max_inflight_messages = 1;
    config.set_max_gathered_entries(1);
    raft::Member { me, config: Arc::new(config) }
}

fn engines(world: &World<OnRaftSpec>) -> impl Iterator<Item = &Engine> {
    world.machines().filter_map(EngineOnRaft::machine)
}

fn has_status(world: &World<OnRaftSpec>, status: Status) -> bool {
    engines(world).flat_map(Engine::sagas).any(|saga| saga.status(true) == status)
}

impl Spec for OnRaftSpec {
    type Machine = EngineOnRaft;
    type History = Applications;

    fn nodes(&self) -> usize {
        REPLICAS.len()
    }

    fn recover(&self, node: NodeId, disk: &ImageOf<Self>, _: u64) -> Result<EngineOnRaft, RecoverError> {
        let mut engine = self.workflow.member(&self.workflow.steps)?;
        engine.me = ENGINE;
        Arc::make_mut(&mut engine.config).set_sagas_per_block(1);
        let mut member = Member::new(raft_member(node), ENGINE, engine);
        member.max_level = if node == REPLICAS[0] { u8::MAX } else { 0 };
        member.compact_after_bytes = u64::MAX;
        EngineOnRaft::recover(member, disk, 0)
    }

    fn check_durable_state(&self, replica: &EngineOnRaft, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        replica.check_durable_state(disk)
    }

    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<Request>) {
        if world.node(node).is_none_or(|node| node.machine.machine().is_none()) {
            return;
        }
        let Applications { sent, answer, .. } = world.history();
        let answer = answer.iter().filter(|(caller, _)| *caller == node).map(|(_, answer)| answer);
        // Only the first replica is sent the start, and only the second, once it leads, the cancellation.
        let next = self.workflow.script.get(*sent).filter(|_| REPLICAS.get(*sent) == Some(&node));
        let commands = answer.chain(next).cloned();
        requests.extend(commands.map(|command| Request { now: WallTime(0), command }));
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut Applications) -> Result<(), &'static str> {
        match seen.event {
            Event::Requested(Request { command: Command::Answer { .. }, .. }) => history.answer = None,
            Event::Requested(_) => history.sent += 1,
            _ => {}
        }
        for output in seen.outputs {
            if let Output::Notify(on_raft::Notice::Inner(Notice::Call(call))) = output {
                ensure(!history.was_called, ONE_CALL)?;
                history.was_called = true;
                history.answer = Some((seen.node, call.answer(Returned::Done([].into()))));
            }
        }
        // Once the pivot was called, every engine must have the saga and not be compensating it. That
        // includes a deposed leader, because with two replicas both took part in committing the call.
        let goes_on = |engine| super::retained(engine).any(|saga| saga.progress.cause.is_none());
        ensure(!history.was_called || seen.after.machine().is_none_or(goes_on), KNOWN_CALL)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::observed(ONE_CALL),
            Property::observed(KNOWN_CALL),
            Property::always(READABLE, |world| engines(world).all(|engine| engine.archive_bytes() == 0)),
            Property::always("an engine is consistent", |world| {
                engines(world).all(|engine| engine.check().is_ok())
            }),
            Property::sometimes("a workflow is completed", |world| has_status(world, Status::Completed)),
            Property::sometimes("a successor finds the pivot in doubt", |world| {
                has_status(world, Status::Stuck)
            }),
        ]
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::ON_RAFT
    }

    /// Begins with replicas that have registered with each other.
    fn initial_states(&self) -> Vec<InitialState<Self>> {
        let disk = |node| {
            let mut disk = Image::default();
            for record in raft_member(node).registered_records() {
                // If a record were invalid, the world's first check would reject the resulting disk, so we
                // can ignore the error here.
                let _ = disk.apply(record);
            }
            (disk, 0)
        };
        vec![InitialState { disks: REPLICAS.map(disk).into(), ..InitialState::default() }]
    }

    /// Fixed actions before the search begins: the first replica wins an election and starts its engine, with
    /// no lost or delayed messages.
    fn prologue(&self, world: &World<Self>, offered: &[ActionOf<Self>]) -> Option<ActionOf<Self>> {
        let is_new = world.machines().all(|replica| replica.raft().term().0 == 0);
        let is_next = |action: &&ActionOf<Self>| match action {
            Action::Flush(_) | Action::Inbox(..) | Action::Deliver(..) => true,
            Action::Fire(node, ..) => is_new && *node == REPLICAS[0],
            _ => false,
        };
        offered.iter().find(is_next).cloned()
    }

    /// Only election timers may fire. Raft's other timers merely retransmit messages. The engine's timer asks
    /// for the time, which does not advance in this world.
    fn can_expire(&self, _: NodeId, timer: &Timer<()>) -> bool {
        matches!(timer, Timer::Raft(raft::Timer::Election))
    }

    fn exceeded_bound(&self, replica: &EngineOnRaft) -> Option<&'static str> {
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

    /// No property here inspects a disk, so the checker need not explore when the records of a step that
    /// sends nothing become durable.
    fn flushes_atomically(&self) -> bool {
        true
    }
}
