//! Retries, health, the breaker, streaming, and requests that are too large or too slow.

use std::io::Write;
use std::net::TcpStream;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use example_support::wait;

use crate::fixture::*;

const SMALL_POST: &str = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nhi";
const UPLOAD: &str = "POST /up HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n";

fn before(backend: &Backend, more: &str) -> Gateway {
    Gateway::start(&[&upstream(&[&backend.address]), more, &route("/", "")])
}

/// A backend that closes each connection while its flag is off.
fn switched() -> (Backend, Arc<AtomicBool>) {
    let is_up = Arc::new(AtomicBool::new(true));
    let flag = Arc::clone(&is_up);
    (Backend::new(move |_, _| reply(200, "", "").filter(|_| flag.load(Relaxed))), is_up)
}

#[test]
fn the_demo_moves_traffic_without_a_failure() {
    let output = Command::new(PROGRAM).arg("demo").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    let b = |row| text.lines().nth(row).unwrap().split_whitespace().nth_back(2).unwrap();
    assert!(b(2) != "0" && b(4) == "0", "{text}");
}

#[test]
fn only_idempotent_requests_without_a_body_are_repeated() {
    let backend = Backend::new(|request, socket| {
        if request.header("content-length") == Some("2") {
            read_until(socket, "\r\n");
        }
        match request.target().rsplit('/').next() {
            Some("504") => reply(504, "", ""),
            Some("503") => reply(503, "Retry-After: 5\r\n", ""),
            _ => None,
        }
    });
    let gateway = before(&backend, "breaker = { failures = 100 }");
    let body = "Content-Length: 2\r\n\r\n";
    for (method, rest, attempts) in [("GET", "", 3), ("DELETE", "", 3), ("POST", "", 1), ("PUT", body, 1)] {
        for status in [504, 503, 502] {
            let path = format!("/{method}/{status}");
            assert_eq!(
                (gateway.send(method, &path, rest).status(), backend.count(&path)),
                (status, attempts)
            );
        }
    }
}

