//! A user's record on the ready-made replica: changes, subscriptions, failures and backups.

use std::net::TcpListener;
use std::time::Duration;

use quorate::crdt::{Document, Fields, LwwRegister, MapOp, OrMap, Refusal};
use quorate::driver::crdt::{Error, Setup, Subscription, SyncedCrdt, Update};
use quorate::driver::{MemoryStore, NodeError, StartError};
use quorate::id::{ClusterId, NodeId};
use quorate::time::Delay;

use crate::indexed::{IndexOp, IndexedList};

#[derive(Clone, Default, PartialEq, Fields)]
struct Shop {
    prices: OrMap<u32, LwwRegister<u32>>,
    offers: IndexedList<u32>,
}

type Replica = SyncedCrdt<Document<Shop>>;

const PATIENCE: Duration = Duration::from_secs(120);

fn price(key: u32) -> ShopOp {
    ShopOp::Prices(MapOp::Update(key, 5))
}

fn keys(shop: &Shop) -> Vec<u32> {
    shop.prices.iter().map(|(key, _)| *key).collect()
}

fn alone() -> Setup {
    Setup::new(ClusterId(1), NodeId(1), [(NodeId(1), "127.0.0.1:0")])
}

fn pair() -> [Setup; 2] {
    let listeners = [1, 2].map(|node| (NodeId(node), TcpListener::bind("127.0.0.1:0").unwrap()));
    let nodes = listeners.each_ref().map(|(node, listener)| (*node, listener.local_addr().unwrap()));
    listeners.map(|(node, listener)| {
        let mut setup = Setup::new(ClusterId(1), node, nodes);
        setup.options.listener = Some(listener);
        setup.config.sync_interval = Delay::exactly(Duration::from_millis(50));
        setup
    })
}

fn next<K>(updates: &Subscription<K>) -> Update<K> {
    updates.recv_timeout(PATIENCE).unwrap().expect("an update")
}

fn stop(replica: &Replica) {
    replica.shutdown();
    replica.join().unwrap();
}

#[test]
fn a_change_of_two_fields_reaches_a_peer_and_its_disk() {
    let (dir, [first, second]) = (tempfile::tempdir().unwrap(), pair());
    let reader: Replica = second.open(&dir).unwrap();
    let (fields, prices) = (reader.subscribe(), reader.subscribe_to(|shop| &shop.prices));
    let writer: Replica = first.start(MemoryStore::new()).unwrap();
    let refused = writer.change_all([price(1), ShopOp::Offers(IndexOp::Remove(0))]).wait();
    assert_eq!(refused, Err(Error::Refused(Refusal::OutOfRange)));
    writer.change_all([price(2), ShopOp::Offers(IndexOp::Push(2))]).wait().unwrap();
    assert_eq!(writer.read(|shop| keys(shop)), [2]);
    assert_eq!(
        (next(&fields), next(&prices)),
        (Update::Changed(vec!["offers", "prices"]), Update::Changed(vec![2]))
    );
    writer.change(ShopOp::Offers(IndexOp::Remove(0))).wait().unwrap();
    assert_eq!(next(&fields), Update::Changed(vec!["offers"]));
    stop(&reader);
    assert_eq!((prices.recv(), reader.watch().recv()), (None, None));
    let setup = Setup::new(ClusterId(1), NodeId(2), [(NodeId(2), "127.0.0.1:0")]);
    assert_eq!(setup.open::<Document<Shop>>(&dir).unwrap().read(|shop| keys(shop)), [2]);
}

#[test]
fn a_slow_subscriber_is_told_what_it_missed() {
    let mut setup = alone();
    setup.set_max_pending_keys(3);
    let replica: Replica = setup.start(MemoryStore::new()).unwrap();
    let prices = replica.subscribe_to(|shop| &shop.prices);
    let update_after = |keys: &[u32]| {
        keys.iter().for_each(|key| replica.change(price(*key)).wait().unwrap());
        next(&prices)
    };
    assert_eq!(update_after(&[3, 1, 3, 2, 3]), Update::Changed(vec![1, 2, 3]));
    assert_eq!(update_after(&[1, 2, 3, 4, 5]), Update::Missed { changes: 5 });
    assert_eq!(update_after(&[9]), Update::Changed(vec![9]));
    drop(replica);
    assert!(prices.recv_timeout(PATIENCE).is_err());
}

