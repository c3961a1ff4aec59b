//! A *gateway* wraps a replica of the workflow engine, so that any node accepts requests. The engine runs
//! only on the leader, so other nodes [forward](crate::on_raft::adapter::forwarding) their requests to it.
//!
//! The node at which a caller submits a request is its *origin*. Each transmission of the request to a leader
//! is an *attempt*. The leader's own requests take the same code path, but without messages.
//!
//! The gateway sends its own messages and notices immediately, without waiting for an fsync. That is safe
//! because the replica hands us the engine's replies only after a majority has their records on disk, and
//! nothing else that we send makes a claim about durable state.

// | file | concern |
// |---|---|
// | `api.rs` | requests, messages and notices |
// | `origin.rs` | the requests of this node's callers, and the sagas whose end they wait for |
// | `leader.rs` | passes attempts to the engine, and its replies back |
// | `handover.rs` | leadership transfer, on an operator's request or because a step keeps failing |
// | `failing.rs` | which failed calls count as a step that keeps failing |
// | `survival.rs` | a deposed leader reports that it is alive, so its interrupted calls did not crash it |

mod api;
mod failing;
mod handover;
mod leader;
mod origin;
mod survival;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use core::time::Duration;

use super::EngineOnRaft;
use crate::durable::{DurableState, Image, Recover, RecoverError};
use crate::id::{LogId, NodeId, RequestId};
use crate::machine::{
    Capabilities, Context, Effect, EffectOf, InnerContext, Input, InputOf, Machine, Origin, Release,
};
use crate::on_raft::adapter::forwarding::{Attempt, Deduplicator, Forwarder};
use crate::on_raft::adapter::yielding::Yielding;
use crate::on_raft::{self, Managed};
use crate::raft::{Refusal, Term};
use crate::saga::SagaId;
use crate::saga::workflow::{self, Status, WallTime, Workflow};
use crate::time::{Delay, Time};
use crate::versions::{FORWARDING, SURVIVAL};
use leader::Interest;

pub use api::{
    Config, Failure, Fallback, Message, Notice, Request, SagaCopy, Submission, Suspension, Timer, Verdict,
};

/// The interval of `Timer::Tick`. Timeouts are checked this often, and a request that the leader has declined
/// is retried at the next tick.
const TICK: Duration = Duration::from_millis(100);
/// We ask the application for the wall-clock time again when our last reading is this old. In between we
/// extrapolate with the monotonic clock, which misses jumps of the wall clock.
const CLOCK_AGE: Duration = Duration::from_secs(1);
/// How long a follower that is told to stop keeps running, in case its leader is stopping too and needs a
/// majority. Each `Message::Draining` from the leader restarts this period.
const STAY: Duration = Duration::from_millis(500);

type Replica = Managed<EngineOnRaft>;
type ReplicaNotice = on_raft::Notice<workflow::Request, workflow::Notice>;

/// A replica of the workflow engine, plus the state for forwarding requests to the leader and for serving
/// forwarded requests while it leads.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Gateway {
    replica: Replica,
    /// Notices that the replica has emitted and `settle` has yet to handle. Always empty when `Machine::step`
    /// returns.
    notices: VecDeque<(ReplicaNotice, Release)>,
    engine: Arc<workflow::Config>,
    request_timeout: Duration,
    forwards: bool,
    /// The application's last reading of the wall clock, and the monotonic time at which it arrived. The
    /// leader stamps forwarded requests from its own reading, so the clock of the forwarding node does not
    /// matter.
    clock: Option<(WallTime, Time)>,
    stop: Stop,
    /// A graceful stop does not finish before this time, so that a stopping leader keeps its majority (see
    /// `STAY`).
    stays_until: Time,

    forwarder: Forwarder<origin::Job>,
    /// The open sagas for which callers of this node wait.
    waits: BTreeMap<SagaId, origin::Wait>,
    /// The saga in `waits` that `renew_waits` checked last. The next call continues after it.
    cursor: SagaId,
    /// The term of the latest known leader, and how many `waits` we have yet to check since that leader took
    /// over. A new leader does not know which sagas we are waiting for.
    resubscribing: (Option<Term>, usize),

    deduplicator: Deduplicator,
    last_id: RequestId,
    /// On the leader: the requests that we have passed to the engine and that it has not answered, by the id
    /// that we gave them. The replica's `max_pending_steps` bounds their number.
    served: BTreeMap<RequestId, leader::Served>,
    /// On the leader: for each open saga, the nodes to notify when it ends or needs an operator, each with
    /// the attempt that asked for that.
    subscribers: BTreeMap<SagaId, BTreeMap<NodeId, Attempt>>,

    drain_time: Duration,
    handover: Option<handover::Handover>,
    may_yield: bool,
    yielding: Yielding<handover::Callee>,
    /// How the calls of each step have fared since this node became leader. It decides whether a step keeps
    /// failing.
    results: BTreeMap<handover::Callee, failing::Results>,
    /// For each step, when we last gave up the leadership because the step kept failing, and how long to wait
    /// before doing so again. A success of the step on this node removes the entry.
    yields: BTreeMap<handover::Callee, handover::LastYield>,
    survival: survival::Survival,
    /// Whether `tick_engine` could not send its tick, because the replica was busy or we had no clock
    /// reading. `on_tick` then tries again.
    owes_tick: bool,
}

