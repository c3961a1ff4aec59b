//! Configuration of a Raft node: its cluster, timeouts, and a limit for every queue, window and cache.

use alloc::vec::Vec;
use core::time::Duration;

pub use crate::config::ConfigError;
use crate::config::{require, tuning};
use crate::id::{ClusterId, NodeId};
use crate::quorum::{MAX_NODES, majority};
use crate::time::Delay;

/// Upper bounds for the encoded size of an entry apart from its command, and of a message apart from its
/// entries.
pub(super) const ENTRY_OVERHEAD_BYTES: usize = 64;
const MESSAGE_OVERHEAD_BYTES: usize = 1024;
/// An upper bound for the encoded size of an `InstallSnapshot` message, apart from the chunk's data and the
/// list of members.
const CHUNK_OVERHEAD_BYTES: usize = 192;
/// The least space that a message must leave for a command or a chunk, after all overheads.
const ROOM_MIN_BYTES: usize = 256;

/// A node and its configuration.
pub type Member = crate::config::Member<Config>;

/// The configuration of a cluster, and the limits of a node. See [`Config::new`] for the defaults.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
#[non_exhaustive]
pub struct Config {
    /// The cluster. Recovery refuses durable state of another cluster.
    pub cluster: ClusterId,
    /// The voters that the cluster is created with: at most 64 nodes, ascending, without repetition. Empty for a node that
    /// joins a cluster: it waits until it is [added](super::Request::ChangeMembers) there.
    pub voters: Vec<NodeId>,
    /// How long a node waits for a leader before it campaigns. Must be well above [`Self::heartbeat_interval`] plus a
    /// round trip. While elections fail, as on slow disks, the longest wait grows up to 32 times.
    pub election_timeout: Delay,
    /// The time between two heartbeats of a leader.
    pub heartbeat_interval: Duration,
    /// How long one write of a leader's own disk may take while a majority of the other voters goes on without it, or while a
    /// follower waits for entries that only this disk has. Then the leader steps down, and does not campaign until the write has finished. A disk that is only slow deposes no leader.
    ///
    /// A follower that stores nothing for this long delays no snapshot, and does not count as [live](super::ChangeError::NoLiveMajority).
    pub disk_timeout: Duration,
    /// Pre-vote: a node asks whether it would be elected before it campaigns, so that a node that was cut off does not
    /// depose a leader (thesis, 9.6). Of two nodes that ask at the same time, the one with the higher id gives way, once in a term.
    pub pre_vote: bool,
    /// Check-quorum: a leader that receives nothing from a quorum for an election timeout steps down (thesis, 6.2).
    pub check_quorum: bool,
    /// Send a new commit index to followers at once, rather than with the next append or heartbeat.
    pub eager_commit: bool,
    /// The largest command, in bytes.
    pub max_command_bytes: usize,
    /// The largest append message, in bytes of commands. A message may always hold one command, however large. A notice
    /// of committed entries has the same limits, unless its entries were read from disk.
    pub max_append_bytes: usize,
    /// The most entries in one append message.
    pub max_append_entries: usize,
    /// The most commands that wait in a leader while disks and followers are busy, to be appended together. With 1, each proposal
    /// is appended at once.
    #[cfg_attr(feature = "serde", serde(default = "default_max_gathered_entries"))]
    pub(crate) max_gathered_entries: usize,
    /// The most unacknowledged append messages to one follower. It limits the chunks of a snapshot too, of which at most 8 are
    /// unacknowledged.
    pub max_inflight_messages: usize,
    /// The most unacknowledged bytes of commands or chunks to one follower. One message may always be sent.
    pub max_inflight_bytes: usize,
    /// The most entries that may be uncommitted, or missing on the leader's own disk, before a proposal is refused.
    /// It also limits the proposals that are not [settled](super::Notice::Settled).
    pub max_uncommitted_entries: usize,
    /// The most bytes of commands that may be uncommitted, or missing on the leader's own disk, before a proposal is
    /// refused. One proposal is always accepted.
    pub max_uncommitted_bytes: usize,
    /// The most entries cached in memory. Older ones are read from disk when needed. When the cache exceeds a limit, a
    /// quarter of it is evicted at once.
    pub max_cached_entries: usize,
    /// The most bytes of commands cached in memory.
    pub max_cached_bytes: usize,
    /// The largest chunk of a snapshot, in bytes. Each chunk is one request, one record and one message.
    pub max_chunk_bytes: usize,
    /// How many of the entries that a snapshot contains stay in the log. A follower that lacks no more than these needs no
    /// snapshot. With fewer than [`Self::max_append_entries`], one whose long append fills its window may need snapshot after snapshot.
    pub trailing_entries: u64,
    /// The most unanswered [reads](super::Request::Read) of this node's application. Further ones are refused.
    pub max_pending_reads: usize,
    /// Lease reads: for how long after a heartbeat this node refuses to elect another leader. A leader with such promises of a
    /// quorum answers reads without a round trip. Zero switches leases off. At most the shortest election timeout.
    ///
    /// **With leases, reads are linearizable only while clocks stay within [`Self::max_clock_error`].** Writes never depend on
    /// clocks.
    pub lease: Duration,
    /// The most that another node's clock may gain on this node's clock during one [`Self::lease`]. Different rates count, and
    /// so does every step of either clock. **A suspended machine counts as clock error** if its clock stops meanwhile, as the monotonic
    /// clock of Linux does, and that of a paused virtual machine may.
    pub max_clock_error: Duration,
    /// How much this node is preferred as leader. A leader transfers its leadership to a voter with a higher priority, once that
    /// voter has all committed entries. If the transfer fails, the node ignores priorities for 32 election timeouts, and after
    /// further failures for up to 1,024.
    pub priority: u8,
    /// The most bytes of commands among the [`Self::trailing_entries`]. An entry that is no longer cached counts as
    /// [`Self::max_command_bytes`].
    ///
    /// While a follower receives a snapshot or catches up after it, the leader [refuses](super::Refusal::SnapshotInUse) the next one.
    /// That ends when the log has grown meanwhile by four times this limit or four times the snapshot, whichever is more. Each chunk
    /// counts as [`Self::max_chunk_bytes`].
    #[cfg_attr(feature = "serde", serde(default = "default_trailing_bytes"))]
    pub trailing_bytes: usize,
    /// Whether the leader keeps batching proposals until all earlier entries are committed or the batch is
    /// full, which trades latency for fewer messages. A host of many Raft groups sets this while many of them
    /// are busy.
    #[cfg_attr(feature = "serde", serde(skip))]
    #[cfg_attr(feature = "arbitrary", arbitrary(default))]
    pub(crate) is_paced: bool,
    /// The longest message of the transport, if the limits were fitted to one.
    #[cfg_attr(feature = "serde", serde(skip))]
    #[cfg_attr(feature = "arbitrary", arbitrary(default))]
    transport_bytes: Option<usize>,
}

