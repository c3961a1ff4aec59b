//! The runner of a [projection](crate::events::projection), and the wait for a reader's own write.

use core::convert::Infallible;
use core::fmt;
use std::sync::Arc;

use super::node::may_pass;
use super::{Deferred, EventNode};
use crate::driver::monitor::Monitor;
use crate::events::projection::{Batch, Checkpoint, View};
use crate::events::{EventAnswer, EventError, EventPosition, EventQuery};

/// Feeds a [`View`] from the log. One thread or task [runs](Self::run) it, and readers [wait](Self::wait_for) with clones.
///
/// `examples/bank_events` has a view in SQLite. This one counts events in memory:
///
/// ```
/// use quorate::driver::events::{EventNode, Projector};
/// use quorate::events::projection::{Batch, Change, Checkpoint, Slot, View};
/// use quorate::events::{ExpectedVersion, NewEvent};
/// use std::sync::{Arc, Mutex};
///
/// #[derive(Clone, Default)]
/// struct Count(Arc<Mutex<(u64, u64, Checkpoint)>>);
///
/// impl View for Count {
///     type Error = std::convert::Infallible;
///
///     async fn update(&mut self, batch: Batch<'_>) -> Result<Checkpoint, Self::Error> {
///         let (live, rebuilt, stored) = &mut *self.0.lock().unwrap();
///         let (changes, checkpoint) = batch.plan(*stored);
///         for change in changes {
///             match change {
///                 Change::Reset => *rebuilt = 0,
///                 Change::Apply(Slot::Live, _event) => *live += 1,
///                 Change::Apply(Slot::Rebuilt, _event) => *rebuilt += 1,
///                 Change::Swap => *live = *rebuilt,
///             }
///         }
///         *stored = checkpoint;
///         Ok(checkpoint)
///     }
/// }
///
/// # let directory = tempfile::tempdir()?;
/// let (node, count) = (EventNode::open(&directory)?, Count::default());
/// let projector = Projector::new(&node, 1);
/// let (runner, mut view) = (projector.clone(), count.clone());
/// std::thread::spawn(move || runner.run(&mut view).wait());
///
/// let written = node.append("door", ExpectedVersion::Any, [NewEvent::new("Opened", "")]).wait()?;
/// projector.wait_for(written.position).wait()?;
/// assert_eq!(count.0.lock().unwrap().0, 1);
/// # node.close()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Projector {
    node: EventNode,
    version: u32,
    progress: Arc<Monitor<Progress>>,
}

#[derive(Debug, Default)]
struct Progress {
    /// The position of the live copy, once there is one.
    position: Option<EventPosition>,
    has_stopped: bool,
}

impl Projector {
    /// The runner of this `version` of a fold, from 1 on. A version above the stored one
    /// [rebuilds](crate::events::projection#rebuilding) the view.
    #[must_use]
    pub fn new(node: &EventNode, version: u32) -> Self {
        Self { node: node.clone(), version, progress: Arc::default() }
    }

    /// Updates `view` from its checkpoint on, until something fails. It waits through elections and partitions. After an error
    /// of the view, it may be run again.
    pub fn run<V: View>(
        &self,
        view: &mut V,
    ) -> Deferred<impl Future<Output = Result<Infallible, ProjectionError<V::Error>>>> {
        Deferred::new(async move {
            self.progress.change(|progress| *progress = Progress::default());
            let _stops = Stopping(&self.progress);
            let first = Batch::new(self.version, EventPosition::START, &[]);
            let mut checkpoint = view.update(first).await.map_err(ProjectionError::View)?;
            let lost = self.lost(checkpoint).await?;
            loop {
                let mut after = self.position_in(checkpoint)?;
                let (mut subscription, mut events) = (self.node.subscribe(after), Vec::new());
                loop {
                    let batch = Batch::new(self.version, after, &events);
                    let batch = lost.map_or(batch, |(lost, last)| batch.replacing_lost(lost, last));
                    checkpoint = view.update(batch).await.map_err(ProjectionError::View)?;
                    if lost.is_none_or(|(lost, _)| lost != checkpoint.position()) {
                        self.progress.change(|progress| progress.position = Some(checkpoint.position()));
                    }
                    after = events.last().map_or(after, |event| event.position);
                    // Another runner has moved the view, or its database has gone back.
                    if self.position_in(checkpoint)? != after {
                        break;
                    }
                    events = subscription.recv_batch().await.ok_or(ProjectionError::NotRunning)??;
                }
            }
        })
    }

