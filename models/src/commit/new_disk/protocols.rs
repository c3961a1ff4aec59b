//! The nodes, requests and notices of each protocol, as the spec of a new disk needs them.
#![allow(dead_code, reason = "a build may check only some of the protocols")]

use std::sync::Arc;

use quorate::commit::{self, Mode, Outcome, TxId, Vote, coordinator, participant, paxos, tcc};
use quorate::durable::{Recover, RecoverError};
use quorate::either::{Either, Notice};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::internal::hidden;
use quorate::machine::Machine;

use super::{COORDINATOR, DiskOf, Protocol, Store, Told};

const CLUSTER: ClusterId = ClusterId(1);
const ID: RequestId = RequestId(0);
const ALICE: NodeId = NodeId(1);
const ACCEPTOR: NodeId = NodeId(2);

type RequestOf<P> = <<P as Protocol>::Node as Machine>::Request;
type TimerOf<P> = <<P as Protocol>::Node as Machine>::Timer;
type NoticeOf<P> = <<P as Protocol>::Node as Machine>::Notice;

const fn told_by_coordinator(notice: &coordinator::Notice) -> Option<Told> {
    match *notice {
        coordinator::Notice::Begun { tx, .. } => Some(Told::Begun(tx)),
        coordinator::Notice::Decided { tx, outcome } => Some(Told::Ended(tx, outcome)),
        coordinator::Notice::StoreReplaced { .. } => Some(Told::StoreReplaced),
        _ => None,
    }
}

const fn told_by_participant(notice: &participant::Notice<Store>) -> Option<Told> {
    match *notice {
        participant::Notice::Prepare { tx, work } => Some(Told::Prepare(tx, work)),
        participant::Notice::Commit { tx, .. } => Some(Told::Ended(tx, Outcome::Commit)),
        participant::Notice::Abort { tx, .. } => Some(Told::Ended(tx, Outcome::Abort)),
        _ => None,
    }
}

/// One participant, which takes two phases because nothing is presumed. It can be in doubt about a commit that the
/// original store has reported.
#[derive(Clone, Debug)]
pub(crate) struct TwoPhase;

impl Protocol for TwoPhase {
    type Node = Either<commit::Coordinator<Store>, commit::Participant<Store>>;

    const NODES: usize = 2;
    const PARTICIPANTS: &[NodeId] = &[ALICE];

    fn recover(me: NodeId, disk: &DiskOf<Self>) -> Result<Self::Node, RecoverError> {
        let mut config = commit::Config::new(CLUSTER, [COORDINATOR, ALICE]);
        config.set_numbers_reserved(1);
        let member = commit::Member { me, config: Arc::new(config) };
        Recover::recover(
            if me == COORDINATOR { Either::Left(member) } else { Either::Right(member) },
            disk,
            0,
        )
    }

    fn check_durable_state(node: &Self::Node, disk: &DiskOf<Self>) -> Result<(), &'static str> {
        node.check_durable_state(disk)
    }

    fn begin(branches: Vec<(NodeId, Store)>) -> RequestOf<Self> {
        Either::Left(coordinator::Request::Begin { id: ID, mode: Mode::PresumedNothing, branches })
    }

    fn can_expire(timer: &TimerOf<Self>) -> bool {
        matches!(
            timer,
            Either::Left(hidden::coordinator::Timer::Votes)
                | Either::Right(hidden::participant::Timer::Inquiry)
        )
    }

    fn vote_yes(tx: TxId) -> RequestOf<Self> {
        Either::Right(participant::Request::Vote { tx, vote: Vote::Yes })
    }

    fn told(notice: &NoticeOf<Self>) -> Option<Told> {
        match notice {
            Notice::Left(notice) => told_by_coordinator(notice),
            Notice::Right(notice) => told_by_participant(notice),
            Notice::Misdirected => None,
        }
    }
}

/// One service.
#[derive(Clone, Debug)]
pub(crate) struct Tcc;

impl Protocol for Tcc {
    type Node = Either<tcc::Coordinator<Store>, tcc::Service<Store>>;

    const NODES: usize = 2;
    const PARTICIPANTS: &[NodeId] = &[ALICE];

