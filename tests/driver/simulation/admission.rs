//! Callers share a policy before a healthy service, which is slow, often answers "not found", and sometimes asks for a pause.

use std::sync::Mutex;
use std::time::Duration;

use quorate::driver::admission::SharedPolicy;
use quorate::resilience::retry::{self, Class};
use quorate::resilience::{breaker, bulkhead, policy};
use quorate::testing::simulation::simulate;

const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn slow_calls_obey_pauses_and_count_as_healthy() {
    simulate(0..8, async |sim| {
        let bulkhead = bulkhead::Config { max_calls: 3, max_waiting: 8 };
        let config =
            policy::Config { breaker: Some(breaker::Config::default()), bulkhead, ..Default::default() };
        let policy = SharedPolicy::new("reports", config).unwrap();
        policy.set_max_pause(MINUTE);
        let mut rules = retry::Config::default();
        rules.timeout = 60 * MINUTE;
        rules.max_retries = 0;

        let pauses = Mutex::new(Vec::new());
        let overloaded = Class::Overloaded { retry_after: 1000 * MINUTE };
        let serve = async || {
            assert!(pauses.lock().unwrap().iter().all(|end| sim.now() >= *end), "a call began in a pause");
            sim.sleep(Duration::from_millis(sim.random(1..180_000))).await;
            let class = sim.pick(&[Class::Succeeded, Class::Permanent, overloaded]);
            if class == overloaded {
                pauses.lock().unwrap().push(sim.now() + MINUTE);
            }
            Ok::<_, ()>(class)
        };
        let caller = async |_| {
            for _ in 0..4 {
                policy.call(rules, |result| result.unwrap(), |_| serve()).await.unwrap();
            }
        };
        sim.concurrently(5, caller).await;

        let status = policy.status();
        assert_eq!((status.calls as usize, status.failures), (20 - pauses.lock().unwrap().len(), 0));
    });
}
