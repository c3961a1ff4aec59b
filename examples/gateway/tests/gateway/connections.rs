//! The connections of clients: the limit of open files, and refusals that reach the client.

use std::io::{BufRead, ErrorKind, Write};
use std::sync::Barrier;
use std::time::Duration;

use example_support::TIMEOUT;

use crate::fixture::*;

const GET: &str = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";
const PATIENT: &str = "[requests]\nhead_timeout = '1h'";

#[test]
fn the_soft_limit_of_open_files_is_raised() {
    const CLIENTS: usize = 50;
    let all = Barrier::new(CLIENTS);
    let backend = Backend::new(move |_, _| {
        all.wait();
        reply(200, "", "")
    });
    let gateway = Gateway::start_after("ulimit -S -n 64", &[&upstream(&[&backend.address]), &route("/", "")]);
    for mut client in [GET; CLIENTS].map(|request| gateway.open(request)) {
        assert_eq!(response(&mut client).status(), 200);
    }
}

#[test]
fn clients_beyond_the_hard_limit_wait() {
    let servers = upstream(&[&Backend::echo().address]);
    let gateway = Gateway::start_after("ulimit -n 140", &[PATIENT, &servers, &route("/", "")]);
    assert!(gateway.processes.log("gateway").contains("max_connections is lowered to 6"));
    let mut served = Vec::from([GET; 135].map(|request| gateway.open(request)));
    let mut waiting = served.split_off(6);
    for client in &mut served {
        assert_eq!(response(client).status(), 200);
    }

    // A slow machine cannot fail this check, because it can only delay a response that must not arrive.
    let seventh = &mut waiting[0];
    seventh.get_ref().set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    assert_eq!(seventh.fill_buf().map(<[u8]>::len).map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));
    seventh.get_ref().set_read_timeout(Some(TIMEOUT)).unwrap();

    // Each client that closes its connection lets the gateway accept the next one.
    drop(served.pop());
    for mut client in waiting {
        assert_eq!(response(&mut client).status(), 200);
    }
}

#[test]
fn a_lack_of_descriptors_is_no_failure_of_the_upstream() {
    // Each connection to this server stays open, because no other request can reuse it.
    let backend = Backend::new(|_, _| reply(200, "Keep-Alive: timeout=120\r\n", ""));
    let mut file = PATIENT.to_owned();
    for number in 0..40 {
        let tables = upstream(&[&backend.address]) + "breaker = { failures = 1, open_for = '1h' }\n";
        let tables = tables + &route(&format!("/{number}"), "");
        file += &format!("\n{tables}")
            .replace(".u]", &format!(".u{number}]"))
            .replace("'u'", &format!("'u{number}'"));
    }
    let gateway = Gateway::start_after("ulimit -n 32", &[&file]);
    let mut client = gateway.open("");
    let mut get = |number| {
        write(&mut client, &format!("GET /{number} HTTP/1.1\r\nHost: a\r\n\r\n"));
        response(&mut client)
    };
    let first_failure = (0..40).find(|number| get(*number).status() != 200).unwrap();
    // An open breaker would give another reason.
    assert!(get(first_failure).body.contains("limit of open files"));
}

#[test]
fn a_client_that_uploads_before_it_reads_gets_the_refusal() {
    let servers = upstream(&[&Backend::echo().address]);
    let gateway = Gateway::start(&[&servers, &route("/", ""), &route("/private", "roles = ['*']")]);
    let body = vec![b'x'; 20 << 20];
    let length = format!("Content-Length: {}\r\n", body.len());
    let large_head = format!("{length}X: {}\r\n", "x".repeat(20_000));
    for (path, headers, status) in [("/private", &length, 401), ("/", &length, 413), ("/", &large_head, 431)]
    {
        let mut client = gateway.open(&format!("POST {path} HTTP/1.1\r\nHost: a\r\n{headers}\r\n"));
        client.get_mut().write_all(&body).unwrap();
        assert_eq!(response(&mut client).status(), status);
    }
}

#[test]
fn a_refusal_names_its_limit() {
    let gateway = Gateway::start(&[&upstream(&[&Backend::echo().address]), &route("/", "")]);
    // `Host` is one more.
    assert_eq!(gateway.get("/", &"X: x\r\n".repeat(99)).status(), 200);
    let refused = gateway.get("/", &"X: x\r\n".repeat(100));
    assert_eq!((refused.status(), refused.body.as_str()), (431, "send at most 100 headers\n"));
    assert!(gateway.send("POST", "/", "Content-Length: 99999999\r\n").body.contains("max_body_bytes"));
}
