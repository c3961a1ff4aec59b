//! Outgoing messages to one peer: a bounded queue, and a task that maintains a connection and writes frames to it.
//!
//! A connection carries messages only from the node that opened it; the peer answers with keep-alives. The task
//! connects before there is a message to send, and again as soon as it detects that the connection is closed or
//! [silent](super::connection).
//!
//! Connection attempts overlap, and we use the first that succeeds. With one attempt at a time, a lost SYN
//! would cost a second until TCP retransmits it. Shortening the timeout instead would make it impossible to
//! connect over a link with a longer round trip.

use core::time::Duration;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use serde::Serialize;

use super::connection::Connection;
use super::dialer::Dialer;
use super::introduction::Introduction;
use super::link::AnyLink;
use super::link_error::{LinkError, LinkErrorKind, OnLinkError};
use super::undeliverable::{OnUndeliverable, Undeliverable};
use crate::driver::runtime::duplex::{Closer, Duplex};
use crate::driver::runtime::limits::Limits;
use crate::driver::runtime::metrics::Counters;
use crate::driver::runtime::monitor::Monitor;
use crate::driver::runtime::{Tasks, either};
use crate::internal::versions::{HOST, OUTDATED, is_outdated};
use crate::machine::{Capabilities, Origin};
use crate::time::Time;
use crate::wire::frame::{self, Address};

/// The maximum number of attempts to connect to one peer that run at the same time.
const ATTEMPTS_MAX: u32 = 8;

/// The queue of messages to one peer.
pub(super) struct Outbox<M> {
    queue: Monitor<Queue<M>>,
    messages_max: usize,
}

struct Queue<M> {
    messages: VecDeque<M>,
    stop: bool,
    /// This node's `Origin` (the random ids of its store and cluster) when the latest message was queued. The
    /// writer announces it on each new connection, and whenever it changes.
    origin: Option<Origin>,
    /// Whether the peer has sent its first keep-alive on the current connection, which shows that the
    /// expected node is at this address. A node that has neither capabilities nor an introduction does not
    /// wait for that keep-alive, and so never sets this.
    is_answered: bool,
    /// Since when we have been unable to reach the peer: the end of the last working connection, or else our
    /// first attempt to connect. `None` before that attempt, and while a connection works.
    unanswered_since: Option<Time>,
    /// Whether the peer has answered on any connection.
    has_answered: bool,
    /// Whether the writer has stopped dialling this peer for now, because `before_dialing` returned false.
    is_paused: bool,
    /// The capabilities that the peer announced most recently. They are kept after that connection has
    /// closed.
    capabilities: Option<Capabilities>,
    /// Closes the open connection. [`Outbox::stop`] calls it, which interrupts a blocked write.
    closer: Option<Closer>,
    /// A newly opened connection, until the writer task takes it.
    opened: Option<Duplex>,
}

impl<M> Outbox<M> {
    pub(super) fn new(messages_max: usize) -> Self {
        let queue = Queue {
            messages: VecDeque::new(),
            stop: false,
            origin: None,
            is_answered: false,
            unanswered_since: None,
            has_answered: false,
            is_paused: false,
            capabilities: None,
            closer: None,
            opened: None,
        };
        Self { queue: Monitor::new(queue), messages_max: messages_max.max(1) }
    }

    /// Queues `messages`. If that exceeds the capacity, drops the oldest messages, and returns how many were
    /// dropped.
    pub(super) fn push(&self, messages: impl IntoIterator<Item = M>, origin: Option<Origin>) -> usize {
        self.queue.change(|queue| {
            queue.messages.extend(messages);
            queue.origin = origin;
            let excess = queue.messages.len().saturating_sub(self.messages_max);
            queue.messages.drain(..excess).count()
        })
    }

    /// Tells the writer task to exit, and closes its connection in case it is blocked in a write.
    pub(super) fn stop(&self) {
        let closer = self.queue.change(|queue| {
            queue.stop = true;
            queue.closer.take()
        });
        closer.inspect(|close| close());
    }

