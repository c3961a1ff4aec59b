//! The groups that run on a host, and the delivery of incoming messages to them.
//!
//! Messages arrive in *parcels*. A parcel holds either *letters*, each of which is a message for one group,
//! or a *note*, which is for the host itself.

use core::pin::Pin;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard};

use super::send_queue::{Admitted, Guarded};
use crate::driver::event_loop::LoopHandle;
use crate::driver::event_loop::inbox::Calls;
use crate::driver::event_loop::node::Shared;
use crate::driver::network::Network;
use crate::driver::network::listener::{Remote, Sink};
use crate::driver::network::peers::{Directory, Peers};
use crate::driver::runtime::lock;
use crate::driver::runtime::metrics::Counters;
use crate::driver::runtime::monitor::{Monitor, block_on};
use crate::driver::service::driven_replica::{DrivenReplica, Share};
use crate::driver::store::gauge::Reading;
use crate::driver::store::wal_store::GroupStore;
use crate::id::{GroupId, NodeId};
use crate::internal::replicated::{Content, Letter, Parcel, bytes_of};

/// The most bytes of notes that may wait for the application. Each note counts `NOTE_OVERHEAD_BYTES` more
/// than its length, so that empty ones are limited too.
const NOTES_BYTES_MAX: usize = 64 << 20;
const NOTE_OVERHEAD_BYTES: usize = 64;

/// A group from its start until the disk thread has done its last job.
#[derive(Clone)]
pub(super) struct Running {
    pub(super) port: Arc<Shared<DrivenReplica>>,
    pub(super) space: Reading,
    pub(super) share: Arc<Share>,
}

impl Running {
    pub(super) fn new(port: Arc<Shared<DrivenReplica>>, share: Share) -> Self {
        Self { port, space: Reading::default(), share: Arc::new(share) }
    }

    /// If the group is stopping, blocks until it has stopped.
    pub(super) fn wait_if_stopping(&self) {
        if self.port.inbox.is_stopping() || self.port.drain.is_stopping() {
            block_on(self.port.outcome.until(|outcome| outcome.is_some().then_some(())));
        }
    }

    pub(super) fn measure(&self, store: &GroupStore, group: GroupId, free: Option<u64>) {
        *lock(&self.space) = free.map(|free| (store.group_bytes(group), free));
    }
}

pub(super) struct Groups {
    /// The running groups, and all groups in the store. Only the disk thread changes either.
    running: RwLock<BTreeMap<GroupId, Running>>,
    pub(super) stored: Mutex<BTreeSet<GroupId>>,
    pub(super) guarded: Guarded,
    notes: Monitor<NoteQueue>,
    loop_handle: Arc<LoopHandle>,
    counters: Arc<Counters>,
    peers: Arc<Peers<Parcel>>,
}

#[derive(Default)]
struct NoteQueue {
    notes: VecDeque<(Remote, Vec<u8>)>,
    bytes: usize,
    is_closed: bool,
}

impl Groups {
    pub(super) fn new(
        network: &Network<Parcel>,
        loop_handle: &Arc<LoopHandle>,
        stored: impl Iterator<Item = GroupId>,
        guarded: Guarded,
    ) -> Self {
        Self {
            guarded,
            running: RwLock::default(),
            stored: Mutex::new(stored.collect()),
            notes: Monitor::default(),
            loop_handle: Arc::clone(loop_handle),
            counters: Arc::clone(&network.counters),
            peers: Arc::clone(&network.peers),
        }
    }

    pub(super) fn running(&self) -> RwLockReadGuard<'_, BTreeMap<GroupId, Running>> {
        self.running.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn get(&self, group: GroupId) -> Option<Running> {
        self.running().get(&group).cloned()
    }

    pub(super) fn insert(&self, group: GroupId, running: Running) {
        self.running.write().unwrap_or_else(PoisonError::into_inner).insert(group, running);
    }

    /// Completes the stop of a group. It can then be started again.
    pub(super) fn finish(&self, group: GroupId) {
        let running = self.running.write().unwrap_or_else(PoisonError::into_inner).remove(&group);
        running.inspect(|running| running.port.finish());
    }

    pub(super) fn wait_if_stopping(&self, group: GroupId) {
        self.get(group).inspect(|running| running.wait_if_stopping());
    }

    pub(super) fn close_notes(&self) {
        self.notes.change(|queue| queue.is_closed = true);
    }

