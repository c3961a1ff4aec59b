//! The messages between the driver's client and the port of a node. Each travels in one [frame](crate::wire::frame).
//!
//! The client begins with `Hello`, and sends requests once it has the `Welcome`. Both sides send keep-alive frames.
//!
//! These are not the replica's `Request`s, which include changes of the members. Commands and queries are bytes
//! that the node decodes and encodes again, so a client's own bytes never enter the log.
//!
//! Clients and nodes are upgraded at different times. So `Hello`, `Welcome` and `Refused` can never change, and a new
//! message or a new [`Cause`] needs a new [`VERSION`].
#![allow(missing_docs, clippy::must_use_candidate, reason = "no part of the interface")]

use alloc::string::String;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::id::{NodeId, RequestId};
use crate::replicated::{Cause, CommandNumber, Data, Encoded, Error, SessionId, SessionLimits};
use crate::wire::{Encoding, bounded, checked};

/// The newest version of this protocol. A node answers with the lower of its own and the client's.
pub const VERSION: u32 = 1;
/// The sender and the receiver in the frames of a client. No member has these ids, so a frame that reaches a port of
/// the other kind is rejected.
pub const CLIENT: NodeId = NodeId(u64::MAX);
pub const PORT: NodeId = NodeId(u64::MAX - 1);
/// The longest encoded response or answer.
pub const MAX_REPLY_BYTES: u32 = 8 << 20;
/// How much longer a message may be than the value in it.
pub const ENVELOPE_BYTES: u32 = 1024;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToNode {
    Hello { version: u32, application: String },
    OpenSession { id: RequestId },
    Write { id: RequestId, timeout: Duration, number: CommandNumber, command: Encoded },
    Read { id: RequestId, timeout: Duration, query: Encoded },
    CloseSession(SessionId),
    ReleaseSession(SessionId),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToClient {
    /// `max_request_bytes` limits commands and queries. The node closes a connection that sends a longer one.
    Welcome {
        version: u32,
        sessions: SessionLimits,
        max_request_bytes: u32,
    },
    Refused(PortRefusal),
    SessionOpened {
        id: RequestId,
        session: SessionId,
    },
    Applied {
        id: RequestId,
        response: Encoded,
    },
    Answered {
        id: RequestId,
        answer: Encoded,
    },
    Failed {
        id: RequestId,
        error: Error,
    },
}

/// Why a node closes a connection instead of welcoming it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PortRefusal {
    NotReady,
    TooManyConnections,
    /// The node will never accept this client. The text says why, and names the remedy.
    Rejected(String),
}

impl PortRefusal {
    pub const fn cause(&self) -> Cause {
        match self {
            Self::NotReady => Cause::Unreachable,
            Self::TooManyConnections => Cause::Full,
            Self::Rejected(_) => Cause::Rejected,
        }
    }
}

/// Encodes a command, a query or a result, for a state machine with this `encoding`. `None` if it cannot be encoded.
///
/// Client and node may run different releases, so postcard always gets its checksum. The receiver verifies that,
/// which makes a round trip here unnecessary.
pub fn encode_value<T: Data>(encoding: Encoding, value: &T) -> Option<Encoded> {
    if matches!(encoding, Encoding::Postcard | Encoding::Checked) {
        return checked::encode(value).ok().map(|bytes| Encoded(bytes.into()));
    }
    Encoded::with(encoding, value)
}

/// Decodes a client's command or query. `None` if it is malformed, exceeds a limit of `bounded.rs`, or has anything
/// that `T` would drop.
pub fn decode_request<T: Data>(value: &Encoded) -> Option<T> {
    bounded::decode(&value.0).ok()
}

/// Decodes a node's response or answer. A node of a later release may have added fields, which we ignore.
pub fn decode_result<T: Data>(value: &Encoded) -> Option<T> {
    Encoding::decode_message(&value.0).ok()
}
