//! The clients of the model: an operator with a script, movers, and writers with routers. They only carry calls.

use std::collections::BTreeSet;
use std::fmt;

use quorate::id::{GroupId, NodeId};
use quorate::internal::sharding::{Error, Reach};
use quorate::replicated::{Cause, SessionId};
use quorate::sharding::{
    Change, GroupAnswer, GroupCommand, GroupLimits, GroupResponse, Layout, MapCommand, MapResponse, MoveId,
    MovePhase, Mover, MoverCall, Refusal, Router,
};
use quorate::time::Time;
use quorate_check::simulate::{Rng, to_u32};
use quorate_check::state_machine::{Client, Entry, Model, Property, Reply, Scope, View};

use super::cluster::{Answer, Cluster, Command, KEYS, Op, Query, Response, key};
use super::properties::{self, DISCARDED, Ghost, IN_DOUBT, MOVED, NEWEST, PAUSED, RENEWED};
use super::writer::{Trouble, Turn, Writer};

/// A line of the operator's script. It waits until it is possible, and is skipped if no move could make it so.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Plan {
    /// The shard of this key moves to this group.
    Move(u8, u32),
    Undo,
    Split(u8),
    Merge(u8),
    Down(u64),
}

impl Plan {
    fn change(self, layout: &Layout) -> Option<Change> {
        let change = match self {
            Self::Move(name, to) => {
                let shard = layout.shard(&key(name))?;
                Change::Move { range: shard.range.clone(), from: shard.group, to: GroupId(to) }
            }
            Self::Undo => Change::Undo(layout.moves().find(|it| it.phase == MovePhase::Copying)?.id),
            Self::Split(name) => Change::Split { at: key(name) },
            Self::Merge(name) => Change::Merge { at: key(name) },
            Self::Down(node) => Change::SetDown { node: NodeId(node), is_down: true },
        };
        layout.clone().apply(&change).is_ok().then_some(change)
    }
}

/// Client 0 is the operator. The movers follow, and then the writers.
#[derive(Clone, Hash)]
pub(super) struct Actors {
    /// The newest layout that the operator or a mover has received. It may be stale.
    known: Layout,
    /// The next line is the last.
    script: Vec<Plan>,
    is_operating: bool,
    /// Whether the operator may read the layout without a reason.
    polls: bool,
    movers: Vec<Option<Mover>>,
    writers: Vec<Writer>,
    limits: GroupLimits,
    chunk_bytes: u32,
    piece_bytes: u32,
    has_whole_layouts: bool,
    resends: bool,
    has_long_waits: bool,
    /// How many more attempts may meet a trouble.
    troubles: u32,
    pub(super) not_applied: BTreeSet<u32>,
    /// The goal that the last step has reached.
    pub(super) event: Option<&'static str>,
}

/// Traces omit the layouts, which would hide the rest.
impl fmt::Debug for Actors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let writers: Vec<_> =
            self.writers.iter().map(|it| (it.router.layout().epoch(), &it.current)).collect();
        write!(f, "{}, movers {:?}, writers {writers:?}", self.known.epoch(), self.movers)
    }
}

#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Action {
    Operate,
    Poll,
    StartMover(MoveId),
    Write,
    /// The next attempt of the writer meets this trouble.
    Arm(Trouble),
}

enum Role {
    Operator,
    Mover(usize),
    Writer(usize),
}

impl Actors {
    /// One mover, and no writer.
    pub(super) fn new(script: &[Plan]) -> Self {
        Self {
            known: Cluster::founded(GroupLimits::default(), 0).0.map.layout().clone(),
            script: script.iter().rev().copied().collect(),
            is_operating: false,
            polls: false,
            movers: vec![None],
            writers: Vec::new(),
            limits: GroupLimits::default(),
            chunk_bytes: 1 << 10,
            piece_bytes: 1 << 10,
            has_whole_layouts: false,
            resends: false,
            has_long_waits: false,
            troubles: 0,
            not_applied: BTreeSet::new(),
            event: None,
        }
    }

