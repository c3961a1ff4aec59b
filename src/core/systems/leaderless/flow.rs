//! Keeps a coordinator from overloading the cluster, with new operations or with retransmissions.
//!
//! **New operations** pass a congestion [window](crate::window). Reads and writes each have their own,
//! because with unequal quorums a member that is down can stall one kind and not the other. A write has two
//! round trips, and waits for four fsyncs in a row however few writes are in flight. So on slow disks even a
//! healthy write takes most of its timeout, and any wait in a queue would make it fail. For that reason the
//! window holds operations back only after one has timed out, and not already when they are slow.
//!
//! **Retransmissions** follow the timer in `operations.rs`. A timer cannot tell a lost message from a slow
//! one, and duplicates of slow values make the links slower still. So we send only a small *allowance* of
//! duplicates blindly, which covers the losses of a light load. Once it is spent, further retransmissions are
//! *deferred*, and we send a *probe* in each interval: a `ReadTag` that belongs to no operation. Members
//! reply in order. So if a member answers a probe but has not answered an earlier request, that request or
//! its reply was lost, and we retransmit it. The answer also shows that the earlier duplicates have left the
//! link, which renews the allowance.
//!
//! Safety depends on none of this. A probe that overtakes a request only causes a needless duplicate.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::{Body, Config, OperationId, Registers};
use crate::Payload;
use crate::machine::Context;
use crate::quorum::SlotSet;
use crate::window::{Load, Timing, Window};

/// The allowance is spent once this many bytes have been retransmitted. The last duplicate may exceed it.
const ALLOWANCE_BYTES: usize = 16 << 10;

/// The number of a probe, which it carries in place of an operation's sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct ProbeNumber(u64);

impl ProbeNumber {
    /// Operations are numbered from 0 after each restart, so they never get this far.
    pub(super) const FIRST: Self = Self(1 << 63);
}

/// What a coordinator knows about its load. It is reset whenever no operation is open, because the timer that
/// ages it then stops.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Flow {
    reads: Gate,
    writes: Gate,
    /// The part of the allowance that is spent, and the first probe that follows the latest of those
    /// duplicates.
    duplicates: Option<(Load, ProbeNumber)>,
}

/// The window for one kind of operation, and the queue in front of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Gate {
    pub(super) window: Window,
    pub(super) in_flight: Load,
    /// The rank and the sequence number of each operation that has not started.
    queue: BTreeSet<(u32, u64)>,
}

impl Flow {
    pub(super) const fn gate(&mut self, is_read: bool) -> &mut Gate {
        if is_read { &mut self.reads } else { &mut self.writes }
    }

    /// Counts the first phase of a write as a success of its own, because the window is made for requests with
    /// one round trip. That phase carries no value, so we count only a quarter of the bytes. A write that
    /// fills the link then takes half of the timeout.
    pub(super) const fn on_write_queried(&mut self, write: Load) {
        self.writes.window.on_success(Load::one(write.bytes / 4));
    }

    fn has_allowance(&self, config: &Config) -> bool {
        self.duplicates
            .is_none_or(|(spent, _)| spent.bytes < ALLOWANCE_BYTES && spent.requests < config.max_operations)
    }
}

impl Gate {
    /// Takes the next queued operation, if it may start.
    fn pop(&mut self, config: &Config) -> Option<u64> {
        let has_room =
            !self.window.has_timed_out() || self.window.has_room(self.in_flight, config.max_operations);
        if has_room { self.queue.pop_first().map(|(_, sequence)| sequence) } else { None }
    }
}

impl<K: Payload + Ord, V: Payload> Registers<K, V> {
    /// Queues an operation that has not started. `start_queued` runs at the end of each step, so it
    /// waits only if its window is full, or our store does not count yet.
    pub(super) fn enqueue(&mut self, sequence: u64) {
        let Some(operation) = self.operations.get(&sequence) else { return };
        // The two phases of a write leave it less time to spare in the queue, so it counts as old sooner.
        let timeout = if operation.is_read { self.config.timeout } else { self.config.timeout / 4 };
        let timing = Timing { timeout, ..self.timing() };
        let gate = self.flow.gate(operation.is_read);
        gate.queue.insert((gate.window.rank(operation.age, timing), sequence));
    }

