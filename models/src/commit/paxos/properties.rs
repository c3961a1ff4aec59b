//! The safety properties of Paxos Commit (Gray and Lamport 2006, sections 2 and 4).

use quorate::commit::paxos::acceptor::{self, Phase as Accepting};
use quorate::commit::paxos::{Ballot, leader};
use quorate::commit::{Outcome, TxId, Vote, participant};
use quorate::either::{Either, Notice};
use quorate::id::NodeId;
use quorate::internal::hidden;
use quorate::internal::hidden::paxos::Message;
use quorate::ledger::Output;

use super::spec::{as_acceptor, as_leader, as_resource_manager, last_acceptor_entry, last_participant_entry};
use super::{History, PaxosCommitSpec, Site, TransactionHistory};
use crate::commit::votes::{PROMISES_SURVIVE, honours_vote};
use quorate_check::node::Frozen;
use quorate_check::spec::{Event, Observation, Property, ensure};
use quorate_check::world::World;

pub use crate::support::refinement::REFINES;

/// No two applications are notified of different outcomes of a transaction, also across restarts.
pub const AGREEMENT: &str = "all nodes report the same outcome, across crashes";
/// A commit is reported only if every resource manager voted yes or read-only.
pub const VALIDITY: &str = "a commit is reported only if all resource managers voted for it";
/// An outcome is reported only if a majority of acceptors has chosen it, so a resource manager that voted yes
/// never decides alone. One that has not voted yes may abort on its own.
pub const CHOSEN: &str = "a reported outcome was chosen by a majority in one ballot";
/// Each Paxos instance (one per resource manager) chooses at most one vote, over all ballots.
pub const CHOSEN_ONCE: &str = "at most one vote is chosen per instance";
/// A leader proposes a vote only after a majority has promised its ballot, and only if no lower ballot has
/// chosen a different vote. In particular, it never proposes an abort without phase 1.
pub const SAFE_PROPOSALS: &str = "a leader proposes only after phase 1, and only what lower ballots allow";
/// After a promise an acceptor takes part in no lower ballot, also across crashes.
pub const PROMISES_KEPT: &str = "an acceptor keeps its promise, across crashes";
/// A promise or an accepted vote is on the acceptor's disk before the acceptor sends it.
pub const DURABLE: &str = "promises and accepted votes are durable before they are sent";
/// No resource manager sends two different votes for a transaction.
pub const ONE_VOTE: &str = "a resource manager never changes its vote, across crashes";
/// No acceptor forgets a committed transaction while a resource manager is still in doubt about it. That
/// resource manager would otherwise be told that the transaction aborted.
pub const COMMITS_REMEMBERED: &str = "no commit is forgotten while a resource manager is in doubt";
/// An application is asked to prepare only once its resource manager's disk has the transaction, so a crash
/// cannot leave its work without an instruction.
pub const PREPARE_RECORDED: &str = "a prepare is durable before the application receives it";
/// Each machine's own invariants hold.
pub const INVARIANTS: &str = "a node's own invariants";
/// No correct node rejects a message of another correct node, except as too late.
pub const NO_CONTRADICTION: &str = "valid messages are never rejected";