    /// Adds a writer with a session. `"ab"` sets two keys, and `"-a"` deletes one.
    pub(super) fn writer(mut self, ops: &[&str], attempts: u32) -> Self {
        let mut router = Router::default();
        let number = self.writers.len() as u64 + 1;
        router.update(self.known.clone().into());
        router.opened(SessionId(number));
        let op = |(id, text): (u32, &&str)| Op {
            id,
            keys: text.trim_start_matches('-').into(),
            is_deletion: text.starts_with('-'),
        };
        let mut ops: Vec<_> = (to_u32(number) * 100..).zip(ops).map(op).collect();
        ops.reverse();
        self.writers.push(Writer::new(router, ops, attempts));
        self
    }

    /// The last writer uses `write_here`, at a node with a replica of each group. Its commands have no numbers.
    pub(super) fn here(mut self) -> Self {
        self.writers.last_mut().into_iter().for_each(|writer| writer.reach = Reach::Here);
        self
    }

    pub(super) fn troubles(self, troubles: u32) -> Self {
        Self { troubles, ..self }
    }

    pub(super) fn movers(self, count: usize) -> Self {
        Self { movers: vec![None; count], ..self }
    }

    pub(super) fn chunks(self, chunk_bytes: u32) -> Self {
        Self { chunk_bytes, ..self }
    }

    pub(super) fn pieces(self, piece_bytes: u32) -> Self {
        Self { piece_bytes, ..self }
    }

    /// Routers receive whole layouts, as after a long absence.
    pub(super) fn whole_layouts(self) -> Self {
        Self { has_whole_layouts: true, ..self }
    }

    /// For a scope with duplicates. The refusal of one copy implies nothing about the other, so no writer reports "not applied".
    pub(super) fn resends(self) -> Self {
        Self { resends: true, ..self }
    }

    /// A mover that must wait makes no further call. Otherwise an unfair schedule lets two movers displace each other's
    /// pieces without end, and the world is infinite.
    pub(super) fn long_waits(self) -> Self {
        Self { has_long_waits: true, ..self }
    }

    pub(super) fn limits(mut self, change: impl FnOnce(&mut GroupLimits)) -> Self {
        change(&mut self.limits);
        self
    }

    pub(super) fn scope(self, faults: impl FnOnce(Scope) -> Scope) -> (Self, Scope) {
        let scope = Scope::new(1 + self.movers.len() + self.writers.len()).in_flight(16);
        (self, faults(scope))
    }

    fn role(&self, client: usize) -> Role {
        match client.checked_sub(1) {
            None => Role::Operator,
            Some(at) => at.checked_sub(self.movers.len()).map_or(Role::Mover(at), Role::Writer),
        }
    }

    fn learn(&mut self, layout: Layout) {
        if layout.epoch() > self.known.epoch() {
            self.known = layout;
        }
    }

    fn call_for_mover(&mut self, at: usize, cx: &mut Client<'_, Self>) {
        if self.has_long_waits && self.movers[at].as_ref().is_some_and(Mover::is_waiting) {
            return;
        }
        match self.movers[at].as_ref().and_then(Mover::call) {
            Some(MoverCall::Map(change)) => cx.write((), Command::Map(MapCommand::Change(change))),
            Some(MoverCall::Write(id, step)) => cx.write((), Command::Group(id, GroupCommand::Step(step))),
            Some(MoverCall::Read(id, export)) => cx.read((), Query::Export(id, export)),
            None => self.movers[at] = None,
        }
    }

    fn reply_to_mover(&mut self, at: usize, reply: Reply<Cluster>, cx: &mut Client<'_, Self>) {
        let Some(mover) = &mut self.movers[at] else { return };
        match reply {
            Reply::Written(Response::Map(MapResponse::Changed(result), layout)) => {
                mover.on_map(result);
                self.learn(layout);
            }
            Reply::Written(Response::Group(GroupResponse::Step(reply)))
            | Reply::Read(Answer::Group(GroupAnswer::Step(reply))) => mover.on_group(reply),
            _ => mover.on_failure(&self.known),
        }
        self.call_for_mover(at, cx);
    }

