//! The replies to `CLUSTER`, from which clients learn where to send a key.

use std::ops::RangeInclusive;

use quorate::driver::Endpoint;
use quorate::id::NodeId;

use crate::describe::lines;
use crate::reply::Reply;
use crate::requests::Topology;

/// The cluster as one node sees it, in the terms of Redis: masters with hash slots, and their replicas.
pub(crate) struct View {
    pub(crate) me: NodeId,
    pub(crate) epoch: u64,
    pub(crate) is_ok: bool,
    /// The slots that seem to be served.
    pub(crate) slots_ok: usize,
    /// Each master comes before its replicas.
    pub(crate) nodes: Vec<Listed>,
}

/// A node in a reply to `CLUSTER`.
pub(crate) struct Listed {
    pub(crate) node: NodeId,
    pub(crate) address: Endpoint,
    /// The node itself, if it is a master.
    pub(crate) master: NodeId,
    pub(crate) slots: Vec<RangeInclusive<u16>>,
    /// A follower does not know this of other followers.
    pub(crate) is_live: Option<bool>,
}

impl View {
    pub(crate) fn reply(&self, topology: Topology) -> Reply {
        let masters = || self.nodes.iter().filter(|listed| listed.node == listed.master);
        let ranges = || masters().flat_map(|master| master.slots.iter().map(move |slots| (slots, master)));
        match topology {
            Topology::MyId => Reply::bulk(name(self.me)),
            Topology::Info => Reply::Text(lines! {
                cluster_state: if self.is_ok { "ok" } else { "fail" },
                cluster_slots_assigned: ranges().map(|(slots, _)| slots.len()).sum::<usize>(),
                cluster_slots_ok: self.slots_ok,
                cluster_known_nodes: self.nodes.len(),
                cluster_size: masters().filter(|master| !master.slots.is_empty()).count(),
                cluster_current_epoch: self.epoch,
            }),
            Topology::Nodes => {
                Reply::Text(self.nodes.iter().map(|listed| listed.in_nodes(self.me, self.epoch)).collect())
            }
            Topology::Slots => {
                let mut ranges: Vec<_> = ranges().collect();
                ranges.sort_by_key(|(slots, _)| slots.start());
                let range = |(slots, master): (_, &Listed)| {
                    let is_usable =
                        |listed: &&Listed| listed.node == master.node || listed.is_live != Some(false);
                    let usable = self.shard_of(master.node).filter(is_usable);
                    Reply::Array(ends(slots).into_iter().chain(usable.map(Listed::in_slots)).collect())
                };
                Reply::Array(ranges.into_iter().map(range).collect())
            }
            Topology::Shards => {
                let shard = |master: &Listed| {
                    Reply::map([
                        ("slots", Reply::Array(master.slots.iter().flat_map(ends).collect())),
                        ("nodes", Reply::Array(self.shard_of(master.node).map(Listed::in_shards).collect())),
                    ])
                };
                Reply::Array(masters().map(shard).collect())
            }
        }
    }

    fn shard_of(&self, master: NodeId) -> impl Iterator<Item = &Listed> {
        self.nodes.iter().filter(move |listed| listed.master == master)
    }
}

/// Redis writes an IPv6 address without brackets.
pub(crate) fn host_and_port(address: &Endpoint) -> String {
    format!("{}:{}", address.host(), address.port())
}

fn ends(slots: &RangeInclusive<u16>) -> [Reply; 2] {
    [slots.start(), slots.end()].map(|slot| Reply::Integer((*slot).into()))
}

impl Listed {
    fn in_slots(&self) -> Reply {
        let (ip, port) = (Reply::bulk(self.address.host()), self.address.port());
        Reply::Array(vec![ip, Reply::Integer(port.into()), Reply::bulk(name(self.node)), Reply::map([])])
    }

    fn in_shards(&self) -> Reply {
        let ip = Reply::bulk(self.address.host());
        Reply::map([
            ("id", Reply::bulk(name(self.node))),
            ("port", Reply::Integer(self.address.port().into())),
            ("ip", ip.clone()),
            ("endpoint", ip),
            ("role", Reply::bulk(if self.node == self.master { "master" } else { "replica" })),
            ("replication-offset", Reply::Integer(0)),
            (
                "health",
                Reply::bulk(
                    self.is_live.map_or("unknown", |is_live| if is_live { "online" } else { "failed" }),
                ),
            ),
        ])
    }

    fn in_nodes(&self, me: NodeId, epoch: u64) -> String {
        let myself = if self.node == me { "myself," } else { "" };
        let start = format!("{} {}@0 {myself}", name(self.node), host_and_port(&self.address));
        let (fail, link) =
            if self.is_live == Some(false) { (",fail", "disconnected") } else { ("", "connected") };
        if self.node == self.master {
            let slots: String =
                self.slots.iter().map(|slots| format!(" {}-{}", slots.start(), slots.end())).collect();
            format!("{start}master{fail} - 0 0 {epoch} {link}{slots}\n")
        } else {
            format!("{start}slave{fail} {} 0 0 {epoch} {link}\n", name(self.master))
        }
    }
}

/// The id of a node in the format of Redis: 40 hexadecimal digits.
fn name(node: NodeId) -> String {
    format!("{:040x}", node.0)
}
