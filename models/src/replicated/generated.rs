//! Generated runs of Raft and of replicated services, with a state in memory or on disk.

// | file | concern |
// |---|---|
// | `tally.rs` | the state machine |
// | `workload.rs` | every request under every option and fault; each step is judged |
// | `bare.rs` | every request of Raft without a replica, over small messages |
// | `group.rs` | a cluster without delays, in which the following runs know the time of each effect |
// | `leadership.rs` | elections, transfers, priorities, graceful stops, and the limits of proposals |
// | `timing.rs` | repetitions, timeouts and log time |
// | `overload.rs` | which writes wait in the queue of an overloaded node, and what becomes of them |
// | `members.rs` | the barrier, promotions, removals and refused changes |
// | `lagging.rs` | when snapshots are saved, retained and sent |
// | `quota.rs` | the room of a disk, and full disks |
// | `disputes.rs` | replicas whose digests differ |
// | `upgrades.rs` | versions, levels and capabilities |
// | `damage.rs` | damaged entries and pages |
// | `disk.rs` | a state on disk |
// | `client.rs`, `addresses.rs`, `sources.rs`, `hosts.rs` | the decisions that need no cluster |

mod addresses;
mod bare;
mod client;
mod damage;
mod disk;
mod disputes;
mod group;
mod hosts;
mod lagging;
mod leadership;
mod members;
mod overload;
mod quota;
mod sources;
mod tally;
mod timing;
mod upgrades;
mod workload;

use std::time::Duration;

use quorate::{durable, raft, replicated};

use crate::generated::generator::Generator;
use tally::{Command, Summary, Tally};

pub(crate) const GENERATORS: &[Generator] = &[
    workload::ANSWERS,
    workload::SESSIONS,
    leadership::LEADERSHIP,
    members::MEMBERS,
    lagging::SNAPSHOTS,
    quota::ROOM,
    quota::FULL_DISKS,
    disputes::DISPUTES,
    upgrades::UPGRADES,
    damage::DAMAGE,
    disk::DATABASE,
    disk::JOBS,
    client::CLIENT,
    addresses::ADDRESSES,
    sources::SOURCES,
    hosts::HOSTS,
    timing::TIMING,
    overload::OVERLOAD,
    bare::BARE_RAFT,
];

type Replica = replicated::Replica<Tally>;
type Request = replicated::Request<Command, ()>;
type Notice = replicated::Notice<String, Summary>;
type Raft = raft::Raft<replicated::Operation>;
type RaftMessage = raft::Message<replicated::Operation>;
type Entry = raft::Entry<replicated::Operation>;
type Store = durable::Image<raft::Cell, Entry>;

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}
