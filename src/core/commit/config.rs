//! Configuration of a coordinator or participant: members, timeouts, and a limit for every table.

use alloc::vec::Vec;
use core::time::Duration;

use super::coordinator::Refusal;
use super::ids::find_by_number;
use crate::Payload;
pub use crate::config::ConfigError;
use crate::config::{require, tuning};
use crate::durable::{Journal, Limits};
use crate::id::{ClusterId, NodeId};
use crate::machine::room::{NUMBER_BYTES, payload_bytes, payload_room};
use crate::machine::{Context, Machine};
use crate::time::Delay;

/// A node and its configuration.
pub type Member = crate::config::Member<Config>;

/// Members, timeouts and limits of a node. See [`Config::new`] for the defaults.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(deny_unknown_fields))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Config {
    /// The cluster. Recovery refuses the durable state of another cluster.
    pub cluster: ClusterId,
    /// All coordinators and participants, ascending, without duplicates.
    pub members: Vec<NodeId>,
    /// A coordinator aborts a transaction whose votes are incomplete after one to two of these periods. If it
    /// [prepares in order](super::coordinator::Request::BeginInOrder), each later participant has two to three more.
    pub vote_timeout: Delay,
    /// A participant aborts a transaction that its application has not answered after one to two of these periods.
    pub prepare_timeout: Delay,
    /// Unanswered messages are sent again after one to two of these periods. A participant in doubt inquires at the
    /// same rate.
    ///
    /// A prepare carries its work, so it is not sent again while it seems to be queued behind other prepares.
    pub resend_interval: Delay,
    /// The most open transactions. A coordinator counts those that it has not forgotten, and refuses further ones. A
    /// participant counts those whose outcome its application has not carried out, and votes no on further ones.
    pub max_transactions: usize,
    /// The most participants of one transaction.
    pub max_participants: usize,
    /// The most bytes of one participant's work. A coordinator also refuses work that fits no message.
    pub max_work_bytes: usize,
    /// The most bytes of work in memory. A single transaction always fits.
    pub max_bytes: usize,
    /// The most finished transactions (tombstones) that a participant remembers individually, for each
    /// coordinator. Older ones are replaced by a low watermark. A prepare can therefore be dropped as too
    /// late once more than half this many later transactions have finished, unless it was
    /// [announced](super::Message::Announce).
    ///
    /// Also the most heuristic decisions that a participant remembers. Each is remembered while it may contradict the
    /// outcome, and if it does, until an operator [forgets](super::participant::Request::Forget) it.
    pub max_tombstones: usize,
    /// How many transaction numbers a coordinator reserves with one durable record.
    #[cfg_attr(feature = "serde", serde(default = "numbers_reserved"))]
    pub(crate) numbers_reserved: u64,
    /// The journal is compacted so that it holds at most about five times the entries that are still needed,
    /// plus this many.
    #[cfg_attr(feature = "serde", serde(default = "journal_slack"))]
    pub(crate) journal_slack: usize,
    /// Whether a participant runs in a `hosted::Host`, whose scan reports and aborts leftover work itself (see
    /// `participant/leftover.rs`).
    #[cfg_attr(feature = "serde", serde(skip))]
    #[cfg_attr(feature = "arbitrary", arbitrary(default))]
    pub(crate) is_hosted: bool,
    /// The size limit of one durable record. A coordinator on Raft sets it, because there each record must fit
    /// in a Raft command.
    #[cfg_attr(feature = "serde", serde(skip))]
    #[cfg_attr(feature = "arbitrary", arbitrary(default))]
    pub(crate) max_record_bytes: Option<usize>,
}

tuning!(Config {
    numbers_reserved / set_numbers_reserved: u64,
    journal_slack / set_journal_slack: usize,
});

const fn numbers_reserved() -> u64 {
    1024
}

const fn journal_slack() -> usize {
    256
}

