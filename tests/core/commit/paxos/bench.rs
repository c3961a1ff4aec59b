//! A test bench with leaders (from n1 on), acceptors (from n11 on) and resource managers (from n21 on). The test
//! controls all messages and timers. After every record, the bench checks that the disk can be recovered.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use quorate::commit::paxos::{Acceptor, Config, Leader, Member, ResourceManager, Role, acceptor, leader};
use quorate::commit::{Outcome, TxId, Vote, participant};
use quorate::either::{self, Either};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::{Input, Machine};
use quorate::testing::{self, Cluster, Node, Random};
use quorate_core::internal::hidden;
use quorate_core::internal::hidden::paxos::Message;

use crate::resource::{Application, Applications};

pub type Work = u32;
pub type Said = Message<Work>;
/// A machine in any role.
pub type Site = Either<Either<ResourceManager<Work>, Acceptor<Work>>, Leader<Work>>;
pub type Notice = <Site as Machine>::Notice;

/// A node in the role that `config` gives it.
pub fn node(me: NodeId, config: &Arc<Config>) -> Node<Site> {
    let member = Member { me, config: config.clone() };
    let role = match config.role(me) {
        Role::ResourceManager => Either::Left(Either::Left(member)),
        Role::Acceptor => Either::Left(Either::Right(member)),
        Role::Leader => Either::Right(member),
    };
    Node::new(me, role).with_check(check)
}

/// Whether a node holds no unfinished transaction.
pub fn is_idle(site: &Site) -> bool {
    match site {
        Either::Left(Either::Left(manager)) => {
            manager.participant().in_flight() == 0 && manager.participant().held_bytes() == 0
        }
        Either::Left(Either::Right(acceptor)) => acceptor.in_flight() == 0,
        Either::Right(leader) => leader.in_flight() == 0 && leader.held_bytes() == 0,
    }
}

fn check(site: &Site) -> Result<(), &'static str> {
    match site {
        Either::Left(Either::Left(manager)) => manager.check(),
        Either::Left(Either::Right(acceptor)) => acceptor.check(),
        Either::Right(leader) => leader.check(),
    }
}

impl testing::Application<Site> for Applications {
    fn on_notice(&mut self, node: &Node<Site>, notice: &Notice) -> Option<<Site as Machine>::Request> {
        let either::Notice::Left(either::Notice::Left(notice)) = notice else { return None };
        self.answer(node.id(), notice).map(|request| Either::Left(Either::Left(request)))
    }
}

pub struct Bench {
    cluster: Cluster<Site, Applications>,
    pub config: Arc<Config>,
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

pub const L1: NodeId = NodeId(1);
pub const L2: NodeId = NodeId(2);
pub const A: [NodeId; 3] = [NodeId(11), NodeId(12), NodeId(13)];
pub const R: [NodeId; 3] = [NodeId(21), NodeId(22), NodeId(23)];

pub fn tx(number: u64) -> TxId {
    TxId { coordinator: L1, number }
}

impl Bench {
    /// A bench with two leaders, three acceptors and this many resource managers.
    pub fn new(managers: u64) -> Self {
        Self::with(managers, 3, |_| {})
    }

    pub fn with(managers: u64, acceptors: u64, configure: impl FnOnce(&mut Config)) -> Self {
        let (acceptors, managers) = ((11..11 + acceptors).map(NodeId), (21..21 + managers).map(NodeId));
        let mut config = Config::new(ClusterId(7), [L1, L2], acceptors, managers.clone());
        configure(&mut config);
        let config = Arc::new(config);
        let cluster = Cluster::with_application(Random::Fixed(0), Applications::new(managers));
        let mut bench = Self { cluster, config: config.clone(), requests: 0 };
        for id in &config.commit.members {
            bench.add_node(node(*id, &config));
        }
        bench
    }

    /// Sends a request from the application of a resource manager.
    pub fn ask(&mut self, id: NodeId, request: participant::Request) {
        self.step(id, Input::Request(Either::Left(Either::Left(request))));
    }

    /// Begins a transaction of all resource managers at a leader. Returns its id.
    pub fn begin(&mut self, leader: NodeId) -> TxId {
        let branches = self.managers().into_iter().map(|id| (id, 9)).collect();
        self.begin_with(leader, branches).expect("it begins")
    }

    pub fn begin_with(
        &mut self,
        leader: NodeId,
        branches: Vec<(NodeId, Work)>,
    ) -> Result<TxId, leader::Refusal> {
        self.requests += 1;
        let id = RequestId(self.requests);
        self.step(leader, Input::Request(Either::Right(leader::Request::Begin { id, branches })));
        let answer = self.expect_notice(leader, |notice| match notice {
            either::Notice::Right(
                leader::Notice::Begun { id: answered, .. } | leader::Notice::Refused { id: answered, .. },
            ) => *answered == id,
            _ => false,
        });
        match answer {
            either::Notice::Right(leader::Notice::Begun { tx, .. }) => Ok(tx),
            either::Notice::Right(leader::Notice::Refused { reason, .. }) => Err(reason),
            other => panic!("{other:?} is no answer"),
        }
    }

    pub fn cancel(&mut self, leader: NodeId, tx: TxId) {
        let cancel = leader::Request::Cancel { id: RequestId(0), tx };
        self.step(leader, Input::Request(Either::Right(cancel)));
    }

    pub fn fire_leader(&mut self, id: NodeId, timer: hidden::leader::Timer) {
        self.fire(id, Either::Right(timer));
    }

    /// Expires a leader's timer twice, so that a full period passes. It must be set.
    pub fn expire_twice(&mut self, id: NodeId, timer: hidden::leader::Timer) {
        assert!(self.try_expire_twice(id, timer), "{timer:?} is not set at {id}");
    }

