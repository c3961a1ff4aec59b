//! What a [`WireNode`](super::WireNode) reports to an operator.

use core::fmt;

use super::StoreWarning;
use crate::id::NodeId;
use crate::wire::frame::FrameError;
use crate::wire::{DecodeError, EncodeError};

/// A fault that an operator should know about. The node continues.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeWarning<A = NodeId> {
    /// Bytes from the network were refused.
    BadPacket {
        /// The source of the datagram. `None` for a stream.
        source: Option<A>,
        /// The reason.
        error: PacketError,
    },
    /// A message was dropped, and so will be its repetitions. Usually it is too long, because it was stored under higher limits,
    /// or your own machine ignores [the limit](crate::machine::Context::max_message_bytes).
    ///
    /// With [`EncodeError::Unreadable`], this node cannot decode its own message, so a peer with the same types drops it.
    /// Postcard has no names or types: it cannot read `serde_json::Value`, serde's `tag` or `untagged`, or a field that
    /// `skip_serializing_if` omits. The packets are still sent, because a peer with other types may read them. Without such a field,
    /// a few values read back as other values instead. Only [`wire::check`](crate::wire::check) finds those.
    Unsendable {
        /// The receiver.
        to: NodeId,
        /// The reason.
        error: EncodeError,
    },
    /// A packet was dropped, because the node knows no address of its receiver. This is normal for about a second, until a
    /// new peer has introduced itself.
    NoAddress {
        /// The receiver.
        to: NodeId,
    },
    /// The store is corrupt, or hangs.
    Store(StoreWarning),
}

impl<A: fmt::Debug> fmt::Display for NodeWarning<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BadPacket { source: Some(source), error } => {
                write!(f, "refused a datagram from {source:?}: {error}")
            }
            Self::BadPacket { source: None, error } => write!(f, "closed a connection: {error}"),
            Self::Unsendable { to, error: EncodeError::Unreadable } => write!(
                f,
                "a message to {to} cannot be decoded: change its type or its serde attributes until it passes `wire::check`"
            ),
            Self::Unsendable { to, error } => write!(f, "a message to {to} was not sent: {error}"),
            Self::NoAddress { to } => write!(
                f,
                "the address of {to} is not known yet; if this persists, add it to `WireOptions::with_addresses`"
            ),
            Self::Store(warning) => warning.fmt(f),
        }
    }
}

impl<A: fmt::Debug> core::error::Error for NodeWarning<A> {}

/// Why bytes were refused. The node continues, and the frames before the refused one have had their effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum PacketError {
    /// A frame is damaged, too long, or not from a peer to this node.
    #[error(transparent)]
    Frame(FrameError),
    /// The packet is empty, or ends inside a frame.
    #[error("the packet is incomplete: receive into a buffer of max_packet_bytes")]
    Truncated,
    /// A fragment is invalid.
    #[error("the fragment is invalid")]
    Fragment,
    /// The fragments of a packet exceed the limit.
    #[error("a packet exceeds {limit} bytes: use the same max_fragmented_bytes on all nodes")]
    TooLong {
        /// The limit, in bytes.
        limit: usize,
    },
    /// A valid frame does not contain a message of this machine.
    #[error(
        "a message of {from} cannot be decoded: {error}; check that it runs the same machine, and that its \
         messages pass `wire::check`"
    )]
    Unreadable {
        /// The sender.
        from: NodeId,
        /// The reason.
        error: DecodeError,
    },
    /// The sender runs a release before 0.1.1. The node exchanges no messages with it until it is upgraded.
    #[error("{from} {}", crate::versions::OUTDATED)]
    Outdated {
        /// The sender.
        from: NodeId,
    },
}
