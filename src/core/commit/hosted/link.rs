//! What a coordinator knows about the link to one remote resource: how much work may still be queued in it,
//! and how fast it delivers.
//!
//! A late vote does not show that the link is congested, because the resource may be slow, or waiting for a
//! lock. But a connection delivers in order. So the reply to one message *confirms* all earlier ones too:
//! they have arrived or are lost, and no longer occupy the link. Only unconfirmed prepares count as in
//! flight. A transport that reorders messages makes this estimate wrong, which affects only the timing.
//!
//! The *queueing delay* is the time of the fastest reply in the last tick, minus the time of the fastest
//! reply since the link was last idle. It stays at zero if only some prepares are slow or lost, and also if
//! all of them are equally slow. It grows when a backlog builds up, and then the [`Window`] starts to apply.

use alloc::collections::{BTreeMap, VecDeque};
use core::mem::{replace, take};

use crate::commit::TxId;
use crate::window::{Load, Timing, Window};

/// Roughly what a prepare costs besides its work.
const PREPARE_OVERHEAD_BYTES: usize = 64;
/// Copies of so few bytes do not congest a link, so they are always retransmitted.
const SMALL_BACKLOG_BYTES: usize = 16 << 10;

/// A message that the resource replies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Exchange {
    /// Answered by a vote.
    Prepare(TxId),
    /// Answered by an acknowledgement.
    Decision(TxId),
}

/// The first transmission of a message. A reply does not say which copy it answers, so we assume the first,
/// which confirms the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Sent {
    bytes: usize,
    /// The ticks since it was sent.
    age: u32,
    is_retransmitted: bool,
    /// Whether a reply shows that this message has left the link (see `Link::on_inquiry`).
    can_confirm: bool,
}

/// Work for a prepare that waits for its turn (see `coordinator/turns.rs`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Reservations {
    /// The size of the prepare for the transaction that is about to begin, and has no id yet.
    next_bytes: usize,
    by_transaction: BTreeMap<TxId, usize>,
    total_bytes: usize,
}

/// What has happened since the coordinator's resend timer last expired.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct ResendPeriod {
    /// Whether the resource has replied to a message that we sent only once.
    has_progress: bool,
    /// Whether we have retransmitted a prepare to a silent resource.
    has_probed: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Link {
    /// The unconfirmed messages. A prepare stays here after its transaction has aborted, because the link
    /// still has to carry it.
    unconfirmed: BTreeMap<Exchange, Sent>,
    /// The keys of `unconfirmed`, in the order in which we sent them.
    order: VecDeque<Exchange>,
    /// The total size of `unconfirmed`.
    in_flight_bytes: usize,
    /// While the window applies, it also counts the prepares that we have yet to send. Otherwise one free
    /// byte would admit all waiting transactions that prepare at another resource first.
    reserved: Reservations,
    window: Window,
    /// The age of the fastest confirmed message since the link was idle, and since the last tick.
    fastest_ever: Option<u32>,
    fastest_in_tick: Option<u32>,
    /// The ticks since the last reply, or since the link was idle.
    silent_ticks: u32,
    period: ResendPeriod,
}

impl Link {
    /// Whether the link holds nothing that matters later, so that it can be forgotten.
    pub(super) fn is_idle(&self) -> bool {
        self.in_flight_bytes == 0 && !self.window.is_limiting()
    }

    /// Whether another transaction with this resource may begin.
    pub(super) fn has_room(&self) -> bool {
        // We count only bytes, because a link is not limited by the number of messages. So many small
        // prepares can wait at a slow resource without filling the window.
        let bytes = self.in_flight_bytes.saturating_add(self.reserved.total_bytes);
        !self.window.is_limiting() || self.window.has_room(Load { requests: 0, bytes }, usize::MAX)
    }

    /// Called before a transaction with this resource begins.
    pub(super) fn on_begin(&mut self, work_bytes: usize) {
        if self.window.is_limiting() {
            self.reserved.next_bytes = work_bytes.saturating_add(PREPARE_OVERHEAD_BYTES);
        }
    }

    /// The transaction that has just begun will send its prepare later.
    pub(super) fn on_announce(&mut self, tx: TxId) {
        if self.window.is_limiting() {
            let bytes = take(&mut self.reserved.next_bytes);
            self.reserved.by_transaction.insert(tx, bytes);
            self.reserved.total_bytes = self.reserved.total_bytes.saturating_add(bytes);
        }
    }

    pub(super) fn on_prepare(&mut self, tx: TxId, work_bytes: usize) {
        self.release_reservation(tx);
        self.push(Exchange::Prepare(tx), work_bytes.saturating_add(PREPARE_OVERHEAD_BYTES));
    }

    pub(super) fn on_decision(&mut self, tx: TxId, expects_reply: bool) {
        self.release_reservation(tx);
        if expects_reply && self.in_flight_bytes > 0 {
            self.push(Exchange::Decision(tx), 0);
        }
    }

