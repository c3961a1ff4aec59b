//! Three processes on the loopback interface.

use std::net::UdpSocket;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use example_support::{free_ports, wait};
use tempfile::TempDir;

struct Cluster {
    directory: TempDir,
    addresses: Vec<String>,
}

/// A running node. Dropping it is a crash.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

impl Cluster {
    fn command(&self, command: &str, id: usize) -> Command {
        let mut program = Command::new(env!("CARGO_BIN_EXE_udp"));
        program.args([command, &id.to_string()]).arg(self.directory.path().join(id.to_string()));
        program.arg(self.addresses.join(",")).stdout(Stdio::null());
        program
    }

    fn run(&self, id: usize) -> Process {
        Process(self.command("run", id).spawn().unwrap())
    }

    /// The reply, if there is one. A new socket receives no late reply to an earlier request.
    fn reply(&self, id: usize, text: &str) -> Option<String> {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.connect(&self.addresses[id]).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        socket.send(text.as_bytes()).ok()?;
        let mut reply = [0; 256];
        let length = socket.recv(&mut reply).ok()?;
        Some(String::from_utf8_lossy(&reply[..length]).trim_end().to_owned())
    }

    /// The number of lines in the reply.
    fn ask(&self, id: usize, text: &str) -> Option<usize> {
        self.reply(id, text)?.parse().ok()
    }

    fn append(&self, id: usize, count: usize) {
        (0..count).for_each(|_| _ = wait("a write", || self.ask(id, &"x".repeat(1000))));
    }

    /// A node answers from its own state, once that has all earlier writes.
    fn count(&self, id: usize) -> usize {
        wait("a read", || self.ask(id, "?"))
    }
}

#[test]
fn a_follower_catches_up_and_all_nodes_restart() {
    let first_port = free_ports(3);
    let addresses = (0..3).map(|id| format!("127.0.0.1:{}", first_port + id)).collect();
    let cluster = Cluster { directory: TempDir::new().unwrap(), addresses };
    assert!((0..3).all(|id| cluster.command("create", id).status().unwrap().success()));
    let [first, second, third] = [0, 1, 2].map(|id| cluster.run(id));
    cluster.append(0, 5);
    assert!(cluster.count(2) >= 5);

    drop(third);
    cluster.append(0, 195);
    let third = cluster.run(2);
    // A write whose outcome was unknown may have been repeated.
    let count = cluster.count(2);
    assert!(count >= 200, "{count}");

    drop([first, second, third]);
    let _alone = cluster.run(0);
    let condition = wait("a probe", || cluster.reply(0, "ready?"));
    assert!(condition.starts_with("no leader"), "{condition}");
    let _others = [1, 2].map(|id| cluster.run(id));
    wait("readiness", || cluster.reply(0, "ready?").filter(|condition| condition == "ready"));
    assert!((0..3).all(|id| cluster.count(id) >= count));
}

/// No machine can bind 192.0.2.1, so a node that passes the rule fails at the next step.
#[test]
fn an_address_beyond_loopback_needs_an_explicit_choice() {
    let cluster =
        Cluster { directory: TempDir::new().unwrap(), addresses: vec!["192.0.2.1:7001".to_owned()] };
    assert!(cluster.command("create", 0).status().unwrap().success());
    let error = |options: &[&str]| {
        String::from_utf8(cluster.command("run", 0).args(options).output().unwrap().stderr).unwrap()
    };
    assert!(error(&[]).contains("add --insecure"));
    assert!(error(&["--insecure"]).contains("AddrNotAvailable"));
}
