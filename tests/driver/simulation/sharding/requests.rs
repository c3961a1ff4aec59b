//! Requests of clients that meet timeouts, limits and stops.

use std::time::Duration;

use quorate::driver::NodeError;
use quorate::driver::sharding::{Error, Setup};
use quorate::id::{ClusterId, NodeId};
use quorate::replicated::Cause;
use quorate::testing::simulation::Fault;

use super::fixture::{Fixture, PATIENCE, eventually, launch, patient, scenario, setup_of, sleep};
use super::journals::{Journals, Name, append, append_slowly};

/// With two nodes and one replica, these journals are on node 1 and on node 2.
const NEAR: Name = 0;
const FAR: Name = 200;
const STOPPED: Error = Error::NotApplied(Cause::Stopped);
/// Long enough for a request between healthy nodes, and shorter than any timeout.
const MOMENT: Duration = Duration::from_millis(200);
const SHORT_TIMEOUT: Duration = Duration::from_secs(3);

#[test]
fn a_command_whose_attempts_time_out_runs_once() {
    scenario(|_| {
        let node = Fixture::new(2, |setup| setup.goals.replicas = 1).node(1);
        for name in [NEAR, FAR] {
            assert_eq!(node.run(|node| node.write(append_slowly(name, Duration::from_millis(2500)))), Ok(1));
            assert_eq!(node.append(name), Ok(2));
        }
    });
}

#[test]
fn a_replica_in_a_minority_answers_no_read_of_another_node() {
    scenario(|sim| {
        let fixture = Fixture::new(3, |setup| setup.goals.max_moves = 0);
        // Node 4 has no replica, and reaches only node 1.
        let reader = fixture.join();
        for (one, other) in [(1, 2), (1, 3), (4, 2), (4, 3)] {
            sim.inject(Fault::Cut(NodeId(one).into(), NodeId(other).into()));
        }
        assert_eq!(fixture.node(2).append(NEAR), Ok(1));
        let read = reader.with(|node| node.read(NEAR).wait_timeout(PATIENCE / 20));
        let read = read.expect_err("a stale replica has answered");
        sim.heal_all();
        assert_eq!(read.wait(), Ok(vec![0]));
    });
}

#[test]
fn an_answer_from_before_a_restart_completes_no_call() {
    const READS: usize = 64;
    const EMPTY: Name = NEAR + 1;
    scenario(|sim| {
        let fixture: Fixture = Fixture::with_program(2, |boot| {
            let mut setup = setup_of(boot);
            setup.goals.max_moves = 0;
            if !boot.is_first() {
                // The first attempt of each request outlasts the pause of node 2.
                setup.timing.heartbeat_interval = PATIENCE / 8;
            }
            launch(boot, setup)
        });
        let reader = fixture.join();
        reader.sealed_identity();
        assert_eq!(reader.append(NEAR), Ok(1));

        // Node 1 holds the reads of both runs until its group has a majority again.
        sim.inject(Fault::Pause(NodeId(2).into()));
        reader.with(|node| (0..READS).for_each(|_| drop(node.read(EMPTY))));
        sleep(MOMENT);
        fixture.kill(3);
        fixture.start(3);
        let reads: Vec<_> = reader.with(|node| (0..READS).map(|_| node.read(NEAR)).collect());
        sleep(PATIENCE / 20);
        sim.heal_all();
        for read in reads {
            assert_eq!(read.wait(), Ok(vec![0]), "a read has got the answer to another one");
        }
    });
}

