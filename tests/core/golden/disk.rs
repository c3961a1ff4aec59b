//! The stamp of a state on disk, its markers and copies, and its backups.

use std::sync::Arc;
use std::time::Duration;

use quorate::durable::{Identity, Image, Record, Recover};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::{Effect, Input, InputOf, Recorder};
use quorate::raft::{self, Cell, EntryPayload, Index, Outcome, Position, StoreId, Term};
use quorate::replicated::{
    CommandNumber, Config, Encoded, Member, Message, Operation, Replica, Request, SessionId, Timer,
};
use quorate::time::Time;
use quorate_core::internal::replicated::disk::{
    CopyWriter, Echo, FilePart, Job, JobResult, OnDisk, Response, Stamp,
};
use quorate_core::internal::replicated::{ResponseHash, assumed_permit};

use crate::{path, same_bytes};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const STAMP: Stamp = Stamp {
    cluster: ClusterId(1),
    identity: Some(300),
    last: Position { term: Term(2), index: Index(400) },
    version: 1,
};

fn files() -> Vec<FilePart> {
    vec![FilePart::Directory("a".into()), FilePart::File { path: "a/db".into(), data: [1, 2, 3].into() }]
}

#[test]
fn a_stamp() {
    same_bytes("disk-stamp", &STAMP.encode());
    assert_eq!(Stamp::decode(&std::fs::read(path("disk-stamp")).unwrap()), Ok(STAMP));
}

#[test]
fn a_backup() {
    let source = Identity { cluster: ClusterId(1), node: NODES[0] };
    let permit = assumed_permit(source.cluster, Duration::from_secs(300));
    let mut writer = CopyWriter::new(source, "bank", Some(&STAMP.encode()), &permit).unwrap();
    let mut bytes: Vec<u8> = files().into_iter().flat_map(|part| writer.add(part).unwrap()).collect();
    bytes.extend(writer.finish().unwrap().0);
    same_bytes("disk-backup", &bytes);
}

#[test]
fn a_marker_and_a_copy() {
    let [me, follower, lagging] = NODES;
    let id = RequestId(1);
    let term = Term(1);
    let store = StoreId::default();
    let mut leader = Leader::new(me);
    leader.step(Input::Start);
    leader.step(Input::Timer(Timer::Raft(raft::Timer::Election)));
    leader.receive(follower, raft::Message::RequestVoteReply { term, granted: true, store });

    // A session with one response.
    let limits = leader.replica.config().sessions;
    let open = Operation::Open { node: follower, limits };
    leader.step(Input::Message { from: follower, message: Message::Forward(open) });
    let number = Some(CommandNumber { session: SessionId(2), number: 4, acknowledged: 3 });
    leader.step(Input::Request(Request::Write { id, command: Response::default(), number }));
    for index in [1, 2, 3].map(Index) {
        let outcome = Outcome::Matched(index);
        leader.receive(follower, raft::Message::AppendEntriesReply { term, session: 0, store, outcome });
    }
    assert_eq!((leader.replica.applied(), leader.replica.status().snapshot), (Index(3), Index(3)));
    same_bytes("disk-marker", &leader.snapshot());

    let promise = Duration::ZERO;
    leader.receive(lagging, raft::Message::HeartbeatReply { term, store, round: 0, promise, priority: 0 });
    leader.step(Input::Timer(Timer::Raft(raft::Timer::Probe)));
    assert!(leader.files.is_empty(), "no copy was made");
    same_bytes("disk-copy", &leader.snapshot());
}

/// A node whose store and database are never late.
struct Leader {
    replica: Replica<Echo>,
    on_disk: OnDisk<Echo>,
    store: Image<Cell, raft::Entry<Operation>>,
    stamp: Option<Vec<u8>>,
    /// The unread parts of its one checkpoint.
    files: Vec<FilePart>,
}

impl Leader {
    fn new(me: NodeId) -> Self {
        let mut config = Config::new(raft::Config::new(ClusterId(1), NODES));
        config.max_level = 0;
        config.max_version = 0;
        config.compact_after_bytes = 80;
        config.raft.pre_vote = false;
        config.raft.trailing_entries = 0;
        config.raft.set_max_gathered_entries(1);
        let mut store = Image::default();
        let records: [Record<_, _>; 2] = config.raft_member(me).registered_records();
        records.into_iter().for_each(|record| store.apply(record).unwrap());
        let mut replica = Replica::recover(Member { me, config: Arc::new(config) }, &store, 0).unwrap();
        let on_disk = OnDisk::new(&mut replica, None, 0).unwrap();
        Self { replica, on_disk, store, stamp: None, files: files() }
    }

    fn receive(&mut self, from: NodeId, message: raft::Message<Operation>) {
        self.step(Input::Message { from, message: Message::Raft(message) });
    }

    fn step(&mut self, input: InputOf<Replica<Echo>>) {
        let me = self.replica.raft().id();
        let mut cx = Recorder::new(Time::ZERO, &[]);
        self.on_disk.step(&mut self.replica, input, &mut cx);
        while let Some((job, _)) = self.on_disk.take_job() {
            let result = self.run(job);
            self.on_disk.finish(&mut self.replica, result, &mut cx);
        }
        let mut loopbacks = Vec::new();
        for effect in cx.effects {
            match effect {
                Effect::Persist(record) => self.store.apply(record).unwrap(),
                Effect::Send { to, message, .. } if to == me => loopbacks.push(message),
                _ => {}
            }
        }
        loopbacks.into_iter().for_each(|message| self.step(Input::Message { from: me, message }));
    }

    fn run(&mut self, job: Job) -> JobResult {
        match job {
            Job::Apply(batch) => {
                self.stamp = Some(batch.stamp.encode());
                let responses =
                    vec![(Response(Encoded::new(&300_u64)), ResponseHash::of(&300)); batch.commands.len()];
                JobResult::Applied { responses, digest: None }
            }
            Job::Sync => JobResult::Synced,
            Job::Checkpoint => JobResult::Copied(self.stamp.clone()),
            Job::ReadCopy => JobResult::CopyPart((!self.files.is_empty()).then(|| self.files.remove(0))),
            Job::DeleteCopy => JobResult::CopyDeleted,
            other => panic!("{other:?}"),
        }
    }

    fn snapshot(&self) -> Vec<u8> {
        let Some(Cell::Snapshot { chunks, .. }) = self.store.get(raft::SNAPSHOT) else {
            panic!("no snapshot")
        };
        let EntryPayload::Chunk(chunk) = &self.store.entry(*chunks, 1).unwrap().payload else {
            panic!("no chunk")
        };
        chunk.data.to_vec()
    }
}
