//! Measures the CPU time of a window of committed entries, after a warm-up.

use std::time::Duration;

use harness::allocations::{self, Allocated};

use crate::pump::{Applied, Cluster, Failure, Peer, Spread};

/// Entries in a chunk. Between chunks, commands are created and disks compacted, which is not measured.
const CHUNK: usize = 1024;
/// Chunks before the window, until caches, pools and logs have their full size.
const WARM_UP_CHUNKS: usize = 4;

/// The cluster, the size of commands and how they are proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Workload {
    pub(crate) nodes: u64,
    pub(crate) spread: Spread,
    /// The size of a command.
    pub(crate) bytes: usize,
    /// Entries proposed before the network runs.
    pub(crate) in_flight: usize,
    /// Whether they are proposed with one call.
    pub(crate) together: bool,
}

/// The result of one window.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Sample {
    /// Committed entries.
    pub(crate) entries: u64,
    /// The CPU time of this thread, user and system.
    pub(crate) spent: Duration,
    /// Messages between all nodes, per entry.
    pub(crate) messages_per_entry: f64,
    pub(crate) allocations_per_entry: f64,
    pub(crate) allocated_bytes_per_entry: f64,
}

impl Sample {
    pub(crate) fn entries_per_second(&self) -> f64 {
        self.entries as f64 / self.spent.as_secs_f64()
    }
}

/// A cluster under load, and the digest that its nodes should have.
struct Load<P: Peer> {
    cluster: Cluster<P>,
    workload: Workload,
    expected: Applied,
    commands: Vec<P::Command>,
    bytes: Vec<u8>,
}

/// Measures one window of at least `window` of CPU time, on a new cluster.
pub(crate) fn measure<P: Peer>(workload: Workload, window: Duration) -> Result<Sample, Failure> {
    let mut load = Load::<P>::new(workload)?;
    for _ in 0..WARM_UP_CHUNKS {
        load.chunk(|run| run())?;
    }
    load.hash_ends_only();

    let sent = load.cluster.net.sent;
    let mut allocated = Allocated::default();
    load.chunk(|run| allocated = allocations::count(run).1)?;
    let per_entry = |count: u64| count as f64 / CHUNK as f64;
    let mut sample = Sample {
        messages_per_entry: per_entry(load.cluster.net.sent - sent),
        allocations_per_entry: per_entry(allocated.blocks),
        allocated_bytes_per_entry: per_entry(allocated.bytes),
        ..Sample::default()
    };
    while sample.spent < window {
        load.chunk(|run| sample.spent += harness::cpu_time(run))?;
        sample.entries += CHUNK as u64;
    }
    Ok(sample)
}

impl<P: Peer> Load<P> {
    fn new(workload: Workload) -> Result<Self, Failure> {
        Ok(Self {
            cluster: Cluster::elected(workload.nodes, workload.spread)?,
            workload,
            expected: Applied::new(),
            commands: Vec::with_capacity(CHUNK),
            bytes: vec![7; workload.bytes],
        })
    }

    /// Hashes only the ends of commands from now on. Before, all bytes were compared.
    fn hash_ends_only(&mut self) {
        self.expected.thorough = false;
        self.cluster.nodes.iter_mut().for_each(|node| node.applied().thorough = false);
    }

    /// Creates commands, commits them with `run`, and checks that every node applied them in order.
    fn chunk(&mut self, run: impl FnOnce(&mut dyn FnMut())) -> Result<(), Failure> {
        for _ in 0..CHUNK {
            let number = self.expected.entries.to_le_bytes();
            self.bytes.iter_mut().zip(number).for_each(|(to, byte)| *to = byte);
            self.expected.apply(&self.bytes);
            self.commands.push(P::command(&self.bytes));
        }
        let Workload { in_flight, together, spread, .. } = self.workload;
        let (cluster, commands) = (&mut self.cluster, &mut self.commands);
        let mut proposed = self.expected.entries - CHUNK as u64;
        let mut counted = Ok(());
        run(&mut || {
            let mut commands = commands.drain(..);
            while commands.len() > 0 && counted.is_ok() {
                proposed += commands.len().min(in_flight) as u64;
                cluster.burst(commands.by_ref().take(in_flight), together);
                counted = cluster.count(proposed);
            }
            if spread == Spread::Later {
                cluster.heartbeat();
            }
        });
        counted?;
        self.cluster.check(&self.expected)?;
        self.cluster.compact();
        Ok(())
    }
}
