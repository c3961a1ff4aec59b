//! The worlds of a replicated counter. Raft is checked alone elsewhere, so only the timers that matter to a world expire.

use quorate::raft;
use quorate::raft::Timer::{Election, Heartbeat, Probe, Transfer};
use quorate::replicated::Timer::{self, Clock, Deadline, Fetch, Raft, Retry, Work};

use super::caller::Kind;
use super::properties::Goal;
use super::remote::{RemoteCall, RemoteScript};
use super::spec::Call::{self, Open, Read, ReadPage, Seal, Write};
use super::{ReplicatedSpec, disk};
use quorate_check::check::{Level, Protocol, by_level};
use quorate_check::world::Limits;

type Bounded = (ReplicatedSpec, Limits);

/// State machine replication and all of its worlds.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn protocol() -> Protocol {
    let in_memory =
        Protocol::new("replicated", "Ongaro, Consensus: Bridging Theory and Practice, 2014, chapter 6")
            .world("session", "a client's commands, out of order and repeated at another node", session)
            .world("session-full", "more commands than a session retains", session_full)
            .world("session-expiry", "a session that expires between two attempts", session_expiry)
            .world("session-snapshot", "a retry that finds its response in a snapshot", session_snapshot)
            .world("session-release", "a released session that a snapshot retains", session_release)
            .world("client-retries", "the shipped client at a node that crashes, and is full", client_retries)
            .world("client-session", "the shipped client with two numbered commands", client_session)
            .world("remote-failover", "a remote client whose cut connection still delivers", remote_failover)
            .world(
                "remote-deadline",
                "a remote client that gives up, at a node that crashes",
                remote_deadline,
            )
            .world("remote-expiry", "a remote client that restarts, and whose session expires", remote_expiry)
            .world("request-deadline", "a write whose deadline passes before an election", request_deadline)
            .world("forward", "forwards that are lost, duplicated and reordered", forward)
            .world("forward-probe", "a forward that its probe overtakes, or finds lost", forward_probe)
            .world("overload", "writes that queue behind a slow one, and may time out", overload)
            .world("overload-session", "attempts that a slow node answers without an entry", overload_session)
            .world("forward-restart", "a follower that finds the session of its earlier run", forward_restart)
            .world("replaced", "a write at a leader that is deposed", replaced)
            .world("follower-read", "a read at a follower that lags", follower_read)
            .world("repeated-read", "a repeated batch of reads, and its late answers", repeated_read)
            .world("handover", "a forward during a transfer that may time out", handover)
            .world("upgrade", "all members support a new version", |level| upgrade(level, None))
            .world("upgrade-waits", "one member lacks the new version", |level| upgrade(level, Some(1)))
            .world("level-waits", "one member lacks the new level of the library", level_waits)
            .world("founding", "the first write and session of a new cluster", founding)
            .world(
                "founding-mixed",
                "a new cluster with a member of level 1, which becomes leader",
                founding_mixed,
            )
            .world("caught-up", "a local read at a node that has restarted", caught_up)
            .world("ready", "a heartbeat from before a write that arrives after a restart", ready)
            .world(
                "response-limit",
                "a retry whose response was dropped, also from a snapshot",
                response_limit,
            )
            .world("budget", "a read during a replay of one entry a step", budget)
            .world("deadline", "a timeout of the state, with timers that expire early or late", deadline)
            .world("deadline-handover", "a timeout of the state that two leaders count", deadline_handover)
            .world("leadership", "a write for one term during a transfer of the leadership", leadership)
            .world("archive", "pages and the snapshots that cover them, across crashes", archive)
            .world("archive-fetch", "a follower that needs a snapshot and its pages", archive_fetch)
            .world("repair", "a snapshot that replaces a damaged entry, across crashes", repair)
            .world(
                "repair-transfer",
                "a damaged snapshot that is saved anew while it is sent",
                repair_transfer,
            )
            .simulated(ReplicatedSpec::sampled);
    disk::worlds::add_to(in_memory)
}

