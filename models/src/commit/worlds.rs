//! The worlds of two-phase commit: several small ones that are explored exhaustively, instead of one that is too
//! large.

use quorate::commit::Mode::{self, PresumedAbort, PresumedCommit, PresumedNothing};
use quorate::commit::Vote;
use quorate::id::NodeId;

use super::{CommitSpec, Expect, PlannedTransaction};
use quorate_check::check::{Level, Protocol, by_level};
use quorate_check::world::Limits;

/// Two-phase commit with all of its worlds.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn protocol() -> Protocol {
    let source = "Mohan, Lindsay and Obermarck, Transaction Management in the R* Distributed Database Management System, 1986";
    let protocol = Protocol::new("commit", source)
        .world("presumed-abort", "two participants, any crashes, presumed abort", |level| {
            two(level, PresumedAbort)
        })
        .world("presumed-commit", "two participants, any crashes, presumed commit", |level| {
            two(level, PresumedCommit)
        })
        .standard("three-abort", "three participants, presumed abort", |level| three(level, PresumedAbort))
        .standard("three-commit", "three participants, presumed commit", |level| three(level, PresumedCommit))
        .standard(
            "applied-abort",
            "applications that confirm instructions, and query after a crash; presumed abort",
            |level| applied(level, PresumedAbort),
        )
        .standard("applied-commit", "the same, presumed commit", |level| applied(level, PresumedCommit))
        .world("read-only-abort", "participants that may only read, presumed abort", |level| {
            read_only(level, PresumedAbort)
        })
        .standard("read-only-commit", "participants that may only read, presumed commit", |level| {
            read_only(level, PresumedCommit)
        })
        .world("one-phase", "a single participant, which decides", one_phase)
        .world("operator-abort", "an operator who decides what is in doubt, presumed abort", |level| {
            operator(level, PresumedAbort)
        })
        .world("operator-commit", "an operator who decides what is in doubt, presumed commit", |level| {
            operator(level, PresumedCommit)
        })
        .standard("operator-three", "an operator, and three participants, presumed abort", operator_three)
        .world("positions", "an operator, and applications that store positions", positions)
        .world("cancels", "transactions that are cancelled", cancels)
        .world("write-off-abort", "an operator who writes a participant off, presumed abort", |level| {
            write_off(level, 2, PresumedAbort)
        })
        .standard("write-off-commit", "the same, presumed commit", |level| {
            write_off(level, 2, PresumedCommit)
        })
        .world(
            "write-off-alone",
            "the same for a single participant, in one phase and in two",
            write_off_alone,
        )
        .world("recorded", "prepares that are recorded, fail, or are interrupted by a crash", recorded)
        .world("in-order", "participants that prepare one after the other, presumed commit", in_order)
        .standard("overtaken", "later transactions that finish while one waits for its turn", overtaken)
        .world("late", "messages that arrive after the transaction finished", late)
        .world(
            "in-a-row-one-phase",
            "two transactions of one participant, tombstones, low watermarks",
            in_a_row_one_phase,
        )
        .world("in-a-row-abort", "two transactions, tombstones, low watermarks, a short journal", |level| {
            in_a_row(level, PresumedAbort)
        })
        .world("in-a-row-commit", "the same, presumed commit", |level| in_a_row(level, PresumedCommit))
        .liveness(
            "settles",
            "liveness with one participant once faults have ended; presumed nothing",
            |level| settles(level, PresumedNothing),
        )
        .liveness("settles-one-phase", "the same, with the participant deciding alone", |level| {
            settles(level, PresumedAbort)
        })
        .cross_checked("one-phase")
        .simulated(CommitSpec::sampled);
    super::resources::add_worlds(protocol)
}

type Setup = (CommitSpec, Limits);

const ENDS: Expect =
    Expect { commits: true, aborts: true, cooperates: false, damages: false, forgets: false };

/// A world whose applications only vote.
fn minimal(participants: u64) -> CommitSpec {
    CommitSpec { minimal_applications: true, expect: ENDS, ..CommitSpec::new(participants) }
}

fn two(level: Level, mode: Mode) -> Setup {
    let spec = CommitSpec { expect: Expect { cooperates: true, ..ENDS }, ..minimal(2) };
    let limits = Limits::faults(by_level(level, 2, 3, 3), by_level(level, 2, 2, 3), 1);
    (spec.with_transaction(mode), limits)
}

fn three(level: Level, mode: Mode) -> Setup {
    let mut spec = minimal(3).with_transaction(mode);
    // No votes are covered by the worlds with two participants.
    if (level, mode) == (Level::Quick, PresumedCommit) {
        spec.votes = vec![Vote::Yes];
    }
    (spec, Limits::faults(3, by_level(level, 1, 2, 2), by_level(level, 0, 0, 1)))
}

/// Covers how applications confirm instructions, and ask about prepared transactions after a crash.
fn applied(level: Level, mode: Mode) -> Setup {
    let spec = CommitSpec { expect: ENDS, ..CommitSpec::new(2).with_transaction(mode) };
    (spec, Limits::faults(2, by_level(level, 2, 2, 3), by_level(level, 0, 1, 1)))
}

fn read_only(level: Level, mode: Mode) -> Setup {
    let spec = CommitSpec { votes: vec![Vote::Yes, Vote::No, Vote::ReadOnly], ..minimal(2) };
    let limits = Limits::faults(2, by_level(level, 2, 2, 3), by_level(level, 0, 1, 1));
    (spec.with_transaction(mode), limits)
}

pub(crate) fn one_phase(level: Level) -> Setup {
    let votes = vec![Vote::Yes, Vote::No, Vote::ReadOnly];
    let spec = CommitSpec { votes, expect: ENDS, ..CommitSpec::new(1).with_transaction(PresumedAbort) };
    (spec, Limits::faults(by_level(level, 2, 3, 4), by_level(level, 2, 3, 4), by_level(level, 1, 2, 2)))
}

