//! Crash recovery from the durable state.

use std::sync::Arc;

use quorate::durable::{IDENTITY, Identity, Record, Recover, RecoverError};
use quorate::id::{CellId, ClusterId, NodeId};
use quorate::machine::{Effect, Input, Machine};
use quorate::raft::{
    Cell, Config, Entry, EntryPayload, HARD_STATE, Index, LOG, Member, Raft, Role, STORES, StoreId, Stores,
    Term,
};
use quorate::time::Time;

use crate::cluster::{Cluster, Disk, n};
use crate::messages::vote;

fn recover(disk: &Disk, applied: u64) -> Result<Raft<u32>, RecoverError> {
    let config = Arc::new(Config::new(ClusterId(7), [n(1), n(2), n(3)]));
    Raft::recover(Member { me: n(1), config }, disk, applied)
}

fn identity(cluster: u64, node: u64, voters: &[u64]) -> Cell {
    Cell::Identity {
        owner: Identity { cluster: ClusterId(cluster), node: n(node) },
        voters: voters.iter().map(|id| n(*id)).collect(),
    }
}

fn entry(term: u64) -> Entry<u32> {
    Entry { term: Term(term), payload: EntryPayload::Noop }
}

#[test]
fn committed_work_reaches_the_application_once_across_a_restart() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.propose(1, &[1, 2, 3]);
    cluster.deliver_all();
    let applied = cluster.node(2).machine.applying();
    assert_eq!(applied, Index(4));
    cluster.crash(n(2), applied.0);
    cluster.propose(1, &[4]);
    cluster.deliver_all();
    assert_eq!(cluster.applied(2), [4], "applied commands are not delivered again");
    cluster.crash(n(3), 0);
    cluster.heartbeat(1);
    cluster.deliver_all();
    assert_eq!(cluster.applied(3), [1, 2, 3, 4], "all others are delivered in order");
}

#[test]
fn all_nodes_may_crash_at_once() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.propose(1, &[1, 2, 3]);
    cluster.deliver_all();
    cluster.network.clear();
    for id in 1..=3 {
        cluster.crash(n(id), 0);
    }
    cluster.elect(2);
    assert_eq!(cluster.applied(2), [1, 2, 3]);
}

#[test]
fn an_empty_disk_recovers_a_new_node() {
    let raft = recover(&Disk::default(), 0).expect("an empty disk is valid");
    assert!(matches!(raft.role(), Role::Registering { .. }));
    assert_eq!((raft.term(), raft.vote(), raft.last().index), (Term(0), None, Index(0)));
}

#[test]
fn a_foreign_disk_is_refused() {
    let disk = Cluster::used_disk(2, 1, &[1]);
    assert_eq!(
        recover(&disk, 0).unwrap_err(),
        RecoverError::Foreign { found: Identity { cluster: ClusterId(7), node: n(2) } }
    );
    let mut disk = Cluster::used_disk(1, 1, &[1]);
    let value = identity(8, 1, &[1, 2, 3]);
    disk.apply(Record::Put { cell: IDENTITY, value }).unwrap();
    assert_eq!(
        recover(&disk, 0).unwrap_err(),
        RecoverError::Foreign { found: Identity { cluster: ClusterId(8), node: n(1) } }
    );
}

#[test]
fn a_start_with_other_voters_is_refused_and_names_both_lists() {
    let disk = Cluster::used_disk(1, 1, &[1]);
    for voters in [&[1][..], &[1, 2], &[1, 2, 4], &[1, 2, 3, 4]] {
        let config = Config::new(ClusterId(7), voters.iter().map(|id| n(*id)));
        let started = Raft::<u32>::recover(Member { me: n(1), config: Arc::new(config) }, &disk, 0);
        let refused = started.unwrap_err().to_string();
        let configured: Vec<_> = voters.iter().map(|id| format!("n{id}")).collect();
        assert!(refused.contains("set up with the voters n1, n2, n3,"), "{refused}");
        assert!(refused.contains(&format!("names {}:", configured.join(", "))), "{refused}");
    }
}

#[test]
fn recovery_names_the_field_that_is_wrong() {
    let refused = |change: fn(&mut Config)| {
        let mut config = Config::new(ClusterId(7), [n(1), n(2), n(3)]);
        change(&mut config);
        let member = Member { me: n(1), config: Arc::new(config) };
        Raft::<u32>::recover(member, &Disk::default(), 0).unwrap_err().to_string()
    };
    let limit = refused(|config| config.max_append_bytes = 0);
    assert!(limit.contains("max_append_bytes is 0"), "{limit}");
    let slow = refused(|config| config.heartbeat_interval = config.election_timeout.min);
    assert!(slow.contains("heartbeat_interval is 150ms"), "{slow}");
}

