//! The options of a [`WireNode`](super::WireNode), and the sizes that follow from them.

use alloc::collections::BTreeMap;

use super::PeerAddress;
use crate::config::{ConfigError, require};
use crate::durable::{Identity, RecoverError};
use crate::id::NodeId;
use crate::wire::frame::packet::{FRAGMENT_OVERHEAD, PACKET_OVERHEAD};

/// The options of a [`WireNode`](super::WireNode). Use the same sizes on all nodes.
///
/// # Limits and defaults
/// The fields below have their own. These limits follow from them:
///
/// | limit | value |
/// |---|---|
/// | Raft's `max_command_bytes` | 6,272 with messages of 8 KiB, and 1 MiB with packets of 2 MiB or more |
/// | Raft's `max_inflight_bytes` | 50,176 with messages of 8 KiB, and 16 MiB with packets of 8 MiB |
/// | the work of a participant | a message, less 128, and 10 for each participant: 8,044 for two. On Raft, 512 less |
/// | the values of a saga on Raft | a command, less the key, the names, 64 for each step and about 500: about 5,600 for two steps |
/// | a call, its answer, or the input of a remote saga step | a message, less 128: 8,064 |
/// | a register | 6,944 for key and value, and 992 for the key, with messages of 8 KiB |
/// | the list of members | a message, less `max_chunk_bytes` and 192: 1,728 bytes with messages of 8 KiB, or 50 members with IPv4 addresses. See [`ChangeError::TooLong`](crate::raft::ChangeError::TooLong) |
///
/// Short messages narrow Raft's window, `max_inflight_bytes`, to 50 kB for each round trip. At 80 ms, a follower then keeps up with
/// about 600 kB a second. For more, raise that limit, and the queues and socket buffers with it.
///
/// # Datagrams
/// A queue of 64 packets for each peer holds a burst such as eight snapshot chunks. On a high-latency link,
/// allow 512, because Raft has up to 256 appends in flight, and a follower catches up slowly if the queue
/// drops most of them.
///
/// Datagrams have no flow control, so a burst of several hundred writes at a follower can overflow the
/// leader's socket buffer every time, and some writes then fail with `Unknown`. Pace your datagrams, or limit
/// the writes in flight at a follower. On a low-bandwidth link, reordering wastes bandwidth, because Raft
/// retransmits the appends after one that arrives out of order.
///
/// If you raise `max_fragmented_bytes`, enlarge your sockets' receive buffers too, because the loss of one
/// fragment loses the message. Raft's notice `LongMessagesLost` means that a peer receives heartbeats but no
/// long packets. Repair the MTU of that path, or use shorter packets with fragments.
///
/// # A small device
///
/// By default, a replica retains up to 64 MiB of its log in memory. With a state of a few bytes and small commands, four settings hold its
/// heap at 16 kB: `compact_after_bytes` and Raft's `max_cached_bytes` of 8 KiB, and Raft's `max_cached_entries` and `trailing_entries` of 32.
/// The price is frequent snapshots, which a follower needs after a short absence. On a lossy link, add the fragments of the messages that
/// were lost in the last 20 s, or lower `max_incomplete`.
// Not `Clone`, because a restart with a copy would repeat the seed.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WireOptions<A = NodeId> {
    /// This node and its cluster.
    pub identity: Identity,
    /// The most bytes that the transport carries in one piece: for example 1,200 for UDP, or 8 MiB for a stream. The limits of the
    /// machine [follow from it](crate::machine::Machine::fit_to_messages). It must exceed 109, which the headers take.
    pub max_packet_bytes: usize,
    pub(super) seed: u64,
    pub(super) addresses: BTreeMap<NodeId, A>,
    /// A message of up to this length travels in fragments if it exceeds a packet. The loss of one fragment loses the message, so
    /// raise this only for larger commands. The default is 8 KiB. A message has at most 255 fragments.
    pub max_fragmented_bytes: usize,
    /// The most peers whose capabilities, fragments and learned addresses are retained. A further one replaces the peer that has been silent longest.
    /// The default is 256.
    pub max_peers: usize,
    /// The most messages of one peer that wait for fragments. A further one replaces the oldest, so this must cover a burst whose
    /// datagrams are reordered. The default is 256, which take up to 2 MiB with messages of 8 KiB. A message is dropped after
    /// 20 s without a new fragment.
    pub max_incomplete: usize,
}