    /// Read-your-writes: waits until the live copy of the view contains the event at `position`.
    ///
    /// It fails if the log has no such position, or if the runner has stopped before it.
    pub fn wait_for(
        &self,
        position: EventPosition,
    ) -> Deferred<impl Future<Output = Result<(), ProjectionError>>> {
        Deferred::new(async move {
            // A later position of the view would prove nothing about a write that a restore has lost.
            self.check(position).await?;
            let verdict = |progress: &mut Progress| match progress.position {
                Some(reached) if reached >= position => Some(Ok(())),
                _ => progress.has_stopped.then_some(Err(ProjectionError::NotRunning)),
            };
            self.progress.until(verdict).await
        })
    }

    fn position_in<E>(&self, checkpoint: Checkpoint) -> Result<EventPosition, ProjectionError<E>> {
        checkpoint
            .position_of(self.version)
            .ok_or(ProjectionError::Superseded { version: self.version, checkpoint })
    }

    /// The arguments of [`Batch::replacing_lost`], if the live copy has events that the log lacks.
    async fn lost(
        &self,
        checkpoint: Checkpoint,
    ) -> Result<Option<(EventPosition, EventPosition)>, EventError> {
        loop {
            let result = match self.check(checkpoint.position()).await {
                Err(EventError::PositionLost { .. } | EventError::PositionAhead { .. })
                    if checkpoint.version() != self.version =>
                {
                    self.node.last_position().await.map(|last| Some((checkpoint.position(), last)))
                }
                result => result.map(|()| None),
            };
            if !matches!(result, Err(EventError::Request(error)) if may_pass(error)) {
                return result;
            }
        }
    }

    /// Whether the log has this position.
    async fn check(&self, position: EventPosition) -> Result<(), EventError> {
        let query = EventQuery::Seek { stream: String::new(), after: position };
        let mut answer = self.node.read_local(&query).await?;
        if matches!(answer, EventAnswer::Refused(EventError::PositionAhead { .. })) {
            answer = self.node.read(&query).await?;
        }
        if let EventAnswer::Refused(error) = answer { Err(error) } else { Ok(()) }
    }
}

/// Wakes the readers however the runner ends.
struct Stopping<'a>(&'a Monitor<Progress>);

impl Drop for Stopping<'_> {
    fn drop(&mut self) {
        self.0.change(|progress| progress.has_stopped = true);
    }
}

/// Why a runner has ended, or a wait has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProjectionError<E = Infallible> {
    /// The view has failed. No event was skipped.
    View(E),
    /// The log has failed, or lacks the position. After a restore, rebuild the view with a higher version.
    Log(EventError),
    /// The view has no copy of this version: a higher one has replaced it.
    Superseded {
        /// The version of the runner.
        version: u32,
        /// The checkpoint of the view.
        checkpoint: Checkpoint,
    },
    /// The runner has ended.
    NotRunning,
}

impl<E> From<EventError> for ProjectionError<E> {
    fn from(error: EventError) -> Self {
        Self::Log(error)
    }
}

impl<E: fmt::Display> fmt::Display for ProjectionError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::View(error) => error.fmt(f),
            Self::Log(error) => error.fmt(f),
            Self::Superseded { version, checkpoint } => {
                write!(
                    f,
                    "version {version} is not in the view's checkpoint {checkpoint}: run the version before \
                     its last @, or a higher one to rebuild the view"
                )
            }
            Self::NotRunning => f.write_str("the projection has stopped: see the error of its runner"),
        }
    }
}

impl<E: fmt::Debug + fmt::Display> core::error::Error for ProjectionError<E> {}
