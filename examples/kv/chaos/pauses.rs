//! A run without faults: loads data into three nodes, adds three more, and measures how long keys pause while they move.
//!
//! Probes increment keys all over the slots, each as soon as its last reply has arrived. The longest time between two replies for
//! one key is therefore an upper bound of its pause. It includes redirects, and the wait for other keys of the same probe.
//!
//! No write is faster than the disk, which all nodes share. So a witness syncs a small file meanwhile, and notes when that stalls.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Seek, Write};
use std::net::SocketAddr;
use std::ops::Range;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use quorate::sharding::{SLOTS, slot_of};
use redis_protocol::resp2::types::OwnedFrame;

use super::load::Nodes;
use super::sharded::Cluster;
use super::{Options, Verdict};
use crate::client::{Connection, masters, request, sections};

const VALUE_BYTES: usize = 1000;
/// The keys of one pipeline while loading.
const BATCH: u64 = 1000;
/// The clients that load, and that read back.
const LOADERS: u64 = 8;
/// The keys with one hash tag. A pipeline writes them with one command, so loading needs few round trips.
const KEYS_PER_TAG: u64 = 25;
/// One slot in this many has a probed key. Shards are wider until there are about 250 of them.
const SLOTS_PER_KEY: u16 = 64;
const PROBES: usize = 8;
/// The pause between two rounds of a probe.
const PAUSE: Duration = Duration::from_millis(10);
/// A longer sync is a stall of the disk.
const STALL: Duration = Duration::from_millis(50);

pub(super) fn run(directory: &Path, options: &Options, megabytes: u64) -> Result<Verdict, Verdict> {
    let (mut cluster, begun) = (Cluster::found(directory, options)?, Instant::now());
    let (seed, keys) = (cluster.addresses()[0], megabytes * 1_000_000 / VALUE_BYTES as u64);
    let is_stored = |_, reply: &OwnedFrame| matches!(reply, OwnedFrame::SimpleString(_));
    each_key(&cluster, keys, |number| vec![b"SET".into(), name(number), value(number)], is_stored)?;
    // The planner must know the weights, or it would move by the number of slots alone.
    cluster.wait("the weights", || (bytes_held(seed)? > megabytes * 900_000).then_some(()))?;
    cluster.await_rest()?;
    println!("loaded {keys} values of {VALUE_BYTES} bytes in {:.1?}", begun.elapsed());

    let (probes, probed) = (&Probes::default(), probed_keys());
    thread::scope(|scope| {
        let spawn = |keys| scope.spawn(move || probes.run(seed, keys));
        let mut threads: Vec<_> = probed.chunks(probed.len() / PROBES).map(spawn).collect();
        threads.push(scope.spawn(|| probes.witness(directory).map_err(|error| error.to_string())));
        let measured = measure(&mut cluster, probes);
        probes.is_stopped.store(true, Relaxed);
        threads.into_iter().try_for_each(|thread| thread.join().expect("no probe panics"))?;
        measured
    })?;
    println!("{}", cluster.describe());
    let is_intact = |number, reply: &OwnedFrame| matches!(reply, OwnedFrame::BulkString(found) if *found == value(number));
    each_key(&cluster, keys, |number| vec![b"GET".into(), name(number)], is_intact)?;
    println!("all values are intact, and every increment was applied once");
    Ok(Verdict::Measured)
}

