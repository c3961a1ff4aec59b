//! Sagas continue from the stores of three releases: `sagas` is one directory, and `sagas-replicated` has three nodes.
//!
//! An order reserves, waits for an approval, charges (the pivot), and ships. All stores have the same orders:
//!
//! | key | state when the nodes stopped |
//! |---|---|
//! | `completed` | ended |
//! | `compensated` | ended, after a refused charge |
//! | `mid-step` | the charge was running |
//! | `waiting` | waits for its approval |
//! | `compensating` | the release was running, after a refused charge |
//! | `stuck` | needs an operator, after a refused shipment |
//!
//! `8ab20df7` has all orders in its journal. `0423ce6b` has moved the two ended ones into a block of the engine's archive, and
//! stores values with the names of their fields. So does `02338dec`.
//!
//! `sagas-recovered` is the one node of a cluster that was recovered from such a replica. An operator has
//! released `waiting`. The other open orders are held, and so are new ones.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::driver::sagas::{Error, Failure, Filter, Reply, Report, Saga, Sagas, Setup, Status, Step};
use quorate::id::ClusterId;
use quorate::saga::Resolution;
use quorate::saga::workflow::Refusal;
use serde::{Deserialize, Serialize};

use crate::fixture::{CLUSTER, Fixture, NODES, Network, PATIENCE, eventually, ok, reply, wait_until};

/// Deadlines and the retention count in wall-clock time, which continues while the stores are in their archive.
const CENTURIES: Duration = Duration::from_secs(300 * 365 * 24 * 3600);
const RECOVERED_CLUSTER: ClusterId = ClusterId(2);
const KEYS: [&str; 6] = ["completed", "compensated", "mid-step", "waiting", "compensating", "stuck"];

const STORED: [&str; 6] = [
    r#"1 completed Completed: Some("1 lamps") Some("ada") Some(100) Some("1 lamps for 100")"#,
    r#"2 compensated Compensated: Some("2 lamps") Some("ada") None None"#,
    r#"3 mid-step Running: Some("3 lamps") Some("ada") None None"#,
    r#"4 waiting Running: Some("4 lamps") None None None"#,
    r#"5 compensating Compensating: Some("5 lamps") Some("ada") None None"#,
    r#"6 stuck Stuck: Some("6 lamps") Some("ada") Some(600) None"#,
];
const FINISHED: [&str; 7] = [
    STORED[0],
    STORED[1],
    r#"3 mid-step Completed: Some("3 lamps") Some("ada") Some(300) Some("3 lamps for 300")"#,
    r#"4 waiting Completed: Some("4 lamps") Some("bob") Some(400) Some("4 lamps for 400")"#,
    r#"5 compensating Compensated: Some("5 lamps") Some("ada") None None"#,
    r#"6 stuck Completed: Some("6 lamps") Some("ada") Some(600) Some("6 lamps for 600")"#,
    r#"7 new Completed: Some("7 lamps") Some("bob") Some(700) Some("7 lamps for 700")"#,
];

#[derive(PartialEq, Serialize, Deserialize)]
struct Order {
    lamps: u32,
    has_valid_card: bool,
}

/// The description of each call, and its idempotency key. A repeated call with the same key adds nothing.
type Calls = BTreeSet<(String, String)>;

/// The systems that the steps call. They block three orders until they are repaired.
#[derive(Default)]
struct Systems {
    calls: Mutex<Calls>,
    are_repaired: AtomicBool,
    /// Whether a blocked call answers "not yet", so that its node can stop.
    polls: bool,
}

impl Systems {
    fn record(&self, step: &Step<Order>, action: &str) {
        self.calls.lock().unwrap().insert((format!("{}: {action}", step.key()), step.step_key()));
    }

    fn calls(&self) -> Calls {
        self.calls.lock().unwrap().clone()
    }

    fn repair(&self) {
        self.are_repaired.store(true, Ordering::SeqCst);
    }

