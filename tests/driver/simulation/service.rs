//! Replicated services and hosts of several groups, with the event loop, the network and the log store under them.

mod clients;
mod damage;
mod disks;
mod distance;
mod files;
mod fixture;
mod groups;
mod half_dead;
mod health;
mod journal;
mod leadership;
mod links;
mod network;
mod overload;
mod peers;
mod remote;
mod requests;
mod restores;
mod rot;
mod verdicts;

use std::error::Error;
use std::time::Duration;

use quorate::driver::NodeError;
use quorate::driver::service::{Host, Service, Setup};
use quorate::id::GroupId;
use quorate::testing::simulation::{Boot, Daemon, FaultKind, FaultMix, Sim, SimNodes, Simulation};

use clients::{Clients, Replicas};
use journal::Journal;

use crate::sites::{FAR, FARTHEST, draw_links, draw_links_up_to, set_election_timeout};
use crate::twins::{TWINS_MEET, count_meetings};

const CLIENTS: usize = 3;
const GROUPS: usize = 3;
const FAULT_PERIOD: Duration = Duration::from_secs(12);
/// A run that takes longer has a request that never ends.
const TIME_LIMIT: Duration = Duration::from_secs(200);

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_of_three_nodes() {
    let paths = [
        "service: write not applied",
        "service: write of unknown outcome applied",
        "service: command repeated after an unknown outcome",
        "service: write of a deposed leader",
        "service: queue full",
        "service: wake-up after a large step",
        "service: page read",
        "service: snapshot restored",
    ];
    Simulation::new(0..100).time_limit(TIME_LIMIT).must_reach(paths).run(async |sim| {
        let round_trip = draw_links_up_to(sim, FARTHEST);
        let nodes = sim.nodes(3, move |boot| {
            let mut setup = setup(boot);
            if round_trip > FAR {
                set_election_timeout(&mut setup.config.raft, 2 * FARTHEST);
            }
            start_with(boot, setup)
        });
        let clients = Clients::new(sim, &nodes, 0);
        sim.with_fault_mix(all_faults(), clients.run(CLIENTS)).await;
        clients.judge().await;
    });
}

