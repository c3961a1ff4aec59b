//! Runs one command on an aggregate: read the stream, decide, append at the expected version, and start again
//! after a conflict.
//!
//! The last event of a command uses the command's id as its event id, and earlier events have ids derived
//! from it. This protects against running a command twice in two ways. The store rejects or deduplicates a
//! second append while it still remembers those ids, and a read of the stream can recognise the command by
//! its last event.

use alloc::vec::Vec;

use xxhash_rust::xxh3::xxh3_128;

use super::{Aggregate, AggregateError, Root, write};
use crate::events::{Appended, EventError, EventId, NewEvent, StoredEvent, StreamVersion};

/// The state machine of one command on one [`Root`]. Nothing else may change that root until the command is done.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Execution<A: Aggregate> {
    id: EventId,
    is_keyed: bool,
    /// Whether a read during this command has reached the end of the stream. Until then, a cached root may be
    /// stale.
    is_current: bool,
    conflicts: u32,
    /// The events of the append in flight. They are applied to the root only once the append has succeeded.
    proposed: Vec<A::Event>,
    /// The result of an earlier run of this command, if a read of the stream has returned that run's last
    /// event.
    found: Option<Appended>,
}

/// What the driver of an [`Execution`] must do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<R> {
    /// Read the root's stream after its version, linearizably, and call [`Execution::read`].
    Read,
    /// Append the events to the root's stream at exactly this version, and call [`Execution::appended`]. After an unknown
    /// outcome, the same append may be sent again.
    Append(StreamVersion, Vec<NewEvent>),
    /// The command has ended.
    Done(Result<Appended, AggregateError<R>>),
}

impl<A: Aggregate> Execution<A> {
    /// How often a command is decided again after a conflict.
    pub const MAX_CONFLICTS: u32 = 100;

    /// A command without an idempotency key, which the caller will not retry. `id` must be new, and its upper
    /// half random.
    #[must_use]
    pub const fn new(id: EventId) -> Self {
        Self { id, is_keyed: false, is_current: false, conflicts: 0, proposed: Vec::new(), found: None }
    }

    /// A command with an idempotency key: of all executions with this key on this aggregate, only one appends events.
    /// The others return its result, whatever their command is.
    ///
    /// This holds for the aggregate's last [`REMEMBERED_KEYS`](Aggregate::REMEMBERED_KEYS) such commands. An older one
    /// is decided again, but appends nothing while the store remembers its ids. A command without events is not remembered,
    /// and neither is a rejection.
    #[must_use]
    pub fn once(root: &Root<A>, key: &[u8]) -> Self {
        let stream = xxh3_128(root.stream().as_bytes()).to_le_bytes();
        Self { is_keyed: true, ..Self::new(EventId(xxh3_128(&[&stream, key].concat()))) }
    }

    /// The first step. A cached root is assumed to be current, because the append checks that.
    pub fn start(&mut self, root: &Root<A>, command: &A::Command) -> Step<A::Rejection> {
        if root.is_loaded() { self.decide(root, command) } else { Step::Read }
    }

    /// Continues after [`Step::Read`]. `is_end` tells that the stream had no further events.
    pub fn read(
        &mut self,
        root: &mut Root<A>,
        command: &A::Command,
        events: &[StoredEvent],
        is_end: bool,
    ) -> Step<A::Rejection> {
        if let Some(own) = events.iter().find(|event| event.id == self.id) {
            self.found = Some(Appended { version: own.version, position: own.position, is_repeat: true });
        }
        if let Err(error) = root.fold(events) {
            return Step::Done(self.found.ok_or(error.into()));
        }
        self.is_current = is_end;
        if is_end { self.decide(root, command) } else { Step::Read }
    }

    /// Continues after [`Step::Append`].
    pub fn appended(
        &mut self,
        root: &mut Root<A>,
        result: Result<Appended, EventError>,
    ) -> Step<A::Rejection> {
        let proposed = core::mem::take(&mut self.proposed);
        match result {
            // The store recognised our ids from an earlier run of this command. That run may have been
            // decided on another state and have stored different events, so don't apply `proposed` to the
            // root. A later read fetches the events that were really stored.
            Ok(appended) if appended.is_repeat => Step::Done(Ok(appended)),
            Ok(appended) => {
                root.commit(&proposed, self.is_keyed.then_some(self.id), appended.version, appended.position);
                Step::Done(Ok(appended))
            }
            Err(EventError::Conflict { .. }) if self.conflicts < Self::MAX_CONFLICTS => {
                self.conflicts += 1;
                Step::Read
            }
            // An earlier run of this command stored a different number of events, so the store sees some of
            // our ids but not an identical append. Reading the stream finds that run's result, unless the
            // root has forgotten the key. More reads would not help, so use up `conflicts` to allow just one.
            Err(EventError::IdReused { .. }) if self.conflicts < Self::MAX_CONFLICTS => {
                self.conflicts = Self::MAX_CONFLICTS;
                Step::Read
            }
            Err(error) => Step::Done(Err(error.into())),
        }
    }

    fn decide(&mut self, root: &Root<A>, command: &A::Command) -> Step<A::Rejection> {
        let remembered = if self.is_keyed { root.result_of(self.id) } else { None };
        if let Some(result) = self.found.or(remembered) {
            return Step::Done(Ok(result));
        }
        match root.state().decide(command) {
            Ok(events) if !events.is_empty() => self.propose(root.version(), events),
            // A rejection or an empty decision appends nothing, so no version check would reveal that the
            // cached root is stale. Read to the end of the stream, then decide again.
            _ if !self.is_current => Step::Read,
            Ok(_) => Step::Done(Ok(root.unchanged())),
            Err(rejection) => Step::Done(Err(AggregateError::Rejected(rejection))),
        }
    }

    fn propose(&mut self, expected: StreamVersion, events: Vec<A::Event>) -> Step<A::Rejection> {
        let mut encoded = Vec::with_capacity(events.len());
        for (event, following) in events.iter().zip((0..events.len()).rev()) {
            let id = EventId(self.id.0 ^ (following as u128) << 96);
            match write::<A>(id, event, self.is_keyed && following == 0) {
                Ok(event) => encoded.push(event),
                Err(error) => return Step::Done(Err(AggregateError::Unwritable(error))),
            }
        }
        self.proposed = events;
        Step::Append(expected, encoded)
    }
}
