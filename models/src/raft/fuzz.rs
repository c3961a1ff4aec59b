//! Fuzzing of Raft: arbitrary inputs (the subject of [`quorate_check::fuzz`]), hostile peers, and the decoders of
//! messages and records.

use arbitrary::{Result as Drawn, Unstructured};
use quorate::id::NodeId;
use quorate::ledger::{Output, OutputOf};
use quorate::machine::InputOf;
use quorate::raft::{Entry, Index, Member, Message, Notice, Raft, Request, Role, Term, Timer};
use quorate::wire;

use quorate_check::fuzz::subject::DiskOf;
use quorate_check::fuzz::{Outcome, Subject, inputs};
use quorate_check::{answers_by_id, fuzz_targets};

/// Commands of any size.
pub type Bytes = Vec<u8>;
type Node = Raft<Bytes>;

fuzz_targets!("raft": OneNode; step, recovery, state, data, hostile);

/// Feeds a node arbitrary inputs, half of them well-formed messages of lying peers and of strangers: see [`inputs`].
///
/// # Errors
/// The violated property.
#[inline]
pub fn hostile(bytes: &[u8]) -> Outcome {
    inputs::<OneNode>(bytes)
}

/// An upper bound for the part of a serialized node that does not grow with its log or its queues.
const FIXED_BYTES: usize = 512;
/// The most bytes that a pair of numbers, such as an index and a size, takes in an encoding.
const PAIR_BYTES: usize = 20;
/// The most rounds of heartbeats whose times a leader retains for its lease.
const LEASE_ROUNDS: usize = 64;

/// One node of a small cluster with small limits.
#[derive(Clone, Debug)]
pub struct OneNode {
    member: Member,
}

impl Subject for OneNode {
    type Machine = Node;
    answers_by_id!(Request::{Propose, SaveSnapshot, ReadSnapshot, ChangeMembers, Read, TransferLeadership}
        => Notice::{Accepted, Refused, SnapshotSaved, SnapshotChunk, ReadReady, Transferred});

    fn arbitrary(u: &mut Unstructured<'_>) -> Drawn<Self> {
        Ok(Self { member: Member::arbitrary_small(u)? })
    }

    fn node(&self) -> (NodeId, Member) {
        (self.member.me, self.member.clone())
    }

    fn arbitrary_disk(&self, u: &mut Unstructured<'_>) -> Drawn<(DiskOf<Self>, u64)> {
        self.member.arbitrary_disk(u)
    }

    fn arbitrary_input(&self, node: &Node, u: &mut Unstructured<'_>) -> Drawn<InputOf<Node>> {
        node.arbitrary_input(u)
    }

    fn is_request_timeout(&self, timer: Timer) -> bool {
        matches!(timer, Timer::Read | Timer::Transfer | Timer::Delivery)
    }

    fn apply_notice(&self, notice: &Notice<Bytes>, applied: u64) -> Result<u64, String> {
        match notice {
            Notice::Committed { first, entries }
                if Some(first.0) == applied.checked_add(1) && !entries.is_empty() =>
            {
                Ok(applied.saturating_add(entries.len() as u64))
            }
            Notice::Committed { first, entries } => {
                Err(format!("{} entries from {first} on were delivered after {applied}", entries.len()))
            }
            // The fuzzer's application restores a snapshot instantly, so it has now applied everything up to
            // the snapshot's end.
            Notice::Restore { snapshot } => Ok(applied.max(snapshot.last.index.0)),
            _ => Ok(applied),
        }
    }

    fn check_output(&self, output: &OutputOf<Node>) -> Result<(), String> {
        let most = self.member.config.max_append_entries;
        match output {
            Output::Send { message: Message::AppendEntries { entries, .. }, .. } if entries.len() > most => {
                Err(format!("an append holds {} entries, but max_append_entries is {most}", entries.len()))
            }
            _ => Ok(()),
        }
    }

    fn check_invariants(&self, node: &Node) -> Result<(), String> {
        Ok(node.check()?)
    }

    /// Checks that the node's memory is bounded, using the size of its serialized state as a measure. That
    /// may grow only with cached entries, appends in flight, uncommitted entries, pending reads, unsettled
    /// proposals, the rounds of a lease, and the number of terms in the log.
    fn check_limits(&self, node: &Node) -> Result<(), String> {
        let config = node.config();
        let cached: usize = node.cached().map(|(_, entry)| PAIR_BYTES + payload_bytes(entry)).sum();
        let last = node.last();
        let first = node.log_start().index.0 + 1;
        let mut terms: Vec<Option<Term>> = (first..=last.index.0).map(|at| node.term_at(Index(at))).collect();
        terms.dedup();
        let windows = config.voters.len().saturating_mul(config.max_inflight_messages.saturating_add(4));
        let uncommitted = usize::try_from(last.index.0 - node.commit().0).unwrap_or(usize::MAX);
        let pairs = terms.len().saturating_add(windows).saturating_add(uncommitted + node.pending_reads());
        // An unsettled proposal has five numbers.
        let pairs = pairs.saturating_add(3 * node.unsettled_proposals());
        let has_lease = node.is_leader() && !config.lease.is_zero();
        let pairs = pairs.saturating_add(if has_lease { LEASE_ROUNDS } else { 0 });
        let most = pairs.saturating_mul(PAIR_BYTES).saturating_add(cached).saturating_add(FIXED_BYTES);
        wire::encode(node, most, &mut Vec::new()).map_err(|error| format!("{error}: {node:?}"))
    }

    fn role(&self, node: &Node) -> String {
        let role = match node.role() {
            Role::Registering { .. } => "registering",
            Role::Follower { .. } => "follower",
            Role::PreCandidate { .. } => "pre-candidate",
            Role::Candidate { .. } => "candidate",
            Role::Leader(_) => "leader",
            _ => "other",
        };
        role.to_owned()
    }
}

fn payload_bytes(entry: &Entry<Bytes>) -> usize {
    entry.command().map_or(0, Vec::len)
}
