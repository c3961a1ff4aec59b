//! The options of a node: identity, addresses, and the limits of its queues, sizes and timeouts.

use core::time::Duration;
use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};

use super::runtime::Runtime;
use super::undeliverable::OnUndeliverable;
use crate::durable::Identity;
use crate::id::NodeId;
use crate::wire::frame;

/// The identity of a node, its listener, its peers and its limits.
#[derive(Debug)]
#[non_exhaustive]
pub struct Options {
    /// The node and its cluster: the same as in the machine's configuration and in the store.
    pub identity: Identity,
    /// The bound socket on which peers connect; `None` if no peer connects to this node.
    pub listener: Option<TcpListener>,
    /// The other nodes and their addresses. Frames from other senders are rejected, messages to other receivers are
    /// dropped.
    pub peers: BTreeMap<NodeId, SocketAddr>,
    /// The address at which the other nodes reach this one, for clusters whose members change. The node introduces itself with
    /// it on each connection. It also adds senders that introduce themselves to its peers, until there are 64: they may have
    /// become members while it was down. `None` by default.
    pub introduction: Option<SocketAddr>,
    /// The limits of the node.
    pub limits: Limits,
    /// Where the node runs: on threads by default, whichever features are enabled.
    pub runtime: Runtime,
    /// Reports messages that are too long or unreadable: on standard error by default.
    pub on_undeliverable: OnUndeliverable,
}

impl Options {
    /// Options without a listener and peers, with the default limits.
    #[must_use]
    pub fn new(identity: Identity) -> Self {
        let limits = Limits::default();
        Self {
            identity,
            listener: None,
            peers: BTreeMap::new(),
            introduction: None,
            limits,
            runtime: Runtime::Threads,
            on_undeliverable: OnUndeliverable::default(),
        }
    }
}

/// The limits of a node's queues, sizes and timeouts. A queue length of 0 is treated as 1.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// The longest encoded message, in bytes. Use the same limit on all nodes: a node rejects longer messages.
    pub message_bytes: u32,
    /// Received messages that wait for the machine. At this limit the node stops reading from connections.
    pub messages_in: usize,
    /// Messages that wait to be sent to one peer, and as many that are [urgent](crate::machine::Machine::is_urgent). Beyond
    /// this limit the oldest are dropped.
    pub messages_out: usize,
    /// Requests that wait for the machine. At this limit new requests are refused.
    pub requests: usize,
    /// Notices that wait for the application. Beyond half of this limit requests are refused. At the limit,
    /// messages and requests wait until the application has caught up to half.
    pub notices: usize,
    /// The maximum number of records in one batch.
    pub batch_records: usize,
    /// The maximum size of the entries that one load returns, in encoded bytes. A single entry may be longer.
    pub load_bytes: usize,
    /// The number of bytes to gather for one write to a connection.
    pub write_bytes: usize,
    /// The maximum number of open incoming connections. A peer opens one, and another for urgent messages.
    pub connections: usize,
    /// Each side of a connection sends at least one frame in this interval. A connection on which nothing arrives for
    /// three intervals is closed, and the node that opened it connects again. Use the same interval on all nodes. A shorter
    /// one than 1 ms is treated as 1 ms.
    pub keep_alive: Duration,
    /// How long the rest of an incomplete frame may take to arrive. The longest message must pass the slowest link in
    /// this time: otherwise its connection is closed again and again.
    pub frame_timeout: Duration,
    /// The timeout of an attempt to connect to a peer. It must be longer than a round trip.
    pub connect_timeout: Duration,
    /// The time between the starts of two attempts to connect to a peer. An attempt that has no answer by then
    /// continues beside the next one. At most 8 run at the same time: if necessary, attempts start less often.
    pub connect_interval: Duration,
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
            write_bytes: 256 << 10,
            connections: 256,
            keep_alive: Duration::from_millis(500),
            frame_timeout: Duration::from_secs(60),
            connect_timeout: Duration::from_secs(1),
            connect_interval: Duration::from_millis(200),
        }
    }
}
