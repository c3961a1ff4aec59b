//! The distribution of calls over long runs, which the small worlds of the model cannot show; and the pure parts of the cache.

use std::collections::{BTreeMap, VecDeque};
use std::mem::replace;
use std::time::Duration;

use proptest::prelude::{ProptestConfig, prop, prop_assert, proptest};
use quorate::routing::balancer::Strategy::{
    self, Hash, LeastConnections, PeakEwma, Random, RoundRobin, SmoothWeights,
};
use quorate::routing::balancer::{Balancer, Config, Outcome, Refusal};
use quorate::routing::{EndpointId, flights};
use quorate::time::Time;

use crate::{dice, weighted};

const ALL: [Strategy; 6] = [RoundRobin, SmoothWeights, Random, LeastConnections, PeakEwma, Hash];
const MILLI: Duration = Duration::from_millis(1);

fn balancer(strategy: Strategy, weights: &[u32], change: fn(&mut Config)) -> Balancer {
    let mut config = Config::default();
    config.strategy = strategy;
    change(&mut config);
    let mut balancer = Balancer::new(config).unwrap();
    balancer.update(weighted(weights), Time::ZERO).unwrap();
    balancer
}

fn second(seconds: u64) -> Time {
    Time::ZERO.after(Duration::from_secs(seconds))
}

/// Makes 3,000 calls, one after the other, and counts those of each id.
fn run(balancer: &mut Balancer, mut now: Time, call: impl Fn(u64) -> (Duration, Outcome)) -> [u32; 4] {
    let (mut counts, mut dice) = ([0; 4], dice());
    for key in 0..3000_u32 {
        let token = balancer.pick_for(Some(&key.to_be_bytes()), &[], now, &mut dice).unwrap();
        counts[usize::try_from(token.endpoint().0).unwrap()] += 1;
        let (took, outcome) = call(token.endpoint().0);
        now = now.after(took);
        assert!(balancer.finish(token, outcome, now));
    }
    counts
}

fn instant(_: u64) -> (Duration, Outcome) {
    (Duration::ZERO, Outcome::Succeeded)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::tier::cases(64)))]

    #[test]
    fn smooth_weights_stay_within_one_pick(weights in prop::collection::vec(1..40_u32, 1..10)) {
        let (mut balancer, total) = (balancer(SmoothWeights, &weights, |_| {}), weights.iter().sum::<u32>());
        let mut counts = vec![0_u32; weights.len()];
        for picks in 1..=2 * total {
            counts[usize::try_from(balancer.pick(Time::ZERO, |_| 0).unwrap().endpoint().0).unwrap()] += 1;
            prop_assert!(counts.iter().zip(&weights).all(|(count, weight)| (count * total).abs_diff(picks * weight) < total));
        }
    }
}

#[test]
fn idle_strategies_follow_the_weights() {
    for strategy in ALL {
        let counts = run(&mut balancer(strategy, &[1, 2, 3], |_| {}), Time::ZERO, instant);
        assert!(
            counts.iter().zip([500, 1000, 1500]).all(|(count, share)| count.abs_diff(share) < 150),
            "{counts:?}"
        );
    }
}

#[test]
fn a_canary_gets_its_share_despite_noise_and_load() {
    for (concurrent, gap) in [(1, MILLI), (4, MILLI), (64, MILLI), (1, 20_000 * MILLI)] {
        let mut balancer = balancer(PeakEwma, &[1, 9], |_| {});
        let mut dice = dice();
        let mut now = Time::ZERO;
        let mut running = VecDeque::new();
        let mut canary = 0;
        for _ in 0..3000 {
            let token = balancer.pick(now, &mut dice).unwrap();
            canary += u32::from(token.endpoint() == EndpointId(0));
            running.push_back(token);
            now = now.after(MILLI * (1 + dice(5)));
            if running.len() == concurrent {
                balancer.finish(running.pop_front().unwrap(), Outcome::Succeeded, now);
            }
            now = now.after(gap);
        }
        assert!((240..360).contains(&canary), "{canary} of 3000, with {concurrent} at once");
    }
}

