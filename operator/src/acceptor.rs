//! An accept loop with a thread for each connection, and a limit on their number.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Further connections wait in the listener's backlog, where they take no descriptor from the node.
const CONNECTIONS_MAX: usize = 8;
/// The pause at the limit, and after an error such as a lack of descriptors.
const PAUSE: Duration = Duration::from_millis(20);

/// Dropping it closes the listener. Open connections are served to their end.
pub(crate) struct Acceptor {
    is_closed: Arc<AtomicBool>,
    wake: Box<dyn Fn() -> bool + Send + Sync>,
    thread: Option<JoinHandle<()>>,
}

impl Acceptor {
    /// `wake` connects to the listener, to end a blocked `accept`. It returns whether that worked.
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
                // This loop holds one reference, and each connection another.
                let has_room = Arc::strong_count(&serve) <= CONNECTIONS_MAX;
                let Some(Ok(connection)) = has_room.then(&accept) else {
                    thread::sleep(PAUSE);
                    continue;
                };
                let serve = Arc::clone(&serve);
                // Either failure closes the connection, which its client reports.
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
