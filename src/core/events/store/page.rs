//! The format of history: a page is a byte for the format, followed by whole appends in postcard.
//!
//! The node's store adds the checksum. An append states the size of its events, so a reader skips other streams without decoding
//! or copying their events.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::{iter, mem};

use serde::{Deserialize, Serialize};
use serde_bytes::Bytes;

use super::{EventId, EventPosition, NewEvent, StoredEvent, StreamVersion};

const FORMAT: u8 = 1;
/// The most bytes of a [`Batch`] besides its stream and its events.
pub(super) const MAX_HEADER_BYTES: usize = 40;

/// One append in a page.
#[derive(Serialize, Deserialize)]
pub(super) struct Batch<'a> {
    pub(super) stream: &'a str,
    /// The version of the stream before it.
    pub(super) version: u64,
    /// The position before its first event.
    pub(super) position: u64,
    /// The page with the previous append of the stream, if there is one.
    pub(super) previous_page: u64,
    pub(super) count: u64,
    #[serde(borrow)]
    pub(super) events: &'a Bytes,
}

/// Id, kind, data and metadata.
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
    // Numbers, text and bytes always have an encoding.
    *bytes = postcard::to_extend(value, mem::take(bytes)).unwrap_or_default();
}

/// The appends of `page`. `None` stands for bytes that are not an append, and is the last item.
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

    /// Adds the events after the first `skip` to `out`. `None` if the bytes are not `count` events.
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
