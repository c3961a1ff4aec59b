//! Links of the application, and lists of nodes.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use quorate::driver::link::{
    Destination, Duplex, Link, MemoryNetwork, PeerIdentity, PipeSender, SendFrames, pipe,
};
use quorate::driver::service::Setup;
use quorate::id::{ClusterId, NodeId};
use quorate::testing::simulation::{Fault, Sim, Simulation};

use super::fixture::{Bulky, MILLISECOND, SECOND, linked, scripted};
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

/// Delivers whole pieces, at 30 kB a second.
struct Narrow {
    sim: Sim,
    me: NodeId,
    /// The connections that each node has not accepted yet.
    backlogs: Arc<Mutex<BTreeMap<NodeId, Vec<Duplex>>>>,
}

struct NarrowSender(Sim, PipeSender);

impl SendFrames for NarrowSender {
    async fn send(&mut self, bytes: Vec<u8>) -> io::Result<()> {
        self.0.sleep(SECOND * u32::try_from(bytes.len()).unwrap() / 30_000).await;
        self.1.send(bytes).await
    }
}

impl Link for Narrow {
    async fn connect(&self, to: &Destination) -> io::Result<Duplex> {
        let (our_sender, their_receiver) = pipe();
        let (their_sender, our_receiver) = pipe();
        let theirs = Duplex::new(their_sender, their_receiver);
        self.backlogs.lock().unwrap().entry(to.node()).or_default().push(theirs);
        Ok(Duplex::new(NarrowSender(self.sim, our_sender), our_receiver))
    }

    async fn accept(&self) -> io::Result<(PeerIdentity, Duplex)> {
        loop {
            let next = self.backlogs.lock().unwrap().entry(self.me).or_default().pop();
            if let Some(duplex) = next {
                return Ok((PeerIdentity::Unverified, duplex));
            }
            self.sim.sleep(10 * MILLISECOND).await;
        }
    }
}

#[test]
fn a_slow_link_carries_a_large_write() {
    scripted(async |sim| {
        let backlogs = Arc::default();
        let services = [1, 2].map(|me| {
            let mut setup = linked(me, 2, Narrow { sim, me: NodeId(me), backlogs: Arc::clone(&backlogs) });
            setup.config.request_timeout = 60 * SECOND;
            let directory = format!("/simulated/{me}");
            setup.create(&directory).unwrap();
            setup.start::<Bulky>(&directory).unwrap()
        });
        sim.sleep(10 * SECOND).await;
        services[0].write("x".repeat(100_000)).await.unwrap();
    });
}

#[test]
fn a_full_pipe_makes_its_sender_wait() {
    scripted(async |sim| {
        let (mut sender, _receiver) = pipe();
        let flood = async {
            for _ in 0..100 {
                sender.send(vec![1]).await.unwrap();
            }
        };
        assert!(sim.timeout(SECOND, flood).await.is_none());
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
