//! A cluster on loopback whose nodes restart under load, each with any release.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{fmt, thread};

use tempfile::TempDir;

use crate::history::{History, Outcome, Release};

/// How long anything may take on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(60);
const CALLERS_PER_NODE: usize = 2;
const PAUSE: Duration = Duration::from_millis(20);
/// The values that each node must acknowledge before the test continues.
const PROGRESS: u64 = 3;

/// A running node of either release.
pub trait Node: Send + Sync {
    fn submit(&self, value: u64) -> Outcome;

    /// Which of the values up to `last` have taken effect, as this node sees it.
    fn effects(&self, last: u64) -> Fallible<Vec<u64>>;

    fn stop(&self, is_graceful: bool);

    fn takes_requests(&self) -> bool {
        true
    }

    /// Works towards making node `to` the leader, and returns whether it is. Shards move a shard instead.
    fn hand_over(&self, _to: u64) -> bool {
        true
    }

    /// The active level of each group, in the families whose level this release raises.
    fn levels(&self) -> Vec<u32> {
        Vec::new()
    }
}

pub type Fallible<T> = Result<T, Box<dyn std::error::Error>>;

/// The arguments of one start of a node.
pub struct Boot {
    pub release: Release,
    pub me: u64,
    /// The addresses of the nodes 1, 2 and so on.
    pub addresses: Vec<SocketAddr>,
    pub directory: PathBuf,
    pub is_first: bool,
}

type Start<N> = Box<dyn Fn(&Boot) -> Fallible<Arc<N>> + Sync>;

pub struct Cluster<N: Node + ?Sized> {
    start: Start<N>,
    addresses: Vec<SocketAddr>,
    slots: Vec<Slot<N>>,
    history: Mutex<History>,
    directory: TempDir,
}

struct Slot<N: ?Sized> {
    running: Mutex<Option<Arc<N>>>,
    acknowledged: AtomicU64,
    stops: AtomicU64,
}

impl<N: Node + ?Sized> Cluster<N> {
    pub fn new(founders: &[Release], start: impl Fn(&Boot) -> Fallible<Arc<N>> + Sync + 'static) -> Self {
        let slot = |_| Slot { running: Mutex::new(None), acknowledged: 0.into(), stops: 0.into() };
        let cluster = Self {
            start: Box::new(start),
            addresses: founders.iter().map(|_| free_address()).collect(),
            slots: founders.iter().map(slot).collect(),
            history: Mutex::default(),
            directory: tempfile::tempdir().unwrap(),
        };
        (1..).zip(founders).for_each(|(me, release)| cluster.start(me, *release));
        cluster
    }

    /// Restarts one node after another with `release`, and checks the history after each.
    pub fn roll(&self, release: Release) {
        let count = self.slots.len() as u64;
        for me in 1..=count {
            println!("node {me} restarts as {release:?}");
            self.under_load(|| {
                self.await_progress();
                self.stop(me);
                // The others go on, so the node has to catch up.
                thread::sleep(10 * PAUSE);
                self.start(me, release);
                // While the cluster is mixed, each release gets to lead the other.
                for to in [me, if me == count { 1 } else { count }] {
                    wait_until("a handover", || self.nodes().filter(|node| node.hand_over(to)).count() > 0);
                    self.await_progress();
                }
            });
            self.check();
        }
    }

    pub fn await_level(&self, level: u8) {
        for node in self.nodes() {
            retry("the level", || match node.levels() {
                levels if !levels.is_empty() && levels.iter().all(|it| *it == u32::from(level)) => Ok(()),
                levels => Err(format!("{levels:?} instead of {level}")),
            });
        }
    }

    pub fn nodes(&self) -> impl Iterator<Item = Arc<N>> {
        self.slots.iter().filter_map(Slot::node)
    }

