//! The head file, which identifies the store and records its last durable batch. It has three blocks. The
//! first never changes: a magic number, then the format, cluster, node and salt, with a checksum.
//!
//! Each of the other two blocks is a *slot* that holds a batch number and a checksum. We write the slots
//! alternately, so if a power cut tears one, the other is still valid. An unreadable slot is ignored.

use std::io;

use super::frame::{Salt, seal, unseal};
use super::reading::repeated;
use super::volume::{Access, Volume, VolumeFile};
use super::{Format, failed};
use crate::driver::runtime::random;
use crate::driver::store::StoreError;
use crate::durable::Identity;
use crate::id::{ClusterId, NodeId};

pub(super) const NAME: &str = crate::driver::runtime::directory::HEAD;
/// The head's temporary name during creation or migration. It is renamed to `NAME` once the store is complete
/// and any old redb database has been superseded.
pub(super) const UNFINISHED: &str = "quorate.wal.new";
const MAGIC: &[u8] = b"quorate\n";
const BLOCK_BYTES: usize = 4096;
const SLOTS: [usize; 2] = [BLOCK_BYTES, 2 * BLOCK_BYTES];
pub(super) const BYTES: u64 = 3 * BLOCK_BYTES as u64;

pub(super) struct Head {
    file: Box<dyn VolumeFile>,
    pub(super) format: Format,
    pub(super) identity: Identity,
    pub(super) salt: Salt,
    /// The highest batch number in either slot. This batch may have been acknowledged, so recovery must find
    /// it.
    pub(super) last_batch: u64,
    is_synced: bool,
}

/// Opens and locks the head file.
pub(super) fn lock(
    volume: &dyn Volume,
    name: &str,
    access: Access,
) -> Result<Box<dyn VolumeFile>, StoreError> {
    let mut file = volume.open(name, access).map_err(failed("opening the store"))?;
    if file.try_lock(access).map_err(failed("locking the store"))? {
        Ok(file)
    } else {
        Err(StoreError::Locked { path: volume.path().join(name) })
    }
}

impl Head {
    /// Initialises the head file. We write all three blocks now, so that later updates need no free disk
    /// space.
    pub(super) fn create(
        mut file: Box<dyn VolumeFile>,
        identity: Identity,
        format: Format,
    ) -> io::Result<Self> {
        let salt = Salt(random());
        let mut bytes = first_bytes(format, identity, salt);
        file.overwrite_in_place();
        bytes.resize(3 * BLOCK_BYTES, 0);
        file.write(0, &bytes)?;
        Ok(Self { file, format, identity, salt, last_batch: 0, is_synced: false })
    }

    pub(super) fn open(volume: &dyn Volume, name: &str, access: Access) -> Result<Self, StoreError> {
        let (mut file, path) = (lock(volume, name, access)?, volume.path().join(name));
        let mut bytes = vec![0; 3 * BLOCK_BYTES];
        repeated(volume, || match file.read(0, &mut bytes) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(StoreError::Incomplete { path: path.clone() })
            }
            read => read.map_err(failed("reading the store")),
        })?;
        let words = bytes.strip_prefix(MAGIC).and_then(|rest| unseal(rest, MAGIC));
        let Some([format, cluster, node, salt]) = words else { return Err(StoreError::NotAStore { path }) };
        let known = [Format::Plain, Format::Host].into_iter().find(|known| *known as u64 == format);
        let format = known.ok_or(StoreError::UnknownFormat { found: format })?;
        let (identity, salt) = (Identity { cluster: ClusterId(cluster), node: NodeId(node) }, Salt(salt));
        let numbers = SLOTS.iter().filter_map(|&slot| unseal(&bytes[slot..], &salt.of_slot(slot as u64)));
        let [last_batch] = numbers.max().unwrap_or([0]);
        Ok(Self { file, format, identity, salt, last_batch, is_synced: true })
    }

    /// Records that `batch` is durable. We do not fsync here, so the record survives if the process is
    /// killed, but may be lost in a power cut.
    pub(super) fn record(&mut self, batch: u64) -> io::Result<()> {
        (self.last_batch, self.is_synced) = (batch, false);
        let (slot, bytes) = self.last_slot();
        self.file.write(slot, &bytes)
    }

    /// The offset and the bytes of the slot with the last batch.
    fn last_slot(&self) -> (u64, Vec<u8>) {
        let slot = SLOTS[usize::from(self.last_batch % 2 == 1)] as u64;
        (slot, seal(&[self.last_batch], &self.salt.of_slot(slot)))
    }

    /// What the scrub should find in the file: the offset of each block, and the bytes that the block must
    /// start with.
    pub(super) fn blocks(&self) -> [(u64, Vec<u8>); 3] {
        // The other slot may hold anything, so we expect no particular bytes. We still list it, because
        // opening reads the whole file and would fail if this block were unreadable.
        let other_slot = (SLOTS[usize::from(self.last_batch.is_multiple_of(2))] as u64, Vec::new());
        [(0, first_bytes(self.format, self.identity, self.salt)), self.last_slot(), other_slot]
    }

    pub(super) fn has_block(&mut self, offset: u64, expected: &[u8]) -> io::Result<bool> {
        let mut found = [0; BLOCK_BYTES];
        self.file.read_device(offset, &mut found)?;
        Ok(found.starts_with(expected))
    }

    pub(super) fn rewrite(&mut self, offset: u64, mut block: Vec<u8>) -> io::Result<()> {
        block.resize(BLOCK_BYTES, 0);
        self.file.write(offset, &block)?;
        self.sync()
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.is_synced = true;
        self.file.sync()
    }
}

fn first_bytes(format: Format, identity: Identity, salt: Salt) -> Vec<u8> {
    [MAGIC, &seal(&[format as u64, identity.cluster.0, identity.node.0, salt.0], MAGIC)].concat()
}

impl Drop for Head {
    fn drop(&mut self) {
        if !self.is_synced {
            // We cannot report an error from `drop`. If the fsync fails, the worst case is that a power cut
            // leaves an older batch number, which recovery accepts.
            let _ = self.sync();
        }
        let _ = self.file.unlock();
    }
}
