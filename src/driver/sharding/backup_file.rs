//! Reads and writes the [`Blocks`] of a backup.

use std::io::{ErrorKind, Read, Write};
use std::path::Path;

use super::{RecoveryError, ShardBackup};
use crate::driver::runtime::files::{self, Draft};
use crate::driver::service::BackupError;
use crate::internal::sharding::{BACKUP_MAGIC, BackupHeader, Block, Blocks};
use crate::replicated::backup::BackupFault;

/// Reads a [backup](super::Node::backup) to its end, and checks that it is complete and intact. This needs no state machine.
///
/// # Errors
/// [`RecoveryError::Data`].
pub fn verify_backup(mut input: impl Read) -> Result<ShardBackup, RecoveryError> {
    let (mut reader, _) = Reader::open(&mut input)?;
    while reader.next()? != Block::End {}
    Ok(reader.blocks.finish()?)
}

pub(super) struct Reader<'a> {
    input: &'a mut dyn Read,
    pub(super) blocks: Blocks,
}

impl<'a> Reader<'a> {
    pub(super) fn open(input: &'a mut dyn Read) -> Result<(Self, BackupHeader), RecoveryError> {
        let mut reader = Self { input, blocks: Blocks::default() };
        let mut magic = [0; BACKUP_MAGIC.len()];
        reader.fill(&mut magic)?;
        if magic != BACKUP_MAGIC {
            return Err(BackupFault::NotABackup.into());
        }
        let Block::Header(header) = reader.next()? else { return Err(BackupFault::NotABackup.into()) };
        Ok((reader, header))
    }

    pub(super) fn next(&mut self) -> Result<Block, RecoveryError> {
        let mut prefix = [0; size_of::<u32>()];
        self.fill(&mut prefix)?;
        let mut body = vec![0; self.blocks.length(prefix)?];
        self.fill(&mut body)?;
        let block = self.blocks.decode(&body)?;
        if block == Block::End && Read::take(&mut self.input, 1).read_to_end(&mut body)? > 0 {
            return Err(self.blocks.damage().into());
        }
        Ok(block)
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), RecoveryError> {
        self.input.read_exact(bytes).map_err(|error| match error.kind() {
            ErrorKind::UnexpectedEof => BackupFault::Truncated.into(),
            _ => error.into(),
        })
    }
}

pub(super) struct Writer<'a> {
    output: &'a mut dyn Write,
    blocks: Blocks,
}

impl<'a> Writer<'a> {
    pub(super) fn begin(output: &'a mut dyn Write, header: BackupHeader) -> Result<Self, RecoveryError> {
        output.write_all(&BACKUP_MAGIC)?;
        let mut writer = Self { output, blocks: Blocks::default() };
        writer.add(&Block::Header(header))?;
        Ok(writer)
    }

    pub(super) fn add(&mut self, block: &Block) -> Result<(), RecoveryError> {
        Ok(self.output.write_all(&self.blocks.encode(block)?)?)
    }

    pub(super) fn finish(mut self) -> Result<ShardBackup, RecoveryError> {
        self.add(&Block::End)?;
        self.output.flush()?;
        Ok(self.blocks.finish()?)
    }
}

/// Lets `write` fill the new file `path`, which appears once it is complete and durable. Only its owner may read it.
pub(super) fn create(
    path: &Path,
    write: &dyn Fn(&mut dyn Write) -> Result<ShardBackup, RecoveryError>,
) -> Result<ShardBackup, RecoveryError> {
    let refuse_existing =
        || if files::exists(path) { Err(BackupError::Exists { path: path.to_owned() }) } else { Ok(()) };
    refuse_existing()?;
    let written = Draft::beside(path).map_err(RecoveryError::from).and_then(|mut draft| {
        let backup = write(&mut draft.file)?;
        draft.file.sync_all()?;
        refuse_existing()?;
        draft.publish(path)?;
        Ok(backup)
    });
    written.map_err(|error| error.at(path))
}
