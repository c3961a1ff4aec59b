//! Leaderless registers. The workloads draw no rot, because a node does not repair its files.

mod scenarios;

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use quorate::driver::NodeCondition;
use quorate::driver::leaderless::{Error, Leaderless, Setup, Status};
use quorate::id::NodeId;
use quorate::testing::simulation::{Boot, Fault, FaultKind, FaultMix, Sim, SimNodes, Simulation};

use crate::bursts::{COMMAND_BYTES, Excess, OVERLOADED, assert_recovery};
use crate::history::History;
use crate::twins::{TWINS_MEET, count_meetings};

const CLIENTS: usize = 3;
/// Clients contend for the keys below this one. Each other key is written once, so no later write hides a wrong outcome.
const SHARED_KEYS: u64 = 2;
/// More than the smallest `max_operations`.
const PIPELINED: usize = 4;
const THINKING: Duration = Duration::from_millis(600);
/// Each disk finishes a write or a repair within this time. Without such a pause, operations can fill the smallest backlog.
const SYNC: Duration = Duration::from_millis(10);
const FAULT_PERIOD: Duration = Duration::from_secs(15);
/// Without faults, all members are connected and count after this time.
const RECOVERY: Duration = Duration::from_secs(10);
/// A run that takes longer has an operation that never ends.
const TIME_LIMIT: Duration = Duration::from_secs(200);

