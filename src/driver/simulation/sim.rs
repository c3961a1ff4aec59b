//! What a test can do in a run: wait, start tasks, generate random numbers, and inject faults.

use core::fmt::{self, Debug, Display};
use core::future::poll_fn;
use core::num::NonZeroU64;
use core::ops::Range;
use core::pin::{Pin, pin};
use core::task::{Context, Poll};
use core::time::Duration;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use super::{Down, Fault, HostId};
use crate::driver::runtime::monitor::block_on;
use crate::driver::runtime::simulated::{Links, Process, Topic, World, abandon_if_killed, current};
use crate::driver::runtime::{Boxed, as_each_ends};

/// The running simulation. Copy it into your mocks, steps and tasks.
///
/// Code runs either in the test, or in the process of a node. It has that node's clock, is paused with it, and dies with it.
///
/// # Panics
/// Each method panics on a thread outside of a simulation.
#[derive(Clone, Copy, Debug)]
pub struct Sim(pub(super) ());

/// Time and tasks.
impl Sim {
    /// The simulation in which this thread runs, if there is one.
    #[must_use]
    pub fn current() -> Option<Self> {
        current().map(|_| Self(()))
    }

    pub(super) fn process(self) -> Arc<Process> {
        current().expect("this thread is outside of the simulation: start tasks with `Sim::spawn`")
    }

    pub(super) fn world(self) -> Arc<World> {
        Arc::clone(&self.process().world)
    }

    /// The host on which the caller runs.
    #[must_use]
    pub fn host(self) -> HostId {
        self.process().host.id
    }

    /// The true time since the start of the run. No fault affects it, so use it to judge a history.
    #[must_use]
    pub fn now(self) -> Duration {
        self.world().now()
    }

    /// The wall clock of the caller's host, which may drift and step. Each run begins on 2030-01-01, at midnight UTC.
    #[must_use]
    pub fn wall_clock(self) -> SystemTime {
        SystemTime::UNIX_EPOCH + self.process().wall_time()
    }

    /// Waits in virtual time.
    pub async fn sleep(self, duration: Duration) {
        self.process().sleep(duration).await;
    }

    /// Waits for a random time up to `longest`, as a call of another system does. Short waits are the most frequent.
    pub async fn delay(self, longest: Duration) {
        self.sleep(self.world().delays.spread(longest / 100..=longest)).await;
    }

    /// Waits for `future`, at most for `timeout`. As on any executor, it cannot interrupt code that blocks.
    pub async fn timeout<F: IntoFuture>(self, timeout: Duration, future: F) -> Option<F::Output> {
        self.process().timeout(timeout, future.into_future()).await
    }

    /// Waits for `future` in blocking code, for example `sim.block_on(sim.sleep(pause))` in a blocking step.
    pub fn block_on<F: IntoFuture>(self, future: F) -> F::Output {
        abandon_if_killed();
        block_on(future.into_future())
    }

    /// Starts a task in the caller's process. It may also block, so it serves as a thread too.
    pub fn spawn<T: Send + 'static>(self, task: impl Future<Output = T> + Send + 'static) -> SimTask<T> {
        SimTask(self.process().spawn_with_output("spawned".to_owned(), Box::pin(task)))
    }

    /// Runs `count` clients at once, and returns their results in order. Each receives its number.
    ///
    /// They can borrow from the test, because they share its task. So one that blocks holds up the others: start blocking clients
    /// with [`spawn`](Self::spawn).
    ///
    /// It polls all of its clients whenever one wakes. For hundreds of clients, `spawn` is much faster.
    ///
    /// # Panics
    /// `count` is 0. Or several clients have blocked for most of their time, and so have not run at once.
    pub async fn concurrently<T>(self, count: usize, client: impl AsyncFn(usize) -> T) -> Vec<T> {
        assert!(count > 0, "count is 0, so nothing would be tested: run at least one client");
        let mut results: Vec<_> = (0..count).map(|_| None).collect();
        let clients = (0..count).map(|number| client(number)).collect();
        let began = self.now();
        let mut blocked = Duration::ZERO;
        {
            let mut all = pin!(as_each_ends(clients, |number, result| results[number] = Some(result)));
            poll_fn(|cx| {
                let before = self.now();
                let polled = all.as_mut().poll(cx);
                blocked += self.now() - before;
                polled
            })
            .await;
        }
        let total = self.now() - began;
        assert!(
            count == 1 || blocked <= total - total / 4,
            "the clients of `concurrently` have blocked for {blocked:?} of {total:?}, so they ran one after the other: await their \
             calls, or start each with `sim.spawn`"
        );
        results.into_iter().flatten().collect()
    }
}

/// Random numbers and reports.
impl Sim {
    /// The seed of this run.
    #[must_use]
    pub fn seed(self) -> u64 {
        self.world().settings.seed
    }

