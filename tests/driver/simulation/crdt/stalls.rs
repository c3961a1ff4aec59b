//! A replica whose store has no room for another lost state.

use std::time::Duration;

use quorate::clock::Epoch;
use quorate::crdt::sync::{Cell, Changes};
use quorate::crdt::{Crdt, GCounter, Replica};
use quorate::driver::crdt::Setup;
use quorate::driver::running::RunningNode;
use quorate::driver::{Store, WalStore};
use quorate::durable::Record;
use quorate::id::{CellId, NodeId};
use quorate::testing::simulation::Boot;

use super::setup_of;

const SETTLING: Duration = Duration::from_secs(10);
const DIRECTORY: &str = "/data";
const PRUNER: NodeId = NodeId(1);
const STALLED: NodeId = NodeId(2);

#[test]
fn a_stalled_replica_is_not_ready_until_it_catches_up() {
    crate::scenario(0..2).run(async |sim| {
        let nodes = sim.nodes(2, |boot| {
            if boot.me() == PRUNER {
                (0..4).for_each(|_| count_and_prune(boot));
            } else {
                create_full_store(boot);
            }
            Ok(setup_of(boot).open::<GCounter>(DIRECTORY)?)
        });
        sim.sleep(SETTLING).await;
        assert_eq!(nodes.get(PRUNER).call(async |replica| replica.is_ready()).await, Ok(true));
        let node = nodes.get(STALLED);
        let script = node.call(async |replica| {
            assert_eq!(replica.read(|counter| counter.value()), 100);
            assert!(replica.is_live() && !replica.is_ready());
            assert!(replica.health().to_string().contains("call `SyncedCrdt::take_lost`"));
            let page = replica.to_prometheus();
            assert!(page.lines().any(|line| line.starts_with("quorate_ready") && line.ends_with(" 0")));

            assert!(replica.take_lost().is_some());
            assert!(!replica.is_ready(), "it has not caught up yet");
            sim.sleep(SETTLING).await;
            assert_eq!(replica.read(|counter| counter.value()), 4);
            assert!(replica.is_ready());
            assert!(!replica.health().to_string().contains("take_lost"));
        });
        script.await.unwrap();
    });
}

/// One run as a sole member, which adds 1 and prunes the earlier runs.
fn count_and_prune(boot: &Boot) {
    let mut setup = Setup::new(boot.cluster(), boot.me(), [(boot.me(), "localhost:7101")]);
    setup.config.prune_after_epochs = 1;
    let replica = setup.open::<GCounter>(DIRECTORY).unwrap();
    replica.change(1).wait().unwrap();
    replica.shutdown();
    replica.join().unwrap();
}

/// Creates a store with 32 lost states, and with a change of `PRUNER` that its prunings would drop.
fn create_full_store(boot: &Boot) {
    let mut state = Crdt::<GCounter>::default();
    let _ = state.apply(&mut Replica::new(PRUNER, Epoch(0)), 100).unwrap();
    let setup = setup_of(boot);
    setup.create(DIRECTORY, &state).unwrap();
    let lost = |(cell, number)| Record::Put {
        cell: CellId(cell),
        value: Cell::Lost { number, state: Crdt::default() },
    };
    let records: Vec<Record<Cell<GCounter>, Changes<GCounter>>> = (16..48).zip(1..).map(lost).collect();
    WalStore::open(DIRECTORY.as_ref(), setup.options.identity).unwrap().write(&records).unwrap();
}
