//! Programs that look right get the right value, or a refusal.

use std::fmt::Debug;

use quorate::crdt::sync::{AntiEntropy, Cell, Changes, Notice};
use quorate::crdt::{
    Crdt, Document, DotStore, Fields, JoinError, List, ListOp, LwwRegister, MapOp, OrMap, PnCounter, Refusal,
    SetOp,
};
use quorate::durable::{Image, Recover, RecoverError};
use quorate::id::NodeId;
use quorate::wire::DecodeError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::board::{Board, BoardOp, Boards, add};
use super::{Dice, Generator, Network, Run, received, record, repeat, replicas};

const MISREAD: &str = "a changed type is refused";
const UNCHANGED: &str = "a changed type reads the values that it does not affect";
const SHIFTED: &str = "an index has become stale before its operation is applied";
const REPLACED: &str = "a copy outside the cluster is replaced after a pruning";

pub(super) const TYPES: Generator = Generator {
    claim: "a changed type reads the old values, or is refused",
    must_reach: &[MISREAD, UNCHANGED],
    run: |run| repeat(run, 8, 4, change_type),
};

pub(super) const INDICES: Generator = Generator {
    claim: "an operation changes the item that was read, however late it is applied",
    must_reach: &[SHIFTED],
    run: |run| repeat(run, 8, 12, apply_late),
};

pub(super) const COPIES: Generator = Generator {
    claim: "a copy outside the cluster is right, or is told to replace itself",
    must_reach: &[REPLACED],
    run: |run| repeat(run, 1, 12, follow_outside),
};

pub(super) const REFUSALS: Generator = Generator {
    claim: "a shared replica leaves no gap, and a removed count does not return",
    must_reach: &[],
    run: |run| repeat(run, 2, 12, share_replica),
};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Event {
    Opened,
    Paid { from: u32, to: u32 },
    Counted(Option<u32>),
}

/// Declares a later version of `Event`. Its `Debug` shows what a reader would take each value for.
macro_rules! version {
    ($name:ident { $($variants:tt)* }) => {
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        enum $name { $($variants)* }
    };
}

version!(Renamed { Created, Paid { from: u32, to: u32 }, Counted(Option<u32>) });
version!(Swapped { Opened, Paid { to: u32, from: u32 }, Counted(Option<u32>) });
version!(Signed { Opened, Paid { from: u32, to: u32 }, Counted(Option<i32>) });
version!(Inserted { Opened, Refunded { from: u32, to: u32 }, Paid(Option<u32>), Counted(Option<u32>) });
version!(Appended { Opened, Paid { from: u64, to: u64 }, Counted(Option<u32>), Closed });

/// A later version of `Board`, whose counters can go down.
#[derive(Clone, Debug, Default, PartialEq, Fields)]
struct SignedBoard {
    views: OrMap<usize, PnCounter>,
}

/// Returns whether the saved state was refused.
fn reopen<V: Clone + Debug + PartialEq + Serialize + DeserializeOwned>(
    state: &Crdt<OrMap<usize, LwwRegister<Event>>>,
) -> bool {
    fn shown<V: Debug>(map: &OrMap<usize, LwwRegister<V>>) -> Vec<String> {
        map.iter().map(|(_, register)| format!("{:?}", register.value())).collect()
    }
    match Crdt::<OrMap<usize, LwwRegister<V>>>::from_saved(&state.save().unwrap()) {
        Ok(read) => assert_eq!(shown(&read), shown(state), "a value is misread"),
        Err(error) => {
            assert_eq!(error, DecodeError::ChangedType { field: "" });
            return true;
        }
    }
    false
}

fn change_type(dice: &mut Dice, run: &mut Run) {
    let [mut author] = replicas();
    let mut state = Crdt::<OrMap<usize, LwwRegister<Event>>>::default();
    for key in 0..=dice.index(3) {
        let [from, to] = [dice.roll(1..=9), dice.roll(10..=1000)];
        let events =
            [Event::Opened, Event::Paid { from, to }, Event::Counted(None), Event::Counted(Some(to))];
        let _ = state.apply(&mut author, MapOp::Update(key, dice.pick(&events))).unwrap();
    }
    assert!(!reopen::<Appended>(&state), "an appended variant and a wider integer are accepted");
    let refusals =
        [reopen::<Renamed>, reopen::<Swapped>, reopen::<Signed>, reopen::<Inserted>].map(|read| read(&state));
    for is_refused in refusals {
        run.reach(if is_refused { MISREAD } else { UNCHANGED });
    }

    let max_log_entries = dice.pick(&[1, 100]);
    let mut network = Boards::configured(1, usize::MAX, |config| config.set_max_log_entries(max_log_entries));
    let has_count = dice.one_in(2);
    network.change(0, if has_count { add(101) } else { BoardOp::Tags(SetOp::Add(0)) });
    (0..dice.index(3)).for_each(|tag| network.change(0, BoardOp::Tags(SetOp::Add(tag))));
    let disk: Image<Cell<Document<SignedBoard>>, Changes<Document<SignedBoard>>> =
        received(&network.peers[0].disk);
    let mut next = network.peers[0].run.clone();
    next.epoch.0 += 1;
    let error = AntiEntropy::recover(next, &disk, 0).err();
    assert_eq!(error, has_count.then_some(RecoverError::ChangedType("views")));
    send_to_changed_type(dice);
}

