//! Operating three replicas: requests at any node, graceful stops, replacement, health and events.

use std::time::Duration;

use quorate::driver::sagas::{
    Error, Event, Failure, Filter, Refusal, Report, Saga, Sagas, Setup, Status, Step,
};
use quorate::driver::service::{Condition, Location};
use quorate::id::NodeId;
use quorate::raft::{self, MemberChange};
use quorate::testing::simulation::{Fault, Sim, SimNode, SimNodes, Simulation};

use super::fixture::{HOUR, Log, done, eventually, needs_operator, ok, outcome, refusal, stop};
use super::replicated::{DIRECTORIES, create_stores, replica};
use super::{once, scripted};

const SECOND: Duration = Duration::from_secs(1);

/// Three nodes in the process of the test. The leader comes first.
pub(super) fn open_all<I>(saga: &Saga<I>, adjust: fn(usize, &mut Setup)) -> [Sagas; 3] {
    create_stores();
    let mut nodes = [0, 1, 2].map(|at| {
        let mut setup = replica(at).with(saga);
        adjust(at, &mut setup);
        setup.open(DIRECTORIES[at]).unwrap()
    });
    eventually(|| nodes.iter().all(|node| node.cluster().health().is_ready()).then_some(()));
    nodes.sort_by_key(|node| node.leader() != Some(node.health().node));
    nodes
}

/// The leader, and a follower.
pub(super) async fn roles(nodes: &SimNodes<Sagas>) -> (SimNode<Sagas>, SimNode<Sagas>) {
    let leader = nodes.retry(async |sagas| sagas.leader().ok_or("no leader")).await;
    (nodes.get(leader), nodes.get(NodeId(leader.0 % 3 + 1)))
}

/// A saga whose only step takes as many seconds as its input, and returns the number of its call.
pub(super) fn slow(sim: Sim, log: &Log) -> Saga<u32> {
    let log = log.clone();
    Saga::new("slow").pivot("a", move |step: Step<u32>| {
        log.add("called");
        async move {
            sim.sleep(step.input * SECOND).await;
            Ok(step.call_number())
        }
    })
}

#[test]
fn each_node_accepts_requests_from_its_start() {
    scripted(|sim| {
        let saga = Saga::<String>::new("s").blocking_pivot("a", done).signal::<u8>("go", HOUR);
        create_stores();
        let nodes = [0, 1, 2].map(|at| replica(at).with(&saga).open(DIRECTORIES[at]).unwrap());
        // No leader is elected yet, and no node knows the format of values.
        let runs = [0, 1, 2].map(|at| nodes[at].run(&saga, &at.to_string(), &"x".to_owned()));
        sim.block_on(sim.sleep(4 * SECOND));
        for (at, run) in runs.into_iter().enumerate() {
            let key = at.to_string();
            let other = &nodes[(at + 1) % 3];
            assert!(matches!(outcome(other.start(&saga, &key, &"y".to_owned())), Err(Error::KeyInUse(_))));
            assert_eq!(ok(other.start_or_get(&saga, &key, &"y".to_owned())).input::<String>().unwrap(), "x");
            assert_eq!(refusal(other.cancel(&key)), Refusal::PastPivot);
            let signalled = sim.now();
            ok(other.signal(&key, "go", &7_u8));
            let report = ok(run);
            assert!(sim.now() < signalled + SECOND / 2, "the leader reports the end at once");
            assert_eq!(report.result::<u8>("go").unwrap(), 7);
            assert_ne!(report.state().progress.input[0], quorate::wire::VERSION, "the value is not postcard");
        }
    });
}

#[test]
fn a_burst_and_a_long_list_pass_through_a_follower() {
    crate::scenario(0..1).run(async |_| {
        let saga = Saga::<String>::new("s").sleep("later", HOUR);
        let [_leader, follower, _other] = open_all(&saga, |_, setup| {
            setup.options.limits.messages_out = 400;
            setup.options.limits.message_bytes = 200_000;
            setup.config.max_saga_bytes = 20_000;
            let raft = setup.raft.as_mut().unwrap();
            raft.max_command_bytes = 90_000;
            raft.max_append_bytes = 90_000;
            raft.max_chunk_bytes = 90_000;
            raft.max_append_entries = 64;
        });
        let input = |key| "x".repeat(if key < 20 { 15_000 } else { 1 });
        let starts: Vec<_> =
            (0..600).map(|key| follower.start(&saga, &key.to_string(), &input(key))).collect();
        let started: Vec<_> = starts.into_iter().map(|start| ok(start).id()).collect();
        for limit in [0, 7, 300, usize::MAX] {
            let listed: Vec<_> = ok(follower.list(Filter::All, None, limit)).iter().map(Report::id).collect();
            assert_eq!(listed, started[..limit.min(started.len())]);
        }
        assert!(matches!(
            refusal(follower.start(&saga, "huge", &"x".repeat(300_000))),
            Refusal::TooLarge { .. }
        ));
    });
}