/// `prepared` is answered before the search, which then makes `calls`.
fn scripted(nodes: u64, prepared: &[(u64, Call)], calls: &[(u64, Call)], goal: Goal) -> ReplicatedSpec {
    let script = [prepared, calls].concat();
    ReplicatedSpec { script, prepared: prepared.len(), goals: vec![goal], ..ReplicatedSpec::new(nodes) }
}

impl ReplicatedSpec {
    fn bounded(self, max_term: u64, max_entries: u64, timers: &[(u64, Timer)]) -> Self {
        Self { max_term, max_entries, timers: Some(timers.to_vec()), ..self }
    }

    /// A recovery costs as much as dozens of steps, and a second node adds no further kind of disk.
    fn with_backups(self, level: Level) -> Self {
        Self { checks_backups: by_level(level, true, true, false), ..self }
    }
}

/// Clocks stand still.
fn limits(level: Level, crashes: u64, duplicates: u64) -> Limits {
    Limits { ticks: Some(0), ..Limits::faults(by_level(level, 2, 3, 4), crashes, duplicates) }
}

const fn numbered(number: u8, acknowledged: u8) -> Call {
    Call::Numbered { number, acknowledged }
}

fn session(level: Level) -> Bounded {
    let calls = [(1, numbered(0, 0)), (0, numbered(1, 0)), (0, numbered(0, 0)), (0, numbered(2, 1))];
    let spec = scripted(2, &[(0, Open)], &calls, Goal::Forwarded);
    (spec.bounded(1, by_level(level, 6, 6, 7), &[]), limits(level, by_level(level, 0, 1, 1), 1))
}

fn session_full(level: Level) -> Bounded {
    let calls = [(0, 0), (1, 0), (2, 0), (0, 0), (2, 1)].map(|(number, below)| (0, numbered(number, below)));
    (scripted(1, &[(0, Open)], &calls, Goal::Full).bounded(2, 8, &[]), limits(level, 1, 0))
}

fn session_expiry(level: Level) -> Bounded {
    let calls = [(0, numbered(0, 0)), (0, numbered(0, 0))];
    let spec = scripted(by_level(level, 1, 1, 2), &[(0, Open)], &calls, Goal::Expired);
    let ticks = Some(by_level(level, 2, 3, 3));
    (spec.bounded(2, 7, &[(0, Clock), (0, Retry)]), Limits { ticks, ..limits(level, 1, 0) })
}

fn session_snapshot(level: Level) -> Bounded {
    let calls = [(0, numbered(0, 0)), (0, numbered(0, 0)), (0, Read)];
    let spec = scripted(by_level(level, 1, 1, 2), &[(0, Open)], &calls, Goal::Restored)
        .configured(|config| (config.compact_after_bytes, config.raft.max_chunk_bytes) = (64, 16));
    (spec.bounded(3, 6, &[]).with_backups(level), limits(level, by_level(level, 1, 2, 2), 0))
}

/// The only place for a session is taken, so the second one needs the release of the first. Snapshots come between the two.
fn session_release(level: Level) -> Bounded {
    let calls = [(0, Call::Release), (0, Write), (0, Open), (0, numbered(0, 0))];
    let spec = scripted(1, &[(0, Open)], &calls, Goal::Restored).configured(|config| {
        config.max_level = 1;
        config.sessions.max_sessions = 1;
        config.compact_after_bytes = 32;
    });
    (spec.bounded(2, 9, &[]).with_backups(level), limits(level, 1, 0))
}

fn client_retries(level: Level) -> Bounded {
    let spec = scripted(1, &[(0, Read)], &[], Goal::DoubtRemains)
        .configured(|config| config.max_pending_requests = 1);
    let commands = vec![Kind::Idempotent, Kind::AtMostOnce];
    (ReplicatedSpec { commands, ..spec.bounded(2, 6, &[]) }, limits(level, 1, 0))
}

