//! The cost of an append to the event store, and of a read of one page.

use criterion::Criterion;
use quorate::events::{
    Append, EventAnswer, EventCommand, EventId, EventLog, EventPosition, EventQuery, EventResponse, NewEvent,
    StreamVersion,
};
use quorate::raft::Index;
use quorate::replicated::StateMachine;

use crate::bench;

const STREAMS: u64 = 10_000;

pub(crate) fn all(criterion: &mut Criterion) {
    let (mut log, mut count) = (EventLog::default(), 0);
    bench(criterion, "events", "append of 256 B, 10,000 streams", 1, |bencher| {
        bencher.iter(|| {
            append(&mut log, count);
            count += 1;
            log.take_page()
        });
    });
    let mut log = EventLog::default();
    (0..100).for_each(|count| append(&mut log, count));
    bench(criterion, "events", "read of 100 x 256 B", 100, |bencher| {
        bencher.iter(|| {
            let EventAnswer::Scan(scan) = log.query(EventQuery::After(EventPosition::START)) else {
                panic!("no scan")
            };
            assert_eq!(scan.into_events().len(), 100);
        });
    });
}

fn append(log: &mut EventLog, count: u64) {
    let id = EventId(count.wrapping_mul(0x9e37_79b9_7f4a_7c15).into());
    let event = NewEvent::with_id(id, "Changed", [7; 256]);
    let append = Append::new(format!("account-{}", count % STREAMS), StreamVersion(count / STREAMS), [event]);
    assert!(matches!(log.apply(Index(count + 1), EventCommand::Append(append)), EventResponse::Appended(_)));
}
