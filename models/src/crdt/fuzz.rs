//! Fuzzing replicated types: random histories, a group of replicas, and the decoders of messages and records.

mod board;
mod replicas;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::clock::Epoch;
use quorate::crdt::sync::{Cell, Changes, Request};
use quorate::crdt::{Crdt, Delta, MapOp, Replica};
use quorate::durable::Record;
use quorate::id::NodeId;
use quorate::internal::hidden::sync::Message;

use super::lists::Lists;
use super::records::{Newer, Older};
use super::releases::{encoded, transcode};
use super::{CrdtSpec, Op, Store, types, variants};
use crate::crdt::indexed::IndexOp;
use quorate_check::fuzz::{
    Outcome, Target, decode_mutated, decode_mutated_with, json_round_trip, seal_round_trip, world_from_bytes,
};
use quorate_check::world::Limits;

pub use board::edits;
pub use replicas::cluster;

/// If the first byte of the input is at least this, [`documents`] decodes packed deltas.
const FIRST_PACKED: u8 = 192;

/// The fuzz targets of this module.
#[must_use]
#[inline]
pub fn targets() -> &'static [Target] {
    &[
        ("crdt_cluster", cluster),
        ("crdt_data", data),
        ("crdt_documents", documents),
        ("crdt_edits", edits),
        ("crdt_histories", histories),
        ("crdt_world", world),
    ]
}

/// Decodes messages, records and requests. The first byte selects the type.
///
/// # Errors
/// The violated property.
#[inline]
pub fn data(bytes: &[u8]) -> Outcome {
    let Some((which, rest)) = bytes.split_first() else { return Ok(0) };
    let decoded = match which % 6 {
        0 => decode_mutated::<Message<Store>>(rest)?.is_some(),
        1 => decode_mutated::<Record<Cell<Store>, Changes<Store>>>(rest)?.is_some(),
        2 => seal_round_trip::<Cell<Store>>(rest)?.is_some(),
        3 => seal_round_trip::<Changes<Store>>(rest)?.is_some(),
        4 => json_round_trip::<Message<Store>>(rest)?.is_some(),
        _ => json_round_trip::<Request<Op>>(rest)?.is_some(),
    };
    Ok(u64::from(decoded))
}

/// Decodes lists and records, and uses what was accepted. The first byte selects the type.
///
/// # Errors
/// The violated property.
#[inline]
pub fn documents(bytes: &[u8]) -> Outcome {
    let Some((which, rest)) = bytes.split_first() else { return Ok(0) };
    let holds = match which % 4 {
        0 if *which >= FIRST_PACKED => decode_mutated_with(rest, packed_lists)?.map(|delta| {
            let mut state = Crdt::<Lists>::default();
            state.join(&delta);
            accepts_insertions(state)
        }),
        1 if *which >= FIRST_PACKED => {
            decode_mutated_with(rest, board::packed)?.map(|delta| delta.unpacked() == delta)
        }
        1 if *which >= 128 => decode_mutated::<Crdt<variants::Newer>>(rest)?.map(|state| {
            let older: Option<Crdt<variants::Older>> = transcode(&state);
            older.and_then(|older| transcode(&older)) == Some(state)
        }),
        0 => decode_mutated::<Crdt<Lists>>(rest)?.map(accepts_insertions),
        1 => decode_mutated::<Crdt<Newer>>(rest)?.map(|state| {
            let older: Option<Crdt<Older>> = transcode(&state);
            older.and_then(|older| transcode(&older)) == Some(state)
        }),
        3 => seal_round_trip::<Delta<Newer>>(rest)?.map(|_| true),
        _ => decode_mutated::<Delta<Newer>>(rest)?.map(|delta| {
            let (mut newer, mut older) = (Crdt::<Newer>::default(), Crdt::<Older>::default());
            newer.join(&delta);
            older.join(&transcode(&delta).unwrap_or_default());
            encoded(&newer) == encoded(&older)
        }),
    };
    match holds {
        Some(false) => Err("a decoded list misplaces an item, or an older release changes a record".into()),
        _ => Ok(u64::from(holds.is_some())),
    }
}

