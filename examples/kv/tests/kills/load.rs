//! Clients that write under load, and record every reply. At the end, the records are compared with the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};

use redis_protocol::resp2::types::OwnedFrame;

use crate::client::{Client, Connection, RequestOutcome};
use crate::processes::{Cluster, wait};

const COUNTERS: u64 = 3;
/// The number of reads sent at once by the final check.
const PIPELINED: usize = 200;

/// The replies to one client.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    /// Keys that were written once, with the outcome of the write.
    written: Vec<(String, RequestOutcome)>,
    /// Keys written repeatedly, with ascending numbers: the last number acknowledged, and the last one sent.
    ascending: BTreeMap<String, (u64, u64)>,
    /// The replies to increments: the counter, and its new number.
    counted: Vec<(u64, i64)>,
    /// The counters of increments whose outcome is unknown.
    unknown_increments: Vec<u64>,
}

/// Clients that write and read until they are stopped.
pub(crate) struct Load {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    clients: Vec<JoinHandle<Journal>>,
}

impl Load {
    pub(crate) fn start(nodes: &[SocketAddr], clients: usize) -> Self {
        let (stop, acknowledged) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let spawn = |name| {
            let client = Client::new(nodes.to_vec(), name);
            let (stop, acknowledged) = (Arc::clone(&stop), Arc::clone(&acknowledged));
            let mut writer = Writer { name, client, stop, acknowledged, journal: Journal::default(), n: 0 };
            thread::spawn(move || {
                writer.run();
                writer.journal
            })
        };
        let clients = (0..clients).map(spawn).collect();
        Self { stop, acknowledged, clients }
    }

    /// Waits until `count` more requests have succeeded.
    pub(crate) fn await_progress(&self, count: u64) {
        let enough = self.acknowledged.load(Ordering::Relaxed) + count;
        wait("progress under load", || {
            let ended = self.clients.iter().any(JoinHandle::is_finished);
            assert!(!ended, "a client has failed");
            (self.acknowledged.load(Ordering::Relaxed) >= enough).then_some(())
        });
    }

    pub(crate) fn finish(self) -> Vec<Journal> {
        self.stop.store(true, Ordering::Relaxed);
        self.clients.into_iter().map(|client| client.join().expect("no client fails")).collect()
    }
}

struct Writer {
    name: usize,
    client: Client,
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    journal: Journal,
    n: u64,
}

impl Writer {
    fn run(&mut self) {
        let mut key = format!("rising:{}:0", self.name);
        while !self.stop.load(Ordering::Relaxed) {
            self.n += 1;
            self.write_once();
            self.count();
            // After an unknown outcome, use a new key: the old write may still be applied at any time.
            if !self.write_ascending(&key) || !self.read(&key) {
                key = format!("rising:{}:{}", self.name, self.n);
            }
        }
    }

    /// Repeats a request until it is applied, or its outcome is unknown.
    fn ask(&mut self, words: &[&[u8]]) -> RequestOutcome {
        loop {
            let known = self.client.try_once(words);
            if let RequestOutcome::Done(_) = known {
                self.acknowledged.fetch_add(1, Ordering::Relaxed);
            } else if known == RequestOutcome::NotApplied && !self.stop.load(Ordering::Relaxed) {
                continue;
            }
            return known;
        }
    }

    /// Writes a new key. Every other one is tried only once, to check that a write that was refused is never applied.
    fn write_once(&mut self) {
        let key = format!("once:{}:{}", self.name, self.n);
        let value = value_of(&key);
        let words: [&[u8]; 3] = [b"SET", key.as_bytes(), &value];
        let known = if self.n.is_multiple_of(2) { self.ask(&words) } else { self.client.try_once(&words) };
        self.journal.written.push((key, known));
    }

    fn count(&mut self) {
        let counter = self.n % COUNTERS;
        match self.ask(&[b"INCR", format!("counter:{counter}").as_bytes()]) {
            RequestOutcome::Done(OwnedFrame::Integer(number)) => self.journal.counted.push((counter, number)),
            RequestOutcome::Done(other) => panic!("unexpected reply to INCR: {other:?}"),
            RequestOutcome::Unknown => self.journal.unknown_increments.push(counter),
            RequestOutcome::NotApplied => {}
        }
    }

    /// Writes a higher number to `key`. Returns false if the outcome is unknown.
    fn write_ascending(&mut self, key: &str) -> bool {
        let known = self.ask(&[b"SET", key.as_bytes(), self.n.to_string().as_bytes()]);
        let (acknowledged, sent) = self.journal.ascending.entry(key.to_owned()).or_default();
        match known {
            RequestOutcome::Done(_) => (*acknowledged, *sent) = (self.n, self.n),
            RequestOutcome::Unknown => *sent = self.n,
            RequestOutcome::NotApplied => {}
        }
        known != RequestOutcome::Unknown
    }

    /// Reads `key` and checks that it holds the last acknowledged number. Returns false if the outcome is unknown.
    fn read(&mut self, key: &str) -> bool {
        if self.n.is_multiple_of(4) {
            // Another node than that of the write: a stale read would show.
            self.client.try_next_node();
        }
        let known = self.ask(&[b"GET", key.as_bytes()]);
        let (acknowledged, _) = self.journal.ascending[key];
        if let RequestOutcome::Done(reply) = &known {
            assert_eq!(number(reply), acknowledged, "{key} was read");
        }
        known != RequestOutcome::Unknown
    }
}

