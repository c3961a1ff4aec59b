//! Links of the application, and lists of nodes.

use std::io;

use quorate::driver::link::{Destination, Duplex, Link, MemoryNetwork, PeerIdentity};
use quorate::driver::service::Setup;
use quorate::id::{ClusterId, NodeId};
use quorate::testing::simulation::{Fault, Sim, Simulation};

use super::fixture::{SECOND, linked, scripted};
use super::journal::Journal;
use crate::harness::reports::assert_fails;

/// Needs longer for each connection than the default timeout, as through a relay.
struct Relayed<L>(Sim, L);

impl<L: Link> Link for Relayed<L> {
    async fn connect(&self, to: &Destination) -> io::Result<Duplex> {
        self.0.sleep(3 * SECOND).await;
        self.1.connect(to).await
    }

    async fn accept(&self) -> io::Result<(PeerIdentity, Duplex)> {
        self.1.accept().await
    }
}

#[test]
fn a_link_may_need_seconds_to_connect() {
    scripted(async |sim| {
        let network = MemoryNetwork::new();
        let services = [1, 2].map(|me| {
            let setup = linked(me, 2, Relayed(sim, network.link(NodeId(me))));
            let directory = format!("/simulated/{me}");
            setup.create(&directory).unwrap();
            setup.start::<Journal>(&directory).unwrap()
        });
        sim.sleep(10 * SECOND).await;
        services[0].write(1).await.unwrap();
    });
}

#[test]
fn a_partition_that_a_link_would_bypass_fails_the_run() {
    assert_fails(Simulation::new(0..1), "would have no effect, since n1 has a link", async |sim| {
        let nodes = sim.nodes(1, |boot| {
            let setup = boot.service_setup().with_link(MemoryNetwork::new().link(boot.me()));
            setup.create(boot.directory())?;
            Ok(setup.start::<Journal>(boot.directory())?)
        });
        sim.inject(Fault::Isolate(nodes.any().host()));
    });
}

#[test]
fn an_id_with_two_addresses_is_refused() {
    scripted(async |_| {
        let create = |third| {
            let nodes = [(NodeId(1), "n1:1"), (NodeId(2), "n2:1"), (NodeId(2), third)];
            Setup::new(ClusterId(1), NodeId(1), nodes).create("/simulated/1")
        };
        let error = create("n3:1").unwrap_err().to_string();
        assert!(error.contains("has n2 twice, at n2:1 and n3:1"), "{error}");
        create("n2:1").unwrap();
    });
}
