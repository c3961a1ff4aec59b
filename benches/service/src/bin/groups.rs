//! Many Raft groups on three hosts: the cost of idle groups, and the writes of busy ones.
//!
//! The hosts run on threads in this process, with the default configuration, loopback sockets and a store each below `TMPDIR`. The
//! figures of a node are a third of those of the process, which Linux reports.

use std::collections::VecDeque;
use std::net::TcpListener;
use std::time::{Duration, Instant};

use quorate::driver::service::{Service, Setup};
use quorate::id::{ClusterId, GroupId, NodeId};
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::time::Delay;
use tempfile::TempDir;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;
type Group = Vec<Service<Total>>;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const VALUE_BYTES: usize = 256;
const PATIENCE: Duration = Duration::from_secs(60);
const USAGE: &str =
    "usage: groups idle GROUPS SECONDS [FACTOR_OF_TIMEOUTS] | groups busy GROUPS SECONDS WRITES_IN_FLIGHT";

/// Counts the bytes of its commands, so that all work is that of the library.
#[derive(Default)]
struct Total(u64);

impl StateMachine for Total {
    type Command = String;
    type Response = ();
    type Query = ();
    type Answer = u64;
    type Snapshot = [u64; 1];

    fn apply(&mut self, _: Index, value: String) {
        self.0 += value.len() as u64;
    }
    fn query(&self, (): ()) -> u64 {
        self.0
    }
    fn snapshot(&self) -> [u64; 1] {
        [self.0]
    }
    fn restore(&mut self, total: u64) {
        self.0 = total;
    }
}

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let seconds = |text: &str| Result::Ok(Duration::try_from_secs_f64(text.parse()?)?);
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["idle", groups, time, ref rest @ ..] if rest.len() <= 1 => {
            let factor = rest.first().unwrap_or(&"1").parse::<std::num::NonZero<u32>>()?.get();
            idle(groups.parse::<std::num::NonZero<u32>>()?.get(), seconds(time)?, factor)
        }
        ["busy", groups, time, in_flight] => {
            let (time, in_flight) = (seconds(time)?, in_flight.parse::<std::num::NonZero<usize>>()?.get());
            let groups = groups.parse::<std::num::NonZero<u32>>()?.get();
            let plain = busy("one plain service", &Cluster::plain()?, time, in_flight)?;
            let one = busy("one group", &Cluster::hosted(1, 1)?, time, in_flight)?;
            let many = busy(&format!("{groups} groups"), &Cluster::hosted(groups, 1)?, time, in_flight)?;
            println!("{:.2} of one group, {:.2} of one plain service", many / one, many / plain);
            Ok(())
        }
        _ => Err(USAGE.into()),
    }
}

/// `factor` multiplies the heartbeat interval and the election timeout.
fn idle(groups: u32, time: Duration, factor: u32) -> Result<()> {
    let cluster = Cluster::hosted(groups, factor)?;
    std::thread::sleep(Duration::from_secs(2));
    let terms = || cluster.groups.iter().map(|group| group[0].health().status.term.0).sum::<u64>();
    let (terms_before, metrics, cpu, start) =
        (terms(), cluster.groups[0][0].metrics(), cpu_seconds()?, Instant::now());
    std::thread::sleep(time);
    let (cpu, seconds, after) =
        (cpu_seconds()? - cpu, start.elapsed().as_secs_f64(), cluster.groups[0][0].metrics());
    println!(
        "{groups} idle groups, for each node: {:.3} cores, {:.0} MB at the peak, {:.0} steps/s, {:.0} writes to sockets/s; {} elections",
        cpu / seconds / 3.0,
        peak_bytes()? / 3e6,
        (after.steps - metrics.steps) as f64 / seconds,
        (after.writes - metrics.writes) as f64 / seconds,
        terms() - terms_before,
    );
    Ok(())
}

