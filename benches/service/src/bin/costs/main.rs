//! What the checksum of the default encoding and TLS add to the CPU time of a write: `costs [ROUNDS [MILLISECONDS]]`.
//!
//! Three clusters of three nodes run on threads in this process, with loopback sockets and stores below `TMPDIR`. Put
//! that directory in memory, so that the disk hides no difference. The clusters take turns, and each ratio compares
//! the windows of one round, so a slow period of the machine affects both sides.

use std::collections::VecDeque;
use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate::driver::Tls;
use quorate::driver::service::{Service, Setup};
use quorate::id::{ClusterId, NodeId};
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::wire::Encoding;
use rustix::time::{ClockId, clock_gettime};
use tempfile::TempDir;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const PATIENCE: Duration = Duration::from_secs(60);
/// The first level at which a service writes checksums.
const CHECKSUM_LEVEL: u32 = 3;
/// It protects only this process's own connections on loopback.
const SECRET: &str = "7c1e5b09d4a83f62e0b7915ac3d86f24b95e07a1c8432df6a05b9e71d3c4f826";

#[derive(Clone, serde::Serialize, serde::Deserialize)]
enum Command {
    Transfer { from: String, to: String, cents: u64, memo: String },
    Put { key: String, value: Bytes },
    PutVec { key: String, value: Vec<u8> },
}

/// Counts its commands, so that all work is that of the library.
#[derive(Default)]
struct Count<const HAS_CHECKSUM: bool>(u64);

impl<const HAS_CHECKSUM: bool> StateMachine for Count<HAS_CHECKSUM> {
    type Command = Command;
    type Response = u64;
    type Query = ();
    type Answer = u64;
    type Snapshot = [u64; 1];

    const ENCODING: Encoding = if HAS_CHECKSUM { Encoding::Checked } else { Encoding::Postcard };

    fn apply(&mut self, _: Index, _: Command) -> u64 {
        self.0 += 1;
        self.0
    }
    fn query(&self, (): ()) -> u64 {
        self.0
    }
    fn snapshot(&self) -> [u64; 1] {
        [self.0]
    }
    fn restore(&mut self, count: u64) {
        self.0 = count;
    }
}

fn main() -> Result<()> {
    let number =
        |position, default| std::env::args().nth(position).map_or(Ok(default), |it| it.parse::<u64>());
    let rounds = number(1, 41)?.max(1);
    let window = Duration::from_millis(number(2, 100)?);
    let keys = tempfile::tempdir()?;
    let secret = keys.path().join("secret");
    std::fs::write(&secret, SECRET)?;
    let postcard = Cluster::<false>::start(None)?;
    let checked = Cluster::<true>::start(None)?;
    let tls = Cluster::<true>::start(Some(&secret))?;

    println!("| command | in flight | `Postcard`, µs | default, µs | with TLS, µs | checksum | TLS |");
    println!("|---|--:|--:|--:|--:|--:|--:|");
    for (name, in_flight, command) in loads() {
        let mut micros = Vec::new();
        for round in 0..rounds {
            let mut times = [0.0; 3];
            for side in if round % 2 == 0 { [0, 1, 2] } else { [2, 1, 0] } {
                times[side] = match side {
                    0 => postcard.measure(&command, in_flight, window)?,
                    1 => checked.measure(&command, in_flight, window)?,
                    _ => tls.measure(&command, in_flight, window)?,
                };
            }
            micros.push(times);
        }
        let [first, second, third] = [0, 1, 2].map(|side| quartiles(micros.iter().map(|it| it[side]))[1]);
        let [checksum, encryption] = [1, 2].map(|side| {
            let [low, median, high] =
                quartiles(micros.iter().map(|it| 100.0 * (it[side] / it[side - 1] - 1.0)));
            format!("{median:+.1}% ({low:+.0} to {high:+.0})")
        });
        println!(
            "| {name} | {in_flight} | {first:.2} | {second:.2} | {third:.2} | {checksum} | {encryption} |"
        );
    }
    Ok(())
}

