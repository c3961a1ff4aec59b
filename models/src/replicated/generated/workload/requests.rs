//! The requests of clients, of an operator, and of a driver.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::id::{LogId, NodeId, RequestId};
use quorate::internal::replicated::set_share;
use quorate::machine::Machine;
use quorate::raft::{CHUNKS, LOG, MemberChange, Status, StoreId, Term};
use quorate::replicated::{CommandNumber, SessionId};

use super::faults::Fixture;
use super::tally::Command;
use super::{Dice, NODES, Raft, Request};

/// The ids of sessions that no cluster opens.
pub(super) const NEVER_OPENED: [SessionId; 2] = [SessionId(0), SessionId(u64::MAX)];

pub(super) struct Clients {
    dice: Dice,
    last_id: u64,
    /// The commands of each session, by number.
    numbered: BTreeMap<SessionId, BTreeMap<u64, Command>>,
    /// The last write and read at each node after the faults.
    probes: BTreeMap<NodeId, [RequestId; 2]>,
}

impl Clients {
    pub(super) fn new(dice: Dice) -> Self {
        Self { dice, last_id: 0, numbered: BTreeMap::new(), probes: BTreeMap::new() }
    }

    /// Sends a burst of requests to one node.
    pub(super) fn act(&mut self, fixture: &mut Fixture) {
        let any = self.dice.pick(&NODES);
        // A deposed leader counts too.
        let mut leaders = NODES.to_vec();
        leaders.retain(|node| fixture.cluster.machine(*node).raft().is_leader());
        let leader = self.dice.recent(&leaders, NODES.len()).unwrap_or(any);
        let node = self.dice.pick(&[leader, any, any]);
        for _ in 0..self.dice.pick(&[1, 1, 2, 6]) {
            let id = self.next_id();
            match self.dice.below(50) {
                0 => fixture.ask(leader, id, Request::TransferLeadership { id, to: any }),
                1..4 => {
                    let changes = self.changes(fixture, leader, id);
                    fixture.ask(leader, id, Request::ChangeMembers { id, changes });
                }
                4..7 => self.maintain(fixture, node),
                _ => {
                    let request = self.request(fixture, node, id);
                    fixture.ask(node, id, request);
                }
            }
        }
    }

    /// Whether all requests are answered, and each member has served a new write and a new read. Otherwise sends these.
    pub(super) fn are_served(&mut self, fixture: &mut Fixture) -> bool {
        let is_stable = |raft: &&Raft| !raft.is_changing_members() && raft.commit() == raft.last().index;
        let Some(members) = fixture.leader().filter(is_stable).map(|raft| raft.membership().clone()) else {
            return false;
        };
        let is_member = |node: &NodeId| members.get(*node).is_some_and(|it| it.status != Status::Removed);
        let (present, removed): (Vec<_>, _) = NODES.into_iter().partition(is_member);
        // Without pre-vote and check-quorum, a node that has missed its removal deposes each leader.
        fixture.cluster.network.cut_off = removed;
        if !fixture.verdicts.is_idle() {
            return false;
        }

        let is_final = |status| matches!(status, Status::Voter | Status::Learner | Status::Removed);
        let mut are_served = members.members().iter().all(|member| is_final(member.status));
        for node in present {
            let has_succeeded = |id| fixture.verdicts.succeeded.contains(id);
            if self.probes.get(&node).is_some_and(|ids| ids.iter().all(has_succeeded)) {
                continue;
            }
            let write = self.write(fixture, node);
            let read = self.next_id();
            fixture.ask(node, read, Request::Read { id: read, query: () });
            self.probes.insert(node, [write, read]);
            are_served = false;
        }
        let reference = &fixture.verdicts.reference;
        let is_upgraded = (reference.version, reference.rules.level) == (1, 3);
        are_served && reference.summary.deadline.is_none() && is_upgraded == fixture.outdated.is_none()
    }

    pub(super) fn write(&mut self, fixture: &mut Fixture, node: NodeId) -> RequestId {
        let id = self.next_id();
        let is_keep_alive = self.dice.one_in(3);
        let command = Command { id: id.0, padding: "x".to_owned(), is_keep_alive, ..Command::default() };
        fixture.ask(node, id, Request::Write { id, command, number: None });
        id
    }

    const fn next_id(&mut self) -> RequestId {
        self.last_id += 1;
        RequestId(self.last_id)
    }

