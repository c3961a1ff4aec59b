//! The worlds of Raft: many small state spaces, each explored completely, rather than one that is too large to finish.

use super::application::Sizes;
use super::{Expect, RaftSpec, induction, members, mistakes, pair_worlds, read_worlds, successors};
use quorate_check::check::{Level, Protocol, by_level};
use quorate_check::liveness::LivenessCheck;
use quorate_check::world::Limits;

/// Raft with all of its worlds.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn protocol() -> Protocol {
    let source =
        "Ongaro and Ousterhout, In Search of an Understandable Consensus Algorithm (Extended Version), 2014";
    let protocol = Protocol::new("raft", source)
        .standard("elections", "votes, across crashes that lose unfinished writes", elections)
        .standard("pre-vote", "pre-vote: nodes that ask before they campaign", pre_vote)
        .standard(
            "replication",
            "two commands, messages lost, duplicated and reordered, and changing leaders",
            replication,
        )
        .world("figure-8", "an entry of an old term on a majority, and a rival with a later one", figure_8)
        .world("rivals", "figure 8's logs, and crashes while one of them wins", rivals)
        .world("divergence", "followers with suffixes that the leader lacks", divergence)
        .standard("induction", "one more term, from every three small logs", induction::world)
        .world("two-nodes", "a majority of two nodes", two_nodes)
        .world("eager-commit", "commit indices that are sent at once, late or twice", eager_commit)
        .world("five-nodes", "quorums of three", five_nodes)
        .world("alone", "one node, its disk and its crashes", alone)
        .world("gathering", "proposals that wait for disks and followers", gathering)
        .world("quorum-check", "leaders that receive no replies", quorum_check)
        .standard("as-shipped", "pre-vote and quorum check together", as_shipped)
        .world("full", "proposals refused because too much is uncommitted", full)
        .standard("small-cache", "entries read back from disk", small_cache)
        .world(
            "divergent-cache",
            "suffixes that the leader lacks while its own entries are on disk only",
            divergent_cache,
        )
        .world("one-term", "votes in a single term, across crashes", one_term)
        .world("all-faults", "one command; a crash, and messages lost, repeated and reordered", all_faults)
        .cross_checked("all-faults")
        .world("late-votes", "votes that arrive after their term", late_votes)
        .world("late-acks", "acknowledgements that arrive after their term", late_acks)
        .standard(
            "late-pre-votes",
            "pre-vote replies that arrive after the campaign has begun",
            late_pre_votes,
        )
        .standard("late-conflicts", "conflict replies that arrive after their term", late_conflicts)
        .standard("late-loads", "entries read from disk by a node that no longer leads", late_loads)
        .world("late-loads-asking", "entries read from disk by a node in pre-vote", late_loads_asking)
        .standard(
            "late-loads-truncated",
            "entries read from disk while another leader truncates them",
            late_loads_truncated,
        )
        .standard("late-disk", "writes of a slow disk that finish in a later term", late_disk)
        .world("compaction", "snapshots that are saved while a node crashes", compaction)
        .world("snapshot", "a follower that needs entries which only a snapshot has", snapshots)
        .liveness("settles", "the past of a leader and its followers", settles)
        .liveness("settles-diverged", "followers whose logs the leader must repair", settles_diverged)
        .check(
            LivenessCheck::new(
                "raft",
                "settles-snapshot",
                "a follower that needs a snapshot from its leader",
                settles_snapshot,
            )
            .from_level(Level::Standard),
        )
        .liveness(
            "late-load-follower",
            "a follower's read of a replaced entry",
            successors::late_load_follower,
        )
        .liveness("late-load-leader", "a leader's read of a replaced entry", successors::late_load_leader)
        .liveness("small-bytes", "a command larger than an append, a window and the cache", small_bytes);
    pair_worlds::add_to(read_worlds::add_to(add_disks_and_members(protocol))).simulated(RaftSpec::sampled)
}

#[cfg_attr(fuzzing, inline)]
fn add_disks_and_members(protocol: Protocol) -> Protocol {
    protocol
        .world("emptied-disk", "nodes started with the wrong disk or the wrong peers", mistakes::emptied_disk)
        .world("older-disk", "a node started with an older copy of its disk", mistakes::older_disk)
        .world("first-start", "nodes that register their new stores", mistakes::first_start)
        .standard(
            "first-start-emptied",
            "a disk emptied while a cluster forms",
            mistakes::first_start_emptied,
        )
        .world("long-old-log", "a long log of an old term, and a short one of a later term", long_old_log)
        .standard("learner", "one voter, and a node that learns before it votes", members::learner)
        .world("learner-snapshot", "a new node that needs a snapshot", members::learner_snapshot)
        .world("joint", "a new node that replaces a voter", members::joint)
        .world("membership", "a leader that removes itself", members::membership)
        .world("rejoin", "a member that is removed and added again in one term", members::rejoin)
}

