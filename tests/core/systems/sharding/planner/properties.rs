//! Properties on small, arbitrary layouts. The fixture checks each move besides.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, subsequence};
use quorate::id::NodeId;
use quorate::sharding::{Change, Shortfall, plan};

use super::fixture::{Fixture, goals};

#[derive(Clone, Debug)]
enum Event {
    Join(String),
    Drain(Index),
    Kill(Index),
    Return(Index),
    /// Multiplies the weights of the cells before this one.
    Grow(Index, u64),
    /// The planner crashes after some changes.
    PlanPartly(Index),
    Plan,
    Finish(Index, bool),
}

fn domain() -> impl Strategy<Value = String> {
    "[abc]?"
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let event = prop_oneof![
        2 => domain().prop_map(Event::Join),
        1 => any::<Index>().prop_map(Event::Drain),
        1 => any::<Index>().prop_map(Event::Kill),
        1 => any::<Index>().prop_map(Event::Return),
        1 => (any::<Index>(), 0..3_u64).prop_map(|(cell, factor)| Event::Grow(cell, factor)),
        2 => any::<Index>().prop_map(Event::PlanPartly),
        5 => Just(Event::Plan),
        4 => any::<(Index, bool)>().prop_map(|(position, completes)| Event::Finish(position, completes)),
    ];
    vec(event, 0..25)
}

/// The domains of the nodes, and the members of the groups.
fn clusters(sizes: std::ops::RangeInclusive<usize>) -> impl Strategy<Value = (Vec<String>, Vec<Vec<u64>>)> {
    vec(domain(), 4..9).prop_flat_map(move |domains| {
        let nodes: Vec<u64> = (1..=domains.len() as u64).collect();
        (Just(domains), vec(subsequence(nodes, sizes.clone()), 1..5))
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::tier::cases(128)))]

    #[test]
    fn after_any_events_it_rests_with_all_shards_placed(
        (domains, groups) in clusters(1..=4),
        cells in vec(0..50_u64, 48),
        events in events(),
        replicas in 1..=4_usize,
    ) {
        let (mut fixture, mut goals) = (Fixture::ordered(&domains, &groups, 2, cells), goals(200));
        goals.replicas = replicas;
        for event in events {
            let nodes = fixture.layout.nodes().count();
            let node = |index: Index| index.index(nodes) as u64 + 1;
            match event {
                Event::Join(domain) => fixture.join(nodes as u64 + 1, &domain),
                Event::Drain(index) => fixture.drain(node(index)),
                Event::Kill(index) => fixture.kill(node(index)),
                Event::Return(index) => fixture.apply(&Change::SetDown { node: NodeId(node(index)), is_down: false }),
                Event::Grow(end, factor) => {
                    fixture.reweigh(|cell, weight| if cell < end.index(48) { weight * factor } else { weight });
                }
                Event::PlanPartly(end) => {
                    let changes = plan(&fixture.layout, &goals).changes;
                    changes[..end.index(changes.len() + 1)].iter().for_each(|change| fixture.apply_planned(change));
                }
                Event::Plan => drop(fixture.submit(&goals)),
                Event::Finish(position, completes) => {
                    let moves: Vec<_> = fixture.layout.moves().map(|shard_move| shard_move.id).collect();
                    if !moves.is_empty() {
                        fixture.finish(*position.get(&moves), completes);
                    }
                }
            }
        }
        let (shortfalls, up) = (fixture.settle(&goals), fixture.up().len());
        for (id, group) in fixture.layout.groups() {
            let members = &group.members;
            prop_assert!(group.shards > 0, "{id:?} is not retired");
            prop_assert!(fixture.is_up(group.leader) || !members.iter().any(|node| fixture.is_up(*node)));
            if !fixture.layout.is_available(id) {
                prop_assert!(shortfalls.contains(&Shortfall::NoMajority { group: id }), "{shortfalls:?}");
            } else if members.len() > up {
                let is_reported = matches!(shortfalls[..], [.., Shortfall::TooFewNodes { .. }]
                    | [.., Shortfall::TooFewNodes { .. }, _]);
                prop_assert!(is_reported, "{shortfalls:?}");
            } else {
                prop_assert!(members.iter().all(|node| fixture.is_up(*node)) && fixture.is_spread(members), "{id:?}");
                prop_assert!(members.len() >= replicas.min(up));
            }
        }
    }

    #[test]
    fn any_layout_of_light_keys_becomes_even((domains, groups) in clusters(3..=3), cells in vec(5..20_u64, 480)) {
        let mut fixture = Fixture::ordered(&vec![String::new(); domains.len()], &groups, 2, cells);
        prop_assert_eq!(fixture.settle(&goals(u64::MAX)), []);
        // Shares are rounded to whole weights.
        prop_assert!(fixture.imbalance() <= 0.051, "{}", fixture.imbalance());
        prop_assert!(fixture.moved_weight <= fixture.total_weight());
    }
}
