//! Format stability: later releases must read the bytes that earlier releases wrote.
//!
//! Each test compares an encoding with `tests/data/golden/<name>.bin`. A difference is a new format. It needs a new version
//! byte and a decoder for the old format, not a new golden file. To write the files of new types, run
//!
//! ```text
//! QUORATE_BLESS=1 cargo test --test golden
//! ```
//!
//! This writes missing files and never overwrites existing ones. The file of a released format may only be replaced by
//! hand.

mod clients;
mod crdt;
mod disk;
mod gateway;
#[path = "../../support/golden.rs"]
mod golden;
#[path = "../../../models/src/crdt/indexed.rs"]
mod indexed;
#[cfg(feature = "coordination")]
mod keyspace;
#[cfg(feature = "leaderless")]
mod leaderless;
mod negotiated;
#[cfg(feature = "derive")]
mod record_map;
#[path = "../../../models/src/crdt/removable.rs"]
mod removable;
mod replicated;
#[cfg(feature = "rpc")]
mod rpc;
mod word_size;
mod workflow;
mod write_offs;

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use quorate::commit;
use quorate::durable::{Identity, Record};
use quorate::id::{CellId, ClusterId, LogId, NodeId, RequestId};
use quorate::machine::{Effect, Input, Machine, Recorder};
use quorate::raft::{self, EntryPayload, Index, Outcome, Position, Rejection, StoreId, Term};
use quorate::saga;
use quorate::time::Time;
use quorate::wire::{self, frame};
use quorate_core::internal::hidden;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use golden::{path, same_bytes};

/// Compares the encoding of each value with its golden file `<group>/<name>.bin`, and decodes the file.
fn same_values<T: Serialize + DeserializeOwned + PartialEq + Debug>(group: &str, values: &[(&str, T)]) {
    std::fs::create_dir_all(path(group).with_extension("")).unwrap();
    for (name, value) in values {
        let name = format!("{group}/{name}");
        let mut bytes = Vec::new();
        wire::encode(value, usize::MAX, &mut bytes).unwrap();
        same_bytes(&name, &bytes);
        let read = wire::decode::<T>(&std::fs::read(path(&name)).unwrap());
        assert_eq!(read.as_ref(), Ok(value), "{name}");
    }
}

/// A machine's cell with every kind of field.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Cell {
    Identity { cluster: ClusterId, node: NodeId },
    Vote(Option<NodeId>),
    Flags(bool, i64, String),
}

type Rec = Record<Cell, Vec<u8>>;

#[test]
fn records() {
    let put = |cell, value| Rec::Put { cell: CellId(cell), value };
    let values = [
        ("put-identity", put(0, Cell::Identity { cluster: ClusterId(u64::MAX), node: NodeId(3) })),
        ("put-some", put(1, Cell::Vote(Some(NodeId(128))))),
        ("put-none", put(1, Cell::Vote(None))),
        ("put-flags", put(255, Cell::Flags(true, -1, "é".into()))),
        ("remove", Rec::Remove { cell: CellId(2) }),
        ("append", Rec::append(LogId(0), 16_384, b"set k v".to_vec())),
        ("truncate", Rec::Truncate { log: LogId(1), from: 1 }),
        ("discard", Rec::Discard { log: LogId(1), upto: u64::MAX }),
    ];
    same_values("record", &values);
}

#[test]
fn a_frame() {
    let address = frame::Address {
        cluster: ClusterId(0x0102_0304_0506_0708),
        sender: NodeId(0x1112_1314_1516_1718),
        receiver: NodeId(0x2122_2324_2526_2728),
    };
    let message = Cell::Vote(Some(NodeId(5)));
    let mut bytes = Vec::new();
    frame::encode(address, &message, frame::DEFAULT_MAX_BODY, &mut bytes).unwrap();
    same_bytes("frame", &bytes);
    same_bytes("keep-alive", &frame::keep_alive(address));

    let (cluster, receiver) = (address.cluster, address.receiver);
    let mut decoder =
        frame::Decoder::new(frame::Expected { cluster, receiver, max_body: frame::DEFAULT_MAX_BODY });
    decoder.push(&std::fs::read(path("frame")).unwrap());
    let frame = decoder.poll(|sender| sender == address.sender).unwrap().unwrap();
    assert_eq!((frame.address(), frame.message()), (address, Ok(message)));
}