/// No peer can make up for a loss of the log store.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_of_one_disk() {
    let paths = ["log store: new segment", "log store: last frame written again"];
    Simulation::new(0..48).time_limit(TIME_LIMIT).must_reach(paths).run(async |sim| {
        let clients = Clients::new(sim, &sim.nodes(1, start_service), 0);
        sim.with_fault_mix(disk_faults(), clients.run(2 * CLIENTS)).await;
        clients.judge().await;
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_of_hosts() {
    let paths = ["service: command repeated after an unknown outcome", "service: snapshot restored"];
    let simulation = Simulation::new(0..16).time_limit(TIME_LIMIT).must_reach(paths);
    simulation.run(async |sim| {
        draw_links(sim);
        run_groups(sim, &sim.nodes(3, start_host), all_faults()).await;
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_of_groups_on_one_disk() {
    let simulation = Simulation::new(0..48).time_limit(TIME_LIMIT).must_reach(["log store: new segment"]);
    simulation.run(async |sim| run_groups(sim, &sim.nodes(1, start_host), disk_faults()).await);
}

async fn run_groups(sim: Sim, hosts: &SimNodes<Journals>, faults: FaultMix) {
    let groups: Vec<_> = (0..GROUPS).map(|group| Clients::new(sim, hosts, group)).collect();
    sim.with_fault_mix(faults, sim.concurrently(GROUPS, async |at| groups[at].run(2).await)).await;
    sim.concurrently(GROUPS, async |at| groups[at].judge().await).await;
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_lost_nodes() {
    Simulation::new(0..12).time_limit(TIME_LIMIT).must_reach(["service: node replaced"]).run(async |sim| {
        draw_links(sim);
        let nodes = sim.nodes(3, start_service);
        let clients = Clients::new(sim, &nodes, 0);
        clients.wait_until_ready().await;
        let operator = async || {
            while sim.faults_continue() {
                sim.delay(FAULT_PERIOD).await;
                nodes.replace(nodes.any().id()).await;
                sim.count("service: node replaced");
            }
        };
        sim.with_fault_mix(all_faults(), both(sim, operator, async || clients.run(2).await)).await;
        clients.judge().await;
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_backup_and_restore() {
    Simulation::new(0..12).time_limit(TIME_LIMIT).run(async |sim| {
        draw_links(sim);
        let nodes = sim.nodes(3, start_service);
        let clients = Clients::new(sim, &nodes, 0);
        let backups = std::cell::RefCell::new(Vec::new());
        let operator = async || {
            while sim.faults_continue() {
                sim.delay(FAULT_PERIOD / 8).await;
                let backup = clients.back_up().await;
                backups.borrow_mut().push(backup);
            }
        };
        let faults = all_faults().lasting(FAULT_PERIOD / 2);
        sim.with_fault_mix(faults.clone(), both(sim, operator, async || clients.run(2).await)).await;
        let mut entries = clients.judge().await;

        let (backup, last) = backups.take().pop().unwrap();
        entries.retain(|entry| entry.index <= last);
        let successors = sim.with_fault_mix(faults, async {
            let successors = Clients::new(sim, &nodes.restore(&backup, 3).await, 0);
            successors.inherit(&entries);
            successors.run(2).await;
            successors
        });
        successors.await.judge().await;
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_a_twin_cluster() {
    Simulation::new(0..12).time_limit(TIME_LIMIT).must_reach([TWINS_MEET]).run(async |sim| {
        use FaultKind::{Reset, ReusedAddress, Stop};

        draw_links(sim);
        let nodes = sim.nodes(3, start_service);
        let clusters = [Clients::new(sim, &nodes, 0), Clients::new(sim, &nodes.twin(), 0)];
        sim.concurrently(2, async |at| clusters[at].wait_until_ready().await).await;
        let faults = FaultMix::only([ReusedAddress, Reset, Stop]).lasting(FAULT_PERIOD / 2);
        let work = async || _ = sim.concurrently(2, async |at| clusters[at].run(1).await).await;
        sim.with_fault_mix(faults, both(sim, work, async || count_meetings(sim).await)).await;
        sim.concurrently(2, async |at| clusters[at].judge().await).await;
    });
}

fn all_faults() -> FaultMix {
    FaultMix::default().lasting(FAULT_PERIOD)
}

fn disk_faults() -> FaultMix {
    use FaultKind::{FailingDisk, FullDisk, Kill, PowerCut, SlowDisk, Stop};

    FaultMix::only([Kill, PowerCut, Stop, SlowDisk, FullDisk, FailingDisk]).lasting(FAULT_PERIOD)
}

async fn both(sim: Sim, first: impl AsyncFn(), second: impl AsyncFn()) {
    sim.concurrently(2, async |at| if at == 0 { first().await } else { second().await }).await;
}

fn setup(boot: &Boot) -> Setup {
    let mut setup = boot.service_setup();
    if boot.sim().vary("frequent snapshots", false, &[true]) {
        setup.config.compact_after_bytes = 256;
        setup.config.raft.trailing_entries = 0;
    }
    let limits = &mut setup.options.limits;
    limits.scrub_interval =
        boot.sim().vary("scrub_interval", limits.scrub_interval, &[Duration::from_secs(2)]);
    let sessions = &mut setup.config.sessions;
    sessions.max_responses = boot.sim().vary("sessions.max_responses", sessions.max_responses, &[2, 8]);
    sessions.timeout_ms = clients::session_timeout_ms(boot.sim());
    setup
}

fn start_service(boot: &Boot) -> Result<Service<Journal>, Box<dyn Error>> {
    start_with(boot, setup(boot))
}

fn start_with(boot: &Boot, setup: Setup) -> Result<Service<Journal>, Box<dyn Error>> {
    if boot.is_first() {
        setup.create(boot.directory())?;
    }
    Ok(setup.start(boot.directory())?)
}

/// A host with its running groups.
struct Journals {
    host: Host,
    groups: Vec<Service<Journal>>,
}

fn start_host(boot: &Boot) -> Result<Journals, Box<dyn Error>> {
    let setup = setup(boot);
    if boot.is_first() {
        setup.create_host(boot.directory())?;
    }
    let host = setup.start_host(boot.directory())?;
    let mut groups = Vec::new();
    for group in (0..).map(GroupId).take(GROUPS) {
        if boot.is_first() {
            host.create_group(group, boot.members().into_iter().map(|(node, _)| node))?;
        }
        groups.push(host.start(group)?);
    }
    Ok(Journals { host, groups })
}

impl Daemon for Journals {
    fn stop(&self) {
        self.host.stop();
    }

    async fn ended(&self) -> Result<(), NodeError> {
        self.host.ended().await
    }
}

impl Replicas for Journals {
    fn replica(&self, group: usize) -> &Service<Journal> {
        &self.groups[group]
    }

    fn stop_now(&self) {
        self.host.shutdown_now();
    }
}
