//! A replica that adopts a pruning reports the changes that are lost, and no others.

use quorate::crdt::sync::{Cell, Notice, Request};
use quorate::crdt::{Crdt, DotStore, GCounter, List, ListOp};
use quorate::durable::{Image, Record};
use quorate::id::{CellId, NodeId};
use quorate::machine::Input;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{from_value, json};

use crate::network::{ID, Network};

const ENDS: CellId = CellId(5);
/// With the first limit, states travel in chunks.
const MAX_BYTES: [usize; 2] = [300, usize::MAX];
const AUTHOR: usize = 1;
const ABSENT: usize = 2;

trait Store: DotStore + Serialize + DeserializeOwned {}
impl<S: DotStore + Serialize + DeserializeOwned> Store for S {}

fn group<S: Store>(max_bytes: usize) -> Network<S> {
    Network::configured(3, max_bytes, |config| config.prune_after_epochs = 2)
}

fn pass_time<S: Store>(network: &mut Network<S>) {
    for _ in 0..12 {
        network.deliver(usize::MAX);
        network.tick();
    }
}

fn retire<S: Store>(network: &mut Network<S>) {
    network.peers[ABSENT].is_cut_off = true;
    network.step(0, Input::Request(Request::Retire { id: ID, node: NodeId(ABSENT as u64) }));
}

/// Restarts the author until it has pruned so often. Returns the number of its changes.
fn prune<S: Store>(network: &mut Network<S>, prunings: u64, op: impl Fn() -> S::Op) -> u128 {
    let mut runs = (1..40).filter(|_| {
        network.run(AUTHOR, op());
        pass_time(network);
        let generations = network.peers[0].machine.digest().generations;
        generations.values().any(|generation| generation.number() == prunings)
    });
    runs.next().unwrap()
}

/// The absent replica returns. It meets node 0 first, which has the ends only from the author and from its disk.
fn reunite<S: Store>(network: &mut Network<S>) {
    network.restart(0);
    network.peers[AUTHOR].is_cut_off = true;
    network.peers[ABSENT].is_cut_off = false;
    network.restart(ABSENT);
    pass_time(network);
    network.peers[AUTHOR].is_cut_off = false;
    network.step(0, Input::Request(Request::Admit { id: ID, node: NodeId(ABSENT as u64) }));
    network.settle();
}

fn reporters<S: Store>(network: &Network<S>) -> Vec<usize> {
    let is_report = |notice: &Notice<S>| matches!(notice, Notice::Outdated { .. });
    (0..3).filter(|node| network.peers[*node].notices.iter().any(is_report)).collect()
}

/// A pruning retains the first epoch for the sum, and forgets the second.
fn begin_a_second_epoch(network: &mut Network<GCounter>) {
    network.change(AUTHOR, 1);
    network.run(AUTHOR, 1);
}

/// The author's addition of 100 reaches only the replica that is then retired, and the author's store is replaced.
fn with_a_stranded_change(max_bytes: usize, is_epoch_known: bool) -> Network<GCounter> {
    let mut network = group(max_bytes);
    if is_epoch_known {
        begin_a_second_epoch(&mut network);
    }
    network.settle();
    network.peers[0].is_cut_off = true;
    network.change(AUTHOR, 100);
    network.deliver(usize::MAX);
    network.peers[0].is_cut_off = false;
    network.peers[AUTHOR].disk = Image::default();
    retire(&mut network);
    network.restart(AUTHOR);
    network
}

#[test]
fn a_change_that_only_a_retired_replica_has_is_kept_or_reported() {
    for max_bytes in MAX_BYTES {
        for (is_epoch_known, prunings, is_kept) in
            [(false, 1, true), (false, 3, false), (true, 1, false), (true, 3, false)]
        {
            let mut network = with_a_stranded_change(max_bytes, is_epoch_known);
            prune(&mut network, prunings, || 1);
            reunite(&mut network);
            assert_eq!(network.peers[0].machine.state().value() >= 100, is_kept);
            assert_eq!(reporters(&network), Vec::from_iter((!is_kept).then_some(ABSENT)));
        }
    }
}

#[test]
fn an_ordinary_return_reports_nothing() {
    for max_bytes in MAX_BYTES {
        let mut network = group::<GCounter>(max_bytes);
        let before = prune(&mut network, 1, || 1);
        retire(&mut network);
        let after = prune(&mut network, 5, || 1);
        reunite(&mut network);
        assert_eq!(network.peers[ABSENT].machine.state().value(), before + after);
        assert!(reporters(&network).is_empty());
    }
}

#[test]
fn a_backup_that_was_in_sync_reports_nothing() {
    for prunings in 1..=3 {
        let mut network = group::<GCounter>(usize::MAX);
        begin_a_second_epoch(&mut network);
        network.settle();
        let backup = network.peers[AUTHOR].disk.clone();
        // The second time, the author has extended the ends that it has adopted.
        for prunings in [prunings, prunings + 1] {
            prune(&mut network, prunings, || 1);
            network.peers[AUTHOR].disk = backup.clone();
            network.restart(AUTHOR);
            network.settle();
            assert!(reporters(&network).is_empty());
        }
    }
}

#[test]
fn a_crash_that_loses_the_ends_hides_no_loss() {
    for max_bytes in MAX_BYTES {
        for prunings in [1, 3] {
            let mut network = with_a_stranded_change(max_bytes, true);
            prune(&mut network, prunings, || 1);
            network.lose_ends(0);
            reunite(&mut network);
            assert_eq!(reporters(&network), [ABSENT]);
        }
    }
}

