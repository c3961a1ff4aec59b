//! A coordinator with three local and two remote databases, which follow their plans and check each call.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate::commit::Mode;
use quorate::driver::transactions::{
    BranchId, Reply, Resource, ResourceError, ResourceServer, Setup, Transactions, TxId, Vote,
};
use quorate::id::{ClusterId, NodeId};
use quorate::testing::simulation::Sim;
use quorate::time::Delay;

use crate::transactions::fixture::{answer, stop, wait};

pub const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
/// Neither slots nor node ids are in the order of the names.
pub const LOCAL: [&str; 3] = ["c", "a", "e"];
const REMOTE: [(&str, NodeId); 2] = [("b", NodeId(5)), ("d", NodeId(4))];
const REPLICAS: [NodeId; 2] = [NodeId(1), NodeId(2)];
const COORDINATOR: NodeId = NodeId(100);
const CLUSTER: ClusterId = ClusterId(7);
pub const VOTE_TIMEOUT: Duration = Duration::from_secs(4);
const RESEND_INTERVAL: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub is_replicated: bool,
    pub mode: Mode,
    pub is_parallel: bool,
    pub max_calls: usize,
}

#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub name: &'static str,
    /// `None` if the prepare fails half way.
    pub vote: Option<Vote>,
    /// The time of each call.
    pub takes: Duration,
    /// How often the commit or the abort fails.
    pub failures: u32,
}

impl Plan {
    pub const fn at(name: &'static str) -> Self {
        Self { name, vote: Some(Vote::Yes), takes: Duration::ZERO, failures: 0 }
    }

    pub const fn declines(&self) -> bool {
        matches!(self.vote, None | Some(Vote::No))
    }
}

#[derive(Clone, Debug)]
pub struct Branch {
    pub plan: Plan,
    transfer: usize,
    /// Set by the prepare.
    pub tx: Option<TxId>,
    pub holds_locks: bool,
    pub is_committed: bool,
}

#[derive(Default)]
struct State {
    /// The work of a branch is its position.
    branches: Vec<Branch>,
    /// The number of running calls of each kind at each database.
    calls: BTreeMap<(&'static str, Kind), usize>,
    limits: BTreeMap<&'static str, usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Prepare,
    Ending,
}

pub struct Site {
    pub sim: Sim,
    pub settings: Settings,
    state: Arc<Mutex<State>>,
    remotes: Vec<(&'static str, NodeId)>,
    servers: Vec<ResourceServer<i64>>,
    /// The leader is the first.
    nodes: Vec<Transactions<i64>>,
}

fn address(node: NodeId) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, 7100 + u16::try_from(node.0).unwrap()).into()
}

fn replicas() -> [(NodeId, SocketAddr); 2] {
    REPLICAS.map(|node| (node, address(node)))
}

impl Site {
    pub fn new(sim: Sim, settings: Settings) -> Self {
        Self {
            sim,
            settings,
            state: Arc::default(),
            remotes: Vec::new(),
            servers: Vec::new(),
            nodes: Vec::new(),
        }
    }

    /// Starts the coordinator, and the remote resources among `names`.
    pub fn start(&mut self, names: &[&str]) {
        self.remotes = REMOTE.into_iter().filter(|(name, _)| names.contains(name)).collect();
        for &(name, node) in &self.remotes {
            let setup = self.configured(Setup::node(CLUSTER, node, address(node)));
            let setup = if self.settings.is_replicated {
                setup.replicated_peer(COORDINATOR, replicas())
            } else {
                setup.peer(COORDINATOR, address(COORDINATOR))
            };
            setup.create(format!("/{node}")).unwrap();
            self.servers.push(setup.serve(name, self.database(name), format!("/{node}")).unwrap());
        }
        for &node in if self.settings.is_replicated { &REPLICAS[..] } else { &[COORDINATOR] } {
            let setup = self.coordinator(node, LOCAL);
            setup.create(format!("/{node}")).unwrap();
            self.nodes.push(setup.open(format!("/{node}")).unwrap());
        }
        self.await_leader();
    }

