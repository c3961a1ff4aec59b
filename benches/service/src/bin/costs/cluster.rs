//! Three nodes on threads in this process, with loopback sockets. `tests/upgrade` also compiles this file against the
//! last release.

use std::collections::VecDeque;
use std::net::TcpListener;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::quorate::driver::service::{Service, Setup};
use super::quorate::id::{ClusterId, NodeId};
use super::quorate::raft::Index;
use super::quorate::replicated::StateMachine;
use super::quorate::wire::Encoding;
use super::{DEFAULT_ENCODING, LEVEL};
use crate::rounds::{Command, Measure, Result, cpu_micros};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const PATIENCE: Duration = Duration::from_secs(60);

/// Counts its commands, so that all work is that of the library. It has the default encoding, or else plain postcard.
#[derive(Default)]
struct Count<const IS_DEFAULT: bool>(u64);

impl<const IS_DEFAULT: bool> StateMachine for Count<IS_DEFAULT> {
    type Command = Command;
    type Response = u64;
    type Query = ();
    type Answer = u64;
    type Snapshot = [u64; 1];

    const ENCODING: Encoding = if IS_DEFAULT { DEFAULT_ENCODING } else { Encoding::Postcard };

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

pub(crate) struct Cluster<const IS_DEFAULT: bool> {
    nodes: Vec<Service<Count<IS_DEFAULT>>>,
    _directory: TempDir,
}

impl<const IS_DEFAULT: bool> Cluster<IS_DEFAULT> {
    pub(crate) fn start(configure: impl Fn(Setup) -> Result<Setup>) -> Result<Self> {
        let listeners =
            NODES.iter().map(|_| TcpListener::bind("127.0.0.1:0")).collect::<std::io::Result<Vec<_>>>()?;
        let addresses = listeners.iter().map(TcpListener::local_addr).collect::<std::io::Result<Vec<_>>>()?;
        let directory = tempfile::tempdir()?;
        let mut nodes = Vec::new();
        for (me, listener) in NODES.into_iter().zip(listeners) {
            let mut setup =
                configure(Setup::new(ClusterId(1), me, NODES.into_iter().zip(addresses.clone())))?;
            setup.options.listener = Some(listener);
            let store = directory.path().join(me.0.to_string());
            setup.create(&store)?;
            nodes.push(setup.start::<Count<IS_DEFAULT>>(&store)?);
        }
        let start = Instant::now();
        for node in &nodes {
            while !node.health().is_ready() || node.health().status.level < LEVEL {
                if start.elapsed() > PATIENCE {
                    return Err(format!("a node is not ready: {}", node.health()).into());
                }
                std::thread::sleep(Duration::from_millis(10));
            }
        }
        Ok(Self { nodes, _directory: directory })
    }
}

impl<const IS_DEFAULT: bool> Measure for Cluster<IS_DEFAULT> {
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

impl<const IS_DEFAULT: bool> Drop for Cluster<IS_DEFAULT> {
    fn drop(&mut self) {
        self.nodes.iter().for_each(Service::shutdown);
        self.nodes.iter().for_each(|node| drop(node.join()));
    }
}
