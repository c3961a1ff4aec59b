//! The event loop.

use std::collections::BTreeMap;
use std::error::Error;
use std::net::{SocketAddr, UdpSocket};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

use quorate::id::RequestId;
use quorate::node::{WireAction, WireNode};
use quorate::replicated::Notice;
use quorate::replicated::readiness::WatchedReplica;
use quorate::time::Time;
use quorate::wire::frame::MAGIC;

use crate::lines::{self, Lines};
use crate::{Disk, MTU};

/// The most datagrams that wait for the loop.
const QUEUE: usize = 256;

/// Runs `node` until its store fails or its replica halts.
pub(crate) fn serve(
    mut node: WireNode<WatchedReplica<Lines>, SocketAddr>,
    mut store: Disk,
    socket: &UdpSocket,
) -> Result<(), Box<dyn Error>> {
    let inbox = read_in_background(socket.try_clone()?);
    let started = Instant::now();
    let now = || Time::ZERO.after(started.elapsed());
    let mut clients = BTreeMap::new();
    let mut probers = Vec::new();
    let mut ids = (0..).map(RequestId);
    loop {
        while let Some(action) = node.poll(now()) {
            match action {
                // A datagram that cannot be sent counts as lost.
                WireAction::Send { address, packet, .. } => _ = socket.send_to(&packet, address),
                WireAction::Store(job) => node.done(job.run(&mut store)?, now()),
                WireAction::Notify(Notice::Halted(reason)) => return Err(reason.into()),
                WireAction::Notify(notice) => match notice.request().and_then(|id| clients.remove(&id)) {
                    Some(client) => _ = socket.send_to(lines::reply(&notice).as_bytes(), client),
                    None => eprintln!("{notice:?}"),
                },
                WireAction::Warn(warning) => eprintln!("{warning}"),
            }
        }
        // Only now: the condition is that of the last step, and the timers that were due have just run.
        for prober in probers.drain(..) {
            let _ = socket.send_to(format!("{}\n", node.machine().condition()).as_bytes(), prober);
        }
        // Take all datagrams that have arrived, so that one sync serves them.
        let patience = node.deadline().map_or(Duration::MAX, |deadline| deadline.since(now()));
        for (from, datagram) in inbox.recv_timeout(patience).into_iter().chain(inbox.try_iter().take(QUEUE)) {
            if datagram.starts_with(&MAGIC) {
                node.receive(from, &datagram, now());
            } else if lines::is_probe(&datagram) {
                probers.push(from);
            } else {
                let id = ids.next().ok_or("no id is left")?;
                clients.insert(id, from);
                node.request(lines::request(id, &datagram), now());
            }
        }
    }
}

/// Receives on a thread of its own, so that the socket does not overflow during a sync.
fn read_in_background(socket: UdpSocket) -> Receiver<(SocketAddr, Vec<u8>)> {
    let (sender, inbox) = sync_channel(QUEUE);
    std::thread::spawn(move || {
        // One byte more shows that a datagram was cut off.
        let mut buffer = [0; MTU + 1];
        loop {
            match socket.recv_from(&mut buffer) {
                Ok((length @ ..=MTU, from)) if sender.send((from, buffer[..length].into())).is_err() => {
                    return;
                }
                Ok((..=MTU, _)) => {}
                Ok((_, from)) => eprintln!("refused a datagram of {from}: it exceeds {MTU} bytes"),
                // Some systems report here that an earlier datagram has found no receiver.
                Err(error) => eprintln!("cannot receive: {error}"),
            }
        }
    });
    inbox
}