pub(super) fn all(spec: &PaxosCommitSpec) -> Vec<Property<PaxosCommitSpec>> {
    let mut all = vec![
        Property::observed(CHOSEN_ONCE).with_premise(accepts_again),
        Property::observed(SAFE_PROPOSALS).with_premise(proposes_to_abort),
        Property::observed(PROMISES_KEPT).with_premise(takes_part_again),
        Property::observed(DURABLE).with_premise(acceptor_sends),
        Property::observed(ONE_VOTE).with_premise(repeats_vote),
        Property::observed(CHOSEN).with_premise(notifies_outcome),
        Property::observed(VALIDITY).with_premise(notifies_commit),
        Property::observed(AGREEMENT).with_premise(repeats_outcome),
        Property::always(COMMITS_REMEMBERED, commits_are_remembered).with_premise(forgets_a_commit),
        Property::observed(NO_CONTRADICTION).with_premise(repeats_outcome),
        Property::<PaxosCommitSpec>::observed(PROMISES_SURVIVE).with_premise(|seen, history| {
            matches!(seen.event, Event::Recovered) && !history.transactions.is_empty()
        }),
        Property::observed(PREPARE_RECORDED).with_premise(|seen, _| prepares(seen).next().is_some()),
        Property::observed(INVARIANTS).with_premise(|_, _| true),
        Property::sometimes("it commits", |world| has_outcome(world, Outcome::Commit)),
    ];
    all.extend(crate::support::refinement::property(spec));
    let has_ballots = spec.ballots.as_ref().is_none_or(|ballots| ballots.iter().any(|many| *many > 0));
    if spec.votes.contains(&Vote::No) || has_ballots {
        all.push(Property::sometimes("it aborts", |world| has_outcome(world, Outcome::Abort)));
    }
    if has_ballots {
        all.push(Property::sometimes("a ballot commits", |world| {
            has_balloted_outcome(world, Outcome::Commit)
        }));
        all.push(Property::sometimes("a ballot aborts", |world| has_balloted_outcome(world, Outcome::Abort)));
    }
    all
}

type PaxosObservation<'a> = Observation<'a, PaxosCommitSpec>;

/// Checks one event: updates the history, and returns the name of the violated property, if any.
///
/// The properties of the paper are checked before the nodes' own invariants, so that a bug is reported by the most
/// specific property.
pub(super) fn observe(
    spec: &PaxosCommitSpec,
    seen: &PaxosObservation<'_>,
    history: &mut History,
) -> Result<(), &'static str> {
    record_begun(seen, history);
    for output in seen.outputs {
        match output {
            Output::Send { message, .. } => check_message(spec, seen, message, history)?,
            Output::Notify(notice) => check_notice(spec, seen, notice, history)?,
            _ => {}
        }
    }
    ensure(prepares(seen).all(|tx| last_participant_entry(seen.node_after, tx).is_some()), PREPARE_RECORDED)?;
    if matches!(seen.event, Event::Crashed) {
        return Ok(());
    }
    if matches!(seen.event, Event::Recovered) {
        ensure(
            history.transactions.iter().all(|(tx, past)| has_promises(seen, *tx, past)),
            PROMISES_SURVIVE,
        )?;
    }
    ensure(check(seen.after).is_ok(), INVARIANTS)
}

/// Checks a node right after recovery. A resource manager must still have the vote that it sent, and an
/// acceptor its promise and every vote that it reported. A leader must not be able to reuse the id of a
/// transaction that has a vote.
fn has_promises(seen: &PaxosObservation<'_>, tx: TxId, past: &TransactionHistory) -> bool {
    match seen.after {
        Either::Left(Either::Left(manager)) => past
            .vote_of(seen.node)
            .is_none_or(|vote| honours_vote(manager.participant().phase(tx), vote, past.outcome)),
        Either::Left(Either::Right(acceptor)) => {
            let Some((_, sent)) = past.promised.iter().find(|(node, _)| *node == seen.node) else {
                return true;
            };
            let phase = acceptor.phase(tx);
            let Some(Accepting::Live { promised, accepted }) = phase else { return phase.is_some() };
            let mut reported = past.accepted.iter().filter(|(.., node)| *node == seen.node);
            promised >= *sent
                && reported.all(|&(ballot, manager, vote, _)| {
                    let last = accepted.iter().find(|(node, _)| *node == manager).and_then(|(_, last)| *last);
                    last.is_some_and(|last| {
                        last.ballot > ballot || (last.ballot, last.vote) == (ballot, vote)
                    })
                })
        }
        Either::Right(leader) => {
            tx.coordinator != seen.node || past.votes.is_empty() || leader.next_number() > tx.number
        }
    }
}

fn check(site: &Site) -> Result<(), &'static str> {
    match site {
        Either::Left(Either::Left(manager)) => manager.check(),
        Either::Left(Either::Right(acceptor)) => acceptor.check(),
        Either::Right(leader) => leader.check(),
    }
}

