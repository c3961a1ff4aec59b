//! The layout of a snapshot for a state on disk: the sessions, then one [`Content`], and in a copy the
//! database's files. `disk.rs` defines *marker* and *copy*.
//!
//! A replica with its state in memory cannot decode `Content` or files, and a state on disk requires
//! `Content`. So each kind of service rejects the snapshots and backups of the other.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{FilePart, Stamp};
use crate::replicated::application::Application;
use crate::replicated::codec::take_parts;
use crate::replicated::parts::Part;
use crate::replicated::sessions::Sessions;
use crate::wire::Encoding;

/// What a snapshot has besides its sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::replicated) enum Content {
    Marker,
    /// A copy of the database, with the stamp in its files. Writes continue during a checkpoint, so the stamp
    /// may be after the snapshot's last entry.
    Copy(Stamp),
}

/// Reads the chunks of a marker or a copy, with the sessions `T`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::replicated) struct Contents<T> {
    pub(in crate::replicated) sessions: T,
    /// `None` until all sessions have been read.
    pub(in crate::replicated) content: Option<Content>,
    /// The start of a part that continues in the next chunk.
    rest: Vec<u8>,
}

impl<S: Application> Contents<Sessions<S, S::Response>> {
    pub(in crate::replicated) const fn new(empty: Sessions<S, S::Response>) -> Self {
        Self { sessions: empty, content: None, rest: Vec::new() }
    }

    /// Returns the parts of files that end in `chunk`. `None` if a part is unreadable, or out of order.
    pub(in crate::replicated) fn feed(&mut self, chunk: &[u8]) -> Option<Vec<FilePart>> {
        let Self { sessions, content, rest } = self;
        let mut files = Vec::new();
        rest.extend(chunk);
        let is_readable = take_parts(rest, |bytes| match (Encoding::decode(bytes), *content) {
            (Ok(Part::Content(found)), None) => {
                *content = Some(found);
                true
            }
            (_, None) => sessions.add_part(bytes),
            (Ok(Part::File(file)), Some(Content::Copy(_))) if file.is_inside() => {
                files.push(file);
                true
            }
            _ => false,
        });
        is_readable.then_some(files)
    }

    /// Whether the chunks so far end with a whole part.
    pub(in crate::replicated) const fn is_whole(&self) -> bool {
        self.rest.is_empty()
    }
}
