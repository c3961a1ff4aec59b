//! The network frame format: a message between two nodes over a byte stream such as TCP.
//!
//! All integers are little-endian.
//!
//! | offset | bytes | field |
//! |---|---|---|
//! | 0 | 4 | magic, `b"QRTE"` |
//! | 4 | 1 | version of this layout, [`VERSION`] |
//! | 5 | 1 | kind: 0 for a message, 1 for an introduction, 2 for a keep-alive, 3 for a fragment |
//! | 6 | 2 | reserved, zero |
//! | 8 | 4 | length of the body |
//! | 12 | 4 | CRC-32 (ISO-HDLC) over bytes 0..12, bytes 16..40 and the body |
//! | 16 | 8 | cluster |
//! | 24 | 8 | sender |
//! | 32 | 8 | receiver |
//! | 40 | .. | the message as [`wire::encode`](super::encode) writes it, a version byte of its own included |
//!
//! An introduction contains the address of its sender, as text, so that a receiver which does not know the sender yet can answer.
//! A keep-alive shows that its sender can still be reached. Its body is empty, or begins with the 64 bits of the sender's
//! [`Capabilities`]. An [`Origin`] may follow, in postcard's encoding; further bytes are ignored. If ten bytes `0xFF` follow,
//! which are no origin, the rest is the sender's host name and port, as text. It precedes an introduction, and overrides it. A
//! `WireNode` announces its [address](crate::node::PeerAddress) in this way, whatever the type of that address.
//!
//! Only a [`WireNode`](crate::node::WireNode) sends and accepts fragments. Their body has the number of a packet (8 bytes), the index of
//! the fragment and the count of fragments (1 byte each), and a piece of the packet. A packet is a sequence of other frames.
//!
//! Every frame names its cluster, sender and receiver. So a message that reaches the wrong node or cluster (a reused
//! address, a wrong line in a configuration file) is rejected. This is no authentication: a client that reaches the port
//! can claim any identity. A transport that authenticates its peer, for example by mutual TLS, should compare that
//! identity with the sender in the `known` callback of [`Decoder::poll`].

pub(crate) mod packet;

use alloc::vec::Vec;
use core::net::SocketAddr;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{DecodeError, EncodeError, checksum};
use crate::id::{ClusterId, NodeId};
use crate::machine::{Capabilities, Origin};

/// The first bytes of every frame.
pub const MAGIC: [u8; 4] = *b"QRTE";
/// The version of the header's layout.
pub const VERSION: u8 = 1;
/// The length of the header, in bytes.
pub const HEADER_LEN: usize = 40;
/// The default limit for the length of a body, in bytes.
pub const DEFAULT_MAX_BODY: u32 = 8 << 20;
/// Marks a keep-alive that carries a host name. It consists of empty capabilities, and then an invalid varint
/// where an origin would be, so that no receiver decodes an origin from it.
const NAME_PREFIX: &[u8] = b"\0\0\0\0\0\0\0\0\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF";
/// The fixed body length of an [`origin_announcement`]. A keep-alive that carries both capabilities and an
/// origin is shorter, so the length distinguishes the two.
const ORIGIN_BODY: usize = 32;

/// The cluster, sender and receiver of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the header's layout is fixed by its version")]
pub struct Address {
    /// The cluster of both nodes.
    pub cluster: ClusterId,
    /// The sending node.
    pub sender: NodeId,
    /// The receiving node.
    pub receiver: NodeId,
}

/// Why a frame was rejected. Close the connection: the start of the next frame is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum FrameError {
    /// The frame does not start with [`MAGIC`]: the peer uses another protocol, or bytes were lost.
    #[error("the bytes are not a frame of this protocol")]
    Magic,
    /// The header has another version.
    #[error("the frame has version {found}, not {VERSION}")]
    UnknownVersion {
        /// The version found.
        found: u8,
    },
    /// A reserved byte is not zero, or the kind of the frame is unknown.
    #[error("the frame is of an unknown kind, or a reserved byte is not zero")]
    Reserved,
    /// The body is longer than the limit.
    #[error("the body has {length} bytes, the limit is {limit}")]
    TooLong {
        /// The length that the header claims, in bytes.
        length: u32,
        /// The limit, in bytes.
        limit: u32,
    },
    /// The frame belongs to another cluster.
    #[error("the frame belongs to {found}")]
    WrongCluster {
        /// The cluster named in the frame.
        found: ClusterId,
    },
    /// The frame was sent to another node.
    #[error("the frame is addressed to {found}")]
    WrongReceiver {
        /// The receiver named in the frame.
        found: NodeId,
    },
    /// The sender is not a known peer.
    #[error("the sender {found} is not a known peer")]
    UnknownSender {
        /// The sender named in the frame.
        found: NodeId,
    },
    /// The checksum does not match: the frame is damaged.
    #[error("the frame is damaged")]
    Checksum,
}

