//! State-space reduction: rewrites each node's log to a [canonical log](crate::saga::canonical_log), so that nodes
//! whose logs restore the same state count as equal. This changes the length of the log and therefore when it
//! is compacted, so worlds that check compaction do not use it.

use quorate::durable::IDENTITY;
use quorate::either::Either;
use quorate::id::{CellId, LogId, NodeId};
use quorate::saga::{self, Canonicalized};

use super::SagaSpec;
use crate::saga::canonical_log::{CanonicalLog, with_canonical_log};
use quorate_check::node::Node;

/// The cells and the log of both kinds of nodes.
const CELLS: [CellId; 3] = [IDENTITY, saga::EPOCH, saga::FORGOTTEN];
const JOURNAL: LogId = saga::JOURNAL;

/// The node with a canonical log.
pub(super) fn canonicalize(id: NodeId, node: &Node<SagaSpec>) -> Option<Node<SagaSpec>> {
    match &node.machine {
        Either::Left(machine) => {
            let disk = node.disk().filter_map(|cell| cell.left().cloned(), |entry| entry.left().cloned())?;
            let Canonicalized { machine, entries, index_offset } = machine.canonicalize(&disk)?;
            let (machine, entries) = (Either::Left(machine), entries.into_iter().map(Either::Left));
            with_canonical_log(id, node, (&CELLS, JOURNAL), CanonicalLog { machine, entries, index_offset })
        }
        Either::Right(machine) => {
            let disk =
                node.disk().filter_map(|cell| cell.right().cloned(), |entry| entry.right().copied())?;
            let Canonicalized { machine, entries, index_offset } = machine.canonicalize(&disk)?;
            let (machine, entries) = (Either::Right(machine), entries.into_iter().map(Either::Right));
            with_canonical_log(id, node, (&CELLS, JOURNAL), CanonicalLog { machine, entries, index_offset })
        }
    }
}