tuning!(Config {
    max_gathered_entries / set_max_gathered_entries: usize,
});

const fn default_max_gathered_entries() -> usize {
    1024
}

const fn default_trailing_bytes() -> usize {
    32 << 20
}

impl Config {
    /// A cluster of `voters` with the default timing and limits: elections after 150 to 300 ms (the paper's),
    /// heartbeats every 50 ms, 3 s for a write to disk, pre-vote and quorum check on, commands up to 1 MiB, appends up to
    /// 1 MiB or 1,024 entries, as many gathered, 256 messages or 16 MiB in flight to each follower, 64 MiB or 65,536 entries
    /// uncommitted, as much cached, chunks of snapshots up to 512 KiB, and 8,192 entries or 32 MiB in the log behind a snapshot.
    /// 65,536 reads may be pending. Leases are off, the clock error is 30 ms, and the priority is 0.
    #[must_use]
    pub fn new(cluster: ClusterId, voters: impl IntoIterator<Item = NodeId>) -> Self {
        let mut voters: Vec<NodeId> = voters.into_iter().collect();
        voters.sort_unstable();
        voters.dedup();
        Self {
            cluster,
            voters,
            election_timeout: Delay::between(Duration::from_millis(150), Duration::from_millis(300)),
            heartbeat_interval: Duration::from_millis(50),
            disk_timeout: Duration::from_secs(3),
            pre_vote: true,
            check_quorum: true,
            eager_commit: true,
            max_command_bytes: 1 << 20,
            max_append_bytes: 1 << 20,
            max_append_entries: 1024,
            max_gathered_entries: default_max_gathered_entries(),
            max_inflight_messages: 256,
            max_inflight_bytes: 16 << 20,
            max_uncommitted_entries: 1 << 16,
            max_uncommitted_bytes: 64 << 20,
            max_cached_entries: 1 << 16,
            max_cached_bytes: 64 << 20,
            max_chunk_bytes: 512 << 10,
            trailing_entries: 8192,
            max_pending_reads: 1 << 16,
            lease: Duration::ZERO,
            max_clock_error: Duration::from_millis(30),
            priority: 0,
            trailing_bytes: default_trailing_bytes(),
            is_paced: false,
            transport_bytes: None,
        }
    }

