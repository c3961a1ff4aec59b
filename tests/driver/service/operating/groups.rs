//! Many groups on each of several hosts. Even hosts run on tokio.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::channel;
use std::time::Duration;

use quorate::driver::service::{self, Condition, GroupError, Served, Service, Setup};
use quorate::driver::{LinkErrorKind, NodeError, OnLinkError, StartError, StoreError};
use quorate::id::{GroupId, NodeId};
use quorate::raft::{self, MemberChange};
use quorate::replicated::{Cause, Error, Halt};

use super::{Host, OLD, Shelf, put, read};
use crate::counter::{Counter, PANICS_IN_SNAPSHOT};
use crate::loopback::eventually;

const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const A: GroupId = GroupId(0);
const B: GroupId = GroupId(7);

impl Host {
    fn create_host(&self, setup: Setup) -> service::Host {
        setup.create_host(self.data()).unwrap();
        setup.start_host(self.data()).unwrap()
    }

    fn restart(&self, others: &[Self]) -> service::Host {
        self.setup(others).start_host(self.data()).unwrap()
    }
}

fn three() -> ([Host; 3], [service::Host; 3]) {
    let machines = [1, 2, 3].map(|id| Host::new(OLD, id));
    let hosts = machines.each_ref().map(|machine| machine.create_host(machine.setup(&machines)));
    (machines, hosts)
}

fn alone() -> (Host, service::Host) {
    let machine = Host::new(OLD, 1);
    let host = machine.create_host(machine.setup(&[]));
    (machine, host)
}

fn found<S: Served, const N: usize>(hosts: [&service::Host; N], group: GroupId) -> [Service<S>; N] {
    hosts.map(|host| {
        host.create_group(group, hosts.map(service::Host::id)).unwrap();
        host.start(group).unwrap()
    })
}

fn crash(host: &service::Host) {
    host.shutdown_now();
    host.join().unwrap();
}

/// Adds `amount` exactly once, also if the leader changes.
fn add(group: &Service<Counter>, amount: u64) -> u64 {
    let mut session = None;
    eventually("a session opens", || session.insert(group.open_session().wait().ok()).is_some());
    let mut session = session.flatten().unwrap();
    let number = session.begin();
    loop {
        match group.write_once(number, amount).wait() {
            Ok(sum) => return sum,
            Err(error) => assert!(error.is_transient(), "{error}"),
        }
    }
}

fn lead<S: Served>(replicas: &[Service<S>], leader: usize) {
    let id = replicas[leader].health().node;
    eventually("the leadership moves", || {
        replicas.iter().for_each(|replica| _ = replica.transfer_leadership(id).wait());
        replicas[leader].status().wait().unwrap().leader == Some(id)
    });
}

#[test]
fn groups_of_different_machines_survive_a_restart() {
    let (machines, hosts) = three();
    let counters: [Service<Counter>; 3] = found(hosts.each_ref(), A);
    let shelves: [Service<Shelf>; 3] = found(hosts.each_ref(), B);
    let seen = shelves[2].applied();
    assert_eq!([0, 1, 2].map(|at| add(&counters[at], 5)), [5, 10, 15]);
    let index = put(&shelves[1], 1, 3);
    assert!(shelves[2].applied_after(seen).wait().unwrap() > seen && index > seen);
    // After a stall, another host may win an election.
    eventually("the groups have different leaders", || {
        lead(&counters, 0);
        lead(&shelves, 1);
        let leaderships = [counters[0].leadership(), shelves[1].leadership()];
        leaderships.into_iter().all(|reply| matches!(reply.wait_timeout(Duration::from_secs(2)), Ok(Ok(_))))
    });
    eventually("all are ready", || counters.iter().all(|it| it.health().is_ready()));
    assert_eq!(shelves[0].members().iter().map(|member| member.node).collect::<Vec<_>>(), ALL);

    hosts.iter().for_each(crash);
    assert!(counters[0].join().is_ok());
    assert_eq!(counters[0].write(1).wait(), Err(Error::NotApplied(Cause::Stopped)));
    let hosts = machines.each_ref().map(|machine| machine.restart(&machines));
    assert_eq!(hosts[0].groups(), [A, B]);
    let counters = hosts.each_ref().map(|host| host.start::<Counter>(A).unwrap());
    let shelves = hosts.each_ref().map(|host| host.start::<Shelf>(B).unwrap());
    // The groups keep their hosts running.
    drop(hosts);
    assert_eq!(counters[2].read(()).wait(), Ok(15));
    assert_eq!(read(&shelves[0]).values[&1], "xxx");
}

