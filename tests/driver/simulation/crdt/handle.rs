//! What the adapter adds to the machine: wall time, imported states, and its copy of the members.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::clock::Epoch;
use quorate::crdt::{Crdt, LwwRegister, MapOp};
use quorate::id::NodeId;
use quorate::testing::simulation::Fault;

use super::{Stock, counts, setup_of};

const SETTLING: Duration = Duration::from_secs(30);

#[test]
fn the_later_of_two_concurrent_writes_wins() {
    crate::scenario(0..2).run(async |sim| {
        let nodes = sim.nodes(2, |boot| Ok(setup_of(boot).open::<LwwRegister<u8>>(boot.directory())?));
        for round in 0..8u8 {
            let mut writers = nodes.all();
            writers.rotate_left(usize::from(round % 2));
            // The later writer has run for a shorter time.
            sim.inject(Fault::Kill(writers[1].host()));
            sim.heal_all();
            sim.inject(Fault::Isolate(writers[1].host()));
            sim.sleep(SETTLING).await;
            let values = [round, round + 100];
            let uses_batches = [round & 2 == 0, round & 4 == 0];
            for ((writer, value), is_batch) in writers.iter().zip(values).zip(uses_batches) {
                let write = writer.call(async |replica| {
                    let reply = if is_batch { replica.change_all([value]) } else { replica.change(value) };
                    reply.await
                });
                assert_eq!(write.await, Ok(Ok(())));
                sim.sleep(Duration::from_millis(5)).await;
            }
            sim.heal_all();
            sim.sleep(SETTLING).await;
            for node in &writers {
                let value = node.call(async |replica| replica.read(|register| register.value().copied()));
                assert_eq!(value.await, Ok(Some(values[1])));
            }
        }
    });
}

#[test]
fn imports_and_decisions_reach_all_and_outlive_a_blackout() {
    crate::scenario(0..2).run(async |sim| {
        let nodes = sim.nodes(3, |boot| {
            let setup = setup_of(boot);
            if boot.is_first() && boot.me() != NodeId(1) {
                setup.create(boot.directory(), &imported(boot.me()))?;
            }
            let replica = setup.open::<Stock>(boot.directory())?;
            assert!(boot.is_first() || replica.members() == decided());
            Ok(replica)
        });
        let operator = nodes.get(NodeId(2));
        let script = operator.call(async |replica| {
            replica.change(MapOp::Update(0, 100)).await.unwrap();
            sim.sleep(SETTLING).await;
            replica.admit(NodeId(7)).await.unwrap();
            replica.admit(NodeId(8)).await.unwrap();
            replica.retire(NodeId(7)).await.unwrap();
        });
        script.await.unwrap();
        for _ in 0..2 {
            sim.sleep(SETTLING).await;
            for node in nodes.all() {
                let shown = node.call(async |replica| (counts(replica), replica.members())).await;
                assert_eq!(shown, Ok(([(0, 121), (1, 1)].into(), decided())));
            }
            sim.inject(Fault::Blackout);
            sim.heal(Fault::Blackout);
        }
    });
}

fn decided() -> BTreeSet<NodeId> {
    [1, 2, 3, 8].map(NodeId).into()
}

/// All imports have the same past. Each has then added to item 0, and removed the item with its own number.
fn imported(node: NodeId) -> Crdt<Stock> {
    let mut state = Crdt::<Stock>::default();
    let past = (0..4).map(|item| MapOp::Update(item, 1));
    let _ = state.apply_all(&mut quorate::crdt::Replica::new(NodeId(9), Epoch(0)), past).unwrap();
    let own = [MapOp::Update(0, 10), MapOp::Remove(node.0.try_into().unwrap())];
    let _ = state.apply_all(&mut quorate::crdt::Replica::new(node, Epoch(0)), own).unwrap();
    state
}
