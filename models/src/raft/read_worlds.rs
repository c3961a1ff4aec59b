//! The worlds of reads, leases and leadership transfers. Each begins with the first node as leader.

use std::time::Duration;

use quorate::id::NodeId;
use quorate::raft::{MemberChange, Request};
use serde::{Deserialize, Serialize};

use super::worlds::limits;
use super::{Application, Expect, RaftSpec, members};
use quorate_check::check::{Level, Protocol, by_level};
use quorate_check::world::{Limits, World};

/// Adds the worlds of this module.
#[cfg_attr(fuzzing, inline)]
pub(super) fn add_to(protocol: Protocol) -> Protocol {
    protocol
        .world("read-index", "reads at leaders and followers while the leader changes", read_index)
        .world("read-restart", "answers to reads that arrive twice, or after a restart", read_restart)
        .world(
            "read-slow-disk",
            "a read at a node whose disk still writes the committed entry",
            read_slow_disk,
        )
        .world(
            "deposed-proposal",
            "a proposal of which the next leader has none, a part or all",
            deposed_proposal,
        )
        .world("late-rounds", "heartbeats that arrive in a later term of their leader", late_rounds)
        .world("lease", "leases on clocks that differ", lease)
        .world("lease-restart", "voters that restart after a promise", lease_restart)
        .world("lease-joint", "a change of voters under a lease", lease_joint)
        .world("transfer", "a transfer under a lease, which may time out", transfer)
        .world("transfer-busy", "a transfer among proposals and changes of members", transfer_busy)
        .world("priorities", "a voter that is preferred as leader", priorities)
}

/// A request in the [script](RaftSpec::script) of a world.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Call {
    /// A read at this node, while it knows a leader.
    Read(u64),
    /// A proposal at a leader.
    Propose,
    /// A proposal at a leader, with each of its commands twice.
    ProposeTwice,
    /// A transfer to this node, at another leader.
    Transfer(u64),
    /// A change of the members, at a leader.
    Change(Vec<MemberChange>),
}

use Call::{Change, Propose, ProposeTwice, Read, Transfer};

impl<A: Application> RaftSpec<A> {
    /// The requests of the script that `node` may receive next.
    pub(super) fn scripted(
        &self,
        world: &World<Self>,
        node: NodeId,
        requests: &mut Vec<Request<A::Command>>,
    ) {
        let Some(raft) = world.node(node).map(|node| &node.machine) else { return };
        let id = world.history().reads.free_id(node);
        let next = usize::try_from(world.spent().requests)
            .ok()
            .and_then(|at| self.script.get(at.checked_sub(self.member_changes.len())?));
        if next.is_some_and(Vec::is_empty) {
            requests.extend(self.next_snapshot(world, node));
        }
        if next.is_none() {
            requests.extend(Self::next_restore(world, node));
        }
        for call in next.into_iter().flatten() {
            match call {
                Read(at) if *at == node.0 && raft.leader().is_some() => requests.push(Request::Read { id }),
                _ if !raft.is_leader() => {}
                Propose => self.application.requests(world, node, requests),
                ProposeTwice => {
                    let first = requests.len();
                    self.application.requests(world, node, requests);
                    for request in &mut requests[first..] {
                        if let Request::Propose { commands, .. } = request {
                            commands.extend(commands.clone());
                        }
                    }
                }
                Transfer(to) if *to != node.0 => {
                    requests.push(Request::TransferLeadership { id, to: NodeId(*to) });
                }
                Change(changes) => requests.push(members::forced(changes)),
                Read(_) | Transfer(_) => {}
            }
        }
    }

    pub(super) fn priority(&self, node: NodeId) -> u8 {
        usize::try_from(node.0)
            .ok()
            .and_then(|at| self.priorities.get(at))
            .copied()
            .unwrap_or(self.config.priority)
    }
}

/// A world that starts with node 0 as the leader, and then runs `script`. `candidates` lists the only node
/// that may campaign in each term. To keep the state space small, heartbeats are sent only for reads, and
/// lost appends are not retransmitted.
pub(super) fn led(nodes: u64, candidates: &[u64], script: &[&[Call]]) -> RaftSpec {
    let candidates: Vec<_> = (1..).zip(candidates.iter().copied()).collect();
    RaftSpec {
        checks_reads: true,
        script: script.iter().map(|calls| calls.to_vec()).collect(),
        starts_with_leader: true,
        has_heartbeats: false,
        has_probes: false,
        expect: Expect { reelects: candidates.len() > 1, ..Expect::default() },
        ..RaftSpec::new(nodes, candidates.len() as u64).with_candidates(&candidates)
    }
}

/// Cuts the link between nodes 0 and 2. Node 1 is then the only node that reaches both, so its vote or reply
/// decides who has a quorum.
fn bridged(spec: RaftSpec) -> RaftSpec {
    RaftSpec { cut_links: vec![(0, 2), (2, 0)], ..spec }
}

/// Turns on leases of three ticks (one tick is a nanosecond). Each clock is within one tick of any other, so
/// one can gain at most two ticks on another, which is the configured clock error.
pub(super) fn leased(spec: RaftSpec) -> RaftSpec {
    RaftSpec { has_heartbeats: true, ends_with_election: true, ..spec }.configured(|config| {
        config.lease = Duration::from_nanos(3);
        config.max_clock_error = Duration::from_nanos(2);
    })
}

