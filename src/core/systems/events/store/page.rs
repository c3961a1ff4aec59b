//! The on-disk format of a page of events: one format byte, followed by whole appends encoded with postcard.
//!
//! A page has no checksum of its own, because the node's store adds one. The events of each append are
//! length-prefixed, so a reader can skip the appends of other streams without decoding or copying them.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::iter;

use serde::{Deserialize, Serialize};
use serde_bytes::Bytes;

use super::{EventId, EventPosition, NewEvent, StoredEvent, StreamVersion};

const FORMAT: u8 = 1;
/// An upper bound on the encoded size of a [`Batch`], not counting the stream's name and the events.
pub(super) const MAX_HEADER_BYTES: usize = 40;

/// One append in a page.
#[derive(Serialize, Deserialize)]
pub(super) struct Batch<'a> {
    pub(super) stream: &'a str,
    /// The version that the stream had before this append.
    pub(super) version: u64,
    /// The position just before the first event of this append.
    pub(super) position: u64,
    /// The page with the previous append of the stream, if there is one.
    pub(super) previous_page: u64,
    pub(super) count: u64,
    #[serde(borrow)]
    pub(super) events: &'a Bytes,
}

/// The encoded form of one event: its id, kind, data and metadata.
type Fields<'a> = ([u8; 16], &'a str, &'a Bytes, &'a Bytes);

pub(super) fn encode_events(events: &[NewEvent]) -> Vec<u8> {
    let size = events.iter().map(|it| it.kind.len() + it.data.len() + it.metadata.len() + 32).sum();
    let mut bytes = Vec::with_capacity(size);
    for NewEvent { id, kind, data, metadata } in events {
        let fields: Fields<'_> = (id.0.to_le_bytes(), kind, Bytes::new(data), Bytes::new(metadata));
        extend(&mut bytes, &fields);
    }
    bytes
}

fn extend(bytes: &mut Vec<u8>, value: &impl Serialize) {
    // Serializing numbers, strings and bytes into a `Vec` cannot fail.
    let _ = postcard::to_extend(value, bytes);
}

/// Iterates over the appends in `page`. If the bytes are corrupt, it yields one `None` and then stops.
pub(super) fn batches(page: &[u8]) -> impl Iterator<Item = Option<Batch<'_>>> {
    let mut rest = Some(page.strip_prefix(&[FORMAT]));
    iter::from_fn(move || {
        let bytes = rest.take().filter(|bytes| bytes.is_none_or(|bytes| !bytes.is_empty()))?;
        let (batch, after) = bytes.and_then(|bytes| postcard::take_from_bytes(bytes).ok()).unzip();
        rest = after.map(Some);
        Some(batch)
    })
}

impl Batch<'_> {
    pub(super) fn write(&self, page: &mut Vec<u8>) {
        if page.is_empty() {
            page.push(FORMAT);
        }
        extend(page, self);
    }

    /// Decodes the events of this append, and adds all but the first `skip` to `out`. Returns `None` if the
    /// bytes do not decode as exactly `count` events.
    pub(super) fn read(&self, skip: u64, out: &mut Vec<StoredEvent>) -> Option<()> {
        let (stream, mut rest) = (Arc::<str>::from(self.stream), &**self.events);
        for number in 1..=self.count {
            let ((id, kind, data, metadata), after): (Fields<'_>, _) =
                postcard::take_from_bytes(rest).ok()?;
            rest = after;
            if number > skip {
                out.push(StoredEvent {
                    position: EventPosition(self.position.checked_add(number)?),
                    stream: Arc::clone(&stream),
                    version: StreamVersion(self.version.checked_add(number)?),
                    id: EventId(u128::from_le_bytes(id)),
                    kind: kind.into(),
                    data: data.to_vec(),
                    metadata: metadata.to_vec(),
                });
            }
        }
        rest.is_empty().then_some(())
    }
}
