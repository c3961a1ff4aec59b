//! The service of a world: one state behind an atomic log, with its recent past, a restored copy and a backup.

use std::time::Duration;

use quorate::raft::Index;

use super::SNAPSHOTS_PRESERVE_BEHAVIOUR;
use super::determinism::{Computed, Transition};
use super::erased::Erased;
use super::typed::{Change, Definition};
use crate::panics::catch_panic;
use crate::spec::ensure;

/// A restored cluster continues this far after the last index of the old one.
const INDEX_JUMP: u64 = 1 << 20;

/// A result, or the violated property.
pub(super) type Checked<T = ()> = Result<T, &'static str>;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Log {
    pub(super) state: Erased,
    pub(super) ghost: Erased,
    pub(super) last: Index,
    /// The states that lagging replicas may have, the latest first.
    pub(super) past: Vec<Erased>,
    /// A replica that has restored a snapshot, while its hash differs from that of `state`. It receives every input too.
    pub(super) twin: Option<Erased>,
    pub(super) backup: Option<(Index, Erased)>,
}

impl Log {
    /// The log after the prepared commands, and the first property that they violate.
    pub(super) fn prepared(model: &Definition) -> (Self, Checked) {
        let (state, ghost) = (model.empty.clone(), model.ghost.clone());
        let mut log = Self { state, ghost, last: Index(0), past: Vec::new(), twin: None, backup: None };
        let checked = model.prepared.iter().try_for_each(|command| log.apply(model, command).map(drop));
        log.past.clear();
        (log, checked)
    }

    pub(super) fn apply(&mut self, model: &Definition, command: &Erased) -> Checked<Erased> {
        let index = Index(self.last.0 + 1);
        let apply = Transition::Apply { state: self.state.clone(), index, command: command.clone() };
        let Computed { state, response } = model.compute(&apply)?;
        if let Some(twin) = &mut self.twin {
            let (next, other) = model.code.apply(twin, index, command);
            ensure(other == response, SNAPSHOTS_PRESERVE_BEHAVIOUR)?;
            *twin = next;
        }
        let change = Change::Command { index, command: command.clone(), response: response.clone() };
        self.append(model, index, state, &change)?;
        Ok(response)
    }

    pub(super) fn advance(&mut self, model: &Definition, elapsed: Duration) -> Checked {
        let index = Index(self.last.0 + 1);
        let state = model.compute(&Transition::Advance { state: self.state.clone(), index, elapsed })?.state;
        // Otherwise the index would grow without end while no time passes.
        if elapsed.is_zero() && state == self.state {
            return Ok(());
        }
        self.twin = self.twin.take().map(|twin| model.code.advance(&twin, index, elapsed));
        self.append(model, index, state, &Change::Advance { index, elapsed })
    }

    fn append(&mut self, model: &Definition, index: Index, state: Erased, change: &Change) -> Checked {
        let before = std::mem::replace(&mut self.state, state);
        self.last = index;
        let states = [&before, &self.state];
        self.ghost = model.cached(("observe", &self.ghost, states, change), || {
            model.code.observe(&self.ghost, states, change)
        })?;
        if before != self.state && model.scope.lag > 0 {
            self.past.truncate(model.scope.lag as usize - 1);
            self.past.insert(0, before);
        }
        self.compare_twin(model)
    }

    /// The answer of a replica that misses the last `lag` changes.
    pub(super) fn query(&self, model: &Definition, query: &Erased, lag: usize) -> Checked<Erased> {
        let answer_of = |state| model.cached(("query", state, query), || model.code.query(state, query));
        if let Some(state) = lag.checked_sub(1).and_then(|at| self.past.get(at)) {
            return Ok(answer_of(state));
        }
        let answer = answer_of(&self.state);
        let agrees = self.twin.as_ref().is_none_or(|twin| answer_of(twin) == answer);
        ensure(agrees, SNAPSHOTS_PRESERVE_BEHAVIOUR).map(|()| answer)
    }

    /// The answer to a linearizable read. Unlike a local read, it cannot ask for a hint that only one replica has.
    pub(super) fn read(&self, model: &Definition, query: &Erased) -> Checked<Erased> {
        let lag = 0;
        let answer = self.query(model, query, lag)?;
        // A copy with an equal hash never becomes a twin, but it may lack a cache that `Hash` omits.
        if self.twin.is_none() && !self.has_other_copy(model) {
            let copy = copy(model, &self.state)?;
            let other = model.cached(("query of a copy", &copy, query), || model.code.query(&copy, query));
            ensure(other == answer, SNAPSHOTS_PRESERVE_BEHAVIOUR)?;
        }
        Ok(answer)
    }

    /// Whether a restored snapshot would be a new state. A panic counts, so that the step reports it.
    pub(super) fn has_other_copy(&self, model: &Definition) -> bool {
        self.twin.is_none()
            && catch_panic(|| copy(model, &self.state)).is_none_or(|copy| copy.as_ref() != Ok(&self.state))
    }

    /// A replica restores a snapshot of the present state.
    pub(super) fn install_snapshot(&mut self, model: &Definition) -> Checked {
        self.twin = Some(copy(model, &self.state)?);
        self.compare_twin(model)
    }

    fn compare_twin(&mut self, model: &Definition) -> Checked {
        self.twin.take_if(|twin| *twin == self.state);
        ensure(self.twin.is_none() || !model.scope.restores_exactly, SNAPSHOTS_PRESERVE_BEHAVIOUR)?;
        let agrees = |twin| model.code.surface(twin) == model.code.surface(&self.state);
        ensure(self.twin.as_ref().is_none_or(agrees), SNAPSHOTS_PRESERVE_BEHAVIOUR)
    }

    pub(super) fn restore_backup(&mut self, model: &Definition) -> Checked {
        let Some((from, state)) = self.backup.take() else { return Ok(()) };
        let to = Index(self.last.0 + INDEX_JUMP);
        // The new cluster starts from a snapshot of the state after the jump.
        let jumped = model.compute(&Transition::Jump { state: copy(model, &state)?, from, to })?;
        let state = copy(model, &jumped.state)?;
        self.twin = None;
        self.append(model, to, state, &Change::Restored { from, to })?;
        self.past.clear();
        Ok(())
    }
}

/// `state` after a round trip through the bytes of its snapshot.
fn copy(model: &Definition, state: &Erased) -> Checked<Erased> {
    let copy = || model.code.restore(&model.blank, &model.code.snapshot(state)?);
    model.cached(("copy", state), copy).ok_or(SNAPSHOTS_PRESERVE_BEHAVIOUR)
}
