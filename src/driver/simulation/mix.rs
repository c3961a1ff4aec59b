//! Random faults: which kinds a seed injects, when, and on which hosts.
//!
//! Each seed leaves out some kinds of fault (swarm testing), because with all kinds enabled, one kind can
//! mask the bugs that another would expose. The times of all faults are planned in advance, and each fault
//! has a number. So a run can be repeated with some of them left out.

use core::ops::RangeInclusive;
use core::panic::Location;
use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Fault, HostId, Sim};
use crate::driver::runtime::monitor::Channel;
use crate::driver::runtime::simulated::{Dice, Host, Topic, World};
use crate::driver::runtime::{OnDrop, either};

/// The longest period of random faults. All faults of a period are planned in advance, so this bounds the
/// size of the plan. A longer test must use several periods.
const LONGEST_PERIOD: Duration = Duration::from_secs(3600);
const MAX_OVERLAPPING: u64 = 3;
const PAUSE: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_secs(5);
const SHORTEST_FAULT: Duration = Duration::from_millis(10);
const SLOWNESS: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_secs(1);
const MAX_CALLS_BEFORE_CRASH: usize = 24;
/// After the faults, all nodes must run again within this time.
const RECOVERY: Duration = Duration::from_secs(120);
const RECOVERY_CHECK: Duration = Duration::from_millis(20);

/// A group of [`Fault`]s that a [`FaultMix`] draws or omits together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum FaultKind {
    /// Kills, also between two calls of the disk.
    Kill,
    /// Power cuts of one host and of all, also between two calls of the disk.
    PowerCut,
    /// Graceful stops.
    Stop,
    /// Paused processes.
    Pause,
    /// Partitions of a host or of one link, also in one direction, and flapping.
    Partition,
    /// Late packets.
    SlowNetwork,
    /// Reset connections.
    Reset,
    /// A node and its [twin](super::SimNodes::twin) swap their addresses. It needs a twin.
    ReusedAddress,
    /// Slow disks.
    SlowDisk,
    /// Hung disks.
    HungDisk,
    /// Full disks.
    FullDisk,
    /// Failed syncs.
    FailingDisk,
    /// Flipped bits. It is no part of the default, because some damage needs an operator.
    Rot,
    /// Clocks that run fast or slow.
    ClockDrift,
    /// Wall clocks that step.
    ClockStep,
    /// Files that a tool replaces by copies. It is no part of the default, because a node reports them as damage.
    ReplacedFiles,
}

/// The faults of [`Sim::with_fault_mix`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FaultMix {
    /// By default all but [`Rot`](FaultKind::Rot) and [`ReplacedFiles`](FaultKind::ReplacedFiles).
    pub kinds: BTreeSet<FaultKind>,
    /// After this time all faults end, so that the work can finish: 30 s by default.
    pub duration: Duration,
    /// The longest that one fault lasts: 20 s by default, which outlasts the default lease of a lock. Short ones are more frequent.
    pub longest_fault: Duration,
    /// The largest drift of a clock, in millionths: 10,000 by default, which is 1 %.
    pub max_drift_ppm: u16,
    /// The largest step of a wall clock: 10 s by default.
    pub max_clock_step: Duration,
}

impl Default for FaultMix {
    fn default() -> Self {
        use FaultKind as K;

        let processes = [K::Kill, K::PowerCut, K::Stop, K::Pause];
        let network = [K::Partition, K::SlowNetwork, K::Reset, K::ReusedAddress];
        let disks = [K::SlowDisk, K::HungDisk, K::FullDisk, K::FailingDisk];
        Self::only([processes, network, disks].concat()).with(K::ClockDrift).with(K::ClockStep)
    }
}

impl FaultMix {
    /// Only these kinds.
    #[must_use]
    pub fn only(kinds: impl IntoIterator<Item = FaultKind>) -> Self {
        Self {
            kinds: kinds.into_iter().collect(),
            duration: Duration::from_secs(30),
            longest_fault: Duration::from_secs(20),
            max_drift_ppm: 10_000,
            max_clock_step: Duration::from_secs(10),
        }
    }

    /// Adds a kind.
    #[must_use]
    pub fn with(mut self, kind: FaultKind) -> Self {
        self.kinds.insert(kind);
        self
    }

    /// Removes a kind.
    #[must_use]
    pub fn without(mut self, kind: FaultKind) -> Self {
        self.kinds.remove(&kind);
        self
    }

    /// Sets the [`duration`](Self::duration).
    #[must_use]
    pub fn lasting(self, duration: Duration) -> Self {
        Self { duration, ..self }
    }

