//! Generates Raft nodes and inputs from arbitrary bytes, for fuzzing. A node is built by recovering from a
//! generated disk and then stepping it with generated inputs, so its state is always a reachable one.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use arbitrary::{Arbitrary, Result, Unstructured};

use super::{
    BatchId, CHUNKS, Cell, Chunk, Config, Entries, Entry, EntryPayload, HARD_STATE, INCARNATION, Index, LOG,
    Member, MemberChange, MemberInfo, Membership, Message, Outcome, PROMISE, Payload, Position, Raft,
    Request, Role, SentChunk, SnapshotInfo, StoreId, Term, Timer,
};
use crate::Run;
use crate::durable::{Image, Record, Recover};
use crate::id::{ClusterId, NodeId, RequestId};
use crate::machine::{Context, EffectOf, Input, InputOf, Machine};
use crate::time::{Delay, Time};

/// The most inputs that an arbitrary node has processed.
const MAX_STEPS: usize = 32;
/// The most entries on an arbitrary disk.
const MAX_ENTRIES: usize = 6;

/// The durable state of a Raft node.
type ImageOf<C> = Image<Cell, Entry<C>>;

impl Member {
    /// One node of a small cluster with small limits.
    ///
    /// # Errors
    /// Only if `u` runs out of bytes.
    pub fn arbitrary_small(u: &mut Unstructured<'_>) -> Result<Self> {
        let voters = u.int_in_range(1..=5)?;
        let mut config = Config::new(ClusterId(u.int_in_range(0..=1)?), (1..=voters).map(NodeId));
        config.election_timeout = Delay::exactly(Duration::from_millis(u64::from(u.arbitrary::<u8>()?) + 1));
        config.heartbeat_interval = Duration::ZERO;
        (config.pre_vote, config.check_quorum, config.eager_commit) = u.arbitrary()?;
        let limits = [
            &mut config.max_command_bytes,
            &mut config.max_append_bytes,
            &mut config.max_append_entries,
            &mut config.max_inflight_messages,
            &mut config.max_inflight_bytes,
            &mut config.max_uncommitted_entries,
            &mut config.max_uncommitted_bytes,
            &mut config.max_cached_entries,
            &mut config.max_cached_bytes,
        ];
        for limit in limits {
            let small = u.int_in_range(0..=12)?;
            // Usually pick a small limit, so that short runs reach it. Sometimes keep the large default.
            *limit = if small == 0 { *limit } else { small };
        }
        // Derive the remaining settings from the ones above. Reading more fuzzer bytes here would change the
        // meaning of every input in the existing corpus.
        config.max_gathered_entries = config.max_append_entries;
        config.max_chunk_bytes = config.max_append_bytes;
        config.trailing_entries = config.max_append_entries as u64 % 3;
        config.max_pending_reads = config.max_uncommitted_entries;
        if config.max_inflight_messages % 2 == 1 {
            config.lease = config.election_timeout.min;
            config.max_clock_error = config.lease / 4;
        }
        Ok(Self { me: NodeId(u.int_in_range(1..=voters)?), config: Arc::new(config) })
    }

    /// A disk that this member may have written, and the index up to which the log was applied.
    ///
    /// # Errors
    /// Only if `u` runs out of bytes.
    pub fn arbitrary_disk<'a, C: Payload + Arbitrary<'a>>(
        &self,
        u: &mut Unstructured<'a>,
    ) -> Result<(ImageOf<C>, u64)> {
        let mut disk = Image::default();
        if u.ratio(1, 4)? {
            return Ok((disk, 0));
        }
        let mut terms: Vec<u64> = Vec::new();
        for _ in 0..u.int_in_range(0..=MAX_ENTRIES)? {
            let before = terms.last().copied().unwrap_or(1);
            terms.push(before.saturating_add(u.int_in_range(0..=2)?));
        }
        let last = terms.last().copied().unwrap_or(0);
        let beyond = if u.ratio(1, 16)? { u64::MAX } else { u.int_in_range(0..=2)? };
        let vote = u.arbitrary::<bool>()?.then(|| self.any_voter(u)).transpose()?;
        let hard_state = Cell::HardState { term: Term(last.saturating_add(beyond)), vote };
        let applied = u.int_in_range(0..=terms.len() as u64)?;
        let mut records = Vec::from(self.registered_records());
        records.push(Record::Put { cell: HARD_STATE, value: hard_state });
        for (index, term) in (1..).zip(terms) {
            let is_command = u.arbitrary::<u32>()? >= 1 << 31;
            let payload = if is_command { EntryPayload::Command(u.arbitrary()?) } else { EntryPayload::Noop };
            let entry = Entry { term: Term(term), payload };
            records.push(Record::append(LOG, index, entry));
        }
        // Applying cannot fail, because the entries were generated with consecutive indices.
        let _ = records.into_iter().try_for_each(|record| disk.apply(record));
        Ok((disk, applied))
    }

