//! The processes. The cluster has three seats, and a replacement puts a node with a new id into a seat.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use example_support::{Processes, free_ports, run};

use super::load::{ClientPort, Nodes};
use super::proxy::Network;
use super::{Options, Verdict};
use crate::client::{Fields, fields};

pub(super) const SEATS: usize = 3;
pub(super) const PROGRAM: &str = env!("CARGO_BIN_EXE_kv");

pub(super) struct Cluster {
    processes: Processes,
    network: Network,
    directory: PathBuf,
    nodes: Vec<Node>,
    clients: [ClientPort; SEATS],
    /// With `--clients`: the port of each seat for quorate's own client. It stays when the node is replaced.
    remote_ports: Vec<SocketAddr>,
    last_id: u64,
    deadline: Instant,
    compact_after_bytes: u64,
    has_planted_bug: bool,
    /// The program of the older release, if the cluster is going to return to it.
    rollback_to: Option<PathBuf>,
    /// The level and the version at which upgraded nodes stay until the rollback.
    held: Option<[u64; 2]>,
    /// The snapshots that nodes had saved when they were stopped.
    pub(super) compactions: u64,
    /// The snapshots that new nodes received before they voted.
    pub(super) transfers: u64,
    term: u64,
}

struct Node {
    id: u64,
    listen: SocketAddr,
    client: SocketAddr,
    proxy: SocketAddr,
    /// The other nodes at its creation, as arguments.
    peers: Vec<String>,
    /// The program of an older release, until the upgrade.
    old: Option<PathBuf>,
}

impl Node {
    fn as_peer(&self) -> String {
        format!("{}={}={}", self.id, self.proxy, self.client)
    }

    fn program(&self) -> &Path {
        self.old.as_deref().unwrap_or(Path::new(PROGRAM))
    }

    /// The level and the version of the state machine, once the cluster has activated both.
    fn active(&self) -> Option<[u64; 2]> {
        Some([self.number("level")?, self.number("state_version")?]).filter(|active| !active.contains(&0))
    }

    fn number(&self, field: &str) -> Option<u64> {
        fields(self.client)?.get(field)?.parse().ok()
    }
}

/// Faults.
impl Cluster {
    /// Kills the nodes at the same time, unless they are down.
    pub(super) fn kill(&mut self, seats: &[usize]) {
        self.count_compactions(seats);
        self.processes.kill(seats.iter().map(|seat| self.nodes[*seat].id));
    }

    /// Sends SIGTERM, and waits for the exit.
    pub(super) fn stop(&mut self, seat: usize) -> Result<(), Verdict> {
        self.count_compactions(&[seat]);
        Ok(self.processes.stop(self.nodes[seat].id)?)
    }

    pub(super) fn restart(&mut self, seats: &[usize]) -> Result<(), Verdict> {
        self.kill(seats);
        for seat in seats {
            let node = &self.nodes[*seat];
            let mut args = self.args("node", node);
            args.extend(self.remote_ports.get(*seat).map(|port| format!("--serve-clients={port}")));
            self.processes.start_program(node.program(), node.id, args)?;
        }
        self.wait("nodes to start", || {
            seats.iter().try_for_each(|seat| fields(self.nodes[*seat].client).map(drop))
        })
    }

    pub(super) fn restart_all(&mut self) -> Result<(), Verdict> {
        self.restart(&[0, 1, 2])
    }

    pub(super) fn signal(&self, seat: usize, signal: &str) -> Result<(), Verdict> {
        Ok(self.processes.signal(self.nodes[seat].id, signal)?)
    }

    /// Cuts the links between these seats, each in one direction, and heals all others. Returns once bytes are stalled.
    pub(super) fn cut(&self, links: &[(usize, usize)]) -> Result<(), Verdict> {
        let before = self.network.stalls();
        self.network.cut(links.iter().map(|(from, to)| (self.nodes[*from].id, self.nodes[*to].id)));
        self.wait("a stalled connection", || {
            (links.is_empty() || self.network.stalls() > before).then_some(())
        })
    }

