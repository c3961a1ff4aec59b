//! Shops of released commits, which were killed with sagas in progress.

use example_support::{free_ports, unpack};

use crate::node::PORTS;
use crate::processes::{Shop, ShopConfig};
use crate::shop::Role;
use crate::{PROGRAM, audit, operator};

#[test]
fn the_orders_of_released_shops_end_with_correct_accounts() {
    for release in ["4653545", "959a843b"] {
        let directory = tempfile::tempdir().unwrap();
        unpack(release, "shop", directory.path()).unwrap();
        let (dir, port) = (directory.path().to_owned(), free_ports(PORTS + 1));
        let config = ShopConfig { program: PROGRAM.into(), dir, port, through: None, disk_ms: |_| 0 };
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
