//! Goodput and the breaker under more load than a policy admits, in tokio's virtual time.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate::driver::admission::{CallRules, PolicyLayer, SharedPolicy};
use quorate::resilience::{breaker, policy, retry};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tower_layer::Layer;
use tower_service::Service;

use super::tasks::run;
use super::{ms, quota};

const HANGS: u64 = 9_000_000;

/// How an attempt ends if its time is too short.
#[derive(Clone, Copy, Debug)]
enum Ending {
    Deadline,
    /// At the deadline, or after three quarters of the timeout.
    AttemptTimeout,
    /// With an error of its own, as a blocking attempt does.
    OwnError,
}

#[derive(Clone, Copy)]
struct Job {
    takes: Duration,
    left: Duration,
}

impl CallRules<Job, Duration, ()> for Ending {
    fn config(&self, job: &Job) -> retry::Config {
        let mut config = retry::Config::default();
        config.timeout = job.left;
        config.attempt_timeout = matches!(self, Self::AttemptTimeout).then(|| job.left * 3 / 4);
        config
    }

    fn set_time_left(&self, job: &mut Job, left: Duration) {
        job.left = if matches!(self, Self::OwnError) { left.saturating_sub(ms(2)) } else { Duration::MAX };
    }
}

#[derive(Clone)]
struct Worker;

impl Service<Job> for Worker {
    type Response = Duration;
    type Error = ();
    type Future = Pin<Box<dyn Future<Output = Result<Duration, ()>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, Job { takes, left }: Job) -> Self::Future {
        Box::pin(async move {
            sleep(takes.min(left)).await;
            if takes <= left { Ok(takes) } else { Err(()) }
        })
    }
}

fn places(max_calls: u32) -> SharedPolicy {
    let mut config = policy::Config { breaker: Some(breaker::Config::default()), ..Default::default() };
    config.bulkhead.max_calls = max_calls;
    SharedPolicy::new("db", config).unwrap()
}

/// Makes calls, each with its arrival, service time and timeout in milliseconds. Returns the service time of all
/// successes, and whether the breaker opened.
async fn offer(
    policy: &SharedPolicy,
    ending: Ending,
    calls: impl Iterator<Item = (u64, (u64, u64))>,
) -> (Duration, bool) {
    let mut service = PolicyLayer::new(policy.clone(), ending).layer(Worker);
    let (began, mut tasks, mut opened) = (Instant::now(), JoinSet::new(), false);
    for (arrival, (takes, timeout)) in calls {
        sleep_until(began + ms(arrival)).await;
        tasks.spawn(service.call(Job { takes: ms(takes), left: ms(timeout) }));
        opened |= policy.status().breaker == Some(breaker::State::Open);
    }
    (tasks.join_all().await.into_iter().flatten().sum(), opened)
}

/// The service time and the timeout of a call, from a number below 100 and the percentage of the run that has passed.
type Mix = fn(u64, u64) -> (u64, u64);

/// Requires that successes fill 90 % of the time of all places, over 60 mean service times or 300 calls.
fn keeps_goodput(max_calls: u32, endings: &[Ending], mix: Mix) {
    let width = u64::from(max_calls);
    let mean = |passed| (0..100).map(|draw| mix(draw, passed).0).sum::<u64>() / 100;
    let (fastest, span) = (mean(0).min(mean(99)), mean(0).max(mean(99)) * (300 / width).max(60));
    for (load, ending) in [2, 10].into_iter().flat_map(|load| endings.iter().map(move |it| (load, *it))) {
        let arrivals = (0..).map(|n| (n, n * fastest / (load * width))).take_while(|(_, at)| *at < span);
        let calls = arrivals.map(|(n, at)| (at, mix(n * n * n % 10_007 % 100, at * 100 / span)));
        run(async {
            let began = Instant::now();
            let (useful, opened) = offer(&places(max_calls), ending, calls).await;
            let share = useful.div_duration_f64(began.elapsed() * max_calls);
            println!("{max_calls} places, {load} times the load, {ending:?}: goodput {share:.3}");
            assert!(share > 0.9 && !opened, "the breaker opened: {opened}");
        });
    }
}

