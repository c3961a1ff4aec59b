//! Durable workflows: sagas whose steps are functions of one application, and return results.
//!
//! The [`Engine`] follows the same rules of compensation as an [`Orchestrator`](super::Orchestrator), and shares their code.
//! It calls no other nodes. Instead, it stores what an application otherwise needs a second database for: keys, results,
//! sleeps and signals. `driver::sagas` runs it with your functions.
//!
//! # Promises
//! - **A result is durable with its outcome**, in one record, and never changes.
//! - **A skipped step has no result.** A signal that has arrived early is discarded in the record that skips its step.
//! - **A key names one saga** until [`Config::retention`] after its end. [Call keys](Call::call_key) never repeat.
//! - **One call at a time for each step.** A compensation waits for the answer to the step, and receives its result.
//! - **A call without an answer fails after its timeout**, and is [abandoned](Notice::Abandon). A wait for the disk does not count.
//! - **Steps take turns**, each within its own limits: see [`Config::max_calls`]. Waiting for a turn costs no attempt.
//! - **A saga can be compensated until its pivot is called.** A saga that continues the work of another system may have called its
//!   pivot there: give it no deadline, and do not cancel it.
//! - **An unknown outcome is never "not done".** A step that has failed or was interrupted is compensated, or stuck.
//! - **Restarts during a step have a limit**, [`Config::max_restarts`]. Each call is recorded before it leaves, so only steps that
//!   were running are counted. Each such restart also uses up an attempt.
//! - **A step may poll without a limit**: see [`Returned::NotYet`] and [`Command::wake`].
//! - **A signal or its deadline wins, never both.** Sleeps and deadlines are recorded as wall-clock times, and survive restarts.
//! - **A step starts at most one [child](Work::Child), and its result stays valid.** Once the child has done all its steps, only the
//!   compensation of its parent undoes it.
//! - **The end of a saga that was given up names its remaining effects.**
//! - **A saga runs only under the plan with which it began.** Without that plan, it is paused.
//! - **A value that cannot be read pauses its saga**, and costs no attempt and no restart: see [`Returned::Unreadable`].
//! - **A step whose result cannot be stored is stuck at once**, and is not called again: see [`Returned::Unstorable`].
//! - **After a disaster recovery, no saga runs until an operator releases it**: see [`Status::Held`].
//!
//! # Notices
//! [`docs/embed/event-loop.md`] lists the duties of an application, and links a program that follows them. The
//! engine has no wall clock, so each [`Request`] carries the time.
//!
//! | [notice](Notice) | meaning | answer |
//! |---|---|---|
//! | `Call` | Run a step or its compensation. The called service detects duplicates by [`Call::call_key`]. | [`Call::answer`] |
//! | `Abandon` | The engine no longer waits for a call, usually because it has timed out. | none |
//! | `TimeWanted` | A timer needs the wall-clock time. | [`Command::Tick`] |
//! | `Accepted`, `Conflict`, `Refused`, `Listed` | The reply to a request. For [`Command::Run`] and [`Command::Wait`], `Accepted` has the outcome. | none |
//! | `Settled` | A saga has ended or needs an operator. This is for monitoring, because a crash can lose it. | none |
//! | `Drained` | After [`Command::Drain`], no call is running. | none |
//!
//! ```
//! use quorate::id::{ClusterId, NodeId, RequestId};
//! use quorate::machine::{Effect, Input, Machine};
//! use quorate::saga::workflow::{Command, Config, Engine, Member, Notice, Plan, PlanStep, Request, WallTime, Work};
//! use quorate::saga::{Kind, Version};
//! use quorate::time::Time;
//!
//! let plan = Plan::new("order", Version(1), None, vec![PlanStep::new("charge", Kind::Pivot, Work::Call, vec![])])?;
//! let engine = Engine::new(Member { me: NodeId(1), config: Config::new(ClusterId(1), vec![plan], 0x5eed).into() })?;
//!
//! let (key, name, input) = ("order-17".into(), "order".into(), [4, 7].into());
//! let start = Command::Start { id: RequestId(1), key, name, version: Version(1), input };
//! let (_next, effects) = engine.stepped(Input::Request(Request { now: WallTime(0), command: start }), Time::ZERO, &[]);
//! assert!(effects.iter().any(|effect| matches!(effect, Effect::Notify { notice: Notice::Call(_), .. })));
//! # Ok::<(), quorate::config::ConfigError>(())
//! ```
//!
//! [`docs/embed/event-loop.md`]: ../../../quorate/manual/event_loop/index.html

