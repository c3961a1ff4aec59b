//! Configurations in files.

use std::time::Duration;

use proptest::prelude::*;
use quorate::resilience::breaker::{self, SlowCalls};
use quorate::resilience::retry::{self, Budget};
use quorate::resilience::{Backoff, Ratio, policy};
use quorate::time::Delay;
use serde::{Serialize, de::DeserializeOwned};

use super::{ms, quota};

#[test]
fn omitted_keys_have_their_defaults() {
    assert_eq!(toml::from_str(""), Ok(retry::Config::default()));
    let text = "bulkhead.max_calls = 8\nbudget = { share = [1, 2], burst = 3 }\n[breaker]\nmin_calls = 7";
    let mut expected = policy::Config { budget: Some(Budget::new(Ratio::HALF, 3)), ..Default::default() };
    (expected.bulkhead.max_calls, expected.breaker.get_or_insert_default().min_calls) = (8, 7);
    assert_eq!(toml::from_str(text), Ok(expected));
}

#[test]
fn a_backoff_that_is_off_stays_off() {
    let mut config = retry::Config::default();
    config.failed = None;
    assert_eq!(toml::from_str("failed = false"), Ok(config));
    assert_eq!(toml::from_str(&toml::to_string(&config).unwrap()), Ok(config));
    assert_eq!(serde_json::from_str(r#"{"failed": null}"#).ok(), Some(config));
    assert_eq!(postcard::from_bytes(&postcard::to_vec(&config).unwrap()), Ok(config));
    assert!(toml::from_str::<retry::Config>("failed = true").is_err());
}

#[test]
fn an_unknown_key_is_named_at_any_depth() {
    fn refuses<T: Serialize + DeserializeOwned>(config: &T) {
        let text = serde_json::to_string(config).unwrap();
        for (at, _) in text.match_indices('{') {
            let text = format!(r#"{}"typo":1,{}"#, &text[..=at], &text[at + 1..]);
            assert!(
                serde_json::from_str::<T>(&text).is_err_and(|it| it.to_string().contains("typo")),
                "{text}"
            );
        }
    }
    let mut breaker = breaker::Config::default();
    breaker.slow = Some(SlowCalls { after: ms(1), threshold: Ratio::HALF });
    let (budget, quota) = (Some(Budget::new(Ratio::HALF, 3)), Some(quota(1, 1)));
    refuses(&policy::Config { breaker: Some(breaker), budget, quota, ..Default::default() });
    refuses(&retry::Config::default());
}

fn timeout(value: &str) -> Result<Duration, String> {
    let config = toml::from_str::<retry::Config>(&format!("timeout = {value}"));
    config.map(|config| config.timeout).map_err(|error| error.to_string())
}

#[test]
fn a_duration_is_text_or_has_its_fields() {
    for (value, millis) in [
        ("'250ms'", 250),
        ("' 1.5 s '", 1500),
        ("'1h 30m'", 5_400_000),
        ("'1d2min'", 86_520_000),
        ("'999us1000ns'", 1),
        ("{ secs = 1, nanos = 5000000 }", 1005),
        ("[1, 0]", 1000),
    ] {
        assert_eq!(timeout(value), Ok(ms(millis)), "{value}");
    }
    let huge = format!("'{}d'", u64::MAX);
    for value in
        ["250", "'250'", "''", "'-1s'", "'1,5s'", "'1.2.3s'", "'1M'", "'0.5ns'", "'1s 1s'", "'1m30'", &huge]
    {
        let error = timeout(value).unwrap_err();
        assert!(error.contains("timeout") && error.contains("such as \"250ms\""), "{error}");
    }
}

proptest! {
    #[test]
    fn a_printed_duration_is_read_exactly(secs: u64, shift in 0..=64_u32, nanos in 0..1_000_000_000_u32) {
        let duration = Duration::new(secs.checked_shr(shift).unwrap_or(0), nanos >> (shift % 31));
        prop_assert_eq!(timeout(&format!("'{duration:?}'")), Ok(duration));
    }
}

#[test]
fn every_duration_can_be_text() {
    let text = "quota = { cells = 100, per = '1s', burst = 5 }\n[breaker]\nmax_age = '1ms'\nopen_for = '2ms'\n\
        max_open_for = '3ms'\nlease = '5ms'\nslow = { after = '4ms', threshold = [1, 2] }";
    let mut breaker = breaker::Config::default();
    (breaker.max_age, breaker.open_for, breaker.max_open_for) =
        (Some(ms(1)), Delay::exactly(ms(2)), Some(ms(3)));
    (breaker.slow, breaker.lease) = (Some(SlowCalls { after: ms(4), threshold: Ratio::HALF }), ms(5));
    let policy = policy::Config { breaker: Some(breaker), quota: Some(quota(10, 5)), ..Default::default() };
    assert_eq!(toml::from_str(text), Ok(policy));
    assert_eq!(toml::from_str(&toml::to_string(&policy).unwrap()), Ok(policy));

    let text = "attempt_timeout = '1ms'\nhedge_after = '2ms'\nfailed = { first = { min = '0s', max = '3ms' }, max = '4ms' }";
    let mut retry = retry::Config::default();
    (retry.attempt_timeout, retry.hedge_after) = (Some(ms(1)), Some(ms(2)));
    retry.failed = Some(Backoff::full_jitter(ms(3), ms(4)));
    assert_eq!(toml::from_str(text), Ok(retry));

    // A binary encoding has seconds and nanoseconds, and the two numbers of a quota.
    let bytes = [0, 0, 0, 0xC0, 0x8D, 0xB7, 1, 0, 0x80, 0x92, 0xF4, 1, 0x80, 0xAD, 0xE2, 4, 5];
    let pair = (Backoff::full_jitter(ms(3), ms(4)), quota(10, 5));
    assert_eq!((postcard::from_bytes(&bytes), postcard::to_vec(&pair)), (Ok(pair), Ok(bytes.to_vec())));
    assert_eq!(postcard::from_bytes(&postcard::to_vec(&policy).unwrap()), Ok(policy));
}

#[test]
fn no_setting_is_ignored() {
    for rate in ["cells = 1", "per = '1s'", "interval_ns = 5, cells = 1, per = '1s'"] {
        let error =
            toml::from_str::<policy::Config>(&format!("quota = {{ {rate}, burst = 1 }}")).unwrap_err();
        assert!(error.message().contains("`cells` and `per`"), "{error}");
    }
    let untracked = toml::from_str::<breaker::UntrackedConfig>;
    assert!(untracked("open_for = '1s'\nmax_open_for = '2s'\nprobe_lease = '3s'").is_ok());
    for line in ["lease = '1s'", "max_age = '1s'", "max_in_flight = 1", "slow = {}"] {
        assert!(untracked(line).unwrap_err().message().contains("unknown field"), "{line}");
    }
}

#[test]
fn a_wrong_ratio_names_its_form() {
    for value in ["0.5", "'50%'", "[1]"] {
        let error = toml::from_str::<breaker::Config>(&format!("threshold = {value}")).unwrap_err();
        assert!(error.message().contains("such as [1, 2]"), "{error}");
    }
}
