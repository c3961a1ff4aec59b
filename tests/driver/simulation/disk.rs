//! A state on disk: the driver's workers, directories, copies and backups, with a small database on simulated files.

mod clients;
mod fixture;
mod scenarios;
mod table;

use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

use quorate::driver::service::BackupInfo;
use quorate::testing::simulation::{DatabaseFiles, Fault, FaultMix, Sim, SimNode, SimNodes, Simulation};

use clients::{Clients, assert_contains};
use fixture::{HOME, Node, SECOND, back_up, cluster, enrol, restored};
use table::Options;

use crate::sites::draw_links;

const CLIENTS: usize = 3;
const FAULT_PERIOD: Duration = Duration::from_secs(10);
/// A run that takes longer has a request that never ends.
const TIME_LIMIT: Duration = Duration::from_secs(300);
/// A node installs a copy, and deletes its old database, within about this many changes and syncs of its disk.
const INSTALLATION_CALLS: u64 = 20;
/// Shorter than most installations.
const POLL: Duration = Duration::from_millis(2);

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload() {
    let paths = [
        "disk: start after an interrupted installation",
        "disk: start beside a replaced database",
        "disk: node replaced",
    ];
    Simulation::new(0..24).time_limit(TIME_LIMIT).must_reach(paths).run(async |sim| {
        draw_links(sim);
        let options = Options::new(DatabaseFiles::admit(sim));
        let nodes = cluster(sim, &options);
        let clients = Clients::new(sim, &nodes, Vec::new());
        // A new cluster needs all of its founders once.
        nodes.retry(async |node| clients.write(node).await).await;
        let (acknowledged, backup) = under_faults(sim, &clients, FAULT_PERIOD, async {
            disturb(sim, &nodes, options.files).await;
            let taken = (clients.acknowledged(), back_up(sim, &nodes).await);
            while sim.faults_continue() {
                disturb(sim, &nodes, options.files).await;
            }
            taken
        })
        .await;
        let mut rows = clients.judge(options.files).await;

        let last = BackupInfo::verify(&backup[..]).unwrap().last.index;
        rows.retain(|row| row.index <= last);
        assert_contains(&rows, acknowledged);
        nodes.all().iter().for_each(SimNode::destroy);
        let nodes = restored(sim, &options, backup);
        let clients = Clients::new(sim, &nodes, rows);
        cut_power(sim, &nodes.any());
        under_faults(sim, &clients, FAULT_PERIOD / 4, async { drop(enrol(sim, &nodes, None).await) }).await;
        clients.judge(options.files).await;
    });
}

/// Runs the clients and the `operator` under all default faults.
async fn under_faults<T>(
    sim: Sim,
    clients: &Clients,
    period: Duration,
    operator: impl Future<Output = T>,
) -> T {
    let operator = Cell::new(Some(operator));
    let work = sim.concurrently(CLIENTS + 1, async |_| match operator.take() {
        Some(operator) => Some(operator.await),
        None => {
            clients.run().await;
            None
        }
    });
    let results = sim.with_fault_mix(FaultMix::default().lasting(period), work).await;
    results.into_iter().flatten().next().unwrap()
}

/// Makes one node need a copy. Random faults seldom hit the few milliseconds of an installation, so this aims at them.
async fn disturb(sim: Sim, nodes: &SimNodes<Node>, files: DatabaseFiles) {
    let node = nodes.any();
    if sim.one_in(5) {
        node.destroy();
        enrol(sim, nodes, Some(node.id())).await;
        return sim.count("disk: node replaced");
    }
    during(sim, Fault::Kill(node.host()), 2 * SECOND).await;
    node.started().await;
    let incoming = Path::new(HOME).join("incoming");
    let unpacking = node.call(async |_| {
        while !files.exists(&incoming) {
            sim.sleep(POLL).await;
        }
    });
    sim.timeout(2 * SECOND, unpacking).await;
    let calls = sim.random(0..INSTALLATION_CALLS).try_into().unwrap();
    let crash = sim.pick(&[Fault::PowerCutInWrite, Fault::PowerCutInWrite, Fault::KillInWrite]);
    during(sim, crash(node.host(), calls), SECOND / 2).await;
    cut_power(sim, &node);
}

async fn during(sim: Sim, fault: Fault, time: Duration) {
    sim.inject(fault);
    sim.sleep(time).await;
    sim.heal(fault);
}

fn cut_power(sim: Sim, node: &SimNode<Node>) {
    sim.inject(Fault::PowerCut(node.host()));
    sim.heal(Fault::PowerCut(node.host()));
}
