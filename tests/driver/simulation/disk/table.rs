//! A small database on simulated files: a table to which each command appends a row.
//!
//! | file | has | is durable |
//! |---|---|---|
//! | `copied/rows` | the rows of a checkpoint | only if the driver has synced the file and its directory |
//! | `segments/N` | the rows between two calls of `sync` | from that call on. It never changes, and is never synced again |
//! | `tail` | the rows after the last segment | never: a torn or outdated one counts as empty |
//!
//! It syncs only what the trait demands. So the files of a copy are durable only if the driver has synced them.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use quorate::driver::service::{Batch, DiskStateMachine, Fallible};
use quorate::raft::Index;
use quorate::testing::simulation::{DatabaseFiles, Sim};
use quorate::wire::{decode_with_checksum, encode_with_checksum};
use serde::{Deserialize, Serialize};

use super::fixture::SECOND;

const COPIED: &str = "copied";
const COPIED_ROWS: &str = "rows";
const SEGMENTS: &str = "segments";
const NEXT_SEGMENT: &str = "next";
const TAIL: &str = "tail";

/// The effect of one command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    pub index: Index,
    pub value: u64,
}

/// Rows, and the stamp after them. Its checksum covers its number.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Segment {
    rows: Vec<Row>,
    stamp: Option<Vec<u8>>,
}

impl Segment {
    fn encode(&self, number: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        encode_with_checksum(self, &number.to_le_bytes(), usize::MAX, &mut bytes).unwrap();
        bytes
    }

    fn decode(bytes: &[u8], number: usize) -> Option<Self> {
        decode_with_checksum(bytes, &number.to_le_bytes()).ok()
    }

    fn append(&mut self, next: Self) {
        self.rows.extend(next.rows);
        self.stamp = next.stamp;
    }
}

/// What the databases of one test share.
#[derive(Clone)]
pub struct Options {
    pub files: DatabaseFiles,
    trouble: Arc<Mutex<Option<Trouble>>>,
}

/// What goes wrong in all databases of a test.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Trouble {
    CheckpointHangs,
    /// It spares the first database of a node, and checkpoints.
    InstallationHangs,
    OpenFails,
    SyncFails,
    /// The databases have no digest.
    NoDigest,
    /// As `NoDigest`, and the next batch with the command [`MISANSWERED`], at any one node, returns wrong responses.
    WrongResponse,
}

/// The command that [`Trouble::WrongResponse`] affects.
pub const MISANSWERED: u64 = 2;

impl Options {
    pub fn new(files: DatabaseFiles) -> Self {
        Self { files, trouble: Arc::default() }
    }

    pub fn set(&self, trouble: Option<Trouble>) {
        *self.trouble.lock().unwrap() = trouble;
    }

    fn has(&self, trouble: Trouble) -> bool {
        *self.trouble.lock().unwrap() == Some(trouble)
    }

    fn fail_during(&self, trouble: Trouble) -> Fallible {
        if self.has(trouble) { Err("the test has asked for a failure".into()) } else { Ok(()) }
    }

    fn hang_during(&self, trouble: Trouble) {
        let sim = Sim::current().unwrap();
        while self.has(trouble) {
            sim.block_on(sim.sleep(SECOND));
        }
    }
}

#[derive(Clone)]
pub struct Reader {
    options: Options,
    /// All rows, as `open` has read them and `apply` has extended them.
    data: Arc<Mutex<Segment>>,
}

impl Reader {
    pub fn rows(&self) -> Vec<Row> {
        self.data().rows
    }

    fn data(&self) -> Segment {
        self.data.lock().unwrap().clone()
    }
}

pub struct Table {
    reader: Reader,
    directory: PathBuf,
    segments: usize,
    /// The number of rows in the segments.
    sealed_rows: usize,
}

impl Table {
    /// The rows after the last segment, as the bytes of the next one.
    fn encode_tail(&self, mut data: Segment) -> Vec<u8> {
        data.rows.drain(..self.sealed_rows);
        data.encode(self.segments)
    }
}

