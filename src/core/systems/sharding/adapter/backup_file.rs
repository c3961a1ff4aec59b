//! The file format of a sharded backup: [`BACKUP_MAGIC`], followed by blocks.
//!
//! Each block is a length (4 bytes, little-endian) and a [`Block`] with a checksum. The checksum also covers
//! a hash of all earlier blocks, so we detect a block that is missing, duplicated, or from another file.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::id::{ClusterId, GroupId, NodeId};
use crate::replicated::backup::BackupFault;
use crate::replicated::backup::sources::UtcTime;
use crate::sharding::ranges::Ranges;
use crate::sharding::{KeyRange, Partitioning};
use crate::wire;

pub const BACKUP_MAGIC: [u8; 8] = *b"QRTESHD1";
/// The maximum size of a block. That is enough for a section's list of shards, because the whole layout must
/// fit into one message.
const BLOCK_BYTES_MAX: usize = 256 << 20;

/// A file consists of a `Header`, then for each group a `Section` followed by its `Data`, and finally `End`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Block {
    Header(BackupHeader),
    /// Starts the part of one group, and lists the shards to take from it. No key is in two sections.
    Section(Vec<KeyRange>),
    /// A piece of the [backup](crate::replicated::backup) of one group.
    Data(#[serde(with = "serde_bytes")] Vec<u8>),
    End,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupHeader {
    pub cluster: ClusterId,
    /// The random identity of the cluster. The sessions in the backup are valid only in that cluster.
    pub identity: Option<u64>,
    pub application: String,
    pub partitioning: Partitioning,
    pub unix_seconds: u64,
}

/// The description of a complete backup of a sharded service.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShardBackup {
    /// The cluster that it comes from.
    pub cluster: ClusterId,
    /// The [name](crate::replicated::StateMachine::APPLICATION) of its state machine.
    pub application: String,
    /// When it began, by the clock of its node.
    pub unix_seconds: u64,
    /// The keys that it lacks. Only a backup from stopped stores can lack any.
    pub missing: Vec<KeyRange>,
    /// The damage that a salvage has met in the stopped stores, one line for each part. The file does not record it.
    pub damage: Vec<String>,
    /// The groups that had retired, or given some shards away, so that a salvage has skipped their old copies of those. The file does
    /// not record them.
    pub retired: Vec<GroupId>,
    /// The members of groups whose directory a salvage was not given, by the newest layout in the others. They may have newer
    /// writes. Removed nodes are omitted. The file does not record them.
    pub unseen: Vec<NodeId>,
    /// The size of the file.
    pub bytes: u64,
    /// The checksum of the file. It detects damage, not attacks.
    pub checksum: u64,
}

/// Tracks the blocks that have been written or read so far, to chain their checksums and validate their
/// order.
#[derive(Clone, Debug, Default)]
pub struct Blocks {
    header: Option<BackupHeader>,
    covered: Ranges,
    bytes: u64,
    checksum: u64,
}

impl Blocks {
    /// Encodes the next block, including its length prefix.
    pub fn encode(&mut self, block: &Block) -> Result<Vec<u8>, BackupFault> {
        let mut body = Vec::new();
        wire::encode_with_checksum(block, &self.checksum.to_le_bytes(), BLOCK_BYTES_MAX, &mut body)
            .map_err(|_| BackupFault::NotEncodable)?;
        self.add(block, &body)?;
        let length = u32::try_from(body.len()).map_err(|_| BackupFault::NotEncodable)?;
        Ok([&length.to_le_bytes()[..], &body].concat())
    }

    /// Decodes a length prefix, and rejects a length above the maximum as corruption.
    pub const fn length(&self, prefix: [u8; 4]) -> Result<usize, BackupFault> {
        let length = u32::from_le_bytes(prefix) as usize;
        if length <= BLOCK_BYTES_MAX { Ok(length) } else { Err(self.damage()) }
    }

    pub fn decode(&mut self, body: &[u8]) -> Result<Block, BackupFault> {
        let block =
            wire::decode_with_checksum(body, &self.checksum.to_le_bytes()).map_err(|_| self.damage())?;
        self.add(&block, body)?;
        Ok(block)
    }

    /// An error that reports corruption at the file offset just after the last valid block.
    pub const fn damage(&self) -> BackupFault {
        BackupFault::Damaged(self.file_bytes())
    }

    /// The description of a file whose last block was [`Block::End`].
    pub fn finish(&self) -> Result<ShardBackup, BackupFault> {
        let BackupHeader { cluster, application, unix_seconds, .. } =
            self.header.clone().ok_or(BackupFault::NotABackup)?;
        let missing = self.covered.gaps_in(&KeyRange::all());
        Ok(ShardBackup {
            cluster,
            application,
            unix_seconds,
            missing,
            damage: Vec::new(),
            retired: Vec::new(),
            unseen: Vec::new(),
            bytes: self.file_bytes(),
            checksum: self.checksum,
        })
    }

    fn add(&mut self, block: &Block, body: &[u8]) -> Result<(), BackupFault> {
        match (block, &self.header) {
            (Block::Header(header), None) => self.header = Some(header.clone()),
            (Block::Header(_), Some(_)) | (_, None) => return Err(self.damage()),
            (Block::Section(shards), _) => {
                for shard in shards {
                    if !self.covered.can_add(shard) {
                        return Err(self.damage());
                    }
                    self.covered.add(shard.clone());
                }
            }
            (Block::Data(_) | Block::End, _) => {}
        }
        self.bytes = self.bytes.saturating_add((size_of::<u32>() + body.len()) as u64);
        self.checksum = xxh3_64_with_seed(body, self.checksum);
        Ok(())
    }

    const fn file_bytes(&self) -> u64 {
        self.bytes.saturating_add(BACKUP_MAGIC.len() as u64)
    }
}

impl fmt::Display for ShardBackup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cluster, bytes, checksum, .. } = self;
        write!(f, "a backup of the shards of {cluster}: {bytes} bytes, checksum {checksum:016x}")?;
        write!(f, ", begun at {}", UtcTime(self.unix_seconds))?;
        for group in &self.retired {
            write!(
                f,
                "\nThe keys that {group} has given away were not taken from it: its copy may be of any age"
            )?;
        }
        for node in &self.unseen {
            write!(
                f,
                "\n{node} was not seen, and may have newer writes: if its disk exists, add its directory"
            )?;
        }
        for damage in &self.damage {
            write!(f, "\n{damage}. The writes from there on are lost, unless another store has them")?;
        }
        self.missing.iter().try_for_each(|range| write!(f, "\nIt lacks the keys {range:?}"))
    }
}
