//! The store with shards, on [`quorate::driver::sharding`]: passes requests to the groups on this node, or redirects them.
//!
//! | file | concern |
//! |---|---|
//! | `shards/state.rs` | the state machine of one group |
//! | `shards/describe.rs` | the layout in the terms of Redis Cluster |
//! | `shards/node.rs` | create, join and run one node |
//! | `shards/admin.rs` | the commands that wait for a rebalancing |

pub(crate) mod admin;
mod describe;
pub(crate) mod node;
mod state;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use quorate::driver::sharding::{self, Error, Objection};
use quorate::replicated;
use quorate::sharding::slot_of;

use crate::command::{Op, Outcome, only_reads};
use crate::members::ChangeRequest;
use crate::reply::Reply;
pub(crate) use describe::{info, view};
use state::Query;
pub(crate) use state::Shards;

pub(crate) type Sharded = sharding::Node<Shards>;

/// The most slots for which one connection has a request in progress.
const PARALLEL_MAX: usize = 64;

/// Runs the operations of each hash slot as one request, and the slots in parallel. Each operation has keys of exactly one slot.
pub(crate) async fn run(node: &Sharded, ops: Vec<Op>) -> Vec<Result<Outcome, Reply>> {
    let mut results = vec![Ok(Outcome::Ok); ops.len()];
    let mut slots: BTreeMap<u16, (Vec<usize>, Vec<Op>)> = BTreeMap::new();
    for (position, op) in ops.into_iter().enumerate() {
        let (positions, ops) = slots.entry(op.keys().next().map_or(0, |key| slot_of(key))).or_default();
        positions.push(position);
        ops.push(op);
    }
    let submit = |ops| match only_reads(ops) {
        Ok(reads) => node.read_here(Query::Reads(reads)),
        Err(ops) => node.write_here(ops),
    };
    let mut submitted = slots.into_iter().map(|(slot, (positions, ops))| (slot, positions, submit(ops)));
    while submitted.len() > 0 {
        let mut open: Vec<_> = submitted.by_ref().take(PARALLEL_MAX).collect();
        // A request whose keys move is repeated only while it is polled. One after another, their pauses would add up.
        poll_fn(|cx| {
            open.retain_mut(|(slot, positions, outcomes)| {
                let Poll::Ready(outcomes) = Pin::new(outcomes).poll(cx) else { return true };
                match outcomes.map_err(|error| refusal(error, *slot)) {
                    Ok(outcomes) => positions.iter().zip(outcomes).for_each(|(at, it)| results[*at] = Ok(it)),
                    Err(error) => positions.iter().for_each(|at| results[*at] = Err(error.clone())),
                }
                false
            });
            if open.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
    results
}

/// `DBSIZE`. As in Redis Cluster, the sum over all masters is the number of all keys, unless slots change their master meanwhile.
pub(crate) async fn count_led(node: &Sharded) -> Reply {
    let (layout, mut total) = (node.layout(), 0);
    if layout.shard_count() == 0 {
        return refusal(Error::Refused(Objection::NotFounded), 0);
    }
    for shard in layout.shards().filter(|shard| node.leader_of(shard.group) == Some(node.id())) {
        match node.read(Query::Count(shard.range.slots())).await.as_deref() {
            Ok([Outcome::Integer(keys)]) => total += keys,
            Ok(_) => return Reply::error("ERR a group has answered no number"),
            Err(error) => return refusal(error.clone(), 0),
        }
    }
    Reply::Integer(total)
}

/// Begins to drain a node, or to replace its replicas if it is dead. A new node adds itself.
pub(crate) async fn change(node: &Sharded, request: ChangeRequest) -> Reply {
    let ChangeRequest { old: Some(old), new: None, force: false } = request else {
        return Reply::error("ERR with shards, there is no --force, and a node adds itself: use `kv join`");
    };
    let ended = match node.remove(old).await {
        Err(Error::Refused(Objection::NodeIsUp(_))) => node.drain(old).await,
        ended => ended,
    };
    ended.map_or_else(|error| refusal(error, 0), |()| Reply::OK)
}

/// Clients repeat a request after `MOVED`, `TRYAGAIN` and `CLUSTERDOWN`, so only one that was not applied gets these codes.
fn refusal(error: Error, slot: u16) -> Reply {
    match error {
        Error::Moved(moved) => match moved.label.parse() {
            Ok(address) => Reply::error(format!("MOVED {slot} {}", crate::topology::host_and_port(&address))),
            Err(_) => {
                Reply::error(format!("CLUSTERDOWN the address of {} is unknown; not applied", moved.node))
            }
        },
        Error::CrossShard => Reply::error("TRYAGAIN a shard was split; not applied"),
        Error::NotApplied(cause) => replicated::Error::NotApplied(cause).into(),
        Error::Refused(objection @ Objection::NotFounded) => {
            Reply::error(format!("CLUSTERDOWN {objection}; not applied"))
        }
        Error::Refused(objection) => Reply::error(format!("ERR {objection}; not applied")),
        Error::Unknown(cause) => replicated::Error::Unknown(cause).into(),
        error => Reply::error(format!("ERR {error}; outcome unknown")),
    }
}
