//! Buffers the messages and disk jobs of a host's groups during a round of the event loop. They are passed on
//! together at the end of the round, so that each connection's writer and the disk thread wake only once.

use core::time::Duration;
use std::collections::VecDeque;
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, OnceLock};

use super::disk_thread::Order;
use crate::driver::event_loop::disk::Job;
use crate::driver::event_loop::stepper::Outlet;
use crate::driver::event_loop::{Commons, Runnable};
use crate::driver::network::peer::Dialect;
use crate::driver::network::peers::Peers;
use crate::driver::runtime::monitor::{Channel, Monitor, block_for, block_on};
use crate::driver::runtime::{Runtime, catch_unwind, lock, spawn_thread};
use crate::id::{GroupId, NodeId};
use crate::internal::replicated::{CAPABILITIES, Letter, Parcel, Parcels};
use crate::internal::versions::HOST;
use crate::machine::{Capabilities, Origin};
use crate::raft::{Cell, Entry};
use crate::replicated::{Message, Operation};

/// The smallest `limits.message_bytes` that a host accepts, so that its parcels and notes fit.
pub(super) const MIN_MESSAGE_BYTES: usize = 64 << 10;

/// The capabilities for the optional kinds of notes (messages between hosts) that this build can read.
#[cfg(feature = "sharding")]
const NOTES: Capabilities = crate::internal::versions::OPERATIONS
    .union(crate::internal::versions::SELF_REPAIR)
    .union(crate::internal::versions::SURVIVORS)
    .union(crate::internal::versions::BRIEFINGS);
#[cfg(not(feature = "sharding"))]
const NOTES: Capabilities = Capabilities::NONE;

/// All groups have the same type of messages, whatever their state machines are. So one set of capabilities serves them all.
pub(super) const DIALECT: Dialect<Parcel> =
    Dialect { capabilities: CAPABILITIES.union(HOST).union(NOTES), for_peer: |parcel, _| Some(parcel) };

/// Filters incoming messages by their sender, to keep out the hosts of another cluster that uses the same
/// ids.
pub(in crate::driver) trait Guard: Send + Sync {
    /// The identity that this host attaches to everything it sends.
    fn origin(&self) -> Origin;
    fn admit(&self, from: NodeId, origin: Option<Origin>) -> Admitted;
}

/// Which of a sender's messages the host delivers.
#[derive(Clone, Copy, PartialEq, Eq)]
#[cfg_attr(not(feature = "sharding"), allow(dead_code, reason = "only sharding has a guard"))]
pub(in crate::driver) enum Admitted {
    All,
    /// Only its notes to the host itself, and its messages to this one group.
    NotesAnd(GroupId),
    Nothing,
}

/// The guard of a host, if it has one.
#[derive(Clone, Default)]
pub(super) struct Guarded(pub(super) Arc<OnceLock<Arc<dyn Guard>>>);

impl Guarded {
    pub(super) fn origin(&self) -> Option<Origin> {
        self.0.get().map(|guard| guard.origin())
    }

    pub(super) fn admit(&self, from: NodeId, origin: Option<Origin>) -> Admitted {
        self.0.get().map_or(Admitted::All, |guard| guard.admit(from, origin))
    }
}

pub(super) struct SendQueue {
    guarded: Guarded,
    peers: Arc<Peers<Parcel>>,
    runtime: Runtime,
    /// The orders that wait for the disk thread. `None` once it has ended.
    disk: Monitor<Option<VecDeque<Order>>>,
    gathered: Mutex<Gathered>,
    #[cfg(feature = "sharding")]
    pub(super) detours: Mutex<super::sharded::Detours>,
}

#[derive(Default)]
struct Gathered {
    parcels: Parcels,
    orders: Vec<Order>,
}

impl SendQueue {
    pub(super) fn new(peers: Arc<Peers<Parcel>>, runtime: Runtime, guarded: Guarded) -> Self {
        Self {
            guarded,
            peers,
            runtime,
            disk: Monitor::new(Some(VecDeque::new())),
            gathered: Mutex::default(),
            #[cfg(feature = "sharding")]
            detours: Mutex::default(),
        }
    }

