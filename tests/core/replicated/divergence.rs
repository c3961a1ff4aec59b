//! Replicas without a digest of their own compare their responses, and an overruled one stops answering.

use std::cell::Cell;
use std::collections::{BTreeMap, BinaryHeap, HashMap, HashSet};
use std::time::Duration;

use quorate::id::{ClusterId, NodeId};
use quorate::raft::{self, Index};
use quorate::replicated::Error::NotApplied;
use quorate::replicated::{Cause, Config, Error, Member, Notice, Replica, Request, StateMachine};
use quorate::testing::Cluster;
use quorate_core::internal::replicated::{Condition, ResponseHash};
use serde::{Deserialize, Serialize};

use crate::bench::{ID, Plain};
use crate::snapshots::compacting;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const WRONG: NodeId = NODES[2];

/// A sum, which the test can change behind the log.
#[derive(Clone, Debug, Default)]
struct Sum {
    sum: Cell<u64>,
    /// Stands for a release that implements `digest`.
    has_digest: Cell<bool>,
}

impl StateMachine for Sum {
    type Command = u64;
    type Response = u64;
    type Query = ();
    type Answer = u64;
    type Snapshot = [u64; 1];

    fn apply(&mut self, _: Index, amount: u64) -> u64 {
        self.sum.set(self.sum.get() + amount);
        self.sum.get()
    }
    fn query(&self, (): ()) -> u64 {
        self.sum.get()
    }
    fn snapshot(&self) -> [u64; 1] {
        [self.sum.get()]
    }
    fn restore(&mut self, sum: u64) {
        self.sum.set(sum);
    }
    fn digest(&self) -> Option<u64> {
        self.has_digest.get().then(|| self.sum.get())
    }
}

fn cluster<S: Plain>(configure: impl FnOnce(&mut Config)) -> Cluster<Replica<S>> {
    let mut config = Config::new(raft::Config::new(ClusterId(1), NODES));
    configure(&mut config);
    let mut cluster = Cluster::<Replica<S>>::new(1);
    for me in NODES {
        cluster.add(me, Member { me, config: config.clone().into() });
    }
    cluster.advance(Duration::from_secs(2));
    cluster
}

/// Submits `request`, and lets time pass until it is answered.
fn ask(cluster: &mut Cluster<Replica<Sum>>, node: NodeId, request: Request<u64, ()>) -> Result<u64, Error> {
    cluster.request(node, request);
    loop {
        match cluster.node_mut(node).take_notice(|notice| notice.request().is_some()) {
            Some(Notice::Applied { response: sum, .. } | Notice::Answered { answer: sum, .. }) => {
                return Ok(sum);
            }
            Some(Notice::Failed { error, .. }) => return Err(error),
            _ => cluster.advance(Duration::from_millis(10)),
        }
    }
}

const fn add(command: u64) -> Request<u64, ()> {
    Request::Write { id: ID, command, number: None }
}

fn diverged<S: Plain>(cluster: &Cluster<Replica<S>>) -> [bool; 3] {
    NODES.map(|node| cluster.machine(node).status().diverged.is_some())
}

/// A cluster with the sum 5, except at `WRONG`, which the others have overruled.
fn overruled(configure: fn(&mut Config)) -> Cluster<Replica<Sum>> {
    let mut cluster = cluster::<Sum>(configure);
    cluster.machine(WRONG).state().sum.set(1000);
    (1..=5).for_each(|sum| assert_eq!(ask(&mut cluster, NODES[0], add(1)), Ok(sum)));
    cluster.advance(Duration::from_secs(5));
    assert_eq!(diverged(&cluster), [false, false, true]);
    cluster
}

#[test]
fn an_overruled_replica_answers_only_local_reads() {
    let mut cluster = overruled(|_| {});
    let (id, query) = (ID, ());
    for request in [
        add(1),
        Request::Read { id, query },
        Request::ReadCaughtUp { id, query },
        Request::OpenSession { id },
    ] {
        assert_eq!(ask(&mut cluster, WRONG, request), Err(NotApplied(Cause::Diverged)));
    }
    assert_eq!(ask(&mut cluster, WRONG, Request::ReadLocal { id, query }), Ok(1005));
    assert_eq!(cluster.machine(WRONG).condition(), Condition::Diverged);

    // It still counts for a majority.
    cluster.crash(NODES[1], 0);
    cluster.advance(Duration::from_secs(10));
    assert_eq!(ask(&mut cluster, NODES[0], add(1)), Ok(6));
}

