//! What a subscriber receives when its replica advances by a large step.

use std::time::Duration;

use quorate::crdt::MapOp;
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
            setup.config.max_recent_deltas = 0;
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

/// One run as a sole member, which adds `item` and prunes the earlier runs.
fn run_alone(boot: &Boot, directory: &str, item: Item) {
    let mut setup = Setup::new(boot.cluster(), boot.me(), [(boot.me(), "localhost:7101")]);
    setup.config.prune_after_epochs = 1;
    let replica: Replica = setup.open(directory).unwrap();
    replica.change(add(item)).wait().unwrap();
    replica.shutdown();
    replica.join().unwrap();
}
