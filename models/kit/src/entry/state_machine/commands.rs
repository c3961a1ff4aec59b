//! A ready-made `Model` for `check_commands`, where the user supplies only a state machine and lists of
//! commands and queries.

use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::time::Time;
use quorate::wire::Encoding;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::determinism::{FOLLOWED_DEADLINES, REPETITIONS};
use super::erased::Erased;
use super::queries::{ANSWER_CHANGES, Queries, has_answers};
use super::typed::{Definition, define};
use super::{Client, DETERMINISTIC, Entry, Model, Property, Reply, Scope, VALUES_READ_BACK, Value};
use crate::encoding_properties::ANSWERS_AGREE;
use crate::hash::fingerprint;
use crate::simulate::Rng;
use crate::spec::ensure;

/// How many arbitrary commands from the list the client may send after an in-order prefix of it.
pub(super) const FREE_COMMANDS: u8 = 2;
/// Property: replicas agree when time advances to the state's next deadlines. We test that on copies of the
/// state, so the trace of a violation ends before the deadline.
const DEADLINES_ARE_DETERMINISTIC: &str = "advance is deterministic at the next deadlines";
/// Property: a snapshot still restores the state after time has advanced to its next deadlines. We test that
/// on copies of the state, so the trace of a violation ends before the deadline.
const DEADLINES_SURVIVE_SNAPSHOTS: &str = "a snapshot restores the state after the next deadlines";
/// A `sometimes` property. If the state machine rejects every command in the list, the check would be
/// vacuous.
const CHANGES: &str = "a command changes the state";
/// Property: no command needs a version above `StateMachine::VERSION`. A cluster never reaches such a
/// version, so it would never apply that command.
const VERSIONS_ARE_SUPPORTED: &str = "version_of each command is at most VERSION";

/// One client sends a prefix of the list, and then a few of its commands in any order.
#[derive(Clone, Debug, Hash)]
struct Commands<S: StateMachine> {
    empty: S,
    list: Vec<S::Command>,
    /// How many commands the client has sent in list order, from the start of the list.
    in_order: usize,
    /// The number of commands after the prefix.
    free: u8,
    is_waiting: bool,
}

/// The ghost state of this model: what `observe` has learned from the log entries so far.
#[derive(Clone, Debug, Hash)]
struct Findings<Q> {
    /// Whether a command has changed the state.
    has_changed: bool,
    queries: Queries<Q>,
}

impl<Q: Value> Default for Findings<Q> {
    fn default() -> Self {
        Self { has_changed: false, queries: Queries::new(Vec::new()) }
    }
}

impl<S: StateMachine> Commands<S> {
    const fn new(empty: S, list: Vec<S::Command>) -> Self {
        Self { empty, list, in_order: 0, free: 0, is_waiting: false }
    }
}

/// Builds the `Definition` of this model, with `queries` to compare between replicas. We store them in the
/// ghost state, because `Model::observe` has no access to the model itself.
pub(super) fn definition<S>(empty: S, commands: Vec<S::Command>, queries: Vec<S::Query>) -> Definition
where
    S: StateMachine<Command: Value, Response: Value, Query: Value, Answer: Value> + Value,
{
    let mut definition = define(Commands::new(empty, commands), scope());
    definition.ghost = Erased::new(Findings { has_changed: false, queries: Queries::new(queries) });
    definition
}

/// The scope of `check_commands`: one client and one tick of log time. A restored snapshot must have the same
/// hash as the original.
fn scope() -> Scope {
    Scope { restores_exactly: true, ..Scope::new(1).ticks(1) }
}

