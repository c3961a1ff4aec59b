//! Consistent hashing: properties for all methods, golden values, and bugs that other implementations have shipped.

use std::collections::{BTreeMap, BTreeSet};

use pingora_ketama::{Bucket, Continuum};
use proptest::prelude::*;
use quorate::routing::Endpoint;
use quorate::routing::hashing::Placement;

use crate::weighted;

const METHODS: [fn(Vec<Endpoint>) -> Placement; 3] = [
    |endpoints| Placement::ring(endpoints).unwrap(),
    |endpoints| Placement::rendezvous(endpoints).unwrap(),
    |endpoints| Placement::ketama(endpoints).unwrap(),
];

fn keys(count: u32) -> impl Iterator<Item = [u8; 4]> {
    (0..count).map(u32::to_be_bytes)
}

fn in_domains(domains: &[&str]) -> Vec<Endpoint> {
    let endpoints = weighted(&vec![1; domains.len()]).into_iter().zip(domains);
    endpoints.map(|(endpoint, domain)| endpoint.domain(*domain)).collect()
}

fn any_endpoints() -> impl Strategy<Value = Vec<Endpoint>> {
    prop::collection::vec((1..4_u32, 0..3, 0..3), 2..9).prop_map(|all| {
        let endpoints = weighted(&all.iter().map(|(weight, ..)| *weight).collect::<Vec<_>>());
        endpoints
            .into_iter()
            .zip(all)
            .map(|(it, (_, zone, rack))| it.domain(format!("{zone}/{rack}")))
            .collect()
    })
}

/// The keys of each endpoint, in thousandths of all.
fn shares(placement: &Placement) -> Vec<u32> {
    let mut counts = BTreeMap::from_iter(placement.endpoints().iter().map(|endpoint| (endpoint, 0)));
    keys(20_000).for_each(|key| *counts.get_mut(placement.get(key).unwrap()).unwrap() += 1);
    counts.into_values().map(|count| count / 20).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::tier::cases(48)))]

    #[test]
    fn the_order_of_the_list_does_not_matter(
        method in 0..3_usize,
        (listed, shuffled) in any_endpoints().prop_flat_map(|all| (Just(all.clone()), Just(all).prop_shuffle())),
    ) {
        let (one, other) = (METHODS[method](listed), METHODS[method](shuffled));
        prop_assert!(keys(50).all(|key| one.get(key) == other.get(key) && one.replicas(key, 2) == other.replicas(key, 2)));
    }

    #[test]
    fn only_keys_of_a_changed_endpoint_move(method in 0..3_usize, mut all in any_endpoints(), weight in 0..6_u32) {
        let before = METHODS[method](all.clone());
        let grows = weight > std::mem::replace(&mut all[0].weight, weight);
        for step in before.plan(&METHODS[method](all.clone()), keys(200), 1, 1).unwrap() {
            prop_assert_eq!(&(if grows { step.to } else { step.from }).name, &all[0].name);
        }
    }

    #[test]
    fn a_rejected_endpoint_counts_as_absent(method in 0..3_usize, all in any_endpoints()) {
        let (with, without) = (METHODS[method](all.clone()), METHODS[method](all[1..].to_vec()));
        prop_assert!(keys(200).all(|key| with.find(key, |it| *it != all[0]) == without.get(key)));
    }

    #[test]
    fn replicas_spread_over_zones_and_racks(method in 0..3_usize, all in any_endpoints(), count in 1..7_usize, key: Vec<u8>) {
        let placement = METHODS[method](all.clone());
        let racks: BTreeSet<_> = all.iter().map(|it| &*it.domain).collect();
        let Ok(replicas) = placement.replicas(&key, count) else {
            prop_assert!(count > racks.len());
            return Ok(());
        };
        let used: BTreeSet<_> = replicas.iter().map(|it| &*it.domain).collect();
        prop_assert_eq!((used.len(), Some(replicas[0])), (count, placement.get(&key)));
        let in_zone = |of: &str| used.iter().filter(|rack| rack[..1] == of[..1]).count();
        prop_assert!(racks.difference(&used).all(|free| used.iter().all(|rack| in_zone(rack) <= in_zone(free) + 1)));
    }

    #[test]
    fn no_load_exceeds_its_bound(method in 0..3_usize, all in any_endpoints(), percent in 100..200_u32) {
        let (placement, mut loads) = (METHODS[method](all.clone()), BTreeMap::new());
        let total_weight: u32 = all.iter().map(|it| it.weight).sum();
        for total in 0..60 {
            let next = placement.bounded("hot", percent, total, |it| loads.get(it).copied().unwrap_or(0)).unwrap();
            *loads.entry(next).or_default() += 1;
            prop_assert!(loads[next] <= ((total + 1) * next.weight * percent).div_ceil(total_weight * 100));
        }
    }

    #[test]
    fn a_plan_reaches_the_new_placement_in_small_waves(method in 0..3_usize, old in any_endpoints(), new in any_endpoints()) {
        let (old, new) = (METHODS[method](old), METHODS[method](new));
        let Ok(moves) = old.plan(&new, keys(40), 2, 3) else { return Ok(()) };
        let names = |of: &Placement, key| BTreeSet::from_iter(of.replicas(key, 2).unwrap().iter().map(|it| it.name.clone()));
        let mut copies: BTreeMap<_, _> = keys(40).map(|key| (key, names(&old, key))).collect();
        prop_assert!(moves.is_sorted_by_key(|step| step.wave));
        for wave in moves.chunk_by(|one, other| one.wave == other.wave) {
            for step in wave {
                let busy = |name| wave.iter().filter(|it| it.from.name == name || it.to.name == name).count();
                prop_assert!(busy(step.from.name.clone()) <= 3 && busy(step.to.name.clone()) <= 3);
                prop_assert_eq!(wave.iter().filter(|it| it.key == step.key).count(), 1);
                let copies = copies.get_mut(&step.key).unwrap();
                prop_assert!(copies.remove(&step.from.name) && copies.insert(step.to.name.clone()));
            }
        }
        prop_assert!(keys(40).all(|key| copies[&key] == names(&new, key)));
    }
}

