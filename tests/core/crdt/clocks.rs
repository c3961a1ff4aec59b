//! Causal contexts and clocks, against plain sets and numbers.

use std::collections::BTreeSet;

use proptest::prelude::*;
use quorate::clock::{
    Actor, CausalContext, Dot, DotRange, DottedVersion, Epoch, HybridClock, Timestamp, VectorClock,
};
use quorate::id::NodeId;

fn dots() -> impl Strategy<Value = BTreeSet<Dot>> {
    let dot = (0..3u64, 0..2u64, 1..9u64).prop_map(|(node, epoch, seq)| {
        let actor = Actor { node: NodeId(node), epoch: Epoch(epoch) };
        Dot { actor, seq }
    });
    prop::collection::btree_set(dot, 0..30)
}

fn dots_of(run: &DotRange) -> impl Iterator<Item = Dot> {
    (run.first..=run.last).map(|seq| Dot { actor: run.actor, seq })
}

fn listed(context: &CausalContext) -> Vec<Dot> {
    context.runs().iter().flat_map(dots_of).collect()
}

proptest! {
    #[test]
    fn a_causal_context_is_a_set_of_dots(left in dots(), right in dots()) {
        let context = |dots: &BTreeSet<Dot>| dots.iter().rev().copied().collect::<CausalContext>();
        let (a, b) = (context(&left), context(&right));
        for dot in left.union(&right) {
            prop_assert_eq!(a.contains(*dot), left.contains(dot));
            let last = left.iter().filter(|other| other.actor == dot.actor).map(|other| other.seq).max();
            prop_assert_eq!(a.last(dot.actor), last.unwrap_or(0));
        }
        prop_assert_eq!(a.is_superset(&b), left.is_superset(&right));
        prop_assert_eq!(a.difference(&b), context(&(&left - &right)));
        prop_assert_eq!(listed(&a.intersection(&b)), Vec::from_iter(&left & &right));
        prop_assert_eq!(a.len(), left.len() as u64);
        for run in b.runs() {
            let run = DotRange { last: run.last + run.first % 4, ..*run };
            let added: BTreeSet<Dot> = dots_of(&run).collect();
            prop_assert_eq!(a.is_superset(&run.into()), left.is_superset(&added));
            let mut wider = a.clone();
            wider.insert_run(run);
            prop_assert_eq!(wider, context(&(&left | &added)));
        }
        let mut union = a;
        union.union(&b);
        prop_assert_eq!(union, context(&(&left | &right)));
    }

    /// Each event follows a message from some node.
    #[test]
    fn vector_clocks_are_ordered_like_their_events(steps in prop::collection::vec((0..6usize, 0..6usize), 12)) {
        let mut nodes = <[(VectorClock, u32); 6]>::default();
        let mut events = Vec::new();
        for (number, (at, from)) in steps.into_iter().enumerate() {
            let (received, its_past) = nodes[from].clone();
            let (clock, past) = &mut nodes[at];
            clock.merge(&received);
            *past |= its_past | (1 << number);
            let actor = Actor { node: NodeId(at as u64 % 3), epoch: Epoch(at as u64 / 3) };
            let version = DottedVersion { past: clock.clone(), dot: clock.tick(actor) };
            events.push((version, clock.clone(), *past));
        }
        for (first, first_clock, first_past) in &events {
            for (second, second_clock, second_past) in &events {
                let precedes = first_past & !second_past == 0;
                let follows = second_past & !first_past == 0;
                prop_assert_eq!(first_clock <= second_clock, precedes);
                prop_assert_eq!(first_clock > second_clock, follows && !precedes);
                prop_assert_eq!(first.is_replaced_by(second), precedes && !follows);
                prop_assert_eq!(first.is_concurrent(second), !precedes && !follows);
            }
        }
    }

    #[test]
    fn a_hybrid_clock_exceeds_all_that_it_accepted(
        max_ahead_ms in 0..4u64,
        steps in prop::collection::vec((0..2usize, 0..6u64, prop::option::of(0..99usize)), 24),
    ) {
        let mut clocks = [(HybridClock::new(max_ahead_ms), Timestamp::at(0)); 2];
        let mut issued = vec![Timestamp::at(0)];
        for (at, skew_ms, received) in steps {
            let wall_ms = issued.len() as u64 / 3 + skew_ms;
            let is_in_bound = |timestamp: Timestamp| timestamp.wall_ms() <= wall_ms + max_ahead_ms;
            let (clock, greatest) = &mut clocks[at];
            if let Some(received) = received.map(|choice| issued[choice % issued.len()]) {
                prop_assert_eq!(clock.observe(received, wall_ms).is_ok(), is_in_bound(received));
                if is_in_bound(received) {
                    *greatest = received.max(*greatest);
                }
            }
            let result = clock.issue(wall_ms);
            prop_assert_eq!(result.is_ok(), is_in_bound(*greatest));
            if let Ok(next) = result {
                prop_assert!(next > *greatest && next.wall_ms() == wall_ms.max(greatest.wall_ms()));
                *greatest = next;
                issued.push(next);
            }
        }
    }
}
