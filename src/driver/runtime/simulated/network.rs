//! The simulated network: host names, listening sockets, and the routing and delay of packets. The host `n7`
//! has the address 10.0.0.7. Everything happens in memory, without real sockets.

use core::fmt;
use core::num::NonZeroU64;
use core::ops::RangeInclusive;
use core::panic::AssertUnwindSafe;
use core::time::Duration;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, Weak};

use super::stream::Connection;
use super::{Crash, Dice, Fault, HostId, Process, World, lock};
use crate::driver::runtime::duplex::Duplex;
use crate::driver::runtime::monitor::Channel;
use crate::id::NodeId;
use crate::internal::nanos;

const SUBNET: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 0);
/// The first port that we try for a listener that binds to port 0.
const EPHEMERAL_PORT: u16 = 49_152;
/// The local port that every outgoing connection reports.
const CLIENT_PORT: u16 = 40_000;
const LATENCY: RangeInclusive<Duration> = Duration::from_micros(50)..=Duration::from_millis(1);
const BACKLOG_MAX: usize = 128;

pub(super) struct Network {
    pub(super) dice: Dice,
    links: Mutex<Links>,
    listeners: Mutex<BTreeMap<(HostId, u16), Weak<Backlog>>>,
    connections: Mutex<Vec<Weak<Connection>>>,
}

/// The latency and bandwidth between any two hosts, in the absence of faults.
#[derive(Clone, Copy, Default)]
pub(in crate::driver) struct Links {
    pub(in crate::driver) round_trip: Duration,
    /// The rate of each connection in each direction. `None` is unlimited.
    pub(in crate::driver) bytes_per_second: Option<NonZeroU64>,
}

struct Backlog {
    address: SocketAddr,
    waiting: Channel<Duplex>,
}

/// A listening socket.
pub(in crate::driver) struct Listener(AssertUnwindSafe<Arc<Backlog>>);

impl Listener {
    pub(in crate::driver) fn address(&self) -> SocketAddr {
        self.0.address
    }

    pub(in crate::driver) async fn accept(&self) -> io::Result<Duplex> {
        Ok(self.0.waiting.pop().await.ok_or(ErrorKind::NotConnected)?)
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address().fmt(f)
    }
}

impl Network {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            dice: Dice::new(seed, "network"),
            links: Mutex::default(),
            listeners: Mutex::default(),
            connections: Mutex::default(),
        }
    }

    fn connections(&self) -> Vec<Arc<Connection>> {
        lock(&self.connections).iter().filter_map(Weak::upgrade).collect()
    }

    pub(super) fn reset(&self, host: HostId) {
        self.connections().iter().filter(|it| it.hosts.contains(&host)).for_each(|it| it.reset());
    }

    /// Reschedules the packets that a partition is holding up, as TCP would retransmit them. Call this just
    /// before healing a fault, while we can still tell which packets it holds up.
    pub(super) fn retransmit(&self, world: &World) {
        self.connections().iter().for_each(|connection| connection.retransmit(world));
    }

    /// Wakes all blocked readers and writers. Call this after healing a fault, because packets that a
    /// partition held up may now be deliverable.
    pub(super) fn wake_all(&self) {
        self.connections().iter().for_each(|connection| connection.wake());
    }

    pub(super) fn close_all(&self, world: &World, host: HostId, crash: Crash) {
        lock(&self.listeners).retain(|(owner, _), _| *owner != host);
        self.connections().iter().for_each(|connection| connection.lose(world, host, crash));
    }
}

impl World {
    pub(in crate::driver) fn links(&self) -> Links {
        *lock(&self.network.links)
    }

    pub(in crate::driver) fn set_links(&self, links: Links) {
        *lock(&self.network.links) = links;
    }

    /// The latency and bandwidth between two hosts. Traffic from a host to itself gets no added latency or
    /// rate limit.
    pub(super) fn link(&self, from: HostId, to: HostId) -> Links {
        if from == to { Links::default() } else { self.links() }
    }

    /// When a packet that leaves now arrives, unless a partition holds it up.
    pub(super) fn arrival(&self, from: HostId, to: HostId) -> Duration {
        let mut arrival = self.now() + self.network.dice.spread(LATENCY) + self.link(from, to).round_trip / 2;
        let is_on_path = |host| from != to && (host == from || host == to);
        for active in self.active.read(Vec::clone) {
            match active.fault {
                Fault::SlowNetwork(host, delay) if is_on_path(host) => arrival += delay,
                Fault::Flap(host, phase) if is_on_path(host) => {
                    arrival += wait_in_flap(phase, arrival - active.since);
                }
                _ => {}
            }
        }
        arrival
    }