    fn blocks(&self, step: &Step<Order>, key: &str) -> bool {
        step.key() == key && !self.are_repaired.load(Ordering::SeqCst)
    }

    fn await_repair(&self, step: &Step<Order>, key: &str) -> Result<(), Failure> {
        wait_until("the repair", || self.polls || !self.blocks(step, key));
        if self.blocks(step, key) { Err(Failure::not_yet(Duration::ZERO)) } else { Ok(()) }
    }

    fn reserve(&self, step: &Step<Order>) -> Result<String, Failure> {
        self.record(step, "reserve");
        Ok(format!("{} lamps", step.input.lamps))
    }

    fn release(&self, step: &Step<Order>, reservation: Option<String>) -> Result<(), Failure> {
        self.record(step, &format!("release {}", reservation.unwrap_or_default()));
        self.await_repair(step, "compensating")
    }

    fn charge(&self, step: &Step<Order>) -> Result<u32, Failure> {
        self.record(step, "charge");
        self.await_repair(step, "mid-step")?;
        if step.input.has_valid_card { Ok(step.input.lamps * 100) } else { Err(Failure::refused("expired")) }
    }

    fn ship(&self, step: &Step<Order>) -> Result<String, Failure> {
        self.record(step, "ship");
        if self.blocks(step, "stuck") {
            return Err(Failure::refused("no carrier"));
        }
        Ok(format!("{} for {}", step.result::<String>("reserve")?, step.result::<u32>("charge")?))
    }
}

fn definition(systems: &Arc<Systems>) -> Saga<Order> {
    let [reserving, releasing, charging, shipping] = [(); 4].map(|()| Arc::clone(systems));
    Saga::new("order")
        .blocking_step(
            "reserve",
            move |step| reserving.reserve(&step),
            move |step, reservation| releasing.release(&step, reservation),
        )
        .signal::<String>("approval", CENTURIES)
        .blocking_pivot("charge", move |step| charging.charge(&step))
        .blocking_retriable("ship", move |step| shipping.ship(&step))
}

fn describe(report: &Report) -> String {
    let [reserve, approval, ship] =
        ["reserve", "approval", "ship"].map(|it| report.result::<String>(it).ok());
    let charge = report.result::<u32>("charge").ok();
    let (id, key, status) = (report.id().0, report.key(), report.status());
    format!("{id} {key} {status:?}: {reserve:?} {approval:?} {charge:?} {ship:?}")
}

#[derive(Clone, Copy)]
enum Deployment {
    OneDirectory,
    ThreeNodes,
    Recovered,
}

/// The running nodes of one archive.
struct Shop {
    nodes: Vec<Sagas>,
    saga: Saga<Order>,
    systems: Arc<Systems>,
}

impl Shop {
    /// `prepare` receives each setup before its start, with the directory.
    fn open(fixture: &Fixture, deployment: Deployment, prepare: fn(&mut Setup, &Path)) -> Self {
        let systems = Arc::default();
        let saga = definition(&systems);
        let network = Network::new();
        let open = |me| {
            let mut setup = Setup::new().with(&saga);
            setup.config.retention = CENTURIES;
            // Each election on a loaded machine counts as a restart.
            setup.config.max_restarts = u16::MAX;
            let cluster = match deployment {
                Deployment::OneDirectory => None,
                Deployment::ThreeNodes => Some((CLUSTER, &NODES[..])),
                Deployment::Recovered => Some((RECOVERED_CLUSTER, &NODES[..1])),
            };
            if let Some((cluster, voters)) = cluster {
                setup = setup.replicated(cluster, me, Network::addresses(voters));
                setup.raft.as_mut().unwrap().disk_timeout = PATIENCE;
                network.attach(&mut setup.options);
            }
            prepare(&mut setup, &fixture.store(me));
            setup.open(fixture.store(me)).unwrap()
        };
        let nodes = match deployment {
            Deployment::OneDirectory | Deployment::Recovered => vec![open(NODES[0])],
            Deployment::ThreeNodes => NODES.map(open).into(),
        };
        Self { nodes, saga, systems }
    }

