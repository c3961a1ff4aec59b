//! The safety properties of two-phase commit on Raft.

use quorate::commit::{self, Mode, Outcome, TxId, Vote, coordinator, participant};
use quorate::either::{Either, Notice};
use quorate::ledger::{Output, OutputOf};
use quorate::on_raft;

use super::{CommitOnRaftSpec, History, Message, Node};
use crate::commit::votes::{PROMISES_SURVIVE, honours_vote};
use quorate_check::spec::{Event, Observation, Property, ensure};
use quorate_check::world::World;

pub use crate::support::refinement::REFINES;

/// All leaders and participants report the same outcome of a transaction.
pub const AGREEMENT: &str = "agreement";
/// A transaction commits only if all participants voted yes and none voted no.
pub const VALIDITY: &str = "validity";
/// No two transactions have the same id, whichever leader began them.
pub const UNIQUE_IDS: &str = "a transaction id is assigned at most once";
/// Replicas that applied the same entries are in the same state.
pub const REPLICAS_AGREE: &str = "replicas that applied the same entries have the same state";
/// The coordinator can always recover from the committed log.
pub const RECOVERS: &str = "the coordinator recovers from the committed log";
/// The invariants that a node can check itself hold.
pub const INVARIANTS: &str = "a node's own invariants";
/// Reaching the limit of uncommitted bytes never stops the coordinator. That would happen if Raft refused the
/// records of a step that has already run.
pub const KEEPS_LEADING: &str = "a burst does not end the leadership";
/// While the limit of uncommitted bytes is reached, a request is refused before the coordinator sees it.
pub const REFUSES_BURST: &str = "no transaction begins while the limit of bytes is reached";
/// A leader change looks like a crash and a recovery to the coordinator, so the new leader must honour
/// everything that earlier leaders announced: it reuses no transaction id, and loses or reverses no needed
/// outcome.
const LEADER_REMEMBERS: &str = "the latest leader has what earlier leaders promised";
/// Some run commits a transaction.
pub(super) const COMMITS: &str = "a transaction commits";
/// A `max_uncommitted_bytes` so low that any uncommitted record reaches it. `KEEPS_LEADING` and
/// `REFUSES_BURST` are checked only in worlds with this limit.
pub(super) const BURST_BYTES: usize = 1;

type StackObservation<'a> = Observation<'a, CommitOnRaftSpec>;

/// All properties of a world.
pub(super) fn all() -> Vec<Property<CommitOnRaftSpec>> {
    vec![
        Property::observed(AGREEMENT).with_premise(repeats_outcome),
        Property::observed(VALIDITY)
            .with_premise(|seen, _| seen.outputs.iter().any(|output| notified_outcome(output).is_some())),
        Property::observed(UNIQUE_IDS)
            .with_premise(|seen, _| seen.outputs.iter().any(|output| begun_transaction(output).is_some())),
        Property::always(REPLICAS_AGREE, replicas_agree).with_premise(applies_entries),
        Property::observed(RECOVERS).with_premise(starts_new_leadership),
        Property::<CommitOnRaftSpec>::observed(PROMISES_SURVIVE).with_premise(|seen, history| {
            matches!(seen.event, Event::Recovered) && !history.transactions.is_empty()
        }),
        Property::always(LEADER_REMEMBERS, leader_remembers).with_premise(starts_new_leadership),
        Property::observed(INVARIANTS).with_premise(|_, _| true),
        Property::observed(KEEPS_LEADING),
        Property::observed(REFUSES_BURST),
        Property::sometimes(COMMITS, |world| has_outcome(world, Outcome::Commit)),
        Property::sometimes("a transaction aborts", |world| has_outcome(world, Outcome::Abort)),
        Property::sometimes("a successor leads", |world| {
            replicas(world).any(|replica| replica.machine().is_some() && replica.raft().term().0 > 1)
        }),
    ]
}

pub(super) fn replicas(
    world: &World<CommitOnRaftSpec>,
) -> impl Iterator<Item = &quorate::commit_on_raft::CoordinatorOnRaft<()>> {
    world.machines().filter_map(Either::left).map(on_raft::Managed::node)
}

