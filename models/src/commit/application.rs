//! Generates the requests that applications and operators may make next in a world.
//!
//! A participant's application prepares, votes, carries out its commit or abort instructions, and confirms
//! them. What it has prepared survives a crash, after which it may ask for the outcome. It detects duplicate
//! instructions by transaction id or, in some worlds, by position (sequence number). In those worlds it
//! immediately carries out every instruction whose position is higher than the last one.

use quorate::commit::{Outcome, Vote, coordinator, participant};
use quorate::either::Either;
use quorate::id::{NodeId, RequestId};

use super::ways_out::is_open;
use super::{ApplicationState, CommitSpec, Coordinator, Leftover, Participant};
use quorate_check::spec::RequestOf;
use quorate_check::world::World;

type Request = RequestOf<CommitSpec>;

/// The request id of all cancellations. No transaction has it.
const CANCELS: RequestId = RequestId(u64::MAX);

pub(super) fn requests(
    spec: &CommitSpec,
    world: &World<CommitSpec>,
    node: NodeId,
    requests: &mut Vec<Request>,
) {
    match world.node(node).map(|node| &node.machine) {
        Some(Either::Left(coordinator)) => coordinator_requests(spec, world, coordinator, requests),
        Some(Either::Right(participant)) => {
            participant_requests(spec, world, participant, requests);
            operator_requests(spec, world, participant, requests);
        }
        None => {}
    }
}

/// Adds the requests that the coordinator may receive: write-offs, cancellations, and the next planned
/// transaction. Unless `spec.overlaps` is set, that transaction waits until the coordinator has no other.
fn coordinator_requests(
    spec: &CommitSpec,
    world: &World<CommitSpec>,
    coordinator: &Coordinator,
    requests: &mut Vec<Request>,
) {
    let history = world.history();
    let planned = usize::try_from(history.requested).ok().and_then(|at| spec.planned.get(at));
    let free = spec.overlaps || (coordinator.in_flight() == 0 && history.pending.is_empty());
    if let Some(planned) = planned.filter(|_| free) {
        let branches = planned.participants.iter().map(|node| (*node, ()));
        let id = RequestId(history.requested);
        let mode = planned.mode;
        requests.push(Either::Left(match spec.is_in_order() {
            true => coordinator::Request::BeginInOrder { id, mode, branches: branches.rev().collect() },
            false => coordinator::Request::Begin { id, mode, branches: branches.collect() },
        }));
    }
    super::ways_out::requests(spec, world, coordinator, requests);
    if spec.cancels {
        // Includes decided transactions, for which the request is refused.
        let cancel = |tx| coordinator::Request::Cancel { id: CANCELS, tx };
        requests.extend(coordinator.transactions().map(|(tx, _)| Either::Left(cancel(tx))));
    }
}

/// Adds the requests that a participant's application still has to make: its vote, the confirmation of an
/// instruction, or a query for the outcome after a crash.
pub(super) fn participant_requests(
    spec: &CommitSpec,
    world: &World<CommitSpec>,
    participant: &Participant,
    requests: &mut Vec<Request>,
) {
    for (tx, part) in world.history().transactions_of(participant.id()) {
        if part.leftover == Leftover::Preparing {
            requests.push(Either::Right(participant::Request::Vote { tx, vote: Vote::Yes }));
        }
        match part.app {
            // A release that did not record its prepares may have left this transaction prepared.
            ApplicationState::Idle if spec.fails && part.vote.is_none() && !is_open(participant, tx) => {
                requests.push(Either::Right(participant::Request::QueryOutcome { tx }));
            }
            // A late vote only leads to another abort, which the other worlds cover.
            ApplicationState::Preparing
                if spec.minimal_applications
                    && participant.phase(tx) != Some(participant::Phase::Preparing) => {}
            ApplicationState::Preparing => {
                let ready = |vote: &_| participant::Request::Vote { tx, vote: *vote };
                requests.extend(spec.votes.iter().map(ready).map(Either::Right));
                requests.extend(spec.fails.then_some(Either::Right(participant::Request::Fail { tx })));
            }
            ApplicationState::Executing | ApplicationState::HeuristicDamage if !spec.minimal_applications => {
                requests.push(Either::Right(participant::Request::Done { tx }));
            }
            ApplicationState::Recovered if !spec.minimal_applications => {
                requests.push(Either::Right(participant::Request::QueryOutcome { tx }));
            }
            ApplicationState::Executing
            | ApplicationState::HeuristicDamage
            | ApplicationState::Recovered
            | ApplicationState::Inquiring
            | ApplicationState::Idle
            | ApplicationState::Ready
            | ApplicationState::Declined
            | ApplicationState::Done => {}
        }
    }
}

/// The heuristic decisions that an operator may make.
pub(super) fn operator_requests(
    spec: &CommitSpec,
    world: &World<CommitSpec>,
    participant: &Participant,
    requests: &mut Vec<Request>,
) {
    if world.history().resolved < spec.resolutions {
        let in_doubt = participant::Phase::InDoubt { heuristic: None };
        // An operator can see that a participant is in doubt only once its vote has been sent.
        let voted = |tx| {
            let transaction = world.history().transaction(tx);
            transaction
                .and_then(|transaction| transaction.participant(participant.id()))
                .is_some_and(|part| part.vote.is_some())
        };
        let undecided = participant.transactions().filter(|(tx, phase)| *phase == in_doubt && voted(*tx));
        for (tx, _) in undecided {
            let resolve = |outcome| participant::Request::Resolve { tx, outcome };
            requests.extend([Outcome::Commit, Outcome::Abort].map(resolve).map(Either::Right));
        }
    }
}
