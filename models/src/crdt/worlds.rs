//! The worlds of the replicated data types: several small groups of replicas, each explored exhaustively.

use quorate::id::NodeId;

use super::releases::MixedSpec;
use super::{CrdtSpec, Op};
use quorate_check::check::{Level, Protocol, by_level};
use quorate_check::world::Limits;

/// Anti-entropy between replicas of a CRDT, with all of its worlds.
#[cfg(feature = "crdt")]
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn protocol() -> Protocol {
    let source = "Almeida et al., Delta state replicated data types, 2018";
    super::types::add_to(Protocol::new("crdt", source))
        .world("two-replicas", "writes and removals with crashes", two_replicas)
        .world("all-faults", "one change; a crash, and messages lost, repeated and reordered", all_faults)
        .cross_checked("all-faults")
        .world("three-replicas", "changes that arrive through different nodes", three_replicas)
        .world("patches", "replicas that retain no deltas, and compact their logs", patches)
        .world("compaction", "crashes between the records that compact a log", compaction)
        .world("lost-disks", "emptied disks and backups", lost_disks)
        .world("tombstones", "a collection beside concurrent additions", tombstones)
        .world("confirmations", "a member confirms a tombstone, and crashes", confirmations)
        .world("pruning", "epochs are pruned and counters summed beside concurrent changes", pruning)
        .standard("late-patch", "the patch for an emptied disk arrives after a pruning", late_patch)
        .world("retirement", "a retired replica returns with a change", retirement)
        .world("sole-backup", "a backup of a sole member prunes before it meets a later member", sole_backup)
        .world("lagging", "repeated requests of a replica that is behind", lagging)
        .world("fan-out", "a change and its echo along a chain of three", fan_out)
        .world("short-digests", "hashes in place of digests; a crash hides an epoch", short_digests)
        .standard("short-pruning", "short digests confirm a pruning", short_pruning)
        .standard("mixed-releases", "one of three members lacks short digests", mixed_releases)
        .liveness("mismatch-settles", "a short digest matches none", mismatch_settles)
        .liveness("older-member", "one of two members runs 0.1.4", older_member)
        .liveness("fan-out-detour", "the middle of a chain of three is cut off", fan_out_detour)
        .liveness("lagging-settles", "lost patches are sent again", lagging_settles)
        .liveness("settles", "lost messages and a crash", settles)
        .liveness("pruning-settles", "lost messages around a pruning", pruning_settles)
        .simulated(CrdtSpec::sampled)
}

fn limits(in_flight: u64, crashes: u64, duplicates: u64, requests: u64) -> Limits {
    Limits { requests: Some(requests), ..Limits::faults(in_flight, crashes, duplicates) }
}

/// The basic world: two replicas write and remove the same key concurrently, and one may crash.
fn two_replicas(level: Level) -> (CrdtSpec, Limits) {
    let spec = CrdtSpec::new(2).with_ops(&[Op::Write(0, 0), Op::Delete(0)]);
    (spec, limits(2, 1, by_level(level, 0, 1, 1), by_level(level, 2, 2, 3)))
}

/// Only one change, which keeps the search small enough to combine crashes with duplicated messages. It
/// checks that nothing is acknowledged before it is durable.
pub(crate) fn all_faults(level: Level) -> (CrdtSpec, Limits) {
    (two_replicas(level).0, limits(2, by_level(level, 1, 2, 2), by_level(level, 1, 1, 2), 1))
}

/// With a third replica, a change can arrive indirectly, through a node other than its author.
fn three_replicas(level: Level) -> (CrdtSpec, Limits) {
    (CrdtSpec::new(3), limits(2, by_level(level, 0, 1, 1), 0, by_level(level, 1, 1, 2)))
}

