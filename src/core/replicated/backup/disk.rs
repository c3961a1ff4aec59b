//! Backups and disaster recovery for a state on disk. `replicated/disk.rs` defines *stamp*, *marker* and
//! *copy*.
//!
//! A backup has the usual file format. It contains a copy of the database without sessions, and takes its
//! index and version from the copy's stamp. A restore and a recovery both rebuild the database first, and
//! then complete the new Raft store with a marker.
#![allow(missing_docs, reason = "only the driver and the models use these items")]

use alloc::vec::Vec;
use core::mem::take;
use core::time::Duration;

use super::format::{BLOCK_BYTES, Chain, Decoder, Header};
use super::founder::next_index;
use super::survivor::Survivor;
use super::{BackupFault, BackupPermit, BackupSummary, Item, NewCluster, Restored, StoreRecord};
use crate::durable::{DurableState, IDENTITY, Identity, Recover};
use crate::raft::snapshot::founding::Founding;
use crate::raft::{self, Cell, Entry, Position, Raft, Term};
use crate::replicated::backlog::Backlog;
use crate::replicated::codec::Encoder;
use crate::replicated::disk::contents::{Content, Contents};
use crate::replicated::disk::planner::{BATCH_BYTES, BATCH_ENTRIES, Planner, Target};
use crate::replicated::disk::stamp::needs_installation;
use crate::replicated::disk::{Echo, EncodedBatch, FilePart, Response, Stamp};
use crate::replicated::parts::Part;
use crate::replicated::replica::EncoderOf;
use crate::replicated::sessions::Sessions;
use crate::replicated::{Halt, Member, Operation};
use crate::versions::SERVICE_LEVEL;
use crate::wire::Encoding;

type Store<'a> = &'a dyn DurableState<Cell, Entry<Operation>>;

/// Produces the bytes of a backup from the files of a checkpoint.
#[derive(Debug)]
pub struct CopyWriter {
    header: Header,
    chain: Chain,
    encoder: EncoderOf<Echo>,
    output: Vec<u8>,
}

impl CopyWriter {
    /// Begins a backup of the copy that has `stamp`. Make that copy once you have `permit`.
    ///
    /// # Errors
    /// The copy has no valid stamp, or is older than the permit.
    pub fn new(
        source: Identity,
        application: &str,
        stamp: Option<&[u8]>,
        permit: &BackupPermit,
    ) -> Result<Self, BackupFault> {
        let stamp =
            Stamp::decode(stamp.ok_or(BackupFault::NothingApplied)?).map_err(BackupFault::Incompatible)?;
        let Stamp { cluster, last, version, .. } = stamp;
        permit.check(cluster, last.index)?;
        let header = Header {
            source,
            application: application.into(),
            last,
            version,
            unix_seconds: permit.unix_time.as_secs(),
        };
        let mut output = Vec::new();
        let has_pages = false;
        let chain = Chain::begin(&header, has_pages, &mut output)?;
        Ok(Self { header, chain, encoder: without_sessions(version, Content::Copy(stamp))?, output })
    }

    /// Returns the next bytes of the backup.
    ///
    /// # Errors
    /// The path of `part` leaves the database's directory, so a restore would reject it.
    pub fn add(&mut self, part: FilePart) -> Result<Vec<u8>, BackupFault> {
        if !part.is_inside() {
            return Err(BackupFault::NotEncodable);
        }
        self.encoder.push(&Part::File(part)).ok_or(BackupFault::NotEncodable)?;
        while self.encoder.fill(BLOCK_BYTES) == Some(true) {
            self.write_block()?;
        }
        Ok(take(&mut self.output))
    }

    /// Returns the last bytes, which make the backup valid.
    ///
    /// # Errors
    /// A part cannot be encoded.
    pub fn finish(mut self) -> Result<(Vec<u8>, BackupSummary), BackupFault> {
        self.write_block()?;
        self.chain.write_block(&[], &mut self.output);
        Ok((self.output, self.chain.summary(self.header)))
    }

    fn write_block(&mut self) -> Result<(), BackupFault> {
        let (block, _) = self.encoder.next_chunk(BLOCK_BYTES).ok_or(BackupFault::NotEncodable)?;
        self.chain.write_block(&block, &mut self.output);
        Ok(())
    }
}

