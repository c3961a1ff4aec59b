//! Limits the bytes of the large writes that a keyspace node has in flight.
//!
//! The renewals of all nodes share one log with these writes. If a burst enters the log faster than the links
//! can replicate it, the renewals wait behind it, and locks are lost. The replica's own congestion window
//! cannot prevent that, because it applies only once writes are slow. So a node starts with a small limit,
//! and raises it to the bytes that have succeeded in the last one or two seconds. That bounds the backlog to
//! about that time, whereas on a fast link the limit doubles in each round trip.
//!
//! Small writes, such as those that acquire and release locks, are not counted and never wait here.

use core::time::Duration;

use crate::coordination::keyspace::{Command, Put, Txn, TxnOp};
use crate::time::Time;

/// A write is large if it puts more than this many bytes. The node limits the number of smaller ones.
const SMALL_BYTES: usize = 1 << 10;
/// The lowest limit. A link of 1 Mbit/s carries this in about 4 s, which a renewal can just afford to wait.
/// We don't go lower, because writes that wait here do not time out, so an overload would last longer.
const MIN_BYTES: usize = 512 << 10;
/// Added to the recent successes, so that the limit also grows if a write takes longer than we count them.
const HEADROOM_BYTES: usize = 128 << 10;
/// Successes are counted in periods of this length.
const PERIOD: Duration = Duration::from_secs(1);

/// What a node remembers about its recent large writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct PutWindow {
    /// When the current period began.
    began: Time,
    /// The bytes that have succeeded in the current period, and in the one before it.
    current: usize,
    previous: usize,
    last_admission: Time,
    last_failure: Option<Time>,
}

impl PutWindow {
    /// The bytes of the keys and values that `command` puts, if it is large. Limit its nesting first.
    #[must_use]
    pub fn large_bytes(command: &Command) -> Option<usize> {
        let bytes = match command {
            Command::Put(put) => bytes_of_put(put),
            Command::Txn(txn) => bytes_of_txn(txn),
            _ => 0,
        };
        (bytes > SMALL_BYTES).then_some(bytes)
    }

    /// A further write may be sent while fewer than this many bytes are in flight.
    #[must_use]
    pub fn capacity(mut self, now: Time) -> usize {
        self.advance(now);
        HEADROOM_BYTES.saturating_add(self.current).saturating_add(self.previous).max(MIN_BYTES)
    }

    /// Whether the newest waiting write should go first, because a write has just failed or been cancelled. In
    /// a lasting overload, strict order would send each write only when its caller is about to give up.
    #[must_use]
    pub fn is_shedding(&self, now: Time) -> bool {
        self.last_failure.is_some_and(|at| now.since(at) < PERIOD)
    }

    /// How much longer a write that has waited since `joined` should wait for admission. At zero, it is sent
    /// beyond the limit. That happens in two cases:
    ///
    /// - Nothing has been admitted for a third of `retry_timeout`. The writes in flight may belong to futures
    ///   that their task is not polling, so waiting for them could deadlock.
    /// - The write has waited for four thirds of `retry_timeout`. The limit also stays low on a healthy cluster
    ///   with slow disks, so we must not fail the write. If there is an overload, the replica sheds it.
    #[must_use]
    pub fn time_to_wait(&self, joined: Time, retry_timeout: Duration, now: Time) -> Duration {
        let patience = retry_timeout / 3;
        self.last_admission.min(joined.after(retry_timeout)).after(patience).since(now)
    }

    /// A write has been admitted within the limit.
    pub const fn on_admission(&mut self, now: Time) {
        self.last_admission = now;
    }

    /// A write of `bytes` has ended, or its caller has dropped it. It has succeeded if the state machine responded.
    pub fn on_end(&mut self, bytes: usize, has_succeeded: bool, now: Time) {
        if has_succeeded {
            self.advance(now);
            self.current = self.current.saturating_add(bytes);
        } else {
            self.last_failure = Some(now);
        }
    }

    fn advance(&mut self, now: Time) {
        let age = now.since(self.began);
        if age >= PERIOD.saturating_mul(2) {
            *self = Self { began: now, current: 0, previous: 0, ..*self };
        } else if age >= PERIOD {
            *self = Self { began: self.began.after(PERIOD), current: 0, previous: self.current, ..*self };
        }
    }
}

const fn bytes_of_put(put: &Put) -> usize {
    put.key.len().saturating_add(put.value.len())
}

fn bytes_of_txn(txn: &Txn) -> usize {
    let bytes_of = |op: &TxnOp| match op {
        TxnOp::Put(put) => bytes_of_put(put),
        TxnOp::Txn(nested) => bytes_of_txn(nested),
        _ => 0,
    };
    txn.success.iter().chain(&txn.failure).map(bytes_of).fold(0, usize::saturating_add)
}
