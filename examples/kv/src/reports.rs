//! Messages for the operator: rejected nodes, lost log entries, silent members, and what this node waits for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate::driver::service::{Event, Health, Service};
use quorate::id::NodeId;
use quorate::raft::{Notice, Rejection};

use crate::state::State;
use crate::{print_error, print_line};

/// How often the health is compared with the last one.
const HEALTH_INTERVAL: Duration = Duration::from_secs(1);

/// Prints the events of the node until it has stopped.
pub(crate) async fn print_events(NodeId(id): NodeId, service: &Service<State>) {
    let mut reports = Reports::default();
    while let Some(event) = service.next_event_async().await {
        match event {
            Event::Registering => {
                print_line(&format!("node {id}: new; the first start of a cluster needs every node once"));
            }
            Event::Raft(notice) => {
                if let Some(report) = reports.report(&notice) {
                    print_error(&format!("node {id}: {report}"));
                }
            }
            Event::Outdated { peer: NodeId(peer), .. } => {
                print_error(&format!(
                    "node {id}: node {peer} runs an older release, and gets no data: upgrade it"
                ));
            }
            other => print_error(&format!("node {id}: {other:?}")),
        }
    }
}

/// Prints the changes of the health, and the progress of a node that loads or catches up.
pub(crate) async fn watch_health(service: Service<State>) {
    let mut last = BTreeMap::new();
    loop {
        tokio::time::sleep(HEALTH_INTERVAL).await;
        let Health { node: NodeId(id), condition, members, full_disk, .. } = service.health();
        let mut report = |subject, normal: String, text: String| {
            if last.insert(subject, text.clone()).unwrap_or(normal) != text {
                print_error(&format!("node {id}: {text}"));
            }
        };
        report(Subject::Condition, "ready".to_owned(), condition.to_string());
        let room = || "all disks have room".to_owned();
        let full = |NodeId(node)| {
            format!("the disk of node {node} is nearly full: writes need room on a majority of the nodes")
        };
        report(Subject::Disks, room(), full_disk.map_or_else(room, full));
        for (node, is_live) in members.iter().filter_map(|member| Some((member.node, member.is_live?))) {
            let text =
                |is_live| format!("node {} {}", node.0, if is_live { "replies" } else { "does not reply" });
            report(Subject::Member(node), text(true), text(is_live));
        }
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Condition,
    Disks,
    Member(NodeId),
}

/// The warnings reported so far: peers repeat their requests, and so the notices repeat.
#[derive(Debug, Default)]
struct Reports {
    made: BTreeSet<String>,
}

impl Reports {
    /// The warning for a notice, unless it was reported before.
    fn report<C>(&mut self, notice: &Notice<C>) -> Option<String> {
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
            Notice::LongMessagesLost { peer } => {
                format!("node {} replies, but receives no long message: check the MTU of the path", peer.0)
            }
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
