//! The operations, messages and snapshots of replicated state machines.

use std::sync::Arc;
use std::time::Duration;

use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::raft::{self, EntryPayload, Index};
use quorate::replicated::{
    CommandNumber, Config, Encoded, Member, Message, Operation, Replica, Request, Rules, SessionId,
    SessionLimits, StateMachine,
};
use quorate::testing::Cluster;
use quorate_core::internal::hidden::replicated::PageOffset;

use crate::{same_bytes, same_values};

const NUMBER: Option<CommandNumber> =
    Some(CommandNumber { session: SessionId(2), number: 4, acknowledged: 3 });

#[test]
fn operations_and_messages() {
    let limits = SessionLimits { timeout_ms: 300, max_responses: 2, max_sessions: 3 };
    let mut rules = Rules::default();
    (rules.level, rules.max_response_bytes, rules.max_session_bytes) = (1, 300, 200);
    let operations = [
        ("write", Operation::Write { command: Encoded::new(&300_u64).unwrap(), number: NUMBER }),
        ("open", Operation::Open { node: NodeId(7), limits }),
        ("close", Operation::Close(SessionId(2))),
        ("advance", Operation::Advance { elapsed_ms: 1000 }),
        ("set-version", Operation::SetVersion(1)),
        ("set-rules", Operation::SetRules(rules)),
        ("release", Operation::Release(SessionId(2))),
        ("take-digest", Operation::TakeDigest),
        ("compare-digest", Operation::CompareDigest { node: NodeId(7), index: Index(5), digest: 300 }),
        ("upgrade", Operation::Upgrade { rules, id_offset: 300 }),
    ];
    same_values("replicated", &operations);
    let mut start = PageOffset::default();
    (start.page, start.byte) = (300, 2);
    let pages = vec![raft::Chunk { hash: 7, data: vec![1, 2].into() }];
    let chunk =
        Box::new(raft::SentChunk { snapshot: crate::snapshot(), number: 1, data: None, members: None });
    let message = raft::Message::InstallSnapshot { term: raft::Term(3), session: 4, chunk };
    let messages = [
        ("leveled-snapshot", Message::LeveledSnapshot { level: 2, pages: 300, message: message.clone() }),
        ("covering-snapshot", Message::CoveringSnapshot { pages: 300, message }),
        ("fetch-pages", Message::FetchPages(start)),
        ("pages", Message::Pages { start, pages, is_cut: true }),
        ("forward", Message::Forward(Operation::Close(SessionId(2)))),
        ("ask-version", Message::AskVersion),
        ("supports", Message::Supports(1)),
        ("supports-version", Message::SupportsVersion(1)),
        ("supports-level", Message::SupportsLevel(1)),
        ("room", Message::Room(300)),
        ("dispute-digest", Message::DisputeDigest { index: Index(5), digest: 300 }),
        ("report-digest", Message::ReportDigest { index: Index(5), digest: 300 }),
        ("ask-comparison", Message::AskComparison),
    ];
    same_values("replicated", &messages);
}

#[derive(Clone, Debug, Default)]
struct Register(u64);

/// This value leaves the register as a page.
const PAGE: u64 = 77;

impl StateMachine for Register {
    type Command = u64;
    type Response = u64;
    type Query = ();
    type Answer = ();
    type Snapshot = [u64; 1];

    fn apply(&mut self, _: Index, value: u64) -> u64 {
        std::mem::replace(&mut self.0, value)
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> [u64; 1] {
        [self.0]
    }

    fn restore(&mut self, value: u64) {
        self.0 = value;
    }

    fn take_page(&mut self) -> Option<Vec<u8>> {
        (self.0 == PAGE).then(|| std::mem::take(&mut self.0).to_le_bytes().to_vec())
    }
}

#[test]
fn a_snapshot_with_a_session() {
    same_snapshot("replicated-snapshot", 0, 64);
    same_snapshot("replicated-snapshot-level-1", 1, 140);
    same_snapshot("replicated-snapshot-level-2", 2, 140);
}

#[test]
fn a_snapshot_with_a_page() {
    let (me, mut cluster) = (NodeId(1), alone(0, 64));
    cluster.request(me, Request::Write { id: RequestId(1), command: PAGE, number: None });
    same_bytes("replicated-snapshot-archive", &first_chunk(&cluster));
    let page = cluster.disk(me).entry(quorate::replicated::ARCHIVE, 1).unwrap();
    same_values("replicated", &[("page", page.clone())]);
}

fn first_chunk(cluster: &Cluster<Replica<Register>>) -> Vec<u8> {
    let chunk = &cluster.disk(NodeId(1)).entry(raft::CHUNKS[0], 1).unwrap().payload;
    let EntryPayload::Chunk(chunk) = chunk else { panic!("{chunk:?}") };
    chunk.data.to_vec()
}

fn alone(level: u32, compact_after_bytes: u64) -> Cluster<Replica<Register>> {
    let me = NodeId(1);
    let mut config = Config::new(raft::Config::new(ClusterId(1), [me]));
    (config.max_level, config.compact_after_bytes) = (level, compact_after_bytes);
    let mut cluster = Cluster::<Replica<Register>>::new(1);
    cluster.add(me, Member { me, config: Arc::new(config) });
    cluster.advance(Duration::from_secs(1));
    cluster
}

fn same_snapshot(name: &str, level: u32, compact_after_bytes: u64) {
    let (me, id, mut cluster) = (NodeId(1), RequestId(1), alone(level, compact_after_bytes));
    cluster.request(me, Request::OpenSession { id });
    let session = cluster.machine(me).sessions().next().unwrap();
    let number = NUMBER.map(|number| CommandNumber { session, ..number });
    cluster.request(me, Request::Write { id, command: 9, number });
    cluster.request(me, Request::ReleaseSession(session));
    same_bytes(name, &first_chunk(&cluster));
}