    /// Plans the faults of one period, sorted by start time.
    fn plan(&self, dice: &Dice) -> Vec<Planned> {
        let mut kinds: Vec<_> = self.kinds.iter().copied().filter(|_| !dice.one_in(3)).collect();
        if kinds.is_empty() {
            kinds.extend(&self.kinds);
        }
        // Give these kinds extra weight if they are enabled, because each stands for several different
        // faults.
        let common = [FaultKind::Kill, FaultKind::PowerCut, FaultKind::Partition, FaultKind::Partition];
        kinds.extend(common.into_iter().filter(|kind| kinds.contains(kind)).collect::<Vec<_>>());

        let mut plan = Vec::new();
        for _ in 0..=dice.below(MAX_OVERLAPPING) {
            let mut start = dice.spread(PAUSE);
            while start < self.duration && !kinds.is_empty() {
                let length = dice.spread(SHORTEST_FAULT..=self.longest_fault);
                plan.push(Planned { start, length, kind: dice.pick(&kinds), seed: dice.any() });
                start += length + dice.spread(PAUSE);
            }
        }
        plan.sort_by_key(|planned| planned.start);
        plan
    }

    /// Turns a planned kind of fault into a concrete fault on one of `hosts`. Returns `None` if a host that
    /// it needs does not exist, such as a second host for a partition.
    fn draw(&self, planned: &Planned, hosts: &[HostId]) -> Option<Fault> {
        let dice = Dice::new(planned.seed, "fault");
        let host = *hosts.get(dice.index(hosts.len()))?;
        let peers: Vec<_> = hosts.iter().filter(|peer| peer.realm == host.realm && **peer != host).collect();
        let peer = peers.get(dice.index(peers.len())).copied();
        let calls = u32::try_from(dice.index(MAX_CALLS_BEFORE_CRASH)).ok()?;
        let slowness = dice.spread(SLOWNESS);
        let step = dice.spread(self.max_clock_step / 100..=self.max_clock_step);
        let drift = i32::from(self.max_drift_ppm);
        Some(match planned.kind {
            FaultKind::Kill => dice.pick(&[Fault::Kill(host), Fault::KillInWrite(host, calls)]),
            FaultKind::PowerCut => {
                dice.pick(&[Fault::PowerCut(host), Fault::PowerCutInWrite(host, calls), Fault::Blackout])
            }
            FaultKind::Stop => Fault::Stop(host),
            FaultKind::Pause => Fault::Pause(host),
            FaultKind::Partition => dice.pick(&[
                Fault::Isolate(host),
                Fault::Cut(host, *peer?),
                Fault::CutOneWay(host, *peer?),
                Fault::DropIncoming(host),
                Fault::DropOutgoing(host),
                Fault::Flap(host, slowness),
            ]),
            FaultKind::SlowNetwork => Fault::SlowNetwork(host, slowness),
            FaultKind::Reset => Fault::Reset(host),
            FaultKind::ReusedAddress => Fault::SwapAddresses(
                host,
                *hosts.iter().find(|twin| twin.node == host.node && **twin != host)?,
            ),
            FaultKind::SlowDisk => Fault::SlowDisk(host, slowness),
            FaultKind::HungDisk => Fault::HungDisk(host),
            FaultKind::FullDisk => Fault::FullDisk(host),
            FaultKind::FailingDisk => Fault::FailingDisk(host),
            FaultKind::Rot => Fault::Rot(host),
            FaultKind::ReplacedFiles => Fault::ReplacedFiles(host),
            FaultKind::ClockDrift => Fault::ClockDrift(host, dice.pick(&[drift, -drift])),
            FaultKind::ClockStep => {
                dice.pick(&[Fault::ClockAhead(host, step), Fault::ClockBehind(host, step)])
            }
        })
    }
}

struct Planned {
    start: Duration,
    length: Duration,
    kind: FaultKind,
    seed: u64,
}

/// Random faults.
impl Sim {
    /// Runs `work` under the [default faults](FaultMix). They end with the work, or after 30 s. Returns once all nodes run again.
    ///
    /// Short work meets few faults. To use the whole period, repeat it while [`faults_continue`](Self::faults_continue).
    pub async fn with_faults<T>(self, work: impl Future<Output = T>) -> T {
        self.with_fault_mix(FaultMix::default(), work).await
    }

