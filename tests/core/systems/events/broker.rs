//! The pure broker: limits, timers, large backlogs and stored bytes.

use std::time::Duration;

use quorate::events::broker::{
    Broker, BrokerAnswer, BrokerCommand as Command, BrokerError, BrokerLimits, BrokerQuery,
    BrokerResponse as Response, BrokerStatus, GroupConfig, GroupStatus, MessageId, ProducerId, Published,
    Receipt, TopicMessage, Verdict,
};
use quorate::raft::Index;
use quorate::replicated::ActiveLevel;
use quorate::wire::Encoding;

/// A broker with one producer.
#[derive(Default)]
struct Fixture {
    broker: Broker,
    index: u64,
    /// The bytes of each command and response.
    transcript: Option<Vec<u8>>,
}

impl Fixture {
    fn new(groups: &[(&str, &str)]) -> Self {
        let mut it = Self::default();
        it.apply(Command::OpenProducer { name: Some("p".into()) });
        groups
            .iter()
            .for_each(|(group, filter)| assert_eq!(it.declare(group, filter, |_| {}), Response::Done));
        it
    }

    fn apply(&mut self, command: Command) -> Response {
        self.index += 1;
        self.transcript.iter_mut().for_each(|it| it.extend(Encoding::Postcard.encode(&command).unwrap()));
        let response = self.broker.apply(Index(self.index), command);
        self.transcript.iter_mut().for_each(|it| it.extend(Encoding::Postcard.encode(&response).unwrap()));
        response
    }

    fn declare(&mut self, group: &str, filter: &str, change: impl FnOnce(&mut GroupConfig)) -> Response {
        let mut config = GroupConfig::new(filter);
        change(&mut config);
        self.apply(Command::Declare { group: group.into(), config })
    }

    fn limit(&mut self, change: impl FnOnce(&mut BrokerLimits)) {
        let mut limits = self.status().limits;
        change(&mut limits);
        assert_eq!(self.apply(Command::SetLimits(limits)), Response::Done);
    }

    fn publish(&mut self, topic: &str, key: Option<&str>, count: usize) -> Published {
        let messages = vec![TopicMessage::new(topic, key, "x"); count];
        match self.apply(Command::Publish { producer: ProducerId(Index(1)), sequence: self.index, messages })
        {
            Response::Published(published) => published,
            other => panic!("{other:?}"),
        }
    }

    fn fetch(&mut self, group: &str, credit: u32) -> Vec<Receipt> {
        match self.apply(Command::Fetch { group: group.into(), credit }) {
            Response::Delivered(receipts) => receipts,
            other => panic!("{other:?}"),
        }
    }

    fn settle(&mut self, group: &str, receipts: &[Receipt], verdict: Verdict) {
        let verdicts = receipts.iter().map(|receipt| (*receipt, verdict)).collect();
        let response = self.apply(Command::Settle { group: group.into(), verdicts });
        assert_eq!(response, Response::Settled(vec![true; receipts.len()]));
    }

    fn group(&self, group: &str) -> GroupStatus {
        let BrokerAnswer::Group(status) = self.broker.query(BrokerQuery::Group(group.into())) else {
            panic!()
        };
        status
    }

    fn status(&self) -> BrokerStatus {
        let BrokerAnswer::Status(status) = self.broker.query(BrokerQuery::Status) else { panic!() };
        status
    }

    /// Advances to the next deadline, and returns its distance in milliseconds.
    fn wait(&mut self) -> u128 {
        let left = self.broker.next_deadline().unwrap();
        self.broker.advance(left);
        left.as_millis()
    }
}

fn restored(bytes: &[u8]) -> Broker {
    let mut broker = Broker::default();
    Encoding::decode::<Vec<_>>(bytes).unwrap().into_iter().for_each(|part| broker.restore(part));
    broker
}

