//! Some servers are dead, hang or decline calls, below a policy with a default breaker. On a paused clock.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::io::ErrorKind::{self, ConnectionRefused, WouldBlock};
use std::task::{Context, Poll};
use std::time::Duration;

use http::{Request, Response};
use quorate::driver::admission::http::{HttpRules, classify};
use quorate::driver::admission::{PolicyLayer, SharedPolicy};
use quorate::driver::routing::{BalanceService, SharedBalancer};
use quorate::resilience::breaker::{self, State};
use quorate::resilience::policy::{self, Refusal};
use quorate::resilience::retry::{self, Class};
use quorate::routing::EndpointId;
use quorate::routing::balancer::Strategy::RoundRobin;
use quorate::routing::balancer::{Config, Outcome};
use quorate::time::Delay;
use tokio::time::Instant;
use tower_layer::Layer;
use tower_service::Service;

use crate::service::block_on;
use crate::web::{SECOND, Script, Server, balanced, guarded, layer, post};
use crate::weighted;

type Reply = Result<u16, ErrorKind>;

/// The `Retry-After` of each [`Server`].
const PAUSE: Duration = Duration::from_secs(120);

fn in_turn(scripts: &[&[Reply]]) -> BalanceService<Script, HttpRules> {
    balanced(RoundRobin, &vec![1; scripts.len()], scripts.iter().map(|script| Script::of(script)).collect())
}

fn within(timeout: Duration) -> retry::Config {
    let mut rules = retry::Config::default();
    rules.timeout = timeout;
    rules
}

/// Whether any of 600 requests opens the breaker. They are not repeated, so no jitter changes their order.
async fn opens<S>(servers: S) -> bool
where
    S: Service<Request<()>, Response = Response<()>, Future: Send> + Clone + Send + 'static,
    S::Error: std::error::Error + Send,
{
    let policy = guarded();
    let mut rules = within(SECOND);
    rules.max_retries = 0;
    let mut client = PolicyLayer::new(policy.clone(), HttpRules::new(rules)).layer(servers);
    for _ in 0..600 {
        _ = client.call(post()).await;
    }
    // No time passes once the breaker refuses the calls.
    policy.status().breaker == Some(State::Open)
}

#[test]
fn dead_servers_open_the_breaker_only_if_none_is_left() {
    block_on(async {
        for reply in [Err(ConnectionRefused), Err(WouldBlock), Ok(500), Ok(503)] {
            for (dead, all) in [(2, 3), (8, 10), (36, 40), (1, 1), (10, 10)] {
                let servers = (0..all).map(|at| Server(if at < dead { reply } else { Ok(200) })).collect();
                let has_opened = opens(balanced(RoundRobin, &vec![1; all], servers)).await;
                assert_eq!(has_opened, dead == all, "{reply:?} on {dead} of {all}");
            }
        }
    });
}

#[test]
fn servers_that_die_later_are_excused_too() {
    block_on(async {
        for (reply, dead) in [(Err(ConnectionRefused), 36), (Ok(500), 8)] {
            let dying = [Ok(200), reply];
            let mut scripts = vec![&dying[..]; dead];
            assert!(opens(in_turn(&scripts)).await, "{reply:?}");
            scripts.push(&[Ok(200)]);
            assert!(!opens(in_turn(&scripts)).await, "{reply:?}");
        }
    });
}

#[test]
fn a_server_that_answers_429_excuses_the_dead_ones() {
    block_on(async {
        let dead = &[Err(ConnectionRefused)];
        assert!(!opens(in_turn(&[dead, dead, &[Ok(429)]])).await);
    });
}

#[test]
fn a_server_with_rare_errors_excuses_the_dead_ones() {
    block_on(async {
        let dead = &[Err(ConnectionRefused)];
        let working = [Ok(200), Ok(200), Ok(200), Ok(200), Ok(500)].repeat(120);
        assert!(!opens(in_turn(&[dead, dead, &working])).await);
    });
}

#[test]
fn errors_on_all_servers_open_the_breaker() {
    block_on(async {
        let script = [Ok(200), Ok(500), Ok(500)].repeat(100);
        assert!(opens(in_turn(&[&script, &script[1..], &script[2..]])).await);
    });
}

#[test]
fn the_dead_servers_of_a_nested_balancer_are_excused() {
    block_on(async {
        let mut scripts: Vec<&[Reply]> = vec![&[Err(ConnectionRefused)]; 5];
        scripts.push(&[Ok(200)]);
        assert!(!opens(balanced(RoundRobin, &[1], vec![in_turn(&scripts)])).await);
    });
}