    pub fn try_expire_twice(&mut self, id: NodeId, timer: hidden::leader::Timer) -> bool {
        self.expire_if_set(id, Either::Right(timer), 2)
    }

    /// Expires the inquiry timer of a resource manager in doubt. The second expiry sends an inquiry to the coordinator,
    /// later ones also to the other leaders.
    pub fn doubt(&mut self, id: NodeId) {
        assert!(self.try_doubt(id), "{id} has no transaction in doubt");
    }

    pub fn try_doubt(&mut self, id: NodeId) -> bool {
        self.expire_if_set(id, Either::Left(Either::Left(hidden::participant::Timer::Inquiry)), 1)
    }

    pub fn try_readiness_timeout(&mut self, id: NodeId) -> bool {
        self.expire_if_set(id, Either::Left(Either::Left(hidden::participant::Timer::Prepare)), 2)
    }

    /// Expires an acceptor's idle timer twice: it has received nothing for a full period.
    pub fn acceptor_timeout(&mut self, id: NodeId) {
        assert!(self.try_acceptor_timeout(id), "the idle timer of {id} is not set");
    }

    pub fn try_acceptor_timeout(&mut self, id: NodeId) -> bool {
        self.expire_if_set(id, Either::Left(Either::Right(hidden::acceptor::Timer::Idle)), 2)
    }

    pub fn application(&mut self, id: NodeId) -> &mut Application {
        self.cluster.application.0.get_mut(&id).expect("it is a resource manager")
    }

    pub fn votes(&mut self, id: NodeId, vote: impl Into<Option<Vote>>) {
        self.application(id).vote = vote.into();
    }

    pub fn outcomes_at(&self, id: NodeId) -> &[(TxId, Outcome)] {
        &self.application.0[&id].outcomes
    }

    /// Takes this notice of a leader. Returns whether there was one.
    pub fn leader_notified(&mut self, id: NodeId, notice: &leader::Notice) -> bool {
        let is_it = |told: &Notice| matches!(told, either::Notice::Right(told) if told == notice);
        self.node_mut(id).take_notice(is_it).is_some()
    }

    /// The outcomes that a leader notified, in order.
    pub fn outcomes(&self, id: NodeId) -> Vec<(TxId, Outcome)> {
        let outcome = |notice: &Notice| match notice {
            either::Notice::Right(leader::Notice::Decided { tx, outcome }) => Some((*tx, *outcome)),
            _ => None,
        };
        self.node(id).notices().iter().filter_map(outcome).collect()
    }

    pub fn leader(&self, id: NodeId) -> &Leader<Work> {
        self.machine(id).right().expect("it leads")
    }

    pub fn acceptor(&self, id: NodeId) -> &Acceptor<Work> {
        self.machine(id).left().and_then(Either::right).expect("it accepts")
    }

    pub fn manager(&self, id: NodeId) -> &ResourceManager<Work> {
        self.machine(id).left().and_then(Either::left).expect("it is a resource manager")
    }

    pub fn acceptors(&self) -> Vec<NodeId> {
        self.config.acceptors.clone()
    }

    pub fn managers(&self) -> Vec<NodeId> {
        self.application.0.keys().copied().collect()
    }

    /// Delivers all messages and fires all timers, repeatedly, so that every transaction finishes.
    pub fn run_until_idle(&mut self) {
        for _ in 0..12 {
            self.deliver_all();
            for id in self.ids() {
                match self.config.role(id) {
                    _ if self.network.cut_off.contains(&id) => {}
                    Role::Leader => {
                        self.try_expire_twice(id, hidden::leader::Timer::Votes);
                        self.deliver_all();
                        self.try_expire_twice(id, hidden::leader::Timer::Ballot);
                        self.deliver_all();
                        self.try_expire_twice(id, hidden::leader::Timer::Resend);
                    }
                    Role::Acceptor => drop(self.try_acceptor_timeout(id)),
                    Role::ResourceManager => {
                        self.try_readiness_timeout(id);
                        self.try_doubt(id);
                    }
                }
                self.deliver_all();
            }
        }
    }

    /// All outcomes that any application was notified of, by transaction.
    pub fn all_outcomes(&self) -> BTreeMap<TxId, BTreeSet<Outcome>> {
        let leaders = [L1, L2].into_iter().flat_map(|id| self.outcomes(id));
        let told = self.managers().into_iter().flat_map(|id| self.outcomes_at(id).to_vec());
        let mut outcomes: BTreeMap<TxId, BTreeSet<Outcome>> = BTreeMap::new();
        for (tx, outcome) in leaders.chain(told) {
            outcomes.entry(tx).or_default().insert(outcome);
        }
        outcomes
    }

    /// Whether no reachable node holds an unfinished transaction.
    pub fn is_idle(&self) -> bool {
        self.nodes
            .iter()
            .filter(|(id, _)| !self.network.cut_off.contains(id))
            .all(|(_, node)| is_idle(&node.machine))
    }

    /// The reasons for which `id` rejected messages, in order.
    pub fn rejections(&self, id: NodeId) -> Vec<quorate::commit::Rejection> {
        use either::Notice::{Left, Right};
        let rejection = |notice: &Notice| match notice {
            Left(Left(participant::Notice::Rejected { reason, .. }))
            | Left(Right(acceptor::Notice::Rejected { reason, .. }))
            | Right(leader::Notice::Rejected { reason, .. }) => Some(*reason),
            _ => None,
        };
        self.node(id).notices().iter().filter_map(rejection).collect()
    }
}