#[test]
fn a_follower_names_the_leader_while_a_member_is_old() {
    scripted(|_| {
        let saga = Saga::new("s").blocking_pivot("a", done);
        let [leader, follower, _other] =
            open_all(&saga, |at, setup| setup.max_level = if at == 0 { 1 } else { 2 });
        let refused = outcome(follower.start(&saga, "a", &()));
        assert!(
            matches!(refused, Err(Error::NotLeader { leader: named }) if named == leader.leader()),
            "{refused:?}"
        );
        assert_eq!(refusal(leader.get("a")), Refusal::UnknownKey);
    });
}

#[test]
fn a_wait_survives_the_leader_but_not_the_majority() {
    scripted(|sim| {
        let saga = Saga::new("s").signal::<u8>("go", HOUR);
        let [leader, second, third] = open_all(&saga, |_, _| {});
        let [first_run, second_run] = ["a", "b"].map(|key| second.run(&saga, key, &()));
        ok(second.get("b"));
        leader.shutdown_now();
        ok(third.get("a"));
        ok(third.signal("a", "go", &1_u8));
        assert_eq!(ok(first_run).status(), Status::Completed);

        third.shutdown_now();
        assert!(matches!(outcome(second_run), Err(Error::Unknown)));
        assert!(matches!(outcome(second.start(&saga, "c", &())), Err(Error::NotLeader { leader: None })));
        assert_eq!(second.cluster().health().condition, Condition::NoLeader);
        let begun = sim.now();
        stop(second);
        assert!(sim.now() < begun + SECOND, "a node without a majority stops at once");
    });
}

#[test]
fn a_graceful_stop_fails_no_request_and_repeats_no_call() {
    scripted(|sim| {
        let log = Log::default();
        let saga = slow(sim, &log);
        let [leader, second, third] = open_all(&saga, |_, _| {});
        let mut runs = vec![second.run(&saga, "running", &1)];
        log.await_lines(1);
        leader.shutdown();
        assert_eq!(leader.cluster().health().condition, Condition::Stopping);
        let stop_ends = sim.now() + 3 * SECOND / 2;
        while sim.now() < stop_ends {
            runs.push([&second, &third][runs.len() % 2].run(&saga, &runs.len().to_string(), &0));
            sim.block_on(sim.sleep(SECOND / 100));
        }
        // No election timeout has passed since the end of the step.
        assert!(second.leader().is_some_and(|new| new != leader.health().node));
        leader.join().unwrap();
        assert_eq!(leader.cluster().health().condition, Condition::Stopped);
        runs.into_iter().for_each(|run| assert_eq!(ok(run).result::<u32>("a").unwrap(), 1));
    });
}

#[test]
fn a_step_that_outlasts_seven_stops_counts_no_restart() {
    scripted(|sim| {
        let log = Log::default();
        let saga = slow(sim, &log);
        create_stores();
        let open = |at: usize| replica(at).with(&saga).open(DIRECTORIES[at]).unwrap();
        let mut nodes = [0, 1, 2].map(open);
        ok(nodes[0].start(&saga, "a", &10));
        for calls in 1..=7 {
            log.await_lines(calls);
            let at = nodes.iter().position(|node| node.leader() == Some(node.health().node)).unwrap();
            let old = nodes[at].leader();
            stop(nodes[at].clone());
            let new = nodes[(at + 1) % 3].leader();
            assert!(new.is_some() && new != old, "the leadership is transferred");
            nodes[at] = open(at);
        }
        let report = ok(nodes[0].wait("a"));
        assert_eq!((report.result::<u32>("a").unwrap(), report.state().steps[0].restarts), (8, 0));
    });
}

