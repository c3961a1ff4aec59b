//! A replica writes a backup: its state at one entry, and then the pages of its archive.

use alloc::vec::Vec;
use core::fmt;
use core::mem::take;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::format::{BLOCK_BYTES, Chain, Header};
use super::{BackupFault, BackupSummary, Progress};
use crate::Run;
use crate::durable::Identity;
use crate::id::ClusterId;
use crate::raft::Index;
use crate::replicated::application::Application;
use crate::replicated::archive::Sealed;
use crate::replicated::codec::Encoder;
use crate::replicated::replica::EncoderOf;
use crate::replicated::{Halt, Replica, Status};

/// The proof that a replica has had every write that was acknowledged before a
/// [`Request::Backup`](crate::replicated::Request::Backup). Without it, a replica that lags or is cut off would save an old state.
///
/// A backup takes its time from that request. So even one that begins much later has all writes before its recorded time.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BackupPermit {
    pub(crate) cluster: ClusterId,
    /// An entry at or after all of those writes.
    pub(crate) index: Index,
    pub(crate) unix_time: Duration,
}

impl BackupPermit {
    /// Fails unless a state of `cluster` that ends at `last` has all writes that this permit promises.
    pub(super) fn check(&self, cluster: ClusterId, last: Index) -> Result<(), BackupFault> {
        if cluster == self.cluster && last >= self.index { Ok(()) } else { Err(BackupFault::OtherPermit) }
    }
}

impl<S: Application> Replica<S> {
    /// A permit for the present state. The caller must have confirmed that state with a linearizable read.
    pub(in crate::replicated) fn permit_backup(&self, unix_time: Duration) -> BackupPermit {
        BackupPermit { cluster: self.raft().config().cluster, index: self.applied(), unix_time }
    }
}

/// Produces the bytes of a backup of the [state machine](crate::replicated::StateMachine) `S`. The replica goes on meanwhile.
pub struct BackupWriter<S: Application> {
    header: Header,
    chain: Chain,
    /// The bytes that the next step returns.
    output: Vec<u8>,
    /// The archive pages that the backup must contain, and those that we have written so far.
    sealed: Sealed,
    copied: Sealed,
    phase: Phase<EncoderOf<S>>,
}

enum Phase<E> {
    State(E),
    Pages,
    Complete,
    Failed(BackupFault),
}

/// What the caller of [`BackupWriter::next_step`] does.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a caller that skipped a step would write no valid backup")]
pub enum BackupStep {
    /// Append these bytes to the file.
    Write(Vec<u8>),
    /// Read this page with [`Request::ReadPage`](crate::replicated::Request::ReadPage), and pass it to
    /// [`add_page`](BackupWriter::add_page). Pages are requested in order, so a caller may read ahead.
    ReadPage(u64),
    /// The backup is complete. Make the file durable.
    Done(BackupSummary),
}

impl<S: Application> BackupWriter<S> {
    /// Takes a [snapshot](crate::replicated::StateMachine::snapshot) of what `replica` has applied, without its sessions.
    /// `permit` comes from its [`Notice::BackupReady`](crate::replicated::Notice::BackupReady).
    ///
    /// # Errors
    /// The replica has halted or diverged, or it lacks entries that the replica of the permit had.
    pub fn new(replica: &Replica<S>, permit: BackupPermit) -> Result<Self, BackupFault> {
        let status = replica.status();
        if let Some(halt) = replica.halt() {
            return Err(BackupFault::Halted(halt));
        }
        if status.applied.index.0 == 0 {
            return Err(BackupFault::NothingApplied);
        }
        refuse_diverged(&status)?;
        permit.check(replica.raft().config().cluster, status.applied.index)?;
        let state = &replica.applier.state;
        let constants = state.application.constants();
        let header = Header {
            source: Identity { cluster: replica.raft().config().cluster, node: replica.raft().id() },
            application: constants.name.into(),
            last: status.applied,
            version: status.version,
            unix_seconds: permit.unix_time.as_secs(),
        };
        let mut output = Vec::new();
        let chain = Chain::begin(&header, state.sealed.pages > 0, &mut output)?;
        let phase = Phase::State(Encoder::new(state.parts_without_sessions(), state.encoding()));
        Ok(Self { header, chain, output, sealed: state.sealed, copied: Sealed::default(), phase })
    }

    /// The next thing to do. It encodes about a mebibyte at most.
    ///
    /// `status` is the replica's [present one](Replica::status). A large backup takes long, and a divergence may be found meanwhile.
    ///
    /// # Errors
    /// The replica has diverged, a part cannot be encoded, or a page was wrong. The bytes so far are no valid backup.
    pub fn next_step(&mut self, status: &Status) -> Result<BackupStep, BackupFault> {
        self.advance(status).inspect_err(|fault| self.phase = Phase::Failed(fault.clone()))
    }

    /// Passes the page that [`BackupStep::ReadPage`] has named. A wrong page, or one without that step, fails the backup.
    pub fn add_page(&mut self, page: Run<u8>) {
        match self.phase {
            Phase::Pages => {
                self.chain.write_page(&page, &mut self.output);
                self.copied.push(page);
            }
            Phase::State(_) => self.phase = Phase::Failed(self.mismatch()),
            Phase::Complete | Phase::Failed(_) => {}
        }
    }

    /// The number of pages that the backup needs.
    #[must_use]
    pub const fn pages(&self) -> u64 {
        self.sealed.pages
    }

    /// The bytes so far.
    #[must_use]
    pub const fn progress(&self) -> Progress {
        Progress { done: self.chain.bytes, total: None }
    }

    fn advance(&mut self, status: &Status) -> Result<BackupStep, BackupFault> {
        match &mut self.phase {
            Phase::Failed(fault) => return Err(fault.clone()),
            Phase::Complete => return Ok(BackupStep::Done(self.chain.summary(self.header.clone()))),
            Phase::State(encoder) => {
                let (chunk, is_last) = encoder.next_chunk(BLOCK_BYTES).ok_or(BackupFault::NotEncodable)?;
                self.chain.write_block(&chunk, &mut self.output);
                if is_last {
                    self.end_state();
                }
            }
            Phase::Pages if !self.output.is_empty() => {}
            Phase::Pages if self.copied.pages < self.sealed.pages => {
                return Ok(BackupStep::ReadPage(self.copied.pages));
            }
            Phase::Pages if self.copied != self.sealed => return Err(self.mismatch()),
            Phase::Pages => {
                // The file becomes valid only with this last block. So this is our last chance to fail, if
                // the replica was found to have diverged while we were writing.
                refuse_diverged(status)?;
                self.chain.write_block(&[], &mut self.output);
                self.phase = Phase::Complete;
            }
        }
        Ok(BackupStep::Write(take(&mut self.output)))
    }

    fn end_state(&mut self) {
        if self.sealed.pages > 0 {
            self.chain.write_block(&[], &mut self.output);
        }
        self.phase = Phase::Pages;
    }

    const fn mismatch(&self) -> BackupFault {
        BackupFault::Incompatible(Halt::ArchiveMismatch(self.copied.pages))
    }
}

/// Fails if the replica has diverged. A restore cannot tell a wrong state from a right one, so we must not
/// produce such a backup.
fn refuse_diverged(status: &Status) -> Result<(), BackupFault> {
    status.diverged.map_or(Ok(()), |since| Err(BackupFault::Diverged(since)))
}

impl<S: Application> fmt::Debug for BackupWriter<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupWriter")
            .field("header", &self.header)
            .field("chain", &self.chain)
            .finish_non_exhaustive()
    }
}