/// Appends a frame that carries `message` to `out`; its body takes at most `max_body` bytes.
///
/// # Errors
/// [`EncodeError`]; `out` is then unchanged.
pub fn encode<M: Serialize + ?Sized>(
    address: Address,
    message: &M,
    max_body: u32,
    out: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let start = out.len();
    out.extend_from_slice(&[0; HEADER_LEN]);
    let limit = usize::try_from(max_body).unwrap_or(usize::MAX);
    let encoded = super::encode(message, limit, out);
    let encoded = encoded.and_then(|()| write_header(Kind::Message, address, start, out));
    if encoded.is_err() {
        out.truncate(start);
    }
    encoded
}

/// Appends a frame that tells the receiver where the sender can be reached.
pub fn encode_introduction(address: Address, socket: SocketAddr, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[0; HEADER_LEN]);
    out.extend_from_slice(alloc::format!("{socket}").as_bytes());
    // The body is short, so this cannot fail.
    let _ = write_header(Kind::Introduction, address, start, out);
}

/// A frame without a message. It shows that its sender can still be reached.
#[must_use]
pub fn keep_alive(address: Address) -> [u8; HEADER_LEN] {
    Header { kind: Kind::KeepAlive, length: 0, checksum: 0, address }.to_bytes(&[])
}

/// A keep-alive that announces the capabilities of its sender.
#[must_use]
pub fn announcement(address: Address, capabilities: Capabilities) -> Vec<u8> {
    if capabilities == Capabilities::NONE {
        return keep_alive(address).into();
    }
    let body = capabilities.0.to_le_bytes();
    [&Header { kind: Kind::KeepAlive, length: 8, checksum: 0, address }.to_bytes(&body)[..], &body].concat()
}

/// A keep-alive that announces the origin of the messages after it on the same connection, and no capabilities.
#[must_use]
pub fn origin_announcement(address: Address, origin: Origin) -> Vec<u8> {
    let mut body = [0; ORIGIN_BODY];
    // An `Origin` is two varints and an `Option` tag, at most 21 bytes. So it fits behind the 8 zero bytes,
    // and this cannot fail.
    let _ = postcard::to_slice(&([0_u8; 8], origin), &mut body);
    [&Header { kind: Kind::KeepAlive, length: 32, checksum: 0, address }.to_bytes(&body)[..], &body].concat()
}

/// A keep-alive that announces the host name and port of its sender. We don't put the name into an
/// introduction frame, because an older release expects an IP address there and would close the connection.
/// It ignores this keep-alive.
pub(crate) fn name_announcement(address: Address, name: &[u8]) -> Vec<u8> {
    let mut out = [&[0; HEADER_LEN], NAME_PREFIX, name].concat();
    // The body is short, so this cannot fail.
    let _ = write_header(Kind::KeepAlive, address, 0, &mut out);
    out
}

/// Fills in the header of the frame that begins at `start`.
fn write_header(kind: Kind, address: Address, start: usize, out: &mut [u8]) -> Result<(), EncodeError> {
    let frame = out.get_mut(start..).and_then(|frame| frame.split_first_chunk_mut::<HEADER_LEN>());
    let (header, body) = frame.ok_or(EncodeError::Unsupported)?;
    let length = u32::try_from(body.len());
    let length = length.map_err(|_| EncodeError::TooLong { limit: u32::MAX as usize })?;
    *header = Header { kind, length, checksum: 0, address }.to_bytes(body);
    Ok(())
}

/// What a frame contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Message = 0,
    Introduction = 1,
    KeepAlive = 2,
    Fragment = 3,
}

/// The variable fields of a header.
#[derive(Clone, Copy, Debug)]
struct Header {
    kind: Kind,
    length: u32,
    checksum: u32,
    address: Address,
}

impl Header {
    /// Encodes the header of `body` and computes its checksum.
    fn to_bytes(self, body: &[u8]) -> [u8; HEADER_LEN] {
        let Address { cluster, sender, receiver } = self.address;
        let mut front = [0; 12];
        front[..4].copy_from_slice(&MAGIC);
        front[4] = VERSION;
        front[5] = self.kind as u8;
        front[8..].copy_from_slice(&self.length.to_le_bytes());
        let mut back = [0; 24];
        back[..8].copy_from_slice(&cluster.0.to_le_bytes());
        back[8..16].copy_from_slice(&sender.0.to_le_bytes());
        back[16..].copy_from_slice(&receiver.0.to_le_bytes());
        let mut bytes = [0; HEADER_LEN];
        bytes[..12].copy_from_slice(&front);
        bytes[12..16].copy_from_slice(&checksum(&[&front, &back, body]).to_le_bytes());
        bytes[16..].copy_from_slice(&back);
        bytes
    }

