//! Connections that are slow, or that reach another cluster.

use std::io;
use std::sync::{Arc, Mutex};

use quorate::driver::link::{
    Destination, Duplex, Link, MemoryLink, MemoryNetwork, PeerIdentity, PipeReceiver, PipeSender,
    ReceiveFrames, SendFrames, pipe,
};
use quorate::id::NodeId;
use quorate::testing::simulation::{Fault, Sim};

use super::fixture::{
    Counter, ELECTION, MILLISECOND, SECOND, cluster, create, elected, health, linked, scripted,
};

/// A simulated socket sometimes accepts only a part of a write.
#[test]
fn a_short_write_of_a_keep_alive_closes_no_connection() {
    scripted(async |sim| {
        let nodes = sim.service::<Counter>(3);
        sim.sleep(10 * SECOND).await;
        for node in nodes.all() {
            assert_eq!(health(&node).await.metrics.reconnects, 0);
        }
    });
}

#[test]
fn a_node_rejects_the_leader_of_a_twin_cluster() {
    scripted(async |sim| {
        let nodes = sim.service::<Counter>(3);
        let twins = nodes.twin();
        let [leader, follower, _] = elected(sim, &twins).await;
        let node = nodes.get(follower.id());
        sim.inject(Fault::SwapAddresses(node.host(), follower.host()));
        sim.inject(Fault::Reset(node.host()));
        sim.inject(Fault::Reset(follower.host()));
        assert_eq!(leader.call(async |service| service.write(7).await).await, Ok(Ok(7)));
        sim.sleep(ELECTION).await;
        assert_eq!(node.call(async |service| service.read_local(()).await).await, Ok(Ok(0)));
        assert!(!health(&node).await.is_ready());

        sim.heal_all();
        sim.sleep(5 * SECOND).await;
        assert_eq!(node.call(async |service| service.read(()).await).await, Ok(Ok(0)));
        assert_eq!(follower.call(async |service| service.read(()).await).await, Ok(Ok(7)));
    });
}

#[test]
fn a_leader_rejects_the_requests_of_a_twin_cluster() {
    scripted(async |sim| {
        let nodes = cluster::<Counter>(sim, 3, |setup| {
            setup.config.raft.priority = (setup.options.identity.node == NodeId(1)).into();
        });
        let twins = nodes.twin();
        sim.sleep(ELECTION).await;
        let [leader, follower, _] = elected(sim, &nodes).await;
        let [twin, ..] = elected(sim, &twins).await;
        assert_eq!(leader.id(), twin.id());
        let before = health(&twin).await.last;

        // The follower still receives the heartbeats of its leader, but forwards its write to the twin.
        sim.inject(Fault::SwapAddresses(leader.host(), twin.host()));
        sim.inject(Fault::Reset(follower.host()));
        let written = follower.call(async |service| service.write(7).await).await;
        assert_eq!(health(&twin).await.last, before, "the twin has appended an entry");
        assert_eq!(written, Ok(Ok(7)), "the next leader applies the write");
    });
}

#[test]
fn a_link_that_takes_its_time_keeps_its_connections() {
    scripted(async |sim| {
        let network = MemoryNetwork::new();
        let backlogs = [Backlog::default(), Backlog::default()];
        let setups = [0, 1].map(|at: usize| {
            let id = at as u64 + 1;
            let link = Leisurely {
                sim,
                signals: network.link(NodeId(id)),
                own: Arc::clone(&backlogs[at]),
                other: Arc::clone(&backlogs[1 - at]),
            };
            let mut setup = linked(id, 2, link);
            // A send takes longer than the pause between two keep-alives, which is half of this.
            setup.options.limits.keep_alive = 2 * SECOND;
            setup
        });
        let nodes = setups.map(create::<Counter>);
        sim.sleep(20 * SECOND).await;
        for node in &nodes {
            assert!(node.metrics().frames_received >= 8);
            assert_eq!(node.metrics().reconnects, 0);
        }
    });
}

/// The ends of connections that wait for a node to accept them.
type Backlog = Arc<Mutex<Vec<Duplex>>>;

/// A link whose sends wait for an acknowledgement, and whose receives need several wake-ups. Its network only signals that a connection
/// waits in a backlog.
struct Leisurely {
    sim: Sim,
    signals: MemoryLink,
    own: Backlog,
    other: Backlog,
}

impl Link for Leisurely {
    async fn connect(&self, to: &Destination) -> io::Result<Duplex> {
        let end = |sender, receiver| Duplex::new(Acknowledged(self.sim, sender), Relayed(self.sim, receiver));
        let (our_sender, their_receiver) = pipe();
        let (their_sender, our_receiver) = pipe();
        self.other.lock().unwrap().push(end(their_sender, their_receiver));
        self.signals.connect(to).await?;
        Ok(end(our_sender, our_receiver))
    }

    async fn accept(&self) -> io::Result<(PeerIdentity, Duplex)> {
        self.signals.accept().await?;
        Ok((PeerIdentity::Unverified, self.own.lock().unwrap().remove(0)))
    }
}

struct Acknowledged(Sim, PipeSender);

impl SendFrames for Acknowledged {
    async fn send(&mut self, bytes: Vec<u8>) -> io::Result<()> {
        self.1.send(bytes).await?;
        self.0.sleep(1200 * MILLISECOND).await;
        Ok(())
    }
}

struct Relayed(Sim, PipeReceiver);

impl ReceiveFrames for Relayed {
    async fn receive(&mut self) -> io::Result<Option<Vec<u8>>> {
        for _ in 0..8 {
            self.0.sleep(MILLISECOND).await;
        }
        self.1.receive().await
    }
}
