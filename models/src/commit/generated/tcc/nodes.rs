//! A coordinator and its services, with their applications.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate::commit::tcc::{self, Config, Coordinator, Member, Service};
use quorate::either::Either;
use quorate::either::Notice::Right;
use quorate::id::{ClusterId, NodeId};
use quorate::machine::Machine;
use quorate::testing::{self, Cluster, Node, Random};

use super::application::Application;
use super::{C, Work};
use crate::generated::inputs::record;

type Site = Either<Coordinator<Work>, Service<Work>>;
type Notice = <Site as Machine>::Notice;
type Request = <Site as Machine>::Request;

pub(super) type Nodes = Cluster<Site, Applications>;

/// The applications of all services.
pub(super) struct Applications(pub(super) BTreeMap<NodeId, Application>);

impl testing::Application<Site> for Applications {
    fn on_notice(&mut self, node: &Node<Site>, notice: &Notice) -> Option<Request> {
        let Right(notice) = notice else { return None };
        self.0.get_mut(&node.id())?.answer(notice).inspect(record).map(Either::Right)
    }

    fn on_restart(&mut self, node: &Node<Site>) -> Vec<Request> {
        let found = self.0.get(&node.id()).map(Application::found).unwrap_or_default();
        found.into_iter().inspect(record).map(Either::Right).collect()
    }
}

pub(super) fn start(services: &[NodeId], seed: u32, configure: &mut dyn FnMut(&mut Config)) -> Nodes {
    let mut config = Config::new(ClusterId(7), services.iter().copied().chain([C]));
    configure(&mut config);
    let config = Arc::new(config);
    let applications = services.iter().map(|id| (*id, Application::default())).collect();
    let mut nodes = Nodes::with_application(Random::Seeded(seed), Applications(applications));
    for &me in &config.commit.members {
        let member = Member { me, config: config.clone() };
        let role = if me == C { Either::Left(member) } else { Either::Right(member) };
        nodes.add_node(Node::new(me, role).with_check(|site| match site {
            Either::Left(coordinator) => coordinator.check(),
            Either::Right(service) => service.check(),
        }));
    }
    nodes
}

pub(super) fn ask_coordinator(nodes: &mut Nodes, request: tcc::coordinator::Request<Work>) {
    record(&request);
    nodes.request(C, Either::Left(request));
}

pub(super) fn ask_service(nodes: &mut Nodes, id: NodeId, request: tcc::service::Request) {
    record(&request);
    nodes.request(id, Either::Right(request));
}

pub(super) fn coordinator(nodes: &Nodes) -> &Coordinator<Work> {
    nodes.machine(C).left().expect("it coordinates")
}

pub(super) fn service(nodes: &Nodes, id: NodeId) -> &Service<Work> {
    nodes.machine(id).right().expect("it is a service")
}

pub(super) fn application(nodes: &mut Nodes, id: NodeId) -> &mut Application {
    nodes.application.0.get_mut(&id).expect("it is a service")
}
