//! `Root`: the in-memory state of one aggregate, computed by folding the events of its stream, and how that
//! state is saved to and restored from a snapshot.

use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::{Aggregate, UnreadableEvent, read};
use crate::events::{Appended, EventId, EventPosition, NewEvent, StoredEvent, StreamVersion};
use crate::wire::{self, EncodeError, Encoding};

/// One aggregate: the fold of a prefix of its stream. It contains only committed events, so it may be cached.
///
/// Discard it when the log is restored from a backup, because the versions of a stream then repeat.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Root<A> {
    stream: String,
    state: A,
    folded: Folded,
    /// The version of the last snapshot that this root has read or made.
    snapshot: StreamVersion,
    is_loaded: bool,
}

/// How far the stream has been folded into `Root::state`. A snapshot stores this as its metadata.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Folded {
    version: StreamVersion,
    position: EventPosition,
    /// The id, version and position of the last event of each recent command that had an idempotency key,
    /// oldest first. A retry of such a command is answered from here.
    keyed: VecDeque<(EventId, StreamVersion, EventPosition)>,
}

impl<A: Aggregate> Root<A> {
    /// The aggregate `id`, before its first event.
    #[must_use]
    pub fn new(id: &str) -> Self {
        const { assert!(is_valid_name(A::NAME), "Aggregate::NAME is empty, or contains `/` or `$`") };
        let (version, position) = (StreamVersion::EMPTY, EventPosition::START);
        Self {
            stream: [A::NAME, "/", id].concat(),
            state: A::default(),
            folded: Folded { version, position, keyed: VecDeque::new() },
            snapshot: version,
            is_loaded: false,
        }
    }

    /// The fold of the events up to [`version`](Self::version).
    pub const fn state(&self) -> &A {
        &self.state
    }

    /// The version of the last folded event.
    pub const fn version(&self) -> StreamVersion {
        self.folded.version
    }

    /// The name of the stream of events.
    pub fn stream(&self) -> &str {
        &self.stream
    }

    /// The name of the stream of snapshots. Each version of the fold has its own.
    pub fn snapshot_stream(&self) -> String {
        let id = self.stream.get(A::NAME.len()..).unwrap_or_default();
        format!("$snapshot/{}/{}{id}", A::NAME, A::FOLD_VERSION)
    }

    /// Whether to [`restore`](Self::restore) the last snapshot before reading events.
    pub fn needs_snapshot(&self) -> bool {
        A::SNAPSHOT_INTERVAL > 0 && self.version() == StreamVersion::EMPTY
    }

    /// Applies the next events of the stream.
    ///
    /// # Errors
    /// The first event that cannot be applied. The events before it are applied.
    pub fn fold(&mut self, events: &[StoredEvent]) -> Result<(), UnreadableEvent> {
        for stored in events {
            if *stored.stream != *self.stream || stored.version.0.checked_sub(1) != Some(self.version().0) {
                return Err(UnreadableEvent::OutOfOrder { position: stored.position });
            }
            let (event, metadata) = read::<A>(stored, Encoding::decode)?;
            let key = metadata.ends_keyed_command.then_some(stored.id);
            self.commit(&[event], key, stored.version, stored.position);
        }
        self.is_loaded = true;
        Ok(())
    }

    /// Continues from an event of the [stream of snapshots](Self::snapshot_stream).
    ///
    /// # Errors
    /// It is of another stream, or does not decode. The root is unchanged, and can fold the events instead.
    pub fn restore(&mut self, snapshot: &StoredEvent) -> Result<(), UnreadableEvent> {
        let position = snapshot.position;
        if *snapshot.stream != self.snapshot_stream() {
            return Err(UnreadableEvent::OutOfOrder { position });
        }
        let undecodable = |cause| UnreadableEvent::Undecodable { position, cause };
        let folded = wire::decode(&snapshot.metadata).map_err(undecodable)?;
        self.state = Encoding::decode(&snapshot.data).map_err(undecodable)?;
        self.folded = folded;
        self.snapshot = self.version();
        Ok(())
    }

    /// A snapshot to append to the [stream of snapshots](Self::snapshot_stream), once in each interval.
    ///
    /// # Errors
    /// The state does not read back as written.
    pub fn take_snapshot(&mut self, id: impl FnOnce() -> EventId) -> Result<Option<NewEvent>, EncodeError> {
        if A::SNAPSHOT_INTERVAL == 0
            || self.version().0.saturating_sub(self.snapshot.0) < A::SNAPSHOT_INTERVAL
        {
            return Ok(None);
        }
        self.snapshot = self.version();
        let mut snapshot =
            NewEvent::with_id(id(), "$snapshot", Encoding::SelfDescribing.encode(&self.state)?);
        wire::encode(&self.folded, usize::MAX, &mut snapshot.metadata)?;
        Ok(Some(snapshot))
    }

    /// Applies committed `events` to the state. `version` and `position` belong to the last event. If that
    /// event completes a command with an idempotency key, `key` is the event's id, and we remember it.
    pub(super) fn commit(
        &mut self,
        events: &[A::Event],
        key: Option<EventId>,
        version: StreamVersion,
        position: EventPosition,
    ) {
        events.iter().for_each(|event| self.state.evolve(event));
        (self.folded.version, self.folded.position) = (version, position);
        if let Some(key) = key {
            self.folded.keyed.push_back((key, version, position));
            self.folded.keyed.drain(..self.folded.keyed.len().saturating_sub(A::REMEMBERED_KEYS));
        }
    }

    /// The result of the earlier command whose idempotency key hashes to `key`, if we still remember it.
    pub(super) fn result_of(&self, key: EventId) -> Option<Appended> {
        let &(_, version, position) = self.folded.keyed.iter().find(|(id, ..)| *id == key)?;
        Some(Appended { version, position, is_repeat: true })
    }

    /// The result of a read, or of a command that produced no events: the root's current version and
    /// position.
    pub(in crate::systems::events) const fn unchanged(&self) -> Appended {
        Appended { version: self.folded.version, position: self.folded.position, is_repeat: false }
    }

    pub(super) const fn is_loaded(&self) -> bool {
        self.is_loaded
    }
}

const fn is_valid_name(name: &str) -> bool {
    let mut bytes = name.as_bytes();
    while let [first, rest @ ..] = bytes {
        if matches!(first, b'/' | b'$') {
            return false;
        }
        bytes = rest;
    }
    !name.is_empty()
}
