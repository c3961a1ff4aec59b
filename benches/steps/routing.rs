//! The cost of a look-up, and of a pick with its end.

use std::hint::black_box;

use criterion::Criterion;
use quorate::routing::Endpoint;
use quorate::routing::balancer::{Balancer, Config, Outcome, Strategy};
use quorate::routing::hashing::Placement;
use quorate::time::Time;

use crate::bench;

pub(crate) fn all(criterion: &mut Criterion) {
    let endpoints = || (0..100).map(|at| Endpoint::new(format!("node-{at}")));
    let mut count = 0_u32;
    let mut next = move || {
        count = count.wrapping_add(0x9e37_79b9);
        count
    };
    for (name, placement) in
        [("ring", Placement::ring(endpoints())), ("rendezvous", Placement::rendezvous(endpoints()))]
    {
        let placement = placement.expect("valid endpoints");
        bench(criterion, "routing", &format!("look-up, {name} of 100"), 1, |bencher| {
            bencher.iter(|| black_box(placement.get(next().to_be_bytes())));
        });
    }
    for strategy in [Strategy::SmoothWeights, Strategy::LeastConnections, Strategy::PeakEwma, Strategy::Hash]
    {
        let (mut config, mut now) = (Config::default(), Time::ZERO);
        config.strategy = strategy;
        let mut balancer = Balancer::new(config).expect("a valid configuration");
        balancer.update(endpoints(), now).expect("valid endpoints");
        bench(criterion, "routing", &format!("pick and end, {strategy:?} of 100"), 1, |bencher| {
            bencher.iter(|| {
                let token = balancer.pick_for(Some(&next().to_be_bytes()), &[], now, |upto| next() % upto);
                now.0 += 1000;
                assert!(balancer.finish(token.expect("an endpoint"), Outcome::Succeeded, now));
            });
        });
    }
}