    fn receive_note(&self, from: Remote, note: Vec<u8>) {
        self.notes.change(|queue| {
            if queue.bytes >= NOTES_BYTES_MAX {
                return self.counters.messages_dropped.increment();
            }
            queue.bytes += note.len() + NOTE_OVERHEAD_BYTES;
            queue.notes.push_back((from, note));
        });
    }

    /// Delivers parcels from one peer. If a group's inbox is full we drop its messages, because waiting would
    /// hold up the messages of all other groups on this connection.
    fn receive(&self, (from, shown): Remote, parcels: &mut VecDeque<Parcel>) {
        let admitted = self.guarded.admit(from, shown);
        if admitted == Admitted::Nothing {
            return self.counters.rejected_identity.add(parcels.drain(..).count());
        }
        self.distribute((from, shown), admitted, parcels.drain(..));
    }

    fn distribute(&self, (from, shown): Remote, admitted: Admitted, parcels: impl Iterator<Item = Parcel>) {
        let (mut calls, mut dropped) = (Calls::new(), 0);
        for parcel in parcels {
            match parcel.1 {
                Content::Note(note) => self.receive_note((from, shown), bytes_of(&note).to_vec()),
                Content::Letters(letters) => {
                    let running = self.running();
                    for Letter { group, origin, message } in letters {
                        let is_taken = running
                            .get(&group)
                            .filter(|_| admitted == Admitted::All || admitted == Admitted::NotesAnd(group))
                            .is_some_and(|it| it.port.inbox.offer((from, origin), message, &mut calls));
                        dropped += usize::from(!is_taken);
                    }
                }
            }
        }
        self.counters.messages_dropped.add(dropped);
        self.loop_handle.call(&calls);
    }
}

impl Sink<Parcel> for Groups {
    fn is_stopping(&self) -> bool {
        self.loop_handle.stopped().is_some()
    }

    fn deliver<'a>(
        &'a self,
        from: Remote,
        parcels: &'a mut VecDeque<Parcel>,
    ) -> Pin<Box<dyn Future<Output = bool> + Send + 'a>> {
        self.receive(from, parcels);
        Box::pin(core::future::ready(true))
    }
}

/// Unreliable messages between hosts, outside of any group. This handle does not keep its host running.
#[derive(Clone)]
pub(in crate::driver) struct Notes(pub(super) Arc<Groups>);

#[cfg_attr(not(feature = "sharding"), allow(dead_code, reason = "only sharding sends notes"))]
impl Notes {
    /// Sends `bytes` to a peer, or to this host. They may be lost, and must fit a message.
    pub(in crate::driver) fn send(&self, to: NodeId, bytes: Vec<u8>) {
        if to == self.0.peers.me() {
            return self.0.receive_note((to, self.0.guarded.origin()), bytes);
        }
        let (parcel, is_urgent) = Parcel::note(bytes);
        self.0.peers.send(to, [parcel], self.0.guarded.origin(), is_urgent);
    }

    /// Forwards a parcel from `from` to `to`, which cannot reach each other directly. It is dropped unless
    /// our connection to `to` is open.
    #[cfg(feature = "sharding")]
    pub(in crate::driver) fn relay(&self, from: NodeId, to: NodeId, parcel: Parcel, message_bytes: u32) {
        use crate::internal::sharding::Note;

        let is_open = self.0.peers.announced(to).is_some_and(|(_, is_open)| is_open);
        match is_open.then(|| Note::Relayed(from, parcel).encode(message_bytes).ok()).flatten() {
            Some(bytes) => self.send(to, bytes),
            None => self.0.counters.messages_dropped.increment(),
        }
    }

    /// Delivers letters from `from` that another host has relayed. They bypass the host's `Guard`, but each
    /// group still checks the origin of its own letters.
    pub(in crate::driver) fn deliver_relayed(&self, from: NodeId, parcel: Parcel) {
        let letters = Some(parcel).filter(|parcel| matches!(parcel.1, Content::Letters(_)));
        self.0.distribute((from, None), Admitted::All, letters.into_iter());
    }

    /// Waits for the next note and its sender. `None` once the host has stopped.
    pub(in crate::driver) async fn recv(&self) -> Option<(Remote, Vec<u8>)> {
        let take = |queue: &mut NoteQueue| {
            if queue.is_closed {
                return Some(None);
            }
            let note = queue.notes.pop_front()?;
            queue.bytes -= note.1.len() + NOTE_OVERHEAD_BYTES;
            Some(Some(note))
        };
        self.0.notes.until(take).await
    }
}
