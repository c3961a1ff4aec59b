//! The meaning of a log, as the documentation gives it. The reference has no snapshots and no running sums.

use std::collections::BTreeMap;

use quorate::raft::Index;
use quorate::replicated::{Cause, CommandNumber, Encoded, Operation, Rules, SessionId, SessionLimits};

use super::tally::{Command, Summary};
use crate::generated::inputs::record;

#[derive(Default)]
pub(super) struct Reference {
    pub(super) summary: Summary,
    pub(super) version: u32,
    pub(super) rules: Rules,
    pub(super) id_offset: u64,
    pub(super) sessions: BTreeMap<SessionId, Session>,
    /// The response of each command that has run, by its id.
    pub(super) responses: BTreeMap<u64, String>,
    pub(super) pages: Vec<String>,
}

pub(super) struct Session {
    limits: SessionLimits,
    /// The advances of log time since its last use.
    advances: Vec<u32>,
    pub(super) acknowledged: u64,
    /// The unacknowledged numbers that have run.
    responses: BTreeMap<u64, Option<String>>,
    is_released: bool,
}

#[derive(Debug, PartialEq)]
pub(super) enum Outcome {
    Written(String),
    Opened(SessionId),
    Failed(Cause),
    Done,
}

impl Reference {
    pub(super) fn apply(&mut self, index: Index, operation: &Operation) -> Outcome {
        record(operation);
        match *operation {
            Operation::Write { ref command, number: None } => {
                return Outcome::Written(self.run(index, command));
            }
            Operation::Write { ref command, number: Some(number) } => {
                return self.attempt(index, command, number).map_or_else(Outcome::Failed, Outcome::Written);
            }
            Operation::Open { limits, .. } => return self.open(index, limits),
            Operation::Close(id) => _ = self.sessions.remove(&id),
            Operation::Release(id) => _ = self.sessions.entry(id).and_modify(|it| it.is_released = true),
            Operation::Advance { elapsed_ms } => {
                self.summary.advance(super::ms(elapsed_ms.into()));
                self.sessions.values_mut().for_each(|session| session.advances.push(elapsed_ms));
                self.sessions.retain(|_, session| session.idle_ms() < Some(session.limits.timeout_ms));
            }
            Operation::SetVersion(version) => self.version = self.version.max(version),
            Operation::SetRules(rules) => self.set_rules(rules),
            Operation::Upgrade { rules, id_offset } => {
                if self.rules.level < 2 {
                    self.id_offset = id_offset;
                }
                self.set_rules(rules);
            }
            _ => {}
        }
        Outcome::Done
    }

    pub(super) fn response_bytes(&self) -> u64 {
        self.sessions.values().map(Session::bytes).sum()
    }

    fn run(&mut self, index: Index, command: &Encoded) -> String {
        let command: Command = command.decode().unwrap();
        let response = self.summary.write(index, &command);
        assert_eq!(self.responses.insert(command.id, response.clone()), None, "{command:?} runs twice");
        self.pages.extend(command.seals.then(|| response.clone()));
        response
    }

    fn attempt(&mut self, index: Index, command: &Encoded, attempt: CommandNumber) -> Result<String, Cause> {
        let session = self.sessions.get_mut(&attempt.session).ok_or(Cause::SessionExpired)?;
        session.advances.clear();
        session.is_released = false;
        session.acknowledged = session.acknowledged.max(attempt.acknowledged);
        session.responses.retain(|number, _| *number >= session.acknowledged);
        if attempt.number < session.acknowledged {
            return Err(Cause::Acknowledged);
        }
        if attempt.number >= session.acknowledged + u64::from(session.limits.max_responses) {
            return Err(Cause::SessionFull);
        }
        if let Some(earlier) = session.responses.get(&attempt.number) {
            return earlier.clone().ok_or(Cause::ResponseNotRetained);
        }

        let response = self.run(index, command);
        let fits_all = self.response_bytes() + size(&response) <= self.rules.max_response_bytes;
        let session = self.sessions.get_mut(&attempt.session).unwrap();
        let fits_session = session.bytes() + size(&response) <= self.rules.max_session_bytes;
        let is_retained = self.rules.level == 0 || (fits_all && fits_session);
        session.responses.insert(attempt.number, is_retained.then(|| response.clone()));
        Ok(response)
    }

    fn open(&mut self, index: Index, limits: SessionLimits) -> Outcome {
        if self.sessions.len() >= limits.max_sessions as usize {
            let released = self.sessions.iter().filter(|(_, session)| session.is_released);
            let longest_idle = released.map(|(id, it)| (std::cmp::Reverse(it.idle_ms()), *id)).min();
            let Some((_, replaced)) = longest_idle else { return Outcome::Failed(Cause::TooManySessions) };
            self.sessions.remove(&replaced);
        }
        let id = SessionId(index.0 + self.id_offset);
        let responses = BTreeMap::new();
        let session =
            Session { limits, advances: Vec::new(), acknowledged: 0, responses, is_released: false };
        self.sessions.insert(id, session);
        Outcome::Opened(id)
    }

    /// Under lower limits, the oldest sessions retain their newest responses.
    fn set_rules(&mut self, rules: Rules) {
        if rules.level < self.rules.level {
            return;
        }
        self.rules = rules;
        let mut room = rules.max_response_bytes;
        for session in self.sessions.values_mut() {
            while session.bytes() > room.min(rules.max_session_bytes) {
                session.responses.values_mut().find_map(Option::take);
            }
            room -= session.bytes();
        }
    }
}

impl Session {
    /// The first advance may have begun before the last use.
    fn idle_ms(&self) -> Option<u32> {
        self.advances.split_first().map(|(_, later)| later.iter().sum())
    }

    fn bytes(&self) -> u64 {
        self.responses.values().flatten().map(|response| size(response)).sum()
    }
}

/// A short text has one byte for its length.
const fn size(response: &str) -> u64 {
    1 + response.len() as u64
}
