//! Reads of a log that is too short to have sealed a page.

use quorate::events::{
    EventAnswer, EventCommand, EventLimits, EventLog, EventPosition, EventQuery, StoredEvent,
};
use quorate::replicated::StateMachine;

/// The events in an answer. `None` if the query was refused.
pub(super) fn scanned(answer: EventAnswer) -> Option<Vec<StoredEvent>> {
    if let EventAnswer::Scan(scan) = answer { Some(scan.into_events()) } else { None }
}

pub(super) fn all_events(log: &EventLog) -> Vec<StoredEvent> {
    scanned(log.query(EventQuery::After(EventPosition::START))).unwrap_or_default()
}

/// The store remembers only the ids of its last append, so it cannot hide a client that repeats itself.
pub(super) fn forget_ids() -> EventCommand {
    let mut limits = EventLimits::default();
    limits.id_window = 1;
    EventCommand::SetLimits(limits)
}