/// Adds a new transaction to the history when it is requested. Waiting for the `Begun` notice would not do:
/// the leader may crash before that, and the request must still count, so that it is not made again.
fn record_begun(seen: &PaxosObservation<'_>, history: &mut History) {
    if let Event::Requested(Either::Right(leader::Request::Begin { branches, .. })) = seen.event {
        let before: Vec<TxId> =
            as_leader(seen.before).into_iter().flat_map(|it| it.transactions()).map(|it| it.0).collect();
        let after = as_leader(seen.after).into_iter().flat_map(|it| it.transactions()).map(|it| it.0);
        for tx in after.filter(|tx| !before.contains(tx)) {
            let mut managers: Vec<NodeId> = branches.iter().map(|(id, _)| *id).collect();
            managers.sort_unstable();
            history.transaction_mut(tx).managers = managers.into();
        }
    }
}

/// Checks a message that leaves its node.
fn check_message(
    spec: &PaxosCommitSpec,
    seen: &PaxosObservation<'_>,
    message: &Message<u8>,
    history: &mut History,
) -> Result<(), &'static str> {
    let (node, tx) = (seen.node, message.tx());
    match message {
        Message::Vote { vote, .. } => ensure(history.transaction_mut(tx).record_vote(node, *vote), ONE_VOTE),
        Message::Phase1b { ballot, .. } => {
            ensure(history.transaction_mut(tx).record_promise(node, *ballot), PROMISES_KEPT)?;
            ensure(is_remembered(seen.node_after, tx, *ballot), DURABLE)
        }
        Message::Phase2a { ballot, votes, .. } => {
            let (past, acceptors) = (history.transaction_mut(tx), spec.config.acceptors.len());
            let promised = past.promised.iter().filter(|(_, promised)| promised >= ballot).count();
            ensure(promised * 2 > acceptors, SAFE_PROPOSALS)?;
            let fits = |(of, vote): &(NodeId, Vote)| {
                past.chosen_below(*ballot, *of, acceptors).all(|chosen| chosen == *vote)
            };
            ensure(votes.iter().all(fits), SAFE_PROPOSALS)
        }
        Message::Phase2b { ballot, votes, .. } => {
            let past = history.transaction_mut(tx);
            ensure(past.record_promise(node, *ballot), PROMISES_KEPT)?;
            for (manager, vote) in votes {
                past.record_accepted(node, *ballot, *manager, *vote);
                let mut chosen = past.chosen_votes(*manager, spec.config.acceptors.len());
                let first = chosen.next();
                ensure(chosen.all(|other| Some(other) == first), CHOSEN_ONCE)?;
            }
            ensure(is_accepted(seen.node_after, tx, *ballot, votes), DURABLE)
        }
        _ => Ok(()),
    }
}

/// Whether an acceptor's disk contains a promise of `ballot` or above, or that the transaction is finished.
fn is_remembered(node: &Frozen<PaxosCommitSpec>, tx: TxId, ballot: Ballot) -> bool {
    match last_acceptor_entry(node, tx) {
        Some(hidden::acceptor::Entry::Ballots { promised, .. }) => *promised >= ballot,
        Some(hidden::acceptor::Entry::Finished { .. }) => true,
        // The journal was compacted since, so the entry may be gone.
        _ => as_acceptor(&node.machine).is_some_and(|it| it.phase(tx) == Some(Accepting::Finished)),
    }
}

/// Whether an acceptor's disk contains that it accepted votes in these instances in `ballot` or above.
fn is_accepted(node: &Frozen<PaxosCommitSpec>, tx: TxId, ballot: Ballot, votes: &[(NodeId, Vote)]) -> bool {
    let Some(hidden::acceptor::Entry::Ballots { accepted, .. }) = last_acceptor_entry(node, tx) else {
        return is_remembered(node, tx, ballot);
    };
    votes.iter().all(|(manager, _)| {
        let accepted = accepted.iter().find(|(node, _)| node == manager);
        accepted.and_then(|(_, accepted)| *accepted).is_some_and(|accepted| accepted.ballot >= ballot)
    })
}

