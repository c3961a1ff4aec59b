//! Equal states have equal bytes, and only valid states can be decoded.

use std::fmt::Debug;

use proptest::prelude::*;
use quorate::clock::{CausalContext, Epoch, VectorClock};
use quorate::crdt::{
    AddWinsSet, BoundedCounter, Crdt, Delta, DotStore, LwwMap, MvRegister, OrMap, Replica, SetOp,
};
use quorate::id::NodeId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::convergence::{histories, map_ops, set_ops};
use crate::history::{Events, History};

fn assert_survives<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T) {
    let text = serde_json::to_string(value).unwrap();
    assert_eq!(serde_json::from_str::<T>(&text).as_ref().ok(), Some(value), "{text}");
}

fn survive<S>(steps: Vec<(usize, Events, S::Op)>)
where
    S: DotStore<Op: Clone> + Debug + Serialize + DeserializeOwned,
{
    let history = History::<S>::new(steps);
    (0..=history.all()).for_each(|events| assert_survives(&history.state(events)));
    history.events.iter().for_each(|event| assert_survives(&event.delta));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::tier::cases(32)))]

    #[test]
    fn states_and_deltas_survive_encoding(steps in histories(map_ops(set_ops())), writes in histories(map_ops(0..9u64))) {
        survive::<OrMap<u8, AddWinsSet<u8>>>(steps.clone());
        survive::<LwwMap<u8, AddWinsSet<u8>>>(steps);
        survive::<OrMap<u8, MvRegister<u64>>>(writes);
    }
}

/// Replaces each first text by the second one in the encoding of `value`, which must then be refused.
fn assert_refused<T: Serialize + DeserializeOwned + Debug>(value: &T, changes: &[(&str, &str)]) {
    let text = serde_json::to_string(value).unwrap();
    for (from, to) in changes {
        assert!(text.contains(from), "{from} is not in {text}");
        let changed = text.replacen(from, to, 1);
        assert!(serde_json::from_str::<T>(&changed).is_err(), "accepted: {changed}");
    }
}

#[test]
fn each_dot_of_a_large_state_is_checked() {
    let mut replica = Replica::new(NodeId(1), Epoch(0));
    let mut set = Crdt::<AddWinsSet<u8>>::default();
    let _ = set.apply_all(&mut replica, (0..200).map(SetOp::Add)).unwrap();
    assert_survives(&set);
    let gap = r#""last":99},{"actor":{"node":1,"epoch":0},"first":101,"last":200"#;
    assert_refused(
        &set,
        &[
            ("\"seq\":190", "\"seq\":70"), // one dot for two distant entries
            ("\"seq\":190", "\"seq\":0"),  // the number of no event
            ("\"last\":200", gap),         // one missing event among many
        ],
    );
}

#[test]
fn invalid_states_are_refused() {
    let mut replica = Replica::new(NodeId(1), Epoch(0));
    let mut set = Crdt::<AddWinsSet<u8>>::default();
    let deltas = [5, 6].map(|element| set.apply(&mut replica, SetOp::Add(element)).unwrap());
    assert_refused(
        &set,
        &[
            ("[5,", "[6,"),                 // a key twice
            ("[5,", "[7,"),                 // keys out of order
            ("\"seq\":1", "\"seq\":2"),     // one dot for two entries
            ("\"seq\":1", "\"seq\":3"),     // an entry without an event
            ("\"last\":2", "\"last\":1"),   // the same
            ("\"first\":1", "\"first\":0"), // an event before the first
            (
                "\"overtaken\":{\"runs\":[]",
                "\"overtaken\":{\"runs\":[{\"actor\":{\"node\":1,\"epoch\":0},\"first\":1,\"last\":1}]",
            ),
        ],
    );
    let text = serde_json::to_string(&set).unwrap();
    let with_empty_value = text.replacen("[[5,", "[[4,{\"entries\":[]}],[5,", 1);
    assert!(serde_json::from_str::<Crdt<AddWinsSet<u8>>>(&with_empty_value).is_err());
    assert!(
        serde_json::from_str::<Delta<AddWinsSet<u8>>>(&with_empty_value).is_ok(),
        "a delta names removed keys"
    );
    assert_refused(&deltas[1], &[("\"seq\":2", "\"seq\":1")]);
}