// | file | concern |
// |---|---|
// | `config.rs` | all limits |
// | `room.rs` | keeps each saga small enough for one Raft command |
// | `plan.rs`, `items.rs` | plans, and their expansion to one step for each item |
// | `api.rs` | requests, calls and notices |
// | `state.rs` | the durable state of a saga, and its events |
// | `serial.rs` | values as byte strings, for serde |
// | `decide.rs` | which event follows from a state |
// | `execution.rs` | calls, their answers, and the times at which sagas need attention (alarms) |
// | `timeouts.rs` | fails the calls that get no answer |
// | `waits.rs` | replies that wait until a saga has settled |
// | `polling.rs` | steps that answer "not yet", and waking them early |
// | `children.rs` | starts children, and decides what follows for a parent from its child, and the reverse |
// | `family.rs` | the keys of children, and the index of parents and children |
// | `lanes.rs`, `queue.rs` | a queue for each step, and which waiting step is called next |
// | `failures.rs` | the errors of steps, and the sagas that retry them |
// | `succession.rs` | on Raft: calls during a leadership transfer, and after an election |
// | `clock.rs` | copes with a wall clock that is set back |
// | `archive.rs`, `block.rs` | compact storage for ended sagas, until their retention period is over |
// | `adapter.rs` | for the application's side: one function at a time for each step, and the wait for a thread |
// | `request.rs` | requests of applications and operators |
// | `hold.rs` | after a disaster recovery: holds sagas, records an operator's findings, and releases them |
// | `recovery.rs` | records, crash recovery and invariants |

pub(crate) mod adapter;
mod api;
pub(crate) mod archive;
mod block;
mod children;
mod clock;
mod config;
mod decide;
mod execution;
pub(crate) mod failures;
mod family;
mod hold;
mod items;
pub(crate) mod lanes;
mod plan;
mod polling;
mod queue;
mod recovery;
mod request;
mod room;
#[cfg(feature = "serde")]
mod serial;
mod state;
pub(crate) mod succession;
mod timeouts;
mod waits;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::table::SagaTable;
use super::{SagaId, StepSet};
use crate::config::ConfigError;
use crate::durable::{Identity, Journal, Limits, compact};
use crate::id::{NodeId, RequestId, id, no_nodes_inside};
use crate::machine::{Context, Input, InputOf, Machine, Never};
use crate::time::{Delay, Time, nanos};
use crate::versions::SAGA_LEVEL;

pub use api::{Call, Command, Filter, HoldAction, Notice, Refusal, Remedy, Request, Returned};
pub use config::{Config, MAX_KEY_BYTES, MAX_NAME_BYTES, Member};
pub use plan::{CallRate, ItemOrder, Plan, PlanStep, StepCondition, Work};
pub use recovery::{Cell, Entry};
pub use state::{Outline, Status, StepState, Workflow};

/// Not part of the public API: see `internal/hidden.rs`.
pub(crate) mod hidden {
    pub use super::block::SagaBlock;
    pub use super::state::Event;
}
pub(crate) use hidden::*;

use archive::{Archive, ArchivePressure};
use clock::Clock;
use config::{RunPlan, RunPlans};
use family::Families;
use hold::StartHold;
use lanes::Lanes;

id!(
    /// A wall-clock time, in nanoseconds since 1970. Unlike [`Time`], it has a meaning after a restart.
    WallTime(u64),
    "ns-"
);

impl WallTime {
    /// The time `by` later; saturates.
    #[must_use]
    pub fn after(self, by: Duration) -> Self {
        Self(self.0.saturating_add(nanos(by)))
    }
}

/// The longest that the engine's timer runs while anything is scheduled. The timer is monotonic, but
/// deadlines are wall-clock times and the wall clock may jump, so we ask the application for the time at
/// least this often.
const MAX_NAP: Duration = Duration::from_secs(1);

