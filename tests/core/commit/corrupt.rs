//! Recovery refuses a disk that no node with this identity could have written. A machine that differs from its disk is
//! detected.

use std::fmt::Debug;
use std::sync::Arc;

use quorate::commit::coordinator::{self, Coordinator};
use quorate::commit::participant::{self, Heuristic, LOW_WATERMARKS, Participant};
use quorate::commit::{Config, JOURNAL, Member, Mode, Nodes, Outcome, TxId};
use quorate::durable::{IDENTITY, Identity, Image, Record, Recover, RecoverError};
use quorate::id::{ClusterId, NodeId};

use crate::bench::{Bench, C, Work, n, tx};

fn member(me: NodeId) -> Member {
    Member { me, config: Arc::new(Config::new(ClusterId(7), [C, n(2), n(3)])) }
}

fn disk<V, E: Clone>(records: impl IntoIterator<Item = Record<V, E>>) -> Image<V, E> {
    let mut disk = Image::default();
    for record in records {
        disk.apply(record).expect("applies");
    }
    disk
}

fn append<V, E>(index: u64, entry: E) -> Record<V, E> {
    Record::append(JOURNAL, index, entry)
}

fn nodes(ids: &[u64]) -> Nodes {
    ids.iter().copied().map(NodeId).collect()
}

/// Whether recovery failed with an error that contains `why`.
fn refused<T: Debug>(recovered: Result<T, RecoverError>, why: &str) -> bool {
    match recovered {
        Err(RecoverError::Inconsistent(said)) if said.contains(why) => true,
        other => panic!("{why}: {other:?}"),
    }
}

fn identity(node: NodeId) -> Record<coordinator::Cell, coordinator::Entry> {
    let value = coordinator::Cell::Identity(Identity { cluster: ClusterId(7), node });
    Record::Put { cell: IDENTITY, value }
}

fn reserved(upto: u64) -> Record<coordinator::Cell, coordinator::Entry> {
    Record::Put { cell: coordinator::RESERVED, value: coordinator::Cell::Reserved { upto } }
}

/// Recovers a coordinator with numbers reserved up to 8 and with `entries`.
fn coordinator(entries: impl IntoIterator<Item = coordinator::Entry>) -> Result<(), RecoverError> {
    let appends = (1..).zip(entries).map(|(index, entry)| append(index, entry));
    let records = [identity(C), reserved(8)].into_iter().chain(appends);
    Coordinator::<Work>::recover(member(C), &disk(records), 0).map(|_| ())
}

#[test]
fn a_coordinator_refuses_an_impossible_disk() {
    use coordinator::Entry;
    let (mode, commit) = (Mode::PresumedAbort, Outcome::Commit);
    let ended = |tx| Entry::Finished { tx, outcome: commit };
    let decided = |mode, outcome, to: &[u64]| Entry::Decided { tx: tx(1), mode, outcome, awaited: nodes(to) };
    let collecting = |mode, to: &[u64]| Entry::Collecting { tx: tx(1), mode, participants: nodes(to) };
    for entry in [ended(tx(8)), decided(mode, commit, &[2, 3]), collecting(Mode::PresumedCommit, &[2, 3])] {
        assert_eq!(coordinator([entry]), Ok(()));
    }
    for strange in [tx(9), tx(0), TxId { coordinator: n(2), number: 1 }] {
        assert!(refused(coordinator([ended(strange)]), "a number that was never reserved"));
    }
    for (mode, outcome, to) in [
        (mode, Outcome::Abort, &[2, 3][..]),
        (mode, commit, &[]),
        (Mode::PresumedCommit, Outcome::Commit, &[2, 3]),
    ] {
        assert!(refused(coordinator([decided(mode, outcome, to)]), "needs no acknowledgement"));
    }
    assert!(refused(coordinator([collecting(mode, &[2, 3])]), "of a presumed abort"));
    for to in [[3, 2], [2, 2], [1, 2]] {
        let refusal = coordinator([collecting(Mode::PresumedCommit, &to)]);
        assert!(refused(refusal, "out of order, or this node is one"));
    }
    let recover =
        |records: Vec<Record<_, _>>| Coordinator::<Work>::recover(member(C), &disk(records), 0).map(|_| ());
    let foreign = RecoverError::Foreign { found: Identity { cluster: ClusterId(7), node: n(2) } };
    assert_eq!(recover(vec![identity(n(2))]), Err(foreign));
    assert_eq!(recover(vec![reserved(8)]), Err(RecoverError::Missing(IDENTITY)));
    assert_eq!(recover(vec![append(1, ended(tx(1)))]), Err(RecoverError::Missing(IDENTITY)));
    let worn = recover(vec![identity(C), reserved(8), append(u64::MAX - 1, ended(tx(1)))]);
    assert!(refused(worn, "out of range"));
    let misplaced = |cell, value| recover(vec![identity(C), Record::Put { cell, value }]);
    let value = coordinator::Cell::Identity(Identity { cluster: ClusterId(7), node: C });
    assert!(refused(misplaced(coordinator::RESERVED, value), "the value of another cell"));
    let value = coordinator::Cell::Reserved { upto: 1 };
    assert!(refused(misplaced(IDENTITY, value), "the value of another cell"));
}

type Journal = [participant::Entry<Work>];