    fn start(&self, me: u64, release: Release) {
        let directory = self.directory.path().join(me.to_string());
        let is_first = !directory.exists();
        let boot = Boot { release, me, addresses: self.addresses.clone(), directory, is_first };
        let node = (self.start)(&boot).unwrap_or_else(|error| panic!("node {me} does not start: {error}"));
        *self.slots[me as usize - 1].running.lock().unwrap() = Some(node);
    }

    /// Graceful and abrupt stops alternate, from node to node and from round to round.
    fn stop(&self, me: u64) {
        let slot = &self.slots[me as usize - 1];
        let node = slot.running.lock().unwrap().take().unwrap();
        node.stop((me + slot.stops.fetch_add(1, SeqCst)).is_multiple_of(2));
    }

    fn under_load(&self, work: impl FnOnce()) {
        /// Also stops the callers if `work` panics. Otherwise the scope would wait for them for ever.
        struct Finish<'a>(&'a AtomicBool);
        impl Drop for Finish<'_> {
            fn drop(&mut self) {
                self.0.store(true, SeqCst);
            }
        }

        let is_finished = &AtomicBool::new(false);
        thread::scope(|scope| {
            let _finish = Finish(is_finished);
            for slot in self.slots.iter().flat_map(|slot| [slot; CALLERS_PER_NODE]) {
                scope.spawn(move || {
                    while !is_finished.load(SeqCst) {
                        self.submit(slot);
                        thread::sleep(PAUSE);
                    }
                });
            }
            work();
        });
    }

    fn submit(&self, slot: &Slot<N>) {
        let Some(node) = slot.node().filter(|node| node.takes_requests()) else { return };
        let value = self.history.lock().unwrap().begin();
        let outcome = node.submit(value);
        self.history.lock().unwrap().finish(value, outcome);
        slot.acknowledged.fetch_add(u64::from(outcome == Outcome::Done), SeqCst);
    }

    fn await_progress(&self) {
        let goals = Vec::from_iter(self.slots.iter().map(|slot| slot.acknowledged.load(SeqCst) + PROGRESS));
        for ((me, slot), goal) in (1..).zip(&self.slots).zip(goals) {
            if slot.node().is_some_and(|node| node.takes_requests()) {
                wait_until(&format!("progress at node {me}"), || slot.acknowledged.load(SeqCst) >= goal);
            }
        }
    }

    /// Retries, because replicas converge, and transactions and sagas finish, only after the load has stopped.
    fn check(&self) {
        let history = self.history.lock().unwrap();
        for (me, node) in (1..).zip(self.nodes()) {
            retry(&format!("the effects at node {me}"), || -> Fallible<()> {
                Ok(history.check(&node.effects(history.last())?)?)
            });
        }
    }
}

/// Stops the nodes before their directory is deleted, and reports one that has failed since its last start.
impl<N: Node + ?Sized> Drop for Cluster<N> {
    fn drop(&mut self) {
        if !thread::panicking() {
            self.nodes().for_each(|node| node.stop(false));
        }
    }
}

impl<N: ?Sized> Slot<N> {
    fn node(&self) -> Option<Arc<N>> {
        self.running.lock().unwrap().clone()
    }
}

/// A port below the ephemeral range, so that no outgoing connection takes it while its node is down.
pub fn free_address() -> SocketAddr {
    static TAKEN: AtomicU16 = AtomicU16::new(0);
    let first = 10_000 + (std::process::id() % 50) as u16 * 200;
    let next = || SocketAddr::from((Ipv4Addr::LOCALHOST, first + TAKEN.fetch_add(1, SeqCst)));
    std::iter::repeat_with(next).take(200).find(|it| TcpListener::bind(it).is_ok()).expect("a port is free")
}

#[track_caller]
pub fn retry<T, E: fmt::Display>(what: &str, mut attempt: impl FnMut() -> Result<T, E>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < deadline, "{what}: {error}"),
        }
        thread::sleep(5 * PAUSE);
    }
}

#[track_caller]
pub fn wait_until(what: &str, mut is_met: impl FnMut() -> bool) {
    retry(what, || is_met().then_some(()).ok_or("timed out"));
}