    /// Crashes a single coordinator, or lets the leader hand over. The node returns with its resources in another order.
    pub fn restart(&mut self) {
        let leader = self.nodes.remove(0);
        let node = leader.health().node;
        if self.settings.is_replicated {
            leader.shutdown();
            leader.join().unwrap();
        } else {
            stop!(leader);
        }
        self.nodes.push(self.coordinator(node, ["e", "c", "a"]).open(format!("/{node}")).unwrap());
        self.await_leader();
    }

    fn await_leader(&mut self) {
        let status =
            |node: &Transactions<i64>| answer(node.status(TxId { coordinator: COORDINATOR, number: 1 }));
        wait("a leader", || self.nodes.iter().all(|node| status(node).is_ok()));
        let leader = self.nodes[0].cluster().and_then(|it| it.health().status.leader);
        self.nodes.sort_by_key(|node| Some(node.health().node) != leader);
        wait("all connections", || {
            self.servers.iter().all(|it| it.health().peers.iter().all(|peer| peer.is_connected))
        });
    }

    fn coordinator(&self, node: NodeId, locals: [&'static str; 3]) -> Setup<i64> {
        let mut setup = if self.settings.is_replicated {
            Setup::replicated(CLUSTER, COORDINATOR, node, replicas())
        } else {
            Setup::node(CLUSTER, node, address(node))
        };
        for name in locals {
            setup = setup.shared(name, self.database(name));
        }
        for &(name, node) in &self.remotes {
            setup = setup.remote(name, node, address(node));
        }
        self.configured(setup)
    }

    fn configured(&self, mut setup: Setup<i64>) -> Setup<i64> {
        setup.mode = self.settings.mode;
        setup.parallel_prepares = self.settings.is_parallel;
        setup.max_calls = self.settings.max_calls;
        setup.config.vote_timeout = Delay::exactly(VOTE_TIMEOUT);
        setup.config.prepare_timeout = Delay::exactly(10 * VOTE_TIMEOUT);
        setup.config.resend_interval = Delay::exactly(RESEND_INTERVAL);
        setup.config.set_journal_slack(1);
        if !self.state().limits.is_empty() {
            setup.scan_interval = Duration::ZERO;
        }
        setup.options.limits.connect_interval = RESEND_INTERVAL / 3;
        setup.options.limits.stop_timeout = 2 * RESEND_INTERVAL;
        setup.on_event(drop)
    }

    fn database(&self, name: &'static str) -> Database {
        Database { name, sim: self.sim, max_calls: self.settings.max_calls, state: Arc::clone(&self.state) }
    }

    /// The node that receives the requests: a follower, if there is one.
    pub fn entry(&self) -> &Transactions<i64> {
        self.nodes.last().unwrap()
    }

    pub fn run(&self, transfer: usize, plans: &[Plan]) -> Reply<TxId> {
        let first = i64::try_from(self.state().branches.len()).unwrap();
        let branch = |&plan| Branch { plan, transfer, tx: None, holds_locks: false, is_committed: false };
        self.state().branches.extend(plans.iter().map(branch));
        self.entry().run(plans.iter().map(|it| it.name).zip(first..))
    }

    /// Sets `max_prepared` of the local databases.
    pub fn limit(&self, limits: [usize; 3]) {
        self.state().limits = LOCAL.into_iter().zip(limits).collect();
    }

    /// The next commit or abort of this branch succeeds.
    pub fn repair(&self, transfer: usize, name: &str) {
        if let Some(branch) = self.state().find(transfer, name) {
            branch.plan.failures = 0;
        }
    }

    /// The locks of a database that is written off no longer count.
    pub fn abandon(&self, name: &str) {
        self.state()
            .branches
            .iter_mut()
            .filter(|it| it.plan.name == name)
            .for_each(|it| it.holds_locks = false);
    }

    pub fn branch(&self, transfer: usize, name: &str) -> Branch {
        self.state().find(transfer, name).unwrap().clone()
    }

    pub fn prepared(&self) -> BTreeSet<(usize, &'static str)> {
        self.state()
            .branches
            .iter()
            .filter(|it| it.holds_locks)
            .map(|it| (it.transfer, it.plan.name))
            .collect()
    }

    pub fn pass(&self, time: Duration) {
        self.sim.block_on(self.sim.sleep(time));
    }

    /// Waits until all branches have ended, and the coordinator knows that.
    pub fn settle(&self) {
        wait("all branches to end", || {
            let is_idle = self.prepared().is_empty();
            self.pass(RESEND_INTERVAL);
            is_idle && self.prepared().is_empty()
        });
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

impl State {
    fn find(&mut self, transfer: usize, name: &str) -> Option<&mut Branch> {
        self.branches.iter_mut().find(|it| (it.transfer, it.plan.name) == (transfer, name))
    }
}

struct Database {
    name: &'static str,
    sim: Sim,
    max_calls: usize,
    state: Arc<Mutex<State>>,
}

impl Database {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Takes the time of one call.
    async fn occupy(&self, kind: Kind, at: usize) {
        let takes = self.state().branches[at].plan.takes;
        if takes.is_zero() {
            return;
        }
        *self.state().calls.entry((self.name, kind)).or_default() += 1;
        assert!(self.state().calls[&(self.name, kind)] <= self.max_calls, "too many calls: {kind:?}");
        self.sim.sleep(takes).await;
        *self.state().calls.entry((self.name, kind)).or_default() -= 1;
    }

    async fn end(&self, at: usize, is_commit: bool) -> Result<(), ResourceError> {
        self.occupy(Kind::Ending, at).await;
        let branch = &mut self.state().branches[at];
        if branch.plan.failures > 0 {
            branch.plan.failures -= 1;
            return Err("not now".into());
        }
        branch.holds_locks = false;
        branch.is_committed = is_commit;
        Ok(())
    }

    fn position(&self, id: &BranchId) -> Option<usize> {
        self.state().branches.iter().position(|it| (it.plan.name, it.tx) == (self.name, Some(id.tx())))
    }
}

impl Resource<i64> for Database {
    async fn prepare(&self, id: &BranchId, work: &i64) -> Result<Vote, ResourceError> {
        let at = usize::try_from(*work).unwrap();
        self.occupy(Kind::Prepare, at).await;
        let branch = &mut self.state().branches[at];
        assert_eq!((branch.plan.name, branch.tx.replace(id.tx())), (self.name, None));
        branch.holds_locks = matches!(branch.plan.vote, None | Some(Vote::Yes));
        id.add_receipt(&id.to_string());
        branch.plan.vote.ok_or_else(|| format!("{} {}", self.name, branch.transfer).into())
    }

    async fn commit(&self, id: &BranchId, work: &i64) -> Result<(), ResourceError> {
        let at = usize::try_from(*work).unwrap();
        assert_eq!(self.position(id), Some(at), "the work of another branch");
        assert_eq!(Vec::from_iter(id.receipts()), [id.to_string()]);
        let is_commit = true;
        self.end(at, is_commit).await
    }

    async fn abort(&self, id: &BranchId) -> Result<(), ResourceError> {
        let Some(at) = self.position(id) else { return Ok(()) };
        let is_commit = false;
        self.end(at, is_commit).await
    }

    /// Lists nothing, so the scan cannot make up for a missing abort.
    async fn prepared(&self, _: &str) -> Result<Vec<String>, ResourceError> {
        Ok(Vec::new())
    }

    fn max_prepared(&self) -> Option<usize> {
        self.state().limits.get(self.name).copied()
    }
}