#[test]
fn wildcards_match_whole_levels() {
    let topics = ["a", "a/b", "a/b/c", "a/", "/b", "ab", "$a/b"];
    let cases: [(&str, &[&str]); 8] = [
        ("#", &topics[..6]),
        ("a/#", &topics[..4]),
        ("+", &["a", "ab"]),
        ("a/+", &["a/b", "a/"]),
        ("+/b", &["a/b", "/b"]),
        ("+/+/#", &topics[1..5]),
        ("$a/#", &["$a/b"]),
        ("a/b", &["a/b"]),
    ];
    let mut it = Fixture::new(&cases.map(|(filter, _)| (filter, filter)));
    topics.iter().for_each(|topic| _ = it.publish(topic, None, 1));
    for (filter, expected) in cases {
        let ids = it.fetch(filter, 10).iter().map(|receipt| receipt.message).collect();
        let BrokerAnswer::Messages(found) = it.broker.query(BrokerQuery::Messages(ids)) else { panic!() };
        assert_eq!(found.iter().flatten().map(|it| &it.topic).collect::<Vec<_>>(), expected, "{filter}");
    }
}

#[test]
fn bad_input_names_its_field_and_changes_nothing() {
    let mut it = Fixture::new(&[("g", "a")]);
    it.limit(|limits| (limits.max_groups, limits.max_producers) = (1, 1));
    let before = it.broker.clone();
    let refusals = [
        (it.declare("h", "a/#/b", |_| {}), "misplaces a wildcard"),
        (it.declare("h", "a+", |_| {}), "misplaces a wildcard"),
        (it.declare("h", &"/".repeat(32), |_| {}), "levels of the topic is 33"),
        (it.declare("", "a", |_| {}), "bytes of the name is 0"),
        (it.declare("g", "a", |it| it.max_attempts = 0), "max_attempts is 0"),
        (it.declare("g", "a", |it| it.ack_timeout = Duration::from_micros(5)), "ack_timeout in ms is 0"),
        (it.declare("g", "a", |it| it.backoff = Duration::from_secs(61)), "max_backoff in ms is 60000"),
        (it.declare("g", "b", |_| {}), "has the filter \"a\""),
        (it.declare("h", "b", |_| {}), "max_groups is 1"),
        (it.apply(Command::OpenProducer { name: None }), "max_producers is 1"),
        (it.apply(Command::Fetch { group: "h".into(), credit: 1 }), "no group \"h\""),
        (it.apply(Command::Fetch { group: "g".into(), credit: 0 }), "credit is 0"),
    ];
    for (response, text) in refusals {
        assert!(matches!(&response, Response::Refused(it) if it.to_string().contains(text)), "{response:?}");
    }
    assert_eq!(it.broker, before);
}

#[test]
fn the_backoff_doubles_up_to_its_limit() {
    let mut it = Fixture::new(&[]);
    it.declare("g", "a", |it| (it.max_attempts, it.max_backoff) = (100, Duration::from_secs(5)));
    it.publish("a", None, 1);
    for expected in [1000, 2000, 4000].into_iter().chain([5000; 96]) {
        assert_eq!(it.fetch("g", 1).len(), 1);
        assert_eq!([it.wait(), it.wait(), it.wait()], [3000, 30_000, expected]);
    }
    assert_eq!(it.fetch("g", 1)[0].attempt, 100);
    assert_eq!([it.wait(), it.wait()], [3000, 30_000]);
    assert_eq!((it.group("g").dead, it.broker.next_deadline()), (1, None));
}

#[test]
fn only_a_message_that_has_timed_out_is_delivered_alone() {
    let mut it = Fixture::new(&[("g", "a")]);
    it.publish("a", None, 7);
    let first = it.fetch("g", 4);
    it.settle("g", &first[2..], Verdict::Retry);
    while it.group("g").ready < 7 {
        it.wait();
    }
    let snapshot = golden("suspects", Encoding::Postcard.encode(&it.broker.snapshot()).unwrap());
    assert_eq!(restored(&snapshot), it.broker);
    assert_eq!([(); 3].map(|()| it.fetch("g", 10).len()), [1, 1, 5]);
}

#[test]
fn a_full_group_stops_only_its_own_topics() {
    let mut it = Fixture::new(&[("all", "#")]);
    it.declare("slow", "a", |config| config.max_backlog_bytes = 600);
    let Published { stored: 2, refusal: Some(BrokerError::GroupFull { group, .. }), .. } =
        it.publish("a", None, 3)
    else {
        panic!()
    };
    assert_eq!((&*group, it.publish("b", None, 3).stored, it.group("all").backlog), ("slow", 3, 5));

    let needed = it.status().needed_bytes;
    it.limit(|limits| limits.max_bytes = needed);
    let largest = "all".into();
    assert_eq!(it.publish("b", None, 1).refusal, Some(BrokerError::Full { max_bytes: needed, largest }));
    let receipts = it.fetch("all", 10);
    it.settle("all", &receipts, Verdict::Ack);
    assert_eq!(it.publish("b", None, 1).stored, 1);
}