#[test]
fn a_heavy_endpoint_that_is_far_slower_is_avoided() {
    let mut balancer = balancer(PeakEwma, &[1, 2], |_| {});
    let counts =
        run(&mut balancer, Time::ZERO, |id| (if id == 0 { MILLI } else { 2000 * MILLI }, Outcome::Succeeded));
    assert!(counts[1] < 30, "{counts:?}");
}

#[test]
fn a_canary_that_answers_at_once_keeps_to_its_share() {
    let call = |id| (if id == 0 { MILLI } else { 50 * MILLI }, Outcome::Succeeded);
    let counts = run(&mut balancer(PeakEwma, &[1, 9], |_| {}), Time::ZERO, call);
    assert!((240..360).contains(&counts[0]), "{counts:?}");
}

#[test]
fn a_dead_endpoint_beyond_the_ceiling_loses_its_share() {
    let mut balancer = balancer(PeakEwma, &[1, 9], |config| config.health.max_ejected_percent = 0);
    let call = |id| if id == 0 { (100 * MILLI, Outcome::Succeeded) } else { (MILLI, Outcome::Failed) };
    let counts = run(&mut balancer, Time::ZERO, call);
    assert!(counts[1] < 50, "{counts:?}");
}

#[test]
fn a_busy_endpoint_is_preferred_to_a_dead_one() {
    for weights in [[1, 1, 1], [1, 2, 2]] {
        let mut balancer = balancer(PeakEwma, &weights, |_| {});
        let mut dice = dice();
        let mut now = Time::ZERO;
        let mut running = VecDeque::new();
        let mut failed = 0;
        for _ in 0..3000 {
            let token = balancer.pick(now, &mut dice).unwrap();
            if token.endpoint() == EndpointId(0) {
                running.push_back(token);
            } else {
                failed += 1;
                balancer.finish(token, Outcome::Failed, now);
            }
            now = now.after(MILLI);
            if running.len() == 80 {
                balancer.finish(running.pop_front().unwrap(), Outcome::Succeeded, now);
            }
        }
        assert!(failed < 30, "{failed} of 3000 calls went to the two dead endpoints of {weights:?}");
    }
}

#[test]
fn speed_counts_when_all_reject_or_rejections_end() {
    use Outcome::{Rejected, Succeeded};

    let mut balancer = balancer(PeakEwma, &[1; 3], |_| {});
    let phases = [(Rejected, Succeeded, 1000), (Succeeded, Succeeded, 2000), (Rejected, Rejected, 2000)];
    for (phase, (fast, others, expected)) in (0..).zip(phases) {
        let call = |id| if id == 0 { (MILLI, fast) } else { (10 * MILLI, others) };
        let counts = run(&mut balancer, second(25 * phase), call);
        assert!(counts[0].abs_diff(expected) < 150, "{fast:?} beside {others:?}: {counts:?}");
    }
}

#[test]
fn round_robin_follows_weights_of_any_sum() {
    let mut balancer = balancer(RoundRobin, &[1_000_000_007, 2_000_000_011, 1], |_| {});
    let counts = run(&mut balancer, Time::ZERO, instant);
    assert!(counts[0].abs_diff(1000) <= 2 && counts[1].abs_diff(2000) <= 2, "{counts:?}");

    let heavy = [EndpointId(0), EndpointId(1)];
    let retry = balancer.pick_for(None, &heavy, Time::ZERO, dice()).unwrap();
    assert_eq!(retry.endpoint(), EndpointId(2), "the lightest endpoint still has a turn");
}

#[test]
fn two_choices_follow_the_largest_weights() {
    let counts = run(&mut balancer(PeakEwma, &[u32::MAX / 2, u32::MAX], |_| {}), Time::ZERO, instant);
    assert!(counts[0].abs_diff(1000) < 150, "{counts:?}");
}