#[test]
fn a_sealed_value() {
    let mut bytes = Vec::new();
    wire::encode_with_checksum(&Cell::Vote(None), b"place", usize::MAX, &mut bytes).unwrap();
    same_bytes("sealed", &bytes);
    let read = wire::decode_with_checksum(&std::fs::read(path("sealed")).unwrap(), b"place");
    assert_eq!(read, Ok(Cell::Vote(None)));
}

type Command = Vec<u8>;

fn entry(term: u64, payload: EntryPayload<Command>) -> raft::Entry<Command> {
    raft::Entry { term: Term(term), payload }
}

const fn snapshot() -> raft::SnapshotInfo {
    raft::SnapshotInfo {
        last: Position { term: Term(299), index: Index(70_000) },
        chunks: 300,
        hash: u64::MAX,
    }
}

fn members() -> Arc<raft::Membership> {
    let member = |(node, status)| raft::MemberInfo {
        node: NodeId(node),
        store: StoreId(70_000 + node),
        address: b"host:1".to_vec().into(),
        status,
    };
    let members = [
        (1, raft::Status::Voter),
        (2, raft::Status::Learner),
        (3, raft::Status::Promoting { replaces: Some(NodeId(1)) }),
        (4, raft::Status::Joining),
        (5, raft::Status::Demoting),
        (6, raft::Status::Leaving),
        (300, raft::Status::Removed),
    ];
    let members: Vec<_> = members.into_iter().map(member).collect();
    Arc::new(members.try_into().expect("valid members"))
}

#[test]
fn raft_records() {
    let voters = vec![NodeId(2), NodeId(3), NodeId(300)];
    let identity =
        raft::Cell::Identity { owner: Identity { cluster: ClusterId(7), node: NodeId(3) }, voters };
    let ids = [(NodeId(2), StoreId(70_000)), (NodeId(300), StoreId(u64::MAX))].into();
    let stores = raft::Stores { registered: false, ids };
    let hard_state = |vote| raft::Cell::HardState { term: Term(300), vote };
    let cells = [
        ("identity", identity),
        ("hard-state-without-vote", hard_state(None)),
        ("hard-state-with-vote", hard_state(Some(NodeId(2)))),
        ("stores", raft::Cell::Stores(stores)),
        (
            "snapshot",
            raft::Cell::Snapshot {
                snapshot: snapshot(),
                chunks: LogId(2),
                log_start: Position { term: Term(298), index: Index(60_000) },
                members: Some(members()),
            },
        ),
        ("receiving", raft::Cell::Receiving(snapshot())),
        ("incarnation", raft::Cell::Incarnation(70_000)),
        ("promise", raft::Cell::Promise(Duration::from_millis(150))),
    ];
    same_values("raft-cell", &cells);
    let entries = [
        ("noop", entry(1, EntryPayload::Noop)),
        ("members", entry(300, EntryPayload::Members(members()))),
        ("command", entry(300, EntryPayload::Command(b"set k v".to_vec()))),
        (
            "chunk",
            entry(0, EntryPayload::Chunk(Arc::new(raft::Chunk { hash: 70_000, data: vec![1, 2].into() }))),
        ),
    ];
    same_values("raft-entry", &entries);
}