/// The bounds of a world: the most messages in flight, crashes, duplicated messages and application requests.
pub(super) fn limits(in_flight: u64, crashes: u64, duplicates: u64, requests: u64) -> Limits {
    Limits { requests: Some(requests), ..Limits::faults(in_flight, crashes, duplicates) }
}

/// Turns off heartbeats, for worlds that are only about logs and votes. At quick bounds it also turns off
/// probes, so lost appends are not retransmitted.
fn without_heartbeats(spec: RaftSpec, level: Level) -> RaftSpec {
    RaftSpec { has_probes: level != Level::Quick, ..spec.without_heartbeats() }
}

const COMMITS: Expect = Expect { commits: true, overwrites: false, reelects: false, transfers: false };
const OVERWRITES: Expect = Expect { commits: false, overwrites: true, reelects: false, transfers: false };
const REELECTS: Expect = Expect { commits: false, overwrites: false, reelects: true, transfers: false };

/// Checks that no term gets two leaders when crashes lose unsynced votes. Heartbeats and probes are on only
/// at deep bounds, because votes do not depend on them.
fn elections(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec { expect: REELECTS, ..RaftSpec::new(3, 3) };
    let spec = if level == Level::Deep { spec } else { without_heartbeats(spec, Level::Quick) };
    (spec, limits(by_level(level, 2, 2, 3), 2, by_level(level, 0, 0, 1), 0))
}

/// Elections with pre-vote, which adds a role and a round of messages before each campaign.
fn pre_vote(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec { expect: REELECTS, ..RaftSpec::new(3, 2) };
    (
        spec.configured(|config| config.pre_vote = true),
        limits(by_level(level, 2, 2, 4), by_level(level, 1, 1, 2), by_level(level, 0, 1, 1), 0),
    )
}

/// Checks log replication across a leader change, with two commands. The second may arrive at any time, at
/// any leader.
///
/// Except at deep bounds, the search begins with a leader that has just received the first command. At quick
/// bounds, only one append to each follower is in flight. Other worlds cover elections and pipelined appends.
fn replication(level: Level) -> (RaftSpec, Limits) {
    let expect = Expect { overwrites: true, reelects: true, ..COMMITS };
    let spec = RaftSpec { starts_with_leader: level != Level::Deep, expect, ..RaftSpec::new(3, 2) };
    let spec = if level == Level::Deep { spec } else { spec.without_heartbeats() };
    let appends = by_level(level, 1, 2, 2);
    (
        spec.configured(|config| config.max_inflight_messages = appends),
        limits(2, by_level(level, 1, 0, 1), 1, 2),
    )
}

/// Figure 8 of the Raft paper: an entry of an old term is on a majority, but must not count as committed,
/// because a rival can still overwrite it. Each append holds one entry, so that the old entry is acknowledged
/// before the new term's entry. Otherwise the situation would never arise.
fn figure_8(level: Level) -> (RaftSpec, Limits) {
    let (spec, limits) = rivals(level);
    let (crashes, duplicates) = (Some(by_level(level, 0, 1, 2)), Some(by_level(level, 0, 0, 1)));
    (spec.configured(|config| config.max_append_entries = 1), Limits { crashes, duplicates, ..limits })
}

/// Starts from the logs of figure 8, in which two nodes have conflicting entries and either can win. Checks
/// that overwriting the loser's entry is safe across crashes.
fn rivals(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec { expect: Expect { overwrites: true, ..REELECTS }, ..RaftSpec::new(3, 5) };
    let spec = spec.with_initial_disks(&[(3, &[1, 2]), (3, &[1]), (3, &[1, 3])]);
    (
        without_heartbeats(spec, level),
        limits(by_level(level, 2, 2, 4), by_level(level, 1, 1, 2), by_level(level, 0, 1, 1), 0),
    )
}

/// Starts from three logs that diverge after the first entry, so any leader must find the common prefix and
/// truncate the rest.
fn divergence(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec { expect: OVERWRITES, ..RaftSpec::new(3, 4) };
    let spec = spec.with_initial_disks(&[(3, &[1, 3]), (3, &[1, 1, 1]), (3, &[1, 2, 2])]);
    (
        without_heartbeats(spec, level),
        limits(by_level(level, 2, 2, 4), by_level(level, 0, 0, 1), 1, by_level(level, 1, 1, 2)),
    )
}

