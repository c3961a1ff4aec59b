//! Reduces a violation to a small set of calls.
//!
//! We cannot simply remove calls, because removing a write would turn a read of its value into a new
//! violation. Instead we *forget* a call: its outcome becomes unknown, and it may or may not have taken
//! effect. If it did, that happened between its call and its return (for sequential consistency, at any time
//! after its call).
//!
//! Forgetting only relaxes the constraints, so an order that explains the history still does afterwards. If
//! all but a few calls are forgotten and the history still cannot be explained, those few are a violation,
//! whatever the others did. We forget calls until no further one can be forgotten.

/// With at most this many calls, we skip the large chunks and try to forget one call at a time.
const FEW: usize = 16;

/// Shrinks `calls`, a set that no order explains, until no call can be forgotten any more. `explained` tests
/// a candidate set, and returns `None` if it runs out of budget. Returns whether the result is known to be
/// minimal, which requires that no test of the last round ran out of budget. Later calls are forgotten first,
/// because an early violation is easier to follow.
pub(super) fn shrink(calls: &mut Vec<u32>, mut explained: impl FnMut(&[u32]) -> Option<bool>) -> bool {
    let mut chunk = if calls.len() > FEW { calls.len().div_ceil(2) } else { 1 };
    loop {
        let (mut end, mut shrunk, mut decided) = (calls.len(), false, true);
        while end > 0 && calls.len() > 1 {
            let start = end.saturating_sub(chunk);
            let (before, after) = (calls.iter().take(start), calls.iter().skip(end));
            let fewer: Vec<u32> = before.chain(after).copied().collect();
            match explained(&fewer) {
                Some(false) => {
                    *calls = fewer;
                    shrunk = true;
                }
                answer => decided &= answer.is_some(),
            }
            end = start;
        }
        match chunk {
            1 if !shrunk => return decided,
            1 => {}
            _ => chunk = chunk.div_ceil(2),
        }
    }
}
