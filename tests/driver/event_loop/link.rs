//! A link between two nodes that a test can damage: a proxy for connections.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use crate::tally::listener;

/// Passes connections on to a node.
pub(crate) struct Link {
    /// The address to connect to.
    pub(crate) address: SocketAddr,
    faults: Arc<Faults>,
}

struct Faults {
    is_silent: AtomicBool,
    bytes_max: AtomicUsize,
}

impl Link {
    /// A link to `node` without faults.
    pub(crate) fn to(node: SocketAddr) -> Self {
        let listener = listener();
        let address = listener.local_addr().unwrap();
        let faults =
            Arc::new(Faults { is_silent: AtomicBool::new(false), bytes_max: AtomicUsize::new(usize::MAX) });
        let link = Self { address, faults: Arc::clone(&faults) };
        thread::spawn(move || {
            for here in listener.incoming().flatten() {
                let Ok(there) = TcpStream::connect(node) else { continue };
                pass_on(&here, &there, &faults);
                pass_on(&there, &here, &faults);
            }
        });
        link
    }

    /// Loses all bytes from now on, without an error, or no more. A connection that has lost bytes stays silent for ever.
    pub(crate) fn set_silent(&self, is_silent: bool) {
        self.faults.is_silent.store(is_silent, Ordering::SeqCst);
    }

    /// Each connection stops after this number of bytes in one direction, until the number is raised.
    pub(crate) fn set_bytes_max(&self, bytes: usize) {
        self.faults.bytes_max.store(bytes, Ordering::SeqCst);
    }
}

/// Starts a thread that copies one direction of a connection.
fn pass_on(from: &TcpStream, to: &TcpStream, faults: &Arc<Faults>) {
    let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
    let faults = Arc::clone(faults);
    thread::spawn(move || {
        let mut chunk = [0; 4096];
        let mut passed = 0;
        let mut has_lost = false;
        while let Ok(read @ 1..) = from.read(&mut chunk) {
            passed += read;
            while passed > faults.bytes_max.load(Ordering::SeqCst) {
                thread::sleep(Duration::from_millis(1));
            }
            has_lost |= faults.is_silent.load(Ordering::SeqCst);
            if !has_lost && to.write_all(&chunk[..read]).is_err() {
                break;
            }
        }
        if !has_lost {
            let _ = to.shutdown(Shutdown::Both);
        }
    });
}