/// An even number of voters, where a majority is both nodes. This catches off-by-one errors in quorum sizes.
fn two_nodes(level: Level) -> (RaftSpec, Limits) {
    let expect = Expect { reelects: true, ..COMMITS };
    let spec = RaftSpec { expect, ..RaftSpec::new(2, by_level(level, 2, 3, 3)) };
    (spec, limits(by_level(level, 2, 2, 4), by_level(level, 2, 1, 2), 1, 1))
}

/// Covers `Commit` messages, which may be late or duplicated. Most other worlds turn `eager_commit` off, and
/// send the commit index with the next append or heartbeat.
fn eager_commit(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec { expect: COMMITS, ..RaftSpec::new(2, 2) };
    (
        spec.configured(|config| config.eager_commit = true),
        limits(by_level(level, 2, 3, 4), by_level(level, 0, 1, 1), 1, 1),
    )
}

/// With five voters, a quorum needs replies from two different peers. With three, any single reply is enough,
/// which hides errors in counting.
fn five_nodes(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec::new(5, by_level(level, 1, 1, 2)).configured(|config| config.eager_commit = true);
    let probes = by_level(level, Level::Quick, Level::Quick, Level::Deep);
    (without_heartbeats(spec, probes), limits(by_level(level, 4, 5, 5), by_level(level, 0, 1, 1), 0, 0))
}

/// A single voter is its own quorum, so only its own fsyncs stand between a proposal and its commit. Checks
/// that crashes lose nothing that was committed.
fn alone(level: Level) -> (RaftSpec, Limits) {
    let expect = Expect { reelects: true, ..COMMITS };
    let spec = RaftSpec { expect, ..RaftSpec::new(1, by_level(level, 3, 4, 5)) }
        .configured(|config| config.set_max_gathered_entries(2));
    (spec, limits(2, by_level(level, 3, 4, 5), 0, by_level(level, 3, 4, 5)))
}

/// Covers the batching of proposals: up to two wait while the disk and the follower are busy, and are then
/// appended together.
fn gathering(level: Level) -> (RaftSpec, Limits) {
    let expect = Expect { reelects: true, ..COMMITS };
    let spec = RaftSpec { expect, starts_with_leader: true, ..RaftSpec::new(2, 2) };
    let spec = without_heartbeats(spec, level).configured(|config| config.set_max_gathered_entries(2));
    (spec, limits(2, by_level(level, 0, 1, 1), by_level(level, 0, 0, 1), 3))
}

/// Covers check-quorum: a leader that gets no replies steps down, and a node that has a leader ignores other
/// candidates.
fn quorum_check(level: Level) -> (RaftSpec, Limits) {
    let spec =
        RaftSpec { expect: REELECTS, ..RaftSpec::new(by_level(level, 2, 2, 3), by_level(level, 2, 3, 3)) };
    (spec.configured(|config| config.check_quorum = true), limits(by_level(level, 2, 2, 3), 1, 0, 0))
}

/// Pre-vote and quorum check together, as in the default configuration.
fn as_shipped(level: Level) -> (RaftSpec, Limits) {
    let spec =
        RaftSpec { expect: REELECTS, ..RaftSpec::new(by_level(level, 3, 2, 3), by_level(level, 2, 3, 2)) };
    let spec = spec.configured(|config| (config.pre_vote, config.check_quorum) = (true, true));
    (spec, limits(2, by_level(level, 0, 1, 1), by_level(level, 0, 0, 1), 0))
}

/// Covers backpressure. Only one entry may be uncommitted, so proposals are refused until the leader's first
/// entry commits, and then while another command is uncommitted.
fn full(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec { expect: COMMITS, ..RaftSpec::new(2, by_level(level, 1, 2, 2)) };
    (spec.configured(|config| config.max_uncommitted_entries = 1), limits(2, by_level(level, 0, 1, 1), 0, 3))
}

/// The cache holds one entry, so a leader must read entries back from disk for a follower with an empty log.
fn small_cache(level: Level) -> (RaftSpec, Limits) {
    let expect = if level == Level::Deep { COMMITS } else { Expect::default() };
    let spec = RaftSpec { expect, ..RaftSpec::new(3, 2) }
        .configured(|config| (config.max_cached_entries, config.max_append_entries) = (1, 1))
        .with_initial_disks(&[(1, &[1, 1]), (1, &[1, 1]), (1, &[])]);
    (spec, limits(by_level(level, 2, 2, 3), by_level(level, 0, 1, 1), 0, by_level(level, 0, 0, 1)))
}

