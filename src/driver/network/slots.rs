//! The limits of incoming connections.
//!
//! A connection is a *stranger* until it has delivered a valid frame of a peer. Strangers have a small limit of their own. If new
//! connections were refused at that limit, a few idle sockets would lock all peers out. So a new connection evicts a stranger: the
//! oldest one of the host that has the most. A peer's connection is never evicted.

use core::cmp::Reverse;
use core::time::Duration;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use crate::driver::runtime::Runtime;
use crate::driver::runtime::duplex::{Closer, Duplex};
use crate::driver::runtime::limits::Limits;
use crate::driver::runtime::monitor::Monitor;

/// How long to wait for the task of an evicted connection. It normally ends at once.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The open incoming connections of a node, by ascending number.
pub(super) struct Slots {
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
    pub(super) fn new(limits: &Limits) -> Self {
        Self {
            open: Monitor::default(),
            connections_max: limits.connections.max(1),
            strangers_max: limits.handshakes.max(1),
        }
    }

    pub(super) fn has_room(&self) -> bool {
        self.open.read(|open| {
            open.len() < self.connections_max
                && open.values().filter(|slot| slot.is_stranger).count() < self.strangers_max
        })
    }

    /// Closes a stranger's connection, and waits until its task has released it. Returns false if there is no stranger.
    pub(super) async fn evict(&self, runtime: &Runtime) -> bool {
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

    pub(super) fn insert(&self, id: u64, duplex: &Duplex) {
        let host = duplex.remote.map(|address| address.ip());
        let close = Arc::clone(&duplex.closer);
        self.open.change(|open| open.insert(id, Slot { close, host, is_stranger: true }));
    }

    /// Records that the connection belongs to a peer.
    pub(super) fn recognise(&self, id: u64) {
        self.open.change(|open| open.get_mut(&id).map(|slot| slot.is_stranger = false));
    }

    pub(super) fn remove(&self, id: u64) {
        self.open.change(|open| open.remove(&id));
    }

    /// Interrupts the reads of all connections.
    pub(super) fn close_all(&self) {
        self.open.read(|open| open.values().for_each(|slot| (slot.close)()));
    }
}