#[test]
fn no_acknowledged_write_is_lost_when_hosts_crash() {
    const GROUPS: u32 = 8;
    let (machines, mut hosts) = three();
    let mut groups: Vec<[Service<Counter>; 3]> =
        (0..GROUPS).map(|id| found(hosts.each_ref(), GroupId(id))).collect();
    let mut acknowledged: Vec<_> = groups.iter().map(|replicas| add(&replicas[0], 1)).collect();
    let mut sent = 1;
    for victim in [0, 1, 2, 1] {
        let writes = |replicas: &[Service<Counter>; 3]| {
            (0..30).map(|at| replicas[at % 3].write(1)).collect::<Vec<_>>()
        };
        let replies: Vec<_> = groups.iter().map(writes).collect();
        sent += 30;
        for (at, replies) in replies.into_iter().enumerate() {
            acknowledged[at] =
                replies.into_iter().filter_map(|reply| reply.wait().ok()).fold(acknowledged[at], u64::max);
            if at == 0 {
                crash(&hosts[victim]);
            }
        }
        hosts[victim] = machines[victim].restart(&machines);
        for (id, replicas) in (0..).zip(&mut groups) {
            replicas[victim] = hosts[victim].start(GroupId(id)).unwrap();
        }
        for (replicas, acknowledged) in groups.iter().zip(&acknowledged) {
            let sum = replicas[victim].read(()).wait().unwrap();
            assert!((*acknowledged..=sent).contains(&sum), "{sum} of {acknowledged} to {sent}");
        }
    }
}

#[test]
fn a_group_restarts_while_its_writes_are_under_way() {
    let (_machine, host) = alone();
    let [mut group] = found::<Counter, 1>([&host], A);
    let mut acknowledged = 0;
    for _ in 0..5 {
        let mut replies = (0..200).map(|_| group.write(1)).collect::<Vec<_>>().into_iter();
        acknowledged = acknowledged.max(replies.next().unwrap().wait().unwrap());
        assert!(matches!(host.start::<Counter>(A), Err(GroupError::Running(A))));
        drop(group);
        group = host.start(A).unwrap();
        acknowledged = replies.filter_map(|reply| reply.wait().ok()).fold(acknowledged, u64::max);
        assert!(group.read(()).wait().unwrap() >= acknowledged);
    }
}

#[test]
fn a_removed_group_never_returns() {
    let (machines, mut hosts) = three();
    let [removed, kept] = [A, B].map(|group| found::<Counter, 3>(hosts.each_ref(), group));
    assert_eq!(add(&removed[0], 1), 1);
    lead(&removed, 1);
    hosts[0].remove_group(A).unwrap();
    assert!(removed[0].join().is_ok());
    let before = hosts[0].metrics();
    eventually("its messages are dropped", || hosts[0].metrics().messages_dropped > before.messages_dropped);
    assert_eq!((add(&removed[1], 1), add(&kept[0], 4)), (2, 4));
    assert_eq!(hosts[0].metrics().rejected_damaged + hosts[0].metrics().rejected_identity, 0);
    // A removal may overtake the creation.
    hosts[0].remove_group(GroupId(9)).unwrap();
    assert_eq!(hosts[0].groups(), [B]);

    crash(&hosts[0]);
    hosts[0] = machines[0].restart(&machines);
    assert_eq!(hosts[0].groups(), [B]);
    assert!(matches!(hosts[0].create_group(A, ALL), Err(GroupError::Removed(A))));
    assert!(matches!(hosts[0].join_group(GroupId(9)), Err(GroupError::Removed(_))));
    assert!(matches!(hosts[0].start::<Counter>(A), Err(GroupError::Removed(A))));
    hosts[0].remove_group(A).unwrap();
}

