//! Rebuilds a state in memory from a backup or a store, for the recovery of shards. Unlike `restoration.rs`,
//! this creates no new cluster and ignores the archive.
#![allow(missing_docs, reason = "only the driver uses these items")]

use alloc::vec::Vec;
use core::mem::take;

use super::format::{BLOCK_BYTES, Chain, Decoder, Header};
use super::survivor::Survivor;
use super::{BackupFault, Item};
use crate::durable::DurableState;
use crate::id::ClusterId;
use crate::raft::{Cell, Entry, Position};
use crate::replicated::codec::Encoder;
use crate::replicated::detached::Detached;
use crate::replicated::{Config, Operation, StateMachine};

/// Reads a backup whose bytes arrive in pieces.
pub struct Loader<S: StateMachine> {
    decoder: Decoder,
    header: Option<Header>,
    state: Detached<S>,
}

impl<S: StateMachine> Loader<S> {
    pub fn new(empty: S, config: &Config) -> Self {
        Self {
            decoder: Decoder::default(),
            header: None,
            state: Detached::new(empty, config, Position::default()),
        }
    }

    /// Passes the next bytes of the backup. An empty slice signals its end.
    pub fn feed(&mut self, bytes: &[u8]) -> Result<(), BackupFault> {
        self.decoder.feed(bytes);
        while let Some(item) = self.decoder.next_item()?.filter(|item| !matches!(item, Item::End)) {
            match item {
                Item::Header(header) => self.header = Some(header),
                item => add(&mut self.state, item)?,
            }
        }
        Ok(())
    }

    pub fn last(&self) -> Option<Position> {
        self.header.as_ref().map(|header| header.last)
    }

    /// The cluster named in the backup's header. It may not be the expected one, because a salvage can copy a
    /// backup from another cluster's file.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.header.as_ref().map(|header| header.source.cluster)
    }

    /// When the backup's snapshot was taken. `None` for a backup that was made from a stopped store, which
    /// records no time.
    pub fn unix_seconds(&self) -> Option<u64> {
        self.header.as_ref().map(|header| header.unix_seconds).filter(|seconds| *seconds > 0)
    }

    pub fn finish(mut self) -> Result<S, BackupFault> {
        self.feed(&[])?;
        Ok(self.state.state.application)
    }
}

/// The state of a store after its whole log, committed or not.
pub struct Loaded<S: StateMachine> {
    header: Header,
    state: Detached<S>,
}

impl<S: StateMachine> Loaded<S> {
    pub fn new(
        empty: S,
        config: &Config,
        store: &dyn DurableState<Cell, Entry<Operation>>,
    ) -> Result<Self, BackupFault> {
        let (mut survivor, header) = Survivor::open(store)?;
        let mut state = Detached::new(empty, config, header.last);
        loop {
            match survivor.next_item()? {
                Item::StateEnd => return Ok(Self { header, state }),
                item => add(&mut state, item)?,
            }
        }
    }

    pub const fn last(&self) -> Position {
        self.state.last
    }

    pub fn into_state(self) -> S {
        self.state.state.application
    }

    /// Passes the bytes of a backup to `write`, a block at a time.
    pub fn back_up<E: From<BackupFault>>(
        self,
        mut write: impl FnMut(Vec<u8>) -> Result<(), E>,
    ) -> Result<(), E> {
        let header = Header { last: self.state.last, version: self.state.state.version, ..self.header };
        let mut bytes = Vec::new();
        let has_pages = false;
        let mut chain = Chain::begin(&header, has_pages, &mut bytes)?;
        let mut encoder =
            Encoder::new(self.state.state.parts_without_sessions(), self.state.state.encoding());
        loop {
            let (chunk, is_last) = encoder.next_chunk(BLOCK_BYTES).ok_or(BackupFault::NotEncodable)?;
            chain.write_block(&chunk, &mut bytes);
            if is_last {
                chain.write_block(&[], &mut bytes);
                return write(bytes);
            }
            write(take(&mut bytes))?;
        }
    }
}

fn add<S: StateMachine>(state: &mut Detached<S>, item: Item) -> Result<(), BackupFault> {
    let added = match item {
        Item::Chunk(chunk) => state.restore_chunk(&chunk),
        Item::SnapshotEnd => state.end_snapshot(),
        Item::Entry(index, entry) => state.apply(index, &entry),
        Item::Header(_) | Item::StateEnd | Item::Page(_) | Item::End => Ok(()),
    };
    added.map_err(BackupFault::Incompatible)
}
