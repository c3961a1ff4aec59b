//! The state machine of a data group. It wraps the application's state machine, and adds key ownership,
//! deduplication of retries, and the steps of a move.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use super::arrival::{Changes, convert};
use super::key::{Bytes, Span};
use super::keyed::measure_shard;
use super::member::{Member, Role, Values};
use super::sessions::Record;
use super::snapshot::{GroupPart, GroupSnapshot};
use super::{
    GroupAnswer, GroupCommand, GroupQuery, GroupResponse, Key, KeyRange, Keyed, Obstacle, Refusal, StepReply,
};
use crate::raft::Index;
use crate::replicated::application::Sequel;
use crate::replicated::codec::encoding_at;
use crate::replicated::{ActiveLevel, CommandNumber, PartOf, StateMachine};
use crate::versions::ARRIVAL_LEVEL;
use crate::wire::Encoding;

/// The state machine of a Raft group that owns shards of `S`.
///
/// It serves only the keys that it owns, runs each numbered command once, and takes part in one move at a time. A new group
/// owns nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Group<S> {
    pub(super) state: S,
    pub(super) member: Member,
}

impl<S: Keyed> Group<S> {
    /// A new group around an [empty](StateMachine::empty) state with arguments.
    pub fn new(state: S) -> Self {
        Self { state, member: Member::default() }
    }

    /// The application's state. During a move it contains keys that the group does not serve.
    pub const fn state(&self) -> &S {
        &self.state
    }

    /// The keys that the group owns, in ascending order. Adjacent shards form one range.
    pub fn owned(&self) -> impl Iterator<Item = &KeyRange> {
        self.member.owned.0.iter().map(|(_, range)| range)
    }

    /// Checks that the group would answer a query about `keys` now.
    ///
    /// # Errors
    /// [`Refusal::NoKey`], [`Refusal::Moved`] or [`Refusal::Paused`].
    pub fn serves(&self, keys: &[Key]) -> Result<(), Refusal> {
        self.member.check_serves(&Span::of(keys).ok_or(Refusal::NoKey)?)
    }

    fn write(
        &mut self,
        index: Index,
        command: S::Command,
        number: Option<CommandNumber>,
    ) -> Result<S::Response, Refusal> {
        let keys = S::command_keys(&command);
        let span = Span::of(&keys).ok_or(Refusal::NoKey)?;
        self.member.check_serves(&span)?;
        let slot = number.map(|number| (number.session, number.number));
        // If this is a retry of a command that has run, here or in a previous owner of its keys, return the
        // stored response instead of running it again.
        if let Some(slot) = slot
            && let Some(retained) = self.member.sessions.look_up(slot)?
        {
            return Encoding::decode(&retained.0).map_err(|_| Refusal::ResponseNotRetained);
        }
        self.member.admit(&keys, &span, slot)?;
        let response = self.state.apply(self.member.next_index(index), command);
        self.check_log_time();
        if let Some(number) = number {
            let encoded = encoding_at(S::ENCODING, self.member.level).encode(&response);
            let record = Record { key: span.first, response: encoded.ok().map(Bytes::from) };
            self.member.sessions.record(number, record, &self.member.head.limits);
        }
        Ok(response)
    }

    /// Blocks moves out of this group once the application has a deadline but does not implement
    /// `Keyed::expiring`. A move would otherwise lose that deadline.
    fn check_log_time(&mut self) {
        let obstacle = &mut self.member.head.obstacle;
        if obstacle.is_none() && self.state.next_deadline().is_some() {
            *obstacle = self.state.expiring(Duration::ZERO).is_none().then_some(Obstacle::LogTime);
        }
    }
}

impl<S: Keyed> StateMachine for Group<S> {
    type Command = GroupCommand<S::Command>;
    type Response = GroupResponse<S::Response>;
    type Query = GroupQuery<S::Query>;
    type Answer = GroupAnswer<S::Answer>;
    type Snapshot = GroupSnapshot<<S::Snapshot as IntoIterator>::IntoIter>;

    const VERSION: u32 = S::VERSION;
    const MIN_VERSION: u32 = S::MIN_VERSION;
    const ENCODING: Encoding = S::ENCODING;
    const APPLICATION: &'static str = S::APPLICATION;

    fn apply(&mut self, index: Index, command: Self::Command) -> Self::Response {
        match command {
            GroupCommand::Write { command, number } => {
                self.write(index, command, number).map_or_else(GroupResponse::Refused, GroupResponse::Written)
            }
            GroupCommand::Step(step) => {
                GroupResponse::Step(StepReply(self.member.step(step, &mut self.state)))
            }
            GroupCommand::SetLimits(limits) => {
                self.member.head.limits = limits;
                self.member.sessions.evict(&limits);
                GroupResponse::LimitsSet
            }
        }
    }