    fn any_voter(&self, u: &mut Unstructured<'_>) -> Result<NodeId> {
        u.choose(&self.config.voters).copied()
    }
}

/// Generates only valid memberships. If the generated list is invalid, falls back to a single voter.
impl<'a> Arbitrary<'a> for Membership {
    fn arbitrary(u: &mut Unstructured<'a>) -> Result<Self> {
        let mut members: Vec<MemberInfo> = u.arbitrary()?;
        members.sort_unstable();
        members.dedup_by_key(|member| member.node);
        Self::try_from(members).or_else(|_| Ok(Self::of_voters(&[NodeId(u.int_in_range(1..=3)?)])))
    }
}

impl<'a, C: Payload + Arbitrary<'a>> Arbitrary<'a> for Raft<C> {
    fn arbitrary(u: &mut Unstructured<'a>) -> Result<Self> {
        let member = Member::arbitrary_small(u)?;
        let (disk, applied) = member.arbitrary_disk(u)?;
        let Ok(mut raft) = Self::recover(member, &disk, applied) else {
            return Err(arbitrary::Error::IncorrectFormat);
        };
        raft.step(Input::Start, &mut DiscardEffects);
        for _ in 0..u.int_in_range(0..=MAX_STEPS)? {
            let input = raft.arbitrary_input(u)?;
            raft.step(input, &mut DiscardEffects);
        }
        Ok(raft)
    }
}

/// Discards all effects.
struct DiscardEffects;

impl<C: Payload> Context<Raft<C>> for DiscardEffects {
    fn now(&self) -> Time {
        Time::ZERO
    }

    fn choose(&mut self, _upto: u32) -> u32 {
        0
    }

    fn emit(&mut self, _effect: EffectOf<Raft<C>>) {}
}