/// Checks a notice to an application.
fn check_notice(
    spec: &PaxosCommitSpec,
    seen: &PaxosObservation<'_>,
    notice: &super::SiteNotice,
    history: &mut History,
) -> Result<(), &'static str> {
    if is_contradiction(notice) {
        return Err(NO_CONTRADICTION);
    }
    let Some((tx, outcome)) = outcome_of(notice) else { return Ok(()) };
    let past = history.transaction_mut(tx);
    let acceptors = spec.config.acceptors.len();
    let is_manager = as_resource_manager(seen.after).is_some();
    let chosen =
        |manager: NodeId, wanted: fn(Vote) -> bool| past.chosen_votes(manager, acceptors).any(wanted);
    match outcome {
        Outcome::Commit => {
            let yes: fn(Vote) -> bool = |vote| vote != Vote::No;
            let mut all = past.managers.iter();
            ensure(!past.managers.is_empty() && all.all(|id| past.vote_of(*id).is_some_and(yes)), VALIDITY)?;
            ensure(past.managers.iter().all(|id| chosen(*id, yes)), CHOSEN)?;
        }
        // A resource manager that has not voted yes may abort alone.
        Outcome::Abort if is_manager && past.vote_of(seen.node) != Some(Vote::Yes) => {}
        Outcome::Abort => {
            ensure(past.managers.iter().any(|id| chosen(*id, |vote| vote == Vote::No)), CHOSEN)?;
        }
    }
    ensure(past.record_outcome(outcome), AGREEMENT)
}

/// The outcome that a notice reports.
fn outcome_of(notice: &super::SiteNotice) -> Option<(TxId, Outcome)> {
    match notice {
        Notice::Right(leader::Notice::Decided { tx, outcome }) => Some((*tx, *outcome)),
        Notice::Left(Notice::Left(participant::Notice::Commit { tx, .. })) => Some((*tx, Outcome::Commit)),
        Notice::Left(Notice::Left(participant::Notice::Abort { tx, .. })) => Some((*tx, Outcome::Abort)),
        _ => None,
    }
}

fn is_contradiction(notice: &super::SiteNotice) -> bool {
    use quorate::commit::Rejection;
    let reason = match notice {
        Notice::Right(leader::Notice::Rejected { reason, .. })
        | Notice::Left(Notice::Left(participant::Notice::Rejected { reason, .. }))
        | Notice::Left(Notice::Right(acceptor::Notice::Rejected { reason, .. })) => *reason,
        _ => return false,
    };
    reason != Rejection::TooLate
}

/// Whether every committed transaction is still stored by the acceptors, as long as some resource manager's
/// disk has it in doubt.
fn commits_are_remembered(world: &World<PaxosCommitSpec>) -> bool {
    let committed =
        world.history().transactions.iter().filter(|(_, past)| past.outcome == Some(Outcome::Commit));
    committed.into_iter().all(|(tx, _)| {
        let over =
            |site: &Site| as_acceptor(site).is_some_and(|it| it.phase(*tx) == Some(Accepting::Finished));
        let in_doubt = |node: &Frozen<PaxosCommitSpec>| {
            matches!(last_participant_entry(node, *tx), Some(participant::Entry::Prepared { .. }))
        };
        !world.machines().any(over) || !world.nodes().iter().any(|node| in_doubt(node))
    })
}

fn has_outcome(world: &World<PaxosCommitSpec>, outcome: Outcome) -> bool {
    world.history().transactions.values().any(|past| past.outcome == Some(outcome))
}

/// Whether some transaction has this outcome and involved a leader's ballot, not just ballot 0.
fn has_balloted_outcome(world: &World<PaxosCommitSpec>, outcome: Outcome) -> bool {
    world.history().transactions.values().any(|past| {
        past.outcome == Some(outcome) && past.accepted.iter().any(|(ballot, ..)| ballot.round > 0)
    })
}

