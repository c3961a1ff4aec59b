//! Run-length encoding of a sorted set of dots.
//!
//! An insertion into a list takes two events, one for the place and one for the item. So the dots of
//! consecutively inserted items are two apart, and so are the dots of their places. We call such dots
//! *alternating*.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{is_ascending, require};
use crate::clock::{Actor, CausalContext, Dot, DotRange};
use crate::crdt::list::STRIDE;
use crate::crdt::table::Table;

/// The limit on the length of a run of alternating dots. Each decoded dot takes memory, so without a limit a
/// few corrupt bytes could make us allocate any amount.
const MAX_ALTERNATING: u64 = 64;

const DAMAGED: &str = "the runs of dots are damaged";

/// The runs of each actor.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Runs(Vec<(Actor, Vec<Run>)>);

/// A run as a pair: the distance of its first dot from the end of the previous run, and its *shape*. A shape
/// below [`MAX_ALTERNATING`] is the number of further dots, in steps of two. Otherwise,
/// `shape - MAX_ALTERNATING` is the number of further dots, in steps of one.
type Run = (u64, u128);

impl Runs {
    pub(super) fn of_context(context: &CausalContext) -> Self {
        Self::of(context.runs().iter().copied())
    }

    /// Has the same result as `of` with each dot, but takes the dots a group at a time.
    pub(super) fn of_table<V>(table: &Table<V>) -> Self {
        let Self(mut actors) = Self::default();
        let mut end = 0;
        table.alternating_keys().for_each(|(Dot { actor, seq: first }, count)| {
            if actors.last().is_none_or(|(previous, _)| *previous != actor) {
                actors.push((actor, Vec::new()));
                end = 0;
            }
            let Some((_, runs)) = actors.last_mut() else { return };
            let count = u64::from(count);
            // Fill the open run first. A group is shorter than a run, so the rest fits into one more.
            let mut appended = 0;
            if let Some((_, open)) = runs.last_mut().filter(|_| first - end == STRIDE) {
                appended = count.min(MAX_ALTERNATING - 1 - u64::try_from(*open).unwrap_or_default());
                *open += u128::from(appended);
            }
            if appended < count {
                runs.push((first - end, u128::from(count - appended - 1)));
            }
            end = first + (count - 1) * STRIDE;
        });
        Self(actors)
    }

    fn of(ranges: impl Iterator<Item = DotRange>) -> Self {
        let limit = u128::from(MAX_ALTERNATING);
        let Self(mut actors) = Self::default();
        let mut end = 0;
        ranges.for_each(|DotRange { actor, first, last }| {
            let shape = if first == last { 0 } else { limit + u128::from(last - first) };
            match actors.last_mut().filter(|(previous, _)| *previous == actor) {
                None => actors.push((actor, alloc::vec![(first, shape)])),
                Some((_, runs)) => match runs.last_mut() {
                    Some((_, open)) if shape == 0 && first - end == STRIDE && *open + 1 < limit => *open += 1,
                    _ => runs.push((first - end, shape)),
                },
            }
            end = last;
        });
        Self(actors)
    }

    /// Decodes each run into its range of dots, and whether it has only every second dot of that range. The
    /// ranges are in ascending order.
    fn spans(self) -> Result<Vec<(DotRange, bool)>, &'static str> {
        require(is_ascending(self.0.iter().map(|(actor, _)| actor)), DAMAGED)?;
        let mut spans = Vec::new();
        for (actor, runs) in self.0 {
            let mut last = 0u64;
            for (distance, shape) in runs {
                let consecutive = shape.checked_sub(MAX_ALTERNATING.into());
                let width = consecutive.unwrap_or_else(|| shape * u128::from(STRIDE));
                let first = last.checked_add(distance).filter(|_| distance > 0).ok_or(DAMAGED)?;
                last = u64::try_from(width).ok().and_then(|width| first.checked_add(width)).ok_or(DAMAGED)?;
                spans.push((DotRange { actor, first, last }, consecutive.is_none()));
            }
        }
        Ok(spans)
    }

    pub(super) fn into_context(self) -> Result<CausalContext, &'static str> {
        let mut context = CausalContext::default();
        for (span, alternates) in self.spans()? {
            if alternates {
                alternating(span).for_each(|dot| context.insert(dot));
            } else {
                context.insert_run(span);
            }
        }
        Ok(context)
    }

    /// Pairs the dots with values to form a table. `values` is called with the number of dots, and must
    /// return exactly that many values.
    pub(super) fn into_table<V>(
        self,
        values: impl FnOnce(usize) -> Vec<V>,
    ) -> Result<Table<V>, &'static str> {
        let spans = self.spans()?;
        require(spans.iter().all(|(_, alternates)| *alternates), DAMAGED)?;
        let count = spans.iter().map(|(span, _)| count_alternating(span) as usize).sum();
        let mut values = values(count).into_iter();
        require(values.len() == count, "a list has another number of values than of dots")?;
        let mut table = Table::default();
        for (span, _) in &spans {
            table.append(span.start(), count_alternating(span), &mut values);
        }
        Ok(table)
    }
}

#[inline]
#[allow(clippy::cast_possible_truncation, reason = "at most `MAX_ALTERNATING`")]
const fn count_alternating(span: &DotRange) -> u32 {
    ((span.last - span.first) / STRIDE) as u32 + 1
}

#[inline]
fn alternating(DotRange { actor, first, last }: DotRange) -> impl Iterator<Item = Dot> {
    (0..=(last - first) / STRIDE).map(move |step| Dot { actor, seq: first + step * STRIDE })
}
