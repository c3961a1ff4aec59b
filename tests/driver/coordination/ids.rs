//! Snowflake ids: the pure minter, its stored records, and generators on real stores and nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::coordination::UnixMillis;
use quorate::coordination::ids::{IdConfig, IdError, IdLayout, Minter, Snowflake};
use quorate::coordination::keyspace::{Get, Keyspace, Put};
use quorate::driver::coordination::{IdGenerator, KeyspaceNode};
use quorate::driver::{Store, WalStore};
use quorate::durable::{DurableState, Identity, Record};
use quorate::id::{CellId, ClusterId, NodeId};
use quorate::machine::Never;
use quorate::raft::Index;
use quorate::replicated::StateMachine;

use crate::fixture::{Fixture, STOPPED};

const NOW: UnixMillis = UnixMillis(1_800_000_000_000);
const HOUR: Duration = Duration::from_secs(3600);
const LOCAL: Identity = Identity { cluster: ClusterId(0x69_64_73), node: NodeId(0) };

fn config(change: impl FnOnce(&mut IdConfig)) -> IdConfig {
    let mut config = IdConfig::default();
    change(&mut config);
    config
}

fn minter(config: IdConfig, worker: u64) -> Minter {
    let mut minter = Minter::new(config).unwrap();
    minter.install(minter.next_range(worker, None, NOW).unwrap());
    minter
}

/// Reserves and installs one range.
fn reserve(minter: &mut Minter, keyspace: &mut Keyspace, now: UnixMillis) -> Result<u64, IdError> {
    loop {
        let reservation = minter.reserve(keyspace, "n", 7, now)?;
        keyspace.apply(Index(1), reservation.txn.into()).unwrap();
        if let Some(range) = reservation.range {
            minter.install(range);
            return Ok(range.worker);
        }
    }
}

#[test]
fn an_id_has_the_bits_of_a_snowflake() {
    let mut minter = minter(config(|config| config.datacenter = 3), 17);
    let first = (NOW.0 - 1_735_689_600_000) << 22 | 3 << 17 | 17 << 12;
    assert_eq!([minter.mint(NOW), minter.mint(NOW)], [Some(Snowflake(first)), Some(Snowflake(first + 1))]);
    let parts = IdLayout::SNOWFLAKE.parts(Snowflake(first + 1));
    assert_eq!((parts.time, parts.datacenter, parts.worker, parts.sequence), (NOW, 3, 17, 1));
}

#[test]
fn spread_ids_at_a_low_rate_have_all_remainders() {
    let mut minter = minter(config(|config| config.spread = true), 3);
    let mut tables = [0; 16];
    for order in 0..800 {
        let id = minter.mint(UnixMillis(NOW.0 + 3 * order)).unwrap();
        tables[(id.0 % 16) as usize] += 1;
    }
    assert!(tables.iter().all(|rows| (25..75).contains(rows)), "{tables:?}");
}

#[test]
fn spread_ids_ascend_within_their_range() {
    let mut config = config(|config| config.spread = true);
    config.range = Duration::from_millis(8);
    let mut minter = minter(config, 3);
    let ids: Vec<_> = std::iter::from_fn(|| minter.mint(NOW)).collect();
    assert!(ids.is_sorted_by(|earlier, later| earlier < later));
    let last = config.layout.parts(*ids.last().unwrap());
    assert_eq!((last.time, last.worker, last.sequence), (UnixMillis(NOW.0 + 7), 3, 4095));
}

#[test]
fn a_full_sequence_continues_until_the_range_ends() {
    let mut minter = minter(config(|config| config.range = Duration::from_millis(2)), 31);
    let ids: Vec<_> = std::iter::from_fn(|| minter.mint(NOW)).collect();
    assert!(ids.len() == 2 * 4096 && ids.is_sorted_by(|a, b| a < b));
    assert!(ids.iter().all(|id| IdLayout::SNOWFLAKE.parts(*id).worker == 31));
}

#[test]
fn a_late_or_repeated_range_is_ignored() {
    let mut minter = Minter::new(IdConfig::default()).unwrap();
    let early = minter.next_range(1, None, NOW).unwrap();
    let late = minter.next_range(0, None, NOW.after(HOUR)).unwrap();
    minter.install(late);
    let first = minter.mint(NOW).unwrap();
    [early, late].into_iter().for_each(|range| minter.install(range));
    assert_eq!(minter.mint(NOW), Some(Snowflake(first.0 + 1)));
}

#[test]
fn the_next_range_is_wanted_when_half_is_left() {
    let minter = minter(IdConfig::default(), 0);
    assert_eq!([1_499, 1_500].map(|ms| minter.wants_range(UnixMillis(NOW.0 + ms))), [false, true]);
}

