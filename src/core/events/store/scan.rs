//! Reads of history. A query cannot wait for the disk, so it returns a scan that asks its caller for pages.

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
    /// Those of a stream are in reverse order, since its pages are found from its newest to its oldest.
    events: Vec<StoredEvent>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Range {
    /// The rest of one page. Further ones of the `archived` pages follow up to `wanted_bytes`, or small pages would cost a view many
    /// small transactions.
    All { after: EventPosition, wanted_bytes: usize, archived: u64 },
    /// The versions that are still missing.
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

/// Returns the last position of the page.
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

/// Lowers `upto` by the events of this page. Returns the page with the earlier ones, or `None` inside if all are found.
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
