//! A circuit breaker: a service goes down, the breaker spares it most calls, and notices when it is back.
//!
//! ```text
//! cargo run --example breaker
//! ```
//!
//! The breaker reads no clock. We pass it the time with each call, so a minute of traffic takes no time here.

use std::error::Error;
use std::ops::Range;
use std::time::Duration;

use quorate::resilience::breaker::{Breaker, Config, Outcome, State};
use quorate::time::{Delay, Time};

/// The seconds during which the service is down.
const OUTAGE: Range<u64> = 5..30;

fn main() -> Result<(), Box<dyn Error>> {
    let mut config = Config::consecutive(3);
    config.open_for = Delay::exactly(Duration::from_secs(10));
    let mut breaker = Breaker::new(config)?;
    // The breaker asks for a random number below a bound, to pick its open time from the range `open_for`.
    let no_jitter = |_| 0;

    println!(
        "A client calls a service once a second. The service is down from {} s to {} s.",
        OUTAGE.start, OUTAGE.end
    );
    let mut failed = 0;
    let mut refused = 0;
    for second in 0..60 {
        let now = Time::ZERO.after(Duration::from_secs(second));
        // While the breaker is open, the call fails immediately and never reaches the service.
        let Ok(token) = breaker.acquire(now, no_jitter) else {
            refused += 1;
            continue;
        };
        let admitted_in = breaker.state();

        let outcome = if OUTAGE.contains(&second) { Outcome::Failed } else { Outcome::Succeeded };
        failed += u32::from(outcome == Outcome::Failed);
        // Every token must be returned with the outcome of its call. That is how the breaker learns.
        breaker.finish(token, outcome, now, no_jitter)?;

        let event = match (admitted_in, breaker.state()) {
            (State::Closed, State::Open) => "the third call in a row fails, so the breaker opens",
            (State::HalfOpen, State::Open) => "trial calls have failed, so the breaker opens again",
            (State::HalfOpen, State::Closed) => "trial calls have succeeded, so the breaker closes",
            _ => continue,
        };
        println!("  {second:2} s: {event}");
    }

    let calls_in_outage = OUTAGE.count();
    println!("Of {calls_in_outage} calls during the outage, only {failed} reached the service.");
    println!("The breaker refused {refused} calls in all, and none of them had to wait for a timeout.");
    assert_eq!(breaker.state(), State::Closed);
    assert!((3..10).contains(&failed));
    Ok(())
}

#[test]
fn the_breaker_opens_and_closes_again() -> Result<(), Box<dyn Error>> {
    main()
}
