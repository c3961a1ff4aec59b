//! Unpacks the stores of the releases from `8ab20df7` on, and connects their nodes.
//!
//! # Rules for the tests
//! - **The stored types are frozen.** Never change a state machine, a saga or a document of these tests.
//! - **No result depends on the date.** Stored wall-clock deadlines are centuries away. Leases, sessions and
//!   deliveries expire in log time, which stands still in an archive.
//! - **No store contains a real address.** Nodes have names under `.invalid`, which a [`Network`] resolves.
//! - **A test of a new format proves that the archive has it**, before a node could write that format itself.
//! - **Tests wait for conditions**, and raise each timeout that could fail them to [`PATIENCE`].
//!
//! # Writing an archive
//! Only the library of the released commit may write its archives. To add one, check that commit out, copy this
//! folder into it, and run
//!
//! ```text
//! QUORATE_BLESS=0423ce6b cargo test -p quorate-driver-tests --test compat
//! ```
//!
//! This writes missing archives with GNU tar, and never overwrites existing ones. The variable names the commit, so that
//! the `QUORATE_BLESS=1` of the golden files cannot store a later format under an old name.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::Command;
use std::sync::MutexGuard;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};
use std::{fs, io};

use quorate::driver::service::{Served, Service, Setup};
use quorate::driver::{Options, Resolver};
use quorate::id::{ClusterId, NodeId};
use quorate::time::Delay;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tempfile::TempDir;

pub(crate) const CLUSTER: ClusterId = ClusterId(1);
pub(crate) const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// The deadline of each wait. Only a failing test reaches it.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

/// A temporary directory with the stores of one archive.
pub(crate) struct Fixture {
    directory: TempDir,
}

impl Fixture {
    /// Unpacks the archive `name`, such as `8ab20df7/sagas`. `write` is the program that wrote its stores.
    ///
    /// Hold the guard until all nodes have stopped.
    pub(crate) fn unpack(name: &str, write: fn(&Self)) -> (MutexGuard<'static, ()>, Self) {
        let exclusive = crate::exclusive();
        let archive = PathBuf::from(format!("{}/../data/compat/{name}.tar.gz", env!("CARGO_MANIFEST_DIR")));
        let (release, _) = name.split_once('/').unwrap();
        if !archive.exists() && std::env::var_os("QUORATE_BLESS").is_some_and(|commit| commit == release) {
            let written = Self::empty();
            write(&written);
            written.pack(&archive);
        }
        let fixture = Self::empty();
        run(Command::new("tar").arg("-xzf").arg(&archive).current_dir(&fixture.directory));
        (exclusive, fixture)
    }

    fn empty() -> Self {
        Self { directory: tempfile::tempdir().unwrap() }
    }

    fn pack(&self, archive: &Path) {
        fs::create_dir_all(archive.parent().unwrap()).unwrap();
        let mut tar = Command::new("tar");
        tar.args(["--sort=name", "--mtime=2020-01-01", "--owner=0", "--group=0", "--numeric-owner"]);
        run(tar.arg("-czf").arg(archive).arg(".").current_dir(&self.directory));
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// The directory of a node's store.
    pub(crate) fn store(&self, node: NodeId) -> PathBuf {
        self.path(&node.0.to_string())
    }

    /// Whether a file of the node's store contains `text`, such as the name of a field.
    pub(crate) fn store_contains(&self, node: NodeId, text: &str) -> bool {
        let mut files = fs::read_dir(self.store(node)).unwrap().map(|file| file.unwrap().path());
        files.any(|file| String::from_utf8_lossy(&fs::read(file).unwrap()).contains(text))
    }

    /// Saves what a client knew when the nodes stopped, such as the ids that they had issued.
    pub(crate) fn save_client_state(&self, state: &impl Serialize) {
        fs::write(self.path("client.json"), serde_json::to_vec(state).unwrap()).unwrap();
    }

    pub(crate) fn client_state<T: DeserializeOwned>(&self) -> T {
        serde_json::from_slice(&fs::read(self.path("client.json")).unwrap()).unwrap()
    }
}

#[track_caller]
fn run(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?} failed");
}

/// A free port of the loopback interface for each of [`NODES`].
///
/// The port of a stopped node stays bound, and retains what other nodes send to it. To lose those messages, use a new network.
pub(crate) struct Network {
    listeners: BTreeMap<NodeId, TcpListener>,
}

impl Network {
    pub(crate) fn new() -> Self {
        Self { listeners: NODES.map(|node| (node, TcpListener::bind("127.0.0.1:0").unwrap())).into() }
    }

    /// The addresses for a setup. They are the same in each run.
    pub(crate) fn addresses(nodes: &[NodeId]) -> Vec<(NodeId, String)> {
        nodes.iter().map(|node| (*node, format!("{}:7100", host_name(*node)))).collect()
    }

    pub(crate) fn socket(&self, node: NodeId) -> SocketAddr {
        self.listeners[&node].local_addr().unwrap()
    }

    /// Gives a node its listener, and a resolver for the [addresses](Self::addresses).
    pub(crate) fn attach(&self, options: &mut Options) {
        let sockets = BTreeMap::from(NODES.map(|node| (host_name(node), self.socket(node))));
        options.resolver = Resolver::new(move |host, _| {
            sockets.get(host).map(|socket| vec![*socket]).ok_or_else(|| io::ErrorKind::NotFound.into())
        });
        options.listener = Some(self.listeners[&options.identity.node].try_clone().unwrap());
    }

    /// The setup of a service on `voters`, with timeouts for a loaded machine.
    pub(crate) fn service_setup(&self, cluster: ClusterId, me: NodeId, voters: &[NodeId]) -> Setup {
        let mut setup = Setup::new(cluster, me, Self::addresses(voters));
        self.attach(&mut setup.options);
        setup.config.request_timeout = PATIENCE;
        setup.config.raft.disk_timeout = PATIENCE;
        setup.config.raft.election_timeout =
            Delay::between(Duration::from_millis(500), Duration::from_secs(1));
        setup
    }
}

fn host_name(node: NodeId) -> String {
    format!("node-{}.invalid", node.0)
}

/// Repeats `attempt` until it has a result.
#[track_caller]
pub(crate) fn eventually<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(result) = attempt() {
            return result;
        }
        assert!(began.elapsed() < PATIENCE, "timed out while waiting for {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

#[track_caller]
pub(crate) fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    eventually(what, || holds().then_some(()));
}

/// Waits for the reply to a request of any family.
#[track_caller]
pub(crate) fn reply<R: IntoFuture>(request: R) -> R::Output {
    let mut future = pin!(request.into_future());
    eventually("a reply", || match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    })
}

/// Waits for a reply that must be a success.
#[track_caller]
pub(crate) fn ok<T, E: Debug>(request: impl IntoFuture<Output = Result<T, E>>) -> T {
    reply(request).unwrap()
}

/// The `compact_after_bytes` of a node that should write snapshots.
pub(crate) const SMALL_LOG_BYTES: u64 = 1024;

/// Calls `grow_log` until a snapshot covers all that `node` has applied so far.
pub(crate) fn force_snapshot<S: Served>(node: &Service<S>, mut grow_log: impl FnMut()) {
    let applied = node.applied();
    wait_until("a snapshot", || {
        grow_log();
        ok(node.status()).snapshot >= applied
    });
}

/// Stops a node without a handover. The node takes the same path as in a crash.
pub(crate) fn stop<S: Served>(node: &Service<S>) {
    node.shutdown();
    ok(node.join_async());
}