/// The database and the store of a new cluster. Each call returns once its work is done.
#[allow(clippy::missing_errors_doc, reason = "any error ends the restore")]
pub trait Database {
    type Error: From<BackupFault>;

    /// Makes records of the new store durable. The first call precedes all others: it creates the store, marked as unfinished.
    fn write(&mut self, records: &[StoreRecord]) -> Result<(), Self::Error>;
    /// Copies the files of the survivor's database, opens that copy, and returns its stamp.
    fn adopt_survivor(&mut self) -> Result<Option<Vec<u8>>, Self::Error>;
    /// As [`Job::Unpack`](crate::replicated::disk::Job::Unpack).
    fn unpack(&mut self, is_first: bool, parts: Vec<FilePart>) -> Result<(), Self::Error>;
    /// As [`Job::Install`](crate::replicated::disk::Job::Install). Returns the stamp.
    fn install(&mut self) -> Result<Option<Vec<u8>>, Self::Error>;
    fn apply(&mut self, batch: EncodedBatch) -> Result<(), Self::Error>;
    fn sync(&mut self) -> Result<(), Self::Error>;
}

/// Rebuilds a database from a backup or from a stopped node, and founds a new cluster on it.
#[derive(Debug)]
pub struct Rebuild<'a, D> {
    cluster: NewCluster,
    database: &'a mut D,
    /// The stamp that the database currently has.
    stamp: Option<Stamp>,
    contents: Contents<Sessions<Echo, Response>>,
    /// The stamp of the copy that is being unpacked.
    unpacking: Option<Stamp>,
}

impl<'a, D: Database> Rebuild<'a, D> {
    /// Prepares a rebuild. The `max_version` in the configuration of `cluster` must not exceed the version
    /// that the database supports.
    pub fn new(cluster: NewCluster, database: &'a mut D) -> Self {
        Self { cluster, database, stamp: None, contents: Contents::new(Sessions::new(Echo)), unpacking: None }
    }

    /// Restores a backup. `read` returns its next bytes, and none at its end.
    ///
    /// # Errors
    /// The backup is damaged or of another kind of service, or a call of the database has failed.
    pub fn restore(
        mut self,
        application: &str,
        mut read: impl FnMut() -> Result<Vec<u8>, D::Error>,
    ) -> Result<Restored, D::Error> {
        let mut decoder = Decoder::default();
        let mut next_item = || loop {
            match decoder.next_item() {
                Ok(None) => decoder.feed(&read()?),
                Ok(Some(item)) => return Ok::<_, D::Error>(item),
                Err(fault) => return Err(fault.into()),
            }
        };
        let Item::Header(header) = next_item()? else { return Err(BackupFault::NotABackup.into()) };
        if !header.application.is_empty() && header.application != application {
            return Err(BackupFault::OtherApplication(header.application).into());
        }
        // Check the first block before we create the store. It shows whether this is a backup of a state on
        // disk, and its version, so rejecting it for either reason leaves nothing behind.
        let Item::Chunk(first) = next_item()? else { return Err(BackupFault::NotABackup.into()) };
        let mut preview = self.contents.clone();
        if preview.feed(&first).and(preview.content).is_none() {
            return Err(unreadable(header.last).into());
        }
        self.check_version(header.version)?;
        self.begin(header.source)?;

        let mut item = Item::Chunk(first);
        while !matches!(item, Item::End) {
            if let Item::Chunk(chunk) = &item {
                self.add_chunk(chunk, header.last)?;
            }
            item = next_item()?;
        }
        self.end_snapshot(header.last)?;
        let age = Duration::from_secs(self.cluster.unix_time.as_secs().saturating_sub(header.unix_seconds));
        self.found(header.source, Some(age))
    }