impl Config {
    /// `members` with the default timeouts and limits: votes within 5 s, the application's answer within 2 s, resends
    /// each second; 4,096 transactions, 64 participants, 1 MiB of work each, 64 MiB in all, 1,024 tombstones for each
    /// coordinator, 1,024 numbers reserved at once, a slack of 256 entries.
    #[must_use]
    pub fn new(cluster: ClusterId, members: impl IntoIterator<Item = NodeId>) -> Self {
        let mut members: Vec<NodeId> = members.into_iter().collect();
        members.sort_unstable();
        members.dedup();
        Self {
            cluster,
            members,
            vote_timeout: Delay::exactly(Duration::from_secs(5)),
            prepare_timeout: Delay::exactly(Duration::from_secs(2)),
            resend_interval: Delay::between(Duration::from_secs(1), Duration::from_millis(1_500)),
            max_transactions: 4096,
            max_participants: 64,
            max_work_bytes: 1 << 20,
            max_bytes: 64 << 20,
            max_tombstones: 1024,
            numbers_reserved: numbers_reserved(),
            journal_slack: journal_slack(),
            is_hosted: false,
            max_record_bytes: None,
        }
    }

    /// Checks the configuration for node `me`.
    ///
    /// # Errors
    /// The first invalid field.
    pub fn validate(&self, me: NodeId) -> Result<(), ConfigError> {
        let sorted = self.members.is_sorted_by(|a, b| a < b);
        require!(sorted, "members", "must be ascending, without duplicates");
        require!(self.is_member(me), "members", "does not contain {me}, this node itself: add it");
        let limits = [
            (self.max_transactions, "max_transactions"),
            (self.max_participants, "max_participants"),
            (self.max_bytes, "max_bytes"),
            (self.max_tombstones, "max_tombstones"),
            (self.journal_slack, "journal_slack"),
            (usize::from(self.numbers_reserved > 0), "numbers_reserved"),
        ];
        for (limit, field) in limits {
            require!(limit > 0, field, "is 0, but must be at least 1");
        }
        Ok(())
    }

    /// Whether `node` is a member.
    #[must_use]
    #[inline]
    pub fn is_member(&self, node: NodeId) -> bool {
        find_by_number(&self.members, node.0, |member| member.0).is_ok()
    }

    /// Validates the branches of a new transaction, and returns the total size of their work. `held_bytes` is
    /// the size of the work that open transactions already hold. `prepare` builds a sample prepare message
    /// with an empty list of participants, which is used to check that the work fits in a message.
    pub(super) fn check_branches<W: Payload, Mc: Machine>(
        &self,
        branches: &[(NodeId, W)],
        held_bytes: usize,
        may_participate: impl Fn(NodeId) -> bool,
        prepare: impl Fn(&W) -> Mc::Message,
        cx: &impl Context<Mc>,
    ) -> Result<usize, Refusal> {
        if branches.is_empty() {
            return Err(Refusal::NoParticipants);
        }
        let limit = self.max_participants;
        if branches.len() > limit {
            return Err(Refusal::TooManyParticipants { limit });
        }
        let room = payload_room(branches.len().saturating_mul(NUMBER_BYTES), cx);
        let limit = self.max_work_bytes.min(room);
        let mut bytes = 0_usize;
        for (at, (node, work)) in branches.iter().enumerate() {
            if !may_participate(*node) {
                return Err(Refusal::NotAParticipant(*node));
            }
            if branches.iter().take(at).any(|(earlier, _)| earlier == node) {
                return Err(Refusal::DuplicateParticipant(*node));
            }
            let size = work.size_bytes();
            if size > self.max_work_bytes || payload_bytes(size, &|| prepare(work), cx) > room {
                return Err(Refusal::TooLarge { limit });
            }
            bytes = bytes.saturating_add(size);
        }
        let crowded = held_bytes > 0 && held_bytes.saturating_add(bytes) > self.max_bytes;
        if crowded { Err(Refusal::Full) } else { Ok(bytes) }
    }

    /// The journal length at which compaction starts.
    ///
    /// Compaction copies old entries that are still needed to the end of the journal. The limit allows more
    /// entries per transaction than a transaction writes, so nothing has to be copied if transactions finish
    /// in roughly the order in which they began. The limit drops whenever transactions finish, so the journal
    /// can be above it for a while, which is why it is a soft limit.
    #[inline]
    pub(super) fn journal_limits<K: Copy + PartialEq>(&self, journal: &Journal<K>) -> Limits {
        let most = journal.needed().saturating_mul(5).saturating_add(self.journal_slack as u64);
        Limits::soft(most - most / 4)
    }
}
