//! The shared balancer and its tower service, on a paused clock.

use std::future::{Ready, pending, ready};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate::driver::admission::{CallRules, PolicyLayer, SharedPolicy};
use quorate::driver::routing::{BalanceError, BalanceService, RouteRules, SharedBalancer, Tried};
use quorate::resilience::{policy, retry};
use quorate::routing::Endpoint;
use quorate::routing::balancer::{Config, Outcome, Refusal, Strategy};
use tower_layer::Layer;
use tower_service::Service;

/// Answers with its name, unless that is "dead".
#[derive(Clone)]
struct Named(&'static str);

impl Service<Tried> for Named {
    type Response = &'static str;
    type Error = ();
    type Future = Ready<Result<&'static str, ()>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Tried) -> Self::Future {
        ready(if self.0 == "dead" { Err(()) } else { Ok(self.0) })
    }
}

#[derive(Clone)]
struct Rules;

impl<T, E> RouteRules<Tried, T, E> for Rules {
    fn tried<'a>(&self, request: &'a Tried) -> Option<&'a Tried> {
        Some(request)
    }
}

impl<T, E> CallRules<Tried, T, E> for Rules {
    const COPY: Option<fn(&Tried) -> Tried> = Some(Clone::clone);

    fn config(&self, _: &Tried) -> retry::Config {
        let mut config = retry::Config::default();
        (config.max_retries, config.idempotent) = (1, true);
        config
    }
}

fn shared(names: &[&'static str]) -> SharedBalancer<Named> {
    let mut config = Config::default();
    config.strategy = Strategy::SmoothWeights;
    let balancer = SharedBalancer::new(config).unwrap();
    let endpoint = |name: &'static str| Endpoint::new(name).weight(if name == "dead" { 100 } else { 1 });
    balancer.update(names.iter().map(|name| (endpoint(name), Named(name)))).unwrap();
    balancer
}

pub(super) fn block_on(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap()
        .block_on(test);
}

#[test]
fn retries_avoid_a_dead_endpoint_until_it_is_ejected() {
    block_on(async {
        let balancer = shared(&["dead", "live"]);
        let policy = SharedPolicy::new("test", policy::Config::default()).unwrap();
        let mut service = PolicyLayer::new(policy, Rules).layer(BalanceService::new(balancer.clone(), Rules));
        for _ in 0..20 {
            assert_eq!(service.call(Tried::default()).await, Ok("live"));
        }
        assert!(balancer.status().iter().map(|it| (it.is_ejected, it.in_flight)).eq([(true, 0), (false, 0)]));
    });
}

#[test]
fn a_call_outlives_the_removal_of_its_endpoint() {
    block_on(async {
        let balancer = shared(&["old"]);
        let mut service = BalanceService::new(balancer.clone(), ());
        let (kept, dropped) = (service.call(Tried::default()), service.call(Tried::default()));
        balancer.update([]).unwrap();
        assert_eq!(service.call(Tried::default()).await, Err(BalanceError::Refused(Refusal::NoEndpoints)));
        balancer.update([(Endpoint::new("old"), Named("new"))]).unwrap();
        assert!(
            balancer.status().iter().map(|it| (it.is_draining, it.in_flight)).eq([(false, 0), (true, 2)])
        );
        drop(dropped);
        assert_eq!((kept.await, service.call(Tried::default()).await), (Ok("old"), Ok("new")));
        assert_eq!(balancer.status().len(), 1);
    });
}

#[test]
fn checks_that_fail_hang_or_panic_take_an_endpoint_down() {
    block_on(async {
        let (balancer, second) = (shared(&["fails", "hangs", "live", "panics"]), Duration::from_secs(1));
        let checks = balancer.run_checks(second, second, |target: Arc<Named>| async move {
            assert_ne!(target.0, "panics");
            if target.0 == "hangs" { pending().await } else { target.0 == "live" }
        });
        assert!(tokio::time::timeout(10 * second, checks).await.is_err());
        assert!(balancer.status().iter().map(|it| it.is_up).eq([false, false, true, false]));
    });
}

#[test]
fn a_slow_check_does_not_lengthen_the_interval() {
    block_on(async {
        let balancer = shared(&["fails", "slow"]);
        let second = Duration::from_secs(1);
        let checks = balancer.run_checks(second, second, |target: Arc<Named>| async move {
            tokio::time::sleep(second / 2).await;
            target.0 == "slow"
        });
        assert!(tokio::time::timeout(3 * second, checks).await.is_err());
        assert!(balancer.status().iter().map(|it| it.is_up).eq([false, true]));
    });
}

#[test]
fn a_shared_pick_does_not_allocate() {
    let balancer = shared(&["a", "b"]);
    let call = || balancer.pick().unwrap().finish(Outcome::Succeeded);
    call();
    assert_eq!(allocation_counter::measure(|| (0..100).for_each(|_| call())).count_total, 0);
}

#[test]
fn an_endpoint_that_panics_is_ejected() {
    let balancer = shared(&["dead", "a", "b"]);
    let call = || {
        let picked = balancer.pick().unwrap();
        assert_ne!(picked.0, "dead");
        picked.finish(Outcome::Succeeded);
    };
    let panics = (0..50).filter(|_| std::panic::catch_unwind(std::panic::AssertUnwindSafe(call)).is_err());
    assert_eq!(panics.count(), 5);
}

#[test]
fn a_check_that_panics_before_its_future_ends_no_other() {
    block_on(async {
        let balancer = shared(&["fails", "live", "panics"]);
        let second = Duration::from_secs(1);
        let checks = balancer.run_checks(second, second, |target: Arc<Named>| {
            assert_ne!(target.0, "panics");
            async move { target.0 == "live" }
        });
        assert!(tokio::time::timeout(10 * second, checks).await.is_err());
        assert!(balancer.status().iter().map(|it| it.is_up).eq([false, true, false]));
    });
}
