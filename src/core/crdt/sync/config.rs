//! The configuration of a replica, with all of its limits.

use alloc::vec::Vec;
use core::time::Duration;

use crate::clock::Epoch;
use crate::config::{ConfigError, require, tuning};
use crate::id::{ClusterId, NodeId};
use crate::time::Delay;

/// One run of a node, from its start to its end.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[allow(clippy::exhaustive_structs, reason = "made by the embedder")]
pub struct Incarnation {
    /// The node and its configuration.
    pub member: crate::config::Member<Config>,
    /// Its epoch. A [node](crate::node) mixes its seed into it, so any value will do there. If you recover the machine yourself,
    /// draw it at random from all 64-bit numbers, at every start.
    pub epoch: Epoch,
}

/// The configuration of a replica. See [`Config::new`] for the defaults.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(deny_unknown_fields))]
#[non_exhaustive]
pub struct Config {
    /// The cluster. Recovery refuses durable state of another cluster.
    pub cluster: ClusterId,
    /// The first members, and the node itself. [Requests](super::Request::Admit) change the members later.
    pub replicas: Vec<NodeId>,
    /// How long to wait before a node that may have other events is asked again.
    pub sync_interval: Delay,
    /// The longest time that the network holds a message. So long after its start, a node compares digests once more, because a late
    /// message of an earlier run can hide what a restored disk lacks. With `None`, only the next change or start repairs this.
    pub max_message_delay: Option<Duration>,
    /// The most deltas that are retained for nodes that lack them. A node that lacks earlier ones gets a patch, whose computation
    /// takes time in proportion to the state. With the [codec](crate::machine::Context::codec) of a driver, the deltas are retained in their
    /// encoded form, and take at most 8 MiB. A restart retains only those of about the last 16,000 written or removed entries.
    #[cfg_attr(feature = "serde", serde(default = "max_recent_deltas"))]
    pub(crate) max_recent_deltas: usize,
    /// The most changes that wait for the disk. Further ones of the application are refused, and those of other nodes are requested
    /// again later.
    #[cfg_attr(feature = "serde", serde(default = "max_unwritten"))]
    pub(crate) max_unwritten: usize,
    /// The most entries in the log. Then the whole state is written, and the log is discarded. With the
    /// [codec](crate::machine::Context::codec) of a driver, that also happens once the log exceeds 4 MiB and about three times the state.
    #[cfg_attr(feature = "serde", serde(default = "max_log_entries"))]
    pub(crate) max_log_entries: u64,
    /// The most replicas, retired ones included. Further admissions are refused. Use the same limit on all nodes. If
    /// concurrent admissions at two nodes exceed it together, these nodes reject each other until the limit is raised.
    pub max_replicas: usize,
    /// Tombstones are collected after so many events. In a state with lists, each removed entry counts as one too. A collection
    /// takes time in proportion to the state.
    #[cfg_attr(feature = "serde", serde(default = "collect_after_events"))]
    pub(crate) collect_after_events: u64,
    /// A node prunes its epochs after so many runs with changes. Each member then receives the whole state. A
    /// [backup](super#backups) is recent for at least so many runs.
    ///
    /// The default is [`ADAPTIVE_PRUNING`](Self::ADAPTIVE_PRUNING), which stands for 32 to 1,021 runs. Any other value holds as it is.
    pub prune_after_epochs: usize,
    /// What a node lacks is sent again only after so many sync intervals; after repeated losses, up to four times as many. With 0,
    /// each request is answered in full.
    #[cfg_attr(feature = "serde", serde(default = "resend_after_intervals"))]
    pub(crate) resend_after_intervals: u32,
    /// Each pruning appends the whole state to the log. After so many, the log before the last one is discarded.
    #[cfg_attr(feature = "serde", serde(default = "discard_after_prunings"))]
    pub(crate) discard_after_prunings: u32,
    /// The most members to which a replica relays a change, and which it asks in one sync interval. Its own changes go to one more.
    /// With no more other members than this, each replica sends to all: see [large groups](super#large-groups). Nodes with different
    /// values converge, but send more messages.
    #[cfg_attr(feature = "serde", serde(default = "fan_out"))]
    pub fan_out: usize,
}