    /// Parses a header and checks everything that does not need the body.
    fn parse(
        bytes: &[u8; HEADER_LEN],
        expected: &Expected,
        takes_fragments: bool,
    ) -> Result<Self, FrameError> {
        if field::<4>(bytes, 0) != MAGIC {
            return Err(FrameError::Magic);
        }
        let [found, kind, reserved @ ..] = field::<4>(bytes, 4);
        if found != VERSION {
            return Err(FrameError::UnknownVersion { found });
        }
        let kind = match (kind, reserved) {
            (0, [0, 0]) => Kind::Message,
            (1, [0, 0]) => Kind::Introduction,
            (2, [0, 0]) => Kind::KeepAlive,
            (3, [0, 0]) if takes_fragments => Kind::Fragment,
            _ => return Err(FrameError::Reserved),
        };
        let length = u32::from_le_bytes(field(bytes, 8));
        if length > expected.max_body {
            return Err(FrameError::TooLong { length, limit: expected.max_body });
        }
        let cluster = ClusterId(u64::from_le_bytes(field(bytes, 16)));
        if cluster != expected.cluster {
            return Err(FrameError::WrongCluster { found: cluster });
        }
        let receiver = NodeId(u64::from_le_bytes(field(bytes, 32)));
        if receiver != expected.receiver {
            return Err(FrameError::WrongReceiver { found: receiver });
        }
        let sender = NodeId(u64::from_le_bytes(field(bytes, 24)));
        let checksum = u32::from_le_bytes(field(bytes, 12));
        Ok(Self { kind, length, checksum, address: Address { cluster, sender, receiver } })
    }
}

/// The `N` bytes at `offset`; zeros beyond the end of the header.
fn field<const N: usize>(bytes: &[u8; HEADER_LEN], offset: usize) -> [u8; N] {
    bytes.get(offset..).and_then(|rest| rest.first_chunk::<N>()).copied().unwrap_or([0; N])
}

/// The frames that a receiver accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the header's layout is fixed by its version")]
pub struct Expected {
    /// The receiver's cluster.
    pub cluster: ClusterId,
    /// The receiver's node id.
    pub receiver: NodeId,
    /// The limit for the length of a body, in bytes.
    pub max_body: u32,
}

/// A valid frame, borrowed from its decoder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    kind: Kind,
    address: Address,
    body: &'a [u8],
}

impl<'a> Frame<'a> {
    /// The cluster, sender and receiver of the frame.
    #[must_use]
    pub const fn address(&self) -> Address {
        self.address
    }

    /// The bytes after the header.
    #[must_use]
    pub const fn body(&self) -> &'a [u8] {
        self.body
    }

    /// Whether the frame was made by [`keep_alive`] or [`announcement`]: it has no message.
    #[must_use]
    pub const fn is_keep_alive(&self) -> bool {
        matches!(self.kind, Kind::KeepAlive)
    }

    /// The capabilities of the sender, if this frame is a keep-alive. An announcement of only an origin or a host name has none.
    #[must_use]
    pub fn capabilities(&self) -> Option<Capabilities> {
        let bits = self.body.first_chunk().copied().map_or(0, u64::from_le_bytes);
        let announces_other =
            bits == 0 && (self.body.len() == ORIGIN_BODY || self.body.starts_with(NAME_PREFIX));
        (self.is_keep_alive() && !announces_other).then_some(Capabilities(bits))
    }

    /// The origin of the sender, if this frame is an [`origin_announcement`].
    #[must_use]
    pub fn origin(&self) -> Option<Origin> {
        postcard::from_bytes(self.body.get(8..).filter(|_| self.is_keep_alive())?).ok()
    }

    /// The host name and port of the sender, if this frame is a [`name_announcement`].
    #[cfg(feature = "std")]
    pub(crate) fn name(&self) -> Option<&'a str> {
        core::str::from_utf8(self.body.strip_prefix(NAME_PREFIX).filter(|_| self.is_keep_alive())?).ok()
    }

    /// Decodes the message.
    ///
    /// # Errors
    /// [`DecodeError`], if the body is not a message of type `M`.
    pub fn message<M: Serialize + DeserializeOwned>(&self) -> Result<M, DecodeError> {
        super::decode_in_any_order(self.body)
    }

    /// Where the sender can be reached, if this frame is an introduction.
    #[must_use]
    pub fn introduction(&self) -> Option<SocketAddr> {
        let text = core::str::from_utf8(self.body).ok().filter(|_| self.kind == Kind::Introduction)?;
        text.parse().ok()
    }
}

