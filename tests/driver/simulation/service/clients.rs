//! The clients of one replicated [`Journal`], and the judgement of all that they were told.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use quorate::driver::service::{BackupInfo, Reply, Service, Session};
use quorate::raft::{Index, Status};
use quorate::replicated::{Cause, Error};
use quorate::testing::simulation::{Daemon, HostId, Sim, SimNodes};

use super::journal::{Entry, Journal};
use crate::history::{History, OpenCall};
use crate::sites::assert_ready_nodes_serve;

/// In the history, the journal is one register that holds its last value.
const KEY: u64 = 0;
const THINKING: Duration = Duration::from_secs(1);
/// More than the smallest queues hold.
const PIPELINED_WRITES: usize = 6;
/// More than the smallest session retains.
const PIPELINED_COMMANDS: usize = 3;
/// A write without faults takes about this time.
const COMMIT: Duration = Duration::from_millis(5);
const LONG_SESSION_MS: u32 = 60_000;
/// After the faults, each node is ready within this time. No fault lasts as long.
const RECOVERY: Duration = Duration::from_secs(20);
/// The time in which the timeouts of the last fault expire.
const SETTLING: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(100);

/// A program with a replica of each group.
pub trait Replicas: Daemon {
    fn replica(&self, group: usize) -> &Service<Journal>;

    /// Stops the program without waiting for its requests.
    fn stop_now(&self);
}

impl Replicas for Service<Journal> {
    fn replica(&self, _: usize) -> &Self {
        self
    }

    fn stop_now(&self) {
        self.shutdown_now();
    }
}

pub struct Clients<H> {
    sim: Sim,
    nodes: SimNodes<H>,
    group: usize,
    /// Whether a page of the archive may be damaged now.
    pub expects_rot: Cell<bool>,
    history: History,
    /// By value. Values are random, so those of another group or cluster are not among them.
    writes: RefCell<BTreeMap<u64, Told>>,
    last_acknowledged: Cell<Index>,
    /// The longest journal that any read has returned.
    longest: RefCell<Vec<Entry>>,
    /// The most entries that each node has returned once it had caught up.
    lengths: RefCell<BTreeMap<HostId, usize>>,
}

#[derive(Clone, Copy, Debug)]
enum Told {
    Applied(Index),
    NotApplied(Cause),
    Unknown,
}

pub fn session_timeout_ms(sim: Sim) -> u32 {
    sim.vary("sessions.timeout_ms", LONG_SESSION_MS, &[2000])
}

/// Requests.
impl<H: Replicas> Clients<H> {
    pub fn new(sim: Sim, nodes: &SimNodes<H>, group: usize) -> Self {
        Self {
            sim,
            nodes: nodes.clone(),
            group,
            expects_rot: Cell::new(false),
            history: History::new(sim),
            writes: RefCell::default(),
            last_acknowledged: Cell::new(Index(0)),
            longest: RefCell::default(),
            lengths: RefCell::default(),
        }
    }

    /// Runs `count` clients while the faults continue.
    pub async fn run(&self, count: usize) {
        self.run_while(count, || self.sim.faults_continue()).await;
    }

    pub async fn run_while(&self, count: usize, goes_on: impl Fn() -> bool) {
        let client = async |_| {
            let mut session = None;
            while goes_on() {
                let node = self.nodes.any();
                match self.sim.random(0..200) {
                    0 => _ = node.call(async |node| self.write_and_stop(node).await).await,
                    1..40 => session = self.use_session(session).await,
                    _ => _ = node.call(async |node| self.request(node.replica(self.group)).await).await,
                }
                self.sim.delay(THINKING).await;
            }
        };
        self.sim.concurrently(count, client).await;
    }

    async fn request(&self, service: &Service<Journal>) -> Result<(), Error> {
        match self.sim.random(0..20) {
            0..5 => self.write(|value| service.write(value)).await,
            5..8 => self.write_and_watch(service).await,
            8..14 => self.read(service).await.map(drop),
            14..17 => self.read_caught_up(service).await,
            17 => {
                let journal = service.read_local(()).await?;
                self.observe(&journal);
                self.read_pages(service, &journal).await
            }
            18 => {
                let Some(Ok(leadership)) = self.sim.timeout(POLL, service.leadership()).await else {
                    return Ok(());
                };
                if self.sim.one_in(4) {
                    _ = service.transfer_leadership(self.nodes.any().id()).await;
                }
                self.sim.delay(THINKING).await;
                let has_ended = !leadership.is_current();
                let result = self.write(|value| service.write_as_leader(&leadership, value)).await;
                if has_ended {
                    self.sim.count("service: write of a deposed leader");
                    assert!(result.is_err(), "a write has run after its leadership");
                }
                result
            }
            _ => service.transfer_leadership(self.nodes.any().id()).await,
        }
    }