#[test]
fn requests_end_with_a_timeout_a_limit_or_the_node() {
    const LIMIT: usize = 64;
    const TIMEOUT: Duration = Duration::from_secs(3);
    scenario(|sim| {
        let fixture = Fixture::new(2, |setup| {
            setup.goals.replicas = 1;
            setup.service.config.max_pending_requests = LIMIT;
            setup.timing.request_timeout = TIMEOUT;
        });
        let node = fixture.node(1);
        assert_eq!(node.append(FAR), Ok(1));
        fixture.kill(2);
        node.with(|node| {
            let sent: Vec<_> = (1..LIMIT).map(|_| node.write(append(FAR))).collect();
            sleep(MOMENT);
            let unsent = node.write(append(FAR));
            let excess = node.read(FAR);
            let rest = node.rest();
            node.shutdown_now();
            node.join().unwrap();
            sent.into_iter().for_each(|reply| assert_eq!(reply.wait(), Err(Error::Unknown(Cause::Stopped))));
            assert_eq!(unsent.wait(), Err(STOPPED));
            assert_eq!(excess.wait(), Err(Error::NotApplied(Cause::Full)));
            assert_eq!(rest.wait(), Err(STOPPED));
            assert_eq!(node.write(append(NEAR)).wait(), Err(STOPPED));
            assert_eq!(node.write_here(append(NEAR)).wait(), Err(STOPPED));
        });

        // Without the map there is no session, so the write is never sent.
        eventually("the node has restarted", || node.0.starts() == 2);
        let began = sim.now();
        assert_eq!(node.append(NEAR), Err(Error::NotApplied(Cause::TimedOut)));
        assert!((TIMEOUT..TIMEOUT + MOMENT).contains(&(sim.now() - began)));
        assert_eq!(node.length(FAR), Err(Error::NotApplied(Cause::TimedOut)));
    });
}

#[test]
fn workload_with_a_dead_group() {
    const LIMIT: usize = 64;
    scenario(|sim| {
        let fixture = Fixture::new(2, |setup| {
            setup.goals.replicas = 1;
            setup.service.config.max_pending_requests = LIMIT;
            setup.timing.request_timeout = SHORT_TIMEOUT;
        });
        let node = fixture.node(1);
        assert_eq!(node.append(FAR), Ok(1));
        let host = NodeId(2).into();
        sim.inject(sim.pick(&[Fault::PowerCut(host), Fault::Isolate(host), Fault::Pause(host)]));
        for round in 1..=20 {
            node.with(|node| (0..LIMIT).for_each(|_| drop(node.write(append(FAR)))));
            assert_eq!(node.append(NEAR), Ok(round), "the dead group has taken every slot");
            sleep(MOMENT);
        }
        sim.heal_all();
        eventually("the group has its slots back", || node.append(FAR).is_ok());
    });
}

#[test]
fn a_clean_stop_finishes_accepted_writes() {
    scenario(|_| {
        let fixture = Fixture::new(2, |setup| setup.goals.replicas = 1);
        fixture.node(1).with(|node| {
            let here = node.write_here(append_slowly(NEAR, MOMENT));
            (0..20).for_each(|_| drop(node.write(append(FAR))));
            node.shutdown();
            assert_eq!(node.write_here(append(NEAR)).wait(), Err(STOPPED));
            node.join().unwrap();
            assert_eq!(here.wait(), Ok(1));
        });
        assert_eq!(fixture.node(2).length(FAR), Ok(20));
    });
}

#[test]
fn a_clean_stop_reports_the_writes_that_nobody_awaits() {
    scenario(|_| {
        let fixture = Fixture::new(2, |_| {});
        fixture.kill(2);
        fixture.node(1).with(|node| {
            drop(node.write(append(NEAR)));
            let _held = node.write(append(NEAR));
            node.shutdown();
            assert!(matches!(node.join(), Err(NodeError::Unfinished { count: 1, .. })));
        });
    });
}

#[test]
fn a_clean_stop_reports_abandoned_writes_to_this_node() {
    scenario(|_| {
        let fixture = Fixture::new(2, |_| {});
        let node = fixture.node(1);
        // Only the second of these writes is both unfinished and abandoned.
        node.with(|node| drop(node.write_here(append(NEAR))));
        eventually("the first write has run", || node.length(NEAR) == Ok(1));
        fixture.kill(2);
        node.with(|node| {
            drop(node.write_here(append(NEAR)));
            let _held = node.write_here(append(NEAR));
            drop(node.read_here(NEAR));
            node.shutdown();
            assert!(matches!(node.join(), Err(NodeError::Unfinished { count: 1, .. })));
        });
    });
}