/// Runs sagas under the keys of the application. See [the module](self).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Engine {
    me: NodeId,
    /// A plain `Arc` and not a `Shared`, so that the configuration takes part in `Hash`. A restart may bring
    /// different plans, and a model checker must not mistake the restarted engine for one that it has already
    /// seen.
    config: Arc<Config>,
    /// Whether the record with our identity (cluster and node id) is on disk or has been handed to the disk.
    identified: bool,
    /// Whether we have resumed our sagas since this process started. Resuming needs the wall-clock time,
    /// which only requests carry, so it happens at the first request.
    resumed: bool,
    next_id: SagaId,
    /// A persisted lower bound for `next_id`, above the ids of all forgotten sagas. It keeps us from reusing
    /// an id after a restart, when the log no longer mentions that saga.
    id_floor: SagaId,
    journal: Journal<SagaId>,
    /// The *table*: all open sagas, and the ended ones that have not moved to `archive`.
    sagas: SagaTable<Retained>,
    keys: BTreeMap<Arc<str>, SagaId>,
    run_plans: RunPlans,
    /// The *alarm* of each saga: the next time at which something is due for it, such as a retry, a deadline
    /// or the end of its retention period. A single timer serves all alarms.
    alarms: BTreeSet<(WallTime, SagaId)>,
    /// The alarm and the timeout of a call for which the timer was last set. We set the timer again only when
    /// one of them changes.
    armed: (Option<(WallTime, SagaId)>, Option<Time>),
    /// For each saga that has not settled, the requests that wait for that, oldest first.
    waits: BTreeMap<SagaId, Vec<RequestId>>,
    /// The sagas in `sagas` that have ended, ordered by the time of their end. They move to the archive in
    /// this order. A child is added only once its parent has ended too.
    ended: BTreeSet<(WallTime, SagaId)>,
    /// The sagas that are stuck, paused or held.
    troubled: BTreeSet<SagaId>,
    families: Families,
    archive: Archive,
    archive_pressure: ArchivePressure,
    start_hold: StartHold,
    /// When the hold on starts was last lifted.
    lifted_at: Option<WallTime>,
    lanes: Lanes,
    clock: Clock,
    /// The time that we last persisted in [`Cell::Time`], to detect after a restart that the clock was set
    /// back.
    recorded_time: WallTime,
    /// The feature level that all replicas support (see `versions.rs`). While it is below [`SAGA_LEVEL`], a
    /// replica that runs an older release may become leader, so we must write only records that it
    /// understands.
    level: u8,
    drain: Drain,
    /// Calls that were interrupted by a change of leader, not by a crash. The next request takes back the
    /// restart that was counted for each of them (see `succession.rs`).
    survived: Vec<succession::SurvivedCall>,
}

/// The progress of a [`Command::Drain`], which stops new calls and waits for the running ones before a
/// graceful stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Drain {
    NotRequested,
    AwaitsCalls { until: Option<WallTime> },
    Notified,
}

/// A saga in `Engine::sagas`: the durable state, and the volatile data that goes with it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Retained {
    /// Shared with notices and records, and copied on write.
    state: Arc<Workflow>,
    /// The plan that the saga runs. `None` if that plan is missing from the configuration or has changed.
    plan: Option<RunPlan>,
    /// The index of the latest `Entry::Saga` for this saga in the journal. Compaction must copy the saga
    /// before it discards that entry.
    log_index: u64,
    alarm: Option<WallTime>,
    /// The steps of this saga that are queued for a call (see `lanes.rs`).
    queued: StepSet,
    /// The steps that this saga is currently retrying, as last added to the metric `Lane::retrying`.
    retried: StepSet,
    /// Whether the saga was paused by `Returned::Mistaken`, a programming error in a step. Unlike a pause for
    /// an unreadable value, this one is lifted when the compensation starts.
    is_mistaken: bool,
}

impl Retained {
    const fn new(state: Arc<Workflow>, plan: Option<RunPlan>, log_index: u64) -> Self {
        Self {
            state,
            plan,
            log_index,
            alarm: None,
            queued: StepSet::EMPTY,
            retried: StepSet::EMPTY,
            is_mistaken: false,
        }
    }

    fn needs_operator(&self) -> bool {
        matches!(self.state.status(self.plan.is_some()), Status::Stuck | Status::Paused | Status::Held)
    }
}

impl Engine {
    /// A new engine without durable state.
    ///
    /// # Errors
    /// [`ConfigError`], if the configuration is invalid.
    pub fn new(member: Member) -> Result<Self, ConfigError> {
        member.config.validate()?;
        Ok(Self {
            me: member.me,
            lanes: Lanes::new(&member.config),
            config: member.config,
            identified: false,
            resumed: false,
            next_id: SagaId(1),
            id_floor: SagaId(1),
            journal: Journal::default(),
            sagas: SagaTable::new(),
            keys: BTreeMap::new(),
            run_plans: RunPlans::default(),
            alarms: BTreeSet::new(),
            armed: (None, None),
            waits: BTreeMap::new(),
            ended: BTreeSet::new(),
            troubled: BTreeSet::new(),
            families: Families::default(),
            archive: Archive::default(),
            archive_pressure: ArchivePressure::Normal,
            start_hold: StartHold::NeverRecovered,
            lifted_at: None,
            clock: Clock::default(),
            recorded_time: WallTime(0),
            level: SAGA_LEVEL,
            drain: Drain::NotRequested,
            survived: Vec::new(),
        })
    }

    /// The sagas outside the archive, for checks and tests. This state is ahead of the disk: answer clients only from notices.
    pub fn sagas(&self) -> impl ExactSizeIterator<Item = &Workflow> {
        self.sagas.values().map(|saga| &*saga.state)
    }

    /// The number of sagas that have not ended. After a restart, this number, `sagas_needing_operator` and
    /// `running_calls` are accurate only from the first request on.
    #[must_use]
    pub fn open_sagas(&self) -> usize {
        self.sagas.len().saturating_sub(self.ended.len()).saturating_sub(self.families.pinned.len())
    }