/// A streaming decoder: splits a byte stream into frames.
///
/// [`push`](Self::push) the bytes that were read, then call [`poll`](Self::poll) until it returns `None`. After that
/// the decoder buffers less than one frame. It never buffers more than [`HEADER_LEN`], the largest body and the bytes
/// of the last `push`. It allocates nothing for a length that a header only claims, and reuses its buffer.
#[derive(Clone, Debug)]
pub struct Decoder {
    expected: Expected,
    buffer: Vec<u8>,
    /// The number of bytes at the start of `buffer` that belong to frames already returned.
    used: usize,
    failed: Option<FrameError>,
    takes_fragments: bool,
}

impl Decoder {
    /// Creates a decoder for the start of a stream.
    #[must_use]
    pub const fn new(expected: Expected) -> Self {
        Self { expected, buffer: Vec::new(), used: 0, failed: None, takes_fragments: false }
    }

    /// Appends bytes that were read from the stream. After an error they are ignored.
    pub fn push(&mut self, bytes: &[u8]) {
        if self.failed.is_some() {
            return;
        }
        if self.used > 0 {
            self.buffer.drain(..self.used);
            self.used = 0;
        }
        self.buffer.extend_from_slice(bytes);
    }

    /// The next frame, if it is complete. `known` decides whether a sender is accepted. It is called as soon as the
    /// header is complete, before the body arrives.
    ///
    /// # Errors
    /// [`FrameError`], also at every later call: close the stream.
    pub fn poll(&mut self, known: impl FnOnce(NodeId) -> bool) -> Result<Option<Frame<'_>>, FrameError> {
        if let Some(error) = self.failed {
            return Err(error);
        }
        match self.next(known) {
            Ok(Some((Header { kind, address, .. }, start, end))) => {
                self.used = end;
                Ok(self.buffer.get(start..end).map(|body| Frame { kind, address, body }))
            }
            Ok(None) => Ok(None),
            Err(error) => {
                self.failed = Some(error);
                self.buffer = Vec::new();
                self.used = 0;
                Err(error)
            }
        }
    }

    /// The number of buffered bytes that are not part of a returned frame.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.buffer.len().saturating_sub(self.used)
    }

    /// Validates the next frame. If it is complete, returns its header and the range of its body in `buffer`.
    fn next(&self, known: impl FnOnce(NodeId) -> bool) -> Result<Option<(Header, usize, usize)>, FrameError> {
        let unread = self.buffer.get(self.used..).unwrap_or_default();
        let start = self.used.saturating_add(HEADER_LEN);
        let found = check_first(unread, &self.expected, self.takes_fragments, known)?;
        Ok(found.map(|(header, body)| (header, start, start.saturating_add(body.len()))))
    }
}

