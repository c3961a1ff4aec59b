//! Graceful shutdown on a signal.

#[cfg(unix)]
use std::sync::atomic::{AtomicBool, Ordering};
#[cfg(unix)]
use std::sync::{Arc, LazyLock};

use quorate::driver::service::{Served, Service};

use crate::Error;

/// By shell convention, a process killed by a signal has this exit status plus the signal's number.
#[cfg(unix)]
const SIGNAL_STATUS: i32 = 128;

/// True until [`on_stop_signal`] has registered its handlers. While it is true, the handlers from
/// `exit_on_early_signals` exit the process on a signal.
#[cfg(unix)]
static IS_EARLY: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| Arc::new(AtomicBool::new(true)));

/// Makes SIGTERM and SIGINT [stop the node gracefully](Service::shutdown_gracefully): a leader first transfers its leadership.
/// A second signal ends the process at once. The program must exit when [`Service::join`] returns.
///
/// SIGHUP no longer ends the process: tools send it after a renewal of certificates, which a node reloads by itself. Nor does
/// SIGXFSZ, so a write beyond the limit on the size of files stops the node with a reason.
///
/// The handlers last as long as the process. On other systems than Unix this function does nothing.
///
/// # Errors
/// The operating system refuses the handlers or their thread.
pub fn stop_on_signals<S: Served>(service: &Service<S>) -> Result<(), Error> {
    let service = service.clone();
    on_stop_signal(move || service.shutdown_gracefully())
}

/// As [`stop_on_signals`], for any other kind of node: the first signal calls `stop`.
///
/// # Errors
/// The operating system refuses the handlers or their thread.
pub fn on_stop_signal(stop: impl Fn() + Send + 'static) -> Result<(), Error> {
    #[cfg(unix)]
    {
        use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM, SIGXFSZ};
        use signal_hook::iterator::Signals;
        use signal_hook::low_level::{emulate_default_handler, exit};

        let failed = crate::error::cannot("handle signals");
        let mut signals = Signals::new([SIGTERM, SIGINT, SIGHUP, SIGXFSZ]).map_err(&failed)?;
        IS_EARLY.store(false, Ordering::SeqCst);
        let handle = move || {
            let stops = signals.forever().filter(|signal| matches!(*signal, SIGTERM | SIGINT));
            for (earlier, signal) in stops.enumerate() {
                match earlier {
                    0 => stop(),
                    _ if is_process_1() => exit(SIGNAL_STATUS + signal),
                    _ => drop(emulate_default_handler(signal)),
                }
            }
        };
        std::thread::Builder::new().name("signals".to_owned()).spawn(handle).map_err(failed)?;
    }
    #[cfg(not(unix))]
    let _ = stop;
    Ok(())
}

/// Makes SIGTERM and SIGINT end process 1 of a container, until [`on_stop_signal`] or [`stop_on_signals`] takes them over. Call it
/// before a node starts, as [`Run::start`](crate::Run::start) does. An interrupted start loses nothing.
///
/// The kernel drops these signals while process 1 has no handler. They end any other process, so there this function does nothing.
///
/// # Errors
/// The operating system refuses the handlers.
pub fn exit_on_early_signals() -> Result<(), Error> {
    #[cfg(unix)]
    if is_process_1() {
        use signal_hook::consts::{SIGINT, SIGTERM};
        use signal_hook::flag::register_conditional_shutdown;

        for signal in [SIGTERM, SIGINT] {
            register_conditional_shutdown(signal, SIGNAL_STATUS + signal, Arc::clone(&IS_EARLY))
                .map_err(crate::error::cannot("handle signals"))?;
        }
    }
    Ok(())
}

/// Whether we run as PID 1, as in a container. The kernel does not apply a signal's default action to that
/// process, even if it raises the signal itself, so we have to exit explicitly.
#[cfg(unix)]
fn is_process_1() -> bool {
    std::process::id() == 1
}