#[test]
fn a_restart_from_a_wrong_snapshot_gives_no_answer() {
    let mut cluster = overruled(compacting);
    cluster.restart(WRONG);
    for _ in 0..100 {
        let read = ask(&mut cluster, WRONG, Request::Read { id: ID, query: () });
        assert_eq!(read, Err(NotApplied(Cause::Diverged)));
        cluster.advance(Duration::from_millis(100));
    }
    assert_eq!(cluster.machine(WRONG).state().sum.get(), 1005);
}

#[test]
fn a_replica_that_rebuilds_the_right_state_answers_again() {
    // Enough writes for a snapshot follow the verdict. The replica must keep its log nevertheless.
    let mut cluster =
        overruled(|config| (config.compact_after_bytes, config.raft.trailing_entries) = (1000, 20));
    (6..=50).for_each(|sum| assert_eq!(ask(&mut cluster, NODES[0], add(1)), Ok(sum)));
    for _ in 0..2 {
        cluster.restart(WRONG);
        cluster.advance(Duration::from_secs(6));
        assert_eq!(ask(&mut cluster, WRONG, Request::Read { id: ID, query: () }), Ok(50));
        assert_eq!(diverged(&cluster), [false; 3]);
    }
    assert_eq!(cluster.disk(WRONG).get(raft::OVERRULED), None);
}

#[test]
fn an_overruled_leader_sends_no_snapshot() {
    let mut cluster = overruled(compacting);
    let leader = cluster.find(|replica| replica.leadership().is_some()).unwrap();
    let behind = if leader == NODES[0] { NODES[1] } else { NODES[0] };
    // `WRONG` saved its snapshots before the verdict, so a follower with an emptied log would need one.
    let joiner = NodeId(4);
    let mut config = cluster.machine(leader).config().clone();
    config.raft.voters.clear();
    cluster.add(joiner, Member { me: joiner, config: config.into() });
    let [Notice::Raft(raft::Notice::Joining { store })] = cluster.take_notices(joiner)[..] else {
        panic!("no store")
    };
    cluster.request(leader, Request::TransferLeadership { id: ID, to: WRONG });
    cluster.deliver_all();
    assert!(cluster.machine(WRONG).leadership().is_some() && !cluster.machine(behind).raft().is_leader());
    let changes = vec![raft::MemberChange::Add { node: joiner, store, address: Vec::new().into() }];
    cluster.request(WRONG, Request::ChangeMembers { id: ID, changes });
    cluster.advance(Duration::from_secs(10));
    assert_eq!(cluster.machine(joiner).state().sum.get(), 5);
}

#[test]
fn a_release_may_add_a_digest() {
    let mut cluster = cluster::<Sum>(|_| {});
    for node in NODES {
        cluster.machine(node).state().has_digest.set(true);
        ask(&mut cluster, node, add(1)).unwrap();
        cluster.advance(Duration::from_secs(5));
        assert_eq!(diverged(&cluster), [false; 3]);
    }
}

#[test]
fn responses_are_not_compared_below_level_3() {
    let mut cluster = cluster::<Sum>(|config| config.max_level = 2);
    ask(&mut cluster, NODES[0], add(1)).unwrap();
    let applied = cluster.machine(NODES[0]).applied();
    cluster.advance(Duration::from_secs(5));
    let is_digest = |(_, entry): (u64, &raft::Entry<_>)| {
        entry.command() == Some(&quorate::replicated::Operation::TakeDigest)
    };
    assert!(applied > Index(0) && !cluster.disk(NODES[0]).log(raft::LOG).any(is_digest));
}

/// Sells the first free seat of a hashed set, or the lowest one. Its responses and its snapshot have the order of that set.
#[derive(Clone, Debug)]
struct Seats<const IS_SORTED: bool>(HashSet<u32>);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Sale {
    seat: u32,
    free: HashMap<u32, bool>,
    listed: Vec<u32>,
    heap: BinaryHeap<u32>,
    array: [u32; 3],
    text: String,
    sum: f32,
}

impl<const IS_SORTED: bool> Default for Seats<IS_SORTED> {
    fn default() -> Self {
        Self((1..=if IS_SORTED { 3 } else { 1000 }).collect())
    }
}