/// Checks the first frame of `unread`, and returns its header and body if it is complete.
fn check_first<'a>(
    unread: &'a [u8],
    expected: &Expected,
    takes_fragments: bool,
    known: impl FnOnce(NodeId) -> bool,
) -> Result<Option<(Header, &'a [u8])>, FrameError> {
    let Some((bytes, rest)) = unread.split_first_chunk::<HEADER_LEN>() else {
        // Reject a wrong protocol at its first bytes, without waiting for a complete header.
        let same = unread.iter().zip(&MAGIC).all(|(found, expected)| found == expected);
        return if same { Ok(None) } else { Err(FrameError::Magic) };
    };
    let header = Header::parse(bytes, expected, takes_fragments)?;
    if !known(header.address.sender) {
        return Err(FrameError::UnknownSender { found: header.address.sender });
    }
    let Some(body) = usize::try_from(header.length).ok().and_then(|length| rest.get(..length)) else {
        return Ok(None);
    };
    let (front, back) = (bytes.get(..12).unwrap_or_default(), bytes.get(16..).unwrap_or_default());
    if header.checksum != checksum(&[front, back, body]) {
        return Err(FrameError::Checksum);
    }
    Ok(Some((header, body)))
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    const ADDRESS: Address = Address { cluster: ClusterId(7), sender: NodeId(1), receiver: NodeId(2) };
    const EXPECTED: Expected = Expected { cluster: ClusterId(7), receiver: NodeId(2), max_body: 64 };

    fn frame(message: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        encode(ADDRESS, message, 64, &mut out).unwrap();
        out
    }

    fn first(bytes: &[u8]) -> Result<Option<Vec<u8>>, FrameError> {
        let mut decoder = Decoder::new(EXPECTED);
        decoder.push(bytes);
        Ok(decoder.poll(|node| node == NodeId(1))?.map(|frame| frame.message().unwrap()))
    }

    #[test]
    fn frames_are_decoded_from_chunks_of_any_size() {
        let messages: [&[u8]; 4] = [b"", b"a", b"vote for me", &[0; 60]];
        let stream: Vec<u8> = messages.iter().flat_map(|message| frame(message)).collect();
        for chunk in 1..=stream.len() {
            let mut decoder = Decoder::new(EXPECTED);
            let mut seen: Vec<Vec<u8>> = Vec::new();
            for piece in stream.chunks(chunk) {
                decoder.push(piece);
                while let Some(frame) = decoder.poll(|_| true).unwrap() {
                    assert_eq!(frame.address(), ADDRESS);
                    seen.push(frame.message().unwrap());
                }
                assert!(decoder.pending() < HEADER_LEN + 64);
            }
            assert_eq!(seen, messages);
            assert_eq!(decoder.pending(), 0);
        }
    }

    #[test]
    fn a_flipped_bit_never_yields_a_frame() {
        let good = frame(b"hello");
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            // A longer length within the limit makes the decoder wait for bytes that never arrive.
            assert!(matches!(first(&bad), Err(_) | Ok(None)), "bit {bit}");
        }
    }

    #[test]
    fn each_check_has_its_error() {
        let with = |offset: usize, byte: u8| {
            let mut bytes = frame(b"hello");
            bytes[offset] = byte;
            first(&bytes)
        };
        assert_eq!(with(0, b'X'), Err(FrameError::Magic));
        assert_eq!(with(4, 2), Err(FrameError::UnknownVersion { found: 2 }));
        assert_eq!(with(6, 1), Err(FrameError::Reserved));
        assert_eq!(with(11, 0x80), Err(FrameError::TooLong { length: 0x8000_0007, limit: 64 }));
        assert_eq!(with(12, 0), Err(FrameError::Checksum));
        assert_eq!(with(16, 9), Err(FrameError::WrongCluster { found: ClusterId(9) }));
        assert_eq!(with(24, 9), Err(FrameError::UnknownSender { found: NodeId(9) }));
        assert_eq!(with(32, 9), Err(FrameError::WrongReceiver { found: NodeId(9) }));
        assert_eq!(with(HEADER_LEN, 9), Err(FrameError::Checksum));
        assert_eq!(first(b"GE"), Err(FrameError::Magic));
        assert_eq!(first(b"QR"), Ok(None));
    }

    #[test]
    fn an_oversized_frame_is_rejected_by_its_header() {
        let mut header = frame(b"hello");
        header[8..12].copy_from_slice(&65u32.to_le_bytes());
        header.truncate(HEADER_LEN);
        let mut decoder = Decoder::new(EXPECTED);
        decoder.push(&header);
        let error = FrameError::TooLong { length: 65, limit: 64 };
        assert_eq!(decoder.poll(|_| true), Err(error));
        decoder.push(&frame(b"fine"));
        assert_eq!(decoder.poll(|_| true), Err(error));
        assert_eq!(decoder.pending(), 0);
    }

    #[test]
    fn a_message_over_the_limit_is_not_encoded() {
        let mut out = vec![1, 2];
        let refused = encode(ADDRESS, &[0u8; 64][..], 64, &mut out);
        assert_eq!((refused, out), (Err(EncodeError::TooLong { limit: 64 }), vec![1, 2]));
    }

    #[test]
    fn a_keep_alive_has_no_message() {
        let mut decoder = Decoder::new(EXPECTED);
        decoder.push(&keep_alive(ADDRESS));
        decoder.push(&frame(b""));
        let first = decoder.poll(|_| true).unwrap().unwrap();
        assert!(first.is_keep_alive() && first.address() == ADDRESS);
        assert_eq!(first.message::<()>(), Err(DecodeError::Truncated));
        assert!(!decoder.poll(|_| true).unwrap().unwrap().is_keep_alive());
        assert_eq!(decoder.pending(), 0);
    }

    #[test]
    fn a_foreign_body_is_an_error_of_its_own() {
        let bytes = frame(b"hello");
        let mut decoder = Decoder::new(EXPECTED);
        decoder.push(&bytes);
        let frame = decoder.poll(|_| true).unwrap().unwrap();
        assert_eq!(frame.message::<bool>(), Err(DecodeError::Malformed));
    }
}
