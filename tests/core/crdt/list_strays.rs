//! A replica edits a list while the others collect it: its items return to their place.

use quorate::crdt::sync::{Config, Notice, Request};
use quorate::crdt::{Crdt, LwwMap, MapOp};
use quorate::id::{LogId, NodeId};
use quorate::machine::Input;

use crate::indexed::{IndexOp, IndexedList};
use crate::network::{ID, Network};

type Notes = Network<LwwMap<u8, IndexedList<char>>>;
type Edits = Vec<IndexOp<char>>;

/// The form in which the collection reaches the replica.
const FORMS: [fn(&mut Config); 3] =
    [|_| (), |config| config.set_max_recent_deltas(0), |config| config.prune_after_epochs = 1];

fn typed(at: usize, text: &str) -> Edits {
    text.chars().zip(at..).map(|(letter, index)| IndexOp::Insert(index, letter)).collect()
}

fn erased(at: usize, count: usize) -> Edits {
    vec![IndexOp::Remove(at); count]
}

fn edit(network: &mut Notes, node: usize, edits: Edits) {
    let ops = edits.into_iter().map(|edit| MapOp::Update(0, edit)).collect();
    network.step(node, Input::Request(Request::ChangeAll { id: ID, wall_ms: 0, ops }));
}

fn text(network: &Notes, node: usize) -> String {
    network.peers[node].machine.state().get(&0).unwrap().iter().collect()
}

/// All nodes have the `shared` edits. Node 0 then makes the `later` ones alone, and collects.
fn collected(nodes: usize, form: fn(&mut Config), is_restored: bool, shared: Edits, later: Edits) -> Notes {
    let mut network = Notes::configured(nodes, usize::MAX, form);
    edit(&mut network, 0, shared);
    network.settle();
    let backups: Vec<_> = network.peers.iter().map(|peer| peer.disk.clone()).collect();
    for node in (1..nodes as u64).map(NodeId).filter(|_| !is_restored) {
        network.step(0, Input::Request(Request::Retire { id: ID, node }));
    }
    std::sync::Arc::make_mut(&mut network.peers[0].run.member.config).set_collect_after_events(1);
    network.restart(0);
    edit(&mut network, 0, later);
    if is_restored {
        network.settle();
        for (node, backup) in backups.into_iter().enumerate().skip(1) {
            network.peers[node].disk = backup;
            network.restart(node);
        }
    }
    network.queue.clear();
    network
}

#[track_caller]
fn assert_returns(shared: &[Edits], later: &Edits, away: &[Edits], expected: &str) {
    for (number, form) in FORMS.into_iter().enumerate() {
        for is_restored in [true, false] {
            let mut network = collected(2, form, is_restored, shared.concat(), later.clone());
            edit(&mut network, 1, away.concat());
            network.settle();
            assert_eq!(text(&network, 0), expected, "form {number}, restored: {is_restored}");
            let mut copy = Crdt::<LwwMap<u8, IndexedList<char>>>::default();
            for notice in &network.peers[1].notices {
                match notice {
                    Notice::Restored { state } => copy.clone_from(state),
                    Notice::Joined { changes } => _ = changes.join_into(&mut copy),
                    other => assert!(!matches!(other, Notice::Outdated { .. })),
                }
            }
            assert_eq!(String::from_iter(copy.get(&0).unwrap().iter()), expected);
        }
    }
}

fn invoice(gap: usize) -> [Edits; 3] {
    [typed(0, "Pay 10. Thanks."), typed(gap, " now"), erased(gap, 4)]
}

#[test]
fn a_word_beside_a_collected_position_keeps_its_place() {
    let appended = typed(15, " Bye");
    assert_returns(&invoice(6), &appended, &[typed(6, " each")], "Pay 10 each. Thanks. Bye");
    assert_returns(&invoice(0), &appended, &[typed(0, "Hi. ")], "Hi. Pay 10. Thanks. Bye");
    assert_returns(&invoice(6), &appended, &[typed(6, "x00"), erased(6, 1)], "Pay 1000. Thanks. Bye");
}

#[test]
fn a_move_beside_a_collected_position_keeps_its_place() {
    assert_returns(
        &invoice(6),
        &typed(15, "!"),
        &[vec![IndexOp::Move { from: 4, to: 5 }]],
        "Pay 01. Thanks.!",
    );
}

#[test]
fn a_word_inside_a_removed_passage_keeps_its_place() {
    let shared = [typed(0, &format!("[{}]", "-".repeat(60)))];
    assert_returns(&shared, &erased(1, 60), &[typed(40, "two"), typed(20, "one ")], "[one two]");
}

#[test]
fn a_stray_does_not_follow_a_neighbour_that_has_moved() {
    assert_returns(
        &invoice(6),
        &vec![IndexOp::Move { from: 5, to: 0 }],
        &[typed(6, "5")],
        "0Pay 15. Thanks.",
    );
}

#[test]
fn two_repairs_do_not_split_a_word() {
    let mut network = collected(3, FORMS[0], true, invoice(6).concat(), typed(15, "!"));
    edit(&mut network, 1, typed(6, " ea"));
    network.queue.retain(|(_, to, _)| *to == 2);
    network.deliver(1);
    edit(&mut network, 1, typed(9, "ch"));
    network.queue.clear();
    network.tick();
    network.queue.retain(|(_, to, _)| *to == 0);
    network.settle();
    assert_eq!(text(&network, 0), "Pay 10 each. Thanks.!");
}

#[test]
fn no_crash_separates_a_collection_from_its_repair() {
    let mut network = collected(2, FORMS[0], true, invoice(6).concat(), typed(15, "!"));
    edit(&mut network, 1, typed(6, " each"));
    let last = |network: &Notes| network.peers[1].disk.last_index(LogId(0)).unwrap();
    let before = last(&network);
    network.settle();
    for from in (before + 1..=last(&network)).rev() {
        network.peers[1].disk.apply(quorate::durable::Record::Truncate { log: LogId(0), from }).unwrap();
        network.restart(1);
        assert!(text(&network, 1).starts_with("Pay 10 each."));
    }
}

#[test]
fn a_regular_collection_causes_no_move() {
    let mut network = Notes::configured(2, usize::MAX, |config| config.set_collect_after_events(1));
    edit(&mut network, 0, [typed(0, &"x".repeat(40)), erased(0, 30)].concat());
    network.settle();
    let reader = &network.peers[1].machine;
    assert_eq!(reader.state().seen().last(reader.actor()), 0);
}
