//! The transport between nodes. TCP is the default; implement [`Link`] for QUIC, iroh or an existing gRPC channel.
//!
//! A link opens and accepts *connections*. Each is a [`Duplex`]: it takes the bytes of [frames](crate::wire::frame) at one end, and
//! gives them at the other. All else is the node's work, and the same on every link: framing, keep-alives, reconnection, queues,
//! the checks of identities, and [TLS](crate::driver::Options), if that is set.
//!
//! Pass a link to `with_link` of any `Setup`, or of [`Options`](crate::driver::Options::with_link). [`MemoryNetwork`] has links for tests.
//! [`docs/embed/transport.md`] has an example.
//!
//! # What a link must guarantee
//! - **Authentication is the link's job.** A node trusts the sender in a frame's header. [`PeerIdentity::Verified`] restricts a
//!   connection to one sender: a frame that names another one is rejected, and closes the connection. With
//!   [`Unverified`](PeerIdentity::Unverified) and without TLS, any host that can connect can act as a member. Likewise,
//!   [`connect`](Link::connect) must verify that it has reached the [node](Destination::node) that was asked for, or others can read
//!   its messages.
//! - **Order, loss and duplicates.** On one connection, bytes arrive in order, once, and without gaps, because a frame may span
//!   several pieces. A connection may end at any
//!   byte, and lose the rest: the protocols repeat their messages. Connections need no order among each other.
//! - **A connection ends with either process.** Never reconnect below a `Duplex`. A node learns its peer's
//!   [capabilities](crate::machine::Capabilities) and the [origin](crate::machine::Origin) of its messages once for each connection,
//!   and a restart can change both. If a link does not notice a dead peer, the node does after three
//!   [keep-alive intervals](crate::driver::Limits::keep_alive), and connects again.
//! - **Size.** A node sends pieces of at most [`MAX_PIECE_BYTES`], however long a message is. A link may split and join pieces,
//!   but must not hold one back until the next arrives. A piece must arrive within three keep-alive intervals: raise the interval
//!   for a link that delivers whole pieces at less than 16 kB a second.
//! - **Backpressure.** [`send`](SendFrames::send) waits while the link's buffers are full, and those must be bounded. A node with a
//!   full inbox stops receiving. That must delay neither other connections nor the opposite direction: a node has two connections to
//!   a peer, so that heartbeats overtake long messages.
//!
//! # Executors
//! The node polls these futures in its own tasks, on its [`Runtime`](crate::driver::Runtime). They must not block. If they need tokio, run the
//! node on tokio. If they are not `Send`, or must run on another executor, give the node the ends of two [`pipe`]s, and copy the bytes
//! in tasks of your own.
//!
//! The node drops an unfinished `send` or `receive` only together with its connection, and an unfinished `accept` only when it stops.
//! So they need not be safe to cancel. It drops the link before `join` returns.
//!
#![cfg_attr(feature = "manual", doc = "[`docs/embed/transport.md`]: crate::manual::transport")]

mod halves;
mod memory;
mod pipe;
pub(super) mod tcp;

use core::fmt;
use core::panic::AssertUnwindSafe;
use core::pin::Pin;
use std::io;
use std::sync::Arc;

use crate::id::NodeId;

pub use super::dialer::Destination;
pub use crate::driver::runtime::duplex::Duplex;
pub use memory::{MemoryLink, MemoryNetwork};
pub use pipe::{PipeReceiver, PipeSender, pipe};

/// The most bytes in one call of [`SendFrames::send`].
pub const MAX_PIECE_BYTES: usize = 64 << 10;