    fn query(&self, query: Self::Query) -> Self::Answer {
        match query {
            GroupQuery::Read(query) => match self.serves(&S::query_keys(&query)) {
                Ok(()) => GroupAnswer::Read(self.state.query(query)),
                Err(refusal) => GroupAnswer::Refused(refusal),
            },
            GroupQuery::Export(export) => {
                GroupAnswer::Step(StepReply(self.member.export(&export, &self.state)))
            }
            GroupQuery::Measure(ranges) => {
                let owned = ranges.iter().filter(|range| self.member.owned.covers(range));
                GroupAnswer::Measured(
                    owned.map(|range| (range.clone(), measure_shard(&self.state, range))).collect(),
                )
            }
            GroupQuery::Obstacle => GroupAnswer::Obstacle(self.member.head.obstacle),
            GroupQuery::Offer => GroupAnswer::Offer(self.member.offer()),
        }
    }

    fn snapshot(&self) -> Self::Snapshot {
        GroupSnapshot::new(&self.member, self.state.snapshot().into_iter())
    }

    fn restore(&mut self, part: GroupPart<PartOf<S>>) {
        if let Some(part) = part.restore(&mut self.member) {
            self.state.restore(part);
        }
    }

    fn empty(&self) -> Self {
        Self::new(self.state.empty())
    }

    fn advance(&mut self, index: Index, elapsed: Duration) {
        let has_arrival_rules = self.member.level >= ARRIVAL_LEVEL;
        if has_arrival_rules {
            self.member.park(&mut self.state, elapsed);
        }
        // An expiry changes keys just as a write does, so the source of a move must journal them. That
        // includes the time after it has stopped the range, because the last chunks are read then: if one of
        // them holds a key that an expiry has changed, the destination needs the expiry's other keys too.
        // Below `ARRIVAL_LEVEL`, a stopped source does not journal expiries.
        if let Role::Source(source) = &mut self.member.head.role
            && (has_arrival_rules || !source.is_stopped)
        {
            self.state.expiring(elapsed).iter().flatten().for_each(|key| source.note(key, None));
        }
        self.state.advance(self.member.next_index(index), elapsed);
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.state.next_deadline()
    }

    fn take_page(&mut self) -> Option<Vec<u8>> {
        self.state.take_page().inspect(|_| self.member.head.obstacle = Some(Obstacle::Archive))
    }

    fn set_version(&mut self, version: u32) {
        // Put the parked values (see `arrival.rs`) back into the state, so that the upgrade converts them
        // too. If one cannot be decoded, they all stay parked, and we halt at `Action::Serve`.
        self.member.unpark(&mut self.state);
        self.member.version = version;
        self.state.set_version(version);
    }

    fn set_level(&mut self, active: ActiveLevel) {
        self.member.level = active.level;
        self.member.lineage = Some(active.id_offset);
        self.state.set_level(active);
    }

    fn version_of(command: &Self::Command) -> u32 {
        if let GroupCommand::Write { command, .. } = command { S::version_of(command) } else { 0 }
    }

    fn is_keep_alive(command: &Self::Command) -> bool {
        matches!(command, GroupCommand::Write { command, .. } if S::is_keep_alive(command))
    }

    fn may_grow(command: &Self::Command) -> bool {
        match command {
            GroupCommand::Write { command, .. } => S::may_grow(command),
            GroupCommand::Step(step) => matches!(step.action, super::step::Action::Import(_)),
            GroupCommand::SetLimits(_) => false,
        }
    }

    fn index_jumped(&mut self, from: Index, to: Index) {
        let seen = self.member.head.index.max(from);
        self.member.head.index = Index(seen.0.saturating_add(to.0.saturating_sub(from.0)));
        self.state.index_jumped(seen, self.member.head.index);
    }

    fn digest(&self) -> Option<u64> {
        self.state.digest()
    }

    fn is_copying_snapshot(&self) -> bool {
        self.state.is_copying_snapshot()
    }

    fn take_sequel(&mut self) -> Option<Sequel> {
        self.member.findings.sequel.take()
    }
}

impl<S: Keyed> Values for S {
    fn encoded<'a>(
        &'a self,
        range: &'a KeyRange,
        level: u32,
    ) -> Box<dyn Iterator<Item = (Key, Option<Bytes>)> + 'a> {
        let encoding = encoding_at(S::ENCODING, level);
        Box::new(
            self.export(range).map(move |(key, value)| (key, encoding.encode(&value).ok().map(Bytes::from))),
        )
    }

    fn replace(&mut self, values: Vec<(Key, Option<Bytes>)>) -> bool {
        let decode = |value: Option<Bytes>| value.map(|value| Encoding::decode(&value.0)).transpose().ok();
        let values = values.into_iter().map(|(key, value)| Some((key, decode(value)?)));
        let Some(values) = values.collect::<Option<Vec<_>>>() else { return false };
        for (key, value) in values {
            match value {
                Some(value) => self.import(key, value),
                None => _ = self.drop_range(&KeyRange::only(key), 1),
            }
        }
        true
    }

    fn discard(&mut self, range: &KeyRange, limit: usize) -> usize {
        self.drop_range(range, limit)
    }

    fn converted(&self, values: Changes, from: u32, to: u32) -> Option<Changes> {
        convert(self, values, from, to)
    }

    fn min_version(&self) -> u32 {
        S::MIN_VERSION
    }
}
