//! Projections for CQRS: a read model (a view) in your database, which is the fold of exactly the events up to its checkpoint.
//!
//! A [`View`] stores its rows and its [`Checkpoint`] in one transaction. [`Batch::plan`] decides what that transaction does,
//! from the checkpoint that the transaction has read. So a crash, a repeated batch or a second runner applies no event twice.
//! `driver::events::Projector` feeds a view from the log.
//!
//! # Rebuilding
//! Each runner has the *version* of its fold. A version above the stored one builds a second, empty copy of the view, while
//! readers use the live copy and its runner continues. When the new copy has reached the live one's position, one transaction
//! swaps them, so readers never go back. The old runner then ends. To rebuild with the same code, raise the version too.
//!
//! ```
//! use quorate::events::projection::{Batch, Change, Checkpoint, Slot};
//! use quorate::events::{EventId, EventPosition, NewEvent, StoredEvent, StreamVersion};
//!
//! let event = NewEvent::with_id(EventId(7), "opened", Vec::new());
//! let events = [StoredEvent::new(EventPosition(1), "account/alice", StreamVersion(1), event)];
//! let batch = Batch::new(1, EventPosition::START, &events);
//! let (changes, checkpoint) = batch.plan(Checkpoint::default());
//! assert_eq!(changes, [Change::Reset, Change::Apply(Slot::Rebuilt, &events[0]), Change::Swap]);
//! assert_eq!(batch.plan(checkpoint), (vec![], checkpoint));
//! ```

use alloc::string::String;
use alloc::vec::Vec;
use core::convert::Infallible;
use core::fmt;
use core::str::FromStr;

use super::{EventError, EventPosition, StoredEvent};
use crate::retryable::Retryable;

/// The storage of a read model: a live copy for readers, a second copy during a rebuild, and a checkpoint.
#[allow(async_fn_in_trait, reason = "a runner is `Send` exactly if its view is")]
pub trait View {
    /// A failure of the database, or an event that the view cannot apply.
    type Error;

    /// In one transaction that excludes other updates: reads the stored checkpoint (the default, if there is none), calls
    /// [`Batch::plan`], makes the changes in order, and stores the new checkpoint. Returns that checkpoint after the commit.
    ///
    /// # Errors
    /// The transaction has failed, or its outcome is unknown. It must not be committed in part.
    async fn update(&mut self, batch: Batch<'_>) -> Result<Checkpoint, Self::Error>;
}

/// One of the two copies of a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Slot {
    /// The copy that readers use.
    Live,
    /// The copy that is being rebuilt.
    Rebuilt,
}

/// A part of a view's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change<'a> {
    /// Replace the rebuilt copy, if there is one, by an empty copy. The first transaction of a view begins with this.
    Reset,
    /// Apply the event to this copy. Events of all streams arrive, so ignore those of no interest.
    Apply(Slot, &'a StoredEvent),
    /// Replace the live copy, if there is one, by the rebuilt copy.
    Swap,
}

/// The version and position of each copy of a view. Store it as text: `2@41`, or `2@41,3@17` during a rebuild.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Checkpoint {
    /// The version and position of the copy that readers use. Version 0 means that there is no live copy yet.
    live: Mark,
    /// The copy that is being rebuilt, if any. Its version is always higher than the live copy's.
    rebuilt: Option<Mark>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Mark {
    version: u32,
    position: u64,
}

impl Checkpoint {
    /// The last event in the live copy. A reader sees its own write once this has reached the write's position.
    #[must_use]
    pub const fn position(&self) -> EventPosition {
        EventPosition(self.live.position)
    }

    /// The version of the live copy; 0 before the first transaction.
    #[must_use]
    pub const fn version(&self) -> u32 {
        self.live.version
    }

    /// Where the runner of `version` continues. `None` if no copy has that version, so that the runner must end.
    #[must_use]
    pub fn position_of(&self, version: u32) -> Option<EventPosition> {
        let mut marks = [Some(self.live), self.rebuilt].into_iter().flatten();
        marks.find(|mark| mark.version == version && version > 0).map(|mark| EventPosition(mark.position))
    }
}