#[test]
fn retention_passes_over_a_message_that_is_needed() {
    let mut it = Fixture::new(&[("g", "a")]);
    it.limit(|limits| limits.retain_bytes = 600);
    it.publish("a", None, 1);
    it.publish("b", None, 5);
    assert_eq!(it.status().retained_bytes, 2 * 258);
    assert_eq!((it.wait(), it.status().retained_bytes, it.broker.next_deadline()), (3_600_000, 0, None));
    let receipts = it.fetch("g", 1);
    it.settle("g", &receipts, Verdict::Ack);
    assert_eq!((it.status().needed_bytes, it.status().retained_bytes), (0, 0));
}

#[test]
fn the_idlest_unnamed_producer_expires() {
    let mut it = Fixture::new(&[]);
    it.limit(|limits| limits.max_producers = 3);
    let publish = |producer| {
        let messages = vec![TopicMessage::new("a", None, "x")];
        Command::Publish { producer: ProducerId(Index(producer)), sequence: 1, messages }
    };
    let open = || Command::OpenProducer { name: None };
    [open(), open(), publish(3), open()].into_iter().for_each(|command| _ = it.apply(command));
    let has_expired =
        [1, 3, 4].map(|id| it.apply(publish(id)) == Response::Refused(BrokerError::ProducerExpired));
    assert_eq!(has_expired, [false, false, true]);
}

fn open_producer(it: &mut Fixture) -> ProducerId {
    match it.apply(Command::OpenProducer { name: None }) {
        Response::Opened { producer, .. } => producer,
        other => panic!("{other:?}"),
    }
}

fn has_expired(it: &mut Fixture, producer: ProducerId) -> bool {
    let messages = vec![TopicMessage::new("a", None, "x")];
    it.apply(Command::Publish { producer, sequence: 1, messages })
        == Response::Refused(BrokerError::ProducerExpired)
}

#[test]
fn producers_and_receipts_of_another_cluster_are_invalid() {
    let [(_, old_producer, old_receipts), (mut new, producer, receipts)] = [1000, 2000].map(|offset| {
        let mut it = Fixture::new(&[("g", "a")]);
        it.broker.set_level(ActiveLevel::new(2, offset));
        let producer = open_producer(&mut it);
        // This producer is older than the level.
        it.publish("a", None, 1);
        let receipts = it.fetch("g", 1);
        (it, producer, receipts)
    });
    assert_eq!([old_producer, producer].map(|id| has_expired(&mut new, id)), [true, false]);
    let verdicts = vec![(old_receipts[0], Verdict::Ack), (receipts[0], Verdict::Ack)];
    assert_eq!(
        new.apply(Command::Settle { group: "g".into(), verdicts }),
        Response::Settled(vec![false, true])
    );
}

#[test]
fn producers_with_an_offset_expire_as_others_do() {
    let active = ActiveLevel::new(2, 1 << 40);
    let mut it = Fixture::default();
    it.broker.set_level(active);
    assert!(it.broker.snapshot().is_empty());
    it.limit(|limits| limits.max_producers = 2);
    let [busy, idle] = [(); 2].map(|()| open_producer(&mut it));
    assert!(!has_expired(&mut it, busy));
    let mut copy = restored(&Encoding::Postcard.encode(&it.broker.snapshot()).unwrap());
    copy.set_level(active);
    assert_eq!(copy, it.broker);

    open_producer(&mut it);
    assert_eq!([busy, idle].map(|id| has_expired(&mut it, id)), [false, true]);
    it.index = 100;
    it.broker.index_jumped(Index(100));
    let later = open_producer(&mut it);
    assert_eq!([busy, later].map(|id| has_expired(&mut it, id)), [true, false]);
}