/// Checks that a leader change causes no stale read. The first leader gets a read, and then any node gets
/// one, before, during or after the next election.
pub(super) fn read_index(level: Level) -> (RaftSpec, Limits) {
    let any = [Read(0), Read(1), Read(2)];
    let spec = led(3, &[0, 1], &[&[Read(0)], &any]);
    let spec = if level == Level::Quick { bridged(spec) } else { spec };
    (spec, limits(by_level(level, 2, 3, 3), by_level(level, 0, 0, 1), by_level(level, 0, 0, 1), 2))
}

/// A command commits between two reads at a follower. A duplicate of the first answer, or one that arrives
/// after a restart, must not confirm the second read.
pub(super) fn read_restart(level: Level) -> (RaftSpec, Limits) {
    let spec = led(2, &[0], &[&[Read(1)], &[Propose], &[Read(1)]]);
    (RaftSpec { has_heartbeats: level != Level::Quick, ..spec }, limits(by_level(level, 2, 3, 3), 1, 1, 3))
}

/// Two followers commit a command that the leader's disk is still writing, so the leader's application does not
/// have it when a read is confirmed. The read may also time out.
pub(super) fn read_slow_disk(level: Level) -> (RaftSpec, Limits) {
    let spec = led(3, &[0], &[&[Propose], &[Read(0)]])
        .configured(|config| config.disk_timeout = config.election_timeout.max);
    (spec, limits(2, by_level(level, 0, 1, 1), by_level(level, 0, 0, 1), 2))
}

/// The first leader sends the two commands of a proposal in separate appends, and is deposed. It learns from
/// its successor which of them are committed.
pub(super) fn deposed_proposal(level: Level) -> (RaftSpec, Limits) {
    let spec = bridged(led(3, &[0, 1], &[&[ProposeTwice]])).configured(|config| {
        config.max_append_entries = 1;
        config.eager_commit = true;
    });
    (spec, limits(2, by_level(level, 0, 1, 1), by_level(level, 0, 0, 1), 1))
}

/// One node leads two terms, and restarts its heartbeat round numbers in the second. A late heartbeat or
/// reply from the first term must not confirm a read in the second.
pub(super) fn late_rounds(level: Level) -> (RaftSpec, Limits) {
    let spec = bridged(led(3, &[0, 0, 1], &[&[Read(0)], &[Read(0)]]));
    (RaftSpec { ends_with_election: true, ..spec }, limits(3, 1, by_level(level, 0, 0, 1), 2))
}

/// The leader removes both other voters. They can still elect a new leader until they learn of it, so the
/// lease must keep depending on their promises during the joint change.
pub(super) fn lease_joint(level: Level) -> (RaftSpec, Limits) {
    let change = Change(vec![members::remove(1), members::remove(2)]);
    (
        leased(bridged(led(3, &[0, 1], &[&[change], &[Read(0)]]))),
        limits(2, by_level(level, 0, 0, 1), 0, by_level(level, 1, 2, 2)),
    )
}

/// Checks that a lease ends before the next election although clocks drift. It takes seven ticks to reach a
/// state in which a promise has expired while the leader's clock lags behind.
pub(super) fn lease(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec { has_clocks: true, ..leased(bridged(led(3, &[0, 1], &[]))) };
    let ticks = Some(by_level(level, 7, 8, 10));
    (spec, Limits { ticks, drift: Some(1), ..limits(2, by_level(level, 0, 0, 1), 0, 0) })
}

/// Checks that a promise survives a restart. Clocks stand still, so no promise expires. Only node 2 can reply
/// to the leader, so the lease depends on its promise alone.
pub(super) fn lease_restart(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec { cut_links: vec![(1, 0)], ..leased(led(3, &[0, 1], &[&[Read(0), Read(2)]])) };
    (spec, limits(2, 1, 0, by_level(level, 0, 1, 1)))
}

/// Checks that a leader gives up its lease for a transfer, even one that times out. Clocks stand still, so
/// only the transfer can depose the leader.
pub(super) fn transfer(level: Level) -> (RaftSpec, Limits) {
    let mut spec = leased(bridged(led(3, &[0, 1], &[&[Transfer(1)], &[Read(0)]])));
    spec.expect.transfers = true;
    (spec, limits(by_level(level, 2, 2, 3), by_level(level, 0, 1, 1), 1, 2))
}

/// Proposals and a demotion of the transfer's target arrive before and during the transfer. The target must
/// be a voter with the whole log when it is told to campaign.
pub(super) fn transfer_busy(level: Level) -> (RaftSpec, Limits) {
    let any = [Propose, Transfer(1), Change(vec![MemberChange::Demote { node: NodeId(1) }])];
    let spec = RaftSpec { has_probes: level != Level::Quick, ..led(2, &[0, 1], &[&any, &any]) };
    (spec, limits(2, by_level(level, 0, 1, 1), 0, 2))
}

/// Node 1 has a higher priority, so the leader transfers to it without being asked. Node 1 may campaign
/// twice, so a late `TimeoutNow` can arrive in a later term, where it must be ignored.
pub(super) fn priorities(level: Level) -> (RaftSpec, Limits) {
    let mut spec = RaftSpec { priorities: vec![0, 1], has_heartbeats: true, ..led(2, &[0, 1, 1], &[]) };
    spec.expect.transfers = true;
    let spec =
        spec.configured(|config| (config.pre_vote, config.check_quorum) = (level != Level::Quick, true));
    (spec, limits(2, by_level(level, 0, 1, 1), by_level(level, 0, 1, 1), 0))
}
