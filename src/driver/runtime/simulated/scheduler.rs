//! Decides which task runs next. One task runs at a time, until it waits; we call that a *turn*. The seed
//! picks the next task among those that are ready. When none is ready, virtual time jumps to the next timer.

use core::task::Waker;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::task::Wake;

use super::thread::{Seat, belongs_to};
use super::{Dice, Process, World, lock};
use crate::driver::runtime::Boxed;

/// The virtual time that passes each time a task is scheduled. Without it, a task that yields in a loop until
/// the clock reaches some time would never finish.
const TURN: Duration = Duration::from_micros(1);
/// If tasks are scheduled this many times without all of them ever being idle, we assume a busy loop and fail
/// the run.
const BUSY_TURNS_MAX: u64 = 2_000_000;
/// If the test sets no time limit, a run counts as hung once it exceeds both this virtual time and this
/// number of turns. Requiring both lets an idle node sleep for days.
const DEFAULT_TIME_LIMIT: Duration = Duration::from_secs(15 * 60);
const DEFAULT_TURN_LIMIT: u64 = 1_000_000;
/// How much virtual time destructors get to finish after a run has ended.
const TEARDOWN: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TaskId(u64);

pub(super) struct Scheduler {
    state: Mutex<State>,
    dice: Dice,
}

#[derive(Default)]
struct State {
    tasks: BTreeMap<TaskId, Task>,
    /// The tasks that can run. We keep them sorted by id rather than in wake order, because some channels
    /// wake their receivers in a random order, which would make runs nondeterministic.
    ready: BTreeSet<TaskId>,
    /// The tasks that were ready while their process was paused.
    held: Vec<TaskId>,
    newest: TaskId,
    running: TaskId,
    turns: u64,
    turns_at_last_idle: u64,
    /// The longest period of random faults that the test has asked for. It extends the default time limit.
    longest_period: Duration,
}

struct Task {
    name: Arc<str>,
    /// The process that owns the task, followed by any processes that it was inside (see `Process::run`) when
    /// it blocked.
    processes: Vec<Arc<Process>>,
    /// How the task is waiting, or `None` while it is running.
    wait: Option<Wait>,
    is_woken: bool,
    is_aborted: bool,
    waker: Waker,
}

pub(super) enum Wait {
    /// The future is pending. Any thread can poll it.
    Suspended(Boxed<()>),
    /// The task is inside a blocking call, and can only continue on the thread that waits at this `Seat`.
    Blocked(Arc<Seat>),
}

/// The scheduler's decision to run one task until it next waits, with everything needed to resume that task.
pub(super) struct Turn {
    /// Counts the turns of the run from 1.
    pub(super) number: u64,
    pub(super) id: TaskId,
    pub(super) name: Arc<str>,
    pub(super) wait: Wait,
    pub(super) owner: Arc<Process>,
    pub(super) waker: Waker,
    pub(super) is_aborted: bool,
}

impl State {
    fn wake(&mut self, id: TaskId) {
        if let Some(task) = self.tasks.get_mut(&id).filter(|task| !task.is_woken) {
            task.is_woken = true;
            self.ready.insert(id);
        }
    }
}

impl Scheduler {
    pub(super) fn new(seed: u64) -> Self {
        Self { state: Mutex::default(), dice: Dice::new(seed, "schedule") }
    }

    pub(super) fn spawn(&self, owner: &Arc<Process>, name: String, future: Boxed<()>) -> TaskHandle {
        let mut state = lock(&self.state);
        state.newest.0 += 1;
        let handle = TaskHandle { world: Arc::downgrade(&owner.world), id: state.newest };
        let task = Task {
            name: name.into(),
            processes: vec![Arc::clone(owner)],
            wait: Some(Wait::Suspended(future)),
            is_woken: false,
            is_aborted: false,
            waker: Arc::new(handle.clone()).into(),
        };
        state.tasks.insert(handle.id, task);
        state.wake(handle.id);
        handle
    }

    /// Ends the turn of a task that waits.
    pub(super) fn suspend(&self, id: TaskId, wait: Wait, processes: &[Arc<Process>]) {
        if let Some(task) = lock(&self.state).tasks.get_mut(&id) {
            task.wait = Some(wait);
            processes.clone_into(&mut task.processes);
        }
    }

    pub(super) fn remove(&self, id: TaskId) {
        lock(&self.state).tasks.remove(&id);
    }

    /// Call this after a process was killed, paused or resumed. It makes the tasks that a pause held back
    /// ready again, and wakes the tasks of dead processes so that they get dropped.
    pub(super) fn review(&self) {
        let mut state = lock(&self.state);
        let held = core::mem::take(&mut state.held);
        state.ready.extend(held);
        let dead = state.tasks.iter().filter(|(_, task)| task.processes.iter().any(|it| it.is_dead()));
        for id in dead.map(|(id, _)| *id).collect::<Vec<_>>() {
            state.wake(id);
        }
    }

