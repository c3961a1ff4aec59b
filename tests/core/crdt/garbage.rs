//! Garbage collection in a cluster: what remains, and what happens to replicas that return late.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use quorate::clock::Epoch;
use quorate::config::Member;
use quorate::crdt::sync::{AntiEntropy, Config, Incarnation, Notice, Request};
use quorate::crdt::{
    BoundedCounter, BoundedOp, Crdt, DotStore, GCounter, LwwMap, LwwSet, MapOp, OrMap, Refusal,
    RemoveWinsSet, Replica, SetOp, TwoPhaseSet,
};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::testing::Cluster;

use crate::convergence::{histories, map_ops, set_ops};
use crate::history::History;
use crate::removable::Removable;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);
const ID: RequestId = RequestId(0);

/// Has tombstones and counters.
type Counts = LwwMap<u32, Removable<GCounter>>;

/// Three replicas that collect after each event, and prune after four epochs.
struct Group(Cluster<AntiEntropy<Counts>>);

fn incarnation(me: NodeId) -> Incarnation {
    let mut config = Config::new(ClusterId(1), [A, B, C, me]);
    config.set_collect_after_events(1);
    config.prune_after_epochs = 4;
    config.set_max_log_entries(8);
    config.max_replicas = 4;
    config.max_message_delay = None;
    Incarnation { member: Member { me, config: Arc::new(config) }, epoch: Epoch(me.0) }
}

fn entries(store: &impl DotStore) -> usize {
    let mut dots = Vec::new();
    store.dots(&mut dots);
    dots.len()
}

impl Group {
    fn new() -> Self {
        let mut group = Self(Cluster::new(1));
        [A, B, C].into_iter().for_each(|node| group.start(node));
        group
    }

    fn start(&mut self, node: NodeId) {
        self.0.add(node, incarnation(node));
    }

    fn settle(&mut self) {
        self.0.advance(Duration::from_secs(6));
    }

    fn request(&mut self, node: NodeId, request: Request<MapOp<u32, u64>>) {
        self.0.request(node, request);
        self.settle();
    }

    fn add(&mut self, node: NodeId, key: u32, amount: u64) {
        self.request(node, Request::Change { id: ID, wall_ms: 0, op: MapOp::Update(key, amount) });
    }

    fn remove(&mut self, node: NodeId, key: u32) {
        self.request(node, Request::Change { id: ID, wall_ms: 1000, op: MapOp::Remove(key) });
    }

    fn restart(&mut self, node: NodeId) {
        self.0.restart(node);
    }

    /// Each run adds 1 to key 0.
    fn runs(&mut self, node: NodeId, runs: usize) {
        for _ in 0..runs {
            self.restart(node);
            self.add(node, 0, 1);
        }
    }

    fn state(&self, node: NodeId) -> &Crdt<Counts> {
        self.0.machine(node).state()
    }

    fn prunings(&self, node: NodeId) -> u64 {
        self.0.machine(node).digest().generations.get(&node).map_or(0, |generation| generation.number())
    }

