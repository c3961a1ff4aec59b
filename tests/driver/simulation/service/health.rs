//! The health of a node beside a dead member, and during a slow start.

use std::net::SocketAddr;
use std::sync::mpsc::channel;

use quorate::driver::service::{Condition, Obstacle, Setup};
use quorate::driver::{LinkErrorKind, OnLinkError, Resolver};
use quorate::id::{ClusterId, NodeId};
use quorate::testing::simulation::Fault;

use super::fixture::{
    Bulky, Counter, ELECTION, HANG, PARTS, SECOND, cluster, create, elected, health, scripted,
};

#[test]
fn a_leader_shows_the_lag_and_the_silence_of_a_dead_member() {
    const WRITES: u64 = 5;
    scripted(async |sim| {
        let [leader, dead, other] = elected(sim, &sim.service::<Counter>(3)).await;
        let members = health(&leader).await.members;
        assert!(members.iter().all(|member| member.is_live == Some(true) && member.lag == Some(0)));
        let stopped = dead.call(async |service| {
            sim.inject(Fault::Stop(dead.host()));
            service.join_async().await.unwrap();
            service.health()
        });
        let stopped = stopped.await.unwrap();
        assert_eq!((stopped.condition, stopped.status.leader), (Condition::Stopped, None));

        for sum in 1..=WRITES {
            assert_eq!(leader.call(async |service| service.write(1).await).await, Ok(Ok(sum)));
        }
        sim.sleep(5 * SECOND / 2).await;
        let report = health(&leader).await;
        assert!(report.is_ready());
        assert!(report.members.iter().all(|member| member.is_live == Some(member.node != dead.id())));
        let member = report.members.iter().find(|member| member.node == dead.id()).unwrap();
        // The comparison of the responses has added two entries.
        assert_eq!(member.lag, Some(WRITES + 2));
        assert_eq!(member.last_contact.unwrap().as_secs(), 2);
        assert_eq!(member.waits_for, Some(Obstacle::Contact));
        assert!(report.to_string().contains(&format!("{}: voter, silent", member.node)), "{report}");

        let page = report.to_prometheus();
        let labels = format!("cluster=\"1\",node=\"{}\"", report.node.0);
        for sample in [
            format!("quorate_ready{{{labels}}} 1"),
            format!("quorate_condition{{{labels},condition=\"ready\"}} 1"),
            format!("quorate_term{{{labels}}} {}", report.status.term.0),
            format!("quorate_member_live{{{labels},member=\"{}\"}} 0", member.node.0),
            format!("quorate_batches_total{{{labels}}} {}", report.metrics.batches),
        ] {
            assert!(page.lines().any(|line| line == sample), "{sample} in {page}");
        }

        sim.inject(Fault::Stop(other.host()));
        sim.sleep(ELECTION).await;
        assert_eq!(health(&leader).await.condition, Condition::NoLeader);
    });
}

#[test]
fn health_answers_while_a_snapshot_is_loading() {
    scripted(async |sim| {
        let node = cluster::<Bulky>(sim, 1, Bulky::configure).any();
        assert_eq!(node.call(async |service| service.write(Bulky::large_command()).await).await, Ok(Ok(())));
        sim.sleep(SECOND).await;
        assert_eq!(health(&node).await.status.snapshots_saved, 1);
        sim.inject(Fault::Kill(node.host()));
        sim.heal_all();
        node.started().await;

        sim.sleep(SECOND).await;
        let condition = health(&node).await.condition;
        let Condition::Loading(chunks) = condition else { panic!("{condition}") };
        assert!(chunks.done > 0 && Some(chunks.done) < chunks.total, "{chunks:?}");
        sim.sleep(HANG - 2 * SECOND).await;
        assert!(matches!(health(&node).await.condition, Condition::Stalled(_)));
        sim.sleep(SECOND + ELECTION).await;
        assert_eq!(health(&node).await.condition, Condition::Ready);
        assert_eq!(node.call(async |service| service.read_local(()).await).await, Ok(Ok(PARTS)));
    });
}

#[test]
fn a_name_on_loopback_is_reported_beside_a_remote_peer() {
    for (peer, reports) in [([10, 0, 0, 2], 1), ([127, 0, 0, 2], 0)] {
        scripted(async move |sim| {
            let mut setup =
                Setup::new(ClusterId(1), NodeId(1), [(NodeId(1), "db1:7100"), (NodeId(2), "db2:7200")]);
            setup.options.resolver = Resolver::new(move |name, port| {
                Ok(vec![SocketAddr::from((if name == "db1" { [127, 0, 1, 1] } else { peer }, port))])
            });
            let (sender, errors) = channel();
            setup.options.on_link_error = OnLinkError::new(move |error| _ = sender.send(error));
            let _node = create::<Counter>(setup);
            sim.sleep(ELECTION).await;
            let found: Vec<_> =
                errors.try_iter().filter(|error| error.kind == LinkErrorKind::Loopback).collect();
            assert_eq!(found.len(), reports, "{found:?}");
            assert!(found.iter().all(|error| error.to_string().contains("127.0.1.1:7100")), "{found:?}");
        });
    }
}
