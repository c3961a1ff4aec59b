//! Fuzzing of the event store: a whole world, and one state with any commands, damaged pages and damaged snapshots.

use arbitrary::{Result as Drawn, Unstructured};
use quorate::events::{
    Append, EventAnswer, EventCommand, EventId, EventLimits, EventLog, EventPosition, EventQuery,
    EventResponse, ExpectedVersion, NewEvent, StreamVersion,
};
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::wire::Encoding;
use quorate_check::fuzz::{Outcome, Target};

use super::clients::Clients;

/// The fuzz targets of this module.
#[must_use]
#[inline]
pub fn targets() -> &'static [Target] {
    &[("event_store_step", step), ("event_store_world", world)]
}

/// Walks through a world of writers and subscribers.
///
/// # Errors
/// The violated property, with a short trace.
#[inline]
pub fn world(bytes: &[u8]) -> Outcome {
    quorate_check::state_machine::fuzz::<Clients>(bytes)
}

/// Nothing may panic or loop. Returns the number of appends.
///
/// # Errors
/// A snapshot does not restore its state.
#[inline]
pub fn step(bytes: &[u8]) -> Outcome {
    let (u, mut limits) = (&mut Unstructured::new(bytes), EventLimits::default());
    (limits.id_window, limits.page_bytes, limits.index_interval) = (4, 64, 2);
    let mut subject = Subject::default();
    subject.apply(EventCommand::SetLimits(limits));
    while !u.is_empty() && subject.index < 200 && subject.step(u).is_ok() {
        if !subject.is_damaged && restored(&subject.log, |_| {}) != subject.log {
            return Err(format!("the snapshot differs from {:?}", subject.log));
        }
    }
    Ok(subject.appends)
}

#[derive(Default)]
struct Subject {
    log: EventLog,
    pages: Vec<Vec<u8>>,
    index: u64,
    appends: u64,
    is_damaged: bool,
}

impl Subject {
    fn step(&mut self, u: &mut Unstructured<'_>) -> Drawn<()> {
        let (stream, small) = (*u.choose(&["a", "b"])?, u.int_in_range(0..=15)?);
        match u.int_in_range(0..=15)? {
            0 => self.apply(u.arbitrary()?),
            1 => self.read(u.arbitrary()?, u)?,
            2 => self.log.index_jumped(Index(self.index), Index(u.arbitrary::<u64>()? >> (small * 4))),
            3 => {
                let (mut at, bits) = (usize::from(u.arbitrary::<u8>()?), u.arbitrary::<u8>()?);
                self.is_damaged = true;
                self.log = restored(&self.log, |part| {
                    part.get_mut(at).into_iter().for_each(|byte| *byte ^= bits);
                    at = at.wrapping_sub(part.len());
                });
            }
            4..=5 => self.read(EventQuery::After(EventPosition(small)), u)?,
            6..=8 => {
                self.read(EventQuery::Stream { stream: stream.into(), after: StreamVersion(small / 4) }, u)?;
            }
            _ => {
                let event = |id: u8| NewEvent::with_id(EventId(id.into()), "k", [id]);
                let events = u.bytes(1 + usize::from(small > 9))?.iter().copied().map(event);
                self.apply(EventCommand::Append(Append::new(stream, ExpectedVersion::Any, events)));
            }
        }
        Ok(())
    }

    fn apply(&mut self, command: EventCommand) {
        self.index += 1;
        self.appends +=
            u64::from(matches!(self.log.apply(Index(self.index), command), EventResponse::Appended(_)));
        self.pages.extend(std::iter::from_fn(|| self.log.take_page()));
    }

    /// Each page has one changed byte.
    fn read(&self, query: EventQuery, u: &mut Unstructured<'_>) -> Drawn<()> {
        let EventAnswer::Scan(mut scan) = self.log.query(query) else { return Ok(()) };
        while let Some(page) = scan.missing_page().and_then(|it| self.pages.get(usize::try_from(it).ok()?)) {
            let (mut page, (at, bits)) = (page.clone(), u.arbitrary::<(u8, u8)>()?);
            page.get_mut(usize::from(at)).into_iter().for_each(|byte| *byte ^= bits);
            if scan.add_page(&page).is_err() {
                break;
            }
        }
        Ok(())
    }
}

/// `log` from the bytes of its snapshot, after `change` to each part. Parts that no longer decode are left out.
fn restored(log: &EventLog, mut change: impl FnMut(&mut [u8])) -> EventLog {
    let mut copy = EventLog::default();
    for part in log.snapshot() {
        let mut bytes = Encoding::Postcard.encode(&part).unwrap_or_default();
        change(&mut bytes);
        Encoding::decode(&bytes).into_iter().for_each(|part| copy.restore(part));
    }
    copy
}
