//! Collections of lists while they change: no item changes its order, and the lists stay small.

#[allow(dead_code, reason = "the generated runs of `models` draw the other steps")]
#[path = "../../../models/src/generated/crdt/lists/group.rs"]
mod group;

use quorate::crdt::sync::Request;
use quorate::crdt::{Crdt, List, ListOp, MapOp, OrMap};
use quorate::machine::Input;

use crate::lists::{dice, entries, replicas};
use crate::network::{ID, Network};
use group::{Group, Step, TRAIL};

type Numbers = Crdt<List<usize>>;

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
