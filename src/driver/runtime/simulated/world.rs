//! One run of a simulation: its hosts, its active faults, and its start and end.

use core::fmt::Debug;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak, mpsc};

use super::journal::Journal;
use super::network::Network;
use super::scheduler::Scheduler;
use super::thread::{Seat, hand_over};
use super::timer::Timers;
use super::unwinding::observe_panics;
use super::{Cause, Crash, Dice, Fault, Host, HostId, Process, Record, Topic, lock, wait_until};
use crate::driver::runtime::monitor::Monitor;

#[derive(Clone, Debug)]
pub(in crate::driver) struct Settings {
    pub(in crate::driver) seed: u64,
    /// The sequence numbers of the planned random faults to inject, or `None` to inject all of them.
    pub(in crate::driver) faults: Option<BTreeSet<usize>>,
    pub(in crate::driver) draws_limits: bool,
    pub(in crate::driver) time_limit: Option<Duration>,
    /// How long a task may run in real time without a simulated wait, before we report it as stuck.
    pub(in crate::driver) patience: Duration,
}

#[derive(Clone, Copy)]
pub(super) struct ActiveFault {
    pub(super) fault: Fault,
    pub(super) since: Duration,
}

pub(in crate::driver) struct World {
    pub(in crate::driver) settings: Settings,
    pub(in crate::driver) journal: Journal,
    /// The random numbers that the test itself asks for.
    pub(in crate::driver) dice: Dice,
    /// The random numbers for the delays of calls and restarts.
    pub(in crate::driver) delays: Dice,
    pub(in crate::driver) tolerates_panics: AtomicBool,
    pub(in crate::driver) tolerates_node_errors: AtomicBool,
    /// Whether services may keep their state in a database on disk. Set only by tests whose database uses
    /// nothing but simulated files.
    pub(in crate::driver) admits_databases: AtomicBool,
    pub(in crate::driver) is_drawing_faults: AtomicBool,
    pub(super) scheduler: Scheduler,
    pub(super) timers: Timers,
    pub(super) network: Network,
    pub(super) slow_work: Option<Dice>,
    pub(super) active: Monitor<Vec<ActiveFault>>,
    pub(super) idle_threads: Mutex<Vec<Arc<Seat>>>,
    /// Alive as long as the panic hook that was installed when this run began still exists.
    pub(super) panic_hook: Weak<()>,
    last_healing: Mutex<Duration>,
    hosts: Mutex<BTreeMap<HostId, Arc<Host>>>,
    finished: mpsc::Sender<()>,
}

impl World {
    /// Runs `test` in a new world, on other threads. The calling thread acts as a watchdog, and reports a
    /// task that is stuck in real time.
    pub(in crate::driver) fn run(settings: Settings, test: Box<dyn FnOnce() + Send>) -> Record {
        let (finished, has_finished) = mpsc::channel();
        let world = Arc::new(Self::new(settings, finished));
        let ending = Arc::clone(&world);
        let main = async move {
            test();
            ending.end(None);
        };
        let host = world.add_host(HostId::TEST);
        let process = Process::start(&world, &host);
        process.spawn("main".to_owned(), Box::pin(main));
        hand_over(&world, world.scheduler.next(&world));

        let patience = world.settings.patience;
        let mut turns = world.scheduler.turns();
        while has_finished.recv_timeout(patience).is_err() {
            if core::mem::replace(&mut turns, world.scheduler.turns()) == turns {
                let text = format!(
                    "{} has not waited in the simulation for {patience:?} of real time. It is in an endless loop, or blocks on a \
                     real sleep, channel, socket or lock. Use `Sim::sleep`, and hold no lock across a wait",
                    world.scheduler.running()
                );
                let record = world.journal.record();
                world.end(None);
                let failure = record.failure.clone().or(Some(Cause { kind: "stuck".to_owned(), text }));
                return Record { is_stuck: true, failure, ..record };
            }
        }
        world.journal.record()
    }