    pub(super) fn is_connected(&self) -> bool {
        self.queue.read(|queue| queue.closer.is_some())
    }

    /// Whether there is a connection on which the expected node has answered.
    pub(super) fn is_answered(&self) -> bool {
        self.queue.read(|queue| queue.is_answered)
    }

    /// How long we have been trying to reach the peer without an answer. Zero while a connection works.
    pub(super) fn unanswered_for(&self, now: Time) -> Duration {
        self.queue.read(|queue| queue.unanswered_since.map_or(Duration::ZERO, |since| now.since(since)))
    }

    pub(super) fn has_answered(&self) -> bool {
        self.queue.read(|queue| queue.has_answered)
    }

    pub(super) fn is_paused(&self) -> bool {
        self.queue.read(|queue| queue.is_paused)
    }

    #[cfg(feature = "sharding")]
    pub(super) fn announced(&self) -> Option<(Capabilities, bool)> {
        self.queue.read(|queue| Some((queue.capabilities?, queue.is_answered)))
    }

    fn is_stopped(&self) -> bool {
        self.queue.read(|queue| queue.stop)
    }

    /// Waits for a message. Returns false if the task must end.
    async fn wait(&self) -> bool {
        self.queue.until(|queue| (queue.stop || !queue.messages.is_empty()).then_some(!queue.stop)).await
    }

    /// Waits for an open connection. Returns `None` if the task must end.
    async fn wait_for_connection(&self) -> Option<Duplex> {
        self.queue.until(|queue| (queue.stop || queue.opened.is_some()).then(|| queue.opened.take())).await
    }

    /// Hands a newly opened connection to the writer task. It is closed instead if another attempt has
    /// already succeeded, or if the outbox is stopped.
    fn connected(&self, duplex: Duplex) {
        let _dropped_after_the_guard = self.queue.change(|queue| {
            if queue.stop || queue.closer.is_some() {
                return Some(duplex);
            }
            queue.closer = Some(Arc::clone(&duplex.closer));
            queue.opened.replace(duplex)
        });
    }

    /// Removes all messages unless there is a connection, and returns their number.
    fn clear_unless_connected(&self) -> usize {
        self.queue.change(|queue| if queue.closer.is_some() { 0 } else { queue.messages.drain(..).count() })
    }
}

/// Supports mixed-version clusters: the optional messages that this node can decode, and a function that
/// adapts our messages to what a peer can decode.
pub(in crate::driver) struct Dialect<M> {
    /// This node's capabilities. If there are none, we send messages unchanged, and so need not learn the
    /// peer's capabilities first.
    pub(in crate::driver) capabilities: Capabilities,
    /// As [`Machine::for_peer`](crate::machine::Machine::for_peer).
    pub(in crate::driver) for_peer: fn(M, Capabilities) -> Option<M>,
}

/// The task that maintains one connection to a peer, and writes the messages of one `Outbox` to it.
pub(super) struct Writer<M> {
    pub(super) outbox: Arc<Outbox<M>>,
    pub(super) tasks: Arc<Tasks>,
    pub(super) link: AnyLink,
    pub(super) dialer: Arc<Dialer>,
    /// Called before each connection attempt, with the current time and [`Outbox::unanswered_for`]. Returns
    /// whether to make the attempt. It may also stop the outbox, by removing the peer.
    pub(super) before_dialing: Box<dyn Fn(Time, Duration) -> bool + Send + Sync>,
    /// Whether to connect only once there is a message.
    pub(super) waits_for_message: bool,
    pub(super) address: Address,
    /// This node's own address, if it introduces itself.
    pub(super) introduction: Option<Introduction>,
    pub(super) limits: Limits,
    pub(super) counters: Arc<Counters>,
    pub(super) dialect: Dialect<M>,
    pub(super) on_link_error: OnLinkError,
    pub(super) on_undeliverable: OnUndeliverable,
    #[cfg(feature = "tls")]
    pub(super) tls: Option<super::tls::Handshaker>,
}