#[test]
fn a_503_opens_the_breaker_for_its_pause_and_a_429_does_not() {
    block_on(async {
        let open = Refusal::Breaker(breaker::Refusal::Open { retry_after: PAUSE });
        for (status, refusal) in [(503, Some(open)), (429, None)] {
            let mut breaker = breaker::Config::consecutive(1);
            breaker.open_for = Delay::exactly(10 * PAUSE);
            let config = policy::Config { breaker: Some(breaker), ..Default::default() };
            let policy = SharedPolicy::new("", config).unwrap();
            layer(&policy).layer(Server(Ok(status))).call(post()).await.unwrap();
            assert_eq!(policy.try_acquire().err(), refusal);
        }
    });
}

/// Whether the first of two servers is ejected, after each has answered once and ten calls have followed under `rules`.
async fn is_ejected(mut config: Config, rules: retry::Config, later: Reply) -> bool {
    config.strategy = RoundRobin;
    let servers = SharedBalancer::new(config).unwrap();
    let scripts = [Script::of(&[Ok(200), later]), Script::of(&[Ok(200)])];
    servers.update(weighted(&[1, 1]).into_iter().zip(scripts)).unwrap();
    let attempt = async |_| {
        let server = servers.pick().unwrap();
        let response = Script::clone(&server).call(post()).await;
        server.finish(Outcome::Succeeded);
        response
    };
    let policy = guarded();
    for rules in [within(SECOND); 2].into_iter().chain([rules; 10]) {
        _ = policy.call(rules, Class::of, attempt).await;
    }
    servers.status()[0].is_ejected
}

#[test]
fn a_server_that_hangs_is_ejected_under_any_deadline() {
    block_on(async {
        for attempt_timeout in [None, Some(SECOND / 10), Some(10 * SECOND)] {
            let mut rules = within(SECOND);
            rules.attempt_timeout = attempt_timeout;
            assert!(is_ejected(Config::default(), rules, Err(WouldBlock)).await, "{attempt_timeout:?}");
        }
    });
}

#[test]
fn hopeless_deadlines_and_long_polls_eject_no_server() {
    block_on(async {
        assert!(!is_ejected(Config::default(), within(SECOND / 100), Ok(200)).await);
        for hang_after in [None, Some(60 * SECOND)] {
            let mut config = Config::default();
            config.hang_after = hang_after;
            assert!(!is_ejected(config, within(SECOND), Err(WouldBlock)).await);

            let servers = SharedBalancer::new(config).unwrap();
            servers.update(weighted(&[1, 1]).into_iter().zip(vec![Server(Err(WouldBlock)); 2])).unwrap();
            assert!(
                opens(BalanceService::new(servers, HttpRules::default())).await,
                "the breaker still counts"
            );
        }
    });
}

/// The time until a GET has its 200.
async fn time_to_succeed(rules: retry::Config, scripts: &[&[Reply]]) -> Option<Duration> {
    let began = Instant::now();
    let mut client = PolicyLayer::new(guarded(), HttpRules::new(rules)).layer(in_turn(scripts));
    let result = client.call(Request::new(())).await;
    result.is_ok_and(|response| response.status() == 200).then(|| began.elapsed())
}

#[test]
fn one_servers_pause_delays_no_retry_at_another() {
    block_on(async {
        for status in [429, 503] {
            let rules = within(SECOND / 4);
            assert!(time_to_succeed(rules, &[&[Ok(status)], &[Ok(status)], &[Ok(200)]]).await.is_some());
            let mut rules = within(10 * PAUSE);
            assert!(time_to_succeed(rules, &[&[Ok(status)], &[Ok(200)]]).await.unwrap() < SECOND / 4);
            rules.overloaded = None;
            assert_eq!(time_to_succeed(rules, &[&[Ok(status)], &[Ok(200)]]).await, None);
        }
    });
}

#[test]
fn no_attempt_returns_to_a_server_during_its_pause() {
    block_on(async {
        let mut rules = within(10 * PAUSE);
        rules.hedge_after = Some(SECOND);
        let pausing = &[Ok(503), Ok(200)];
        assert!(time_to_succeed(rules, &[pausing]).await >= Some(PAUSE));
        for other in [Ok(500), Err(WouldBlock)] {
            assert!(time_to_succeed(rules, &[pausing, &[other]]).await >= Some(PAUSE), "{other:?}");
        }
    });
}

