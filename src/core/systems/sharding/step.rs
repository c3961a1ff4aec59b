//! The messages between a mover and a group. The public types are opaque, because an adapter only passes them
//! along. `source.rs` defines the scan and the journal.

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::key::Bytes;
use super::sessions::{Record, Slot};
use super::{Key, KeyRange, MoveId, Route};
use crate::id::NodeId;
use crate::raft::Index;
use crate::replicated::SessionId;
use crate::wire;

/// A command of a [`Mover`](super::Mover) for a group. It may be repeated, delayed or lost.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct Step {
    pub(super) id: MoveId,
    pub(super) action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub(super) enum Action {
    /// Makes the group the destination of the move.
    Accept(KeyRange),
    /// Makes the group the source of the move, so that it starts to journal writes to the range.
    Offer(KeyRange),
    /// Delivers a piece of a chunk to the destination.
    Import(Piece),
    /// Tells the source how far the destination has come. The source stops serving the range if the scan is
    /// done and at most `stop_within` writes are left to copy.
    CatchUp { cursor: Cursor, stop_within: u64 },
    /// The move is complete: the destination serves the range.
    Serve,
    /// The move is complete: the source drops the range.
    Release(Route),
    /// The move is undone: the source resumes, or the destination discards its copy.
    Undo,
    /// Gives the group one of the cluster's initial shards, which has no source to copy from.
    Adopt(KeyRange),
}

/// A query of a [`Mover`](super::Mover) for the source of its move.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct Export {
    pub(super) id: MoveId,
    pub(super) cursor: Cursor,
    pub(super) max_bytes: u32,
}

/// The reply of a group to a [`Step`] or an [`Export`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StepReply(pub(super) Reply);

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Reply {
    Done,
    /// The move is over for this group: it has committed the outcome, although it may still be dropping keys.
    Ended,
    /// The group has dropped one batch of keys, and there may be more. The mover should send the step again.
    Dropping,
    /// The destination needs the chunk at this cursor.
    At(Cursor),
    /// The destination needs the piece at this offset of the same chunk.
    Buffered(u64),
    /// The destination has imported the last chunk.
    Whole,
    /// The destination's active version is below the source's, or a replica of the source lags. Try again.
    Outdated,
    Chunk(Chunk),
    Blocked(Obstacle),
}

/// Why a [`Mover`](super::Mover) gives up its move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Obstacle {
    /// The machine uses log time, but does not implement [`Keyed::expiring`](super::Keyed::expiring).
    LogTime,
    /// The machine has sealed pages into its [archive](crate::replicated#the-archive), which belong to no key.
    Archive,
    /// A value cannot be encoded or decoded, or was exported out of order.
    Unreadable,
    /// A majority of the destination is down.
    DestinationDown,
    /// The state of a group contradicts the map.
    Conflict,
    /// The bounds of the shard do not fit into a command, or a value does not fit into a message.
    TooLarge,
    /// The disk of this node has no room for the copy.
    DiskFull(NodeId),
    /// The destination has not activated the version of the source.
    Behind,
    /// The source or the destination has not answered.
    NoAnswer,
    /// Too few sound nodes have room for a shard that is rescued. It needs a majority of its replicas.
    NoDestination,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LogTime => "the state machine has deadlines: implement Keyed::expiring",
            Self::Archive => "the state machine has an archive, which cannot move: store history under keys",
            Self::Unreadable => {
                "a value does not read back as exported: check Keyed::export and the ENCODING"
            }
            Self::DestinationDown => "a majority of the destination is down: start its nodes",
            Self::Conflict => "a group contradicts the shard map: restore both from the same moment",
            Self::TooLarge => {
                "a value or a bound of the shard is too long to move: delete the value, merge at the bound, or raise max_command_bytes and limits.message_bytes"
            }
            Self::DiskFull(node) => return write!(f, "{node} has no room for the shard: enlarge its disk, or add nodes"),
            Self::NoDestination => {
                "too few sound nodes have room for a majority of `replicas`: add or start nodes in each failure domain, remove dead ones, end their maintenance, wait for the end of their probation, or enlarge their disks"
            }
            Self::Behind => "the destination has an older version than the source: upgrade its nodes",
            Self::NoAnswer => "the source or the destination does not answer: check their nodes, and the links between them",
        })
    }
}

/// How far the destination has come in the source's scan and journal. It never returns to an earlier value.
/// In `Scan::Keys`, a key below the moved range stands for the start of that range.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub(super) struct Cursor {
    pub(super) scan: Scan,
    /// The sequence number of the next entry to copy from the source's journal.
    pub(super) journal: u64,
}

impl Cursor {
    pub(super) fn key_bytes(&self) -> usize {
        if let Scan::Keys(key) = &self.scan { key.as_bytes().len() } else { 0 }
    }
}

/// The position of the scan, which makes one pass over the source's keys, then its session records, then its
/// watermarks (see `sessions.rs`).
///
/// The order matters. If a client acknowledges a command during the scan, its record is deleted and we may
/// miss it. We then copy the watermark that covers the command, so a retry still cannot run again.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub(super) enum Scan {
    Keys(Key),
    Records(Slot),
    Watermarks(SessionId),
    Done,
}

/// An encoded [`Body`], together with the facts that the mover needs without decoding it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Chunk {
    pub(super) body: Bytes,
    /// The active version of the source.
    pub(super) version: u32,
    /// If set, the mover should send [`Action::CatchUp`] with this `stop_within` to the source after it has
    /// imported the chunk.
    pub(super) catch_up: Option<u64>,
}

impl Chunk {
    /// A chunk without content, which only replaces the cursor.
    pub(super) fn empty(next: Cursor, version: u32) -> Option<Self> {
        let body = Body {
            next,
            is_last: false,
            index: Index(0),
            values: Vec::new(),
            expired: SessionId(0),
            watermarks: Vec::new(),
            records: Vec::new(),
        };
        let mut encoded = Vec::new();
        wire::encode(&body, usize::MAX, &mut encoded).ok()?;
        Some(Self { body: encoded.into(), version, catch_up: None })
    }

    /// Decodes only [`Body::next`]. It is the first field, right after the byte with the encoding's version.
    pub(super) fn next(&self) -> Option<Cursor> {
        let (_, fields) = self.body.0.split_first()?;
        postcard::take_from_bytes(fields).ok().map(|(next, _)| next)
    }
}

/// The content of a chunk: the part of the source's state between two cursors, all read at the same moment.
#[derive(Serialize, Deserialize)]
pub(super) struct Body {
    pub(super) next: Cursor,
    /// Whether this is the final chunk: the source had stopped serving the range, and nothing is left to
    /// copy.
    pub(super) is_last: bool,
    /// The highest index that the source's machine has seen.
    pub(super) index: Index,
    /// `None` is a deletion.
    pub(super) values: Vec<(Key, Option<Bytes>)>,
    pub(super) expired: SessionId,
    pub(super) watermarks: Vec<(SessionId, u64)>,
    pub(super) records: Vec<(Slot, Record)>,
}

/// A part of a chunk that fits into one command. Most chunks are one piece.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub(super) struct Piece {
    /// The cursor at which the chunk was read.
    pub(super) cursor: Cursor,
    pub(super) version: u32,
    /// A hash of the whole chunk. Two movers can read different chunks at the same cursor, and the
    /// destination must not mix their pieces.
    pub(super) digest: u64,
    pub(super) offset: u64,
    pub(super) is_final: bool,
    pub(super) bytes: Bytes,
}
