//! Programs that look right get the right value, or a refusal.

use std::sync::Arc;
use std::time::Duration;

use quorate::clock::Epoch;
use quorate::config::Member;
use quorate::crdt::sync::{AntiEntropy, Config, Incarnation, Request};
use quorate::crdt::{
    BoundedCounter, Crdt, Document, DotStore, Fields, GCounter, JoinError, List, ListOp, LwwMap, LwwRegister,
    MapOp, OrMap, PnCounter, RecordMap, RecordMapOp, Refusal, Replica,
};
use quorate::id::{ClusterId, NodeId};
use quorate::machine::{Effect, Input, InputOf, Machine, Recorder};
use quorate::time::Time;
use quorate::wire;
use quorate_core::internal::hidden::sync::Timer;

use crate::network::{ID, Network, encoded};

fn replica(node: u64) -> Replica {
    Replica::new(NodeId(node), Epoch(node))
}

/// The earlier writer has the greater id, so it would win a tie.
#[test]
#[cfg(feature = "std")]
fn the_later_write_of_two_fresh_replicas_wins() {
    let mut on_phone = Crdt::<LwwRegister<u8>>::default();
    let (mut on_laptop, mut laptop) =
        Crdt::<LwwRegister<u8>>::load(&on_phone.save().unwrap(), NodeId(1)).unwrap();
    let earlier = on_phone.apply(&mut Replica::fresh(NodeId(2)), 1).unwrap();
    std::thread::sleep(Duration::from_millis(5));
    let _ = on_laptop.apply(&mut laptop, 2).unwrap();
    on_laptop.join(&earlier);
    assert_eq!(on_laptop.value(), Some(&2));
}

#[test]
#[cfg(feature = "std")]
fn a_wall_time_that_is_set_replaces_the_clock() {
    let written_at = |mut replica: Replica| {
        let mut state = Crdt::<LwwRegister<u8>>::default();
        replica.set_wall_time(7);
        let _ = state.apply(&mut replica, 1).unwrap();
        state.written_at()
    };
    let expected = Some(quorate::clock::Timestamp::at(7));
    assert_eq!([Replica::fresh(NodeId(1)), replica(1)].map(written_at), [expected; 2]);
}

fn removal<S: DotStore<Op = MapOp<u8, O>>, O>(op: O) -> Result<(), Refusal> {
    let (mut state, mut me) = (Crdt::<S>::default(), replica(1));
    let _ = state.apply(&mut me, MapOp::Update(0, op)).unwrap();
    let before = state.clone();
    state.apply(&mut me, MapOp::Remove(0)).map(drop).inspect_err(|_| assert!(state == before))
}

#[test]
fn a_count_that_could_return_is_not_removed() {
    assert_eq!(removal::<OrMap<u8, PnCounter>, _>(100), Err(Refusal::RemovesCounter));
    assert_eq!(removal::<LwwMap<u8, GCounter>, _>(100), Err(Refusal::RemovesCounter));
    assert_eq!(
        removal::<OrMap<u8, LwwMap<u8, GCounter>>, _>(MapOp::Update(1, 1)),
        Err(Refusal::RemovesCounter)
    );
    assert_eq!(removal::<OrMap<u8, RecordMap<u8, GCounter>>, _>(RecordMapOp::Insert(1, vec![1])), Ok(()));
}

/// Bob's removal would hide Ann's count without having seen it. The next update would then clear that count, and a
/// concurrent increment by Ann would bring it back.
#[test]
fn an_lww_map_of_counters_refuses_a_removal_before_any_count() {
    #[derive(Clone, Default, PartialEq, Fields)]
    struct Thread {
        title: LwwRegister<u8>,
        likes: OrMap<u8, PnCounter>,
    }
    #[derive(Clone, Default, PartialEq, Fields)]
    struct Folder {
        title: LwwRegister<u8>,
        sizes: RecordMap<u8, GCounter>,
    }
    fn by_bob<S: DotStore<Op = MapOp<u8, O>>, O>() -> Option<Refusal> {
        Crdt::<S>::default().apply(&mut replica(2), MapOp::Remove(0)).err()
    }
    assert_eq!(by_bob::<LwwMap<u8, GCounter>, _>(), Some(Refusal::RemovesCounter));
    assert_eq!(by_bob::<LwwMap<u8, LwwMap<u8, BoundedCounter>>, _>(), Some(Refusal::RemovesCounter));
    assert_eq!(by_bob::<LwwMap<u8, Document<Thread>>, _>(), Some(Refusal::RemovesCounter));
    assert_eq!(by_bob::<LwwMap<u8, Document<Folder>>, _>(), None);
    // In an `OrMap`, a removal has no effect on a count that it has not seen.
    assert_eq!(by_bob::<OrMap<u8, GCounter>, _>(), None);
}

#[test]
fn a_replica_refuses_its_first_change_of_a_second_state() {
    let mut me = replica(1);
    let [mut first, mut second] = [(); 2].map(|()| Crdt::<GCounter>::default());
    let _ = first.apply(&mut me, 1).unwrap();
    assert_eq!(second.apply(&mut me, 1), Err(Refusal::OtherState));
    let _ = first.apply(&mut me, 1).unwrap();
    assert_eq!((first.value(), first.seen().runs().len(), second.value()), (2, 1, 0));
}