impl DiskStateMachine for Table {
    type Command = u64;
    type Response = Index;
    type Reader = Reader;
    type Options = Options;

    fn open(directory: &Path, options: &Options) -> Fallible<(Self, Reader, Option<Vec<u8>>)> {
        options.fail_during(Trouble::OpenFails)?;
        if directory.ends_with("2") {
            options.hang_during(Trouble::InstallationHangs);
        }
        let files = options.files;
        let folder = directory.join(SEGMENTS);
        if !files.exists(&folder) {
            files.create_directory(&folder)?;
        }
        let mut data = Segment::default();
        let copied = directory.join(COPIED).join(COPIED_ROWS);
        if files.exists(&copied) {
            data = Segment::decode(&files.read(&copied)?, 0).ok_or("a copy is damaged")?;
        }
        let mut segments = 0;
        while files.exists(&folder.join(segments.to_string())) {
            let bytes = files.read(&folder.join(segments.to_string()))?;
            data.append(Segment::decode(&bytes, segments).ok_or("a segment is damaged")?);
            segments += 1;
        }
        let sealed_rows = data.rows.len();
        if files.exists(&directory.join(TAIL))
            && let Some(tail) = Segment::decode(&files.read(&directory.join(TAIL))?, segments)
        {
            data.append(tail);
        }

        let stamp = data.stamp.clone();
        let reader = Reader { options: options.clone(), data: Arc::new(Mutex::new(data)) };
        let table = Self { reader: reader.clone(), directory: directory.to_owned(), segments, sealed_rows };
        Ok((table, reader, stamp))
    }

    fn apply(&mut self, batch: Batch<u64>) -> Fallible<Vec<Index>> {
        let rows = batch.commands.iter().map(|&(index, value)| Row { index, value }).collect();
        let mut data = self.reader.data();
        data.append(Segment { rows, stamp: Some(batch.stamp) });
        self.reader.options.files.write(&self.directory.join(TAIL), &self.encode_tail(data.clone()))?;
        *self.reader.data.lock().unwrap() = data;
        let is_affected = batch.commands.iter().any(|(_, value)| *value == MISANSWERED);
        if is_affected && self.reader.options.has(Trouble::WrongResponse) {
            self.reader.options.set(Some(Trouble::NoDigest));
            return Ok(vec![Index(0); batch.commands.len()]);
        }
        Ok(batch.commands.iter().map(|(index, _)| *index).collect())
    }

    fn sync(&mut self) -> Fallible {
        self.reader.options.fail_during(Trouble::SyncFails)?;
        let files = self.reader.options.files;
        let folder = self.directory.join(SEGMENTS);
        let data = self.reader.data();
        let rows = data.rows.len();
        files.write(&folder.join(NEXT_SEGMENT), &self.encode_tail(data))?;
        files.sync(&folder.join(NEXT_SEGMENT))?;
        files.rename(&folder, NEXT_SEGMENT, &self.segments.to_string())?;
        files.sync_directory(&folder)?;
        self.segments += 1;
        self.sealed_rows = rows;
        Ok(())
    }

    fn checkpoint(reader: &Reader, directory: &Path) -> Fallible {
        reader.options.hang_during(Trouble::CheckpointHangs);
        let files = reader.options.files;
        let folder = directory.join(COPIED);
        files.create_directory(&folder)?;
        Ok(files.write(&folder.join(COPIED_ROWS), &reader.data().encode(0))?)
    }

    fn digest(&mut self) -> Fallible<Option<u64>> {
        if self.reader.options.has(Trouble::NoDigest) || self.reader.options.has(Trouble::WrongResponse) {
            return Ok(None);
        }
        Ok(Some(self.reader.rows().iter().fold(0, |hash, row| hash.rotate_left(1) ^ row.value)))
    }
}
