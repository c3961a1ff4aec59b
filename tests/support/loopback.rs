//! Helpers for tests that run real nodes on loopback sockets.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use quorate::driver::Runtime;
use quorate::id::ClusterId;

pub(crate) const CLUSTER: ClusterId = ClusterId(7);

/// A test's nodes on tokio share one thread, so a task that blocks it stops them all. Each test has its own thread: otherwise
/// the load of one test would starve the nodes of the others.
pub(crate) fn runtime(on_tokio: bool) -> Runtime {
    #[cfg(feature = "tokio")]
    if on_tokio {
        thread_local! {
            /// The runtime ends when the thread of its test drops the sender.
            static OF_TEST: (Runtime, tokio::sync::oneshot::Sender<()>) = {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                let handle = runtime.handle().clone();
                let (running, ended) = tokio::sync::oneshot::channel();
                std::thread::spawn(move || runtime.block_on(ended));
                (Runtime::Tokio(handle), running)
            };
        }
        return OF_TEST.with(|(runtime, _)| runtime.clone());
    }
    assert!(!on_tokio);
    Runtime::Threads
}

pub(crate) fn listener() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").unwrap()
}

/// Waits until `condition` holds. Fails after a timeout, so that no test hangs.
pub(crate) fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < Duration::from_secs(60), "hangs: {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}
