//! Graceful shutdown on a signal.

#[cfg(unix)]
use std::sync::atomic::{AtomicBool, Ordering};
#[cfg(unix)]
use std::sync::{Arc, LazyLock};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use quorate::driver::running::RunningNode;
use quorate::driver::service::{Served, Service};

use crate::Error;

/// By shell convention, a process killed by a signal has this exit status plus the signal's number.
#[cfg(unix)]
const SIGNAL_STATUS: i32 = 128;

/// True until [`on_stop_signal`] has registered its handlers. While it is true, the handlers from
/// `exit_on_early_signals` exit the process on a signal.
#[cfg(unix)]
static IS_EARLY: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| Arc::new(AtomicBool::new(true)));

/// The nodes of sagas that a signal stops. Their steps may call a service of this process, so services stop after them.
static SAGAS: Mutex<Vec<Box<dyn RunningNode>>> = Mutex::new(Vec::new());
/// How often a service checks whether `SAGAS` have stopped.
const SAGAS_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Makes SIGTERM and SIGINT [stop the node gracefully](Service::shutdown_gracefully): a leader first transfers its leadership.
/// A second signal ends the process at once. The program must exit when [`Service::join`] returns.
///
/// If this process has started sagas with `Run::start_sagas`, the service keeps serving their steps until they have stopped.
///
/// SIGHUP no longer ends the process: tools send it after a renewal of certificates, which a node reloads by itself. Nor does
/// SIGXFSZ, so a write beyond the limit on the size of files stops the node with a reason.
///
/// The handlers last as long as the process. On other systems than Unix this function does nothing.
///
/// # Errors
/// The operating system refuses the handlers or their thread.
pub fn stop_on_signals<S: Served>(service: &Service<S>) -> Result<(), Error> {
    stop_service_on_signals(service.clone())
}

pub(crate) fn stop_service_on_signals(service: impl RunningNode + 'static) -> Result<(), Error> {
    let sagas_run = || SAGAS.lock().unwrap_or_else(PoisonError::into_inner).iter().any(|it| it.is_live());
    on_stop_signal(move || {
        // `join` would also wait for a blocking step that hangs, so we poll instead. While this thread waits,
        // the thread that has stopped the sagas handles a second signal.
        while sagas_run() {
            std::thread::sleep(SAGAS_POLL_INTERVAL);
        }
        service.shutdown_gracefully();
    })
}

#[cfg(feature = "saga")]
pub(crate) fn stop_sagas_on_signals(sagas: quorate::driver::sagas::Sagas) -> Result<(), Error> {
    let stopped = sagas.clone();
    on_stop_signal(move || stopped.shutdown())?;
    // Add the node only now that it has a handler. Otherwise a service could wait for sagas that nothing stops.
    SAGAS.lock().unwrap_or_else(PoisonError::into_inner).push(Box::new(sagas));
    Ok(())
}

/// As [`stop_on_signals`], for any other kind of node: the first signal calls `stop`, without waiting for any sagas.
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
