//! Checks request forwarding. Two nodes run the real `Gateway`, with disks that fsync instantly. A caller at
//! either node starts one saga and waits for its end, and the leader changes once: by an election, a transfer
//! or a graceful stop.
//!
//! The saga's only step runs at most once, so a start that is executed twice shows up as a second call.
//! Raft's messages arrive in order, because the Raft worlds already explore reordering. The gateways' own
//! messages stay in the network, so each may arrive at any time, several times, or never.

use std::collections::BTreeMap;
use std::mem::{replace, take};
use std::sync::Arc;
use std::time::Duration;

use quorate::durable::{Image, Recover};
use quorate::id::{NodeId, RequestId};
use quorate::internal::gateway::{
    Config, Failure, Fallback, Gateway, Message, Notice, Request, Submission, Timer,
};
use quorate::internal::hidden;
use quorate::machine::{Effect, Input, InputOf, Machine, Recorder};
use quorate::on_raft::{self, Member};
use quorate::raft;
use quorate::saga::workflow::{self, Command, Engine, Returned, Status, WallTime};
use quorate::time::Time;
use quorate_check::check::{Level, by_level};
use quorate_check::hash::fingerprint;
use quorate_check::spec::{Property, ensure};
use quorate_check::world::Limits;
use serde::{Deserialize, Serialize};

use super::on_raft::{ENGINE, ONE_CALL, REPLICAS, raft_member};
use super::worlds::{Line, PIVOT, chain, command};
use crate::support::plain::{Plain, PlainSpec};

/// If the caller gets any error other than `Unknown`, no engine has the saga and its step is never called.
const REJECTED: &str = "a rejected start never runs";
/// Once the caller is told that the saga was accepted, every engine has the saga, at least until its step has
/// returned.
const ACCEPTED: &str = "each leader has an accepted saga until its end";
const TRUE_END: &str = "a caller gets one reply, and then the true end of its saga";
/// Only an election may leave the step stuck with an unknown outcome. A leadership transfer or a graceful
/// stop must wait for it.
const GRACEFUL: &str = "a hand-over or a stop interrupts no call that runs at most once";
const SETTLES: &str = "the caller is answered and its saga settles, once messages arrive";

/// How far `Act::Timeout` advances the clock: past the request timeout, the drain time and the retention
/// period.
const LONG: Duration = Duration::from_secs(40);
const TIMEOUT: Duration = Duration::from_secs(1);
const ROUNDS_TO_SETTLE: usize = 4;

type Checked = Result<(), &'static str>;

#[derive(Clone, Debug)]
pub(super) struct GatewaySpec {
    /// How many times the world may take `Act::Timeout`.
    timeouts: u8,
}

