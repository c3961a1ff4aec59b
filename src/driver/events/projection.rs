//! `Projector`, which keeps a [projection](crate::events::projection) up to date, and lets a reader wait
//! until the view contains the reader's own write.

use core::convert::Infallible;
use std::sync::Arc;

use super::wakeups::Watch;
use super::{Deferred, EventNode};
use crate::driver::runtime::OnDrop;
use crate::driver::runtime::monitor::Monitor;
use crate::events::EventPosition;
use crate::events::projection::{ProjectionError, View};
use crate::internal::events::{Interest, PositionCheck, Runner, ViewProgress};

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
    progress: Arc<Monitor<ViewProgress>>,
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
            self.progress.change(|progress| *progress = ViewProgress::default());
            // Whether we return, panic or are cancelled, tell the readers in `wait_for` that the runner has
            // stopped. Otherwise they would wait forever.
            let _stops = OnDrop(|| self.progress.change(|progress| progress.has_stopped = true));
            let watch = Watch::new(&self.node, Interest::AllStreams);
            let mut runner = Runner::new(self.version);
            loop {
                let checkpoint = view.update(runner.batch()).await.map_err(ProjectionError::View)?;
                if let Some(position) = runner.updated(checkpoint) {
                    self.progress.change(|progress| progress.position = Some(position));
                }
                self.node.run(Some(&watch), |outcome| runner.step(outcome)).await?;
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
            // First check that the log still has `position`. If a restore has lost that write, the view will
            // still move past the position, and we would wrongly report that it contains the write.
            let mut check = PositionCheck::new(position);
            self.node.run(None, |outcome| check.step(outcome)).await?;
            self.progress.until(|progress| progress.verdict(position)).await
        })
    }
}
