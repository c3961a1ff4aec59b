//! The format of a backup. All numbers are little-endian.
//!
//! | bytes | content |
//! |---|---|
//! | 8 | `QRTEBKUP` |
//! | 4 | the format: 2 with pages of an archive, otherwise 1 |
//! | block | the [`Header`] |
//! | blocks | the parts of a snapshot without sessions, each after its length |
//! | empty block | the end of the snapshot, and in format 1 of the file |
//! | blocks | format 2: for each page, a block with its length (8 bytes), and blocks with its bytes |
//! | empty block | format 2: the end of the file |
//!
//! A block is its length (4 bytes), its data, and a checksum (8 bytes): XXH3 of the data, seeded with the checksum before it. So
//! no damaged byte reaches the application, and the last checksum covers the whole file.

use alloc::string::String;
use alloc::vec::Vec;
use core::mem::take;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{BackupFault, BackupSummary, Item};
use crate::durable::Identity;
use crate::raft::Position;
use crate::wire::Encoding;

const MAGIC: [u8; 8] = *b"QRTEBKUP";
const FORMAT: u32 = 1;
const FORMAT_WITH_PAGES: u32 = 2;
/// The most data in a block.
pub(super) const BLOCK_BYTES: usize = 1 << 20;
/// The length and the checksum of a block.
const FRAMING_BYTES: usize = size_of::<u32>() + size_of::<u64>();

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) source: Identity,
    pub(super) application: String,
    pub(super) last: Position,
    pub(super) version: u32,
    pub(super) unix_seconds: u64,
}

/// The length and the checksum of a file so far.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Chain {
    pub(super) bytes: u64,
    checksum: u64,
}

impl Chain {
    /// Writes the first bytes of a file.
    pub(super) fn begin(header: &Header, has_pages: bool, out: &mut Vec<u8>) -> Result<Self, BackupFault> {
        let format = if has_pages { FORMAT_WITH_PAGES } else { FORMAT };
        let encoded = Encoding::Postcard.encode(header).ok().filter(|bytes| bytes.len() <= BLOCK_BYTES);
        out.extend(MAGIC);
        out.extend(format.to_le_bytes());
        let mut chain = Self::after_format(format);
        chain.write_block(&encoded.ok_or(BackupFault::NotEncodable)?, out);
        Ok(chain)
    }

    /// Writes up to [`BLOCK_BYTES`]. An empty block ends the snapshot or the pages.
    pub(super) fn write_block(&mut self, data: &[u8], out: &mut Vec<u8>) {
        self.add(data);
        out.reserve(data.len().saturating_add(FRAMING_BYTES));
        out.extend(u32::try_from(data.len()).unwrap_or(u32::MAX).to_le_bytes());
        out.extend(data);
        out.extend(self.checksum.to_le_bytes());
    }

    pub(super) fn write_page(&mut self, page: &[u8], out: &mut Vec<u8>) {
        self.write_block(&(page.len() as u64).to_le_bytes(), out);
        page.chunks(BLOCK_BYTES).for_each(|block| self.write_block(block, out));
    }

    pub(super) fn summary(self, header: Header) -> BackupSummary {
        let Header { source, application, last, version, unix_seconds } = header;
        let Self { bytes, checksum } = self;
        BackupSummary { source, application, last, version, unix_seconds, bytes, checksum }
    }

    fn after_format(format: u32) -> Self {
        Self { bytes: (MAGIC.len() + size_of::<u32>()) as u64, checksum: xxh3_64(&MAGIC) ^ u64::from(format) }
    }

    fn add(&mut self, data: &[u8]) {
        self.bytes = self.bytes.saturating_add(data.len().saturating_add(FRAMING_BYTES) as u64);
        self.checksum = xxh3_64_with_seed(data, self.checksum);
    }
}

/// Parses a backup whose bytes arrive in pieces of any size.
#[derive(Clone, Debug, Default)]
pub(super) struct Decoder {
    input: Vec<u8>,
    /// The bytes of `input` that are parsed.
    consumed: usize,
    has_ended: bool,
    has_pages: bool,
    pub(super) chain: Chain,
    expected: Expected,
}

/// What the decoder expects next in the file.
#[derive(Clone, Debug, Default)]
enum Expected {
    #[default]
    Format,
    Header,
    Chunk,
    /// The snapshot has ended. No block is read in this state, but we check that a file without pages ends
    /// here.
    StateEnd,
    PageLength,
    /// The rest of the page that begins at `offset` of the file.
    Page {
        offset: u64,
        length: u64,
        data: Vec<u8>,
    },
    End,
}

impl Decoder {
    /// Appends the next bytes of the file. An empty slice signals the end of the file.
    pub(super) fn feed(&mut self, bytes: &[u8]) {
        self.input.drain(..take(&mut self.consumed));
        self.input.extend(bytes);
        self.has_ended |= bytes.is_empty();
    }

    /// `None` if the next item needs more bytes.
    pub(super) fn next_item(&mut self) -> Result<Option<Item>, BackupFault> {
        let item = self.parse()?;
        if item.is_none() && self.has_ended { Err(BackupFault::Truncated) } else { Ok(item) }
    }

