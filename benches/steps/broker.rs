//! The cost of a message in the broker, from its publish to its acknowledgement.

use criterion::Criterion;
use quorate::events::broker::{
    Broker, BrokerCommand as Command, BrokerResponse as Response, GroupConfig, ProducerId, TopicMessage,
    Verdict,
};
use quorate::raft::Index;

use crate::bench;

pub(crate) fn all(criterion: &mut Criterion) {
    for (name, filters, blocked) in [("alone", 0, 0), ("10,000 filters, 10^6 behind one key", 10_000, 10_000)]
    {
        let mut prepared = None;
        bench(criterion, "broker", &format!("publish, fetch and ack, {name}"), 100, |bencher| {
            let fixture = prepared.get_or_insert_with(|| Fixture::new(filters, blocked));
            bencher.iter(|| {
                fixture.publish(None);
                let Response::Delivered(receipts) = fixture.fetch() else { panic!("no delivery") };
                let verdicts = receipts.into_iter().map(|receipt| (receipt, Verdict::Ack)).collect();
                let settled = fixture.apply(Command::Settle { group: "g".into(), verdicts });
                assert_eq!(settled, Response::Settled(vec![true; 100]));
            });
        });
    }
}

struct Fixture(Broker, u64);

impl Fixture {
    fn new(filters: u32, blocked_batches: u32) -> Self {
        let mut it = Self(Broker::default(), 0);
        it.apply(Command::OpenProducer { name: None });
        it.apply(Command::Declare { group: "g".into(), config: GroupConfig::new("orders/eu/#") });
        for filter in (0..filters).map(|number| format!("orders/{number}/+")) {
            it.apply(Command::Declare { config: GroupConfig::new(&filter), group: filter });
        }
        (0..blocked_batches).for_each(|_| it.publish(Some("blocked")));
        it.fetch();
        it
    }

    fn apply(&mut self, command: Command) -> Response {
        self.1 += 1;
        self.0.apply(Index(self.1), command)
    }

    fn publish(&mut self, key: Option<&str>) {
        let messages = vec![TopicMessage::new("orders/eu/paid", key, [7; 64]); 100];
        let response =
            self.apply(Command::Publish { producer: ProducerId(Index(1)), sequence: self.1, messages });
        assert!(matches!(response, Response::Published(published) if published.stored == 100));
    }

    fn fetch(&mut self) -> Response {
        self.apply(Command::Fetch { group: "g".into(), credit: 100 })
    }
}
