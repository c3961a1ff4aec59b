//! Replicas of a counter in a world. Clients follow a script, and need not wait for answers.

use std::sync::Arc;
use std::time::Duration;

use quorate::durable::{Image, Recover, RecoverError};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::raft::{self, Cell, HARD_STATE};
use quorate::replicated::{CommandNumber, Config, Member, Message, Timer};
use serde::{Deserialize, Serialize};

use super::caller::Kind;
use super::counter::{write, write_in_term, write_plain};
use super::properties::{self, Goal};
use super::remote::RemoteScript;
use super::{History, Increment, Node, Request};
use crate::raft::{is_stale_reply, lose_spare_vote};
use crate::support::waivers;
use quorate::internal::replicated::{ASK_LEVEL, defer_catching_up};
use quorate_check::check::Bounds;
use quorate_check::node::{Frozen, ImageOf};
use quorate_check::spec::{InitialState, Observation, PhaseLabel, Property, Shown, Spec, Waiver};
use quorate_check::world::{Action, ActionOf, World};

/// The replicas, their clients, and the bounds of the world.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReplicatedSpec {
    pub(super) config: Arc<Config>,
    /// The requests in order, each with its node. With a script, node 0 leads at the beginning.
    pub(super) script: Vec<(u64, Call)>,
    /// How many of them are answered before the search begins.
    pub(super) prepared: usize,
    /// The commands of the shipped client, which begins after the script.
    #[serde(default)]
    pub(super) commands: Vec<Kind>,
    /// The remote client, which begins after the script.
    #[serde(default)]
    pub(super) remote: Option<RemoteScript>,
    /// The timers that expire, each with its node. `None`: all of them.
    pub(super) timers: Option<Vec<(u64, Timer)>>,
    /// The node that still runs the previous release.
    pub(super) outdated: Option<u64>,
    /// The highest level of that release.
    #[serde(default)]
    pub(super) outdated_level: u32,
    /// Whether the search begins right after the first election, before any entry is committed.
    #[serde(default)]
    pub(super) is_new_cluster: bool,
    /// The node that receives no message before the search begins.
    #[serde(default)]
    pub(super) lagging: Option<u64>,
    /// Whether each step is followed by a backup and a recovery. It needs at most two voters.
    #[serde(default)]
    pub(super) checks_backups: bool,
    /// Whether readiness is checked.
    #[serde(default)]
    pub(super) checks_health: bool,
    pub(super) max_term: u64,
    pub(super) max_entries: u64,
    /// The most rounds of heartbeats for reads. Each repetition of a batch may begin one.
    #[serde(default)]
    pub(super) max_rounds: Option<u64>,
    pub(super) goals: Vec<Goal>,
}

/// A request in a script.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, arbitrary::Arbitrary)]
pub(super) enum Call {
    Write,
    Read,
    Open,
    /// A write in the latest session.
    Numbered {
        number: u8,
        acknowledged: u8,
    },
    Transfer(u8),
    /// A write in term 1.
    InFirstTerm,
    Seal,
    ReadPage(u8),
    /// A write that starts a timeout of 1 ms.
    Time,
    ReadCaughtUp,
    /// A report of damage in the current snapshot, while the state in memory has it.
    DamagedSnapshot,
    /// The same for the last entry.
    DamagedEntry,
    /// A release of the latest session. Fuzzers do not draw it, so their corpus retains its meaning.
    #[arbitrary(skip)]
    Release,
    /// A write whose deadline is the next tick.
    #[arbitrary(skip)]
    Urgent,
}

impl ReplicatedSpec {
    /// Replicas without bounds. A forward gets one probe before it times out, and sessions expire after one tick.
    pub(super) fn new(nodes: u64) -> Self {
        let mut raft = raft::Config::new(ClusterId(1), (0..nodes).map(NodeId));
        (raft.pre_vote, raft.check_quorum) = (false, false);
        raft.max_inflight_messages = 1;
        raft.set_max_gathered_entries(1);
        raft.trailing_entries = 0;
        let mut config = Config::new(raft);
        (config.retry_interval, config.request_timeout) = (Duration::from_secs(1), Duration::from_secs(2));
        (config.sessions.timeout_ms, config.sessions.max_responses, config.max_version) = (1, 2, 0);
        config.max_level = 0;
        Self {
            config: Arc::new(config),
            script: Vec::new(),
            prepared: 0,
            commands: Vec::new(),
            remote: None,
            timers: None,
            outdated: None,
            outdated_level: 0,
            is_new_cluster: false,
            lagging: None,
            checks_backups: false,
            checks_health: false,
            max_term: u64::MAX,
            max_entries: u64::MAX,
            max_rounds: None,
            goals: Vec::new(),
        }
    }

