//! What each kind of call returns at a replica that is cut off or stops: alone and on a host, with and without leases.

use std::time::Duration;

use quorate::driver::link::MemoryNetwork;
use quorate::driver::service::{Reply, Service};
use quorate::id::{GroupId, NodeId};
use quorate::raft::{Index, MemberChange};
use quorate::replicated::Error::{NotApplied, Unknown};
use quorate::replicated::{Cause, Config, Error};
use quorate::testing::simulation::Sim;

use super::fixture::{Counter, ELECTION, MILLISECOND, SECOND, create, linked, only_one_of, scripted};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const GROUP: GroupId = GroupId(7);

#[derive(Clone, Copy)]
enum Process {
    Node,
    Host,
}

#[test]
fn a_deposed_leader_answers_only_local_reads() {
    for process in [Process::Node, Process::Host] {
        for lease in [Duration::ZERO, 150 * MILLISECOND] {
            scripted(async move |sim| {
                let network = MemoryNetwork::new();
                let [old, other, _third] = elected(sim, &network, process, lease).await;
                let leadership = old.leadership().await.unwrap();
                assert_eq!(old.write(1).await, Ok(1));
                isolate(&network, &old);
                assert_eq!(
                    sim.timeout(10 * MILLISECOND, old.read(())).await,
                    (!lease.is_zero()).then_some(Ok(1))
                );

                assert_eq!(other.write(2).await, Ok(3));
                assert!(leadership.is_current());
                assert_eq!(old.read_local(()).await, Ok(1));
                assert_eq!(old.read_caught_up(()).await, Ok(1));
                let ended = Err(NotApplied(Cause::LeadershipEnded));
                assert_eq!(other.write_as_leader(&leadership, 4).await, ended);
                let write = old.write_as_leader(&leadership, 8);
                assert_eq!(old.read(()).await, Err(NotApplied(Cause::TimedOut)));
                assert_eq!(write.await, Err(Unknown(Cause::TimedOut)));
            });
        }
    }
}

#[test]
fn a_stop_denies_only_calls_that_have_changed_nothing() {
    for process in [Process::Node, Process::Host] {
        scripted(async move |sim| {
            let network = MemoryNetwork::new();
            let [leader, _second, _third] = elected(sim, &network, process, Duration::ZERO).await;
            let leadership = leader.leadership().await.unwrap();
            let session = leader.open_session().await.unwrap();
            let command = session.command();
            let writes = || {
                [
                    leader.write(1),
                    leader.write_as_leader(&leadership, 1),
                    leader.write_once(command.number(), 1),
                ]
            };
            let change = || leader.change_members([MemberChange::Demote { node: NODES[0] }]);
            let unknown = Some(Unknown(Cause::Stopped));
            let denied = Some(NotApplied(Cause::Stopped));

            isolate(&network, &leader);
            let open_writes = writes();
            let open_change = change();
            let open_read = leader.read(());
            sim.sleep(10 * MILLISECOND).await;
            leader.shutdown_now();
            assert_eq!(open_writes.map(error), [unknown; 3]);
            assert_eq!(error(open_change), unknown);
            assert_eq!(error(open_read), denied);

            // The earlier attempt of the numbered command may still run.
            assert_eq!(writes().map(error), [denied, denied, unknown]);
            assert_eq!(error(change()), denied);
        });
    }
}

#[test]
fn a_full_queue_denies_no_numbered_command() {
    scripted(async |_| {
        let mut setup = only_one_of(1);
        setup.options.limits.requests = 2;
        let service = create::<Counter>(setup);
        let session = service.open_session().await.unwrap();
        let command = session.command();
        assert_eq!(service.write_once(command.number(), 1).await, Ok(1));

        let retries: Vec<_> = (0..50).map(|_| service.write_once(command.number(), 1)).collect();
        let mut errors: Vec<_> = retries.into_iter().filter_map(error).collect();
        errors.dedup();
        assert_eq!(errors, [Unknown(Cause::Full)]);
        assert_eq!(service.read(()).await, Ok(1));
    });
}

#[test]
fn a_session_acknowledges_only_finished_commands() {
    scripted(async |_| {
        let service = create::<Counter>(only_one_of(1));
        let mut session = service.open_session().await.unwrap();
        let first = session.begin();
        let second = session.command();
        let third = session.begin();
        let fourth = session.command();
        let fifth = session.begin();
        drop(second);
        session.finish(third);
        assert_eq!(session.renew(first), first);
        assert_eq!((fourth.number().number, fourth.number().acknowledged), (3, 0));
        session.finish(first);
        assert_eq!((session.renew(fifth).number, session.renew(fifth).acknowledged), (4, 3));

        // The guard holds the session open, and then the unfinished command does.
        drop(session);
        assert_eq!(service.write_once(fourth.number(), 1).await, Ok(1));
        drop(fourth);
        assert_eq!(service.write_once(fifth, 1).await, Ok(2));
        assert_eq!(service.write_once(first, 1).await, Err(Unknown(Cause::Acknowledged)));
    });
}

/// There are enough waiters for several searches for dropped ones.
#[test]
fn each_waiter_wakes_at_its_own_entry() {
    scripted(async |sim| {
        let service = create::<Counter>(only_one_of(1));
        assert_eq!(service.write(1).await, Ok(1));
        let ended = service.leadership().await.unwrap().ended();
        let first = service.applied().0;
        let mut waiters = Vec::new();
        for index in (0..60).map(|turn| Index(first + turn * 3 % 5)) {
            waiters.push((index, service.applied_after(index)));
            drop(service.applied_after(index));
        }

        for index in (first..first + 5).map(Index) {
            service.write(1).await.unwrap();
            for (_, reply) in waiters.extract_if(.., |(own, _)| *own == index) {
                assert_eq!(sim.timeout(MILLISECOND, reply).await, Some(Ok(Index(index.0 + 1))));
            }
        }
        service.shutdown();
        assert_eq!(sim.timeout(SECOND, ended).await, Some(Ok(())));
    });
}

/// Three replicas whose leader does not notice a partition. The leader comes first.
async fn elected(
    sim: Sim,
    network: &MemoryNetwork,
    process: Process,
    lease: Duration,
) -> [Service<Counter>; 3] {
    let configure = |mut config: Config| {
        config.raft.lease = lease;
        config.raft.check_quorum = false;
        config.request_timeout = ELECTION;
        config
    };
    let mut replicas = NODES.map(|node| {
        let mut setup = linked(node.0, 3, network.link(node));
        if matches!(process, Process::Node) {
            setup.config = configure(setup.config);
            return create(setup);
        }
        let directory = format!("/{node}");
        setup.create_host(&directory).unwrap();
        let host = setup.start_host(&directory).unwrap();
        host.create_group(GROUP, NODES).unwrap();
        host.start_with(GROUP, configure(host.config().clone()), Counter::default()).unwrap()
    });
    sim.sleep(ELECTION).await;
    let leader = replicas[0].health().status.leader.unwrap();
    replicas.sort_by_key(|replica| replica.health().node != leader);
    replicas
}

fn isolate(network: &MemoryNetwork, replica: &Service<Counter>) {
    let isolated = replica.health().node;
    NODES.into_iter().filter(|node| *node != isolated).for_each(|node| network.cut(isolated, node));
}

fn error<T>(reply: Reply<T>) -> Option<Error> {
    reply.wait().err()
}
