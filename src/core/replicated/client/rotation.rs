//! Decides which node a caller uses. It stays with one node for as long as that works, and then takes the next
//! address in its list.
//!
//! Leaving a node is expensive, because every write in flight is sent again. So a slow reply is no reason to leave.
//! A node that works sends keep-alives however long its requests take, and we leave when those stop.

use core::time::Duration;

use crate::replicated::Cause;
use crate::time::Time;

/// The pause after one round through all addresses without a success. It doubles with each further round.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_millis(250);
/// After all nodes have reported a full disk, we stay with the last one for this long.
const FULL_DISK_PATIENCE: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Rotation {
    nodes: usize,
    silence_timeout: Duration,
    /// The position in the list of the node that we use, or will dial next.
    position: usize,
    connection: Connection,
    /// How many nodes we have left since the last success.
    failures: usize,
    /// How many nodes in a row have rejected us.
    rejections: usize,
    /// How many nodes we have left because of a full disk.
    full_disks: usize,
    /// Why we have no connection.
    trouble: Option<Cause>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Connection {
    Closed { dial_at: Time },
    Dialing { heard_at: Time },
    Open { heard_at: Time, opened_at: Time, succeeded_at: Option<Time> },
}

impl Rotation {
    /// `nodes` is not 0.
    pub(super) fn new(nodes: usize, silence_timeout: Duration, seed: u64) -> Self {
        Self {
            nodes,
            silence_timeout,
            position: usize::try_from(seed % nodes as u64).unwrap_or(0),
            connection: Connection::Closed { dial_at: Time::ZERO },
            failures: 0,
            rejections: 0,
            full_disks: 0,
            trouble: None,
        }
    }

    pub(super) const fn is_open(&self) -> bool {
        matches!(self.connection, Connection::Open { .. })
    }

    pub(super) const fn trouble(&self) -> Option<Cause> {
        self.trouble
    }

    /// When we may dial the next node. `None` while we have a connection, or are dialling.
    pub(super) const fn dial_at(&self) -> Option<Time> {
        if let Connection::Closed { dial_at } = self.connection { Some(dial_at) } else { None }
    }

    /// When the node counts as dead, unless something arrives from it.
    pub(super) fn silent_at(&self) -> Option<Time> {
        match self.connection {
            Connection::Closed { .. } => None,
            Connection::Dialing { heard_at } | Connection::Open { heard_at, .. } => {
                Some(heard_at.after(self.silence_timeout))
            }
        }
    }

    /// Returns the position of the node to dial.
    pub(super) const fn dial(&mut self, now: Time) -> usize {
        self.connection = Connection::Dialing { heard_at: now };
        self.position
    }

    pub(super) const fn on_connected(&mut self, now: Time) {
        if matches!(self.connection, Connection::Dialing { .. }) {
            self.connection = Connection::Open { heard_at: now, opened_at: now, succeeded_at: None };
            self.rejections = 0;
            self.trouble = None;
        }
    }

    pub(super) const fn on_heard(&mut self, now: Time) {
        if let Connection::Dialing { heard_at } | Connection::Open { heard_at, .. } = &mut self.connection {
            *heard_at = now;
        }
    }

    pub(super) const fn on_success(&mut self, now: Time) {
        self.failures = 0;
        if let Connection::Open { succeeded_at, .. } = &mut self.connection {
            *succeeded_at = Some(now);
        }
    }

    /// Decides whether to leave our node, which has failed an attempt that was sent at `sent_at`.
    pub(super) fn must_leave(&mut self, cause: Cause, sent_at: Time, now: Time) -> bool {
        let Connection::Open { opened_at, succeeded_at, .. } = self.connection else { return false };
        match cause {
            Cause::Stopped | Cause::Diverged => true,
            // A node that still serves other requests is only overloaded, and so is the next one.
            Cause::TimedOut => succeeded_at.is_none_or(|at| at <= sent_at),
            // Another node may have free space, so we try each once. We must then stay with one, or no read and
            // no deletion would finish before the next write ends its connection.
            Cause::DiskFull(_) => {
                if now.since(opened_at) >= FULL_DISK_PATIENCE {
                    self.full_disks = 0;
                }
                self.full_disks = self.full_disks.saturating_add(1);
                self.full_disks < self.nodes
            }
            _ => false,
        }
    }

    /// Moves on to the next address. Returns whether all nodes have now rejected us.
    pub(super) fn leave(&mut self, cause: Cause, now: Time) -> bool {
        self.position = (self.position + 1) % self.nodes;
        self.failures = self.failures.saturating_add(1);
        let rounds = u32::try_from(self.failures / self.nodes).unwrap_or(u32::MAX);
        let pause = if self.failures.is_multiple_of(self.nodes) {
            FIRST_PAUSE.saturating_mul(2_u32.saturating_pow(rounds.saturating_sub(1))).min(MAX_PAUSE)
        } else {
            Duration::ZERO
        };
        self.connection = Connection::Closed { dial_at: now.after(pause) };
        // A rejection tells the user more than a node that is down, so keep it until we have a connection.
        if cause != Cause::Unreachable || self.trouble.is_none() {
            self.trouble = Some(cause);
        }
        self.rejections = if cause == Cause::Rejected { self.rejections + 1 } else { 0 };
        let is_rejected = self.rejections == self.nodes;
        if is_rejected {
            self.rejections = 0;
        }
        is_rejected
    }
}
