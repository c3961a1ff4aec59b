//! The packed form of states, deltas and patches, in which consecutive list items and their dots are
//! serialised as runs.
//!
//! Serde gives us no way to pass an option down through an application's types. So every list, record and
//! history has a `form` field that says how to serialise it. We set these fields with a join, because
//! `DotStore::join` is the only call that visits every part of such a type. Comparisons ignore the form. A
//! decoded value remembers its form, so it encodes to the same bytes again.

use super::kernel::History;
use super::store::Derived;
use super::{Crdt, Delta, DotStore, Join, Patch, Scope};

/// Packing makes a copy. With fewer events and ranges than this, the saving is not worth that cost.
const MIN_PACKED: u64 = 32;

/// How a value is serialised.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Form {
    /// Entry by entry, which every release reads.
    #[default]
    Plain,
    Packed,
    /// Packed, but lists have no places, and their dots are made up. Such a copy serves only to check that the values read back.
    #[cfg_attr(not(feature = "serde"), allow(dead_code, reason = "only for `save`"))]
    Values,
}

#[cfg(feature = "serde")]
impl Form {
    /// Whether to write the packed form to `sink`. Text formats such as JSON always get the plain form,
    /// because only that form detects 64-bit numbers that were rounded to doubles (see `clock/serial.rs`).
    pub(super) fn packs_for(self, sink: &impl serde::Serializer) -> bool {
        self != Self::Plain && !sink.is_human_readable()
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

/// Copies `store` and `history` into the given `form`. The copy keeps keys with empty values, and its lists
/// have no index, as in a delta.
fn copy<S: DotStore>(store: &S, history: &History, form: Form) -> Delta<S> {
    let mut copy = S::default();
    copy.join(store, &Join { form, ..Join::new(None, &History::default(), Scope::Deltas) });
    Delta { store: copy, history: History { form: Derived(form), ..history.clone() } }
}

impl<S: DotStore> Delta<S> {
    /// An equal delta that binary formats serialise as runs. A pasted or removed range of a list then costs little more than its values.
    ///
    /// The receiver decodes it as any other delta. [Anti-entropy](super::sync) packs by itself.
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
    /// A copy of the state in `form`, only for serialising or merging. Its lists have no index yet, so
    /// [unpack](Self::unpack) it before reading from it.
    pub(super) fn in_form(&self, form: Form) -> Self {
        let Delta { store, history } = copy(&self.store, &self.history, form);
        Self { lineage: self.lineage.clone(), ..Self::of(store, history) }
    }

    pub(super) fn unpack(&mut self) {
        if self.history.is_packed() {
            self.set_form(Form::Plain);
        }
    }

    /// Sets the form of every part of the state, by a join that changes no entry. This also builds the index
    /// of each list that lacks one.
    pub(super) fn set_form(&mut self, form: Form) {
        self.history.form.0 = form;
        self.store.join(&S::default(), &Join { form, ..Join::new(None, &History::default(), Scope::States) });
    }
}
