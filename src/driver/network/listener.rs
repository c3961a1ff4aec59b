//! Incoming connections: accepts them, reads frames from them, and answers with keep-alives.

use core::pin::Pin;
use core::time::Duration;
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::connection::SILENT_INTERVALS;
use super::endpoint::Endpoint;
use super::introduction::announcement_in;
use super::link::{AnyLink, PeerIdentity};
use super::link_error::{LinkError, LinkErrorKind, OnLinkError};
use super::peers::Peers;
use super::routes::Visit;
use super::slots::Slots;
use super::stream::{Stream, is_timeout};
#[cfg(feature = "tls")]
use super::tls::Opening;
use super::undeliverable::{OnUndeliverable, Undeliverable};
use crate::driver::runtime::duplex::Duplex;
use crate::driver::runtime::limits::Limits;
use crate::driver::runtime::metrics::Counters;
use crate::driver::runtime::monitor::Monitor;
use crate::driver::runtime::{OnDrop, Tasks, either};
use crate::id::NodeId;
use crate::internal::node::Provenance;
use crate::internal::wire::announced_name;
use crate::machine::Origin;
use crate::time::Time;
use crate::wire::frame::{self, Address, Decoder, Expected, FrameError};

/// The number of bytes to read from a connection at a time.
const READ_BYTES: usize = 64 << 10;
/// The pause after a failed `accept`: most likely the operating system has run out of a resource.
const REFUSED_PAUSE: Duration = Duration::from_millis(50);

/// The receiver of the messages that arrive.
pub(in crate::driver) trait Sink<M>: Send + Sync {
    fn is_stopping(&self) -> bool;

    /// Waits until the inbox has free space, then moves as many `messages` into it as fit, in order. Returns
    /// false if the node is stopping.
    fn deliver<'a>(
        &'a self,
        from: Remote,
        messages: &'a mut VecDeque<M>,
    ) -> Pin<Box<dyn Future<Output = bool> + Send + 'a>>;
}

/// The sender of a message, and the `Origin` (the random ids of its store and cluster) that it has announced
/// on this connection, if any.
pub(in crate::driver) type Remote = (NodeId, Option<Origin>);

/// The state that all incoming connections of a node share.
pub(super) struct Listener<M> {
    pub(super) expected: Expected,
    pub(super) limits: Limits,
    pub(super) counters: Arc<Counters>,
    pub(super) sink: Arc<dyn Sink<M>>,
    pub(super) peers: Arc<Peers<M>>,
    pub(super) slots: Slots,
    pub(super) tasks: Arc<Tasks>,
    pub(super) on_undeliverable: OnUndeliverable,
    pub(super) on_link_error: OnLinkError,
    /// The advice to include in the error report if accepting a connection fails.
    pub(super) accept_remedy: &'static str,
    /// Whether the node has closed its network.
    pub(super) is_closed: Arc<Monitor<bool>>,
}

/// Why a connection ends.
#[derive(Debug)]
enum CloseReason {
    /// The peer closed it, it broke, or the node is stopping.
    Closed,
    /// Nothing arrived for several keep-alive intervals, or a frame or the handshake was incomplete for too long.
    Silent,
    /// A frame was invalid.
    Rejected(FrameError),
    /// A frame was valid, but the message in it could not be decoded.
    Malformed,
}

