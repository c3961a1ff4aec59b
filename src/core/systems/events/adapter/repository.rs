//! The steps that a `Repository` takes for one operation on an aggregate: restore the latest snapshot if
//! needed, catch up with the stream or run a command, and store a new snapshot if one is due.

use alloc::collections::BTreeMap;
use alloc::string::String;
use core::convert::Infallible;
use core::mem::take;
use core::ops::DerefMut;

use super::{Call, Next, Outcome, RangeRead, Stepped, answers};
use crate::events::aggregate::{Aggregate, AggregateError, Execution, Root, Step};
use crate::events::{
    Append, Appended, EventCommand, EventId, EventLog, EventQuery, EventResponse, ExpectedVersion,
    StreamVersion,
};
use crate::raft::Index;
use crate::replicated::{Cause, Error, StateMachine};

/// The most events fetched in one read, which bounds the memory needed to load a long stream.
const READ_EVENTS: usize = 256;

type Progress<A> = Stepped<Appended, AggregateError<<A as Aggregate>::Rejection>>;

/// One read or command on a [`Root`]. Nothing else may change that root until it is done.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Operation<E> {
    /// An [`Execution`], or `None` for a read.
    execution: Option<E>,
    /// The id of the snapshot that the command may store.
    snapshot_id: EventId,
    phase: Phase,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Phase {
    Starting,
    FindingSnapshot,
    LoadingSnapshot(RangeRead),
    Reading(RangeRead),
    Appending,
    /// The command has succeeded with this result, and we are appending a snapshot. The result is returned
    /// even if that append fails.
    StoringSnapshot(Appended),
}

/// A callback for failures to store or decode a snapshot. Snapshots are only an optimisation, so these
/// failures do not fail the operation.
type Report<'a> = &'a mut dyn FnMut(AggregateError<Infallible>);

impl<A: Aggregate> Operation<Execution<A>> {
    /// Brings a root up to date, linearizably.
    pub const fn read() -> Self {
        Self { execution: None, snapshot_id: EventId(0), phase: Phase::Starting }
    }

    /// Runs a command. `snapshot_id` must be new.
    pub const fn command(execution: Execution<A>, snapshot_id: EventId) -> Self {
        Self { execution: Some(execution), snapshot_id, phase: Phase::Starting }
    }

    /// See the [module](super). For a command, pass the same `command` to every step. For a read, pass
    /// `None`.
    pub fn step(
        &mut self,
        root: &mut Root<A>,
        command: Option<&A::Command>,
        outcome: Outcome,
        report: Report<'_>,
    ) -> Progress<A> {
        let step = match &mut self.phase {
            Phase::Starting if root.needs_snapshot() => {
                self.phase = Phase::FindingSnapshot;
                return Ok(Next::Call(Call::Read(EventQuery::Version(root.snapshot_stream()))));
            }
            Phase::Starting => self.start(root, command),
            Phase::FindingSnapshot => match answers::version(outcome)?.0.checked_sub(1) {
                None => self.start(root, command),
                Some(before) => {
                    let last =
                        EventQuery::Stream { stream: root.snapshot_stream(), after: StreamVersion(before) };
                    self.phase = Phase::LoadingSnapshot(RangeRead::new(last, 1));
                    return self.step(root, command, Outcome::Begin, report);
                }
            },
            Phase::LoadingSnapshot(read) => match read.step(outcome)? {
                Next::Call(call) => return Ok(Next::Call(call)),
                Next::Done(snapshots) => {
                    if let Some(Err(error)) = snapshots.last().map(|snapshot| root.restore(snapshot)) {
                        report(error.into());
                    }
                    self.start(root, command)
                }
            },
            Phase::Reading(read) => match read.step(outcome)? {
                Next::Call(call) => return Ok(Next::Call(call)),
                Next::Done(events) => {
                    let is_end = events.len() < READ_EVENTS;
                    if let Some((execution, command)) = self.execution.as_mut().zip(command) {
                        execution.read(root, command, &events, is_end)
                    } else {
                        root.fold(&events)?;
                        if is_end { Step::Done(Ok(root.unchanged())) } else { Step::Read }
                    }
                }
            },
            Phase::Appending => match (&mut self.execution, outcome) {
                (Some(execution), Outcome::Appended(result)) => execution.appended(root, result),
                (_, other) => return Err(AggregateError::Store(other.into_error())),
            },
            Phase::StoringSnapshot(result) => {
                if let Outcome::Appended(Err(error)) = outcome {
                    report(error.into());
                }
                return Ok(Next::Done(*result));
            }
        };
        self.follow(step, root, report)
    }

