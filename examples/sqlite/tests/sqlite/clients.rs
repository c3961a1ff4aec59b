//! Which clients a node serves, and its limits.

use std::fs;
use std::io::{self, Write};
use std::net::TcpStream;

use crate::processes::{Cluster, output, send};

/// The only node of its cluster.
const NODE: u16 = 4;

fn created() -> Cluster {
    let cluster = Cluster::without_nodes();
    cluster.operate(&["init"], NODE).unwrap();
    cluster
}

fn started() -> Cluster {
    let cluster = created();
    cluster.start_node(NODE);
    assert_eq!(cluster.balance(NODE, "ada"), 0);
    cluster
}

/// Writes `text` into a file, and returns the option that names it.
fn password_option(cluster: &Cluster, name: &str, text: &str) -> String {
    let file = cluster.root.path().join(name);
    fs::write(&file, text).unwrap();
    format!("--password-file={}", file.display())
}

/// No host has this address, which is reserved for documentation, and the node has no store. So no run can
/// serve anybody.
#[test]
fn a_port_beyond_loopback_needs_a_password_or_insecure() {
    let cluster = Cluster::without_nodes();
    let error = |options: &[&str]| {
        cluster.operate(&[&["run", "--client=192.0.2.1:7101"], options].concat(), NODE).unwrap_err()
    };
    let refusal = error(&[]);
    assert!(refusal.contains("--password-file") && refusal.contains("--insecure"), "{refusal}");
    assert!(!refusal.contains("cannot listen"), "{refusal}");

    let refusal = error(&[&password_option(&cluster, "password", "sesame")]);
    assert!(refusal.contains("could act as a node"), "{refusal}");
    let refusal = error(&[&password_option(&cluster, "empty", "\n")]);
    assert!(refusal.contains("one line of text"), "{refusal}");
}

#[test]
fn only_a_client_with_the_password_is_served() {
    let cluster = created();
    let secret = cluster.root.path().join("secret").display().to_string();
    output(&["secret", &secret]).unwrap();
    let password = password_option(&cluster, "password", "\u{feff}open sesame\r\n");
    cluster.start_node_with(NODE, &[&password, "--secret-file", &secret]);
    let port = cluster.client_port(NODE);
    let address = format!("127.0.0.1:{port}");
    let balance = || output(&["send", &password, &address, "balance ada"]).filter(|it| it.starts_with("ok"));
    cluster.processes.wait("a read", balance).unwrap();

    for first_line in ["", "password \n", "password open\n", "password open sesame!\n"] {
        let answer = send(port, &format!("{first_line}transfer bank ada 5 gift"));
        assert!(answer.starts_with("denied"), "{first_line:?}: {answer}");
    }
    assert_eq!(cluster.processes.wait("a read", balance).unwrap(), "ok 0\n");
}

#[test]
fn idle_clients_are_limited_in_number_and_time() {
    let cluster = started();
    let port = cluster.client_port(NODE);
    let connect = || TcpStream::connect(("127.0.0.1", port)).unwrap();
    let mut idle: Vec<_> = (0..140).map(|_| connect()).collect();
    idle[0].write_all(b"transfer bank ada 1").unwrap();
    let answers: Vec<_> = idle.iter().map(|client| io::read_to_string(client).unwrap()).collect();
    assert_eq!(answers[0], "invalid: send the whole request within 10 s\n");
    let served = answers.iter().filter(|answer| **answer == answers[0]).count();
    let rejected = answers.iter().filter(|answer| answer.contains("clients at a time")).count();
    assert!(served <= 128 && served + rejected == 140, "{answers:?}");
    assert_eq!(cluster.balance(NODE, "ada"), 0);
}

#[test]
fn a_request_that_is_too_large_learns_the_limit() {
    let cluster = started();
    let request = |bytes: usize| format!("balance {}", "a".repeat(bytes - "balance \n".len()));
    let ask = |bytes| send(cluster.client_port(NODE), &request(bytes));
    cluster.processes.wait("the largest request", || (ask(512 << 10) == "ok 0\n").then_some(())).unwrap();
    for bytes in [(512 << 10) + 1, 8 << 20] {
        assert_eq!(ask(bytes), "invalid: a request has at most 512 KiB\n");
    }
}