#[test]
fn large_work_is_spread_over_entries() {
    let mut it = Fixture::new(&[("g", "a")]);
    it.limit(|limits| limits.retain_bytes = 0);
    (0..12).for_each(|_| _ = it.publish("a", Some("blocked"), 1000));
    it.publish("a", Some("free"), 1);
    assert_eq!(it.fetch("g", 100).len(), 2);

    it.apply(Command::DeleteGroup { group: "g".into() });
    it.declare("g", "a", |_| {});
    assert!(it.status().needed_bytes > 0);
    assert_eq!(restored(&Encoding::Postcard.encode(&it.broker.snapshot()).unwrap()), it.broker);
    assert_eq!([it.wait(), it.wait()], [0, 0]);
    assert_eq!(
        (it.status().needed_bytes, it.status().retained_bytes, it.broker.next_deadline()),
        (0, 0, None)
    );

    (0..1000).for_each(|group| _ = it.declare(&group.to_string(), "wide/+", |_| {}));
    assert!(matches!(it.publish("wide/1", None, 1000), Published { stored: 5, refusal: None, .. }));
}

fn golden(name: &str, bytes: Vec<u8>) -> Vec<u8> {
    let path = format!("{}/../../data/golden/broker-{name}.bin", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("QUORATE_BLESS").is_some() && !std::fs::exists(&path).unwrap() {
        std::fs::write(&path, &bytes).unwrap();
    }
    assert_eq!(std::fs::read(path).unwrap(), bytes, "{name}");
    bytes
}

/// Each command, response and part, and each phase of a message.
#[test]
fn the_stored_bytes_are_pinned() {
    let mut it = Fixture { transcript: Some(Vec::new()), ..Fixture::default() };
    it.apply(Command::OpenProducer { name: Some("p".into()) });
    it.limit(|limits| limits.max_groups = 7);
    it.declare("g", "a/+", |config| config.max_backlog_bytes = 2200);
    it.publish("a/b", Some("k"), 2);
    it.publish("a/c", None, 7);
    let receipts = it.fetch("g", 6);
    it.broker.advance(Duration::from_millis(5));
    let verdicts = [Verdict::Ack, Verdict::Retry, Verdict::Reject, Verdict::Release, Verdict::Extend];
    receipts[1..].iter().zip(verdicts).for_each(|(receipt, verdict)| it.settle("g", &[*receipt], verdict));
    it.apply(Command::Redrive { group: "g".into(), ids: vec![MessageId::START] });
    it.apply(Command::Discard { group: "h".into(), ids: vec![MessageId::START] });
    it.apply(Command::DeleteGroup { group: "h".into() });
    it.apply(Command::DeleteProducer { name: "q".into() });

    golden("commands", it.transcript.unwrap());
    let snapshot = golden("snapshot", Encoding::Postcard.encode(&it.broker.snapshot()).unwrap());
    assert_eq!(restored(&snapshot), it.broker);
}

/// A strict group with three messages of one key. The first is a dead letter, and has this receipt.
fn with_a_blocked_key() -> (Fixture, Receipt) {
    let mut it = Fixture::new(&[]);
    it.transcript = Some(Vec::new());
    it.apply(Command::DeclareStrict { group: "g".into(), config: GroupConfig::new("a") });
    it.publish("a", Some("k"), 3);
    let receipts = it.fetch("g", 3);
    it.settle("g", &receipts, Verdict::Reject);
    assert_eq!((it.group("g").dead, it.group("g").ready), (1, 0));
    (it, receipts[0])
}

#[test]
fn the_bytes_of_a_strict_group_are_pinned() {
    let (it, _) = with_a_blocked_key();
    golden("strict-commands", it.transcript.unwrap());
    let snapshot = golden("strict-snapshot", Encoding::Postcard.encode(&it.broker.snapshot()).unwrap());
    assert_eq!(restored(&snapshot), it.broker);
}

#[test]
fn a_declaration_affects_only_later_dead_letters() {
    let (mut it, dead) = with_a_blocked_key();
    it.declare("g", "a", |_| {});
    assert_eq!(it.fetch("g", 3), []);
    it.apply(Command::Discard { group: "g".into(), ids: vec![dead.message] });
    let second = it.fetch("g", 3);
    it.settle("g", &second, Verdict::Reject);
    assert_eq!(it.fetch("g", 3)[0].message.offset, 2);
}

#[test]
fn a_late_ack_or_a_deletion_ends_a_blocked_key() {
    let (mut it, dead) = with_a_blocked_key();
    it.settle("g", &[dead], Verdict::Ack);
    assert_eq!((it.group("g").dead, it.group("g").ready), (0, 1));

    let (mut it, _) = with_a_blocked_key();
    it.apply(Command::DeleteGroup { group: "g".into() });
    assert_eq!(it.status().needed_bytes, 0);
}