fn value_of(key: &str) -> Vec<u8> {
    key.repeat(8).into_bytes()
}

fn number(reply: &OwnedFrame) -> u64 {
    match reply {
        OwnedFrame::Null => 0,
        OwnedFrame::BulkString(digits) => {
            String::from_utf8_lossy(digits).parse().expect("only numbers were written")
        }
        other => panic!("unexpected reply to GET: {other:?}"),
    }
}

/// Reads `keys` from the leader.
fn read_all(cluster: &Cluster, keys: &[String]) -> Vec<OwnedFrame> {
    keys.chunks(PIPELINED).flat_map(|keys| wait("a leader that reads", || read(cluster, keys))).collect()
}

/// Reads all of `keys` at once. `None` if there is no leader, or it refuses: after a restart it may be busy with its
/// log.
fn read(cluster: &Cluster, keys: &[String]) -> Option<Vec<OwnedFrame>> {
    let mut connection = Connection::open(cluster.clients()[cluster.leader()]).ok()?;
    keys.iter().try_for_each(|key| connection.send(&[b"GET", key.as_bytes()])).ok()?;
    let replies = keys.iter().map(|_| connection.reply()).collect::<Result<Vec<_>, _>>().ok()?;
    let refused = |reply: &OwnedFrame| match reply {
        OwnedFrame::Error(error) => {
            assert!(error.contains("not applied"), "unexpected reply to GET: {error}");
            true
        }
        _ => false,
    };
    (!replies.iter().any(refused)).then_some(replies)
}

/// Checks that the state of the cluster agrees with all replies.
pub(crate) fn check(cluster: &Cluster, journals: &[Journal]) {
    check_written(cluster, journals);
    check_ascending(cluster, journals);
    check_counters(cluster, journals);
}

fn check_written(cluster: &Cluster, journals: &[Journal]) {
    let written: Vec<_> = journals.iter().flat_map(|journal| &journal.written).collect();
    let keys: Vec<String> = written.iter().map(|(key, _)| key.clone()).collect();
    for ((key, known), found) in written.iter().zip(read_all(cluster, &keys)) {
        let present = found == OwnedFrame::BulkString(value_of(key));
        let absent = found == OwnedFrame::Null;
        match known {
            RequestOutcome::Done(_) => assert!(present, "{key} was acknowledged, and is {found:?}"),
            RequestOutcome::NotApplied => {
                assert!(absent, "{key} was reported as not applied, and is {found:?}");
            }
            RequestOutcome::Unknown => assert!(present || absent, "{key} is {found:?}"),
        }
    }
}

fn check_ascending(cluster: &Cluster, journals: &[Journal]) {
    let ascending: Vec<_> = journals.iter().flat_map(|journal| &journal.ascending).collect();
    let keys: Vec<String> = ascending.iter().map(|(key, _)| (*key).clone()).collect();
    for ((key, (acknowledged, sent)), found) in ascending.iter().zip(read_all(cluster, &keys)) {
        let found = number(&found);
        assert!(
            found == *acknowledged || found == *sent,
            "{key}: {acknowledged} was acknowledged, {sent} was sent, {found} was found"
        );
    }
}

fn check_counters(cluster: &Cluster, journals: &[Journal]) {
    let keys: Vec<String> = (0..COUNTERS).map(|counter| format!("counter:{counter}")).collect();
    for (counter, found) in (0..COUNTERS).zip(read_all(cluster, &keys)) {
        let counted = journals.iter().flat_map(|journal| &journal.counted);
        let counted: Vec<i64> = counted.filter(|(of, _)| *of == counter).map(|(_, number)| *number).collect();
        let distinct: BTreeSet<i64> = counted.iter().copied().collect();
        assert_eq!(distinct.len(), counted.len(), "two increments came to the same number");
        let unknown = journals.iter().flat_map(|journal| &journal.unknown_increments);
        let unknown = unknown.filter(|of| **of == counter).count();
        let found = usize::try_from(number(&found)).expect("it is small");
        let range = counted.len()..=counted.len() + unknown;
        assert!(range.contains(&found), "counter {counter} is {found}, not within {range:?}");
        let highest =
            counted.iter().max().map_or(0, |highest| usize::try_from(*highest).expect("it counts up"));
        assert!(highest <= found, "counter {counter} is {found}, and was {highest}");
    }
}

/// The number of outcomes, in one line.
pub(crate) fn summary(journals: &[Journal]) -> String {
    let known = |which: fn(&RequestOutcome) -> bool| {
        journals.iter().flat_map(|journal| &journal.written).filter(|(_, known)| which(known)).count()
    };
    let counted: usize = journals.iter().map(|journal| journal.counted.len()).sum();
    let unknown: usize = journals.iter().map(|journal| journal.unknown_increments.len()).sum();
    format!(
        "writes: {} acknowledged, {} not applied, {} unknown; increments: {counted} acknowledged, {unknown} unknown",
        known(|known| matches!(known, RequestOutcome::Done(_))),
        known(|known| *known == RequestOutcome::NotApplied),
        known(|known| *known == RequestOutcome::Unknown),
    )
}