    pub async fn write(&self, submit: impl FnOnce(u64) -> Reply<Index>) -> Result<(), Error> {
        let (value, call) = self.begin_write();
        let result = submit(value).await;
        match result {
            Ok(index) => self.acknowledge(value, index, call),
            Err(Error::NotApplied(cause)) => {
                self.sim.count(if cause == Cause::Full {
                    "service: queue full"
                } else {
                    "service: write not applied"
                });
                self.writes.borrow_mut().insert(value, Told::NotApplied(cause));
                call.refused();
            }
            Err(_) => {}
        }
        result.map(drop)
    }

    async fn write_and_stop(&self, node: &H) {
        let write = async || _ = self.write(|value| node.replica(self.group).write(value)).await;
        let stop = async || {
            self.sim.delay(COMMIT).await;
            node.stop_now();
        };
        super::both(self.sim, write, stop).await;
    }

    fn begin_write(&self) -> (u64, OpenCall) {
        let value = self.sim.random(0..u64::MAX);
        self.writes.borrow_mut().insert(value, Told::Unknown);
        (value, self.history.begin_write(KEY, Some(value)))
    }

    fn acknowledge(&self, value: u64, index: Index, call: OpenCall) {
        self.writes.borrow_mut().insert(value, Told::Applied(index));
        self.last_acknowledged.set(self.last_acknowledged.get().max(index));
        call.written();
    }

    /// Pipelines writes, which must wake a consumer.
    async fn write_and_watch(&self, service: &Service<Journal>) -> Result<(), Error> {
        let seen = service.applied();
        let wake_up = service.applied_after(seen);
        let write = async |_| self.write(|value| service.write(value)).await;
        let results = self.sim.concurrently(PIPELINED_WRITES, write).await;
        if service.applied() > seen {
            let index = self.sim.timeout(RECOVERY, wake_up).await.expect("a wake-up is lost")?;
            assert!(index > seen, "a wake-up after {seen} has {index}");
            if index.0 > seen.0 + 1 {
                self.sim.count("service: wake-up after a large step");
            }
        }
        results.into_iter().collect()
    }

    /// Runs commands in `session`, or in a new one. Returns it unless it has expired.
    async fn use_session(&self, session: Option<Session>) -> Option<Session> {
        let open = async |node: &H| node.replica(self.group).open_session().await;
        let session = match session {
            Some(session) => session,
            None => self.nodes.any().call(open).await.ok()?.ok()?,
        };
        let results =
            self.sim.concurrently(PIPELINED_COMMANDS, async |_| self.write_once(&session).await).await;
        results.iter().all(Option::is_some).then_some(session)
    }

    /// Repeats one command at random nodes. `None` if the session has expired.
    async fn write_once(&self, session: &Session) -> Option<()> {
        let (value, call) = self.begin_write();
        let command = session.command();
        let attempt =
            async |node: &H| match node.replica(self.group).write_once(command.number(), value).await {
                Ok(index) => Ok(Some(index)),
                Err(Error::Unknown(Cause::SessionExpired))
                    if session_timeout_ms(self.sim) < LONG_SESSION_MS =>
                {
                    Ok(None)
                }
                Err(error @ Error::Unknown(_)) if error.is_transient() => {
                    self.sim.count("service: command repeated after an unknown outcome");
                    Err(error)
                }
                Err(error @ Error::Unknown(Cause::DiskFull(_))) => Err(error),
                Err(error) => panic!("an attempt in a session has failed with {error:?}"),
            };
        let index = self.nodes.retry(&attempt).await?;
        self.acknowledge(value, index, call);
        if self.sim.one_in(4) {
            assert_eq!(self.nodes.retry(&attempt).await?, index, "a repetition has another response");
        }
        Some(())
    }

    async fn read(&self, service: &Service<Journal>) -> Result<Journal, Error> {
        self.read_with(|| service.read(())).await
    }

    pub async fn read_with(&self, submit: impl FnOnce() -> Reply<Journal>) -> Result<Journal, Error> {
        let call = self.history.begin_read(KEY);
        let journal = submit().await?;
        call.read(journal.entries.last().map(|entry| entry.value));
        self.observe(&journal);
        Ok(journal)
    }

    async fn read_caught_up(&self, service: &Service<Journal>) -> Result<(), Error> {
        let host = self.sim.host();
        let before = *self.lengths.borrow_mut().entry(host).or_default();
        let journal = service.read_caught_up(()).await?;
        let length = journal.entries.len();
        assert!(length >= before, "{host} has gone back from {before} to {length} entries");
        self.lengths.borrow_mut().entry(host).and_modify(|most| *most = length.max(*most));
        self.observe(&journal);
        Ok(())
    }

    async fn read_pages(&self, service: &Service<Journal>, journal: &Journal) -> Result<(), Error> {
        for page in 0..journal.pages {
            let result = service.read_page(page).await;
            if self.expects_rot.get() && result == Err(Error::NotApplied(Cause::DamagedPage(page))) {
                continue;
            }
            let bytes = result.inspect_err(|error| assert!(error.is_transient(), "page {page}: {error}"))?;
            assert_eq!(Some(bytes.to_vec()), journal.page(page), "page {page} differs");
            self.sim.count("service: page read");
        }
        Ok(())
    }
}