#[test]
fn the_neighbour_of_a_sick_endpoint_gets_no_more() {
    for strategy in ALL {
        let mut balancer = balancer(strategy, &[1; 4], |config| config.health.fall = 1);
        balancer.checked(EndpointId(3), false, Time::ZERO);
        let counts = run(&mut balancer, Time::ZERO, |_| (MILLI, Outcome::Succeeded));
        assert!(
            counts[..3].iter().all(|count| (800..1200).contains(count)) && counts[3] == 0,
            "{strategy:?} {counts:?}"
        );
    }
}

#[test]
fn fast_failures_attract_no_calls() {
    let mut balancer = balancer(PeakEwma, &[1; 3], |config| config.health.eject_after = 0);
    let call = |id| if id == 0 { (Duration::ZERO, Outcome::Failed) } else { (MILLI, Outcome::Succeeded) };
    assert!(run(&mut balancer, Time::ZERO, call)[0] < 5);
    // The estimate decays, so the endpoint receives calls again once it works.
    assert!(run(&mut balancer, second(200), |_| (MILLI, Outcome::Succeeded))[0] > 500);
}

#[test]
fn two_choices_avoid_the_slowest_without_a_herd() {
    let mut balancer = balancer(PeakEwma, &[1; 4], |_| {});
    let counts = run(&mut balancer, Time::ZERO, |id| (MILLI * (1 << id), Outcome::Succeeded));
    assert!(counts[0] < 1700 && counts[1] > 800 && counts[3] < 50, "{counts:?}");
}

#[test]
fn slow_start_raises_the_share_gradually() {
    for strategy in [RoundRobin, SmoothWeights, Random, LeastConnections, Hash] {
        let mut balancer = balancer(strategy, &[1; 3], |config| config.slow_start = Duration::from_secs(10));
        balancer.update(weighted(&[1; 4]), second(1)).unwrap();
        let [cold, half, warm] = [1, 6, 11].map(|now| run(&mut balancer, second(now), instant)[3]);
        assert!(
            (30..150).contains(&cold) && (300..600).contains(&half) && warm > 620,
            "{strategy:?} {cold} {half} {warm}"
        );
    }
}

#[test]
fn an_endpoint_that_hangs_is_ejected_for_longer_each_time() {
    let mut balancer = balancer(RoundRobin, &[1; 2], |config| config.health.eject_after = 1);
    let is_ejected = |balancer: &mut Balancer, now| {
        balancer.poll(second(now));
        balancer.status().next().unwrap().is_ejected
    };
    for (began, ended, returns) in [(0, 1, 1), (1, 6, 16), (16, 21, 41), (400, 405, 415)] {
        let token = balancer.pick_for(None, &[EndpointId(1)], second(began), |_| 0).unwrap();
        balancer.finish(token, Outcome::Cancelled, second(ended));
        assert!(returns == ended || is_ejected(&mut balancer, returns - 1), "{returns}");
        assert!(!is_ejected(&mut balancer, returns), "{returns}");
    }
}

fn with_standby(strategy: Strategy) -> Balancer {
    let (mut balancer, mut endpoints) = (balancer(strategy, &[], |_| {}), weighted(&[1; 4]));
    (endpoints[2].priority, endpoints[3].priority) = (1, 2);
    balancer.update(endpoints, Time::ZERO).unwrap();
    balancer
}

#[test]
fn dead_primaries_fail_over_despite_the_ceiling() {
    for strategy in ALL {
        let mut balancer = with_standby(strategy);
        let three: Vec<_> = balancer.status().take(3).map(|it| it.endpoint).collect();
        balancer.update(three, Time::ZERO).unwrap();
        let counts = run(&mut balancer, Time::ZERO, |id| {
            (MILLI, if id < 2 { Outcome::Failed } else { Outcome::Succeeded })
        });
        assert_eq!(counts, [5, 5, 2990, 0], "{strategy:?}");
        assert_eq!(balancer.status().filter(|it| it.is_ejected).count(), 1);
        balancer.poll(second(20));
        assert_eq!(run(&mut balancer, second(50), instant)[2], 0, "{strategy:?} fails back");
    }
}

