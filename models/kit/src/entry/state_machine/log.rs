//! The replicated service as an exhaustive search sees it. Raft is replaced by an atomic log with a single
//! state. We also keep recent states for stale reads, a copy restored from a snapshot (the *twin*), and a
//! backup.

use std::time::Duration;

use quorate::raft::Index;

use super::SNAPSHOTS_PRESERVE_BEHAVIOUR;
use super::determinism::{Computed, Transition};
use super::erased::Erased;
use super::typed::{Change, Definition};
use crate::panics::catch_panic;
use crate::spec::ensure;

/// After a backup is restored, the log continues this many indices past the last index of the old cluster.
const INDEX_JUMP: u64 = 1 << 20;

/// A result, or the violated property.
pub(super) type Checked<T = ()> = Result<T, &'static str>;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Log {
    pub(super) state: Erased,
    pub(super) ghost: Erased,
    pub(super) last: Index,
    /// Earlier states that a lagging replica may still have, the most recent first. Local reads can see them.
    pub(super) past: Vec<Erased>,
    /// The state of a second replica that was restored from a snapshot. It is kept only while its hash
    /// differs from that of `state`. It applies every entry too, and must give the same results.
    pub(super) twin: Option<Erased>,
    pub(super) backup: Option<(Index, Erased)>,
}

impl Log {
    /// A log with the model's `prepared` commands applied, and the first property that they violate, if any.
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
        // Don't append an entry that neither advances time nor changes the state. It could repeat forever,
        // and its growing index would make the state space infinite.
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

    /// Answers `query` as a replica would that is `lag` changes behind. With a `lag` of 0, the twin must give
    /// the same answer.
    pub(super) fn query(&self, model: &Definition, query: &Erased, lag: usize) -> Checked<Erased> {
        let answer_of = |state| model.cached(("query", state, query), || model.code.query(state, query));
        if let Some(state) = lag.checked_sub(1).and_then(|at| self.past.get(at)) {
            return Ok(answer_of(state));
        }
        let answer = answer_of(&self.state);
        let agrees = self.twin.as_ref().is_none_or(|twin| answer_of(twin) == answer);
        ensure(agrees, SNAPSHOTS_PRESERVE_BEHAVIOUR).map(|()| answer)
    }

    /// Answers a linearizable read. Its answer must not depend on the replica, so we also ask a copy restored
    /// from a snapshot. Local reads skip that, because they may ask for something that only one replica
    /// knows.
    pub(super) fn read(&self, model: &Definition, query: &Erased) -> Checked<Erased> {
        let lag = 0;
        let answer = self.query(model, query, lag)?;
        // A restored copy with the same hash as `state` never becomes the twin, but it could still lack a
        // cache that `Hash` ignores. So query such a copy here.
        if self.twin.is_none() && !self.has_other_copy(model) {
            let copy = copy(model, &self.state)?;
            let other = model.cached(("query of a copy", &copy, query), || model.code.query(&copy, query));
            ensure(other == answer, SNAPSHOTS_PRESERVE_BEHAVIOUR)?;
        }
        Ok(answer)
    }

    /// Whether `Move::Snapshot` is worth exploring: there is no twin yet, and restoring a snapshot would not
    /// reproduce `state`. A failure or a panic counts too, so that the move is taken and reports it.
    pub(super) fn has_other_copy(&self, model: &Definition) -> bool {
        self.twin.is_none()
            && catch_panic(|| copy(model, &self.state)).is_none_or(|copy| copy.as_ref() != Ok(&self.state))
    }

    /// Creates the twin, by restoring a snapshot of the current state.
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
        // As in a real restore, the backup is loaded, `index_jumped` is called, and the new cluster starts
        // from a snapshot of the result. So the state goes through a snapshot twice.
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
