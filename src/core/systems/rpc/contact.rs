//! A caller's view of whether a callee is *live* (it has replied recently), *silent* (it has not), or
//! *stopping* (it has rejected a call because it is shutting down). New calls are sent immediately only to a
//! live callee, and are held back otherwise.

/// A callee counts as silent once the retry timer has fired this many times without a reply. Two firings
/// guarantee that at least one full interval has passed.
const SILENT: u8 = 2;
/// A callee counts as stopping until the retry timer has fired this many times, which by default is twice as
/// long as a clean stop may take. Without a limit, we would shun forever an application that replied with
/// [`Cause::Stopped`](super::Cause::Stopped) but kept running.
const STOPPING: u8 = 50;

/// The state of a callee, packed into one counter. Values below [`SILENT`] mean live, and count up each time
/// the retry timer fires. Values above it mean stopping, and count down. Either way the callee ends up
/// silent. A serialized node stores this as one byte.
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

    /// Moves the counter one step towards `SILENT`. Called each time the retry timer fires.
    pub(super) const fn age(&mut self) {
        if self.is_live() {
            self.0 += 1;
        } else if self.is_stopping() {
            self.0 -= 1;
        }
    }

    /// Marks the callee as live, because it has replied in our session. A stopping callee stays stopping,
    /// since it keeps replying until it exits.
    pub(super) const fn confirm(&mut self) {
        if !self.is_stopping() {
            *self = Self::LIVE;
        }
    }
}

crate::id::no_nodes_inside!(Contact);