/// The delta cache and the log hold one entry each, so a replica that falls behind needs a patch, and logs
/// are compacted all the time.
pub(crate) fn patches(level: Level) -> (CrdtSpec, Limits) {
    let spec = CrdtSpec::new(2).with_ops(&[Op::Write(0, 0), Op::Delete(0)]).configured(|config| {
        config.set_max_recent_deltas(1);
        config.set_max_log_entries(1);
    });
    (spec, limits(2, by_level(level, 0, 1, 1), 0, by_level(level, 2, 2, 3)))
}

/// Crashes between the records of a log compaction must lose nothing. Only the first replica makes changes,
/// which keeps the search small enough to include crashes at every level.
fn compaction(level: Level) -> (CrdtSpec, Limits) {
    let spec = CrdtSpec { ops: [vec![Op::Increment], Vec::new()], ..patches(level).0 };
    (spec, limits(1, by_level(level, 1, 2, 2), 0, by_level(level, 2, 2, 3)))
}

/// A replica restarts from an empty disk or a backup. It must not reuse a dot, and its peer must cope with a
/// digest that has shrunk.
fn lost_disks(level: Level) -> (CrdtSpec, Limits) {
    let limits = limits(2, 0, 0, by_level(level, 2, 2, 3));
    (CrdtSpec::new(2), Limits { wrong_starts: Some(by_level(level, 1, 1, 2)), ..limits })
}

/// One replica removes an element and collects the tombstone as early as it may, while the other adds the
/// same element. The tombstone must stay until no concurrent addition can arrive.
fn tombstones(level: Level) -> (CrdtSpec, Limits) {
    let spec = CrdtSpec { ops: [vec![Op::Remove(0)], vec![Op::Add(0)]], ..CrdtSpec::new(2) };
    (
        spec.configured(|config| config.set_collect_after_events(1)),
        limits(1, by_level(level, 0, 1, 1), by_level(level, 0, 0, 1), 3),
    )
}

/// Like `tombstones`, with a fixed order of requests and with crashes. A member must not confirm a tombstone
/// that a crash could make it forget, because the collector relies on that confirmation.
fn confirmations(level: Level) -> (CrdtSpec, Limits) {
    let spec = CrdtSpec { turns: [1, 0, 1].map(NodeId).into(), ..tombstones(level).0 };
    (spec, limits(1, by_level(level, 1, 1, 2), 0, 3))
}

/// Two replicas. The first has three earlier epochs, and prunes them after its next change. `others` are the
/// operations of the second replica.
fn about_to_prune(others: &[Op]) -> CrdtSpec {
    let past = vec![Op::Increment, Op::Increment, Op::Write(0, u8::MAX)];
    let spec = CrdtSpec { ops: [vec![Op::Delete(0)], others.into()], past, ..CrdtSpec::new(2) };
    spec.configured(|config| config.prune_after_epochs = 1)
}

/// The first replica sums its counter entries while the second resets the counter. Nothing may count twice or
/// be lost.
fn pruning(level: Level) -> (CrdtSpec, Limits) {
    (about_to_prune(&[Op::Reset]), limits(2, by_level(level, 0, 1, 1), by_level(level, 0, 0, 1), 2))
}

/// A replica loses its disk around the time of a pruning, so a patch from before the pruning can arrive after
/// it. The pruned events in that patch must not look new.
fn late_patch(_: Level) -> (CrdtSpec, Limits) {
    (about_to_prune(&[]), Limits { wrong_starts: Some(1), ..limits(2, 0, 0, 1) })
}

/// The first replica may retire the second, and then prunes without waiting for it. The retired replica's
/// increment must still count exactly once when it arrives.
fn retirement(level: Level) -> (CrdtSpec, Limits) {
    let spec = CrdtSpec { retires: true, ..about_to_prune(&[Op::Increment]) };
    (spec, limits(by_level(level, 1, 1, 2), 0, 0, 3))
}

