//! The worlds of leaderless replication, each explored exhaustively.

use std::sync::Arc;

use quorate::id::NodeId;
use quorate::leaderless::Consistency::{Eventual, Linearizable, Regular};

use super::Access::{Delete, Get, Put};
use super::LeaderlessSpec;
use super::properties::{LINEARIZABLE, SEES_WRITES, STAYS_DELETED};
use quorate_check::check::{Level, Protocol, by_level};
use quorate_check::world::Limits;

type Setup = (LeaderlessSpec, Limits);

/// Leaderless replication, with all of its worlds.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn protocol() -> Protocol {
    Protocol::new(
        "leaderless",
        "Attiya, Bar-Noy and Dolev, Sharing memory robustly in message-passing systems, 1995",
    )
    .world("repair", "one write and two reads", repair)
    .world("read-one", "the same with R = 1 and W = N", read_one)
    .world("late-replies", "a reader restarts before a reply arrives", late_replies)
    .world("retries", "a write is repeated while another one overtakes it", retries)
    .world("ties", "two concurrent writes, then two reads", ties)
    .world("crashes", "two writes of one node, which may restart", crashes)
    .world("one-writer", "the same without a crash, with more messages in flight", |level| {
        (crashes(level).0, Limits::faults(by_level(level, 3, 4, 5), 0, 0))
    })
    .world("deletes", "a put, a deletion and a read, with compaction and a crash", deletes)
    .world("all-faults", "one write with retries, timeouts, duplicates and crashes", all_faults)
    .world("founding", "new stores register each other during a write", founding)
    .world("emptied", "wrong starts without a rebuild", emptied)
    .world("rebuild", "a disk is lost and rebuilt during a write to all members", rebuild)
    .world("rebuild-restart", "the same with a crash, and fewer messages in flight", |level| {
        let (spec, limits) = rebuild(Level::Quick);
        (spec, Limits { in_flight: Some(by_level(level, 3, 3, 4)), crashes: Some(1), ..limits })
    })
    .world("rotation", "all three disks are lost in turn, two at once", rotation)
    .standard("rebuild-majority", "a rebuild with majorities, and a read", rebuild_majority)
    .standard("whole", "two writes, two reads and a crash", whole)
    .standard("regular", "reads that do not wait for their repair see acknowledged writes", |level| {
        let (spec, limits) = no_write_back(level);
        (LeaderlessSpec { claims: Regular, ..spec }, limits)
    })
    .counterexample(
        "no-write-back",
        "Regular: a later read returns an older value",
        LINEARIZABLE,
        no_write_back,
    )
    .counterexample("stale-read", "Eventual: a read misses a write", SEES_WRITES, |_| {
        small_quorums(&[&[(0, Put)], &[(1, Get)]])
    })
    .counterexample("lost-write", "Eventual: an earlier write replaces a later one", SEES_WRITES, |_| {
        small_quorums(&[&[(1, Put)], &[(0, Put)], &[(0, Get)], &[(0, Get)]])
    })
    .counterexample("lost-deletion", "Eventual: a deleted key returns", STAYS_DELETED, |_| {
        small_quorums(&[&[(1, Put)], &[(0, Delete)], &[(0, Get)], &[(0, Get)]])
    })
    .simulated(LeaderlessSpec::sampled)
}

fn repair(level: Level) -> Setup {
    let spec = LeaderlessSpec::new(3, &[&[(1, Get)], &[(2, Get)]]).during_put(0);
    (spec, Limits::faults(by_level(level, 3, 4, 5), 0, 0))
}

fn read_one(level: Level) -> Setup {
    let (spec, limits) = repair(level);
    (spec.with_quorums(1, 3, Linearizable), Limits { in_flight: Some(by_level(level, 4, 4, 5)), ..limits })
}

fn late_replies(level: Level) -> Setup {
    let spec = LeaderlessSpec::new(3, &[&[(0, Get)], &[(1, Put)], &[(0, Get)]]);
    (spec, Limits::faults(by_level(level, 3, 4, 5), 1, 0))
}