/// Judgements.
impl<H: Replicas> Clients<H> {
    /// Even a stale read returns only committed entries.
    fn observe(&self, journal: &Journal) {
        let mut longest = self.longest.borrow_mut();
        let conflict = longest.iter().zip(&journal.entries).find(|(known, read)| known != read);
        assert_eq!(conflict, None, "two reads contradict each other");
        if journal.entries.len() > longest.len() {
            longest.clone_from(&journal.entries);
        }
    }

    /// Waits until all nodes are ready, and are the only voters.
    pub async fn wait_until_ready(&self) {
        let deadline = self.sim.now() + RECOVERY;
        let voters: Vec<_> = self.nodes.all().iter().map(|node| (node.id(), Status::Voter)).collect();
        let check = async |node: &H| {
            let service = node.replica(self.group);
            let mut members: Vec<_> = service.members().iter().map(|it| (it.node, it.status)).collect();
            members.sort_by_key(|(node, _)| *node);
            let health = service.health();
            let is_connected = health.members.iter().all(|member| member.is_live != Some(false));
            let is_ready =
                health.is_ready() && is_connected && health.full_disk.is_none() && members == voters;
            if is_ready { Ok(()) } else { Err(health.to_string()) }
        };
        for node in self.nodes.all() {
            while let verdict @ (Err(_) | Ok(Err(_))) = node.call(&check).await {
                assert!(self.sim.now() < deadline, "{node:?} does not become ready: {verdict:?}");
                self.sim.sleep(POLL).await;
            }
        }
    }

    /// Checks that each node works again, and that no client was told a falsehood. Stops the replicas, and returns the final entries.
    pub async fn judge(&self) -> Vec<Entry> {
        self.sim.sleep(SETTLING).await;
        self.wait_until_ready().await;
        let deadline = self.sim.now() + RECOVERY;
        let work = async |node: &H| {
            let service = node.replica(self.group);
            self.write(|value| service.write(value)).await?;
            let journal = self.read(service).await?;
            self.read_pages(service, &journal).await?;
            let status = service.status().await?;
            assert_eq!(status.pending, 0, "requests remain without a caller");
            if status.snapshots_restored > 0 {
                self.sim.count("service: snapshot restored");
            }
            Ok::<_, Error>(())
        };
        for node in self.nodes.all() {
            while let result @ (Err(_) | Ok(Err(_))) = node.call(&work).await {
                assert!(self.sim.now() < deadline, "{node:?} does not work again: {result:?}");
                self.sim.sleep(POLL).await;
            }
        }
        let health = |node: &H| node.replica(self.group).health();
        let read = async |node: &H| self.read(node.replica(self.group)).await.map(drop);
        assert_ready_nodes_serve(self.sim, &self.nodes, health, read).await;
        let entries = self.longest.take();
        self.judge_writes(&entries);
        self.history.assert_linearizable();
        self.judge_stop().await;
        entries
    }

    /// All requests have ended, so none may hold up a clean stop.
    async fn judge_stop(&self) {
        for node in self.nodes.all() {
            let stop = node.call(async |node| {
                let service = node.replica(self.group);
                service.shutdown();
                self.sim.timeout(SETTLING, service.join_async()).await
            });
            let outcome = stop.await;
            assert!(
                matches!(outcome, Ok(Some(Ok(())))),
                "the idle {node:?} does not stop cleanly: {outcome:?}"
            );
        }
    }

    fn judge_writes(&self, entries: &[Entry]) {
        let mut writes = self.writes.take();
        for entry in entries {
            match writes.remove(&entry.value) {
                Some(Told::Applied(index)) => assert_eq!(index, entry.index, "a write has a wrong response"),
                Some(Told::NotApplied(cause)) => panic!("{entry:?} has run after NotApplied({cause:?})"),
                Some(Told::Unknown) => self.sim.count("service: write of unknown outcome applied"),
                None => panic!("{entry:?} has run twice, or was written elsewhere"),
            }
        }
        writes.retain(|_, told| matches!(told, Told::Applied(_)));
        assert!(writes.is_empty(), "acknowledged writes are lost: {writes:?}");
    }
}

/// Backups.
impl Clients<Service<Journal>> {
    /// Returns a backup and its last index.
    pub async fn back_up(&self) -> (Vec<u8>, Index) {
        let acknowledged = self.last_acknowledged.get();
        let backup = self.nodes.back_up().await;
        let last = BackupInfo::verify(&backup[..]).unwrap().last.index;
        assert!(last >= acknowledged, "a backup ends at {last}, before the acknowledged {acknowledged}");
        (backup, last)
    }

    /// Expects that a restored cluster begins with exactly these entries.
    pub fn inherit(&self, entries: &[Entry]) {
        for entry in entries {
            self.acknowledge(entry.value, entry.index, self.history.begin_write(KEY, Some(entry.value)));
        }
        self.longest.replace(entries.to_vec());
    }
}
