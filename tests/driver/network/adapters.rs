//! Every adapter takes its network in the same words, runs on a link in memory, and has the same health, metrics and stop.
//!
//! Each test starts two nodes with host names and TLS, the second on tokio. No name resolves, so no node can bind a socket.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use quorate::driver::link::MemoryNetwork;
use quorate::driver::{NodeCondition, NodeHealth, Resolver, StartError, service};
use quorate::id::{GroupId, NodeId};
use tempfile::TempDir;

use crate::authority::{Authority, Files};
use crate::exposure::is_refused;
use crate::fixture::{CLUSTER, Counter, all_write, block_on, eventually, listener, tokio_handle};

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
const NODES: [(NodeId, &str); 2] = [(ONE, "n1:1"), (TWO, "n2:1")];

/// What a node is given besides its adapter's own settings.
struct Site {
    me: NodeId,
    root: TempDir,
    certificate: Files,
    transport: Transport,
}

#[derive(Clone)]
enum Transport {
    Link(MemoryNetwork),
    ListenOn(SocketAddr),
    /// TCP, with a resolver that returns this for every name.
    Resolved(SocketAddr),
    /// TCP without TLS, on an address beyond loopback that no machine can bind.
    Exposed {
        is_insecure: bool,
    },
}

impl Site {
    fn directory(&self) -> PathBuf {
        self.root.path().join("data")
    }

    fn resolver(&self) -> Resolver {
        match self.transport {
            Transport::Resolved(socket) => Resolver::new(move |_, _| Ok(vec![socket])),
            _ => Resolver::new(|_, _| Err(io::Error::other("no such name"))),
        }
    }
}

/// Applies a site to any `Setup`. `options` is the path to its options.
macro_rules! at {
    ($site:expr, $setup:expr, $($options:ident).+) => {{
        let _entered = tokio_handle().enter();
        let mut setup = $setup.with_tls($site.certificate.load().unwrap());
        setup.$($options).+.resolver = $site.resolver();
        if $site.me == TWO {
            setup = setup.on_tokio();
        }
        match &$site.transport {
            Transport::Link(network) => setup.with_link(network.link($site.me)),
            Transport::ListenOn(socket) => setup.listen_on(*socket),
            Transport::Resolved(_) => setup,
            Transport::Exposed { is_insecure } => {
                setup.$($options).+.tls = None;
                let setup = setup.listen_on(([192, 0, 2, 1], 0).into());
                if *is_insecure { setup.insecure() } else { setup }
            }
        }
    }};
}

/// Checks the metrics and the stop of any node, and its health before and after.
macro_rules! stop {
    ($node:expr, $is_well:expr) => {{
        let node = &$node;
        eventually("the node is well", || $is_well(node.health()));
        eventually("frames are counted", || node.metrics().frames_received > 0);
        node.shutdown();
        block_on(node.join_async()).unwrap();
        node.join().unwrap();
        assert!(!$is_well(node.health()));
    }};
}

fn is_connected(health: NodeHealth) -> bool {
    assert!(!matches!(health.condition, NodeCondition::Failed(_)), "{health}");
    health.is_running()
        && matches!(&health.peers[..], [peer] if peer.is_connected && peer.node != health.node)
}

fn is_ready(health: service::Health) -> bool {
    health.is_ready()
}

/// The sites of both nodes on one network in memory. Before, it checks where `start` listens without a link.
fn sites<N: Debug>(start: impl Fn(&Site) -> Result<N, StartError>) -> [Site; 2] {
    let authority = Authority::new("root");
    let site = |me, transport| Site {
        me,
        root: TempDir::new().unwrap(),
        certificate: authority.issue(me),
        transport,
    };
    // The error names the address that the node has tried to bind.
    let occupied = listener();
    let socket = occupied.local_addr().unwrap();
    for (transport, own) in
        [(Transport::ListenOn(socket), socket.to_string()), (Transport::Resolved(socket), "n1:1".to_owned())]
    {
        let refusal = start(&site(ONE, transport)).unwrap_err().to_string();
        assert!(refusal.contains(&format!("on {own}:")) && refusal.contains("uses the port"), "{refusal}");
    }
    assert!(is_refused(&start(&site(ONE, Transport::Exposed { is_insecure: false }))));
    let unbound = start(&site(ONE, Transport::Exposed { is_insecure: true })).unwrap_err().to_string();
    assert!(unbound.contains("cannot listen for other nodes on 192.0.2.1"), "{unbound}");
    let network = Transport::Link(MemoryNetwork::new());
    [ONE, TWO].map(|me| site(me, network.clone()))
}