#[test]
fn a_disk_whose_cells_do_not_belong_together_is_refused() {
    let with = |cells: &[(CellId, Cell)]| {
        let mut disk = Disk::default();
        for (cell, value) in cells {
            disk.apply(Record::Put { cell: *cell, value: value.clone() }).unwrap();
        }
        recover(&disk, 0).unwrap_err()
    };
    let identity = (IDENTITY, identity(7, 1, &[1, 2, 3]));
    let hard_state = (HARD_STATE, Cell::HardState { term: Term(3), vote: None });
    let stores_of = |registered, nodes: &[u64]| {
        let ids = nodes.iter().map(|id| (n(*id), StoreId(5))).collect();
        (STORES, Cell::Stores(Stores { registered, ids }))
    };
    let stores = |registered| stores_of(registered, &[1]);
    assert_eq!(with(&[identity.clone(), hard_state.clone()]), RecoverError::Missing(STORES));
    assert_eq!(with(&[stores(false)]), RecoverError::Missing(IDENTITY));
    for cells in [
        vec![identity.clone(), stores(false), hard_state],
        vec![identity.clone(), stores(true)],
        vec![identity.clone(), stores_of(true, &[1, 2, 4])],
        vec![identity, stores_of(false, &[2, 3])],
    ] {
        assert!(matches!(with(&cells), RecoverError::Inconsistent(_)));
    }
}

#[test]
fn a_contradictory_disk_is_refused() {
    for found in [0, 2] {
        let mut shifted = Disk::default();
        shifted.apply(Record::Put { cell: IDENTITY, value: identity(7, 1, &[1, 2, 3]) }).unwrap();
        shifted.apply(Record::append(LOG, found, entry(0))).unwrap();
        assert_eq!(recover(&shifted, 0).unwrap_err(), RecoverError::Gap { log: LOG, expected: 1, found });
    }

    let mut anonymous = Disk::default();
    let value = Cell::HardState { term: Term(3), vote: None };
    anonymous.apply(Record::Put { cell: HARD_STATE, value }).unwrap();
    assert_eq!(recover(&anonymous, 0).unwrap_err(), RecoverError::Missing(IDENTITY));

    let later = Cluster::used_disk(1, 1, &[1, 2]);
    assert!(matches!(recover(&later, 0), Err(RecoverError::Inconsistent(_))));
    let back = Cluster::used_disk(1, 3, &[2, 1]);
    assert!(matches!(recover(&back, 0), Err(RecoverError::Inconsistent(_))));

    let swapped = identity(7, 1, &[1, 2, 3]);
    let mut disk = Cluster::used_disk(1, 1, &[1]);
    disk.apply(Record::Put { cell: HARD_STATE, value: swapped }).unwrap();
    assert!(matches!(recover(&disk, 0), Err(RecoverError::Inconsistent(_))));
}

#[test]
fn an_application_ahead_of_its_log_is_refused() {
    let disk = Cluster::used_disk(1, 1, &[1]);
    assert_eq!(recover(&disk, 2).unwrap_err(), RecoverError::AppliedBeyondLog { applied: 2, last: 1 });
}

#[test]
fn an_invalid_configuration_is_refused() {
    let config = Arc::new(Config::new(ClusterId(7), [n(2), n(3)]));
    let found = Raft::<u32>::recover(Member { me: NodeId(1), config }, &Disk::default(), 0);
    assert!(matches!(found, Err(RecoverError::Config(_))));
}

#[test]
fn messages_before_the_start_leave_a_recoverable_disk() {
    let (mut raft, mut disk) = (recover(&Disk::default(), 0).unwrap(), Disk::default());
    let message = vote(3, (0, 0));
    for input in [Input::Message { from: n(2), message }, Input::Start] {
        let (next, effects) = raft.stepped(input, Time::ZERO, &[]);
        for effect in effects {
            if let Effect::Persist(record) = effect {
                disk.apply(record).unwrap();
                recover(&disk, 0).unwrap();
            }
        }
        raft = next;
        raft.check_durable_state(&disk).unwrap();
    }
    assert!(matches!(raft.role(), Role::Registering { .. }), "a new node must not vote");
}