#[test]
fn ketama_agrees_with_pingora_key_by_key() {
    for count in [1, 2, 11, 100] {
        let mut endpoints = weighted(&(0..count).map(|at| 1 + at % 3).collect::<Vec<_>>());
        endpoints.push(Endpoint::new("[2001:db8::1]:8443"));
        let buckets = endpoints.iter().map(|it| Bucket::new(it.name.parse().unwrap(), it.weight));
        let (theirs, ours) = (Continuum::new(&buckets.collect::<Vec<_>>()), METHODS[2](endpoints));
        for key in (0..10_000).map(|key| format!("/path/{key}")) {
            assert_eq!(ours.get(&key).unwrap().name.parse().ok(), theirs.node(key.as_bytes()), "{key}");
        }
    }
}

/// Never change these values: users have placed their data by them.
#[test]
fn placements_have_their_golden_values() {
    let mut endpoints = in_domains(&["a/1", "a/1", "a/2", "b/1", "b/2", "c"]);
    (endpoints[1].weight, endpoints[4].weight) = (3, 2);
    let found = METHODS.map(|method| {
        let placement = method(endpoints.clone());
        let digits =
            |key| placement.replicas(key, 4).unwrap().iter().map(|it| &it.name[7..8]).collect::<String>();
        (0..16).map(|length| digits("key-0".repeat(length * length))).collect::<Vec<_>>().join(" ")
    });
    assert_eq!(
        found,
        [
            "1453 1453 4153 1354 5042 1542 4153 1452 1452 4520 1452 1453 1452 1542 1452 1452",
            "1542 1542 2541 5142 4053 0453 0453 4053 3154 5134 4153 0542 0543 1453 4052 4153",
            "1452 4153 5231 4503 4513 3154 1354 5134 1453 4153 3154 1453 2451 1352 2541 0452"
        ]
    );
}

#[test]
fn shares_follow_the_weights_also_for_integer_keys() {
    for (method, tolerance) in METHODS.into_iter().zip([25, 10, 25]) {
        let found = shares(&method(weighted(&[1, 10, 4, 0, 5])));
        assert!(
            found.iter().zip([50, 500, 200, 250]).all(|(it, share)| it.abs_diff(share) < tolerance),
            "{found:?}"
        );
        assert!(shares(&method(weighted(&[1; 50]))).iter().all(|share| (12..30).contains(share)));
    }
}

#[test]
fn a_tiny_weight_still_holds_a_replica() {
    for method in METHODS {
        assert_eq!(method(weighted(&[205, 1])).replicas("key", 2).unwrap().len(), 2);
    }
}

#[test]
fn a_copy_on_a_leaving_endpoint_stays_in_its_rack() {
    let all = in_domains(&["1", "1", "2", "2", "2"]);
    let (before, after) = (METHODS[0](all.clone()), METHODS[0](all[1..].to_vec()));
    let moves = before.plan(&after, keys(100), 2, 1).unwrap();
    assert!(!moves.is_empty() && moves.iter().all(|step| [step.from, step.to] == [&all[0], &all[1]]));
}

#[test]
fn bad_input_is_refused_with_a_remedy() {
    let problem = |result: Result<Placement, _>| format!("{}", result.unwrap_err());
    let twice = problem(Placement::ring([Endpoint::new("a"), Endpoint::new("a").weight(0)]));
    assert_eq!(twice, "name \"a\" occurs twice: give each endpoint its own");
    assert!(problem(Placement::ring(weighted(&[u32::MAX]))).ends_with("at most 52428"));
    assert!(problem(Placement::ketama([Endpoint::new("a")])).contains("no socket address"));
    for method in METHODS {
        let empty = method(weighted(&[0]));
        assert_eq!((empty.get(""), empty.replicas("", 1).unwrap_err().domains), (None, 0));
    }
}

#[test]
fn a_look_up_does_not_allocate() {
    for placement in METHODS.map(|method| method(weighted(&[1, 2, 3]))) {
        let used = allocation_counter::measure(|| assert!(keys(100).all(|key| placement.get(key).is_some())));
        assert_eq!(used.count_total, 0);
    }
}
