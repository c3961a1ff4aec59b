//! Accepts TCP connections, from peers or from clients, and serves each on a thread of its own.

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The most connections that one listener serves concurrently. Further ones are closed immediately.
const MAX_CONNECTIONS: usize = 256;
/// The pause after a failed `accept`. An error such as a lack of file descriptors would otherwise recur in a
/// busy loop.
const ERROR_PAUSE: Duration = Duration::from_millis(100);

/// The thread that accepts connections. Dropping this stops it, but leaves accepted connections open.
#[derive(Debug)]
pub struct Listener {
    address: SocketAddr,
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Listener {
    /// Calls `serve` on a new thread for each connection to `socket`.
    pub fn start(socket: TcpListener, serve: impl Fn(TcpStream) + Send + Sync + 'static) -> io::Result<Self> {
        let address = socket.local_addr()?;
        let is_stopped = Arc::new(AtomicBool::new(false));
        let stop_flag = Arc::clone(&is_stopped);
        let thread = thread::spawn(move || accept(&socket, &stop_flag, &Arc::new(serve)));
        Ok(Self { address, is_stopped, thread: Some(thread) })
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        // The standard library cannot interrupt `accept`, so we wake the thread with a connection.
        if TcpStream::connect(self.address).is_ok()
            && let Some(thread) = self.thread.take()
        {
            let _ = thread.join();
        }
    }
}

fn accept(
    socket: &TcpListener,
    is_stopped: &AtomicBool,
    serve: &Arc<impl Fn(TcpStream) + Send + Sync + 'static>,
) {
    for connection in socket.incoming() {
        if is_stopped.load(Ordering::SeqCst) {
            return;
        }
        // The thread of each connection holds one clone of `serve`.
        let open_connections = Arc::strong_count(serve) - 1;
        match connection {
            Ok(stream) if open_connections < MAX_CONNECTIONS => {
                let serve = Arc::clone(serve);
                thread::spawn(move || serve(stream));
            }
            Ok(_) => eprintln!("rejected a connection: {MAX_CONNECTIONS} are open already"),
            Err(error) => {
                eprintln!("cannot accept a connection: {error}");
                thread::sleep(ERROR_PAUSE);
            }
        }
    }
}
