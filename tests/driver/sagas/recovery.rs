//! A disaster recovery of three nodes under load, with the program of the runbook.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use quorate::driver::sagas::{Failure, Setup, Step};
use quorate::id::{ClusterId, NodeId};
use tempfile::tempdir;

use crate::{HOUR, eventually, ok, outcome, refusal, stop};

include!("runbook.rs");

/// The key of an order, and a kind of effect.
type Account = (String, &'static str);

/// The other systems. Each deduplicates by the call key, and can be searched by the key of the order.
#[derive(Clone, Default)]
struct Books(Arc<Mutex<BTreeMap<Account, Vec<String>>>>);

impl Books {
    /// Enters an effect, unless its call key is known. The call key serves as its id.
    fn enter(&self, kind: &'static str, step: &Step<u32>) -> String {
        let mut books = self.0.lock().unwrap();
        let effects = books.entry((step.key().to_owned(), kind)).or_default();
        let call_key = step.call_key();
        if !effects.contains(&call_key) {
            effects.push(call_key.clone());
        }
        call_key
    }

    fn effects(&self, key: &str, kind: &'static str) -> Vec<String> {
        self.0.lock().unwrap().get(&(key.to_owned(), kind)).cloned().unwrap_or_default()
    }

    fn count(&self, kind: &str) -> usize {
        self.0.lock().unwrap().keys().filter(|(_, other)| *other == kind).count()
    }

    fn look_up(&self, key: &str) -> Findings {
        Findings {
            is_cancelled: false,
            reservation: self.effects(key, "reserve").pop(),
            is_reservation_released: !self.effects(key, "release").is_empty(),
            payment: self.effects(key, "charge").pop(),
            parcel: self.effects(key, "ship").pop(),
        }
    }

    fn order(&self) -> Saga<u32> {
        let [stock, returns, bank, carrier] = [(); 4].map(|()| self.clone());
        let reserve = move |step: Step<u32>| Ok(stock.enter("reserve", &step));
        let release = move |step: Step<u32>, reservation: Option<String>| {
            assert_eq!(reservation, returns.effects(step.key(), "reserve").pop());
            returns.enter("release", &step);
            Ok(())
        };
        let charge = move |step: Step<u32>| {
            if is_declined(step.input) {
                Err(Failure::refused("declined"))
            } else {
                Ok(bank.enter("charge", &step))
            }
        };
        Saga::new("order")
            .blocking_step("reserve", reserve, release)
            .blocking_pivot("charge", charge)
            .blocking_retriable("ship", move |step: Step<u32>| Ok(carrier.enter("ship", &step)))
    }
}

const fn is_declined(number: u32) -> bool {
    number.is_multiple_of(4)
}

/// The setups of the nodes 1 to `size`, each with its own listener.
fn setups(order: &Saga<u32>, cluster: u64, size: u64) -> Vec<Setup> {
    let listeners: Vec<_> =
        (1..=size).map(|id| (NodeId(id), TcpListener::bind("127.0.0.1:0").unwrap())).collect();
    let addresses: Vec<_> =
        listeners.iter().map(|(id, listener)| (*id, listener.local_addr().unwrap())).collect();
    let setup = |(me, listener)| {
        let mut setup = Setup::new().with(order).replicated(ClusterId(cluster), me, addresses.clone());
        setup.options.listener = Some(listener);
        setup.request_timeout = HOUR;
        setup.config.sagas_per_block = 8;
        // The new store then begins with a snapshot of several chunks.
        setup.raft.as_mut().unwrap().max_chunk_bytes = 1024;
        setup
    };
    listeners.into_iter().map(setup).collect()
}

fn crash(sagas: &Sagas) {
    sagas.shutdown_now();
    sagas.join().unwrap();
}

/// Runs orders on three nodes. The leader fails first, and the others continue for a while before they fail
/// too. Returns the position of that leader, and the application's table of orders.
fn suffer_disaster(books: &Books, directories: &[&Path]) -> (usize, Vec<(String, u32)>) {
    let order = books.order();
    let start = |(setup, directory): (Setup, &&Path)| {
        setup.create(directory).unwrap();
        setup.start(directory).unwrap()
    };
    let nodes: Vec<_> = setups(&order, 1, 3).into_iter().zip(directories).map(start).collect();
    let table = Mutex::new(Vec::new());
    let is_over = AtomicBool::new(false);
    let place_orders = |sagas: &Sagas| {
        // The bound lets the threads finish if the test fails before it sets `is_over`.
        for _ in (0..2000).take_while(|_| !is_over.load(Ordering::Relaxed)) {
            let mut table = table.lock().unwrap();
            let number = u32::try_from(table.len()).unwrap();
            table.push((number.to_string(), number));
            drop(table);
            if matches!(outcome(sagas.run(&order, &number.to_string(), &number)), Err(Error::Stopped)) {
                return;
            }
        }
    };
    let survivor = thread::scope(|scope| {
        for sagas in nodes.iter().cycle().take(12) {
            scope.spawn(|| place_orders(sagas));
        }
        eventually(|| (books.count("ship") >= 20).then_some(()));
        let leader = eventually(|| nodes.iter().position(|node| node.leader() == Some(node.health().node)));
        crash(&nodes[leader]);
        let shipped = books.count("ship");
        eventually(|| (books.count("ship") >= shipped + 30).then_some(()));
        is_over.store(true, Ordering::Relaxed);
        nodes.iter().for_each(Sagas::shutdown_now);
        nodes.iter().for_each(crash);
        leader
    });
    (survivor, table.into_inner().unwrap())
}

#[test]
fn the_runbook_charges_once_and_releases_no_paid_order() {
    let root = tempdir().unwrap();
    let [first, second, third, new] = ["1", "2", "3", "new"].map(|name| root.path().join(name));
    let directories = [&*first, &*second, &*third];
    let books = Books::default();
    let order = books.order();
    let (survivor, table) = suffer_disaster(&books, &directories);
    let newer = directories[(survivor + 1) % 3];
    let survivor = directories[survivor];

    let founder = setups(&order, 2, 1).remove(0);
    founder.plan_recovery(survivor, &[newer]).unwrap().check().expect_err("the other disk is newer");
    founder.plan_recovery(newer, &[survivor]).unwrap().check().unwrap();
    let stored = founder.list_stored(survivor, Filter::All).unwrap();
    let recovered = founder.recover(survivor, &new).unwrap();
    assert_eq!(founder.list_stored(&new, Filter::NeedsOperator).unwrap().len(), recovered.held);
    let sagas = founder.start(&new).unwrap();
    for old in &stored {
        let report = ok(sagas.get(old.key()));
        let status = if old.state().ended_at.is_some() { old.status() } else { Status::Held };
        assert_eq!((report.status(), report.call_key("charge")), (status, old.call_key("charge")));
    }

    // A customer retries an order that only the lost disks knew, and then tries to cancel it.
    let is_lost = |key: &str| stored.iter().all(|old| old.key() != key);
    let (paid, input) =
        table.iter().find(|(key, _)| is_lost(key) && books.look_up(key).payment.is_some()).unwrap();
    assert_eq!(ok(sagas.start(&order, paid, input)).status(), Status::Held);
    assert_eq!(refusal(sagas.cancel(paid)), Refusal::Held);
    assert_eq!((sagas.statistics().calls, sagas.statistics().holds_starts), (0, Some(true)));

    // Another lost order was cancelled, which has left no trace in the other systems.
    let cancelled = |key: &str| (key == "c").then(|| Findings { is_cancelled: true, ..books.look_up(key) });
    reconcile_all(&sagas, &order, &[("c".to_owned(), 1)], cancelled).unwrap();
    assert_eq!(ok(sagas.wait("c")).status(), Status::Compensated);

    let except_one = |key: &str| (key != paid).then(|| books.look_up(key));
    assert_eq!(reconcile_all(&sagas, &order, &table, except_one).unwrap(), [paid.as_str()]);
    ok(sagas.lift_hold());
    assert_eq!(ok(sagas.get(paid)).status(), Status::Held);
    assert!(reconcile_all(&sagas, &order, &[], |key| Some(books.look_up(key))).unwrap().is_empty());

    for (key, number) in &table {
        let status = ok(sagas.run(&order, key, number)).status();
        let effects = ["reserve", "release", "charge", "ship"].map(|kind| books.effects(key, kind).len());
        let expected = if is_declined(*number) {
            (Status::Compensated, [1, 1, 0, 0])
        } else {
            (Status::Completed, [1, 0, 1, 1])
        };
        assert_eq!((status, effects), expected, "order {key}");
    }
    assert_eq!(ok(sagas.run(&order, "new", &1)).status(), Status::Completed);
    stop(sagas);
}

#[test]
fn a_recovery_founds_only_a_new_cluster_of_one_node() {
    let root = tempdir().unwrap();
    let [old, alone, unused, new] = ["old", "alone", "unused", "new"].map(|name| root.path().join(name));
    let order = Books::default().order();
    let setup = |cluster, size| setups(&order, cluster, size).remove(0);
    Setup::new().create(&alone).unwrap();
    setup(1, 1).create(&unused).unwrap();
    setup(1, 1).create(&old).unwrap();
    let sagas = setup(1, 1).start(&old).unwrap();
    ok(sagas.run(&order, "a", &1));
    assert!(matches!(outcome(sagas.lift_hold()), Err(Error::Refused(Refusal::NotHeld))));
    stop(sagas);
    for (setup, survivor, expected) in [
        (setup(1, 1), &old, "another id"),
        (setup(2, 3), &old, "must name only n1"),
        (setup(2, 1).joining(), &old, "must name only n1"),
        (Setup::new(), &old, "call `replicated`"),
        (setup(2, 1), &alone, "is not replicated"),
        (setup(2, 1), &unused, "never received an entry"),
    ] {
        let error = setup.recover(survivor, &new).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert!(!new.exists());
    }
}
