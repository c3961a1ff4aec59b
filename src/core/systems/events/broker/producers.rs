//! Deduplication of publishes. The broker remembers the sequence number and the result of each producer's
//! last batch, and answers a retry of that batch with the same result.
//!
//! A producer's id comes from the index of the log entry that opened it. Ids are therefore never reused, and
//! a restarted or evicted producer cannot be mistaken for another one.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::{BrokerError, ProducerId, Published};
use crate::raft::Index;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Producers {
    pub(super) open: BTreeMap<ProducerId, Producer>,
    named: BTreeMap<String, ProducerId>,
    /// The producers without a name, ordered by the log entry that last used them. When `max_producers` is
    /// reached, `open` evicts the least recently used.
    unnamed: BTreeSet<(Index, ProducerId)>,
    /// Producers with an id up to this one were opened before a restore from a backup, and may no longer
    /// publish.
    pub(super) expired: ProducerId,
    /// A random offset, specific to this cluster, that is added to producer ids and receipts so that another
    /// cluster's are not valid here. Snapshots omit it, because the replica calls `set_level` again after
    /// restoring one.
    pub(super) id_offset: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Producer {
    name: Option<String>,
    /// The number of messages stored so far, including those of earlier producers with the same name.
    stored: u64,
    /// The sequence number and result of the last batch, kept to answer a retry of that batch.
    last: Option<(u64, Published)>,
}

impl Producer {
    /// This producer's key in `Producers::unnamed`: the log index of its last batch, or its id if it has not
    /// published yet. The id is a log index plus `id_offset`, so we add the offset to the batch's index too,
    /// to keep the two comparable.
    fn used(&self, id: ProducerId, id_offset: u64) -> (Index, ProducerId) {
        let published = self.last.as_ref().map(|(_, published)| published.index.0.saturating_add(id_offset));
        (published.map_or(id.0, Index), id)
    }
}

impl Producers {
    pub(super) const fn with_offset(&self, index: Index) -> Index {
        Index(index.0.saturating_add(self.id_offset))
    }

    pub(super) fn set_id_offset(&mut self, id_offset: u64) {
        self.id_offset = id_offset;
        let unnamed = self.open.iter().filter(|(_, producer)| producer.name.is_none());
        self.unnamed = unnamed.map(|(id, producer)| producer.used(*id, id_offset)).collect();
    }

    /// Registers a new producer. It replaces an existing producer with the same name, or else the least
    /// recently used unnamed one if `max` are open. Returns how many messages earlier producers with this
    /// name have stored.
    pub(super) fn open(
        &mut self,
        id: ProducerId,
        name: Option<String>,
        max: u32,
    ) -> Result<u64, BrokerError> {
        let previous = name.as_deref().and_then(|name| self.remove_named(name));
        if previous.is_none() && self.open.len() as u64 >= max.into() {
            let (_, idle) =
                self.unnamed.pop_first().ok_or(BrokerError::TooManyProducers { max_producers: max })?;
            self.open.remove(&idle);
        }
        let stored = previous.map_or(0, |previous| previous.stored);
        self.insert(id, Producer { name, stored, last: None });
        Ok(stored)
    }

    pub(super) fn insert(&mut self, id: ProducerId, producer: Producer) {
        match &producer.name {
            Some(name) => _ = self.named.insert(name.clone(), id),
            None => _ = self.unnamed.insert(producer.used(id, self.id_offset)),
        }
        self.open.insert(id, producer);
    }

    pub(super) fn remove_named(&mut self, name: &str) -> Option<Producer> {
        self.open.remove(&self.named.remove(name)?)
    }

    pub(super) fn expire_up_to(&mut self, last: ProducerId) {
        if !self.open.is_empty() {
            self.expired = last;
        }
    }

    /// Checks a batch's `sequence` against the last batch of producer `id`. Returns the recorded result if
    /// this is a retry, and `None` if the batch is new. Fails for an older batch or an expired producer.
    pub(super) fn repeated(&self, id: ProducerId, sequence: u64) -> Result<Option<Published>, BrokerError> {
        let producer =
            self.open.get(&id).filter(|_| id > self.expired).ok_or(BrokerError::ProducerExpired)?;
        match &producer.last {
            Some((last, published)) if sequence == *last => Ok(Some(published.clone())),
            Some((last, _)) if sequence < *last => Err(BrokerError::OldSequence { last: *last }),
            _ => Ok(None),
        }
    }

    pub(super) fn record(&mut self, id: ProducerId, sequence: u64, published: Published) {
        let Some(mut producer) = self.open.remove(&id) else { return };
        self.unnamed.remove(&producer.used(id, self.id_offset));
        producer.stored = producer.stored.saturating_add(published.stored.into());
        producer.last = Some((sequence, published));
        self.insert(id, producer);
    }
}
