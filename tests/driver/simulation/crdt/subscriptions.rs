//! What a subscriber receives when its replica advances by a large step.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::clock::Epoch;
use quorate::crdt::{Crdt, MapOp};
use quorate::driver::Endpoint;
use quorate::driver::crdt::{Setup, Update};
use quorate::id::NodeId;
use quorate::testing::simulation::{Boot, Fault};

use super::{Item, Replica, Stock, counts, setup_of};

/// Connected replicas have converged after this time.
const SETTLING: Duration = Duration::from_secs(10);

const fn add(item: Item) -> MapOp<Item, i64> {
    MapOp::Update(item, 1)
}

#[test]
fn a_patch_reports_inserted_and_removed_keys() {
    crate::scenario(0..2).run(async |sim| {
        let nodes = sim.nodes(2, |boot| {
            let mut setup = setup_of(boot);
            setup.config.set_max_recent_deltas(0);
            Ok(setup.open::<Stock>(boot.directory())?)
        });
        let [writer, reader] = [1, 2].map(|id| nodes.get(NodeId(id)));
        let updates = reader.call(async |reader| reader.subscribe()).await.unwrap();
        let script = writer.call(async |writer| {
            writer.change_all([add(1), add(2)]).await.unwrap();
            assert_eq!(updates.recv_async().await, Some(Update::Changed(vec![1, 2])));
            writer.remove_peer(reader.id());
            writer.change_all([MapOp::Remove(1), add(3)]).await.unwrap();
            assert_eq!(sim.timeout(SETTLING, updates.recv_async()).await, None);
            writer.set_peer(reader.id(), reader.address().parse::<Endpoint>().unwrap()).unwrap();
            assert_eq!(updates.recv_async().await, Some(Update::Changed(vec![1, 3])));
        });
        script.await.unwrap();
    });
}

#[test]
fn each_subscriber_receives_exactly_what_it_has_not_read() {
    const MAX_KEYS: usize = 3;
    crate::scenario(0..10).run(async |sim| {
        let nodes = sim.nodes(1, |boot| {
            let mut setup = setup_of(boot);
            setup.set_max_pending_keys(MAX_KEYS);
            Ok(setup.open::<Stock>(boot.directory())?)
        });
        let node = nodes.any();
        let script = node.call(async |replica| {
            let draw = |below: u64| Item::try_from(sim.random(0..below)).unwrap();
            // Each has the keys of the changes since its last update.
            let subscriber = || (replica.subscribe(), replica.watch(), Vec::<[Item; 2]>::new());
            let mut subscribers = [(); 3].map(|()| subscriber());
            for _ in 0..200 {
                match draw(8) {
                    0 => subscribers[draw(3)] = subscriber(),
                    1 => replica.change(MapOp::Remove(Item::MAX)).await.unwrap(),
                    2..=4 => {
                        let items = [draw(5), draw(5)];
                        replica.change_all(items.map(add)).await.unwrap();
                        subscribers.iter_mut().for_each(|(.., unread)| unread.push(items));
                    }
                    _ => {
                        let (updates, watch, unread) = &mut subscribers[draw(3)];
                        let changes = unread.len() as u64;
                        let keys: BTreeSet<Item> = unread.drain(..).flatten().collect();
                        let expected = match keys.len() {
                            0 => None,
                            1..=MAX_KEYS => Some(Update::Changed(Vec::from_iter(keys))),
                            _ => Some(Update::Missed { changes }),
                        };
                        assert_eq!(updates.recv_timeout(Duration::ZERO).unwrap(), expected);
                        let any_change = expected.map(|_| Update::Changed(vec![()]));
                        assert_eq!(watch.recv_timeout(Duration::ZERO).unwrap(), any_change);
                    }
                }
            }
        });
        script.await.unwrap();
    });
}

