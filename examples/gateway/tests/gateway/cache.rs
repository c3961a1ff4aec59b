//! The cache drops no client's response, and never serves a private response to another client.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use example_support::wait;

use crate::fixture::*;

/// Answers with a serial number and the request, and with the header that the query names.
fn numbered() -> Backend {
    let serial = AtomicUsize::new(0);
    Backend::new(move |request, _| {
        let header = request.target().split_once("?header=").map(|(_, header)| format!("{header}\r\n"));
        let status = if request.target() == "/missing" { 404 } else { 200 };
        let padding = " ".repeat(if request.target() == "/large" { 1 << 20 } else { 0 });
        let body = format!("{} {}{padding}", serial.fetch_add(1, Relaxed), request.head);
        reply(status, &header.unwrap_or_default(), &body)
    })
}

fn caching(backend: &Backend) -> Gateway {
    Gateway::start(&[&upstream(&[&backend.address]), &route("/", "cache = '1h'")])
}

#[test]
fn the_key_is_host_normal_path_and_query() {
    let gateway = caching(&numbered());
    let first = gateway.get("/a?q", "").body;
    let get = |target, host| gateway.raw(&format!("GET {target} HTTP/1.1\r\nHost: {host}\r\n\r\n")).body;
    assert_eq!(get("/x/../%61?q", "A.test"), first);
    for (target, host) in [("/a?r", "a.test"), ("/b?q", "a.test"), ("/a?q", "b.test"), ("/a?q", "a.test:81")]
    {
        assert_ne!(get(target, host), first, "{target} {host}");
    }
}

#[test]
fn a_request_with_any_credential_bypasses_the_cache() {
    let gateway = caching(&numbered());
    for name in ["Authorization", "Cookie", "X-Api-Key", "X-Unknown-Token"] {
        let (path, credential) = (format!("/{name}"), format!("{name}: secret\r\n"));
        let own = gateway.get(&path, &credential).body;
        let shared = gateway.get(&path, "").body;
        assert!(shared != own && !shared.contains("secret"), "{name}");
        assert_ne!(gateway.get(&path, &credential).body, shared, "{name}");
        assert_eq!(gateway.get(&path, "").body, shared, "{name}");
    }
}

#[test]
fn an_unstorable_response_takes_one_request_of_its_client() {
    let backend = numbered();
    let gateway = caching(&backend);
    let headers = "Set-Cookie:a=b Vary:accept Cache-Control:public,Private Cache-Control:no-store \
        Cache-Control:no-cache Cache-Control:max-age=0 Expires:0";
    let paths = headers.split(' ').map(|header| format!("/?header={header}"));
    for path in paths.chain(["/missing".into(), "/large".into()]) {
        for (before, client) in ["first", "first", "second"].into_iter().enumerate() {
            let body = gateway.get(&path, &format!("User-Agent: {client}\r\n")).body;
            assert!(body.contains(client) && body.contains("x-forwarded-for: 127.0.0.1"), "{path}");
            assert_eq!(backend.count(&path), before + 1, "{path}");
        }
    }
}

/// Whether the second of two equal requests receives the first response, which has these headers.
fn is_reused(headers: &str) -> bool {
    let serial = AtomicUsize::new(0);
    let headers = format!("{headers}\r\n");
    let gateway =
        caching(&Backend::new(move |_, _| reply(200, &headers, &serial.fetch_add(1, Relaxed).to_string())));
    let first = gateway.get("/", "").body;
    gateway.get("/", "").body == first
}

#[test]
fn cdn_cache_control_restricts_the_cache() {
    let with = |value| format!("Cache-Control: public, max-age=3600\r\nCDN-Cache-Control: {value}");
    for value in [
        "private",
        "no-store",
        "no-cache",
        "max-age=0",
        "a=1, no-store;b=2",
        "a\r\nCDN-Cache-Control: private=?1",
    ] {
        assert!(!is_reused(&with(value)), "{value}");
    }
    assert!(is_reused(&with("unknown, max-age=3600")));
    assert!(!is_reused("Cache-Control: private\r\nCDN-Cache-Control: public, max-age=3600"));
}

#[test]
fn s_maxage_overrides_max_age() {
    for (value, expected) in [
        ("max-age=0, s-maxage=3600", true),
        ("s-maxage=3600\r\nCache-Control: max-age=0", true),
        ("max-age=3600, s-maxage=0", false),
        ("max-age=0, s-maxage=3600, private", false),
        ("max-age=0, note=\"a, s-maxage=3600, b\"", false),
    ] {
        assert_eq!(is_reused(&format!("Cache-Control: {value}")), expected, "{value}");
    }
}

#[test]
fn the_first_age_counts_against_max_age() {
    for (age, expected) in [("7200, 1", false), ("99999999999", false), ("1, 7200", true)] {
        assert_eq!(is_reused(&format!("Cache-Control: max-age=3600\r\nAge: {age}")), expected, "{age}");
    }
}

#[test]
fn the_time_in_transit_counts_against_max_age() {
    let backend = Backend::new(|_, _| {
        std::thread::sleep(Duration::from_secs(2));
        reply(200, "Cache-Control: max-age=2\r\n", "")
    });
    let gateway = caching(&backend);
    for requests in 1..=2 {
        gateway.get("/", "");
        assert_eq!(backend.count("/"), requests);
    }
}

