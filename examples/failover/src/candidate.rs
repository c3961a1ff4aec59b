//! A process that is a standby until it wins the election.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use std::{fs, process, thread};

use quorate::driver::coordination::{KeyspaceNode, LockGuard};
use quorate::driver::service::Setup;
use quorate::id::{ClusterId, NodeId};
use quorate::retryable::Retryable;

use crate::{Result, storage};

pub(crate) fn run(directory: &Path, port: u16, id: u16) -> Result {
    let nodes = [1, 2, 3].map(|id| (NodeId(id.into()), SocketAddr::from(([127, 0, 0, 1], port + id))));
    let (setup, data) = (Setup::new(ClusterId(1), NodeId(id.into()), nodes), directory.join(id.to_string()));
    // Each run of the demo is a new cluster. A deployment creates each store once, by a command of its own.
    setup.create(&data)?;
    let node = KeyspaceNode::start(setup, data)?;
    loop {
        match node.campaign("primary", id.to_string()).ttl(Duration::from_secs(3)).wait() {
            Ok(guard) => {
                lead(&guard, directory, port).unwrap_or_else(|error| println!("steps down: {error}"));
            }
            // A failed campaign holds nothing, so it may be repeated.
            Err(error) if error.is_transient() => {
                thread::sleep(Duration::from_secs(1));
            }
            Err(error) => return Err(error.into()),
        }
    }
}

fn lead(guard: &LockGuard, directory: &Path, port: u16) -> Result {
    println!("leads with token {}", guard.token());
    // This raises the fence before it reads, so no predecessor can change the value afterwards.
    let mut count = storage::request(port, guard.token(), None)?;
    while guard.is_valid() {
        pause_on_request(directory)?;
        count = storage::request(port, guard.token(), Some(count + 1))?;
        thread::sleep(Duration::from_millis(200));
    }
    Err("the lock is lost".into())
}

/// Stops the whole process at the worst moment, as a long garbage collection or a migration of its machine could.
fn pause_on_request(directory: &Path) -> Result {
    if fs::remove_file(directory.join("pause")).is_ok() {
        println!("pauses after its check of the lock");
        example_support::run("sh", ["-c", &format!("kill -s STOP {}", process::id())])?;
    }
    Ok(())
}
