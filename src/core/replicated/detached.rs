//! Rebuilds the replicated state without a running replica, from a backup or from the store of a stopped
//! node. A restore uses it to start a new cluster.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::application::{Application, Sequel};
use super::applier::AppliedState;
use super::archive::Sealed;
use super::codec::{Encoder, take_parts};
use super::parts::Part;
use super::replica::EncoderOf;
use super::sessions::{Outcome, Sessions};
use super::{Config, Halt, Operation};
use crate::raft::{Chunk, Entry, Index, Position};
use crate::versions::SERVICE_LEVEL;
use crate::wire::Encoding;

/// A state with its sessions, to which a snapshot and then entries are applied.
pub(super) struct Detached<S: Application> {
    pub(super) state: Sessions<S, S::Response>,
    /// The last entry in the state.
    pub(super) last: Position,
    /// The archive pages that the restored snapshot covers (see `archive.rs`).
    pub(super) covered: Sealed,
    /// The start of a part that continues in the next chunk.
    rest: Vec<u8>,
    max_version: u32,
    max_level: u32,
}

impl<S: Application> Detached<S> {
    /// The `empty` state, which waits for the chunks of the snapshot up to `last`, if there is one.
    pub(super) fn new(empty: S, config: &Config, last: Position) -> Self {
        let max_version = empty.constants().version.min(config.max_version);
        let max_level = SERVICE_LEVEL.min(config.max_level);
        Self {
            state: Sessions::new(empty),
            last,
            covered: Sealed::default(),
            rest: Vec::new(),
            max_version,
            max_level,
        }
    }

    /// Restores the next chunk of the snapshot.
    pub(super) fn restore_chunk(&mut self, chunk: &[u8]) -> Result<(), Halt> {
        self.rest.extend(chunk);
        let Self { state, rest, max_version, .. } = self;
        let is_readable = take_parts(rest, |part| state.version <= *max_version && state.add_part(part));
        // Check the version first. If it is too new for us, that is why a part was unreadable, and it is the
        // more useful error.
        self.check_support()?;
        if is_readable { Ok(()) } else { Err(Halt::UnreadableSnapshot(self.last.index)) }
    }

    /// Checks that the snapshot ends with a whole part.
    pub(super) fn end_snapshot(&mut self) -> Result<(), Halt> {
        self.covered = self.state.sealed;
        self.state.announce_level();
        // A store without a snapshot begins with the empty state, whose version does not matter.
        if self.last.index > Index(0) && self.state.is_retired() {
            return Err(Halt::RetiredVersion(self.state.version));
        }
        if self.rest.is_empty() { Ok(()) } else { Err(Halt::UnreadableSnapshot(self.last.index)) }
    }

    /// Applies the next entry as a replica does: a retry in a session runs once.
    pub(super) fn apply(&mut self, index: Index, entry: &Entry<Operation>) -> Result<(), Halt> {
        self.last = Position { term: entry.term, index };
        match entry.command().map(|operation| self.state.apply(index, operation.clone())) {
            Some(Outcome::Unreadable) => Err(Halt::UnreadableCommand(index)),
            Some(Outcome::Retired) => Err(Halt::RetiredVersion(self.state.version)),
            _ => match self.state.application.take_sequel() {
                Some(Sequel::Halt(halt)) => Err(halt),
                Some(Sequel::Retire) | None => self.check_support(),
            },
        }
    }

    const fn check_support(&self) -> Result<(), Halt> {
        if self.state.version > self.max_version {
            Err(Halt::UnsupportedVersion(self.state.version))
        } else if self.state.rules.level > self.max_level {
            Err(Halt::UnsupportedLevel(self.state.rules.level))
        } else {
            Ok(())
        }
    }

    /// Turns the state into the first snapshot of a new cluster, which ends at `index`. The snapshot keeps
    /// the version, level and id offset, but drops the sessions. Also returns the archive pages that were
    /// sealed after the [covered](Self::covered) ones.
    pub(super) fn into_snapshot(mut self, index: Index) -> (EncoderOf<S>, Vec<Arc<Chunk>>) {
        self.state.application.index_jumped(self.last.index, index);
        self.state.take_pages();
        let encoding = if self.state.rules.level > 0 { self.state.encoding() } else { Encoding::Postcard };
        (Encoder::new(self.state.parts_without_sessions(), encoding), self.state.new_pages)
    }
}

/// Whether `chunk` begins a snapshot of a [`Replica`](super::Replica), and not one of another machine on Raft.
pub(super) fn begins_snapshot(chunk: &[u8]) -> bool {
    let part =
        chunk.split_first_chunk().and_then(|(length, rest)| rest.get(..u32::from_le_bytes(*length) as usize));
    matches!(part.map(Encoding::decode::<Part>), Some(Ok(Part::Version(_))))
}
