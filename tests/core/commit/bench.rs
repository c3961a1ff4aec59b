//! A cluster with one coordinator (n1) and its participants (from n2 on). The test controls all messages and timers.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use quorate::commit::coordinator::{self, Coordinator};
use quorate::commit::participant::{self, Participant};
use quorate::commit::{Config, Member, Message, Mode, Outcome, TxId, Vote};
use quorate::either::Either;
use quorate::either::Notice::{Left, Right};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::Machine;
use quorate::testing::{self, Cluster, Node, Random};
use quorate_core::internal::hidden;

use crate::resource::{Application, Applications};

pub type Work = u32;
/// The coordinator or a participant.
pub type Site = Either<Coordinator<Work>, Participant<Work>>;
pub type Notice = <Site as Machine>::Notice;

pub fn check(site: &Site) -> Result<(), &'static str> {
    match site {
        Either::Left(coordinator) => coordinator.check(),
        Either::Right(participant) => participant.check(),
    }
}

impl testing::Application<Site> for Applications {
    fn on_notice(&mut self, node: &Node<Site>, notice: &Notice) -> Option<<Site as Machine>::Request> {
        let Right(notice) = notice else { return None };
        self.answer(node.id(), notice).map(Either::Right)
    }
}

pub struct Bench {
    cluster: Cluster<Site, Applications>,
    requests: u64,
}

impl Deref for Bench {
    type Target = Cluster<Site, Applications>;

    fn deref(&self) -> &Self::Target {
        &self.cluster
    }
}

impl DerefMut for Bench {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.cluster
    }
}

pub const C: NodeId = NodeId(1);

pub fn n(id: u64) -> NodeId {
    NodeId(id)
}

pub fn tx(number: u64) -> TxId {
    TxId { coordinator: C, number }
}

impl Bench {
    pub fn new(participants: u64) -> Self {
        Self::with(participants, |_| {})
    }

    pub fn with(participants: u64, configure: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config::new(ClusterId(7), (1..=participants + 1).map(NodeId));
        configure(&mut config);
        let config = Arc::new(config);
        let applications = Applications::new((2..=participants + 1).map(NodeId));
        let mut bench =
            Self { cluster: Cluster::with_application(Random::Fixed(0), applications), requests: 0 };
        for me in config.members.clone() {
            let member = Member { me, config: config.clone() };
            let role = if me == C { Either::Left(member) } else { Either::Right(member) };
            bench.add_node(Node::new(me, role).with_check(check));
        }
        bench
    }

    pub fn coordinator(&self) -> &Coordinator<Work> {
        self.machine(C).left().expect("n1 coordinates")
    }

    pub fn participant(&self, id: NodeId) -> &Participant<Work> {
        self.machine(id).right().expect("all others participate")
    }

    pub fn ask(&mut self, id: NodeId, request: participant::Request) {
        self.request(id, Either::Right(request));
    }

    /// Begins a transaction of all participants. Returns its id.
    pub fn begin(&mut self, mode: Mode) -> Result<TxId, coordinator::Refusal> {
        let branches = self.application.0.keys().map(|id| (*id, 9)).collect();
        self.begin_with(mode, branches)
    }

    pub fn begin_with(
        &mut self,
        mode: Mode,
        branches: Vec<(NodeId, Work)>,
    ) -> Result<TxId, coordinator::Refusal> {
        use coordinator::Notice::{Begun, Refused};
        self.requests += 1;
        let request = RequestId(self.requests);
        self.request(C, Either::Left(coordinator::Request::Begin { id: request, mode, branches }));
        let answers =
            |notice: &Notice| matches!(notice, Left(Begun { id, .. } | Refused { id, .. }) if *id == request);
        match self.expect_notice(C, answers) {
            Left(Begun { tx, .. }) => Ok(tx),
            Left(Refused { reason, .. }) => Err(reason),
            other => panic!("{other:?} is no answer"),
        }
    }

    /// Expires a timer of the coordinator twice, so that a full period passes.
    fn expire_coordinator(&mut self, timer: hidden::coordinator::Timer) {
        assert!(self.expire_if_set(C, Either::Left(timer), 2), "{timer:?} is not set");
    }

    pub fn resend(&mut self) {
        self.expire_coordinator(hidden::coordinator::Timer::Resend);
    }

    pub fn votes_timeout(&mut self) {
        self.expire_coordinator(hidden::coordinator::Timer::Votes);
    }

    pub fn doubt(&mut self, id: NodeId) {
        let inquiry = Either::Right(hidden::participant::Timer::Inquiry);
        assert!(self.expire_if_set(id, inquiry, 1), "{id} has no transaction in doubt");
    }

    pub fn readiness_timeout(&mut self, id: NodeId) {
        let prepare = Either::Right(hidden::participant::Timer::Prepare);
        assert!(self.expire_if_set(id, prepare, 2), "{id} waits for no vote");
    }

    pub fn application(&mut self, id: NodeId) -> &mut Application {
        self.cluster.application.0.get_mut(&id).expect("it participates")
    }

    pub fn votes(&mut self, id: NodeId, vote: impl Into<Option<Vote>>) {
        self.application(id).vote = vote.into();
    }

    pub fn outcomes_at(&self, id: NodeId) -> &[(TxId, Outcome)] {
        &self.application.0[&id].outcomes
    }

    pub fn phase(&self, id: NodeId, tx: TxId) -> Option<participant::Phase> {
        self.participant(id).phase(tx)
    }

    /// All notices of a participant, in order.
    pub fn notices_at(&self, id: NodeId) -> impl Iterator<Item = &participant::Notice<Work>> {
        self.node(id).notices().iter().filter_map(|notice| match notice {
            Right(notice) => Some(notice),
            _ => None,
        })
    }

    /// The outcomes that the coordinator notified, in order.
    pub fn outcomes(&self) -> Vec<(TxId, Outcome)> {
        let outcome = |notice: &Notice| match notice {
            Left(coordinator::Notice::Decided { tx, outcome }) => Some((*tx, *outcome)),
            _ => None,
        };
        self.node(C).notices().iter().filter_map(outcome).collect()
    }

    /// The number of messages in flight for which `wanted` returns true.
    pub fn count_in_flight(&self, wanted: impl Fn(&Message<Work>) -> bool) -> usize {
        self.network.iter().filter(|(.., message)| wanted(message)).count()
    }

    /// Removes and returns the messages in flight to `to`.
    pub fn intercept(&mut self, to: NodeId) -> Vec<Message<Work>> {
        let taken = self.network.intercept(|_, receiver, _| receiver == to);
        taken.into_iter().map(|(.., message)| message).collect()
    }
}
