//! An axum server with a rate limit, and a hyper client with retries, over loopback.

use std::net::SocketAddr;
use std::sync::mpsc;
use std::time::Duration;

use axum::Router;
use axum::extract::ConnectInfo;
use axum::routing::{any, get};
use hyper::{Method, Request, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use quorate::driver::admission::http::{HttpRules, RateLimitLayer};
use quorate::driver::admission::{PolicyLayer, SharedKeyedLimiter, SharedPolicy};
use quorate::resilience::rate_limit::Quota;
use quorate::resilience::retry::{self, Class};
use tokio::net::{TcpListener, TcpSocket};
use tower::{Layer, ServiceExt};

/// The server: each address may make `burst` requests at once, and one more in each `interval`.
async fn serve(interval: Duration, burst: u32) -> SocketAddr {
    let limiter = SharedKeyedLimiter::new(Quota::new(1, interval, burst).unwrap(), 100_000).unwrap();
    let app = Router::new()
        .route("/", any(async || "hello"))
        .route("/other", get(async || "hello"))
        .route("/slow", any(async || StatusCode::GATEWAY_TIMEOUT))
        .layer(RateLimitLayer::by_address::<ConnectInfo<SocketAddr>>(limiter));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(
        axum::serve(listener, app.into_make_service_with_connect_info::<SocketAddr>()).into_future(),
    );
    address
}

/// The client. Returns the status, if there was a response, and the class of each result that was retried.
async fn call(method: Method, server: SocketAddr, path: &str) -> (Option<u16>, Vec<Class>) {
    let (policy, (sender, retried)) = (SharedPolicy::new("", Default::default()).unwrap(), mpsc::channel());
    policy.on_retry(move |retry| sender.send(retry.after.unwrap()).unwrap());
    let client = Client::builder(TokioExecutor::new()).build_http();
    let client = PolicyLayer::new(policy, HttpRules::new(retry::Config::default())).layer(client);
    let request = Request::builder().method(method).uri(format!("http://{server}{path}"));
    let response = client.oneshot(request.body(String::new()).unwrap()).await;
    (response.ok().map(|it| it.status().as_u16()), retried.try_iter().collect())
}

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test]
async fn routes_share_a_quota_and_a_long_pause_ends_the_call() {
    let server = serve(HOUR, 2).await;
    for (path, status) in [("/", 200), ("/other", 200), ("/", 429), ("/other", 429)] {
        assert_eq!(call(Method::GET, server, path).await, (Some(status), vec![]));
    }
}

#[tokio::test]
async fn a_client_that_obeys_retry_after_succeeds() {
    let second = Duration::from_secs(1);
    let server = serve(second, 1).await;
    // On a busy machine, a cell may be replenished between two calls.
    for _ in 0..100 {
        let (status, retried) = call(Method::POST, server, "/").await;
        assert_eq!(status, Some(200));
        if !retried.is_empty() {
            return assert_eq!(retried, [Class::Overloaded { retry_after: second }]);
        }
    }
    panic!("no call was limited");
}

#[tokio::test]
async fn a_post_is_repeated_only_if_it_was_not_sent() {
    let server = serve(HOUR, 9).await;
    assert_eq!(call(Method::GET, server, "/slow").await, (Some(504), vec![Class::Failed; 2]));
    assert_eq!(call(Method::POST, server, "/slow").await, (Some(504), vec![]));

    // This socket holds its port, but does not listen.
    let closed = TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    assert_eq!(call(Method::POST, closed.local_addr().unwrap(), "/").await, (None, vec![Class::NotSent; 2]));
}

#[tokio::test]
async fn a_server_without_connect_info_names_the_remedy() {
    let limiter = SharedKeyedLimiter::new(Quota::new(1, HOUR, 1).unwrap(), 1).unwrap();
    let layer = RateLimitLayer::by_address::<ConnectInfo<SocketAddr>>(limiter);
    let app = Router::new().route("/", get(async || "hello")).layer(layer);
    let (head, body) = app.oneshot(Request::new(String::new())).await.unwrap().into_parts();
    assert_eq!(head.status, StatusCode::INTERNAL_SERVER_ERROR);
    assert!(axum::body::to_bytes(body, 999).await.unwrap().ends_with(b"with_connect_info"));
}
