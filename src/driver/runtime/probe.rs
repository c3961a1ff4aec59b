//! Detects a deadlock in which a blocking call runs on the only worker thread of the tokio runtime that it is
//! waiting for.
//!
//! tokio does not tell us which thread drives a runtime. So we spawn an empty task as a probe, block, and see
//! whether it runs.

use core::time::Duration;

use super::monitor::block_for;
use super::{Runtime, either};

const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

impl Runtime {
    /// Whether this is a single-threaded tokio runtime that runs no task for `PROBE_TIMEOUT` while we block
    /// the calling thread. Returns false early if `_awaited`, the future that the caller wants, completes.
    pub(crate) fn is_blocked(&self, _awaited: impl Future) -> bool {
        if_simulated!(|_| false);
        match self {
            #[cfg(feature = "tokio")]
            Self::Tokio(handle) if handle.metrics().num_workers() == 1 => {
                let probe = async { drop(handle.spawn(async {}).await) };
                block_for(PROBE_TIMEOUT, either(async { drop(_awaited.await) }, probe)).is_none()
            }
            _ => false,
        }
    }
}
