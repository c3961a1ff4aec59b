//! The network of a node or a host: its peers, its listener and its tasks.

mod connection;
pub(super) mod dialer;
pub(super) mod endpoint;
pub(super) mod exposure;
mod introduction;
pub mod link;
pub(super) mod link_error;
pub(super) mod listener;
pub(super) mod options;
pub(super) mod peer;
pub(super) mod peers;
mod routes;
pub(super) mod slots;
mod stream;
#[cfg(feature = "tls")]
pub(super) mod tls;
pub(super) mod two_way;
pub(super) mod undeliverable;

use core::time::Duration;
use std::io;
use std::sync::{Arc, Mutex};

use serde::Serialize;
use serde::de::DeserializeOwned;

use self::link::AnyLink;
use self::link::tcp::Tcp;
use self::listener::{Listener, Sink};
use self::options::Options;
use self::peer::Dialect;
use self::peers::{Directory, Peers};
use self::slots::Slots;
use super::runtime::socket::Acceptor;
use super::runtime::{Tasks, note_own_link};
use crate::config::ConfigError;
use crate::driver::runtime::duplex::Closer;
use crate::driver::runtime::lock;
use crate::driver::runtime::metrics::Counters;
use crate::driver::runtime::monitor::Monitor;
use crate::wire::frame::Expected;

pub(super) struct Network<M> {
    pub(super) peers: Arc<Peers<M>>,
    pub(super) counters: Arc<Counters>,
    pub(super) tasks: Arc<Tasks>,
    /// Setting this stops the task that accepts connections, and the thread that reloads certificates.
    is_closed: Arc<Monitor<bool>>,
    /// Wakes the accepting task if its thread is blocked on the listening socket.
    interrupt: Mutex<Option<Closer>>,
}

impl<M: Serialize + DeserializeOwned + Send + 'static> Network<M> {
    /// Validates `options` and creates the network, without starting any task. If a task later panics,
    /// `on_panic` is called with its role, such as "listener".
    pub(super) fn new(
        options: &mut Options,
        dialect: Dialect<M>,
        on_panic: impl Fn(&'static str) + Send + Sync + 'static,
    ) -> Result<Arc<Self>, ConfigError> {
        let me = options.identity.node;
        if options.peer_endpoints().contains_key(&me) {
            let problem = format!("contains {me}, this node itself: remove it");
            return Err(ConfigError { field: "peers", problem });
        }
        if options.link.is_some() && options.listener.is_some() {
            let problem = "is set, but a node with a link uses no socket: remove one of them".to_owned();
            return Err(ConfigError { field: "listener", problem });
        }
        options.bound_address().map_or(Ok(()), |address| exposure::check(options, address))?;
        options.limits.keep_alive = options.limits.keep_alive.max(Duration::from_millis(1));
        let counters = Arc::new(Counters::new(options.identity));
        let tasks = Tasks::new(options.runtime.clone(), on_panic);
        Ok(Arc::new(Self {
            peers: Arc::new(Peers::new(options, dialect, Arc::clone(&counters), Arc::clone(&tasks))?),
            counters,
            tasks,
            is_closed: Arc::default(),
            interrupt: Mutex::default(),
        }))
    }

    /// Starts the tasks that connect to peers and accept connections. Received messages are delivered to
    /// `sink`.
    pub(super) fn connect(&self, mut options: Options, sink: Arc<dyn Sink<M>>) -> io::Result<()> {
        options.peer_endpoints().iter().try_for_each(|(peer, endpoint)| self.peers.set(*peer, endpoint))?;
        #[cfg(feature = "tls")]
        if let Some(tls) = options.tls.take() {
            tls.watch(
                options.identity.node,
                options.on_link_error.clone(),
                Arc::clone(&self.counters),
                Arc::clone(&self.is_closed),
            )?;
        }
        let (link, accept_remedy) = match (options.link.take(), options.take_socket()) {
            (Some(link), _) => {
                note_own_link();
                (link, "check the link")
            }
            (None, Some(listener)) => {
                let (acceptor, interrupt) = Acceptor::new(&options.runtime, listener)?;
                *lock(&self.interrupt) = Some(interrupt);
                let tcp = Tcp::new(&options, Some(acceptor));
                (AnyLink::new(tcp), "limit the clients, or raise the limit of open files")
            }
            (None, None) => return Ok(()),
        };
        let Options { identity, limits, on_undeliverable, on_link_error, .. } = options;
        let state = Listener {
            expected: Expected {
                cluster: identity.cluster,
                receiver: identity.node,
                max_body: limits.message_bytes,
            },
            slots: Slots::new(&limits),
            limits,
            counters: Arc::clone(&self.counters),
            sink,
            peers: Arc::clone(&self.peers),
            on_undeliverable,
            on_link_error,
            accept_remedy,
            is_closed: Arc::clone(&self.is_closed),
            tasks: Arc::clone(&self.tasks),
        };
        state.start(link)
    }

    /// Stops all network tasks, and blocks until they have finished. The disk thread calls this after the
    /// event loop has stopped, because that thread keeps running even if the tokio runtime shuts down.
    pub(super) fn close(&self) {
        self.peers.stop();
        self.is_closed.change(|is_closed| *is_closed = true);
        lock(&self.interrupt).take().inspect(|interrupt| interrupt());
        self.tasks.join();
    }
}