#[test]
fn retries_go_through_the_priorities() {
    for strategy in ALL {
        let (mut balancer, mut tried) = (with_standby(strategy), Vec::new());
        for _ in 0..5 {
            tried.push(balancer.pick_for(Some(b"key"), &tried, Time::ZERO, dice()).unwrap().endpoint());
        }
        assert!(tried.iter().map(|id| id.0.max(1)).eq([1, 1, 2, 3, 1]), "{strategy:?} {tried:?}");
    }
}

#[test]
fn limits_and_bad_updates_change_nothing() {
    let mut balancer = balancer(SmoothWeights, &[1], |config| config.max_in_flight = 1);
    let _token = balancer.pick(Time::ZERO, |_| 0).unwrap();
    let before = balancer.clone();
    assert_eq!(balancer.pick(Time::ZERO, |_| 0), Err(Refusal::Full));
    assert_eq!(balancer.update(weighted(&[1, u32::MAX]), Time::ZERO).unwrap_err().field, "weight");
    assert_eq!(balancer, before);
}

#[test]
fn a_pick_and_its_end_do_not_allocate() {
    for strategy in ALL {
        let mut balancer = balancer(strategy, &[1, 2, 3], |config| config.slow_start = MILLI);
        balancer.update(weighted(&[1, 2, 3, 4]), Time::ZERO).unwrap();
        run(&mut balancer, Time::ZERO, instant);
        let used = allocation_counter::measure(|| {
            run(&mut balancer, Time::ZERO, |_| (MILLI / 100, Outcome::Succeeded));
        });
        assert_eq!(used.count_total, 0, "{strategy:?}");
    }
}

#[cfg(feature = "serde")]
#[test]
fn a_file_names_only_what_differs() {
    let config: Config = toml::from_str("strategy = 'least_connections'\n[health]\nfall = 1").unwrap();
    assert_eq!((config.strategy, config.health.fall, config.health.rise), (LeastConnections, 1, 2));
    assert!(toml::from_str::<Config>("[health]\nfal = 1").is_err());
    assert_eq!(toml::from_str("name = '10.0.0.0:80'").ok(), weighted(&[1]).pop());
}

#[cfg(feature = "serde")]
#[test]
fn every_duration_can_be_text() {
    use serde_json::Value;

    fn to_text(value: &mut Value) {
        if let Ok(duration) = serde_json::from_value::<Duration>(value.clone()) {
            *value = format!("{duration:?}").into();
        } else if let Value::Object(fields) = value {
            fields.values_mut().for_each(to_text);
        }
    }
    fn check<T: Default + PartialEq + serde::Serialize + serde::de::DeserializeOwned>() {
        let fields = serde_json::to_value(T::default()).unwrap();
        let mut text = fields.clone();
        to_text(&mut text);
        assert_ne!(text, fields);
        for file in [text, fields] {
            assert!(serde_json::from_value::<T>(file).unwrap() == T::default());
        }
    }
    check::<Config>();
    check::<flights::Config>();
    check::<quorate::routing::detector::Config>();
}

#[test]
fn early_refresh_grows_exponentially_towards_the_expiry() {
    let (config, mut dice) = (flights::Config::default(), dice());
    let entry = flights::Entry::new(Some(()), second(60), Duration::from_secs(1));
    for (now, expected) in [(0, 0), (57, 498), (58, 1353), (59, 3679)] {
        let refreshes = (0..10_000)
            .filter(|_| config.freshness(&entry, second(now), &mut dice) == flights::Freshness::Refresh);
        assert!(refreshes.count().abs_diff(expected) <= expected / 10, "{now}");
    }
}

