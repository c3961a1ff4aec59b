//! The resources of a coordinator by name, and the order and mode in which a transaction uses them.

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::{Error, Slot};
use crate::commit::Mode;
use crate::commit::coordinator::{Refusal, Request};
use crate::id::{NodeId, RequestId};

/// The resources that a coordinator knows by name, and the settings with which it begins transactions.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Roster {
    /// Maps each resource name to the node id of its participant.
    pub nodes: BTreeMap<String, NodeId>,
    /// The presumption for remote resources.
    pub mode: Mode,
    pub has_parallel_prepares: bool,
}

impl Roster {
    pub fn find(&self, resource: &str) -> Result<NodeId, Error> {
        self.nodes.get(resource).copied().ok_or_else(|| Error::NoSuchResource(resource.into()))
    }

    /// Sorts `branches` by resource name, and replaces the names with node ids. If all transactions prepare
    /// in this order, they cannot deadlock across resources. Sorting by node id would not work, because two
    /// coordinators can give the same local resource different ids.
    pub fn order<W>(&self, mut branches: Vec<(impl AsRef<str>, W)>) -> Result<Vec<(NodeId, W)>, Error> {
        branches.sort_by(|(a, _), (b, _)| a.as_ref().cmp(b.as_ref()));
        branches.into_iter().map(|(name, work)| Ok((self.find(name.as_ref())?, work))).collect()
    }

    /// The request that begins a transaction of [ordered](Self::order) branches.
    pub(super) fn begin<W>(&self, id: RequestId, branches: Vec<(NodeId, W)>) -> Request<W> {
        // Switch to presumed nothing where the coordinator would otherwise not wait for a commit to be
        // carried out: with a single branch (one-phase commit), and with presumed commit on a local resource.
        // A write-off could not report a commit that the coordinator has already forgotten.
        let has_local = branches.iter().any(|(node, _)| Slot::of(*node).is_some());
        let forgets_commits = branches.len() == 1 || (has_local && self.mode == Mode::PresumedCommit);
        let mode = if forgets_commits { Mode::PresumedNothing } else { self.mode };
        if self.has_parallel_prepares {
            Request::Begin { id, mode, branches }
        } else {
            Request::BeginInOrder { id, mode, branches }
        }
    }

    pub fn name(&self, node: NodeId) -> String {
        let found = self.nodes.iter().find(|(_, named)| **named == node);
        found.map_or_else(|| node.to_string(), |(name, _)| name.clone())
    }

    pub(super) fn explain(&self, reason: Refusal) -> Error {
        match reason {
            Refusal::Full => Error::Busy,
            Refusal::NotAParticipant(node) => Error::NoSuchResource(self.name(node)),
            Refusal::DuplicateParticipant(node) => Error::DuplicateResource(self.name(node)),
            Refusal::WrittenOff(node) => Error::WrittenOff(self.name(node)),
            other => Error::Refused(other),
        }
    }
}
