//! A block of the archive: ended sagas in a few arrays.
//!
//! Most sagas of a plan end alike, and differ only in their ids, times and values. So a block stores each *shape*, a saga without
//! those, once.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;

use super::{WallTime, Workflow};
use crate::saga::SagaId;

/// The most bytes of a block with several sagas. Every command of Raft that can hold a saga can hold such a block.
const MAX_BYTES: usize = 48 << 10;
/// The memory of a row, and of its entry in the index of keys.
const ROW_BYTES: usize = 64;
/// The memory of a shape, and of each of its steps without the name.
const SHAPE_BYTES: usize = 256;
const STEP_BYTES: usize = 96;

/// Ended sagas, with all that their reports need. It never changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct SagaBlock {
    shapes: Vec<Workflow>,
    /// Ascending by id.
    rows: Vec<Row>,
    /// The offset in `bytes` at which each value ends.
    ends: Vec<u32>,
    #[cfg_attr(feature = "serde", serde(with = "super::serial"))]
    bytes: Arc<[u8]>,
    /// The latest end of a saga.
    pub(super) ended_at: WallTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub(super) struct Row {
    pub(super) id: SagaId,
    shape: u32,
    /// The index in `ends` of the key. The input follows, and then the result, the error and the end of the wait of each step,
    /// as far as it has them.
    first_value: u32,
    started_at: WallTime,
    pub(super) ended_at: WallTime,
}

impl SagaBlock {
    /// Packs the first of `sagas`, and as many further ones as fit.
    pub(super) fn pack<'a>(sagas: impl Iterator<Item = &'a Workflow>) -> Self {
        let mut block = Self::default();
        let mut bytes = Vec::new();
        let mut size_bytes = 0_usize;
        for saga in sagas {
            let (shape, values) = split(saga);
            let known = block.shapes.iter().position(|other| *other == shape);
            let fixed_bytes = ROW_BYTES + known.map_or_else(|| shape_bytes(&shape), |_| 0);
            let value_bytes = values.iter().map(|value| value.len() + size_of::<u32>());
            size_bytes = value_bytes.chain([fixed_bytes]).fold(size_bytes, usize::saturating_add);
            if size_bytes > MAX_BYTES && !block.rows.is_empty() {
                break;
            }
            let ended_at = saga.ended_at.unwrap_or_default();
            block.ended_at = block.ended_at.max(ended_at);
            block.rows.push(Row {
                id: saga.id,
                shape: narrow(known.unwrap_or(block.shapes.len())),
                first_value: narrow(block.ends.len()),
                started_at: saga.started_at,
                ended_at,
            });
            if known.is_none() {
                block.shapes.push(shape);
            }
            for value in values {
                bytes.extend_from_slice(&value);
                block.ends.push(narrow(bytes.len()));
            }
        }
        block.rows.sort_unstable_by_key(|row| row.id);
        block.rows.shrink_to_fit();
        block.shapes.shrink_to_fit();
        block.ends.shrink_to_fit();
        Self { bytes: bytes.into(), ..block }
    }

    /// The saga of `row`. `None` if the block is damaged.
    pub(super) fn unpack(&self, row: &Row) -> Option<Workflow> {
        let mut saga = self.shapes.get(row.shape as usize)?.clone();
        let mut values = (row.first_value as usize..self.ends.len()).map_while(|index| self.value(index));
        let text = |bytes| core::str::from_utf8(bytes).ok().map(Arc::from);
        saga.id = row.id;
        saga.started_at = row.started_at;
        saga.ended_at = Some(row.ended_at);
        saga.key = text(values.next()?)?;
        saga.progress.input = values.next()?.into();
        for step in &mut saga.steps {
            if let Some(result) = &mut step.result {
                *result = values.next()?.into();
            }
            if let Some(error) = &mut step.error {
                *error = text(values.next()?)?;
            }
            if let Some(at) = &mut step.wakes_at {
                *at = WallTime(u64::from_le_bytes(values.next()?.try_into().ok()?));
            }
        }
        Some(saga)
    }

    pub(super) fn rows(&self) -> &[Row] {
        &self.rows
    }

    pub(super) fn key(&self, row: &Row) -> &[u8] {
        self.value(row.first_value as usize).unwrap_or_default()
    }

    fn value(&self, index: usize) -> Option<&[u8]> {
        let start = index.checked_sub(1).map_or(Some(&0), |previous| self.ends.get(previous))?;
        self.bytes.get(*start as usize..*self.ends.get(index)? as usize)
    }

    /// The memory that the block takes. Its record is smaller.
    pub(crate) fn size_bytes(&self) -> usize {
        let arrays = [self.rows.len().saturating_mul(ROW_BYTES), size_of_val(&*self.ends), self.bytes.len()];
        self.shapes.iter().map(shape_bytes).chain(arrays).fold(0, usize::saturating_add)
    }

    /// Whether a stored block holds only ended sagas, with ids below `next_id`.
    pub(super) fn is_valid(&self, next_id: SagaId) -> bool {
        let is_whole = |row: &Row| row.id < next_id && (row.shape as usize) < self.shapes.len();
        self.shapes.iter().all(|shape| shape.stuck().is_empty())
            && self.rows.iter().all(is_whole)
            && self.rows.is_sorted_by(|a, b| a.id < b.id)
    }
}

/// The shape of a saga, and its values. In the shape, an empty result, error or time stands for a value.
fn split(saga: &Workflow) -> (Workflow, Vec<Arc<[u8]>>) {
    let mut shape =
        Workflow { id: SagaId(0), started_at: WallTime(0), ended_at: None, is_paused: false, ..saga.clone() };
    let mut values = Vec::with_capacity(shape.steps.len() + 2);
    values.push(take(&mut shape.key).into());
    values.push(take(&mut shape.progress.input));
    for step in &mut shape.steps {
        values.extend(step.result.as_mut().map(take));
        values.extend(step.error.as_mut().map(|error| take(error).into()));
        values.extend(step.wakes_at.as_mut().map(|at| take(at).0.to_le_bytes().into()));
    }
    (shape, values)
}

fn shape_bytes(shape: &Workflow) -> usize {
    let steps = shape.outline.steps.iter().map(|name| STEP_BYTES + name.len());
    steps.fold(SHAPE_BYTES + shape.outline.name.len(), usize::saturating_add)
}

/// No store accepts a record of 4 GiB.
fn narrow(offset: usize) -> u32 {
    u32::try_from(offset).unwrap_or(u32::MAX)
}