/// Writes to the leaders of all groups in turn, and returns the writes in a second.
fn busy(name: &str, cluster: &Cluster, time: Duration, in_flight: usize) -> Result<f64> {
    let leaders = cluster.groups.iter().map(|group| {
        let leader = group[0].health().status.leader;
        group.iter().find(|it| Some(it.health().node) == leader).unwrap_or(&group[0])
    });
    let (leaders, value) = (leaders.collect::<Vec<_>>(), "v".repeat(VALUE_BYTES));
    let mut writes = leaders.iter().cycle().map(|leader| leader.write(value.clone()));
    let (cpu, start, mut done, mut failed) = (cpu_seconds()?, Instant::now(), 0_u64, 0_u64);
    let mut pending: VecDeque<_> = writes.by_ref().take(in_flight).collect();
    while let Some(reply) = pending.pop_front() {
        *(if reply.wait().is_ok() { &mut done } else { &mut failed }) += 1;
        pending.extend((start.elapsed() < time).then(|| writes.next()).flatten());
    }
    let (rate, cpu) = (done as f64 / start.elapsed().as_secs_f64(), cpu_seconds()? - cpu);
    let applied = leaders.iter().map(|it| it.read(()).wait()).sum::<std::result::Result<u64, _>>()?
        / VALUE_BYTES as u64;
    if !(done..=done + failed).contains(&applied) {
        return Err(format!("{done} writes were acknowledged, but {applied} were applied").into());
    }
    let metrics = cluster.groups[0][0].metrics();
    let each = |count: u64| done as f64 / count as f64;
    println!(
        "{name}: {rate:.0} writes/s, {:.2} µs of CPU for each, {failed} failed; node 1 has {:.1} in a record, {:.1} in a sync",
        cpu * 1e6 / done as f64,
        each(metrics.records),
        each(metrics.batches),
    );
    Ok(rate)
}

struct Cluster {
    groups: Vec<Group>,
    _directories: Vec<TempDir>,
}

impl Cluster {
    fn plain() -> Result<Self> {
        Self::start(1, |setup, directory| {
            setup.create(directory)?;
            Ok(vec![setup.start(directory)?])
        })
    }

    fn hosted(groups: u32, factor: u32) -> Result<Self> {
        Self::start(groups, |mut setup, directory| {
            let raft = &mut setup.config.raft;
            raft.heartbeat_interval *= factor;
            raft.election_timeout =
                Delay::between(raft.election_timeout.min * factor, raft.election_timeout.max * factor);
            setup.create_host(directory)?;
            let host = setup.start_host(directory)?;
            (0..groups).try_for_each(|group| host.create_group(GroupId(group), NODES))?;
            (0..groups).map(|group| Ok(host.start(GroupId(group))?)).collect()
        })
    }

    /// `node` starts the replicas of one node. Returns once all are ready.
    fn start(count: u32, node: impl Fn(Setup, &TempDir) -> Result<Group>) -> Result<Self> {
        let listeners =
            NODES.iter().map(|_| TcpListener::bind("127.0.0.1:0")).collect::<std::io::Result<Vec<_>>>()?;
        let addresses = listeners.iter().map(TcpListener::local_addr).collect::<std::io::Result<Vec<_>>>()?;
        let (mut groups, mut directories) = (vec![Group::new(); count as usize], Vec::new());
        for (me, listener) in NODES.into_iter().zip(listeners) {
            let mut setup = Setup::new(ClusterId(1), me, NODES.into_iter().zip(addresses.clone()));
            setup.options.listener = Some(listener);
            let directory = tempfile::tempdir()?;
            groups.iter_mut().zip(node(setup, &directory)?).for_each(|(group, replica)| group.push(replica));
            directories.push(directory);
        }
        let start = Instant::now();
        for replica in groups.iter().flatten() {
            while !replica.health().is_ready() {
                if start.elapsed() > PATIENCE {
                    return Err(format!("a replica is not ready: {}", replica.health()).into());
                }
                std::thread::sleep(Duration::from_millis(10));
            }
        }
        Ok(Self { groups, _directories: directories })
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.groups.iter().flatten().for_each(Service::shutdown);
        self.groups.iter().flatten().for_each(|replica| drop(replica.join()));
    }
}

/// The user and system time of this process, in steps of 10 ms.
fn cpu_seconds() -> Result<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    Ok(fields.skip(11).take(2).map(str::parse::<f64>).sum::<std::result::Result<f64, _>>()? / 100.0)
}

fn peak_bytes() -> Result<f64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .ok_or("the system reports no peak of memory")?;
    Ok(line.trim_end_matches("kB").trim().parse::<f64>()? * 1024.0)
}
