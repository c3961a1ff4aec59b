//! The keyspace: writers, a watcher at replicas that lag, and the holder of a lease.

// | file | concern |
// |---|---|
// | `keyspace/clients.rs` | the clients, and what they may rely on |
// | `keyspace/caller.rs` | the calls of the shipped client: sessions, command numbers and retries |
// | `keyspace/service.rs` | the keyspace behind the shipped table of sessions |
// | `keyspace/reference.rs` | what each command does to the keys |
// | `keyspace/record.rs` | every revision and lease so far, against which each entry is checked |
// | `keyspace/watches.rs` | the shipped watchers of one node |
// | `keyspace/fuzz.rs` | fuzz targets |

mod caller;
mod clients;
pub mod fuzz;
mod record;
mod reference;
mod service;
mod watches;

use std::ops::Range;

use quorate_check::check::Protocol;
use quorate_check::state_machine::Scope;

pub use clients::KeyspaceClients;
use clients::TTL;
use clients::Write::{Compact, Delete, Move, Put, Revoke, Swap};
pub use record::Record;

/// The id offset of the cluster. Its predecessor had none, and has issued the ids in `EARLIER_LEASES`.
const ID_OFFSET: u64 = 1000;
const EARLIER_LEASES: Range<u64> = 1 << 56..(1 << 56) + ID_OFFSET;

const REVISIONS: &str = "a change takes one new revision, and a refusal changes nothing";
const KEYS: &str = "an entry changes exactly the keys that it names, as it names them";
const COMPACTIONS: &str = "history is compacted only as far as requested, or for its limit";
const ONCE: &str = "a write runs at most once, and each attempt gets the response of that run";
const HONEST: &str = "a write that ends as not applied never runs";
const READS: &str = "a read at a retained revision returns the keys of that revision";
const TRANSACTIONS: &str = "a transaction compares the old state, and reads its own writes";
const WATCHES: &str = "a watcher has the keys of the revision before its cursor";
const EVENTS: &str = "events arrive once, in order, with their previous entry";
const COMPACTED: &str = "only a cursor before a compaction is refused";
const NOT_EARLY: &str = "a lease lasts for its time to live after a request was sent";
const NOT_LATE: &str = "a lease that is not renewed ends, with its keys";
const NEW_LEASES: &str = "a lease id is issued once, and an ended lease never returns";
const RENEWALS: &str = "a holder whose renewal succeeds still has its key";
const OWN_ANSWER: &str = "each renewal of a batch gets the answer for its own lease";
const BOUNDED: &str = "keys and history stay within their limits";

const SEES_DELETE: &str = "the watcher sees a deletion";
const RELISTS: &str = "the watcher is refused, and lists again";
const REPEATED: &str = "a second attempt finds its response in the session";
const NOT_SENT: &str = "a write ends as not applied";
const RENEWED: &str = "a renewal succeeds";
const EXPIRES: &str = "a renewed lease ends";

/// The worlds and the simulation.
#[must_use]
pub fn protocol() -> Protocol {
    Protocol::new("keyspace", "the API of etcd 3.5; Gray and Cheriton 1989")
        .model_world("watch", "two writers and a compaction; the watcher's replica lags", |_| {
            let clients = KeyspaceClients::new(&[&[Put(0), Move(0), Compact], &[Swap(0)]]).watched();
            (clients, Scope::new(4).lag(2).goals(&[SEES_DELETE, RELISTS]))
        })
        .model_world("node-watches", "two watches begin and read at any time, across a compaction", |_| {
            watches::world()
        })
        .model_world("limits", "automatic compaction, and a quota of two keys", |_| {
            let clients =
                KeyspaceClients::new(&[&[Put(0), Put(0), Put(1), Put(2), Delete(9)]]).watched().limited();
            (clients, Scope::new(3).lag(1).goals(&[SEES_DELETE, RELISTS]))
        })
        .model_world("keys", "a deletion of a range and a revocation, beside keys that must remain", |_| {
            let clients = KeyspaceClients::new(&[&[Put(0), Put(1), Delete(1), Revoke]]).with_holder(1, 0);
            (clients, Scope::new(3).goals(&[]))
        })
        .model_world("retries", "two writes are repeated or given up, across a crash of their client", |_| {
            let clients = KeyspaceClients::new(&[&[Put(0), Put(0)]]).unreliable();
            (clients, Scope::new(3).failures(2).crashes(1).goals(&[REPEATED, NOT_SENT]))
        })
        .model_world("lease", "a lease of one tick, one renewal, one failed call", |_| {
            let scope = Scope::new(2).tick(TTL).ticks(3).failures(1).goals(&[EXPIRES]);
            (KeyspaceClients::new(&[]).with_holder(1, 1).unreliable(), scope)
        })
        .model_world("outdated", "a cluster at level 1, whose nodes choose the ids of leases", |_| {
            (
                KeyspaceClients::new(&[]).outdated().with_holder(2, 0).unreliable(),
                Scope::new(2).failures(1).in_flight(1).goals(&[]),
            )
        })
        .model_world("restore", "a restored backup, under a watcher and a holder", |_| {
            (
                KeyspaceClients::new(&[]).watched().with_holder(1, 1),
                Scope::new(2).restores(1).goals(&[RELISTS, RENEWED]),
            )
        })
        .model_world(
            "faults",
            "a second lease after a failed call, a duplicate, a crash or a restore",
            |_| {
                let scope = Scope::new(2).failures(1).duplicates(1).crashes(1).restores(1).in_flight(1);
                (KeyspaceClients::new(&[]).with_holder(2, 0).unreliable(), scope.goals(&[REPEATED]))
            },
        )
        .model_standard(
            "revoke",
            "a revocation under a watcher, with a failed call and a lagging replica",
            |_| {
                let clients = KeyspaceClients::new(&[&[Revoke]]).watched().with_holder(1, 1).unreliable();
                (clients, Scope::new(3).failures(1).lag(1).goals(&[SEES_DELETE]))
            },
        )
        .model_standard("renewals", "a lease of two ticks, renewed twice", |_| {
            (KeyspaceClients::new(&[]).with_holder(1, 2), Scope::new(2).ticks(5).goals(&[EXPIRES]))
        })
        .model_simulated::<KeyspaceClients>()
}
