//! The abstract specification *Transaction Commit* (Gray and Lamport, *Consensus on Transaction Commit*, 2006, section 2 and
//! appendix A.1).
//!
//! It has no coordinator, message or disk: only the state of each resource manager. It uses no code of quorate.

use smallvec::SmallVec;

/// The state of one resource manager. All begin as `Working`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Manager {
    Working,
    Prepared,
    Committed,
    Aborted,
}

/// The states of all resource managers of one transaction.
pub(crate) type State = SmallVec<Manager, 4>;

/// The states after each step that the resource manager at `index` can take: the paper's actions `Prepare` and `Decide`.
pub(crate) fn steps_of(state: &State, index: usize) -> impl Iterator<Item = State> {
    use Manager::{Aborted, Committed, Prepared, Working};
    let own = state[index];
    let can_commit = state.iter().all(|manager| matches!(manager, Prepared | Committed));
    let not_committed = !state.contains(&Committed);
    let actions = [
        (own == Working).then_some(Prepared),
        (own == Prepared && can_commit).then_some(Committed),
        (matches!(own, Working | Prepared) && not_committed).then_some(Aborted),
    ];
    actions.into_iter().flatten().map(move |next| {
        let mut after = state.clone();
        after[index] = next;
        after
    })
}

/// Whether a sequence of steps leads from `from` to `to`. The sequence may be empty.
pub(crate) fn leads_to(from: &State, to: &State) -> bool {
    // No resource manager returns to an earlier state. So the search ends, and only those that differ can take a step.
    let mut differing = (0..from.len()).filter(|index| from[*index] != to[*index]);
    from == to || differing.any(|index| steps_of(from, index).any(|next| leads_to(&next, to)))
}
