//! Handles the application's proposals: the leader appends them to its log, or refuses them with a reason.
//! Refusals provide backpressure.
//!
//! The leader batches proposals before it appends them, which is called *gathering*. A batch shares one
//! record, one message to each follower and one acknowledgement. Proposals gather while the leader's disk and
//! all other voters are busy with earlier entries. If the disk is idle, the leader sends itself a message and
//! gathers until that arrives. This adds no waiting time, but lets the requests that the driver has already
//! queued join the batch.
//!
//! A gathered proposal is not in the log yet. So a leader that is deposed can refuse it, with the guarantee
//! that it will never be applied.
//!
//! The limits on uncommitted entries apply to all *unfinished* entries: those that are uncommitted, or not
//! yet on the leader's own disk. Followers can commit entries while the leader's disk hangs, so its pending
//! writes would otherwise grow without bound.

use alloc::vec::Vec;

use super::oversize::is_sendable;
use super::settle::OpenProposal;
use super::{
    Commands, Entries, Entry, EntryPayload, Index, Message, Notice, Payload, Position, Progress, Raft,
    Refusal, Role, Term,
};
use crate::id::RequestId;
use crate::machine::Context;
use crate::machine::room::payload_room;
use crate::time::Time;

/// Proposals that have passed all checks, and wait to be appended as one batch. Empty unless we are the
/// leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) struct Gathered<C> {
    /// The commands of all proposals, in order.
    pub(super) commands: Vec<C>,
    /// Their size in bytes.
    pub(super) bytes: usize,
    /// The id of each proposal, and the number of its commands.
    proposals: Vec<(RequestId, u64)>,
}

impl<C> Gathered<C> {
    pub(super) const NONE: Self = Self { commands: Vec::new(), bytes: 0, proposals: Vec::new() };

    pub(super) const fn is_empty(&self) -> bool {
        self.proposals.is_empty()
    }

    #[inline(always)]
    fn push(&mut self, id: RequestId, mut commands: Commands<C>, bytes: usize) {
        self.proposals.push((id, commands.len() as u64));
        self.bytes = self.bytes.saturating_add(bytes);
        // Fast path for the usual case of a single command. What remains of `commands` is empty and has no heap
        // buffer, so forgetting it leaks nothing, and saves a call of its destructor.
        if commands.len() == 1
            && !commands.spilled()
            && let Some(command) = commands.pop()
        {
            core::mem::forget(commands);
            self.commands.push(command);
        } else {
            self.push_all(commands);
        }
    }

    #[inline(never)]
    fn push_all(&mut self, commands: Commands<C>) {
        self.commands.extend(commands);
    }
}

impl<C: Payload> Gathered<C> {
    pub(super) fn check(&self) -> Result<(), &'static str> {
        let bytes =
            self.commands.iter().fold(0_usize, |sum, command| sum.saturating_add(command.size_bytes()));
        let commands = self.proposals.iter().fold(0_u64, |sum, (_, commands)| sum.saturating_add(*commands));
        if (commands, bytes) == (self.commands.len() as u64, self.bytes) {
            Ok(())
        } else {
            Err("gathered proposals are miscounted")
        }
    }
}

impl<C: Payload> Raft<C> {
    #[inline(never)]
    pub(super) fn propose(&mut self, id: RequestId, commands: Commands<C>, cx: &mut impl Context<Self>) {
        // A refused proposal is in no log, so the refusals need not wait for an fsync.
        let bytes = match self.check_proposal(&commands) {
            Ok(_) if !commands.iter().all(|command| is_sendable(command, cx)) => {
                let limit = self.config.max_command_bytes.min(payload_room(0, cx));
                return cx.notify_immediate(Notice::Refused { id, reason: Refusal::TooLarge { limit } });
            }
            Ok(bytes) if cx.can_encode(&|| trial_append(&commands)) => bytes,
            Ok(_) => return cx.notify_immediate(Notice::Refused { id, reason: Refusal::Unreadable }),
            Err(reason) => return cx.notify_immediate(Notice::Refused { id, reason }),
        };
        if let Role::Leader(leader) = &mut self.role {
            leader.unfinished_bytes = leader.unfinished_bytes.saturating_add(bytes);
        }
        let is_first = self.gathered.is_empty();
        self.gathered.push(id, commands, bytes);
        let is_full = self.gathered.commands.len() >= self.config.max_gathered_entries
            || self.gathered.bytes >= self.config.max_append_bytes;
        let is_writing = self.is_writing();
        if is_full || (is_writing && !self.is_busy()) {
            self.append_gathered(cx);
            self.replicate(cx);
            self.evict();
        } else if is_first && !is_writing {
            // The disk is idle, so this message to ourselves arrives right after the requests that the driver
            // has already queued. `on_matched` then appends the batch, unless we are busy or a membership
            // entry is due.
            self.acknowledge_own_log(cx);
        }
    }

    /// Whether proposals should keep gathering. That is the case while our own disk and all other voters are
    /// busy with earlier entries. With `is_paced`, it is also the case until all earlier entries are
    /// committed.
    #[inline]
    pub(super) fn is_busy(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        if self.config.is_paced && self.commit < self.last().index {
            return true;
        }
        let awaits_reply = |slot| leader.progress.get(slot).is_some_and(Progress::awaits_reply);
        let own = self.own_slot();
        self.is_writing()
            && self.membership().voters().iter().all(|slot| Some(slot) == own || awaits_reply(slot))
    }