/// Begins one call in each millisecond, 6,000 in all, and counts those of each id. `call` gives their milliseconds and outcomes.
fn run_concurrently(mut balancer: Balancer, call: impl Fn(u64) -> (u32, Outcome)) -> [u32; 5] {
    let mut counts = [0; 5];
    let mut dice = dice();
    let mut running = BTreeMap::new();
    for number in 0..6000_u32 {
        let now = Time::ZERO.after(number * MILLI);
        let later = running.split_off(&(number + 1, 0));
        for (token, outcome) in replace(&mut running, later).into_values() {
            balancer.finish(token, outcome, now);
        }
        let token = balancer.pick_for(Some(&number.to_be_bytes()), &[], now, &mut dice).unwrap();
        counts[usize::try_from(token.endpoint().0).unwrap()] += 1;
        let (millis, outcome) = call(token.endpoint().0);
        running.insert((number + millis, number), (token, outcome));
    }
    counts
}

#[test]
fn least_connections_prefers_a_busy_endpoint_to_a_dead_one() {
    let call = |id| if id == 0 { (50, Outcome::Succeeded) } else { (1, Outcome::Failed) };
    let counts = run_concurrently(balancer(LeastConnections, &[1; 3], |_| {}), call);
    assert!(counts[0] > 5900, "{counts:?}");
}

#[test]
fn a_rejecting_endpoint_is_preferred_to_a_dead_one() {
    for strategy in [LeastConnections, PeakEwma] {
        let call = |id| (1, if id == 0 { Outcome::Rejected } else { Outcome::Failed });
        let counts = run_concurrently(balancer(strategy, &[1; 3], |_| {}), call);
        assert!(counts[0] > 5900, "{strategy:?}: {counts:?}");
    }
}

#[test]
fn a_slow_endpoint_is_avoided_beside_a_rejecting_one() {
    let call = |id| match id {
        0 => (1, Outcome::Rejected),
        1 => (4000, Outcome::Succeeded),
        _ => (50, Outcome::Succeeded),
    };
    let counts = run_concurrently(balancer(LeastConnections, &[1; 5], |_| {}), call);
    assert!(counts[0] < 1400 && counts[1] < 100, "{counts:?}");
}

#[test]
fn a_rejecting_endpoint_receives_no_overflow() {
    let bounded = balancer(Hash, &[1; 3], |config| config.max_load_percent = Some(125));
    let counts =
        run_concurrently(
            bounded,
            |id| if id == 0 { (1, Outcome::Rejected) } else { (50, Outcome::Succeeded) },
        );
    assert!(counts[0].abs_diff(2000) < 300, "{counts:?}");
}

#[test]
fn only_the_success_of_a_later_call_ends_an_ejection() {
    let [first, other] = [0, 1].map(EndpointId);
    for strategy in ALL {
        let mut balancer = balancer(strategy, &[1; 2], |config| config.health.eject_after = 1);
        let retry = |balancer: &mut Balancer| {
            let token = balancer.pick_for(Some(b"key"), &[other], Time::ZERO, dice()).unwrap();
            assert_eq!(token.endpoint(), first, "{strategy:?}");
            token
        };
        let earlier = retry(&mut balancer);
        let failing = retry(&mut balancer);
        balancer.finish(failing, Outcome::Failed, Time::ZERO);
        balancer.finish(earlier, Outcome::Succeeded, Time::ZERO);
        for outcome in [Outcome::Failed, Outcome::Cancelled, Outcome::Rejected, Outcome::Succeeded] {
            assert!(!balancer.is_eligible(first), "{strategy:?}, before {outcome:?}");
            let token = retry(&mut balancer);
            balancer.finish(token, outcome, Time::ZERO);
        }
        assert!(balancer.is_eligible(first), "{strategy:?}");
    }
}