/// The progress of a graceful stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stop {
    NotRequested,
    /// If we lead, the engine is waiting for its running calls. After that the replica retires, which
    /// transfers the leadership.
    Begun,
    /// The replica has retired. We still wait for the replies to our own callers' requests, and for
    /// `stays_until`.
    Retired,
    Notified,
}

impl Gateway {
    /// The replica, for health and metrics.
    #[must_use]
    pub const fn replica(&self) -> &EngineOnRaft {
        self.replica.node()
    }

    /// Whether new sagas are held, as far as this replica has applied the log.
    #[must_use]
    pub fn holds_starts(&self) -> bool {
        workflow::Engine::holds_starts_in(self.replica().committed())
    }

    fn me(&self) -> NodeId {
        self.replica().raft().id()
    }

    fn status(&self, saga: &Workflow) -> Status {
        saga.status(self.engine.plan_of(saga).is_some())
    }

    /// Whether a caller who awaits the end of `saga` must keep waiting. False once it has ended, or is stuck
    /// or paused. A held saga will still run, so an error would make its caller order a second time.
    fn is_moving(&self, saga: &Workflow) -> bool {
        matches!(self.status(saga), Status::Running | Status::Compensating | Status::Held)
    }

    fn on_request(&mut self, request: Request, cx: &mut impl Context<Self>) {
        match request {
            Request::Submit(submission) => {
                self.clock = Some((submission.request.now, cx.now()));
                self.submit(submission, cx.now());
            }
            Request::Replica(request) => {
                if let on_raft::Request::Inner(request) = &request {
                    self.follow_answer(&request.command, cx.now());
                }
                self.step_replica(Input::Request(request), cx);
            }
            Request::HandOver { id, to } => self.on_order(id, to, cx),
            Request::Clock(now) => self.clock = Some((now, cx.now())),
            Request::Stop(drain) => {
                self.abandon_handover(Refusal::Transferring);
                if self.stop == Stop::NotRequested {
                    self.stop = Stop::Begun;
                    self.stay_for_leader(cx.now());
                }
                self.step_replica(Input::Request(on_raft::Request::Inner(drain)), cx);
            }
        }
    }

    fn on_tick(&mut self, cx: &mut impl Context<Self>) {
        cx.set_timer(Timer::Tick, Delay::exactly(TICK));
        if self.clock.is_none_or(|(_, at)| cx.now().since(at) >= CLOCK_AGE) {
            // Asking for the time says nothing about durable state, so it need not wait for an fsync.
            cx.notify_immediate(Notice::ClockWanted);
        }
        self.expire(cx);
        self.renew_waits(cx.now());
        self.report_survival(cx);
        if self.owes_tick {
            self.tick_engine(cx);
        }
        if self.stop == Stop::Begun && self.replica().machine().is_some() {
            // We are a leader that is stopping. Ask the followers to stay up until we have committed the
            // results of our running calls. This says nothing about durable state, so it need not wait for an
            // fsync.
            for voter in self.replica().raft().successors(cx.now()) {
                cx.send_immediate(voter, Message::Draining);
            }
        }
    }

    /// Sends the engine a `Command::Tick`. The engine only acts during a request, so we need this after
    /// calling `Engine::hold` or `Engine::spare`. If it cannot be sent now, sets `owes_tick`.
    fn tick_engine(&mut self, cx: &mut impl Context<Self>) {
        let replica = self.replica.node();
        let has_engine = replica.machine().is_some();
        let clock = self.clock.filter(|_| has_engine && !replica.is_busy());
        self.owes_tick = has_engine && clock.is_none();
        if let Some((reading, at)) = clock {
            let tick = workflow::Request {
                now: reading.after(cx.now().since(at)),
                command: workflow::Command::Tick,
            };
            self.step_replica(Input::Request(on_raft::Request::Inner(tick)), cx);
        }
    }

