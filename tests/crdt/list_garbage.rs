//! Collections of lists while they change: no item changes its order, and the lists stay small.

use std::collections::BTreeSet;

use proptest::prelude::*;
use quorate::crdt::sync::Request;
use quorate::crdt::{Crdt, Delta, List, ListFollower, ListOp, MapOp, OrMap, Replica};
use quorate::machine::Input;

use crate::lists::{dice, entries, replicas};
use crate::network::{ID, Network};

type Numbers = Crdt<List<usize>>;
/// Changes, by their numbers.
type Past = BTreeSet<usize>;
/// An item, and those of its moves that a replica has. Together they name one position.
type Placed = (usize, Vec<usize>);

const NODES: usize = 3;
/// So many tombstones in a row are worth a bridge.
const TRAIL: usize = 18;

#[derive(Clone, Copy, Debug)]
enum Step {
    Insert(usize),
    /// Inserts an item at the end of a trail of tombstones, which grows forwards or backwards.
    Trail(usize, bool),
    Remove(usize),
    Move(usize, usize),
    /// Receives one of the missing changes, with its causes.
    Receive(usize),
    /// Begins a round of collection, or ends it.
    Collect,
}

fn steps() -> impl Strategy<Value = Vec<(usize, Step)>> {
    let index = || 0..60usize;
    let step = prop_oneof![
        2 => index().prop_map(Step::Insert),
        2 => (index(), any::<bool>()).prop_map(|(index, is_forwards)| Step::Trail(index, is_forwards)),
        4 => index().prop_map(Step::Remove),
        1 => (index(), index()).prop_map(|(from, to)| Step::Move(from, to)),
        5 => index().prop_map(Step::Receive),
        5 => Just(Step::Collect),
    ];
    prop::collection::vec((0..NODES, step), 0..100)
}

struct Change {
    delta: Delta<List<usize>>,
    causes: Past,
    moved: Option<usize>,
}

#[derive(Default)]
struct Node {
    list: Numbers,
    past: Past,
    /// The state at the start of its round.
    round: Option<(Numbers, Past)>,
    follower: ListFollower,
    view: Vec<usize>,
}

/// Without collections, two positions have one order at all replicas and at all times. That is the oracle.
struct Group {
    nodes: [Node; NODES],
    authors: [Replica; NODES],
    changes: Vec<Change>,
    /// The collections that each later one has received. `None` if they may be concurrent.
    collections: Option<Past>,
    orders: BTreeSet<(Placed, Placed)>,
}

impl Group {
    /// The first nodes collect. `compacts` has for each of them whether it builds bridges.
    fn run(steps: &[(usize, Step)], compacts: &[bool], collections: Option<Past>) {
        let mut group = Self {
            nodes: Default::default(),
            authors: replicas(),
            changes: Vec::new(),
            collections,
            orders: BTreeSet::new(),
        };
        for &(at, step) in steps {
            match step {
                Step::Receive(choice) => group.receive_one(at, choice),
                Step::Collect => group.collect(at % compacts.len(), compacts[at % compacts.len()]),
                _ => group.edit(at, step),
            }
        }
        // Here, each bridge arrives before its parent, and before the places that it replaces.
        let mut reversed = Numbers::default();
        group.changes.iter().rev().for_each(|change| _ = reversed.join(&change.delta));
        let loaded = Numbers::from_saved(&reversed.save().unwrap()).unwrap();
        for at in 0..NODES {
            group.receive(at, &(0..group.changes.len()).collect());
            let list = &group.nodes[at].list;
            assert!(*list == loaded && list.iter().eq(reversed.iter()) && list.iter().eq(loaded.iter()));
        }
    }

    fn edit(&mut self, at: usize, step: Step) {
        let value = self.changes.len();
        let mut expected = self.nodes[at].view.clone();
        let len = expected.len();
        let mut moved = None;
        let mut ops = Vec::new();
        match step {
            Step::Insert(index) | Step::Trail(index, _) => {
                let index = index % (len + 1);
                expected.insert(index, value);
                ops.push(ListOp::Insert(index, value));
                if let Step::Trail(_, is_forwards) = step {
                    let next = ListOp::Insert(index + usize::from(is_forwards), value);
                    let previous = ListOp::Remove(index + usize::from(!is_forwards));
                    ops.extend([next, previous].into_iter().cycle().take(2 * TRAIL));
                }
            }
            Step::Remove(index) if len > 0 => {
                expected.remove(index % len);
                ops.push(ListOp::Remove(index % len));
            }
            Step::Move(from, to) if len > 0 => {
                let item = expected.remove(from % len);
                expected.insert(to % len, item);
                moved = Some(item);
                ops.push(ListOp::Move { from: from % len, to: to % len });
            }
            _ => return,
        }
        let delta = self.nodes[at].list.apply_all(&mut self.authors[at], ops).unwrap();
        self.publish(at, delta, moved);
        assert_eq!(self.nodes[at].view, expected);
    }

