//! Checks a user's replicated type, such as a record, from a list of operations.

use std::fmt::{self, Debug};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate::crdt::{Crdt, Delta, DotStore, Plain};
use quorate_check::crdt::{self, Bounds, Origin, Replicated};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::releases::transcode;
use super::types::replica_of;

/// A test of a type that is built from quorate's CRDTs, such as a [record](quorate::crdt::Document).
///
/// It explores all histories of four changes on three replicas, by the [rules](quorate_check::crdt) of convergence and by your
/// invariants. Each delta is encoded and decoded on its way, so a value that does not read back is found too. Wall clocks agree, and
/// advance after every second change: some writes tie, and others do not.
///
/// ```no_run
/// use quorate::crdt::{AddWinsSet, Document, Fields, LwwRegister, SetOp};
/// use quorate_models::crdt::CrdtCheck;
///
/// #[derive(Clone, Debug, Default, PartialEq, Fields)]
/// struct Card {
///     title: LwwRegister<String>,
///     owners: AddWinsSet<u8>,
/// }
///
/// fn an_owned_card_has_a_title() {
///     CrdtCheck::<Document<Card>>::new([CardOp::Title("Paint".into()), CardOp::Owners(SetOp::Remove(1))])
///         .change([CardOp::Title("Mine".into()), CardOp::Owners(SetOp::Add(1))])
///         .always("an owned card has a title", |card| !card.owners.contains(&1) || card.title.value().is_some())
///         .assert_holds();
/// }
/// # fn main() {}
/// ```
///
/// Most failures are invariants that concurrent changes break. Suppose a change removes one owner and adds
/// another. "At most one owner" then holds on a single replica, and the check shows two replicas that
/// concurrently add different owners.
///
/// For a type that is not built from quorate's CRDTs, implement [`quorate_check::crdt::Replicated`].
#[must_use = "call `assert_holds`"]
pub struct CrdtCheck<S: DotStore> {
    subject: UserType<S>,
    bounds: Bounds,
    uses_stateright: bool,
}

impl<S> CrdtCheck<S>
where
    S: DotStore<Op: Clone + Debug + Send + Sync>
        + Plain
        + Debug
        + Serialize
        + DeserializeOwned
        + Send
        + 'static,
{
    /// Any replica may apply any of `ops` at any time, each as one change.
    pub fn new(ops: impl IntoIterator<Item = S::Op>) -> Self {
        let edits = ops.into_iter().map(|op| Edit::new(vec![op])).collect();
        let subject = UserType { edits, invariants: Vec::new() };
        Self { subject, bounds: Bounds { replicas: 3, changes: 4 }, uses_stateright: false }
    }

    /// Adds a change of several operations, as by [`Crdt::apply_all`].
    pub fn change(mut self, ops: impl IntoIterator<Item = S::Op>) -> Self {
        self.subject.edits.push(Edit::new(ops.into_iter().collect()));
        self
    }

    /// Adds an invariant. It must hold after each change, at each replica that lacks no cause of the changes that it has.
    pub fn always(mut self, name: &'static str, holds: fn(&S) -> bool) -> Self {
        self.subject.invariants.push(Invariant { name, holds });
        self
    }

    /// Sets the most changes in a history: 4 by default, and at most 16. The time grows exponentially with it.
    pub const fn max_changes(mut self, changes: usize) -> Self {
        self.bounds.changes = changes;
        self
    }

    /// Uses stateright as the engine.
    pub const fn with_stateright(mut self) -> Self {
        self.uses_stateright = true;
        self
    }

    /// Explores all histories.
    ///
    /// # Panics
    /// If a rule or an invariant is violated: with a shortest history, what each replica sees, and the path of a drawing. Also if an
    /// operation has an effect in no history, because it was not checked then.
    #[track_caller]
    pub fn assert_holds(self) {
        let edits = self.subject.edits.clone();
        if self.uses_stateright {
            crdt::assert_holds_with_stateright(self.subject, self.bounds);
        } else {
            crdt::assert_holds(self.subject, self.bounds);
        }
        for edit in edits {
            assert!(
                edit.had_effect.load(Ordering::Relaxed),
                "NEVER REACHED: {edit:?} has an effect. Add the operation that it needs, or remove it"
            );
        }
    }
}

struct UserType<S: DotStore> {
    edits: Vec<Edit<S::Op>>,
    invariants: Vec<Invariant<S>>,
}

struct Invariant<S> {
    name: &'static str,
    holds: fn(&S) -> bool,
}

/// The operations of one change.
#[derive(Clone)]
struct Edit<O> {
    ops: Vec<O>,
    /// Whether it changed a state in any history so far.
    had_effect: Arc<AtomicBool>,
}

impl<O> Edit<O> {
    fn new(ops: Vec<O>) -> Self {
        Self { ops, had_effect: Arc::default() }
    }
}

impl<O: Debug> Debug for Edit<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.ops[..] {
            [op] => op.fmt(f),
            ops => ops.fmt(f),
        }
    }
}

/// What readers see. The search computes many views but prints few, so we keep the store and format it only
/// on demand.
#[derive(PartialEq)]
struct View<S>(S);

impl<S: Plain + Debug> Debug for View<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match serde_json::to_string(&self.0.plain()) {
            Ok(json) => f.write_str(&json),
            // JSON cannot represent a map with structured keys, so fall back to `Debug`.
            Err(_) => self.0.fmt(f),
        }
    }
}

impl<S> Replicated for UserType<S>
where
    S: DotStore<Op: Clone + Debug + Send + Sync>
        + Plain
        + Debug
        + Serialize
        + DeserializeOwned
        + Send
        + 'static,
{
    type State = Crdt<S>;
    type Op = Edit<S::Op>;
    type Delta = Delta<S>;
    type View = View<S>;

    fn ops(&self) -> Vec<Self::Op> {
        self.edits.clone()
    }

    fn apply(&self, state: &mut Crdt<S>, origin: Origin, edit: &Self::Op) -> Option<Delta<S>> {
        let mut replica = replica_of(state, origin);
        replica.set_wall_time(origin.time / 2 * 1000);
        let delta = state.apply_all(&mut replica, edit.ops.clone()).ok().filter(|delta| !delta.is_empty())?;
        edit.had_effect.store(true, Ordering::Relaxed);
        // If the delta does not survive encoding and decoding, return an empty one. The check then fails
        // because the delta does not reproduce the change.
        Some(transcode(&delta).unwrap_or_default())
    }

    fn join(&self, state: &mut Crdt<S>, delta: &Delta<S>) {
        state.join(delta);
    }

    fn merge(&self, state: &mut Crdt<S>, other: &Crdt<S>) -> bool {
        state.merge(other).expect("no state is pruned");
        true
    }

    fn view(&self, state: &Crdt<S>) -> View<S> {
        View(S::clone(state))
    }

    fn violated(&self, state: &Crdt<S>) -> Option<&'static str> {
        self.invariants.iter().find(|invariant| !(invariant.holds)(state)).map(|invariant| invariant.name)
    }
}
