//! The clients, and the history of their calls.
//!
//! Each connection stays with one seat, so a node that is paused or cut off is still asked. A connection sends pipelines,
//! and each position in a pipeline is a client of its own in the history.

use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use example_support::{Processes, Random};
use quorate::replicated::Error;
use quorate_check::history::{ClientLog, HistoryOf, Key, Kv, KvOperation, KvOutcome, Recorder};
use redis_protocol::resp2::types::OwnedFrame;

use super::Verdict;
use super::remote::Remote;
use crate::client::{Connection, request};

const CONNECTIONS: usize = 12;
const PIPELINE_MAX: u64 = 16;
/// The number of keys in use at a time. Old keys are left alone, so a write that is lost later still shows at the end.
const HOT_KEYS: u64 = 32;
const OPERATIONS_PER_KEY: u64 = 100;
/// The pause after an error, and between the operations of clients that are ahead of the faults.
const PAUSE: Duration = Duration::from_millis(50);

/// The port for clients of the node in a seat; 0 while the seat is free.
pub(super) type ClientPort = Arc<AtomicU16>;

/// A cluster under load.
pub(super) trait Nodes {
    /// The processes, and the time limit of the run.
    fn processes(&self) -> (&Processes, Instant);

    fn clients(&self) -> &[ClientPort];

    /// If there are any, the load calls these ports with quorate's own client.
    fn remote_ports(&self) -> &[SocketAddr] {
        &[]
    }

    /// Polls until `happens` returns a value, a node ends, or time runs out.
    fn wait<T>(&self, what: &str, mut happens: impl FnMut() -> Option<T>) -> Result<T, Verdict> {
        let (processes, deadline) = self.processes();
        let late = || Verdict::Incomplete(format!("--seconds ran out while waiting for {what}"));
        processes
            .wait(what, || if Instant::now() < deadline { happens().map(Ok) } else { Some(Err(late())) })?
    }

    /// Fails if a node has ended or time has run out. For work that may take longer than one wait.
    fn check(&self, what: &str) -> Result<(), Verdict> {
        self.wait(what, || Some(()))
    }
}

pub(super) struct Load {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<Result<(), String>>>,
}

struct Shared {
    recorder: Recorder<KvOperation, KvOutcome>,
    begun: Instant,
    acknowledged: AtomicU64,
    refused: AtomicU64,
    /// Beyond this many acknowledged operations, clients slow down.
    target: AtomicU64,
    is_stopped: AtomicBool,
}

impl Load {
    pub(super) fn start(cluster: &impl Nodes, random: &mut Random) -> Result<Self, String> {
        let shared = Arc::new(Shared {
            recorder: Recorder::new(usize::MAX),
            begun: Instant::now(),
            acknowledged: 0.into(),
            refused: 0.into(),
            target: 0.into(),
            is_stopped: false.into(),
        });
        let spawn = |port| {
            let remote = Remote::start(cluster.remote_ports())?;
            let (client, random) =
                (Client { remote, ..Client::new(&shared, port) }, Random::new(random.number()));
            Ok(thread::spawn(move || client.run(random)))
        };
        let threads =
            cluster.clients().iter().cycle().take(CONNECTIONS).map(spawn).collect::<Result<_, String>>()?;
        Ok(Self { shared, threads })
    }

    /// Waits until `count` more operations are acknowledged.
    pub(super) fn advance(&self, cluster: &impl Nodes, count: u64) -> Result<(), Verdict> {
        let acknowledged = || self.acknowledged();
        let target = acknowledged() + count;
        self.shared.target.store(target, Relaxed);
        while acknowledged() < target {
            // The timeout applies to each step, so a slow machine does not count as a cluster that is stuck.
            let step = target.min(acknowledged() + 100);
            cluster.wait("acknowledged operations", || (acknowledged() >= step).then_some(()))?;
            if self.threads.iter().any(JoinHandle::is_finished) {
                return Err(Verdict::Failed("a client has failed".to_owned()));
            }
        }
        Ok(())
    }

    pub(super) fn stop(&mut self) -> Result<(), String> {
        self.shared.is_stopped.store(true, Relaxed);
        let ends: Vec<_> =
            self.threads.drain(..).map(|thread| thread.join().expect("no client panics")).collect();
        ends.into_iter().collect()
    }

