//! The event store as a pure machine: its costs, its errors and its stored bytes.

use std::path::Path;

use quorate::events::{
    Append, EventAnswer, EventCommand, EventError, EventId, EventLimits, EventLog, EventPosition, EventQuery,
    EventResponse, ExpectedVersion, NewEvent, StoredEvent, StreamVersion,
};
use quorate::raft::Index;
use quorate::replicated::{Data, StateMachine};
use quorate::wire::Encoding;

/// A state with its archive.
#[derive(Clone, Default)]
struct Archived {
    log: EventLog,
    pages: Vec<Vec<u8>>,
    index: u64,
    is_paged: bool,
}

impl Archived {
    fn new(id_window: u32, page_bytes: u32, index_interval: u32) -> Self {
        let mut store = Self::default();
        assert_eq!(store.apply(set_limits(id_window, page_bytes, index_interval)), EventResponse::LimitsSet);
        store
    }

    fn apply(&mut self, command: EventCommand) -> EventResponse {
        self.index += 1;
        let response = self.log.apply(Index(self.index), command);
        self.pages.extend(std::iter::from_fn(|| self.log.take_page()));
        response
    }

    fn append(&mut self, stream: &str, count: u128, bytes: usize) -> Result<EventPosition, EventError> {
        let event = |n| NewEvent::with_id(EventId(u128::from(self.index) << 16 | n), "k", vec![7; bytes]);
        let command = if self.is_paged { EventCommand::AppendPaged } else { EventCommand::Append };
        match self.apply(command(Append::new(stream, ExpectedVersion::Any, (0..count).map(event)))) {
            EventResponse::Appended(appended) => Ok(appended.position),
            EventResponse::Refused(error) => Err(error),
            other => panic!("{other:?}"),
        }
    }

    /// The events of one scan, and the number of pages that it has loaded.
    fn scan(&self, query: EventQuery) -> Result<(Vec<StoredEvent>, usize), EventError> {
        let (mut scan, mut loads) = match self.log.query(query) {
            EventAnswer::Scan(scan) => (scan, 0),
            EventAnswer::Refused(error) => return Err(error),
            other => panic!("{other:?}"),
        };
        while let Some(page) = scan.missing_page() {
            scan.add_page(&self.pages[usize::try_from(page).unwrap()])?;
            loads += 1;
        }
        Ok((scan.into_events(), loads))
    }

    fn jump(&mut self, to: u64) {
        self.log.index_jumped(Index(self.index), Index(to));
        self.index = to;
    }
}

fn set_limits(id_window: u32, page_bytes: u32, index_interval: u32) -> EventCommand {
    let mut limits = EventLimits::default();
    (limits.id_window, limits.page_bytes, limits.index_interval) = (id_window, page_bytes, index_interval);
    EventCommand::SetLimits(limits)
}

fn stream(name: &str, after: u64) -> EventQuery {
    EventQuery::Stream { stream: name.into(), after: StreamVersion(after) }
}

fn bytes(value: &impl Data) -> Vec<u8> {
    Encoding::Postcard.encode(value).unwrap()
}

#[test]
fn a_snapshot_grows_by_a_fifth_of_a_byte_an_event_at_most() {
    let mut store = Archived::new(100, 32 << 10, 128);
    let mut grow = || {
        (0..10_000).for_each(|n| _ = store.append(&format!("s{}", n % 10), 1, 256).unwrap());
        // This seals the tail.
        store.append("s0", 1, 32 << 10).unwrap();
        bytes(&store.log.snapshot()).len()
    };
    let sizes = [grow(), grow()];
    assert!(sizes[0] < 10_000 && sizes[1] < sizes[0] + 2_000, "{sizes:?}");
}

#[test]
fn a_read_of_a_stream_loads_only_its_own_pages() {
    let mut store = Archived::new(10, 100, 4);
    for _ in 0..10 {
        store.append("rare", 1, 1).unwrap();
        (0..20).for_each(|_| _ = store.append("busy", 1, 100).unwrap());
    }
    for (after, upto) in [(0, 4), (3, 4), (4, 8), (9, 10), (10, 10)] {
        let (events, loads) = store.scan(stream("rare", after)).unwrap();
        assert!(events.iter().map(|it| it.version.0).eq(after + 1..=upto));
        assert_eq!(loads, events.len());
    }
}

/// Ten small events of the stream `rare`. After each, another stream appends 64 KB in events of `other_bytes`.
fn sparse_stream(version: u32, other_bytes: usize) -> Archived {
    let mut store = Archived { is_paged: version >= 1, ..Archived::default() };
    // Only the version of the command counts, and not one that a wrapper passes on.
    store.log.set_version(1);
    for _ in 0..10 {
        store.append("rare", 1, 100).unwrap();
        (0..64_000 / other_bytes).for_each(|_| _ = store.append("busy", 1, other_bytes).unwrap());
    }
    store
}

#[test]
fn an_append_costs_its_reader_at_most_one_block() {
    // Version 0 must seal the pages that earlier releases seal.
    let cases = [(1, 64_000, 100..150), (1, 500, 100..4096), (0, 64_000, 64_100..64_200)];
    for (version, other_bytes, expected) in cases {
        let store = sparse_stream(version, other_bytes);
        let EventAnswer::Scan(mut scan) = store.log.query(stream("rare", 0)) else { panic!() };
        while let Some(page) = scan.missing_page() {
            let page = &store.pages[usize::try_from(page).unwrap()];
            assert!(expected.contains(&page.len()), "{} bytes at version {version}", page.len());
            scan.add_page(page).unwrap();
        }
        assert_eq!(scan.into_events().len(), 10);
    }
}