    pub(super) fn start_queued(&mut self, cx: &mut impl Context<Self>) {
        while self.counts()
            && let Some(sequence) =
                self.flow.writes.pop(&self.config).or_else(|| self.flow.reads.pop(&self.config))
        {
            self.start(sequence, cx);
        }
    }

    /// Ends an interval of both windows, and empties their queues. The caller must enqueue the waiting
    /// operations again, because their ranks depend on their ages.
    pub(super) fn advance_windows(&mut self) {
        let timing = self.timing();
        for (is_read, phases) in [(true, 1), (false, 2)] {
            // Waiting for our store to count is no sign of overload.
            let oldest = self.operations.values().find(|it| it.is_read == is_read).filter(|_| self.counts());
            let longest_wait = oldest.map_or(0, |it| it.age / phases);
            let must_limit = false;
            let gate = self.flow.gate(is_read);
            gate.window.end_interval(longest_wait, must_limit, timing);
            gate.queue.clear();
        }
    }

    /// Retransmits the current phase of an operation if the allowance permits it, and otherwise defers that.
    pub(super) fn retransmit_or_defer(&mut self, sequence: u64, cx: &mut impl Context<Self>) {
        let Some(operation) = self.operations.get_mut(&sequence) else { return };
        if !self.flow.has_allowance(&self.config) {
            operation.deferred_until.get_or_insert(self.next_probe);
            return;
        }
        let spent = self.flow.duplicates.map_or(Load::NONE, |(spent, _)| spent);
        self.flow.duplicates = Some((spent.plus(operation.phase_load()), self.next_probe));
        self.send_phase(sequence, cx);
    }

    /// Sends a probe to all other members, if the allowance is spent or a retransmission is deferred.
    pub(super) fn probe(&mut self, cx: &mut impl Context<Self>) {
        let has_deferred = self.operations.values().any(|it| it.deferred_until.is_some());
        if self.flow.has_allowance(&self.config) && !has_deferred {
            return;
        }
        // The message needs a key, and any will do.
        let keys = self.operations.values().map(|it| &it.key);
        let Some(key) = keys.min_by_key(|key| key.size_bytes()) else { return };
        let id = OperationId { run: self.membership.run, sequence: self.next_probe.0 };
        for slot in self.others(SlotSet::EMPTY) {
            self.send(slot, Body::ReadTag { id, key: key.clone() }, cx);
        }
        self.next_probe.0 = self.next_probe.0.saturating_add(1);
    }

    /// If `id` belongs to a probe that we have sent since we started, returns its number.
    pub(super) fn own_probe(&self, id: OperationId) -> Option<ProbeNumber> {
        let sent = ProbeNumber::FIRST..self.next_probe;
        Some(ProbeNumber(id.sequence)).filter(|probe| id.run == self.membership.run && sent.contains(probe))
    }

    /// Retransmits what was deferred before `probe`, and is still unanswered by the member at `slot`.
    pub(super) fn on_probe_answered(&mut self, slot: usize, probe: ProbeNumber, cx: &mut impl Context<Self>) {
        // While operations are slow, even one large duplicate for each round trip can be much of the load.
        if !self.flow.reads.window.is_limiting() && !self.flow.writes.window.is_limiting() {
            self.flow.duplicates.take_if(|(_, first)| *first <= probe);
        }
        let lost = self.operations.iter().filter(|(_, operation)| {
            operation.deferred_until.is_some_and(|first| first <= probe) && !operation.done().contains(slot)
        });
        for sequence in Vec::from_iter(lost.map(|(sequence, _)| *sequence)) {
            self.send_phase(sequence, cx);
        }
    }

    pub(super) fn timing(&self) -> Timing {
        Timing { timeout: self.config.timeout, interval: self.config.retry_interval }
    }
}
