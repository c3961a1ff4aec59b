//! Three processes of the program, and the guide that shows it.

use std::io::{Read, Write};
use std::net::TcpStream;

use example_support::{Processes, free_ports, run, wait};

const PROGRAM: &str = env!("CARGO_BIN_EXE_counter");

/// Repeats a request as long as it was certainly not applied. Returns the sum, or `None` if the outcome is unknown.
fn ask(address: &str, request: &str) -> Option<u64> {
    wait(&format!("{address} to answer {request}"), || {
        let (mut stream, mut response) = (TcpStream::connect(address).ok()?, String::new());
        write!(stream, "{request} HTTP/1.0\r\n\r\n").unwrap();
        stream.read_to_string(&mut response).unwrap();
        match response.split(' ').nth(1) {
            Some("200") => Some(Some(response.lines().last().unwrap().parse().unwrap())),
            Some("500") => Some(None),
            Some("503") => None,
            _ => panic!("{response}"),
        }
    })
}

#[test]
fn three_nodes_count_while_each_is_killed_in_turn() {
    let directory = tempfile::tempdir().unwrap();
    let free: Vec<_> = (free_ports(6)..).take(6).map(|port| format!("127.0.0.1:{port}")).collect();
    let (nodes, http) = free.split_at(3);
    let args = |node: usize, last: &str| {
        let id = (node + 1).to_string();
        [directory.path().join(&id).display().to_string(), id, nodes.join(","), last.to_owned()]
    };
    let processes = Processes::new(PROGRAM, directory.path());
    let start = |node| processes.start(node, args(node, &http[node])).unwrap();
    (0..3).for_each(|node| run(PROGRAM, args(node, "init")).unwrap());
    (0..3).for_each(start);
    http.iter().for_each(|address| assert_eq!(ask(address, "GET /"), Some(0)));

    // Each write has a digit of its own, so the sum shows how often it has run.
    let mut acknowledged = Vec::new();
    for (node, amount) in [(0, 1), (1, 10), (2, 100)] {
        processes.kill([node]);
        acknowledged.extend(ask(&http[(node + 1) % 3], &format!("POST /add/{amount}")).map(|_| amount));
        start(node);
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
    assert!(include_str!("../../../docs/guides/service.md").contains(program));
    assert!(program.lines().filter(|line| !line.is_empty()).count() <= 50);
}
