//! Faults of the network, as calls between nodes meet them.

use std::time::Duration;

use quorate::driver::rpc::{Method, Rpc, Setup};
use quorate::id::NodeId;
use quorate::testing::simulation::{Fault, HostId, Sim, SimNodes};

use super::{MILLISECOND, SECOND, scripted};

const NAME: Method<(), String> = Method::new("name");
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Three connected nodes, which answer with the name of their host.
async fn connected(sim: Sim) -> SimNodes<Rpc> {
    let nodes = sim.nodes(NODES.len(), move |boot| {
        let setup = Setup::among(boot.cluster(), boot.me(), boot.members());
        Ok(setup.serve(NAME, move |(), _| async move { sim.host().to_string() }).start()?)
    });
    sim.sleep(SECOND).await;
    nodes
}

/// A call of the first node.
async fn ask(nodes: &SimNodes<Rpc>, callee: NodeId) -> Option<String> {
    nodes.get(NODES[0]).call(async |rpc| rpc.call(callee, NAME, &(), 3 * SECOND).await).await.unwrap().ok()
}

#[test]
fn a_partition_cuts_only_its_links() {
    scripted().run(async |sim| {
        let nodes = connected(sim).await;
        let [one, two, _] = NODES.map(HostId::from);
        let faults = [
            Fault::Isolate(two),
            Fault::Cut(two, one),
            Fault::CutOneWay(one, two),
            Fault::CutOneWay(two, one),
            Fault::DropIncoming(two),
            Fault::DropOutgoing(two),
            Fault::Flap(two, 5 * SECOND),
        ];
        for fault in faults {
            sim.inject(fault);
            assert_eq!(ask(&nodes, NODES[1]).await, None, "{fault:?}");
            assert_eq!(ask(&nodes, NODES[2]).await.unwrap(), "n3");
            sim.heal(fault);
            sim.sleep(3 * SECOND).await;
            assert_eq!(ask(&nodes, NODES[1]).await.unwrap(), "n2");
        }
    });
}

#[test]
fn a_cut_of_one_direction_leaves_the_other() {
    scripted().run(async |sim| {
        let nodes = connected(sim).await;
        let [one, two, _] = NODES.map(HostId::from);
        let received = async || {
            let frames = async |rpc: &Rpc| rpc.metrics().frames_received;
            nodes.get(NODES[1]).call(frames).await.unwrap()
        };
        let faults = [
            (Fault::Cut(one, two), false),
            (Fault::Cut(two, one), false),
            (Fault::CutOneWay(one, two), false),
            (Fault::CutOneWay(two, one), true),
            (Fault::DropIncoming(two), false),
            (Fault::DropOutgoing(two), true),
        ];
        for (fault, arrives) in faults {
            ask(&nodes, NODES[1]).await.unwrap();
            sim.sleep(3 * SECOND).await;
            let before = received().await;
            sim.inject(fault);
            assert_eq!(ask(&nodes, NODES[1]).await, None, "{fault:?}");
            assert_eq!(received().await > before, arrives, "{fault:?}");
            sim.heal(fault);
            sim.sleep(3 * SECOND).await;
        }
    });
}

#[test]
fn a_flapping_host_returns_and_a_reset_one_dials_again() {
    scripted().run(async |sim| {
        let nodes = connected(sim).await;
        sim.inject(Fault::Reset(NODES[0].into()));
        sim.sleep(3 * SECOND).await;
        assert_eq!(nodes.get(NODES[0]).call(async |rpc| rpc.metrics().reconnects).await, Ok(2));

        sim.inject(Fault::Flap(NODES[1].into(), SECOND));
        let began = sim.now();
        ask(&nodes, NODES[1]).await.unwrap();
        assert_eq!((sim.now() - began).as_secs(), 1);
    });
}

#[test]
fn a_slow_network_delays_both_directions() {
    scripted().run(async |sim| {
        let nodes = connected(sim).await;
        ask(&nodes, NODES[1]).await.unwrap();
        sim.inject(Fault::SlowNetwork(NODES[1].into(), 100 * MILLISECOND));
        let began = sim.now();
        ask(&nodes, NODES[1]).await.unwrap();
        assert!((200..205).contains(&(sim.now() - began).as_millis()));
    });
}

#[test]
fn a_swapped_address_leads_to_the_twin() {
    scripted().run(async |sim| {
        let nodes = connected(sim).await;
        let twins = nodes.twin();
        assert_eq!(ask(&twins, NODES[1]).await.unwrap(), "n2'");
        // With both addresses swapped, the reply finds its way back.
        for node in &NODES[..2] {
            sim.inject(Fault::SwapAddresses(nodes.get(*node).host(), twins.get(*node).host()));
        }
        sim.sleep(SECOND).await;
        assert_eq!(ask(&nodes, NODES[1]).await.unwrap(), "n2'");
    });
}

/// madsim-rs/madsim#7, tokio-rs/turmoil#52: the sockets of a dead process remain.
#[test]
fn the_first_call_after_a_restart_succeeds() {
    scripted().run(async |sim| {
        let nodes = connected(sim).await;
        let callee = nodes.get(NODES[1]);
        for fault in [Fault::Kill(callee.host()), Fault::PowerCut(callee.host())] {
            sim.inject(fault);
            assert_eq!(ask(&nodes, NODES[1]).await, None, "{fault:?}");
            sim.heal(fault);
            callee.started().await;
            assert_eq!(ask(&nodes, NODES[1]).await.unwrap(), "n2");
        }
    });
}

#[test]
fn a_kill_closes_connections_and_a_power_cut_does_not() {
    scripted().run(async |sim| {
        let nodes = connected(sim).await;
        let silent =
            async || nodes.get(NODES[0]).call(async |rpc| rpc.metrics().connections_silent).await.unwrap();
        sim.inject(Fault::Kill(NODES[1].into()));
        sim.sleep(10 * SECOND).await;
        assert_eq!(silent().await, 0);

        sim.inject(Fault::PowerCut(NODES[2].into()));
        sim.sleep(10 * SECOND).await;
        assert!(silent().await > 0);
    });
}

#[test]
fn a_second_partition_holds_what_the_first_has_held() {
    let [one, two, _] = NODES.map(HostId::from);
    assert_holds_on(Fault::Isolate(two), Fault::Cut(one, two), Duration::ZERO);
    assert_holds_on(Fault::CutOneWay(one, two), Fault::Cut(one, two), Duration::ZERO);
    // The delay of a flap outlasts its healing, until the end of the phase.
    assert_holds_on(Fault::Isolate(two), Fault::Flap(two, 150 * MILLISECOND), 50 * MILLISECOND);
}

/// A frame for the second node waits during `first`. It must still wait if `second` takes over, and arrive `delay` after its healing.
fn assert_holds_on(first: Fault, second: Fault, delay: Duration) {
    scripted().run(async move |sim| {
        let nodes = connected(sim).await;
        ask(&nodes, NODES[1]).await.unwrap();
        let received = async || {
            let frames = async |rpc: &Rpc| rpc.metrics().frames_received;
            nodes.get(NODES[1]).call(frames).await.unwrap()
        };
        sim.sleep(SECOND).await;
        let before = received().await;
        sim.inject(first);
        sim.timeout(100 * MILLISECOND, ask(&nodes, NODES[1])).await;

        sim.inject(second);
        sim.heal(first);
        sim.sleep(100 * MILLISECOND).await;
        assert_eq!(received().await, before, "{second:?} after {first:?}");

        sim.heal_all();
        sim.sleep(delay + 10 * MILLISECOND).await;
        assert!(received().await > before);
    });
}
