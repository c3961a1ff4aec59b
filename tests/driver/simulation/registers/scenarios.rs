//! Scripted faults on three members.

use std::time::Duration;

use quorate::driver::NodeError;
use quorate::driver::leaderless::{Error, Setup};
use quorate::id::{ClusterId, NodeId};
use quorate::testing::simulation::{Fault, Sim, SimNode};

use super::{Node, RECOVERY, setup};

/// Less than the timeout of an operation.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

#[test]
fn a_clean_stop_finishes_open_writes() {
    scripted(async |_, [node, ..]| {
        let stop = node.call(async |node| {
            let writes = Vec::from_iter((0..10).map(|key| node.put(&key, &1)));
            node.shutdown();
            node.join().unwrap();
            writes.into_iter().for_each(|write| assert_eq!(write.wait(), Ok(())));
        });
        stop.await.unwrap();
    });
}

#[test]
fn a_clean_stop_reports_a_write_without_a_caller() {
    scripted(async |sim, [node, ..]| {
        sim.inject(Fault::Isolate(node.host()));
        let stop = node.call(async |node| {
            drop(node.put(&1, &1));
            node.shutdown();
            node.join()
        });
        assert!(matches!(stop.await, Ok(Err(NodeError::Unfinished { count: 1, .. }))));
    });
}

#[test]
fn a_stop_without_a_quorum_leaves_writes_in_doubt() {
    scripted(async |sim, [node, ..]| {
        sim.inject(Fault::Isolate(node.host()));
        let stop = node.call(async |node| {
            let put = node.put(&1, &1);
            let delete = node.delete(&2);
            let get = node.get(&1);
            node.shutdown();
            node.join().unwrap();
            assert_eq!([put.await, delete.await], [Err(Error::InDoubt); 2]);
            assert_eq!(get.await, Err(Error::Stopped));
            assert_eq!(node.delete(&1).await, Err(Error::Stopped));
        });
        stop.await.unwrap();
    });
}

#[test]
fn a_stop_fails_an_unfinished_rebuild() {
    crate::scenario(0..2).run(async |sim| {
        // The other members never start, so nothing can be copied.
        let members = [1, 2, 3].map(|id| (NodeId(id), format!("localhost:710{id}")));
        let setup = Setup::new(ClusterId(1), NodeId(1), members);
        setup.create("/data").unwrap();
        let node: Node = setup.start("/data").unwrap();
        let mut rebuild = node.rebuild();
        assert_eq!(sim.timeout(RECOVERY, &mut rebuild).await, None);
        node.shutdown();
        assert_eq!(rebuild.await, Err(Error::Stopped));
    });
}

fn scripted(test: impl AsyncFn(Sim, [SimNode<Node>; 3]) + Send + Sync + 'static) {
    crate::scenario(0..2).run(async move |sim| {
        let nodes = sim.nodes(3, |boot| {
            let mut setup = setup(boot);
            setup.options.limits.stop_timeout = STOP_TIMEOUT;
            if boot.is_first() {
                setup.create(boot.directory())?;
            }
            Ok(setup.start::<u64, u64>(boot.directory())?)
        });
        sim.sleep(RECOVERY).await;
        test(sim, nodes.all().try_into().unwrap()).await;
    });
}