#[test]
fn invalid_configurations_name_their_field() {
    let field = |change: fn(&mut IdConfig)| Minter::new(config(change)).unwrap_err().field;
    assert_eq!(field(|config| config.layout.time_bits = 42), "layout");
    assert_eq!(field(|config| config.datacenter = 32), "datacenter");
    assert_eq!(field(|config| config.range = Duration::from_micros(999)), "range");
    assert_eq!(field(|config| config.max_ahead = config.range), "max_ahead");
    let minter = Minter::new(IdConfig::default()).unwrap();
    assert_eq!(
        minter.next_range(32, None, NOW).unwrap_err().to_string(),
        "worker is 32: the layout allows at most 31"
    );
    assert!(matches!(minter.reserve(&Keyspace::default(), "a/b", 0, NOW), Err(IdError::Invalid(_))));
}

#[test]
fn a_wrong_clock_is_refused_before_a_mark_moves() {
    let minter = Minter::new(IdConfig::default()).unwrap();
    let range = |mark, now| minter.next_range(0, mark, now);
    assert_eq!(range(Some(NOW.after(HOUR)), NOW), Err(IdError::ClockBehind(HOUR - Duration::from_secs(7))));
    assert_eq!(range(Some(NOW), NOW.after(HOUR * 9_000)), Err(IdError::ClockAhead(HOUR * 9_000)));
    for now in [UnixMillis(0), NOW.after(HOUR * 24 * 366 * 70)] {
        assert_eq!(range(None, now), Err(IdError::OutsideLayout(now)));
    }
}

#[test]
fn a_keyspace_avoids_a_worker_whose_mark_is_ahead() {
    let (mut keyspace, new) = (Keyspace::default(), || Minter::new(IdConfig::default()).unwrap());
    assert_eq!(reserve(&mut new(), &mut keyspace, NOW.after(HOUR)), Ok(7));
    let mut right = new();
    assert_eq!([(); 2].map(|()| reserve(&mut right, &mut keyspace, NOW)), [Ok(8), Ok(8)]);
    assert_eq!(reserve(&mut new(), &mut keyspace, NOW.after(HOUR * 2)), Ok(7));
    let far = reserve(&mut new(), &mut keyspace, NOW.after(HOUR * 9_000));
    assert!(matches!(far, Err(IdError::ClockAhead(_))), "{far:?}");
}

#[test]
fn a_keyspace_refuses_another_layout_and_foreign_values() {
    let (mut keyspace, mut first) = (Keyspace::default(), Minter::new(IdConfig::default()).unwrap());
    reserve(&mut first, &mut keyspace, NOW).unwrap();
    let mut other = Minter::new(config(|config| config.layout = IdLayout::JSON_SAFE)).unwrap();
    assert_eq!(reserve(&mut other, &mut keyspace, NOW), Err(IdError::OtherLayout(IdLayout::SNOWFLAKE)));
    keyspace.apply(Index(1), Put::new("quorate/ids/n/0/7", "text").into()).unwrap();
    assert_eq!(reserve(&mut first, &mut keyspace, NOW), Err(IdError::Unreadable("quorate/ids/n/0/7".into())));
}

#[test]
fn json_never_rounds_an_id() {
    let (id, read) = (Snowflake((1 << 62) + 1), |text: &str| serde_json::from_str::<Snowflake>(text).ok());
    assert_eq!(serde_json::to_string(&id).unwrap(), "\"4611686018427387905\"");
    assert_eq!(read("\"4611686018427387905\""), Some(id));
    assert_eq!(read("9007199254740991"), Some(Snowflake((1 << 53) - 1)));
    assert_eq!(["9007199254740992", "1.0", "-1", "\"1e3\""].map(read), [None; 4]);
    assert_eq!(quorate::wire::check(&id), Ok(()));

    let mut minter = Minter::new(config(|config| config.layout = IdLayout::JSON_SAFE)).unwrap();
    let last = UnixMillis(IdLayout::JSON_SAFE.epoch.0 + (1 << 41) - 1);
    minter.install(minter.next_range(31, None, last).unwrap());
    assert_eq!(std::iter::from_fn(|| minter.mint(last)).last(), Some(Snowflake((1 << 53) - 1)));
}

#[test]
fn the_stored_records_are_pinned() {
    let mut keyspace = Keyspace::default();
    keyspace.index_jumped(Index(0), Index(9));
    let mut minter = Minter::new(config(|config| config.datacenter = 2)).unwrap();
    assert_eq!(reserve(&mut minter, &mut keyspace, NOW), Err(IdError::ClockBehind(Duration::from_secs(8))));
    reserve(&mut minter, &mut keyspace, NOW.after(HOUR)).unwrap();
    let entries = keyspace.range(&Get::prefix("quorate/")).unwrap().entries;
    let mut lines: Vec<_> =
        entries.iter().map(|it| format!("{} {:02x?}\n", it.key().escape_ascii(), it.value())).collect();

    let directory = tempfile::tempdir().unwrap();
    drop(IdGenerator::open(&directory, *minter.config(), 7).unwrap());
    let store = WalStore::<Vec<u8>, Never>::open(directory.path(), LOCAL).unwrap();
    lines.push(format!("local {:02x?}\n", store.cell(CellId(0)).unwrap().unwrap()));
    assert_eq!(lines.concat(), include_str!("ids.txt"));
}