#[test]
fn nothing_is_acknowledged_or_read_before_it_is_durable() {
    let (store, mut setup) = (MemoryStore::new(), alone());
    let disk = store.clone();
    setup.config.set_max_unwritten(1);
    let replica: Replica = setup.start(store).unwrap();
    disk.fail_write(1, 0);
    disk.pause_writes();
    let first = replica.change(price(1));
    assert_eq!(replica.change(price(2)).wait(), Err(Error::Busy));
    let first = first.wait_timeout(Duration::ZERO).expect_err("the disk hangs");
    assert_eq!(replica.read(|shop| keys(shop)), [0; 0]);
    disk.resume_writes();
    assert_eq!(first.wait(), Err(Error::Interrupted));
    assert!(matches!(replica.join(), Err(NodeError::Store(_))));
    assert_eq!(replica.change(price(3)).wait(), Err(Error::Stopped));
}

#[test]
fn members_are_admitted_and_retired() {
    let replica: Replica = alone().start(MemoryStore::new()).unwrap();
    assert_eq!(replica.retire(NodeId(2)).wait(), Err(Error::Refused(Refusal::UnknownReplica)));
    replica.admit(NodeId(2)).wait().unwrap();
    assert_eq!(replica.members(), [1, 2].map(NodeId).into());
    replica.retire(NodeId(2)).wait().unwrap();
    assert_eq!(replica.members(), [NodeId(1)].into());
}

#[test]
fn a_wrong_setup_is_refused_before_it_creates_a_store() {
    let dir = tempfile::tempdir().unwrap();
    let own = (1, "127.0.0.1:0");
    for (nodes, problem) in
        [([own, (2, "localhost")], "no port"), ([own, own], "twice"), ([(2, own.1), (3, own.1)], "lacks")]
    {
        let setup = Setup::new(ClusterId(1), NodeId(1), nodes.map(|(node, address)| (NodeId(node), address)));
        let error = setup.open::<Document<Shop>>(&dir).unwrap_err();
        assert!(matches!(&error, StartError::Options(_)) && error.to_string().contains(problem), "{error}");
    }
    assert_eq!(dir.path().read_dir().unwrap().count(), 0);
}

#[test]
fn a_store_of_another_type_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let replica: Replica = alone().open(&dir).unwrap();
    replica.change(price(1)).wait().unwrap();
    stop(&replica);
    assert!(alone().open::<quorate::crdt::GCounter>(&dir).is_err());
}

#[cfg(feature = "tokio")]
#[test]
fn replicas_run_on_one_thread_of_tokio() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let [writer, reader]: [Replica; 2] = pair().map(|mut setup| {
        setup.options.runtime = quorate::driver::Runtime::Tokio(runtime.handle().clone());
        setup.start(MemoryStore::new()).unwrap()
    });
    let fields = reader.subscribe();
    let task = runtime.spawn(async move {
        writer.change(price(1)).await.unwrap();
        tokio::time::timeout(PATIENCE, fields.recv_async()).await
    });
    assert_eq!(runtime.block_on(task).unwrap(), Ok(Some(Update::Changed(vec!["prices"]))));
}

#[test]
fn two_writers_insert_before_their_own_neighbours() {
    let nodes: [SyncedCrdt<IndexedList<char>>; 2] =
        pair().map(|setup| setup.start(MemoryStore::new()).unwrap());
    let updates = nodes.each_ref().map(SyncedCrdt::subscribe);
    let await_len = |node: usize, len| {
        while nodes[node].read(|text| text.len()) < len {
            next(&updates[node]);
        }
    };
    nodes[0].change_all("12".chars().map(IndexOp::Push)).wait().unwrap();
    await_len(1, 2);
    let ends = nodes[1].read(|text| [0, 1].map(|index| text.id(index).unwrap()));
    for keys in ('a'..='j').zip('A'..='J') {
        let first = nodes[0].change(IndexOp::InsertBefore(ends[0], keys.0));
        nodes[1].change(IndexOp::InsertBefore(ends[1], keys.1)).wait().unwrap();
        first.wait().unwrap();
    }
    await_len(0, 22);
    assert_eq!(nodes[0].read(|text| text.iter().collect::<String>()), "abcdefghij1ABCDEFGHIJ2");
}

#[test]
fn a_clean_stop_stores_the_accepted_changes() {
    let directory = tempfile::tempdir().unwrap();
    let mut setup = alone();
    setup.options.limits.stop_timeout = PATIENCE;
    let replica: Replica = setup.open(&directory).unwrap();
    (0..100).for_each(|key| drop(replica.change(price(key))));
    stop(&replica);
    let replica: Replica = alone().open(&directory).unwrap();
    assert_eq!(replica.read(|shop| keys(shop)), Vec::from_iter(0..100));
}
