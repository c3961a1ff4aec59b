//! Reading events that may be on disk. A query to the state machine cannot do I/O, so it returns a `Scan`,
//! which tells the caller which pages to load from the archive.

use alloc::string::String;
use alloc::vec::Vec;

use super::page::batches;
use super::{EventError, EventPosition, StoredEvent};

/// A read in progress. While a page is [missing](Self::missing_page), load it and [add](Self::add_page) it. Then take the
/// [events](Self::into_events), and ask for those after the last one. The events end with a whole append.
///
/// Pages never change, so a scan stays valid while further events are appended.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Scan {
    range: Range,
    page: Option<u64>,
    /// The events found so far. For a single stream they are in reverse order, because we follow the stream's
    /// pages from newest to oldest.
    events: Vec<StoredEvent>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Range {
    /// The events of all streams that follow `after` in one page. The scan goes on to the next of the
    /// `archived` pages until it has read `wanted_bytes`. Otherwise small pages would make a projection
    /// commit many tiny transactions.
    All { after: EventPosition, wanted_bytes: usize, archived: u64 },
    /// The events of one stream that we have yet to find: those with versions in `after + 1..=upto`.
    Stream { stream: String, after: u64, upto: u64 },
}

impl Scan {
    /// Begins at `page`. Without one, the scan is complete and empty.
    pub(super) const fn new(range: Range, page: Option<u64>) -> Self {
        Self { range, page, events: Vec::new() }
    }

    /// The number of the next page to load from the archive. `None` once the scan is complete.
    #[must_use]
    pub const fn missing_page(&self) -> Option<u64> {
        self.page
    }

    /// Continues with the bytes of the missing page.
    ///
    /// # Errors
    /// [`EventError::DamagedPage`], if the bytes lack the expected events. The scan is then unchanged.
    pub fn add_page(&mut self, bytes: &[u8]) -> Result<(), EventError> {
        let Some(page) = self.page else { return Ok(()) };
        let mut found = Vec::new();
        let next = match &mut self.range {
            Range::All { after, wanted_bytes, archived } => read_all(bytes, *after, &mut found).map(|last| {
                *after = last;
                *wanted_bytes = wanted_bytes.saturating_sub(bytes.len());
                page.checked_add(1).filter(|next| *wanted_bytes > 0 && next < archived)
            }),
            Range::Stream { stream, after, upto } => {
                read_stream(page, bytes, stream, *after, upto, &mut found)
            }
        };
        self.page = next.ok_or(EventError::DamagedPage { page })?;
        if self.is_backwards() {
            found.reverse();
        }
        self.events.extend(found);
        Ok(())
    }

    /// The events, in order. There are none while a page is missing.
    #[must_use]
    pub fn into_events(mut self) -> Vec<StoredEvent> {
        if self.is_backwards() {
            self.events.reverse();
        }
        if self.page.is_some() { Vec::new() } else { self.events }
    }

    const fn is_backwards(&self) -> bool {
        matches!(self.range, Range::Stream { .. })
    }
}

/// Adds the events of a page that come after `after` to `found`, and returns the position of the last one.
/// `None` if the page is corrupt or has no such event.
fn read_all(bytes: &[u8], after: EventPosition, found: &mut Vec<StoredEvent>) -> Option<EventPosition> {
    for batch in batches(bytes) {
        let batch = batch?;
        let skip = after.0.saturating_sub(batch.position);
        if skip < batch.count {
            batch.read(skip, found)?;
        }
    }
    found.last().map(|event| event.position)
}

/// Adds this page's events of `stream` with versions in `after + 1..=upto` to `found`, and lowers `upto` by
/// their number. Returns `Some(Some(page))` with the page that holds the preceding events, `Some(None)` if
/// all have been found, and `None` if the page is corrupt.
fn read_stream(
    page: u64,
    bytes: &[u8],
    stream: &str,
    after: u64,
    upto: &mut u64,
    found: &mut Vec<StoredEvent>,
) -> Option<Option<u64>> {
    let mut previous_page = None;
    for batch in batches(bytes) {
        let batch = batch?;
        let skip = after.saturating_sub(batch.version);
        if batch.stream == stream && skip < batch.count && batch.version < *upto {
            previous_page.get_or_insert(batch.previous_page);
            batch.read(skip, found)?;
        }
    }
    let rest = upto.checked_sub(found.len() as u64)?;
    let is_gapless = found.iter().zip(1..).all(|(event, number)| event.version.0 == rest + number);
    let previous_page = previous_page.filter(|previous| is_gapless && (rest == after || *previous < page))?;
    *upto = rest;
    Some((rest > after).then_some(previous_page))
}