    /// Recovers from the `store` and the database of a stopped node, which are only read.
    ///
    /// # Errors
    /// The store is unusable, the database is older than its log or of another cluster, or a call of it has failed.
    pub fn recover(mut self, store: Store<'_>) -> Result<Restored, D::Error> {
        let (mut survivor, header) = Survivor::open(store)?;
        let raft = raft_of(store)?;
        self.begin(header.source)?;
        let stamp = self.database.adopt_survivor()?;
        self.stamp = stamp.as_deref().map(Stamp::decode).transpose().map_err(BackupFault::Incompatible)?;
        if let Some(stamp) = self.stamp {
            let checked = stamp.check(header.source.cluster, raft.cluster_identity(), self.max_version());
            checked.map_err(BackupFault::Incompatible)?;
        }

        // Read the snapshot as a restart would. It has the sessions, and if it is a copy that is newer than
        // the database, it replaces the database.
        while let Item::Chunk(chunk) = survivor.next_item()? {
            self.add_chunk(&chunk, header.last)?;
        }
        if raft.snapshot().is_some() {
            self.end_snapshot(header.last)?;
        }

        // Replay the log only if it contains the entry that the database is stamped with. The database may be
        // ahead of the log, and if the log has a different entry at that index, the rest of it was never
        // committed.
        let stamped = self.stamped();
        if stamped == header.last || raft.term_at(stamped.index) == Some(stamped.term) {
            self.replay(&mut survivor, header.last, &raft)?;
        }
        self.found(header.source, None)
    }

    fn begin(&mut self, source: Identity) -> Result<(), D::Error> {
        self.cluster.check_differs(source.cluster).map_err(BackupFault::Setup)?;
        // The position of the new snapshot is not known yet. Only `last_records` needs it, so any value will
        // do here.
        self.database.write(&self.founding(Position::default()).first_records())
    }

    /// Reads a chunk of the snapshot up to `last`, and unpacks its files if the database needs them.
    fn add_chunk(&mut self, chunk: &[u8], last: Position) -> Result<(), D::Error> {
        // We have the sessions already, and the database is at least as new as this snapshot, so skip its
        // files.
        let had_content = self.contents.content.is_some();
        if had_content && self.unpacking.is_none() {
            return Ok(());
        }
        let parts = self.contents.feed(chunk).ok_or(unreadable(last))?;
        if let Some(content) = self.contents.content.filter(|_| !had_content)
            && needs_installation(self.stamp, last, content).map_err(BackupFault::Incompatible)?
            && let Content::Copy(stamp) = content
        {
            self.check_version(stamp.version)?;
            self.unpacking = Some(stamp);
        }
        if self.unpacking.is_some() { self.database.unpack(!had_content, parts) } else { Ok(()) }
    }

    fn end_snapshot(&mut self, last: Position) -> Result<(), D::Error> {
        if self.contents.content.is_none() || (self.unpacking.is_some() && !self.contents.is_whole()) {
            return Err(unreadable(last).into());
        }
        if let Some(expected) = self.unpacking {
            if self.database.install()? != Some(expected.encode()) {
                return Err(BackupFault::Incompatible(Halt::ForeignState).into());
            }
            self.stamp = Some(expected);
        }
        Ok(())
    }

    /// Applies the log after the snapshot up to `start`, as a replica does: a retry in a session runs once.
    fn replay<S: DurableState<Cell, Entry<Operation>> + ?Sized>(
        &mut self,
        survivor: &mut Survivor<'_, S>,
        start: Position,
        raft: &Raft<Operation>,
    ) -> Result<(), D::Error> {
        let mut planner = Planner::after(&self.contents.sessions, start);
        let mut queue = Backlog::EMPTY;
        let mut has_entries = true;
        loop {
            while has_entries && queue.len < BATCH_ENTRIES && queue.bytes < BATCH_BYTES {
                match survivor.next_item()? {
                    Item::Entry(_, entry) => queue.push([entry].into_iter().collect()),
                    _ => has_entries = false,
                }
            }
            // The planner ends a batch at each change of version or level. So checking between batches
            // ensures that no command runs under one that this release does not support.
            self.check_version(planner.version())?;
            if planner.level() > SERVICE_LEVEL {
                return Err(BackupFault::Incompatible(Halt::UnsupportedLevel(planner.level())).into());
            }
            if queue.len == 0 {
                return Ok(());
            }
            let cluster = raft.config().cluster;
            let identity = raft.cluster_identity();
            let target = Target { cluster, identity, stamped: self.stamped(), takes_digest: false };
            if let (_, Some(batch)) = planner.plan(&mut queue, target).map_err(BackupFault::Incompatible)? {
                self.stamp = Some(batch.stamp);
                self.database.apply(batch)?;
            }
        }
    }