    /// Reads every key that was in use.
    pub(super) fn read_all_keys(&self, cluster: &impl Nodes) -> Result<(), Verdict> {
        let keys = 0..self.shared.first_hot_key() + HOT_KEYS;
        let reads: Vec<_> = keys.map(|key| (Key(key), KvOperation::Get)).collect();
        let mut clients = Vec::new();
        for port in cluster.clients().iter().filter(|port| port.load(Relaxed) != 0) {
            clients.push(Client::new(&self.shared, port));
        }
        for (turn, reads) in reads.chunks(clients[0].logs.len()).enumerate() {
            // At the end every node has every key, also with shards.
            let seats = clients.len();
            let client = &mut clients[turn % seats];
            cluster.wait("the final reads", || {
                client.call(reads).map(|(done, _)| (done == reads.len()).then_some(())).transpose()
            })??;
        }
        Ok(())
    }

    pub(super) fn finish(&mut self) -> Result<HistoryOf<Kv>, String> {
        self.stop()?;
        self.shared.recorder.history().map_err(|error| error.to_string())
    }

    pub(super) fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Relaxed)
    }

    pub(super) fn refused(&self) -> u64 {
        self.shared.refused.load(Relaxed)
    }
}

impl Shared {
    fn now(&self) -> u64 {
        self.begun.elapsed().as_nanos().try_into().unwrap_or(u64::MAX)
    }

    fn first_hot_key(&self) -> u64 {
        self.acknowledged.load(Relaxed) / OPERATIONS_PER_KEY
    }
}

struct Client {
    shared: Arc<Shared>,
    port: ClientPort,
    connection: Option<Connection>,
    remote: Option<Remote>,
    logs: Vec<ClientLog<KvOperation, KvOutcome>>,
}

impl Client {
    fn new(shared: &Arc<Shared>, port: &ClientPort) -> Self {
        let logs = (0..PIPELINE_MAX).map(|_| shared.recorder.client()).collect();
        Self { shared: Arc::clone(shared), port: Arc::clone(port), connection: None, remote: None, logs }
    }

    fn run(mut self, mut random: Random) -> Result<(), String> {
        while !self.shared.is_stopped.load(Relaxed) {
            let is_ahead = self.shared.acknowledged.load(Relaxed) >= self.shared.target.load(Relaxed);
            let length = if is_ahead { 1 } else { 1 + random.below(PIPELINE_MAX) };
            // Reads beside a write go through the log. Only the others use ReadIndex.
            let (only_reads, first) = (random.percent(40), self.shared.first_hot_key());
            let calls: Vec<_> = (0..length).map(|_| choose(&mut random, first, only_reads)).collect();
            let (acknowledged, redirected) = self.call(&calls)?;
            if acknowledged + redirected < calls.len() || is_ahead {
                thread::sleep(PAUSE);
            }
        }
        Ok(())
    }

    /// Sends a pipeline, and records its outcomes. Returns how many calls were acknowledged, and how many redirected.
    fn call(&mut self, calls: &[(Key, KvOperation)]) -> Result<(usize, usize), String> {
        let Self { shared, port, connection, remote, logs } = self;
        if let Some(remote) = remote {
            return Ok((call_remotely(shared, remote, logs, calls)?, 0));
        }
        if connection.is_none() && port.load(Relaxed) != 0 {
            *connection = Connection::open((Ipv4Addr::LOCALHOST, port.load(Relaxed)).into()).ok();
        }
        let Some(open) = connection else { return Ok((0, 0)) };
        let mut bytes = Vec::new();
        for (log, (key, operation)) in logs.iter_mut().zip(calls) {
            bytes.append(&mut encode(*key, operation));
            log.called(shared.now(), *key, operation.clone()).map_err(|error| error.to_string())?;
        }
        let (mut is_open, mut acknowledged, mut redirected) = (open.stream.write_all(&bytes).is_ok(), 0, 0);
        for (log, (_, operation)) in logs.iter_mut().zip(calls) {
            match if is_open { open.reply() } else { Err(io::ErrorKind::BrokenPipe.into()) } {
                Err(_) => {
                    log.unknown(shared.now());
                    is_open = false;
                }
                Ok(OwnedFrame::Error(error)) if error.ends_with("outcome unknown") => {
                    log.unknown(shared.now());
                }
                Ok(OwnedFrame::Error(error))
                    if error.starts_with("TRYAGAIN ") || error.starts_with("CLUSTERDOWN ") =>
                {
                    log.failed(shared.now());
                    shared.refused.fetch_add(1, Relaxed);
                }
                // The connections to the other seats reach this key.
                Ok(OwnedFrame::Error(error)) if error.starts_with("MOVED ") => {
                    log.failed(shared.now());
                    shared.refused.fetch_add(1, Relaxed);
                    redirected += 1;
                }
                Ok(reply) => {
                    log.returned(shared.now(), decode(operation, reply)?);
                    acknowledged += 1;
                }
            }
        }
        connection.take_if(|_| !is_open);
        shared.acknowledged.fetch_add(acknowledged as u64, Relaxed);
        Ok((acknowledged, redirected))
    }
}

