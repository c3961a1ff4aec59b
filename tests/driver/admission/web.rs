//! The feature `http`, in tokio's virtual time. `examples/http_client` tests the layer in axum.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use quorate::driver::admission::http::{ClientKey, RateLimitLayer, classify, classify_error, retry_after};
use quorate::driver::admission::{CallError, SharedKeyedLimiter};
use quorate::resilience::policy::Refusal;
use quorate::resilience::retry::Class;
use quorate::resilience::{breaker, bulkhead, rate_limit};
use tokio::time::advance;
use tower_layer::Layer;
use tower_service::Service;

use super::tasks::run;
use super::{ms, quota};

struct Hello;

impl Service<Request<()>> for Hello {
    type Response = Response<String>;
    type Error = Infallible;
    type Future = Ready<Result<Response<String>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }
    fn call(&mut self, _: Request<()>) -> Self::Future {
        ready(Ok(Response::default()))
    }
}

fn limiter(max_keys: usize) -> SharedKeyedLimiter<ClientKey> {
    SharedKeyedLimiter::new(quota(2500, 1), max_keys).unwrap()
}

/// Sends a request with these lines of `X-Forwarded-For`. Returns the status, and `Retry-After` if there is one.
async fn get(layer: &RateLimitLayer, peer: &str, lines: &[&[u8]]) -> String {
    let mut request = Request::new(());
    if let Ok(peer) = peer.parse() {
        request.extensions_mut().insert(Arc::new(SocketAddr::new(peer, 1)));
    }
    for line in lines {
        request.headers_mut().append("x-forwarded-for", HeaderValue::from_bytes(line).unwrap());
    }
    let response = layer.layer(Hello).call(request).await.unwrap();
    let wait = response.headers().get("retry-after").map(|it| format!(" {}", it.to_str().unwrap()));
    format!("{}{}", response.status().as_u16(), wait.unwrap_or_default())
}

#[test]
fn each_address_has_a_quota_that_no_other_resets() {
    run(async {
        let layer = RateLimitLayer::by_address::<Arc<SocketAddr>>(limiter(3));
        for (peer, expected) in [
            ("192.0.2.1", "200"),
            ("::ffff:192.0.2.1", "429 3"),
            ("::ffff:192.0.2.2", "200"),
            ("2001:db8::1", "200"),
            ("2001:db8::2", "429 3"),
            ("2001:db8:0:1::1", "503 1"),
            ("192.0.2.1", "429 3"),
            ("unknown", "500"),
        ] {
            assert_eq!(get(&layer, peer, &[b"198.51.100.1"]).await, expected, "{peer}");
        }
        advance(ms(2499)).await;
        assert_eq!(get(&layer, "192.0.2.1", &[]).await, "429 1");
        advance(ms(1)).await;
        assert_eq!(
            [get(&layer, "192.0.2.1", &[]).await, get(&layer, "2001:db8:0:1::1", &[]).await],
            ["200"; 2]
        );
    });
}

#[test]
fn a_client_cannot_choose_its_forwarded_address() {
    let cases: [(&str, &[&[u8]], &str); 8] = [
        ("192.0.2.1", &[b"192.0.2.9"], "192.0.2.1"),
        ("10.0.0.1", &[], "10.0.0.1"),
        ("::ffff:10.0.0.1", &[b"192.0.2.9, 192.0.2.1"], "192.0.2.1"),
        ("10.0.0.1", &[b"192.0.2.9", b"192.0.2.1,10.0.0.2", b"10.0.0.3"], "192.0.2.1"),
        ("10.0.0.1", &[b"\xff, 192.0.2.1:4711"], "192.0.2.1"),
        ("10.0.0.1", &[b"[2001:db8::1]:4711"], "2001:db8::1"),
        ("10.0.0.1", &[b"[2001:db8::1]"], "2001:db8::1"),
        ("10.0.0.1", &[b"192.0.2.9, unknown, 10.0.0.2"], "10.0.0.2"),
    ];
    let is_proxy = |address| matches!(address, IpAddr::V4(address) if address.is_private());
    let behind = |limiter, header| {
        RateLimitLayer::behind_proxies::<Arc<SocketAddr>>(limiter, HeaderName::from_static(header), is_proxy)
    };
    run(async {
        for (peer, lines, client) in cases {
            let limiter = limiter(9);
            assert_eq!(get(&behind(limiter.clone(), "x-forwarded-for").unwrap(), peer, lines).await, "200");
            assert!(limiter.check(&ClientKey::address(client.parse().unwrap()), 1).is_err(), "{lines:?}");
        }
    });
    assert_eq!(behind(limiter(1), "forwarded").unwrap_err().field, "header");
}