#[test]
fn a_varying_response_answers_only_its_own_request() {
    for (vary, expected) in [("Accept-Language", "fr"), ("*", "fr"), ("Accept-Encoding, Origin", "any")] {
        let serial = AtomicUsize::new(0);
        let gateway = caching(&Backend::new(move |request, _| {
            let is_first = serial.fetch_add(1, Relaxed) == 0;
            let header = if is_first { String::new() } else { format!("Vary: {vary}\r\n") };
            reply(200, &header, request.header("accept-language").unwrap_or("any"))
        }));
        assert_eq!(gateway.get("/", "Accept-Language: de\r\n").body, "de");
        assert_eq!(gateway.get("/", "Accept-Language: fr\r\nAccept-Encoding: gzip\r\n").body, expected);
    }
}

#[test]
fn only_a_public_response_passes_from_client_to_client() {
    let backend = numbered();
    let gateway = caching(&backend);
    for path in ["/unmarked", "/?header=Cache-Control:max-age=3600"] {
        let get = |client| gateway.get(path, &format!("User-Agent: {client}\r\n")).body;
        assert!(get("first").contains("first"), "{path}");
        let shared = get("second");
        assert!(!shared.contains("user-agent") && !shared.contains("127.0.0.1"), "{shared}");
        assert_eq!((get("third"), backend.count(path)), (shared.clone(), 2));
        // A write ends both entries.
        gateway.send("DELETE", path, "");
        assert!(get("first").contains("first"), "{path}");
        assert_ne!(get("second"), shared);
    }
    for path in ["/?header=Cache-Control:public", "/?header=Cache-Control:s-maxage=3600"] {
        let first = gateway.get(path, "User-Agent: first\r\n").body;
        assert_eq!(gateway.get(path, "User-Agent: second\r\n").body, first);
    }
}

#[test]
fn an_upstream_still_decides_which_clients_it_admits() {
    let gateway = caching(&Backend::new(|request, _| {
        let is_admitted = request.header("user-agent").is_some_and(|name| name.starts_with("staff"));
        reply(if is_admitted { 200 } else { 403 }, "Cache-Control: max-age=3600\r\n", "")
    }));
    for (client, status) in [("staff-1", 200), ("staff-2", 200), ("guest", 403)] {
        assert_eq!(gateway.get("/", &format!("User-Agent: {client}\r\n")).status(), status, "{client}");
    }
}

#[test]
fn a_stream_reaches_its_client_from_the_first_chunk() {
    for header in ["Cache-Control: no-store", "Cache-Control: public"] {
        // The first size is stored if the machine is fast enough. The second is too large.
        for size in [1, 1 << 21] {
            let gate = Arc::new(RwLock::new(()));
            let closed = gate.write().unwrap();
            let entrance = Arc::clone(&gate);
            let backend = Backend::new(move |_, socket| {
                write(
                    socket,
                    &format!("HTTP/1.1 200 X\r\n{header}\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n<\r\n"),
                );
                drop(entrance.read());
                Some(format!("{size:x}\r\n{}\r\n0\r\n\r\n", "~".repeat(size)))
            });
            let gateway = caching(&backend);
            let mut client = gateway.open("GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
            read_until(&mut client, "<").unwrap();
            drop(closed);
            let chunks = String::from_utf8(rest(&mut client)).unwrap();
            assert!(chunks.ends_with("\r\n0\r\n\r\n"), "{header}");
            assert_eq!((chunks.matches('~').count(), backend.count("/")), (size, 1), "{header}");
        }
    }
}

#[test]
fn a_broken_body_is_neither_completed_nor_stored() {
    let backend = Backend::new(|_, socket| {
        write(socket, "HTTP/1.1 200 X\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n");
        None
    });
    let gateway = caching(&backend);
    for requests in 1..=2 {
        let received = rest(&mut gateway.open("GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"));
        assert!(!received.ends_with(b"\r\n0\r\n\r\n"));
        assert_eq!(backend.count("/"), requests);
    }
}

#[test]
fn waiting_clients_share_a_load_but_never_a_cookie() {
    let gate = Arc::new(RwLock::new(()));
    let (closed, entrance) = (gate.write().unwrap(), Arc::clone(&gate));
    let backend = Backend::new(move |request, _| {
        drop(entrance.read());
        let cookie = if request.target() == "/own" { "Set-Cookie: a=b\r\n" } else { "" };
        reply(200, &format!("Cache-Control: public\r\n{cookie}"), &request.head)
    });
    let gateway = caching(&backend);
    let open = |path, n| gateway.open(&format!("GET {path} HTTP/1.1\r\nHost: a\r\nUser-Agent: c{n}\r\n\r\n"));
    let clients: Vec<_> = (0..8).map(|n| (n, open("/shared", n), open("/own", n))).collect();
    wait("both loads", || (backend.count("/shared") > 0 && backend.count("/own") > 0).then_some(()));
    drop(closed);
    for (n, mut shared, mut own) in clients {
        assert!(response(&mut shared).header("age").is_some());
        assert!(response(&mut own).body.contains(&format!("user-agent: c{n}")));
    }
    assert_eq!((backend.count("/shared"), backend.count("/own")), (1, 8));
}

#[test]
fn a_write_or_max_age_ends_an_entry() {
    let gateway = caching(&numbered());
    let before = gateway.get("/a", "").body;
    gateway.send("DELETE", "/a", "");
    assert_ne!(gateway.get("/a", "").body, before);
    let short = || gateway.get("/?header=Cache-Control:max-age=1", "").body;
    let first = short();
    wait("the expiry", || (short() != first).then_some(()));
}