#[test]
fn dropping_the_last_handle_finishes_accepted_writes() {
    // A supervisor would hold a handle, so these nodes run on the simulated host of the test.
    scenario(|_| {
        let founders = [(NodeId(1), "localhost:7101"), (NodeId(2), "localhost:7102")];
        let setup = |id| patient(Setup::new(ClusterId(1), NodeId(id), founders));
        let start = |id| setup(id).start::<Journals>(format!("/{id}"));
        (1..=2).for_each(|id| setup(id).create(format!("/{id}")).unwrap());
        let [node, other] = [1, 2].map(|id| start(id).unwrap());
        node.ready().wait().unwrap();
        let replies: Vec<_> = (0..10).map(|_| node.write(append_slowly(NEAR, MOMENT / 10))).collect();
        drop(node);
        replies.into_iter().for_each(|reply| _ = reply.wait().unwrap());
        sleep(5 * MOMENT);
        let _restarted = start(1).expect("the node has released its store");
        assert_eq!(other.read(NEAR).wait().unwrap().len(), 10);
    });
}

#[test]
fn a_local_read_waits_until_its_replica_has_caught_up() {
    scenario(|_| {
        let fixture = Fixture::new(2, |_| {});
        let node = fixture.node(1);
        assert_eq!(node.append(NEAR), Ok(1));
        (1..=2).for_each(|id| fixture.kill(id));
        fixture.start(1);
        let early = node.with(|node| node.read_caught_up(NEAR).wait_timeout(PATIENCE / 20));
        let early = early.expect_err("a replica has answered before it caught up");
        fixture.start(2);
        assert_eq!(node.run(|_| early), Ok(vec![0]));
        fixture.kill(2);
        assert_eq!(node.run(|node| node.read_caught_up(NEAR)), Ok(vec![0]));
    });
}

#[test]
fn a_write_here_with_a_lost_reply_is_not_repeated() {
    scenario(|sim| {
        let node = Fixture::new(3, |setup| setup.service.config.request_timeout = SHORT_TIMEOUT).node(1);
        assert_eq!(node.run(|node| node.write_here(append(NEAR))), Ok(1));
        sleep(MOMENT);
        sim.inject(Fault::DropIncoming(node.0.host()));
        let result = node.run(|node| node.write_here(append(NEAR)));
        assert!(matches!(result, Err(Error::Unknown(_))), "{result:?}");
        sim.heal_all();
        assert_eq!(node.length(NEAR), Ok(2));
    });
}

#[test]
fn a_write_that_waits_for_the_local_disk_is_unknown() {
    scenario(|sim| {
        let node = Fixture::new(1, |setup| setup.timing.request_timeout = SHORT_TIMEOUT).node(1);
        assert_eq!(node.append(NEAR), Ok(1));
        sim.inject(Fault::HungDisk(node.0.host()));
        assert_eq!(node.append(NEAR), Err(Error::Unknown(Cause::TimedOut)));
        sim.heal_all();
        sleep(MOMENT);
        assert_eq!(node.length(NEAR), Ok(2));
    });
}

#[test]
fn a_session_is_opened_once_the_map_returns() {
    scenario(|_| {
        let fixture = Fixture::new(2, |setup| setup.timing.request_timeout = SHORT_TIMEOUT);
        let node = fixture.node(1);
        (1..=2).for_each(|id| fixture.kill(id));
        fixture.start(1);
        assert_eq!(node.append(NEAR), Err(Error::NotApplied(Cause::TimedOut)));
        sleep(SHORT_TIMEOUT);
        fixture.start(2);
        eventually("a write succeeds", || node.append(NEAR).is_ok());
    });
}

#[test]
fn a_clean_stop_delays_no_write_by_a_timeout() {
    scenario(|sim| {
        let fixture = Fixture::new(3, |setup| setup.goals.max_moves = 0);
        // This node has no replica, so it asks the leader first.
        let writer = fixture.join();
        writer.append(NEAR).unwrap();
        let group = writer.owner(NEAR);
        let leader = writer.with(|node| node.leader_of(group)).unwrap();
        let mut writes = Vec::new();
        for number in 0..60 {
            if number == 5 {
                sim.inject(Fault::Stop(fixture.node(leader.0).0.host()));
            }
            let node = writer.0.clone();
            writes.push(sim.spawn(async move {
                let began = sim.now();
                sim.block_on(node.call(async |node| node.write(append(NEAR)).await)).unwrap().unwrap();
                sim.now() - began
            }));
            sleep(Duration::from_millis(2));
        }
        let delays: Vec<_> = writes.into_iter().map(|write| sim.block_on(write).unwrap()).collect();
        assert!(delays.iter().all(|delay| *delay < MOMENT), "{delays:?}");
    });
}