fn has_outcome(world: &World<CommitOnRaftSpec>, outcome: Outcome) -> bool {
    world.history().transactions.iter().any(|fate| fate.outcome == Some(outcome))
}

fn replicas_agree(world: &World<CommitOnRaftSpec>) -> bool {
    let mut seen: smallvec::SmallVec<_, 3> = smallvec::SmallVec::new();
    replicas(world).all(|replica| {
        let (upto, image) = (replica.raft().applying(), replica.committed());
        let agrees = seen.iter().all(|(at, other)| *at != upto || *other == image);
        seen.push((upto, image));
        agrees
    })
}

/// Checks `LEADER_REMEMBERS` for the leader of the highest term: it reuses no id, reverses no outcome, and
/// still has each commit that a participant needs. A deposed leader may know less, and is not checked.
fn leader_remembers(world: &World<CommitOnRaftSpec>) -> bool {
    let term = replicas(world).map(|replica| replica.raft().term()).max();
    let mut latest = replicas(world).filter(|replica| Some(replica.raft().term()) == term);
    let Some(leader) = latest.find_map(|replica| replica.machine()) else { return true };
    world.history().transactions.iter().all(|past| {
        let has_outcome = match leader.phase(past.tx) {
            Some(coordinator::Phase::Decided(outcome)) => past.outcome.is_none_or(|known| known == outcome),
            _ => past.outcome != Some(Outcome::Commit) || !would_be_told_to_abort(world, past.tx),
        };
        has_outcome && leader.next_number() > past.tx.number
    })
}

/// Whether some participant is in doubt about `tx` in a mode that presumes abort, so that a coordinator
/// without the transaction would tell it to abort.
fn would_be_told_to_abort(world: &World<CommitOnRaftSpec>, tx: TxId) -> bool {
    world.nodes().iter().any(|node| {
        let phase = node.machine.right().and_then(|client| client.machine().phase(tx));
        let mut entries = node.disk().log(commit::JOURNAL).filter_map(|(_, entry)| entry.right());
        matches!(phase, Some(participant::Phase::InDoubt { .. })) && entries.any(|entry| {
            entry.tx() == tx
                && matches!(entry, participant::Entry::Prepared { mode, .. } if *mode != Mode::PresumedCommit)
        })
    })
}

/// Checks a participant right after recovery: it must still have each yes or read-only vote that it sent. The
/// only participant of a one-phase commit sends no vote, so it is bound only once the commit has been
/// reported.
fn has_promises(spec: &CommitOnRaftSpec, seen: &StackObservation<'_>, history: &History) -> bool {
    let Either::Right(client) = seen.after else { return true };
    history.transactions.iter().filter(|past| past.yes_votes.contains(&seen.node)).all(|past| {
        let is_bound = spec.participants.len() > 1 || past.outcome == Some(Outcome::Commit);
        let honours = |vote| honours_vote(client.machine().phase(past.tx), vote, past.outcome);
        !is_bound || honours(Vote::Yes) || honours(Vote::ReadOnly)
    })
}

/// Observes one event: updates the history, and returns the violated property, if any.
pub(super) fn observe(
    spec: &CommitOnRaftSpec,
    seen: &StackObservation<'_>,
    history: &mut History,
) -> Result<(), &'static str> {
    if let Event::Requested(Either::Left(on_raft::Request::Inner(
        coordinator::Request::Begin { .. } | coordinator::Request::BeginInOrder { .. },
    ))) = seen.event
    {
        history.requested = history.requested.saturating_add(1).min(spec.transactions);
    }
    // A single participant decides by its vote, and sends the outcome rather than a vote.
    if let ([_], Event::Requested(Either::Right(participant::Request::Vote { tx, vote }))) =
        (&spec.participants[..], &seen.event)
        && *vote != Vote::No
    {
        history.record_vote(seen.node, *tx, *vote);
    }
    for output in seen.outputs {
        if let Output::Send { message: Message::Inner(commit::Message::Vote { tx, vote }), .. } = output {
            history.record_vote(seen.node, *tx, *vote);
        }
        if let Some(tx) = begun_transaction(output) {
            let again =
                history.transaction_mut(tx).is_none_or(|fate| core::mem::replace(&mut fate.begun, true));
            ensure(!again, UNIQUE_IDS)?;
        }
        if let Some((tx, outcome)) = notified_outcome(output)
            && let Some(fate) = history.transaction_mut(tx)
        {
            let first = *fate.outcome.get_or_insert(outcome);
            ensure(first == outcome, AGREEMENT)?;
            let all = fate.yes_votes.len() == spec.participants.len();
            ensure(outcome == Outcome::Abort || (all && !fate.has_no_vote), VALIDITY)?;
        }
        if let Output::Notify(Notice::Left(on_raft::Notice::RecoveryFailed(_))) = output {
            ensure(spec.is_misconfigured(seen.node), RECOVERS)?;
        }
    }
    if matches!(seen.event, Event::Recovered) {
        ensure(has_promises(spec, seen, history), PROMISES_SURVIVE)?;
    }
    if spec.raft.max_uncommitted_bytes == BURST_BYTES {
        check_burst(seen)?;
    }
    let holds = match seen.after {
        Either::Left(replica) => replica.node().check(),
        Either::Right(participant) => participant.machine().check(),
    };
    ensure(holds.is_ok(), INVARIANTS)
}