fn client_session(level: Level) -> Bounded {
    let spec = scripted(1, &[(0, Read)], &[], Goal::RetrySucceeds).bounded(2, 7, &[(0, Clock)]);
    let ticks = Some(by_level(level, 0, 1, 2));
    (ReplicatedSpec { commands: vec![Kind::Numbered; 2], ..spec }, Limits { ticks, ..limits(level, 1, 0) })
}

/// The prologue makes the first write, which takes three requests: its call, its session and its attempt.
fn remote_failover(level: Level) -> Bounded {
    let calls = [vec![RemoteCall::Write; by_level(level, 2, 2, 3)], vec![RemoteCall::Read]].concat();
    let remote = Some(RemoteScript { calls, cuts: by_level(level, 1, 1, 2), ..RemoteScript::default() });
    let spec = scripted(2, &[(0, Read)], &[], Goal::RetrySucceeds).bounded(1, by_level(level, 5, 6, 7), &[]);
    (ReplicatedSpec { remote, prepared: spec.prepared + 3, ..spec }, limits(level, 0, 0))
}

fn remote_deadline(level: Level) -> Bounded {
    let calls = vec![RemoteCall::Write; 2];
    let remote = Some(RemoteScript { calls, cuts: by_level(level, 0, 1, 1), deadlines: 1, restarts: 0 });
    let spec = scripted(1, &[(0, Read)], &[], Goal::RetrySucceeds).bounded(2, 6, &[]);
    (ReplicatedSpec { remote, ..spec }, limits(level, 1, 0))
}

/// The prologue is that of [`remote_failover`].
fn remote_expiry(level: Level) -> Bounded {
    let calls = vec![RemoteCall::Write; 3];
    let remote = Some(RemoteScript { calls, cuts: 1, deadlines: 0, restarts: 1 });
    let spec = scripted(1, &[(0, Read)], &[], Goal::RetryExpires).bounded(
        1,
        by_level(level, 6, 7, 8),
        &[(0, Clock)],
    );
    let limits = Limits { ticks: Some(2), ..limits(level, 0, 0) };
    (ReplicatedSpec { remote, prepared: spec.prepared + 3, ..spec }, limits)
}

/// The retry timer must not expire. In a world it can do so while the clock stands still, and a request would then
/// grow older without limit.
fn request_deadline(level: Level) -> Bounded {
    let spec = scripted(1, &[(0, Read)], &[(0, Call::Urgent), (0, Call::Urgent)], Goal::Overdue);
    (spec.bounded(2, 5, &[]), Limits { ticks: Some(by_level(level, 1, 2, 2)), ..limits(level, 1, 0) })
}

fn forward(level: Level) -> Bounded {
    let spec = scripted(2, &[(1, Write)], &[(1, Write), (1, Write)], Goal::Forwarded);
    (spec.bounded(1, by_level(level, 5, 6, 7), &[(1, Retry)]), limits(level, 0, 1))
}

fn forward_probe(level: Level) -> Bounded {
    let spec = scripted(2, &[(1, Write)], &[(1, Write)], Goal::Repeated);
    (spec.bounded(1, by_level(level, 6, 7, 8), &[(1, Retry)]), limits(level, 0, by_level(level, 0, 1, 1)))
}

/// With so small a table, the window begins with one place.
fn overload(level: Level) -> Bounded {
    let calls = [(0, numbered(0, 0)), (0, Write), (0, numbered(0, 0))];
    let spec = scripted(by_level(level, 1, 1, 2), &[(0, Open)], &calls, Goal::Shed)
        .configured(|config| config.max_pending_requests = 2);
    (spec.bounded(2, by_level(level, 7, 8, 7), &[(0, Retry)]), limits(level, by_level(level, 0, 1, 0), 0))
}

fn overload_session(level: Level) -> Bounded {
    let calls = [(0, Write), (0, numbered(0, 0)), (0, numbered(1, 0)), (0, numbered(2, 0))];
    let spec = scripted(1, &[(0, Open), (0, numbered(0, 0))], &calls, Goal::Full);
    (spec.bounded(1, 7, &[(0, Retry)]), limits(level, 0, 0))
}