/// A single term with crashes. A node must not vote twice, however often it restarts.
pub(crate) fn one_term(level: Level) -> (RaftSpec, Limits) {
    (RaftSpec::new(3, 1), limits(2, by_level(level, 1, 2, 3), by_level(level, 0, 1, 1), 0))
}

/// Has crashes and lost, duplicated and reordered messages, but is small enough that both search engines can
/// explore it and be compared.
pub(crate) fn all_faults(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec { expect: COMMITS, ..RaftSpec::new(2, 1) };
    (without_heartbeats(spec, level), limits(2, by_level(level, 1, 2, 2), 1, 1))
}

/// Checks that a candidate ignores votes from an earlier term. Most worlds remove such replies from the
/// network (see `late_replies.rs`), which would hide a node that counts them.
fn late_votes(level: Level) -> (RaftSpec, Limits) {
    let (nodes, terms) = if level == Level::Quick { (2, 3) } else { (3, 2) };
    let spec = RaftSpec { keeps_late_replies: true, expect: REELECTS, ..RaftSpec::new(nodes, terms) };
    (spec.without_heartbeats(), limits(3, by_level(level, 0, 0, 1), by_level(level, 0, 0, 1), 0))
}

/// One node leads two terms, and must ignore late acknowledgements from the first. If it crashes in between,
/// it may lose an entry that a follower has acknowledged, and then append a different one at that index.
fn late_acks(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec { keeps_late_replies: true, ..RaftSpec::new(3, 2) };
    (
        without_heartbeats(spec, level).with_candidates(&[(1, 0), (2, 0)]),
        limits(3, 1, by_level(level, 0, 0, 1), 0),
    )
}

/// Checks that a node ignores pre-vote replies that arrive after its real campaign has begun. They must not
/// count as votes.
fn late_pre_votes(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec { keeps_late_replies: true, ..RaftSpec::new(3, by_level(level, 1, 1, 2)) };
    (
        without_heartbeats(spec, level).configured(|config| config.pre_vote = true),
        limits(3, 0, by_level(level, 0, 0, 1), 0),
    )
}

/// Successive leaders must repair logs that differ from theirs. Checks that conflict replies from an earlier
/// term are ignored when they arrive late.
fn late_conflicts(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec { keeps_late_replies: true, ..RaftSpec::new(3, 4) }
        .with_initial_disks(&[(1, &[1]), (1, &[]), (1, &[])])
        .with_candidates(&[(2, 0), (3, 0), (4, 1)])
        .configured(|config| config.pre_vote = true);
    (spec, limits(2, by_level(level, 0, 0, 1), 0, 0))
}

/// A leader starts to read entries from disk for a follower, loses its quorum, and campaigns again. Checks
/// that it handles the late result of the read in its new role.
fn late_loads(level: Level) -> (RaftSpec, Limits) {
    let spec = reading_back(3).with_candidates(&[(2, 0), (3, 0)]);
    (spec, limits(2, by_level(level, 0, 0, 1), 0, 0))
}

/// Like `late_loads`, but the node is in a pre-vote when the read returns.
fn late_loads_asking(level: Level) -> (RaftSpec, Limits) {
    let spec = reading_back(2).configured(|config| config.pre_vote = true).with_candidates(&[(2, 0)]);
    (spec, limits(2, by_level(level, 0, 0, 1), 0, 0))
}

/// A leader starts to read entries from disk for a follower, and another leader truncates them before the
/// read returns. The stale entries must not be used. At quick bounds, lost appends are not retransmitted.
fn late_loads_truncated(level: Level) -> (RaftSpec, Limits) {
    let expect = Expect { overwrites: true, ..REELECTS };
    let spec = RaftSpec { has_probes: level != Level::Quick, expect, ..RaftSpec::new(3, 3) }
        .configured(|config| (config.max_cached_entries, config.max_append_entries) = (1, 1))
        .with_initial_disks(&[(1, &[1]), (1, &[]), (1, &[])])
        .with_candidates(&[(2, 0), (3, 1)]);
    (spec, limits(2, by_level(level, 0, 0, 1), 0, 0))
}

/// Checks that a crash at any point of saving a snapshot loses nothing. No trailing entries are kept, so each
/// snapshot discards all the entries that it covers.
fn compaction(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec::new(2, by_level(level, 1, 2, 2)).configured(|config| config.trailing_entries = 0);
    let spec = RaftSpec { saves_snapshots: true, starts_with_leader: true, expect: COMMITS, ..spec };
    (without_heartbeats(spec, level), limits(2, 1, by_level(level, 0, 0, 1), by_level(level, 3, 2, 4)))
}