fn measure(cluster: &mut Cluster, probes: &Probes) -> Result<(), Verdict> {
    let keys = u64::from(SLOTS / SLOTS_PER_KEY);
    cluster.wait("the probes", || (probes.replies.load(Relaxed) > 20 * keys).then_some(()))?;
    println!("longest pause of {keys} probed keys at rest: {}", probes.report());
    let (begun, before) = (Instant::now(), probes.replies.load(Relaxed));
    cluster.grow()?;
    while !cluster.is_at_rest() {
        cluster.check("the cluster to rest")?;
        thread::sleep(Duration::from_millis(200));
    }
    let (elapsed, replies) = (begun.elapsed(), probes.replies.load(Relaxed));
    // A pause is recorded when it ends.
    cluster.wait("the probes", || (probes.replies.load(Relaxed) > replies + 20 * keys).then_some(()))?;
    let copied = |node| sections(node, "shards")?.get("copied_bytes")?.parse::<u64>().ok();
    let moved: u64 = cluster.wait("the counters", || cluster.addresses().into_iter().map(copied).sum())?;
    println!("3 to 6 nodes: {moved} bytes moved in {elapsed:.1?}, during {} increments", replies - before);
    println!("longest pause of {keys} probed keys while they moved: {}", probes.report());
    Ok(())
}

fn name(number: u64) -> Vec<u8> {
    format!("key:{{{}}}:{number}", number / KEYS_PER_TAG).into_bytes()
}

fn value(number: u64) -> Vec<u8> {
    number.to_le_bytes().repeat(VALUE_BYTES / 8)
}

fn bytes_held(node: SocketAddr) -> Option<u64> {
    sections(node, "shards")?.get("node_1")?.split_once("bytes=")?.1.parse().ok()
}

/// Sends a request for each of `keys` numbers, and checks its reply.
fn each_key(
    cluster: &Cluster,
    keys: u64,
    words: impl Fn(u64) -> Vec<Vec<u8>> + Sync,
    is_right: impl Fn(u64, &OwnedFrame) -> bool + Sync,
) -> Result<(), Verdict> {
    let load = |loader| {
        let mut client = Client::new(cluster.addresses()[0]);
        for first in (0..).map(|round| (round * LOADERS + loader) * BATCH).take_while(|first| *first < keys) {
            cluster.check("the values")?;
            let requests: Vec<_> = (first..keys.min(first + BATCH)).map(&words).collect();
            client.call(&requests, |position, reply| is_right(first + position as u64, reply))?;
        }
        Ok(())
    };
    thread::scope(|scope| {
        let threads: Vec<_> = (0..LOADERS).map(|loader| scope.spawn(move || load(loader))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("no loader panics"))
    })
}

/// A key in each run of slots.
fn probed_keys() -> Vec<Vec<u8>> {
    let (mut keys, mut names) = (BTreeMap::new(), (0..).map(|number| format!("probe:{number}").into_bytes()));
    while keys.len() < usize::from(SLOTS / SLOTS_PER_KEY) {
        let name =
            names.find(|name| slot_of(name).is_multiple_of(SLOTS_PER_KEY)).expect("there is no last name");
        keys.insert(slot_of(&name), name);
    }
    keys.into_values().collect()
}

#[derive(Default)]
struct Probes {
    replies: AtomicU64,
    /// The longest pause in each round of each probe.
    pauses: Mutex<Vec<Range<Instant>>>,
    stalls: Mutex<Vec<Range<Instant>>>,
    is_stopped: AtomicBool,
}

fn length(span: &Range<Instant>) -> Duration {
    span.end - span.start
}

impl Probes {
    /// Describes the time since the last report.
    fn report(&self) -> String {
        let [pauses, stalls] = [&self.pauses, &self.stalls]
            .map(|spans| std::mem::take(&mut *spans.lock().expect("no probe panics")));
        let longest = |spans: &[Range<Instant>]| spans.iter().map(length).max().unwrap_or_default();
        let mut others = pauses.clone();
        others.retain(|pause| stalls.iter().all(|stall| stall.end < pause.start || pause.end < stall.start));
        let (all, stall, other) = (longest(&pauses), longest(&stalls), longest(&others));
        format!("{all:.0?}; {other:.0?} outside {} stalls of the disk of up to {stall:.0?}", stalls.len())
    }

    fn witness(&self, directory: &Path) -> std::io::Result<()> {
        let mut file = File::create(directory.join("witness"))?;
        while !self.is_stopped.load(Relaxed) {
            let begun = Instant::now();
            file.rewind().and_then(|()| file.write_all(b"x")).and_then(|()| file.sync_data())?;
            if begun.elapsed() > STALL {
                self.stalls.lock().expect("no probe panics").push(begun..Instant::now());
            }
            thread::sleep(PAUSE);
        }
        Ok(())
    }

