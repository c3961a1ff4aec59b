//! Shops of released commits, which were killed with sagas in progress.

use std::time::Duration;

use example_support::{free_ports, unpack};
use quorate::driver::sagas::{Refusal, Saga, Setup};
use quorate::saga::StepSet;

use crate::import::Imported;
use crate::node::PORTS;
use crate::orders::{Placed, cancel, versions};
use crate::processes::{Shop, ShopConfig};
use crate::shop::{Order, Role, STEP_TIMEOUT};
use crate::{PROGRAM, audit, operator};

#[test]
fn the_orders_of_released_shops_end_with_correct_accounts() {
    for release in ["4653545", "959a843b"] {
        let directory = tempfile::tempdir().unwrap();
        unpack(release, "shop", directory.path()).unwrap();
        let (dir, port) = (directory.path().to_owned(), free_ports(PORTS + 1));
        let config = ShopConfig {
            program: PROGRAM.into(),
            dir,
            port,
            through: None,
            disk_ms: |_| 0,
            is_reliable: true,
        };
        // The second start opens what the first one has migrated.
        for _ in 0..2 {
            let shop = Shop::start(config.clone()).unwrap();
            shop.ask_until_answered(Role::Orders, "place new alice lamp 1 town").unwrap();
            operator::resolve_all(&shop, |_| {}).unwrap();
            assert_eq!(audit::violations(&shop, &[]), Ok(vec![]), "{release}");
            let orders = audit::orders(&shop).unwrap();
            assert_eq!((orders.len(), orders[0].end.as_str()), (7, "completed"), "{release}");
            assert!(orders.iter().all(|order| order.end != "open"), "{orders:?}");
        }
    }
}

#[test]
fn an_imported_order_at_its_pivot_is_never_compensated() {
    let deadlines =
        versions(0, Duration::ZERO, STEP_TIMEOUT).map(|saga| saga.plan_parts().unwrap().2.is_some());
    assert_eq!(deadlines, [true, false]);

    // The rate leaves the pivots of all orders but the first uncalled.
    let saga = Saga::<Placed>::new("order").blocking_pivot("capture", |_| Ok(())).rate(1, Duration::MAX);
    let directory = tempfile::tempdir().unwrap();
    let sagas = Setup::new().with(&saga).open(&directory).unwrap();
    let order = Order::parse("alice", "lamp", "1", "town").unwrap();
    let start = |key: &str, imported| sagas.start(&saga, key, &Placed { order, imported }).wait().unwrap();
    start("first", None);
    let imported = start("imported", Some(Imported::Running(StepSet::first(2))));
    assert_eq!(cancel(&sagas, &imported), Err(Refusal::PastPivot.to_string()));
    assert_eq!(cancel(&sagas, &start("new", None)).unwrap(), "it is being cancelled");
    sagas.shutdown();
    sagas.join().unwrap();
}
