//! A founded cluster in memory.

use std::sync::Arc;
use std::time::Duration;

use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::leaderless::{Config, Error, Launch, Notice, Registers, Request};
use quorate::testing::{Cluster, Node};

pub(crate) type Member = Registers<u64, String>;
pub(crate) const A: NodeId = NodeId(1);
pub(crate) const B: NodeId = NodeId(2);
pub(crate) const C: NodeId = NodeId(3);
pub(crate) const ID: RequestId = RequestId(1);

pub(crate) struct Fixture {
    pub(crate) cluster: Cluster<Member>,
    pub(crate) config: Arc<Config>,
    stores: u64,
}

impl Fixture {
    pub(crate) fn new(members: u64, change: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config::new(ClusterId(1), (1..=members).map(NodeId));
        change(&mut config);
        let mut fixture = Self { cluster: Cluster::new(1), config: Arc::new(config), stores: 0 };
        (1..=members).for_each(|node| fixture.empty(NodeId(node)));
        fixture.settle();
        fixture
    }

    /// Starts `node` on an empty disk.
    pub(crate) fn empty(&mut self, node: NodeId) {
        self.stores += 1;
        let launch = Launch::new(node, Arc::clone(&self.config), self.stores << 48);
        self.cluster.add_node(Node::new(node, launch).with_check(Member::check));
    }

    /// Lets every operation end, if necessary by its timeout.
    pub(crate) fn settle(&mut self) {
        self.cluster.advance(self.config.timeout + Duration::from_secs(1));
    }

    /// Delivers all messages, and lets time pass only if that does not answer the request.
    fn ask(&mut self, node: NodeId, request: Request<u64, String>) -> Notice<String> {
        let is_answer =
            |notice: &Notice<String>| matches!(notice, Notice::Read { .. } | Notice::Written { .. });
        self.cluster.take_notices(node);
        self.cluster.request(node, request);
        self.cluster.deliver_all();
        self.cluster.node_mut(node).take_notice(is_answer).unwrap_or_else(|| {
            self.settle();
            self.cluster.expect_notice(node, is_answer)
        })
    }

    pub(crate) fn get(&mut self, node: NodeId, key: u64) -> Result<Option<String>, Error> {
        let Notice::Read { result, .. } = self.ask(node, Request::Get { id: ID, key }) else {
            panic!("no read")
        };
        result
    }

    /// `None` deletes.
    pub(crate) fn write(&mut self, node: NodeId, key: u64, value: Option<&str>) -> Result<(), Error> {
        let request = value.map_or(Request::Delete { id: ID, key }, |value| put(key, value));
        let Notice::Written { result, .. } = self.ask(node, request) else { panic!("no write") };
        result
    }

    pub(crate) fn local(&self, node: NodeId, key: u64) -> Option<&str> {
        self.cluster.machine(node).local(&key)?.value.as_deref()
    }
}

pub(crate) fn put(key: u64, value: &str) -> Request<u64, String> {
    Request::Put { id: ID, key, value: value.to_owned() }
}