impl WireOptions {
    /// The default options, for a program that supplies the random numbers itself. With the feature `std`, use `new`.
    ///
    /// In production, `seed` must be a new random number at each start. The ids of stores and clusters come from it, and so does
    /// every other number that must not repeat. In a test, a seed reproduces a run.
    #[must_use]
    pub const fn with_seed(identity: Identity, max_packet_bytes: usize, seed: u64) -> Self {
        Self {
            identity,
            max_packet_bytes,
            seed,
            addresses: BTreeMap::new(),
            max_fragmented_bytes: 8 << 10,
            max_peers: 256,
            max_incomplete: 256,
        }
    }

    /// Lets the node keep the addresses of its peers. Pass this node's own address, and those of the nodes that the cluster was
    /// founded with. If an id appears twice, the later address counts.
    ///
    /// The node tells its peers its own address. It learns further ones from its peers and from Raft's list of members, so it can
    /// reply to a leader that has joined or moved while this node was down. While it cannot tell which of several addresses of a
    /// peer is the right one, it sends each packet to all of them.
    #[must_use]
    pub fn with_addresses<A: PeerAddress>(
        self,
        addresses: impl IntoIterator<Item = (NodeId, A)>,
    ) -> WireOptions<A> {
        let Self {
            identity, max_packet_bytes, seed, max_fragmented_bytes, max_peers, max_incomplete, ..
        } = self;
        let addresses = addresses.into_iter().collect();
        WireOptions {
            identity,
            max_packet_bytes,
            seed,
            addresses,
            max_fragmented_bytes,
            max_peers,
            max_incomplete,
        }
    }
}

impl<A> WireOptions<A> {
    /// The longest encoded message.
    #[must_use]
    pub fn max_message_bytes(&self) -> usize {
        let bytes = self.max_packet_bytes.saturating_sub(PACKET_OVERHEAD).max(self.max_fragmented_bytes);
        // The length field in a frame header has only 32 bits.
        bytes.min(u32::MAX as usize - PACKET_OVERHEAD - FRAGMENT_OVERHEAD)
    }

    /// How many bytes of a long packet fit into one fragment.
    pub(super) const fn piece_bytes(&self) -> usize {
        self.max_packet_bytes.saturating_sub(FRAGMENT_OVERHEAD)
    }

    /// Checks that the machine is configured with the same node id as these options. Otherwise its messages
    /// would be sent under another node's id.
    pub(super) fn check_node(&self, configured: Option<NodeId>) -> Result<(), ConfigError> {
        let own = self.identity.node;
        let configured = configured.unwrap_or(own);
        require!(
            configured == own,
            "identity",
            "names {own}, but the machine is configured as {configured}: give both the same id"
        );
        Ok(())
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        let packet = self.max_packet_bytes;
        require!(
            packet > PACKET_OVERHEAD,
            "max_packet_bytes",
            "is {packet}, but must exceed {PACKET_OVERHEAD}"
        );
        let fragmented = self.max_fragmented_bytes;
        let most = self.piece_bytes().saturating_mul(u8::MAX.into()) - PACKET_OVERHEAD;
        require!(
            fragmented <= most,
            "max_fragmented_bytes",
            "is {fragmented}, but 255 packets of {packet} bytes carry only {most}: lower it, or raise max_packet_bytes"
        );
        require!(self.max_peers > 0, "max_peers", "is 0, but must be at least 1");
        require!(self.max_incomplete > 0, "max_incomplete", "is 0, but must be at least 1");
        Ok(())
    }
}

/// Why a [`WireNode`](super::WireNode) did not start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WireStartError {
    /// An option is invalid, the machine has another node's id, or one of its limits needs longer messages.
    #[error("invalid limits: {0}")]
    Limits(ConfigError),
    /// The machine did not recover from the store.
    #[error("cannot recover: {0}")]
    Recover(RecoverError),
}
