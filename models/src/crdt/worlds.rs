//! The worlds of the replicated data types: several small groups of replicas, each explored exhaustively.

use quorate::id::NodeId;

use super::releases::MixedSpec;
use super::{CrdtSpec, Op, types};
use quorate_check::check::{Level, Protocol, by_level};
use quorate_check::world::Limits;

/// Anti-entropy between replicas of a CRDT, with all of its worlds.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn protocol() -> Protocol {
    let source = "Almeida et al., Delta state replicated data types, 2018";
    types::add_to(Protocol::new("crdt", source))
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
        .liveness("older-member", "one of two members lacks short digests", older_member)
        .liveness("fan-out-detour", "the middle of a chain of three is cut off", fan_out_detour)
        .liveness("lagging-settles", "lost patches are sent again", lagging_settles)
        .liveness("settles", "lost messages and a crash", settles)
        .liveness("pruning-settles", "lost messages around a pruning", pruning_settles)
        .simulated(CrdtSpec::sampled)
}

fn limits(in_flight: u64, crashes: u64, duplicates: u64, requests: u64) -> Limits {
    Limits { requests: Some(requests), ..Limits::faults(in_flight, crashes, duplicates) }
}

fn two_replicas(level: Level) -> (CrdtSpec, Limits) {
    let spec = CrdtSpec::new(2).with_ops(&[Op::Write(0, 0), Op::Delete(0)]);
    (spec, limits(2, 1, by_level(level, 0, 1, 1), by_level(level, 2, 2, 3)))
}

pub(crate) fn all_faults(level: Level) -> (CrdtSpec, Limits) {
    (two_replicas(level).0, limits(2, by_level(level, 1, 2, 2), by_level(level, 1, 1, 2), 1))
}

fn three_replicas(level: Level) -> (CrdtSpec, Limits) {
    (CrdtSpec::new(3), limits(2, by_level(level, 0, 1, 1), 0, by_level(level, 1, 1, 2)))
}

pub(crate) fn patches(level: Level) -> (CrdtSpec, Limits) {
    let spec = CrdtSpec::new(2).with_ops(&[Op::Write(0, 0), Op::Delete(0)]).configured(|config| {
        config.max_recent_deltas = 1;
        config.max_log_entries = 1;
    });
    (spec, limits(2, by_level(level, 0, 1, 1), 0, by_level(level, 2, 2, 3)))
}

/// Only the first replica makes changes.
fn compaction(level: Level) -> (CrdtSpec, Limits) {
    let spec = CrdtSpec { ops: [vec![Op::Increment], Vec::new()], ..patches(level).0 };
    (spec, limits(1, by_level(level, 1, 2, 2), 0, by_level(level, 2, 2, 3)))
}

fn lost_disks(level: Level) -> (CrdtSpec, Limits) {
    let limits = limits(2, 0, 0, by_level(level, 2, 2, 3));
    (CrdtSpec::new(2), Limits { wrong_starts: Some(by_level(level, 1, 1, 2)), ..limits })
}

fn tombstones(level: Level) -> (CrdtSpec, Limits) {
    let spec = CrdtSpec { ops: [vec![Op::Remove(0)], vec![Op::Add(0)]], ..CrdtSpec::new(2) };
    (
        spec.configured(|config| config.collect_after_events = 1),
        limits(1, by_level(level, 0, 1, 1), by_level(level, 0, 0, 1), 3),
    )
}

fn confirmations(level: Level) -> (CrdtSpec, Limits) {
    let spec = CrdtSpec { turns: [1, 0, 1].map(NodeId).into(), ..tombstones(level).0 };
    (spec, limits(1, by_level(level, 1, 1, 2), 0, 3))
}

/// Two replicas. The first has run three times, and prunes after its next change.
fn about_to_prune(others: &[Op]) -> CrdtSpec {
    let past = vec![Op::Increment, Op::Increment, Op::Write(0, u8::MAX)];
    let spec = CrdtSpec { ops: [vec![Op::Delete(0)], others.into()], past, ..CrdtSpec::new(2) };
    spec.configured(|config| config.prune_after_epochs = 1)
}

fn pruning(level: Level) -> (CrdtSpec, Limits) {
    (about_to_prune(&[Op::Reset]), limits(2, by_level(level, 0, 1, 1), by_level(level, 0, 0, 1), 2))
}

fn late_patch(_: Level) -> (CrdtSpec, Limits) {
    (about_to_prune(&[]), Limits { wrong_starts: Some(1), ..limits(2, 0, 0, 1) })
}

fn retirement(level: Level) -> (CrdtSpec, Limits) {
    let spec = CrdtSpec { retires: true, ..about_to_prune(&[Op::Increment]) };
    (spec, limits(by_level(level, 1, 1, 2), 0, 0, 3))
}

fn sole_backup(level: Level) -> (CrdtSpec, Limits) {
    let spec = CrdtSpec { retires: true, ..about_to_prune(&[]) };
    (spec, limits(by_level(level, 2, 2, 3), 0, by_level(level, 0, 1, 1), 1))
}

fn lagging(level: Level) -> (CrdtSpec, Limits) {
    let spec = CrdtSpec::new(2)
        .configured(|config| (config.max_recent_deltas, config.resend_after_intervals) = (0, 1));
    (spec, limits(2, 0, 0, by_level(level, 1, 2, 2)))
}

/// Three replicas in a chain. The first makes the first change.
fn chain() -> CrdtSpec {
    CrdtSpec { turns: vec![NodeId(0)], ..CrdtSpec::new(3) }.configured(|config| config.fan_out = 1)
}

fn fan_out(_: Level) -> (CrdtSpec, Limits) {
    (chain(), limits(2, 0, 0, 1))
}

fn fan_out_detour(level: Level) -> (CrdtSpec, Limits) {
    (CrdtSpec { cut_off: Some(NodeId(1)), ..chain() }, limits(3, by_level(level, 0, 1, 1), 0, 1))
}

fn lagging_settles(level: Level) -> (CrdtSpec, Limits) {
    (lagging(level).0, limits(2, by_level(level, 0, 1, 1), 0, 1))
}

fn pruning_settles(level: Level) -> (CrdtSpec, Limits) {
    (about_to_prune(&[]), limits(2, by_level(level, 0, 0, 1), 0, 1))
}

fn settles(level: Level) -> (CrdtSpec, Limits) {
    (CrdtSpec::new(2), limits(2, by_level(level, 0, 1, 1), 0, 2))
}

/// Two replicas with long digests. The first makes the first two changes.
fn often_started() -> CrdtSpec {
    CrdtSpec { turns: vec![NodeId(0); 2], ..CrdtSpec::new(2) }.with_long_past()
}

fn short_digests(level: Level) -> (CrdtSpec, Limits) {
    (often_started(), limits(by_level(level, 1, 2, 2), 1, 0, 2))
}

fn short_pruning(_: Level) -> (CrdtSpec, Limits) {
    (about_to_prune(&[Op::Reset]).with_long_past(), limits(2, 0, 0, 2))
}

fn mismatch_settles(_: Level) -> (CrdtSpec, Limits) {
    (often_started(), limits(2, 1, 0, 1))
}

fn older_member(_: Level) -> (MixedSpec, Limits) {
    (MixedSpec(often_started()), limits(2, 0, 0, 1))
}

/// Without liveness: two members could fill the bounded network for ever, so that the third never sends its two answers.
fn mixed_releases(_: Level) -> (MixedSpec, Limits) {
    (MixedSpec(CrdtSpec::new(3).with_long_past()), limits(2, 0, 0, 1))
}
