//! Limits the requests that all clients together have pending at one node.
//!
//! They get half of `max_pending_requests` and `max_pending_bytes`, so that the node's own callers are still served.

use crate::replicated::Config;
use crate::window::Load;

/// A connection with fewer pending requests than this may send a small one beyond the limit. Otherwise two busy
/// clients could lock all others out.
const GUARANTEED: Load = Load { requests: 4, bytes: 4 << 10 };

/// The pending requests of all clients of one port.
#[derive(Clone, Debug)]
pub struct ClientShare {
    limit: Load,
    pending: Load,
}

impl ClientShare {
    /// The share at a node with this configuration.
    #[must_use]
    pub const fn new(config: &Config) -> Self {
        let requests = config.max_pending_requests.div_ceil(2);
        Self { limit: Load { requests, bytes: config.max_pending_bytes.div_ceil(2) }, pending: Load::NONE }
    }

    /// Counts a request of `bytes`, from a connection that has `others` pending. Returns false if it must be refused.
    pub const fn admit(&mut self, bytes: usize, others: usize) -> bool {
        let is_guaranteed = others < GUARANTEED.requests && bytes <= GUARANTEED.bytes;
        let fits = self.pending.requests < self.limit.requests && self.pending.bytes < self.limit.bytes;
        if fits || is_guaranteed {
            self.pending = self.pending.plus(Load::one(bytes));
        }
        fits || is_guaranteed
    }

    /// The node has answered an admitted request of `bytes`.
    pub const fn release(&mut self, bytes: usize) {
        self.pending = self.pending.minus(Load::one(bytes));
    }
}
