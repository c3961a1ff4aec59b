//! The cost of a command without its append, and of planning a batch of a projection.

use std::hint::black_box;

use criterion::Criterion;
use quorate::events::aggregate::{Aggregate, Execution, Root, Step};
use quorate::events::projection::{Batch, Checkpoint};
use quorate::events::{EventId, EventPosition, NewEvent, StoredEvent, StreamVersion};

use crate::bench;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Sum(u64);

impl Aggregate for Sum {
    const NAME: &str = "sum";
    type Command = u64;
    type Event = u64;
    type Rejection = ();

    fn decide(&self, amount: &u64) -> Result<Vec<u64>, ()> {
        Ok(vec![*amount])
    }

    fn evolve(&mut self, amount: &u64) {
        self.0 += amount;
    }
}

pub(crate) fn all(criterion: &mut Criterion) {
    let mut root = Root::<Sum>::new("a");
    root.fold(&[]).expect("an empty stream");
    bench(criterion, "events", "decide and encode a command", 1, |bencher| {
        bencher.iter(|| {
            assert!(matches!(Execution::new(EventId(1)).start(&root, black_box(&3)), Step::Append(..)));
        });
    });
    let event = |at| {
        StoredEvent::new(EventPosition(at), "a", StreamVersion(at), NewEvent::with_id(EventId(0), "", []))
    };
    let events: Vec<_> = (1..=100).map(event).collect();
    bench(criterion, "events", "plan a projection of 100 events", 100, |bencher| {
        bencher.iter(|| Batch::new(1, EventPosition::START, black_box(&events)).plan(Checkpoint::default()));
    });
}
