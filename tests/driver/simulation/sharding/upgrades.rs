//! A move into a group with a newer version of the application, also below level 2.

#[path = "../../../core/systems/sharding/wallet.rs"]
mod wallet;

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use quorate::driver::sharding::{Node, Setup};
use quorate::id::{GroupId, NodeId};
use quorate::replicated::Status;
use quorate::sharding::{Key, MovePhase};

use self::wallet::{ACCOUNT, Moment, Terms, Wallet};
use super::fixture::{Fixture, PATIENCE, eventually, launch, scenario, setup_of, sleep};

/// Three nodes. The source of the move has version 0. Its destination has version 1, and node 3 leads it.
struct Bank {
    fixture: Fixture<Wallet>,
    destination: GroupId,
}

impl Bank {
    /// `max_level` is that of node 3.
    fn new(max_level: u32, terms: Terms, tune: fn(&mut Setup)) -> Self {
        let fixture = Fixture::with_program(3, move |boot| {
            let mut setup = setup_of(boot).with_state(Wallet::new(terms));
            setup.goals.replicas = 2;
            setup.timing.stuck_after = PATIENCE;
            tune(&mut setup);
            // The first group owns the lowest keys, and its last member holds back its version.
            if boot.me().0 == setup.goals.replicas as u64 {
                setup.service.config.max_version = 0;
            }
            if boot.me() == NodeId(3) {
                setup.service.config.max_level = max_level;
            }
            launch(boot, setup)
        });
        let node = fixture.node(1);
        node.stop_balancing();
        let destination = node.layout().groups().find(|(_, group)| group.leader == NodeId(3)).unwrap().0;
        let bank = Self { fixture, destination };
        eventually("node 3 leads the upgraded destination", || {
            let status = bank.status(3, destination);
            (status.version, status.level, status.leader) == (1, max_level, Some(NodeId(3)))
        });
        bank
    }

    fn status(&self, id: u64, group: GroupId) -> Status {
        self.fixture.node(id).with(Node::health).into_iter().find(|it| it.0 == group).unwrap().1.status
    }

    /// The owner of the wallet, as node `id` knows it.
    fn owner(&self, id: u64) -> GroupId {
        self.fixture.node(id).layout().shard(&Key::ordered(ACCOUNT)).unwrap().group
    }

    /// Fills the wallet with these free and held euros, and begins its move.
    fn begin_move(&self, euros: (u64, u64)) {
        assert_eq!(self.status(1, self.owner(1)).version, 0);
        let node = self.fixture.node(2);
        node.run(|node| node.write(euros)).unwrap();
        node.run(|node| node.move_shard(Key::ordered(ACCOUNT), self.destination)).unwrap();
    }

    /// Waits for the end of the move, and checks each replica of the destination.
    fn assert_arrives_as(&self, cents: u64) {
        for NodeId(id) in &self.fixture.node(1).layout().group(self.destination).unwrap().members {
            eventually("the move is known", || self.owner(*id) == self.destination);
            assert_eq!(self.fixture.node(*id).run(|node| node.read_here(())), Ok(cents));
        }
    }
}

/// An operator passes these numbers to the next release, as the highest that it may use.
#[test]
fn a_node_reports_the_highest_version_and_level_of_its_replicas() {
    scenario(|_| {
        // Node 3 holds back the level of the map, but not that of the first group.
        let bank = Bank::new(1, Terms::default(), |_| {});
        let overall = |id| bank.fixture.node(id).with(Node::overall_health).status;
        assert_eq!((overall(3).version, overall(3).level), (1, 1));
        assert_eq!((overall(2).version, overall(2).level), (0, 3));
    });
}

#[test]
fn values_that_move_into_a_newer_version_are_converted() {
    scenario(|_| {
        let bank = Bank::new(2, Terms::default(), |_| {});
        bank.begin_move((70, 30));
        bank.assert_arrives_as(10_000);
    });
}

/// A later release with a higher `MIN_VERSION` could not replay the import.
#[test]
fn a_snapshot_replaces_the_import_of_an_older_version() {
    scenario(|_| {
        let bank = Bank::new(3, Terms::default(), |_| {});
        sleep(Duration::from_secs(5));
        let before = bank.status(3, bank.destination).applied.index;
        bank.begin_move((70, 30));
        bank.assert_arrives_as(10_000);
        eventually("the import has left the log", || bank.status(3, bank.destination).snapshot > before);
    });
}

#[test]
fn values_are_converted_under_a_leader_of_level_1() {
    scenario(|_| {
        let bank = Bank::new(1, Terms::default(), |_| {});
        bank.begin_move((70, 30));
        bank.assert_arrives_as(10_000);
    });
}

#[test]
fn a_conversion_has_the_arguments_of_the_state() {
    fn convert_at(level: u32) {
        let bank = Bank::new(level, Terms { fee: 1, ..Terms::default() }, |_| {});
        bank.begin_move((100, 0));
        bank.assert_arrives_as(9999);
    }
    scenario(|_| convert_at(1));
    scenario(|_| convert_at(2));
}

#[test]
fn a_restarted_destination_converts_for_its_real_version() {
    static HOLDS_EXPORTS: AtomicBool = AtomicBool::new(false);
    static HOLDS_UPGRADES: AtomicBool = AtomicBool::new(false);
    static HAS_EXPORTED: AtomicBool = AtomicBool::new(false);
    fn observer(moment: Moment) {
        HAS_EXPORTED.fetch_or(moment == Moment::Export, Relaxed);
        let is_held = if moment == Moment::Export { &HOLDS_EXPORTS } else { &HOLDS_UPGRADES };
        eventually("the test lets the wallet continue", || !is_held.load(Relaxed));
    }
    scenario(|_| {
        let terms = Terms { observer: Some(observer), ..Terms::default() };
        let bank = Bank::new(1, terms, |setup| setup.goals.replicas = 1);
        HAS_EXPORTED.store(false, Relaxed);
        HOLDS_EXPORTS.store(true, Relaxed);
        bank.begin_move((100, 0));
        eventually("the destination has accepted the move", || HAS_EXPORTED.load(Relaxed));

        // The chunk reaches node 3 while that replays its log, and has not applied its upgrade yet.
        bank.fixture.kill(3);
        HOLDS_UPGRADES.store(true, Relaxed);
        bank.fixture.start(3);
        HOLDS_EXPORTS.store(false, Relaxed);
        sleep(Duration::from_secs(5));
        HOLDS_UPGRADES.store(false, Relaxed);
        bank.assert_arrives_as(10_000);
    });
}

#[test]
fn all_replicas_expire_their_copy_under_a_leader_of_level_1() {
    static EXPIRIES: AtomicU32 = AtomicU32::new(0);
    scenario(|_| {
        EXPIRIES.store(0, Relaxed);
        let observer = |moment| _ = EXPIRIES.fetch_add((moment == Moment::Expiry).into(), Relaxed);
        let terms = Terms { due_from: 1, observer: Some(observer), fee: 0 };
        // The move pauses after its first chunk.
        let bank = Bank::new(1, terms, |setup| setup.timing.copy_bytes_per_second = 1);
        bank.begin_move((70, 30));
        eventually("both replicas follow the old rule", || EXPIRIES.load(Relaxed) == 2);
        let phases: Vec<_> = bank.fixture.node(1).layout().moves().map(|it| it.phase).collect();
        assert_eq!(phases, [MovePhase::Copying]);
    });
}