#[test]
fn a_local_generator_continues_after_its_mark() {
    // A range outlasts the test, so only the stored mark can move a restarted generator beyond it.
    let config = config(|config| (config.range, config.max_ahead) = (HOUR, HOUR * 10));
    let directory = tempfile::tempdir().unwrap();
    let first = |_| IdGenerator::open(&directory, config, 5).unwrap().generate().wait().unwrap();
    let [a, b] = [0, 1].map(first).map(|id| config.layout.parts(id));
    assert!(b.time.since(a.time) > HOUR / 2 && (a.worker, b.worker) == (5, 5), "{a:?} {b:?}");

    // Now the clock seems to be far behind.
    let strict = IdGenerator::open(&directory, IdConfig::default(), 5).unwrap();
    assert!(matches!(strict.generate().wait(), Err(IdError::ClockBehind(by)) if by > HOUR));
}

#[test]
fn a_local_store_refuses_mistakes() {
    let directory = tempfile::tempdir().unwrap();
    let open = |config, worker| IdGenerator::open(&directory, config, worker);
    let first = open(IdConfig::default(), 5).unwrap();
    assert!(matches!(open(IdConfig::default(), 5), Err(IdError::Io(_))));
    drop(first);
    assert!(
        open(IdConfig::default(), 6).unwrap_err().to_string().starts_with("worker is 6, but the store has 5")
    );
    let other = open(config(|config| config.layout.epoch = UnixMillis(0)), 5);
    assert_eq!(other.unwrap_err(), IdError::OtherLayout(IdLayout::SNOWFLAKE));

    let mut store = WalStore::<Vec<u8>, Never>::open(directory.path(), LOCAL).unwrap();
    store.write(&[Record::Put { cell: CellId(0), value: vec![2] }]).unwrap();
    drop(store);
    assert!(matches!(open(IdConfig::default(), 5), Err(IdError::Unreadable(_))));
}

/// Ranges that a test uses up.
fn small() -> IdConfig {
    config(|config| {
        config.layout.sequence_bits = 2;
        (config.range, config.max_ahead) = (Duration::from_millis(50), HOUR);
    })
}

#[test]
fn generators_on_three_nodes_share_two_workers() {
    let (cluster, mut config) = (Fixture::new(3), small());
    config.layout.worker_bits = 1;
    let mint = |node: &KeyspaceNode| {
        let ids = node.ids("orders", config).unwrap();
        std::thread::spawn(move || (0..1_000).map(|_| ids.generate().wait().unwrap()).collect::<Vec<_>>())
    };
    let threads: Vec<_> = cluster.nodes.iter().map(mint).collect();
    let lists: Vec<_> = threads.into_iter().map(|thread| thread.join().unwrap()).collect();
    assert!(lists.iter().all(|ids| ids.is_sorted()));
    assert_eq!(lists.iter().flatten().collect::<BTreeSet<_>>().len(), 3_000);

    let ids = cluster.nodes[0].ids("orders", config).unwrap();
    cluster.stop(0);
    assert_eq!(ids.generate().wait(), Err(IdError::Unavailable(STOPPED)));
}

#[cfg(feature = "tokio")]
#[test]
fn ids_ascend_in_the_order_of_calls_on_tokio() {
    let (directory, runtime) =
        (tempfile::tempdir().unwrap(), tokio::runtime::Builder::new_current_thread().build().unwrap());
    let ids = IdGenerator::open(&directory, small(), 0).unwrap();
    let replies: Vec<_> = (0..1_000).map(|_| ids.generate()).collect();
    let all: Vec<_> = replies.into_iter().map(|reply| runtime.block_on(reply).unwrap()).collect();
    assert!(all.is_sorted_by(|a, b| a < b));
}

#[test]
fn a_stop_of_the_node_fails_the_callers_of_its_generator() {
    let cluster = Fixture::new(1);
    let ids = cluster.nodes[0].ids("orders", IdConfig::default()).unwrap();
    cluster.nodes[0].close().unwrap();
    for _ in 0..2 {
        let result = ids.generate().wait_timeout(crate::fixture::PATIENCE).expect("an answer");
        assert_eq!(result, Err(IdError::Unavailable(STOPPED)));
    }
}