/// Both nodes, and the sites that must outlive them.
fn pair<N: Debug>(start: impl Fn(&Site) -> Result<N, StartError>) -> ([N; 2], [Site; 2]) {
    let sites = sites(&start);
    (sites.each_ref().map(|site| start(site).unwrap()), sites)
}

/// The setup of a service whose store exists.
fn created(site: &Site) -> Result<service::Setup, StartError> {
    let setup = at!(site, service::Setup::new(CLUSTER, site.me, NODES), options);
    setup.create(site.directory())?;
    Ok(setup)
}

#[test]
fn a_service_runs_on_a_link() {
    let (nodes, _sites) = pair(|site| created(site)?.start::<Counter>(site.directory()));
    all_write(&nodes);
    stop!(nodes[1], is_ready);
}

#[test]
fn a_host_runs_on_a_link() {
    let (hosts, _sites) = pair(|site| {
        let setup = at!(site, service::Setup::new(CLUSTER, site.me, NODES), options);
        setup.create_host(site.directory())?;
        setup.start_host(site.directory())
    });
    let groups = hosts.each_ref().map(|host| {
        host.create_group(GroupId(5), [ONE, TWO]).unwrap();
        host.start::<Counter>(GroupId(5)).unwrap()
    });
    all_write(&groups);
    stop!(hosts[1], is_connected);
    eventually("the other host notices", || {
        hosts[0].health().to_string() == "n1: running\nn2 at n2:1: not connected"
    });
}

#[cfg(feature = "coordination")]
#[test]
fn a_keyspace_runs_on_a_link() {
    use quorate::driver::coordination::KeyspaceNode;

    let (nodes, _sites) = pair(|site| KeyspaceNode::start(created(site)?, site.directory()));
    eventually("a put succeeds", || nodes[0].put("mode", "on").wait().is_ok());
    eventually("the other node reads it", || matches!(nodes[1].get("mode").wait(), Ok(Some(_))));
    stop!(nodes[1], is_ready);
}

#[cfg(feature = "events")]
#[test]
fn an_event_store_runs_on_a_link() {
    use quorate::driver::events::EventNode;
    use quorate::events::{NewEvent, StreamVersion};

    let (nodes, _sites) = pair(|site| EventNode::start(created(site)?, site.directory()));
    eventually("the other node reads the event", || {
        drop(nodes[0].append("ada", StreamVersion::EMPTY, [NewEvent::new("Opened", "")]).wait());
        nodes[1].read_stream("ada", StreamVersion::EMPTY, 10).wait().is_ok_and(|events| events.len() == 1)
    });
    stop!(nodes[1], is_ready);
}

#[cfg(feature = "sharding")]
#[test]
fn shards_run_on_a_link() {
    use quorate::driver::sharding::Setup;

    use crate::shards::Marks;

    let (nodes, _sites) = pair(|site| {
        let setup = at!(site, Setup::new(CLUSTER, site.me, NODES), service.options);
        setup.create(site.directory())?;
        setup.start::<Marks<false>>(site.directory())
    });
    block_on(nodes[0].ready()).unwrap();
    eventually("a write succeeds", || nodes[0].write(7).wait().is_ok());
    eventually("the other node reads it", || nodes[1].read(7).wait() == Ok(true));
    stop!(nodes[1], |groups: Vec<(GroupId, service::Health)>| groups.iter().any(|(_, it)| it.is_ready()));
}