    fn start(&mut self, root: &Root<A>, command: Option<&A::Command>) -> Step<A::Rejection> {
        let running = self.execution.as_mut().zip(command);
        running.map_or(Step::Read, |(execution, command)| execution.start(root, command))
    }

    fn follow(&mut self, step: Step<A::Rejection>, root: &mut Root<A>, report: Report<'_>) -> Progress<A> {
        let result = match step {
            Step::Read => {
                let query = EventQuery::Stream { stream: root.stream().into(), after: root.version() };
                self.phase = Phase::Reading(RangeRead::new(query, READ_EVENTS));
                return self.step(root, None, Outcome::Begin, report);
            }
            Step::Append(expected, events) => {
                self.phase = Phase::Appending;
                return Ok(Next::Call(Call::Append(Append::new(root.stream(), expected, events))));
            }
            Step::Done(result) => result?,
        };
        // Only commands store snapshots, so that a read never writes to the log.
        if self.execution.is_some() {
            match root.take_snapshot(|| self.snapshot_id) {
                Ok(None) => {}
                Ok(Some(snapshot)) => {
                    self.phase = Phase::StoringSnapshot(result);
                    let append = Append::new(root.snapshot_stream(), ExpectedVersion::Any, [snapshot]);
                    return Ok(Next::Call(Call::Append(append)));
                }
                Err(error) => report(AggregateError::Unwritable(error)),
            }
        }
        Ok(Next::Done(result))
    }
}

/// The same as [`Operation::read`], but it does not mention the aggregate's event type. So it is `Send` even
/// if the events are not.
#[derive(Clone, Debug)]
pub struct RootRead(Phase);

impl Default for RootRead {
    fn default() -> Self {
        Self(Phase::Starting)
    }
}

impl RootRead {
    /// As [`Operation::step`].
    pub fn step<A: Aggregate>(
        &mut self,
        root: &mut Root<A>,
        outcome: Outcome,
        report: Report<'_>,
    ) -> Progress<A> {
        let mut operation = Operation { phase: take(self).0, ..Operation::read() };
        let progress = operation.step(root, None, outcome, report);
        self.0 = operation.phase;
        progress
    }
}

/// Runs an [`Operation`] to completion directly on an in-memory log. No node takes pages away from such a
/// log, so none has to be loaded. `log` is called to borrow or lock it for each call.
pub fn run_in_memory<T, E, L: DerefMut<Target = EventLog>>(
    log: impl Fn() -> L,
    mut step: impl FnMut(Outcome) -> Stepped<T, E>,
) -> Result<T, E> {
    let mut outcome = Outcome::Begin;
    loop {
        outcome = match step(outcome)? {
            Next::Call(call) => perform(&mut log(), call),
            Next::Done(result) => return Ok(result),
        };
    }
}

fn perform(log: &mut EventLog, call: Call) -> Outcome {
    match call {
        Call::Read(query) | Call::ReadLocal(query) => Outcome::Answered(log.query(query)),
        Call::Append(append) => Outcome::Appended(match log.apply(Index(1), EventCommand::Append(append)) {
            EventResponse::Appended(appended) => Ok(appended),
            EventResponse::Refused(error) => Err(error),
            _ => answers::mismatch(),
        }),
        _ => Outcome::Failed(Error::NotApplied(Cause::NotEncodable)),
    }
}

/// An approximate LRU cache made of two maps. Values that are used go into `recent`. When that reaches
/// `capacity`, it replaces `older`, whose values are dropped. So the cache keeps at least the last `capacity`
/// values used, and at most twice as many.
///
/// It is safe to evict an aggregate's root while a command is using it. A second root may then be loaded for
/// the same stream, but appends check the stream's version, so the worst case is a conflict and a retry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Generations<V> {
    /// The number of values at which `recent` becomes `older`.
    pub capacity: usize,
    recent: BTreeMap<String, V>,
    older: BTreeMap<String, V>,
}

impl<V> Default for Generations<V> {
    fn default() -> Self {
        Self { capacity: 10_000, recent: BTreeMap::new(), older: BTreeMap::new() }
    }
}

impl<V: Clone> Generations<V> {
    /// Returns the cached value of `id`, or creates it with `new`, and marks it as recently used.
    pub fn get_or(&mut self, id: &str, new: impl FnOnce() -> V) -> V {
        if let Some(value) = self.recent.get(id) {
            return value.clone();
        }
        let value = self.older.remove(id).unwrap_or_else(new);
        self.recent.insert(id.into(), value.clone());
        if self.recent.len() >= self.capacity {
            self.older = take(&mut self.recent);
        }
        value
    }
}