    /// The arrival time of a retransmitted packet: `earliest`, postponed if a `Flap` fault has either host
    /// disconnected at that time.
    pub(super) fn arrival_after_flaps(&self, from: HostId, to: HostId, earliest: Duration) -> Duration {
        self.active.read(Vec::clone).into_iter().fold(earliest, |arrival, active| match active.fault {
            Fault::Flap(host, phase) if host == from || host == to => {
                arrival + wait_in_flap(phase, arrival - active.since)
            }
            _ => arrival,
        })
    }

    /// Whether an active partition blocks a packet that is due at `arrival`. A partition that began after
    /// that time does not, because the packet had already arrived.
    pub(super) fn holds_up(&self, from: HostId, to: HostId, arrival: Duration) -> bool {
        self.active.read(|all| all.iter().any(|it| it.since <= arrival && it.fault.drops_packets(from, to)))
    }
}

/// How long a packet must wait for a flapping host to reconnect, `elapsed` after the fault began. The host
/// alternates between being isolated for `phase` and connected for `phase`, and starts isolated.
fn wait_in_flap(phase: Duration, elapsed: Duration) -> Duration {
    let in_cycle = nanos(elapsed).checked_rem(nanos(phase.saturating_mul(2)));
    phase.saturating_sub(Duration::from_nanos(in_cycle.unwrap_or(0)))
}

fn address_of(node: NodeId) -> IpAddr {
    Ipv4Addr::from_bits(SUBNET.to_bits().saturating_add(node.0.try_into().unwrap_or(u32::MAX))).into()
}

impl Process {
    pub(in crate::driver) fn look_up(&self, name: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let address = match name.strip_prefix('n').and_then(|number| number.parse().ok()) {
            Some(number) => address_of(NodeId(number)),
            None if name == "localhost" => Ipv4Addr::LOCALHOST.into(),
            None => return Err(io::Error::other("the hosts of a simulation are n1, n2 and so on")),
        };
        Ok(vec![SocketAddr::new(address, port)])
    }

    pub(in crate::driver) fn bind(&self, mut address: SocketAddr) -> io::Result<Listener> {
        let me = self.host.id;
        let ip = address.ip();
        if self.is_dead() || !(ip.is_loopback() || ip.is_unspecified() || ip == address_of(me.node)) {
            return Err(ErrorKind::AddrNotAvailable.into());
        }
        let mut listeners = lock(&self.world.network.listeners);
        listeners.retain(|_, backlog| backlog.strong_count() > 0);
        let mut ports =
            if address.port() == 0 { EPHEMERAL_PORT..=u16::MAX } else { address.port()..=address.port() };
        address
            .set_port(ports.find(|port| !listeners.contains_key(&(me, *port))).ok_or(ErrorKind::AddrInUse)?);
        let backlog = Arc::new(Backlog { address, waiting: Channel::new() });
        listeners.insert((me, address.port()), Arc::downgrade(&backlog));
        Ok(Listener(AssertUnwindSafe(backlog)))
    }

    /// Connects to `to`. This has no timeout: during a partition, it waits until the partition is healed.
    pub(in crate::driver) async fn connect(self: &Arc<Self>, to: SocketAddr) -> io::Result<Duplex> {
        let world = &self.world;
        let me = self.host.id;
        let peer = self.route(to.ip()).ok_or(ErrorKind::HostUnreachable)?;
        for (from, to) in [(me, peer), (peer, me)] {
            self.sleep(world.arrival(from, to) - world.now()).await;
            world.wait_for_healing(|fault| fault.drops_packets(from, to)).await;
        }
        let backlog = lock(&world.network.listeners).get(&(peer, to.port())).and_then(Weak::upgrade);
        let backlog = backlog
            .filter(|backlog| to.ip().is_loopback() || !backlog.address.ip().is_loopback())
            .filter(|_| self.route(to.ip()) == Some(peer))
            .ok_or(ErrorKind::ConnectionRefused)?;
        let own_ip = if to.ip().is_loopback() { to.ip() } else { address_of(me.node) };
        let (connection, [ours, theirs]) =
            Connection::open(world, [me, peer], [SocketAddr::new(own_ip, CLIENT_PORT), to]);
        let mut connections = lock(&world.network.connections);
        connections.retain(|open| open.strong_count() > 0);
        connections.push(connection);
        drop(connections);
        backlog.waiting.push(theirs, BACKLOG_MAX);
        Ok(ours)
    }

    /// The host that `address` currently leads to from this process, taking `SwapAddresses` faults into
    /// account.
    fn route(&self, address: IpAddr) -> Option<HostId> {
        let me = self.host.id;
        if address.is_loopback() || address.is_unspecified() {
            return Some(me);
        }
        let mut hosts = self.world.hosts().into_iter().map(|host| host.id);
        let owner = hosts.find(|host| host.realm == me.realm && address_of(host.node) == address)?;
        Some(self.world.faults().into_iter().fold(owner, |host, fault| match fault {
            Fault::SwapAddresses(one, other) if host == one => other,
            Fault::SwapAddresses(one, other) if host == other => one,
            _ => host,
        }))
    }
}