    /// Completes the new cluster. We first stamp the database with the new cluster's identity and starting
    /// index, and fsync it. Only then do we write the marker that completes the store, because a marker must
    /// never be ahead of the durable database.
    fn found(self, source: Identity, age: Option<Duration>) -> Result<Restored, D::Error> {
        let Stamp { last, version, .. } = self.stamp.ok_or(BackupFault::Empty)?;
        let Member { me, config } = &self.cluster.member;
        let index = next_index(last.index, self.cluster.unix_time).ok_or(BackupFault::IndexExhausted)?;
        let start = Position { term: Term(last.term.0.saturating_add(1)), index };
        let cluster = config.raft.cluster;
        let stamp = Stamp { cluster, identity: Some(self.cluster.store_id.0), last: start, version };
        // The marker has no level (see `without_sessions`), so the new cluster begins at level 0.
        self.database.apply(EncodedBatch {
            commands: Vec::new(),
            version,
            level: 0,
            stamp,
            wants_digest: false,
        })?;
        self.database.sync()?;

        let mut founding = self.founding(start);
        let mut marker = without_sessions(version, Content::Marker)?;
        let mut is_complete = false;
        while !is_complete {
            let (chunk, is_last) =
                marker.next_chunk(config.raft.max_chunk_bytes).ok_or(BackupFault::NotEncodable)?;
            self.database.write(&[founding.chunk_record(chunk)])?;
            is_complete = is_last;
        }
        self.database.write(&founding.last_records(self.cluster.store_id))?;
        Ok(Restored { source, last, age, founder: Identity { cluster, node: *me }, index })
    }

    fn founding(&self, start: Position) -> Founding {
        let Member { me, config } = &self.cluster.member;
        Founding::new(config.raft_member(*me), start)
    }

    fn stamped(&self) -> Position {
        self.stamp.map_or(Position::default(), |stamp| stamp.last)
    }

    fn max_version(&self) -> u32 {
        self.cluster.member.config.max_version
    }

    fn check_version(&self, version: u32) -> Result<(), BackupFault> {
        if version > self.max_version() {
            return Err(BackupFault::Incompatible(Halt::UnsupportedVersion(version)));
        }
        Ok(())
    }
}

/// The owner of a store, and the position of its last log entry. A recovery uses that position to pick the
/// newest surviving store.
///
/// # Errors
/// The store is empty or unusable.
pub fn last_entry(store: Store<'_>) -> Result<(Identity, Position), BackupFault> {
    let (_, header) = Survivor::open(store)?;
    Ok((header.source, raft_of(store)?.last()))
}

fn raft_of(store: Store<'_>) -> Result<Raft<Operation>, BackupFault> {
    let Some(Cell::Identity { owner, voters }) = store.cell(IDENTITY).map_err(BackupFault::Recover)? else {
        return Err(BackupFault::Empty);
    };
    let member = raft::Member { me: owner.node, config: raft::Config::new(owner.cluster, voters).into() };
    Raft::recover(member, store, 0).map_err(BackupFault::Recover)
}

/// Encodes the leading parts of a snapshot without sessions, up to and including `content`. The level and the
/// id offset are left out, so the new cluster chooses its own.
fn without_sessions(version: u32, content: Content) -> Result<EncoderOf<Echo>, BackupFault> {
    let sessions = Sessions { version, ..Sessions::<Echo, Response>::new(Echo) };
    let mut encoder = Encoder::new(sessions.parts_without_sessions(), Encoding::Postcard);
    encoder
        .fill(usize::MAX)
        .and_then(|_| encoder.push(&Part::Content(content)))
        .ok_or(BackupFault::NotEncodable)?;
    Ok(encoder)
}

const fn unreadable(last: Position) -> BackupFault {
    BackupFault::Incompatible(Halt::UnreadableSnapshot(last.index))
}
