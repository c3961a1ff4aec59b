//! Configurations in files.

use quorate::resilience::breaker::{self, SlowCalls};
use quorate::resilience::retry::{self, Budget};
use quorate::resilience::{Ratio, policy};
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
    assert_eq!(postcard::from_bytes(&postcard::to_allocvec(&config).unwrap()), Ok(config));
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
