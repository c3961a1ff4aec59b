//! The worlds of two-phase commit. One world with every feature would be too large to explore exhaustively,
//! so each of these small ones concentrates on one or two.
//!
//! `by_level` picks a bound for the quick, standard and deep check. The arguments of `Limits::faults` are the
//! most messages in flight, crashes and duplicates.

use quorate::commit::Mode::{self, PresumedAbort, PresumedCommit, PresumedNothing};
use quorate::commit::Vote;
use quorate::id::NodeId;

use super::{CommitSpec, Expect, PlannedTransaction};
#[cfg(feature = "commit")]
use crate::commit::new_disk;
use quorate_check::check::{Level, Protocol, by_level};
use quorate_check::world::Limits;

/// Two-phase commit with all of its worlds.
#[cfg(feature = "commit")]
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
        .world("recorded", "prepares that fail, finish late, or are interrupted by a crash", recorded)
        .world("in-order", "participants that prepare one after the other, presumed commit", in_order)
        .standard("overtaken", "later transactions that finish while one waits for its turn", overtaken)
        .world("new-disk", new_disk::VARIES, new_disk::setup::<new_disk::TwoPhase>)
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

/// A spec whose applications only vote. They neither confirm instructions nor query after a crash, which
/// keeps the state space small.
fn minimal(participants: u64) -> CommitSpec {
    CommitSpec { minimal_applications: true, expect: ENDS, ..CommitSpec::new(participants) }
}

/// The basic protocol: one transaction with two participants, under crashes and duplicates. Two are enough
/// for one participant to learn the outcome from the other.
fn two(level: Level, mode: Mode) -> Setup {
    let spec = CommitSpec { expect: Expect { cooperates: true, ..ENDS }, ..minimal(2) };
    let limits = Limits::faults(by_level(level, 2, 3, 3), by_level(level, 2, 2, 3), 1);
    (spec.with_transaction(mode), limits)
}

