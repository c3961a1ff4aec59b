//! Tracks who sent the frames of one connection or one datagram, and ensures that they all name the same
//! sender.

use crate::id::NodeId;
use crate::machine::Origin;
use crate::wire::frame::Frame;

/// The sender of a sequence of frames, and the origin that it has announced in them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Provenance {
    certified: Option<NodeId>,
    sender: Option<NodeId>,
    origin: Option<Origin>,
}

impl Provenance {
    /// `certified` is the sender, if the transport has authenticated one. Otherwise the first frame determines it.
    #[must_use]
    pub const fn new(certified: Option<NodeId>) -> Self {
        Self { certified, sender: None, origin: None }
    }

    /// Whether the next frame may name `from` as its sender. All frames must name the same sender, because
    /// otherwise one node's message could be admitted with the origin that another node has announced.
    #[must_use]
    pub fn accepts(&self, from: NodeId) -> bool {
        self.certified.or(self.sender).is_none_or(|sender| sender == from)
    }

    /// Records the sender of an accepted frame, and its origin if it announces one. An origin applies to all
    /// later messages, until another is announced.
    pub fn observe(&mut self, frame: &Frame<'_>) {
        self.sender = Some(frame.address().sender);
        self.origin = frame.origin().or(self.origin);
    }

    /// The sender. `None` before the first frame.
    #[must_use]
    pub const fn sender(&self) -> Option<NodeId> {
        self.sender
    }

    /// The most recently announced origin, which applies to the next message.
    #[must_use]
    pub const fn origin(&self) -> Option<Origin> {
        self.origin
    }
}