#[test]
fn a_translated_address_is_its_ipv4_client() {
    let key = |text: &str| ClientKey::address(text.parse().unwrap());
    assert_eq!(key("64:ff9b::192.0.2.1"), key("192.0.2.1"));
    assert_ne!(key("64:ff9b::192.0.2.1"), key("64:ff9b::192.0.2.2"));
}

#[test]
fn names_have_their_own_keys() {
    assert_eq!(ClientKey::name("ada"), ClientKey::name(b"ada"));
    assert_ne!(ClientKey::name("ada"), ClientKey::name("adam"));
}

#[test]
fn retry_after_is_never_early_or_zero() {
    let waits = [ms(0), ms(1000), ms(1001), Duration::MAX];
    assert_eq!(waits.map(retry_after), [1, 1, 2, u64::MAX].map(HeaderValue::from));
}

#[test]
fn responses_have_their_classes() {
    let overloaded = |retry_after| Class::Overloaded { retry_after };
    for (status, pause, expected) in [
        (200, "5", Class::Succeeded),
        (304, "", Class::Succeeded),
        (404, "", Class::Permanent),
        (501, "", Class::Permanent),
        (408, "", Class::Failed),
        (500, "5", Class::Failed),
        (504, "", Class::Failed),
        (503, "", Class::Failed),
        (503, "5", Class::Failed),
        (503, "0", Class::Failed),
        (429, "5", overloaded(ms(5000))),
        (429, "", overloaded(ms(0))),
        (429, "1.5", overloaded(ms(1500))),
        (429, "120, 120", overloaded(ms(120_000))),
        (429, "inf", overloaded(ms(0))),
        (429, "-1", overloaded(ms(0))),
        (429, "99999999999999999999999", overloaded(Duration::MAX)),
        (429, "Sun, 06 Nov 1994 08:49:39 GMT", overloaded(ms(2000))),
        (429, "Sun, 06 Nov 1994 08:00:00 GMT", overloaded(ms(0))),
    ] {
        let mut headers = HeaderMap::new();
        headers.insert("date", HeaderValue::from_static("Sun, 06 Nov 1994 08:49:37 GMT"));
        if !pause.is_empty() {
            headers.insert("retry-after", HeaderValue::from_static(pause));
        }
        assert_eq!(classify(StatusCode::from_u16(status).unwrap(), &headers), expected, "{status} {pause}");
    }
}

#[test]
fn a_refused_connection_was_not_sent_but_a_reset_one_was() {
    let class = |error: CallError<io::Error>| classify_error(&*error.boxed());
    assert_eq!(class(CallError::Failed(io::ErrorKind::ConnectionRefused.into())), Class::NotSent);
    assert_eq!(class(CallError::Failed(io::ErrorKind::ConnectionReset.into())), Class::Failed);
    assert_eq!(class(CallError::TimedOut), Class::Failed);
    assert_eq!(class(CallError::Refused(Refusal::Full)), Class::Permanent);
}

#[test]
fn every_local_refusal_is_permanent_however_it_is_wrapped() {
    let errors: [&(dyn std::error::Error + 'static); 5] = [
        &CallError::<io::Error>::Refused(Refusal::Full),
        &io::Error::other(Refusal::Budget),
        &breaker::Refusal::ForcedOpen,
        &bulkhead::Full,
        &rate_limit::Refusal::TooManyKeys,
    ];
    assert_eq!(errors.map(classify_error), [Class::Permanent; 5]);
    let wrapped = io::Error::other(io::Error::from(io::ErrorKind::ConnectionRefused));
    assert_eq!(classify_error(&wrapped), Class::NotSent);
}

#[test]
fn nothing_was_sent_without_a_local_port() {
    assert_eq!(classify_error(&io::Error::from(io::ErrorKind::AddrNotAvailable)), Class::NotSent);
}

#[test]
fn the_ipv6_prefix_decides_who_shares_a_quota() {
    let layer = |bits| RateLimitLayer::by_address::<Arc<SocketAddr>>(limiter(9)).ipv6_prefix(bits);
    run(async {
        for (bits, first, second, expected) in [
            (56, "2001:db8::1", "2001:db8:0:ff::1", "429 3"),
            (56, "2001:db8::1", "2001:db8:0:100::1", "200"),
            (128, "2001:db8::1", "2001:db8::", "200"),
            (1, "::ffff:192.0.2.1", "::ffff:192.0.2.2", "200"),
        ] {
            let layer = layer(bits).unwrap();
            assert_eq!(get(&layer, first, &[]).await, "200");
            assert_eq!(get(&layer, second, &[]).await, expected, "{second}/{bits}");
        }
    });
    let named = RateLimitLayer::new(limiter(1), |_| Ok(ClientKey::name("ada")));
    for refused in [layer(0), layer(129), named.ipv6_prefix(56)] {
        assert_eq!(refused.unwrap_err().field, "ipv6_prefix");
    }
}