    fn request(&mut self, fixture: &Fixture, node: NodeId, id: RequestId) -> Request {
        let replica = fixture.cluster.machine(node);
        let is_unreadable = self.dice.one_in(40);
        let command = Command { is_unreadable, ..Command::random(id.0, &mut self.dice) };
        match (self.dice.below(32), self.dice.recent(&fixture.verdicts.sessions, 2)) {
            (0..6, _) => Request::Write { id, command, number: None },
            (6..8, _) => {
                let term =
                    Term(replica.raft().term().0.saturating_add_signed(self.dice.pick(&[0, 0, 0, 0, -1, 1])));
                Request::WriteInTerm { id, command, term }
            }
            (8..17, _) => Request::Read { id, query: () },
            (17, _) => Request::Backup { id, unix_time: Duration::ZERO },
            (18..21, _) => Request::ReadCaughtUp { id, query: () },
            (21, _) => Request::ReadLocal { id, query: () },
            (22, _) => {
                let page = self.dice.below(replica.state().summary.pages + 1);
                Request::ReadPage { id, page: self.dice.pick(&[page, page, page, u64::MAX]) }
            }
            (30, _) => Request::Status { id },
            (31, _) => {
                // In session 0, this has the shape of a probe from the node `acknowledged`.
                let session = self.dice.pick(&NEVER_OPENED);
                let number = CommandNumber { session, number: id.0, acknowledged: self.dice.below(6) };
                Request::Write { id, command, number: Some(number) }
            }
            (24.., Some(session)) => {
                // A new number, a gap, or a retry.
                let commands = self.numbered.entry(session).or_default();
                let highest = commands.last_key_value().map_or(0, |(number, _)| *number);
                let number = (highest + self.dice.below(5)).saturating_sub(2);
                // A confused client acknowledges the very command that it sends.
                let is_confused = self.dice.one_in(16);
                let acknowledged =
                    if is_confused { number + 1 } else { number.saturating_sub(self.dice.below(4)) };
                let command = commands.entry(number).or_insert(command).clone();
                Request::Write { id, command, number: Some(CommandNumber { session, number, acknowledged }) }
            }
            _ => Request::OpenSession { id },
        }
    }

    /// Makes a call that has no answer.
    fn maintain(&mut self, fixture: &mut Fixture, node: NodeId) {
        let replica = fixture.cluster.machine(node);
        // Other damage would halt the node.
        let is_restored = replica.raft().applying() >= replica.raft().log_start().index;
        let request = match (self.dice.below(7), self.dice.recent(&fixture.verdicts.sessions, 5)) {
            (0, Some(session)) => Request::CloseSession(session),
            (1, Some(session)) => Request::ReleaseSession(session),
            (2, _) => Request::Damaged { log: LOG, index: replica.applied().0 },
            (3, _) if is_restored => Request::Damaged { log: self.dice.pick(&CHUNKS), index: 1 },
            (4, _) => {
                let replica = &mut fixture.cluster.node_mut(node).machine;
                let entries = self.dice.pick(&[1, 8]);
                let bytes = self.dice.pick(&[20, 1000]);
                let is_paced = self.dice.one_in(2);
                return set_share(replica, entries, bytes, is_paced);
            }
            // No such entry exists, so the report must have no effect.
            (5, _) => Request::Damaged {
                log: self.dice.pick(&[LOG, LogId(99)]),
                index: self.dice.pick(&[0, u64::MAX]),
            },
            _ => return,
        };
        fixture.send(node, request);
    }

    /// Up to two changes, after one that makes `id` the address of the leader.
    fn changes(&mut self, fixture: &Fixture, leader: NodeId, id: RequestId) -> Vec<MemberChange> {
        let members = fixture.cluster.machine(leader).raft().membership();
        // The cluster could be upgraded in the absence of the outdated node.
        let may_leave = |node: &NodeId| fixture.outdated.is_none_or(|(outdated, _)| outdated != *node);
        let mut changes =
            vec![MemberChange::Move { node: leader, address: id.0.to_le_bytes().to_vec().into() }];
        let mut candidates = NODES.to_vec();
        for _ in 0..self.dice.pick(&[1, 1, 2]) {
            let node = self.dice.pick(&candidates);
            candidates.retain(|other| *other != node);
            let replaces = self.dice.one_in(4).then(|| self.dice.pick(&NODES)).filter(may_leave);
            let promotion = MemberChange::Promote { node, replaces };
            match members.get(node).map(|member| member.status) {
                None | Some(Status::Removed) => {
                    let store = StoreId(fixture.cluster.machine(node).origin().unwrap().store);
                    changes.push(MemberChange::Add { node, store, address: vec![].into() });
                    changes.extend((!self.dice.one_in(3)).then_some(promotion));
                }
                _ if self.dice.one_in(4) && may_leave(&node) => changes.push(MemberChange::Remove { node }),
                Some(Status::Learner) => changes.push(promotion),
                _ if self.dice.one_in(4) => changes.push(MemberChange::Demote { node }),
                _ => changes.push(MemberChange::Force),
            }
        }
        changes
    }
}