#[test]
fn a_read_of_all_streams_joins_small_pages() {
    let store = sparse_stream(1, 500);
    let mut positions = Vec::new();
    let mut scans = 0;
    loop {
        let (events, _) = store.scan(EventQuery::After(EventPosition(positions.len() as u64))).unwrap();
        if events.is_empty() {
            break;
        }
        assert!(events.len() <= 128, "a scan has at most twice page_bytes");
        positions.extend(events.iter().map(|event| event.position.0));
        scans += 1;
    }
    assert_eq!(positions, Vec::from_iter(1..=1290));
    assert!(scans <= 22, "{scans} scans of {} pages", store.pages.len());
    pinned("page-lengths-1", &Vec::from_iter(store.pages.iter().map(Vec::len)));
}

#[test]
fn a_scan_of_large_events_is_bounded() {
    let mut store = Archived::default();
    (0..5).for_each(|_| _ = store.append("a", 1, 600_000).unwrap());
    assert_eq!(store.scan(stream("a", 0)).unwrap().0.len(), 2);
}

#[test]
fn invalid_commands_change_nothing() {
    let mut store = Archived::default();
    assert_eq!(store.append("", 1, 1), Err(EventError::StreamName { bytes: 0 }));
    assert_eq!(store.append(&"s".repeat(1025), 1, 1), Err(EventError::StreamName { bytes: 1025 }));
    assert_eq!(store.append("a", 0, 1), Err(EventError::EventCount { events: 0 }));
    assert_eq!(store.append("a", 1025, 1), Err(EventError::EventCount { events: 1025 }));
    assert_eq!(store.append("a", 2, 500_000), Err(EventError::TooLarge { bytes: 1_000_002 }));
    let error = EventError::Limit { field: "page_bytes".into(), value: 0, max: 1 << 20 };
    assert_eq!(store.apply(set_limits(1, 0, 1)), EventResponse::Refused(error));
    assert_eq!(store.log, EventLog::default());
    store.jump(u64::MAX / 2);
    assert_eq!(store.append("a", 1, 1), Err(EventError::PositionsExhausted));
}

#[test]
fn a_wrong_page_is_an_error() {
    let mut store = Archived::new(10, 1, 9);
    (0..3).for_each(|_| _ = store.append("a", 1, 1).unwrap());
    store.pages.swap(0, 1);
    assert_eq!(store.scan(stream("a", 0)), Err(EventError::DamagedPage { page: 1 }));
    store.pages[2].pop();
    assert_eq!(store.scan(EventQuery::After(EventPosition(2))), Err(EventError::DamagedPage { page: 2 }));
}

#[test]
fn no_position_repeats_after_a_restore_of_an_older_backup() {
    let mut older = Archived::default();
    let retained = older.append("a", 1, 1).unwrap();
    let mut newer = older.clone();
    let first = newer.append("a", 1024, 1).unwrap();
    newer.jump(100);
    let second = newer.append("a", 1024, 1).unwrap();
    older.jump(newer.index);
    older.jump(older.index + 1);
    assert!(older.append("a", 1, 1).unwrap() > second);
    for position in [first, second] {
        assert_eq!(
            older.scan(EventQuery::After(position)),
            Err(EventError::PositionLost { position, retained })
        );
    }
    assert_eq!(older.scan(EventQuery::After(retained)).unwrap().0.len(), 1);
}

/// The bytes of `tests/data/golden/events/<name>.bin`, which must equal `written`. `QUORATE_BLESS=1` writes a missing file.
pub(crate) fn golden(name: &str, written: &[u8]) -> Vec<u8> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../data/golden/events/{name}.bin"));
    if std::env::var_os("QUORATE_BLESS").is_some() && !path.exists() {
        std::fs::write(&path, written).unwrap();
    }
    let stored = std::fs::read(path).unwrap();
    assert_eq!(written, stored, "the format of {name} has changed");
    stored
}

fn pinned<T: Data + PartialEq + std::fmt::Debug>(name: &str, value: &T) {
    assert_eq!(&Encoding::decode::<T>(&golden(name, &bytes(value))).unwrap(), value);
}

#[test]
fn commands_responses_pages_and_snapshots_are_pinned() {
    let event = |id| NewEvent::with_id(EventId(id), "Paid", "12").metadata("by Ada");
    let mut late = Append::new("a", ExpectedVersion::Any, [event(9)]);
    late.since = Some(Index(1));
    let commands = vec![
        EventCommand::Append(Append::new("a", StreamVersion(0), [event(1), event(u128::MAX)])),
        EventCommand::Append(Append::new("b", ExpectedVersion::Any, [event(3)])),
        EventCommand::Append(Append::new("a", StreamVersion(2), [event(4)])),
        EventCommand::Append(Append::new("a", StreamVersion(2), [event(5)])),
        EventCommand::Append(late),
        set_limits(2, 100, 2),
    ];
    let mut store = Archived::new(2, 100, 2);
    let responses: Vec<_> = commands.iter().map(|command| store.apply(command.clone())).collect();
    store.jump(50);
    pinned("store-commands", &commands);
    pinned("append-paged", &EventCommand::AppendPaged(Append::new("a", StreamVersion(0), [event(1)])));
    pinned("store-responses", &responses);
    golden("store-page", &store.pages[0]);
    assert_eq!(store.scan(stream("a", 0)).unwrap().0[1].metadata, b"by Ada");

    // Only the parts of the store: they come first.
    let parts: Vec<_> = store.log.snapshot().into_iter().take(5).collect();
    pinned("store-snapshot", &parts);
}