/// Makes the calls at the same time, and records their outcomes. Returns how many were acknowledged.
fn call_remotely(
    shared: &Shared,
    remote: &Remote,
    logs: &mut [ClientLog<KvOperation, KvOutcome>],
    calls: &[(Key, KvOperation)],
) -> Result<usize, String> {
    let mut replies = Vec::new();
    let mut acknowledged = 0;
    for (log, (key, operation)) in logs.iter_mut().zip(calls) {
        log.called(shared.now(), *key, operation.clone()).map_err(|error| error.to_string())?;
        replies.push(remote.call(*key, operation));
    }
    for ((log, (_, operation)), reply) in logs.iter_mut().zip(calls).zip(replies) {
        match reply.wait() {
            Ok(outcomes) => {
                log.returned(shared.now(), Remote::decode(operation, &outcomes)?);
                acknowledged += 1;
            }
            Err(Error::NotApplied(_)) => {
                log.failed(shared.now());
                shared.refused.fetch_add(1, Relaxed);
            }
            Err(_) => log.unknown(shared.now()),
        }
    }
    shared.acknowledged.fetch_add(acknowledged as u64, Relaxed);
    Ok(acknowledged)
}

/// A quarter of the keys are counters, which show a write that is lost or applied twice. Another quarter is also deleted.
fn choose(random: &mut Random, first_key: u64, only_reads: bool) -> (Key, KvOperation) {
    let key = first_key + random.below(HOT_KEYS);
    let operation = match key % 4 {
        _ if only_reads || random.one_in(4) => KvOperation::Get,
        0 => KvOperation::Incr,
        1 if random.one_in(3) => KvOperation::Del,
        _ => KvOperation::Set(format!("{:032x}", random.number()).into()),
    };
    (Key(key), operation)
}

fn encode(Key(key): Key, operation: &KvOperation) -> Vec<u8> {
    let key = key.to_string().into_bytes();
    match operation {
        KvOperation::Get => request(&[b"GET", &key]),
        KvOperation::Set(value) => request(&[b"SET", &key, value.as_bytes()]),
        KvOperation::Del => request(&[b"DEL", &key]),
        KvOperation::Incr => request(&[b"INCR", &key]),
    }
}

fn decode(operation: &KvOperation, reply: OwnedFrame) -> Result<KvOutcome, String> {
    Ok(match (operation, reply) {
        (KvOperation::Get, OwnedFrame::Null) => KvOutcome::Value(None),
        (KvOperation::Get, OwnedFrame::BulkString(value)) => {
            KvOutcome::Value(Some(String::from_utf8_lossy(&value).into()))
        }
        (KvOperation::Set(_), OwnedFrame::SimpleString(ok)) if ok == b"OK" => KvOutcome::Done,
        (KvOperation::Del, OwnedFrame::Integer(count @ 0..=1)) => KvOutcome::Deleted(count == 1),
        (KvOperation::Incr, OwnedFrame::Integer(number)) => KvOutcome::Number(number),
        (_, reply) => return Err(format!("unexpected reply to {operation}: {reply:?}")),
    })
}