/// The numbers of the lost states that a restart reports, each of which must have the stranded change.
fn reported_after_restart(network: &mut Network<GCounter>) -> Vec<u64> {
    network.peers[ABSENT].notices.clear();
    network.restart(ABSENT);
    let reports = network.peers[ABSENT].notices.iter().filter_map(|notice| match notice {
        Notice::Outdated { state, number } => Some((state.value(), *number)),
        _ => None,
    });
    reports.inspect(|(value, _)| assert!(*value >= 100)).map(|(_, number)| number).collect()
}

#[test]
fn a_lost_state_is_reported_until_it_is_dismissed() {
    let mut network = with_a_stranded_change(usize::MAX, true);
    prune(&mut network, 1, || 1);
    reunite(&mut network);
    assert_eq!(reported_after_restart(&mut network), [1]);
    assert_eq!(reported_after_restart(&mut network), [1]);
    network.step(ABSENT, Input::Request(Request::Dismiss { id: ID, number: 1 }));
    assert!(reported_after_restart(&mut network).is_empty());
}

#[test]
fn a_replica_with_32_lost_states_reports_that_it_is_stalled() {
    let mut network = with_a_stranded_change(usize::MAX, true);
    prune(&mut network, 1, || 1);
    for (cell, number) in (16..48).zip(1..) {
        let value = Cell::Lost { number, state: Crdt::default() };
        network.peers[ABSENT].disk.apply(Record::Put { cell: CellId(cell), value }).unwrap();
    }
    network.peers[ABSENT].is_cut_off = false;
    network.restart(ABSENT);
    pass_time(&mut network);
    assert!(network.peers[ABSENT].notices.contains(&Notice::Stalled));
    assert!(network.peers[ABSENT].machine.state().value() >= 100, "the change is not dropped");

    network.step(ABSENT, Input::Request(Request::Dismiss { id: ID, number: 1 }));
    network.peers[ABSENT].notices.clear();
    reunite(&mut network);
    let absent = &network.peers[ABSENT];
    assert!(!absent.notices.contains(&Notice::Stalled));
    assert!(absent.machine.lost().any(|(number, state)| number == 33 && state.value() >= 100));
}

#[test]
fn a_crash_at_any_record_of_a_pruning_keeps_the_change() {
    let mut network = with_a_stranded_change(usize::MAX, true);
    prune(&mut network, 1, || 1);
    network.peers[ABSENT].is_cut_off = false;
    network.restart(ABSENT);
    network.peers[ABSENT].is_disk_hung = true;
    pass_time(&mut network);
    assert!(network.peers[ABSENT].machine.state().value() < 100, "the pruning waits for the disk");
    for records in 0..12 {
        let mut network = network.clone();
        network.write(ABSENT, records);
        network.peers[ABSENT].is_disk_hung = false;
        let is_reported = !reported_after_restart(&mut network).is_empty();
        assert!(is_reported || network.peers[ABSENT].machine.state().value() >= 100, "{records} records");
        // An application that finds nothing missing dismisses the report, and the pruning may overtake that.
        let is_early = is_reported && network.peers[ABSENT].machine.state().value() >= 100;
        pass_time(&mut network);
        if is_early {
            network.step(ABSENT, Input::Request(Request::Dismiss { id: ID, number: 1 }));
        }
        assert_eq!(reported_after_restart(&mut network), [1 + u64::from(is_early)], "{records} records");
    }
}

#[test]
fn a_long_list_is_packed_with_its_ends() {
    for max_bytes in [1200, usize::MAX] {
        let mut network = group::<List<u8>>(max_bytes);
        network.peers[0].is_old = true;
        let ops = vec![ListOp::Push(1); 1000];
        network.step(0, Input::Request(Request::ChangeAll { id: ID, wall_ms: 0, ops }));
        network.settle();
        network.delivered_bytes = 0;
        prune(&mut network, 1, || ListOp::Push(2));
        assert!(network.delivered_bytes < 15_000, "{} bytes", network.delivered_bytes);
        let ends = |node: usize| network.peers[node].disk.get(ENDS);
        assert!(json!(ends(AUTHOR))["Ends"]["nodes"]["1"].is_object(), "the author has stored no ends");
        assert!(ends(ABSENT) == ends(AUTHOR) && ends(0) == ends(AUTHOR));
    }
}

/// Replaces a field in the author's ends, on the disk of `node`.
fn edit_ends(network: &mut Network<GCounter>, node: usize, field: &str, value: serde_json::Value) {
    let disk = &mut network.peers[node].disk;
    let mut cell = json!(disk.get(ENDS));
    *cell["Ends"]["nodes"]["1"].pointer_mut(field).unwrap() = value;
    disk.apply(Record::Put { cell: ENDS, value: from_value(cell).unwrap() }).unwrap();
}

/// A crash can keep a pruning, and leave the cell as it was.
#[test]
fn the_ends_of_another_pruning_prove_nothing() {
    let mut network = with_a_stranded_change(usize::MAX, false);
    prune(&mut network, 3, || 1);
    edit_ends(&mut network, 0, "/ends", json!([[1, 1]]));
    edit_ends(&mut network, 0, "/generation/author", json!(1));
    reunite(&mut network);
    assert_eq!(reporters(&network), [ABSENT]);
}

#[test]
fn new_ends_displace_the_oldest() {
    let mut network = group::<GCounter>(usize::MAX);
    prune(&mut network, 1, || 1);
    edit_ends(&mut network, AUTHOR, "/ends", (0..1021).map(|epoch| json!([epoch, 1])).collect());
    prune(&mut network, 2, || 1);
    let cell = json!(network.peers[0].disk.get(ENDS));
    let ends = cell["Ends"]["nodes"]["1"]["ends"].as_array().unwrap();
    assert_eq!((ends.len(), &ends[0]), (1021, &json!([2, 1])));
}
