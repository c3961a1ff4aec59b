//! A cluster with one coordinator (n1) and its services (from n2 on). The test controls all messages and timers.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use quorate::commit::coordinator::Refusal;
use quorate::commit::tcc::{Config, Coordinator, Member, Service, coordinator, service};
use quorate::commit::{Outcome, TxId};
use quorate::either::Either;
use quorate::either::Notice::{Left, Right};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::Machine;
use quorate::testing::{self, Cluster, Node, Random};
use quorate_core::internal::hidden;
use quorate_core::internal::hidden::tcc::Message;

use crate::application::{Application, Reservation, Tries};

pub type Work = u32;
/// The coordinator or a service.
pub type Site = Either<Coordinator<Work>, Service<Work>>;
pub type Notice = <Site as Machine>::Notice;
type Request = <Site as Machine>::Request;

pub const C: NodeId = NodeId(1);

pub fn n(id: u64) -> NodeId {
    NodeId(id)
}

pub fn tx(number: u64) -> TxId {
    TxId { coordinator: C, number }
}

/// The applications of all services.
pub struct Applications(pub BTreeMap<NodeId, Application>);

impl testing::Application<Site> for Applications {
    fn on_notice(&mut self, node: &Node<Site>, notice: &Notice) -> Option<Request> {
        let Right(notice) = notice else { return None };
        self.0.get_mut(&node.id())?.answer(notice).map(Either::Right)
    }

