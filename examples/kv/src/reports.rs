//! Messages for the operator: rejected nodes, lost log entries, and a node that waits to join. Each is reported once.

use std::collections::BTreeSet;

use quorate::id::NodeId;
use quorate::raft::{Notice, Rejection};

/// The warnings reported so far: peers repeat their requests, and so the notices repeat.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    made: BTreeSet<String>,
}

impl Reports {
    /// The warning for a notice, unless it was reported before.
    pub(crate) fn report<C>(&mut self, notice: &Notice<C>) -> Option<String> {
        let report = match notice {
            Notice::NotRegistered { peer: by, reason } => refused_by(*by, *reason)?,
            Notice::Rejected { from, reason } => rejected(*from, *reason)?,
            Notice::Joining { .. } => {
                "waits to join the cluster: name it in `kv add` or `kv replace` now".to_owned()
            }
            Notice::LostEntries { peer, acknowledged, intact: left } => format!(
                "node {} had acknowledged the log up to {}, but has only {}: its log is repaired. Never start a node \
                 from a copy of its directory: acknowledged writes can be lost",
                peer.0, acknowledged.0, left.0
            ),
            _ => return None,
        };
        self.made.insert(report.clone()).then_some(report)
    }
}

/// Another node rejects this one.
fn refused_by(NodeId(by): NodeId, reason: Rejection) -> Option<String> {
    Some(match reason {
        Rejection::OtherStore => format!(
            "node {by} rejects this node, so it does not take part: it knows another store of it.\n\
             - If this node had a disk that was lost, stop it: the others go on without it.\n\
             - `kv replace` puts a new node in its place, which `kv init --join` and `kv node` start"
        ),
        Rejection::OtherVoters => format!(
            "node {by} rejects this node, so it does not take part: the two have different lists of nodes. Compare \
             --id and --peer of both, and create a new store with `kv init` for the one that is wrong"
        ),
        _ => return None,
    })
}

fn rejected(NodeId(from): NodeId, reason: Rejection) -> Option<String> {
    Some(match reason {
        Rejection::OtherCluster => format!(
            "node {from} is rejected: it belongs to another cluster, or expects another store here. Check --dir and \
             --peer of both. If another cluster had a node at this address, remove that node there"
        ),
        Rejection::OtherStore => {
            format!(
                "node {from} is rejected: it came with another store than before, so its disk was emptied or \
                 replaced. Its own output names the remedy"
            )
        }
        Rejection::OtherVoters => {
            format!(
                "node {from} is rejected: it has another list of nodes than this one. Compare --id and --peer of both"
            )
        }
        _ => return None,
    })
}