#[test]
fn a_stop_of_all_nodes_records_the_running_step() {
    scripted(|sim| {
        let log = Log::default();
        let saga = slow(sim, &log);
        let nodes = open_all(&saga, |_, _| {});
        ok(nodes[0].start(&saga, "a", &3));
        log.await_lines(1);
        nodes.iter().rev().for_each(Sagas::shutdown);
        nodes.into_iter().for_each(stop);
        let nodes = [0, 1, 2].map(|at| replica(at).with(&saga).open(DIRECTORIES[at]).unwrap());
        assert_eq!(ok(nodes[0].wait("a")).result::<u32>("a").unwrap(), 1);
    });
}

#[test]
fn a_start_is_busy_until_the_leader_has_its_definition() {
    scripted(|_| {
        let [old, new, unknown] =
            ["old", "new", "unknown"].map(|name| Saga::<()>::new(name).blocking_pivot("a", done));
        let [leader, second, third] = open_all(&old, |_, _| {});
        let upgraded = [second, third].map(|node| {
            let at = usize::try_from(node.health().node.0 - 1).unwrap();
            stop(node);
            let node = replica(at).with(&old).with(&new).open(DIRECTORIES[at]).unwrap();
            eventually(|| node.cluster().health().is_ready().then_some(()));
            node
        });
        assert!(matches!(outcome(upgraded[0].start(&new, "a", &())), Err(Error::Busy)));
        assert_eq!(refusal(upgraded[0].start(&unknown, "a", &())), Refusal::UnknownPlan);
        stop(leader);
        assert_eq!(ok(upgraded[0].run(&new, "a", &())).status(), Status::Completed);
    });
}

#[test]
fn a_forwarded_request_has_the_time_of_the_leader() {
    crate::scenario(0..1).run(async |sim| {
        let saga = Saga::new("s").sleep("later", HOUR);
        let nodes = sim.sagas(3, &saga);
        nodes.retry(async |sagas| sagas.start(&saga, "a", &()).await).await;
        let (leader, follower) = roles(&nodes).await;
        let status = async |sagas: &Sagas| sagas.start(&saga, "a", &()).await.unwrap().status();
        for (ahead, expected) in [(&follower, Status::Running), (&leader, Status::Completed)] {
            sim.inject(Fault::ClockAhead(ahead.host(), 2 * HOUR));
            follower.call(&status).await.unwrap();
            sim.sleep(2 * SECOND).await;
            assert_eq!(follower.call(&status).await, Ok(expected));
        }
    });
}