#[test]
fn raft_messages() {
    type Message = raft::Message<Command>;
    let term = Term(300);
    let (store, last) = (StoreId(80_000), Position { term: Term(299), index: Index(70_000) });
    let entries = [entry(299, EntryPayload::Noop), entry(300, EntryPayload::Command(b"x".to_vec()))];
    let reply = |outcome| Message::AppendEntriesReply { term, session: 2, store, outcome };
    let messages = [
        ("pre-vote", Message::PreVote { term, last }),
        ("pre-vote-reply", Message::PreVoteReply { term, granted: true }),
        ("vote", Message::RequestVote { term, last, transfer: true }),
        ("vote-reply", Message::RequestVoteReply { term, granted: false, store }),
        (
            "append",
            Message::AppendEntries {
                term,
                session: 2,
                prev: last,
                entries: entries.into_iter().collect(),
                commit: Index(69_999),
            },
        ),
        ("append-reply-matched", reply(Outcome::Matched(Index(70_002)))),
        ("append-reply-conflict", reply(Outcome::Conflict { at: Index(70_000), hint: last })),
        ("append-reply-stale", reply(Outcome::Stale)),
        ("append-reply-lost", reply(Outcome::Lost { hint: last })),
        ("append-reply-chunk", reply(Outcome::Chunk { last: Index(70_000), next: 300, missing: true })),
        (
            "register",
            Message::Register {
                store: StoreId(70_000),
                receiver: Some(store),
                voters: vec![NodeId(1), NodeId(300)],
            },
        ),
        ("register-reply", Message::RegisterReply { store: StoreId(70_000), by: store, rejected: None }),
        (
            "register-reply-refused",
            Message::RegisterReply {
                store: StoreId(70_000),
                by: store,
                rejected: Some(Rejection::OtherStore),
            },
        ),
        ("commit", Message::Commit { term, committed: last }),
        (
            "heartbeat",
            Message::Heartbeat { term, session: 2, round: 3, acknowledged: last, commit: Index(69_999) },
        ),
        (
            "heartbeat-reply",
            Message::HeartbeatReply {
                term,
                store,
                round: 3,
                promise: Duration::from_millis(150),
                priority: 200,
            },
        ),
        (
            "install-snapshot",
            Message::InstallSnapshot {
                term,
                session: 2,
                chunk: Box::new(raft::SentChunk {
                    snapshot: snapshot(),
                    number: 299,
                    data: Some(vec![1, 2, 3].into()),
                    members: Some(members()),
                }),
            },
        ),
    ];
    same_values("raft-message", &messages);
}

#[test]
fn raft_messages_for_reads_and_transfers() {
    type Message = raft::Message<Command>;
    let (term, batch) = (Term(300), raft::BatchId { incarnation: 80_000, number: 3 });
    let messages = [
        ("read-index", Message::ReadIndex { term, batch }),
        ("read-index-reply", Message::ReadIndexReply { term, batch, index: Index(70_000) }),
        ("timeout-now", Message::TimeoutNow { term }),
        ("persisted", Message::Persisted { cell: raft::PROMISE }),
    ];
    same_values("raft-message", &messages);
}

/// A definition with a compensatable step and a pivot.
fn a_definition() -> saga::Definition {
    let mut outline = saga::StepGraph::new();
    let (service, policy) = (NodeId(2), saga::Policy::default());
    let kinds = [(saga::Kind::Compensatable, vec![]), (saga::Kind::Pivot, vec![saga::StepId(0)])];
    for (kind, after) in kinds {
        outline.add_step(saga::Step { task: saga::TaskId(300), service, kind, after, policy });
    }
    saga::Definition::new(saga::DefinitionId(5), saga::Version(2), outline).unwrap()
}

/// The first log entry that `machine` writes for `request`.
fn written<M: Machine<Entry: Clone>>(mut machine: M, request: M::Request) -> M::Entry {
    let mut cx = Recorder::new(Time::ZERO, &[]);
    machine.step(Input::Request(request), &mut cx);
    let records = cx.effects.into_iter().filter_map(|effect| match effect {
        Effect::Persist(record) => Some(record),
        _ => None,
    });
    let records: Vec<_> = records.collect();
    records.iter().flat_map(Record::appended).next().unwrap().1.clone()
}

