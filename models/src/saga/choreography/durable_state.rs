//! Reads the state of a saga directly from a disk, without the machine's own recovery, so that the properties can check
//! it.

use quorate::durable::Image;
use quorate::id::NodeId;
use quorate::internal::hidden::choreography::{Cell, Entry, Event, Message, Publication};
use quorate::saga::choreography::{Facts, GlobalSagaId, JOURNAL, LOW_WATERMARKS, SagaState};
use quorate::saga::{SagaId, StepId, StepSet};
use smallvec::SmallVec;

/// The durable image of a participant.
pub(super) type DiskImage = Image<Cell, Entry<()>>;

/// The durable state of a saga at one participant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DurableSaga {
    pub(super) done: StepSet,
    pub(super) failed: StepSet,
    pub(super) without_effect: StepSet,
    pub(super) is_compensating: bool,
    pub(super) cancel_requested: bool,
    pub(super) end_acknowledged: bool,
    /// The number of failed attempts of each step, in the current direction.
    failed_attempts: SmallVec<u16, 8>,
}

impl DurableSaga {
    fn from_state(standing: &SagaState<()>) -> Self {
        let mut known = Self { end_acknowledged: standing.end_acknowledged, ..Self::default() };
        known.merge(&standing.facts);
        known.failed_attempts = standing.failed_attempts.iter().collect();
        known
    }

    fn merge(&mut self, facts: &Facts) {
        self.done = self.done.union(facts.done);
        self.failed = self.failed.union(facts.failed);
        self.without_effect = self.without_effect.union(facts.without_effect);
        self.is_compensating |= facts.cause.is_some();
        self.cancel_requested |= facts.cancel_requested.is_some();
    }

    fn apply(&mut self, event: Event) {
        let was_back = self.is_compensating;
        match event {
            Event::Learned(facts) => self.merge(&facts),
            Event::Done(step) => self.done.insert(step),
            Event::WithoutEffect(step) => self.without_effect.insert(step),
            Event::Refused(step, _) => {
                self.failed.insert(step);
                self.without_effect.insert(step);
                self.is_compensating = true;
            }
            Event::GivenUp(step, _) => {
                self.failed.insert(step);
                self.is_compensating = true;
            }
            Event::CancelRequested(_) => self.cancel_requested = true,
            Event::AttemptFailed(step, tries) => self.set_failed_attempts(step, tries),
            Event::Unstuck(step) => self.set_failed_attempts(step, 0),
            Event::EndAcknowledged => self.end_acknowledged = true,
            _ => {}
        }
        if self.is_compensating && !was_back {
            self.failed_attempts.iter_mut().for_each(|tries| *tries = 0);
        }
    }

    fn set_failed_attempts(&mut self, step: StepId, tries: u16) {
        if let Some(place) = self.failed_attempts.get_mut(usize::from(step.0)) {
            *place = tries;
        }
    }

    /// The number of failed attempts of `step`.
    pub(super) fn failed_attempts(&self, step: StepId) -> u16 {
        self.failed_attempts.get(usize::from(step.0)).copied().unwrap_or(0)
    }

    /// Whether all of these facts are durable.
    pub(super) fn includes(&self, facts: &Facts) -> bool {
        self.done.is_superset(facts.done)
            && self.failed.is_superset(facts.failed)
            && self.without_effect.is_superset(facts.without_effect)
            && (self.is_compensating || facts.cause.is_none())
            && (self.cancel_requested || facts.cancel_requested.is_none())
    }
}

/// The durable state of a saga. `None` if the participant never learned of it, or has discarded its entries.
pub(super) fn durable_saga(disk: &DiskImage, name: GlobalSagaId) -> Option<DurableSaga> {
    let mut known: Option<DurableSaga> = None;
    for (_, entry) in disk.log(JOURNAL) {
        match entry {
            Entry::Saga { saga, state } if *saga == name => known = Some(DurableSaga::from_state(state)),
            Entry::Event { saga, event } if *saga == name => {
                if let Some(known) = &mut known {
                    known.apply(*event);
                }
            }
            _ => {}
        }
    }
    known
}

/// The durable low watermark of `initiator`: all of its sagas below this one are forgotten.
pub(super) fn low_watermark(disk: &DiskImage, initiator: NodeId) -> SagaId {
    let Some(Cell::LowWatermarks(low_watermarks)) = disk.get(LOW_WATERMARKS) else { return SagaId(0) };
    low_watermarks
        .iter()
        .find(|(node, _)| *node == initiator)
        .map_or(SagaId(0), |(_, low_watermark)| *low_watermark)
}

/// Whether all facts in a message are durable at its sender.
pub(super) fn is_durable(disk: &DiskImage, message: &Message<()>) -> bool {
    let of = |name: &GlobalSagaId, facts: &Facts| {
        name.saga < low_watermark(disk, name.initiator)
            || durable_saga(disk, *name).is_some_and(|known| known.includes(facts))
    };
    match message {
        Message::Event(Publication { saga, low_watermark: said, facts, .. }) => {
            *said <= low_watermark(disk, saga.initiator) && of(saga, facts)
        }
        Message::Ack { saga, facts } => of(saga, facts),
        Message::Forgotten { initiator, low_watermark: said } => *said <= low_watermark(disk, *initiator),
    }
}
