//! Whether a callee is live, silent or stopping. A caller sends new calls only to a live one.

/// A callee is silent after this many expiries of the retry timer without a message: at least one full interval.
const SILENT: u8 = 2;
/// A callee counts as stopping for this many expiries: by default, twice as long as a clean stop. The limit is for an application
/// that has replied with [`Cause::Stopped`](super::Cause::Stopped), and continues.
const STOPPING: u8 = 50;

/// Each expiry of the retry timer moves the number towards [`SILENT`]: up for a live callee, and down for a stopping one. It is one
/// byte in a serialized node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
pub(super) struct Contact(u8);

impl Contact {
    pub(super) const LIVE: Self = Self(0);
    pub(super) const STOPPING: Self = Self(SILENT + STOPPING);

    pub(super) const fn is_live(self) -> bool {
        self.0 < SILENT
    }

    pub(super) const fn is_silent(self) -> bool {
        self.0 == SILENT
    }

    pub(super) const fn is_stopping(self) -> bool {
        self.0 > SILENT
    }

    /// The retry timer has expired.
    pub(super) const fn age(&mut self) {
        if self.is_live() {
            self.0 += 1;
        } else if self.is_stopping() {
            self.0 -= 1;
        }
    }

    /// The callee has replied within its session. A stopping one does so too, until it exits.
    pub(super) const fn confirm(&mut self) {
        if !self.is_stopping() {
            *self = Self::LIVE;
        }
    }
}

crate::id::no_nodes_inside!(Contact);