    /// As [`with_faults`](Self::with_faults), with the faults of `mix`.
    ///
    /// # Panics
    /// Another such call is in progress, or the period is longer than an hour.
    pub async fn with_fault_mix<T>(self, mix: FaultMix, work: impl Future<Output = T>) -> T {
        let FaultMix { duration, longest_fault, max_clock_step, .. } = mix;
        for (field, time, limit) in [
            ("duration", duration, LONGEST_PERIOD),
            ("longest_fault", longest_fault, LONGEST_PERIOD),
            ("max_clock_step", max_clock_step, Fault::LONGEST),
        ] {
            assert!(time <= limit, "{field} is {time:?}: lower it to {limit:?}");
        }
        let world = self.world();
        world.journal.edit(|record| _ = record.planned.get_or_insert(0));
        world.extend_time_limit(duration);
        // If an earlier `with_faults` was cancelled, its injector task only cleans up when it next runs. Give
        // it time to do so before we check for overlapping calls.
        if world.is_drawing_faults.load(Ordering::Relaxed) {
            self.sleep(RECOVERY_CHECK).await;
        }
        let was_drawing = world.is_drawing_faults.swap(true, Ordering::Relaxed);
        assert!(!was_drawing, "`with_faults` is in progress already: run all work inside of one call");
        let ended = Arc::new(Channel::new());
        let injector = self.spawn(self.inject_planned(mix, Arc::clone(&ended)));
        let ends_faults = OnDrop(|| ended.close());
        let result = work.await;
        drop(ends_faults);
        if injector.await.is_ok() {
            self.wait_for_nodes().await;
        }
        result
    }

    /// Whether the period of [`with_faults`](Self::with_faults) still lasts.
    ///
    /// Outside of that call, a loop on this would never run. So a test fails if one place in it asks in every run, and the answer is
    /// never true. Code in a node, such as a mock, may always ask.
    #[must_use]
    #[track_caller]
    pub fn faults_continue(self) -> bool {
        let place = Location::caller();
        let world = self.world();
        let is_drawing = world.is_drawing_faults.load(Ordering::Relaxed);
        if self.host() == HostId::TEST {
            world.journal.edit(|record| {
                record.planned.get_or_insert(0);
                *record.questions.entry(place).or_default() |= is_drawing;
            });
        }
        is_drawing
    }

    async fn inject_planned(self, mix: FaultMix, ended: Arc<Channel<()>>) {
        let world = self.world();
        let _ends_period = OnDrop(|| world.is_drawing_faults.store(false, Ordering::Relaxed));
        let first = world.journal.edit(|record| record.planned).flatten().unwrap_or(0);
        let plan = mix.plan(&Dice::new(world.settings.seed, &format!("faults from {first}")));
        world.journal.edit(|record| record.planned = Some(first + plan.len()));

        let faults = (first..).zip(plan).map(|(number, planned)| self.carry_out(&mix, number, planned));
        let faults = faults.collect();
        let injected = async {
            crate::driver::runtime::as_each_ends(faults, |_, ()| {}).await;
            core::future::pending().await
        };
        self.timeout(mix.duration, either(ended.pop(), injected)).await;
    }

    /// Waits for the planned time, injects the fault, and heals it when its time is up or this future is
    /// dropped. If the fault is left out of this run, we still do the same sleeps, so that the schedule
    /// changes as little as possible.
    async fn carry_out(self, mix: &FaultMix, number: usize, planned: Planned) {
        let world = self.world();
        self.sleep(planned.start).await;
        let hosts: Vec<_> = hosts_in_service(&world).map(|host| host.id).collect();
        let is_selected = world.settings.faults.as_ref().is_none_or(|selected| selected.contains(&number));
        let fault = mix.draw(&planned, &hosts).filter(|_| is_selected);
        if let Some(fault) = fault {
            world.journal.edit(|record| record.injected.push(number));
            world.log(Topic::Fault, HostId::TEST, format!("fault {number}: {fault:?}"));
            world.inject(fault);
        }
        let _heals = OnDrop(|| _ = fault.map(|fault| world.heal(fault)));
        self.sleep(planned.length).await;
    }

    /// Waits until every node is running again, except for those with a corrupted disk or an active fault
    /// that may keep them down.
    async fn wait_for_nodes(self) {
        let world = self.world();
        let is_missing = |host: &Arc<Host>| {
            let runs =
                host.process().is_some_and(|it| it.status.read(|it| it.is_serving && !it.is_asked_to_stop));
            !runs && !host.disk.is_rotten() && !world.has_fault(|fault| fault.may_delay(host))
        };
        let deadline = self.now() + RECOVERY;
        while let Some(host) = hosts_in_service(&world).find(is_missing) {
            if self.now() >= deadline {
                let is_tolerated = world.tolerates_node_errors.load(Ordering::Relaxed);
                assert!(
                    is_tolerated,
                    "{} hangs in its stop or start, {RECOVERY:?} after the last fault",
                    host.id
                );
                return;
            }
            self.sleep(RECOVERY_CHECK).await;
        }
    }
}

fn hosts_in_service(world: &World) -> impl Iterator<Item = Arc<Host>> + use<> {
    world.hosts().into_iter().filter(|host| host.is_in_service.load(Ordering::Relaxed))
}