const ALL: [Ending; 3] = [Ending::Deadline, Ending::AttemptTimeout, Ending::OwnError];

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn goodput_holds_with_equal_calls() {
    keeps_goodput(10, &ALL, |_, _| (100, 1000));
    keeps_goodput(1, &ALL, |_, _| (100, 1000));
}

#[test]
fn goodput_holds_with_tight_deadlines() {
    keeps_goodput(10, &[Ending::OwnError], |_, _| (600, 1000));
    keeps_goodput(10, &[Ending::Deadline], |_, _| (980, 1000));
}

#[test]
fn goodput_holds_with_scattered_service_times() {
    keeps_goodput(10, &[Ending::Deadline], |draw, _| (20 + 7 * draw, 1000));
    keeps_goodput(1, &[Ending::OwnError], |draw, _| (20 + 3 * draw, 1000));
}

#[test]
fn goodput_holds_with_some_slow_calls() {
    keeps_goodput(4, &[Ending::Deadline], |draw, _| (if draw < 20 { 500 } else { 50 }, 1000));
}

#[test]
fn goodput_holds_with_mixed_timeouts() {
    keeps_goodput(4, &[Ending::Deadline], |draw, _| (100, 50 + 10 * draw));
    keeps_goodput(4, &[Ending::Deadline], |draw, _| if draw < 50 { (20, 100) } else { (400, 2000) });
}

#[test]
fn goodput_holds_when_the_service_changes_its_speed() {
    keeps_goodput(4, &[Ending::OwnError], |_, passed| (if passed < 30 { 200 } else { 600 }, 1000));
    keeps_goodput(4, &[Ending::Deadline], |_, passed| (if passed < 30 { 600 } else { 200 }, 1000));
}

#[test]
fn goodput_holds_behind_a_rate_limit() {
    for gap in [25, 5] {
        run(async {
            let policy = places(1024);
            policy.set_quota(Some(quota(50, 1)));
            let calls = (0..10_000).step_by(gap).map(|at| (at, (300, 1000)));
            let (useful, opened) = offer(&policy, Ending::Deadline, calls).await;
            assert!(useful >= ms(300) * 200 && !opened, "{useful:?}");
        });
    }
}

#[test]
fn a_service_that_hangs_opens_the_breaker() {
    for ending in ALL {
        for (from, tenths) in [(0, 10), (3000, 10), (3000, 7)] {
            let takes = |n: u64| if n * 5 >= from && n * n * n % 10_007 % 10 < tenths { HANGS } else { 100 };
            let calls = (0..3000).map(|n| (n * 5, (takes(n), 1000)));
            run(async { assert!(offer(&places(10), ending, calls).await.1, "{ending:?} {from} {tenths}") });
        }
    }
}

#[test]
fn a_burst_that_fits_its_deadline_is_served_whole() {
    for earlier in [10, 950, HANGS] {
        run(async {
            let policy = places(10);
            offer(&policy, Ending::Deadline, (0..30).map(|n| (n * 20, (earlier, 1000)))).await;
            let burst = (0..90).map(|_| (0, (110, 1000)));
            assert_eq!(offer(&policy, Ending::Deadline, burst).await.0, ms(110) * 90, "after {earlier}");
        });
    }
}

#[test]
fn a_timeout_that_the_wait_explains_is_no_failure() {
    for ending in ALL {
        run(async {
            let policy = places(1);
            offer(&policy, ending, [(0, (400, 1000)), (0, (700, 1000))].into_iter()).await;
            assert_eq!((policy.status().calls, policy.status().failures), (1, 0), "{ending:?}");
        });
    }
}
