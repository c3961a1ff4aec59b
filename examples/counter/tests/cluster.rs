//! Three processes of the program, and the guide that shows it.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "processes run in real time")]

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Repeats a request as long as it was certainly not applied. Returns the sum, or `None` if the outcome is unknown.
fn ask(address: &str, request: &str) -> Option<u64> {
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(60) {
        if let Ok(mut stream) = TcpStream::connect(address) {
            let mut response = String::new();
            write!(stream, "{request} HTTP/1.0\r\n\r\n").unwrap();
            stream.read_to_string(&mut response).unwrap();
            match response.split(' ').nth(1) {
                Some("200") => return Some(response.lines().last().unwrap().parse().unwrap()),
                Some("500") => return None,
                status => assert_eq!(status, Some("503"), "{response}"),
            }
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    panic!("{address} does not answer {request}");
}

#[test]
fn three_nodes_count_while_each_is_killed_in_turn() {
    let directory = tempfile::tempdir().unwrap();
    // Below the ephemeral ports, so that no connection takes the port of a node that is down.
    let addresses = (20_000 + std::process::id() % 1000 * 10..32_000).map(|port| format!("127.0.0.1:{port}"));
    let free: Vec<_> = addresses.filter(|address| TcpListener::bind(address).is_ok()).take(6).collect();
    let (nodes, http) = free.split_at(3);
    let run = |node: usize, last: &str| {
        let (mut command, id) = (Command::new(env!("CARGO_BIN_EXE_counter")), (node + 1).to_string());
        Process(command.arg(directory.path().join(&id)).args([&id, &nodes.join(","), last]).spawn().unwrap())
    };
    (0..3).for_each(|node| assert!(run(node, "init").0.wait().unwrap().success()));
    let mut processes = [0, 1, 2].map(|node| Some(run(node, &http[node])));
    http.iter().for_each(|address| assert_eq!(ask(address, "GET /"), Some(0)));

    // Each write has a digit of its own, so the sum shows how often it has run.
    let mut acknowledged = Vec::new();
    for (node, amount) in [(0, 1), (1, 10), (2, 100)] {
        drop(processes[node].take());
        acknowledged.extend(ask(&http[(node + 1) % 3], &format!("POST /add/{amount}")).map(|_| amount));
        processes[node] = Some(run(node, &http[node]));
        for address in http {
            let sum = ask(address, "GET /").unwrap();
            assert!(acknowledged.iter().all(|amount| sum / amount % 10 == 1), "{sum} after {acknowledged:?}");
        }
    }
    assert!(!acknowledged.is_empty());
}

#[test]
fn the_guide_shows_the_whole_program_in_50_lines() {
    let program = include_str!("../src/main.rs");
    assert!(include_str!("../../../docs/service.md").contains(program));
    assert!(program.lines().filter(|line| !line.is_empty()).count() <= 50);
}
