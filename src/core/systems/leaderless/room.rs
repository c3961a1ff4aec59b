//! Checks that keys and values fit into the messages of the transport.
//!
//! The largest message is a chunk of a rebuild, which carries at least one entry and also the previous key as
//! a cursor. So the largest entry and the largest key must fit into one message together.

use super::table::size_bytes;
use super::{Body, Error, Message, Registers, StoreId, Version};
use crate::Payload;
use crate::machine::Context;
use crate::machine::room::{HEADER_BYTES, payload_bytes, payload_room};

/// We reserve one part in this many of a message's payload for the cursor key. An entry may use the rest.
const KEY_SHARE: usize = 8;

impl<K: Payload + Ord, V: Payload> Registers<K, V> {
    /// Checks the size of the key and the value of a new operation.
    pub(super) fn check_size(
        &self,
        key: &K,
        version: &Version<V>,
        is_read: bool,
        cx: &impl Context<Self>,
    ) -> Result<(), Error> {
        // A cluster of one member sends no entries over the network, so the message size does not limit them.
        let room = if self.members().len() > 1 { payload_room(HEADER_BYTES, cx) } else { usize::MAX };
        let entry_room = room - room / KEY_SHARE;
        let limit = self.config.max_entry_bytes.min(entry_room);
        let bytes = self.measure(key, version, cx);
        let declared = size_bytes(key, version.value.as_ref());
        if declared > self.config.max_entry_bytes || bytes > entry_room {
            return Err(Error::TooLarge { bytes: bytes.max(declared), limit });
        }
        // A new key may later be the cursor beside an entry of the maximum size, so it must fit into what
        // such an entry leaves of a message.
        let limit = room - limit;
        if bytes <= limit || is_read || self.table.get(key).is_some() {
            return Ok(());
        }
        let bytes = self.measure(key, &Version::default(), cx);
        if bytes <= limit { Ok(()) } else { Err(Error::TooLarge { bytes, limit }) }
    }

    fn measure(&self, key: &K, version: &Version<V>, cx: &impl Context<Self>) -> usize {
        let body = || Body::Write { id: None, key: key.clone(), version: version.clone() };
        let trial = || Message { store: self.membership.store, body: body() };
        payload_bytes(size_bytes(key, version.value.as_ref()), &trial, cx)
    }

    /// Builds the chunk that follows the key `after`, for the rebuilding store `asker`. It has as many
    /// entries as fit into a message, but at least one if any is left.
    pub(super) fn chunk(&self, asker: StoreId, after: Option<&K>, cx: &impl Context<Self>) -> Body<K, V> {
        let mut max_bytes = self.config.max_entry_bytes.min(payload_room(0, cx));
        loop {
            let (entries, is_last) = self.table.chunk(after, max_bytes);
            let is_shortest = entries.len() <= 1;
            let body = Body::Chunk { asker, after: after.cloned(), entries, is_last };
            let message = || Message { store: self.membership.store, body: body.clone() };
            if is_shortest || cx.encoded_bytes(&message).is_none_or(|bytes| bytes <= cx.max_message_bytes()) {
                return body;
            }
            max_bytes /= 2;
        }
    }
}
