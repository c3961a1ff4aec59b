//! The shared rate limiters.

use std::cell::Cell;
use std::time::Duration;

use quorate::driver::admission::{AtomicLimiter, SharedKeyedLimiter};

use super::draws::{self, at};
use crate::dice::{Dice, for_seeds};
use crate::ms;
use crate::reference::policy::KeyedModel;
use crate::tasks::run;
use crate::tier::cases;

const TICK: Duration = ms(1);

#[test]
fn an_atomic_limiter_counts_a_racing_caller() {
    for_seeds(cases(400), &mut |dice| {
        let (quota, mut model) = draws::quota(dice, TICK);
        let limiter = AtomicLimiter::new(quota);
        let mut now = Duration::ZERO;
        for _ in 0..100 {
            now += TICK * dice.roll(0..=4);
            let cells = dice.roll(1..=3);
            let max_wait = TICK * dice.roll(0..=4);
            // The clock is read between the load and the swap, so a rival that runs there wins the race.
            let would_swap = cells <= model.burst && model.wait(cells, now) <= max_wait;
            let rival = Cell::new((would_swap && dice.one_in(2)).then(|| model.reserve(1, max_wait, now)));
            let clock = || {
                if let Some(expected) = rival.take() {
                    assert_eq!(limiter.reserve_by(1, max_wait, || at(now)), expected);
                }
                at(now)
            };
            assert_eq!(limiter.reserve_by(cells, max_wait, clock), model.reserve(cells, max_wait, now));
        }
    });
}

#[test]
fn a_keyed_limiter_forgets_only_idle_keys() {
    for_seeds(cases(400), &mut |dice| run(compare_keys(dice)));
}

async fn compare_keys(dice: &mut Dice) {
    let (quota, bucket) = draws::quota(dice, 2 * TICK);
    let max_keys = 1 + dice.index(5);
    let mut model = KeyedModel { buckets: [bucket; 7], max_keys };
    let limiter = SharedKeyedLimiter::new(quota, max_keys).unwrap();
    let mut now = Duration::ZERO;
    for _ in 0..300 {
        if dice.one_in(3) {
            tokio::time::advance(TICK).await;
            now += TICK;
        }
        // A clone has the clock of the original.
        let limiter = if dice.one_in(2) { &limiter } else { &limiter.clone() };
        if dice.one_in(20) {
            let (quota, new) = draws::quota(dice, 2 * TICK);
            limiter.set_quota(quota);
            model.set_quota(new, now);
        }
        let key = dice.index(model.buckets.len());
        let cells = dice.pick(&[1, 1, 2, 3]);
        assert_eq!(limiter.check(&key, cells), model.check(key, cells, now));
        assert!(limiter.keys() <= max_keys);
    }
}
