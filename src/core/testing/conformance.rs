//! A conformance test suite for drivers: does your event loop carry out effects as the [contract](crate::machine) demands?
//!
//! Run the machine [`Probe`] on your driver, implement [`Driver`] to let the suite control it, and call [`check`]. The drivers
//! on threads and on tokio pass (`tests/driver/event_loop/conformance.rs` is an example to copy), and so does the simulated [`Cluster`]:
//!
//! ```
//! use quorate::testing::{Cluster, conformance};
//!
//! assert_eq!(conformance::check(|| Cluster::new(7)), Ok(()));
//! ```
//!
//! The suite allows what the contract allows: lost, duplicated and reordered messages, late timers, and short loads. It cannot
//! see whether a store really syncs, and it does not test limits or framing, which differ between drivers.
//!
//! Two mistakes are found only if they show in the suite's single attempt. A write that can overtake a load
//! passes if the load happens to win the race. A clock that is read before waiting passes if the loop never
//! waits for as long as 50 ms.

mod probe;
mod rules;
#[cfg(test)]
mod tests;

use core::fmt;
use core::time::Duration;

use super::Cluster;
use crate::id::NodeId;

pub use probe::{Observation, Probe, Script};

/// The nodes of the suite. Each is a peer of the other.
pub const NODES: [NodeId; 2] = [NodeId(1), NodeId(2)];

/// A driver that runs a [`Probe`] on each of [`NODES`]. At first the nodes are down, and their disks are empty.
pub trait Driver {
    /// Recovers a node that is down from its disk, and starts it. The disk is [`Disk::Working`] from now on.
    ///
    /// Each start needs another seed, as in production.
    fn start(&mut self, node: NodeId);

    /// Stops a node as in a crash, unless it has stopped by itself. Its notices may be lost.
    fn crash(&mut self, node: NodeId);

    /// Passes a request to a node. Has no effect if the node has stopped by itself.
    fn request(&mut self, node: NodeId, request: Script);

    /// Lets all nodes run until `node` has a notice, at most for `timeout`, and takes the oldest one. Time may be virtual.
    fn next_notice(&mut self, node: NodeId, timeout: Duration) -> Option<Observation>;

    /// Changes the behaviour of a node's disk.
    fn set_disk(&mut self, node: NodeId, disk: Disk);

    /// Whether a node does nothing else until its write has completed. That is safe, but a slow disk delays its heartbeats.
    ///
    /// The suite then expects no immediate effect and no expiry of a timer while a disk is [paused](Disk::Paused).
    fn waits_for_disk(&self) -> bool {
        false
    }
}

/// The behaviour of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a driver must inject every fault")]
pub enum Disk {
    /// Writes succeed, also those that were paused.
    Working,
    /// Writes do not complete.
    Paused,
    /// The next write fails, and changes nothing.
    Failing,
}

/// A rule of the contract that a driver violates.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Violation {
    /// The rule.
    pub rule: &'static str,
    /// The expected and the actual behaviour.
    pub found: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the driver violates \"{}\": {}", self.rule, self.found)
    }
}

impl core::error::Error for Violation {}

/// Checks each rule on a new driver. A notice counts as missing after one minute.
///
/// # Errors
/// The first [`Violation`].
pub fn check<D: Driver>(mut new: impl FnMut() -> D) -> Result<(), Violation> {
    rules::ALL
        .iter()
        .try_for_each(|&(rule, test)| rules::run(&mut new(), test).map_err(|found| Violation { rule, found }))
}

impl Driver for Cluster<Probe> {
    fn start(&mut self, node: NodeId) {
        if self.nodes.contains_key(&node) { self.restart(node) } else { self.add(node, ()) }
    }

    fn crash(&mut self, node: NodeId) {
        self.crash(node, 0);
        self.take_notices(node);
    }

    fn request(&mut self, node: NodeId, request: Script) {
        self.request(node, request);
    }

    fn next_notice(&mut self, node: NodeId, timeout: Duration) -> Option<Observation> {
        let end = self.now.after(timeout);
        loop {
            let notice = self.node_mut(node).take_notice(|_| true);
            if notice.is_some() || self.now >= end {
                return notice;
            }
            self.advance(Duration::from_millis(1));
        }
    }

    fn set_disk(&mut self, node: NodeId, disk: Disk) {
        self.node_mut(node).disk_works = disk != Disk::Paused;
        self.node_mut(node).crash_after = (disk == Disk::Failing).then_some(0);
        self.carry_out(node);
    }
}
