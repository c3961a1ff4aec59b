//! Fuzzing of aggregates, projections and the outbox: their worlds, and their decoders and windows with any input.

use std::time::Duration;

use arbitrary::Unstructured;
use quorate::events::aggregate::Root;
use quorate::events::projection::{Batch, Checkpoint};
use quorate::events::window::Tumbling;
use quorate::events::{EventId, EventPosition, NewEvent, StoredEvent, StreamVersion};
use quorate::wire::Encoding;
use quorate_check::fuzz::{Outcome, Target};
use quorate_check::state_machine::fuzz;

use super::aggregate::{Purse, Writers};
use super::{outbox::Pipeline, projection::Runners};

/// The fuzz targets of this module.
#[must_use]
#[inline]
pub fn targets() -> &'static [Target] {
    &[("cqrs_data", data), ("cqrs_world", world)]
}

/// Walks through a world. The first byte selects the model.
///
/// # Errors
/// The violated property, with a short trace.
#[inline]
pub fn world(bytes: &[u8]) -> Outcome {
    let Some((model, bytes)) = bytes.split_first() else { return Ok(0) };
    [fuzz::<Writers>, fuzz::<Runners>, fuzz::<Pipeline>][usize::from(model % 3)](bytes)
}

/// Reads the bytes as an event, a snapshot, a checkpoint and stored windows, and as times of events. Nothing may panic.
///
/// # Errors
/// A checkpoint does not read back, or the windows lose an event.
#[inline]
pub fn data(bytes: &[u8]) -> Outcome {
    let mut u = Unstructured::new(bytes);
    let (metadata, data) = bytes.split_at(bytes.first().map_or(0, |first| usize::from(*first) % bytes.len()));
    let event = NewEvent::with_id(EventId(0), "", data).metadata(metadata.get(1..).unwrap_or_default());
    let stored = |stream: &str| StoredEvent::new(EventPosition(1), stream, StreamVersion(1), event.clone());
    let mut root = Root::<Purse>::new("p");
    let events = [stored(root.stream())];
    let _ = (root.restore(&stored(&root.snapshot_stream())), root.fold(&events));

    let checkpoint = String::from_utf8_lossy(bytes).parse().unwrap_or_default();
    let (version, after) = u.arbitrary().unwrap_or_default();
    let (_, next) = Batch::new(version, after, &events).plan(checkpoint);
    if next.to_string().parse::<Checkpoint>() != Ok(next) {
        return Err(format!("the checkpoint {next} does not read back"));
    }

    if let Ok(mut windows) = Encoding::decode::<Tumbling<()>>(bytes) {
        let _ = windows.add(u.arbitrary().unwrap_or_default(), |()| {});
    }
    let unit = 1_u64 << (u.arbitrary::<u8>().unwrap_or_default() % 57);
    let mut time = || Some(Duration::from_secs(unit * u64::from(u.bytes(1).ok()?[0])));
    let Some(Ok(mut windows)) = time().zip(time()).map(|(width, late)| Tumbling::<u64>::new(width, late))
    else {
        return Ok(0);
    };
    let added: Vec<_> =
        std::iter::from_fn(time).filter_map(|time| windows.add(time, |count| *count += 1).ok()).collect();
    let counted: u64 = added.iter().flatten().chain(windows.open()).map(|window| window.value).sum();
    if counted == added.len() as u64 {
        Ok(counted)
    } else {
        Err(format!("{counted} of {} events are in windows", added.len()))
    }
}
