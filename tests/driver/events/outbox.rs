//! The relay, from a table in memory to a real node.

use std::collections::BTreeSet;

use quorate::driver::events::{EventNode, RelayError, relay};
use quorate::events::outbox::{Outbox, OutboxRow};
use quorate::events::{EventError, EventId, ExpectedVersion, StreamVersion};

#[derive(Default)]
struct Table {
    rows: Vec<OutboxRow>,
    sent: BTreeSet<EventId>,
    is_read_only: bool,
}

impl Outbox for Table {
    type Error = &'static str;

    async fn unsent(&mut self, limit: usize) -> Result<Vec<OutboxRow>, &'static str> {
        Ok(self.rows.iter().filter(|row| !self.sent.contains(&row.id)).take(limit).cloned().collect())
    }

    async fn mark_sent(&mut self, ids: &[EventId]) -> Result<(), &'static str> {
        if self.is_read_only {
            return Err("read only");
        }
        self.sent.extend(ids);
        Ok(())
    }
}

#[test]
fn a_refused_row_holds_back_only_its_own_key() {
    let directory = tempfile::tempdir().unwrap();
    let node = EventNode::open(&directory).unwrap();
    let row = |id, key, bytes| OutboxRow::new(EventId(id), key, "paid", vec![0; bytes]);
    let rows = vec![row(9, "a", 1), row(8, "b", 1), row(7, "a", 2 << 20), row(6, "a", 1), row(5, "b", 1)];
    let mut table = Table { rows, is_read_only: true, ..Table::default() };
    let round = |table: &mut Table| {
        relay(table, 10, |row| node.append(&row.key, ExpectedVersion::Any, [row.to_event()])).wait()
    };
    let ids = |stream| {
        let events = node.read_stream(stream, StreamVersion::EMPTY, 10).wait().unwrap();
        events.iter().map(|event| event.id.0).collect::<Vec<_>>()
    };

    assert_eq!(round(&mut table), Err(RelayError::Outbox("read only")));
    table.is_read_only = false;
    let refused = round(&mut table);
    assert!(matches!(
        refused,
        Err(RelayError::Publish { id: EventId(7), error: EventError::TooLarge { .. } })
    ));
    assert_eq!((ids("a"), ids("b")), (vec![9], vec![8, 5]));

    table.rows[2].data.clear();
    assert_eq!((round(&mut table), round(&mut table)), (Ok(2), Ok(0)));
    assert_eq!(ids("a"), [9, 7, 6]);
}

#[test]
fn a_relay_reads_past_keys_that_are_held_back() {
    let keys = ["bad", "also bad", "good"].into_iter().flat_map(|key| [key; 25]);
    let rows = keys.zip(0..).map(|(key, id)| OutboxRow::new(EventId(id), key, "paid", Vec::new())).collect();
    let mut table = Table { rows, ..Table::default() };
    let publish =
        |row: OutboxRow| std::future::ready(if [0, 25].contains(&row.id.0) { Err(()) } else { Ok(()) });
    assert_eq!(relay(&mut table, 10, publish).wait(), Err(RelayError::Publish { id: EventId(0), error: () }));
    assert_eq!(table.sent, (50..60).map(EventId).collect());
}

#[test]
fn a_relay_tries_each_failing_key_once() {
    let keys = ["e", "d", "c", "b", "a"];
    let rows =
        keys.into_iter().zip(0..).map(|(key, id)| OutboxRow::new(EventId(id), key, "paid", Vec::new()));
    let mut tried = Vec::new();
    let publish = |row: OutboxRow| {
        tried.push(row.key);
        std::future::ready(Err::<(), ()>(()))
    };
    relay(&mut Table { rows: rows.collect(), ..Table::default() }, 1, publish).wait().unwrap_err();
    assert_eq!(tried, keys);
}

#[test]
fn a_relay_gives_up_on_a_destination_that_is_down() {
    let rows = (0..1000).map(|id| OutboxRow::new(EventId(id), id.to_string(), "paid", Vec::new())).collect();
    let mut attempts = 0;
    let publish = |_| {
        attempts += 1;
        std::future::ready(Err::<(), ()>(()))
    };
    relay(&mut Table { rows, ..Table::default() }, 10, publish).wait().unwrap_err();
    assert_eq!(attempts, 160);
}