impl<C: Payload> Raft<C> {
    /// An input that is likely to matter to this node: it uses the node's peers, terms and indices, their neighbours
    /// and the ends of their ranges. Any other input is possible too.
    ///
    /// # Errors
    /// Only if `u` runs out of bytes.
    pub fn arbitrary_input<'a>(&self, u: &mut Unstructured<'a>) -> Result<InputOf<Self>>
    where
        C: Arbitrary<'a>,
    {
        Ok(match u.int_in_range(0..=15)? {
            0 => self.any_rare_input(u)?,
            1 => self.any_leadership_input(u)?,
            2 => Input::Timer(Timer::Election),
            3 => Input::Timer(if u.arbitrary()? { Timer::Heartbeat } else { Timer::Probe }),
            4 | 5 => {
                Input::Request(Request::Propose { id: RequestId(u.arbitrary()?), commands: u.arbitrary()? })
            }
            6 | 7 => {
                let log = if u.ratio(1, 8)? { u.arbitrary()? } else { LOG };
                Input::Loaded { log, from: self.any_index(u)?.0, entries: self.any_entries(u)?.to_vec() }
            }
            _ => {
                let from = self.any_node(u)?;
                Input::Message { from, message: self.any_message(from, u)? }
            }
        })
    }

    /// An input about reads, leases or transfers, or a start.
    fn any_leadership_input(&self, u: &mut Unstructured<'_>) -> Result<InputOf<Self>> {
        let (id, from, term) = (RequestId(u.int_in_range(0..=255)?), self.any_node(u)?, self.any_term(u)?);
        let batch = BatchId { number: any_near(u, self.reads.forwarded.number)?, ..self.reads.forwarded };
        let received = |message| Input::Message { from, message };
        Ok(match u.int_in_range(0..=9)? {
            0 => Input::Start,
            1 => Input::Timer(*u.choose(&[Timer::Read, Timer::Transfer, Timer::Delivery])?),
            2 => Input::Request(Request::TransferLeadership { id, to: from }),
            3 => received(Message::TimeoutNow { term }),
            4 => received(Message::ReadIndex { term, batch }),
            5 => received(Message::ReadIndexReply { term, batch, index: self.any_index(u)? }),
            6 => {
                let cell = *u.choose(&[INCARNATION, PROMISE])?;
                Input::Message { from: self.me, message: Message::Persisted { cell } }
            }
            _ => Input::Request(Request::Read { id }),
        })
    }

    /// A request about snapshots, a chunk that was read from disk, or any input.
    fn any_rare_input<'a>(&self, u: &mut Unstructured<'a>) -> Result<InputOf<Self>>
    where
        C: Arbitrary<'a>,
    {
        Ok(match u.int_in_range(0..=7)? {
            0..=3 => Input::Request(self.any_snapshot_request(u)?),
            4 => Input::Request(Request::Restored { index: self.any_index(u)? }),
            5 => {
                let chunk = Chunk { hash: u.arbitrary()?, data: u.arbitrary()? };
                let entry = Entry { term: Term(0), payload: EntryPayload::Chunk(Arc::new(chunk)) };
                Input::Loaded {
                    log: *u.choose(&CHUNKS)?,
                    from: u.int_in_range(0..=3)?,
                    entries: [entry].into(),
                }
            }
            6 => {
                let changes = (0..u.int_in_range(1..=3)?).map(|_| self.any_member_change(u));
                let changes = changes.collect::<Result<_>>()?;
                Input::Request(Request::ChangeMembers { id: RequestId(u.arbitrary()?), changes })
            }
            _ => u.arbitrary()?,
        })
    }

    /// A change of one of a few nodes, mostly with the store that the node has.
    fn any_member_change(&self, u: &mut Unstructured<'_>) -> Result<MemberChange> {
        let node = NodeId(u.int_in_range(1..=6)?);
        let other = u.int_in_range(0..=6)?;
        Ok(match u.int_in_range(0..=4)? {
            0 => {
                let store = if other == 0 { u.arbitrary()? } else { self.store_of_member(node) };
                MemberChange::Add { node, store, address: Run::EMPTY }
            }
            1 => MemberChange::Promote { node, replaces: (other > 0).then_some(NodeId(other)) },
            2 => MemberChange::Demote { node },
            3 => MemberChange::Remove { node },
            _ => MemberChange::Move { node, address: Run::one(0) },
        })
    }

    /// A request to save or to read a chunk of a snapshot. Most snapshots have one or two chunks.
    fn any_snapshot_request<'a>(&self, u: &mut Unstructured<'a>) -> Result<Request<C>> {
        let (id, chunk) = (RequestId(u.arbitrary()?), u.int_in_range(0..=2)?);
        let index = if u.ratio(1, 8)? { self.any_index(u)? } else { self.applying };
        Ok(if u.ratio(1, 3)? {
            let latest = self.snapshot().map_or(index, |snapshot| snapshot.last.index);
            Request::ReadSnapshot { id, index: latest, chunk }
        } else {
            Request::SaveSnapshot { id, index, chunk, data: u.arbitrary()?, is_last: u.arbitrary()? }
        })
    }

    /// Generates a snapshot chunk. The few choices of size, hash and number make it likely that the chunk
    /// starts or continues a transfer.
    fn any_sent_chunk(&self, u: &mut Unstructured<'_>) -> Result<SentChunk> {
        let snapshot = SnapshotInfo {
            last: self.any_position(u)?,
            chunks: u.int_in_range(0..=2)?,
            hash: if u.arbitrary()? { super::snapshot::hash_of(&[0]) } else { u.arbitrary()? },
        };
        let data = if u.ratio(1, 4)? { None } else { Some(Run::one(0)) };
        Ok(SentChunk { snapshot, number: u.int_in_range(0..=2)?, data, members: None })
    }

    /// A message of `from`, mostly in the first replication session and from the recorded store.
    fn any_message<'a>(&self, from: NodeId, u: &mut Unstructured<'a>) -> Result<Message<C>>
    where
        C: Arbitrary<'a>,
    {
        let term = self.any_term(u)?;
        let session = u64::from(u.ratio(1, 16)?);
        let store = if u.ratio(1, 32)? { u.arbitrary()? } else { self.store_of_member(from) };
        // Registration messages use the store ids 0 and 1, so that they often match. A node generates the id
        // 0 for itself if all its random choices are 0, as in `DiscardEffects`.
        let new_store = |u: &mut Unstructured<'_>| Ok(StoreId(u.int_in_range(0..=1)?));
        Ok(match u.int_in_range(0..=15)? {
            0 => Message::PreVote { term, last: self.any_position(u)? },
            1 => Message::PreVoteReply { term, granted: u.arbitrary()? },
            2 => Message::RequestVote { term, last: self.any_position(u)?, transfer: u.arbitrary()? },
            3 => Message::RequestVoteReply { term, granted: u.arbitrary()?, store },
            4 | 5 => {
                let outcome = match u.int_in_range(0..=4)? {
                    0 => Outcome::Stale,
                    1 => Outcome::Conflict { at: self.any_index(u)?, hint: self.any_position(u)? },
                    2 => Outcome::Lost { hint: self.any_position(u)? },
                    _ => Outcome::Matched(self.any_index(u)?),
                };
                Message::AppendEntriesReply { term, session, store, outcome }
            }
            6 => Message::Commit { term, committed: self.any_position(u)? },
            7 => Message::Heartbeat {
                term,
                session,
                round: u.arbitrary()?,
                acknowledged: self.any_position(u)?,
                commit: self.any_index(u)?,
            },
            8 => {
                let round =
                    any_near(u, if let Role::Leader(leader) = &self.role { leader.round } else { 0 })?;
                let promise = *u.choose(&[Duration::ZERO, self.config.lease, Duration::MAX])?;
                Message::HeartbeatReply { term, store, round, promise, priority: u.ratio(1, 8)?.into() }
            }
            10 => Message::InstallSnapshot { term, session, chunk: Box::new(self.any_sent_chunk(u)?) },
            12 => {
                let (last, next) = (self.any_index(u)?, u.int_in_range(0..=2)?);
                let outcome = Outcome::Chunk { last, next, missing: u.arbitrary()? };
                Message::AppendEntriesReply { term, session, store, outcome }
            }
            9 => {
                let store = new_store(u)?;
                let receiver = (store.0 % 2 == 0).then(|| self.own_store());
                Message::Register { store, receiver, voters: self.config.voters.clone() }
            }
            11 => {
                let rejected = if u.ratio(1, 8)? { u.arbitrary()? } else { None };
                Message::RegisterReply { store: new_store(u)?, by: new_store(u)?, rejected }
            }
            _ => Message::AppendEntries {
                term,
                session,
                prev: self.any_position(u)?,
                entries: self.any_entries(u)?,
                commit: self.any_index(u)?,
            },
        })
    }

    /// The store id that we have on record for `node`. Its replies are ignored unless they carry this id.
    fn store_of_member(&self, node: NodeId) -> StoreId {
        match self.log.memberships().latest() {
            Some(members) => members.get(node).map_or_else(StoreId::default, |member| member.store),
            None => self.registered_store(node).unwrap_or_default(),
        }
    }

    /// Mostly a voter or the current leader; sometimes a stranger.
    fn any_node(&self, u: &mut Unstructured<'_>) -> Result<NodeId> {
        match (u.int_in_range(0..=15)?, &self.role) {
            (0, _) => u.arbitrary(),
            (1..=6, Role::Follower { leader: Some(leader) }) => Ok(*leader),
            _ => u.choose(&self.config.voters).copied(),
        }
    }

    fn any_term(&self, u: &mut Unstructured<'_>) -> Result<Term> {
        Ok(Term(any_near(u, self.term.0)?))
    }

    fn any_index(&self, u: &mut Unstructured<'_>) -> Result<Index> {
        let next = self.applying.0.saturating_add(1);
        let near = [self.last().index.0, self.commit.0, self.pending_apply_read.map_or(next, |at| at.0), 0];
        let near = *u.choose(&near)?;
        Ok(Index(any_near(u, near)?))
    }

    /// Mostly the position of an entry in this node's log.
    fn any_position(&self, u: &mut Unstructured<'_>) -> Result<Position> {
        let index = self.any_index(u)?;
        match self.term_at(index) {
            Some(term) if !u.ratio(1, 8)? => Ok(Position { term, index }),
            _ => Ok(Position { term: self.any_term(u)?, index }),
        }
    }

    /// A few entries, mostly with terms that do not decrease.
    fn any_entries<'a>(&self, u: &mut Unstructured<'a>) -> Result<Entries<C>>
    where
        C: Arbitrary<'a>,
    {
        let mut entries = Vec::new();
        let mut term = self.last().term.0;
        for _ in 0..u.int_in_range(0..=4)? {
            term = match u.int_in_range(0..=7)? {
                0 => any_near(u, self.term.0)?,
                1 => term.saturating_add(1),
                _ => term,
            };
            let payload =
                if u.ratio(1, 4)? { EntryPayload::Noop } else { EntryPayload::Command(u.arbitrary()?) };
            entries.push(Entry { term: Term(term), payload });
        }
        Ok(entries.into())
    }
}

/// Mostly `at` or a neighbour of it; sometimes an end of the range, or any number.
fn any_near(u: &mut Unstructured<'_>, at: u64) -> Result<u64> {
    Ok(match u.int_in_range(0..=31)? {
        0 => 0,
        1 => u64::MAX,
        2 => u64::MAX - 1,
        3 => u.arbitrary()?,
        4..=8 => at.saturating_add(1),
        9..=12 => at.saturating_sub(1),
        _ => at,
    })
}