#[test]
fn an_old_backup_reports_its_lost_changes() {
    const BACKUP: &str = "/backup";
    crate::scenario(0..2).run(async |sim| {
        let nodes = sim.nodes(2, |boot| {
            let directory = if boot.is_first() { "/data" } else { BACKUP };
            if boot.is_first() && boot.me() == NodeId(1) {
                run_alone(boot, BACKUP, 1);
                (0..8).for_each(|_| run_alone(boot, directory, 2));
            }
            Ok(setup_of(boot).open::<Stock>(directory)?)
        });
        let node = nodes.get(NodeId(1));
        sim.sleep(SETTLING).await;
        node.call(async |replica| assert!(replica.take_lost().is_none())).await.unwrap();

        sim.inject(Fault::Isolate(node.host()));
        sim.inject(Fault::Kill(node.host()));
        sim.heal(Fault::Kill(node.host()));
        node.started().await;
        let script = node.call(async |restored| {
            let early = restored.watch();
            sim.heal_all();
            sim.sleep(SETTLING).await;
            assert_eq!([early.recv(), early.recv()], [Some(Update::Lost), Some(Update::Replaced)]);
            assert_eq!(restored.watch().recv(), Some(Update::Lost));
            assert_eq!(counts(restored), [(2, 8)].into());
            assert!(restored.take_lost().unwrap().iter().map(|(item, _)| *item).eq([1]));
        });
        script.await.unwrap();
    });
}

#[test]
fn lost_states_outlive_restarts_until_they_are_taken() {
    const LOSSES: u64 = 5;
    crate::scenario(0..1).run(async |sim| {
        // The last node has imported an item from each other one, whose own disk lacks it and is pruned.
        let last = NodeId(LOSSES + 1);
        let nodes = sim.nodes(last.0.try_into().unwrap(), move |boot| {
            if boot.me() == last {
                let mut state = Crdt::<Stock>::default();
                for (node, item) in (1..=LOSSES).zip(1..) {
                    let _ =
                        state.apply(&mut quorate::crdt::Replica::new(NodeId(node), Epoch(0)), add(item))?;
                }
                // After a restart, the store exists already.
                let _ = setup_of(boot).create("/data", &state);
            } else {
                (0..4).for_each(|_| run_alone(boot, "/data", 0));
            }
            Ok(setup_of(boot).open::<Stock>("/data")?)
        });
        let isolations = || (1..=LOSSES).map(|node| Fault::Isolate(nodes.get(NodeId(node)).host()));
        isolations().for_each(|fault| sim.inject(fault));
        for fault in isolations() {
            sim.heal(fault);
            sim.sleep(SETTLING).await;
        }
        let reader = nodes.get(last);
        let restart = async || {
            sim.inject(Fault::Kill(reader.host()));
            sim.heal(Fault::Kill(reader.host()));
            reader.started().await;
        };
        restart().await;
        let script = reader.call(async |replica| {
            let lost = std::iter::from_fn(|| replica.take_lost());
            let first_items: Vec<Item> = lost.map(|state| *state.range(1..).next().unwrap().0).collect();
            assert_eq!(first_items, [1, 2, 3, 4, 5]);
            assert_eq!(counts(replica), [(0, 20)].into());
            assert_eq!(replica.watch().recv_timeout(Duration::ZERO).unwrap(), None);
        });
        script.await.unwrap();
        sim.sleep(SETTLING).await;
        restart().await;
        reader.call(async |replica| assert!(replica.take_lost().is_none())).await.unwrap();
    });
}

/// One run as a sole member, which adds `item` and prunes the earlier runs.
fn run_alone(boot: &Boot, directory: &str, item: Item) {
    let mut setup = Setup::new(boot.cluster(), boot.me(), [(boot.me(), "localhost:7101")]);
    setup.config.prune_after_epochs = 1;
    let replica: Replica = setup.open(directory).unwrap();
    replica.change(add(item)).wait().unwrap();
    replica.shutdown();
    replica.join().unwrap();
}