    fn parse(&mut self) -> Result<Option<Item>, BackupFault> {
        loop {
            // First handle the states that can make progress without reading another block.
            match &mut self.expected {
                Expected::Format => {
                    if !self.read_format()? {
                        return Ok(None);
                    }
                }
                Expected::StateEnd => {
                    if !self.has_pages && !self.is_at_end()? {
                        return Ok(None);
                    }
                    self.expected = if self.has_pages { Expected::PageLength } else { Expected::End };
                    return Ok(Some(Item::StateEnd));
                }
                Expected::Page { offset, length, data } if data.len() as u64 > *length => {
                    return Err(BackupFault::Damaged(*offset));
                }
                Expected::Page { length, data, .. } if data.len() as u64 == *length => {
                    let page = Item::Page(take(data).into());
                    self.expected = Expected::PageLength;
                    return Ok(Some(page));
                }
                Expected::End => return Ok(self.is_at_end()?.then_some(Item::End)),
                Expected::Header | Expected::Chunk | Expected::PageLength | Expected::Page { .. } => {}
            }
            let offset = self.chain.bytes;
            let Some(block) = self.read_block()? else { return Ok(None) };
            if let Some(item) = self.on_block(offset, block)? {
                return Ok(Some(item));
            }
        }
    }

    /// Returns the item that the block at `offset` completes.
    fn on_block(&mut self, offset: u64, block: Vec<u8>) -> Result<Option<Item>, BackupFault> {
        match &mut self.expected {
            Expected::Header => {
                let header = Encoding::decode(&block).map_err(|_| BackupFault::NotABackup)?;
                self.expected = Expected::Chunk;
                return Ok(Some(Item::Header(header)));
            }
            Expected::Chunk if block.is_empty() => {
                self.expected = Expected::StateEnd;
                return Ok(Some(Item::SnapshotEnd));
            }
            Expected::Chunk => return Ok(Some(Item::Chunk(block.into()))),
            Expected::Page { data, .. } => data.extend(block),
            _ if block.is_empty() => self.expected = Expected::End,
            _ => {
                let length = block.try_into().map_err(|_| BackupFault::Damaged(offset))?;
                self.expected =
                    Expected::Page { offset, length: u64::from_le_bytes(length), data: Vec::new() };
            }
        }
        Ok(None)
    }

    /// Parses the magic bytes and the format number. Returns false if more input is needed.
    fn read_format(&mut self) -> Result<bool, BackupFault> {
        if !self.input.iter().zip(&MAGIC).all(|(found, expected)| found == expected) {
            return Err(BackupFault::NotABackup);
        }
        let Some(format) = self.input.get(MAGIC.len()..).and_then(<[u8]>::first_chunk) else {
            return Ok(false);
        };
        let format = u32::from_le_bytes(*format);
        self.has_pages = format == FORMAT_WITH_PAGES;
        if format != FORMAT && !self.has_pages {
            return Err(BackupFault::UnknownFormat(format));
        }
        self.chain = Chain::after_format(format);
        self.consumed = MAGIC.len() + size_of::<u32>();
        self.expected = Expected::Header;
        Ok(true)
    }

    /// Reads the next block and verifies its checksum. Returns `None` if more input is needed.
    fn read_block(&mut self) -> Result<Option<Vec<u8>>, BackupFault> {
        let damaged = BackupFault::Damaged(self.chain.bytes);
        let unread = self.input.get(self.consumed..).unwrap_or_default();
        let Some((length, rest)) = unread.split_first_chunk() else { return Ok(None) };
        let length = u32::from_le_bytes(*length) as usize;
        if length > BLOCK_BYTES {
            return Err(damaged);
        }
        let Some((data, rest)) = rest.split_at_checked(length) else { return Ok(None) };
        let Some(checksum) = rest.first_chunk() else { return Ok(None) };
        self.chain.add(data);
        if u64::from_le_bytes(*checksum) != self.chain.checksum {
            return Err(damaged);
        }
        self.consumed += length + FRAMING_BYTES;
        Ok(Some(data.to_vec()))
    }

    /// Called after the last block. Returns whether the end of the file has been signalled, and fails if
    /// further bytes follow.
    const fn is_at_end(&self) -> Result<bool, BackupFault> {
        if self.consumed < self.input.len() {
            Err(BackupFault::Damaged(self.chain.bytes))
        } else {
            Ok(self.has_ended)
        }
    }
}

/// Checks that a backup is complete and intact. This needs no state machine, and retains one block or page at a time.
#[derive(Clone, Debug, Default)]
pub struct BackupVerifier {
    decoder: Decoder,
    header: Option<Header>,
    fault: Option<BackupFault>,
}

impl BackupVerifier {
    /// Checks the next bytes of the file.
    ///
    /// # Errors
    /// The file is no backup, or is damaged.
    pub fn feed(&mut self, bytes: &[u8]) -> Result<(), BackupFault> {
        if !bytes.is_empty() {
            self.decoder.feed(bytes);
        }
        self.check()
    }

    /// The file has ended.
    ///
    /// # Errors
    /// As [`feed`](Self::feed), or the file ends early.
    pub fn finish(mut self) -> Result<BackupSummary, BackupFault> {
        self.decoder.feed(&[]);
        self.check()?;
        self.header.map(|header| self.decoder.chain.summary(header)).ok_or(BackupFault::Truncated)
    }

    fn check(&mut self) -> Result<(), BackupFault> {
        while self.fault.is_none() {
            match self.decoder.next_item() {
                Ok(None | Some(Item::End)) => break,
                Ok(Some(Item::Header(header))) => self.header = Some(header),
                Ok(Some(_)) => {}
                Err(fault) => self.fault = Some(fault),
            }
        }
        self.fault.clone().map_or(Ok(()), Err)
    }
}
