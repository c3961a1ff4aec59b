//! Expiry of reservations, if a timeout is configured. We present an expiry to the inner participant as an
//! operator's heuristic decision to abort. If the transaction is confirmed later, the participant therefore
//! reports heuristic damage instead of ignoring the conflict.

use alloc::vec::Vec;

use super::{Phase, Service, Timer, inner_context};
use crate::Payload;
use crate::commit::ids::{Outcome, TxId};
use crate::machine::Context;

/// A reservation that is neither confirmed nor cancelled.
const RESERVED: Phase = Phase::InDoubt { heuristic: None };

impl<W: Payload> Service<W> {
    /// Sets the timer, if a timeout is configured and there is a reservation.
    pub(super) fn set_expiry_timer(&mut self, cx: &mut impl Context<Self>) {
        let Some(lapse) = self.config.reservation_timeout.filter(|_| !self.expiry_timer_set) else { return };
        if self.inner.transactions().any(|(_, phase)| phase == RESERVED) {
            self.expiry_timer_set = true;
            cx.set_timer(Timer::Expiry, lapse);
        }
    }

    /// Cancels the reservations that have been held for a full timer period. This is tracked in memory only,
    /// so the period starts over after a crash.
    pub(super) fn on_expiry_timeout(&mut self, cx: &mut impl Context<Self>) {
        if self.config.reservation_timeout.is_none() {
            return;
        }
        let reserved = self.inner.transactions().filter(|(_, phase)| *phase == RESERVED).map(|(tx, _)| tx);
        let (lapsed, fresh): (Vec<TxId>, Vec<TxId>) =
            reserved.partition(|tx| self.expiring.binary_search(tx).is_ok());
        for tx in lapsed {
            // `resolve` fails if `max_tombstones` heuristic decisions are stored already. The reservation
            // then stays, and a later expiry tries again.
            let _ = self.inner.resolve(tx, Outcome::Abort, &mut inner_context(cx, &mut Vec::new()));
            self.inner.compact(&mut inner_context(cx, &mut Vec::new()));
        }
        self.expiring = fresh;
        self.expiry_timer_set = false;
        self.set_expiry_timer(cx);
    }
}
