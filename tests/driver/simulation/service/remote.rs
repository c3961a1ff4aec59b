//! Clients that are not members. They run on the host of the test, and reach the nodes over the simulated network.

use std::time::Duration;

use quorate::driver::service::{Client, ClientPort, ClientSetup, Served, Service, Setup};
use quorate::driver::{NodeError, OnLinkError};
use quorate::id::ClusterId;
use quorate::raft::{Index, MemberChange};
use quorate::replicated::{Cause, Error, StateMachine};
use quorate::testing::simulation::{
    Boot, Daemon, Down, Fault, ServiceDaemon, Sim, SimNode, SimNodes, Simulation,
};

use super::clients::{Clients, Replicas};
use super::fixture::{Counter, ELECTION, MILLISECOND, SECOND, SLOW, SLOW_TIME, cluster, compute, scripted};
use super::journal::Journal;
use super::{CLIENTS, TIME_LIMIT, all_faults};

/// More than the smallest session retains.
const PIPELINED: usize = 3;

struct Open<S: Served> {
    service: Service<S>,
    _port: ClientPort,
}

impl<S: Served> Daemon for Open<S> {
    fn stop(&self) {
        self.service.stop();
    }

    async fn ended(&self) -> Result<(), NodeError> {
        self.service.ended().await
    }
}

impl<S: Served> ServiceDaemon for Open<S> {
    type State = S;

    fn service(&self) -> &Service<S> {
        &self.service
    }
}

impl Replicas for Open<Journal> {
    fn replica(&self, _: usize) -> &Service<Journal> {
        &self.service
    }

    fn stop_now(&self) {
        self.service.shutdown_now();
    }
}

/// The state machines whose queries and answers can cross the network.
trait Remote: Served<Query = (), Answer: quorate::replicated::Data> {}
impl<S: Served<Query = (), Answer: quorate::replicated::Data>> Remote for S {}

fn open<S: Remote>(boot: &Boot, setup: Setup) -> Result<Open<S>, Box<dyn std::error::Error>> {
    if boot.is_first() {
        setup.create(boot.directory())?;
    }
    let service = setup.start(boot.directory())?;
    Ok(Open { _port: service.serve_clients(format!("n{}:7200", boot.me().0))?, service })
}

fn three(sim: Sim) -> SimNodes<Open<Counter>> {
    sim.nodes(3, |boot| open(boot, boot.service_setup()))
}

async fn cluster_id<S: Served>(nodes: &SimNodes<Open<S>>) -> ClusterId {
    nodes.retry(async |node| node.service.status().await.map(|_| node.service.health().cluster)).await
}

