//! The limits of incoming connections.
//!
//! A connection is a *stranger* until a known peer has sent a valid frame on it. Strangers have a small limit
//! of their own. If we rejected new connections at that limit, a few idle sockets could lock all peers out.
//! So a new connection evicts a stranger instead: the oldest one from the IP address that has the most. A
//! peer's connection is never evicted.

use core::cmp::Reverse;
use core::time::Duration;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use crate::driver::runtime::Runtime;
use crate::driver::runtime::duplex::{Closer, Duplex};
use crate::driver::runtime::limits::Limits;
use crate::driver::runtime::monitor::Monitor;

/// How long to wait for the task of an evicted connection to exit. It normally does so immediately.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The open incoming connections of a node. Their ids increase in the order in which they were accepted.
pub(in crate::driver) struct Slots {
    open: Monitor<BTreeMap<u64, Slot>>,
    connections_max: usize,
    strangers_max: usize,
}

struct Slot {
    close: Closer,
    host: Option<IpAddr>,
    is_stranger: bool,
}

impl Slots {
    pub(in crate::driver) fn new(limits: &Limits) -> Self {
        Self {
            open: Monitor::default(),
            connections_max: limits.connections.max(1),
            strangers_max: limits.handshakes.max(1),
        }
    }

    pub(in crate::driver) fn has_room(&self) -> bool {
        self.open.read(|open| {
            open.len() < self.connections_max
                && open.values().filter(|slot| slot.is_stranger).count() < self.strangers_max
        })
    }

    /// Closes one connection that has not yet identified itself as a peer, and waits until its task has freed
    /// the slot. Returns false if there is no such connection.
    pub(in crate::driver) async fn evict(&self, runtime: &Runtime) -> bool {
        let evicted = self.open.read(|open| {
            let strangers = || open.iter().filter(|(_, slot)| slot.is_stranger);
            let of_host = |host| strangers().filter(|(_, slot)| slot.host == host).count();
            let (id, slot) = strangers().min_by_key(|(id, slot)| (Reverse(of_host(slot.host)), **id))?;
            (slot.close)();
            Some(*id)
        });
        let Some(id) = evicted else { return false };
        runtime
            .timeout(EVICTION_TIMEOUT, self.open.until(|open| (!open.contains_key(&id)).then_some(())))
            .await;
        true
    }

    pub(in crate::driver) fn insert(&self, id: u64, duplex: &Duplex) {
        let host = duplex.remote.map(|address| address.ip());
        let close = Arc::clone(&duplex.closer);
        self.open.change(|open| open.insert(id, Slot { close, host, is_stranger: true }));
    }

    /// Records that connection `id` belongs to a known peer, so that it can no longer be evicted.
    pub(in crate::driver) fn recognise(&self, id: u64) {
        self.open.change(|open| open.get_mut(&id).map(|slot| slot.is_stranger = false));
    }

    pub(in crate::driver) fn remove(&self, id: u64) {
        self.open.change(|open| open.remove(&id));
    }

    /// Closes all connections, which interrupts the tasks that are reading from them.
    pub(in crate::driver) fn close_all(&self) {
        self.open.read(|open| open.values().for_each(|slot| (slot.close)()));
    }
}