pub(super) fn world(level: Level) -> (Plain<GatewaySpec>, Limits) {
    GatewaySpec { timeouts: by_level(level, 1, 2, 3) }.world()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Act {
    Start(NodeId),
    /// The function of the step returns.
    Return,
    /// Raft's messages to this node arrive.
    Replicate(NodeId),
    /// The gateway message with this key in `Pair::forwarding` arrives. It stays in the network, and may
    /// arrive again.
    Deliver(u64),
    Change(Change),
    Timeout,
    /// Ends the execution with a liveness check: drops the delayed gateway messages, delivers all further
    /// ones, and requires that the caller is answered and the saga settles.
    Finish,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Change {
    Election,
    HandOver,
    Stop,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Caller {
    #[default]
    Absent,
    Asking,
    Waiting,
    Ended,
    Rejected,
    Uncertain,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Pair {
    gateways: BTreeMap<NodeId, Arc<Gateway>>,
    /// Raft's messages, by their receiver.
    replication: BTreeMap<NodeId, Vec<Message>>,
    forwarding: BTreeMap<u64, (NodeId, Message)>,
    caller: Caller,
    was_called: bool,
    /// The answer that the running function will send to its node.
    running: Option<(NodeId, Command)>,
    change: Option<Change>,
    timeouts: u8,
}

crate::support::waivers::without_symmetry!(Act, Pair);

impl PlainSpec for GatewaySpec {
    type State = Pair;
    type Act = Act;

    fn start(&self, pair: &mut Pair) -> Checked {
        pair.gateways = REPLICAS.map(|node| (node, Arc::new(gateway(node)))).into();
        REPLICAS.into_iter().try_for_each(|node| pair.step(node, Input::Start))?;
        pair.settle()
    }

    fn acts(&self, pair: &Pair, acts: &mut Vec<Act>) {
        if pair.gateways.is_empty() {
            return;
        }
        if pair.caller == Caller::Absent {
            acts.extend(REPLICAS.map(Act::Start));
        } else if pair.replication.is_empty() {
            acts.push(Act::Finish);
            acts.extend((pair.timeouts < self.timeouts).then_some(Act::Timeout));
        }
        if pair.change.is_none() {
            acts.extend([Change::Election, Change::HandOver, Change::Stop].map(Act::Change));
        }
        acts.extend(pair.running.is_some().then_some(Act::Return));
        acts.extend(pair.replication.keys().copied().map(Act::Replicate));
        acts.extend(pair.forwarding.keys().copied().map(Act::Deliver));
    }

    fn apply(&self, pair: &mut Pair, act: Act) -> Checked {
        pair.take(act)
    }

    fn properties(&self) -> Vec<Property<Plain<Self>>> {
        let mut all =
            Vec::from([ONE_CALL, REJECTED, ACCEPTED, TRUE_END, GRACEFUL, SETTLES].map(Property::observed));
        all.extend([
            Property::<Plain<Self>>::sometimes("a start is rejected", |world| {
                world.history().caller == Caller::Rejected
            }),
            Property::<Plain<Self>>::sometimes("the successor calls the step of a waiting caller", |world| {
                let Pair { caller, running, .. } = world.history();
                *caller == Caller::Waiting && running.as_ref().is_some_and(|(node, _)| *node == REPLICAS[1])
            }),
        ]);
        all
    }
}

fn gateway(node: NodeId) -> Gateway {
    let mut workflow = chain(&[PIVOT], &[]);
    workflow.steps[0].is_at_most_once = true;
    // Use a short retention period. While the engine remembers the saga's key it deduplicates starts, which
    // would hide a bug that executes a forwarded start twice.
    workflow.retention = Some(TIMEOUT);
    let mut engine = workflow.member(&workflow.steps).expect("the plan is valid");
    engine.me = ENGINE;
    let mut raft = raft_member(node);
    Arc::make_mut(&mut raft.config).eager_commit = true;
    let mut disk = Image::default();
    for record in raft.registered_records() {
        disk.apply(record).expect("each record fits the disk");
    }
    let member = Member::new(raft, ENGINE, engine);
    let config = Config {
        member,
        run: 1,
        request_timeout: TIMEOUT,
        forwards: true,
        drain_time: TIMEOUT,
        may_yield: true,
    };
    Gateway::recover(config, &disk, 0).expect("a new gateway starts")
}

impl Pair {
    fn take(&mut self, act: Act) -> Checked {
        match act {
            Act::Start(node) => {
                self.caller = Caller::Asking;
                let request = self.stamped(command(RequestId(1), Line::Start("a", 0)));
                self.request(
                    node,
                    Request::Submit(Submission { request, awaits: true, fallback: Fallback::Same }),
                )
            }
            Act::Return => self.running.take().map_or(Ok(()), |(node, answer)| self.command(node, answer)),
            Act::Replicate(to) => {
                let messages = self.replication.remove(&to).unwrap_or_default();
                messages.into_iter().try_for_each(|message| self.deliver((to, message)))
            }
            Act::Deliver(key) => self.deliver(self.forwarding[&key].clone()),
            Act::Change(change) => {
                self.change = Some(change);
                let [leader, to] = REPLICAS;
                match change {
                    Change::Election => self.fire(to, raft::Timer::Election),
                    Change::HandOver => self.request(leader, Request::HandOver { id: RequestId(2), to }),
                    Change::Stop => self.request(leader, Request::Stop(self.stamped(Command::Drain))),
                }
            }
            Act::Timeout => {
                self.timeouts += 1;
                REPLICAS.into_iter().try_for_each(|node| self.step(node, Input::Timer(Timer::Tick)))
            }
            Act::Finish => {
                self.forwarding.clear();
                self.settle()?;
                // Reset the state, so that all finished executions merge into one state for the checker.
                *self = Self::default();
                Ok(())
            }
        }
    }

    fn settle(&mut self) -> Checked {
        for candidate in REPLICAS.into_iter().cycle().take(ROUNDS_TO_SETTLE) {
            if self.engines().next().is_none() {
                self.fire(candidate, raft::Timer::Election)?;
            }
            while self.running.is_some() || !self.replication.is_empty() || !self.forwarding.is_empty() {
                self.take(Act::Return)?;
                REPLICAS.into_iter().try_for_each(|node| self.take(Act::Replicate(node)))?;
                take(&mut self.forwarding).into_values().try_for_each(|message| self.deliver(message))?;
            }
            // A node that is stopping does not wait for sagas to end, so after a stop the caller may remain
            // waiting.
            let waits = self.caller == Caller::Waiting && self.change != Some(Change::Stop);
            let is_idle = self.engines().any(|engine| engine.open_sagas() == engine.sagas_needing_operator());
            if is_idle && !waits && self.caller != Caller::Asking {
                return Ok(());
            }
            self.take(Act::Timeout)?;
        }
        Err(SETTLES)
    }

    fn engines(&self) -> impl Iterator<Item = &Engine> {
        self.gateways.values().filter_map(|gateway| gateway.replica().machine())
    }

    fn elapsed(&self) -> Duration {
        LONG * self.timeouts.into()
    }

    fn stamped(&self, command: Command) -> workflow::Request {
        workflow::Request { now: WallTime(1).after(self.elapsed()), command }
    }

    fn command(&mut self, node: NodeId, command: Command) -> Checked {
        self.request(node, Request::Replica(on_raft::Request::Inner(self.stamped(command))))
    }

    fn request(&mut self, node: NodeId, request: Request) -> Checked {
        self.step(node, Input::Request(request))
    }

    fn fire(&mut self, node: NodeId, timer: raft::Timer) -> Checked {
        self.step(node, Input::Timer(Timer::Replica(hidden::on_raft::Timer::Raft(timer))))
    }

    fn deliver(&mut self, (to, message): (NodeId, Message)) -> Checked {
        self.step(to, Input::Message { from: REPLICAS[usize::from(to == REPLICAS[0])], message })
    }

    fn step(&mut self, node: NodeId, input: InputOf<Gateway>) -> Checked {
        let mut cx = Recorder::new(Time::ZERO.after(self.elapsed()), &[]);
        let gateway = Arc::make_mut(self.gateways.get_mut(&node).expect("a gateway"));
        gateway.step(input, &mut cx);
        let mut notices = Vec::new();
        while !cx.effects.is_empty() {
            match cx.effects.remove(0) {
                Effect::Send { to, message, .. } if to == node => {
                    gateway.step(Input::Message { from: to, message }, &mut cx);
                }
                Effect::Send { to, message: message @ Message::Raft(_), .. } => {
                    self.replication.entry(to).or_default().push(message);
                }
                Effect::Send { to, message, .. } => {
                    _ = self.forwarding.insert(fingerprint(&(to, &message)), (to, message));
                }
                Effect::Notify { notice, .. } => notices.push(notice),
                // Ignore records and timers. No node restarts, so none reads its disk, and timeouts are
                // explicit actions of this world.
                _ => {}
            }
        }
        notices.into_iter().try_for_each(|notice| self.on_notice(node, notice))?;
        self.check()
    }

    fn on_notice(&mut self, node: NodeId, notice: Notice) -> Checked {
        use on_raft::Notice::Inner;

        let (before, after) = match notice {
            Notice::ClockWanted => {
                return self.request(node, Request::Clock(self.stamped(Command::Tick).now));
            }
            Notice::Replica(Inner(workflow::Notice::TimeWanted)) => return self.command(node, Command::Tick),
            Notice::Replica(Inner(workflow::Notice::Call(call))) => {
                self.running = Some((node, call.answer(Returned::Done([].into()))));
                return ensure(!replace(&mut self.was_called, true), ONE_CALL);
            }
            Notice::Replica(_) | Notice::Stopped | Notice::YieldDeferred { .. } => return Ok(()),
            Notice::Reply(workflow::Notice::Accepted { .. }) => (Caller::Asking, Caller::Waiting),
            Notice::Failed { failure: Failure::Unknown, .. } => (Caller::Asking, Caller::Uncertain),
            Notice::Reply(_) | Notice::Failed { .. } => (Caller::Asking, Caller::Rejected),
            Notice::WaitEnded { saga, .. } => {
                let is_true =
                    |status| status == Status::Stuck || (status == Status::Completed && self.has_returned());
                ensure(saga.is_none_or(|saga| is_true(saga.status(true))), TRUE_END)?;
                (Caller::Waiting, Caller::Ended)
            }
        };
        ensure(replace(&mut self.caller, after) == before, TRUE_END)
    }

    const fn has_returned(&self) -> bool {
        self.was_called && self.running.is_none()
    }

    /// Checks `REJECTED`, `ACCEPTED` and `GRACEFUL`. We can require an accepted saga in every engine, even a
    /// deposed leader's, because with two nodes both took part in committing it.
    fn check(&self) -> Checked {
        let has_saga = |engine: &Engine| engine.sagas().len() > 0;
        let has_run = self.was_called || self.engines().any(has_saga);
        ensure(self.caller != Caller::Rejected || !has_run, REJECTED)?;
        let is_open = matches!(self.caller, Caller::Waiting | Caller::Ended) && !self.has_returned();
        ensure(!is_open || self.engines().all(has_saga), ACCEPTED)?;
        let is_stuck = self.engines().any(|engine| engine.sagas_needing_operator() > 0);
        ensure(!is_stuck || self.change == Some(Change::Election), GRACEFUL)
    }
}