impl<M: Serialize + DeserializeOwned + Send + 'static> Listener<M> {
    /// Starts the task that accepts connections.
    pub(super) fn start(self, link: AnyLink) -> io::Result<()> {
        let tasks = Arc::clone(&self.tasks);
        tasks.spawn(format!("{}-listen", self.expected.receiver), Some("listener"), Arc::new(self).run(link))
    }

    /// Accepts connections until the node stops.
    async fn run(self: Arc<Self>, link: AnyLink) {
        // Close all incoming connections when this task ends, even if the link has panicked.
        let _closes_all = OnDrop(|| self.slots.close_all());
        for id in 0..u64::MAX {
            let closed = async {
                self.closed().await;
                None
            };
            let accepted = either(closed, async { Some(link.accept().await) }).await;
            let (identity, duplex) = match accepted.filter(|_| !self.sink.is_stopping()) {
                Some(Ok(accepted)) => accepted,
                Some(Err(error)) => {
                    self.on_accept_failed(&error).await;
                    continue;
                }
                None => return,
            };
            if !self.slots.has_room() && self.slots.evict(&self.tasks.runtime).await {
                self.counters.connections_refused.increment();
            }
            if self.slots.has_room() && self.spawn_reader(id, identity, duplex).is_ok() {
                self.counters.connections_accepted.increment();
            } else {
                event!(warn, "connection refused: too many are open");
                self.counters.connections_refused.increment();
            }
        }
    }

    async fn closed(&self) {
        self.is_closed.until(|is_closed| is_closed.then_some(())).await;
    }

    async fn on_accept_failed(&self, error: &io::Error) {
        use io::ErrorKind::{ConnectionAborted, ConnectionReset, Interrupted};
        if !matches!(error.kind(), ConnectionAborted | ConnectionReset | Interrupted) {
            let text = format!("cannot accept connections of peers ({error}): {}", self.accept_remedy);
            self.on_link_error.report(LinkError::new(LinkErrorKind::Accept, None, text));
        }
        self.tasks.runtime.timeout(REFUSED_PAUSE, self.closed()).await;
    }

    /// Starts the task that reads from a connection. The task has no role, so a panic while decoding closes
    /// only this connection instead of stopping the node.
    fn spawn_reader(self: &Arc<Self>, id: u64, identity: PeerIdentity, duplex: Duplex) -> io::Result<()> {
        self.slots.insert(id, &duplex);
        let guard = ConnectionGuard { listener: Arc::clone(self), id };
        self.tasks.spawn(format!("{}-in", self.expected.receiver), None, async move {
            let other = duplex.remote;
            // `read` consumes and closes the connection before `guard` frees its slot. So the limit on slots
            // also limits the open file descriptors.
            let reason = guard.listener.read(guard.id, identity, duplex).await;
            let counters = &guard.listener.counters;
            let counter = match reason {
                CloseReason::Closed => return,
                CloseReason::Silent => &counters.connections_silent,
                CloseReason::Rejected(
                    FrameError::WrongCluster { .. }
                    | FrameError::WrongReceiver { .. }
                    | FrameError::UnknownSender { .. },
                ) => &counters.rejected_identity,
                CloseReason::Rejected(FrameError::TooLong { .. }) => &counters.rejected_too_long,
                CloseReason::Rejected(_) | CloseReason::Malformed => &counters.rejected_damaged,
            };
            event!(warn, "connection from {other:?} closed: {reason:?}");
            counter.increment();
        })
    }

    /// How often we send a keep-alive on an incoming connection. It is also the read timeout, so a due
    /// keep-alive may be delayed by one more such interval. We therefore use half of the interval that the
    /// peer expects.
    fn answer_interval(&self) -> Duration {
        self.limits.keep_alive / 2
    }

    /// Reads frames from a connection until it ends.
    async fn read(&self, id: u64, identity: PeerIdentity, duplex: Duplex) -> CloseReason {
        let runtime = &self.tasks.runtime;
        let Duplex { wire, remote: other, .. } = duplex;
        let Ok(mut stream) = Stream::new(runtime, wire, self.answer_interval()) else {
            return CloseReason::Closed;
        };
        let mut incoming = Incoming::new(id, self.expected, identity, runtime.now());
        #[cfg(feature = "tls")]
        if let Err(reason) = self.secure(other, &mut stream, &mut incoming).await {
            return reason;
        }
        let mut chunk = vec![0; READ_BYTES];
        let mut last_read = runtime.now();
        // When we started waiting for the rest of a partly received frame, for `frame_timeout`.
        let mut incomplete_since = last_read;
        loop {
            match stream.read(&mut chunk).await {
                Ok(0) => return CloseReason::Closed,
                Ok(read) => {
                    last_read = runtime.now();
                    incoming.decoder.push(chunk.get(..read).unwrap_or_default());
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => last_read = runtime.now(),
                Err(error) if is_timeout(&error) => {
                    if runtime.since(last_read) >= self.limits.keep_alive.saturating_mul(SILENT_INTERVALS) {
                        return CloseReason::Silent;
                    }
                }
                Err(error) => return self.on_broken(other, &error),
            }
            if self.sink.is_stopping() {
                return CloseReason::Closed;
            }
            let end = self.decode(&mut incoming);
            if let Some(CloseReason::Rejected(FrameError::UnknownSender { found })) = end {
                self.report_sender(other, &incoming, found);
            }
            if !self.deliver(&mut stream, &mut incoming).await {
                return CloseReason::Closed;
            }
            if let Some(end) = end {
                return end;
            }
            if incoming
                .stranger_since
                .is_some_and(|since| runtime.since(since) >= self.limits.handshake_timeout)
            {
                return CloseReason::Silent;
            }
            let has_frame = core::mem::take(&mut incoming.has_frame);
            if has_frame || incoming.decoder.pending() == 0 {
                incomplete_since = runtime.now();
            } else if runtime.since(incomplete_since) >= self.limits.frame_timeout {
                return CloseReason::Silent;
            }
        }
    }

    /// Runs the TLS handshake, if this node has TLS.
    #[cfg(feature = "tls")]
    async fn secure(
        &self,
        other: Option<SocketAddr>,
        stream: &mut Stream<'_>,
        incoming: &mut Incoming<M>,
    ) -> Result<(), CloseReason> {
        let Some(tls) = &self.peers.tls else { return Ok(()) };
        match tls.accept(stream).await {
            Ok(Opening::Certified(found)) if incoming.verified.is_some_and(|node| node != found) => {
                self.report_sender(other, incoming, found);
                return Err(CloseReason::Rejected(FrameError::UnknownSender { found }));
            }
            Ok(Opening::Certified(node)) => {
                incoming.certified = Some(node);
                incoming.provenance = Provenance::new(incoming.verified.or(incoming.certified));
            }
            Ok(Opening::Plain(first)) => incoming.decoder.push(&[first]),
            Err(error) => return Err(self.on_broken(other, &error)),
        }
        Ok(())
    }

    /// Reports a sender that differs from the node which the link or the certificate has authenticated.
    #[cfg_attr(not(feature = "tls"), allow(unused_variables, reason = "only TLS names the address"))]
    fn report_sender(&self, other: Option<SocketAddr>, incoming: &Incoming<M>, found: NodeId) {
        if let Some(verified) = incoming.verified.filter(|node| *node != found) {
            let text = format!(
                "a connection was refused: the link has verified {verified}, but the sender claims to be {found}: \
                 give each node its own credentials"
            );
            self.on_link_error.report(LinkError::new(LinkErrorKind::WrongSender, None, text));
        }
        #[cfg(feature = "tls")]
        if let (Some(tls), Some(certified)) =
            (&self.peers.tls, incoming.certified.filter(|node| *node != found))
        {
            tls.report_sender(other, certified, found);
        }
    }

    /// Reports an error of a connection, if TLS is the cause.
    fn on_broken(&self, other: Option<SocketAddr>, error: &io::Error) -> CloseReason {
        event!(debug, "connection from {other:?} broke: {error}");
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.peers.tls {
            tls.report_failure(error, None, other);
        }
        if is_timeout(error) { CloseReason::Silent } else { CloseReason::Closed }
    }

    /// Decodes all complete frames into `incoming.messages`. Returns a reason if the connection must be
    /// closed.
    ///
    /// All frames on a connection must have the same sender. That is the node that the link or the TLS
    /// certificate has authenticated or, without either, the sender of the first frame.
    fn decode(&self, incoming: &mut Incoming<M>) -> Option<CloseReason> {
        loop {
            let authenticated = incoming.verified.or(incoming.certified);
            let known = |from| {
                incoming.provenance.accepts(from)
                    && (self.peers.contains(from) || self.peers.accepts_introductions())
            };
            let frame = match incoming.decoder.poll(known) {
                Ok(Some(frame)) => frame,
                Ok(None) => return None,
                Err(error) => {
                    if let (Some(from), FrameError::TooLong { length, limit }) =
                        (authenticated.or(incoming.provenance.sender()), error)
                    {
                        self.on_undeliverable.report(Undeliverable::TooLong { from, length, limit });
                    }
                    return Some(CloseReason::Rejected(error));
                }
            };
            let from = frame.address().sender;
            incoming.provenance.observe(&frame);
            incoming.has_frame = true;
            if let Some(text) = announcement_in(&frame) {
                incoming.announcement = Some(text.to_owned());
            }
            let name = announced_name(&frame).and_then(|name| name.parse().ok());
            incoming.is_named |= name.is_some();
            let socket = frame.introduction();
            if let Some(endpoint) = name.or_else(|| socket.filter(|_| !incoming.is_named).map(Endpoint::from))
            {
                incoming.visit = self.peers.meet(from, &endpoint, incoming.announcement.as_deref());
            }
            if incoming.stranger_since.take_if(|_| self.peers.contains(from)).is_some() {
                self.slots.recognise(incoming.id);
                self.counters.connections_plain.add(authenticated.is_none().into());
            }
            if frame.is_keep_alive() || socket.is_some() {
                continue;
            }
            if !self.peers.contains(from) {
                return Some(CloseReason::Rejected(FrameError::UnknownSender { found: from }));
            }
            match frame.message() {
                Ok(message) => incoming.messages.push_back(message),
                Err(error) => {
                    self.on_undeliverable.report(Undeliverable::Unreadable { from, error });
                    return Some(CloseReason::Malformed);
                }
            }
            self.counters.frames_received.increment();
        }
    }

    /// Passes all decoded messages to the machine, and sends a keep-alive if one is due. Returns false if the
    /// connection is closed or the node is stopping.
    ///
    /// We keep sending keep-alives while we wait for space in a full inbox. Otherwise the peer would think
    /// that the connection is dead and open a new one, which would get stuck here too.
    async fn deliver(&self, stream: &mut Stream<'_>, incoming: &mut Incoming<M>) -> bool {
        let Some(peer) = incoming.provenance.sender() else { return true };
        let Expected { cluster, receiver: me, .. } = self.expected;
        loop {
            if !incoming.messages.is_empty() {
                let delivered =
                    self.sink.deliver((peer, incoming.provenance.origin()), &mut incoming.messages);
                if self.tasks.runtime.timeout(self.answer_interval(), delivered).await == Some(false) {
                    return false;
                }
            }
            let is_due = incoming
                .last_answer
                .is_none_or(|last| self.tasks.runtime.since(last) >= self.answer_interval());
            // If a slow link is still sending the previous keep-alive, do not queue another one behind it.
            if is_due && stream.is_sending().ok() != Some(true) {
                let address = Address { cluster, sender: me, receiver: peer };
                let answer = frame::announcement(address, self.peers.dialect.capabilities);
                // Treat a timeout here as fatal, like any other error. The send buffer can only be full if
                // the peer has failed to read thousands of keep-alives.
                let mut unsent = &answer[..];
                loop {
                    match stream.write(&mut unsent).await {
                        Ok(true) => break,
                        Ok(false) => {}
                        Err(_) => return false,
                    }
                }
                incoming.last_answer = Some(self.tasks.runtime.now());
            }
            if incoming.messages.is_empty() {
                return true;
            }
        }
    }
}

