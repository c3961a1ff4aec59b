//! Client sessions, which make a retried command run only once (Raft thesis, 6.3). `Sessions` wraps the
//! application's state machine, and is replicated with it.
//!
//! The limits of sessions are part of log entries, so replicas make the same decisions even if their
//! configurations differ.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::application::{Application, Retainable};
use super::applier::AppliedState;
use super::archive::Sealed;
use super::digest::ResponseHash;
use super::parts::Parts;
use super::session::Session;
use super::{ActiveLevel, Cause, CommandNumber, Encoded, Operation, Rules, SessionId, SessionLimits};
use crate::id::NodeId;
use crate::raft::{Chunk, Index};
use crate::versions::{CHECKS_LEVEL, SERVICE_LEVEL};

/// The replicated state: the application's state `S`, its version, and the sessions with their responses `R`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(crate) struct Sessions<S, R> {
    pub(super) application: S,
    pub(super) version: u32,
    pub(super) open: BTreeMap<SessionId, Session<R>>,
    pub(super) rules: Rules,
    /// See [`ActiveLevel::id_offset`].
    pub(super) id_offset: u64,
    /// The bytes of all retained responses.
    pub(super) bytes: u64,
    /// The hash of all responses since level 3 became active. `None` for a state on disk, whose responses are
    /// lost in a restart (see `disk/planner.rs`).
    #[cfg_attr(feature = "check", permute(skip))]
    pub(super) response_hash: Option<ResponseHash>,
    #[cfg_attr(feature = "check", permute(skip))]
    pub(super) sealed: Sealed,
    /// The archive pages that the application has just sealed, until `archive_pages` takes them.
    #[cfg_attr(feature = "check", permute(skip))]
    pub(super) new_pages: Vec<Arc<Chunk>>,
}

/// The result of an operation.
pub(crate) enum Outcome<R> {
    /// A command without a number has run.
    Written(R),
    /// The result of one attempt in a session.
    Attempted(CommandNumber, Result<R, Cause>),
    /// The session that was opened for the given node, or `None` if too many are open.
    Opened(NodeId, Option<SessionId>),
    /// The command cannot be decoded.
    Unreadable,
    /// The entry was not applied, because the application no longer implements the active version.
    Retired,
    /// The version or the rules were set.
    VersionSet,
    /// Log time has advanced. The flag says whether it has reached a deadline of the application.
    Advanced(bool),
    TakeDigest,
    /// The digest that the given leader computed at the given index.
    CompareDigest(NodeId, Index, u64),
    Nothing,
}

impl<S, R> Sessions<S, R> {
    pub(super) fn new(application: S) -> Self {
        Self {
            application,
            version: 0,
            open: BTreeMap::new(),
            rules: Rules::default(),
            id_offset: 0,
            bytes: 0,
            response_hash: Some(ResponseHash::EMPTY),
            sealed: Sealed::default(),
            new_pages: Vec::new(),
        }
    }
}

impl<S: Application> AppliedState for Sessions<S, S::Response> {
    type Command = Operation;
    type Response = Outcome<S::Response>;
    type Parts = Parts<S::Response, S::Parts>;

    fn apply(&mut self, index: Index, operation: Operation) -> Self::Response {
        match operation {
            Operation::Write { .. } | Operation::Advance { .. } if self.is_retired() => Outcome::Retired,
            Operation::Write { command, number: None } => {
                self.run(index, &command).map_or(Outcome::Unreadable, Outcome::Written)
            }
            Operation::Write { command, number: Some(number) } => self.attempt(index, &command, number),
            Operation::Open { node, limits } => Outcome::Opened(node, self.open_session(index, limits)),
            Operation::Close(session) => {
                self.close(session);
                Outcome::Nothing
            }
            Operation::Advance { elapsed_ms } => {
                self.open.retain(|_, session| session.survives(elapsed_ms));
                self.bytes = self.count_bytes();
                let elapsed = Duration::from_millis(elapsed_ms.into());
                let is_due = self.application.next_deadline().is_some_and(|left| left <= elapsed);
                self.application.advance(index, elapsed);
                self.take_pages();
                Outcome::Advanced(is_due)
            }
            Operation::SetVersion(version) => {
                self.set_version(version);
                Outcome::VersionSet
            }
            Operation::SetRules(rules) => {
                self.change_rules(rules);
                Outcome::VersionSet
            }
            Operation::Upgrade { rules, id_offset } => {
                // Only the first `Upgrade` sets the id offset. A leader that has not applied that entry yet
                // may propose a second one, with a different offset.
                if self.rules.level < 2 && rules.level >= 2 {
                    self.id_offset = ActiveLevel::new(rules.level, id_offset).id_offset;
                }
                self.change_rules(rules);
                Outcome::VersionSet
            }
            Operation::Release(session) => {
                self.open.entry(session).and_modify(Session::release);
                Outcome::Nothing
            }
            Operation::TakeDigest => Outcome::TakeDigest,
            Operation::CompareDigest { node, index, digest } => Outcome::CompareDigest(node, index, digest),
        }
    }

    fn parts(&self) -> Self::Parts {
        self.parts_with_sessions()
    }

    fn restore_part(&mut self, part: &[u8]) -> bool {
        self.add_part(part)
    }

    fn empty(&self) -> Self {
        let response_hash = self.response_hash.and(Some(ResponseHash::EMPTY));
        Self { response_hash, ..Self::new(self.application.empty()) }
    }