fn forward_restart(level: Level) -> Bounded {
    let spec = scripted(2, &[(1, Write)], &[(1, Write)], Goal::Forwarded);
    (spec.bounded(1, 5, &[(0, Raft(Heartbeat))]), limits(level, 1, by_level(level, 0, 1, 1)))
}

fn replaced(level: Level) -> Bounded {
    let spec = scripted(3, &[], &[(0, Write)], Goal::Replaced);
    (spec.bounded(2, by_level(level, 2, 2, 3), &[(1, Raft(Election))]), limits(level, 0, 0))
}

fn repeated_read(level: Level) -> Bounded {
    let spec = scripted(2, &[(1, Read)], &[(1, Read), (0, Write), (1, Read)], Goal::Read).bounded(
        1,
        2,
        &[(1, Raft(raft::Timer::Read))],
    );
    let max_rounds = Some(by_level(level, 3, 4, 5));
    (ReplicatedSpec { max_rounds, ..spec }, limits(level, by_level(level, 0, 0, 1), 0))
}

fn follower_read(level: Level) -> Bounded {
    let spec = scripted(3, &[], &[(0, Write), (1, Read)], Goal::Read);
    (spec.bounded(1, 2, &[]), limits(level, by_level(level, 0, 1, 1), 0))
}

fn handover(level: Level) -> Bounded {
    let spec = scripted(2, &[(1, Write)], &[(1, Write), (0, Call::Transfer(1))], Goal::TransferTimedOut);
    (spec.bounded(2, 6, &[(0, Raft(Transfer))]), limits(level, by_level(level, 0, 1, 1), 0))
}

fn upgrade(level: Level, outdated: Option<u64>) -> Bounded {
    let goal = if outdated.is_some() { Goal::Read } else { Goal::Upgraded };
    let spec = scripted(2, &[(0, Write)], &[(0, Read)], goal).configured(|config| config.max_version = 1);
    (ReplicatedSpec { outdated, ..spec.bounded(1, 4, &[(0, Clock)]) }, limits(level, 1, 0))
}

fn level_waits(level: Level) -> Bounded {
    let spec =
        scripted(2, &[], &[(0, Write), (0, Read)], Goal::Read).configured(|config| config.max_level = 1);
    (
        ReplicatedSpec { outdated: Some(1), ..spec.bounded(1, 3, &[(0, Clock)]) },
        limits(level, by_level(level, 0, 1, 1), 0),
    )
}

fn founding(level: Level) -> Bounded {
    let spec = scripted(2, &[], &[(0, Write), (1, Open), (0, Read)], Goal::Read)
        .configured(|config| config.max_level = 2);
    (ReplicatedSpec { is_new_cluster: true, ..spec.bounded(1, 4, &[]) }, limits(level, 0, 0))
}

fn founding_mixed(level: Level) -> Bounded {
    let spec = scripted(2, &[], &[(0, Write), (0, Call::Transfer(1)), (1, Read)], Goal::Read)
        .configured(|config| config.max_level = 2);
    let spec = ReplicatedSpec { is_new_cluster: true, outdated: Some(1), outdated_level: 1, ..spec };
    (spec.bounded(2, 4, &[]), limits(level, 0, 0))
}

fn caught_up(level: Level) -> Bounded {
    let spec = scripted(2, &[(0, Write)], &[(1, Call::ReadCaughtUp)], Goal::Read);
    let spec = ReplicatedSpec { checks_health: true, ..spec };
    (spec.bounded(1, 2, &[(0, Raft(Heartbeat))]), limits(level, 1, by_level(level, 0, 1, 1)))
}

fn ready(level: Level) -> Bounded {
    let spec = scripted(2, &[], &[(0, Write), (1, Call::ReadCaughtUp)], Goal::Read);
    let spec = ReplicatedSpec { checks_health: true, ..spec };
    (spec.bounded(1, 2, &[(0, Raft(Heartbeat))]), limits(level, 1, 0))
}

