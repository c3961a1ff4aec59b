//! The loop that keeps a projection up to date: apply a batch of events to the view, then read the next batch
//! after the view's checkpoint. `projection.rs` explains the live and the rebuilt copy of a view.

use alloc::vec::Vec;

use super::{Call, Follower, Next, Outcome, PositionCheck, Stepped, answers};
use crate::events::projection::{Batch, Checkpoint, ProjectionError};
use crate::events::{EventError, EventPosition, EventQuery, StoredEvent};

/// Feeds events to one version of a view. The caller loops: update the view with the [batch](Self::batch),
/// report the resulting [checkpoint](Self::updated), and [step](Self::step) until the next batch is ready.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Runner {
    version: u32,
    /// The position before `events`.
    after: EventPosition,
    events: Vec<StoredEvent>,
    checkpoint: Checkpoint,
    /// Set if the view's live copy contains events that the log lacks, typically after a restore from a
    /// backup. It holds the arguments of [`Batch::replacing_lost`].
    lost: Option<(EventPosition, EventPosition)>,
    phase: Phase,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Phase {
    /// We don't know the view's checkpoint yet. The first batch is empty, and serves only to get it.
    Starting,
    /// Checking that the log still has the position of the view's live copy, which a restore may have lost.
    Checking(PositionCheck),
    /// The log lacks the live copy's position. We are reading the position of the last event, because our
    /// rebuilt copy will replace the live one when it gets there.
    FindingLast,
    Following(Follower),
}

impl Runner {
    /// A runner for this `version` of the view's logic.
    pub fn new(version: u32) -> Self {
        Self {
            version,
            after: EventPosition::START,
            events: Vec::new(),
            checkpoint: Checkpoint::default(),
            lost: None,
            phase: Phase::Starting,
        }
    }

    /// The batch to pass to `View::update` next.
    pub fn batch(&self) -> Batch<'_> {
        let batch = Batch::new(self.version, self.after, &self.events);
        self.lost.map_or(batch, |(lost, last)| batch.replacing_lost(lost, last))
    }

    /// Records that the view has committed the batch and is now at `checkpoint`. Returns the position up to
    /// which the live copy is known to contain this log's events, if we know one.
    pub fn updated(&mut self, checkpoint: Checkpoint) -> Option<EventPosition> {
        self.checkpoint = checkpoint;
        self.after = self.events.last().map_or(self.after, |event| event.position);
        self.events.clear();
        // After a restore, the checkpoint may name a position that this log never had. So don't report it to
        // waiting readers before `PositionCheck` has run, or if the check found it to be lost.
        let is_checked = matches!(self.phase, Phase::Following(_));
        let is_lost = self.lost.is_some_and(|(lost, _)| lost == checkpoint.position());
        (is_checked && !is_lost).then_some(checkpoint.position())
    }

    /// See the [module](super). The caller must answer `Call::Wait` with a watch on all streams.
    pub fn step<E>(&mut self, outcome: Outcome) -> Stepped<(), ProjectionError<E>> {
        let live = self.checkpoint.position();
        let is_begin = matches!(outcome, Outcome::Begin);
        let has_moved = self.checkpoint.position_of(self.version) != Some(self.after);
        match &mut self.phase {
            // The checkpoint is not where our last batch ended: another runner has advanced the view, or its
            // database was rolled back. Fall through to `resume`, which continues from the checkpoint.
            Phase::Following(_) if is_begin && has_moved => {}
            Phase::Following(follower) => {
                return Ok(follower.step(outcome)?.map(|events| self.events = events));
            }
            Phase::Checking(check) if !outcome.may_pass() => match check.step(outcome) {
                Ok(Next::Done(())) => {}
                Err(EventError::PositionLost { .. } | EventError::PositionAhead { .. })
                    if self.checkpoint.version() != self.version =>
                {
                    self.phase = Phase::FindingLast;
                    return Ok(Next::Call(Call::Read(EventQuery::Last)));
                }
                other => return Ok(other?),
            },
            Phase::FindingLast if !outcome.may_pass() => self.lost = Some((live, answers::last(outcome)?)),
            _ => {
                self.phase = Phase::Checking(PositionCheck::new(live));
                return self.step(Outcome::Begin);
            }
        }
        self.resume()
    }

    /// Starts following the log from our version's position in the checkpoint, and makes the next batch an
    /// empty one. Even that batch may complete a rebuild, by swapping the copies.
    fn resume<E>(&mut self) -> Stepped<(), ProjectionError<E>> {
        let Self { version, checkpoint, .. } = *self;
        self.after =
            checkpoint.position_of(version).ok_or(ProjectionError::Superseded { version, checkpoint })?;
        self.phase = Phase::Following(Follower::new(None, self.after));
        Ok(Next::Done(()))
    }
}

/// The progress of a view's runner, shared with readers who wait for their own writes to appear in the view.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct ViewProgress {
    /// The last result of [`Runner::updated`].
    pub position: Option<EventPosition>,
    /// Whether the runner has ended.
    pub has_stopped: bool,
}

impl ViewProgress {
    /// The result of waiting for the view to reach `position`: success once it has, an error if the runner
    /// stopped before that, and `None` to keep waiting. `position` must have passed a [`PositionCheck`].
    pub fn verdict(&self, position: EventPosition) -> Option<Result<(), ProjectionError>> {
        match self.position {
            Some(reached) if reached >= position => Some(Ok(())),
            _ => self.has_stopped.then_some(Err(ProjectionError::NotRunning)),
        }
    }
}