    fn new(settings: Settings, finished: mpsc::Sender<()>) -> Self {
        let seed = settings.seed;
        Self {
            journal: Journal::default(),
            dice: Dice::new(seed, "test"),
            delays: Dice::new(seed, "delays"),
            tolerates_panics: AtomicBool::new(false),
            tolerates_node_errors: AtomicBool::new(false),
            admits_databases: AtomicBool::new(false),
            is_drawing_faults: AtomicBool::new(false),
            scheduler: Scheduler::new(seed),
            timers: Timers::default(),
            network: Network::new(seed),
            slow_work: Some(Dice::new(seed, "work")).filter(|dice| settings.draws_limits && dice.one_in(2)),
            active: Monitor::default(),
            idle_threads: Mutex::default(),
            panic_hook: observe_panics(),
            last_healing: Mutex::default(),
            hosts: Mutex::default(),
            finished,
            settings,
        }
    }

    /// Fails the run. The current task continues until it next waits. Only the first failure is recorded.
    pub(in crate::driver) fn fail(&self, kind: &str, text: String) {
        self.end(Some(Cause { kind: kind.to_owned(), text }));
    }

    fn end(&self, failure: Option<Cause>) {
        let now = self.now();
        self.journal.edit(|record| {
            record.failure = failure;
            record.ended = Some(now);
        });
    }

    /// Tells the watchdog in `World::run` that no task is left to run.
    pub(super) fn finish(&self) {
        // The send fails if the watchdog in `World::run` has already given up on a stuck task and returned.
        let _ = self.finished.send(());
    }

    /// The true time since the start.
    pub(in crate::driver) fn now(&self) -> Duration {
        self.timers.now()
    }

    pub(in crate::driver) fn log(&self, topic: Topic, host: HostId, text: String) {
        self.journal.log(topic, self.now(), host, text);
    }

    /// The value of the setting `name` in this run: `default` in half of the seeds, otherwise one of `others`.
    pub(in crate::driver) fn vary<T: Clone + Debug>(&self, name: &str, default: T, others: &[T]) -> T {
        let dice = Dice::new(self.settings.seed, name);
        if !self.settings.draws_limits || others.is_empty() || dice.one_in(2) {
            return default;
        }
        let value = dice.pick(others);
        let text = format!("{value:?}");
        self.journal.edit(|record| record.choices.insert(name.to_owned(), text));
        value
    }

    pub(in crate::driver) fn add_host(&self, id: HostId) -> Arc<Host> {
        let host = Arc::new(Host::new(self.settings.seed, id));
        lock(&self.hosts).insert(id, Arc::clone(&host));
        host
    }

    pub(in crate::driver) fn host(&self, id: HostId) -> Option<Arc<Host>> {
        lock(&self.hosts).get(&id).cloned()
    }

    pub(in crate::driver) fn hosts(&self) -> Vec<Arc<Host>> {
        lock(&self.hosts).values().cloned().collect()
    }
}

/// Faults.
impl World {
    pub(in crate::driver) fn faults(&self) -> Vec<Fault> {
        self.active.read(|active| active.iter().map(|active| active.fault).collect())
    }

    pub(in crate::driver) fn has_fault(&self, matches: impl Fn(Fault) -> bool) -> bool {
        self.active.read(|active| active.iter().any(|active| matches(active.fault)))
    }

    /// The last time at which a fault was active: now, or else when a fault was last healed. `Reset`, `Rot`
    /// and `ReplacedFiles` act only once, so they do not count as still active.
    pub(in crate::driver) fn last_fault(&self) -> Duration {
        if self.has_fault(|fault| !matches!(fault, Fault::Reset(_) | Fault::Rot(_) | Fault::ReplacedFiles(_)))
        {
            self.now()
        } else {
            *lock(&self.last_healing)
        }
    }

    pub(in crate::driver) async fn wait_for_healing(&self, matches: impl Fn(Fault) -> bool) {
        wait_until(&self.active, |active| !active.iter().any(|active| matches(active.fault))).await;
    }

