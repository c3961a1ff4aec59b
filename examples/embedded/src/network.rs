//! The transport between nodes, on TCP.
//!
//! A connection carries packets in one direction only: a node writes to the connections that it has opened,
//! and reads from those that it has accepted. It opens two to each peer, one of them for urgent packets.
//! Nothing can overtake a packet that is being written, so on a single connection a heartbeat could wait
//! behind a megabyte of entries for longer than an election timeout.
//!
//! Each connection begins with an *introduction*, a line of text with the address at which the sender
//! listens. Packets follow without further framing, because a `WireNode` finds their boundaries itself.
//!
//! The introduction lets us reply to a node whose address we do not know. Addresses are normally taken from
//! the log. But a follower that was down while the current leader joined lacks that log entry, and the
//! leader sends it only after the follower has replied.
//!
//! Peers are not authenticated, so run this only on a network that you trust.

pub(crate) mod inbound;
mod introduction;
pub mod outbound;

use std::time::Duration;

/// A sender closes a connection that it has not used for this long.
const SENDER_IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// A receiver closes a connection that has been silent for this long. A live sender would have closed it
/// earlier, so the sender's machine is probably gone, and the connection would otherwise stay open for ever.
const RECEIVER_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