    /// Repeats a request at each node in turn, until the leader replies.
    fn request<T>(&self, request: impl Fn(&Sagas) -> Reply<T>) -> Result<T, Error> {
        self.request_with_doubt(request).0
    }

    /// Also returns whether an earlier attempt had an unknown outcome.
    fn request_with_doubt<T>(&self, request: impl Fn(&Sagas) -> Reply<T>) -> (Result<T, Error>, bool) {
        let mut nodes = self.nodes.iter().cycle();
        let mut is_in_doubt = false;
        eventually("a leader", || match reply(request(nodes.next()?)) {
            Err(Error::NotLeader { .. }) => None,
            Err(Error::Unknown) => {
                is_in_doubt = true;
                None
            }
            result => Some((result, is_in_doubt)),
        })
    }

    fn start(&self, key: &str, order: &Order) -> Report {
        self.request(|node| node.start(&self.saga, key, order)).unwrap()
    }

    fn approve(&self, key: &str, approver: &str) {
        self.request(|node| node.signal(key, "approval", &approver.to_owned())).unwrap();
    }

    fn list(&self) -> Vec<String> {
        self.request(|node| node.list(Filter::All, None, 100)).unwrap().iter().map(describe).collect()
    }

    /// The size of the engine's archive. Only a leader reports it.
    fn archive_bytes(&self) -> u64 {
        eventually("a leader", || self.nodes.iter().filter_map(|node| node.statistics().archive_bytes).max())
    }

    fn stop(&self) {
        self.nodes.iter().for_each(Sagas::shutdown_now);
        // The blocked calls may return only when no node can record their results.
        for node in &self.nodes {
            wait_until("the stop", || matches!(reply(node.get(KEYS[0])), Err(Error::Stopped)));
        }
        self.systems.repair();
        self.nodes.iter().for_each(|node| ok(node.join_async()));
    }
}

fn write(fixture: &Fixture, deployment: Deployment) {
    let shop = Shop::open(fixture, deployment, |setup, directory| setup.create(directory).unwrap());
    write_orders(fixture, &shop);
}

fn write_with_block(fixture: &Fixture, deployment: Deployment) {
    let shop = Shop::open(fixture, deployment, |setup, directory| {
        setup.config.set_sagas_per_block(2);
        setup.create(directory).unwrap();
    });
    if let Deployment::ThreeNodes = deployment {
        wait_until("level 2", || shop.nodes.iter().all(|node| node.cluster().health().status.level >= 2));
    }
    write_orders(fixture, &shop);
}

fn write_recovered(fixture: &Fixture) {
    write_with_block(fixture, Deployment::ThreeNodes);
    let founder = Setup::new().with(&definition(&Arc::default()));
    let mut founder = founder.replicated(RECOVERED_CLUSTER, NODES[0], Network::addresses(&NODES[..1]));
    founder.config.retention = CENTURIES;
    let stores = NODES.map(|node| fixture.store(node));
    let is_newest = |store: &&_| founder.plan_recovery(store, &stores).unwrap().check().is_ok();
    let recovered = fixture.path("recovered");
    _ = founder.recover(stores.iter().find(is_newest).unwrap(), &recovered).unwrap();
    stores.iter().for_each(|store| fs::remove_dir_all(store).unwrap());
    fs::rename(recovered, &stores[0]).unwrap();

    let shop = Shop::open(fixture, Deployment::Recovered, |_, _| {});
    shop.request(|node| node.release("waiting")).unwrap();
    shop.stop();
}