/// Recovers a participant with these low watermarks and this journal.
fn participant(low_watermarks: &[(u64, u64)], journal: &Journal) -> Result<(), RecoverError> {
    use participant::Cell;
    let value = Cell::Identity(Identity { cluster: ClusterId(7), node: n(2) });
    let low_watermarks =
        low_watermarks.iter().map(|(node, low_watermark)| (NodeId(*node), *low_watermark)).collect();
    let cells = [
        Record::Put { cell: IDENTITY, value },
        Record::Put { cell: LOW_WATERMARKS, value: Cell::LowWatermarks(low_watermarks) },
    ];
    let appends = (1..).zip(journal).map(|(index, entry)| append(index, entry.clone()));
    Participant::<Work>::recover(member(n(2)), &disk(cells.into_iter().chain(appends)), 0).map(|_| ())
}

#[test]
fn a_participant_refuses_an_impossible_disk() {
    use Outcome::{Abort, Commit};
    use participant::Entry;
    let ended = |tx| Entry::Finished { tx, outcome: None, heuristic_outcome: None };
    let prepared = |position| {
        let heuristic = Some(Heuristic { outcome: Commit, position, done: false });
        Entry::Prepared { tx: tx(1), mode: Mode::PresumedAbort, peers: nodes(&[2, 3]), work: 9, heuristic }
    };
    let decided = |outcome, heuristic_outcome, done, position, work| Entry::Decided {
        tx: tx(1),
        outcome,
        heuristic_outcome,
        done,
        position,
        work,
    };
    let standing = [
        ended(tx(1)),
        prepared(1),
        decided(Commit, None, false, 1, Some(9)),
        decided(Abort, None, false, 1, None),
        decided(Abort, Some(Commit), false, 1, Some(9)),
        decided(Abort, Some(Commit), true, 1, None),
    ];
    for entry in standing {
        assert_eq!(participant(&[(1, 0), (3, 0)], std::slice::from_ref(&entry)), Ok(()), "{entry:?}");
    }
    for strange in [tx(0), TxId { coordinator: n(2), number: 1 }] {
        assert!(refused(participant(&[], &[ended(strange)]), "an invalid transaction id"));
    }
    for entry in [prepared(0), prepared(2), decided(Abort, None, false, 0, None)] {
        assert!(refused(participant(&[], &[entry]), "position past its entry"));
    }
    for entry in [
        decided(Commit, None, false, 1, None),
        decided(Abort, None, false, 1, Some(9)),
        decided(Abort, Some(Commit), true, 1, Some(9)),
        decided(Commit, Some(Commit), false, 1, Some(9)),
        decided(Commit, None, true, 1, None),
    ] {
        assert!(refused(participant(&[], &[entry]), "lacks what is to be applied"));
    }
    for low_watermarks in [[(3, 0), (1, 0)], [(1, 0), (1, 0)]] {
        assert!(refused(participant(&low_watermarks, &[]), "low watermarks are out of order"));
    }
    let applied = Participant::<Work>::recover(member(n(2)), &Image::default(), 1).map(|_| ());
    assert_eq!(applied, Err(RecoverError::AppliedBeyondLog { applied: 1, last: 0 }));
}

#[test]
fn a_difference_between_a_node_and_its_disk_is_detected() {
    let mut bench = Bench::new(2);
    bench.begin(Mode::PresumedCommit).expect("accepted");
    bench.deliver_round();
    let machine = bench.coordinator();
    let disk = bench.disk(C).filter_map(|cell| cell.left().cloned(), |entry| entry.left().cloned());
    let disk = disk.expect("the disk of a coordinator");
    assert_eq!(machine.check_durable_state(&disk), Ok(()));
    let differs = |records: Vec<Record<_, _>>| {
        let mut other = disk.clone();
        records.into_iter().for_each(|record| other.apply(record).expect("applies"));
        machine.check_durable_state(&other).unwrap_err()
    };
    assert!(differs(vec![reserved(2_000)]).contains("reservation"));
    let ended = || coordinator::Entry::Finished { tx: tx(1), outcome: Outcome::Abort };
    assert!(differs(vec![append(2, ended())]).contains("elsewhere"));
    assert!(differs(vec![identity(n(2))]).contains("does not recover"));
    let truncate = Record::Truncate { log: JOURNAL, from: 1 };
    let participants = nodes(&[2]);
    let fewer = coordinator::Entry::Collecting { tx: tx(1), mode: Mode::PresumedCommit, participants };
    assert!(differs(vec![truncate.clone(), append(1, fewer)]).contains("differs"));
    assert!(differs(vec![truncate, append(1, ended())]).contains("elsewhere"));
    assert!(machine.check_durable_state(&Image::default()).unwrap_err().contains("identity"));

    let machine = bench.participant(n(2));
    let disk = bench.disk(n(2)).filter_map(|cell| cell.right().cloned(), |entry| entry.right().cloned());
    let disk = disk.expect("the disk of a participant");
    assert_eq!(machine.check_durable_state(&disk), Ok(()));
    let mut other = disk.clone();
    let low_watermarks = participant::Cell::LowWatermarks(vec![(C, 4)]);
    other.apply(Record::Put { cell: LOW_WATERMARKS, value: low_watermarks }).expect("applies");
    assert!(machine.check_durable_state(&other).unwrap_err().contains("watermarks"));
    let mut other = disk;
    let last = other.last_index(JOURNAL).expect("it voted");
    other.apply(Record::Truncate { log: JOURNAL, from: last }).expect("applies");
    assert!(machine.check_durable_state(&other).unwrap_err().contains("elsewhere"));
    let entry = participant::Entry::Finished { tx: tx(1), outcome: None, heuristic_outcome: None };
    other.apply(append(last, entry)).expect("applies");
    assert!(machine.check_durable_state(&other).unwrap_err().contains("transaction differs"));
}
