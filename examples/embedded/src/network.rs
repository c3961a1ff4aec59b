//! The transport between nodes, on TCP.
//!
//! A connection carries packets in one direction only: a node writes to the connections that it has opened,
//! and reads from those that it has accepted. It opens two to each peer, one of them for urgent packets.
//! Nothing can overtake a packet that is being written, so on a single connection a heartbeat could wait
//! behind a megabyte of entries for longer than an election timeout.
//!
//! Packets follow each other without further framing, because a `WireNode` finds their boundaries itself.
//!
//! Peers are not authenticated, so run this only on a network that you trust.

pub(crate) mod inbound;
pub(crate) mod outbound;

use std::time::Duration;

/// A sender closes a connection that it has not used for this long.
const SENDER_IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// A receiver closes a connection that has been silent for this long. A live sender would have closed it
/// earlier, so the sender's machine is probably gone, and the connection would otherwise stay open for ever.
const RECEIVER_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
