//! The arguments that the program of a simulated node gets when it starts, and the randomisation of its
//! limits by the seed.

use core::time::Duration;
use std::io::{self, Write};
use std::path::Path;

use super::{HostId, Sim};
use crate::driver::runtime::files::Draft;
use crate::driver::runtime::limits::Limits;
use crate::id::{ClusterId, NodeId};

const PORT: u16 = 7100;
/// A randomised `request_timeout` is raised to at least this many network round trips, or to its default if
/// that is shorter. Otherwise requests over high-latency links might always time out.
const ROUND_TRIPS_OF_A_REQUEST: u32 = 12;
/// The minimum number of entries per second that a randomised Raft replication window must carry. Even
/// without client writes, three nodes append up to 18 a second, for log time, digests, acknowledgements and
/// probes. With a smaller window, followers would fall behind however much we throttled the writes.
const ENTRIES_A_SECOND_MIN: u128 = 20;

pub(super) fn address(node: NodeId) -> String {
    format!("n{}:{PORT}", node.0)
}

/// Lets the seed replace each of these fields by one of the listed values.
macro_rules! vary {
    ($boot:ident, $($settings:ident.$field:ident: $others:expr,)+) => {$(
        let name = concat!(stringify!($settings), ".", stringify!($field));
        $settings.$field = $boot.sim.vary(name, $settings.$field, &$others);
    )+};
}

/// The arguments of one start of a [program](Sim::nodes).
#[derive(Debug)]
pub struct Boot {
    sim: Sim,
    host: HostId,
    cluster: ClusterId,
    known: Vec<NodeId>,
    is_joining: bool,
    pub(super) is_first: bool,
}

impl Boot {
    pub(super) const fn new(sim: Sim, host: HostId, known: Vec<NodeId>, is_joining: bool) -> Self {
        Self { sim, host, cluster: ClusterId(1), known, is_joining, is_first: true }
    }

    /// A copy of these arguments for a node of the restored cluster `cluster`. Each restore wraps the
    /// previous program and calls this again, so we keep the greatest id, which belongs to the latest
    /// restore.
    pub(super) fn restored_as(&self, cluster: ClusterId) -> Self {
        Self { cluster: self.cluster.max(cluster), known: self.known.clone(), ..*self }
    }

    /// The simulation. A task that the program [spawns](Sim::spawn) ends with its process.
    #[must_use]
    pub const fn sim(&self) -> Sim {
        self.sim
    }

    pub(super) const fn host(&self) -> HostId {
        self.host
    }

    /// The id of the cluster. All nodes of a run get the same, except those of a restored cluster.
    #[must_use]
    pub const fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The id of this node.
    #[must_use]
    pub const fn me(&self) -> NodeId {
        self.host.node
    }

    /// The founders with their addresses, such as `n1:7100`. A joining node gets the nodes at the time of its creation, and itself.
    #[must_use]
    pub fn members(&self) -> Vec<(NodeId, String)> {
        self.known.iter().map(|node| (*node, address(*node))).collect()
    }

    /// A directory for the store. Each host has its own disk, so any other path will do as well.
    #[must_use]
    pub fn directory(&self) -> &'static Path {
        Path::new("/data")
    }

    /// Whether the store has to be created. No random fault interrupts a first start.
    #[must_use]
    pub const fn is_first(&self) -> bool {
        self.is_first
    }

    /// Whether the node was [added](super::SimNodes::add) to a running cluster.
    #[must_use]
    pub const fn is_joining(&self) -> bool {
        self.is_joining
    }

    /// Writes a file durably to the disk of this host, such as a backup to restore.
    ///
    /// # Errors
    /// The disk is full, or has failed.
    pub fn write_file(&self, path: impl AsRef<Path>, bytes: &[u8]) -> io::Result<()> {
        let mut draft = Draft::beside(path.as_ref())?;
        draft.file.write_all(bytes)?;
        draft.file.sync_all()?;
        draft.publish(path.as_ref())
    }

    /// Lets the seed [shorten](Sim::vary) the queues, batches and timeouts of the driver.
    pub fn vary_limits(&self, limits: &mut Limits) {
        vary!(
            self,
            limits.messages_in: [2, 16],
            limits.messages_out: [8, 64],
            limits.requests: [4, 64],
            limits.batch_records: [1, 3],
            limits.load_bytes: [1, 256],
            limits.write_bytes: [64, 1024],
            limits.keep_alive: [Duration::from_millis(200)],
            limits.stop_timeout: [Duration::from_millis(100), Duration::from_secs(1)],
        );
    }

    /// Lets the seed shrink the messages, windows, caches and chunks of Raft. On [distant links](Sim::set_links), a window still carries
    /// 20 entries a second.
    pub fn vary_raft(&self, raft: &mut crate::raft::Config) {
        vary!(
            self,
            raft.max_append_entries: [1, 3],
            raft.max_inflight_messages: [1, 2],
            raft.max_cached_entries: [1, 8],
            raft.max_chunk_bytes: [256, 2048],
            raft.trailing_entries: [0, 5],
            raft.max_pending_reads: [2],
        );
        raft.max_append_entries =
            raft.max_append_entries.max(self.least_window().div_ceil(raft.max_inflight_messages.max(1)));
    }

    /// The minimum number of entries that Raft must be able to have in flight to a follower, to reach
    /// `ENTRIES_A_SECOND_MIN` at the current round-trip time.
    fn least_window(&self) -> usize {
        let round_trip = self.sim.world().links().round_trip;
        let window = (round_trip.as_millis() * ENTRIES_A_SECOND_MIN).div_ceil(1000);
        usize::try_from(window).unwrap_or(usize::MAX)
    }

    /// The setup of a replica on this host, with the limits of this seed. At the first start, it still has to create its store.
    ///
    /// On [distant links](Sim::set_links), a drawn `max_append_entries`, `load_bytes` or `request_timeout` is raised if it is too small for
    /// them. A failure lists the value that was drawn.
    #[must_use]
    pub fn service_setup(&self) -> crate::driver::service::Setup {
        let mut setup = crate::driver::service::Setup::new(self.cluster(), self.me(), self.members());
        self.vary_limits(&mut setup.options.limits);
        let config = &mut setup.config;
        let needed = self.sim.world().links().round_trip.saturating_mul(ROUND_TRIPS_OF_A_REQUEST);
        let shortest_timeout = needed.min(config.request_timeout);
        let raft = &mut config.raft;
        crate::driver::service::transport::fit_window(raft, setup.options.limits.messages_out);
        self.vary_raft(raft);
        if raft.max_inflight_messages < self.least_window() {
            // With so few messages in flight, each must carry several entries. A message built from disk
            // holds only the entries of one load, so a tiny `load_bytes` would prevent that.
            setup.options.limits.load_bytes = Limits::default().load_bytes;
        }
        vary!(
            self,
            raft.max_uncommitted_entries: [8, 64],
            config.request_timeout: [Duration::from_millis(500), Duration::from_secs(1)],
            config.max_pending_requests: [4, 64],
            config.compact_after_bytes: [512, 4096],
        );
        config.request_timeout = config.request_timeout.max(shortest_timeout);
        if self.is_joining { setup.joining() } else { setup }
    }
}