fn write_orders(fixture: &Fixture, shop: &Shop) {
    for (key, lamps) in KEYS.into_iter().zip(1..) {
        shop.start(key, &Order { lamps, has_valid_card: !key.starts_with("compensat") });
        if key != "waiting" {
            shop.approve(key, "ada");
        }
    }
    wait_until("the stored states", || shop.list() == STORED);
    for running in ["mid-step: charge", "compensating: release 5 lamps"] {
        wait_until(running, || shop.systems.calls().iter().any(|(call, _)| call == running));
    }
    shop.stop();
    fixture.save_client_state(&shop.systems.calls());
}

fn assert_sagas_finish(fixture: &Fixture, deployment: Deployment) {
    let shop = Shop::open(fixture, deployment, |_, _| {});
    finish_orders(&shop);
    shop.stop();
    assert_calls(fixture, &shop);
}

fn assert_sagas_finish_with_block(fixture: &Fixture, deployment: Deployment) {
    // The two ended sagas do not fill a block of three, so only the release can have archived them.
    let shop = Shop::open(fixture, deployment, |setup, _| setup.config.set_sagas_per_block(3));
    let stored_bytes =
        eventually("the stored block", || Some(shop.archive_bytes()).filter(|bytes| *bytes > 0));
    finish_orders(&shop);
    wait_until("a second block", || shop.archive_bytes() > stored_bytes);
    shop.stop();
    assert_calls(fixture, &shop);

    // Recovery accepts the new block behind the stored one.
    let shop = Shop::open(fixture, deployment, |_, _| {});
    assert_eq!(shop.list(), FINISHED);
    shop.stop();
}

fn finish_orders(shop: &Shop) {
    assert_eq!(shop.list(), STORED);
    let repeated = shop.start("compensated", &Order { lamps: 2, has_valid_card: false });
    assert_eq!((repeated.status(), repeated.error("charge")), (Status::Compensated, Some("expired")));

    shop.systems.repair();
    shop.approve("waiting", "bob");
    // The step is no longer stuck only if an attempt with an unknown outcome has resolved it.
    let (resolved, is_in_doubt) =
        shop.request_with_doubt(|node| node.resolve("stuck", "ship", Resolution::Retry));
    let was_resolved = is_in_doubt && matches!(resolved, Err(Error::Refused(Refusal::NotStuck)));
    assert!(resolved.is_ok() || was_resolved, "{resolved:?}");
    shop.start("new", &Order { lamps: 7, has_valid_card: true });
    shop.approve("new", "bob");
    for key in KEYS.into_iter().chain(["new"]) {
        shop.request(|node| node.wait(key)).unwrap();
    }
    assert_eq!(shop.list(), FINISHED);
}

/// Only the unfinished calls are repeated, each under the idempotency key that the old release gave it.
fn assert_calls(fixture: &Fixture, shop: &Shop) {
    let old_calls: Calls = fixture.client_state();
    let calls = shop.systems.calls();
    assert_eq!(
        Vec::from_iter(calls.intersection(&old_calls).map(|(call, _)| call)),
        ["compensating: release 5 lamps", "mid-step: charge", "stuck: ship"]
    );
    assert_eq!(
        Vec::from_iter(calls.difference(&old_calls).map(|(call, _)| call)),
        ["mid-step: ship", "new: charge", "new: reserve", "new: ship", "waiting: charge", "waiting: ship"]
    );
}

#[test]
fn sagas_in_one_directory_finish() {
    let (_exclusive, fixture) = Fixture::unpack("8ab20df7/sagas", |it| write(it, Deployment::OneDirectory));
    assert_sagas_finish(&fixture, Deployment::OneDirectory);
}

#[test]
fn sagas_on_three_nodes_finish() {
    let (_exclusive, fixture) =
        Fixture::unpack("8ab20df7/sagas-replicated", |it| write(it, Deployment::ThreeNodes));
    assert_sagas_finish(&fixture, Deployment::ThreeNodes);
}