/// The phase 1b and phase 2b messages that leave in this event.
fn acceptor_messages<'a>(seen: &'a PaxosObservation<'_>) -> impl Iterator<Item = &'a Message<u8>> {
    seen.outputs.iter().filter_map(|output| match output {
        Output::Send { message: message @ (Message::Phase1b { .. } | Message::Phase2b { .. }), .. } => {
            Some(message)
        }
        _ => None,
    })
}

/// The premise of `CHOSEN_ONCE`: an acceptor accepts votes for a transaction that already has accepted votes
/// from another ballot.
fn accepts_again(seen: &PaxosObservation<'_>, history: &History) -> bool {
    acceptor_messages(seen).any(|message| match message {
        Message::Phase2b { tx, ballot, .. } => {
            let past = history.transactions.get(tx);
            past.is_some_and(|past| past.accepted.iter().any(|(other, ..)| other != ballot))
        }
        _ => false,
    })
}

/// The premise of `SAFE_PROPOSALS`: a leader proposes a no vote.
fn proposes_to_abort(seen: &PaxosObservation<'_>, _: &History) -> bool {
    seen.outputs.iter().any(|output| match output {
        Output::Send { message: Message::Phase2a { votes, .. }, .. } => {
            votes.iter().any(|(_, vote)| *vote == Vote::No)
        }
        _ => false,
    })
}

/// The premise of `PROMISES_KEPT`: an acceptor that has already promised or accepted something replies again.
fn takes_part_again(seen: &PaxosObservation<'_>, history: &History) -> bool {
    acceptor_messages(seen).any(|message| {
        let past = history.transactions.get(&message.tx());
        past.is_some_and(|past| past.promised.iter().any(|(node, _)| *node == seen.node))
    })
}

fn acceptor_sends(seen: &PaxosObservation<'_>, _: &History) -> bool {
    acceptor_messages(seen).next().is_some()
}

/// The premise of `ONE_VOTE`: a resource manager sends its vote for a second time.
fn repeats_vote(seen: &PaxosObservation<'_>, history: &History) -> bool {
    seen.outputs.iter().any(|output| match output {
        Output::Send { message: Message::Vote { tx, .. }, .. } => {
            history.transactions.get(tx).is_some_and(|past| past.vote_of(seen.node).is_some())
        }
        _ => false,
    })
}

fn outcomes<'a>(seen: &'a PaxosObservation<'_>) -> impl Iterator<Item = (TxId, Outcome)> + 'a {
    seen.outputs.iter().filter_map(|output| match output {
        Output::Notify(notice) => outcome_of(notice),
        _ => None,
    })
}

/// The transactions that the application is asked to prepare in this event.
fn prepares<'a>(seen: &'a PaxosObservation<'_>) -> impl Iterator<Item = TxId> + 'a {
    seen.outputs.iter().filter_map(|output| match output {
        Output::Notify(Notice::Left(Notice::Left(participant::Notice::Prepare { tx, .. }))) => Some(*tx),
        _ => None,
    })
}

fn notifies_outcome(seen: &PaxosObservation<'_>, _: &History) -> bool {
    outcomes(seen).next().is_some()
}

fn notifies_commit(seen: &PaxosObservation<'_>, _: &History) -> bool {
    outcomes(seen).any(|(_, outcome)| outcome == Outcome::Commit)
}

fn repeats_outcome(seen: &PaxosObservation<'_>, history: &History) -> bool {
    outcomes(seen).any(|(tx, _)| history.transactions.get(&tx).is_some_and(|past| past.outcome.is_some()))
}

/// The premise of `COMMITS_REMEMBERED`: an acceptor is told to forget a committed transaction.
fn forgets_a_commit(seen: &PaxosObservation<'_>, history: &History) -> bool {
    match &seen.event {
        Event::Received { message: Message::Forget { tx }, .. } => {
            history.transactions.get(tx).is_some_and(|past| past.outcome == Some(Outcome::Commit))
        }
        _ => false,
    }
}