fn response_limit(level: Level) -> Bounded {
    let calls = [(0, numbered(0, 0)), (0, numbered(0, 0))];
    let spec =
        scripted(by_level(level, 1, 1, 2), &[(0, Open)], &calls, Goal::NotRetained).configured(|config| {
            (config.max_level, config.max_session_bytes, config.compact_after_bytes) = (1, 0, 100);
        });
    (spec.bounded(2, 6, &[]), limits(level, 1, 0))
}

fn budget(level: Level) -> Bounded {
    let spec =
        scripted(by_level(level, 1, 1, 2), &[(0, Write), (0, Write)], &[(0, Write), (0, Read)], Goal::Read)
            .configured(|config| config.max_calls_per_step = 1);
    (spec.bounded(2, 5, &[(0, Work)]), limits(level, 1, 0))
}

fn deadline(level: Level) -> Bounded {
    let spec = scripted(1, &[], &[(0, Call::Time), (0, Call::Time)], Goal::TimedOut);
    let ticks = Some(by_level(level, 3, 4, 5));
    (
        spec.bounded(by_level(level, 1, 2, 2), by_level(level, 6, 7, 7), &[(0, Deadline), (0, Clock)]),
        Limits { ticks, ..limits(level, by_level(level, 0, 1, 1), 0) },
    )
}

fn deadline_handover(level: Level) -> Bounded {
    let spec = scripted(2, &[(0, Call::Time)], &[(0, Call::Transfer(1))], Goal::TimedOut);
    let ticks = Some(by_level(level, 2, 3, 4));
    (spec.bounded(2, 6, &[(0, Deadline), (1, Deadline)]), Limits { ticks, ..limits(level, 0, 0) })
}

fn leadership(level: Level) -> Bounded {
    let spec = scripted(2, &[], &[(0, Call::Transfer(1)), (0, Call::InFirstTerm)], Goal::LeadershipEnded);
    (spec.bounded(2, 4, &[(0, Retry)]), limits(level, by_level(level, 0, 1, 1), 0))
}

fn archive(level: Level) -> Bounded {
    let calls = [(0, Seal), (0, Seal), (0, ReadPage(0)), (0, ReadPage(1))];
    let spec = scripted(by_level(level, 1, 1, 2), &[], &calls, Goal::PageRead)
        .configured(|config| config.compact_after_bytes = 64);
    (spec.bounded(3, 5, &[]).with_backups(level), limits(level, by_level(level, 1, 2, 2), 0))
}

/// A page takes two messages.
fn archive_fetch(level: Level) -> Bounded {
    let spec = scripted(3, &[(0, Seal), (0, Seal), (0, Write)], &[(2, ReadPage(1))], Goal::Fetched)
        .configured(|config| {
            (config.compact_after_bytes, config.raft.max_append_bytes, config.raft.max_command_bytes) =
                (64, 6, 6);
        });
    let spec = ReplicatedSpec { lagging: Some(2), ..spec.bounded(1, 4, &[(0, Raft(Probe)), (2, Fetch)]) };
    (spec, Limits { in_flight: Some(by_level(level, 2, 2, 3)), ..limits(level, 1, by_level(level, 0, 1, 0)) })
}

fn repair(level: Level) -> Bounded {
    let calls = [(0, Write), (0, Call::DamagedEntry), (0, Write), (0, Read)];
    let spec = scripted(by_level(level, 1, 2, 2), &[], &calls, Goal::Restored)
        .configured(|config| config.raft.trailing_entries = 8);
    (spec.bounded(2, 4, &[]), limits(level, 1, 0))
}

fn repair_transfer(level: Level) -> Bounded {
    let calls = [(0, Call::DamagedSnapshot)];
    let spec = scripted(3, &[(0, Write)], &calls, Goal::SavedAnew).configured(|config| {
        config.compact_after_bytes = 64;
        config.raft.max_chunk_bytes = 8;
    });
    let spec = ReplicatedSpec { lagging: Some(2), ..spec.bounded(1, 2, &[(0, Raft(Probe))]) };
    (spec, Limits { in_flight: Some(by_level(level, 2, 2, 3)), ..limits(level, 1, by_level(level, 0, 1, 0)) })
}
