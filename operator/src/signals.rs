//! Graceful shutdown on a signal.

use quorate::driver::service::{Served, Service};

use crate::Error;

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
        use signal_hook::{iterator::Signals, low_level::emulate_default_handler};

        let failed = crate::error::cannot("handle signals");
        let mut signals = Signals::new([SIGTERM, SIGINT, SIGHUP, SIGXFSZ]).map_err(&failed)?;
        let handle = move || {
            let stops = signals.forever().filter(|signal| matches!(*signal, SIGTERM | SIGINT));
            for (earlier, signal) in stops.enumerate() {
                match earlier {
                    0 => stop(),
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