    fn on_restart(&mut self, node: &Node<Site>) -> Vec<Request> {
        let found = self.0.get(&node.id()).map(Application::found).unwrap_or_default();
        found.into_iter().map(Either::Right).collect()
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

impl Bench {
    pub fn new(services: u64) -> Self {
        Self::with(services, |_| {})
    }

    pub fn with(services: u64, configure: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config::new(ClusterId(7), (1..=services + 1).map(NodeId));
        config.max_attempts = 2;
        configure(&mut config);
        let config = Arc::new(config);
        let applications = (2..=services + 1).map(|id| (n(id), Application::default())).collect();
        let cluster = Cluster::with_application(Random::Fixed(0), Applications(applications));
        let mut bench = Self { cluster, requests: 0 };
        for me in (1..=services + 1).map(NodeId) {
            let member = Member { me, config: config.clone() };
            let role = if me == C { Either::Left(member) } else { Either::Right(member) };
            bench.add_node(Node::new(me, role).with_check(|site| match site {
                Either::Left(coordinator) => coordinator.check(),
                Either::Right(service) => service.check(),
            }));
        }
        bench
    }

    pub fn coordinator(&self) -> &Coordinator<Work> {
        self.machine(C).left().expect("n1 coordinates")
    }

    pub fn service(&self, id: NodeId) -> &Service<Work> {
        self.machine(id).right().expect("all others are services")
    }

    pub fn ask(&mut self, id: NodeId, request: service::Request) {
        self.request(id, Either::Right(request));
    }

    /// Begins a transaction with all services.
    pub fn begin(&mut self) -> TxId {
        let branches = self.application.0.keys().map(|id| (*id, 9)).collect();
        self.begin_with(branches).expect("it begins")
    }

    pub fn begin_with(&mut self, branches: Vec<(NodeId, Work)>) -> Result<TxId, Refusal> {
        use coordinator::Notice::{Begun, Refused};
        let request = self.next_id();
        self.request(C, Either::Left(coordinator::Request::Begin { id: request, branches }));
        let answers =
            |notice: &Notice| matches!(notice, Left(Begun { id, .. } | Refused { id, .. }) if *id == request);
        match self.expect_notice(C, answers) {
            Left(Begun { tx, .. }) => Ok(tx),
            Left(Refused { reason, .. }) => Err(reason),
            other => panic!("{other:?} is no answer"),
        }
    }

    /// An operator abandons a service. Returns whether the coordinator accepted that.
    pub fn write_off(&mut self, tx: TxId, service: NodeId) -> bool {
        let id = self.next_id();
        self.request(C, Either::Left(coordinator::Request::AbandonService { id, tx, service }));
        self.coordinator_notified(&coordinator::Notice::Accepted { id })
    }

    pub fn cancel(&mut self, tx: TxId) -> bool {
        let id = self.next_id();
        self.request(C, Either::Left(coordinator::Request::Cancel { id, tx }));
        self.coordinator_notified(&coordinator::Notice::Accepted { id })
    }

    fn next_id(&mut self) -> RequestId {
        self.requests += 1;
        RequestId(self.requests)
    }

    /// Removes and returns the messages in flight to `to`.
    pub fn intercept(&mut self, to: NodeId) -> Vec<Message<Work>> {
        let taken = self.network.intercept(|_, receiver, _| receiver == to);
        taken.into_iter().map(|(.., message)| message).collect()
    }

    /// Expires a timer of the coordinator twice, so that a full period passes.
    fn expire_coordinator(&mut self, timer: hidden::coordinator::Timer) {
        assert!(self.expire_if_set(C, Either::Left(timer), 2), "{timer:?} is not set");
    }

    pub fn resend(&mut self) {
        self.expire_coordinator(hidden::coordinator::Timer::Resend);
    }

    /// For a full period, no service has answered its try.
    pub fn deadline(&mut self) {
        self.expire_coordinator(hidden::coordinator::Timer::Votes);
    }

    /// Expires a timer of a service twice. It must be set.
    pub fn expire(&mut self, id: NodeId, timer: hidden::tcc_service::Timer) {
        assert!(self.expire_if_set(id, Either::Right(timer), 2), "{timer:?} is not set at {id}");
    }

    pub fn application(&mut self, id: NodeId) -> &mut Application {
        self.cluster.application.0.get_mut(&id).expect("it is a service")
    }

    pub fn tries(&mut self, id: NodeId, tries: Tries) {
        self.application(id).tries = tries;
    }

    pub fn works(&mut self, id: NodeId, works: bool) {
        self.application(id).works = works;
    }

    pub fn reservation(&self, id: NodeId, tx: TxId) -> Option<Reservation> {
        self.application.0[&id].reservations.get(&tx).copied()
    }

    pub fn try_count(&self, id: NodeId, tx: TxId) -> usize {
        self.application.0[&id].try_counts.get(&tx).copied().unwrap_or(0)
    }

    pub fn command_count(&self, id: NodeId, tx: TxId) -> usize {
        self.application.0[&id].command_counts.get(&tx).copied().unwrap_or(0)
    }

    /// Takes this notice of a service. Returns whether there was one.
    pub fn service_notified(&mut self, id: NodeId, notice: &service::Notice<Work>) -> bool {
        self.node_mut(id).take_notice(|it| matches!(it, Right(it) if it == notice)).is_some()
    }

    /// Takes this notice of the coordinator. Returns whether there was one.
    pub fn coordinator_notified(&mut self, notice: &coordinator::Notice) -> bool {
        self.node_mut(C).take_notice(|it| matches!(it, Left(it) if it == notice)).is_some()
    }

    /// Whether the coordinator has reported the end of the transaction, and has forgotten it.
    pub fn ended(&self, tx: TxId) -> bool {
        let forgotten = Left(coordinator::Notice::Forgotten { tx });
        self.node(C).notices().contains(&forgotten) && self.coordinator().phase(tx).is_none()
    }

    /// The outcomes that the coordinator notified, in order.
    pub fn decided(&self) -> Vec<(TxId, Outcome)> {
        let outcome = |notice: &Notice| match notice {
            Left(coordinator::Notice::Decided { tx, outcome }) => Some((*tx, *outcome)),
            _ => None,
        };
        self.node(C).notices().iter().filter_map(outcome).collect()
    }
}