/// Checks `KEEPS_LEADING` and `REFUSES_BURST` for one step of a leader. With `BURST_BYTES`, any uncommitted
/// entry counts as a full log.
fn check_burst(seen: &StackObservation<'_>) -> Result<(), &'static str> {
    let (Either::Left(before), Either::Left(after)) = (seen.before, seen.after) else { return Ok(()) };
    let (before, after) = (before.node(), after.node());
    if before.machine().is_none() || !after.raft().is_leader() || matches!(seen.event, Event::Crashed) {
        return Ok(());
    }
    ensure(after.machine().is_some(), KEEPS_LEADING)?;
    let is_full = before.raft().commit() < before.raft().last().index;
    let is_request = matches!(seen.event, Event::Requested(_));
    ensure(!(is_full && is_request) || after.machine() == before.machine(), REFUSES_BURST)
}

/// The outcome of which this output notifies an application.
fn notified_outcome(output: &OutputOf<Node>) -> Option<(TxId, Outcome)> {
    match output {
        Output::Notify(Notice::Left(on_raft::Notice::Inner(coordinator::Notice::Decided {
            tx,
            outcome,
        }))) => Some((*tx, *outcome)),
        Output::Notify(Notice::Right(participant::Notice::Commit { tx, .. })) => Some((*tx, Outcome::Commit)),
        Output::Notify(Notice::Right(participant::Notice::Abort { tx, .. })) => Some((*tx, Outcome::Abort)),
        _ => None,
    }
}

/// The transaction that this output reports as begun, if it is a `Begun` notice.
const fn begun_transaction(output: &OutputOf<Node>) -> Option<TxId> {
    match output {
        Output::Notify(Notice::Left(on_raft::Notice::Inner(coordinator::Notice::Begun { tx, .. }))) => {
            Some(*tx)
        }
        _ => None,
    }
}

// The premises of the properties.

fn repeats_outcome(seen: &StackObservation<'_>, history: &History) -> bool {
    let known = |tx: TxId| history.transactions.iter().any(|fate| fate.tx == tx && fate.outcome.is_some());
    seen.outputs.iter().filter_map(notified_outcome).any(|(tx, _)| known(tx))
}

fn applies_entries(seen: &StackObservation<'_>, _: &History) -> bool {
    match (seen.before, seen.after) {
        (Either::Left(before), Either::Left(after)) => {
            after.node().raft().applying() > before.node().raft().applying()
        }
        _ => false,
    }
}

/// Whether this event starts the coordinator on a replica in a term after the first, as after a leader
/// change.
fn starts_new_leadership(seen: &StackObservation<'_>, _: &History) -> bool {
    let crashed = matches!(seen.event, Event::Crashed | Event::Recovered);
    match (seen.before, seen.after) {
        (Either::Left(before), Either::Left(after)) => {
            let (before, after) = (before.node(), after.node());
            !crashed && before.machine().is_none() && after.machine().is_some() && after.raft().term().0 > 1
        }
        _ => false,
    }
}
