//! A database that is a list of rows. It has a volatile content and a durable one, and directories for copies.

use std::collections::VecDeque;

use quorate::raft::{Index, Position};
use quorate::replicated::Encoded;
use quorate::wire;
use serde::{Deserialize, Serialize};

use super::internal::replicated::ResponseHash;
use super::internal::replicated::disk::{
    DatabaseSize, EncodedBatch, FilePart, Job, JobResult, Response, Stamp,
};

const DIRECTORY: &str = "db";
/// The only file of a copy.
pub(super) const FILE: &str = "db/all-rows";
/// The most bytes in one part of that file.
const PART_BYTES: usize = 64;

/// The command that adds a row with `value`. It is `padding` bytes longer than necessary.
pub(super) fn command(value: u64, padding: usize) -> Response {
    Response(Encoded::new(&(value, "x".repeat(padding))))
}

/// The value of the row that a command adds.
pub(super) fn value_of(command: &Response) -> Option<u64> {
    command.0.as_ref()?.decode::<(u64, String)>().map(|(value, _)| value)
}

/// The effect of one command. Its response is the number of rows up to this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Row {
    pub(super) index: Index,
    pub(super) value: u64,
}

/// The content of a database between two transactions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Data {
    pub(super) rows: Vec<Row>,
    pub(super) stamp: Option<Vec<u8>>,
}

impl Data {
    pub(super) fn decoded_stamp(&self) -> Option<Stamp> {
        Stamp::decode(self.stamp.as_ref()?).ok()
    }

    /// The last entry in these data, according to their stamp.
    pub(super) fn last(&self) -> Position {
        self.decoded_stamp().map_or_else(Position::default, |stamp| stamp.last)
    }

    /// The files of a copy.
    pub(super) fn parts(&self) -> VecDeque<FilePart> {
        let mut bytes = Vec::new();
        // Numbers always encode, and an installation refuses a part of the data.
        let _ = wire::encode(self, usize::MAX, &mut bytes);
        let parts =
            bytes.chunks(PART_BYTES).map(|data| FilePart::File { path: FILE.into(), data: data.into() });
        [FilePart::Directory(DIRECTORY.into())].into_iter().chain(parts).collect()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Database {
    /// What a reader sees.
    pub(super) current: Data,
    /// What a power cut leaves.
    pub(super) durable: Data,
    /// The size that its files are reported to have.
    pub(super) bytes: u64,
    pub(super) reusable_bytes: u64,
    /// Added to each digest, so that equal rows can stand for a divergence.
    pub(super) digest_offset: u64,
    /// The file of the copy that is being unpacked, once its directory exists.
    unpacked: Option<Vec<u8>>,
    /// The unread parts of the checkpoint, until it is deleted.
    pub(super) checkpoint: Option<VecDeque<FilePart>>,
}

impl Database {
    pub(super) fn with_data(data: Data) -> Self {
        Self { current: data.clone(), durable: data, ..Self::default() }
    }

    pub(super) const fn size(&self) -> DatabaseSize {
        DatabaseSize { file_bytes: self.bytes, reusable_bytes: self.reusable_bytes }
    }

    pub(super) fn flush(&mut self) {
        self.durable.clone_from(&self.current);
    }

    /// A start deletes what an earlier run has left of its copies.
    pub(super) fn delete_leftovers(&mut self) {
        self.unpacked = None;
        self.checkpoint = None;
    }

    /// Carries out a job. `None` if it makes no sense in this state of the files.
    pub(super) fn run(&mut self, job: Job) -> Option<JobResult> {
        Some(match job {
            Job::Apply(batch) => self.apply(&batch)?,
            Job::Sync => {
                self.flush();
                JobResult::Synced
            }
            Job::Unpack { is_first, parts } => {
                self.unpacked.take_if(|_| is_first);
                parts.iter().try_for_each(|part| self.unpack(part))?;
                JobResult::Unpacked
            }
            Job::Install => {
                self.current = wire::decode(&self.unpacked.take()?).ok()?;
                self.flush();
                JobResult::Installed(self.current.stamp.clone())
            }
            Job::Checkpoint if self.checkpoint.is_none() => {
                self.checkpoint = Some(self.current.parts());
                JobResult::Copied(self.current.stamp.clone())
            }
            Job::ReadCopy => JobResult::CopyPart(self.checkpoint.as_mut()?.pop_front()),
            Job::DeleteCopy => {
                self.checkpoint = None;
                JobResult::CopyDeleted
            }
            Job::Measure => JobResult::Measured,
            Job::Checkpoint | Job::ReportNoRoom { .. } => return None,
        })
    }

    fn apply(&mut self, batch: &EncodedBatch) -> Option<JobResult> {
        let rows = &mut self.current.rows;
        let mut responses = Vec::new();
        for (index, command) in &batch.commands {
            rows.push(Row { index: *index, value: value_of(&command.decode()?)? });
            responses.push((Response(Encoded::new(&rows.len())), ResponseHash::of(&rows.len())));
        }
        let digest = batch.wants_digest.then_some(rows.len() as u64 + self.digest_offset);
        self.current.stamp = Some(batch.stamp.encode());
        Some(JobResult::Applied { responses, digest })
    }

    fn unpack(&mut self, part: &FilePart) -> Option<()> {
        match part {
            FilePart::Directory(_) => {
                self.unpacked.get_or_insert_default();
            }
            FilePart::File { data, .. } => self.unpacked.as_mut()?.extend(data.iter()),
        }
        Some(())
    }
}
