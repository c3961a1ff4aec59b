//! The nodes of one cluster in a simulation.

use core::fmt::{self, Debug};
use core::panic::Location;
use core::time::Duration;
use std::sync::{Arc, Mutex};

use super::node::Program;
use super::{Boot, Daemon, HostId, Sim, SimNode};
use crate::driver::runtime::{either, lock};
use crate::id::NodeId;

const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// `retry` abandons an attempt that has gone unanswered for this long, if its node has an active fault. By
/// default random faults are shorter, so this does not cancel the calls that they delay.
const ATTEMPT_PATIENCE: Duration = Duration::from_secs(60);
/// `retry` panics once its attempts have kept failing for this long with no fault active.
const RETRY_PATIENCE: Duration = Duration::from_secs(120);

/// Nodes that run the same program. Clones refer to the same nodes. They run until the test ends, even if this is dropped.
pub struct SimNodes<H>(Arc<Shared<H>>);

struct Shared<H> {
    sim: Sim,
    realm: usize,
    founders: Vec<NodeId>,
    program: Program<H>,
    nodes: Mutex<Vec<SimNode<H>>>,
}

/// Nodes.
impl Sim {
    /// Creates `count` hosts, and runs `program` on each. It plays the part of your `main`: it opens the store and returns the handle, at
    /// the first start and after each fault. Blocks until all have started once.
    ///
    /// The first node of a run has the id 1. A further call continues the numbers.
    ///
    /// # Panics
    /// `count` is 0.
    #[track_caller]
    pub fn nodes<H: Daemon>(
        self,
        count: usize,
        program: impl Fn(&Boot) -> Result<H, Box<dyn core::error::Error>> + Send + Sync + 'static,
    ) -> SimNodes<H> {
        assert!(count > 0, "count is 0, but a cluster needs at least one node");
        let founders = (self.unused_id().0..).map(NodeId).take(count).collect();
        SimNodes::found(self, HostId::TEST.realm, founders, Arc::new(program))
    }

    pub(super) fn unused_id(self) -> NodeId {
        NodeId(self.world().hosts().iter().map(|host| host.id.node.0).max().unwrap_or(0) + 1)
    }
}

impl<H: Daemon> SimNodes<H> {
    fn found(sim: Sim, realm: usize, founders: Vec<NodeId>, program: Program<H>) -> Self {
        let nodes = Self(Arc::new(Shared { sim, realm, founders, program, nodes: Mutex::default() }));
        let launched: Vec<_> = nodes.0.founders.iter().map(|node| nodes.launch(*node)).collect();
        launched.iter().for_each(SimNode::wait_for_first_start);
        nodes
    }

    fn launch(&self, node: NodeId) -> SimNode<H> {
        let Shared { sim, realm, founders, program, nodes } = &*self.0;
        let is_joining = !founders.contains(&node);
        let known = if is_joining {
            self.all().iter().map(SimNode::id).chain([node]).collect()
        } else {
            founders.clone()
        };
        let boot = Boot::new(*sim, HostId { realm: *realm, node }, known, is_joining);
        let launched = SimNode::launch(boot, Arc::clone(program));
        lock(nodes).push(launched.clone());
        launched
    }

    pub(super) fn program(&self) -> Program<H> {
        Arc::clone(&self.0.program)
    }

    /// The host of the first node, even if that node has been destroyed.
    pub(super) fn first_host(&self) -> HostId {
        HostId { realm: self.0.realm, node: self.0.founders[0] }
    }

    /// The nodes that are not destroyed, by ascending id.
    #[must_use]
    pub fn all(&self) -> Vec<SimNode<H>> {
        lock(&self.0.nodes).iter().filter(|node| !node.is_destroyed()).cloned().collect()
    }

    /// The node with this id.
    ///
    /// # Panics
    /// It is not one of these nodes.
    #[must_use]
    #[track_caller]
    pub fn get(&self, id: NodeId) -> SimNode<H> {
        let found = lock(&self.0.nodes).iter().find(|node| node.id() == id).cloned();
        let Some(node) = found else { panic!("{id} is not in this cluster: use one of {self:?}") };
        node
    }

    /// A random node, which may be down.
    ///
    /// # Panics
    /// All nodes are destroyed.
    #[must_use]
    #[track_caller]
    pub fn any(&self) -> SimNode<H> {
        let nodes = self.all();
        assert!(!nodes.is_empty(), "all nodes of this cluster are destroyed");
        self.0.sim.world().dice.pick(&nodes)
    }

    /// [Calls](SimNode::call) random nodes until one returns `Ok`. An attempt that has failed may have had its effect, so `call` must be
    /// safe to repeat. An attempt is dropped if its node has a fault, and has not answered for a minute.
    ///
    /// Inside of [`Sim::spawn`], write `async move |handle|`: Rust cannot prove that a borrowing closure is `Send`.
    ///
    /// # Panics
    /// The attempts have failed for two minutes without a fault. The message has the last error of each node.
    #[track_caller]
    pub fn retry<T: Debug, E: Debug>(
        &self,
        call: impl AsyncFn(&H) -> Result<T, E>,
    ) -> impl Future<Output = T> {
        let place = Location::caller();
        async move {
            let sim = self.0.sim;
            let mut last_fault = sim.now();
            let mut errors = std::collections::BTreeMap::new();
            while sim.now() < last_fault + RETRY_PATIENCE {
                let node = self.any();
                let attempt = async { Some(node.call_from(place, &call).await) };
                let error = match either(attempt, sim.lasting_fault(node.host())).await {
                    Some(Ok(Ok(result))) => return result,
                    Some(Ok(Err(error))) => format!("{error:?}"),
                    Some(Err(down)) => format!("{down:?}"),
                    None => "no answer".to_owned(),
                };
                errors.insert(node.host(), error);
                last_fault = last_fault.max(sim.world().last_fault());
                sim.delay(RETRY_PAUSE).await;
            }
            panic!("the call at {place} has failed for {RETRY_PATIENCE:?} without a fault: {errors:?}");
        }
    }

    /// Starts one more node, with a new id and an empty disk. Its program finds [`Boot::is_joining`] true. Making it a member is up to the
    /// test, as it would be up to an operator.
    #[must_use]
    pub fn add(&self) -> SimNode<H> {
        let node = self.launch(self.0.sim.unused_id());
        node.wait_for_first_start();
        node
    }

    /// Founds a second cluster with the same program, ids, host names and addresses, as a staging copy has them. The two meet only during
    /// [`Fault::SwapAddresses`](super::Fault::SwapAddresses).
    #[must_use]
    pub fn twin(&self) -> Self {
        let Shared { sim, founders, program, .. } = &*self.0;
        let realm = sim.world().hosts().iter().map(|host| host.id.realm).max().unwrap_or(0) + 1;
        Self::found(*sim, realm, founders.clone(), Arc::clone(program))
    }
}

impl Sim {
    /// The timeout of one attempt in `retry`. It checks every `ATTEMPT_PATIENCE` whether `host` has a fault
    /// that may be blocking the call, and if so returns `None`.
    async fn lasting_fault<T>(self, host: HostId) -> Option<T> {
        let world = self.world();
        let host = world.host(host)?;
        loop {
            self.sleep(ATTEMPT_PATIENCE).await;
            if world.has_fault(|fault| fault.may_delay(&host)) {
                return None;
            }
        }
    }
}

impl<H> Clone for SimNodes<H> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<H> Debug for SimNodes<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        lock(&self.0.nodes).fmt(f)
    }
}
