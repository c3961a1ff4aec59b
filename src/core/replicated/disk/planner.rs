//! Cuts committed entries into batches for the database, and filters out the commands that must not run, such
//! as retries.
//!
//! The replica's sessions see an entry only after the database has applied it, which is too late to
//! deduplicate it. So the planner keeps its own copy of the sessions, without responses, one batch ahead.
//! Both copies make the same decisions, because whether a command runs never depends on a response.

use alloc::vec::Vec;
use core::mem::{replace, take};

use super::{EncodedBatch, Response, Stamp};
use crate::id::ClusterId;
use crate::machine::Never;
use crate::raft::{Entries, Entry, EntryPayload, Index, Position};
use crate::replicated::applier::AppliedState;
use crate::replicated::backlog::Backlog;
use crate::replicated::digest::ResponseHash;
use crate::replicated::session::Session;
use crate::replicated::sessions::{Outcome, Sessions};
use crate::replicated::{Halt, Operation, StateMachine};

/// A batch ends with the entry that reaches one of these limits.
pub(in crate::replicated) const BATCH_ENTRIES: usize = 1024;
pub(in crate::replicated) const BATCH_BYTES: u64 = 1 << 20;

/// A stand-in state machine that only records that `apply` was called, so that we learn whether the sessions
/// let a command run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Witness(bool);

impl StateMachine for Witness {
    type Command = Response;
    type Response = ();
    type Query = ();
    type Answer = ();
    type Snapshot = [Never; 0];

    const VERSION: u32 = u32::MAX;

    fn apply(&mut self, _: Index, _: Response) {
        self.0 = true;
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> [Never; 0] {
        []
    }

    fn restore(&mut self, part: Never) {
        match part {}
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::replicated) struct Planner {
    sessions: Sessions<Witness, ()>,
    /// The last entry in a plan.
    pub(in crate::replicated) last: Position,
}

/// The database that a batch is planned for.
#[derive(Clone, Copy)]
pub(in crate::replicated) struct Target {
    pub(in crate::replicated) cluster: ClusterId,
    pub(in crate::replicated) identity: Option<u64>,
    /// The last entry in its data.
    pub(in crate::replicated) stamped: Position,
    /// Whether it computes a digest at the next entry that asks for one.
    pub(in crate::replicated) takes_digest: bool,
}

/// The entries of a batch, as the replica will apply them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::replicated) struct Plan {
    /// The entries, with each command replaced by an empty `Response` until `with_responses` fills in the
    /// real one.
    entries: Vec<Entry<Operation>>,
    /// The positions in `entries` of the commands that go to the database.
    runs: Vec<usize>,
    /// How many of the first entries the database has applied already.
    old: usize,
    /// The size of the entries in the log.
    pub(super) bytes: u64,
    /// The stamp after the batch. `None` if the database has all of these entries already.
    pub(super) stamp: Option<Stamp>,
    pub(super) wants_digest: bool,
}

impl Planner {
    /// Continues after `last`, which is the last entry in `sessions`.
    pub(in crate::replicated) fn after<S, R>(sessions: &Sessions<S, R>, last: Position) -> Self {
        let without_responses = |session: &Session<R>| Session {
            idle_ms: session.idle_ms,
            acknowledged: session.acknowledged,
            responses: session.responses.keys().map(|number| (*number, None)).collect(),
            is_released: session.is_released,
            ..Session::new(session.limits)
        };
        let sessions = Sessions {
            version: sessions.version,
            open: sessions.open.iter().map(|(id, session)| (*id, without_responses(session))).collect(),
            rules: sessions.rules,
            id_offset: sessions.id_offset,
            response_hash: None,
            ..Sessions::new(Witness::default())
        };
        Self { sessions, last }
    }

    pub(in crate::replicated) const fn version(&self) -> u32 {
        self.sessions.version
    }

    pub(in crate::replicated) const fn level(&self) -> u32 {
        self.sessions.rules.level
    }