    /// Whether to send the prepare of `tx` again, now that the coordinator's resend timer asks for that.
    pub(super) fn try_retransmit(&mut self, tx: TxId, timing: Timing) -> bool {
        let is_silent = self.is_silent(timing);
        let first_copy = self.unconfirmed.get_mut(&Exchange::Prepare(tx));
        let is_allowed = if self.in_flight_bytes <= SMALL_BACKLOG_BYTES {
            true
        } else if self.window.is_limiting() {
            false
        } else if is_silent {
            // The resource may hang while its connection stays open, and copies would then pile up. One
            // prepare is enough to find out that it is back.
            !replace(&mut self.period.has_probed, true)
        } else {
            // If earlier messages are still arriving, an unconfirmed prepare is just queued behind them.
            first_copy.is_none() || !self.period.has_progress
        };
        if is_allowed && let Some(sent) = first_copy {
            sent.is_retransmitted = true;
        }
        is_allowed
    }

    pub(super) fn end_resend_period(&mut self) {
        self.period = ResendPeriod::default();
    }

    /// Confirms the message that the resource has replied to, and all that we sent before it.
    pub(super) fn on_reply(&mut self, exchange: Exchange) {
        self.silent_ticks = 0;
        let sent = self.unconfirmed.get(&exchange).filter(|sent| sent.can_confirm);
        let Some(&Sent { age, is_retransmitted, .. }) = sent else { return };
        self.period.has_progress |= !is_retransmitted;
        for fastest in [&mut self.fastest_ever, &mut self.fastest_in_tick] {
            *fastest = Some(fastest.map_or(age, |earlier| earlier.min(age)));
        }
        while let Some((oldest, sent)) = self.pop_oldest() {
            self.window.on_success(Load::one(sent.bytes));
            if oldest == exchange {
                break;
            }
        }
    }

    /// The resource is in doubt about `tx`. It may go on to learn the outcome from a peer, and acknowledge it
    /// while our decision is still queued in the link. So that acknowledgement must confirm nothing.
    pub(super) fn on_inquiry(&mut self, tx: TxId) {
        if let Some(decision) = self.unconfirmed.get_mut(&Exchange::Decision(tx)) {
            decision.can_confirm = false;
        }
    }

    /// `has_queue` says whether transactions with this resource are waiting to begin.
    pub(super) fn on_tick(&mut self, has_queue: bool, timing: Timing) {
        self.silent_ticks = self.silent_ticks.saturating_add(1);
        for sent in self.unconfirmed.values_mut() {
            sent.age = sent.age.saturating_add(1);
        }
        if self.is_silent(timing) {
            // The resource is down or hangs, so no reply would ever open the window. Let its transactions
            // begin. They commit if it returns in time, and otherwise abort with an error that names it.
            self.window = Window::default();
            self.drop_older_than(timing.intervals(timing.timeout));
        } else {
            let fastest = self.fastest_in_tick.take().zip(self.fastest_ever);
            let queueing_delay = fastest.map_or(0, |(in_tick, ever)| in_tick.saturating_sub(ever));
            // The window itself keeps the delay low. Lifting it for that reason, while the link is still
            // busy, would send the whole queue in one burst.
            let is_needed = has_queue || fastest.is_none();
            let must_limit = self.window.is_limiting() && is_needed && self.in_flight_bytes > 0;
            self.window.end_interval(queueing_delay, must_limit, timing);
        }
        if !self.window.is_limiting() {
            self.reserved = Reservations::default();
        }
    }

    /// Whether the resource has not replied for longer than one `vote_timeout`.
    fn is_silent(&self, timing: Timing) -> bool {
        self.silent_ticks > timing.intervals(timing.timeout / 2)
    }

    fn push(&mut self, exchange: Exchange, bytes: usize) {
        if self.unconfirmed.contains_key(&exchange) {
            return;
        }
        self.unconfirmed.insert(exchange, Sent { bytes, age: 0, is_retransmitted: false, can_confirm: true });
        self.order.push_back(exchange);
        self.in_flight_bytes = self.in_flight_bytes.saturating_add(bytes);
    }

    fn pop_oldest(&mut self) -> Option<(Exchange, Sent)> {
        let exchange = self.order.pop_front()?;
        let sent = self.unconfirmed.remove(&exchange)?;
        self.in_flight_bytes = self.in_flight_bytes.saturating_sub(sent.bytes);
        Some((exchange, sent))
    }

    /// Counts old messages as lost, which bounds our memory while the resource is down.
    fn drop_older_than(&mut self, max_age: u32) {
        while let Some(oldest) = self.order.front()
            && self.unconfirmed.get(oldest).is_none_or(|sent| sent.age > max_age)
        {
            self.pop_oldest();
        }
    }

    fn release_reservation(&mut self, tx: TxId) {
        let bytes = self.reserved.by_transaction.remove(&tx).unwrap_or(0);
        self.reserved.total_bytes = self.reserved.total_bytes.saturating_sub(bytes);
    }
}