    /// Delays our own graceful stop by `STAY`, if another node leads. All nodes may be told to stop at the
    /// same time, and if the followers left first, the leader could not commit the results of its running
    /// calls.
    fn stay_for_leader(&mut self, now: Time) {
        if self.other_leader().is_some() {
            self.stays_until = now.after(STAY);
        }
    }

    fn on_message(&mut self, from: NodeId, message: Message, cx: &mut impl Context<Self>) {
        let message = match message {
            Message::Raft(message) => on_raft::Message::Raft(self.defer_priority(message)),
            Message::ChunkSaved => on_raft::Message::ChunkSaved,
            Message::Ask { attempt, command, awaits } => {
                let interest = if awaits { Interest::StateAndEnd } else { Interest::State };
                return self.on_ask(from, attempt, command, interest, cx);
            }
            Message::Renew { attempt, key } => {
                let command = workflow::Command::Get { id: RequestId(0), key };
                return self.on_ask(from, attempt, command, Interest::End, cx);
            }
            Message::Survived { term, .. } if term != self.replica().raft().term() => return,
            Message::Survived { lost, calls, .. } => return self.on_survived(from, lost, &calls, cx),
            Message::Draining => return self.stay_for_leader(cx.now()),
            Message::Reply { attempt, verdict } => return self.on_verdict(attempt, verdict, cx),
            Message::Settled { attempt, saga } => return self.on_news(attempt, saga.into_saga(), cx),
        };
        self.step_replica(Input::Message { from, message }, cx);
    }

    /// Sends a gateway message without waiting for an fsync, which is safe because the engine's replies reach
    /// us only after their records are committed. A message to ourselves is handled directly, because a
    /// loopback message would wait for the disk.
    fn post(&mut self, to: NodeId, message: Message, cx: &mut impl Context<Self>) {
        if to == self.me() {
            self.on_message(to, message, cx);
        } else {
            cx.send_immediate(to, message);
        }
    }

    fn step_replica(&mut self, input: InputOf<Replica>, cx: &mut impl Context<Self>) {
        self.forget_ended_calls();
        if let Input::Request(on_raft::Request::Inner(request)) = &input
            && matches!(request.command, workflow::Command::Tick)
        {
            self.follow_timeouts(cx.now());
        }
        self.replica.set_yielded(self.yielding.has_yielded(cx.now()));
        let notices = &mut self.notices;
        let mut inner = InnerContext::new(cx, |effect: EffectOf<Replica>, cx| {
            cx.emit(match effect {
                Effect::Persist(record) => Effect::Persist(record),
                Effect::Send { to, message, release } => {
                    Effect::Send { to, message: message.into(), release }
                }
                Effect::SetTimer { timer, after } => Effect::SetTimer { timer: Timer::Replica(timer), after },
                Effect::CancelTimer(timer) => Effect::CancelTimer(Timer::Replica(timer)),
                Effect::Load { log, from, upto } => Effect::Load { log, from, upto },
                Effect::Notify { notice, release } => return notices.push_back((notice, release)),
            });
        });
        self.replica.step(input, &mut inner);
        if self.replica().raft().is_leader() {
            self.deduplicator.lead(self.replica().raft().term());
        }
    }

    /// Runs after every input, until nothing is left to do: handles the replica's notices, sends queued
    /// requests to the leader, and advances a leadership transfer. Then checks whether a graceful stop has
    /// finished.
    fn settle(&mut self, cx: &mut impl Context<Self>) {
        loop {
            if let Some((notice, release)) = self.notices.pop_front() {
                self.follow_calls(&notice, cx.now());
                self.follow_handover(&notice, cx);
                self.continue_stop(&notice, cx);
                if let Some(notice) = self.on_notice(notice, cx) {
                    cx.emit(Effect::Notify { notice: Notice::Replica(notice), release });
                }
            } else if !self.dispatch(cx) && !self.resubscribe(cx.now()) && !self.continue_handover(cx) {
                break;
            }
        }
        if self.stop == Stop::Retired && self.forwarder.pending() == 0 && cx.now() >= self.stays_until {
            self.stop = Stop::Notified;
            // The replica has retired, so the engine has no results left to commit here, and this notice need
            // not wait for an fsync.
            cx.notify_immediate(Notice::Stopped);
        }
    }