tuning!(Config {
    max_recent_deltas / set_max_recent_deltas: usize,
    max_unwritten / set_max_unwritten: usize,
    max_log_entries / set_max_log_entries: u64,
    collect_after_events / set_collect_after_events: u64,
    resend_after_intervals / set_resend_after_intervals: u32,
    discard_after_prunings / set_discard_after_prunings: u32,
});

const fn max_recent_deltas() -> usize {
    1024
}

const fn max_unwritten() -> usize {
    1 << 16
}

const fn max_log_entries() -> u64 {
    1 << 16
}

const fn collect_after_events() -> u64 {
    4096
}

/// The default is 2 because the sync timer may already be running when we send, so the first interval can end
/// immediately.
const fn resend_after_intervals() -> u32 {
    2
}

const fn discard_after_prunings() -> u32 {
    1
}

const fn fan_out() -> usize {
    8
}

impl Config {
    /// The default of [`prune_after_epochs`](Self::prune_after_epochs), with which a node chooses the time itself. The value is no round
    /// number, so that it differs from those that users set.
    ///
    /// A node prunes after 1,021 runs with changes, and earlier in two cases, but never before 32 runs:
    /// - The group has more than 8 members: after 8,192 runs divided by their number.
    /// - Summing the node's entries in counters would halve the number of its entries, and save 64 KiB. An entry counts as 16 bytes. The
    ///   node checks this at the first change of each run. A sole member sums only the runs before its previous pruning, so its first one
    ///   saves nothing yet.
    ///
    /// [Backups](super#backups) age with each pruning, so they age sooner in these cases.
    pub const ADAPTIVE_PRUNING: usize = 1021;

    /// Replicas that ask each other once per second. They retain 1,024 deltas, and write the whole state after 65,536
    /// changes. They collect after 4,096 events, prune after up to 1,021 epochs, and are at most 1,024. Messages take at most two minutes.
    /// Changes are sent again after 2 intervals, and each pruning discards the log. The fan-out is 8.
    #[must_use]
    pub fn new(cluster: ClusterId, replicas: impl IntoIterator<Item = NodeId>) -> Self {
        let mut replicas: Vec<NodeId> = replicas.into_iter().collect();
        replicas.sort_unstable();
        replicas.dedup();
        Self {
            cluster,
            replicas,
            sync_interval: Delay::between(Duration::from_secs(1), Duration::from_millis(1500)),
            max_message_delay: Some(Duration::from_secs(120)),
            max_recent_deltas: max_recent_deltas(),
            max_unwritten: max_unwritten(),
            max_log_entries: max_log_entries(),
            max_replicas: 1024,
            collect_after_events: collect_after_events(),
            prune_after_epochs: Self::ADAPTIVE_PRUNING,
            resend_after_intervals: resend_after_intervals(),
            discard_after_prunings: discard_after_prunings(),
            fan_out: fan_out(),
        }
    }

    /// Checks the configuration of node `me`.
    ///
    /// # Errors
    /// The first [`ConfigError`] found.
    pub fn validate(&self, me: NodeId) -> Result<(), ConfigError> {
        require!(self.replicas.contains(&me), "replicas", "must include {me}, the node itself");
        require!(self.max_unwritten > 0, "max_unwritten", "is 0, but must be at least 1");
        require!(self.max_log_entries > 0, "max_log_entries", "is 0, but must be at least 1");
        let (most, replicas) = (self.max_replicas, self.replicas.len());
        require!(
            most >= replicas,
            "max_replicas",
            "is {most}, but must be at least {replicas}, the number of replicas"
        );
        require!(self.collect_after_events > 0, "collect_after_events", "is 0, but must be at least 1");
        require!(self.prune_after_epochs > 0, "prune_after_epochs", "is 0, but must be at least 1");
        require!(self.discard_after_prunings > 0, "discard_after_prunings", "is 0, but must be at least 1");
        require!(self.fan_out > 0, "fan_out", "is 0, but must be at least 1");
        Ok(())
    }
}