    /// Whether we are still waiting for our own disk to confirm the last entries of the log.
    #[inline]
    fn is_writing(&self) -> bool {
        self.own_progress().is_none_or(|own| own.matched < self.last().index)
    }

    /// Appends the gathered proposals to the log, and returns whether there were any. The caller must send
    /// the new entries to the followers.
    pub(super) fn append_gathered(&mut self, cx: &mut impl Context<Self>) -> bool {
        if self.gathered.is_empty() {
            return false;
        }
        let term = self.term;
        let mut index = Index(self.last().index.0.saturating_add(1));
        let entry = |command| Entry { term, payload: EntryPayload::Command(command) };
        let entries = Entries::from_exact(self.gathered.commands.drain(..).map(entry));
        self.append_to_log(entries, cx);
        self.gathered.bytes = 0;
        if !self.layer.tracks_requests {
            self.open_gathered(index, cx.now());
        }
        for (id, commands) in self.gathered.proposals.drain(..) {
            cx.notify(Notice::Accepted { id, index, term });
            index = Index(index.0.saturating_add(commands));
        }
        true
    }

    /// Remembers the gathered proposals until they are settled. Their commands were appended from `first` on.
    #[inline]
    fn open_gathered(&mut self, first: Index, accepted_at: Time) {
        let term = self.term;
        let mut last = Index(first.0.saturating_sub(1));
        self.open_proposals.extend(self.gathered.proposals.iter().map(|&(id, commands)| {
            // `check_proposal` has made sure that these indices do not overflow.
            let first = Index(last.0.wrapping_add(1));
            last = Index(last.0.wrapping_add(commands));
            OpenProposal { id, term, first, last, accepted_at }
        }));
    }

    /// Refuses the gathered proposals when we lose the leadership. They never entered a log, so they will
    /// never be applied, and the refusals need not wait for an fsync.
    pub(super) fn refuse_gathered(&mut self, cx: &mut impl Context<Self>) {
        if self.gathered.is_empty() {
            return;
        }
        let leader = self.leader();
        for (id, _) in core::mem::replace(&mut self.gathered, Gathered::NONE).proposals {
            cx.notify_immediate(Notice::Refused { id, reason: Refusal::NotLeader { leader } });
        }
    }

    /// The index that the first command of the next proposal will get. This assumes that we are the leader,
    /// and that no membership change is appended first.
    pub(crate) fn next_proposed(&self) -> Index {
        let gathered = self.gathered.commands.len() as u64;
        Index(self.last().index.0.saturating_add(gathered).saturating_add(1))
    }

    /// The number and the bytes of the unfinished entries (see the module header), including gathered
    /// proposals. They count against `max_uncommitted_entries` and `max_uncommitted_bytes`.
    #[cfg(feature = "wire")]
    pub(crate) fn unfinished(&self) -> (u64, usize) {
        let Role::Leader(leader) = &self.role else { return (0, 0) };
        let last = self.next_proposed().0.saturating_sub(1);
        (last.saturating_sub(self.finished().0), leader.unfinished_bytes)
    }

    /// Checks that we are the leader and that `commands` are within all limits. Returns their total size in
    /// bytes.
    #[inline(always)]
    fn check_proposal(&self, commands: &[C]) -> Result<usize, Refusal> {
        let Role::Leader(leader) = &self.role else {
            return Err(Refusal::NotLeader { leader: self.leader() });
        };
        if self.transfer_target().is_some() || self.is_handing_over() {
            return Err(Refusal::Transferring);
        }
        if commands.is_empty() {
            return Err(Refusal::Empty);
        }
        let limit = self.config.max_command_bytes;
        let mut bytes = 0_usize;
        for command in commands {
            let size = command.size_bytes();
            if size > limit {
                return Err(Refusal::TooLarge { limit });
            }
            bytes = bytes.saturating_add(size);
        }
        if commands.len() > self.config.max_uncommitted_entries {
            return Err(Refusal::TooLarge { limit });
        }
        let last = self.next_proposed().0.saturating_add(commands.len() as u64 - 1);
        let unfinished = last.saturating_sub(self.finished().0);
        let grown = leader.unfinished_bytes.saturating_add(bytes);
        // Committed proposals stay open while their entries wait to be read from disk, or for a restore.
        let unsettled = self.open_proposals.len().saturating_add(self.gathered.proposals.len());
        let full = unfinished > self.config.max_uncommitted_entries as u64
            || unsettled >= self.config.max_uncommitted_entries
            || (grown > self.config.max_uncommitted_bytes && leader.unfinished_bytes > 0)
            || last >= u64::MAX - 1;
        if full { Err(Refusal::Full) } else { Ok(bytes) }
    }
}

/// Wraps `commands` in an append that is never sent. It is only encoded, to measure the commands and to check
/// that they read back.
pub(super) fn trial_append<C: Payload>(commands: &[C]) -> Message<C> {
    let term = Term(1);
    let entries = commands
        .iter()
        .map(|command| Entry { term, payload: EntryPayload::Command(command.clone()) })
        .collect();
    Message::AppendEntries { term, session: 0, prev: Position::default(), entries, commit: Index(0) }
}
