//! Which sagas belong together. A *family* is a saga that a caller has started, its *root*, with the children
//! that its steps have started, and their children.
//!
//! A stored saga has no room for a new field, so a child's key names its parent: `trip-17/stay[0]/CALL_KEY`
//! is the parent's key, the step, and the call key of that step. Call keys never repeat, so a parent whose key
//! is used again has other children.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Engine, Workflow};
use crate::saga::{Action, DefinitionId, SagaId, StepId, StepSet};

/// The `progress.definition` of a child. Plans have names, so all other sagas have the definition 0. It tells
/// a child from a saga whose caller has chosen a key of the same form.
pub(super) const CHILD: DefinitionId = DefinitionId(1);

/// A parent, and its step that starts a child.
pub(super) type ParentStep = (SagaId, StepId);

/// The parts of a child's key.
pub(super) struct ChildKey<'a> {
    parent_key: &'a str,
    step: &'a str,
    pub(super) call_key: &'a str,
}

impl<'a> ChildKey<'a> {
    fn parse(key: &'a str) -> Option<Self> {
        let (rest, call_key) = key.rsplit_once('/')?;
        let (parent_key, step) = rest.rsplit_once('/')?;
        Some(Self { parent_key, step, call_key })
    }
}

impl Workflow {
    /// The key of the [child](super::Work::Child) that `step` starts. It begins with this saga's key and the step's name, each
    /// followed by a slash, and may be longer than [`MAX_KEY_BYTES`](super::MAX_KEY_BYTES).
    #[must_use]
    pub fn child_key(&self, step: StepId) -> String {
        let name = self.outline.steps.get(usize::from(step.0)).map_or("", |name| name);
        format!("{}/{name}/{}", self.key, self.call_key(step, Action::Do))
    }

    /// The key of the saga that has started this one as its child.
    #[must_use]
    pub fn parent_key(&self) -> Option<&str> {
        Some(self.lineage()?.parent_key)
    }

    pub(super) fn is_child(&self) -> bool {
        self.progress.definition == CHILD
    }

    pub(super) fn lineage(&self) -> Option<ChildKey<'_>> {
        if self.is_child() { ChildKey::parse(&self.key) } else { None }
    }
}

/// An index of the children in `Engine::sagas`. Recovery rebuilds it from their keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Families {
    children: BTreeMap<ParentStep, SagaId>,
    parents: BTreeMap<SagaId, ParentStep>,
    /// The children that have ended while their parent is open. They are neither archived nor forgotten.
    /// Otherwise a parent that is paused or stuck could miss the outcome, and start a second child.
    pub(super) pinned: BTreeSet<SagaId>,
}

impl Families {
    /// Whether no saga has a child. Each step asks for relatives, and this is cheaper than a search.
    pub(super) fn is_empty(&self) -> bool {
        self.children.is_empty() && self.parents.is_empty()
    }

    pub(super) fn link(&mut self, parent: ParentStep, child: SagaId) {
        self.children.insert(parent, child);
        self.parents.insert(child, parent);
    }

    pub(super) fn remove(&mut self, child: SagaId) {
        if let Some(parent) = self.parents.remove(&child) {
            self.children.remove(&parent);
            self.pinned.remove(&child);
        }
    }

    pub(super) fn child(&self, parent: ParentStep) -> Option<SagaId> {
        self.children.get(&parent).copied()
    }

    pub(super) fn parent(&self, child: SagaId) -> Option<ParentStep> {
        self.parents.get(&child).copied()
    }

    pub(super) fn children(&self, parent: SagaId) -> impl Iterator<Item = (StepId, SagaId)> {
        let own = self.children.range((parent, StepId(0))..=(parent, StepId(u8::MAX)));
        own.map(|((_, step), child)| (*step, *child))
    }

    /// The steps of `parent` that have started their child.
    pub(super) fn started(&self, parent: SagaId) -> StepSet {
        if self.is_empty() { StepSet::EMPTY } else { self.children(parent).map(|(step, _)| step).collect() }
    }

    /// The parent of `id`, its parent, and so on. A child has a higher id than its parent, so this ends.
    pub(super) fn ancestors(&self, id: SagaId) -> impl Iterator<Item = SagaId> {
        let parent = |child: &SagaId| Some(self.parent(*child)?.0);
        core::iter::successors(parent(&id), parent)
    }

    /// `id` and all sagas below it, each after its parent.
    pub(super) fn with_descendants(&self, id: SagaId) -> Vec<SagaId> {
        let mut family = Vec::from([id]);
        let mut visited = 0;
        while let Some(&parent) = family.get(visited) {
            family.extend(self.children(parent).map(|(_, child)| child));
            visited += 1;
        }
        family
    }

    /// Whether both indices have the same children for the parents that are `is_compared`.
    pub(super) fn has_links_of(&self, other: &Self, is_compared: impl Fn(SagaId) -> bool) -> bool {
        let is_compared = |((parent, _), _): &(&ParentStep, &SagaId)| is_compared(*parent);
        self.children.iter().filter(is_compared).eq(other.children.iter().filter(is_compared))
    }
}

impl Engine {
    /// The step whose child would have this `key`.
    pub(super) fn parent_step_of(&self, key: &str) -> Option<ParentStep> {
        let lineage = ChildKey::parse(key)?;
        let parent = self.saga_of(lineage.parent_key)?;
        let step = parent.step_named(lineage.step)?;
        (parent.call_key(step, Action::Do) == lineage.call_key).then_some((parent.id, step))
    }

    /// Rebuilds `families` at recovery.
    pub(super) fn link_children(&mut self) {
        let children = self.sagas().filter(|saga| saga.is_child());
        let links: Vec<_> =
            children.filter_map(|saga| Some((self.parent_step_of(&saga.key)?, saga.id))).collect();
        for (parent, child) in links.into_iter().filter(|((parent, _), child)| parent < child) {
            self.families.link(parent, child);
        }
    }

    pub(super) fn is_open(&self, id: SagaId) -> bool {
        self.sagas.get(&id).is_some_and(|saga| saga.state.ended_at.is_none())
    }

    /// The parent of `id`, unless it has ended.
    pub(super) fn open_parent(&self, id: SagaId) -> Option<&Workflow> {
        let (parent, _) = self.families.parent(id)?;
        Some(&*self.sagas.get(&parent)?.state).filter(|parent| parent.ended_at.is_none())
    }
}