fn loads() -> [(&'static str, usize, Command); 5] {
    let bytes = |count: usize| (0..count).map(|at| (at * 37) as u8).collect::<Vec<_>>();
    let key = || "key-4711".to_owned();
    let transfer = Command::Transfer {
        from: "account-17".into(),
        to: "account-4711".into(),
        cents: 125_000,
        memo: "rent for May".into(),
    };
    [
        ("a transfer with four fields", 1, transfer.clone()),
        ("a transfer with four fields", 64, transfer),
        ("100 bytes in `Bytes`", 64, Command::Put { key: key(), value: bytes(100).into() }),
        ("16 KiB in `Bytes`", 16, Command::Put { key: key(), value: bytes(16 << 10).into() }),
        ("1 kB in a `Vec<u8>`", 64, Command::PutVec { key: key(), value: bytes(1000) }),
    ]
}

fn quartiles(values: impl Iterator<Item = f64>) -> [f64; 3] {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    [1, 2, 3].map(|quarter| values[values.len() * quarter / 4])
}

struct Cluster<const HAS_CHECKSUM: bool> {
    nodes: Vec<Service<Count<HAS_CHECKSUM>>>,
    _directory: TempDir,
}

impl<const HAS_CHECKSUM: bool> Cluster<HAS_CHECKSUM> {
    fn start(secret: Option<&Path>) -> Result<Self> {
        let listeners =
            NODES.iter().map(|_| TcpListener::bind("127.0.0.1:0")).collect::<std::io::Result<Vec<_>>>()?;
        let addresses = listeners.iter().map(TcpListener::local_addr).collect::<std::io::Result<Vec<_>>>()?;
        let directory = tempfile::tempdir()?;
        let mut nodes = Vec::new();
        for (me, listener) in NODES.into_iter().zip(listeners) {
            let mut setup = Setup::new(ClusterId(1), me, NODES.into_iter().zip(addresses.clone()));
            setup.options.listener = Some(listener);
            if let Some(secret) = secret {
                setup = setup.with_tls(Tls::from_secret_file(secret)?);
            }
            let store = directory.path().join(me.0.to_string());
            setup.create(&store)?;
            nodes.push(setup.start::<Count<HAS_CHECKSUM>>(&store)?);
        }
        let start = Instant::now();
        for node in &nodes {
            while !node.health().is_ready() || node.health().status.level < CHECKSUM_LEVEL {
                if start.elapsed() > PATIENCE {
                    return Err(format!("a node is not ready: {}", node.health()).into());
                }
                std::thread::sleep(Duration::from_millis(10));
            }
        }
        Ok(Self { nodes, _directory: directory })
    }

    /// Writes at the leader, and returns the microseconds of CPU time for each write, at all nodes together.
    fn measure(&self, command: &Command, in_flight: usize, window: Duration) -> Result<f64> {
        let leads = |node: &&Service<_>| node.health().status.leader == Some(node.health().node);
        let leader = self.nodes.iter().find(leads).unwrap_or(&self.nodes[0]);
        let before = leader.read(()).wait()?;
        let cpu = cpu_micros();
        let start = Instant::now();
        let mut pending: VecDeque<_> = (0..in_flight).map(|_| leader.write(command.clone())).collect();
        while let Some(reply) = pending.pop_front() {
            reply.wait()?;
            if start.elapsed() < window {
                pending.push_back(leader.write(command.clone()));
            }
        }
        // A follower that lags behind would otherwise do its work in the window of another cluster.
        let mut after = before;
        for node in &self.nodes {
            after = node.read(()).wait()?;
        }
        Ok((cpu_micros() - cpu) / (after - before) as f64)
    }
}

impl<const HAS_CHECKSUM: bool> Drop for Cluster<HAS_CHECKSUM> {
    fn drop(&mut self) {
        self.nodes.iter().for_each(Service::shutdown);
        self.nodes.iter().for_each(|node| drop(node.join()));
    }
}

fn cpu_micros() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 * 1e6 + time.tv_nsec as f64 / 1e3
}