#[cfg(feature = "saga")]
#[test]
fn sagas_run_on_a_link() {
    use quorate::driver::sagas::{Saga, Setup, Step};

    let saga = Saga::new("double").blocking_step("it", |step: Step<u32>| Ok(step.input * 2), |_, _| Ok(()));
    let (nodes, _sites) = pair(|site| {
        let setup = at!(site, Setup::new().with(&saga).replicated(CLUSTER, site.me, NODES), options);
        setup.create(site.directory())?;
        setup.open(site.directory())
    });
    let result = |node: &quorate::driver::sagas::Sagas| {
        node.run(&saga, "a", &21).wait().ok()?.result::<u32>("it").ok()
    };
    eventually("the leader runs the saga", || nodes.iter().any(|node| result(node) == Some(42)));
    stop!(nodes[1], is_connected);
}

#[cfg(feature = "commit")]
#[test]
fn transactions_run_on_a_link() {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use quorate::driver::Endpoint;
    use quorate::driver::transactions::{BranchId, Resource, ResourceError, Setup, Vote};

    /// The work of the last commit.
    #[derive(Default)]
    struct Last(AtomicU64);

    impl Resource<u64> for Last {
        async fn prepare(&self, _: &BranchId, _: &u64) -> Result<Vote, ResourceError> {
            Ok(Vote::Yes)
        }
        async fn commit(&self, _: &BranchId, work: &u64) -> Result<(), ResourceError> {
            self.0.store(*work, Ordering::SeqCst);
            Ok(())
        }
        async fn abort(&self, _: &BranchId) -> Result<(), ResourceError> {
            Ok(())
        }
        async fn prepared(&self, _: &str) -> Result<Vec<String>, ResourceError> {
            Ok(Vec::new())
        }
    }

    let created = |site: &Site| {
        let setup = at!(site, Setup::<u64>::among(CLUSTER, site.me, NODES), options);
        setup.create(site.directory()).map(|()| setup)
    };
    let address: Endpoint = "n2:1".parse().unwrap();
    let coordinate = |site: &Site| created(site)?.remote("last", TWO, address.clone()).open(site.directory());
    let [one, two] = sites(coordinate);
    let last = Arc::new(Last::default());
    let server = created(&two).unwrap().serve("last", Arc::clone(&last), two.directory()).unwrap();
    let coordinator = coordinate(&one).unwrap();
    eventually("a transaction commits", || coordinator.run([("last", 5)]).wait().is_ok());
    eventually("the resource commits", || last.0.load(Ordering::SeqCst) == 5);
    eventually("the server is connected", || is_connected(server.health()));
    stop!(coordinator, is_connected);
    stop!(server, |health: NodeHealth| health.is_running());
}

#[cfg(feature = "crdt")]
#[test]
fn a_crdt_runs_on_a_link() {
    use quorate::crdt::{MapOp, OrMap, PnCounter};
    use quorate::driver::crdt::Setup;

    let (nodes, _sites) = pair(|site| {
        at!(site, Setup::new(CLUSTER, site.me, NODES), options)
            .open::<OrMap<String, PnCounter>>(site.directory())
    });
    nodes[0].change(MapOp::Update("shelf".into(), 2)).wait().unwrap();
    eventually("it arrives", || nodes[1].read(|stock| stock.get("shelf").map(PnCounter::value)) == Some(2));
    stop!(nodes[1], is_connected);
}

#[cfg(feature = "leaderless")]
#[test]
fn registers_run_on_a_link() {
    use quorate::driver::leaderless::Setup;

    let (nodes, _sites) = pair(|site| {
        let setup = at!(site, Setup::new(CLUSTER, site.me, NODES), options);
        setup.create(site.directory())?;
        setup.start::<u8, u32>(site.directory())
    });
    eventually("a put succeeds", || nodes[0].put(&1, &36).wait().is_ok());
    eventually("the other node reads it", || nodes[1].get(&1).wait() == Ok(Some(36)));
    stop!(nodes[1], is_connected);
}

#[cfg(feature = "rpc")]
#[test]
fn calls_run_on_a_link() {
    use quorate::driver::rpc::{Method, Setup};

    const DOUBLE: Method<u32, u32> = Method::new("double");
    let (nodes, _sites) = pair(|site| {
        at!(site, Setup::among(CLUSTER, site.me, NODES), options)
            .serve(DOUBLE, |it, _| async move { it * 2 })
            .start()
    });
    assert_eq!(nodes[0].call(TWO, DOUBLE, &21, crate::fixture::PATIENCE).wait(), Ok(42));
    stop!(nodes[1], is_connected);
}