    fn continue_stop(&mut self, notice: &ReplicaNotice, cx: &mut impl Context<Self>) {
        use on_raft::Notice::{Inner, LeadershipLost, NotLeader, Retired};

        match notice {
            _ if self.stop != Stop::Begun => {}
            // Calls are still running, so a `Drained` notice cannot belong to this stop. It is left over from
            // a leadership transfer that drained the engine and then failed.
            Inner(_) if self.replica().machine().is_some_and(|engine| engine.running_calls() > 0) => {}
            // The engine has drained, or does not run here, so we have no results left to commit and can
            // retire.
            Inner(workflow::Notice::Drained) | NotLeader { .. } | LeadershipLost { .. } => {
                self.step_replica(Input::Request(on_raft::Request::Retire), cx);
            }
            Retired => self.stop = Stop::Retired,
            _ => {}
        }
    }
}

impl Machine for Gateway {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Request = Request;
    type Cell = <Replica as Machine>::Cell;
    type Entry = <Replica as Machine>::Entry;
    type Notice = Notice;

    const CAPABILITIES: Capabilities = Replica::CAPABILITIES.union(FORWARDING).union(SURVIVAL);

    fn for_peer(message: Message, peer: Capabilities) -> Option<Message> {
        match message {
            Message::Raft(message) => {
                Replica::for_peer(on_raft::Message::Raft(message), peer).map(Message::from)
            }
            message => Some(message),
        }
    }

    fn seed_config(config: &mut Config, seed: u64) {
        config.run ^= seed;
        Replica::seed_config(&mut config.member, seed);
    }

    fn damage_request(log: LogId, index: u64) -> Option<Request> {
        Some(Request::Replica(on_raft::Request::Damaged { log, index }))
    }

    fn member_address(&self, node: NodeId) -> Option<&[u8]> {
        self.replica.member_address(node)
    }

    fn origin(&self) -> Option<Origin> {
        self.replica.origin()
    }

    fn admit_message(&mut self, from: NodeId, origin: Option<Origin>, message: &Message) -> bool {
        match message {
            // The clone is cheap, because the log entries in the message are reference-counted.
            Message::Raft(message) => {
                self.replica.admit_message(from, origin, &on_raft::Message::Raft(message.clone()))
            }
            _ => self.replica.admit_replica(from, origin),
        }
    }

    fn is_urgent(message: &Message) -> bool {
        matches!(message, Message::Raft(message) if crate::raft::Raft::is_urgent(message))
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Start => {
                self.step_replica(Input::Start, cx);
                self.on_tick(cx);
            }
            Input::Message { from, message } => self.on_message(from, message, cx),
            Input::Timer(Timer::Replica(timer)) => self.step_replica(Input::Timer(timer), cx),
            Input::Timer(Timer::Tick) => self.on_tick(cx),
            Input::Request(request) => self.on_request(request, cx),
            Input::Loaded { log, from, entries } => {
                self.step_replica(Input::Loaded { log, from, entries }, cx);
            }
        }
        self.settle(cx);
    }
}

impl Recover for Gateway {
    fn recover(
        config: Config,
        stored: &(impl DurableState<Self::Cell, Self::Entry> + ?Sized),
        applied: u64,
    ) -> Result<Self, RecoverError> {
        Ok(Self {
            engine: Arc::clone(&config.member.machine.config),
            forwarder: Forwarder::new(config.member.raft.me, config.run),
            yielding: Yielding::new(config.member.raft.me, handover::PATIENCE),
            replica: Replica::recover(config.member, stored, applied)?,
            notices: VecDeque::new(),
            request_timeout: config.request_timeout,
            forwards: config.forwards,
            clock: None,
            stop: Stop::NotRequested,
            stays_until: Time::ZERO,
            waits: BTreeMap::new(),
            cursor: SagaId(0),
            resubscribing: (None, 0),
            deduplicator: Deduplicator::default(),
            last_id: RequestId(0),
            served: BTreeMap::new(),
            subscribers: BTreeMap::new(),
            drain_time: config.drain_time,
            handover: None,
            may_yield: config.may_yield,
            results: BTreeMap::new(),
            yields: BTreeMap::new(),
            survival: survival::Survival::default(),
            owes_tick: false,
        })
    }

    fn check_durable_state(&self, image: &Image<Self::Cell, Self::Entry>) -> Result<(), &'static str> {
        self.replica.check_durable_state(image)
    }
}
