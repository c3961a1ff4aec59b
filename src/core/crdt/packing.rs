//! The packed form of states, deltas and patches, in which lists and their dots are serialised as runs.
//!
//! Serde passes no option through an application's types. So each list, record and history notes its form, and a join sets it: only a
//! join reaches all parts. The form takes no part in comparisons. A decoded value retains it, and so encodes to the same bytes.

use super::kernel::History;
use super::store::Derived;
use super::{Crdt, Delta, DotStore, Join, Patch, Scope};

/// With fewer events and ranges, packing would save less than its copy costs.
const MIN_PACKED: u64 = 32;

/// How a value is serialised.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Form {
    /// Entry by entry, which every release reads.
    #[default]
    Plain,
    Packed,
}

#[cfg(feature = "serde")]
impl Form {
    /// Text is always plain, because only that form detects rounded numbers.
    pub(super) fn packs_for(self, sink: &impl serde::Serializer) -> bool {
        self == Self::Packed && !sink.is_human_readable()
    }
}

impl History {
    pub(super) fn is_worth_packing<S: DotStore>(&self) -> bool {
        S::HAS_LISTS && self.seen.len().saturating_add(self.count_runs() as u64) >= MIN_PACKED
    }

    pub(super) fn is_packed(&self) -> bool {
        self.form.0 == Form::Packed
    }

    pub(super) fn best_form<S: DotStore>(&self) -> Form {
        if self.is_worth_packing::<S>() { Form::Packed } else { Form::Plain }
    }
}

/// A copy with all keys. As in a delta, its lists have no index.
fn copy<S: DotStore>(store: &S, history: &History, form: Form) -> Delta<S> {
    let mut copy = S::default();
    copy.join(store, &Join { form, ..Join::new(None, &History::default(), Scope::Deltas) });
    Delta { store: copy, history: History { form: Derived(form), ..history.clone() } }
}

impl<S: DotStore> Delta<S> {
    /// An equal delta that binary formats serialise as runs. A pasted or removed range of a list then costs little more than its values.
    ///
    /// The receiver decodes it as any other delta. A release without this method cannot, so upgrade all replicas first.
    /// [Anti-entropy](super::sync) packs by itself, for the peers that support it.
    pub fn packed(&self) -> Self {
        copy(&self.store, &self.history, self.history.best_form::<S>())
    }

    /// An equal delta that every release decodes: to forward one that has arrived [packed](Self::packed).
    pub fn unpacked(&self) -> Self {
        copy(&self.store, &self.history, Form::Plain)
    }
}

impl<S: DotStore> Patch<S> {
    /// As [`Delta::packed`].
    #[must_use]
    pub fn packed(&self) -> Self {
        Self { base: self.base.clone(), rest: self.rest.in_form(self.rest.history.best_form::<S>()) }
    }
}

impl<S: DotStore> Crdt<S> {
    /// A copy to serialise or to merge. [Unpack](Self::unpack) it before anything reads it.
    pub(super) fn in_form(&self, form: Form) -> Self {
        let Delta { store, history } = copy(&self.store, &self.history, form);
        Self::of(store, history)
    }

    pub(super) fn unpack(&mut self) {
        if self.history.is_packed() {
            self.set_form(Form::Plain);
        }
    }

    /// Visits all parts, and builds the missing indices of lists.
    pub(super) fn set_form(&mut self, form: Form) {
        self.history.form.0 = form;
        self.store.join(&S::default(), &Join { form, ..Join::new(None, &History::default(), Scope::States) });
    }
}