/// The first node starts from a backup in which it is the sole member, so it waits for nobody before it
/// prunes. It must not cut off a change of its own that only the second node still has.
fn sole_backup(level: Level) -> (CrdtSpec, Limits) {
    let spec = CrdtSpec { retires: true, ..about_to_prune(&[]) };
    (spec, limits(by_level(level, 2, 2, 3), 0, by_level(level, 0, 1, 1), 1))
}

/// Flow control is on and no deltas are cached, so every request needs a patch. A repeated request must not
/// cause a second one.
fn lagging(level: Level) -> (CrdtSpec, Limits) {
    let spec = CrdtSpec::new(2).configured(|config| {
        config.set_max_recent_deltas(0);
        config.set_resend_after_intervals(1);
    });
    (spec, limits(2, 0, 0, by_level(level, 1, 2, 2)))
}

/// Three replicas whose relay tree is a chain, because the fan-out is 1. The first replica makes the first
/// change.
fn chain() -> CrdtSpec {
    CrdtSpec { turns: vec![NodeId(0)], ..CrdtSpec::new(3) }.configured(|config| config.fan_out = 1)
}

/// A change is relayed along the chain. No replica may stop syncing before every member has it.
fn fan_out(_: Level) -> (CrdtSpec, Limits) {
    (chain(), limits(2, 0, 0, 1))
}

/// The middle of the chain is unreachable, so the two ends must converge by asking each other directly.
fn fan_out_detour(level: Level) -> (CrdtSpec, Limits) {
    (CrdtSpec { cut_off: Some(NodeId(1)), ..chain() }, limits(3, by_level(level, 0, 1, 1), 0, 1))
}

/// Flow control ignores repeated requests, so a lost patch must time out and be sent again.
fn lagging_settles(level: Level) -> (CrdtSpec, Limits) {
    (lagging(level).0, limits(2, by_level(level, 0, 1, 1), 0, 1))
}

/// Replicas must converge even if the messages that carry a pruning are lost.
fn pruning_settles(level: Level) -> (CrdtSpec, Limits) {
    (about_to_prune(&[]), limits(2, by_level(level, 0, 0, 1), 0, 1))
}

/// The basic liveness world: despite lost messages, two replicas converge and then stop sending.
fn settles(level: Level) -> (CrdtSpec, Limits) {
    (CrdtSpec::new(2), limits(2, by_level(level, 0, 1, 1), 0, 2))
}

/// Two replicas whose digests list so many epochs that messages carry only a hash. The first replica makes
/// the first two changes.
fn often_started() -> CrdtSpec {
    CrdtSpec { turns: vec![NodeId(0); 2], ..CrdtSpec::new(2) }.with_long_past()
}

/// A crash starts a new epoch, so a short digest can omit an epoch that the receiver has missed. The receiver
/// must notice the mismatch rather than act on a wrong guess.
fn short_digests(level: Level) -> (CrdtSpec, Limits) {
    (often_started(), limits(by_level(level, 1, 2, 2), 1, 0, 2))
}

/// Like `pruning`, but the confirmations that allow the pruning arrive as short digests.
fn short_pruning(_: Level) -> (CrdtSpec, Limits) {
    (about_to_prune(&[Op::Reset]).with_long_past(), limits(2, 0, 0, 2))
}

/// If a short digest cannot be reconstructed, the replicas must fall back to the whole digest and converge.
fn mismatch_settles(_: Level) -> (CrdtSpec, Limits) {
    (often_started(), limits(2, 1, 0, 1))
}

/// A replica that sends short digests must converge with one that cannot read them.
fn older_member(_: Level) -> (MixedSpec, Limits) {
    (MixedSpec(often_started()), limits(2, 0, 0, 1))
}

/// Two replicas use short digests with each other, and whole ones with the third. This world checks only
/// safety: two members could keep the bounded network full for ever, so that the third never gets to send its
/// two answers.
fn mixed_releases(_: Level) -> (MixedSpec, Limits) {
    (MixedSpec(CrdtSpec::new(3).with_long_past()), limits(2, 0, 0, 1))
}
