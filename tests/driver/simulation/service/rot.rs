//! Bits flip on one node at a time, among other faults. The operator acts only on what the nodes report.
//!
//! There are no power cuts: together with one, damage to the last batch cannot be told from a torn write.

use std::error::Error;
use std::time::Duration;

use quorate::driver::service::{DamagedPart, Inspection, Service};
use quorate::testing::simulation::{Boot, Fault, FaultKind, FaultMix, Sim, SimNode, Simulation};

use super::clients::Clients;
use super::journal::Journal;
use super::{TIME_LIMIT, both, setup, start_host};

const PERIOD: Duration = Duration::from_secs(6);
const SCRUB_INTERVAL: Duration = Duration::from_millis(200);
const POLL: Duration = Duration::from_millis(100);
/// Enough for a page of the archive, and a snapshot.
const FIRST_WRITES: usize = 30;

type Node = SimNode<Service<Journal>>;

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_rot() {
    let paths = [
        "disk: file written again",
        "disk: damage is gone",
        "rot: damaged archive reported",
        "rot: damaged store refused",
    ];
    Simulation::new(0..12).time_limit(TIME_LIMIT).must_reach(paths).run(async |sim| {
        use FaultKind::{Kill, Partition, Reset, Stop};

        let nodes = sim.nodes(3, start);
        let clients = Clients::new(sim, &nodes, 0);
        clients.wait_until_ready().await;
        for _ in 0..FIRST_WRITES {
            nodes.retry(async |service| clients.write(|value| service.write(value)).await).await;
        }
        let operator = async || {
            while sim.faults_continue() {
                let node = nodes.any();
                sim.inject(Fault::Rot(node.host()));
                sim.heal(Fault::Rot(node.host()));
                if sim.one_in(5) {
                    _ = node.call(async |service| service.shutdown_now()).await;
                }
                if !repairs_itself(sim, &node).await {
                    nodes.replace(node.id()).await;
                }
            }
        };
        clients.expects_rot.set(true);
        let faults = FaultMix::only([Kill, Stop, Partition, Reset]).lasting(PERIOD);
        sim.with_fault_mix(faults, both(sim, operator, async || clients.run(2).await)).await;
        clients.expects_rot.set(false);

        clients.wait_until_ready().await;
        for node in nodes.all() {
            assert_sound(&node).await;
        }
        clients.judge().await;
    });
}

/// Seeds with small files pack entries while some are damaged. A host has no peer here, so its archive stays damaged.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_of_a_rotting_host() {
    const WRITES: u64 = 150;
    const FIRST_SCRUB: Duration = Duration::from_secs(60);
    Simulation::new(0..8).must_reach(["disk: damage is gone"]).run(async |sim| {
        let hosts = sim.nodes(1, start_host);
        let node = hosts.any();
        for value in 0..WRITES {
            hosts.retry(async |host| sim.pick(&host.groups).write(value).await).await;
            if sim.one_in(10) {
                sim.inject(Fault::Rot(node.host()));
                sim.heal_all();
            }
        }
        sim.sleep(FIRST_SCRUB + 2 * PERIOD).await;
        let inspection = node.call(async |journals| {
            assert!(journals.groups.iter().all(|group| group.health().is_ready()));
            journals.host.shutdown_now();
            journals.host.join_async().await.unwrap();
            Inspection::of("/data").unwrap()
        });
        let inspection = inspection.await.unwrap();
        assert!(inspection.flaws.iter().all(|flaw| flaw.part == DamagedPart::Archive), "{inspection}");
    });
}

fn start(boot: &Boot) -> Result<Service<Journal>, Box<dyn Error>> {
    let mut setup = setup(boot);
    setup.config.compact_after_bytes = setup.config.compact_after_bytes.min(1024);
    setup.options.limits.scrub_interval = SCRUB_INTERVAL;
    if boot.is_first() {
        setup.create(boot.directory())?;
    }
    Ok(setup.start(boot.directory())?)
}

/// Waits until a whole scrub has left no damage. False if the node asks for its replacement.
async fn repairs_itself(sim: Sim, node: &Node) -> bool {
    let mut first_scrubs = None;
    loop {
        if let Some(error) = node.last_error().filter(|error| error.starts_with("does not start")) {
            assert!(error.contains("damaged"), "the refusal does not name the damage: {error}");
            sim.count("rot: damaged store refused");
            return false;
        }
        if let Ok(health) = node.call(async |service| service.health()).await {
            if health.damage.iter().any(|damage| damage.needs_operator) {
                sim.count("rot: damaged archive reported");
                return false;
            }
            // The counter begins anew with each start. The scrub in progress may have passed the bit already.
            let scrubs = health.metrics.scrubs;
            let first = *first_scrubs.insert(first_scrubs.map_or(scrubs, |first| scrubs.min(first)));
            if scrubs >= first + 2 && health.damage.is_empty() {
                return true;
            }
        }
        sim.sleep(POLL).await;
    }
}

/// Stops the node, and reads its files. It then restarts.
pub async fn assert_sound(node: &Node) {
    let inspection = node.call(async |service| {
        service.shutdown_now();
        service.join_async().await.unwrap();
        Inspection::of("/data").unwrap()
    });
    let inspection = inspection.await.unwrap();
    assert!(inspection.flaws.is_empty(), "{inspection}");
}