/// Generates a packed delta that contains a run of items long enough for packing, some edits to it, and a
/// compaction.
fn packed_lists(u: &mut Unstructured<'_>) -> Drawn<Delta<Lists>> {
    let mut replica = Replica::new(NodeId(1), Epoch(1));
    let mut state = Crdt::<Lists>::default();
    let mut group = Delta::default();
    let removals = vec![IndexOp::Remove(1); u.int_in_range(0..=40)?];
    for op in (0..80).map(IndexOp::Push).chain(removals).chain(u.arbitrary::<[_; 6]>()?) {
        group.join(&state.apply(&mut replica, MapOp::Update(0, op)).unwrap_or_default());
    }
    group.join(&state.compact(&mut replica, &state.clone()).unwrap_or_default());
    Ok(group.packed())
}

/// Whether an item that is inserted into each list appears at the requested index. That must hold for any
/// list that decodes, however corrupt its tree is.
fn accepts_insertions(mut state: Crdt<Lists>) -> bool {
    let mut replica = Replica::new(NodeId(9), Epoch(9));
    let read =
        |state: &Crdt<Lists>, key| state.get(&key).iter().flat_map(|list| list.iter()).copied().collect();
    let keys: Vec<u8> = state.iter().map(|(key, _)| *key).collect();
    keys.into_iter().all(|key| {
        let mut expected: Vec<u8> = read(&state, key);
        let index = expected.len() / 2;
        expected.insert(index, 0);
        state.apply(&mut replica, MapOp::Update(key, IndexOp::Insert(index, 0))).is_err()
            || read(&state, key) == expected
    })
}

/// Explores one history of a replicated type. The first byte selects the type.
///
/// # Errors
/// The violated rule, with the history.
#[inline]
pub fn histories(bytes: &[u8]) -> Outcome {
    types::history_from_bytes(bytes)
}

/// Walks through a world of replicas. The first bytes configure them; the others select actions.
///
/// # Errors
/// The violated property, with a short trace.
#[inline]
pub fn world(bytes: &[u8]) -> Outcome {
    world_from_bytes(bytes, Limits::default(), spec)
}

fn spec(u: &mut Unstructured<'_>) -> Drawn<CrdtSpec> {
    let ops =
        [0, 1].map(|key| [Op::Write(key, 0), Op::Delete(key), Op::Add(key), Op::Remove(key), Op::Increment]);
    let spec = CrdtSpec::new(u.int_in_range(2..=4)?).with_ops(ops.as_flattened());
    let (recent, entries, unwritten) =
        (u.int_in_range(1..=3)?, u.int_in_range(1..=4)?, u.int_in_range(1..=4)?);
    let collects = u.arbitrary()?;
    let retires: bool = u.arbitrary()?;
    // Add earlier epochs only without retirements. With them, `CrdtSpec` uses `past` to set up a different
    // scenario: the backup of a sole member.
    let spec = if entries % 2 == 0 && !retires { spec.with_long_past() } else { spec };
    Ok(CrdtSpec { retires, ..spec }.configured(|config| {
        if collects {
            config.set_collect_after_events(1);
            config.prune_after_epochs = 1;
        }
        config.set_resend_after_intervals(u32::from(unwritten % 2 == 0));
        config.fan_out = recent;
        config.set_max_recent_deltas(recent);
        config.set_max_log_entries(entries);
        config.set_max_unwritten(unwritten);
    }))
}

/// Generates only small indices, so that most operations are in range.
impl<'a, T: arbitrary::Arbitrary<'a>> arbitrary::Arbitrary<'a> for IndexOp<T> {
    fn arbitrary(u: &mut Unstructured<'a>) -> arbitrary::Result<Self> {
        let (from, to) = (u.int_in_range(0..=3)?, u.int_in_range(0..=3)?);
        Ok(match u.int_in_range(0..=9)? {
            0 | 1 => Self::Push(u.arbitrary()?),
            2 => Self::Splice { index: to, remove: from, values: u.arbitrary()? },
            3 | 4 => Self::Insert(to, u.arbitrary()?),
            5 => Self::Remove(from),
            6 | 7 => Self::Move { from, to },
            _ => Self::Made(u.arbitrary()?),
        })
    }
}