    /// A random number in `range`.
    ///
    /// # Panics
    /// The range is empty.
    #[must_use]
    #[track_caller]
    pub fn random(self, range: Range<u64>) -> u64 {
        assert!(!range.is_empty(), "the range {range:?} is empty: its end must be above its start");
        range.start + self.world().dice.below(range.end - range.start)
    }

    /// True in one of `count` calls, on average.
    ///
    /// # Panics
    /// `count` is 0.
    #[must_use]
    #[track_caller]
    pub fn one_in(self, count: u64) -> bool {
        self.random(0..count) == 0
    }

    /// A random one of `choices`.
    ///
    /// # Panics
    /// There is none.
    #[must_use]
    #[track_caller]
    pub fn pick<T: Clone>(self, choices: &[T]) -> T {
        assert!(!choices.is_empty(), "choices is empty: give at least one");
        self.world().dice.pick(choices)
    }

    /// A value for the setting `name`: `default` in half of the seeds, and otherwise one of `others`. All calls with one name agree
    /// within a run, so all nodes get the same. A failure lists the values.
    #[must_use]
    pub fn vary<T: Clone + Debug>(self, name: &str, default: T, others: &[T]) -> T {
        self.world().vary(name, default, others)
    }

    /// Adds a line to the timeline. It must be the same in each run of a seed.
    pub fn note(self, text: impl Display) {
        let text = text.to_string();
        self.world().journal.hash(text.as_bytes());
        self.process().log(Topic::Note, text);
    }

    /// Counts an event, such as a rare path that the test [must reach](super::Simulation::must_reach).
    pub fn count(self, name: &'static str) {
        self.world().journal.count(name);
    }

    /// From now on a panic fails the run only if nothing catches it. By default each panic does, even in a step of a saga.
    pub fn tolerate_panics(self) {
        self.world().tolerates_panics.store(true, Ordering::Relaxed);
    }

    /// From now on a node may stop with an error, or fail to start. By default that fails the run, unless its disk has failed.
    /// It may also report that replicas have diverged, or that a snapshot has failed.
    pub fn tolerate_node_errors(self) {
        self.world().tolerates_node_errors.store(true, Ordering::Relaxed);
    }
}

/// The network.
impl Sim {
    /// Sets the links between all hosts, as between distant sites. By default a round trip takes up to 2 ms, and the rate is unlimited.
    ///
    /// `round_trip` is added to that time. Each connection carries `bytes_per_second` in each direction, whatever the others carry.
    /// This is no fault, so nothing heals it. Call it before the nodes start: their drawn timeouts then allow for the round trip.
    ///
    /// # Panics
    /// `round_trip` is longer than 10 years, or `bytes_per_second` is 0.
    #[track_caller]
    pub fn set_links(self, round_trip: Duration, bytes_per_second: Option<u64>) {
        assert!(round_trip <= Fault::LONGEST, "round_trip is {round_trip:?}: use 10 years at most");
        assert!(bytes_per_second != Some(0), "bytes_per_second is 0: for no limit, pass `None`");
        let bytes_per_second = bytes_per_second.and_then(NonZeroU64::new);
        self.world().set_links(Links { round_trip, bytes_per_second });
    }
}

/// Scripted faults.
impl Sim {
    /// Begins a fault, which lasts until it is healed.
    ///
    /// # Panics
    /// It names a host without a node, one host twice, or a time of more than 10 years.
    #[track_caller]
    pub fn inject(self, fault: Fault) {
        let world = self.world();
        if let Some(objection) = world.objection(fault) {
            panic!("{fault:?} {objection}");
        }
        world.log(Topic::Fault, HostId::TEST, format!("fault: {fault:?}"));
        world.inject(fault);
        self.process().obey_faults();
    }

    /// Ends a fault.
    ///
    /// # Panics
    /// The fault is not active.
    #[track_caller]
    pub fn heal(self, fault: Fault) {
        assert!(self.world().heal(fault), "{fault:?} is not active: heal one of {:?}", self.active_faults());
    }

    /// Ends all active faults.
    pub fn heal_all(self) {
        self.active_faults().into_iter().for_each(|fault| self.heal(fault));
    }

    /// The faults that have begun, and are not healed.
    #[must_use]
    pub fn active_faults(self) -> Vec<Fault> {
        self.world().faults()
    }
}

/// The result of a [spawned](Sim::spawn) task. Dropping it does not stop the task.
pub struct SimTask<T>(Boxed<Option<T>>);

impl<T> Future for SimTask<T> {
    type Output = Result<T, Down>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(cx).map(|output| output.ok_or(Down::Killed))
    }
}

impl<T> Debug for SimTask<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimTask").finish_non_exhaustive()
    }
}
