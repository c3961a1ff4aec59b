//! One transaction of the shipped two-phase commit: two participants, late and lost messages, one crash of any node.

use std::sync::Arc;

use quorate::commit::{
    Config, Coordinator, Member, Mode, Outcome, Participant, TxId, Vote, coordinator, participant,
};
use quorate::durable::Recover;
use quorate::either::{Either, Notice};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::Machine;
use quorate_check::actor::{ActorState, MachineActor, crashes};
use quorate_check::stateright::Expectation;
use quorate_check::stateright::actor::{ActorModel, ActorModelState, Network};

use super::hasty::MaybeHasty;
use super::violated_property;

const ATOMIC: &str = "no application commits while another one aborts";
const COORDINATOR: NodeId = NodeId(0);
const PARTICIPANTS: [NodeId; 2] = [NodeId(1), NodeId(2)];
const TX: TxId = TxId { coordinator: COORDINATOR, number: 1 };

type Role = Either<Coordinator<()>, Participant<()>>;
type Node = MachineActor<MaybeHasty<Role>>;

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn two_phase_commit_is_atomic_as_an_actor() {
    assert_eq!(violated_property(transaction(None)), None);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_yes_before_its_sync_breaks_atomicity() {
    assert_eq!(violated_property(transaction(Some(PARTICIPANTS[0]))), Some(ATOMIC));
}

/// No timer expires, so the model is finite. A message that is never delivered counts as lost.
fn transaction(hasty: Option<NodeId>) -> ActorModel<Node> {
    let nodes = [COORDINATOR, PARTICIPANTS[0], PARTICIPANTS[1]];
    let config = Arc::new(Config::new(ClusterId(1), nodes));
    let node = Node::new(move |me, disk| {
        let member = Member { me, config: Arc::clone(&config) };
        let member = if me == COORDINATOR { Either::Left(member) } else { Either::Right(member) };
        Ok(MaybeHasty { machine: Role::recover(member, disk, 0)?, is_hasty: hasty == Some(me) })
    });
    let node = node
        .with_frozen_clock()
        .with_requests(requests)
        .with_notices(|notice| outcome(notice).is_some())
        .with_timers(|_| false);
    ActorModel::new((), ())
        .actors(nodes.map(|_| node.clone()))
        .init_network(Network::new_unordered_nonduplicating([]))
        .max_crashes(1)
        .within_boundary(|_, state| crashes(state) <= 1)
        .property(Expectation::Always, ATOMIC, |_, state| {
            notified(state, Outcome::Commit) == 0 || notified(state, Outcome::Abort) == 0
        })
        .property(Expectation::Sometimes, "all commit despite a crash", |_, state| {
            notified(state, Outcome::Commit) == 3 && crashes(state) == 1
        })
        .property(Expectation::Sometimes, "all abort", |_, state| notified(state, Outcome::Abort) == 3)
}

/// The coordinator begins one transaction. The application of a participant votes yes, or fails. After a crash, it asks
/// for the outcome of a transaction that its node does not know.
fn requests(state: &ActorState<MaybeHasty<Role>>) -> Vec<<Role as Machine>::Request> {
    match &state.machine().machine {
        Either::Left(coordinator) if coordinator.next_number() == TX.number => {
            let branches = PARTICIPANTS.map(|node| (node, ())).to_vec();
            vec![Either::Left(coordinator::Request::Begin {
                id: RequestId(0),
                mode: Mode::PresumedAbort,
                branches,
            })]
        }
        Either::Left(_) => Vec::new(),
        Either::Right(participant) => match participant.phase(TX) {
            Some(participant::Phase::Preparing) => vec![
                Either::Right(participant::Request::Vote { tx: TX, vote: Vote::Yes }),
                Either::Right(participant::Request::Fail { tx: TX }),
            ],
            None if state.storage().starts() > 1 => {
                vec![Either::Right(participant::Request::QueryOutcome { tx: TX })]
            }
            _ => Vec::new(),
        },
    }
}

fn outcome(notice: &<Role as Machine>::Notice) -> Option<Outcome> {
    match notice {
        Notice::Left(coordinator::Notice::Decided { outcome, .. }) => Some(*outcome),
        Notice::Right(participant::Notice::Commit { .. }) => Some(Outcome::Commit),
        Notice::Right(participant::Notice::Abort { .. }) => Some(Outcome::Abort),
        // This answer to the question after a crash makes the application undo its work.
        Notice::Right(participant::Notice::Refused {
            reason: participant::Refusal::AlreadyFinished, ..
        }) => Some(Outcome::Abort),
        _ => None,
    }
}

/// The number of applications that were notified of `wanted`, also before a crash.
fn notified(state: &ActorModelState<Node>, wanted: Outcome) -> usize {
    let notices = state.actor_states.iter().map(|node| node.storage().notices());
    notices.filter(|notices| notices.iter().any(|notice| outcome(notice) == Some(wanted))).count()
}