/// The basic protocol with three participants, so that each has more than one peer.
fn three(level: Level, mode: Mode) -> Setup {
    let mut spec = minimal(3).with_transaction(mode);
    // To keep the quick check small, allow only yes votes here. The two-participant worlds cover "no" votes.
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

/// Adds read-only votes. Such a participant leaves the protocol early, and cannot tell a peer the outcome.
fn read_only(level: Level, mode: Mode) -> Setup {
    let spec = CommitSpec { votes: vec![Vote::Yes, Vote::No, Vote::ReadOnly], ..minimal(2) };
    let limits = Limits::faults(2, by_level(level, 2, 2, 3), by_level(level, 0, 1, 1));
    (spec.with_transaction(mode), limits)
}

/// One-phase commit, in which the only participant decides and the coordinator persists no outcome.
pub(crate) fn one_phase(level: Level) -> Setup {
    let votes = vec![Vote::Yes, Vote::No, Vote::ReadOnly];
    let spec = CommitSpec { votes, expect: ENDS, ..CommitSpec::new(1).with_transaction(PresumedAbort) };
    (spec, Limits::faults(by_level(level, 2, 3, 4), by_level(level, 2, 3, 4), by_level(level, 1, 2, 2)))
}

/// An operator makes one heuristic decision at a participant in doubt. Checks that damage is reported exactly
/// when that decision was wrong.
fn operator(level: Level, mode: Mode) -> Setup {
    let votes = if level == Level::Deep { vec![Vote::Yes, Vote::No] } else { vec![Vote::Yes] };
    let expect = Expect { damages: true, ..ENDS };
    let spec = CommitSpec { votes, resolutions: 1, expect, ..CommitSpec::new(2).with_transaction(mode) };
    (spec, Limits::faults(2, by_level(level, 1, 2, 2), by_level(level, 0, 0, 1)))
}

/// A heuristic decision with three participants (two at quick bounds). Applications only vote, because the
/// `operator` worlds cover how they handle damage.
fn operator_three(level: Level) -> Setup {
    let expect = Expect { damages: true, ..ENDS };
    let spec = CommitSpec { resolutions: 1, expect, ..minimal(by_level(level, 2, 3, 3)) };
    let limits = Limits::faults(3, by_level(level, 1, 2, 2), by_level(level, 1, 0, 1));
    (spec.with_transaction(PresumedAbort), limits)
}

/// Like `operator`, but applications detect duplicate instructions by position instead of by transaction id.
/// Checks that an instruction keeps its position across crashes and heuristic decisions.
fn positions(level: Level) -> Setup {
    let (spec, limits) = operator(level, PresumedAbort);
    let crashes = Some(by_level(level, 1, 2, 2));
    (CommitSpec { positions: true, ..spec }, Limits { crashes, ..limits })
}

/// The application may cancel a transaction while votes are in flight.
pub(crate) fn cancels(level: Level) -> Setup {
    let spec = CommitSpec { cancels: true, ..minimal(2).with_transaction(PresumedAbort) };
    (spec, Limits::faults(2, by_level(level, 1, 2, 2), by_level(level, 0, 0, 1)))
}

/// An operator writes off a participant that in fact keeps running. Checks that the report is complete, and
/// that the participant never gets a wrong presumed outcome afterwards.
fn write_off(level: Level, participants: u64, mode: Mode) -> Setup {
    let spec = CommitSpec { votes: vec![Vote::Yes], writes_off: true, ..minimal(participants) };
    (spec.with_transaction(mode), Limits::faults(2, by_level(level, 1, 1, 2), by_level(level, 0, 1, 1)))
}

/// A write-off of the only participant, with one transaction in one phase and one in two. The second
/// transaction may also be requested after the write-off.
fn write_off_alone(level: Level) -> Setup {
    let (spec, limits) = write_off(level, 1, PresumedAbort);
    (spec.with_transaction(PresumedNothing), limits)
}

/// Checks that an application is told to abort if its prepare fails, is interrupted by a crash, finishes after
/// the first abort, or was never recorded.
fn recorded(level: Level) -> Setup {
    let spec = CommitSpec::new(by_level(level, 1, 2, 2)).with_transaction(PresumedAbort);
    let spec = spec.configured(|config| config.set_journal_slack(1));
    let limits = Limits::faults(2, by_level(level, 2, 1, 2), by_level(level, 1, 0, 1));
    (CommitSpec { fails: true, expect: ENDS, ..spec }, limits)
}

/// `BeginInOrder`: checks that a participant is asked only after the previous one has voted.
fn in_order(level: Level) -> Setup {
    let spec = minimal(2).with_transaction(PresumedCommit).in_order();
    (spec, Limits::faults(2, by_level(level, 1, 1, 2), by_level(level, 0, 1, 1)))
}

/// While an ordered transaction waits to ask its last participant, two later transactions finish at that
/// participant. It keeps only one tombstone, so its low watermark rises past the waiting transaction, whose
/// prepare must still be accepted.
fn overtaken(_: Level) -> Setup {
    let mut spec = minimal(2).with_transaction(PresumedAbort).configured(|config| config.max_tombstones = 1);
    let alone = PlannedTransaction { mode: PresumedAbort, participants: vec![NodeId(1)] };
    spec.planned.extend([alone.clone(), alone]);
    let expect = Expect { forgets: true, ..Expect::default() };
    let spec = CommitSpec { overlaps: true, votes: vec![Vote::No], expect, ..spec.in_order() };
    (spec, Limits::faults(2, 0, 0))
}

/// Keeps the stale messages that other worlds remove from the network, to check that they really have no
/// effect on a finished transaction.
fn late(level: Level) -> Setup {
    let (votes, expect) = (vec![Vote::Yes, Vote::ReadOnly], Expect::default());
    let spec = CommitSpec { votes, late_messages: true, expect, ..minimal(2) };
    (spec.with_transaction(PresumedAbort), Limits::faults(2, by_level(level, 1, 2, 2), 1))
}

/// Two transactions with a limit of one tombstone and a minimal journal, so that the low watermark rises and
/// the journal is compacted.
fn two_in_a_row(participants: u64, mode: Mode) -> CommitSpec {
    let spec = CommitSpec::new(participants).with_transaction(mode).with_transaction(mode);
    let spec = spec.configured(|config| {
        config.max_tombstones = 1;
        config.set_journal_slack(1);
    });
    CommitSpec { expect: Expect { forgets: true, ..ENDS }, ..spec }
}

/// Checks that raising the low watermark and compacting the journal lose nothing that is still needed.
fn in_a_row(level: Level, mode: Mode) -> Setup {
    let mut spec = two_in_a_row(2, mode);
    spec.minimal_applications = level != Level::Deep;
    spec.overlaps = level == Level::Deep;
    // To keep the quick check small, allow only "no" votes. `in_a_row_one_phase` and the larger bounds cover
    // commits.
    if level == Level::Quick {
        (spec.votes, spec.expect.commits) = (vec![Vote::No], false);
    }
    (spec, Limits::faults(2, by_level(level, 0, 1, 1), by_level(level, 0, 0, 1)))
}

/// Like `in_a_row`, but with a single participant (one-phase commit), whose application also confirms
/// instructions and queries after a crash.
fn in_a_row_one_phase(level: Level) -> Setup {
    let spec = CommitSpec { overlaps: level != Level::Quick, ..two_in_a_row(1, PresumedAbort) };
    (spec, Limits::faults(2, by_level(level, 1, 2, 2), by_level(level, 1, 1, 2)))
}

/// The liveness world, with one participant. The limit on messages in flight is high enough for everything
/// that two nodes can send. With a lower one, the limit itself could block a retransmission for ever and
/// cause a false violation.
fn settles(level: Level, mode: Mode) -> Setup {
    let resolutions = by_level(level, 0, 0, 1);
    let spec = CommitSpec { resolutions, ..CommitSpec::new(1).with_transaction(mode) };
    (spec, Limits::faults(8, by_level(level, 1, 2, 2), by_level(level, 0, 1, 1)))
}