/// A follower must install a snapshot over a conflicting log, and may crash between any two records of the
/// installation.
fn snapshots(level: Level) -> (RaftSpec, Limits) {
    (needs_snapshot().without_heartbeats(), limits(2, 1, by_level(level, 0, 1, 1), 0))
}

/// Liveness: a follower that needs a snapshot eventually catches up.
fn settles_snapshot(level: Level) -> (RaftSpec, Limits) {
    (needs_snapshot(), limits(3, 0, by_level(level, 0, 0, 1), 0))
}

/// Node 0 will lead, and has compacted its first two entries into a snapshot. Node 2 has conflicting entries
/// there, so it can only catch up by installing that snapshot.
fn needs_snapshot() -> RaftSpec {
    RaftSpec { initial_snapshots: vec![2, 2, 0], ..RaftSpec::new(3, 3) }
        .configured(|config| config.trailing_entries = 0)
        .with_initial_disks(&[(2, &[2, 2]), (2, &[2, 2]), (2, &[1, 1, 1])])
        .with_candidates(&[(3, 0)])
}

/// Two nodes. Node 0 has two entries that node 1 lacks, and caches only one, so as leader it must read from
/// disk.
fn reading_back(terms: u64) -> RaftSpec {
    RaftSpec::new(2, terms)
        .configured(|config| {
            config.max_cached_entries = 1;
            config.max_append_entries = 1;
            config.check_quorum = true;
        })
        .with_initial_disks(&[(1, &[1, 1]), (1, &[])])
}

/// Node 0 leads, has its log truncated by another leader, and then leads again. Its disk is slow, so the
/// acknowledgement of its first write at an index may arrive while it is writing a different entry there. It
/// must not count for the new entry.
fn late_disk(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec { expect: Expect { overwrites: true, ..REELECTS }, ..RaftSpec::new(3, 4) }
        .with_initial_disks(&[(1, &[1]), (1, &[]), (1, &[])])
        .with_candidates(&[(2, 0), (3, 1), (4, 0)]);
    (spec.without_heartbeats(), limits(2, 0, 0, by_level(level, 0, 0, 1)))
}

/// Checks the election restriction: a long log of an old term is less up to date than a short log that ends
/// in a later term.
fn long_old_log(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec { expect: REELECTS, ..RaftSpec::new(3, 4) }.with_initial_disks(&[
        (2, &[1, 1, 1]),
        (2, &[1]),
        (2, &[1, 2]),
    ]);
    (without_heartbeats(spec, level), limits(2, by_level(level, 0, 1, 1), 0, 0))
}

/// Checks that a follower commits no further than an append has verified. That needs an append that ends
/// before the logs diverge, and only an empty one can, because one with entries would truncate the
/// conflicting ones. The small cache makes the leader send such probes while it waits for its disk.
fn divergent_cache(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec { expect: OVERWRITES, ..RaftSpec::new(3, 4) }
        .configured(|config| (config.max_cached_entries, config.max_append_entries) = (1, 1))
        .with_initial_disks(&[(3, &[1, 3]), (3, &[1, 2, 2]), (3, &[1])]);
    (spec.without_heartbeats(), limits(2, by_level(level, 0, 1, 1), 0, 0))
}

/// Liveness in one term with a fixed leader: after any losses and crashes, entries commit and followers catch
/// up. Three messages may be in flight, because heartbeats to two followers can occupy two of them forever.
fn settles(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec { starts_with_leader: true, ..RaftSpec::new(3, 1) };
    (spec, limits(3, by_level(level, 0, 1, 1), 0, by_level(level, 1, 1, 2)))
}

/// Liveness with diverged logs: the leader needs two rounds of probing to find the common prefix, and late
/// replies to its tail probes must not keep it from getting there.
fn settles_diverged(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec::new(3, 4)
        .with_initial_disks(&[(3, &[1, 1, 3]), (3, &[1, 1, 1]), (3, &[1, 2, 2])])
        .with_candidates(&[(4, 0)]);
    (spec, limits(3, by_level(level, 0, 0, 1), 0, 0))
}

/// Liveness with all byte limits for appends, the window and the cache set to 1. The first command has two
/// bytes, and must be replicated anyway.
fn small_bytes(level: Level) -> (RaftSpec<Sizes>, Limits) {
    let spec = RaftSpec { starts_with_leader: true, ..RaftSpec::with_application(2, 1, Sizes) };
    let spec = spec.configured(|config| {
        config.max_append_bytes = 1;
        config.max_inflight_bytes = 1;
        config.max_cached_bytes = 1;
    });
    (spec, limits(2, by_level(level, 0, 1, 1), 0, 2))
}