    pub(super) fn turns(&self) -> u64 {
        lock(&self.state).turns
    }

    /// Names the task that has run last.
    pub(super) fn running(&self) -> String {
        let state = lock(&self.state);
        let describe = |task: &Task| format!("the task `{}` of {}", task.name, task.processes[0].host.id);
        state.tasks.get(&state.running).map_or_else(|| "a task".to_owned(), describe)
    }

    /// Picks the next task to run, advancing virtual time if none is ready. Returns `None` once the run has
    /// ended and its tasks have finished or been given up on.
    pub(super) fn next(&self, world: &World) -> Option<Turn> {
        loop {
            self.check_limits(world);
            let ended = world.journal.ended();
            if let Some(at) = ended {
                if world.now() > at + TEARDOWN || self.is_spinning() {
                    return None;
                }
                world.kill_all();
            }
            while let Some(waker) = world.timers.pop_due() {
                waker.wake();
            }
            if let Some(turn) = self.pick() {
                world.timers.advance(TURN);
                let step = world.now().as_nanos() << u64::BITS | u128::from(turn.id.0);
                world.journal.hash(&step.to_le_bytes());
                world.journal.mark_turn(&turn, world.now());
                return Some(turn);
            }
            let has_timer = world.timers.skip();
            match ended {
                Some(_) if !has_timer => return None,
                None if !has_timer => world.fail(
                    "deadlock",
                    "every task waits, and no timer is set. Either that is a deadlock, or the test waits for something outside \
                     of the simulation, such as a thread or a socket: use `Sim::spawn`, and a mock in memory"
                        .to_owned(),
                ),
                _ => {}
            }
        }
    }

    fn pick(&self) -> Option<Turn> {
        let state = &mut *lock(&self.state);
        while !state.ready.is_empty() {
            let id = *state.ready.iter().nth(self.dice.index(state.ready.len()))?;
            state.ready.remove(&id);
            let Some(task) = state.tasks.get_mut(&id) else { continue };
            if task.processes.iter().any(|process| process.is_paused()) {
                state.held.push(id);
                continue;
            }
            task.is_woken = false;
            let Some(wait) = task.wait.take() else { continue };
            state.running = id;
            state.turns += 1;
            let owner = Arc::clone(&task.processes[0]);
            return Some(Turn {
                number: state.turns,
                id,
                name: Arc::clone(&task.name),
                wait,
                owner,
                waker: task.waker.clone(),
                is_aborted: task.is_aborted,
            });
        }
        state.turns_at_last_idle = state.turns;
        None
    }

    fn is_spinning(&self) -> bool {
        let state = lock(&self.state);
        state.turns - state.turns_at_last_idle > BUSY_TURNS_MAX
    }

    fn check_limits(&self, world: &World) {
        if self.is_spinning() {
            let task = self.running();
            world.fail(
                "busy loop",
                format!("{task} is in a busy loop: {BUSY_TURNS_MAX} turns passed without a pause"),
            );
        }
        let now = world.now();
        let is_overdue = match world.settings.time_limit {
            Some(limit) => now > limit,
            None => {
                let state = lock(&self.state);
                now > DEFAULT_TIME_LIMIT + state.longest_period && state.turns > DEFAULT_TURN_LIMIT
            }
        };
        if is_overdue {
            let text = format!(
                "the test has not ended after {now:.0?} of virtual time. It hangs, or waits for something outside of the \
                 simulation. If it needs longer, set `Simulation::time_limit`"
            );
            world.fail("time limit", text);
        }
    }
}

impl World {
    /// Extends the default time limit by a `period` of random faults. Only the longest period counts, so a
    /// test that runs such periods in an endless loop is still reported as hung.
    pub(in crate::driver) fn extend_time_limit(&self, period: Duration) {
        let mut state = lock(&self.scheduler.state);
        state.longest_period = state.longest_period.max(period);
    }
}

/// Wakes or aborts a task.
#[derive(Clone)]
pub(in crate::driver) struct TaskHandle {
    world: Weak<World>,
    id: TaskId,
}

impl TaskHandle {
    /// Cancels the task. Its future is dropped instead of being polled again, so a blocking call in progress
    /// finishes first.
    pub(in crate::driver) fn abort(&self) {
        let Some(world) = self.world.upgrade() else { return };
        let mut state = lock(&world.scheduler.state);
        state.tasks.entry(self.id).and_modify(|task| task.is_aborted = true);
        state.wake(self.id);
    }
}

impl Wake for TaskHandle {
    fn wake(self: Arc<Self>) {
        let Some(world) = self.world.upgrade() else { return };
        if belongs_to(&world) {
            lock(&world.scheduler.state).wake(self.id);
        } else {
            let text = "a thread outside of the simulation has woken a task, so no seed reproduces this run: use `Sim::spawn` \
                        and `Sim::sleep` in place of threads and runtimes";
            world.fail("foreign thread", text.to_owned());
        }
    }
}