    fn collect(&mut self, at: usize, compacts: bool) {
        let node = &mut self.nodes[at];
        let Some((stable, past)) = node.round.take() else {
            let past = node.past.clone();
            node.round = Some((node.list.clone(), past.clone()));
            return (0..NODES).for_each(|other| self.receive(other, &past));
        };
        // Causal stability: only the changes of authors with the stable state may still be on their way.
        let concurrent =
            (0..self.changes.len()).filter(|number| !self.changes[*number].causes.is_superset(&past));
        self.receive(at, &concurrent.chain(self.collections.iter().flatten().copied()).collect());

        let before = self.nodes[at].view.clone();
        let list = &mut self.nodes[at].list;
        let author = &mut self.authors[at];
        let delta =
            if compacts { list.compact(author, &stable) } else { list.collect(author, stable.seen()) };
        self.publish(at, delta.unwrap(), None);
        assert_eq!(self.nodes[at].view, before);
        if let Some(collections) = &mut self.collections {
            collections.clone_from(&self.nodes[at].past);
        }
    }

    fn publish(&mut self, at: usize, delta: Delta<List<usize>>, moved: Option<usize>) {
        if !delta.is_empty() {
            let causes = self.nodes[at].past.clone();
            self.nodes[at].past.insert(self.changes.len());
            self.changes.push(Change { delta, causes, moved });
            self.observe(at);
        }
    }

    fn receive_one(&mut self, at: usize, choice: usize) {
        let missing = (0..self.changes.len()).filter(|number| !self.nodes[at].past.contains(number));
        if let Some(number) = missing.cycle().nth(choice) {
            self.receive(at, &self.changes[number].causes.iter().copied().chain([number]).collect());
        }
    }

    fn receive(&mut self, at: usize, changes: &Past) {
        for &number in changes {
            let node = &mut self.nodes[at];
            if node.past.insert(number) {
                assert!(self.changes[number].delta.follows(&node.list));
                node.list.join(&self.changes[number].delta);
                self.observe(at);
            }
        }
    }

    fn observe(&mut self, at: usize) {
        let Node { list, past, follower, view, .. } = &mut self.nodes[at];
        for splice in follower.follow(list) {
            view.splice(splice.range, splice.values);
        }
        assert!(list.iter().eq(&*view), "the view has not followed");

        let moves =
            |item| past.iter().copied().filter(|number| self.changes[*number].moved == Some(item)).collect();
        let placed: Vec<Placed> = view.iter().map(|item| (*item, moves(*item))).collect();
        for (index, second) in placed.iter().enumerate() {
            for first in &placed[..index] {
                let has_swapped = self.orders.contains(&(second.clone(), first.clone()));
                assert!(!has_swapped, "{first:?} and {second:?} have swapped at node {at}");
                self.orders.insert((first.clone(), second.clone()));
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::tier::cases(ProptestConfig::default().cases)))]

    #[test]
    fn one_collector_changes_no_order(steps in steps(), compacts in prop::bool::weighted(0.8)) {
        Group::run(&steps, &[compacts], None);
    }

    #[test]
    fn concurrent_collectors_change_no_order(steps in steps(), compacts in prop::bool::weighted(0.8)) {
        Group::run(&steps, &[compacts; 2], None);
    }

    /// After an admission, a round of the new collector can overlap the last collection of the previous one.
    #[test]
    fn a_change_of_the_collector_changes_no_order(steps in steps(), compacts: [bool; 2]) {
        Group::run(&steps, &compacts, Some(Past::new()));
    }
}

#[test]
fn the_place_behind_a_seal_remains_under_load() {
    use Step::{Collect, Insert, Receive, Remove};

    let two_roots = [(0, Insert(0)), (0, Remove(0)), (1, Insert(0)), (1, Insert(0)), (1, Insert(0))];
    let sealing = [(0, Receive(2)), (0, Collect), (0, Collect)];
    let load = [(0, Remove(0)), (0, Collect), (1, Insert(0)), (0, Remove(0)), (0, Collect)];
    Group::run(&[&two_roots[..], &sealing, &load].concat(), &[true], None);
}

