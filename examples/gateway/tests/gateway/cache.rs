//! The cache never serves one client's response to another.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, RwLock};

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
    let first = gateway.get("/a?q", "User-Agent: first\r\n").body;
    assert!(!first.contains("first") && !first.contains("127.0.0.1"), "{first}");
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
fn personal_and_unstorable_responses_are_not_shared() {
    let gateway = caching(&numbered());
    let headers = "Set-Cookie:a=b Vary:accept Cache-Control:public,Private Cache-Control:no-store \
        Cache-Control:no-cache Cache-Control:max-age=0 Expires:0";
    let paths = headers.split(' ').map(|header| format!("/?header={header}"));
    for path in paths.chain(["/missing".into(), "/large".into()]) {
        for client in ["first", "second"] {
            assert!(gateway.get(&path, &format!("User-Agent: {client}\r\n")).body.contains(client), "{path}");
        }
    }
}

#[test]
fn waiting_clients_share_a_load_but_never_a_cookie() {
    let gate = Arc::new(RwLock::new(()));
    let (closed, entrance) = (gate.write().unwrap(), Arc::clone(&gate));
    let backend = Backend::new(move |request, _| {
        drop(entrance.read());
        reply(200, if request.target() == "/own" { "Set-Cookie: a=b\r\n" } else { "" }, &request.head)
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
    assert_eq!(backend.count("/shared"), 1);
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
