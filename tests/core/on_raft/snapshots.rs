//! Snapshots in parts: when they start, their bytes, and that they restore each log.

use std::time::Duration;

use quorate::durable::{DurableState, Image, Record, Recover, RecoverError};
use quorate::id::{ClusterId, LogId, NodeId};
use quorate::machine::{Context, Input, InputOf, Machine, Never, RecordOf};
use quorate::on_raft::{Member, Message, OnRaft, Replicated};
use quorate::raft;
use quorate::testing::Cluster;
use quorate::wire::Encoding;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const LEADER: NodeId = NODES[0];
const LAGGARD: NodeId = NODES[2];
const WHILE: Duration = Duration::from_secs(3);

/// A whole snapshot, as a release without parts decodes each part.
type Whole = (Image<u8, u8>, bool);

/// Persists the records that it is given.
#[derive(Clone, Debug)]
struct Scribe;

impl Machine for Scribe {
    type Config = ();
    type Message = Never;
    type Timer = Never;
    type Request = Vec<Record<u8, u8>>;
    type Cell = u8;
    type Entry = u8;
    type Notice = Never;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        if let Input::Request(records) = input {
            records.into_iter().for_each(|record| cx.persist(record));
        }
    }
}

impl Recover for Scribe {
    fn recover((): (), _: &(impl DurableState<u8, u8> + ?Sized), _: u64) -> Result<Self, RecoverError> {
        Ok(Self)
    }

    fn check_durable_state(&self, _: &Image<u8, u8>) -> Result<(), &'static str> {
        Ok(())
    }
}

impl Replicated for Scribe {
    const LEVEL: u8 = 2;
    const PARTS_LEVEL: Option<u8> = Some(2);

    fn size_bytes(record: &RecordOf<Self>) -> usize {
        record.changes() * 1000
    }

    fn level_cell(level: u8) -> Option<u8> {
        Some(level)
    }

    fn level_in(cell: &u8) -> u8 {
        *cell
    }
}

/// The parts of the snapshot from which a replica catches up that supports `level`.
fn transferred_parts(level: u8) -> Vec<Vec<u8>> {
    let mut group = Cluster::<OnRaft<Scribe>>::new(1);
    for me in NODES {
        let mut config = raft::Config::new(ClusterId(1), NODES);
        config.priority = u8::from(me == LEADER);
        config.trailing_entries = 0;
        let mut member = Member::new(raft::Member { me, config: config.into() }, NodeId(100), ());
        member.compact_after_bytes = 10_000;
        member.max_level = if me == LAGGARD { level } else { 2 };
        group.add(me, member);
    }
    group.advance(WHILE);
    group.crash(LAGGARD, 0);
    group.advance(WHILE);
    let append = |log, index, count| Record::Append {
        log: LogId(log),
        index,
        entries: (0..count).collect::<Vec<u8>>().into(),
    };
    // An emptied log must retain its next index.
    let discard = Record::Discard { log: LogId(1), upto: 41 };
    group.request(LEADER, vec![append(0, 5, 10), append(1, 40, 2), discard, append(2, 1, 1)]);
    group.advance(WHILE);
    group.restart(LAGGARD);
    group.advance(WHILE);
    assert_eq!(group.machine(LAGGARD).committed(), group.machine(LEADER).committed());

    let snapshot = group.delivered.iter().find_map(|(.., message)| match message {
        Message::Raft(raft::Message::InstallSnapshot { chunk, .. }) => chunk.data.as_deref(),
        _ => None,
    });
    let mut rest = snapshot.expect("a snapshot");
    let mut parts = Vec::new();
    while let Some((length, after)) = rest.split_first_chunk() {
        let (part, after) = after.split_at(u32::from_le_bytes(*length) as usize);
        parts.push(part.to_vec());
        rest = after;
    }
    parts
}

#[test]
fn a_snapshot_is_whole_while_a_member_is_old() {
    let [whole] = &transferred_parts(1)[..] else { panic!("several parts") };
    assert_eq!(Encoding::decode::<Whole>(whole).unwrap().0.last_index(LogId(0)), Some(14));
}

#[test]
fn a_snapshot_has_small_parts_that_an_old_release_refuses() {
    let parts = transferred_parts(2);
    // These bytes are a stored format, and must never change.
    let golden: [&[u8]; 4] = [
        &[1, 1, 255, 2, 3, 0, 5, 0, 1, 42, 0, 2, 1, 0, 1],
        &[1, 0, 0, 2, 2, 0, 5, 8, 0, 1, 2, 3, 4, 5, 6, 7],
        &[1, 0, 0, 2, 2, 0, 13, 2, 8, 9],
        &[1, 0, 0, 2, 2, 2, 1, 1, 0],
    ];
    assert_eq!(parts, golden);
    assert!(parts[1..].iter().all(|part| Encoding::decode::<Whole>(part).is_err()));
}
