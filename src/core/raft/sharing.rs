//! Hooks for a host that runs many Raft groups in one process. They only affect memory use and timing, never
//! what is committed.

use alloc::sync::Arc;

use super::{Payload, Raft, Role};

impl<C: Payload> Raft<C> {
    /// Sets this group's share of the host's entry cache. With `is_paced`, proposals are batched until all
    /// earlier entries are committed.
    pub(crate) fn set_share(&mut self, cached_entries: usize, cached_bytes: usize, is_paced: bool) {
        let share = (cached_entries, cached_bytes, is_paced);
        if share != (self.config.max_cached_entries, self.config.max_cached_bytes, self.config.is_paced) {
            let config = Arc::make_mut(&mut self.config.0);
            (config.max_cached_entries, config.max_cached_bytes, config.is_paced) = share;
            self.evict();
        }
    }

    /// Whether we are an idle leader: no reads are pending, leases are off, and everything is committed. The
    /// host may then delay handling the replies to our heartbeats.
    pub(crate) fn is_quiet_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
            && self.reads.is_empty()
            && self.config.lease.is_zero()
            && self.commit == self.last().index
    }
}
