//! The same transfers at a coordinator on three nodes. Beside the random faults, leaders are cut off from the other replicas while
//! they still reach the databases.

use std::cell::RefCell;
use std::time::Duration;

use quorate::driver::StartError;
use quorate::driver::transactions::{ResourceServer, Setup, Transactions};
use quorate::id::NodeId;
use quorate::testing::simulation::{Boot, Fault, Sim, SimNodes, Simulation};
use quorate::time::Delay;

use super::{
    ALL, Bank, CLIENTS, Databases, LOCAL, LONGEST_LATENCY, LONGEST_PAUSE, REPLICATED, Transfer, address,
    setup, varied,
};
use crate::sites::{FAR, assert_ready_nodes_serve, draw_links_up_to};

const REPLICAS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const REMOTE: [(&str, NodeId); 2] = [("b", NodeId(4)), ("d", NodeId(5))];
/// Long enough for an election, and for transactions of the successor.
const ISOLATION: Duration = Duration::from_secs(4);
/// What the rustdoc of `Setup` asks of the timeouts on three nodes.
const ROUND_TRIPS_OF_A_PREPARE: u32 = 12;
const ROUND_TRIPS_OF_AN_INQUIRY: u32 = 4;

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn transfers_are_atomic_beside_deposed_leaders() {
    let paths = [
        "committed",
        "aborted",
        "unknown",
        "orphan aborted",
        "deposed unawares",
        "two leaders call for one branch",
    ];
    Simulation::new(0..4).must_reach(paths).run(async |sim| {
        let round_trip = draw_links_up_to(sim, FAR);
        let bank = Bank { sim, databases: Databases::new(sim), transfers: RefCell::default() };
        let databases = bank.databases.clone();
        let replicas = sim.nodes(REPLICAS.len(), move |boot| Ok(coordinate(boot, &databases, round_trip)?));
        let databases = bank.databases.clone();
        let _servers = sim.nodes(REMOTE.len(), move |boot| Ok(serve(boot, &databases, round_trip)?));
        replicas.retry(async |replica| leader(replica).ok_or("no leader")).await;
        sim.with_faults(sim.concurrently(CLIENTS + 1, async |client| {
            while sim.faults_continue() {
                if client == CLIENTS {
                    depose(sim, &replicas).await;
                } else {
                    bank.burst(&replicas.any()).await;
                }
                sim.delay(LONGEST_PAUSE).await;
            }
        }))
        .await;
        // The last stop waits for its calls.
        sim.sleep(2 * LONGEST_LATENCY).await;
        bank.settle().await;
        replicas.any().call(async |transactions| bank.check_recovery(transactions).await).await.unwrap();
        let health = |replica: &Transactions<Transfer>| replica.cluster().unwrap().health();
        let transfer = async |replica: &Transactions<Transfer>| bank.transfer(replica, &ALL).await.map(drop);
        assert_ready_nodes_serve(sim, &replicas, health, transfer).await;
        bank.settle().await;
        replicas.any().call(async |transactions| bank.check_overload(transactions).await).await.unwrap();
        bank.judge();
    });
}

fn leader(replica: &Transactions<Transfer>) -> Option<NodeId> {
    replica.cluster()?.health().status.leader
}

async fn depose(sim: Sim, replicas: &SimNodes<Transactions<Transfer>>) {
    sim.sleep(ISOLATION).await;
    let known = async |replica: &Transactions<Transfer>| leader(replica);
    let Ok(Some(old)) = replicas.any().call(known).await else { return };
    let fault = Fault::Isolate(replicas.get(old).host());
    if !sim.faults_continue() || sim.active_faults().contains(&fault) {
        return;
    }
    sim.inject(fault);
    sim.sleep(ISOLATION).await;
    let has_successor = matches!(replicas.any().call(known).await, Ok(Some(new)) if new != old);
    if has_successor && replicas.get(old).call(known).await == Ok(Some(old)) {
        sim.count("deposed unawares");
    }
    if sim.active_faults().contains(&fault) {
        sim.heal(fault);
    }
}

fn coordinate(
    boot: &Boot,
    databases: &Databases,
    round_trip: Duration,
) -> Result<Transactions<Transfer>, StartError> {
    let mut setup = Setup::replicated(boot.cluster(), REPLICATED, boot.me(), boot.members());
    let raft = setup.raft.as_mut().unwrap();
    boot.vary_raft(raft);
    // Without this check, a leader that is cut off never steps down.
    raft.check_quorum = boot.sim().seed().is_multiple_of(2);
    for name in LOCAL {
        setup = setup.shared(name, databases.get(name));
    }
    for (name, node) in REMOTE {
        setup = setup.remote(name, node, address(node));
    }
    fit_to_links(varied(boot, setup)?, round_trip).open(boot.directory())
}

/// Raises the drawn timeouts that are too short for these links.
fn fit_to_links(mut setup: Setup<Transfer>, round_trip: Duration) -> Setup<Transfer> {
    let config = &mut setup.config;
    for (delay, round_trips) in [
        (&mut config.vote_timeout, ROUND_TRIPS_OF_A_PREPARE),
        (&mut config.prepare_timeout, ROUND_TRIPS_OF_A_PREPARE),
        (&mut config.resend_interval, ROUND_TRIPS_OF_AN_INQUIRY),
    ] {
        let least = round_trip * round_trips;
        *delay = Delay::between(delay.min.max(least), delay.max.max(least));
    }
    setup
}

fn serve(
    boot: &Boot,
    databases: &Databases,
    round_trip: Duration,
) -> Result<ResourceServer<Transfer>, StartError> {
    let (name, _) = REMOTE.into_iter().find(|(_, node)| *node == boot.me()).unwrap();
    let setup = fit_to_links(setup(boot, &REMOTE.map(|(_, node)| node))?, round_trip);
    let replicas = REPLICAS.map(|node| (node, address(node)));
    setup.replicated_peer(REPLICATED, replicas).serve(name, databases.get(name), boot.directory())
}