fn connect<S: Remote>(cluster: ClusterId, nodes: &[SimNode<Open<S>>]) -> Client<S> {
    let addresses = nodes.iter().map(|node| format!("n{}:7200", node.id().0));
    ClientSetup::new(cluster, addresses).on_link_error(OnLinkError::new(drop)).start().unwrap()
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_of_remote_clients() {
    let paths = ["service: write not applied", "service: write of unknown outcome applied"];
    Simulation::new(0..40).time_limit(TIME_LIMIT).must_reach(paths).run(async |sim| {
        let nodes = sim.nodes(3, |boot| open(boot, super::setup(boot)));
        let judge = Clients::new(sim, &nodes, 0);
        let cluster = cluster_id(&nodes).await;
        let front_end = async |_| {
            let mut client = connect(cluster, &nodes.all());
            while sim.faults_continue() {
                if sim.one_in(20) {
                    client = connect(cluster, &nodes.all());
                }
                let timeout = sim.pick(&[2 * MILLISECOND, 100 * MILLISECOND, 2 * SECOND, 15 * SECOND]);
                let client = client.with_timeout(timeout);
                let call = async |_| match sim.one_in(3) {
                    true => judge.read_with(|| client.read(())).await.map(drop),
                    false => judge.write(|value| client.write(value)).await,
                };
                sim.concurrently(PIPELINED, call).await;
                sim.delay(SECOND).await;
            }
            client
        };
        let clients = sim.with_fault_mix(all_faults(), sim.concurrently(CLIENTS, front_end)).await;
        judge.wait_until_ready().await;
        for client in clients {
            judge.write(|value| client.write(value)).await.expect("a client works again after the faults");
        }
        // A write whose caller has left stays pending for the node's own timeout.
        sim.sleep(6 * SECOND).await;
        judge.judge().await;
    });
}

/// The longest that a write takes while each follower in turn has this fault. A client begins at a random node, and
/// stays until it has a reason to leave, so it meets the fault in some round.
async fn longest_write(sim: Sim, fault: fn(&SimNode<Open<Counter>>) -> Fault) -> Duration {
    let nodes = three(sim);
    sim.sleep(ELECTION).await;
    let leader = nodes.retry(async |node| node.service.status().await).await.leader.unwrap();
    let followers: Vec<_> = nodes.all().into_iter().filter(|node| node.id() != leader).collect();
    let client = connect(cluster_id(&nodes).await, &followers);
    let mut sum = client.write(1).await.unwrap();
    let mut longest = Duration::ZERO;
    for follower in &followers {
        sim.inject(fault(follower));
        let began = sim.now();
        sum += 1;
        assert_eq!(client.write(1).await, Ok(sum));
        longest = longest.max(sim.now() - began);
        sim.heal_all();
        sim.sleep(ELECTION).await;
    }
    longest
}

#[test]
fn a_dead_node_costs_no_timeout() {
    scripted(async |sim| {
        let longest = longest_write(sim, |node| Fault::Kill(node.host())).await;
        assert!(longest < 200 * MILLISECOND, "{longest:?}");
    });
}

#[test]
fn a_frozen_or_isolated_node_costs_at_most_two_seconds() {
    scripted(async |sim| {
        let longest = longest_write(sim, |node| Fault::Pause(node.host())).await;
        assert!((SECOND..2 * SECOND).contains(&longest), "{longest:?}");
    });
    scripted(async |sim| {
        let longest = longest_write(sim, |node| Fault::Isolate(node.host())).await;
        assert!((SECOND..2 * SECOND).contains(&longest), "{longest:?}");
    });
}

#[test]
fn writes_in_flight_run_once_when_all_nodes_restart_in_turn() {
    scripted(async |sim| {
        let nodes = three(sim);
        let client = connect(cluster_id(&nodes).await, &nodes.all());
        let mut sums = Vec::new();
        sim.sleep(ELECTION).await;
        for node in nodes.all() {
            let replies: Vec<_> = (0..20).map(|_| client.write(1)).collect();
            sim.delay(5 * MILLISECOND).await;
            sim.inject(Fault::Kill(node.host()));
            for reply in replies {
                sums.push(reply.await.unwrap());
            }
            sim.heal_all();
            sim.sleep(ELECTION).await;
        }
        sums.sort_unstable();
        assert_eq!(sums, Vec::from_iter(1..=60));
        assert_eq!(client.read(()).await, Ok(60));
    });
}

#[test]
fn a_client_of_another_cluster_is_rejected_without_waiting() {
    scripted(async |sim| {
        let nodes = three(sim);
        let client = connect(ClusterId(cluster_id(&nodes).await.0 + 1), &nodes.all());
        let began = sim.now();
        assert_eq!(client.write(1).await, Err(Error::NotApplied(Cause::Rejected)));
        assert!(sim.now() - began < SECOND);
    });
}

#[test]
fn clients_leave_a_removed_node_that_keeps_running() {
    scripted(async |sim| {
        let nodes = three(sim);
        let cluster = cluster_id(&nodes).await;
        sim.sleep(ELECTION).await;
        let leader = nodes.get(nodes.retry(async |node| node.service.status().await).await.leader.unwrap());
        let removed = nodes.all().into_iter().find(|node| node.id() != leader.id()).unwrap();
        // Each client begins at a random node, so some begin at the one that we remove.
        let clients: Vec<_> = (0..10).map(|_| connect(cluster, &[leader.clone(), removed.clone()])).collect();
        let stranded = connect(cluster, std::slice::from_ref(&removed));
        assert_eq!(stranded.write(0).await, Ok(0));

        let mut sums = Vec::new();
        for round in 0..3 {
            let replies: Vec<_> = clients.iter().map(|client| client.write(1)).collect();
            if round == 1 {
                let removal = [MemberChange::Remove { node: removed.id() }];
                let result = leader.call(async |node| node.service.change_members(removal).await).await;
                assert_eq!(result, Ok(Ok(())));
            }
            for reply in replies {
                sums.push(reply.await.unwrap());
            }
        }
        sums.sort_unstable();
        assert_eq!(sums, Vec::from_iter(1..=30));

        // The removed node lacks the last writes, so it must not answer.
        assert!(matches!(stranded.read(()).await, Err(Error::NotApplied(_))));
        assert!(stranded.write(1).await.is_err());
        for client in clients {
            assert_eq!(client.read(()).await, Ok(30));
        }
    });
}

#[test]
fn after_a_restore_a_client_needs_the_new_cluster_id() {
    scripted(async |sim| {
        let nodes = three(sim);
        // The restored cluster will begin at node 4.
        let addresses = || (1..=4).map(|node| format!("n{node}:7200"));
        let connect = |cluster| {
            let setup = ClientSetup::new(cluster, addresses()).on_link_error(OnLinkError::new(drop));
            setup.start::<Counter>().unwrap()
        };
        let client = connect(cluster_id(&nodes).await);
        assert_eq!(client.write(1).await, Ok(1));
        let backup = nodes.back_up().await;
        assert_eq!(client.write(1).await, Ok(2));

        // The client has seen a write that the restore loses, so it must not continue as if nothing had happened.
        let restored = nodes.restore(&backup, 1).await;
        let cluster = cluster_id(&restored).await;
        assert_eq!(client.read(()).await, Err(Error::NotApplied(Cause::Rejected)));
        assert_eq!(client.write(10).await, Err(Error::NotApplied(Cause::Rejected)));
        assert_eq!(connect(cluster).write(100).await, Ok(101));
    });
}

#[test]
fn a_write_without_any_node_is_not_applied() {
    scripted(async |sim| {
        let nodes = three(sim);
        let client = connect(cluster_id(&nodes).await, &nodes.all());
        nodes.all().iter().for_each(|node| sim.inject(Fault::Kill(node.host())));
        let began = sim.now();
        assert_eq!(client.with_timeout(SECOND).write(1).await, Err(Error::NotApplied(Cause::Unreachable)));
        assert!((SECOND..SECOND + 10 * MILLISECOND).contains(&(sim.now() - began)));
        sim.heal_all();
        assert_eq!(client.read(()).await, Ok(0));
    });
}

#[test]
fn a_slow_node_keeps_its_client() {
    scripted(async |sim| {
        let nodes = sim.nodes(1, |boot| open::<Counter>(boot, boot.service_setup()));
        let client = connect(cluster_id(&nodes).await, &nodes.all());
        assert_eq!(client.write(1).await, Ok(1));
        sim.inject(Fault::SlowDisk(nodes.any().host(), 4 * SECOND));
        let reply = client.write(1);
        sim.sleep(3 * SECOND).await;
        let status = nodes.retry(async |node| node.service.status().await).await;
        assert_eq!(status.pending, 1, "a client that had left would have sent its write again");
        assert_eq!(reply.await, Ok(2));
    });
}

#[test]
fn a_busy_client_with_short_timeouts_leaves_a_node_that_is_cut_off() {
    scripted(async |sim| {
        let nodes = three(sim);
        let client = connect(cluster_id(&nodes).await, &nodes.all());
        assert_eq!(client.write(1).await, Ok(1));
        for node in nodes.all() {
            for other in nodes.all().iter().filter(|other| other.id() != node.id()) {
                sim.inject(Fault::Cut(node.host(), other.host()));
            }
            let mut replies = Vec::new();
            for _ in 0..60 {
                replies.push(client.with_timeout(SECOND).read(()));
                sim.sleep(100 * MILLISECOND).await;
            }
            assert_eq!(replies.pop().unwrap().await, Ok(1));
            sim.heal_all();
            sim.sleep(ELECTION).await;
        }
    });
}

/// A host without a node, on which the test runs a command-line tool.
struct Workstation;

impl Daemon for Workstation {
    fn stop(&self) {}

    async fn ended(&self) -> Result<(), NodeError> {
        std::future::pending().await
    }
}

#[test]
fn a_tool_that_exits_after_its_write_leaves_no_session() {
    scripted(async |sim| {
        let nodes = three(sim);
        let cluster = cluster_id(&nodes).await;
        let workstation = sim.nodes(1, |_| Ok(Workstation)).any();
        let sessions = async || nodes.retry(async |node| node.service.status().await).await.sessions;
        for run in 1..=10 {
            let tool = async |_: &Workstation| {
                let client = connect(cluster, &nodes.all());
                assert_eq!(client.write(1).await, Ok(run));
                drop(client);
                // Like the return from `main`, this ends the client's threads before they can run again.
                sim.inject(Fault::Kill(workstation.host()));
            };
            assert_eq!(workstation.call(tool).await, Err(Down::Killed));
            sim.heal_all();
            sim.sleep(SECOND).await;
            assert_eq!(sessions().await, 0, "after run {run}");
        }

        // In contrast, a tool that crashes leaves its session to expire.
        let crashing = async |_: &Workstation| {
            let client = connect(cluster, &nodes.all());
            assert_eq!(client.write(1).await, Ok(11));
            sim.inject(Fault::Kill(workstation.host()));
        };
        assert_eq!(workstation.call(crashing).await, Err(Down::Killed));
        sim.sleep(SECOND).await;
        assert_eq!(sessions().await, 1);
    });
}

/// Each query takes longer than `request_timeout`.
#[derive(Default)]
struct Ponderous;

impl StateMachine for Ponderous {
    type Command = ();
    type Response = ();
    type Query = ();
    type Answer = ();
    type Snapshot = [(); 0];

    fn apply(&mut self, _: Index, (): ()) {}
    fn query(&self, (): ()) {
        compute(10 * SECOND);
    }
    fn snapshot(&self) -> [(); 0] {
        []
    }
    fn restore(&mut self, (): ()) {}
}

#[test]
fn a_long_query_runs_at_one_node() {
    scripted(async |sim| {
        let nodes = sim.nodes(3, |boot| open::<Ponderous>(boot, boot.service_setup()));
        let client = connect(cluster_id(&nodes).await, &nodes.all());
        client.write(()).await.unwrap();
        let began = sim.now();
        assert_eq!(client.read(()).await, Ok(()));
        assert!(sim.now() - began < 11 * SECOND);
    });
}

#[test]
fn a_local_write_whose_time_is_up_does_not_run() {
    scripted(async |sim| {
        let nodes = cluster::<Counter>(sim, 3, |_| ());
        // No node leads yet, so the write has to wait.
        let early = async |service: &Service<Counter>| service.with_timeout(SLOW_TIME).write(SLOW).await;
        assert_eq!(nodes.any().call(early).await, Ok(Err(Error::NotApplied(Cause::TimedOut))));
        sim.sleep(ELECTION).await;
        assert_eq!(nodes.retry(async |service| service.read(()).await).await, 0);
    });
}