    fn call_for_writer(&mut self, at: usize, cx: &mut Client<'_, Self>) {
        let writer = &mut self.writers[at];
        match writer.next() {
            Ok(Turn::Write(group, command)) => cx.write((), Command::Group(group, command)),
            Ok(Turn::OpenSession) => cx.write((), Command::Map(MapCommand::OpenSession)),
            Ok(Turn::Refresh) if self.has_whole_layouts => cx.read_local((), Query::Layout),
            Ok(Turn::Refresh) => cx.read_local((), Query::Since(writer.router.layout().epoch())),
            Ok(Turn::Idle) => {}
            Err(error) => self.conclude(at, &error),
        }
    }

    fn reply_to_writer(&mut self, at: usize, reply: Reply<Cluster>, cx: &mut Client<'_, Self>) {
        let writer = &mut self.writers[at];
        let epochs = |router: &Router| KEYS.map(|name| router.route(&[key(name)]).ok().map(|it| it.epoch));
        let before = epochs(&writer.router);
        let mut verdict = Ok(());
        match reply {
            Reply::Written(Response::Group(response)) => {
                self.event = (response == GroupResponse::Refused(Refusal::Paused)).then_some(PAUSED);
                verdict = writer.on_outcome(Some(response));
            }
            Reply::Written(Response::Map(MapResponse::Opened(session), _)) => {
                self.event = Some(RENEWED);
                writer.router.opened(session);
            }
            Reply::Read(Answer::Update(update)) => writer.router.update(update),
            Reply::Read(Answer::Layout(layout)) => writer.router.update(layout.into()),
            _ => verdict = writer.on_outcome(None),
        }
        if writer.current.is_some() {
            cx.ensure(before.iter().zip(epochs(&writer.router)).all(|(old, new)| *old <= new), NEWEST);
        }
        match verdict {
            Ok(()) => self.call_for_writer(at, cx),
            Err(error) => self.conclude(at, &error),
        }
    }

    /// Records the error that the caller of a writer gets. Only after `Unknown` may its command have run.
    fn conclude(&mut self, at: usize, error: &Error) {
        let Some(op) = self.writers[at].finish() else { return };
        match error {
            // The writer has used up its attempts.
            Error::Unknown(Cause::TimedOut) => {}
            Error::Unknown(_) => self.event = Some(IN_DOUBT),
            _ => self.not_applied.extend((!self.resends).then_some(op.id)),
        }
    }
}

impl Model for Actors {
    type State = Cluster;
    type Action = Action;
    type Tag = ();
    type Ghost = Ghost;

    fn actions(&self, client: usize, _: Time) -> Vec<Action> {
        match self.role(client) {
            Role::Operator if !self.is_operating => {
                let is_due =
                    |plan: &Plan| self.known.moves().count() == 0 || plan.change(&self.known).is_some();
                let operate = self.script.last().is_some_and(is_due).then_some(Action::Operate);
                operate.into_iter().chain(self.polls.then_some(Action::Poll)).collect()
            }
            Role::Mover(at) if self.movers[at].is_none() => {
                self.known.moves().map(|it| Action::StartMover(it.id)).collect()
            }
            Role::Writer(at) if self.writers[at].current.is_none() && !self.writers[at].ops.is_empty() => {
                vec![Action::Write]
            }
            Role::Writer(at) if self.troubles > 0 && self.writers[at].may_meet_trouble() => {
                Trouble::ALL.map(Action::Arm).into()
            }
            _ => Vec::new(),
        }
    }

    fn act(&mut self, action: Action, cx: &mut Client<'_, Self>) {
        self.event = None;
        match (action, self.role(cx.id())) {
            (Action::Operate, _) => {
                let Some(change) = self.script.pop().and_then(|plan| plan.change(&self.known)) else {
                    return;
                };
                self.is_operating = true;
                cx.write((), Command::Map(MapCommand::Change(change)));
            }
            (Action::Poll, _) => {
                self.is_operating = true;
                cx.read((), Query::Layout);
            }
            (Action::StartMover(id), Role::Mover(at)) => {
                let mover = self.known.shard_move(id).cloned().map(Mover::new);
                self.movers[at] =
                    mover.map(|it| it.chunk_bytes(self.chunk_bytes).piece_bytes(self.piece_bytes));
                self.call_for_mover(at, cx);
            }
            (Action::Write, Role::Writer(at)) => {
                self.writers[at].begin();
                self.call_for_writer(at, cx);
            }
            (Action::Arm(trouble), Role::Writer(at)) => {
                self.troubles -= 1;
                self.writers[at].trouble = Some(trouble);
            }
            _ => {}
        }
    }

