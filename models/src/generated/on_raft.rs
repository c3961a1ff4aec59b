//! The options below a machine on Raft, which must change none of its results.

use std::sync::Arc;

use quorate::on_raft::Member;

use super::dice::Dice;

/// Draws the options for one start of a replica.
pub(crate) fn vary<F>(member: &mut Member<F>, dice: &mut Dice) {
    member.max_pending_steps = dice.pick(&[4, 1024, 1024]);
    member.compact_after_bytes = dice.pick(&[300, 4000, 4000]);
    let raft = Arc::make_mut(&mut member.raft.config);
    raft.pre_vote = !dice.one_in(4);
    raft.lease = raft.election_timeout.min * dice.roll(0..=1);
    raft.eager_commit = dice.one_in(2);
    raft.trailing_entries = dice.pick(&[0, 2, 50]);
    raft.max_append_entries = dice.pick(&[1, 3, 64]);
    raft.set_max_gathered_entries(dice.pick(&[1, 64]));
    raft.max_inflight_messages = dice.pick(&[1, 16]);
    raft.max_cached_entries = dice.pick(&[4, 4096]);
    raft.max_uncommitted_bytes = dice.pick(&[2000, 1 << 20]);
    raft.max_chunk_bytes = dice.pick(&[512, 1 << 16]);
}
