//! A simulated TCP connection. Bytes arrive in order and in arbitrary pieces, buffers are bounded, and a partition delays bytes without an
//! error.

use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};

use super::{Crash, HostId, World, lock};
use crate::driver::runtime::duplex::{Duplex, Wire};
use crate::internal::nanos;

/// One in this many writes is a short write, which accepts only some of its bytes.
const SHORT_WRITE_RARITY: u64 = 16;
/// On a rate-limited link, we split writes into packets so that this many are sent per second. A long write
/// then arrives gradually, as on a real link, instead of all at once after a long silence.
const PACKETS_PER_SECOND: u64 = 100;

/// A connection between two hosts. In each array, index 0 is the side that connected, and index 1 the side
/// that accepted.
pub(super) struct Connection {
    pub(super) hosts: [HostId; 2],
    buffer_bytes: usize,
    ends: Mutex<[End; 2]>,
}

#[derive(Default)]
struct End {
    state: State,
    /// What the other end has sent, and this one has not read.
    incoming: VecDeque<Packet>,
    incoming_bytes: usize,
    /// On a rate-limited link, the time at which the sender will have finished transmitting everything in
    /// `incoming`.
    busy_until: Duration,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Open,
    Closed,
    Reset,
}

struct Packet {
    arrival: Duration,
    /// The payload. An empty packet marks the end of the stream, like a FIN.
    bytes: VecDeque<u8>,
}

impl Connection {
    pub(super) fn open(
        world: &Arc<World>,
        hosts: [HostId; 2],
        addresses: [SocketAddr; 2],
    ) -> (Weak<Self>, [Duplex; 2]) {
        let buffer_bytes = world.vary("socket buffer", 1 << 20, &[16 << 10]);
        let connection = Arc::new(Self { hosts, buffer_bytes, ends: Mutex::default() });
        let ends = [0, 1].map(|side| {
            let socket =
                Arc::new(Socket { world: Arc::clone(world), connection: Arc::clone(&connection), side });
            Duplex {
                wire: Box::new(Arc::clone(&socket)),
                closer: Arc::new(move || socket.close()),
                local: Some(addresses[side]),
                remote: Some(addresses[1 - side]),
            }
        });
        (Arc::downgrade(&connection), ends)
    }

    pub(super) fn wake(&self) {
        let wakers = lock(&self.ends).each_mut().map(|end| [end.reader.take(), end.writer.take()]);
        wakers.into_iter().flatten().flatten().for_each(Waker::wake);
    }

    pub(super) fn reset(&self) {
        for end in lock(&self.ends).iter_mut().filter(|end| end.state == State::Open) {
            end.state = State::Reset;
        }
        self.wake();
    }

    /// Treats the packets that a partition is holding up as retransmitted now, by postponing their arrival
    /// time. A partition only holds up packets that are due after it began. So without this, healing one
    /// partition would let its packets through a later one that is still active.
    pub(super) fn retransmit(&self, world: &World) {
        let now = world.now();
        for (side, end) in lock(&self.ends).iter_mut().enumerate() {
            for packet in &mut end.incoming {
                if world.holds_up(self.hosts[1 - side], self.hosts[side], packet.arrival) {
                    packet.arrival = world.arrival_after_flaps(
                        self.hosts[1 - side],
                        self.hosts[side],
                        packet.arrival.max(now),
                    );
                }
            }
        }
    }

    /// Closes the ends of this connection that are on `host`, whose process has crashed.
    pub(super) fn lose(&self, world: &World, host: HostId, crash: Crash) {
        for side in (0..2).filter(|side| self.hosts[*side] == host) {
            if crash == Crash::PowerCut {
                // A host without power sends nothing more. Mark its end closed first, so that `close` sends
                // no FIN, and discard the packets that a partition holds up, because nobody will retransmit
                // them.
                let mut ends = lock(&self.ends);
                ends[side].state = State::Closed;
                let peer = self.hosts[1 - side];
                ends[1 - side].incoming.retain(|packet| !world.holds_up(host, peer, packet.arrival));
            }
            self.close(world, side);
        }
    }

