//! Policies above and below a balancer, and balancers below each other.

use std::io::ErrorKind::{ConnectionRefused, ConnectionReset, WouldBlock};

use http::{Request, Response};
use quorate::driver::admission::http::HttpRules;
use quorate::driver::admission::{CallError, CallRules, Fallback, PolicyLayer, PolicyService, SharedPolicy};
use quorate::driver::routing::{BalanceError, BalanceService, SharedBalancer, Tried};
use quorate::resilience::breaker::{Mode, State};
use quorate::resilience::retry::{self, Class};
use quorate::resilience::{bulkhead, policy};
use quorate::routing::Endpoint;
use quorate::routing::balancer::Config;
use quorate::routing::balancer::Strategy::RoundRobin;
use tower_layer::Layer;
use tower_service::Service;

use crate::service::block_on;
use crate::web::{ClientError, Late, SECOND, Script, Server, balanced, guarded, layer, post};
use crate::weighted;

type Answer = Result<Response<()>, ClientError>;

/// Three working servers, each below its own policy.
fn below(policies: [SharedPolicy; 3]) -> SharedBalancer<PolicyService<Server, HttpRules>> {
    let servers = SharedBalancer::new(Config::default()).unwrap();
    let endpoints = policies.map(|policy| layer(&policy).layer(Server(Ok(200))));
    servers.update(weighted(&[1; 3]).into_iter().zip(endpoints)).unwrap();
    servers
}

#[test]
fn a_full_bulkhead_ejects_no_server_and_opens_no_breaker() {
    block_on(async {
        let narrow = policy::Config {
            bulkhead: bulkhead::Config { max_calls: 1, max_waiting: 0 },
            ..Default::default()
        };
        let servers = below([(); 3].map(|()| SharedPolicy::new("", narrow).unwrap()));
        let policy = guarded();
        let mut client = layer(&policy).layer(BalanceService::new(servers.clone(), HttpRules::default()));
        let calls: Vec<_> = (0..300).map(|_| tokio::spawn(client.call(post()))).collect();
        let mut refused = 0;
        for call in calls {
            refused += u32::from(call.await.unwrap().is_err());
        }
        assert!(refused > 200, "{refused}");
        assert!(servers.status().iter().all(|server| !server.is_ejected));
        assert_eq!(policy.status().breaker, Some(State::Closed));
    });
}

#[test]
fn an_endpoint_with_an_open_breaker_is_ejected() {
    block_on(async {
        let policies = [guarded(), guarded(), guarded()];
        for policy in &policies {
            policy.set_mode(Mode::ForcedOpen);
        }
        let servers = below(policies);
        let mut service = BalanceService::new(servers.clone(), HttpRules::default());
        for _ in 0..30 {
            service.call(post()).await.unwrap_err();
        }
        assert!(servers.status().iter().all(|server| server.is_ejected || server.is_failing));
    });
}

#[test]
fn an_empty_balancer_opens_no_breaker() {
    block_on(async {
        let servers = SharedBalancer::new(Config::default()).unwrap();
        let mut client = layer(&guarded()).layer(BalanceService::new(servers.clone(), HttpRules::default()));
        let calls: Vec<_> = (0..300).map(|_| tokio::spawn(client.call(post()))).collect();
        for call in calls {
            call.await.unwrap().unwrap_err();
        }
        servers.update([(Endpoint::new("a"), Server(Ok(200)))]).unwrap();
        assert_eq!(client.call(post()).await.unwrap().status(), 200);
    });
}

#[test]
fn a_balancer_below_another_uses_its_primary() {
    block_on(async {
        let zone = SharedBalancer::new(Config::default()).unwrap();
        let standby = Endpoint::new("standby").priority(1);
        zone.update([(Endpoint::new("primary"), Server(Ok(200))), (standby, Server(Ok(202)))]).unwrap();
        let zones = vec![BalanceService::new(zone, HttpRules::default())];
        let mut client = layer(&guarded()).layer(balanced(RoundRobin, &[1], zones));
        assert_eq!(client.call(post()).await.unwrap().status(), 200);
    });
}

/// A request as the policy above a balancer passes it on.
fn tracked(mut request: Request<()>) -> Request<()> {
    request.extensions_mut().insert(Tried::default());
    request
}

#[test]
fn a_request_is_not_unsent_if_an_earlier_attempt_has_timed_out() {
    block_on(async {
        let mut rules = retry::Config::default();
        rules.attempt_timeout = Some(SECOND);
        let server = Script::of(&[Err(WouldBlock), Err(ConnectionRefused)]);
        let endpoint = PolicyLayer::new(guarded(), HttpRules::new(rules)).layer(server);
        let put = tracked(Request::put("/").body(()).unwrap());
        let error = balanced(RoundRobin, &[1], vec![endpoint]).call(put).await.unwrap_err();
        assert!(matches!(error, BalanceError::Failed(CallError::Failed(_))), "{error:?}");
    });
}

/// The rules of an endpoint's policy.
#[derive(Clone)]
struct OwnRules {
    reports: bool,
    fallback: Option<Server>,
}

impl CallRules<Request<()>, Response<()>, ClientError> for OwnRules {
    fn tried_endpoints<'a>(&self, request: &'a Request<()>) -> Option<&'a Tried> {
        request.extensions().get().filter(|_| self.reports)
    }

    fn classify(&self, answer: &Answer) -> Class {
        CallRules::<Request<()>, _, _>::classify(&HttpRules::default(), answer)
    }

    fn fallback(&self, request: &Request<()>) -> Option<Fallback<Response<()>, ClientError>> {
        let mut spare = self.fallback.clone()?;
        let request = request.clone();
        Some(Fallback::new(move |_| async move { spare.call(request).await.map_err(CallError::Failed) }))
    }
}

#[test]
fn a_request_is_not_unsent_after_a_fallback() {
    block_on(async {
        let rules = OwnRules { reports: true, fallback: Some(Server(Err(ConnectionReset))) };
        let endpoint = PolicyLayer::new(guarded(), rules).layer(Server(Err(ConnectionRefused)));
        let error = balanced(RoundRobin, &[1], vec![endpoint]).call(tracked(post())).await.unwrap_err();
        assert!(matches!(error, BalanceError::Failed(_)), "{error:?}");
    });
}

#[test]
fn the_refusal_of_one_copy_says_nothing_about_another() {
    block_on(async {
        let endpoint = |reports, kind| {
            PolicyLayer::new(guarded(), OwnRules { reports, fallback: None }).layer(Late(Server(Err(kind))))
        };
        let endpoints = vec![endpoint(true, ConnectionRefused), endpoint(false, ConnectionReset)];
        let mut service = balanced(RoundRobin, &[1, 1], endpoints);
        let request = tracked(post());
        let [refused, sent] = [request.clone(), request].map(|copy| service.call(copy));
        refused.await.unwrap_err();
        assert!(matches!(sent.await, Err(BalanceError::Failed(_))));
    });
}
