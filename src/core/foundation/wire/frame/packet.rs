//! The frames that a `WireNode` adds to its messages. A *packet* is a greeting followed by a message. A
//! packet that is too long for the transport is split into fragments.

use alloc::vec::Vec;

use super::{
    Address, Decoder, Expected, Frame, FrameError, HEADER_LEN, Kind, NAME_PREFIX, check_first, write_header,
};
use crate::id::NodeId;
use crate::machine::{Capabilities, Origin};

/// The longest body of a greeting: 8 bytes of capabilities, and an `Origin`, which is two varints and an
/// `Option` tag.
const GREETING_BODY: usize = 8 + 21;
/// The most bytes that a packet adds to its message: the greeting frame, and the header of the message's
/// frame.
pub(crate) const PACKET_OVERHEAD: usize = HEADER_LEN + GREETING_BODY + HEADER_LEN;
/// The bytes that a fragment adds to its data: a frame header, the packet number, the index and the count.
pub(crate) const FRAGMENT_OVERHEAD: usize = HEADER_LEN + 8 + 2;

/// A piece of a packet.
#[derive(Clone, Copy)]
pub(crate) struct Fragment<'a> {
    /// Identifies the packet that this fragment belongs to, among the packets of the same sender.
    pub(crate) packet: u64,
    pub(crate) index: u8,
    pub(crate) count: u8,
    pub(crate) piece: &'a [u8],
}

impl Fragment<'_> {
    pub(crate) fn encode(&self, address: Address) -> Vec<u8> {
        let mut out =
            [&[0; HEADER_LEN][..], &self.packet.to_le_bytes(), &[self.index, self.count], self.piece]
                .concat();
        // `write_header` only fails if the body length exceeds 32 bits, and `WireOptions` keeps packets
        // shorter than that.
        let _ = write_header(Kind::Fragment, address, 0, &mut out);
        out
    }
}

/// Encodes a greeting: a keep-alive frame with the sender's capabilities and origin. Its body is never empty,
/// so the receiver does not mistake it for the empty keep-alive that asks for capabilities.
pub(crate) fn greeting(address: Address, capabilities: Capabilities, origin: Option<Origin>) -> Vec<u8> {
    let mut buffer = [0; GREETING_BODY];
    let origin = origin.and_then(|origin| postcard::to_slice(&origin, &mut buffer).ok());
    let mut out =
        [&[0; HEADER_LEN][..], &capabilities.0.to_le_bytes(), origin.as_deref().unwrap_or_default()].concat();
    // The body is short, so this cannot fail.
    let _ = write_header(Kind::KeepAlive, address, 0, &mut out);
    out
}

/// Removes the first frame from `packet`. `None` if it is incomplete.
pub(crate) fn take_frame<'a>(
    packet: &mut &'a [u8],
    expected: &Expected,
    known: impl FnOnce(NodeId) -> bool,
) -> Result<Option<Frame<'a>>, FrameError> {
    let takes_fragments = true;
    let Some((header, body)) = check_first(packet, expected, takes_fragments, known)? else {
        return Ok(None);
    };
    *packet = packet.get(HEADER_LEN.saturating_add(body.len())..).unwrap_or_default();
    Ok(Some(Frame { kind: header.kind, address: header.address, body }))
}

impl Decoder {
    /// A decoder that also accepts fragments.
    pub(crate) const fn of_packets(expected: Expected) -> Self {
        let mut decoder = Self::new(expected);
        decoder.takes_fragments = true;
        decoder
    }
}

impl<'a> Frame<'a> {
    pub(crate) fn is_message(&self) -> bool {
        self.kind == Kind::Message
    }

    pub(crate) fn is_fragment(&self) -> bool {
        self.kind == Kind::Fragment
    }

    /// The bytes of the sender's address, if this frame announces it.
    pub(crate) fn introduced_address(&self) -> Option<&'a [u8]> {
        match self.kind {
            Kind::Introduction => Some(self.body),
            Kind::KeepAlive => self.body.strip_prefix(NAME_PREFIX),
            Kind::Message | Kind::Fragment => None,
        }
    }

    /// The body as a fragment; `None` if it is too short.
    pub(crate) fn fragment(&self) -> Option<Fragment<'a>> {
        let (packet, rest) = self.body.split_first_chunk()?;
        let (&[index, count], piece) = rest.split_first_chunk()?;
        Some(Fragment { packet: u64::from_le_bytes(*packet), index, count, piece })
    }
}
