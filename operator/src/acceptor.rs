//! An accept loop with a thread for each connection, and a limit on their number.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The most connections that we serve at a time. Others wait in the listener's backlog, where they don't use
/// up the node's file descriptors.
const CONNECTIONS_MAX: usize = 8;
/// How long the accept loop sleeps when it is at `CONNECTIONS_MAX`, or after an error such as running out of
/// file descriptors.
const PAUSE: Duration = Duration::from_millis(20);

/// The handle of a thread that accepts connections. Dropping it closes the listener, but lets open
/// connections finish.
pub(crate) struct Acceptor {
    is_closed: Arc<AtomicBool>,
    wake: Box<dyn Fn() -> bool + Send + Sync>,
    thread: Option<JoinHandle<()>>,
}

impl Acceptor {
    /// Starts a thread that calls `accept` in a loop, and runs `serve` on a new thread for each connection.
    /// On drop we call `wake`, which must connect to the listener to unblock `accept`, and return whether
    /// that worked.
    pub(crate) fn spawn<C: Send + 'static>(
        name: &'static str,
        accept: impl Fn() -> io::Result<C> + Send + 'static,
        wake: impl Fn() -> bool + Send + Sync + 'static,
        serve: impl Fn(C) -> io::Result<()> + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let (is_closed, serve) = (Arc::new(AtomicBool::new(false)), Arc::new(serve));
        let closed = Arc::clone(&is_closed);
        let builder = move || thread::Builder::new().name(name.to_owned());
        let thread = builder().spawn(move || {
            while !closed.load(Ordering::SeqCst) {
                // The reference count of `serve` tells us how many connections are open: this loop holds one
                // reference, and each connection's thread another.
                let has_room = Arc::strong_count(&serve) <= CONNECTIONS_MAX;
                let Some(Ok(connection)) = has_room.then(&accept) else {
                    thread::sleep(PAUSE);
                    continue;
                };
                let serve = Arc::clone(&serve);
                // We can ignore a failure to spawn the thread or to serve the request. Either one closes the
                // connection, and the client reports that.
                let _ = builder().spawn(move || serve(connection));
            }
        })?;
        Ok(Self { is_closed, wake: Box::new(wake), thread: Some(thread) })
    }
}

impl Drop for Acceptor {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::SeqCst);
        if (self.wake)() {
            let _ = self.thread.take().map(JoinHandle::join);
        }
    }
}