    pub(super) fn configured(mut self, change: impl FnOnce(&mut Config)) -> Self {
        change(Arc::make_mut(&mut self.config));
        self
    }
}

impl Spec for ReplicatedSpec {
    type Machine = Node;
    type History = History;

    fn nodes(&self) -> usize {
        self.config.raft.voters.len()
    }

    fn recover(&self, me: NodeId, disk: &ImageOf<Self>, applied: u64) -> Result<Node, RecoverError> {
        let mut config = Arc::clone(&self.config);
        if self.outdated == Some(me.0) {
            let config = Arc::make_mut(&mut config);
            (config.max_version, config.max_level) = (0, self.outdated_level);
        }
        let mut node = Node::recover(Member { me, config }, disk, applied)?;
        // The read with which a replica catches up would multiply the states of each world with a restart. So only
        // the worlds about readiness, and the simulations, make it before a request needs it.
        if self.timers.is_some() && !self.checks_health {
            defer_catching_up(&mut node);
        }
        Ok(node)
    }

    fn check_durable_state(&self, machine: &Node, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        machine.check_durable_state(disk)
    }

    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<Request>) {
        let history = world.history();
        if let Some(caller) = history.caller.as_ref().filter(|_| history.requests >= self.script.len()) {
            return requests.extend(caller.offers(node));
        }
        if let Some(remote) = history.remote.as_ref().filter(|_| history.requests >= self.script.len()) {
            return requests.extend(remote.offers(node, history.requests < self.prepared));
        }
        let Some((_, call)) = self.script.get(history.requests).filter(|(at, _)| *at == node.0) else {
            return;
        };
        let id = RequestId(history.requests as u64);
        requests.extend(match *call {
            Call::Write => Some(write(id, None)),
            Call::Read => Some(Request::Read { id, query: () }),
            Call::ReadCaughtUp => Some(Request::ReadCaughtUp { id, query: () }),
            Call::Open => Some(Request::OpenSession { id }),
            Call::Numbered { number, acknowledged } => history.sessions.keys().next_back().map(|&session| {
                write(
                    id,
                    Some(CommandNumber { session, number: number.into(), acknowledged: acknowledged.into() }),
                )
            }),
            Call::Release => history.sessions.keys().next_back().copied().map(Request::ReleaseSession),
            Call::Urgent => world.node(node).map(|state| {
                let deadline = state.now.after(Duration::from_nanos(1));
                write_plain(id, Increment::Before(id, deadline)).with_deadline(deadline)
            }),
            Call::InFirstTerm => Some(write_in_term(id, raft::Term(1))),
            Call::Seal => Some(write_plain(id, Increment::Sealing(id))),
            Call::ReadPage(page) => Some(Request::ReadPage { id, page: page.into() }),
            Call::DamagedSnapshot | Call::DamagedEntry => damage(world, node, *call),
            Call::Time => Some(write_plain(id, Increment::Timing(id, 1))),
            Call::Transfer(to) => Some(Request::TransferLeadership { id, to: NodeId(to.into()) }),
        });
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut History) -> Result<(), &'static str> {
        history.observe(self, seen)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::all(self)
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::REPLICATED
    }

    /// Begins with replicas that have registered with each other.
    fn initial_states(&self) -> Vec<InitialState<Self>> {
        let disk = |node: &NodeId| {
            let mut disk = Image::default();
            for record in self.config.raft_member(*node).registered_records() {
                // An invalid record leaves a disk that the first check of the world refuses.
                let _ = disk.apply(record);
            }
            (disk, 0)
        };
        vec![InitialState {
            disks: self.config.raft.voters.iter().map(disk).collect(),
            ..InitialState::default()
        }]
    }

    /// Elects node 0 and answers the prepared requests, without a fault.
    fn prologue(&self, world: &World<Self>, offered: &[ActionOf<Self>]) -> Option<ActionOf<Self>> {
        let is_elected = world.machines().any(|node| node.raft().is_leader());
        if self.script.is_empty() || (self.is_new_cluster && is_elected) {
            return None;
        }
        let is_new = world.machines().all(|node| node.raft().term().0 == 0);
        let is_cut_off = |to: NodeId| self.lagging == Some(to.0);
        let rank = |action: &ActionOf<Self>| match action {
            Action::Flush(_) | Action::Inbox(..) => Some(0),
            Action::Drop(envelope) if is_cut_off(envelope.to) => Some(0),
            Action::Deliver(envelope, _) if !is_cut_off(envelope.to) => Some(1),
            Action::Fire(NodeId(0), ELECTION, _) if is_new => Some(2),
            Action::Request(..) if world.history().requests < self.prepared => Some(3),
            _ => None,
        };
        let loss = lose_spare_vote(world, world.machines().next()?.raft(), |message| match message {
            Message::Raft(message) => Some(message),
            _ => None,
        });
        loss.or_else(|| {
            offered.iter().filter(|action| rank(action).is_some()).min_by_key(|action| rank(action)).cloned()
        })
    }

    fn can_expire(&self, id: NodeId, timer: &Timer) -> bool {
        let timer = (id.0, *timer);
        timer == (0, ELECTION) || self.timers.as_ref().is_none_or(|timers| timers.contains(&timer))
    }

    fn ticks(&self) -> &[i64] {
        &[1_000_000]
    }

    fn exceeded_bound(&self, machine: &Node) -> Option<&'static str> {
        if machine.raft().term().0 > self.max_term {
            return Some("terms");
        }
        if self.max_rounds.is_some_and(|most| machine.raft().rounds() > most) {
            return Some("rounds");
        }
        (machine.raft().last().index.0 > self.max_entries).then_some("entries")
    }

    fn bounds(&self) -> Bounds {
        let (calls, timers) =
            (self.script.len() as u64, self.timers.as_ref().map(|timers| timers.len() as u64 + 1));
        let (terms, entries) = (Some(self.max_term), Some(self.max_entries));
        let mut bounds = Bounds::from([
            ("terms", terms),
            ("entries", entries),
            ("calls", Some(calls)),
            ("timers", timers),
        ]);
        bounds.extend(self.max_rounds.map(|most| ("rounds", Some(most))));
        bounds
    }

    fn merges_equal_messages(&self) -> bool {
        true
    }

    fn faults_are_invisible(&self) -> bool {
        true
    }

    fn is_without_effect(&self, receiver: &Frozen<Self>, _from: NodeId, message: &Message) -> bool {
        match (message, receiver.disk().get(HARD_STATE)) {
            (Message::Raft(message), Some(Cell::HardState { term, .. })) => {
                is_stale_reply(receiver.machine.raft(), *term, message)
            }
            _ => false,
        }
    }

    fn show(&self, shown: &Shown<'_, Self>) -> String {
        match shown {
            Shown::Message(message) if **message == ASK_LEVEL => "AskLevel".to_owned(),
            _ => shown.debug(),
        }
    }

    fn phase_label(&self, machine: &Node) -> Option<PhaseLabel> {
        let (role, hue) = if machine.raft().is_leader() { ("leader", 145) } else { ("replica", 215) };
        Some(PhaseLabel { label: format!("{role}, {}", machine.raft().term()), hue })
    }

    fn summary(&self, machine: &Node) -> String {
        let (status, value) = (machine.status(), machine.state().0.len());
        format!(
            "{}, applied {}, counter {value}, {} pending",
            status.term, status.applied.index, status.pending
        )
    }
}

/// The disk of a world remains readable. So a load may also return a chunk that was read just before the damage.
fn damage(world: &World<ReplicatedSpec>, node: NodeId, call: Call) -> Option<Request> {
    let machine = world.machines().find(|machine| machine.raft().id() == node)?;
    if matches!(call, Call::DamagedEntry) {
        // Only a written entry can rot, and the disk reports that write first.
        let index = machine.raft().last().index;
        let is_written = match machine.raft().role() {
            raft::Role::Leader(leader) => {
                leader.progress.get(machine.raft().membership().slot_of(node)?)?.matched >= index
            }
            _ => world.node(node)?.disk().last_index(raft::LOG)? >= index.0,
        };
        return is_written.then_some(Request::Damaged { log: raft::LOG, index: index.0 });
    }
    let Cell::Snapshot { chunks, .. } = world.node(node)?.disk().get(raft::SNAPSHOT)? else { return None };
    (machine.applied() >= machine.status().snapshot).then_some(Request::Damaged { log: *chunks, index: 1 })
}

const ELECTION: Timer = Timer::Raft(raft::Timer::Election);
