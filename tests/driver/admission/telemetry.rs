//! The features `metrics` and `tracing`.

#[path = "../../support/observers.rs"]
mod observers;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use observers::{Counters, Errors};
use quorate::resilience::Outcome;

#[test]
fn an_opening_breaker_is_counted_and_traced() {
    let (counters, warnings) = (Counters::default(), Arc::new(Errors::default()));
    tracing::subscriber::set_global_default(Arc::clone(&warnings)).unwrap();
    tracing::callsite::rebuild_interest_cache();
    let policy = metrics::with_local_recorder(&counters, || super::shared(2));
    let _running = policy.try_acquire();
    (0..5).flat_map(|_| policy.try_acquire()).for_each(|permit| permit.finish(Outcome::Failed));

    let value = |name: &str| counters.0.lock().unwrap()[name].load(Ordering::SeqCst);
    let count = |event| value(&format!("quorate_policy_events_total policy=db event={event}"));
    assert_eq!(["admitted", "failed", "opened", "refused_by_breaker"].map(count), [4, 3, 1, 2]);
    assert_eq!(value("quorate_policy_running policy=db"), 1_f64.to_bits());
    assert!(warnings.0.lock().unwrap().iter().any(|it| it == "the breaker of db opened for 60s"));
}