#[test]
fn a_pause_is_awaited_beside_a_dead_server() {
    block_on(async {
        for status in [429, 503] {
            let mut config = Config::default();
            config.strategy = RoundRobin;
            config.health.ejection_time = 2 * PAUSE;
            let servers = SharedBalancer::new(config).unwrap();
            let pausing = [Ok(200), Ok(status), Ok(200)];
            let scripts = [&pausing[..], &pausing, &[Err(ConnectionRefused)]].map(Script::of);
            servers.update(weighted(&[1; 3]).into_iter().zip(scripts)).unwrap();
            for _ in 0..6 {
                servers.pick_for(None, &[0, 1].map(EndpointId)).unwrap().finish(Outcome::Failed);
            }

            let rules = HttpRules::new(within(10 * PAUSE));
            let mut client = PolicyLayer::new(guarded(), rules).layer(BalanceService::new(servers, rules));
            let began = Instant::now();
            for _ in 0..3 {
                assert_eq!(client.call(Request::new(())).await.unwrap().status(), 200, "{status}");
            }
            assert!(began.elapsed() >= PAUSE, "{status}");
        }
    });
}

#[test]
fn a_second_429_is_obeyed_on_all_servers() {
    block_on(async {
        for (status, waits) in [(429, true), (503, false)] {
            let took = time_to_succeed(within(10 * PAUSE), &[&[Ok(status)], &[Ok(status)], &[Ok(200)]]).await;
            assert_eq!(took.unwrap() >= PAUSE, waits, "{status}");
        }
    });
}

#[test]
fn the_policy_of_an_endpoint_obeys_its_pause() {
    block_on(async {
        let endpoints = (0..4).map(|_| layer(&guarded()).layer(Script::of(&[Ok(503), Ok(200)]))).collect();
        let mut client = layer(&guarded()).layer(balanced(RoundRobin, &[1; 4], endpoints));
        assert_eq!(client.call(Request::new(())).await.unwrap().status(), 503);
    });
}

/// A proxy also answers 503 if its backend has died after the work.
#[test]
fn only_an_idempotent_request_is_repeated_after_a_503() {
    block_on(async {
        let cases = [("POST", false, 503), ("PATCH", false, 503), ("PUT", false, 200), ("POST", true, 200)];
        for (method, idempotent, status) in cases {
            let mut rules = within(10 * PAUSE);
            rules.idempotent = idempotent;
            let layer = PolicyLayer::new(guarded(), HttpRules::new(rules));
            let request = Request::builder().method(method).body(()).unwrap();

            let began = Instant::now();
            let alone = layer.layer(Script::of(&[Ok(503), Ok(200)])).call(request.clone()).await;
            assert_eq!(alone.unwrap().status(), status, "{method}");
            assert_eq!(began.elapsed() >= PAUSE, status == 200, "{method}");

            let balanced = layer.layer(in_turn(&[&[Ok(503)], &[Ok(200)]])).call(request).await;
            assert_eq!(balanced.unwrap().status(), status, "{method}");
        }
    });
}

/// Answers 503 with this `Retry-After`.
#[derive(Clone)]
struct Unavailable(&'static str);

impl Service<Request<()>> for Unavailable {
    type Response = Response<()>;
    type Error = Infallible;
    type Future = Ready<Result<Response<()>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Request<()>) -> Self::Future {
        ready(Ok(Response::builder().status(503).header("retry-after", self.0).body(()).unwrap()))
    }
}

#[test]
fn an_outage_opens_the_breaker_whatever_its_pause() {
    block_on(async {
        let open = |seconds: u32| Refusal::Breaker(breaker::Refusal::Open { retry_after: seconds * SECOND });
        let mut rules = within(SECOND);
        rules.max_retries = 0;
        for (header, seconds) in [("0", 60), ("Sun, 06 Nov 1994 08:49:37 GMT", 60), ("soon", 60), ("5", 5)] {
            let config = serde_json::from_str(r#"{ "breaker": { "open_for": "1m" } }"#).unwrap();
            let [layered, plain] = [(); 2].map(|()| SharedPolicy::new("", config).unwrap());
            let mut server = Unavailable(header);
            let mut client = PolicyLayer::new(layered.clone(), HttpRules::new(rules)).layer(server.clone());
            let class = |result: &Result<Response<()>, Infallible>| {
                let response = result.as_ref().unwrap();
                classify(response.status(), response.headers())
            };
            for _ in 0..100 {
                client.call(post()).await.unwrap();
                plain.call(rules, class, |_| server.call(post())).await.unwrap();
            }
            assert_eq!(layered.try_acquire().err(), Some(open(seconds)), "{header}");
            assert_eq!(plain.try_acquire().err(), Some(open(60)), "{header}");
        }
    });
}

#[test]
fn the_503_of_a_post_pauses_other_calls() {
    block_on(async {
        let policy = guarded();
        policy.set_max_pause(10 * PAUSE);
        layer(&policy).layer(Server(Ok(503))).call(post()).await.unwrap();
        assert_eq!(policy.try_acquire().err(), Some(Refusal::Limited { retry_after: PAUSE }));
    });
}
