//! Deterministic simulation of a replicated counter: clients at all nodes, short sessions, snapshots and transfers.

use std::time::Duration;

use quorate::id::{NodeId, RequestId};
use quorate::raft::{self, MemberChange};
use quorate::replicated::{CommandNumber, Timer};
use quorate::time::Delay;

use super::counter::{id_of, write, write_in_term, write_plain};
use super::properties::Goal;
use super::{Increment, Notice, ReplicatedSpec, Request};
use quorate_check::simulate::{Rng, Simulated, to_usize};
use quorate_check::world::World;

impl ReplicatedSpec {
    /// The protocol with parameters drawn for one run: the number of nodes, timeouts and small limits.
    pub fn sampled(rng: &mut Rng) -> Self {
        let mut any = |all: &[u32]| rng.pick(all).copied().unwrap_or(1);
        let spec = Self::new(any(&[3, 3, 3, 5, 2, 1]).into()).configured(|config| {
            let size = |value: u32| to_usize(value.into());
            let raft = &mut config.raft;
            (raft.pre_vote, raft.check_quorum) = (any(&[0, 1]) == 1, any(&[0, 1]) == 1);
            raft.max_inflight_messages = size(any(&[2, 64]));
            raft.set_max_gathered_entries(size(any(&[1, 1024])));
            raft.max_uncommitted_entries = size(any(&[4, 1024]));
            raft.max_cached_entries = size(any(&[4, 1024]));
            raft.max_chunk_bytes = size(any(&[100, 4096]));
            raft.max_append_bytes = size(any(&[100, 1 << 20]));
            raft.max_command_bytes = 100;
            raft.trailing_entries = any(&[0, 4]).into();
            config.retry_interval = Duration::from_millis(any(&[50, 250]).into());
            config.request_timeout = Duration::from_millis(any(&[500, 5000]).into());
            config.clock_interval = Duration::from_millis(any(&[100, 500]).into());
            config.sessions.timeout_ms = any(&[200, 1000, 60_000]);
            config.sessions.max_responses = any(&[1, 2, 64]);
            config.sessions.max_sessions = any(&[4, 64]);
            config.max_pending_requests = size(any(&[4, 64]));
            config.compact_after_bytes = any(&[100, 500, u32::MAX]).into();
            (config.max_version, config.max_level) = (1, 1);
            config.max_calls_per_step = size(any(&[1, 3, 64]));
            config.max_session_bytes = any(&[0, 2, 1000]).into();
            config.max_response_bytes = any(&[3, 1000]).into();
        });
        let goals = vec![
            Goal::Forwarded,
            Goal::Read,
            Goal::Replaced,
            Goal::Expired,
            Goal::Full,
            Goal::Restored,
            Goal::Upgraded,
            Goal::TransferTimedOut,
            Goal::NotRetained,
            Goal::LeadershipEnded,
            Goal::PageRead,
            Goal::Fetched,
            Goal::TimedOut,
        ];
        Self { outdated: Some(any(&[0, 9]).into()), goals, ..spec }
    }
}

impl Simulated for ReplicatedSpec {
    fn detection_time(&self) -> Duration {
        self.config.raft.election_timeout.min
    }

    fn fault_target(&self, world: &World<Self>) -> Option<(NodeId, u64)> {
        let leaders = world.machines().map(|node| node.raft()).filter(|raft| raft.is_leader());
        leaders.max_by_key(|raft| raft.term()).map(|raft| (raft.id(), raft.term().0))
    }

    fn requests_max(&self) -> u64 {
        400
    }

    fn next_request(&self, world: &World<Self>, serial: u64, rng: &mut Rng) -> Option<(NodeId, Request)> {
        let (id, node) = (RequestId(serial), *rng.pick(&self.config.raft.voters)?);
        let leader = self.fault_target(world).map_or(node, |(leader, _)| leader);
        let client = world.history().sessions.iter().nth_back(to_usize(rng.below(4) / 3));
        let change = |change| (leader, Request::ChangeMembers { id, changes: vec![change] });
        Some(match (rng.below(58), client) {
            (0 | 1, _) => (leader, Request::TransferLeadership { id, to: node }),
            (2, _) if rng.per_mille(300) => change(MemberChange::Demote { node }),
            (2, _) => change(MemberChange::Promote { node, replaces: None }),
            (3..=17, _) => (node, write(id, None)),
            (18..=29, _) => (node, Request::Read { id, query: () }),
            (30, Some((&session, _))) if rng.per_mille(500) => (node, Request::ReleaseSession(session)),
            (30, Some((&session, _))) => (node, Request::CloseSession(session)),
            (50..=53, _) => (node, write_plain(id, Increment::Sealing(id))),
            (54 | 55, _) => {
                (node, Request::ReadPage { id, page: rng.below(world.history().sealed.len() as u64 + 1) })
            }
            (56, _) => (node, write_plain(id, Increment::Timing(id, *rng.pick(&[20, 400])?))),
            (57, _) => {
                (leader, write_in_term(id, raft::Term(self.fault_target(world).map_or(0, |(_, term)| term))))
            }
            (33.., Some((&session, client))) => {
                // A new number, a gap, or a retry.
                let number = (client.number + 2).saturating_sub(rng.below(5));
                let acknowledged = number.saturating_sub(rng.below(4));
                (node, write(id, Some(CommandNumber { session, number, acknowledged })))
            }
            _ => (node, Request::OpenSession { id }),
        })
    }

    fn is_still_valid(&self, world: &World<Self>, _node: NodeId, request: &Request) -> bool {
        let Request::Write { number: Some(number), .. } = request else { return true };
        world.history().sessions.contains_key(&number.session)
    }

    fn request_number(&self, request: &Request) -> Option<u64> {
        id_of(request).map(|id| id.0)
    }

    fn answered_number(&self, notice: &Notice) -> Option<u64> {
        notice.request().map(|id| id.0)
    }

    fn timer_delay(&self, timer: Timer) -> Delay {
        match timer {
            Timer::Raft(raft::Timer::Heartbeat | raft::Timer::Probe) => {
                Delay::exactly(self.config.raft.heartbeat_interval)
            }
            Timer::Work => Delay::exactly(Duration::ZERO),
            Timer::Retry | Timer::Fetch => Delay::exactly(self.config.retry_interval),
            Timer::Clock | Timer::Deadline => Delay::exactly(self.config.clock_interval),
            _ => self.config.raft.election_timeout,
        }
    }

    /// A write through a follower, if there is one.
    fn probe(&self, world: &World<Self>, serial: u64) -> Option<(NodeId, Request)> {
        let node = world.machines().min_by_key(|node| node.raft().is_leader())?;
        Some((node.raft().id(), write(RequestId(serial), None)))
    }

    /// Writes succeed, and every replica has applied all of them.
    fn is_settled(&self, world: &World<Self>) -> bool {
        let history = world.history();
        history.writes_succeed && world.machines().all(|node| node.state().0 == history.order)
    }

    fn heals_within(&self) -> Duration {
        self.config.raft.election_timeout.max * 200
    }
}