    fn recover(me: NodeId, disk: &DiskOf<Self>) -> Result<Self::Node, RecoverError> {
        let mut config = tcc::Config::new(CLUSTER, [COORDINATOR, ALICE]);
        config.commit.set_numbers_reserved(1);
        let member = tcc::Member { me, config: Arc::new(config) };
        Recover::recover(
            if me == COORDINATOR { Either::Left(member) } else { Either::Right(member) },
            disk,
            0,
        )
    }

    fn check_durable_state(node: &Self::Node, disk: &DiskOf<Self>) -> Result<(), &'static str> {
        node.check_durable_state(disk)
    }

    fn begin(branches: Vec<(NodeId, Store)>) -> RequestOf<Self> {
        Either::Left(tcc::coordinator::Request::Begin { id: ID, branches })
    }

    fn can_expire(timer: &TimerOf<Self>) -> bool {
        *timer == Either::Left(hidden::coordinator::Timer::Votes)
    }

    fn vote_yes(tx: TxId) -> RequestOf<Self> {
        Either::Right(tcc::service::Request::Reserved { tx })
    }

    fn told(notice: &NoticeOf<Self>) -> Option<Told> {
        use tcc::service::Notice::{Cancel, Confirm, Try};

        match notice {
            Notice::Left(notice) => told_by_coordinator(notice),
            Notice::Right(Try { tx, work }) => Some(Told::Prepare(*tx, *work)),
            Notice::Right(Confirm { tx, .. }) => Some(Told::Ended(*tx, Outcome::Commit)),
            Notice::Right(Cancel { tx, .. }) => Some(Told::Ended(*tx, Outcome::Abort)),
            _ => None,
        }
    }
}

/// One leader, one resource manager and one acceptor. Each store may begin a transaction and a ballot.
#[derive(Clone, Debug)]
pub(crate) struct PaxosCommit;

impl Protocol for PaxosCommit {
    type Node = Either<paxos::Leader<Store>, Either<paxos::ResourceManager<Store>, paxos::Acceptor<Store>>>;

    const NODES: usize = 3;
    const PARTICIPANTS: &[NodeId] = &[ALICE];

    fn recover(me: NodeId, disk: &DiskOf<Self>) -> Result<Self::Node, RecoverError> {
        let mut config = paxos::Config::new(CLUSTER, [COORDINATOR], [ACCEPTOR], [ALICE]);
        config.commit.set_numbers_reserved(1);
        let member = paxos::Member { me, config: Arc::new(config) };
        let role = match me {
            COORDINATOR => Either::Left(member),
            ALICE => Either::Right(Either::Left(member)),
            _ => Either::Right(Either::Right(member)),
        };
        Recover::recover(role, disk, 0)
    }

    fn check_durable_state(node: &Self::Node, disk: &DiskOf<Self>) -> Result<(), &'static str> {
        node.check_durable_state(disk)
    }

    fn begin(branches: Vec<(NodeId, Store)>) -> RequestOf<Self> {
        Either::Left(paxos::leader::Request::Begin { id: ID, branches })
    }

    /// A leader begins a ballot after its own timeout, or for a resource manager that is in doubt.
    fn can_expire(timer: &TimerOf<Self>) -> bool {
        matches!(
            timer,
            Either::Left(hidden::leader::Timer::Votes)
                | Either::Right(Either::Left(hidden::participant::Timer::Inquiry))
        )
    }

    fn vote_yes(tx: TxId) -> RequestOf<Self> {
        Either::Right(Either::Left(participant::Request::Vote { tx, vote: Vote::Yes }))
    }

    fn told(notice: &NoticeOf<Self>) -> Option<Told> {
        use paxos::leader::Notice::{Begun, Decided, StoreReplaced};

        match notice {
            Notice::Left(Begun { tx, .. }) => Some(Told::Begun(*tx)),
            Notice::Left(Decided { tx, outcome }) => Some(Told::Ended(*tx, *outcome)),
            Notice::Left(StoreReplaced { .. }) => Some(Told::StoreReplaced),
            Notice::Right(Notice::Left(notice)) => told_by_participant(notice),
            _ => None,
        }
    }

    fn round(message: &hidden::paxos::Message<Store>) -> Option<u64> {
        if let hidden::paxos::Message::Phase1a { ballot, .. } = message { Some(ballot.round) } else { None }
    }

    /// The first value of the counter is used before the world begins.
    fn has_too_many_ballots(node: &Self::Node) -> bool {
        node.left().is_some_and(|leader| leader.next_number() > 4)
    }
}
