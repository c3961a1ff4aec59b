//! Detects a deadlock: a call that blocks the only thread of the runtime for which it waits.
//!
//! tokio does not reveal which thread drives a runtime. So the caller starts an empty task, and checks that it ends.

use core::time::Duration;

use super::monitor::block_for;
use super::{Runtime, either};

const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

impl Runtime {
    /// Whether the runtime has one thread, and runs no task while this thread blocks. False once `_awaited` is ready.
    pub(crate) fn is_blocked(&self, _awaited: impl Future) -> bool {
        if_simulated!(|_| false);
        match self {
            #[cfg(feature = "driver-tokio")]
            Self::Tokio(handle) if handle.metrics().num_workers() == 1 => {
                let probe = async { drop(handle.spawn(async {}).await) };
                block_for(PROBE_TIMEOUT, either(async { drop(_awaited.await) }, probe)).is_none()
            }
            _ => false,
        }
    }
}
