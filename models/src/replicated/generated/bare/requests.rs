//! The requests of an application on bare Raft. Any of them may have invalid arguments.

use quorate::Payload;
use quorate::id::{NodeId, RequestId};
use quorate::machine::Machine;
use quorate::raft::{Index, MAX_ADDRESS_BYTES, MemberChange, Status, StoreId};
use serde::{Deserialize, Serialize};

use super::{CHUNK_BYTES, Cluster, Dice, MESSAGE_BYTES, NODES, Request};

/// A command whose declared size has nothing to do with the length of its encoding.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Blob {
    pub(super) proposal: RequestId,
    /// The position among the commands of the proposal.
    pub(super) position: u64,
    pub(super) declared_bytes: usize,
    pub(super) padding: String,
    /// The encoding drops this field, so a command in which it is set does not read back.
    #[serde(skip)]
    pub(super) is_unreadable: bool,
}

impl Payload for Blob {
    fn size_bytes(&self) -> usize {
        self.declared_bytes
    }
}

impl Blob {
    pub(super) const fn new(proposal: RequestId, position: u64) -> Self {
        Self { proposal, position, declared_bytes: 1, padding: String::new(), is_unreadable: false }
    }

    fn random(proposal: RequestId, position: u64, dice: &mut Dice) -> Self {
        let declared_bytes = if dice.one_in(12) { dice.pick(&[50, 51, 100, 101]) } else { dice.index(12) };
        let around_limit = MESSAGE_BYTES + 10 - dice.index(150);
        let padding = if dice.one_in(12) { around_limit } else { dice.pick(&[0, 0, 500, 900]) };
        let is_unreadable = dice.one_in(30);
        Self { proposal, position, declared_bytes, padding: "x".repeat(padding), is_unreadable }
    }
}

impl Cluster {
    /// Sends a burst of requests. Those that only a leader accepts go mostly to a leader, even a deposed one.
    pub(super) fn make_requests(&mut self) {
        let any = self.dice.pick(&NODES);
        let leaders: Vec<_> = NODES.into_iter().filter(|node| self.raft(*node).is_leader()).collect();
        let leader = self.dice.try_pick(&leaders).filter(|_| !self.dice.one_in(10)).unwrap_or(any);
        for _ in 0..self.dice.pick(&[1, 1, 2, 5]) {
            match self.dice.below(60) {
                0 => self.ask(leader, |_, id| Request::TransferLeadership { id, to: any }),
                1..6 => self.ask(leader, |cluster, id| cluster.change_members(leader, id)),
                6..14 => self.ask(any, |_, id| Request::Read { id }),
                14..18 => self.ask(any, |cluster, id| cluster.read_any_chunk(any, id)),
                18..20 => {
                    // This repeats an earlier request or invents one, and must have no effect.
                    let applied = self.reference.applications[&any].applied;
                    let current = self.raft(any).snapshot().map_or(0, |snapshot| snapshot.last.index.0);
                    let others = [current.min(applied.0), current.saturating_sub(1), current + 1, u64::MAX];
                    let index = Index(self.dice.pick(&others));
                    self.ask(any, |_, _| Request::Restored { index });
                }
                20..38 => {
                    let node = self.dice.pick(&[leader, any]);
                    if !self.reference.applications[&node].awaits_saved_chunk() {
                        self.ask(node, |cluster, id| cluster.save_chunk(node, id));
                    }
                }
                _ => self.ask(leader, |cluster, id| {
                    let count = cluster.dice.pick(&[0, 1, 1, 1, 1, 2, 2, 3, 3, 5]);
                    let commands = (0..count).map(|position| Blob::random(id, position, &mut cluster.dice));
                    Request::Propose { id, commands: commands.collect() }
                }),
            }
        }
    }