type Node = Leaderless<u64, u64>;

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload() {
    let paths = ["registers: in doubt", "registers: busy", "registers: no quorum"];
    Simulation::new(0..40).time_limit(TIME_LIMIT).must_reach(paths).run(async |sim| {
        crate::sites::draw_links(sim);
        let clients = Clients::new(sim, sim.nodes(sim.vary("members", 3, &[2, 3, 5]), start));
        sim.with_fault_mix(all_faults(), sim.concurrently(CLIENTS, async |_| clients.run().await)).await;
        clients.judge().await;
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_lost_disks() {
    const VICTIM: NodeId = NodeId(1);
    const NO_DISK: u64 = 0;
    Simulation::new(0..8).time_limit(TIME_LIMIT).must_reach(["registers: rebuilt"]).run(async |sim| {
        // Each disk of the victim is a directory with a random name.
        let disk = Arc::new(AtomicU64::new(NO_DISK));
        let mounted = Arc::clone(&disk);
        let nodes = sim.nodes(3, move |boot| {
            if boot.me() != VICTIM {
                return start(boot);
            }
            if mounted.load(Relaxed) == NO_DISK {
                let name = sim.random(1..u64::MAX);
                setup(boot).create(name.to_string())?;
                mounted.store(name, Relaxed);
            }
            Ok(setup(boot).start(mounted.load(Relaxed).to_string())?)
        });
        let victim = nodes.get(VICTIM);
        let clients = Clients::new(sim, nodes);
        sim.sleep(RECOVERY).await;

        let rebuild = async |node: &Node| {
            node.rebuild().await.map(|()| assert_eq!(node.status(), Status::Counting, "a rebuild ends early"))
        };
        let operator = async || {
            while sim.faults_continue() {
                sim.delay(FAULT_PERIOD).await;
                sim.inject(Fault::PowerCut(victim.host()));
                disk.store(NO_DISK, Relaxed);
                sim.heal(Fault::PowerCut(victim.host()));
                while victim.call(&rebuild).await != Ok(Ok(())) {
                    sim.delay(THINKING).await;
                }
                sim.count("registers: rebuilt");
            }
        };
        let work = async |at| if at == 0 { operator().await } else { clients.run().await };
        sim.with_fault_mix(all_faults(), sim.concurrently(CLIENTS, work)).await;
        clients.judge().await;
    });
}

/// Registers have no random identity of their cluster. So both clusters register their stores before they meet.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_a_twin_cluster() {
    Simulation::new(0..4).time_limit(TIME_LIMIT).must_reach([TWINS_MEET]).run(async |sim| {
        use FaultKind::{Reset, ReusedAddress, Stop};

        let nodes = sim.nodes(3, start);
        let clusters = [Clients::new(sim, nodes.twin()), Clients::new(sim, nodes)];
        sim.sleep(RECOVERY).await;
        let faults = FaultMix::only([ReusedAddress, Reset, Stop]).lasting(FAULT_PERIOD);
        let work = async |at: usize| match clusters.get(at) {
            Some(clients) => clients.run().await,
            None => count_meetings(sim).await,
        };
        sim.with_fault_mix(faults, sim.concurrently(clusters.len() + 1, work)).await;
        sim.concurrently(2, async |at| clusters[at].judge().await).await;
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_a_burst() {
    const MEMBERS: usize = 3;
    Simulation::new(0..12).must_reach([OVERLOADED]).run(async |sim| {
        let nodes = sim.nodes(MEMBERS, |boot| {
            let setup = Setup::new(boot.cluster(), boot.me(), boot.members());
            if boot.is_first() {
                setup.create(boot.directory())?;
            }
            Ok(setup.start(boot.directory())?)
        });
        // Each member sends its writes over its own links, so it takes larger ones to fill them.
        let write = |node: &Leaderless<u64, String>| node.put(&0, &"x".repeat(MEMBERS * COMMAND_BYTES));
        assert_recovery(sim, &nodes, Excess::Refused, write).await;
    });
}

fn all_faults() -> FaultMix {
    FaultMix::default().lasting(FAULT_PERIOD)
}

fn setup(boot: &Boot) -> Setup {
    let sim = boot.sim();
    let mut setup = Setup::new(boot.cluster(), boot.me(), boot.members());
    boot.vary_limits(&mut setup.options.limits);
    let config = &mut setup.config;
    config.max_operations = sim.vary("max_operations", config.max_operations, &[1, 3]);
    config.max_entry_bytes = sim.vary("max_entry_bytes", config.max_entry_bytes, &[64]);
    config.set_log_slack_bytes(sim.vary("log_slack_bytes", config.log_slack_bytes(), &[1, 256]));
    config.max_backlog_bytes = sim.vary("max_backlog_bytes", config.max_backlog_bytes, &[1024]);
    config.timeout = sim.vary("timeout", config.timeout, &[Duration::from_millis(300)]);
    setup
}

fn start(boot: &Boot) -> Result<Node, Box<dyn std::error::Error>> {
    let setup = setup(boot);
    if boot.is_first() {
        setup.create(boot.directory())?;
    }
    Ok(setup.start(boot.directory())?)
}

struct Clients {
    sim: Sim,
    nodes: SimNodes<Node>,
    history: History,
    /// The number of keys in use.
    keys: Cell<u64>,
}

impl Clients {
    fn new(sim: Sim, nodes: SimNodes<Node>) -> Self {
        Self { sim, nodes, history: History::new(sim), keys: Cell::new(SHARED_KEYS) }
    }

    /// Runs one client while the faults continue.
    async fn run(&self) {
        while self.sim.faults_continue() {
            let count = if self.sim.one_in(4) { PIPELINED } else { 1 };
            let work =
                async |node: &Node| self.sim.concurrently(count, async |_| self.operate(node).await).await;
            _ = self.nodes.any().call(work).await;
            self.sim.delay(THINKING).await;
        }
    }

    async fn operate(&self, node: &Node) -> Result<(), Error> {
        let shared = self.sim.random(0..SHARED_KEYS);
        let value = self.sim.random(0..u64::MAX);
        match self.sim.random(0..10) {
            0 => self.write(node, shared, None).await,
            1..4 => self.write(node, shared, Some(value)).await,
            4..6 => {
                let unused = self.keys.replace(self.keys.get() + 1);
                self.write(node, unused, Some(value)).await
            }
            _ => self.read(node, shared).await,
        }
    }

    async fn write(&self, node: &Node, key: u64, value: Option<u64>) -> Result<(), Error> {
        let call = self.history.begin_write(key, value);
        let result = match value {
            Some(value) => node.put(&key, &value).await,
            None => node.delete(&key).await,
        };
        match result {
            Ok(()) => call.written(),
            Err(Error::InDoubt) => self.sim.count("registers: in doubt"),
            Err(error) => {
                self.count_refusal(error);
                call.refused();
            }
        }
        result
    }

    async fn read(&self, node: &Node, key: u64) -> Result<(), Error> {
        let call = self.history.begin_read(key);
        call.read(node.get(&key).await.inspect_err(|error| self.count_refusal(*error))?);
        Ok(())
    }

    fn count_refusal(&self, error: Error) {
        self.sim.count(match error {
            Error::Busy { .. } => "registers: busy",
            Error::DiskBehind => "registers: disk behind",
            Error::NoQuorum => "registers: no quorum",
            Error::NotCounting(_) => "registers: not counting",
            Error::Stopped => "registers: stopped",
            _ => panic!("no fault explains {error:?}"),
        });
    }

    /// Checks that each node works again at the first attempt, reads all keys, and checks the history.
    async fn judge(&self) {
        self.sim.sleep(RECOVERY).await;
        for key in 0..self.keys.get() {
            let read = self.nodes.any().call(async |node| self.read(node, key).await).await;
            assert_eq!(read, Ok(Ok(())), "a read fails after the faults");
            self.sim.sleep(SYNC).await;
        }
        for node in self.nodes.all() {
            let write = node.call(async |node| {
                let health = node.health();
                assert!(matches!(health.condition, NodeCondition::Running), "{health:?}");
                assert!(health.peers.iter().all(|peer| peer.is_connected), "{health:?}");
                assert_eq!(node.status(), Status::Counting);
                self.write(node, 0, None).await
            });
            assert_eq!(write.await, Ok(Ok(())), "a write fails after the faults");
            self.sim.sleep(SYNC).await;
        }
        self.history.assert_linearizable();
    }
}