    /// Heals the network. All replicas must then show `expected`, and the members must be silent.
    #[track_caller]
    fn assert_heals_to(&mut self, expected: &[(u32, u128)]) {
        self.0.network.heal();
        self.settle();
        for node in self.0.ids() {
            let counts: Vec<_> = self.state(node).iter().map(|(key, count)| (*key, count.value())).collect();
            assert_eq!(counts, expected, "at {node}");
            let is_member = self.0.machine(node).members().any(|member| member == node);
            assert_eq!(
                self.0.node(node).timers().is_empty(),
                is_member,
                "only a retired {node} keeps asking"
            );
        }
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn restarts_do_not_grow_the_state() {
    let mut group = Group::new();
    let (mut epochs, mut most_entries) = (0, 0);
    for (node, key) in [A, B, C].into_iter().cycle().zip(1..=300) {
        group.runs(node, 1);
        group.add(node, key, 1);
        group.remove(node, key);
        epochs = epochs.max(group.state(A).seen().runs().len());
        most_entries = most_entries.max(entries(&**group.state(A)));
    }
    group.assert_heals_to(&[(0, 300)]);
    println!("300 starts: at most {epochs} epochs and {most_entries} entries");
    // For each node four epochs and its sum, and the entry that says that key 0 exists.
    assert!(epochs <= 3 * 5 && most_entries <= 3 * 5 + 1);
}

#[test]
fn garbage_waits_until_an_absent_member_is_retired() {
    let mut group = Group::new();
    group.0.network.partition([C]);
    group.runs(A, 6);
    group.remove(A, 0);
    assert!(!group.state(B).is_empty() && group.prunings(A) == 0);
    group.request(B, Request::Retire { id: ID, node: C });
    assert!(group.state(B).is_empty() && group.prunings(A) == 1);
    assert!(group.0.node(A).timers().is_empty());
    group.0.take_notices(A);
    group.restart(A);
    group.0.expect_notice(A, |notice| *notice == Notice::Members { members: [A, B].into() });
}

#[test]
fn garbage_is_collected_while_changes_never_pause() {
    let mut group = Group::new();
    for key in 0..300 {
        for node in [A, B] {
            group.0.request(node, Request::Change { id: ID, wall_ms: 0, op: MapOp::Remove(key) });
        }
        if key % 10 == 0 {
            group.0.expire_next();
        }
        group.0.deliver_round();
    }
    assert!(entries(&**group.state(A)) < 100);
    assert!(group.0.delivered.len() < 300 * 12, "{} messages", group.0.delivered.len());
}

#[test]
fn a_retired_replica_returns_and_its_changes_count_once() {
    let mut group = Group::new();
    (1..=3).for_each(|key| group.add(A, key, 1));
    group.add(C, 0, 100);
    group.0.network.partition([C]);
    group.add(C, 0, 1000);
    group.restart(C);
    group.remove(C, 1);
    group.add(C, 3, 7);
    group.restart(C);

    group.request(A, Request::Retire { id: ID, node: C });
    group.remove(B, 2);
    group.remove(B, 3);
    group.runs(A, 20);
    assert_eq!(group.prunings(A), 5);
    // The addition to key 3 is older than the removal, but counts as new.
    group.assert_heals_to(&[(0, 1120), (3, 7)]);

    group.0.expect_notice(C, |notice| *notice == Notice::Members { members: [A, B].into() });
    group.request(B, Request::Admit { id: ID, node: C });
    group.remove(A, 3);
    group.assert_heals_to(&[(0, 1120)]);
}

#[test]
fn two_sides_that_retired_each_other_reunite() {
    let mut group = Group::new();
    group.runs(A, 2);
    group.runs(C, 2);
    group.0.network.partition([C]);
    for (at, node) in [(A, C), (C, A), (C, B)] {
        group.request(at, Request::Retire { id: ID, node });
    }
    group.runs(A, 10);
    group.runs(C, 10);
    assert!(group.prunings(A) > 1 && group.prunings(C) > 1);
    for (at, node) in [(A, C), (C, A), (C, B)] {
        group.request(at, Request::Admit { id: ID, node });
    }
    group.assert_heals_to(&[(0, 24)]);
}

/// Restores a backup of `A` that is `age` runs old. In a partition, one run adds 100 and removes a key, and the next
/// one adds 1,000.
fn restored(age: usize) -> Group {
    let mut group = Group::new();
    group.add(A, 1, 1);
    group.add(B, 2, 1);
    let backup = group.0.disk(A).clone();
    group.remove(B, 1);
    group.runs(A, age);
    group.0.network.partition([A]);
    group.0.crash(A, 0);
    group.0.node_mut(A).disk = backup;
    for amount in [100, 1000] {
        group.restart(A);
        group.add(A, 0, amount);
        if amount == 100 {
            group.remove(A, 2);
        }
    }
    group
}

#[test]
fn a_backup_from_before_one_pruning_loses_nothing() {
    restored(7).assert_heals_to(&[(0, 1107)]);
}

#[test]
fn a_late_digest_does_not_hide_what_a_backup_lacks() {
    let mut group = Group::new();
    group.add(B, 0, 1);
    let (backup, late) = (group.0.disk(A).clone(), group.0.delivered.clone());
    group.add(B, 0, 1);
    group.0.crash(A, 0);
    group.0.node_mut(A).disk = backup;
    Arc::make_mut(&mut group.0.node_mut(A).config.member.config).max_message_delay =
        Some(Duration::from_secs(3));
    group.restart(A);
    for (from, to, message) in late.into_iter().filter(|(_, to, _)| *to == A) {
        group.0.deliver_to(to, from, message);
    }
    group.0.network.clear();
    assert!(group.0.machine(A).is_in_sync(), "the late digests are equal to that of the backup");
    group.assert_heals_to(&[(0, 2)]);
}

#[test]
fn an_outdated_backup_reports_what_it_drops() {
    let mut group = restored(8);
    group.assert_heals_to(&[(0, 1008)]);
    group.0.expect_notice(A, |notice| {
        matches!(notice, Notice::Outdated { state, .. } if state.get(&0).map(|count| count.value()) == Some(1100))
    });
}

#[test]
fn a_new_replica_is_rejected_until_it_is_admitted() {
    let (mut group, new) = (Group::new(), NodeId(4));
    group.runs(A, 9);
    group.start(new);
    group.add(new, 0, 100);
    group.0.expect_notice(A, |notice| *notice == Notice::Rejected { from: new });
    group.request(B, Request::Admit { id: ID, node: new });
    group.assert_heals_to(&[(0, 109)]);

    group.request(A, Request::Admit { id: ID, node: NodeId(5) });
    group.request(A, Request::Retire { id: ID, node: NodeId(5) });
    for reason in [Refusal::TooManyReplicas, Refusal::UnknownReplica] {
        group.0.expect_notice(A, |notice| *notice == Notice::Refused { id: ID, reason });
    }
}

#[cfg(feature = "wire")]
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn replicas_with_ten_differences_exchange_few_bytes() {
    use quorate::crdt::sync::{Changes, Digest};
    use quorate_core::internal::hidden::sync::{Message, Purpose};

    let (mut group, mut state) = (Group::new(), Crdt::<Counts>::default());
    let mut replica = Replica::new(C, Epoch(u64::MAX));
    (0..100_000).for_each(|key| drop(state.apply(&mut replica, MapOp::Update(key, 1))));
    group.0.nodes.values_mut().for_each(|node| node.recovers_each_prefix = false);
    group.0.crash(C, 0);
    let changes = Changes::Patch(state.patch(&Digest::default().seen));
    group.0.deliver_to(
        A,
        C,
        Message::Exchange { digest: Digest::default(), purpose: Purpose::Push, changes },
    );
    group.settle();
    group.0.network.partition([A]);
    for key in 0..5 {
        group.add(A, key * 999, 1);
        group.remove(B, key * 777);
    }
    group.0.delivered.clear();
    group.0.network.partition([C]);
    group.settle();
    assert!(group.state(A) == group.state(B));
    let mut bytes = Vec::new();
    quorate::wire::encode(&group.0.delivered, usize::MAX, &mut bytes).unwrap();
    println!("{} bytes in {} messages", bytes.len(), group.0.delivered.len());
    assert!(bytes.len() < 4000);
}

/// The state after each operation was made in an epoch of its own.
fn after<S: DotStore>(ops: impl IntoIterator<Item = S::Op>) -> Crdt<S> {
    let mut state = Crdt::<S>::default();
    for (op, epoch) in ops.into_iter().zip(0..) {
        let _ = state.apply(&mut Replica::new(A, Epoch(epoch)), op).unwrap();
    }
    state
}

#[test]
fn sums_retain_rights_and_do_not_overflow() {
    let transfer = BoundedOp::Transfer { to: B, amount: 2 };
    let state = after::<OrMap<u8, BoundedCounter>>(
        [BoundedOp::Add(9), transfer, BoundedOp::Subtract(3), transfer].map(|op| MapOp::Update(0, op)),
    );
    let mut map = (*state).clone();
    map.sum_entries(state.seen());
    let sum = map.get(&0).unwrap();
    assert_eq!((entries(sum), sum.value(), sum.rights(A), sum.rights(B)), (1, 6, 2, 4));

    let state = after::<GCounter>([1, u64::MAX, 1]);
    let mut sum = (*state).clone();
    sum.sum_entries(state.seen());
    assert_eq!((entries(&sum), sum.value()), (2, state.value()));
}

#[test]
fn only_needed_tombstones_remain() {
    fn remaining<S: DotStore>(ops: impl IntoIterator<Item = S::Op>) -> usize {
        let mut state = after::<S>(ops);
        let stable = state.seen().clone();
        let _ = state.collect(&mut Replica::new(B, Epoch(0)), &stable).unwrap();
        entries(&*state)
    }
    let ops = || (0..3).flat_map(|element| [SetOp::Add(element), SetOp::Remove(element)]);
    assert_eq!(remaining::<RemoveWinsSet<u8>>(ops()), 0);
    assert_eq!(remaining::<LwwSet<u8>>(ops()), 0);
    assert_eq!(remaining::<TwoPhaseSet<u8>>(ops()), 3);
    assert_eq!(remaining::<OrMap<u8, LwwSet<u8>>>(ops().map(|op| MapOp::Update(0, op))), 1);
}

/// Collects at each state of a history all that is stable there. The remaining changes must then give the view of the twin.
fn assert_invisible<S: DotStore<Op: Clone> + Debug, V: PartialEq + Debug>(
    history: &History<S>,
    view: impl Fn(&S) -> V,
) {
    let twin = history.state(history.all());
    for events in (0..=history.all()).filter(|events| history.is_closed(*events)) {
        let stable = history.within(!events).fold(events, |stable, (_, later)| stable & later.past);
        let (mut here, mut there) = (history.state(events), twin.clone());
        let delta =
            here.collect(&mut Replica::new(NodeId(9), Epoch(0)), history.state(stable).seen()).unwrap();
        assert_eq!(view(&here), view(&history.state(events)));
        here.merge(&twin).unwrap();
        there.join(&delta);
        assert_eq!((&here, view(&here)), (&there, view(&twin)));
    }
}

proptest! {
    #[test]
    fn collections_in_nested_types_are_invisible(steps in histories(map_ops(set_ops()))) {
        assert_invisible(&History::<OrMap<u8, RemoveWinsSet<u8>>>::new(steps.clone()), |map| {
            [0, 1].map(|key| map.get(&key).map(|set| [0, 1].map(|x| set.contains(&x))))
        });
        assert_invisible(&History::<LwwMap<u8, LwwSet<u8>>>::new(steps), |map| {
            [0, 1].map(|key| map.get(&key).map(|set| [0, 1].map(|x| set.contains(&x))))
        });
    }
}

#[test]
fn replicas_converge_with_backups_of_any_age() {
    let mut outdated = 0;
    for seed in 0..crate::tier::cases(60) {
        let mut group = Group::new();
        group.0.reseed(seed);
        for node in group.0.nodes.values_mut() {
            node.recovers_each_prefix = false;
            Arc::make_mut(&mut node.config.member.config).prune_after_epochs = 1;
        }
        let mut backups = Vec::new();
        for _ in 0..60 {
            let (node, key) = ([A, B, C][group.0.choose(3)], [0, 1, 2][group.0.choose(3)]);
            backups.push((node, group.0.disk(node).clone()));
            match group.0.choose(8) {
                0 => {
                    let (node, disk) = backups[group.0.choose(backups.len())].clone();
                    group.0.network.partition([node]);
                    group.0.crash(node, 0);
                    group.0.node_mut(node).disk = disk;
                    group.restart(node);
                    group.remove(node, key);
                    group.restart(node);
                }
                1 => group.request(node, Request::Retire { id: ID, node: C }),
                2 | 3 => {
                    group.0.network.heal();
                    group.settle();
                    group.request(C, Request::Admit { id: ID, node: C });
                    assert!(group.state(A) == group.state(B), "seed {seed}");
                }
                4 => group.add(node, key, 1),
                _ => group.runs(node, 1),
            }
        }
        outdated += group
            .0
            .node(A)
            .notices()
            .iter()
            .filter(|notice| matches!(notice, Notice::Outdated { .. }))
            .count();
    }
    assert!(outdated > 10 || !crate::tier::IS_DEEP, "only {outdated} backups were outdated");
}