#[test]
fn a_seal_does_not_move_the_top_of_a_bridge() {
    use Step::{Collect, Insert, Receive, Remove, Trail};

    let trail = [(0, Insert(0)), (0, Trail(0, false)), (1, Receive(1)), (1, Collect)];
    let both = [(0, Remove(0)), (0, Collect), (1, Insert(0)), (0, Collect), (1, Collect)];
    Group::run(&[&trail[..], &both].concat(), &[true; 2], None);
}

/// Ann and Bob type backwards at the start, and a compaction reaches Ann in between. If the bridge were to the right of its top,
/// her next item would be a child of that top, and no longer of her previous item.
#[test]
fn a_bridge_lets_no_run_into_a_concurrent_one() {
    let [mut bob, mut ann, mut collector] = replicas();
    let mut list = Crdt::<List<char>>::default();
    let trail = [ListOp::Insert(0, '.'), ListOp::Remove(1)].into_iter().cycle().take(2 * TRAIL);
    let _ = list.apply_all(&mut collector, [ListOp::Push('.')].into_iter().chain(trail)).unwrap();
    let mut at_ann = list.clone();
    let mut at_bob = list.clone();
    let compaction = list.compact(&mut collector, &list.clone()).unwrap();
    assert_eq!(entries(&*list), 4, "the top, the bridge, and the item with its place");

    let _ = at_bob.apply_all(&mut bob, "MAJ".chars().map(|letter| ListOp::Insert(0, letter))).unwrap();
    let _ = at_ann.apply(&mut ann, ListOp::Insert(0, 'a')).unwrap();
    at_ann.join(&compaction);
    let _ = at_ann.apply_all(&mut ann, "et".chars().map(|letter| ListOp::Insert(0, letter))).unwrap();
    at_ann.merge(&at_bob);
    assert_eq!(String::from_iter(at_ann.iter()), "JAMtea.");
}

#[test]
fn a_collection_frees_the_trail_of_moves_to_the_top() {
    let [mut ann] = replicas();
    let mut list = Numbers::default();
    let _ = list.apply_all(&mut ann, (0..10).map(ListOp::Push)).unwrap();
    let _ = list.apply_all(&mut ann, (0..1000).map(|_| ListOp::Move { from: 9, to: 0 })).unwrap();
    let _ = list.collect(&mut ann, &list.seen().clone()).unwrap();
    assert!(list.iter().copied().eq(0..10));
    assert_eq!(entries(&*list), 20);
}

type Notes = Network<OrMap<usize, List<usize>>>;
type Edit = MapOp<usize, ListOp<usize>>;

/// Three replicas with ten items under the key 0.
fn notes(old: Option<usize>) -> Notes {
    let mut network = Notes::configured(3, usize::MAX, |config| config.collect_after_events = 64);
    old.into_iter().for_each(|node| network.peers[node].is_old = true);
    change_all(&mut network, 0, pushes(0, 10));
    network.settle();
    network
}

fn pushes(key: usize, count: usize) -> Vec<Edit> {
    (0..count).map(|value| MapOp::Update(key, ListOp::Push(value))).collect()
}

fn change_all(network: &mut Notes, node: usize, ops: Vec<Edit>) {
    network.step(node, Input::Request(Request::ChangeAll { id: ID, wall_ms: 0, ops }));
}

fn size(network: &Notes) -> usize {
    entries(&**network.peers[1].machine.state())
}

/// Makes 600 changes, so that the replicas never agree. Returns the greatest size.
fn under_load(network: &mut Notes, mut change: impl FnMut(usize) -> Vec<Edit>) -> usize {
    let mut most = 0;
    for number in 0..600 {
        let earlier = network.queue.len();
        change_all(network, number % 3, change(number));
        network.deliver(earlier);
        assert!(!network.are_equal());
        most = most.max(size(network));
        if number % 20 == 0 {
            network.tick();
        }
    }
    network.settle();
    most
}

/// The first item remains, and only one node removes, so the length stays the same.
fn queue(number: usize) -> Vec<Edit> {
    let removals = vec![ListOp::Remove(1); if number % 3 == 2 { 3 } else { 0 }];
    removals.into_iter().chain([ListOp::Push(number)]).map(|op| MapOp::Update(0, op)).collect()
}

