//! A cluster with shards, which grows from three nodes to six and shrinks again while nodes are killed.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use example_support::{Processes, Random, free_ports, run};
use redis_protocol::resp2::types::OwnedFrame;

use super::cluster::PROGRAM;
use super::load::{ClientPort, Load, Nodes};
use super::{Options, Verdict};
use crate::client::{Connection, Fields, sections};

const FOUNDERS: usize = 3;
const SEATS: usize = 6;
/// The most kills while the cluster grows or shrinks once.
const KILLS_MAX: usize = 4;

pub(super) struct Cluster {
    processes: Processes,
    directory: PathBuf,
    /// A node that has left frees its seat.
    seats: [Option<Node>; SEATS],
    clients: [ClientPort; SEATS],
    last_id: u64,
    deadline: Instant,
    /// The options of every node.
    options: String,
}

#[derive(Clone, Copy)]
struct Node {
    id: u64,
    listen: SocketAddr,
    client: SocketAddr,
    is_leaving: bool,
}

/// The faults that a complete run has.
pub(super) const KINDS: [&str; 4] =
    ["growth", "kill during a move to more nodes", "shrinking", "kill during a move to fewer nodes"];

/// Grows and shrinks the cluster until enough operations are acknowledged. At the end, all nodes restart and all keys are read.
pub(super) fn drive(
    cluster: &mut Cluster,
    load: &mut Load,
    options: &Options,
    random: &mut Random,
    injected: &mut Vec<&'static str>,
) -> Result<(), Verdict> {
    let step = (options.operations / 40).clamp(50, 2000);
    load.advance(cluster, step)?;
    while load.acknowledged() < options.operations || !KINDS.iter().all(|kind| injected.contains(kind)) {
        for (phase, kill) in [(KINDS[0], KINDS[1]), (KINDS[2], KINDS[3])] {
            if phase == KINDS[0] {
                cluster.grow()?;
            } else {
                cluster.begin_to_shrink(random)?;
            }
            for _ in 0..KILLS_MAX {
                if !cluster.await_move()? {
                    break;
                }
                let seats = cluster.victims(random);
                cluster.kill(&seats);
                injected.push(kill);
                if seats.len() == 1 {
                    load.advance(cluster, step)?;
                }
                cluster.start(&seats)?;
                load.advance(cluster, step)?;
            }
            while !cluster.is_at_rest() {
                load.advance(cluster, if load.acknowledged() < options.operations { step } else { 0 })?;
                cluster.check("the cluster to rest")?;
                std::thread::sleep(Duration::from_millis(100));
            }
            cluster.free_seats()?;
            injected.push(phase);
            load.advance(cluster, step)?;
        }
    }
    load.stop()?;
    let all = cluster.taken();
    cluster.kill(&all);
    cluster.start(&all)?;
    load.read_all_keys(cluster)
}

impl Nodes for Cluster {
    fn processes(&self) -> (&Processes, Instant) {
        (&self.processes, self.deadline)
    }

    fn clients(&self) -> &[ClientPort] {
        &self.clients
    }
}

/// Changes of the nodes.
impl Cluster {
    pub(super) fn found(directory: &Path, options: &Options) -> Result<Self, Verdict> {
        let mut cluster = Self {
            processes: Processes::new(PROGRAM, directory),
            directory: directory.to_owned(),
            seats: [None; SEATS],
            clients: Default::default(),
            last_id: 0,
            deadline: Instant::now() + Duration::from_secs(options.seconds),
            // Under faults, restarted replicas should need snapshots.
            options: match options.megabytes {
                None => format!(" --compact-after {}", (options.operations / 20).max(5000)),
                Some(_) => String::new(),
            },
        };
        (0..FOUNDERS).for_each(|seat| cluster.fill(seat));
        let founders = cluster.taken();
        founders.iter().try_for_each(|seat| run(PROGRAM, cluster.args("init --sharded", *seat)))?;
        cluster.start(&founders)?;
        cluster.await_rest()?;
        Ok(cluster)
    }

    /// Runs `kv join` for each free seat, and waits until the cluster knows the new nodes.
    pub(super) fn grow(&mut self) -> Result<(), Verdict> {
        let at = self.addresses()[0];
        for seat in (0..SEATS).filter(|seat| self.seats[*seat].is_none()).collect::<Vec<_>>() {
            self.fill(seat);
            self.processes.start(self.last_id, self.args(&format!("join --at {at}"), seat))?;
        }
        self.wait("nodes to join", || {
            let knows_itself =
                |node: &Node| sections(node.client, "shards")?.remove(&format!("node_{}", node.id));
            self.nodes().try_for_each(|node| knows_itself(node).map(drop))
        })
    }

