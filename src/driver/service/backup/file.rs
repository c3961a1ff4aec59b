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

use std::io::{self, Read, Write};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{BackupError, BackupInfo};
use crate::durable::Identity;
use crate::raft::Position;
use crate::wire::Encoding;

const MAGIC: [u8; 8] = *b"QRTEBKUP";
const FORMAT: u32 = 1;
const FORMAT_WITH_PAGES: u32 = 2;
/// The most data in a block.
pub(super) const BLOCK_BYTES: usize = 1 << 20;

#[derive(Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) source: Identity,
    pub(super) application: String,
    pub(super) last: Position,
    pub(super) version: u32,
    pub(super) unix_seconds: u64,
}

/// The length and the checksum of a file so far.
#[derive(Clone, Copy)]
struct Chain {
    bytes: u64,
    checksum: u64,
}

impl Chain {
    fn new(format: u32) -> Self {
        Self { bytes: MAGIC.len() as u64 + 4, checksum: xxh3_64(&MAGIC) ^ u64::from(format) }
    }

    fn with_block(self, data: &[u8]) -> Self {
        Self {
            bytes: self.bytes + 4 + data.len() as u64 + 8,
            checksum: xxh3_64_with_seed(data, self.checksum),
        }
    }

    fn describe(self, header: &Header) -> BackupInfo {
        let Header { source, last, version, unix_seconds, .. } = *header;
        let Self { bytes, checksum } = self;
        BackupInfo {
            source,
            application: header.application.clone(),
            last,
            version,
            unix_seconds,
            bytes,
            checksum,
        }
    }
}

pub(super) struct Writer<W> {
    output: W,
    header: Header,
    chain: Chain,
}

impl<W: Write> Writer<W> {
    pub(super) fn begin(mut output: W, header: Header, has_pages: bool) -> Result<Self, BackupError> {
        let format = if has_pages { FORMAT_WITH_PAGES } else { FORMAT };
        let encoded = Encoding::Postcard.encode(&header).map_err(|_| BackupError::NotEncodable)?;
        output.write_all(&[&MAGIC[..], &format.to_le_bytes()].concat())?;
        let mut writer = Self { output, header, chain: Chain::new(format) };
        writer.write(&encoded)?;
        Ok(writer)
    }

    /// Writes a block. An empty one ends the snapshot or the pages.
    pub(super) fn write(&mut self, data: &[u8]) -> io::Result<()> {
        let length = u32::try_from(data.len()).map_err(io::Error::other)?;
        self.chain = self.chain.with_block(data);
        self.output.write_all(&length.to_le_bytes())?;
        self.output.write_all(data)?;
        self.output.write_all(&self.chain.checksum.to_le_bytes())
    }

    pub(super) fn write_page(&mut self, page: &[u8]) -> io::Result<()> {
        self.write(&(page.len() as u64).to_le_bytes())?;
        page.chunks(BLOCK_BYTES).try_for_each(|block| self.write(block))
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.chain.bytes
    }

    pub(super) fn finish(mut self) -> io::Result<BackupInfo> {
        self.write(&[])?;
        self.output.flush()?;
        Ok(self.chain.describe(&self.header))
    }
}

pub(super) struct Reader<R> {
    input: R,
    pub(super) header: Header,
    pub(super) has_pages: bool,
    chain: Chain,
}

impl<R: Read> Reader<R> {
    pub(super) fn begin(mut input: R) -> Result<Self, BackupError> {
        let mut magic = Vec::new();
        input.by_ref().take(MAGIC.len() as u64).read_to_end(&mut magic)?;
        if !MAGIC.starts_with(&magic) {
            return Err(BackupError::NotABackup);
        }
        let found = u32::from_le_bytes(read_array(&mut input)?);
        let has_pages = found == FORMAT_WITH_PAGES;
        if found != FORMAT && !has_pages {
            return Err(BackupError::UnknownFormat { found });
        }
        let mut chain = Chain::new(found);
        let header = Encoding::decode(&read_block(&mut input, &mut chain)?);
        Ok(Self { input, header: header.map_err(|_| BackupError::NotABackup)?, has_pages, chain })
    }

    /// The next chunk of the snapshot. `None` at its end.
    pub(super) fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, BackupError> {
        self.next_block(!self.has_pages)
    }

    /// The next page, after the snapshot. `None` at the end of a complete file.
    pub(super) fn next_page(&mut self) -> Result<Option<Vec<u8>>, BackupError> {
        if !self.has_pages {
            return Ok(None);
        }
        let damaged = BackupError::Damaged { offset: self.chain.bytes };
        let Some(length) = self.next_block(true)? else { return Ok(None) };
        let Ok(length) = length.try_into().map(u64::from_le_bytes) else { return Err(damaged) };
        let mut page = Vec::new();
        while (page.len() as u64) < length {
            page.extend(read_block(&mut self.input, &mut self.chain)?);
        }
        if page.len() as u64 == length { Ok(Some(page)) } else { Err(damaged) }
    }

    /// `None` at an empty block. Nothing may follow that of the last section.
    fn next_block(&mut self, is_last_section: bool) -> Result<Option<Vec<u8>>, BackupError> {
        let data = read_block(&mut self.input, &mut self.chain)?;
        if !data.is_empty() || !is_last_section {
            return Ok(Some(data).filter(|data| !data.is_empty()));
        }
        match self.input.by_ref().take(1).read_to_end(&mut Vec::new())? {
            0 => Ok(None),
            _ => Err(BackupError::Damaged { offset: self.chain.bytes }),
        }
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.chain.bytes
    }

    pub(super) fn info(&self) -> BackupInfo {
        self.chain.describe(&self.header)
    }
}

fn read_block(input: &mut impl Read, chain: &mut Chain) -> Result<Vec<u8>, BackupError> {
    let damaged = BackupError::Damaged { offset: chain.bytes };
    let length = u32::from_le_bytes(read_array(input)?) as usize;
    if length > BLOCK_BYTES {
        return Err(damaged);
    }
    let mut data = vec![0; length];
    read_exact(input, &mut data)?;
    *chain = chain.with_block(&data);
    if u64::from_le_bytes(read_array(input)?) == chain.checksum { Ok(data) } else { Err(damaged) }
}

fn read_array<const N: usize>(input: &mut impl Read) -> Result<[u8; N], BackupError> {
    let mut bytes = [0; N];
    read_exact(input, &mut bytes).map(|()| bytes)
}

fn read_exact(input: &mut impl Read, bytes: &mut [u8]) -> Result<(), BackupError> {
    input.read_exact(bytes).map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => BackupError::Truncated,
        _ => error.into(),
    })
}