fn operator(level: Level, mode: Mode) -> Setup {
    let votes = if level == Level::Deep { vec![Vote::Yes, Vote::No] } else { vec![Vote::Yes] };
    let expect = Expect { damages: true, ..ENDS };
    let spec = CommitSpec { votes, resolutions: 1, expect, ..CommitSpec::new(2).with_transaction(mode) };
    (spec, Limits::faults(2, by_level(level, 1, 2, 2), by_level(level, 0, 0, 1)))
}

/// Applications only vote: the worlds with two participants cover how they handle damage. At quick bounds there are
/// two participants here as well.
fn operator_three(level: Level) -> Setup {
    let expect = Expect { damages: true, ..ENDS };
    let spec = CommitSpec { resolutions: 1, expect, ..minimal(by_level(level, 2, 3, 3)) };
    let limits = Limits::faults(3, by_level(level, 1, 2, 2), by_level(level, 1, 0, 1));
    (spec.with_transaction(PresumedAbort), limits)
}

fn positions(level: Level) -> Setup {
    let (spec, limits) = operator(level, PresumedAbort);
    let crashes = Some(by_level(level, 1, 2, 2));
    (CommitSpec { positions: true, ..spec }, Limits { crashes, ..limits })
}

pub(crate) fn cancels(level: Level) -> Setup {
    let spec = CommitSpec { cancels: true, ..minimal(2).with_transaction(PresumedAbort) };
    (spec, Limits::faults(2, by_level(level, 1, 2, 2), by_level(level, 0, 0, 1)))
}

fn write_off(level: Level, participants: u64, mode: Mode) -> Setup {
    let spec = CommitSpec { votes: vec![Vote::Yes], writes_off: true, ..minimal(participants) };
    (spec.with_transaction(mode), Limits::faults(2, by_level(level, 1, 1, 2), by_level(level, 0, 1, 1)))
}

/// The second transaction may also be requested after the write-off.
fn write_off_alone(level: Level) -> Setup {
    let (spec, limits) = write_off(level, 1, PresumedAbort);
    (spec.with_transaction(PresumedNothing), limits)
}

fn recorded(level: Level) -> Setup {
    let spec = CommitSpec::new(by_level(level, 1, 2, 2)).with_transaction(PresumedAbort);
    let spec = spec.configured(|config| (config.record_prepares, config.journal_slack) = (true, 1));
    let limits = Limits::faults(2, by_level(level, 2, 1, 2), by_level(level, 1, 0, 1));
    (CommitSpec { fails: true, expect: ENDS, ..spec }, limits)
}

fn in_order(level: Level) -> Setup {
    let spec = minimal(2).with_transaction(PresumedCommit).in_order();
    (spec, Limits::faults(2, by_level(level, 1, 1, 2), by_level(level, 0, 1, 1)))
}

/// Two transactions of the last participant alone exceed its one tombstone.
fn overtaken(_: Level) -> Setup {
    let mut spec = minimal(2).with_transaction(PresumedAbort).configured(|config| config.max_tombstones = 1);
    let alone = PlannedTransaction { mode: PresumedAbort, participants: vec![NodeId(1)] };
    spec.planned.extend([alone.clone(), alone]);
    let expect = Expect { forgets: true, ..Expect::default() };
    let spec = CommitSpec { overlaps: true, votes: vec![Vote::No], expect, ..spec.in_order() };
    (spec, Limits::faults(2, 0, 0))
}

fn late(level: Level) -> Setup {
    let (votes, expect) = (vec![Vote::Yes, Vote::ReadOnly], Expect::default());
    let spec = CommitSpec { votes, late_messages: true, expect, ..minimal(2) };
    (spec.with_transaction(PresumedAbort), Limits::faults(2, by_level(level, 1, 2, 2), 1))
}

/// Two transactions, one tombstone, and a journal that is compacted at once.
fn two_in_a_row(participants: u64, mode: Mode) -> CommitSpec {
    let spec = CommitSpec::new(participants).with_transaction(mode).with_transaction(mode);
    let spec = spec.configured(|config| (config.max_tombstones, config.journal_slack) = (1, 1));
    CommitSpec { expect: Expect { forgets: true, ..ENDS }, ..spec }
}

fn in_a_row(level: Level, mode: Mode) -> Setup {
    let mut spec = two_in_a_row(2, mode);
    spec.minimal_applications = level != Level::Deep;
    spec.overlaps = level == Level::Deep;
    // Commits are covered by the one-phase world, and by the larger bounds.
    if level == Level::Quick {
        (spec.votes, spec.expect.commits) = (vec![Vote::No], false);
    }
    (spec, Limits::faults(2, by_level(level, 0, 1, 1), by_level(level, 0, 0, 1)))
}

/// The same with a single participant, which decides, and an application that makes all requests.
fn in_a_row_one_phase(level: Level) -> Setup {
    let spec = CommitSpec { overlaps: level != Level::Quick, ..two_in_a_row(1, PresumedAbort) };
    (spec, Limits::faults(2, by_level(level, 1, 2, 2), by_level(level, 1, 1, 2)))
}

/// One participant, with room for every message that two nodes can have in flight. With less room, the bound could
/// withhold a timer's messages forever.
fn settles(level: Level, mode: Mode) -> Setup {
    let resolutions = by_level(level, 0, 0, 1);
    let spec = CommitSpec { resolutions, ..CommitSpec::new(1).with_transaction(mode) };
    (spec, Limits::faults(8, by_level(level, 1, 2, 2), by_level(level, 0, 1, 1)))
}