    /// Takes the next entries from `queue`. Returns their plan, and the batch for the database unless it has
    /// applied all of them already.
    pub(in crate::replicated) fn plan(
        &mut self,
        queue: &mut Backlog<Operation>,
        target: Target,
    ) -> Result<(Plan, Option<EncodedBatch>), Halt> {
        let version = self.version();
        let level = self.level();
        let missing = Response::default().to_command();
        let mut plan = Plan::default();
        let mut commands = Vec::new();
        let mut has_ended = false;
        while !has_ended && let Some((term, mut operation, bytes)) = queue.pop() {
            let index = Index(self.last.index.0.saturating_add(1));
            self.last = Position { term, index };
            // If the committed entry at the database's stamp has a different term, the database belongs to
            // another history. We can check that only now, because until its commit our log may have had an
            // obsolete entry at this index.
            if index == target.stamped.index && term != target.stamped.term {
                return Err(Halt::StateAhead(index));
            }
            let is_new = index > target.stamped.index;
            plan.old += usize::from(!is_new);

            // Pass every entry through the sessions, even if the database has it already. After a restart,
            // the sessions are only as recent as the snapshot.
            let command = match &mut operation {
                Some(Operation::Write { command, .. }) => Some(replace(command, missing.clone())),
                _ => None,
            };
            let outcome = operation.clone().map(|operation| self.sessions.apply(index, operation));
            let has_run = take(&mut self.sessions.application.0);
            if let Some(command) = command.filter(|_| has_run && is_new) {
                commands.push((index, command));
                plan.runs.push(plan.entries.len());
            }
            plan.entries
                .push(Entry { term, payload: operation.map_or(EntryPayload::Noop, EntryPayload::Command) });
            plan.bytes = plan.bytes.saturating_add(bytes);

            // End the batch at a change of version or level, because a batch has only one of each. If a
            // digest is due, end it at a `TakeDigest` too, because the database hashes its state after the
            // whole batch.
            plan.wants_digest = matches!(outcome, Some(Outcome::TakeDigest)) && is_new && target.takes_digest;
            has_ended = plan.wants_digest
                || matches!(outcome, Some(Outcome::VersionSet))
                || plan.entries.len() >= BATCH_ENTRIES
                || plan.bytes >= BATCH_BYTES;
        }
        let Target { cluster, identity, stamped, .. } = target;
        let stamp = Stamp { cluster, identity, last: self.last, version: self.version() };
        plan.stamp = (self.last.index > stamped.index).then_some(stamp);
        let wants_digest = plan.wants_digest;
        let batch = plan.stamp.map(|stamp| EncodedBatch { commands, version, level, stamp, wants_digest });
        Ok((plan, batch))
    }
}

impl Plan {
    /// Adds the `responses` to `recent`, the hash of those since the last `TakeDigest`. If the plan contains
    /// that operation, returns the hash up to its last occurrence.
    ///
    /// A hash of all responses would not survive a restart, because the database does not repeat the commands
    /// that it has applied. `recent` is `None` if we have missed a response in that way.
    pub(super) fn hash_responses(
        &self,
        responses: &[(Response, ResponseHash)],
        recent: &mut Option<ResponseHash>,
    ) -> Option<ResponseHash> {
        let mut runs = self.runs.iter().zip(responses).peekable();
        let mut finished = None;
        for (offset, entry) in self.entries.iter().enumerate() {
            if let Some((_, (_, next))) = runs.next_if(|(run, _)| **run == offset) {
                *recent = recent.map(|hash| hash.followed_by(*next));
            } else if offset < self.old && matches!(entry.command(), Some(Operation::Write { .. })) {
                *recent = None;
            } else if entry.command() == Some(&Operation::TakeDigest) {
                finished = recent.replace(ResponseHash::EMPTY);
            }
        }
        finished
    }

    /// The entries for the replica. `None` unless there is one response for each command of the batch.
    pub(super) fn with_responses(
        mut self,
        responses: &[(Response, ResponseHash)],
    ) -> Option<Entries<Operation>> {
        if responses.len() != self.runs.len() {
            return None;
        }
        for (offset, (response, _)) in self.runs.iter().zip(responses) {
            if let EntryPayload::Command(Operation::Write { command, .. }) =
                &mut self.entries.get_mut(*offset)?.payload
            {
                *command = response.to_command();
            }
        }
        Some(self.entries.into_iter().collect())
    }
}