/// The first entry of an orchestrator about a saga.
fn saga_entry() -> saga::Entry<Command> {
    let plan = a_definition();
    let (id, saga, input) = (RequestId(1), saga::SagaId(9), b"order 1".to_vec());
    let begin = saga::Request::Begin { id, saga, definition: plan.id(), version: plan.version(), input };
    let config = Arc::new(saga::Config::new(ClusterId(7), [plan]));
    written(saga::Orchestrator::new(saga::Member { me: NodeId(3), config }).unwrap(), begin)
}

/// The first entry of an initiator about a saga.
fn choreography_entry() -> hidden::choreography::Entry<Command> {
    use saga::choreography::{Config, Member, Participant, Request};
    let plan = a_definition();
    let (id, saga, input) = (RequestId(1), saga::SagaId(9), b"order 1".to_vec());
    let begin = Request::Begin { id, saga, definition: plan.id(), version: plan.version(), input };
    let config = Arc::new(Config::new(ClusterId(7), [2, 3].map(NodeId), [plan]));
    written(Participant::new(Member { me: NodeId(3), config }).unwrap(), begin)
}

#[test]
fn saga_records() {
    let cells = [
        ("identity", saga::Cell::Identity(Identity { cluster: ClusterId(7), node: NodeId(3) })),
        ("epoch", saga::Cell::Epoch(saga::Epoch(300))),
        ("forgotten", saga::Cell::Forgotten(saga::SagaId(70_000))),
    ];
    same_values("saga-cell", &cells);
    let (saga, step) = (saga::SagaId(70_000), saga::StepId(63));
    let event = |event| saga::Entry::Event { saga, event };
    let turned = |cause| event(hidden::saga::Event::CompensationStarted(cause));
    let entries = [
        ("saga", saga_entry()),
        ("done", event(hidden::saga::Event::Done(step))),
        ("refused", event(hidden::saga::Event::Refused(step))),
        ("turned-back-refused", turned(saga::Cause::Refused(step))),
        ("turned-back-exhausted", turned(saga::Cause::Exhausted(step))),
        ("turned-back-cancelled", turned(saga::Cause::Cancelled)),
        ("turned-back-overdue", turned(saga::Cause::DeadlineExceeded)),
        ("undone", event(hidden::saga::Event::Undone(step))),
        ("tried", event(hidden::saga::Event::AttemptFailed(step, 300))),
        ("stuck", event(hidden::saga::Event::Stuck(step))),
        ("unstuck", event(hidden::saga::Event::Unstuck(step))),
        ("forgotten", saga::Entry::Forgotten { saga }),
    ];
    same_values("saga-entry", &entries);
}

#[test]
fn saga_service_records() {
    use quorate_core::internal::hidden::saga_service::{Cell, Entry};
    use saga::service::Owner;
    let owner = |epoch, low_watermark| Owner {
        epoch: saga::Epoch(epoch),
        low_watermark: saga::SagaId(low_watermark),
    };
    let cells = [
        ("identity", Cell::Identity(Identity { cluster: ClusterId(7), node: NodeId(2) })),
        ("owners", Cell::Owners(vec![(NodeId(3), owner(300, 69_000)), (NodeId(128), owner(1, 0))])),
    ];
    same_values("saga-service-cell", &cells);
    let key = saga::IdempotencyKey { owner: NodeId(3), saga: saga::SagaId(70_000), step: saga::StepId(63) };
    let entry = |stage| Entry { key, stage };
    let entries = [
        ("doing", entry(saga::Stage::Doing)),
        ("done", entry(saga::Stage::Done)),
        ("refused", entry(saga::Stage::Refused)),
        ("undoing", entry(saga::Stage::Undoing)),
        ("undone", entry(saga::Stage::Undone)),
    ];
    same_values("saga-service-entry", &entries);
}