#[test]
fn a_group_that_halts_or_panics_stops_alone() {
    for machine in [1, 2].map(|id| Host::new(OLD, id)) {
        let host = machine.create_host(machine.setup(&[]));
        let [[halted], [panicked], [healthy]] = [0, 1, 2].map(|id| found::<Counter, 1>([&host], GroupId(id)));
        assert_eq!(halted.write(u64::MAX).wait(), Ok(u64::MAX));
        let fatal = halted.write(1).wait();
        assert!(matches!(fatal, Err(Error::Unknown(_))), "the command is committed: {fatal:?}");
        let Err(NodeError::Halted(cause)) = halted.join() else { panic!("not halted") };
        assert!(matches!(cause.downcast_ref(), Some(Halt::Panicked(_))));
        assert_eq!(halted.health().condition, Condition::Stopped);

        assert!(panicked.write(PANICS_IN_SNAPSHOT).wait().is_ok());
        eventually("the log is compacted", || (0..100).any(|_| panicked.write(0).wait().is_err()));
        assert!(matches!(panicked.join(), Err(NodeError::Panicked("machine"))));
        assert_eq!(healthy.write(3).wait(), Ok(3));
        crash(&host);
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn busy_groups_apply_each_write_once() {
    let (_machines, hosts) = three();
    let groups: Vec<[Service<Counter>; 3]> = (0..16).map(|id| found(hosts.each_ref(), GroupId(id))).collect();
    let mut sums = vec![Vec::new(); groups.len()];
    // Enough batches that the hosts pace their groups, unless the machine is slow.
    for round in 0..60 {
        let replies: Vec<_> =
            groups.iter().map(|replicas| [0, 1].map(|at| replicas[(round + at) % 3].write(1))).collect();
        for (sums, replies) in sums.iter_mut().zip(replies) {
            let results = replies.into_iter().map(|reply| reply.wait());
            sums.extend(results.filter(|it| !matches!(it, Err(Error::NotApplied(_)))).map(Result::ok));
        }
    }
    for (replicas, sums) in groups.iter().zip(sums) {
        let known: std::collections::BTreeSet<_> = sums.iter().flatten().collect();
        assert_eq!(known.len(), sums.iter().flatten().count());
        assert!((known.len() as u64..=sums.len() as u64).contains(&replicas[0].read(()).wait().unwrap()));
    }
}

#[test]
fn a_lagging_host_receives_snapshots() {
    let (machines, mut hosts) = three();
    let groups = [A, B].map(|group| found::<Shelf, 3>(hosts.each_ref(), group));
    groups.iter().for_each(|replicas| drop(read(&replicas[2])));
    crash(&hosts[2]);
    let last = [0, 1].map(|at| (0..20).map(|key| put(&groups[at][0], key, 1000 + at)).max().unwrap());
    hosts[2] = machines[2].restart(&machines);
    for (at, group) in [A, B].into_iter().enumerate() {
        let lagging = hosts[2].start::<Shelf>(group).unwrap();
        assert!(read(&lagging).values == read(&groups[at][0]).values);
        assert!(lagging.applied() >= last[at] && read(&lagging).values[&0].len() == 1000 + at);
    }
}

#[test]
fn an_unknown_host_replaces_a_member_of_one_group() {
    let (_machines, hosts) = three();
    let [moved, kept] = [A, B].map(|group| found::<Counter, 3>(hosts.each_ref(), group));
    assert_eq!(add(&moved[0], 2), 2);
    let machine = Host::new(OLD, 4);
    let host = machine.create_host(machine.setup(&[]));
    host.join_group(A).unwrap();
    let joiner = host.start::<Counter>(A).unwrap();
    eventually("the store is known", || joiner.joining_store().is_some());
    let (node, store) = (machine.id, joiner.joining_store().unwrap());
    let changes = [
        MemberChange::Add { node, store, address: machine.address().to_bytes() },
        MemberChange::Promote { node, replaces: Some(NodeId(3)) },
    ];
    eventually("it is added", || moved.iter().any(|it| it.change_members(changes.clone()).wait().is_ok()));
    let voters =
        || joiner.members().into_iter().filter(|it| it.status == raft::Status::Voter).map(|it| it.node.0);
    eventually("it votes", || voters().eq([1, 2, 4]) && joiner.members().len() == 3);
    assert_eq!(add(&joiner, 1), 3);
    // The other group still reaches the host that has left this one.
    eventually("all know it", || moved[..2].iter().all(|it| it.members().len() == 3));
    crash(&hosts[1]);
    assert_eq!((add(&kept[2], 1), add(&joiner, 1)), (1, 4));
    assert_eq!(hosts[0].metrics().rejected_identity, 0);
}

#[test]
fn hosts_meet_at_addresses_that_are_set_later() {
    let machines = [1, 2].map(|id| Host::new(OLD, id));
    let hosts = machines.each_ref().map(|machine| machine.create_host(machine.setup(&[])));
    let replicas = found::<Counter, 2>(hosts.each_ref(), A);
    // The second host learns the address from the connection.
    hosts[0].set_peer(NodeId(2), machines[1].address().socket.into()).unwrap();
    assert_eq!(add(&replicas[1], 1), 1);
}

#[test]
fn an_emptied_host_is_kept_out_of_its_groups() {
    let (machines, hosts) = three();
    let replicas = found::<Counter, 3>(hosts.each_ref(), A);
    assert_eq!(add(&replicas[2], 1), 1);
    crash(&hosts[2]);
    std::fs::remove_dir_all(machines[2].data()).unwrap();
    let emptied = machines[2].create_host(machines[2].setup(&machines));
    emptied.create_group(A, ALL).unwrap();
    let replica = emptied.start::<Counter>(A).unwrap();
    eventually("it is refused", || {
        matches!(
            replica.health().condition,
            Condition::Registering { rejection: Some((_, raft::Rejection::OtherStore)), .. }
        )
    });
}

#[test]
fn mistakes_with_groups_are_refused() {
    let (machine, host) = alone();
    assert!(matches!(host.start::<Counter>(A), Err(GroupError::Unknown(A))));
    let error = host.create_group(A, [NodeId(2)]).unwrap_err();
    assert!(error.to_string().contains("founders") && host.groups().is_empty(), "{error}");
    host.create_group(A, [NodeId(1)]).unwrap();
    assert!(matches!(host.create_group(A, ALL), Err(GroupError::Exists(A))));
    let mut config = host.config().clone();
    config.raft.max_command_bytes = 1 << 30;
    let error = host.start_with(A, config, Counter::default()).unwrap_err();
    assert!(error.to_string().contains("message_bytes"), "{error}");
    assert!(matches!(
        machine.setup(&[]).start_host(machine.data()),
        Err(StartError::Store(StoreError::Locked { .. }))
    ));
    assert_eq!(host.start::<Counter>(A).unwrap().write(1).wait(), Ok(1));

    crash(&host);
    assert!(matches!(host.create_group(B, ALL), Err(GroupError::Stopped)));
    assert!(matches!(host.start::<Counter>(A), Err(GroupError::Stopped)));
    assert!(matches!(
        machine.setup(&[]).create_host(machine.data()),
        Err(StartError::Store(StoreError::Exists { .. }))
    ));
    let error = machine.setup(&[]).start::<Counter>(machine.data()).unwrap_err();
    assert!(matches!(error, StartError::Store(StoreError::OfHost { .. })), "{error}");
}

#[test]
fn a_host_and_a_plain_node_refuse_each_other() {
    let machines = [1, 2].map(|id| Host::new(OLD, id));
    let (report, reports) = channel();
    let [for_host, for_node] = machines.each_ref().map(|machine| {
        let (mut setup, report) = (machine.setup(&machines), report.clone());
        setup.options.on_link_error = OnLinkError::new(move |error| _ = report.send(error));
        setup
    });
    let (_host, node) = (machines[0].create_host(for_host), machines[1].create(for_node));
    for peer in [NodeId(1), NodeId(2)] {
        let mut reports = std::iter::from_fn(|| reports.recv_timeout(Duration::from_secs(60)).ok());
        let error = reports.find(|error| error.peer == Some(peer)).unwrap();
        assert_eq!(error.kind, LinkErrorKind::OtherKind);
        assert!(error.to_string().starts_with("n1 is a host of many groups, but n2"), "{error}");
    }
    super::stop(&node);
    let error = machines[1].setup(&[]).start_host(machines[1].data()).unwrap_err();
    assert!(matches!(error, StartError::Store(StoreError::NotAHost { .. })), "{error}");
}

#[test]
fn groups_come_and_go_while_another_is_written() {
    let (_machine, host) = alone();
    let [steady] = found::<Counter, 1>([&host], A);
    let (is_done, writes) = (AtomicBool::new(false), AtomicU64::new(0));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                assert_eq!(steady.write(1).wait(), Ok(writes.fetch_add(1, Ordering::Relaxed) + 1));
            }
        });
        for group in (1..4).map(GroupId) {
            let [service] = found::<Counter, 1>([&host], group);
            let mut replies: Vec<_> = (0..100).map(|_| service.write(1)).collect();
            let first = replies.swap_remove(0).wait();
            let removed = host.remove_group(group);
            replies.into_iter().for_each(|reply| _ = reply.wait());
            is_done.store(group.0 == 3 || first.is_err() || removed.is_err(), Ordering::Relaxed);
            assert!(first.is_ok() && removed.is_ok() && service.join().is_ok());
        }
    });
    assert_eq!(host.groups(), [A]);
    steady.shutdown_gracefully();
    assert!(steady.join().is_ok());
}

#[cfg(feature = "tokio")]
#[test]
fn groups_stop_with_the_runtime_of_their_host() {
    let machine = Host::new(OLD, 1);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut setup = machine.setup(&[]);
    setup.options.runtime = quorate::driver::Runtime::Tokio(runtime.handle().clone());
    let host = machine.create_host(setup);
    let [[running], [stopped]] = [A, B].map(|group| found::<Counter, 1>([&host], group));
    assert_eq!(runtime.block_on(running.write(1)), Ok(1));
    stopped.shutdown();
    drop(runtime);
    assert!(matches!(running.join(), Err(NodeError::RuntimeStopped)) && stopped.join().is_ok());
    assert!(matches!(host.join(), Err(NodeError::RuntimeStopped)));
}
