//! Three processes on real sockets and files.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const WRITES_IN_EACH_ROUND: usize = 40;

#[test]
fn a_cluster_retains_its_writes_under_kills() {
    let root = tempfile::tempdir().unwrap();
    let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let addresses = listeners.map(|listener| listener.local_addr().unwrap().to_string());
    let start = |place: usize| Node::start(root.path(), place + 1, &addresses);
    let mut count = 0;
    let mut add_at = |node: &mut Node| {
        count += 1;
        assert_eq!(node.add(count), count);
    };

    let mut nodes = [0, 1, 2].map(start);
    nodes.iter_mut().for_each(&mut add_at);
    for victim in 0..3 {
        nodes[victim].kill();
        (0..WRITES_IN_EACH_ROUND).for_each(|_| add_at(&mut nodes[(victim + 1) % 3]));
        nodes[victim] = start(victim);
        add_at(&mut nodes[victim]);
    }

    drop(nodes);
    [0, 1, 2].map(start).iter_mut().for_each(add_at);
}

struct Node(Child);

impl Node {
    fn start(root: &Path, id: usize, addresses: &[String]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_node"));
        command.arg(root.join(id.to_string())).arg(id.to_string()).args(addresses);
        Self(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap())
    }

    /// Returns the size of the set.
    fn add(&mut self, number: usize) -> usize {
        let deadline = Instant::now() + Duration::from_secs(120);
        loop {
            writeln!(self.0.stdin.as_mut().unwrap(), "{number}").unwrap();
            let mut replies = BufReader::new(self.0.stdout.as_mut().unwrap()).lines();
            let reply = replies.next().expect("the node has stopped").unwrap();
            match reply.parse() {
                Ok(size) => return size,
                Err(_) => assert!(Instant::now() < deadline, "{reply}"),
            }
        }
    }

    fn kill(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}