#[test]
fn saga_messages() {
    use saga::{Action, Message, Outcome};
    let (epoch, attempt, task, input) = (saga::Epoch(300), 2, saga::TaskId(5), b"order 1".to_vec());
    let key = saga::IdempotencyKey { owner: NodeId(3), saga: saga::SagaId(70_000), step: saga::StepId(63) };
    let low_watermark = saga::SagaId(69_000);
    let call = |action| saga::Call { key, epoch, attempt, action, low_watermark, task, input: input.clone() };
    let answer = |action, outcome| Message::Answer(call(action).answer(outcome));
    let messages = [
        ("do", Message::Call(call(Action::Do))),
        ("probe", Message::Call(call(Action::Probe))),
        ("undo", Message::Call(call(Action::Undo))),
        ("done", answer(Action::Do, Outcome::Done)),
        ("refused", answer(Action::Do, Outcome::Refused)),
        ("undone", answer(Action::Undo, Outcome::Undone)),
        ("unseen", answer(Action::Probe, Outcome::Unseen)),
        ("later", answer(Action::Undo, Outcome::RetryLater)),
        ("superseded", answer(Action::Do, Outcome::Superseded { epoch: saga::Epoch(301) })),
    ];
    same_values("saga-message", &messages);
}

/// A transaction id, and its participants.
fn a_transaction() -> (commit::TxId, commit::Nodes) {
    (commit::TxId { coordinator: NodeId(1), number: 70_000 }, [NodeId(2), NodeId(300)].into_iter().collect())
}

#[test]
fn coordinator_records() {
    use commit::coordinator::{Cell, Entry};
    use commit::{Mode, Outcome};
    let cells = [
        ("identity", Cell::Identity(Identity { cluster: ClusterId(7), node: NodeId(3) })),
        ("reserved", Cell::Reserved { upto: 1_024 }),
    ];
    same_values("coordinator-cell", &cells);
    let (tx, nodes) = a_transaction();
    let decided = |mode, outcome| Entry::Decided { tx, mode, outcome, awaited: nodes.clone() };
    let entries = [
        ("collecting", Entry::Collecting { tx, mode: Mode::PresumedCommit, participants: nodes.clone() }),
        ("decided-commit", decided(Mode::PresumedAbort, Outcome::Commit)),
        ("decided-abort", decided(Mode::PresumedCommit, Outcome::Abort)),
        ("ended", Entry::Finished { tx, outcome: Outcome::Commit }),
    ];
    same_values("coordinator-entry", &entries);
}

#[test]
fn participant_records() {
    use commit::participant::{Cell, Entry, Heuristic};
    use commit::{Mode, Outcome};
    let cells = [
        ("identity", Cell::Identity(Identity { cluster: ClusterId(7), node: NodeId(3) })),
        ("low-watermarks", Cell::LowWatermarks(vec![(NodeId(1), 70_000), (NodeId(300), 1)])),
    ];
    same_values("participant-cell", &cells);
    let (tx, peers) = a_transaction();
    let prepared = |heuristic| {
        let (mode, peers, work) = (Mode::PresumedCommit, peers.clone(), b"pay 5".to_vec());
        Entry::Prepared { tx, mode, peers, work, heuristic }
    };
    let resolved = Heuristic { outcome: Outcome::Abort, position: 300, done: true };
    let decided = |outcome, heuristic_outcome, work: Option<&[u8]>| Entry::Decided {
        tx,
        outcome,
        heuristic_outcome,
        done: heuristic_outcome.is_some(),
        position: 300,
        work: work.map(Vec::from),
    };
    let entries = [
        ("prepared", prepared(None)),
        ("prepared-resolved", prepared(Some(resolved))),
        ("decided-commit", decided(Outcome::Commit, None, Some(b"pay 5"))),
        ("decided-abort", decided(Outcome::Abort, None, None)),
        ("decided-damage", decided(Outcome::Commit, Some(Outcome::Abort), None)),
        ("ended", Entry::Finished { tx, outcome: Some(Outcome::Commit), heuristic_outcome: None }),
        (
            "ended-damage",
            Entry::Finished { tx, outcome: Some(Outcome::Commit), heuristic_outcome: Some(Outcome::Abort) },
        ),
        ("ended-read-only", Entry::Finished { tx, outcome: None, heuristic_outcome: None }),
    ];
    same_values("participant-entry", &entries);
}

