//! A block of the archive (see `archive.rs`): a batch of ended sagas, packed into a few arrays to save
//! memory.
//!
//! Most sagas of a plan end in the same state, and differ only in their ids, times and values (key, input,
//! results and errors). We call what remains without these the *shape*, and store each distinct shape once
//! per block. The shape of a saga and the shapes of its steps are stored separately, so that sagas with
//! different numbers of items or retries still share most of them.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;

use super::{Outline, StepState, WallTime, Workflow};
use crate::saga::{PerStep, SagaId, StepId};

/// The size limit of a block. A single saga that is larger gets a block to itself.
const MAX_BYTES: usize = 48 << 10;
/// The estimated memory for one `Row`, including its entry in the archive's index of keys.
const ROW_BYTES: usize = 64;
/// The estimated memory for the shape of a saga, and below for the shape of a step, not counting their names.
const SHAPE_BYTES: usize = 256;
const STEP_BYTES: usize = 96;

/// Ended sagas, with all that their reports need. It never changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct SagaBlock {
    shapes: Vec<Workflow>,
    step_shapes: Vec<StepShape>,
    /// Ascending by id.
    rows: Vec<Row>,
    /// All values are concatenated in `bytes`. This holds the offset at which each of them ends.
    ends: Vec<u32>,
    #[cfg_attr(feature = "serde", serde(with = "super::serial"))]
    bytes: Arc<[u8]>,
    /// The latest time at which a saga of this block ended. The block's retention period counts from it.
    pub(super) ended_at: WallTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub(super) struct Row {
    pub(super) id: SagaId,
    shape: u16,
    /// The index in `ends` of this saga's first value. Its values are stored in this order: the key, the
    /// input, the indices into `step_shapes`, and then for each step its result, its error and its
    /// `wakes_at`, each only if it is `Some`.
    first_value: u32,
    started_at: WallTime,
    pub(super) ended_at: WallTime,
}

/// The state of a step with its values taken out. Where `state` has a result, an error or a `wakes_at`, it is
/// an empty placeholder, which `unpack` fills from `SagaBlock::bytes`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
struct StepShape {
    name: Arc<str>,
    state: StepState,
    failed_attempts: u16,
}