#[test]
fn sagas_with_an_archive_in_one_directory_finish() {
    let (_exclusive, fixture) =
        Fixture::unpack("0423ce6b/sagas", |it| write_with_block(it, Deployment::OneDirectory));
    assert!(fixture.store_contains(NODES[0], "has_valid_card"), "the stored values have no names");
    assert_sagas_finish_with_block(&fixture, Deployment::OneDirectory);
}

#[test]
fn sagas_with_an_archive_on_three_nodes_finish() {
    let (_exclusive, fixture) =
        Fixture::unpack("0423ce6b/sagas-replicated", |it| write_with_block(it, Deployment::ThreeNodes));
    assert!(fixture.store_contains(NODES[0], "has_valid_card"), "the stored values have no names");
    assert_sagas_finish_with_block(&fixture, Deployment::ThreeNodes);
}

#[test]
fn sagas_of_0_1_4_in_one_directory_finish() {
    let (_exclusive, fixture) =
        Fixture::unpack("02338dec/sagas", |it| write_with_block(it, Deployment::OneDirectory));
    assert_sagas_finish_with_block(&fixture, Deployment::OneDirectory);
}

#[test]
fn sagas_of_0_1_4_on_three_nodes_finish() {
    let (_exclusive, fixture) =
        Fixture::unpack("02338dec/sagas-replicated", |it| write_with_block(it, Deployment::ThreeNodes));
    assert_sagas_finish_with_block(&fixture, Deployment::ThreeNodes);
}

/// Each node first stays at level 2, where it writes what 0.1.4 writes. Then one after another restarts without that limit.
#[test]
fn sagas_of_0_1_4_finish_after_a_rolling_upgrade() {
    let (_exclusive, fixture) =
        Fixture::unpack("02338dec/sagas-replicated", |it| write_with_block(it, Deployment::ThreeNodes));
    let systems = Arc::new(Systems { polls: true, ..Systems::default() });
    let saga = definition(&systems);
    let network = Network::new();
    let open = |me, max_level| {
        let mut setup = Setup::new().with(&saga).replicated(CLUSTER, me, Network::addresses(&NODES));
        setup.config.retention = CENTURIES;
        setup.config.max_restarts = u16::MAX;
        setup.max_level = max_level;
        setup.raft.as_mut().unwrap().disk_timeout = PATIENCE;
        network.attach(&mut setup.options);
        setup.open(fixture.store(me)).unwrap()
    };
    let mut shop = Shop { nodes: NODES.map(|me| open(me, 2)).into(), saga: saga.clone(), systems };
    let level = |node: &Sagas| node.cluster().health().status.level;
    for (at, me) in NODES.into_iter().enumerate() {
        assert_eq!(shop.list(), STORED);
        assert!(shop.nodes.iter().all(|node| level(node) <= 2));
        shop.nodes[at].shutdown();
        ok(shop.nodes[at].join_async());
        shop.nodes[at] = open(me, u8::MAX);
    }
    wait_until("level 3", || shop.nodes.iter().all(|node| level(node) == 3));
    finish_orders(&shop);
    shop.stop();
    assert_calls(&fixture, &shop);
}

#[test]
fn recovered_sagas_stay_held_until_they_are_released() {
    let (_exclusive, fixture) = Fixture::unpack("02338dec/sagas-recovered", write_recovered);
    let shop = Shop::open(&fixture, Deployment::Recovered, |_, _| {});
    let statuses = KEYS.map(|key| shop.request(|node| node.get(key)).unwrap().status());
    let (held, released) = (Status::Held, Status::Running);
    assert_eq!(statuses, [Status::Completed, Status::Compensated, held, released, held, held]);
    assert!(eventually("the hold", || shop.nodes[0].statistics().holds_starts));
    assert_eq!(shop.systems.calls(), Calls::new());

    for key in KEYS {
        shop.request(|node| node.release(key)).unwrap();
    }
    shop.request(Sagas::lift_hold).unwrap();
    finish_orders(&shop);
    shop.stop();
    assert_calls(&fixture, &shop);
}
