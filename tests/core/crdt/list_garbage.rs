//! Collections of lists while they change: no item changes its order, and the lists stay small.

#[allow(dead_code, reason = "the generated runs of `models` draw the other steps")]
#[path = "../../../models/src/crdt/generated/lists/group.rs"]
mod group;

use quorate::crdt::sync::Request;
use quorate::crdt::{Crdt, MapOp, OrMap};
use quorate::machine::Input;

use crate::indexed::{self, IndexOp, IndexedList};
use crate::lists::{dice, entries, replicas};
use crate::network::{ID, Network};
use group::{Group, Step, TRAIL};

type Numbers = Crdt<IndexedList<usize>>;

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
    let mut list = Crdt::<IndexedList<char>>::default();
    let trail = [IndexOp::Insert(0, '.'), IndexOp::Remove(1)].into_iter().cycle().take(2 * TRAIL);
    let _ = list.apply_all(&mut collector, [IndexOp::Push('.')].into_iter().chain(trail)).unwrap();
    let mut at_ann = list.clone();
    let mut at_bob = list.clone();
    let compaction = list.compact(&mut collector, &list.clone()).unwrap();
    assert_eq!(entries(&*list), 4, "the top, the bridge, and the item with its place");

    let _ = at_bob.apply_all(&mut bob, "MAJ".chars().map(|letter| IndexOp::Insert(0, letter))).unwrap();
    let _ = at_ann.apply(&mut ann, IndexOp::Insert(0, 'a')).unwrap();
    at_ann.join(&compaction);
    let _ = at_ann.apply_all(&mut ann, "et".chars().map(|letter| IndexOp::Insert(0, letter))).unwrap();
    at_ann.merge(&at_bob).unwrap();
    assert_eq!(String::from_iter(at_ann.iter()), "JAMtea.");
}

#[test]
fn a_collection_frees_the_trail_of_moves_to_the_top() {
    let [mut ann] = replicas();
    let mut list = Numbers::default();
    let _ = list.apply_all(&mut ann, (0..10).map(IndexOp::Push)).unwrap();
    let _ = list.apply_all(&mut ann, (0..1000).map(|_| IndexOp::Move { from: 9, to: 0 })).unwrap();
    let _ = list.collect(&mut ann, &list.seen().clone()).unwrap();
    assert!(list.iter().copied().eq(0..10));
    assert_eq!(entries(&*list), 20);
}

type Notes = Network<OrMap<usize, IndexedList<usize>>>;
type Edit = MapOp<usize, IndexOp<usize>>;

/// Three replicas with ten items under the key 0.
fn notes() -> Notes {
    let mut network = Notes::configured(3, usize::MAX, |config| config.set_collect_after_events(64));
    change_all(&mut network, 0, pushes(0, 10));
    network.settle();
    network
}

fn pushes(key: usize, count: usize) -> Vec<Edit> {
    (0..count).map(|value| MapOp::Update(key, IndexOp::Push(value))).collect()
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
    let removals = vec![IndexOp::Remove(1); if number % 3 == 2 { 3 } else { 0 }];
    removals.into_iter().chain([IndexOp::Push(number)]).map(|op| MapOp::Update(0, op)).collect()
}

#[test]
fn a_queue_stays_small_under_load() {
    let most = under_load(&mut notes(), queue);
    assert!(most < 250, "{most} entries");
}

#[test]
fn ten_moved_items_stay_small_under_load() {
    let mut draw = dice(1);
    let most = under_load(&mut notes(), |_| {
        let from = draw(9);
        vec![MapOp::Update(0, IndexOp::Move { from, to: (from + 1 + draw(8)) % 9 })]
    });
    assert!(most < 300, "{most} entries");
}

#[test]
fn removed_lists_are_collected_under_load() {
    let most = under_load(&mut notes(), |key| [pushes(key, 5), vec![MapOp::Remove(key)]].concat());
    assert!(most < 300, "{most} entries");
}

#[test]
fn one_removal_of_a_long_list_is_collected_at_rest() {
    let mut network = notes();
    change_all(&mut network, 1, pushes(0, 100));
    network.settle();
    network.change(1, MapOp::Remove(0));
    network.settle();
    assert_eq!(size(&network), 0);
}

#[test]
fn a_group_at_rest_removes_its_sealed_tombstones() {
    let mut network = Notes::configured(3, usize::MAX, |config| config.set_collect_after_events(100));
    network.change(0, MapOp::Update(0, IndexOp::Push(0)));
    let corrections = (0..50).flat_map(|_| [IndexOp::Push(1), IndexOp::Remove(1)]);
    let ops = corrections.map(|op| MapOp::Update(0, op)).collect();
    network.step(0, Input::Request(Request::ChangeAll { id: ID, wall_ms: 0, ops }));
    network.settle();
    assert_eq!(entries(&**network.peers[1].machine.state()), 2);
}