    /// Validates a fault that the test wants to inject. Returns the reason if it is invalid.
    pub(in crate::driver) fn objection(&self, fault: Fault) -> Option<&'static str> {
        let is_unknown = fault.hosts().into_iter().any(|id| id == HostId::TEST || self.host(id).is_none());
        fault.objection().or(is_unknown.then_some("names a host without a node: use `SimNode::host`"))
    }

    fn affected_hosts(&self, fault: Fault) -> Vec<Arc<Host>> {
        let mut hosts = self.hosts();
        hosts.retain(|host| fault.affects(host));
        hosts
    }

    pub(in crate::driver) fn inject(&self, fault: Fault) {
        let since = self.now();
        self.active.change(|active| active.push(ActiveFault { fault, since }));
        for host in self.affected_hosts(fault) {
            if fault.is_of_network() && host.has_own_link.load(Ordering::Relaxed) {
                let remedy = "omit `with_link` in the simulation, or draw no faults of the network";
                self.fail(
                    "own link",
                    format!("{fault:?} would have no effect, since {} has a link: {remedy}", host.id),
                );
            }
            match fault {
                Fault::Kill(_) => self.crash(&host, Crash::Kill),
                Fault::PowerCut(_) | Fault::Blackout => self.crash(&host, Crash::PowerCut),
                Fault::KillInWrite(_, calls) => host.disk.arm(fault, Crash::Kill, calls),
                Fault::PowerCutInWrite(_, calls) => host.disk.arm(fault, Crash::PowerCut, calls),
                Fault::Stop(_) => {
                    host.process().inspect(|it| it.status.change(|status| status.is_asked_to_stop = true));
                }
                Fault::Reset(_) | Fault::SwapAddresses(..) => self.network.reset(host.id),
                Fault::Rot(_) => self.log(Topic::Fault, host.id, host.disk.rot()),
                Fault::ReplacedFiles(_) => host.disk.replace_files(),
                _ => self.update(&host),
            }
        }
    }

    /// Ends `fault`. Returns false if it was not active.
    pub(in crate::driver) fn heal(&self, fault: Fault) -> bool {
        let Some(index) = self.faults().iter().position(|active| *active == fault) else { return false };
        self.network.retransmit(self);
        self.active.change(|active| active.remove(index));
        *lock(&self.last_healing) = self.now();
        self.log(Topic::Fault, HostId::TEST, format!("healed: {fault:?}"));
        for host in self.affected_hosts(fault) {
            match fault {
                Fault::KillInWrite(..) | Fault::PowerCutInWrite(..) => host.disk.disarm(fault),
                Fault::SwapAddresses(..) => self.network.reset(host.id),
                _ => self.update(&host),
            }
        }
        self.network.wake_all();
        true
    }

    /// Updates the clock rate of `host`, and pauses or resumes its process, to match the active faults.
    fn update(&self, host: &Host) {
        let drift = self.faults().into_iter().rev().find_map(|fault| match fault {
            Fault::ClockDrift(id, ppm) if id == host.id => Some(ppm),
            _ => None,
        });
        let has_new_rate = lock(&host.clock).set_drift(self.now(), drift.unwrap_or(0));
        if has_new_rate {
            self.timers.wake_all();
        }
        let is_paused = self.has_fault(|fault| fault == Fault::Pause(host.id));
        if let Some(process) = host.process().filter(|process| process.is_paused() != is_paused) {
            process.status.change(|status| status.is_paused = is_paused);
            self.scheduler.review();
        }
    }

    pub(in crate::driver) fn crash(&self, host: &Host, crash: Crash) {
        if crash == Crash::PowerCut && host.disk.cut_power() {
            self.journal.count("a power cut meets unsynced data");
        }
        let Some(process) = host.process() else { return };
        self.network.close_all(self, host.id, crash);
        process.status.change(|status| {
            status.is_dead = true;
            status.is_paused = false;
        });
        self.scheduler.review();
    }

    pub(super) fn kill_all(&self) {
        self.hosts().iter().for_each(|host| self.crash(host, Crash::Kill));
    }
}
