//! The same sagas on three nodes.

use std::net::TcpListener;

use quorate::driver::sagas::{Error, Reply, Report, Saga, Sagas, Setup, Status, Step};
use quorate::id::{ClusterId, NodeId};
use tempfile::tempdir;

use crate::{HOUR, Log, eventually, gate, outcome, undone};

#[test]
fn a_new_leader_continues_with_the_same_keys_and_results() {
    let (log, (open, wait)) = (Log::default(), gate());
    let logged = log.clone();
    let charge = move |step: Step<u32>| {
        logged.add(format!("{} {}", step.step_key(), step.result::<u32>("reserve")?));
        if step.call_number() == 1 {
            wait();
        }
        Ok(step.call_number())
    };
    let saga = Saga::new("s").blocking_step(
        "reserve",
        |step: Step<u32>| Ok(step.input + step.call_number()),
        undone,
    );
    let saga = saga.blocking_pivot("charge", charge).signal::<u8>("go", HOUR);
    let listeners = [1, 2, 3].map(|id| (NodeId(id), TcpListener::bind("127.0.0.1:0").unwrap()));
    let addresses = listeners
        .each_ref()
        .map(|(id, listener)| (*id, format!("localhost:{}", listener.local_addr().unwrap().port())));
    let directory = tempdir().unwrap();
    let nodes: [(NodeId, Sagas); 3] = listeners.map(|(me, listener)| {
        let (setup, path) = (
            || Setup::new().with(&saga).replicated(ClusterId(1), me, addresses.clone()),
            directory.path().join(me.to_string()),
        );
        setup().create(&path).unwrap();
        assert!(Setup::new().open(&path).is_err(), "a replica's store is no local one");
        let mut setup = setup();
        setup.set_forwards_requests(false);
        setup.options.listener = Some(listener);
        (me, setup.open(&path).unwrap())
    });
    // As a client would: follow the hint, and repeat after any error.
    let at_leader = |request: &dyn Fn(&Sagas) -> Reply<Report>| {
        let mut at = 0;
        eventually(|| {
            match outcome(request(&nodes[at].1)) {
                Ok(report) => return Some((at, report)),
                Err(Error::NotLeader { leader: Some(leader) }) => {
                    at = nodes.iter().position(|(id, _)| *id == leader)?;
                }
                Err(Error::NotLeader { .. } | Error::Unknown) => {}
                Err(Error::Stopped) => at = (at + 1) % 3,
                Err(error) => panic!("{error}"),
            }
            None
        })
    };
    at_leader(&|sagas| sagas.start(&saga, "a", &40));
    log.await_lines(1);
    let (leader, _) = at_leader(&|sagas| sagas.signal("a", "go", &7_u8));
    let names_leader = |(_, sagas): &(_, Sagas)| {
        matches!(outcome(sagas.get("a")), Err(Error::NotLeader { leader: Some(_) }))
    };
    eventually(|| nodes.iter().any(names_leader).then_some(()));
    nodes[leader].1.shutdown_now();
    let (_, report) = at_leader(&|sagas| sagas.run(&saga, "a", &40));
    assert_eq!(
        (report.status(), report.id().0, report.result::<u8>("go").unwrap()),
        (Status::Completed, 1, 7)
    );
    assert!(report.result::<u32>("charge").unwrap() > 1);
    let lines = log.lines();
    assert!(lines.len() > 1 && lines.iter().all(|line| *line == lines[0]), "{lines:?}");
    drop(open);
    for (_, sagas) in nodes {
        crate::stop(sagas);
    }
}

#[test]
fn a_replica_needs_its_store_and_room_for_its_sagas() {
    let (directory, nodes) =
        (tempdir().unwrap(), [(NodeId(1), std::net::SocketAddr::from(([127, 0, 0, 1], 0)))]);
    let setup = |me| Setup::new().replicated(ClusterId(1), NodeId(me), nodes);
    let portless = Setup::new().replicated(ClusterId(1), NodeId(1), [(NodeId(1), "db1")]);
    let mut large = setup(1);
    large.config.max_saga_bytes = 1 << 20;
    for (setup, expected) in [
        (setup(1), "store"),
        (setup(2), "nodes lacks n2"),
        (large, "max_command_bytes is 1048576"),
        (portless, "invalid address for n1"),
    ] {
        let error = setup.open(&directory).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
