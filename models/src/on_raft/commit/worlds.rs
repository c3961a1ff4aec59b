//! The worlds of two-phase commit on Raft. They cover the situations that arise only when the two are
//! combined.
//!
//! `by_level` picks a bound for the quick, standard and deep check. The arguments of `Limits::faults` are the
//! most messages in flight, crashes and duplicates.

use quorate::commit::Mode;

use super::CommitOnRaftSpec;
use super::properties::BURST_BYTES;
use quorate_check::check::{Level, Protocol, by_level};
use quorate_check::world::Limits;

/// Two-phase commit on Raft, with all of its worlds.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn protocol() -> Protocol {
    let source = "Gray and Lamport, Consensus on Transaction Commit, 2006, section 1; Corbett et al., Spanner, 2012, 4.2.1";
    Protocol::new("commit-on-raft", source)
        .standard(
            "restarts-abort",
            "a group of one that crashes and leads again, by presumed abort",
            |level| lives(level, Mode::PresumedAbort),
        )
        .standard(
            "restarts-commit",
            "a group of one that crashes and leads again, by presumed commit",
            |level| lives(level, Mode::PresumedCommit),
        )
        .standard(
            "restarts-in-order",
            "the same, with participants that prepare one after the other",
            |level| {
                let (spec, limits) = lives(level, Mode::PresumedCommit);
                (spec.in_order(), limits)
            },
        )
        .world("transaction-ids", "transactions begun by one leader and by the next", transaction_ids)
        .world("successors", "two replicas, either of which may lead", successors)
        .world("burst", "requests and timers while the limit of uncommitted bytes is reached", burst)
        .world("full-log", "a second request while the record of the first is uncommitted", full_log)
        .world("levels", "two replicas of different releases, either of which may lead", super::levels::world)
        .world(
            "forwarding",
            "writes on their way to a leader, with duplicates and restarts",
            super::forwarding::world,
        )
        .world(
            "retirement",
            "a leader that stops gracefully while a step is pending",
            super::retirement::world,
        )
        .world(
            "shared",
            "a deposed leader scans and calls the resources of its successor",
            super::shared::deposed,
        )
        .standard(
            "reelected",
            "a leader returns while the calls of its first leadership run",
            super::shared::reelected,
        )
        .world("places", "three transactions at a resource with two places", super::shared::places)
        .world("shares", "three transactions at a resource that serves two prepares", super::shared::shares)
        .world(
            "incidents",
            "refusals, timeouts, restarts and stops, with snapshots and a full log",
            super::shared::incidents,
        )
        .world(
            "served",
            "a served resource beside a shared one, with faults and operators",
            super::shared::served,
        )
        .world("queued", "a transaction that waits for a place during an incident", super::shared::queued)
        .standard("deposed", "a deposed leader that does not know it yet, beside its successor", deposed)
        .simulated(CommitOnRaftSpec::sampled)
}

/// A spec with at most `terms` terms and `entries` log entries. To keep the state space small, a leader has
/// only one append in flight, and each append carries all outstanding entries.
fn stack(replicas: u64, participants: u64, (terms, entries): (u64, u64), mode: Mode) -> CommitOnRaftSpec {
    CommitOnRaftSpec::new(replicas, participants, (terms, entries), mode)
        .configured(|raft, _| (raft.max_inflight_messages, raft.max_append_entries) = (1, 8))
}

/// A single replica crashes and leads again, in any phase of a transaction with two participants. The bound
/// on the log allows for everything that one leader writes: its first entry, the coordinator's identity, the
/// reserved ids, and the begin, decision and end of the transaction.
fn lives(level: Level, mode: Mode) -> (CommitOnRaftSpec, Limits) {
    let spec = stack(1, 2, (by_level(level, 2, 2, 4), by_level(level, 6, 6, 9)), mode);
    (spec, Limits::faults(2, by_level(level, 1, 2, 3), 0))
}

/// Checks that two successive leaders never assign the same transaction id. The bound on the log lets each of
/// them reserve ids and begin a transaction.
fn transaction_ids(level: Level) -> (CommitOnRaftSpec, Limits) {
    let stack = stack(1, 1, (2, by_level(level, 8, 9, 10)), Mode::PresumedAbort);
    let spec = CommitOnRaftSpec { transactions: 2, ..stack };
    (spec, Limits::faults(by_level(level, 1, 2, 2), by_level(level, 1, 1, 2), 0))
}

/// Checks that a new leader on another replica continues correctly from the committed log. There is only one
/// participant, which decides alone (one-phase commit).
fn successors(level: Level) -> (CommitOnRaftSpec, Limits) {
    let spec = stack(2, 1, (2, by_level(level, 5, 5, 7)), Mode::PresumedAbort);
    (spec, Limits::faults(2, by_level(level, 0, 1, 1), 0))
}

/// Checks that a timer's records are accepted even when the log is full. With presumed commit, the vote
/// timeout writes a record while the transaction's first record is still uncommitted.
fn burst(level: Level) -> (CommitOnRaftSpec, Limits) {
    let stack = stack(1, 2, (2, by_level(level, 3, 3, 4)), Mode::PresumedCommit)
        .configured(|raft, _| raft.max_uncommitted_bytes = BURST_BYTES);
    (CommitOnRaftSpec { transactions: 2, ..stack }, Limits::faults(2, 1, 0))
}

/// Checks that a second request is refused while the log is full. The bound on the log leaves space for that
/// request's records. Otherwise a leader that wrongly admitted it would exceed the bound, and go unnoticed.
fn full_log(level: Level) -> (CommitOnRaftSpec, Limits) {
    let stack = stack(1, 1, (2, by_level(level, 5, 6, 7)), Mode::PresumedAbort)
        .configured(|raft, _| raft.max_uncommitted_bytes = BURST_BYTES);
    (CommitOnRaftSpec { transactions: 2, ..stack }, Limits::faults(1, 1, 0))
}

/// A leader keeps running after a partition has let another replica be elected. Checks that the deposed
/// leader announces nothing that contradicts its successor. There are two participants at deep bounds, and
/// otherwise one.
fn deposed(level: Level) -> (CommitOnRaftSpec, Limits) {
    let stack = stack(3, by_level(level, 1, 1, 2), (2, by_level(level, 5, 5, 6)), Mode::PresumedAbort);
    (CommitOnRaftSpec { partitioned: true, ..stack }, Limits::faults(2, 0, 0))
}