impl<S> Model for Commands<S>
where
    S: StateMachine<Command: Value, Response: Value, Query: Value, Answer: Value> + Value,
{
    type State = S;
    type Action = S::Command;
    type Tag = ();
    type Ghost = Findings<S::Query>;

    fn actions(&self, _client: usize, _now: Time) -> Vec<S::Command> {
        if self.is_waiting || self.free == FREE_COMMANDS { Vec::new() } else { self.list.clone() }
    }

    fn act(&mut self, command: S::Command, cx: &mut Client<'_, Self>) {
        let is_next = self.list.get(self.in_order).map(fingerprint) == Some(fingerprint(&command));
        if self.free == 0 && is_next {
            self.in_order += 1;
        } else {
            self.free += 1;
        }
        self.is_waiting = true;
        cx.write((), command);
    }

    fn reply(&mut self, (): (), _reply: Reply<S>, _cx: &mut Client<'_, Self>) {
        self.is_waiting = false;
    }

    fn empty(&self) -> S {
        self.empty.clone()
    }

    fn observe(
        findings: &mut Self::Ghost,
        before: &S,
        entry: Entry<'_, S>,
        after: &S,
    ) -> Result<(), &'static str> {
        let index = match entry {
            Entry::Command { index, command, response } => {
                let is_read_back = reads_back(S::ENCODING, command) && reads_back(S::ENCODING, response);
                ensure(is_read_back, VALUES_READ_BACK)?;
                ensure(S::version_of(command) <= S::VERSION, VERSIONS_ARE_SUPPORTED)?;
                findings.has_changed |= fingerprint(before) != fingerprint(after);
                index
            }
            Entry::Advance { index, .. } => index,
            Entry::Restored { .. } => return Ok(()),
        };
        let mut original = before.clone();
        let outcome = applied(&mut original, &entry);
        // If the snapshot is already broken before any deadline, don't blame the deadlines. The search
        // reports that case separately, with a clearer trace that shows the snapshot being restored.
        let is_restored = rebuilt(&original).is_some();
        let mut is_restored_later = true;
        let expiries = expired(original, index, |state| is_restored_later &= rebuilt(state).is_some());
        // Apply the entry to independently rebuilt copies of the state, which must all agree. If the state
        // cannot be rebuilt we skip this, because the search reports that when it restores a snapshot.
        for mut replica in (0..REPETITIONS).map_while(|_| rebuilt(before)) {
            ensure(applied(&mut replica, &entry) == outcome, DETERMINISTIC)?;
            ensure(expired(replica, index, |_| {}) == expiries, DEADLINES_ARE_DETERMINISTIC)?;
        }
        findings.queries.observe(before, &entry, index);
        ensure(is_restored_later || !is_restored, DEADLINES_SURVIVE_SNAPSHOTS)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let observed = [
            VALUES_READ_BACK,
            DEADLINES_ARE_DETERMINISTIC,
            DEADLINES_SURVIVE_SNAPSHOTS,
            VERSIONS_ARE_SUPPORTED,
        ];
        let mut all = Vec::from(observed.map(Property::<Self>::observed));
        all.push(Property::sometimes(CHANGES, |view| view.ghost.has_changed));
        all.push(Property::always(ANSWERS_AGREE, |view| view.ghost.queries.agree()));
        if has_answers::<S>() {
            all.push(Property::sometimes(ANSWER_CHANGES, |view| view.ghost.queries.has_changed()));
        }
        all
    }

    fn sampled(_rng: &mut Rng) -> (Self, Scope) {
        (Self::new(S::default(), Vec::new()), scope())
    }
}

/// Applies `entry`, and returns a hash of everything on which replicas must agree.
pub(super) fn applied<S: StateMachine<Command: Value, Response: Value> + Value>(
    state: &mut S,
    entry: &Entry<'_, S>,
) -> u64 {
    let mut response = None;
    match *entry {
        Entry::Command { index, command, .. } => response = Some(state.apply(index, command.clone())),
        Entry::Advance { index, elapsed } => state.advance(index, elapsed),
        Entry::Restored { from, to } => state.index_jumped(from, to),
    }
    let pages: Vec<_> = std::iter::from_fn(|| state.take_page()).collect();
    fingerprint(&(response, pages, state.digest(), state.next_deadline(), &*state))
}

/// Advances `state` to each of its next `FOLLOWED_DEADLINES` deadlines, and returns the hash from `applied`
/// for each. The search itself advances time too little to reach distant deadlines. `visit` receives the
/// state after each advance.
fn expired<S: StateMachine<Command: Value, Response: Value> + Value>(
    mut state: S,
    last: Index,
    mut visit: impl FnMut(&S),
) -> Vec<u64> {
    let advances = (1..=FOLLOWED_DEADLINES).map_while(|number| {
        let entry = Entry::Advance { index: Index(last.0 + number), elapsed: state.next_deadline()? };
        let hash = applied(&mut state, &entry);
        visit(&state);
        Some(hash)
    });
    advances.collect()
}

/// Rebuilds `state` from its snapshot, as another replica would. Returns `None` if that fails or gives a
/// different hash. A clone would not do, because it keeps the iteration order of a `HashMap` and so would
/// hide nondeterminism.
pub(super) fn rebuilt<S: StateMachine + Value>(state: &S) -> Option<S> {
    let mut replica = state.empty();
    replica.set_version(S::VERSION);
    for part in state.snapshot() {
        let bytes = S::ENCODING.encode(&part).ok()?;
        replica.restore(Encoding::decode(&bytes).ok()?);
    }
    (fingerprint(&replica) == fingerprint(state)).then_some(replica)
}

fn reads_back<T: Value + Serialize + DeserializeOwned>(encoding: Encoding, value: &T) -> bool {
    let Ok(bytes) = encoding.encode(value) else { return false };
    Encoding::decode::<T>(&bytes).is_ok_and(|copy| fingerprint(&copy) == fingerprint(value))
}
