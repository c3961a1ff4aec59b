//! The requests of operators, their checks, and the progress of rebalancing.

use alloc::vec;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::rescue::PLACEHOLDER;
use super::{Answer, Error, Hindrance, Objection};
use crate::id::{GroupId, NodeId};
use crate::replicated::Cause;
use crate::sharding::{Change, Epoch, Goals, Key, Layout, MapError, MovePhase, Obstacle, Shortfall};

/// A request of an operator.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Request {
    Drain(NodeId),
    CancelDrain(NodeId),
    Remove(NodeId),
    Split(Key),
    Merge(Key),
    Move(Key, GroupId),
    SetBalancing(bool),
    SetRepairDelay(Option<Duration>),
    SetMaintenance(NodeId, bool),
}

impl Request {
    /// Translates the request into changes of the layout. A drain, removal, split or move that has already
    /// taken effect causes no further change, so that it is safe to retry.
    pub(super) fn resolve(
        self,
        layout: &Layout,
        goals: &Goals,
        silent: &[NodeId],
    ) -> Result<Vec<Change>, Objection> {
        let shard = |key: &Key| layout.shard(key).ok_or(Objection::NotFounded);
        shard(&Key::default())?;
        Ok(match self {
            Self::Drain(node) | Self::Remove(node) if layout.is_removed(node) => Vec::new(),
            Self::Drain(node) => vec![drain(layout, node, goals)?],
            Self::CancelDrain(node) => vec![Change::SetDraining { node, is_draining: false }],
            Self::Remove(node) => {
                let drain = drain(layout, node, goals)?;
                if !silent.contains(&node) {
                    return Err(Objection::NodeIsUp(node));
                }
                vec![Change::SetDown { node, is_down: true }, drain]
            }
            Self::Split(ref at) if shard(at)?.range.start == *at => Vec::new(),
            Self::Split(at) => vec![Change::Split { at }],
            Self::Merge(at) => vec![Change::Merge { at }],
            Self::Move(ref key, to) => {
                let (range, from) = shard(key).map(|shard| (shard.range.clone(), shard.group))?;
                let is_under_way = layout
                    .moves()
                    .any(|it| it.range == range && it.to == to && it.phase == MovePhase::Copying);
                Vec::from_iter((from != to && !is_under_way).then_some(Change::Move { range, from, to }))
            }
            Self::SetBalancing(is_on) => vec![Change::SetBalancing(is_on)],
            Self::SetRepairDelay(delay) => vec![Change::SetRepairDelay(delay)],
            Self::SetMaintenance(node, is_on) => {
                // If the node is already marked as down, clear that mark, which stops the replacement of its
                // replicas. Leave it if the node is draining, because then an operator has asked for the
                // replacement.
                let is_spared = is_on && layout.node(node).is_some_and(|it| it.is_down && !it.is_draining);
                let mut changes = vec![Change::SetMaintenance { node, is_on }];
                changes.extend(is_spared.then_some(Change::SetDown { node, is_down: false }));
                changes
            }
        })
    }
}

fn drain(layout: &Layout, node: NodeId, goals: &Goals) -> Result<Change, Objection> {
    layout.node(node).ok_or(Objection::Map(MapError::NoNode(node)))?;
    let remaining = layout.nodes().filter(|(id, other)| *id != node && !other.is_draining).count();
    let replicas = goals.replicas.max(1);
    if remaining < replicas {
        return Err(Objection::TooFewNodes { remaining, replicas });
    }
    Ok(Change::SetDraining { node, is_draining: true })
}

/// Converts the map's answer to an operator's request into the final result. `is_in_doubt` says whether an
/// earlier attempt may have run.
pub fn operated(answer: Answer, is_in_doubt: bool) -> Result<Epoch, Error> {
    match answer {
        Answer::Operated(Ok(epoch)) => Ok(epoch),
        // A rejection says only that the last attempt failed, and an earlier attempt may have succeeded. For
        // example, it may have merged the shards, or removed a node that has since come back.
        Answer::Operated(Err(_)) if is_in_doubt => Err(Error::Unknown(Cause::TimedOut)),
        Answer::Operated(Err(objection)) => Err(Error::Refused(objection)),
        _ => Err(Error::AnswerNotSent),
    }
}

/// What a cluster has left to do. `Display` gives one line for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Progress {
    /// The epoch of the layout.
    pub epoch: Epoch,
    /// The number of shards; 0 until the cluster is founded.
    pub shards: usize,
    /// The moves that have not ended.
    pub moves: usize,
    /// The changes that are due now. Others may follow them.
    pub planned: usize,
    /// The nodes that drain, or are being removed.
    pub leaving: Vec<NodeId>,
    /// The nodes that miss heartbeats. Balancing waits until they are up or down.
    pub silent: Vec<NodeId>,
    /// The nodes that were silent for [`down_after`](super::Timing::down_after), or were removed. A node that dies during its drain
    /// remains silent instead.
    pub down: Vec<NodeId>,
    /// The replicas that have halted on nodes that run, for example after a panic, or that have diverged. They are not replaced.
    pub halted: Vec<(NodeId, GroupId)>,
    /// The goals that need an operator.
    pub shortfalls: Vec<Shortfall>,
    /// The groups that have recently given up a move, and why.
    pub obstacles: Vec<(GroupId, Obstacle)>,
    /// What else the cluster waits for. Serde skips this field.
    #[serde(skip)]
    pub hindrances: Vec<Hindrance>,
}

impl Progress {
    /// Whether the cluster is founded, nothing moves or is planned, and no node is leaving or silent. There may be
    /// [`shortfalls`](Self::shortfalls), [`halted`](Self::halted) replicas, and nodes that are down.
    #[must_use]
    pub const fn is_at_rest(&self) -> bool {
        self.shards > 0
            && self.moves == 0
            && self.planned == 0
            && self.leaving.is_empty()
            && self.silent.is_empty()
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} shards, {} moving, {} changes planned", self.shards, self.moves, self.planned)?;
        for (nodes, state) in [(&self.leaving, "leaving"), (&self.silent, "silent"), (&self.down, "down")] {
            nodes
                .iter()
                .filter(|node| **node != PLACEHOLDER)
                .try_for_each(|node| write!(f, "; {node} is {state}"))?;
        }
        for (node, group) in &self.halted {
            write!(
                f,
                "; {group} has halted or diverged on {node}: see that node's health, and correct the cause"
            )?;
        }
        self.obstacles.iter().try_for_each(|(group, obstacle)| write!(f, "; {group}: {obstacle}"))?;
        self.hindrances.iter().try_for_each(|hindrance| write!(f, "; {hindrance}"))?;
        let is_explained = |shortfall: &Shortfall| self.hindrances.iter().any(|it| it.explains(*shortfall));
        self.shortfalls
            .iter()
            .filter(|shortfall| !is_explained(shortfall))
            .try_for_each(|shortfall| write!(f, "; {shortfall}"))
    }
}
