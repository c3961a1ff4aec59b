//! The loop of a projection: update the view with a batch, and read the next batch after the view's checkpoint.

use alloc::vec::Vec;

use super::{Call, Follower, Next, Outcome, PositionCheck, Stepped, answers};
use crate::events::projection::{Batch, Checkpoint, ProjectionError};
use crate::events::{EventError, EventPosition, EventQuery, StoredEvent};

/// The runner of one version of a view. Repeat three things: update the view with the [batch](Self::batch), report its
/// [checkpoint](Self::updated), and [step](Self::step) until the next batch is ready.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Runner {
    version: u32,
    /// The position before `events`.
    after: EventPosition,
    events: Vec<StoredEvent>,
    checkpoint: Checkpoint,
    /// The arguments of [`Batch::replacing_lost`], if the live copy has events that the log lacks.
    lost: Option<(EventPosition, EventPosition)>,
    phase: Phase,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Phase {
    /// The first batch is empty, and only fetches the checkpoint.
    Starting,
    /// A restore may have lost the position of the live copy.
    Checking(PositionCheck),
    /// It has. The rebuilt copy replaces it at the last event.
    FindingLast,
    Following(Follower),
}

impl Runner {
    /// The runner of this `version` of a fold.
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

    /// The next update of the view.
    pub fn batch(&self) -> Batch<'_> {
        let batch = Batch::new(self.version, self.after, &self.events);
        self.lost.map_or(batch, |(lost, last)| batch.replacing_lost(lost, last))
    }

    /// The view has committed the batch. Returns the position up to which readers may rely on its live copy.
    pub fn updated(&mut self, checkpoint: Checkpoint) -> Option<EventPosition> {
        self.checkpoint = checkpoint;
        self.after = self.events.last().map_or(self.after, |event| event.position);
        self.events.clear();
        // A position that is lost, or not checked yet, proves nothing about the events of this log.
        let is_checked = matches!(self.phase, Phase::Following(_));
        let is_lost = self.lost.is_some_and(|(lost, _)| lost == checkpoint.position());
        (is_checked && !is_lost).then_some(checkpoint.position())
    }

    /// See the [module](super). Its waits concern all streams.
    pub fn step<E>(&mut self, outcome: Outcome) -> Stepped<(), ProjectionError<E>> {
        let live = self.checkpoint.position();
        let is_begin = matches!(outcome, Outcome::Begin);
        let has_moved = self.checkpoint.position_of(self.version) != Some(self.after);
        match &mut self.phase {
            // Another runner has moved the view, or its database has gone back.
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

    /// Continues at the checkpoint, with an empty batch. That batch may complete a rebuild.
    fn resume<E>(&mut self) -> Stepped<(), ProjectionError<E>> {
        let Self { version, checkpoint, .. } = *self;
        self.after =
            checkpoint.position_of(version).ok_or(ProjectionError::Superseded { version, checkpoint })?;
        self.phase = Phase::Following(Follower::new(None, self.after));
        Ok(Next::Done(()))
    }
}

/// What the readers of a view know about its runner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct ViewProgress {
    /// The last result of [`Runner::updated`].
    pub position: Option<EventPosition>,
    /// Whether the runner has ended.
    pub has_stopped: bool,
}

impl ViewProgress {
    /// The end of a wait for `position`, which has passed a [`PositionCheck`]. `None` while the wait continues.
    pub fn verdict(&self, position: EventPosition) -> Option<Result<(), ProjectionError>> {
        match self.position {
            Some(reached) if reached >= position => Some(Ok(())),
            _ => self.has_stopped.then_some(Err(ProjectionError::NotRunning)),
        }
    }
}
