//! `Hosted`, the `StateMachine` that runs inside a simulated Raft replica. It wraps the type-erased state of
//! any model, and passes commands and responses as bytes.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use quorate::raft::Index;
use quorate::replicated::StateMachine;
use serde::{Deserialize, Serialize};

use super::erased::{Erased, Ignored};
use super::log::{Checked, Log};
use super::typed::{Change, Definition, Image, Stage};
use super::{REPLICAS_AGREE, SNAPSHOTS_PRESERVE_BEHAVIOUR};
use crate::hash::fingerprint;
use crate::spec::ensure;

/// How many recent entries `Content::journal` keeps. It must exceed the number that a replica applies in one
/// step, so that `Observer::follow` sees every entry.
const JOURNAL_ENTRIES: usize = 128;

/// Wraps a model's state for a replica. The `None` exists only because `StateMachine` requires [`Default`].
/// Our replicas are created from a prototype state, so they never use it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Hosted(pub(super) Option<Content>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Content {
    definition: Ignored<Definition>,
    state: Erased,
    pub(super) progress: Progress,
    /// The numbers of the calls that have been applied. The simulated network duplicates messages, so we use
    /// this to apply each write at most once.
    calls: Ignored<BTreeSet<u64>>,
    /// The most recent entries, each with the state after it and the running digest up to it.
    /// `Observer::follow` reads them.
    journal: Ignored<VecDeque<Arc<(Change, Erased, u64)>>>,
}

/// The number of entries that a state has applied, and a hash of all their results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) entries: usize,
    digest: u64,
}

impl Hosted {
    pub(super) fn new(definition: &Ignored<Definition>) -> Self {
        Self(Some(Content {
            definition: definition.clone(),
            state: Log::prepared(definition).0.state,
            progress: Progress::default(),
            calls: Ignored::default(),
            journal: Ignored::default(),
        }))
    }
}

impl Content {
    /// Converts a Raft log index into the index that the model sees. The model's `prepared` commands take the
    /// first indices without being in the Raft log.
    fn shifted(&self, index: Index) -> Index {
        Index(index.0 + self.definition.prepared.len() as u64)
    }

    fn record(&mut self, change: Change, state: Erased) {
        let digest = fingerprint(&(self.progress.digest, &change, self.definition.code.surface(&state)));
        self.progress = Progress { entries: self.progress.entries + 1, digest };
        let journal = Arc::make_mut(&mut self.journal.0);
        journal.drain(..journal.len().saturating_sub(JOURNAL_ENTRIES));
        journal.push_back(Arc::new((change, state.clone(), digest)));
        self.state = state;
    }
}

/// The methods may panic, because the checker reports a panic in a step as a violation.
#[allow(clippy::expect_used, reason = "see above")]
impl StateMachine for Hosted {
    type Command = (u64, Vec<u8>);
    /// `None` for a duplicate of a call that was already applied.
    type Response = Option<Vec<u8>>;
    type Query = Erased;
    type Answer = Option<Erased>;
    type Snapshot = Option<(Progress, BTreeSet<u64>, Image)>;

    fn apply(&mut self, index: Index, (call, bytes): Self::Command) -> Self::Response {
        let content = self.0.as_mut()?;
        Arc::make_mut(&mut content.calls.0).insert(call).then_some(())?;
        let (code, index) = (content.definition.code, content.shifted(index));
        let command = code.decode_command(&bytes).expect("a command reads back as written");
        let (state, response) = code.apply(&content.state, index, &command);
        content.record(Change::Command { index, command, response: response.clone() }, state);
        Some(code.encode(&Stage::Written(response)).expect("a response reads back as written"))
    }

    fn advance(&mut self, index: Index, elapsed: Duration) {
        let Some(content) = &mut self.0 else { return };
        let index = content.shifted(index);
        let state = content.definition.code.advance(&content.state, index, elapsed);
        content.record(Change::Advance { index, elapsed }, state);
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.0.as_ref().and_then(|content| content.definition.code.next_deadline(&content.state))
    }

    fn empty(&self) -> Self {
        Self(self.0.as_ref().and_then(|content| Self::new(&content.definition).0))
    }

    fn query(&self, query: Erased) -> Option<Erased> {
        self.0.as_ref().map(|content| content.definition.code.query(&content.state, &query))
    }

    fn snapshot(&self) -> Self::Snapshot {
        let content = self.0.as_ref()?;
        let image = content.definition.code.snapshot(&content.state).expect(SNAPSHOTS_PRESERVE_BEHAVIOUR);
        Some((content.progress, BTreeSet::clone(&content.calls), image))
    }

    fn restore(&mut self, (progress, calls, image): (Progress, BTreeSet<u64>, Image)) {
        let Some(content) = &mut self.0 else { return };
        let Definition { code, empty, .. } = &*content.definition;
        content.state = code.restore(empty, &image).expect(SNAPSHOTS_PRESERVE_BEHAVIOUR);
        (content.progress, content.calls) = (progress, Ignored(Arc::new(calls)));
    }
}

/// The ghost state of a simulation. It follows the log as far as the most advanced replica has applied it, so
/// that `Model::observe` sees each entry exactly once.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Observer {
    pub(super) state: Erased,
    pub(super) ghost: Erased,
    /// `digests[n]` is the running digest that every replica must have after `n` entries.
    digests: Ignored<Vec<u64>>,
    pub(super) entries: usize,
}

impl Observer {
    pub(super) fn new(definition: &Definition) -> Self {
        let Log { state, ghost, .. } = Log::prepared(definition).0;
        Self { state, ghost, digests: Ignored(Arc::new(vec![0])), entries: 0 }
    }

    /// Passes the entries that `replica` is the first to apply to `Model::observe`. Also checks that the
    /// replica's digest matches the one that other replicas had at the same position.
    pub(super) fn follow(&mut self, replica: &Content) -> Checked {
        let new = replica.progress.entries.saturating_sub(self.entries);
        let known = replica.journal.len().checked_sub(new).ok_or(REPLICAS_AGREE)?;
        for entry in replica.journal.range(known..) {
            let ((change, state, digest), code) = (&**entry, replica.definition.code);
            let previous = self.digests.last().copied().unwrap_or(0);
            ensure(*digest == fingerprint(&(previous, change, code.surface(state))), REPLICAS_AGREE)?;
            self.ghost = code.observe(&self.ghost, [&self.state, state], change)?;
            (self.state, self.entries) = (state.clone(), self.entries + 1);
            Arc::make_mut(&mut self.digests.0).push(*digest);
        }
        ensure(self.digests.get(replica.progress.entries) == Some(&replica.progress.digest), REPLICAS_AGREE)
    }
}