    /// Restarts a node with the present program. After the last one, waits until the cluster uses the new version.
    pub(super) fn upgrade(&mut self, seat: usize) -> Result<(), Verdict> {
        self.nodes[seat].old = None;
        self.restart(&[seat])?;
        if self.nodes.iter().any(|node| node.old.is_some()) {
            return Ok(());
        }
        self.wait("the new version", || self.nodes[seat].active().map(drop))
    }

    /// Notes the level and the version that the old release activates. Call it before the first kill, because a
    /// cluster activates neither while a member is down.
    pub(super) fn hold_old_version(&mut self) -> Result<(), Verdict> {
        if self.held.is_none() {
            self.held = Some(self.wait("the old version", || self.nodes[0].active())?);
        }
        Ok(())
    }

    /// Restarts a killed node with the present program, at the level and the version that are held.
    pub(super) fn upgrade_on_trial(&mut self, seat: usize) -> Result<(), Verdict> {
        self.nodes[seat].old = None;
        self.restart(&[seat])
    }

    /// Restarts a node with the old program. After the last one, upgrades no longer hold the level.
    pub(super) fn roll_back(&mut self, seat: usize) -> Result<(), Verdict> {
        self.nodes[seat].old.clone_from(&self.rollback_to);
        if self.nodes.iter().all(|node| node.old.is_some()) {
            self.held = None;
        }
        self.restart(&[seat])
    }

    /// Deletes the store of a killed node, and replaces the node as an operator would.
    pub(super) fn replace(&mut self, seat: usize) -> Result<(), Verdict> {
        let old = self.nodes[seat].id;
        fs::remove_dir_all(self.directory.join(format!("node-{old}"))).map_err(|error| error.to_string())?;
        self.nodes[seat] = self.new_node(None)?;
        self.create(seat, "init --join")?;
        self.restart(&[seat])?;
        let (new, at) = (&self.nodes[seat], self.nodes[(seat + 1) % SEATS].client);
        let command = format!("replace {old} --with {} --at {at}", new.as_peer());
        let mut running: Option<Child> = None;
        let replaced = self.wait("the replacement", || {
            running.take_if(|child| !matches!(child.try_wait(), Ok(None)));
            let voters = fields(new.client)?.remove("voters")?;
            let votes = |id: u64| voters.split(',').any(|voter| voter == id.to_string());
            if running.is_none() && (!votes(new.id) || votes(old)) {
                // The command may fail, for example during an election. Then it is repeated.
                running = Command::new(PROGRAM).args(command.split(' ')).stdout(Stdio::null()).spawn().ok();
                return None;
            }
            running.is_none().then_some(())
        });
        running.iter_mut().for_each(|child| _ = child.kill().and_then(|()| child.wait()));
        replaced?;
        self.transfers += new.number("snapshots_restored").unwrap_or(0);
        Ok(())
    }
}

impl Nodes for Cluster {
    fn processes(&self) -> (&Processes, Instant) {
        (&self.processes, self.deadline)
    }

    fn clients(&self) -> &[ClientPort] {
        &self.clients
    }

    fn remote_ports(&self) -> &[SocketAddr] {
        &self.remote_ports
    }
}

/// Observations.
impl Cluster {
    /// The seat of a leader that all nodes follow, apart from a `deposed` one.
    pub(super) fn leader(&mut self, deposed: Option<usize>) -> Result<usize, Verdict> {
        let seats = || (0..SEATS).filter(|seat| Some(*seat) != deposed);
        let leader = self.wait("a leader", || {
            let named: Vec<_> = seats().map(|seat| self.nodes[seat].number("leader")).collect();
            seats().find(|seat| named.iter().all(|leader| *leader == Some(self.nodes[*seat].id)))
        })?;
        self.term = self.nodes[leader].number("term").unwrap_or(self.term);
        Ok(leader)
    }