/// The connections of one node. See the [module](self) for what it must guarantee.
///
/// A panic in one of its methods stops the node.
pub trait Link: Send + Sync + 'static {
    /// Opens a connection to another node. The members may change, so `to` may be a node that was unknown at the start.
    ///
    /// The node repeats an attempt that fails, and attempts may overlap. It drops one after twice the
    /// [`connect_timeout`](crate::driver::Limits::connect_timeout). One attempt at a time may take 30 times that timeout, for a relay or a hole punch.
    /// The node [reports](crate::driver::LinkErrorKind::Connect) an error, unless its kind
    /// means that the peer is down: a timeout, or a connection that is refused, reset or unreachable.
    fn connect(&self, to: &Destination) -> impl Future<Output = io::Result<Duplex>> + Send;

    /// Waits for the next connection of another node, and says who has opened it.
    ///
    /// The node has one call at a time, so run handshakes elsewhere: a slow one would hold up all peers. An error is
    /// [reported](crate::driver::LinkErrorKind::Accept), and the node calls again.
    ///
    /// With quinn, spawn a task for each `Incoming`. That task awaits the connection and its `accept_bi`, and sends the stream to a
    /// bounded channel, from which `accept` receives. Close the endpoint when its node stops. Otherwise it queues the attempts of the
    /// peers, several a second, and the next node must first work through them. Its UDP port can stay bound for some seconds after
    /// `join`.
    fn accept(&self) -> impl Future<Output = io::Result<(PeerIdentity, Duplex)>> + Send;
}

/// The sending half of a connection.
pub trait SendFrames: Send + 'static {
    /// Sends the next bytes, without waiting for further ones. An error ends the connection.
    fn send(&mut self, bytes: Vec<u8>) -> impl Future<Output = io::Result<()>> + Send;
}

/// The receiving half of a connection.
pub trait ReceiveFrames: Send + 'static {
    /// Waits for the next bytes. `None` or an error ends the connection.
    fn receive(&mut self) -> impl Future<Output = io::Result<Option<Vec<u8>>>> + Send;
}

/// Who has opened a connection, as far as the link knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerIdentity {
    /// The link has authenticated this node of this cluster. Frames of other senders are rejected.
    Verified(NodeId),
    /// The link does not know. The certificate decides if the node has TLS, and otherwise the first frame.
    Unverified,
}

impl Duplex {
    /// The end with these halves.
    #[must_use]
    pub fn new(sender: impl SendFrames, receiver: impl ReceiveFrames) -> Self {
        let (wire, closer) = halves::join(sender, receiver);
        Self { wire, closer, local: None, remote: None }
    }
}

/// A type-erased `Link`. Asserting unwind safety is sound because a panic in the link stops the node, so
/// nobody sees its broken state.
#[derive(Clone)]
pub(in crate::driver) struct AnyLink(Arc<AssertUnwindSafe<Box<dyn BoxedLink>>>);

impl AnyLink {
    pub(super) fn new(link: impl Link) -> Self {
        Self(Arc::new(AssertUnwindSafe(Box::new(link))))
    }

    /// A TCP link that accepts no connections.
    pub(in crate::driver) fn dialling_tcp(options: &super::options::Options) -> Self {
        Self::new(tcp::Tcp::new(options, None))
    }

    pub(super) async fn connect(&self, to: &Destination) -> io::Result<Duplex> {
        self.0.connect_boxed(to).await
    }

    pub(super) async fn accept(&self) -> io::Result<(PeerIdentity, Duplex)> {
        self.0.accept_boxed().await
    }
}

impl fmt::Debug for AnyLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Link").finish_non_exhaustive()
    }
}

type Opening<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'a>>;

/// [`Link`] as a trait object.
trait BoxedLink: Send + Sync {
    fn connect_boxed<'a>(&'a self, to: &'a Destination) -> Opening<'a, Duplex>;
    fn accept_boxed(&self) -> Opening<'_, (PeerIdentity, Duplex)>;
}

impl<L: Link> BoxedLink for L {
    fn connect_boxed<'a>(&'a self, to: &'a Destination) -> Opening<'a, Duplex> {
        Box::pin(self.connect(to))
    }

    fn accept_boxed(&self) -> Opening<'_, (PeerIdentity, Duplex)> {
        Box::pin(self.accept())
    }
}
