//! The application on the event loop: turns commands into requests to the replica, and the replica's
//! notices into replies and into work on the database.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::Sender;

use quorate::driver::service::{DiskJob, DiskNotice, DiskReplica, DiskRequest, OpenDatabase, ReadGuard};
use quorate::durable::{Identity, OwnedState};
use quorate::id::{NodeId, RequestId};
use quorate::node::{PeerAddress, WireNode, WireOptions};
use quorate::raft::{self, MemberChange, Membership, StoreId};
use quorate::replicated::{Member, Notice, Operation, Request};
use redb::Database;

use crate::Fallible;
use crate::event_loop::{Application, Handle, MAX_PACKET_BYTES};
use crate::kv::{self, Change, Map};
use crate::protocol::{Command, Reply};
use crate::worker::Worker;

/// The machine that each node runs.
pub type Replica = DiskReplica<Map>;
/// The addresses of this node and of the founders.
pub type Addresses = BTreeMap<NodeId, SocketAddr>;

/// Recovers a node from its `store`, and from the database in `directory`.
pub fn recover(
    member: Member,
    addresses: &Addresses,
    store: &impl OwnedState<raft::Cell, raft::Entry<Operation>>,
    directory: &Path,
) -> Fallible<WireNode<Replica, SocketAddr>> {
    let identity = Identity { cluster: member.config.raft.cluster, node: member.me };
    let options = WireOptions::new(identity, MAX_PACKET_BYTES).with_addresses(addresses.clone());
    let database = OpenDatabase::open(directory, (), store)?;
    Ok(WireNode::recover_with(options, member, store, |member| Replica::recover(member, store, database))?)
}

/// A command, and the channel on which its client waits.
#[derive(Debug)]
pub struct Call {
    /// The command.
    pub command: Command,
    /// Receives one reply.
    pub reply_to: Sender<Reply>,
}

impl Call {
    fn reply(&self, reply: Reply) {
        // The channel has no limit, so this never blocks the loop. It fails only if the client's thread is gone.
        let _ = self.reply_to.send(reply);
    }
}

/// The state of the application that is not replicated.
#[derive(Debug)]
pub struct Service {
    addresses: Addresses,
    last_request: RequestId,
    /// The calls that wait for a notice. The replica answers every request, so each entry is removed.
    waiting: BTreeMap<RequestId, Call>,
    /// The id of our store, if we were started without members.
    joining_store: Option<StoreId>,
    /// A copy of the database for a follower can take minutes, so it must not delay the changes.
    changes: Worker<DiskJob>,
    copies: Worker<DiskJob>,
    queries: Worker<(ReadGuard<Arc<Database>>, Call)>,
}

impl Service {
    /// Starts the workers, which pass their results to `event_loop`.
    #[must_use]
    pub fn start(addresses: Addresses, event_loop: &Handle<Replica, Call>) -> Self {
        let start_worker = || {
            let event_loop = event_loop.clone();
            Worker::start(move |job: DiskJob| event_loop.request(job.run().into()))
        };
        Self {
            addresses,
            last_request: RequestId(0),
            waiting: BTreeMap::new(),
            joining_store: None,
            changes: start_worker(),
            copies: start_worker(),
            queries: Worker::start(|(database, call): (ReadGuard<Arc<Database>>, Call)| {
                let Command::Get(key) = &call.command else { return };
                let value = kv::get(&database, key).map_err(|error| error.to_string());
                call.reply(value.map(Option::unwrap_or_default));
            }),
        }
    }

    /// The changes that add a voter. The founding members have no address in the log, so we record theirs
    /// too. Otherwise the new node could not ask them for votes.
    fn changes_to_add(
        &self,
        node: NodeId,
        store: StoreId,
        address: SocketAddr,
        members: &Membership,
    ) -> Vec<MemberChange> {
        let mut changes = vec![
            MemberChange::Add { node, store, address: address.to_bytes().into() },
            MemberChange::Promote { node, replaces: None },
        ];
        for member in members.members().iter().filter(|member| member.address.is_empty()) {
            let address = self.addresses.get(&member.node).map(|address| address.to_bytes().into());
            changes.extend(address.map(|address| MemberChange::Move { node: member.node, address }));
        }
        changes
    }

    fn describe_store(&self) -> Reply {
        let store = self.joining_store.ok_or("this node is not waiting to be added, or is still starting")?;
        Ok(store.0.to_string())
    }
}

impl Application<Replica> for Service {
    type Input = Call;

    fn on_input(&mut self, call: Call, replica: &Replica) -> Option<DiskRequest<Change>> {
        self.last_request.0 += 1;
        let id = self.last_request;
        // These are the latest members in our log. They may not be committed yet.
        let members = replica.raft().membership();
        let request = match call.command {
            Command::Write(ref change) => Request::Write { id, command: change.clone(), number: None },
            Command::Get(_) => Request::Read { id, query: () },
            Command::Add { node, store, address } => {
                Request::ChangeMembers { id, changes: self.changes_to_add(node, store, address, members) }
            }
            Command::Remove(node) => {
                Request::ChangeMembers { id, changes: vec![MemberChange::Remove { node }] }
            }
            Command::Lead(to) => Request::TransferLeadership { id, to },
            Command::Status => {
                call.reply(Ok(describe_status(replica)));
                return None;
            }
            Command::Members => {
                call.reply(Ok(describe_members(members)));
                return None;
            }
            Command::Store => {
                call.reply(self.describe_store());
                return None;
            }
        };
        self.waiting.insert(id, call);
        Some(request.into())
    }

    fn on_notice(&mut self, notice: DiskNotice<Map>, _: &Replica) -> Fallible {
        let notice = match notice {
            DiskNotice::Job(job) if job.is_copy() => return self.copies.submit(job),
            DiskNotice::Job(job) => return self.changes.submit(job),
            DiskNotice::Failure(error) => {
                eprintln!("{error}");
                return Ok(());
            }
            DiskNotice::Replica(notice) => notice,
        };
        match (notice.request().and_then(|id| self.waiting.remove(&id)), notice) {
            (Some(call), Notice::Applied { .. } | Notice::Done { .. }) => call.reply(Ok(String::new())),
            (Some(call), Notice::Answered { answer, .. }) => self.queries.submit((answer, call))?,
            (Some(call), Notice::Failed { error, .. }) => call.reply(Err(error.to_string())),
            // This notice waits until the store's id is durable. An id from a getter could change in a crash,
            // after the operator has added it to the cluster.
            (_, Notice::Raft(raft::Notice::Joining { store })) => self.joining_store = Some(store),
            // A halted replica rejects every request until an operator has removed the cause.
            (_, Notice::Halted(reason)) => return Err(reason.into()),
            // The remaining notices are for the operator, such as a new leader or a rejected peer.
            (_, other) => eprintln!("{other:?}"),
        }
        Ok(())
    }
}

fn describe_members(members: &Membership) -> String {
    let members = members.members().iter().map(|member| format!("{}={:?}", member.node.0, member.status));
    members.collect::<Vec<_>>().join(" ")
}

fn describe_status(replica: &Replica) -> String {
    let status = replica.status();
    let leader = status.leader.map_or("none".to_owned(), |leader| leader.0.to_string());
    format!(
        "leader={leader} applied={} snapshot={} restored={} condition={}",
        status.applied.index.0,
        status.snapshot.0,
        status.snapshots_restored,
        replica.condition()
    )
}
