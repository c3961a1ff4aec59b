//! A two-phase commit coordinator replicated with Raft: the loss of any minority of its replicas blocks no transaction.
//!
//! # Start here
//! With the driver, call `driver::transactions::Setup::replicated`. In an event loop of your own, run a [`CoordinatorOnRaft`] on each
//! replica, and a [`ParticipantGroupClient`] beside each database. Send the requests of a plain coordinator to the leader.
//! [`MessageOnRaft`] is the type that your transport carries.
//!
//! # How it works
//! Two-phase commit blocks while its coordinator is down, because participants that voted yes must wait. Here
//! the leader of a Raft group runs the coordinator, and a successor finds every decision in the committed
//! log. Undecided transactions abort, as after any crash of a coordinator: with presumed abort the successor
//! simply does not know them, and in the other modes it finds them in the log and aborts them. Participants
//! see the group as one node: they are [`GroupClient`]s.
//!
//! Spanner and CockroachDB keep coordinators available in this way, rather than with Paxos Commit. The coordinator has
//! one group, and each participant that is replicated itself has another.
//!
//! # Example
//! ```
//! use quorate::commit::{self, Mode, coordinator::Request};
//! use quorate::commit_on_raft::CoordinatorOnRaft;
//! use quorate::id::{ClusterId, NodeId, RequestId};
//! use quorate::machine::{Effect, Input, Machine};
//! use quorate::on_raft::{Member, Notice};
//! use quorate::{raft, time::Time};
//!
//! let (cluster, group, bank) = (ClusterId(1), NodeId(100), NodeId(8));
//! let raft = raft::Member { me: NodeId(1), config: raft::Config::new(cluster, [1, 2, 3].map(NodeId)).into() };
//! let coordinator = commit::Member { me: group, config: commit::Config::new(cluster, [group, bank]).into() };
//! let replica = CoordinatorOnRaft::<u64>::new(Member::new(raft, group, coordinator))?;
//!
//! // Only the leader begins a transaction. Every other replica returns the request.
//! let begin = Request::Begin { id: RequestId(1), mode: Mode::PresumedAbort, branches: vec![(bank, 50)] };
//! let (_next, effects) = replica.stepped(Input::Request(begin), Time::ZERO, &[]);
//! assert!(matches!(effects[..], [Effect::Notify { notice: Notice::NotLeader { .. }, .. }]));
//! # Ok::<(), raft::ConfigError>(())
//! ```

#[allow(missing_docs, clippy::must_use_candidate, reason = "only the driver and the models use it")]
pub(crate) mod adapter;

use alloc::sync::Arc;
use core::mem::size_of;

use crate::Payload;
use crate::commit::coordinator::{Cell, Coordinator, Entry, Notice};
use crate::commit::{Message, Nodes, Participant, TxId};
use crate::durable::Record;
use crate::id::NodeId;
use crate::machine::RecordOf;
use crate::on_raft::{Change, GroupClient, OnRaft, Replicated};

/// A replica of a coordinator.
pub type CoordinatorOnRaft<W> = OnRaft<Coordinator<W>>;

/// A participant whose coordinator is replicated with Raft.
pub type ParticipantGroupClient<W> = GroupClient<Participant<W>, Change<Cell, Entry>>;

/// The messages between replicas and participants.
pub type MessageOnRaft<W> = crate::on_raft::Message<Change<Cell, Entry>, Message<W>>;

/// The estimated size of a record, not counting the node ids that it lists.
const RECORD_BYTES: usize = size_of::<TxId>() + 16;

impl<W: Payload> Replicated for Coordinator<W> {
    fn fit_to_records(member: &mut Self::Config, max_bytes: usize) {
        Arc::make_mut(&mut member.config).max_record_bytes = Some(max_bytes);
    }

    fn precedes_commit(notice: &Notice) -> bool {
        matches!(notice, Notice::HeuristicDamage { .. })
    }

    fn size_bytes(record: &RecordOf<Self>) -> usize {
        let named = |nodes: &Nodes| nodes.len().saturating_mul(size_of::<NodeId>());
        let entries = record.appended().map(|(_, entry)| match entry {
            Entry::Collecting { participants, .. } => named(participants),
            Entry::Decided { awaited, .. } => named(awaited),
            Entry::Finished { .. } => 0,
        });
        let reported = match record {
            Record::Put { value: Cell::WrittenOff { participants, .. }, .. } => {
                participants.iter().map(|lost| lost.transactions.len()).fold(0, usize::saturating_add)
            }
            _ => 0,
        };
        let items = record.changes().saturating_add(reported);
        RECORD_BYTES.saturating_mul(items).saturating_add(entries.fold(0, usize::saturating_add))
    }
}