    fn close(&self, world: &World, side: usize) {
        let mut ends = lock(&self.ends);
        if core::mem::replace(&mut ends[side].state, State::Closed) == State::Open {
            self.send(world, side, &mut ends[1 - side], &[]);
        }
        drop(ends);
        self.wake();
    }

    fn send(&self, world: &World, side: usize, to: &mut End, bytes: &[u8]) {
        let earliest = to.incoming.back().map_or(Duration::ZERO, |last| last.arrival);
        let mut arrival = world.arrival(self.hosts[side], self.hosts[1 - side]);
        if let Some(rate) = world.link(self.hosts[side], self.hosts[1 - side]).bytes_per_second {
            let sending = Duration::from_nanos(nanos(Duration::from_secs(bytes.len() as u64)) / rate);
            to.busy_until = to.busy_until.max(world.now()) + sending;
            arrival += to.busy_until - world.now();
        }
        let arrival = arrival.max(earliest);
        to.incoming.push_back(Packet { arrival, bytes: bytes.to_vec().into() });
        to.incoming_bytes += bytes.len();
        if let Some(reader) = to.reader.take() {
            world.timers.set(arrival, reader);
        }
    }
}

/// One end of a connection. The `Duplex`'s wire and its `Closer` share it, so like a real socket it is closed
/// on drop only when both are gone.
struct Socket {
    world: Arc<World>,
    connection: Arc<Connection>,
    side: usize,
}

impl Socket {
    fn close(&self) {
        self.connection.close(&self.world, self.side);
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.close();
    }
}

impl Wire for Arc<Socket> {
    fn duplicate(&self) -> io::Result<Box<dyn Wire>> {
        Ok(Box::new(Self::clone(self)))
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        let Socket { world, connection, side } = &**self;
        let mut ends = lock(&connection.ends);
        let end = &mut ends[*side];
        match end.state {
            State::Open => {}
            State::Closed => return Poll::Ready(Ok(0)),
            State::Reset => return Poll::Ready(Err(ErrorKind::ConnectionReset.into())),
        }
        let now = world.now();
        let has_arrived = |arrival| {
            arrival <= now && !world.holds_up(connection.hosts[1 - side], connection.hosts[*side], arrival)
        };
        let next = end.incoming.front().map(|packet| packet.arrival);
        if !next.is_some_and(has_arrived) {
            if let Some(arrival) = next.filter(|arrival| *arrival > now) {
                world.timers.set(arrival, cx.waker().clone());
            }
            end.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let mut read = 0;
        while let Some(packet) = end.incoming.front_mut().filter(|packet| has_arrived(packet.arrival)) {
            match packet.bytes.read(&mut buffer[read..])? {
                0 => break,
                more => read += more,
            }
            if packet.bytes.is_empty() {
                end.incoming.pop_front();
            }
        }
        end.incoming_bytes -= read;
        if let Some(writer) = ends[1 - side].writer.take() {
            world.timers.set(now, writer);
        }
        Poll::Ready(Ok(read))
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let Socket { world, connection, side } = &**self;
        let mut ends = lock(&connection.ends);
        if ends[*side].state != State::Open {
            return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
        }
        // As in real TCP, the first write after the peer has closed still succeeds, and the peer's host
        // answers with a reset that fails later calls. During a partition, no such reset can arrive.
        let [one, other] = connection.hosts;
        if ends[1 - side].state != State::Open
            && !world.has_fault(|fault| fault.drops_packets(one, other) || fault.drops_packets(other, one))
        {
            ends[*side].state = State::Reset;
            return Poll::Ready(Ok(bytes.len()));
        }
        let mut length = bytes.len().min(connection.buffer_bytes - ends[1 - side].incoming_bytes);
        if length == 0 {
            ends[*side].writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        if let Some(rate) = world.link(one, other).bytes_per_second {
            length = length.min(usize::try_from(rate.get().div_ceil(PACKETS_PER_SECOND)).unwrap_or(length));
        }
        if world.network.dice.one_in(SHORT_WRITE_RARITY) {
            length = 1 + world.network.dice.index(length);
        }
        world.journal.hash(&bytes[..length]);
        connection.send(world, *side, &mut ends[1 - side], &bytes[..length]);
        Poll::Ready(Ok(length))
    }
}
