//! The number of the last acknowledged batch, in a small file beside the database.
//!
//! If the last commit of the database is corrupt, redb silently falls back to the previous commit. That is
//! correct after a crash in the middle of a write, but loses data if the commit had been acknowledged.
//! Comparing the database with this number distinguishes the two cases.
//!
//! The file has two slots, each with a checksum. A node wrote them alternately, after the batch was durable,
//! and without an fsync. So a power cut may have left an older number or a torn slot, and we ignore a slot that
//! is unreadable.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::PathBuf;

pub(super) use crate::driver::runtime::directory::LAST_BATCH as FILE;
use crate::driver::runtime::directory::{Access, DirectoryHandle};
use crate::driver::store::StoreError;
use crate::wire;

/// The distance between the slots, in bytes: a write to one slot never touches a disk block of the other.
const SLOT_BYTES: u64 = 4096;
const SLOTS: u64 = 2;
/// The length of a slot's content: a version byte, the number and a checksum.
const VALUE_BYTES: usize = 13;

#[derive(Debug)]
pub(super) struct LastBatch {
    file: File,
}

impl LastBatch {
    /// Creates the file at its full length, for a store without any batch. Anything that an interrupted
    /// creation left in the file is erased. The caller holds the lock of the database.
    pub(super) fn create(directory: &DirectoryHandle) -> io::Result<()> {
        let file = directory.open_real_file(FILE, Access::Create)?;
        file.set_len(0)?;
        file.set_len(SLOT_BYTES.saturating_mul(SLOTS))?;
        Self { file }.write(0)?;
        directory.sync()
    }

    /// Opens the file. `create` fsyncs it at its full length, so a power cut cannot leave it missing or
    /// short. If it is either, the store is incomplete and we return an error.
    pub(super) fn open(directory: &DirectoryHandle) -> Result<Self, StoreError> {
        let path = directory.path().join(FILE);
        let opened = directory.open_real_file(FILE, Access::Write);
        let incomplete = |path: PathBuf| StoreError::Incomplete { path };
        let file = match opened {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(incomplete(path)),
            Err(error) => return Err(super::io("opening the number of the last batch", error)),
        };
        let len =
            file.metadata().map_err(|error| super::io("reading the number of the last batch", error))?;
        if len.len() < SLOT_BYTES.saturating_mul(SLOTS) {
            return Err(incomplete(path));
        }
        Ok(Self { file })
    }

    /// The highest number in a readable slot, if any.
    pub(super) fn read(&mut self) -> io::Result<Option<u64>> {
        let mut last = None;
        for slot in 0..SLOTS {
            let mut bytes = [0; VALUE_BYTES];
            self.file.seek(SeekFrom::Start(slot.saturating_mul(SLOT_BYTES)))?;
            self.file.read_exact(&mut bytes)?;
            let number =
                wire::decode_with_checksum::<[u8; 8]>(&bytes, &place(slot)).ok().map(u64::from_le_bytes);
            last = last.max(number);
        }
        Ok(last)
    }

    /// Records that the batch with this number is durable.
    pub(super) fn write(&mut self, number: u64) -> io::Result<()> {
        let slot = number % SLOTS;
        let mut bytes = Vec::with_capacity(VALUE_BYTES);
        wire::encode_with_checksum(&number.to_le_bytes(), &place(slot), VALUE_BYTES, &mut bytes)
            .map_err(io::Error::other)?;
        self.file.seek(SeekFrom::Start(slot.saturating_mul(SLOT_BYTES)))?;
        self.file.write_all(&bytes)?;
        self.file.sync_all()
    }
}

fn place(slot: u64) -> [u8; 9] {
    let mut place = [b'b', 0, 0, 0, 0, 0, 0, 0, 0];
    place[1..].copy_from_slice(&slot.to_le_bytes());
    place
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_damaged_slot_leaves_the_number_before() {
        let directory = tempfile::tempdir().unwrap();
        let handle = DirectoryHandle::open(directory.path()).unwrap();
        LastBatch::create(&handle).unwrap();
        let mut last_batch = LastBatch::open(&handle).unwrap();
        assert_eq!(last_batch.read().unwrap(), Some(0));
        for number in [6, 7] {
            last_batch.write(number).unwrap();
        }
        assert_eq!(last_batch.read().unwrap(), Some(7));
        let path = directory.path().join(FILE);
        let whole = fs::read(&path).unwrap();
        for bit in 0..VALUE_BYTES * 8 {
            let mut damaged = whole.clone();
            damaged[4096 + bit / 8] ^= 1 << (bit % 8);
            fs::write(&path, &damaged).unwrap();
            assert_eq!(last_batch.read().unwrap(), Some(6), "bit {bit}");
        }
    }
}
