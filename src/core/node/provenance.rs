//! Who has sent the frames of one connection, or of one datagram.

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

    /// Whether the next frame may name this sender. Otherwise one node could send under the origin of another.
    #[must_use]
    pub fn accepts(&self, from: NodeId) -> bool {
        self.certified.or(self.sender).is_none_or(|sender| sender == from)
    }

    /// Records a frame that was accepted. An origin holds until the next one is announced.
    pub fn observe(&mut self, frame: &Frame<'_>) {
        self.sender = Some(frame.address().sender);
        self.origin = frame.origin().or(self.origin);
    }

    /// The sender, from the first frame on.
    #[must_use]
    pub const fn sender(&self) -> Option<NodeId> {
        self.sender
    }

    /// The origin of the next message.
    #[must_use]
    pub const fn origin(&self) -> Option<Origin> {
        self.origin
    }
}