    /// The number of sagas that are stuck, paused or held.
    #[must_use]
    pub fn sagas_needing_operator(&self) -> usize {
        self.troubled.len()
    }

    /// The number of calls without an answer.
    #[must_use]
    pub fn running_calls(&self) -> usize {
        self.lanes.running().len()
    }

    /// The number of entries in the log.
    #[must_use]
    pub const fn log_entries(&self) -> u64 {
        self.journal.len()
    }

    fn on_request(&mut self, Request { now, command }: Request, cx: &mut impl Context<Self>) {
        let identity = Identity { cluster: self.config.cluster, node: self.me };
        identity.persist(&mut self.identified, Cell::Identity, cx);
        self.read_clock(now, cx);
        if !core::mem::replace(&mut self.resumed, true) {
            self.resume(cx);
        }
        self.spare_survived_calls(cx);
        self.discard_expired_blocks(cx);
        self.on_command(command, cx);
        self.ring_alarms(now, cx);
        self.call_ready_steps(now, cx);
        if self.drain_deadline().is_some_and(|at| at <= now) {
            self.withdraw_running_calls(cx);
        }
        self.archive_ended_sagas(cx);
        self.update_archive_pressure();
        let first = self.next_alarm();
        let due = (first, self.lanes.next_timeout);
        if core::mem::replace(&mut self.armed, due) != due {
            let nap = first.map(|(at, _)| Duration::from_nanos(at.0.saturating_sub(now.0)).min(MAX_NAP));
            self.set_timer(nap, cx);
        }
        let sagas = (self.sagas.len() as u64).saturating_add(64);
        let limits = Limits::soft(self.config.log_entries_per_saga.saturating_mul(sagas));
        compact(self, |engine| &mut engine.journal, limits, Self::copy_for_compaction, cx);
        if matches!(self.drain, Drain::AwaitsCalls { .. }) && self.running_calls() == 0 {
            self.drain = Drain::Notified;
            cx.notify(Notice::Drained);
        }
    }

    /// We have no wall clock, so we ask the application for the time if anything may be due. We then set the
    /// timer again, in case the application's `Tick` gets dropped.
    fn on_timer(&mut self, cx: &mut impl Context<Self>) {
        let has_alarm = !self.resumed || self.next_alarm().is_some();
        let has_calls = self.running_calls() > 0;
        if has_calls && self.ask_about_calls(cx.now()) {
            // This notice must stay behind the calls that wait for the disk (see `timeouts.rs`).
            cx.notify(Notice::TimeWanted);
        } else if has_alarm && !self.awaits_delivery() {
            // The notice says nothing about durable state, so it need not wait for an fsync.
            cx.notify_immediate(Notice::TimeWanted);
        }
        if has_alarm || has_calls {
            self.set_timer(has_alarm.then_some(MAX_NAP), cx);
            self.armed = (None, self.lanes.next_timeout);
        }
    }

    /// Sets the timer to `nap`, or to the next timeout of a call if that is earlier. Cancels it if there is neither.
    fn set_timer(&self, nap: Option<Duration>, cx: &mut impl Context<Self>) {
        let timeout = self.lanes.next_timeout.map(|at| at.since(cx.now()));
        match nap.into_iter().chain(timeout).min() {
            Some(nap) => cx.set_timer((), Delay::exactly(nap)),
            None => cx.cancel_timer(()),
        }
    }

    const fn drain_deadline(&self) -> Option<WallTime> {
        if let Drain::AwaitsCalls { until } = self.drain { until } else { None }
    }

    /// The earliest time at which anything is due, and for which saga. Times that concern the whole engine (a
    /// rate limit, the archive, a drain) are returned with `SagaId(0)`, which no saga has.
    fn next_alarm(&self) -> Option<(WallTime, SagaId)> {
        let own = [self.lanes.next_opening(self.clock.now), self.next_block_expiry(), self.drain_deadline()];
        own.into_iter().flatten().map(|at| (at, SagaId(0))).chain(self.alarms.first().copied()).min()
    }
}

impl Machine for Engine {
    type Config = Member;
    type Message = Never;
    type Timer = ();
    type Request = Request;
    type Cell = Cell;
    type Entry = Entry;
    type Notice = Notice;

    fn configured_node(member: &Self::Config) -> Option<NodeId> {
        Some(member.me)
    }

    fn seed_config(member: &mut Self::Config, seed: u64) {
        Arc::make_mut(&mut member.config).nonce ^= seed;
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Request(request) => self.on_request(request, cx),
            Input::Start | Input::Timer(()) => self.on_timer(cx),
            _ => {}
        }
    }
}

no_nodes_inside!(Engine, Cell, Entry, Notice, Request, WallTime, Workflow);