impl<const IS_SORTED: bool> StateMachine for Seats<IS_SORTED> {
    type Command = u32;
    type Response = Sale;
    type Query = ();
    type Answer = ();
    type Snapshot = [Vec<u32>; 1];

    fn apply(&mut self, _: Index, returned: u32) -> Sale {
        let mut free = self.0.iter().copied();
        let seat = if IS_SORTED { free.min() } else { free.next() }.unwrap();
        self.0.remove(&seat);
        self.0.insert(returned);
        let listed: Vec<_> = self.0.iter().copied().take(3).collect();
        Sale {
            seat,
            free: listed.iter().map(|seat| (*seat, true)).collect(),
            heap: listed.iter().copied().collect(),
            array: listed[..].try_into().unwrap(),
            text: format!("{listed:?}"),
            sum: listed.iter().map(|seat| f32::from(u16::try_from(*seat).unwrap()).recip()).sum(),
            listed,
        }
    }
    fn query(&self, (): ()) {}
    fn snapshot(&self) -> [Vec<u32>; 1] {
        [self.0.iter().copied().collect()]
    }
    fn restore(&mut self, seats: Vec<u32>) {
        self.0 = seats.into_iter().collect();
    }
}

/// Sells a seat in each of 30 seconds, with snapshots and restarts. Returns whether any replica reported a divergence.
fn reports_divergence<const IS_SORTED: bool>() -> bool {
    let mut cluster = cluster::<Seats<IS_SORTED>>(|config| {
        (config.compact_after_bytes, config.raft.trailing_entries) = (500, 0);
    });
    let mut is_reported = false;
    for (second, node) in (0..30).zip(NODES.into_iter().cycle()) {
        cluster.request(node, Request::Write { id: ID, command: 2000 + second, number: None });
        cluster.advance(Duration::from_secs(1));
        is_reported |=
            cluster.take_notices(node).iter().any(|notice| matches!(notice, Notice::Diverged { .. }));
        is_reported |= diverged(&cluster).contains(&true);
        if second % 7 == 6 {
            cluster.restart(node);
        }
    }
    assert!(is_reported || cluster.machine(NODES[0]).state().0.iter().all(|seat| *seat > 2020));
    is_reported
}

#[test]
fn a_decision_by_hashed_order_is_reported() {
    assert!(reports_divergence::<false>());
}

#[test]
fn responses_in_hashed_order_are_not_suspected() {
    assert!(!reports_divergence::<true>());
}

#[test]
fn a_response_may_change_its_type_between_releases() {
    #[derive(Serialize)]
    enum Old {
        Sold { seat: u32, price: u16 },
    }
    #[derive(Serialize)]
    enum New {
        Refused,
        Sold { cents: i64, seat: u64, note: Option<String>, tags: Vec<u8>, is_paid: bool },
    }
    let new = |seat| New::Sold { cents: 9, seat, note: None, tags: Vec::new(), is_paid: false };
    assert_eq!(ResponseHash::of(&Old::Sold { seat: 4, price: 9 }), ResponseHash::of(&new(4)));
    assert_ne!(ResponseHash::of(&new(4)), ResponseHash::of(&new(5)));
    assert_ne!(ResponseHash::of(&new(0)), ResponseHash::of(&New::Refused));
}

#[test]
fn the_hash_tells_ordinary_responses_apart() {
    let hashes = [
        ResponseHash::of(&None::<u8>),
        ResponseHash::of(&Some(0)),
        ResponseHash::of(&Ok::<(), ()>(())),
        ResponseHash::of(&Err::<(), ()>(())),
        ResponseHash::of(&-1),
        ResponseHash::of(&u64::MAX),
        ResponseHash::of(&[1, 4]),
        ResponseHash::of(&[2, 3]),
        ResponseHash::of(&"A14"),
        ResponseHash::of(&"A23"),
        ResponseHash::of(&BTreeMap::from([(1, 3), (2, 4)])),
        ResponseHash::of(&BTreeMap::from([(1, 4), (2, 3)])),
    ];
    assert!(hashes.iter().all(|one| hashes.iter().filter(|other| one == *other).count() == 1), "{hashes:?}");
    // Snapshots contain the hash, and later releases compare it.
    assert_eq!(format!("{:?}", ResponseHash::of(&hashes)), "ResponseHash(10436571835740514591)");
}