#[test]
fn an_operation_made_from_an_index_keeps_its_item() {
    type Make = fn(&List<char>) -> Result<ListOp<char>, Refusal>;
    let edits: [(Make, &str); 4] = [
        (|list| list.remove_op(1), "-ac"),
        (|list| list.insert_op(1, 'x'), "-axbc"),
        (|list| list.move_op(0, 1), "-bac"),
        (|list| list.move_op(2, 1), "-acb"),
    ];
    for (make, expected) in edits {
        let (mut list, mut me) = (Crdt::<List<char>>::default(), replica(1));
        let _ = list.apply_all(&mut me, "abc".chars().map(ListOp::Push)).unwrap();
        let _ = list.apply_all(&mut me, [ListOp::PushFront('-'), make(&list).unwrap()]).unwrap();
        assert_eq!(String::from_iter(list.iter()), expected);
    }
}

#[test]
fn an_index_that_0_1_4_has_encoded_does_not_decode() {
    for variant in [1, 2, 3, 5, 10] {
        let bytes = |len| [&[wire::VERSION, variant], &[1; 8][..len]].concat();
        assert!((0..8).all(|len| wire::decode::<ListOp<u8>>(&bytes(len)).is_err()), "variant {variant}");
    }
    assert!(matches!(wire::decode(&[wire::VERSION, 4, 1, 1, 2]), Ok(ListOp::<u8>::RemoveItem(_))));
}

#[test]
fn a_copy_follows_by_patches_until_a_pruning() {
    let mut network = Network::<GCounter>::configured(2, usize::MAX, |config| config.prune_after_epochs = 3);
    let mut copy = Crdt::<GCounter>::default();
    let mut replacements = 0;
    for count in 1..=12 {
        network.run(1, 1);
        network.settle();
        let state = network.peers[0].machine.state();
        let patch = serde_json::to_string(&state.patch(copy.seen())).unwrap();
        let merged = copy.clone().merge(&wire::decode(&encoded(state)).unwrap());
        let patched = copy.join_patch(&serde_json::from_str(&patch).unwrap());
        assert_eq!(merged, patched);
        if patched == Err(JoinError::Pruned) {
            copy = Crdt::from_saved(&state.save().unwrap()).unwrap();
            replacements += 1;
        }
        assert_eq!((copy.value(), copy.seen()), (count, state.seen()));
    }
    assert_eq!(replacements, 3);
}

#[test]
fn a_patch_says_whether_it_is_old_or_does_not_follow() {
    let (mut state, mut me) = (Crdt::<GCounter>::default(), replica(1));
    let _ = state.apply(&mut me, 1).unwrap();
    let mut copy = state.clone();
    let _ = state.apply(&mut me, 1).unwrap();
    let patch = state.patch(copy.seen());
    assert_eq!(Crdt::<GCounter>::default().join_patch(&patch), Err(JoinError::MissingEvents));
    assert_eq!([copy.join_patch(&patch), copy.join_patch(&patch)], [Ok(true), Ok(false)]);
}

#[test]
fn a_retired_replica_that_returns_keeps_up() {
    for restarts in [true, false] {
        let mut network =
            Network::<GCounter>::configured(3, usize::MAX, |config| config.max_message_delay = None);
        network.settle();
        network.peers[2].is_cut_off = true;
        network.step(0, Input::Request(Request::Retire { id: ID, node: NodeId(2) }));
        network.peers[2].is_cut_off = false;
        if restarts {
            network.restart(2);
        }
        for count in 1..=3 {
            network.change(0, 1);
            for _ in 0..2 {
                network.tick();
                network.deliver(usize::MAX);
            }
            assert_eq!(network.peers[2].machine.state().value(), count);
        }
    }
}

/// A server and two clients among 1,000 members. The clients reach only the server.
struct Star {
    ids: [NodeId; 3],
    nodes: [AntiEntropy<GCounter>; 3],
}

impl Star {
    fn new(server: u64) -> Self {
        let config = Arc::new(Config::new(ClusterId(1), (0..1000).map(NodeId)));
        let ids = [server, 666, 777].map(NodeId);
        let run =
            |me: NodeId| Incarnation { member: Member { me, config: config.clone() }, epoch: Epoch(me.0) };
        let mut star = Self { ids, nodes: ids.map(|me| AntiEntropy::new(run(me)).unwrap()) };
        (0..3).for_each(|at| star.step(at, Input::Start));
        star
    }

    fn step(&mut self, at: usize, input: InputOf<AntiEntropy<GCounter>>) {
        let mut cx = Recorder::new(Time::ZERO, &[]);
        self.nodes[at].step(input, &mut cx);
        for effect in cx.effects {
            if let Effect::Send { to, message, .. } = effect
                && let Some(next) = self.ids.iter().position(|id| *id == to)
                && (at == next || at == 0 || next == 0)
            {
                self.step(next, Input::Message { from: self.ids[at], message });
            }
        }
    }
}

#[test]
fn a_change_passes_a_server_in_a_few_intervals() {
    for server in [0, 500] {
        let mut star = Star::new(server);
        for count in 1..=4 {
            let [writer, reader] = if count % 2 == 0 { [1, 2] } else { [2, 1] };
            star.step(writer, Input::Request(Request::Change { id: ID, wall_ms: 0, op: 1 }));
            for _ in 0..if count == 1 { 3 } else { 2 } {
                (0..3).for_each(|at| star.step(at, Input::Timer(Timer::Sync)));
            }
            assert_eq!(star.nodes[reader].state().value(), count, "server {server}");
        }
    }
}
