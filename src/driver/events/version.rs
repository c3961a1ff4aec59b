//! Chooses the form of an append during a rolling upgrade. `AppendPaged` needs version 1 of the `EventLog`,
//! so we send a plain `Append` until this node has seen that version become active. The version is checked in
//! the background, so an append never waits for it.

use core::time::Duration;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use super::EventNode;
use crate::driver::runtime::lock;
use crate::events::EventCommand;
use crate::time::Time;

/// The least time between two checks of the active version. An upgrade may stay unfinished for a long time,
/// and we don't want a check for every append until then.
const ASK_INTERVAL: Duration = Duration::from_millis(100);

/// What this node knows about the cluster's active version. That version never decreases, so
/// `has_paged_appends` is never reset.
#[derive(Default)]
pub(super) struct KnownVersion {
    has_paged_appends: Arc<AtomicBool>,
    asked_at: Mutex<Option<Time>>,
}

impl EventNode {
    /// The newest form of `command` that all members are known to support.
    pub(super) fn upgraded(&self, command: EventCommand) -> EventCommand {
        let EventCommand::Append(append) = command else { return command };
        if self.background.version.has_paged_appends.load(Ordering::Relaxed) {
            return EventCommand::AppendPaged(append);
        }
        self.ask_version();
        EventCommand::Append(append)
    }

    fn ask_version(&self) {
        let known = &self.background.version;
        let now = self.background.executor.now();
        let mut asked_at = lock(&known.asked_at);
        if asked_at.is_some_and(|at| now.since(at) < ASK_INTERVAL) {
            return;
        }
        *asked_at = Some(now);
        drop(asked_at);

        let status = self.service().status();
        let has_paged_appends = Arc::clone(&known.has_paged_appends);
        self.background.spawn(async move {
            if status.await.is_ok_and(|status| status.version >= 1) {
                has_paged_appends.store(true, Ordering::Relaxed);
            }
        });
    }
}