impl SagaBlock {
    /// Packs the first of `sagas`, and as many further ones as fit into `max_bytes`.
    pub(super) fn pack<'a>(sagas: impl Iterator<Item = &'a Workflow>, max_bytes: usize) -> Self {
        let mut block = Self::default();
        let mut bytes = Vec::new();
        for saga in sagas {
            let known_shapes = block.shapes.len();
            let known_step_shapes = block.step_shapes.len();
            let shape = intern(&mut block.shapes, shape_of(saga));
            let values = block.values_of(saga);
            let value_bytes = values.iter().map(|value| value.len() + size_of::<u32>());
            let size_bytes =
                value_bytes.fold(block.size_bytes() + bytes.len() + ROW_BYTES, usize::saturating_add);
            if size_bytes > MAX_BYTES.min(max_bytes) && !block.rows.is_empty() {
                block.shapes.truncate(known_shapes);
                block.step_shapes.truncate(known_step_shapes);
                break;
            }
            let ended_at = saga.ended_at.unwrap_or_default();
            block.ended_at = block.ended_at.max(ended_at);
            let first_value = narrow(block.ends.len());
            block.rows.push(Row { id: saga.id, shape, first_value, started_at: saga.started_at, ended_at });
            for value in values {
                bytes.extend_from_slice(&value);
                block.ends.push(narrow(bytes.len()));
            }
        }
        block.rows.sort_unstable_by_key(|row| row.id);
        block.rows.shrink_to_fit();
        block.shapes.shrink_to_fit();
        block.step_shapes.shrink_to_fit();
        block.ends.shrink_to_fit();
        Self { bytes: bytes.into(), ..block }
    }

    /// Returns the values of `saga` in the order in which a block stores them (see `Row::first_value`). Also
    /// adds the shapes of its steps to `step_shapes`.
    fn values_of(&mut self, saga: &Workflow) -> Vec<Arc<[u8]>> {
        let mut values = Vec::new();
        let mut indices = Vec::new();
        let steps = saga.outline.steps.iter().cloned().zip(saga.steps.iter().cloned());
        for ((name, mut state), failed_attempts) in steps.zip(saga.progress.failed_attempts.iter()) {
            values.extend(state.result.as_mut().map(take));
            values.extend(state.error.as_mut().map(|error| take(error).into()));
            values.extend(state.wakes_at.as_mut().map(|at| take(at).0.to_le_bytes().into()));
            indices.extend(
                intern(&mut self.step_shapes, StepShape { name, state, failed_attempts }).to_le_bytes(),
            );
        }
        let own = [Arc::clone(&saga.key).into(), Arc::clone(&saga.progress.input), indices.into()];
        own.into_iter().chain(values).collect()
    }

    /// Rebuilds the saga that `row` describes. `None` if the block is corrupt.
    pub(super) fn unpack(&self, row: &Row) -> Option<Workflow> {
        let mut saga = self.shapes.get(row.shape as usize)?.clone();
        let mut values = (row.first_value as usize..self.ends.len()).map_while(|index| self.value(index));
        let text = |bytes| core::str::from_utf8(bytes).ok().map(Arc::from);
        saga.id = row.id;
        saga.started_at = row.started_at;
        saga.ended_at = Some(row.ended_at);
        saga.key = text(values.next()?)?;
        saga.progress.input = values.next()?.into();
        let indices = values.next()?.chunks(size_of::<u16>());
        saga.progress.failed_attempts = PerStep::new(indices.len());
        for (id, index) in (0..=u8::MAX).map(StepId).zip(indices) {
            let shape = self.step_shapes.get(usize::from(u16::from_le_bytes(index.try_into().ok()?)))?;
            Arc::make_mut(&mut saga.outline).steps.push(Arc::clone(&shape.name));
            saga.progress.failed_attempts.set(id, shape.failed_attempts);
            saga.steps.push(shape.state.clone());
        }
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

    /// An estimate of the memory that the block takes. Its encoding on disk is smaller.
    pub(crate) fn size_bytes(&self) -> usize {
        let arrays = [self.rows.len().saturating_mul(ROW_BYTES), size_of_val(&*self.ends), self.bytes.len()];
        let sagas = self.shapes.iter().map(|shape| SHAPE_BYTES + shape.outline.name.len());
        let steps = self.step_shapes.iter().map(|shape| STEP_BYTES + shape.name.len());
        sagas.chain(steps).chain(arrays).fold(0, usize::saturating_add)
    }

    /// An upper bound for the size of a log entry with this block. A block with a single saga counts only as
    /// much as that saga, so that every saga that fits into a Raft command can also be archived.
    #[cfg(all(feature = "raft", feature = "wire"))]
    pub(crate) fn entry_bytes(&self) -> usize {
        let only = if let [row] = self.rows() { self.unpack(row) } else { None };
        only.map_or_else(|| self.size_bytes(), |saga| saga.entry_bytes())
    }

    /// Checks a block that was read from disk: no saga has a stuck step, each row refers to an existing
    /// shape, and the ids are ascending and below `next_id`.
    pub(super) fn is_valid(&self, next_id: SagaId) -> bool {
        let is_whole = |row: &Row| row.id < next_id && (row.shape as usize) < self.shapes.len();
        self.shapes.iter().all(|shape| shape.stuck().is_empty())
            && self.rows.iter().all(is_whole)
            && self.rows.is_sorted_by(|a, b| a.id < b.id)
    }
}

/// The saga without its id, its times, its values and its steps.
fn shape_of(saga: &Workflow) -> Workflow {
    let mut progress = saga.progress.clone();
    progress.input = Arc::default();
    progress.failed_attempts = PerStep::new(0);
    Workflow {
        id: SagaId(0),
        nonce: saga.nonce,
        key: Arc::default(),
        outline: Arc::new(Outline { name: Arc::clone(&saga.outline.name), steps: Vec::new() }),
        progress,
        steps: Vec::new(),
        given_up: saga.given_up,
        started_at: WallTime(0),
        ended_at: None,
        is_paused: false,
        is_held: false,
    }
}

/// The index of `shape` in `shapes`, to which it is added if it is new. `MAX_BYTES` limits a block to a few
/// hundred shapes, so the index fits into a `u16`.
fn intern<T: PartialEq>(shapes: &mut Vec<T>, shape: T) -> u16 {
    let index = shapes.iter().position(|other| *other == shape).unwrap_or(shapes.len());
    if index == shapes.len() {
        shapes.push(shape);
    }
    u16::try_from(index).unwrap_or(u16::MAX)
}

/// Converts an offset within a block to `u32`. It cannot overflow in a stored block, because no store accepts
/// a record of 4 GiB.
fn narrow(offset: usize) -> u32 {
    u32::try_from(offset).unwrap_or(u32::MAX)
}
