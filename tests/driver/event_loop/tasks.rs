//! A node shares a tokio runtime with its application.

use std::time::Duration;

use quorate::driver::{self, Handle, MemoryStore, NodeError, Notices, Options, Runtime};
use quorate::id::NodeId;

use crate::tally::{Notice, Request, Tally, cluster};

fn start() -> (tokio::runtime::Runtime, Handle<Tally>, Notices<Tally>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut options: Options = cluster(2).remove(0);
    options.runtime = Runtime::Tokio(runtime.handle().clone());
    let (handle, notices) =
        driver::start_recovered(options, Tally::new(NodeId(1)), MemoryStore::new()).unwrap();
    (runtime, handle, notices)
}

#[test]
fn a_busy_node_shares_one_thread_with_its_application() {
    let (runtime, handle, notices) = start();
    runtime.block_on(async {
        handle.request(Request::Spin).unwrap();
        tokio::time::sleep(Duration::from_millis(5)).await;
        handle.request(Request::Add(1)).unwrap();
        while notices.recv_async().await.unwrap() != Notice::Done(1) {}
        handle.shutdown();
        handle.join_async().await.unwrap();
    });
}

#[test]
fn a_node_stops_with_its_runtime() {
    for has_run in [false, true] {
        let (runtime, handle, notices) = start();
        if has_run {
            runtime.block_on(notices.recv_async());
        }
        drop(runtime);
        assert!(matches!(handle.join(), Err(NodeError::RuntimeStopped)));
        assert_eq!(notices.recv(), None);
    }
}