    /// Asks the cluster to drain all nodes but three.
    fn begin_to_shrink(&mut self, random: &mut Random) -> Result<(), Verdict> {
        let mut seats = self.taken();
        seats.sort_by_cached_key(|_| random.number());
        for seat in &seats[FOUNDERS..] {
            let node = self.seats[*seat].as_mut().expect("the seat is taken");
            node.is_leaving = true;
            let id = node.id.to_string();
            self.processes.may_end(&id);
            self.wait("a drain to begin", || {
                let reply =
                    Connection::open(self.addresses()[0]).ok()?.call(&[b"MEMBERS", b"CHANGE", id.as_bytes()]);
                matches!(reply, Ok(OwnedFrame::SimpleString(_))).then_some(())
            })?;
        }
        Ok(())
    }

    /// Waits until the drained nodes have stopped by themselves.
    fn free_seats(&mut self) -> Result<(), Verdict> {
        for seat in 0..SEATS {
            if let Some(node) = self.seats[seat].take_if(|node| node.is_leaving) {
                self.wait("a node to leave", || {
                    self.processes.log(node.id).contains("has left the cluster").then_some(())
                })?;
                self.clients[seat].store(0, Relaxed);
                self.processes.kill([node.id]);
            }
        }
        Ok(())
    }

    /// Mostly one node, and sometimes all.
    fn victims(&self, random: &mut Random) -> Vec<usize> {
        if random.one_in(4) { self.taken() } else { vec![random.pick(&self.taken())] }
    }

    fn kill(&self, seats: &[usize]) {
        self.processes.kill(seats.iter().filter_map(|seat| Some(self.seats[*seat]?.id)));
    }

    fn start(&self, seats: &[usize]) -> Result<(), Verdict> {
        let nodes = || seats.iter().filter_map(|seat| Some((*seat, self.seats[*seat]?)));
        nodes().try_for_each(|(seat, node)| self.processes.start(node.id, self.args("node", seat)))?;
        self.wait("nodes to start", || {
            nodes()
                .filter(|(_, node)| !node.is_leaving)
                .try_for_each(|(_, node)| sections(node.client, "shards").map(drop))
        })
    }

    fn fill(&mut self, seat: usize) {
        self.last_id += 1;
        let port = free_ports(2);
        let [listen, client] = [port, port + 1].map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        self.seats[seat] = Some(Node { id: self.last_id, listen, client, is_leaving: false });
        self.clients[seat].store(client.port(), Relaxed);
    }

    fn args(&self, command: &str, seat: usize) -> Vec<String> {
        let Node { id, listen, client, .. } = self.seats[seat].expect("the seat is taken");
        let driver = if id % 2 == 0 { "threads" } else { "tokio" };
        let mut line = format!(
            "{command} --id {id} --listen {listen} --client {client} --driver {driver} --until-stdin-closes{}",
            self.options
        );
        for peer in self.nodes().filter(|peer| peer.id != id && !command.starts_with("join")) {
            line += &format!(" --peer {}={}={}", peer.id, peer.listen, peer.client);
        }
        let directory = format!("--dir={}", self.directory.join(format!("node-{id}")).display());
        line.split(' ').map(str::to_owned).chain([directory]).collect()
    }
}

/// Observations.
impl Cluster {
    /// The addresses for clients of the nodes that stay.
    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        self.nodes().filter(|node| !node.is_leaving).map(|node| node.client).collect()
    }

    pub(super) fn is_at_rest(&self) -> bool {
        self.progress().is_some_and(|progress| progress["at_rest"] == "1")
    }

    pub(super) fn await_rest(&self) -> Result<(), Verdict> {
        self.wait("the cluster to rest", || self.is_at_rest().then_some(()))
    }

    /// Waits until a move is in flight. Returns false if the cluster comes to rest instead.
    fn await_move(&self) -> Result<bool, Verdict> {
        self.wait("a move", || {
            let progress = self.progress()?;
            let is_moving = progress.get("moves")? != "0";
            (is_moving || progress["at_rest"] == "1").then_some(is_moving)
        })
    }

    pub(super) fn describe(&self) -> String {
        let shards = sections(self.addresses()[0], "shards").unwrap_or_default();
        let [shards, groups, epoch] =
            ["shards", "groups", "epoch"].map(|name| shards.get(name).map_or("?", |it| it));
        format!("{} nodes were created; {shards} shards in {groups} groups, at epoch {epoch}", self.last_id)
    }

    fn progress(&self) -> Option<Fields> {
        sections(self.addresses()[0], "rebalancing")
    }

    fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.seats.iter().flatten()
    }

    fn taken(&self) -> Vec<usize> {
        (0..SEATS).filter(|seat| self.seats[*seat].is_some()).collect()
    }
}
