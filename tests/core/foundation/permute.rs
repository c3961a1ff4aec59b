//! `#[derive(Permute)]` renames the nodes in every field.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate::id::{NodeId, Permutation, Permute};

const N: fn(u64) -> NodeId = NodeId;

/// `value` with the names of nodes 0 and 1 exchanged.
fn swapped<T: Permute>(mut value: T) -> T {
    value.permute(&Permutation::new(&[1, 0]));
    value
}

#[test]
fn all_fields_of_a_struct_are_renamed() {
    #[derive(Debug, PartialEq, Permute)]
    struct Voter {
        me: NodeId,
        round: u64,
        vote: Option<NodeId>,
    }
    let voter = |me, vote| Voter { me: N(me), round: 1, vote };
    assert_eq!(swapped(voter(0, Some(N(1)))), voter(1, Some(N(0))));
    assert_eq!(swapped(voter(7, None)), voter(7, None));
}

#[test]
fn tuple_structs_and_unit_structs_are_renamed() {
    #[derive(Debug, PartialEq, Permute)]
    struct Link(NodeId, bool, NodeId);
    #[derive(Debug, PartialEq, Permute)]
    struct Unit;
    assert_eq!(swapped(Link(N(0), true, N(2))), Link(N(1), true, N(2)));
    assert_eq!(swapped(Unit), Unit);
}

#[test]
fn every_kind_of_variant_is_renamed() {
    #[derive(Debug, PartialEq, Permute)]
    enum Message {
        Vote { by: NodeId, granted: bool },
        Forward(NodeId, Vec<Self>),
        Ping,
    }
    let vote = |by| Message::Vote { by: N(by), granted: true };
    assert_eq!(swapped(vote(1)), vote(0));
    assert_eq!(
        swapped(Message::Forward(N(0), vec![vote(0), Message::Ping])),
        Message::Forward(N(1), vec![vote(1), Message::Ping])
    );
}

#[test]
fn skipped_fields_stay_and_need_no_implementation() {
    #[derive(Clone, Debug, PartialEq)]
    struct Opaque;
    #[derive(Clone, Debug, PartialEq, Permute)]
    struct Node<C> {
        me: NodeId,
        #[permute(skip)]
        first: NodeId,
        #[permute(skip)]
        config: C,
    }
    #[derive(Debug, PartialEq, Permute)]
    enum Event {
        Crash(NodeId, #[permute(skip)] Opaque),
    }
    let node = |me| Node { me: N(me), first: N(0), config: Opaque };
    assert_eq!(swapped(node(0)), node(1));
    assert_eq!(swapped(Event::Crash(N(0), Opaque)), Event::Crash(N(1), Opaque));
}

#[test]
fn type_parameters_of_visited_fields_are_bounded() {
    #[derive(Debug, PartialEq, Permute)]
    struct Batch<'a, T: Copy, U, const LEN: usize>
    where
        U: PartialEq,
    {
        entries: Vec<(NodeId, T)>,
        #[permute(skip)]
        rest: &'a [U; LEN],
    }
    let batch = |node, entry| Batch { entries: vec![(N(node), entry)], rest: &["as it is"] };
    assert_eq!(swapped(batch(0, N(1))), batch(1, N(0)));
}

#[test]
fn sorted_containers_stay_sorted() {
    let set = BTreeSet::from([N(0), N(2)]);
    assert_eq!(swapped(set), BTreeSet::from([N(1), N(2)]));
    let map = BTreeMap::from([(N(0), N(1)), (N(1), N(5))]);
    assert_eq!(swapped(map), BTreeMap::from([(N(0), N(5)), (N(1), N(0))]));
}

#[test]
fn arrays_pointers_and_triples_are_renamed() {
    assert_eq!(swapped([N(0), N(2)]), [N(1), N(2)]);
    assert_eq!(swapped((N(0), N(1), N(0))), (N(1), N(0), N(1)));
    assert_eq!(*swapped(Box::new(N(0))), N(1));
    assert_eq!(*swapped(Arc::<[NodeId]>::from([N(0)])), [N(1)]);
    let shared = Arc::new(N(0));
    assert_eq!(*swapped(Arc::clone(&shared)), N(1));
    assert_eq!(*shared, N(0));
}

#[test]
fn a_boxed_field_prefers_the_implementation_for_its_box() {
    #[derive(Permute)]
    struct Plain(NodeId);
    #[derive(Permute)]
    struct Special(NodeId);
    #[derive(Permute)]
    struct Boxes<T>(Box<Plain>, Box<Special>, Option<Box<Special>>, Box<T>, Box<[T]>)
    where
        Box<T>: Permute;

    impl Permute for Box<Special> {
        fn permute(&mut self, _: &Permutation<'_>) {
            self.0 = N(7);
        }
    }

    let special = || Box::new(Special(N(0)));
    let Boxes(plain, special, nested, generic, slice) =
        swapped(Boxes(Box::new(Plain(N(0))), special(), Some(special()), Box::new(N(0)), [N(0)].into()));
    assert_eq!([plain.0, *generic, slice[0]], [N(1); 3]);
    assert_eq!([Some(special.0), nested.map(|it| it.0)], [Some(N(7)); 2]);
}
