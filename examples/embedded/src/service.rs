//! The application on the event loop: turns commands into requests to the replica, and the replica's
//! notices into replies and peer addresses.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::mpsc::Sender;

use quorate::Run;
use quorate::id::{NodeId, RequestId};
use quorate::raft::{self, MemberChange, Membership, StoreId};
use quorate::replicated::readiness::WatchedReplica;
use quorate::replicated::{Notice, Request, Status};

use crate::Fallible;
use crate::event_loop::{Application, Host};
use crate::kv::Map;
use crate::protocol::{Command, Reply};

/// The machine that each node runs: a replica of the map that can also report its readiness.
pub type Replica = WatchedReplica<Map>;

/// A command, and the channel on which its client waits.
#[derive(Debug)]
pub struct Call {
    /// The command.
    pub command: Command,
    /// Receives one reply.
    pub reply_to: Sender<Reply>,
}

/// The state of the application that is not replicated.
#[derive(Debug)]
pub struct Service {
    me: NodeId,
    last_request: RequestId,
    /// The clients that wait for a notice. The replica answers every request, so each entry is removed.
    waiting: BTreeMap<RequestId, Sender<Reply>>,
    /// The id of our store, if we were started without members.
    joining_store: Option<StoreId>,
}

impl Service {
    /// The application of the node `me`.
    #[must_use]
    pub const fn new(me: NodeId) -> Self {
        Self { me, last_request: RequestId(0), waiting: BTreeMap::new(), joining_store: None }
    }

    /// The changes that add a voter. The founding members have no address in the log, so we record theirs
    /// too. Otherwise the new node could not ask them for votes.
    fn changes_to_add(
        &self,
        node: NodeId,
        store: StoreId,
        address: SocketAddr,
        host: &Host<Replica>,
    ) -> Vec<MemberChange> {
        let mut changes = vec![
            MemberChange::Add { node, store, address: encode_address(address) },
            MemberChange::Promote { node, replaces: None },
        ];
        for member in membership(host).members().iter().filter(|member| member.address.is_empty()) {
            let node = member.node;
            let known =
                if node == self.me { Some(host.peers.own_address()) } else { host.peers.address_of(node) };
            changes
                .extend(known.map(|address| MemberChange::Move { node, address: encode_address(address) }));
        }
        changes
    }

    fn describe_store(&self) -> Reply {
        let store = self.joining_store.ok_or("this node is not waiting to be added, or is still starting")?;
        Ok(store.0.to_string())
    }

    fn reply(&mut self, id: RequestId, reply: Reply) {
        if let Some(client) = self.waiting.remove(&id) {
            send(&client, reply);
        }
    }
}

impl Application<Replica> for Service {
    type Input = Call;

    fn on_input(&mut self, Call { command, reply_to }: Call, host: &mut Host<Replica>) {
        self.last_request.0 += 1;
        let id = self.last_request;
        let request = match command {
            Command::Write(command) => Request::Write { id, command, number: None },
            Command::Get(key) => Request::Read { id, query: key },
            Command::Status => Request::Status { id },
            Command::Add { node, store, address } => {
                Request::ChangeMembers { id, changes: self.changes_to_add(node, store, address, host) }
            }
            Command::Remove(node) => {
                Request::ChangeMembers { id, changes: vec![MemberChange::Remove { node }] }
            }
            Command::Lead(to) => Request::TransferLeadership { id, to },
            Command::Members => return send(&reply_to, Ok(describe_members(membership(host)))),
            Command::Store => return send(&reply_to, self.describe_store()),
        };
        self.waiting.insert(id, reply_to);
        host.request(request);
    }

    fn on_notice(&mut self, notice: Notice<(), Option<String>>, host: &mut Host<Replica>) -> Fallible {
        match notice {
            Notice::Applied { id, .. } | Notice::Done { id } => self.reply(id, Ok(String::new())),
            Notice::Answered { id, answer } => self.reply(id, Ok(answer.unwrap_or_default())),
            Notice::Status { id, status } => self.reply(id, Ok(describe_status(&status, host.machine()))),
            Notice::Failed { id, error } => self.reply(id, Err(error.to_string())),
            Notice::Raft(raft::Notice::MembersChanged { members }) => update_addresses(&members, host),
            // This notice waits until the store's id is durable. An id from a getter could change in a crash,
            // after the operator has added it to the cluster.
            Notice::Raft(raft::Notice::Joining { store }) => self.joining_store = Some(store),
            // A halted replica rejects every request until an operator has removed the cause.
            Notice::Halted(reason) => return Err(reason.into()),
            // The remaining notices are for the operator, such as a new leader or a rejected peer.
            other => eprintln!("{other:?}"),
        }
        Ok(())
    }
}

fn send(client: &Sender<Reply>, reply: Reply) {
    // The channel has no limit, so this never blocks the loop. It fails only if the client's thread is gone.
    let _ = client.send(reply);
}

/// The latest members in our log. They may not be committed yet.
fn membership(host: &Host<Replica>) -> &Membership {
    host.machine().replica().raft().membership()
}

/// Takes the peers' addresses from the log. We keep those of removed members, because a leader still sends
/// to such a member to tell it of its removal.
fn update_addresses(members: &Membership, host: &mut Host<Replica>) {
    for member in members.members().iter().filter(|member| !member.address.is_empty()) {
        match decode_address(&member.address) {
            Some(address) => host.peers.set_address(member.node, address),
            None => eprintln!("the log has an invalid address for {}: {:?}", member.node, member.address),
        }
    }
}

/// Raft treats an address as opaque bytes. We store it as text.
fn encode_address(address: SocketAddr) -> Run<u8> {
    address.to_string().into_bytes().into()
}

fn decode_address(bytes: &[u8]) -> Option<SocketAddr> {
    str::from_utf8(bytes).ok()?.parse().ok()
}

fn describe_members(members: &Membership) -> String {
    let members = members.members().iter().map(|member| format!("{}={:?}", member.node.0, member.status));
    members.collect::<Vec<_>>().join(" ")
}

fn describe_status(status: &Status, replica: &Replica) -> String {
    let leader = status.leader.map_or("none".to_owned(), |leader| leader.0.to_string());
    format!(
        "leader={leader} applied={} snapshot={} restored={} condition={}",
        status.applied.index.0,
        status.snapshot.0,
        status.snapshots_restored,
        replica.condition()
    )
}