/// A replica with the later type must report each message that has a count, and take no count from it.
fn send_to_changed_type(dice: &mut Dice) {
    let mut earlier = Boards::new(2, usize::MAX);
    let mut later = Network::<Document<SignedBoard>>::new(2, usize::MAX);
    earlier.change(0, add(dice.roll(1..=200).into()));
    for _ in 0..3 {
        later.queue.extend(earlier.queue.iter().filter(|(from, ..)| *from == 0).cloned());
        later.deliver(usize::MAX);
        earlier.deliver(1);
        earlier.tick();
    }
    let peer = &later.peers[1];
    let reports: Vec<_> = peer.notices.iter().filter(|it| matches!(it, Notice::ChangedType { .. })).collect();
    reports.iter().for_each(record);
    assert_eq!(reports.first(), Some(&&Notice::ChangedType { from: NodeId(0), field: "views".into() }));
    assert!(peer.machine.state().views.is_empty());
}

/// Makes an operation from indices, and lets another replica's insertions arrive before it is applied.
fn apply_late(dice: &mut Dice, run: &mut Run) {
    const LEN: usize = 6;
    const NEW: usize = 100;
    const REMOTE: usize = 200;

    let [mut ann, mut bob] = replicas();
    let mut list = Crdt::<List<usize>>::default();
    let _ = list.apply_all(&mut ann, (0..LEN).map(ListOp::Push)).unwrap();
    let mut expected: Vec<usize> = (0..LEN).collect();
    let [from, to] = [dice.index(LEN), dice.index(LEN)];
    let ops = match dice.index(6) {
        0 => {
            expected.insert(from, NEW);
            vec![list.insert_op(from, NEW).unwrap()]
        }
        1 => vec![list.remove_op(expected.remove(from)).unwrap()],
        2 => {
            let item = expected.remove(from);
            expected.insert(to, item);
            vec![list.move_op(from, to).unwrap()]
        }
        3 => {
            expected.insert(from, NEW);
            vec![ListOp::InsertBefore(list.id(from).unwrap(), NEW)]
        }
        4 => {
            expected.push(NEW);
            vec![ListOp::Push(NEW)]
        }
        _ => {
            let (range, values) = (from.min(to)..from.max(to), NEW..NEW + dice.index(3));
            expected.splice(range.clone(), values.clone());
            list.splice_ops(range, values).unwrap()
        }
    };
    ops.iter().for_each(record);
    let mut remote = list.clone();
    for value in REMOTE..REMOTE + dice.index(4) {
        let op = remote.insert_op(dice.index(remote.len() + 1), value).unwrap();
        list.join(&remote.apply(&mut bob, op).unwrap());
    }
    if list.get(from) != Some(&from) {
        run.reach(SHIFTED);
    }
    let _ = list.apply_all(&mut ann, ops).unwrap();
    let (arrived, own): (Vec<usize>, Vec<usize>) = list.iter().partition(|value| **value >= REMOTE);
    assert_eq!((own, arrived.len()), (expected, remote.len() - LEN));
}

fn follow_outside(dice: &mut Dice, run: &mut Run) {
    let mut network = Boards::configured(2, usize::MAX, |config| {
        config.prune_after_epochs = 2;
        config.max_message_delay = None;
    });
    let mut copy = Crdt::<Document<Board>>::default();
    for _ in 0..12 {
        let node = dice.index(2);
        network.run(node, add(1));
        network.change(node, BoardOp::Tags(dice.pick(&[SetOp::Add(0), SetOp::Remove(0)])));
        network.rest();
        let state = network.board(dice.index(2));
        let joined = match dice.index(3) {
            0 => copy.join_patch(&received(&state.patch(copy.seen()).packed())),
            1 => copy.merge(&received(state)),
            _ => continue,
        };
        if joined == Err(JoinError::Pruned) {
            copy = Crdt::from_saved(&state.save().unwrap()).unwrap();
            run.reach(REPLACED);
        }
        assert!(copy == *state, "the copy differs after {joined:?}");
    }
}

/// One replica changes two states at random, and the states sometimes merge.
fn share_replica(dice: &mut Dice, _: &mut Run) {
    let [mut shared] = replicas();
    let mut states = [(); 2].map(|()| Crdt::<OrMap<usize, PnCounter>>::default());
    let mut has_last_change = [true; 2];
    for _ in 0..12 {
        let at = dice.index(2);
        if dice.one_in(4) {
            let other = states[1 - at].clone();
            states[at].merge(&other).unwrap();
            has_last_change[at] = true;
        }
        let result = states[at].apply(&mut shared, MapOp::Update(0, 1)).map(drop);
        result.err().iter().for_each(record);
        assert_eq!(result.err(), (!has_last_change[at]).then_some(Refusal::OtherState));
        if result.is_ok() {
            has_last_change[1 - at] = false;
            let refusal = states[at].apply(&mut shared, MapOp::Remove(0)).unwrap_err();
            record(&refusal);
            assert_eq!(refusal, Refusal::RemovesCounter);
            assert!(!states[at].is_empty() && states[at].seen().runs().len() == 1, "the state has no gap");
        }
    }
}