    /// Checks the configuration for node `me`.
    ///
    /// # Errors
    /// The first problem found.
    pub fn validate(&self, me: NodeId) -> Result<(), ConfigError> {
        let voters = &self.voters;
        require!(
            voters.len() <= MAX_NODES,
            "voters",
            "has {} nodes: the maximum is {MAX_NODES}",
            voters.len()
        );
        require!(voters.is_sorted_by(|a, b| a < b), "voters", "must be ascending, without duplicates");
        let is_included = voters.is_empty() || self.slot_of(me).is_some();
        require!(is_included, "voters", "does not contain {me}, this node itself: add it");
        let limits = [
            (self.max_command_bytes, "max_command_bytes"),
            (self.max_append_bytes, "max_append_bytes"),
            (self.max_append_entries, "max_append_entries"),
            (self.max_gathered_entries, "max_gathered_entries"),
            (self.max_inflight_messages, "max_inflight_messages"),
            (self.max_inflight_bytes, "max_inflight_bytes"),
            (self.max_uncommitted_entries, "max_uncommitted_entries"),
            (self.max_uncommitted_bytes, "max_uncommitted_bytes"),
            (self.max_cached_entries, "max_cached_entries"),
            (self.max_cached_bytes, "max_cached_bytes"),
            (self.max_chunk_bytes, "max_chunk_bytes"),
            (self.max_pending_reads, "max_pending_reads"),
        ];
        for (limit, field) in limits {
            require!(limit > 0, field, "is 0, but must be at least 1");
        }
        let (heartbeat, election) = (self.heartbeat_interval, self.election_timeout.min);
        require!(
            heartbeat < election,
            "heartbeat_interval",
            "is {heartbeat:?}, but must be shorter than the shortest election timeout, {election:?}"
        );
        let (lease, error) = (self.lease, self.max_clock_error);
        require!(
            lease <= election,
            "lease",
            "is {lease:?}, but must be at most the shortest election timeout, {election:?}"
        );
        require!(
            lease.is_zero() || lease > error,
            "lease",
            "is {lease:?}, but must be zero or longer than max_clock_error, {error:?}"
        );
        let (disk, election) = (self.disk_timeout, self.election_timeout.max);
        require!(
            disk >= election,
            "disk_timeout",
            "is {disk:?}, but must be at least the longest election timeout, {election:?}"
        );
        Ok(())
    }

    /// The longest message that these limits allow. The transport must be able to carry it, because a leader
    /// would retransmit a dropped message forever.
    pub(crate) fn message_bytes(&self) -> usize {
        let payload = self.max_command_bytes.max(self.max_append_bytes).max(self.max_chunk_bytes);
        payload.saturating_add(self.overhead_bytes())
    }

    fn overhead_bytes(&self) -> usize {
        self.max_append_entries.saturating_mul(ENTRY_OVERHEAD_BYTES).saturating_add(MESSAGE_OVERHEAD_BYTES)
    }

    /// The size limit for the encoded list of members. The list is sent with each snapshot chunk, so it must
    /// fit into the space that a chunk leaves in a message.
    pub(super) fn max_members_bytes(&self) -> usize {
        let chunk = self.max_chunk_bytes.saturating_add(CHUNK_OVERHEAD_BYTES);
        self.transport_bytes.map_or(usize::MAX, |bytes| bytes.saturating_sub(chunk))
    }

    /// Lowers the limits that still have their default values, so that every message fits into `max_bytes`.
    /// Fails if a limit that the user has set is too high.
    pub(crate) fn fit_to_messages(&mut self, max_bytes: usize) -> Result<(), ConfigError> {
        self.transport_bytes = Some(max_bytes);
        if self.message_bytes() <= max_bytes {
            return Ok(());
        }
        let defaults = Self::new(self.cluster, []);
        // Choose the number of entries so that their per-entry overhead takes at most an eighth of a message.
        if self.max_append_entries == defaults.max_append_entries {
            let entries = max_bytes.saturating_sub(MESSAGE_OVERHEAD_BYTES) / 8 / ENTRY_OVERHEAD_BYTES;
            self.max_append_entries = entries.clamp(1, defaults.max_append_entries);
        }
        let entries = self.max_append_entries;
        let overhead = self.overhead_bytes();
        let needed = overhead.saturating_add(ROOM_MIN_BYTES);
        require!(
            needed <= max_bytes,
            "max_append_entries",
            "is {entries}, which needs messages of {needed} bytes, but they have {max_bytes}: lower it, or allow longer messages"
        );
        // The rest of a message is available for commands or a snapshot chunk.
        let room = max_bytes - overhead;
        for (limit, default, field) in [
            (&mut self.max_command_bytes, defaults.max_command_bytes, "max_command_bytes"),
            (&mut self.max_append_bytes, defaults.max_append_bytes, "max_append_bytes"),
            (&mut self.max_chunk_bytes, defaults.max_chunk_bytes, "max_chunk_bytes"),
        ] {
            if *limit == default {
                *limit = default.min(room);
            }
            require!(
                *limit <= room,
                field,
                "is {limit}, but messages of {max_bytes} bytes have room for {room}: lower it, or allow longer messages"
            );
        }
        // A transport with short messages probably has small buffers too, which a burst would overflow. So
        // allow only eight full messages in flight.
        if self.max_inflight_bytes == defaults.max_inflight_bytes {
            self.max_inflight_bytes = room.saturating_mul(8).min(defaults.max_inflight_bytes);
        }
        Ok(())
    }

    /// The dense slot of a voter: its position in [`Self::voters`].
    #[must_use]
    pub fn slot_of(&self, node: NodeId) -> Option<usize> {
        self.voters.binary_search(&node).ok()
    }

    /// The number of voters that forms a majority.
    #[must_use]
    pub const fn quorum(&self) -> usize {
        majority(self.voters.len())
    }
}