#[test]
fn invalid_clocks_are_refused() {
    let context = |text: &str| serde_json::from_str::<CausalContext>(text).is_ok();
    let run = |first, last| format!(r#"{{"actor":{{"node":1,"epoch":0}},"first":{first},"last":{last}}}"#);
    assert!(context(&format!(r#"{{"runs":[{},{}]}}"#, run(1, 2), run(4, 4))));
    for (a, b) in [((1, 2), (3, 4)), ((1, 2), (2, 4)), ((4, 4), (1, 2)), ((1, 2), (5, 4))] {
        assert!(!context(&format!(r#"{{"runs":[{},{}]}}"#, run(a.0, a.1), run(b.0, b.1))));
    }
    assert!(
        serde_json::from_str::<VectorClock>(&format!(r#"{{"known":{{"runs":[{}]}}}}"#, run(2, 3))).is_err()
    );
}

#[test]
fn a_counter_with_transfers_survives_encoding() {
    use quorate::crdt::BoundedOp::{Add, Transfer};

    let mut replica = Replica::new(NodeId(1), Epoch(u64::MAX));
    let mut counter = Crdt::<BoundedCounter>::default();
    for op in [Add(5), Transfer { to: NodeId(2), amount: 3 }] {
        assert_survives(&counter.apply(&mut replica, op).unwrap());
    }
    assert_survives(&counter);
}

/// What two replicas send each other in order to become equal: two digests and a patch.
#[cfg(feature = "wire")]
#[test]
fn ten_differences_among_many_elements_take_few_bytes() {
    const ELEMENTS: u64 = 100_000;
    let spread = |element: u64| element.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let size = |value: &dyn Fn(&mut Vec<u8>)| {
        let mut bytes = Vec::new();
        value(&mut bytes);
        bytes.len()
    };
    let (mut here, mut there) =
        (Replica::new(NodeId(1), Epoch(u64::MAX)), Replica::new(NodeId(2), Epoch(u64::MAX)));
    let mut old = Crdt::<AddWinsSet<u64>>::default();
    for element in 0..ELEMENTS {
        let _ = old.apply(&mut here, SetOp::Add(spread(element))).unwrap();
    }
    let mut new = old.clone();
    for element in 0..5_u64 {
        let _ = new.apply(&mut there, SetOp::Add(element)).unwrap();
        let _ = new.apply(&mut there, SetOp::Remove(spread(element))).unwrap();
    }
    let patch = new.patch(old.seen());
    let encode = |bytes: &mut Vec<u8>| quorate::wire::encode(&patch, usize::MAX, bytes).unwrap();
    let digests = [&old, &new]
        .map(|state| size(&|bytes| quorate::wire::encode(state.seen(), usize::MAX, bytes).unwrap()));
    let total = size(&encode) + digests.iter().sum::<usize>();
    assert!(old.join_patch(&patch).unwrap() && old == new);
    assert!(total < 512, "{total} bytes");
}

#[test]
fn json_with_rounded_numbers_is_refused() {
    let mut set = Crdt::<AddWinsSet<u8>>::default();
    let delta = set.apply(&mut Replica::new(NodeId(1), Epoch(u64::MAX - 7)), SetOp::Add(1)).unwrap();
    let rounded = [("9007199254740993", "9007199254740992")];
    assert_refused(&set, &rounded);
    assert_refused(&delta, &rounded);
    assert_refused(set.seen(), &rounded);
    let unguarded = serde_json::to_string(&set).unwrap().replace(",\"precision\":9007199254740993", "");
    assert_eq!(serde_json::from_str(&unguarded).ok(), Some(set));
}

#[test]
fn a_stored_delta_may_overtake_its_own_event() {
    let (mut replica, mut state) = (Replica::new(NodeId(1), Epoch(0)), Crdt::<MvRegister<u8>>::default());
    let [_, second] = [1, 2].map(|value| state.apply(&mut replica, value).unwrap());
    let both = serde_json::to_string(&second).unwrap().replace("\"first\":2", "\"first\":1");
    let mut joined = Crdt::<MvRegister<u8>>::default();
    joined.join(&serde_json::from_str(&both).unwrap());
    assert_eq!(joined, state);
}
