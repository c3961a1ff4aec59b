//! Random options, with limits that a few requests reach.

use quorate::id::{ClusterId, NodeId};
use quorate::raft;
use quorate::replicated::{Config, SessionLimits};
use quorate::time::Delay;

use super::{Dice, ms};

pub(crate) fn config(me: NodeId, founders: &[NodeId], dice: &mut Dice) -> Config {
    let voters = if founders.contains(&me) { founders } else { &[] };
    let mut config = Config::new(raft_config(voters, dice));
    config.request_timeout = ms(dice.pick(&[150, 500, 1500]));
    config.retry_interval = ms(dice.pick(&[30, 100]));
    config.clock_interval = ms(dice.pick(&[150, 400]));
    config.sessions = session_limits(dice);
    config.max_pending_requests = dice.pick(&[4, 16, 64]);
    config.max_pending_bytes = dice.pick(&[80, 1 << 20, 1 << 20]);
    config.compact_after_bytes = dice.pick(&[200, 800, 1 << 20]);
    config.max_response_bytes = dice.pick(&[40, 1 << 20]);
    config.max_session_bytes = dice.pick(&[25, 1 << 20]);
    config.max_calls_per_step = dice.pick(&[1, 3, 64]);
    config.max_disk_bytes = dice.pick(&[1 << 20, u64::MAX, u64::MAX, u64::MAX]);
    config.enforce_quota = !dice.one_in(4);
    config
}

pub(super) fn session_limits(dice: &mut Dice) -> SessionLimits {
    SessionLimits {
        timeout_ms: dice.pick(&[300, 1000, 3000]),
        max_responses: dice.pick(&[1, 3, 64]),
        max_sessions: dice.pick(&[3, 5, 16]),
    }
}

pub(crate) fn raft_config(voters: &[NodeId], dice: &mut Dice) -> raft::Config {
    let mut config = raft::Config::new(ClusterId(1), voters.iter().copied());
    let shortest = ms(dice.pick(&[120, 200]));
    config.election_timeout = Delay::between(shortest, shortest + ms(100));
    config.heartbeat_interval = ms(dice.pick(&[40, 60]));
    config.disk_timeout = ms(dice.pick(&[300, 3000]));
    config.pre_vote = !dice.one_in(4);
    config.check_quorum = !dice.one_in(3);
    config.eager_commit = dice.one_in(2);
    config.lease = dice.pick(&[ms(0), ms(50), shortest, shortest]);
    config.max_clock_error = ms(dice.pick(&[0, 10, 40]));
    config.priority = dice.pick(&[0, 0, 0, 0, 1, 2]);
    config.max_command_bytes = dice.pick(&[50, 100, 100, 100]);
    config.max_append_bytes = dice.pick(&[30, 100, 1 << 20]);
    config.max_append_entries = dice.pick(&[1, 3, 1024]);
    config.set_max_gathered_entries(dice.pick(&[1, 3, 1024]));
    config.max_inflight_messages = dice.pick(&[1, 3, 256]);
    config.max_inflight_bytes = dice.pick(&[40, 200, 1 << 20]);
    config.max_uncommitted_entries = dice.pick(&[4, 1024, 1024]);
    config.max_uncommitted_bytes = dice.pick(&[80, 1 << 20, 1 << 20]);
    config.max_cached_entries = dice.pick(&[1, 4, 16]);
    config.max_cached_bytes = dice.pick(&[50, 1 << 20]);
    config.max_chunk_bytes = dice.pick(&[24, 80, 1000]);
    config.max_pending_reads = dice.pick(&[2, 1024]);
    config.trailing_entries = dice.pick(&[0, 0, 3, 20]);
    config.trailing_bytes = dice.pick(&[30, 1000]);
    config
}