fn retries(level: Level) -> Setup {
    let spec = LeaderlessSpec::new(2, &[&[(1, Get)], &[(1, Put)], &[(1, Get)]]).during_put(0);
    (LeaderlessSpec { retries: true, ..spec }, Limits::faults(by_level(level, 1, 2, 2), 0, 0))
}

fn ties(level: Level) -> Setup {
    let spec = LeaderlessSpec::new(3, &[&[(0, Put), (1, Put)], &[(0, Get)], &[(2, Get)]]);
    (spec, Limits::faults(by_level(level, 3, 4, 5), 0, 0))
}

fn crashes(level: Level) -> Setup {
    (LeaderlessSpec::new(3, &[&[(0, Put), (0, Put)]]), Limits::faults(by_level(level, 2, 3, 4), 1, 0))
}

fn deletes(level: Level) -> Setup {
    let mut spec = LeaderlessSpec::new(3, &[&[(0, Put)], &[(0, Delete)], &[(2, Get)]]);
    Arc::make_mut(&mut spec.config).set_log_slack_bytes(0);
    (spec, Limits::faults(by_level(level, 2, 3, 4), 1, 0))
}

fn all_faults(level: Level) -> Setup {
    let spec = LeaderlessSpec { retries: true, ..LeaderlessSpec::new(3, &[&[(0, Put)]]) };
    (spec, Limits::faults(by_level(level, 3, 4, 5), 1, 1))
}

fn founding(level: Level) -> Setup {
    let spec = LeaderlessSpec { is_founded: false, retries: true, ..LeaderlessSpec::new(2, &[&[(0, Put)]]) };
    (spec, Limits::faults(2, by_level(level, 0, 1, 1), by_level(level, 0, 0, 1)))
}

fn with_wrong_starts(
    spec: LeaderlessSpec,
    nodes: &[u64],
    in_flight: u64,
    crashes: u64,
    starts: u64,
) -> Setup {
    let mistaken = nodes.iter().copied().map(NodeId).collect();
    (
        LeaderlessSpec { mistaken, ..spec },
        Limits { wrong_starts: Some(starts), ..Limits::faults(in_flight, crashes, 0) },
    )
}

fn emptied(level: Level) -> Setup {
    let spec = LeaderlessSpec::new(3, &[&[(0, Put)], &[(2, Get)]]);
    with_wrong_starts(spec, &[0, 1], 2, 0, by_level(level, 1, 2, 2))
}

/// With W = N one member's data completes a rebuild, and a write stays open after the lost store's reply.
fn rebuild(level: Level) -> Setup {
    let spec = LeaderlessSpec::new(3, &[&[(0, Put)]]).with_quorums(1, 3, Linearizable);
    with_wrong_starts(LeaderlessSpec { rebuilds: true, ..spec }, &[1], 4, 0, by_level(level, 1, 1, 2))
}

fn rebuild_majority(level: Level) -> Setup {
    let spec = LeaderlessSpec { rebuilds: true, ..LeaderlessSpec::new(3, &[&[(0, Put)], &[(2, Get)]]) };
    with_wrong_starts(spec, &[0, 1], 3, 0, by_level(level, 1, 1, 2))
}

/// With W = N a rebuild can end while another emptied store waits, and then the last of the founders can be lost.
fn rotation(_: Level) -> Setup {
    let spec = LeaderlessSpec::new(3, &[]).with_quorums(1, 3, Linearizable);
    with_wrong_starts(LeaderlessSpec { rebuilds: true, ..spec }, &[0, 1, 2], 2, 0, 3)
}

fn whole(level: Level) -> Setup {
    let spec = LeaderlessSpec::new(3, &[&[(1, Get)], &[(2, Get)]]).during_put(0).during_put(1);
    (spec, Limits::faults(by_level(level, 2, 2, 3), 1, 0))
}

fn no_write_back(level: Level) -> Setup {
    let spec = LeaderlessSpec::new(3, &[&[(0, Put), (0, Get), (2, Get)]]).with_quorums(2, 2, Regular);
    (spec, Limits::faults(by_level(level, 3, 4, 5), 0, 0))
}

fn small_quorums(stages: &[&[(u64, super::Access)]]) -> Setup {
    (LeaderlessSpec::new(3, stages).with_quorums(1, 1, Eventual), Limits::faults(2, 0, 0))
}