/// The state of one incoming connection.
struct Incoming<M> {
    /// The connection's key in `Slots`.
    id: u64,
    decoder: Decoder,
    /// When we accepted the connection, for `handshake_timeout`. Cleared once a known peer has sent a valid
    /// frame on it.
    stranger_since: Option<Time>,
    /// Whether the peer has announced a host name, which overrides the IP address in its introduction.
    is_named: bool,
    /// The application's announcement from the peer. It arrives before the peer's address, so we keep it here
    /// until then.
    announcement: Option<String>,
    visit: Option<Visit>,
    /// The peer's id, if the application's `Link` has authenticated it.
    verified: Option<NodeId>,
    /// The node that the certificate names; `None` for plain text.
    certified: Option<NodeId>,
    provenance: Provenance,
    /// Decoded messages that the machine has not received yet.
    messages: VecDeque<M>,
    /// Whether a complete frame has arrived since this was last reset.
    has_frame: bool,
    /// When this node last sent a keep-alive on the connection.
    last_answer: Option<Time>,
}

impl<M> Incoming<M> {
    fn new(id: u64, expected: Expected, identity: PeerIdentity, now: Time) -> Self {
        let verified = match identity {
            PeerIdentity::Verified(node) => Some(node),
            PeerIdentity::Unverified => None,
        };
        Self {
            id,
            decoder: Decoder::new(expected),
            stranger_since: Some(now),
            is_named: false,
            announcement: None,
            visit: None,
            verified,
            certified: None,
            provenance: Provenance::new(verified),
            messages: VecDeque::new(),
            has_frame: false,
            last_answer: None,
        }
    }
}

/// Frees a connection's entry in `Slots` when its task ends, even if the task has panicked.
struct ConnectionGuard<M> {
    listener: Arc<Listener<M>>,
    id: u64,
}

impl<M> Drop for ConnectionGuard<M> {
    fn drop(&mut self) {
        self.listener.slots.remove(self.id);
    }
}