#[test]
fn commit_messages() {
    use commit::{Message, Mode, Outcome, Vote};
    let (tx, peers) = a_transaction();
    let vote = |vote| Message::Vote { tx, vote };
    let messages = [
        ("prepare", Message::Prepare { tx, mode: Mode::PresumedCommit, peers, work: b"pay 5".to_vec() }),
        ("one-phase", Message::OnePhase { tx, work: b"pay 5".to_vec() }),
        ("vote-yes", vote(Vote::Yes)),
        ("vote-no", vote(Vote::No)),
        ("vote-read-only", vote(Vote::ReadOnly)),
        ("decision", Message::Decision { tx, mode: Mode::PresumedAbort, outcome: Outcome::Commit }),
        ("acknowledge", Message::Acknowledge { tx, heuristic_outcome: None }),
        ("acknowledge-damage", Message::Acknowledge { tx, heuristic_outcome: Some(Outcome::Abort) }),
        ("inquire", Message::Inquire { tx, mode: Mode::PresumedAbort }),
        ("inquire-peer", Message::InquirePeer { tx }),
        ("answer", Message::Answer { tx, outcome: Some(Outcome::Abort) }),
        ("answer-unknown", Message::Answer { tx, outcome: None }),
    ];
    same_values("commit-message", &messages);
}

#[test]
fn tcc_messages() {
    use commit::Outcome;
    use hidden::tcc::Message;
    let (tx, _) = a_transaction();
    let messages = [
        ("try", Message::Try { tx, work: b"hold 5".to_vec() }),
        ("tried", Message::Tried { tx, reserved: true }),
        ("not-tried", Message::Tried { tx, reserved: false }),
        ("confirm", Message::Confirm { tx }),
        ("cancel", Message::Cancel { tx }),
        ("done", Message::Done { tx, heuristic_outcome: None }),
        ("done-otherwise", Message::Done { tx, heuristic_outcome: Some(Outcome::Abort) }),
        ("stuck", Message::Stuck { tx }),
    ];
    same_values("tcc-message", &messages);
}

/// A ballot, and the accepted votes of two resource managers.
fn a_ballot() -> (commit::paxos::Ballot, commit::paxos::Instances) {
    use commit::paxos::{Accepted, Ballot};
    let accepted = Accepted { ballot: Ballot::ZERO, vote: commit::Vote::Yes };
    (Ballot { round: 300, rank: 1 }, [(NodeId(2), Some(accepted)), (NodeId(300), None)].into_iter().collect())
}

#[test]
fn acceptor_records() {
    use quorate_core::internal::hidden::acceptor::{Cell, Entry, FinishedTransactions};
    let ended = FinishedTransactions {
        coordinator: NodeId(1),
        low_watermark: 69_000,
        spans: vec![(69_500, 69_501), (70_000, 70_000)],
    };
    let cells = [
        ("identity", Cell::Identity(Identity { cluster: ClusterId(7), node: NodeId(3) })),
        ("ended", Cell::Finished(vec![ended])),
    ];
    same_values("acceptor-cell", &cells);
    let ((tx, _), (promised, accepted)) = (a_transaction(), a_ballot());
    let entries = [("ballots", Entry::Ballots { tx, promised, accepted }), ("over", Entry::Finished { tx })];
    same_values("acceptor-entry", &entries);
}