    /// Reads the next chunk of the snapshot that `node` has to restore, or reports that it has all of them.
    pub(super) fn continue_restore(&mut self, node: NodeId) {
        let application = &self.reference.applications[&node];
        let Some(restore) = application.restore.as_ref().filter(|it| it.request.is_none()) else { return };
        let index = restore.snapshot.last.index;
        let chunk = restore.chunks.len() as u64;
        // A slow application lets a newer snapshot overtake this one.
        if !self.dice.one_in(4) {
            return;
        }
        if chunk < restore.snapshot.chunks {
            self.ask(node, |cluster, id| {
                cluster.reference.on_restore_request(node, id);
                Request::ReadSnapshot { id, index, chunk }
            });
        } else {
            self.reference.on_restored(node);
            self.ask(node, |_, _| Request::Restored { index });
        }
    }

    fn read_any_chunk(&mut self, node: NodeId, id: RequestId) -> Request {
        let current = self.raft(node).snapshot().map_or(0, |snapshot| snapshot.last.index.0);
        let index =
            Index(self.dice.pick(&[current, current, current, current + 1, current.saturating_sub(1)]));
        Request::ReadSnapshot { id, index, chunk: self.dice.pick(&[0, 0, 1, 2, u64::MAX]) }
    }

    /// Continues the snapshot that `node` is saving, or begins another one.
    fn save_chunk(&mut self, node: NodeId, id: RequestId) -> Request {
        let application = &self.reference.applications[&node];
        let (mut index, mut chunk) = match &application.save {
            Some(save) if !self.dice.one_in(8) => (save.index, save.chunks.len() as u64),
            _ => (application.applied, 0),
        };
        let mut bytes = self.dice.pick(&[0, 8, 8, CHUNK_BYTES]);
        match self.dice.below(24) {
            0 => chunk += 1,
            1 => chunk = chunk.saturating_sub(1),
            2 => index = Index(index.0.saturating_sub(1)),
            3 => index = Index(self.raft(node).applying().0 + 1),
            4 => bytes = CHUNK_BYTES + 1,
            _ => {}
        }
        Request::SaveSnapshot { id, index, chunk, data: mark(id, bytes).into(), is_last: self.dice.one_in(2) }
    }

    /// Up to two changes, and then one that writes `id` into an address, so that we can find the entry.
    fn change_members(&mut self, leader: NodeId, id: RequestId) -> Request {
        let mut changes = Vec::new();
        for _ in 0..self.dice.pick(&[0, 1, 1, 2]) {
            let node = self.dice.pick(&NODES);
            let status = self.raft(leader).membership().get(node).map(|member| member.status);
            let store = StoreId(self.raft(node).origin().expect("a started node has a store").store);
            let add = |store| MemberChange::Add { node, store, address: vec![0; MAX_ADDRESS_BYTES].into() };
            let replaces = self.dice.one_in(4).then(|| self.dice.pick(&NODES));
            let promote = MemberChange::Promote { node, replaces };
            match (self.dice.below(8), status) {
                (0, _) => changes.push(MemberChange::Remove { node }),
                (1, _) => changes.push(MemberChange::Demote { node }),
                (2, _) => changes.push(MemberChange::Force),
                (3, Some(_)) => changes.push(add(self.dice.pick(&[store, StoreId(5)]))),
                (_, None | Some(Status::Removed)) => changes.extend([add(store), promote]),
                _ => changes.push(promote),
            }
        }
        let any = self.dice.pick(&NODES);
        let node = self.dice.pick(&[leader, any]);
        let bytes = if self.dice.one_in(10) { MAX_ADDRESS_BYTES + 1 } else { self.dice.pick(&[8, 250, 256]) };
        changes.push(MemberChange::Move { node, address: mark(id, bytes).into() });
        Request::ChangeMembers { id, changes }
    }
}

/// This many bytes, which begin with `id`.
fn mark(id: RequestId, bytes: usize) -> Vec<u8> {
    let mut data = id.0.to_le_bytes().to_vec();
    data.resize(bytes, 0);
    data
}