    fn is_copying_snapshot(&self) -> bool {
        self.application.is_copying_snapshot()
    }

    fn is_retired(&self) -> bool {
        self.version < self.application.constants().min_version
    }
}

impl<S: Application> Sessions<S, S::Response> {
    pub(super) fn set_version(&mut self, version: u32) {
        if version > self.version {
            self.version = version;
            // Never pass the application a version that it does not know. In that case the replica halts
            // right after this entry anyway, or before it applies anything under a retired version.
            if !self.is_retired() {
                self.application.set_version(version.min(self.application.constants().version));
            }
        }
    }

    /// `None` if the command cannot be decoded.
    fn run(&mut self, index: Index, command: &Encoded) -> Option<S::Response> {
        let response = self.application.apply(index, command)?;
        if self.rules.level >= CHECKS_LEVEL {
            self.response_hash = self.response_hash.map(|hash| hash.followed_by(response.outline()));
        }
        self.take_pages();
        Some(response)
    }

    pub(super) fn take_pages(&mut self) {
        while let Some(page) = self.application.take_page() {
            self.new_pages.push(self.sealed.push(page.into()));
        }
    }

    fn open_session(&mut self, index: Index, limits: SessionLimits) -> Option<SessionId> {
        if self.open.len() >= limits.max_sessions as usize {
            let released = self.open.iter().filter(|(_, session)| session.is_released);
            let (&longest_idle, _) = released.rev().max_by_key(|(_, session)| session.idle_ms)?;
            self.close(longest_idle);
        }
        let id = SessionId(index.0.saturating_add(self.id_offset));
        self.insert(id, Session::new(limits));
        Some(id)
    }

    pub(super) fn insert(&mut self, id: SessionId, session: Session<S::Response>) {
        self.close(id);
        self.open.insert(id, session);
    }

    fn close(&mut self, id: SessionId) {
        self.bytes = self.bytes.saturating_sub(self.open.remove(&id).map_or(0, |session| session.bytes));
    }

    /// Applies one attempt of a numbered command. The command does not run if the session shows that it has
    /// run before, or can no longer rule that out because the session is gone or the number was acknowledged.
    /// It does not run in a full session either.
    fn attempt(&mut self, index: Index, command: &Encoded, attempt: CommandNumber) -> Outcome<S::Response> {
        let refuse = |cause| Outcome::Attempted(attempt, Err(cause));
        let Some(session) = self.open.get_mut(&attempt.session) else { return refuse(Cause::SessionExpired) };
        (session.idle_ms, session.is_released) = (None, false);
        let freed = session.acknowledge(attempt.acknowledged);
        self.bytes = self.bytes.saturating_sub(freed);
        if let Some(retained) = session.responses.get(&attempt.number) {
            let Some((response, _)) = retained else { return refuse(Cause::ResponseNotRetained) };
            return Outcome::Attempted(attempt, Ok(response.clone()));
        }
        let Some(ahead) = attempt.number.checked_sub(session.acknowledged) else {
            return refuse(Cause::Acknowledged);
        };
        if ahead >= u64::from(session.limits.max_responses) {
            return refuse(Cause::SessionFull);
        }
        let Some(response) = self.run(index, command) else { return Outcome::Unreadable };
        self.record(attempt.session, attempt.number, Some(&response));
        Outcome::Attempted(attempt, Ok(response))
    }

    /// Records that a number has run, and retains its response if the limits allow it.
    pub(super) fn record(&mut self, id: SessionId, number: u64, response: Option<&S::Response>) {
        let Some(session) = self.open.get_mut(&id) else { return };
        let Rules { level, max_response_bytes, max_session_bytes } = self.rules;
        let retained = response.and_then(|response| {
            let size = response.measure(self.application.constants().encoding);
            let [own, all] = [session.bytes, self.bytes].map(|bytes| bytes.saturating_add(size.into()));
            if level > 0 && (own > max_session_bytes || all > max_response_bytes) {
                return None;
            }
            (session.bytes, self.bytes) = (own, all);
            Some((response.clone(), size))
        });
        session.responses.insert(number, retained);
    }

    fn change_rules(&mut self, rules: Rules) {
        let is_raised = rules.level > self.rules.level;
        self.set_rules(rules);
        if is_raised {
            self.announce_level();
        }
    }

    /// Passes the level and the id offset to the application, from level 2 on. A level that this release does
    /// not know is not passed on, because the replica is about to halt.
    pub(super) fn announce_level(&mut self) {
        if (2..=SERVICE_LEVEL).contains(&self.rules.level) {
            self.application.set_level(ActiveLevel::new(self.rules.level, self.id_offset));
        }
    }

    /// Adopts `rules`, unless that would lower the level. If the new limits are smaller, responses that we
    /// already keep are dropped to fit them.
    pub(super) fn set_rules(&mut self, rules: Rules) {
        if rules.level < self.rules.level.max(1) {
            return;
        }
        (self.rules, self.bytes) = (rules, 0);
        for session in self.open.values_mut() {
            session
                .shrink_to(rules.max_session_bytes.min(rules.max_response_bytes.saturating_sub(self.bytes)));
            self.bytes = self.bytes.saturating_add(session.bytes);
        }
    }

    pub(super) fn count_bytes(&self) -> u64 {
        self.open.values().map(|session| session.bytes).fold(0, u64::saturating_add)
    }
}
