//! Partitions without privileges: each node is reached through a TCP proxy, which can stall any direction of any link.
//!
//! As in a real partition, no connection is closed. The stalled bytes arrive late, unless their sender has given up.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;

/// The header of a frame, up to and including its sender: see `quorate::wire::frame`.
const HEADER_BYTES: usize = 32;

/// The ids of a sender and a receiver.
pub(super) type Link = (u64, u64);

/// The proxies of all nodes. Their threads end once this is dropped and the nodes have ended.
#[derive(Default)]
pub(super) struct Network {
    shared: Arc<Shared>,
    proxies: Vec<SocketAddr>,
}

#[derive(Default)]
struct Shared {
    cut: Mutex<BTreeSet<Link>>,
    changed: Condvar,
    stalls: AtomicU64,
    is_dropped: AtomicBool,
}

impl Network {
    /// Starts the proxy of the node that listens at `target`, and returns its address.
    pub(super) fn proxy(&mut self, node: u64, target: SocketAddr) -> io::Result<SocketAddr> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let (address, shared) = (listener.local_addr()?, Arc::clone(&self.shared));
        thread::spawn(move || {
            for caller in listener.incoming().take_while(|_| !shared.is_dropped.load(Ordering::SeqCst)) {
                let shared = Arc::clone(&shared);
                thread::spawn(move || shared.connect(&caller?, node, target));
            }
        });
        self.proxies.push(address);
        Ok(address)
    }

    /// Cuts these links, and heals all others.
    pub(super) fn cut(&self, links: impl IntoIterator<Item = Link>) {
        *self.shared.cut.lock().expect("no proxy panics") = links.into_iter().collect();
        self.shared.changed.notify_all();
    }

    /// How often a connection was stalled.
    pub(super) fn stalls(&self) -> u64 {
        self.shared.stalls.load(Ordering::Relaxed)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.shared.is_dropped.store(true, Ordering::SeqCst);
        self.cut([]);
        // Wakes the threads that accept.
        self.proxies.iter().for_each(|proxy| drop(TcpStream::connect(proxy)));
    }
}

impl Shared {
    fn connect(&self, mut caller: &TcpStream, receiver: u64, target: SocketAddr) -> io::Result<()> {
        let mut header = [0; HEADER_BYTES];
        caller.read_exact(&mut header)?;
        let sender = u64::from_le_bytes(*header.last_chunk().expect("eight bytes"));
        self.pass((sender, receiver));
        let callee = &TcpStream::connect(target)?;
        caller.set_nodelay(true).and(callee.set_nodelay(true))?;
        let pump = |link, from: &mut dyn Read, to| {
            let _ = self.copy(link, from, to);
            [caller, callee].iter().for_each(|stream| drop(stream.shutdown(Shutdown::Both)));
        };
        thread::scope(|scope| {
            scope.spawn(|| pump((receiver, sender), &mut { callee }, caller));
            pump((sender, receiver), &mut header.chain(caller), callee);
        });
        Ok(())
    }

    fn copy(&self, link: Link, from: &mut dyn Read, mut to: &TcpStream) -> io::Result<()> {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let read = from.read(&mut buffer);
            // The end of a stream does not cross a partition either.
            self.pass(link);
            match read? {
                0 => return Ok(()),
                read => to.write_all(&buffer[..read])?,
            }
        }
    }

    /// Blocks while `link` is cut.
    fn pass(&self, link: Link) {
        let cut = self.cut.lock().expect("no proxy panics");
        if cut.contains(&link) {
            self.stalls.fetch_add(1, Ordering::Relaxed);
            drop(self.changed.wait_while(cut, |cut| cut.contains(&link)));
        }
    }
}