    fn run(&self, seed: SocketAddr, keys: &[Vec<u8>]) -> Result<(), String> {
        let requests: Vec<_> = keys.iter().map(|key| vec![b"INCR".into(), key.clone()]).collect();
        let (mut client, mut last) = (Client::new(seed), vec![Instant::now(); keys.len()]);
        for round in (1..).take_while(|_| !self.is_stopped.load(Relaxed)) {
            let mut pauses = Vec::new();
            let called = client.call(&requests, |position, reply| {
                let now = Instant::now();
                pauses.push(std::mem::replace(&mut last[position], now)..now);
                self.replies.fetch_add(1, Relaxed);
                *reply == OwnedFrame::Integer(round)
            });
            called?;
            self.pauses.lock().expect("no probe panics").extend(pauses.into_iter().max_by_key(length));
            thread::sleep(PAUSE);
        }
        Ok(())
    }
}

/// A client of Redis Cluster. The second word of each request is its key.
struct Client {
    seed: SocketAddr,
    /// The master of each slot; empty after a redirect.
    masters: Vec<SocketAddr>,
    connections: BTreeMap<SocketAddr, Connection>,
}

impl Client {
    const fn new(seed: SocketAddr) -> Self {
        Self { seed, masters: Vec::new(), connections: BTreeMap::new() }
    }

    /// Pipelines the requests, and repeats those that were not applied. Fails unless `accept` holds for each other reply.
    fn call(
        &mut self,
        requests: &[Vec<Vec<u8>>],
        mut accept: impl FnMut(usize, &OwnedFrame) -> bool,
    ) -> Result<(), String> {
        let (mut open, begun): (Vec<usize>, _) = ((0..requests.len()).collect(), Instant::now());
        while !open.is_empty() {
            if self.masters.is_empty() {
                self.masters = masters(self.seed).ok_or("CLUSTER SLOTS does not cover all slots")?;
            }
            for (node, positions) in
                self.send(requests, std::mem::take(&mut open)).map_err(|error| error.to_string())?
            {
                let connection = self.connections.get_mut(&node).expect("it has sent");
                for position in positions {
                    let reply = connection.reply().map_err(|error| error.to_string())?;
                    let is_patient = begun.elapsed() < example_support::TIMEOUT;
                    match &reply {
                        OwnedFrame::Error(error) if is_patient && error.starts_with("MOVED ") => {
                            self.seed = node;
                            self.masters.clear();
                        }
                        OwnedFrame::Error(error) if is_patient && error.ends_with("not applied") => {}
                        _ if accept(position, &reply) => continue,
                        _ => {
                            return Err(format!(
                                "unexpected reply for {}: {reply:.200?}",
                                requests[position][1].escape_ascii()
                            ));
                        }
                    }
                    open.push(position);
                }
            }
        }
        Ok(())
    }

    /// Returns the positions of the requests that each node has received.
    fn send(
        &mut self,
        requests: &[Vec<Vec<u8>>],
        open: Vec<usize>,
    ) -> std::io::Result<BTreeMap<SocketAddr, Vec<usize>>> {
        let mut sent = BTreeMap::<_, Vec<_>>::new();
        for position in open {
            sent.entry(self.masters[usize::from(slot_of(&requests[position][1]))])
                .or_default()
                .push(position);
        }
        for (node, positions) in &sent {
            if !self.connections.contains_key(node) {
                self.connections.insert(*node, Connection::open(*node)?);
            }
            let encode = |at: &usize| request(&requests[*at].iter().map(Vec::as_slice).collect::<Vec<_>>());
            (&self.connections[node].stream)
                .write_all(&positions.iter().map(encode).collect::<Vec<_>>().concat())?;
        }
        Ok(sent)
    }
}