impl<M: Serialize + Send + 'static> Writer<M> {
    /// Connects and writes until the outbox is stopped.
    pub(super) async fn run(self: Arc<Self>) {
        let runtime = &self.tasks.runtime;
        let interval = self.limits.connect_interval.max(self.limits.connect_timeout / ATTEMPTS_MAX);
        let mut last_attempt: Option<Time> = None;
        let mut connected_before = false;
        let mut attempts = 0usize;
        if self.waits_for_message {
            self.outbox.wait().await;
        }
        self.outbox.queue.change(|queue| queue.unanswered_since = Some(runtime.now()));
        while !self.outbox.is_stopped() {
            let pause =
                last_attempt.map_or(Duration::ZERO, |last| interval.saturating_sub(runtime.since(last)));
            if let Some(Some(duplex)) = runtime.timeout(pause, self.outbox.wait_for_connection()).await {
                event!(debug, "connected");
                self.counters.connects.increment();
                if connected_before {
                    self.counters.reconnects.increment();
                }
                connected_before = true;
                self.use_connection(duplex).await;
            } else if pause.is_zero() {
                let may_dial = self.may_dial();
                if self.outbox.is_stopped() {
                    return;
                }
                last_attempt = Some(runtime.now());
                if !may_dial {
                    self.counters.messages_dropped.add(self.outbox.clear_unless_connected());
                    continue;
                }
                let name = format!("{}-dials-{}", self.address.sender, self.address.receiver);
                if self.tasks.spawn(name, Some("peer"), Arc::clone(&self).attempt(attempts)).is_err() {
                    self.on_attempt_failed();
                }
                attempts = attempts.wrapping_add(1);
            }
        }
    }

    /// Asks `before_dialing` whether to make the next attempt, and records the answer in `is_paused`. We ask
    /// before every attempt, so dialling resumes within one interval of the answer changing.
    fn may_dial(&self) -> bool {
        let now = self.tasks.runtime.now();
        let may_dial = (self.before_dialing)(now, self.outbox.unanswered_for(now));
        if self.outbox.is_paused() == may_dial {
            self.outbox.queue.change(|queue| queue.is_paused = !may_dial);
        }
        may_dial
    }

    /// Tries to connect once.
    async fn attempt(self: Arc<Self>, number: usize) {
        let stopped = self.outbox.queue.until(|queue| queue.stop.then_some(()));
        match self.dialer.connect(&self.link, number, stopped).await {
            Ok(duplex) => self.outbox.connected(duplex),
            Err(error) => {
                event!(debug, "cannot connect: {error}");
                self.on_attempt_failed();
            }
        }
    }

    fn on_attempt_failed(&self) {
        self.counters.connects_failed.increment();
        // Drop the queued messages, unless another attempt has succeeded. They would be stale by the time the
        // peer is reachable again.
        self.counters.messages_dropped.add(self.outbox.clear_unless_connected());
    }

    /// Writes to a connection until it ends, then closes it.
    async fn use_connection(&self, duplex: Duplex) {
        let other = duplex.remote;
        if let Err(error) = self.write_until_closed(duplex).await {
            event!(info, "connection to {other:?} lost: {error}");
            #[cfg(feature = "tls")]
            if let Some(tls) = self.tls.as_ref().filter(|_| !self.outbox.is_stopped()) {
                tls.report_failure(&error, Some(self.address.receiver), other);
            }
            if error.kind() == io::ErrorKind::TimedOut {
                self.counters.connections_silent.increment();
            }
        }
        self.outbox.queue.change(|queue| {
            queue.closer = None;
            queue.is_answered = false;
            // Keep an earlier timestamp if there is one. Another program at the peer's address may be
            // accepting and closing each connection, and that must not count as an answer.
            queue.unanswered_since.get_or_insert(self.tasks.runtime.now());
        });
    }

    /// Writes queued messages and keep-alives until the task must end. Fails if the connection breaks.
    async fn write_until_closed(&self, duplex: Duplex) -> io::Result<()> {
        let mut connection = Connection::new(&self.tasks.runtime, duplex.wire, self.limits.keep_alive)?;
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            connection.secure(tls, self.address.receiver).await?;
        }
        let mut taken = VecDeque::new();
        let mut bytes = Vec::new();
        // The first frame tells the peer who has connected.
        match &self.introduction {
            Some(own) => own.encode(self.address, duplex.local, &mut bytes),
            None => bytes.extend(frame::keep_alive(self.address)),
        }
        connection.write_all(&bytes).await?;
        let mut peer = Capabilities::NONE;
        if self.dialect.capabilities != Capabilities::NONE || self.introduction.is_some() {
            peer = connection.read_capabilities(self.address).await?;
            self.check_release(peer)?;
            self.check_kind(peer)?;
            self.outbox.queue.change(|queue| {
                queue.is_answered = true;
                queue.capabilities = Some(peer);
            });
        }
        self.outbox.queue.change(|queue| {
            queue.unanswered_since = None;
            queue.has_answered = true;
            queue.is_paused = false;
        });
        let mut announced = None;
        loop {
            // Detect a restarted peer before messages are lost on the dead connection.
            connection.check()?;
            let origin = self.outbox.queue.change(|queue| {
                core::mem::swap(&mut taken, &mut queue.messages);
                queue.origin
            });
            if let Some(origin) = origin.filter(|_| origin != announced) {
                announced = Some(origin);
                let written = connection.write_all(&frame::origin_announcement(self.address, origin)).await;
                written.inspect_err(|_| self.counters.messages_dropped.add(taken.len()))?;
            }
            let written = self.write(&mut connection, peer, &mut taken, &mut bytes).await;
            self.counters.messages_dropped.add(taken.len());
            if !written? {
                connection.write_all(&frame::keep_alive(self.address)).await?;
            }
            let goes_on =
                either(async { Ok(self.outbox.wait().await) }, async { Err(connection.attend().await) });
            if self.tasks.runtime.timeout(self.limits.keep_alive, goes_on).await.transpose()? == Some(false) {
                return Ok(());
            }
        }
    }

    /// Fails if the peer's release is so old that it may be unable to decode our messages.
    fn check_release(&self, peer: Capabilities) -> io::Result<()> {
        if !is_outdated(peer, self.dialect.capabilities) {
            return Ok(());
        }
        self.refuse(LinkErrorKind::Outdated, format!("{} {OUTDATED}", self.address.receiver))
    }

    /// Fails if only one of the two sides is a host of many groups. A host and a single node cannot
    /// understand each other's messages.
    fn check_kind(&self, peer: Capabilities) -> io::Result<()> {
        if peer.contains(HOST) == self.dialect.capabilities.contains(HOST) {
            return Ok(());
        }
        let Address { sender, receiver, .. } = self.address;
        let (host, plain) = if peer.contains(HOST) { (receiver, sender) } else { (sender, receiver) };
        let text = format!(
            "{host} is a host of many groups, but {plain} is a plain node: correct the address, or start both in the same way"
        );
        self.refuse(LinkErrorKind::OtherKind, text)
    }

    fn refuse(&self, kind: LinkErrorKind, text: String) -> io::Result<()> {
        self.on_link_error.report(LinkError::new(kind, Some(self.address.receiver), text));
        self.counters.rejected_identity.increment();
        Err(io::ErrorKind::ConnectionRefused.into())
    }

    /// Writes all of `taken`, several frames at a time. Returns whether there was a frame to write.
    async fn write(
        &self,
        connection: &mut Connection<'_>,
        peer: Capabilities,
        taken: &mut VecDeque<M>,
        bytes: &mut Vec<u8>,
    ) -> io::Result<bool> {
        let is_adapted = self.dialect.capabilities != Capabilities::NONE;
        let adapt = if is_adapted { self.dialect.for_peer } else { |message, _| Some(message) };
        let mut has_written = false;
        while !taken.is_empty() {
            bytes.clear();
            let mut frames = 0usize;
            while bytes.len() < self.limits.write_bytes.max(1) {
                let Some(message) = taken.pop_front() else { break };
                let Some(message) = adapt(message, peer) else { continue };
                match frame::encode(self.address, &message, self.limits.message_bytes, bytes) {
                    Ok(()) => frames = frames.saturating_add(1),
                    Err(error) => {
                        self.on_undeliverable
                            .report(Undeliverable::NotSent { to: self.address.receiver, error });
                        self.counters.messages_too_long.increment();
                    }
                }
            }
            if frames == 0 {
                continue;
            }
            let written = connection.write_all(bytes).await;
            if written.is_err() {
                self.counters.messages_dropped.add(frames);
            }
            written?;
            has_written = true;
            self.counters.writes.increment();
            self.counters.frames_sent.add(frames);
            self.counters.bytes_sent.add(bytes.len());
            // Release the memory that one long message needed.
            bytes.shrink_to(self.limits.write_bytes.saturating_mul(2));
        }
        Ok(has_written)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;
    use crate::driver::network::dialer::Dialing;
    use crate::driver::network::link::{Destination, Link, PeerIdentity, pipe};
    use crate::driver::network::options::Options;
    use crate::driver::runtime::Runtime;
    use crate::driver::runtime::monitor::{block_for, block_on};
    use crate::durable::Identity;
    use crate::id::{ClusterId, NodeId};

    /// A link whose first attempt has no answer, as if its first packet was lost.
    #[derive(Default)]
    struct SlowStart {
        attempts: AtomicU32,
        has_connected: Arc<Monitor<bool>>,
    }

    impl Link for SlowStart {
        async fn connect(&self, _: &Destination) -> io::Result<Duplex> {
            if self.attempts.fetch_add(1, Ordering::Relaxed) == 0 {
                return core::future::pending().await;
            }
            self.has_connected.change(|has_connected| *has_connected = true);
            let (sender, receiver) = pipe();
            Ok(Duplex::new(sender, receiver))
        }

        async fn accept(&self) -> io::Result<(PeerIdentity, Duplex)> {
            core::future::pending().await
        }
    }

    #[test]
    fn a_full_queue_drops_its_oldest_message() {
        let outbox = Outbox::new(2);
        assert_eq!(['a', 'b', 'c'].map(|message| outbox.push([message], None)), [0, 0, 1]);
        assert_eq!(outbox.queue.read(|queue| queue.messages.clone()), ['b', 'c']);
        assert!(block_on(outbox.wait()));
        outbox.stop();
        assert!(!block_on(outbox.wait()));
    }

    #[test]
    fn an_attempt_without_an_answer_does_not_delay_the_next() {
        let identity = Identity { cluster: ClusterId(1), node: NodeId(1) };
        let mut options = Options::new(identity);
        // Disable the timeout, so that the first attempt hangs until the outbox is stopped.
        options.limits.connect_timeout = Duration::MAX;
        let link = SlowStart::default();
        let has_connected = Arc::clone(&link.has_connected);
        let outbox = Arc::new(Outbox::<u8>::new(1));
        let tasks = Tasks::new(Runtime::Threads, |_| ());
        let writer = Writer {
            outbox: Arc::clone(&outbox),
            tasks: Arc::clone(&tasks),
            link: AnyLink::new(link),
            dialer: Dialing::new(&options).to(NodeId(2), "n2:1".parse().unwrap()),
            before_dialing: Box::new(|_, _| true),
            waits_for_message: false,
            address: Address { cluster: ClusterId(1), sender: NodeId(1), receiver: NodeId(2) },
            introduction: None,
            limits: Limits::default(),
            dialect: Dialect { capabilities: Capabilities::NONE, for_peer: |message, _| Some(message) },
            on_link_error: OnLinkError::default(),
            #[cfg(feature = "tls")]
            tls: None,
            on_undeliverable: OnUndeliverable::default(),
            counters: Arc::new(Counters::new(identity)),
        };
        tasks.spawn("writer".to_owned(), None, Arc::new(writer).run()).unwrap();
        assert!(block_for(Duration::from_secs(60), has_connected.until(|it| it.then_some(()))).is_some());
        outbox.stop();
        tasks.join();
    }
}