    /// Sends `order` to the disk thread right away, behind the orders that are still buffered.
    pub(super) fn order(&self, order: Order) {
        let mut gathered = lock(&self.gathered);
        gathered.orders.push(order);
        self.pass_on(&mut gathered.orders);
        // If the disk thread has ended, the orders are still here. One may own a state machine, whose
        // destructor is application code, so we drop them only after releasing the lock.
        let refused = core::mem::take(&mut gathered.orders);
        drop((gathered, refused));
    }

    /// On the disk thread: adds the waiting orders to `queue`. Returns false if none arrives within `patience`.
    pub(super) fn receive(&self, patience: Duration, queue: &mut VecDeque<Order>) -> bool {
        let take = |waiting: &mut Option<VecDeque<Order>>| {
            waiting.as_mut().filter(|waiting| !waiting.is_empty()).map(|waiting| queue.append(waiting))
        };
        block_for(patience, self.disk.until(take)).is_some()
    }

    /// Called when the disk thread ends. Drops the waiting orders, and later ones are dropped too.
    pub(super) fn close(&self) {
        drop(self.disk.change(Option::take));
    }

    fn flush(&self) {
        let mut gathered = lock(&self.gathered);
        if !gathered.orders.is_empty() {
            gathered.orders.push(Order::Hold(self.runtime.hold_clock()));
            // This always empties `orders`, because the disk thread keeps receiving until the event loop has
            // ended.
            self.pass_on(&mut gathered.orders);
        }
        while let Some((to, parcels, is_urgent)) = gathered.parcels.pop() {
            #[cfg(feature = "sharding")]
            let (to, parcels) = lock(&self.detours).route(&self.peers, to, parcels);
            self.peers.send(to, parcels, self.guarded.origin(), is_urgent);
        }
    }

    fn pass_on(&self, orders: &mut Vec<Order>) {
        self.disk.change(|waiting| waiting.iter_mut().for_each(|waiting| waiting.extend(orders.drain(..))));
    }
}

/// Adds one group's messages and disk jobs to the host's `SendQueue`. Dropping it tells the disk thread to
/// complete the stop of the group.
pub(super) struct GroupOutlet {
    group: GroupId,
    send_queue: Arc<SendQueue>,
}

impl GroupOutlet {
    pub(super) const fn new(group: GroupId, send_queue: Arc<SendQueue>) -> Self {
        Self { group, send_queue }
    }
}

impl Outlet<Message, Cell, Entry<Operation>> for GroupOutlet {
    fn send(&mut self, to: NodeId, message: Message, origin: Option<Origin>, is_urgent: bool) {
        let letter = Letter { group: self.group, origin, message };
        lock(&self.send_queue.gathered).parcels.add(to, letter, is_urgent);
    }

    fn submit(&mut self, job: Job<Cell, Entry<Operation>>) {
        lock(&self.send_queue.gathered).orders.push(Order::Job(self.group, job));
    }
}

impl Drop for GroupOutlet {
    fn drop(&mut self) {
        self.send_queue.order(Order::Close(self.group));
    }
}

/// The host's hooks in the event loop. It flushes the `SendQueue` after each round, and hands stopped groups
/// to a separate thread to be dropped, because freeing a large state can take longer than an election
/// timeout.
pub(super) struct Yard {
    send_queue: Arc<SendQueue>,
    retired: Arc<Channel<Box<dyn Runnable>>>,
}

impl Yard {
    pub(super) fn start(send_queue: Arc<SendQueue>, me: NodeId) -> io::Result<Self> {
        let retired = Arc::new(Channel::new());
        let runnables = Arc::clone(&retired);
        let last = Arc::clone(&send_queue);
        spawn_thread(format!("{me}-retire"), move || {
            while let Some(runnable) = block_on(runnables.pop()) {
                drop(catch_unwind(AssertUnwindSafe(|| drop(runnable))));
            }
            last.order(Order::End);
        })?;
        Ok(Self { send_queue, retired })
    }
}

impl Commons for Yard {
    fn flush(&mut self) {
        self.send_queue.flush();
    }

    fn retire(&mut self, runnable: Box<dyn Runnable>) {
        self.retired.push(runnable, usize::MAX);
    }
}

impl Drop for Yard {
    fn drop(&mut self) {
        self.retired.close();
    }
}