#[test]
fn a_retry_spares_an_ejected_endpoint_that_has_hung() {
    let [first, other] = [0, 1].map(EndpointId);
    for (seconds, expected) in [(4, first), (5, other)] {
        let mut balancer = balancer(RoundRobin, &[1; 2], |config| config.health.eject_after = 1);
        let token = balancer.pick_for(None, &[other], Time::ZERO, dice()).unwrap();
        let now = Time::ZERO.after(Duration::from_secs(seconds));
        balancer.finish(token, Outcome::Failed, now);
        assert!(!balancer.is_eligible(first));
        let retry = balancer.pick_for(None, &[other], now, dice()).unwrap();
        assert_eq!(retry.endpoint(), expected, "after {seconds} s");
    }
}

/// Makes a call that avoids `tried`, and returns its endpoint.
fn call_avoiding(balancer: &mut Balancer, tried: &[EndpointId], outcome: Outcome) -> EndpointId {
    let token = balancer.pick_for(Some(b"key"), tried, Time::ZERO, dice()).unwrap();
    let endpoint = token.endpoint();
    balancer.finish(token, outcome, Time::ZERO);
    endpoint
}

#[test]
fn checks_end_an_ejection_only_by_coming_up() {
    let [first, other] = [0, 1].map(EndpointId);
    let mut balancer = balancer(RoundRobin, &[1; 2], |config| config.health.eject_after = 1);
    call_avoiding(&mut balancer, &[other], Outcome::Failed);
    for passed in [true, true, false, true, true, false, false, false, true, true] {
        assert!(balancer.status().any(|of| of.is_ejected));
        balancer.checked(first, passed, Time::ZERO);
    }
    assert!(balancer.is_eligible(first));
}

#[test]
fn a_failed_trial_is_repeated_once_the_others_are_dead() {
    let [ejected, second, third] = [0, 1, 2].map(EndpointId);
    for strategy in ALL {
        let balancer = &mut balancer(strategy, &[1; 3], |_| {});
        // Five failures eject it, and the sixth is its trial.
        for _ in 0..6 {
            assert_eq!(call_avoiding(balancer, &[second, third], Outcome::Failed), ejected);
        }
        for spared in [second, third] {
            call_avoiding(balancer, &[spared], Outcome::Succeeded);
            for _ in 0..5 {
                assert_ne!(call_avoiding(balancer, &[second, third], Outcome::Cancelled), ejected);
                call_avoiding(balancer, &[spared], Outcome::Failed);
            }
        }
        assert_eq!(call_avoiding(balancer, &[second, third], Outcome::Succeeded), ejected);
    }
}

#[test]
fn a_failed_trial_attracts_no_last_retry_after_its_ejection() {
    let [dead, second, third] = [0, 1, 2].map(EndpointId);
    let balancer = &mut balancer(RoundRobin, &[1; 3], |_| {});
    for _ in 0..6 {
        call_avoiding(balancer, &[second, third], Outcome::Failed);
    }
    balancer.poll(Time::ZERO.after(Duration::from_secs(3600)));
    assert!(balancer.is_eligible(dead));
    let picks = (0..9).map(|_| call_avoiding(balancer, &[second, third], Outcome::Cancelled));
    assert_eq!(picks.filter(|picked| *picked == dead).count(), 3, "only its ordinary share");
}

#[test]
fn an_answer_makes_an_endpoint_worth_another_trial() {
    let [ejected, second, third] = [0, 1, 2].map(EndpointId);
    let balancer = &mut balancer(RoundRobin, &[1; 3], |_| {});
    for _ in 0..5 {
        call_avoiding(balancer, &[second, third], Outcome::Failed);
    }
    let slow = balancer.pick_for(None, &[second, third], Time::ZERO, dice()).unwrap();
    assert_eq!(call_avoiding(balancer, &[second, third], Outcome::Failed), ejected);
    assert_ne!(call_avoiding(balancer, &[second, third], Outcome::Cancelled), ejected);
    balancer.finish(slow, Outcome::Rejected, Time::ZERO);
    assert_eq!(call_avoiding(balancer, &[second, third], Outcome::Cancelled), ejected);
}