    fn reply(&mut self, (): (), reply: Reply<Cluster>, cx: &mut Client<'_, Self>) {
        self.event = None;
        match (self.role(cx.id()), reply) {
            (
                Role::Operator,
                Reply::Written(Response::Map(_, layout)) | Reply::Read(Answer::Layout(layout)),
            ) => {
                self.is_operating = false;
                self.learn(layout);
            }
            (Role::Operator, _) => cx.read((), Query::Layout),
            (Role::Mover(at), reply) => self.reply_to_mover(at, reply, cx),
            (Role::Writer(at), reply) => self.reply_to_writer(at, reply, cx),
        }
    }

    fn crash(&mut self, cx: &mut Client<'_, Self>) {
        match self.role(cx.id()) {
            Role::Operator => self.is_operating = false,
            Role::Mover(at) => self.movers[at] = None,
            Role::Writer(at) => {
                self.writers[at].finish();
                self.writers[at].router = Router::default();
            }
        }
    }

    fn prepared(&self) -> Vec<Command> {
        Cluster::founded(self.limits, self.writers.len()).1
    }

    fn observe(
        ghost: &mut Ghost,
        before: &Cluster,
        entry: Entry<'_, Cluster>,
        after: &Cluster,
    ) -> Result<(), &'static str> {
        let Entry::Command { command, response, .. } = entry else { return Ok(()) };
        ghost.observe([before, after], command, response)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::all()
    }

    fn sampled(rng: &mut Rng) -> (Self, Scope) {
        let plan = |rng: &mut Rng| {
            let name = rng.pick(&KEYS).copied().unwrap_or(b'a');
            let moving = Plan::Move(name, to_u32(rng.between(1, 3)));
            let plans = [moving, moving, moving, moving, Plan::Undo, Plan::Split(name), Plan::Merge(name)];
            rng.pick(&plans).copied().unwrap_or(moving)
        };
        let script: Vec<_> = [super::AWAY].into_iter().chain((0..8).map(|_| plan(rng))).collect();
        let mut model = Self::new(&script).movers(2);
        for _ in 0..3 {
            let ops = ["a", "a", "b", "b", "c", "ab", "bc", "-a", "-b"];
            let ops: Vec<_> = (0..40).filter_map(|_| rng.pick(&ops).copied()).collect();
            model = model.writer(&ops, 200);
        }
        let mut any = |all: &[u32]| rng.pick(all).copied().unwrap_or(1);
        (model.chunk_bytes, model.piece_bytes) = (any(&[1, 100, 1000]), any(&[40, 1000]));
        (model.limits.max_sessions, model.limits.max_backlog) = (any(&[2, 100, 100]), any(&[1, 4, 100]));
        (model.limits.max_dropped_keys, model.has_whole_layouts) = (any(&[1, 100]), any(&[0, 1]) == 1);
        model.polls = true;
        // A duplicate and an eviction together violate the rule for adapters: see the world `resent`.
        model.resends = model.limits.max_sessions > 2 && any(&[0, 1]) == 1;
        model.troubles = any(&[0, 12]);
        // Nothing protects a command without a number from a duplicate.
        if !model.resends && any(&[0, 1]) == 1 {
            model = model.here();
        }
        let duplicates = model.resends.into();
        model.scope(|scope| scope.crashes(1).lag(2).duplicates(duplicates).goals(&[MOVED, PAUSED, DISCARDED]))
    }

    /// Every move has ended, so every key is served.
    fn is_settled(view: &View<'_, Self>) -> bool {
        view.state.map.layout().moves().count() == 0
    }
}