#[test]
fn a_stuck_saga_is_an_event_and_a_metric() {
    scripted(|_| {
        let ship =
            |step: Step<bool>| if step.input { Ok(()) } else { Err(Failure::refused("no such street")) };
        let saga = Saga::new("s").blocking_pivot("pay", done).blocking_retriable("ship", ship);
        let [leader, follower, _other] = open_all(&saga, |_, _| {});
        let alone = Setup::new().with(&saga).open("/alone").unwrap();
        for (caller, runner) in [(&follower, leader), (&alone, alone.clone())] {
            ok(caller.run(&saga, "good", &true));
            needs_operator(caller.run(&saga, "bad", &false));
            let numbers = runner.statistics();
            assert_eq!(
                (numbers.open, numbers.needing_operator, numbers.completed, numbers.calls),
                (Some(1), Some(1), 1, 4)
            );
            assert!(runner.cluster().health().is_ready());
            assert!(runner.to_prometheus().contains("# TYPE quorate_sagas_completed_total counter"));
            stop(runner.clone());
            let mut events = std::iter::from_fn(|| runner.cluster().next_event());
            assert!(events.any(|event| {
                matches!(event, Event::NeedsOperator { key, description } if key == "bad" && description.contains("street"))
            }));
        }
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn sagas_survive_the_replacement_of_every_replica() {
    const SAGAS: u32 = 24;
    const FROM_SNAPSHOT: &str = "a new replica restores a snapshot";
    Simulation::new(0..6).must_reach([FROM_SNAPSHOT]).run(async |sim| {
        let saga = Saga::<u32>::new("s").blocking_pivot("a", done).signal::<u8>("go", HOUR);
        let nodes = sim.sagas(3, &saga);
        for key in 0..SAGAS {
            nodes.retry(async |sagas| sagas.start(&saga, &key.to_string(), &key).await).await;
            if key % 2 == 0 {
                nodes.retry(async |sagas| sagas.signal(&key.to_string(), "go", &1_u8).await).await;
            }
        }
        for lost in nodes.all() {
            lost.destroy();
            let new = if lost.id() == NodeId(2) {
                sim.with_faults(replace(&nodes, lost.id())).await
            } else {
                replace(&nodes, lost.id()).await
            };
            if new.call(async |sagas| sagas.cluster().health().status.snapshots_restored > 0).await
                == Ok(true)
            {
                sim.count(FROM_SNAPSHOT);
            }
        }
        for key in 0..SAGAS {
            let report = nodes.retry(async |sagas| sagas.signal(&key.to_string(), "go", &1_u8).await).await;
            assert_eq!((report.status(), report.input::<u32>().unwrap()), (Status::Completed, key));
        }
    });
}

#[test]
fn a_leader_with_a_rotten_disk_replaces_a_follower() {
    const KEY: &str = "the first saga";
    const ROTTEN: &str = "a snapshot is rotten";
    Simulation::new(0..6).must_reach([ROTTEN]).run(async |sim| {
        let saga = Saga::new("s").sleep("later", HOUR);
        let nodes = sim.sagas(3, &saga);
        for key in std::iter::once(KEY.to_owned()).chain((0..24).map(|key| key.to_string())) {
            nodes.retry(async |sagas| sagas.start(&saga, &key, &()).await).await;
        }
        sim.sleep(SECOND).await;
        let (leader, lost) = roles(&nodes).await;
        // The seed draws the limits that decide whether the saga is in a snapshot, or in the log.
        for path in leader.files("/data").unwrap() {
            let bytes = leader.read_file(&path).unwrap();
            let Some(offset) = bytes.windows(KEY.len()).position(|it| it == KEY.as_bytes()) else { continue };
            if path.extension().is_some_and(|it| it == "snap") {
                sim.count(ROTTEN);
            }
            leader.flip_bit(path, offset).unwrap();
        }
        lost.destroy();
        replace(&nodes, lost.id()).await;
        assert_eq!((leader.starts(), leader.last_error()), (1, None));
        leader.destroy();
        assert_eq!(nodes.retry(async |sagas| sagas.get(KEY).await).await.id().0, 1);
    });
}

/// Gives the vote of `lost` to a new node, and returns that node once the change is committed.
async fn replace(nodes: &SimNodes<Sagas>, lost: NodeId) -> SimNode<Sagas> {
    let joiner = nodes.add();
    let node = joiner.id();
    let address = Location::try_from(joiner.address()).unwrap().to_bytes();
    let store = nodes
        .retry(async |sagas| {
            sagas.cluster().joining_store().filter(|_| sagas.health().node == node).ok_or("it does not join")
        })
        .await;
    let change = async |sagas: &Sagas| -> Result<(), Box<dyn std::error::Error>> {
        let cluster = sagas.cluster();
        let address = address.clone();
        match cluster.members().iter().find(|member| member.node == node).map(|member| member.status) {
            None => {
                let promote = MemberChange::Promote { node, replaces: Some(lost) };
                cluster.change_members([MemberChange::Add { node, store, address }, promote]).await?;
                Err("it has no vote yet".into())
            }
            // This changes nothing, but succeeds only after the promotion is committed.
            Some(raft::Status::Voter) => {
                Ok(cluster.change_members([MemberChange::Move { node, address }]).await?)
            }
            Some(status) => Err(format!("it is {status:?}").into()),
        }
    };
    nodes.retry(change).await;
    joiner
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn many_waits_are_renewed_soon_after_a_change_of_the_leader() {
    const BATCHES: usize = 4;
    const BATCH: usize = 1000;
    once(|sim| {
        let saga = Saga::<()>::new("s").signal::<()>("go", HOUR);
        let [leader, follower, _other] = open_all(&saga, |_, _| {});
        let mut runs = Vec::new();
        for batch in 0..BATCHES {
            runs.extend((0..BATCH).map(|at| follower.run(&saga, &(batch * BATCH + at).to_string(), &())));
            sim.block_on(sim.sleep(SECOND));
        }
        stop(leader);
        // Wherever the renewals begin, one of these waits is among the last.
        let samples: Vec<_> = runs.into_iter().enumerate().step_by(BATCH / 2).collect();
        for (key, _) in &samples {
            ok(follower.signal(&key.to_string(), "go", &()));
        }
        let ended = sim.now();
        for (_, run) in samples {
            assert_eq!(ok(run).status(), Status::Completed);
        }
        assert!(sim.now() - ended < SECOND, "{:?}", sim.now() - ended);
    });
}
