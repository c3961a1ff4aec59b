//! The configurable limits of a node. They are defined in the lowest layer of the driver, because every layer
//! reads some of them.

use core::time::Duration;

use crate::wire::frame;

/// The limits of a node's queues, sizes and timeouts. A queue length of 0 is treated as 1.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// The longest encoded message, in bytes. Use the same limit on all nodes: a node rejects longer messages.
    pub message_bytes: u32,
    /// Received messages that wait for the machine. At this limit the node stops reading from connections.
    /// The groups of a host or of a sharded node share their connections, so a group drops further messages
    /// instead. Raft then retransmits them, so a very small limit costs much of a slow link's capacity.
    pub messages_in: usize,
    /// Messages that wait to be sent to one peer, and as many that are [urgent](crate::machine::Machine::is_urgent). Beyond
    /// this limit the oldest are dropped. Services, sagas and transactions lower Raft's `max_inflight_messages` to half of it.
    /// Do the same for a Raft machine of your own.
    pub messages_out: usize,
    /// Requests that wait for the machine. At this limit new requests are refused.
    pub requests: usize,
    /// Notices that wait for the application. Beyond half of this limit requests are refused. At the limit,
    /// messages and requests wait until the application has caught up to half.
    pub notices: usize,
    /// The maximum number of records in one batch.
    pub(in crate::driver) batch_records: usize,
    /// The maximum size of the entries that one load returns, in encoded bytes. A single entry may be longer.
    pub load_bytes: usize,
    /// The pause between two scrubs, each of which reads the whole store to find damage. The first begins a minute after the start,
    /// or after this time if it is shorter.
    pub scrub_interval: Duration,
    /// How fast a scrub reads. 0 switches scrubs off.
    pub scrub_bytes_per_second: u64,
    /// The number of bytes to gather for one write to a connection.
    pub(in crate::driver) write_bytes: usize,
    /// The maximum number of open incoming connections. A peer opens one, and another for urgent messages.
    pub connections: usize,
    /// The maximum number of incoming connections that have not yet delivered a valid frame of a peer. At this limit, or at
    /// that of `connections`, a new connection replaces one of them. So idle sockets cannot lock peers out.
    pub handshakes: usize,
    /// How long a TLS handshake may take, and how long an incoming connection may be without a valid frame of a peer.
    pub handshake_timeout: Duration,
    /// Each side of a connection sends at least one frame in this interval. A connection on which nothing arrives for
    /// three intervals is closed, and the node that opened it connects again. Use the same interval on all nodes. A shorter
    /// one than 1 ms is treated as 1 ms.
    pub keep_alive: Duration,
    /// How long the rest of an incomplete frame may take to arrive. The longest message must pass the slowest link in
    /// this time: otherwise its connection is closed again and again.
    pub frame_timeout: Duration,
    /// The timeout of an attempt to connect to a peer. It must be longer than a round trip. Before it, an attempt waits as long
    /// for the lookup of a host name.
    pub connect_timeout: Duration,
    /// The time between the starts of two attempts to connect to a peer. An attempt that has no answer by then
    /// continues beside the next one. At most 8 run at the same time: if necessary, attempts start less often.
    pub connect_interval: Duration,
    /// How long a clean stop waits for the work that the node has accepted. An idle node stops at once.
    pub stop_timeout: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            message_bytes: frame::DEFAULT_MAX_BODY,
            messages_in: 4096,
            messages_out: 4096,
            requests: 4096,
            notices: 16_384,
            batch_records: 4096,
            load_bytes: 1 << 20,
            scrub_interval: Duration::from_secs(3600),
            scrub_bytes_per_second: 4 << 20,
            write_bytes: 256 << 10,
            connections: 256,
            handshakes: 32,
            handshake_timeout: Duration::from_secs(10),
            keep_alive: Duration::from_millis(500),
            frame_timeout: Duration::from_secs(60),
            connect_timeout: Duration::from_secs(1),
            connect_interval: Duration::from_millis(200),
            stop_timeout: Duration::from_secs(5),
        }
    }
}
