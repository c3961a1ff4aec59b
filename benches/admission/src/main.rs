//! quorate's admission control beside other libraries, in one process.
//!
//! ```sh
//! cargo run --profile bench --manifest-path benches/admission/Cargo.toml
//! ```

mod scenarios;
mod speed;
mod threads;

use std::iter::{Repeat, repeat};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use failsafe::failure_policy::{ConsecutiveFailures, consecutive_failures};
use quorate::driver::admission::{SharedBreaker, SharedPolicy};
use quorate::resilience::{breaker, policy};
use quorate::time::Delay;
use recloser::Recloser;
use tower_resilience_circuitbreaker::CircuitBreakerLayer;

fn main() {
    scenarios::print();
    speed::print();
    threads::print();
}

// All breakers open when half of the last 10 calls have failed, and have rounds of 2 probes.

fn quorate(open_for: Duration) -> breaker::Config {
    let mut config = breaker::Config::default();
    (config.window, config.min_calls, config.probes, config.probes_in_flight) = (10, 10, 2, 2);
    (config.open_for, config.lease) = (Delay::exactly(open_for), 3 * open_for);
    config
}

fn shared(open_for: Duration) -> SharedPolicy {
    SharedPolicy::new("", policy::Config { breaker: Some(quorate(open_for)), ..Default::default() }).unwrap()
}

fn alone(open_for: Duration) -> SharedBreaker {
    let mut config = breaker::UntrackedConfig::default();
    (config.window, config.min_calls, config.probes, config.probes_in_flight) = (10, 10, 2, 2);
    (config.open_for, config.probe_lease) = (Delay::exactly(open_for), 3 * open_for);
    SharedBreaker::new("", config).unwrap()
}

/// failsafe has neither a window by count nor rounds. It opens after 5 consecutive failures, its fastest rule.
fn failsafe(open_for: Duration) -> failsafe::StateMachine<ConsecutiveFailures<Repeat<Duration>>, ()> {
    failsafe::Config::new().failure_policy(consecutive_failures(5, repeat(open_for))).build()
}

fn recloser(open_for: Duration) -> Recloser {
    Recloser::custom().error_rate(0.5).closed_len(10).half_open_len(2).open_wait(open_for).build()
}

fn tower_resilience(open_for: Duration) -> CircuitBreakerLayer {
    let window = CircuitBreakerLayer::builder().failure_rate_threshold(0.5).sliding_window_size(10);
    window
        .minimum_number_of_calls(10)
        .permitted_calls_in_half_open(2)
        .wait_duration_in_open(open_for)
        .build()
        .unwrap()
}

fn poll<F: Future + ?Sized>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}
