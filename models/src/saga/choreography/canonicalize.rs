//! State-space reduction: rewrites each participant's log to a [canonical log](crate::saga::canonical_log), so that
//! participants whose logs restore the same state count as equal. That is sound because the properties look
//! only at the state of each saga. It changes the length of the log, which matters only for compaction, and
//! no world that uses canonical logs reaches the length at which compaction starts.

use quorate::durable::IDENTITY;
use quorate::id::NodeId;
use quorate::saga::Canonicalized;
use quorate::saga::choreography::{JOURNAL, LOW_WATERMARKS};

use super::ChoreographySpec;
use crate::saga::canonical_log::{CanonicalLog, with_canonical_log};
use quorate_check::node::Node;

/// The node with a canonical log.
pub(super) fn canonicalize(id: NodeId, node: &Node<ChoreographySpec>) -> Option<Node<ChoreographySpec>> {
    let Canonicalized { machine, entries, index_offset } = node.machine.canonicalize(node.disk())?;
    with_canonical_log(
        id,
        node,
        (&[IDENTITY, LOW_WATERMARKS], JOURNAL),
        CanonicalLog { machine, entries, index_offset },
    )
}
