//! Operator errors: a node is started with the wrong disk or the wrong configuration.
//!
//! All other faults leave the content of a disk intact. These do not, so each protocol defines what a node
//! finds at such a start ([`Spec::wrong_start`](crate::spec::Spec::wrong_start)). A world offers
//! them only within a budget ([`Limits::wrong_starts`](super::Limits)).

use quorate::durable::RecoverError;
use quorate::id::{NodeId, Permutation, Permute};
use serde::{Deserialize, Serialize};

use super::{Breach, Rules, World, node_index};
use crate::node::{ImageOf, Node};
use crate::panics::catch_panic;
use crate::spec::Spec;

/// The largest `n` for which we offer `Mistake::OlderDisk(n)`, a disk that lacks its last `n` changes.
const OLDER_MAX: u64 = 16;

/// An operator's mistake at the start of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Permute)]
#[serde(rename_all = "snake_case")]
pub enum Mistake {
    /// The disk was lost or erased, and the node is started under its old name.
    EmptyDisk,
    /// The disk is an older copy of the node's own, for example from a backup. It lacks this number of the last
    /// changes.
    OlderDisk(u64),
    /// The disk is a copy of another node's disk.
    DiskOf(NodeId),
    /// The disk is the right one, but the configuration names other nodes as the members of the cluster.
    OtherPeers,
}

impl Mistake {
    /// Whether this mistake is possible for node `id` in a cluster of `nodes` nodes.
    pub(super) fn is_applicable(self, id: NodeId, nodes: usize) -> bool {
        match self {
            Self::DiskOf(other) => other != id && node_index(other) < nodes,
            Self::EmptyDisk | Self::OlderDisk(_) | Self::OtherPeers => true,
        }
    }

    /// A description that fits after "started with", for example "an emptied disk".
    #[must_use]
    pub fn description(self) -> String {
        match self {
            Self::EmptyDisk => "an emptied disk".to_owned(),
            Self::OlderDisk(lost) => format!("an older copy of its disk, {lost} behind"),
            Self::DiskOf(other) => format!("a copy of the disk of {other}"),
            Self::OtherPeers => "other peers in its configuration".to_owned(),
        }
    }
}

/// What a node finds when an operator starts it by mistake.
#[derive(Debug)]
pub struct FoundState<S: Spec> {
    /// The disk that it is started with.
    pub disk: ImageOf<S>,
    /// The index up to which the application has applied everything.
    pub applied: u64,
    /// The result of recovery from this disk.
    pub recovered: Result<S::Machine, RecoverError>,
}

impl<S: Spec> FoundState<S> {
    /// The result of starting node `id` from `disk` with the right configuration.
    #[must_use]
    pub fn from_disk(spec: &S, id: NodeId, disk: ImageOf<S>, applied: u64) -> Self {
        let recovered = spec.recover(id, &disk, applied);
        Self { disk, applied, recovered }
    }
}

/// The disk of node `other`, derived from that of `id` by swapping the two names.
#[must_use]
pub fn disk_of<S: Spec>(spec: &S, other: NodeId, id: NodeId, disk: &ImageOf<S>) -> ImageOf<S> {
    let mut names: Vec<u8> = (0..=u8::MAX).take(spec.nodes()).collect();
    let (one, two) = (node_index(id), node_index(other));
    if one.max(two) < names.len() {
        names.swap(one, two);
    }
    let mut disk = disk.clone();
    disk.permute(&Permutation::new(&names));
    disk
}

/// The result of starting a node by mistake.
pub(super) struct Restart<S: Spec> {
    /// Whether recovery rejected the wrong disk. The node then falls back to its own disk.
    pub(super) refused: bool,
    /// The node before recovery, with the disk that it will really use.
    pub(super) stopped: Node<S>,
    /// The restarted node, or why recovery from its disk fails.
    pub(super) restarted: Result<Node<S>, Breach>,
}

impl<S: Spec> Rules<S> {
    /// The mistakes that an operator can make when starting node `id`.
    pub(crate) fn possible_mistakes(&self, world: &World<S>, id: NodeId) -> Vec<Mistake> {
        let others = (0..self.spec.nodes()).map(|at| Mistake::DiskOf(NodeId(at as u64)));
        let mut mistakes: Vec<Mistake> =
            [Mistake::EmptyDisk, Mistake::OtherPeers].into_iter().chain(others).collect();
        mistakes.extend((1..=OLDER_MAX).map(Mistake::OlderDisk));
        mistakes.retain(|mistake| self.allows_wrong_start(world, id, *mistake));
        mistakes
    }

    /// Whether node `id` may be started by `mistake`: the protocol models such a start and claims to survive
    /// it.
    pub(super) fn allows_wrong_start(&self, world: &World<S>, id: NodeId, mistake: Mistake) -> bool {
        // An `Err` (such as a panic in the spec) counts as allowed, so that the action is offered and
        // applying it reports the violation.
        let known = |node: &Node<S>| !matches!(self.found_by_mistake(id, node, mistake), Ok(None));
        mistake.is_applicable(id, world.nodes().len())
            && world.node(id).is_some_and(|node| known(node))
            && self.spec.survives_wrong_start(world, id, mistake)
    }

    /// Asks the spec which disk and machine the crashed node `left` ends up with after `mistake`. `None` if
    /// the protocol does not model that mistake.
    fn found_by_mistake(
        &self,
        id: NodeId,
        left: &Node<S>,
        mistake: Mistake,
    ) -> Result<Option<FoundState<S>>, Breach> {
        let left = self.after_crash(id, left)?.node;
        catch_panic(|| self.spec.wrong_start(id, mistake, left.disk(), left.applied))
            .ok_or_else(Breach::recovery_panicked)
    }

    /// Starts a node by `mistake`. `None` if the protocol does not model such a start.
    pub(super) fn start_by_mistake(
        &self,
        id: NodeId,
        left: &Node<S>,
        mistake: Mistake,
    ) -> Option<Restart<S>> {
        let FoundState { disk, applied, recovered } = match self.found_by_mistake(id, left, mistake) {
            Ok(found) => found?,
            Err(breach) => {
                return Some(Restart { refused: false, stopped: left.clone(), restarted: Err(breach) });
            }
        };
        let Ok(machine) = recovered else {
            return Some(Restart {
                refused: true,
                stopped: left.clone(),
                restarted: self.recover_node(id, left),
            });
        };
        let agreement = self.spec.check_durable_state(&machine, &disk).map_err(Breach::state_differs);
        let stopped = left.clone().with_disk(disk, applied);
        let restarted = agreement.map(|()| stopped.restarted(id, machine));
        Some(Restart { refused: false, stopped, restarted })
    }

    /// The node after a start by `mistake` and recovery.
    pub(super) fn node_after_wrong_start(
        &self,
        id: NodeId,
        node: &Node<S>,
        mistake: Mistake,
    ) -> Option<Node<S>> {
        self.start_by_mistake(id, node, mistake)?.restarted.ok()
    }
}