/// Consecutive events of the log, from the runner of one version. An empty batch starts a runner.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a> {
    version: u32,
    after: EventPosition,
    events: &'a [StoredEvent],
    /// Set by `replacing_lost`: the live copy's position, which a restore has lost, and the position of the
    /// last event in the restored log.
    lost: Option<(EventPosition, EventPosition)>,
}

impl<'a> Batch<'a> {
    /// The `events` that directly follow the position `after`. Versions begin at 1.
    #[must_use]
    pub const fn new(version: u32, after: EventPosition, events: &'a [StoredEvent]) -> Self {
        Self { version, after, events, lost: None }
    }

    /// After a restore from a backup: a live copy at the position `lost` is replaced once the rebuilt one has reached `last`,
    /// the last event of the restored log. Otherwise the swap would wait for a new event.
    #[must_use]
    pub const fn replacing_lost(self, lost: EventPosition, last: EventPosition) -> Self {
        Self { lost: Some((lost, last)), ..self }
    }

    /// The changes to a view whose checkpoint is `stored`, and the checkpoint to store with them.
    #[must_use]
    pub fn plan(&self, stored: Checkpoint) -> (Vec<Change<'a>>, Checkpoint) {
        let (mut changes, mut next) = (Vec::new(), stored);
        if self.version > stored.rebuilt.unwrap_or(stored.live).version {
            changes.push(Change::Reset);
            next.rebuilt = Some(Mark { version: self.version, position: 0 });
        }
        let (slot, mark) = match &mut next.rebuilt {
            Some(rebuilt) if rebuilt.version == self.version => (Slot::Rebuilt, rebuilt),
            _ if stored.live.version == self.version && self.version > 0 => (Slot::Live, &mut next.live),
            _ => return (changes, next),
        };
        // If the copy has not reached the start of this batch, applying the batch would skip the events in
        // between. Apply nothing then. The runner sees the returned checkpoint and reads again from there.
        if mark.position >= self.after.0 {
            for event in self.events {
                if event.position.0 > mark.position {
                    changes.push(Change::Apply(slot, event));
                    mark.position = event.position.0;
                }
            }
        }
        let goal = self.lost.filter(|(lost, _)| *lost == stored.position());
        if slot == Slot::Rebuilt && mark.position >= goal.map_or(stored.live.position, |(_, last)| last.0) {
            changes.push(Change::Swap);
            next = Checkpoint { live: *mark, rebuilt: None };
        }
        (changes, next)
    }
}

impl fmt::Display for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.live.version, self.live.position)?;
        self.rebuilt.map_or(Ok(()), |rebuilt| write!(f, ",{}@{}", rebuilt.version, rebuilt.position))
    }
}

impl FromStr for Checkpoint {
    type Err = InvalidCheckpoint;

    fn from_str(text: &str) -> Result<Self, InvalidCheckpoint> {
        let mark = |text: &str| {
            let (version, position) = text.split_once('@')?;
            Some(Mark { version: version.parse().ok()?, position: position.parse().ok()? })
        };
        let parsed = match text.split_once(',') {
            None => mark(text).map(|live| Self { live, rebuilt: None }),
            Some((live, rebuilt)) => (mark(live).zip(mark(rebuilt)))
                .filter(|(live, rebuilt)| live.version < rebuilt.version)
                .map(|(live, rebuilt)| Self { live, rebuilt: Some(rebuilt) }),
        };
        parsed.ok_or_else(|| InvalidCheckpoint(text.into()))
    }
}

/// A text that no [`Checkpoint`] has written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the checkpoint {0:?} is not VERSION@POSITION: delete it to rebuild the view")]
pub struct InvalidCheckpoint(String);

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

/// A runner may have committed batches to its view before it failed. Running it again is still safe, because
/// it continues from the stored checkpoint.
impl<E> Retryable for ProjectionError<E> {
    fn may_have_run(&self) -> bool {
        true
    }

    fn is_transient(&self) -> bool {
        matches!(self, Self::Log(error) if error.is_transient())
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
