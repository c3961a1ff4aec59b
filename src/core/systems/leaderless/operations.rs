//! Coordinates reads and writes. The first phase queries a read quorum, and the second stores a version on a
//! write quorum. Reads also repair stale copies.
//!
//! The coordinator reads and updates its own copy directly, without a message, although that copy may not be
//! durable yet. This is safe because every message and every successful answer is held back until the records
//! before it are fsynced. So nothing that relies on our copy leaves this node before that copy is durable.

use alloc::vec::Vec;

use super::flow::ProbeNumber;
use super::table::{entry_bytes, size_bytes};
use super::{Body, Consistency, Error, Message, Notice, OperationId, Registers, Tag, Version};
use crate::Payload;
use crate::id::RequestId;
use crate::machine::Context;
use crate::quorum::SlotSet;
use crate::window::Load;

/// How many bytes of open operations we expect the members to get through in one retry interval. `retry`
/// delays retransmissions accordingly.
const BYTES_PER_INTERVAL: u64 = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Intent<V> {
    Read,
    /// `None` deletes.
    Write(Option<V>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    /// Nothing has been sent yet: the operation waits in a queue (see `flow.rs`).
    Queued,
    /// The first phase, which waits for replies from a read quorum.
    Query,
    /// The second phase, which waits until a write quorum has the version. A write has its final tag by now.
    Store,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Operation<K, V> {
    request: RequestId,
    pub(super) key: K,
    pub(super) is_read: bool,
    phase: Phase,
    /// For a read, the newest version seen so far. For a write, the value to write. Its tag is the highest
    /// one seen during the first phase, and the write's own tag in the second.
    version: Version<V>,
    /// The members that have replied in the first phase.
    replied: SlotSet,
    /// The members that have `version`, or a newer one.
    holders: SlotSet,
    /// How often the retry timer has fired since the operation began.
    pub(super) age: u32,
    /// The `age` at which the operation left the queue.
    age_at_start: u32,
    /// What the operation counts against its window, once it has started.
    load: Load,
    /// Set if a retransmission of the current phase is deferred: the first probe that can show a loss.
    pub(super) deferred_until: Option<ProbeNumber>,
}

impl<K: Payload, V: Payload> Operation<K, V> {
    /// The members that have answered the current phase.
    pub(super) fn done(&self) -> SlotSet {
        if self.phase == Phase::Store { self.holders } else { self.replied }
    }

    /// What the current phase costs on the link to one member. The first phase of a write carries no value.
    pub(super) fn phase_load(&self) -> Load {
        let has_value = self.is_read || self.phase == Phase::Store;
        if has_value { self.load } else { load_of(&self.key, &Version::<V>::default()) }
    }

    /// Stops counting the member at `slot` toward this operation's quorums. A new store has replaced the one
    /// that replied, and does not have its data.
    pub(super) fn uncount(&mut self, slot: usize) {
        for set in [&mut self.replied, &mut self.holders] {
            *set = set
                .iter()
                .filter(|other| *other != slot)
                .map(SlotSet::of)
                .fold(SlotSet::EMPTY, SlotSet::union);
        }
    }

    /// Records the reply of the member at `slot` in the first phase.
    fn count(&mut self, slot: usize, version: Version<V>) {
        self.replied.insert(slot);
        if !self.is_read {
            self.version.tag = self.version.tag.max(version.tag);
        } else if version.tag > self.version.tag {
            (self.version, self.holders) = (version, SlotSet::of(slot));
        } else if version.tag == self.version.tag {
            self.holders.insert(slot);
        }
    }

    fn answer(self, result: Result<(), Error>) -> Notice<V> {
        let id = self.request;
        if self.is_read {
            Notice::Read { id, result: result.map(|()| self.version.value) }
        } else {
            Notice::Written { id, result }
        }
    }
}

impl<K: Payload + Ord, V: Payload> Registers<K, V> {
    pub(super) fn begin(
        &mut self,
        request: RequestId,
        key: K,
        intent: Intent<V>,
        cx: &mut impl Context<Self>,
    ) {
        let (is_read, value) = match intent {
            Intent::Read => (true, None),
            Intent::Write(value) => (false, value),
        };
        let (version, none) = (Version { tag: Tag::default(), value }, SlotSet::EMPTY);
        let operation = Operation {
            request,
            key,
            is_read,
            phase: Phase::Queued,
            version,
            replied: none,
            holders: none,
            age: 0,
            age_at_start: 0,
            load: Load::NONE,
            deferred_until: None,
        };
        if let Err(error) = self.admit(&operation, cx) {
            // `notify_immediate` is safe: a rejected operation has changed nothing, so the answer need not
            // wait for an fsync.
            return cx.notify_immediate(operation.answer(Err(error)));
        }
        let sequence = self.next_sequence;
        self.next_sequence = sequence.wrapping_add(1);
        self.operations.insert(sequence, operation);
        self.enqueue(sequence);
    }

    fn admit(&self, operation: &Operation<K, V>, cx: &impl Context<Self>) -> Result<(), Error> {
        let Operation { key, version, .. } = operation;
        self.check_size(key, version, operation.is_read, cx)?;
        if self.operations.len() >= self.config.max_operations {
            return Err(Error::Busy { limit: self.config.max_operations });
        }
        if self.backlog.is_full(self.config.max_backlog_bytes) {
            return Err(Error::DiskBehind);
        }
        let body = || Body::Write { id: None, key: key.clone(), version: version.clone() };
        let reads_back = cx.can_encode(&|| Message { store: self.membership.store, body: body() });
        if reads_back { Ok(()) } else { Err(Error::Unencodable) }
    }

    /// Starts an operation that has left its queue.
    pub(super) fn start(&mut self, sequence: u64, cx: &mut impl Context<Self>) {
        let Some(operation) = self.operations.get_mut(&sequence) else { return };
        // The replies to a read are probably as large as our own copy.
        let own_copy = self.table.get(&operation.key).filter(|_| operation.is_read);
        operation.load = load_of(&operation.key, own_copy.unwrap_or(&operation.version));
        operation.phase = Phase::Query;
        operation.age_at_start = operation.age;
        let gate = self.flow.gate(operation.is_read);
        gate.in_flight = gate.in_flight.plus(operation.load);
        self.query(sequence, cx);
    }

    /// Starts the first phase, and counts this member's own copy as the first reply.
    fn query(&mut self, sequence: u64, cx: &mut impl Context<Self>) {
        let Some(operation) = self.operations.get_mut(&sequence) else { return };
        operation.count(self.slot, self.table.version(&operation.key));
        // With R = 1 our own copy is a quorum. A read asks the other members anyway, because their replies
        // trigger read repair.
        if operation.is_read || self.membership.quorums.read > 1 {
            self.send_phase(sequence, cx);
        }
        self.advance(sequence, cx);
    }

    pub(super) fn on_tag(&mut self, slot: usize, id: OperationId, tag: Tag, cx: &mut impl Context<Self>) {
        if let Some(probe) = self.own_probe(id) {
            self.on_probe_answered(slot, probe, cx);
        } else if let Some(operation) = self.operation(id, Phase::Query).filter(|it| !it.is_read) {
            operation.count(slot, Version { tag, value: None });
            self.advance(id.sequence, cx);
        }
    }

    pub(super) fn on_value(
        &mut self,
        slot: usize,
        id: OperationId,
        key: K,
        version: Version<V>,
        cx: &mut impl Context<Self>,
    ) {
        if let Some(operation) = self.operation(id, Phase::Query).filter(|it| it.is_read) {
            operation.count(slot, version);
            self.advance(id.sequence, cx);
        } else if version.tag < self.table.tag(&key) && !self.is_open(id) {
            // This reply has arrived after the read finished, and shows that the member has an older version
            // than we do. Send it ours (read repair).
            let version = self.table.version(&key);
            self.send(slot, Body::Write { id: None, key, version }, cx);
        } else {
            self.store(key, version, cx);
        }
    }

    pub(super) fn on_written(&mut self, slot: usize, id: OperationId, cx: &mut impl Context<Self>) {
        if let Some(operation) = self.operation(id, Phase::Store) {
            operation.holders.insert(slot);
            self.advance(id.sequence, cx);
        }
    }

    fn operation(&mut self, id: OperationId, phase: Phase) -> Option<&mut Operation<K, V>> {
        let is_open = self.is_open(id);
        self.operations.get_mut(&id.sequence).filter(|it| is_open && it.phase == phase)
    }

    /// Moves the operation to its second phase, or finishes it, if the current phase has reached its quorum.
    fn advance(&mut self, sequence: u64, cx: &mut impl Context<Self>) {
        let Some(operation) = self.operations.get(&sequence) else { return };
        let quorums = &self.membership.quorums;
        if operation.phase == Phase::Query {
            if operation.replied.len() < quorums.read {
                return;
            }
            if !operation.is_read {
                self.flow.on_write_queried(operation.load);
            }
            // No member of the read quorum has ever seen this key. A read then has nothing to repair. A
            // deletion needs no tombstone either, provided that quorums intersect, so that we cannot have
            // missed an acknowledged write.
            let is_absent = operation.version.tag == Tag::default() && operation.version.value.is_none();
            if is_absent && (operation.is_read || quorums.intersect()) {
                return self.end(sequence, Ok(()), cx);
            }
            if !self.has_room(operation) {
                let full = Error::Full { keys: self.table.keys(), bytes: self.table.bytes() };
                return self.end(sequence, Err(full), cx);
            }
            self.begin_store(sequence, cx);
        }
        let Some(operation) = self.operations.get(&sequence) else { return };
        let quorums = &self.membership.quorums;
        // A linearizable read must wait until W members have the value that it returns. Otherwise a later
        // read could ask other members, and return an older value.
        let waits = !operation.is_read || quorums.consistency == Consistency::Linearizable;
        if !waits || operation.holders.len() >= quorums.write {
            self.end(sequence, Ok(()), cx);
        }
    }

    /// Whether the operation stays within `max_keys` and `max_stored_bytes`. Only the coordinator checks
    /// this, before the write gets its tag, so a rejected write has no effect. Other members store whatever
    /// they are sent.
    fn has_room(&self, Operation { key, version, is_read, .. }: &Operation<K, V>) -> bool {
        let old = self.table.get(key);
        let is_new = version.tag == Tag::default() && old.is_none();
        if *is_read || version.value.is_none() && !is_new {
            return true;
        }
        let old_bytes = old.map_or(0, |old| size_bytes(key, old.value.as_ref()));
        let growth = size_bytes(key, version.value.as_ref()).saturating_sub(old_bytes) as u64;
        (growth == 0 || self.table.bytes().saturating_add(growth) <= self.config.max_stored_bytes)
            && (!is_new || self.table.keys() < self.config.max_keys)
    }

    fn begin_store(&mut self, sequence: u64, cx: &mut impl Context<Self>) {
        let write = OperationId { run: self.membership.run, sequence };
        let Some(operation) = self.operations.get_mut(&sequence) else { return };
        if !operation.is_read {
            let counter = operation.version.tag.counter.saturating_add(1);
            operation.version.tag = Tag { counter, node: self.me, write };
        }
        // If all replies to a read agree, there is nothing to repair. We can then skip the write-back, unless
        // the read must be linearizable and fewer than W members are known to have the version.
        let is_settled = operation.is_read
            && operation.holders == operation.replied
            && (operation.holders.len() >= self.membership.quorums.write
                || self.membership.quorums.consistency != Consistency::Linearizable);
        (operation.phase, operation.replied) = (Phase::Store, SlotSet::EMPTY);
        operation.deferred_until = None;
        if !is_settled {
            operation.holders.insert(self.slot);
            let (key, version) = (operation.key.clone(), operation.version.clone());
            // Send before we persist our own copy. In the other order the messages would wait for our fsync,
            // whereas now all members write to their disks in parallel.
            self.send_phase(sequence, cx);
            self.store(key, version, cx);
        }
    }

    /// Sends the request of the current phase to the members that have not replied to it.
    pub(super) fn send_phase(&mut self, sequence: u64, cx: &mut impl Context<Self>) {
        if let Some(operation) = self.operations.get_mut(&sequence) {
            operation.deferred_until = None;
        }
        let Some(operation) = self.operations.get(&sequence) else { return };
        let id = OperationId { run: self.membership.run, sequence };
        for slot in self.others(operation.done()) {
            let key = operation.key.clone();
            let body = match operation.phase {
                Phase::Queued => return,
                Phase::Query if operation.is_read => Body::Read { id, key },
                Phase::Query => Body::ReadTag { id, key },
                Phase::Store => Body::Write { id: Some(id), key, version: operation.version.clone() },
            };
            self.send(slot, body, cx);
        }
    }

    fn end(&mut self, sequence: u64, result: Result<(), Error>, cx: &mut impl Context<Self>) {
        let Some(operation) = self.operations.remove(&sequence) else { return };
        let gate = self.flow.gate(operation.is_read);
        gate.in_flight = gate.in_flight.minus(operation.load);
        if result.is_ok() {
            gate.window.on_success(operation.load);
            cx.notify(operation.answer(result));
        } else {
            // `notify_immediate` is safe: a failure promises nothing about durability. It must also reach the
            // caller if our disk hangs.
            cx.notify_immediate(operation.answer(result));
        }
    }

    /// Retransmits the current phase of each operation with exponential backoff, and fails the operations
    /// that have timed out.
    ///
    /// A message that is queued behind large values is late, not lost. So we delay the first retransmission
    /// in proportion to the bytes in flight, but not beyond half of the timeout. On links that are slower
    /// than we assume here, `flow.rs` limits the duplicates.
    pub(super) fn retry(&mut self, cx: &mut impl Context<Self>) {
        self.advance_windows();
        let timing = self.timing();
        let in_flight = self.operations.values().filter(|it| it.phase != Phase::Queued);
        let sizes = in_flight.map(|it| entry_bytes(&it.key, &it.version));
        let patience = sizes.fold(0, u64::saturating_add) / BYTES_PER_INTERVAL;
        for sequence in Vec::from_iter(self.operations.keys().copied()) {
            let Some(operation) = self.operations.get_mut(&sequence) else { continue };
            // All operations share one timer, which may fire right after an operation began. So we use the
            // age from before this tick, which counts only whole intervals.
            let waited = operation.age;
            operation.age = waited.saturating_add(1);
            let is_in_doubt = operation.phase == Phase::Store && !operation.is_read;
            let elapsed = self.config.retry_interval.saturating_mul(waited);
            let since_start = waited.saturating_sub(operation.age_at_start);
            let is_overdue = u64::from(since_start) >= patience || elapsed >= self.config.timeout / 2;
            if elapsed >= self.config.timeout {
                self.flow.gate(operation.is_read).window.on_timeout(timing);
                let failure = if self.counts() { Error::NoQuorum } else { Error::NotCounting(self.status()) };
                self.end(sequence, Err(if is_in_doubt { Error::InDoubt } else { failure }), cx);
            } else if operation.phase == Phase::Queued {
                self.enqueue(sequence);
            } else if since_start.is_power_of_two() && is_overdue {
                self.retransmit_or_defer(sequence, cx);
            }
        }
        self.probe(cx);
    }
}

fn load_of(key: &impl Payload, version: &Version<impl Payload>) -> Load {
    Load::one(usize::try_from(entry_bytes(key, version)).unwrap_or(usize::MAX))
}