#[test]
fn a_request_that_was_not_sent_moves_with_its_body() {
    // A bound socket that does not listen refuses connections, and no other process can take its port.
    let dead = tokio::net::TcpSocket::new_v4().unwrap();
    dead.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let (dead, backend) = (dead.local_addr().unwrap().to_string(), Backend::echo());
    let gateway = Gateway::start(&[&upstream(&[&dead, &backend.address]), &route("/", "")]);
    wait("the ejection", || {
        assert!(
            gateway.raw("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nhi").body.ends_with("hi")
        );
        gateway
            .has_metric(&format!(r#"gateway_server_eligible{{server="{dead}",upstream="u"}} 0"#))
            .then_some(())
    });
}

#[test]
fn checks_remove_and_restore_a_server() {
    let ((sick, is_up), healthy) = (switched(), Backend::echo());
    let health = "health = { path = '/health', interval = '10ms', timeout = '1m' }";
    let gateway = Gateway::start(&[&upstream(&[&sick.address, &healthy.address]), health, &route("/", "")]);
    for (up, requests) in [(false, 0), (true, 2)] {
        is_up.store(up, Relaxed);
        let line =
            format!(r#"gateway_server_eligible{{server="{}",upstream="u"}} {}"#, sick.address, u8::from(up));
        wait("the checks", || gateway.has_metric(&line).then_some(()));
        assert_eq!([(); 4].map(|()| gateway.get("/", "").status()), [200; 4]);
        assert_eq!(sick.count("/"), requests);
    }
}

#[test]
fn the_breaker_opens_survives_a_reload_and_closes() {
    let (backend, is_up) = switched();
    let file = |time| {
        format!(
            "{}breaker = {{ failures = 2, open_for = '{time}' }}\n{}",
            upstream(&[&backend.address]),
            route("/", "")
        )
    };
    let gateway = Gateway::start(&[&file("1h")]);
    is_up.store(false, Relaxed);
    let is_refused = || gateway.get("/", "").header("retry-after").is_some();
    assert_eq!(([(); 3].map(|()| is_refused()), backend.count("/")), ([false, false, true], 6));
    gateway.reload(&["# The table moves to another line.", &file("1h")]);
    assert!(is_refused() && gateway.has_metric(r#"gateway_breaker_open{upstream="u"} 1"#));
    gateway.reload(&[&file("200ms")]);
    wait("the breaker to open", || is_refused().then_some(()));
    is_up.store(true, Relaxed);
    wait("the breaker to close", || (gateway.get("/", "").status() == 200).then_some(()));
}

#[test]
fn a_silent_server_times_out() {
    let backend = Backend::new(|_, socket| read_until(socket, "never"));
    assert_eq!(before(&backend, "timeout = '50ms'").get("/", "").status(), 504);
}

#[test]
fn bodies_stream_both_ways_even_during_shutdown() {
    let backend = Backend::new(|_, socket| {
        read_until(socket, "ping")?;
        write(socket, "HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\npong");
        read_until(socket, "0\r\n\r\n").map(|_| "done".to_owned())
    });
    let gateway = before(&backend, "");
    let mut client = gateway.open(&format!("{UPLOAD}4\r\nping\r\n"));
    read_until(&mut client, "pong").unwrap();
    gateway.processes.signal("gateway", "TERM").unwrap();
    write(&mut client, "0\r\n\r\n");
    assert_eq!(rest(&mut client), b"done");
    assert!(wait("the exit", || gateway.processes.check().err()).contains("exit status: 0"));
}

#[test]
fn oversized_and_slow_requests_do_not_open_the_breaker() {
    let backend = Backend::new(|request, socket| match request.target() {
        "/up" => read_until(socket, "never"),
        "/impatient" => None,
        _ => reply(200, "", ""),
    });
    let limits = "[requests]\nmax_head_bytes = 1000\nmax_body_bytes = 1000\nbody_timeout = '2s'";
    let gateway = before(&backend, &format!("breaker = {{ failures = 1 }}\n{limits}"));
    let large = "x".repeat(1001);
    assert_eq!(gateway.get("/", &format!("X: {large}\r\n")).status(), 431);
    assert_eq!(gateway.send("POST", "/", "Content-Length: 1001\r\n").status(), 413);
    assert_eq!(gateway.raw(&format!("{UPLOAD}3e9\r\n{large}")).status(), 413);
    assert_eq!(gateway.send("POST", "/impatient", "Content-Length: 5\r\n").status(), 502);

    let mut dripping = gateway.open(UPLOAD);
    let mut writer = dripping.get_ref().try_clone().unwrap();
    std::thread::spawn(move || wait("the end of the upload", || writer.write_all(b"1\r\nx\r\n").err()));
    assert_eq!(response(&mut dripping).status(), 408);
    assert_eq!(gateway.get("/", "").status(), 200);
}

#[test]
fn a_slow_head_closes_the_connection() {
    let gateway = before(&Backend::echo(), "[requests]\nhead_timeout = '50ms'");
    assert_eq!(rest(&mut gateway.open("GET / HTTP/1.1\r\nHost")), b"");
}

#[test]
fn a_response_that_stalls_at_either_end_is_cut() {
    let was_cut = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&was_cut);
    let backend = Backend::new(move |request, socket| {
        write(socket, "HTTP/1.1 200 OK\r\nContent-Length: 1073741824\r\n\r\n");
        if request.target() == "/unread" {
            let stream: &mut TcpStream = socket.get_mut();
            flag.store((0..1 << 14).any(|_| stream.write_all(&[0; 1 << 16]).is_err()), Relaxed);
        }
        read_until(socket, "never")
    });
    let gateway = before(&backend, "[requests]\nstall_timeout = '300ms'");
    assert!(rest(&mut gateway.open("GET / HTTP/1.1\r\nHost: a\r\n\r\n")).starts_with(b"HTTP/1.1 200"));
    let _idle_reader = gateway.open("GET /unread HTTP/1.1\r\nHost: a\r\n\r\n");
    wait("the cut", || was_cut.load(Relaxed).then_some(()));
}

fn is_ejected(gateway: &Gateway, backend: &Backend) -> bool {
    gateway.has_metric(&format!(r#"gateway_server_eligible{{server="{}",upstream="u"}} 0"#, backend.address))
}

#[test]
fn a_server_that_answers_500_is_ejected() {
    let (sick, healthy) = (Backend::new(|_, _| reply(500, "", "")), Backend::echo());
    let gateway = Gateway::start(&[&upstream(&[&sick.address, &healthy.address]), &route("/", "")]);
    wait("the ejection", || {
        (gateway.get("/", "").status() == 500 && is_ejected(&gateway, &sick)).then_some(())
    });
}

#[test]
fn a_hung_server_is_ejected_by_clients_that_leave() {
    eject_by_leaving("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
    eject_by_leaving(SMALL_POST);
}

fn eject_by_leaving(request: &str) {
    let (hung, healthy) = (Backend::new(|_, socket| read_until(socket, "never")), Backend::echo());
    let servers = upstream(&[&hung.address, &healthy.address]);
    let gateway = Gateway::start(&[&servers, "hang_after = '1ms'\ntimeout = '1h'", &route("/", "")]);
    // Each client stays until the next poll.
    let mut client = None;
    wait("the ejection", || {
        client.replace(gateway.open(request));
        is_ejected(&gateway, &hung).then_some(())
    });
}

#[test]
fn one_failing_path_does_not_open_the_breaker() {
    let backend = Backend::new(|request, _| reply(request.target()[1..].parse().unwrap(), "", ""));
    let gateway = before(&backend, "breaker = { failures = 1, open_for = '1h' }");
    assert_eq!(["/503", "/500", "/200"].map(|path| gateway.get(path, "").status()), [503, 500, 200]);
}

#[test]
fn a_slow_upload_does_not_block_a_half_open_breaker() {
    let backend = Backend::new(|request, socket| match request.target() {
        "/up" => read_until(socket, "never"),
        "/crash" => None,
        _ => reply(200, "", ""),
    });
    let gateway = before(&backend, "breaker = { failures = 1, open_for = '1ms' }");
    assert_eq!(gateway.get("/crash", "").status(), 502);
    wait("half-open", || gateway.has_metric(r#"gateway_breaker_open{upstream="u"} 0"#).then_some(()));
    let _upload = gateway.open(&format!("{UPLOAD}1\r\nx\r\n"));
    wait("the upload", || (backend.count("/up") == 1).then_some(()));
    assert_eq!(gateway.get("/", "").status(), 200);
}

#[test]
fn a_long_poll_does_not_block_a_half_open_breaker() {
    let backend = Backend::new(|request, socket| match request.target() {
        "/poll" => read_until(socket, "never"),
        "/crash" => None,
        _ => reply(200, "", ""),
    });
    let gateway = before(&backend, "timeout = '1h'\nbreaker = { failures = 1, open_for = '1ms' }");
    assert_eq!(gateway.get("/crash", "").status(), 502);
    wait("half-open", || gateway.has_metric(r#"gateway_breaker_open{upstream="u"} 0"#).then_some(()));
    let _poll = gateway.open("GET /poll HTTP/1.1\r\nHost: a\r\n\r\n");
    wait("the poll", || (backend.count("/poll") == 1).then_some(()));
    wait("another request", || (gateway.get("/", "").status() == 200).then_some(()));
}

#[test]
fn a_standby_takes_over_from_two_dead_servers() {
    let [first, second] = [(); 2].map(|()| Backend::new(|_, _| None).address);
    let standby = Backend::echo().address;
    let servers = upstream(&[&first, &second, &standby]).replace("' }]", "', priority = 1 }]");
    let gateway =
        Gateway::start(&[&servers, "breaker = { failures = 20, open_for = '1d' }", &route("/", "")]);
    assert!((0..20).any(|_| gateway.get("/", "").status() == 200));
}

#[test]
fn a_connection_is_reused_only_within_its_idle_time() {
    for (seconds, is_reused) in [(0, false), (100, true)] {
        let backend = Backend::new(move |_, socket| {
            let connection = socket.get_ref().peer_addr().ok()?.to_string();
            reply(200, &format!("Keep-Alive: max=100, timeout={seconds}\r\n"), &connection)
        });
        let gateway = before(&backend, "");
        let connections = [(); 10].map(|()| gateway.send("POST", "/", "").body);
        assert_eq!(connections.windows(2).any(|pair| pair[0] == pair[1]), is_reused);
    }
}

#[test]
fn closed_long_polls_eject_only_a_server_that_hangs() {
    let hung = Backend::new(|_, socket| read_until(socket, "never"));
    let healthy = Backend::new(|request, socket| match request.target() {
        "/poll" => read_until(socket, "never"),
        _ => reply(501, "", ""),
    });
    // With two more servers, the ceiling on ejections does not protect the healthy one.
    let [third, fourth] = [(); 2].map(|()| Backend::echo().address);
    let servers = upstream(&[&hung.address, &healthy.address, &third, &fourth]);
    let gateway = Gateway::start(&[&servers, "timeout = '1h'", &route("/", "")]);
    let mut clients = Vec::new();
    wait("the ejection", || {
        clients.push((Instant::now(), gateway.open("GET /poll HTTP/1.1\r\nHost: a\r\n\r\n")));
        clients.retain(|(began, _)| began.elapsed() < Duration::from_millis(700));
        assert!(!is_ejected(&gateway, &healthy));
        (is_ejected(&gateway, &hung) && healthy.count("*") > 5).then_some(())
    });
}

#[test]
fn round_robin_gives_a_canary_its_weight() {
    let [canary, main] = [(); 2].map(|()| Backend::echo());
    let servers = upstream(&[&canary.address, &main.address]).replace("' }]", "', weight = 9 }]");
    let gateway = Gateway::start(&[&servers, &route("/", "")]);
    assert_eq!([(); 20].map(|()| gateway.get("/", "").status()), [200; 20]);
    assert_eq!((canary.count("/"), main.count("/")), (2, 18));
}

#[test]
fn a_fast_404_attracts_no_requests() {
    let empty = Backend::new(|_, _| reply(404, "", ""));
    let slow = Backend::new(|_, _| {
        std::thread::sleep(Duration::from_millis(20));
        reply(200, "", "")
    });
    let by_speed = upstream(&[&empty.address, &slow.address]).replace("round_robin", "peak_ewma");
    let gateway = Gateway::start(&[&by_speed, &route("/", "")]);
    let served = (0..200).filter(|_| gateway.get("/", "").status() == 200).count();
    assert!(served >= 60, "the sound server has answered {served} of 200 requests");
}

#[test]
fn a_503_is_passed_on_if_its_retries_get_no_response() {
    let has_answered = AtomicBool::new(false);
    let backend = Backend::new(move |request, _| match request.target() {
        "/search" => reply(503, "", "no index").filter(|_| !has_answered.swap(true, Relaxed)),
        _ => reply(200, "", ""),
    });
    let gateway = before(&backend, "breaker = { failures = 1, open_for = '1h' }");
    let answer = gateway.get("/search", "");
    assert_eq!((answer.status(), answer.body.as_str()), (503, "no index"));
    assert_eq!(backend.count("/search"), 3);
    assert_eq!(gateway.get("/", "").status(), 200);
}

#[test]
fn an_ejected_server_receives_retries_unless_it_hangs() {
    for (hangs, timeout) in [(true, "timeout = '300ms'"), (false, "")] {
        let sick = Backend::new(move |_, socket| if hangs { read_until(socket, "never") } else { None });
        let other = Backend::new(|request, _| reply(request.target()[1..].parse().unwrap(), "", ""));
        let gateway =
            Gateway::start(&[&upstream(&[&sick.address, &other.address]), timeout, &route("/", "")]);
        wait("the ejection", || {
            gateway.get("/200", "");
            is_ejected(&gateway, &sick).then_some(())
        });
        gateway.get("/503", "");
        assert_eq!(sick.count("/503"), usize::from(!hangs));
    }
}

#[test]
fn the_timeout_starts_when_the_body_ends() {
    let backend = Backend::new(|_, socket| read_until(socket, "never"));
    let timeout = Duration::from_millis(50);
    let gateway = before(&backend, &format!("timeout = '{timeout:?}'\n[requests]\nbody_timeout = '1h'"));
    assert_eq!(gateway.raw(SMALL_POST).status(), 504);

    let mut slow = gateway.open(&format!("{UPLOAD}1\r\nx\r\n"));
    std::thread::sleep(4 * timeout);
    let ended = Instant::now();
    write(&mut slow, "0\r\n\r\n");
    assert_eq!(response(&mut slow).status(), 504);
    assert!(ended.elapsed() >= timeout);
}