#[test]
fn a_queue_stays_small_under_load() {
    let most = under_load(&mut notes(None), queue);
    assert!(most < 250, "{most} entries");
}

#[test]
fn ten_moved_items_stay_small_under_load() {
    let mut draw = dice(1);
    let most = under_load(&mut notes(None), |_| {
        let from = draw(9);
        vec![MapOp::Update(0, ListOp::Move { from, to: (from + 1 + draw(8)) % 9 })]
    });
    assert!(most < 300, "{most} entries");
}

#[test]
fn removed_lists_are_collected_under_load() {
    let most = under_load(&mut notes(Some(2)), |key| [pushes(key, 5), vec![MapOp::Remove(key)]].concat());
    assert!(most < 300, "{most} entries");
}

#[test]
fn one_removal_of_a_long_list_is_collected_at_rest() {
    let mut network = notes(None);
    change_all(&mut network, 1, pushes(0, 100));
    network.settle();
    network.change(1, MapOp::Remove(0));
    network.settle();
    assert_eq!(size(&network), 0);
}

#[test]
fn bridges_wait_for_the_last_older_member() {
    let mut network = notes(Some(2));
    change_all(&mut network, 0, (0..300).flat_map(queue).collect());
    network.settle();
    assert!(size(&network) > 300);
    network.peers[2].is_old = false;
    network.restart(2);
    network.settle();
    assert!(size(&network) < 30);
}

#[test]
fn anti_entropy_changes_no_order_under_faults() {
    for seed in crate::tier::seeds(0..24) {
        let mut draw = dice(seed);
        let nodes = if seed % 4 == 3 { 3 } else { 2 };
        let mut network = Notes::configured(nodes, usize::MAX, |config| {
            config.collect_after_events = 1;
            config.max_log_entries = 8;
            config.max_recent_deltas = if seed % 2 == 0 { 1024 } else { 1 };
            config.prune_after_epochs = if seed % 3 == 1 { 1 } else { 100 };
            config.fan_out = if seed % 8 == 3 { 1 } else { 8 };
        });
        change_all(&mut network, 1, [pushes(0, 1), pushes(1, 1)].concat());
        network.settle();
        let mut orders = BTreeSet::new();
        for value in 1..400 {
            let node = draw(nodes);
            match draw(32) {
                0..=15 => edit_at_random(&mut network, node, value, &mut draw),
                16 => network.restart(node),
                17 => network.queue.retain(|(from, ..)| *from != node),
                18 => network.queue.make_contiguous().reverse(),
                19 | 20 => network.tick(),
                _ => network.deliver(1 + draw(4 * nodes)),
            }
            assert!(retains_orders(&network, &mut orders), "seed {seed}");
        }
        network.settle();
        assert!(retains_orders(&network, &mut orders), "seed {seed}");
    }
}

/// Item 0 remains, because concurrent runs in an emptied list may swap.
fn edit_at_random(network: &mut Notes, node: usize, value: usize, draw: &mut impl FnMut(usize) -> usize) {
    let key = value / 50 % 2;
    let list = network.peers[node].machine.state().get(&key).unwrap();
    let index = draw(list.len() + 1);
    let ops = if list.get(index).is_some_and(|item| *item > 0) && draw(list.len()) > 0 {
        vec![ListOp::Remove(index)]
    } else {
        let length = [0, 0, 0, 1, 1, TRAIL][draw(6)];
        let trail = (0..length).flat_map(|_| [ListOp::Insert(index + 1, value), ListOp::Remove(index)]);
        [ListOp::Insert(index, value)].into_iter().chain(trail).collect()
    };
    change_all(network, node, ops.into_iter().map(|op| MapOp::Update(key, op)).collect());
}

/// Adds each pair of items that a replica shows. Returns false if a pair was shown in the other order before.
fn retains_orders(network: &Notes, orders: &mut BTreeSet<(usize, usize)>) -> bool {
    for (_, list) in network.peers.iter().flat_map(|peer| peer.machine.state().iter()) {
        let items: Vec<usize> = list.iter().copied().collect();
        for (index, &second) in items.iter().enumerate() {
            for &first in &items[..index] {
                if orders.insert((first, second)) && orders.contains(&(second, first)) {
                    return false;
                }
            }
        }
    }
    true
}
