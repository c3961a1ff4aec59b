//! A replicated counter on hosts that a test can restart and move.

use std::net::{SocketAddr, TcpListener};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use quorate::driver::service::{Location, Service, Setup};
use quorate::driver::{LinkError, LinkErrorKind, MemoryStore, OnLinkError, Resolver};
use quorate::id::{ClusterId, NodeId};
use quorate::raft::{Cell, Entry, Index};
use quorate::replicated::{Operation, StateMachine};

pub(crate) const CLUSTER: ClusterId = ClusterId(7);
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// Counts the bytes of its commands.
#[derive(Default)]
pub(crate) struct Counter(u64);

impl StateMachine for Counter {
    type Command = String;
    type Response = u64;
    type Query = ();
    type Answer = u64;
    type Snapshot = [u64; 1];

    fn apply(&mut self, _: Index, text: String) -> u64 {
        self.0 += text.len() as u64;
        self.0
    }
    fn query(&self, (): ()) -> u64 {
        self.0
    }
    fn snapshot(&self) -> [u64; 1] {
        [self.0]
    }
    fn restore(&mut self, sum: u64) {
        self.0 = sum;
    }
}

pub(crate) type Node = Service<Counter>;

/// The port and the disk of a node, and its reports.
pub(crate) struct Host {
    pub(crate) id: NodeId,
    pub(crate) listener: TcpListener,
    /// They stay bound, so that nodes with an outdated address reach no other program.
    former_listeners: Vec<TcpListener>,
    pub(crate) store: MemoryStore<Cell, Entry<Operation>>,
    pub(crate) errors: Arc<Mutex<Vec<LinkError>>>,
}

impl Host {
    pub(crate) fn new(id: u64) -> Self {
        let (store, errors) = (MemoryStore::new(), Arc::default());
        Self { id: NodeId(id), listener: listener(), former_listeners: Vec::new(), store, errors }
    }

    pub(crate) fn socket(&self) -> SocketAddr {
        self.listener.local_addr().unwrap()
    }

    pub(crate) fn location(&self) -> Location {
        Location::new(self.socket().into(), format!("clients of {}", self.socket()))
    }

    pub(crate) fn move_to_another_port(&mut self) {
        self.former_listeners.push(std::mem::replace(&mut self.listener, listener()));
    }

    /// The setup of this node and `others`, with IP addresses.
    pub(crate) fn setup(&self, others: &[Self]) -> Setup {
        self.adopt(Setup::new(CLUSTER, self.id, others.iter().chain([self]).map(|it| (it.id, it.location()))))
    }

    /// Gives `setup` this host's listener and runtime, and a resolver that knows no name.
    pub(crate) fn adopt(&self, mut setup: Setup) -> Setup {
        setup.options.listener = Some(self.listener.try_clone().unwrap());
        setup.options.resolver = Resolver::new(|_, _| Err(std::io::Error::other("no such name")));
        let errors = Arc::clone(&self.errors);
        setup.options.on_link_error = OnLinkError::new(move |error| errors.lock().unwrap().push(error));
        #[cfg(feature = "tokio")]
        if self.id.0.is_multiple_of(2) {
            setup.options.runtime = quorate::driver::Runtime::Tokio(tokio_handle().clone());
        }
        setup
    }

    pub(crate) fn start(&self, setup: Setup) -> Node {
        setup.start_with(self.store.reopen()).unwrap()
    }

    /// Waits for a report of this kind that contains `text`.
    pub(crate) fn expect_report(&self, kind: LinkErrorKind, text: &str) -> LinkError {
        let begun = Instant::now();
        loop {
            let errors = self.errors.lock().unwrap().clone();
            if let Some(found) = errors.iter().find(|it| it.kind == kind && it.to_string().contains(text)) {
                return found.clone();
            }
            assert!(begun.elapsed() < PATIENCE, "no {kind:?} with {text:?}; the last is {:?}", errors.last());
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

/// All nodes on tokio share one thread, so a task that blocks it stops them all.
#[cfg(feature = "tokio")]
pub(crate) fn tokio_handle() -> &'static tokio::runtime::Handle {
    static SHARED: std::sync::LazyLock<tokio::runtime::Handle> = std::sync::LazyLock::new(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let handle = runtime.handle().clone();
        std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
        handle
    });
    &SHARED
}

pub(crate) fn listener() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").unwrap()
}

pub(crate) fn stop(node: &Node) {
    node.shutdown();
    node.join().unwrap();
}

/// Waits until each node can write, which needs connections to and from the leader.
pub(crate) fn all_write<'a>(nodes: impl IntoIterator<Item = &'a Node>) {
    for node in nodes {
        eventually("a write succeeds", || node.write(String::new()).wait().is_ok());
    }
}

/// Waits until `condition` holds. Fails after a timeout, so that no test hangs.
pub(crate) fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < PATIENCE, "hangs: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Polls `future` until it is ready, as an executor that is not tokio. Fails after a timeout.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    let mut output = None;
    eventually("a future ends", || {
        if let Poll::Ready(ready) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            output = Some(ready);
        }
        output.is_some()
    });
    output.unwrap()
}
