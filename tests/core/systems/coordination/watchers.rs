//! The watchers of one node: their shared index, and which of them a compaction ends.

use std::time::Duration;

use quorate::coordination::keyspace::{
    Answer, Command, Delete, KeyEvent, KeyRange, Keyspace, KeyspaceError, Put, Query, Revision, Txn,
};
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate_core::internal::coordination::{WatchId, Watchers};

#[derive(Default)]
struct Fixture {
    keyspace: Keyspace,
    applied: u64,
    watchers: Watchers,
    sorts: usize,
    scans: usize,
}

type Watch = (WatchId, KeyRange);

impl Fixture {
    fn apply(&mut self, command: impl Into<Command>) -> Revision {
        self.applied += 1;
        self.keyspace.apply(Index(self.applied), command.into()).unwrap().revision()
    }

    fn put(&mut self, key: &str) -> Revision {
        self.apply(Put::new(key, ""))
    }

    /// Puts the key `last`, and frees all earlier events.
    fn compact(&mut self) {
        let revision = self.put("last");
        self.apply(Command::Compact(revision));
        while self.keyspace.next_deadline().is_some() {
            self.applied += 1;
            self.keyspace.advance(Index(self.applied), Duration::ZERO);
        }
    }

    fn publish(&mut self) {
        let Ok(Answer::History(history)) = self.keyspace.query(Query::History) else { panic!("no history") };
        self.watchers.publish(history, Index(self.applied), drop);
    }

    fn watch(&mut self, keys: impl Into<KeyRange>, from: Revision) -> Watch {
        let keys = keys.into();
        (self.watchers.add(keys.clone(), from, Index(self.applied)), keys)
    }

    fn read(&mut self, (id, keys): &Watch) -> Result<Vec<KeyEvent>, KeyspaceError> {
        let mut events: Vec<KeyEvent> = Vec::new();
        while let Some(mut unread) = self.watchers.take_unread(*id) {
            if unread.sort() {
                self.sorts += 1;
                self.watchers.share(&unread);
            }
            self.scans += usize::from(!unread.is_sorted());
            let (page, left) = unread.read(keys);
            left.into_iter().for_each(|left| self.watchers.put_back(*id, left));
            events.extend(page?.events);
        }
        Ok(events)
    }

    /// The number of events of each watch. `None` if it has ended.
    fn counts<const N: usize>(&mut self, watches: &[Watch; N]) -> [Option<usize>; N] {
        self.publish();
        watches.each_ref().map(|watch| self.read(watch).ok().map(|events| events.len()))
    }
}

#[test]
fn resumed_watches_share_one_index_and_miss_nothing() {
    let mut random = oorandom::Rand64::new(1);
    let mut fixture = Fixture::default();
    for _ in 0..150 {
        let first = random.rand_range(0..900);
        let keys = (first..first + random.rand_range(1..100)).rev();
        fixture.apply(keys.map(|key| Put::new(key.to_string(), "")).fold(Txn::new(), Txn::then));
    }
    let last = fixture.apply(Delete::new(KeyRange::between("3", "6")));
    for oldest in [1, 20] {
        fixture.apply(Command::Compact(Revision(oldest)));
        fixture.sorts = 0;
        for round in 0..100 {
            // Each entry frees some compacted events, which moves the others.
            fixture.apply(Command::Renew(Vec::new()));
            let key = random.rand_range(0..1000).to_string();
            let keys = match round % 3 {
                0 => KeyRange::key(key),
                1 => KeyRange::prefix(&key[..1]),
                _ => KeyRange::between(key, "5"),
            };
            let mut from = Revision(if round == 0 { oldest } else { random.rand_range(oldest..last.0 + 2) });
            let watch = fixture.watch(keys.clone(), from);
            let mut expected = Vec::new();
            while from <= last {
                let page = fixture.keyspace.events(&keys, from).unwrap();
                expected.extend(page.events);
                from = page.next;
            }
            fixture.publish();
            fixture.scans = 0;
            assert!(fixture.read(&watch) == Ok(expected), "{keys:?}");
            assert!(fixture.scans <= 1);
        }
        assert!((3..20).contains(&fixture.sorts), "{} blocks were sorted", fixture.sorts);
    }
}

#[test]
fn a_compaction_ends_exactly_the_watches_that_miss_events() {
    // The node copies its history before one of the three stages, or never.
    for copied_before in 0..4 {
        let mut fixture = Fixture::default();
        let from = fixture.put("idle").next();
        let keys = ["idle".into(), KeyRange::between("h", "k"), "gone".into(), "last".into()];
        let watches = keys.map(|keys| fixture.watch(keys, from));
        for stage in 0..3 {
            if stage == copied_before {
                fixture.publish();
            }
            match stage {
                0 => _ = [fixture.put("gone"), fixture.apply(Delete::new("gone"))],
                1 => (0..1000).for_each(|_| _ = fixture.put("busy")),
                _ => fixture.compact(),
            }
        }
        let late = [fixture.watch("idle", from)];
        assert_eq!(fixture.counts(&watches), [Some(0), Some(0), None, Some(1)]);
        assert_eq!(fixture.counts(&late), [None]);
        fixture.compact();
        fixture.compact();
        fixture.put("idle");
        assert_eq!(fixture.counts(&watches), [Some(1), Some(1), None, None]);
    }
}

#[test]
fn a_compaction_during_a_read_leaves_no_silent_gap() {
    let mut fixture = Fixture::default();
    let watches = [fixture.watch("a", Revision(1))];
    // Each of these events fills a page.
    (0..2).for_each(|_| _ = fixture.apply(Put::new("a", vec![0; 1 << 20])));
    fixture.publish();
    let (id, keys) = &watches[0];
    let (_, left) = fixture.watchers.take_unread(*id).unwrap().read(keys);
    fixture.put("busy");
    fixture.compact();
    fixture.publish();
    fixture.watchers.put_back(*id, left.unwrap());
    assert_eq!(fixture.counts(&watches), [None]);
}

#[test]
fn a_watch_ends_if_its_next_event_is_compacted_or_forgotten() {
    let by_snapshot: fn(&mut Fixture) = |fixture| {
        fixture.compact();
        let parts = std::mem::take(&mut fixture.keyspace).snapshot();
        parts.for_each(|part| fixture.keyspace.restore(part));
    };
    let by_many_keys: fn(&mut Fixture) = |fixture| {
        // The trail drops only the key before these.
        (0..7).for_each(|_| _ = fixture.put(&"k".repeat(1 << 20)));
        fixture.compact();
    };
    let key = "a".repeat(1 << 20);
    for forget in [Fixture::compact, by_snapshot, by_many_keys] {
        let mut fixture = Fixture::default();
        let watches = [fixture.watch(key.as_str(), Revision(2))];
        fixture.publish();
        fixture.put(&key);
        forget(&mut fixture);
        assert_eq!(fixture.counts(&watches), [None]);
    }
}