#[test]
fn paxos_messages() {
    use commit::paxos::Votes;
    use commit::{Outcome, Vote};
    use quorate_core::internal::hidden::paxos::Message;
    let ((tx, managers), (ballot, accepted)) = (a_transaction(), a_ballot());
    let votes: Votes = [(NodeId(2), Vote::Yes), (NodeId(300), Vote::No)].into_iter().collect();
    let promised = commit::paxos::Ballot { round: 301, rank: 0 };
    let messages = [
        ("prepare", Message::Prepare { tx, managers: managers.clone(), work: b"pay 5".to_vec() }),
        ("vote", Message::Vote { tx, managers: managers.clone(), vote: Vote::ReadOnly }),
        ("phase-1a", Message::Phase1a { tx, ballot, managers: managers.clone() }),
        ("phase-1b", Message::Phase1b { tx, ballot, accepted }),
        ("phase-2a", Message::Phase2a { tx, ballot, votes: votes.clone() }),
        ("phase-2b", Message::Phase2b { tx, ballot, votes }),
        ("preempted", Message::Preempted { tx, ballot, promised }),
        ("over", Message::Finished { tx }),
        ("decision", Message::Decision { tx, outcome: Outcome::Commit }),
        ("presumed", Message::PresumedAbort { tx }),
        ("acknowledge", Message::Acknowledge { tx, heuristic_outcome: None }),
        ("acknowledge-damage", Message::Acknowledge { tx, heuristic_outcome: Some(Outcome::Abort) }),
        ("inquire", Message::Inquire { tx, managers }),
        ("forget", Message::Forget { tx }),
    ];
    same_values("paxos-message", &messages);
}

/// The id of a choreographed saga, and facts about it.
fn a_choreography() -> (saga::choreography::GlobalSagaId, saga::choreography::Facts) {
    let (step, last) = (saga::StepSet::of(saga::StepId(0)), saga::StepSet::of(saga::StepId(63)));
    let name = saga::choreography::GlobalSagaId { initiator: NodeId(3), saga: saga::SagaId(70_000) };
    let mut facts = saga::choreography::Facts::default();
    facts.cancel_requested = Some(saga::Cause::DeadlineExceeded);
    facts.cause = Some(saga::Cause::Refused(saga::StepId(63)));
    (facts.done, facts.failed, facts.without_effect) = (step, last, last);
    (name, facts)
}

#[test]
fn choreography_records() {
    use quorate_core::internal::hidden::choreography::{Cell, Entry, Event};
    let cells = [
        ("identity", Cell::Identity(Identity { cluster: ClusterId(7), node: NodeId(3) })),
        (
            "low-watermarks",
            Cell::LowWatermarks(vec![(NodeId(3), saga::SagaId(69_000)), (NodeId(128), saga::SagaId(1))]),
        ),
    ];
    same_values("choreography-cell", &cells);
    let (saga, facts) = a_choreography();
    let step = saga::StepId(63);
    let event = |event| Entry::<Command>::Event { saga, event };
    let entries = [
        ("saga", choreography_entry()),
        ("learned", event(Event::Learned(facts))),
        ("done", event(Event::Done(step))),
        ("refused", event(Event::Refused(step, saga::Cause::Refused(step)))),
        ("given-up", event(Event::GivenUp(step, saga::Cause::Exhausted(step)))),
        ("clean", event(Event::WithoutEffect(step))),
        ("wished", event(Event::CancelRequested(saga::Cause::Cancelled))),
        ("tried", event(Event::AttemptFailed(step, 300))),
        ("stuck", event(Event::Stuck(step))),
        ("unstuck", event(Event::Unstuck(step))),
        ("noted", event(Event::EndAcknowledged)),
    ];
    same_values("choreography-entry", &entries);
}

#[test]
fn choreography_messages() {
    use quorate_core::internal::hidden::choreography::{Message, Publication};
    let ((saga, facts), input) = (a_choreography(), b"order 1".to_vec());
    let (low_watermark, definition, version) =
        (saga::SagaId(69_000), saga::DefinitionId(5), saga::Version(2));
    let fingerprint = u64::MAX;
    let event = Publication { saga, low_watermark, definition, version, fingerprint, input, facts };
    let messages = [
        ("event", Message::Event(event)),
        ("ack", Message::Ack { saga, facts }),
        ("over", Message::Forgotten { initiator: NodeId(3), low_watermark }),
    ];
    same_values("choreography-message", &messages);
}
