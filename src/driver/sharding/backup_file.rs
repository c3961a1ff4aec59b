//! Reads and writes the [`Blocks`] of a backup.

use core::time::Duration;
use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::path::Path;

use super::{RecoveryError, ShardBackup, Sharded};
use crate::driver::runtime::files::{self, Draft};
use crate::driver::service::{BackupError, RecoverySource};
use crate::id::ClusterId;
use crate::internal::sharding::{BACKUP_MAGIC, BackupHeader, Block, Blocks, Claims, Loader};
use crate::replicated::Config;
use crate::replicated::backup::BackupFault;
use crate::sharding::{Group, KeyRange};

/// Reads a [backup](super::Node::backup) to its end, and checks that it is complete and intact. This needs no state machine.
///
/// # Errors
/// [`RecoveryError::Data`].
pub fn verify_backup(mut input: impl Read) -> Result<ShardBackup, RecoveryError> {
    let (mut reader, _) = Reader::open(&mut input)?;
    while reader.next()? != Block::End {}
    Ok(reader.blocks.finish()?)
}

/// Adds the relevant sections of the backup in `path` to `claims`. Returns a map from each section's number
/// in the file to its index in `claims`. `admit` checks the header, and returns whether this cluster wrote
/// the backup.
pub(super) fn add_claims<S: Sharded>(
    path: &Path,
    prototype: &S,
    config: &Config,
    unix_time: Duration,
    admit: &dyn Fn(&BackupHeader) -> Result<bool, RecoveryError>,
    claims: &mut Claims,
) -> Result<BTreeMap<usize, usize>, RecoveryError> {
    let mut file = files::open(path).map_err(|error| RecoveryError::from(error).at(path))?;
    let (mut reader, header) = Reader::open(&mut file).map_err(|error| error.at(path))?;
    let name = path.display().to_string();
    let origin = Origin { name: &name, own_cluster: admit(&header)?.then_some(header.cluster), unix_time };
    let mut places = BTreeMap::new();
    while let Some((place, _)) = reader.next_claim(&origin, prototype, config, claims)? {
        places.insert(reader.sections, place);
    }
    Ok(places)
}

/// Checks that the state machine `S` has written the backup.
pub(super) fn check_application<S: Sharded>(header: &BackupHeader) -> Result<(), RecoveryError> {
    if !header.application.is_empty() && header.application != S::APPLICATION {
        return Err(BackupFault::OtherApplication(header.application.clone()).into());
    }
    if header.partitioning != S::PARTITIONING {
        return Err(RecoveryError::OtherPartitioning(header.partitioning));
    }
    Ok(())
}

/// The part of a backup that one group has written.
pub(super) struct Section<S> {
    pub(super) shards: Vec<KeyRange>,
    pub(super) state: Group<S>,
    pub(super) cluster: Option<ClusterId>,
}

/// Describes a backup file, for the entries that its sections get in a recovery plan.
pub(super) struct Origin<'a> {
    pub(super) name: &'a str,
    /// The id of this cluster, if it has written the backup.
    pub(super) own_cluster: Option<ClusterId>,
    /// The present time, for the age of the backup.
    pub(super) unix_time: Duration,
}

pub(super) struct Reader<'a> {
    input: &'a mut dyn Read,
    blocks: Blocks,
    /// One block of lookahead: the block that we read to find the end of a section's data, or the final
    /// `End`.
    ahead: Option<Block>,
    /// The number of the current section, from 1.
    pub(super) sections: usize,
}

impl<'a> Reader<'a> {
    pub(super) fn open(input: &'a mut dyn Read) -> Result<(Self, BackupHeader), RecoveryError> {
        let mut reader = Self { input, blocks: Blocks::default(), ahead: None, sections: 0 };
        let mut magic = [0; BACKUP_MAGIC.len()];
        reader.fill(&mut magic)?;
        if magic != BACKUP_MAGIC {
            return Err(BackupFault::NotABackup.into());
        }
        let Block::Header(header) = reader.next()? else { return Err(BackupFault::NotABackup.into()) };
        Ok((reader, header))
    }

    /// Skips the rest of this section, and returns the shards of the next one. `None` at the end of the file.
    pub(super) fn next_section(&mut self) -> Result<Option<Vec<KeyRange>>, RecoveryError> {
        while self.sections > 0 && self.next_data()?.is_some() {}
        self.sections += 1;
        match self.next()? {
            Block::Section(shards) => Ok(Some(shards)),
            Block::End => {
                self.ahead = Some(Block::End);
                Ok(None)
            }
            _ => Err(self.blocks.damage().into()),
        }
    }

    pub(super) const fn has_ended(&self) -> bool {
        matches!(self.ahead, Some(Block::End))
    }

    /// Loads the next section.
    pub(super) fn load_next<S: Sharded>(
        &mut self,
        empty: S,
        config: &Config,
    ) -> Result<Option<Section<S>>, RecoveryError> {
        let Some(shards) = self.next_section()? else { return Ok(None) };
        let loader = self.load(empty, config)?;
        Ok(Some(Section { shards, cluster: loader.cluster(), state: loader.finish()? }))
    }

    /// Loads the next section that has keys which are being recovered, and adds it to `claims`. Returns its
    /// index in `claims`, and the section.
    pub(super) fn next_claim<S: Sharded>(
        &mut self,
        origin: &Origin<'_>,
        prototype: &S,
        config: &Config,
        claims: &mut Claims,
    ) -> Result<Option<(usize, Section<S>)>, RecoveryError> {
        while let Some(shards) = self.next_section()? {
            if !claims.concerns(&shards) {
                continue;
            }
            let loader = self.load(prototype.empty(), config)?;
            let cluster = loader.cluster();
            let mut source = RecoverySource::default();
            source.name = format!("{}, part {}", origin.name, self.sections);
            source.is_backup = true;
            source.cluster = cluster;
            source.last = loader.last();
            source.age = loader
                .unix_seconds()
                .map(|taken| origin.unix_time.saturating_sub(Duration::from_secs(taken)));
            let is_of_this_cluster = cluster.is_some() && cluster == origin.own_cluster;
            let place = claims.list(source);
            let state = loader.finish()?;
            claims.add_section(place, &shards, &state, is_of_this_cluster);
            return Ok(Some((place, Section { shards, state, cluster })));
        }
        Ok(None)
    }

    /// The next piece of the current section's data, or `None` at the end of the section.
    pub(super) fn next_data(&mut self) -> Result<Option<Vec<u8>>, RecoveryError> {
        match self.next()? {
            Block::Data(bytes) => Ok(Some(bytes)),
            other => {
                self.ahead = Some(other);
                Ok(None)
            }
        }
    }

    /// Feeds the rest of the current section's data into a new `Loader`.
    pub(super) fn load<S: Sharded>(
        &mut self,
        empty: S,
        config: &Config,
    ) -> Result<Loader<Group<S>>, RecoveryError> {
        let mut loader = Loader::new(Group::new(empty), config);
        while let Some(bytes) = self.next_data()? {
            loader.feed(&bytes)?;
        }
        Ok(loader)
    }

    fn next(&mut self) -> Result<Block, RecoveryError> {
        if let Some(block) = self.ahead.take() {
            return Ok(block);
        }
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

/// Creates the file `path` with the content that `write` produces. We write to a temporary file and fsync it
/// first, so `path` appears only once it is complete and durable. Only its owner may read it.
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
