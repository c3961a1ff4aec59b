//! Handles Ctrl-C: the first one ends the command early, with its results so far.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use signal_hook::consts::SIGINT;
use signal_hook::flag;

use super::UNDECIDED;

/// A flag that the first Ctrl-C sets. The second Ctrl-C exits the process immediately.
pub(super) fn stop_flag() -> &'static AtomicBool {
    static STOP: OnceLock<Arc<AtomicBool>> = OnceLock::new();
    STOP.get_or_init(|| {
        let stop = Arc::new(AtomicBool::new(false));
        // The first handler exits if the flag is set, and the second sets it. Handlers run in the order of
        // registration, so only a second Ctrl-C exits. If registration fails, we ignore that, and Ctrl-C
        // simply kills the process.
        let _ = flag::register_conditional_shutdown(SIGINT, i32::from(UNDECIDED), Arc::clone(&stop));
        let _ = flag::register(SIGINT, Arc::clone(&stop));
        stop
    })
}
