//! Requests of operators, and their mistakes.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use quorate::driver::Pending;
use quorate::driver::sharding::{Error, Node, Objection};
use quorate::id::{GroupId, NodeId};
use quorate::replicated::Cause;
use quorate::sharding::{MAP, MapError, Obstacle};
use quorate::testing::simulation::Fault;

use super::fixture::{Fixture, Load, Member, eventually, launch, patient, scenario, sleep};
use super::journals::{ALARM, Journals, key};

#[track_caller]
fn objection(node: &Member, request: fn(&Node<Journals>) -> Pending<(), Error>) -> Objection {
    match node.run(request) {
        Err(Error::Refused(objection)) => objection,
        other => panic!("expected a refusal, got {other:?}"),
    }
}

#[test]
fn mistakes_of_operators_are_refused() {
    scenario(|_| {
        let fixture = Fixture::new(3, |setup| setup.goals.max_moves = 0);
        let node = fixture.node(1);
        assert_eq!(objection(&node, |it| it.drain(NodeId(9))), Objection::Map(MapError::NoNode(NodeId(9))));
        let no_group = objection(&node, |it| it.move_shard(key(0), GroupId(99)));
        assert_eq!(no_group, Objection::Map(MapError::NoGroup(GroupId(99))));
        assert_eq!(objection(&node, |it| it.merge(key(7))), Objection::Map(MapError::CannotMerge(key(7))));
        let too_few = objection(&node, |it| it.drain(NodeId(2)));
        assert_eq!(too_few.to_string(), "2 nodes would remain for 3 replicas: add a node first");

        fixture.join();
        node.run(|it| it.drain(NodeId(2))).unwrap();
        assert!(matches!(
            objection(&node, |it| it.drain(NodeId(3))),
            Objection::TooFewNodes { remaining: 2, .. }
        ));
        let progress = node.run(Node::progress).unwrap();
        assert_eq!(progress.leaving, [NodeId(2)]);
        assert!(!progress.is_at_rest());
        node.run(|it| it.cancel_drain(NodeId(2))).unwrap();
        assert_eq!(objection(&node, |it| it.remove(NodeId(2))), Objection::NodeIsUp(NodeId(2)));
        assert_eq!(node.rest().leaving, []);
    });
}

#[test]
fn a_removal_whose_answer_is_lost_is_not_called_refused() {
    scenario(|sim| {
        let fixture = Fixture::new(3, |setup| setup.goals.max_moves = 0);
        let operator = fixture.join();
        let leader = fixture.node(operator.with(|node| node.leader_of(MAP)).unwrap().0);
        let absent = NodeId(leader.0.id().0 % 3 + 1);
        fixture.kill(absent.0);
        eventually("the node is silent", || leader.run(Node::progress).unwrap().silent == [absent]);

        // The first attempt runs. The node has returned before an answer reaches the operator.
        let deafness = Fault::DropIncoming(operator.0.host());
        sim.inject(deafness);
        let removal = sim.spawn(async move { operator.run(|node| node.remove(absent)) });
        eventually("the node is being removed", || leader.layout().node(absent).unwrap().is_draining);
        fixture.start(absent.0);
        sleep(Duration::from_secs(10));
        sim.heal(deafness);
        assert_eq!(sim.block_on(removal), Ok(Err(Error::Unknown(Cause::TimedOut))));
    });
}

#[test]
fn an_operator_removes_a_node_that_lost_its_disk() {
    scenario(|sim| {
        sim.tolerate_node_errors();
        let restarts = AtomicU32::new(0);
        let fixture: Fixture = Fixture::with_program(3, move |boot| {
            let setup = patient(boot.service_setup());
            if boot.is_first() {
                return launch(boot, setup);
            }
            // The node returns with an empty directory: first as a founder, and then as a joining node.
            let (directory, setup) = match restarts.fetch_add(1, Relaxed) {
                0 => ("/founder", setup),
                _ => ("/joining", setup.joining()),
            };
            setup.create(directory)?;
            Ok(setup.start(directory)?)
        });
        let assert_refused = || {
            fixture.start(3);
            fixture.node(3).with(|emptied| {
                assert_eq!(emptied.ready().wait(), Err(Error::Refused(Objection::IdInUse(NodeId(3)))));
                assert!(emptied.join().unwrap_err().to_string().contains("join under a new id"));
                assert!(emptied.health().iter().all(|(group, _)| *group == MAP));
            });
            fixture.kill(3);
        };
        let node = fixture.node(1);
        fixture.kill(3);
        assert_refused();

        let load = Load::start(&fixture);
        fixture.join();
        eventually("the node is silent", || node.run(|node| node.remove(NodeId(3))).is_ok());
        node.rest();
        assert!(node.layout().is_removed(NodeId(3)));
        assert_eq!(node.layout().voters(), [1, 2, 4].map(NodeId));
        load.verify(&node);
        assert_refused();
    });
}

#[test]
fn progress_names_the_obstacle_of_a_move() {
    scenario(|_| {
        let node = Fixture::new(2, |setup| setup.goals.replicas = 1).node(1);
        node.stop_balancing();
        node.append(ALARM).unwrap();
        let [from, to] = [ALARM, 0].map(|name| node.owner(name));
        node.run(|node| node.move_shard(key(ALARM), to)).unwrap();
        eventually("the obstacle is known", || {
            node.run(Node::progress).unwrap().obstacles == [(from, Obstacle::LogTime)]
        });
        assert!(node.rest().to_string().contains("implement Keyed::expiring"));
        assert_eq!(node.owner(ALARM), from);
        assert_eq!(node.length(ALARM), Ok(1));
    });
}

#[test]
fn concurrent_drains_leave_enough_nodes() {
    scenario(|sim| {
        let node = Fixture::new(4, |setup| setup.goals.max_moves = 0).node(1);
        let results = node
            .with(|it| sim.block_on(sim.concurrently(4, async |at| it.drain(NodeId(at as u64 + 1)).await)));
        let refused =
            results.iter().filter(|it| matches!(it, Err(Error::Refused(Objection::TooFewNodes { .. }))));
        assert_eq!(refused.count(), 3, "{results:?}");
        assert_eq!(node.run(Node::progress).unwrap().leaving.len(), 1);
    });
}