    /// Compares the states of all nodes at one index.
    pub(super) fn compare_replicas(&mut self) -> Result<(), Verdict> {
        let index = |fields: &Fields| fields.get("applied_index").cloned();
        // `INFO` reads the index and the digest separately. The replies around it show that no entry was applied meanwhile.
        let mut infos = self.wait("all nodes to apply the same entries", || {
            let nodes = self.nodes.iter().cycle().take(3 * SEATS);
            let infos: Vec<Fields> = nodes.map(|node| fields(node.client)).collect::<Option<_>>()?;
            infos.iter().all(|info| index(info) == index(&infos[0])).then_some(infos)
        })?;
        self.count_compactions(&[0, 1, 2]);
        let digests: Vec<_> =
            infos[SEATS..2 * SEATS].iter_mut().map(|info| info.remove("state_digest")).collect();
        let are_equal = digests.iter().all(|digest| digest.is_some() && *digest == digests[0]);
        if are_equal { Ok(()) } else { Err(Verdict::Failed(format!("the replicas differ: {digests:?}"))) }
    }

    pub(super) fn describe(&self) -> String {
        let Self { compactions, transfers, term, .. } = self;
        let stalls = self.network.stalls();
        let level = self.nodes[0].number("level").unwrap_or(0);
        format!(
            "{compactions} compactions, {transfers} snapshots for new nodes, {stalls} stalled connections, {term} terms, \
             level {level}"
        )
    }

    fn count_compactions(&mut self, seats: &[usize]) {
        self.compactions +=
            seats.iter().filter_map(|seat| self.nodes[*seat].number("snapshots_saved")).sum::<u64>();
    }
}

/// Creation.
impl Cluster {
    pub(super) fn start(directory: &Path, options: &Options) -> Result<Self, Verdict> {
        let mut cluster = Self {
            processes: Processes::new(PROGRAM, directory),
            network: Network::default(),
            directory: directory.to_owned(),
            nodes: Vec::new(),
            clients: Default::default(),
            remote_ports: (0..if options.clients { SEATS } else { 0 })
                .map(|_| SocketAddr::from((Ipv4Addr::LOCALHOST, free_ports(1))))
                .collect(),
            last_id: 0,
            deadline: Instant::now() + Duration::from_secs(options.seconds),
            compact_after_bytes: (options.operations / 2).max(5000),
            has_planted_bug: options.planted_bug,
            rollback_to: options.old.clone().filter(|_| options.roll_back),
            held: None,
            compactions: 0,
            transfers: 0,
            term: 0,
        };
        cluster.nodes =
            (0..SEATS).map(|_| cluster.new_node(options.old.clone())).collect::<Result<_, _>>()?;
        (0..SEATS).try_for_each(|seat| cluster.create(seat, "init"))?;
        cluster.restart_all()?;
        Ok(cluster)
    }

    fn new_node(&mut self, old: Option<PathBuf>) -> Result<Node, String> {
        self.last_id += 1;
        let (id, port) = (self.last_id, free_ports(2));
        let [listen, client] = [port, port + 1].map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        let proxy =
            self.network.proxy(id, listen).map_err(|error| format!("cannot start a proxy: {error}"))?;
        Ok(Node { id, listen, client, proxy, peers: Vec::new(), old })
    }

    fn create(&mut self, seat: usize, command: &str) -> Result<(), String> {
        let others = (1..SEATS).map(|offset| &self.nodes[(seat + offset) % SEATS]);
        self.nodes[seat].peers = others.map(|peer| format!("--peer={}", peer.as_peer())).collect();
        let node = &self.nodes[seat];
        self.clients[seat].store(node.client.port(), Ordering::Relaxed);
        run(node.program(), self.args(command, node))
    }

    fn args(&self, command: &str, node: &Node) -> Vec<String> {
        let Node { id, listen, client, proxy, peers, old } = node;
        let driver = if id % 2 == 0 { "threads" } else { "tokio" };
        let mut line = format!(
            "{command} --id {id} --listen {listen} --client {client} --driver {driver} --compact-after {} --until-stdin-closes",
            self.compact_after_bytes
        );
        // The oldest releases lack this option, but none that a cluster can return to.
        if old.is_none() || self.rollback_to.is_some() {
            line += &format!(" --advertise {proxy}");
        }
        if old.is_none() {
            if let Some([level, version]) = self.held {
                line += &format!(" --stay-at-level {level} --stay-at-version {version}");
            }
            line += if self.has_planted_bug { " --planted-bug-stale-reads" } else { "" };
        }
        let directory = format!("--dir={}", self.directory.join(format!("node-{id}")).display());
        line.split(' ').map(str::to_owned).chain([directory]).chain(peers.clone()).collect()
    }
}
