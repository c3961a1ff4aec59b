//! The network and the clock of three nodes. Only bytes pass between the nodes, and between their starts.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use crate::history::{History, Release};

pub const NODES: [u64; 3] = [1, 2, 3];
pub const MAX_PACKET_BYTES: usize = 1200;
/// How long a packet travels.
const TICK: Duration = Duration::from_millis(10);
const TICKS_PER_SECOND: u64 = 100;
const TICKS_PER_VALUE: u64 = 4;
/// Under load, one in this many packets is lost.
const LOSS: u64 = 50;

/// Each packet with the node at the other end.
pub type Packets = Vec<(u64, Vec<u8>)>;

/// A running node of either release.
pub trait Node {
    fn act(&mut self, act: Act, world: &mut World);

    /// Takes the packets of one tick with their senders, and returns packets with their receivers.
    fn serve(&mut self, packets: Packets, world: &mut World) -> Packets;

    /// `None` in a family without Raft.
    fn group(&self) -> Option<Group>;

    fn disk(&self) -> Vec<u8>;
}

/// What a node knows about its Raft group.
pub struct Group {
    pub level: u32,
    pub leader: Option<u64>,
}

#[derive(Clone, Copy)]
pub enum Act {
    /// Begins the next value of the history, if this node takes requests.
    Submit,
    /// Gives the leadership to this node, in a family that has a leader.
    HandOver(u64),
    /// Brings `World::effects` up to date, in a family that has to ask for them.
    Audit,
}

/// What outlives the nodes.
#[derive(Default)]
pub struct World {
    /// In nanoseconds.
    pub now: u64,
    pub history: History,
    /// Lists of effects, by the node that has or has read them. Each must match the history.
    pub effects: BTreeMap<u64, Vec<u64>>,
    /// The value of each transaction, by its number.
    pub transactions: BTreeMap<u64, u64>,
    /// The value of each prepared branch, by its node and the number of its transaction.
    pub prepared: BTreeMap<(u64, u64), u64>,
}

/// The arguments of one start of a node.
pub struct Boot {
    pub release: Release,
    pub me: u64,
    pub seed: u64,
    /// An encoded `Image`, except at the first start.
    pub disk: Option<Vec<u8>>,
}

type Start = fn(&Boot, &mut World) -> Box<dyn Node>;

pub struct Cluster {
    start: Start,
    nodes: BTreeMap<u64, Box<dyn Node>>,
    /// The packets of the next tick with their senders, by receiver.
    in_flight: BTreeMap<u64, Packets>,
    world: World,
    /// The node that has submitted each value.
    submitters: BTreeMap<u64, u64>,
    random: u64,
}

impl Cluster {
    pub fn new(start: Start) -> Self {
        let mut cluster = Self {
            start,
            nodes: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            world: World::default(),
            submitters: BTreeMap::new(),
            random: 0,
        };
        NODES.into_iter().for_each(|me| cluster.start(me, Release::Old, None));
        cluster.idle(3);
        cluster
    }

    /// Crashes one node after another under load, starts it with `release`, and checks the history after each.
    pub fn roll(&mut self, release: Release) {
        for me in NODES {
            println!("node {me} restarts as {release:?}");
            self.load(1);
            let disk = self.nodes.remove(&me).unwrap().disk();
            self.load(1);
            self.start(me, release, Some(disk));
            self.load(2);
            self.submitters.clear();
            // While the cluster is mixed, each release gets to lead the other.
            for to in [me, if me == 3 { 1 } else { 3 }] {
                self.hand_over(to);
            }
            self.idle(10);
            self.check_progress();
            self.check();
        }
    }

    /// A majority of one release makes progress by itself, so the total would not show that the other release
    /// is cut off. Each node that takes requests must have succeeded.
    fn check_progress(&self) {
        let mut acknowledged: BTreeMap<u64, u32> = self.submitters.values().map(|node| (*node, 0)).collect();
        for node in self.world.history.done().filter_map(|value| self.submitters.get(&value)) {
            *acknowledged.entry(*node).or_default() += 1;
        }
        let is_enough =
            acknowledged.values().all(|count| *count >= 10) && acknowledged.values().sum::<u32>() >= 30;
        assert!(is_enough, "too few values were acknowledged, by node: {acknowledged:?}");
    }

    pub fn levels(&self) -> Vec<u32> {
        self.nodes.values().filter_map(|node| node.group()).map(|group| group.level).collect()
    }

    fn start(&mut self, me: u64, release: Release, disk: Option<Vec<u8>>) {
        let boot = Boot { release, me, seed: self.draw(), disk };
        self.nodes.insert(me, (self.start)(&boot, &mut self.world));
    }

    fn hand_over(&mut self, to: u64) {
        for _ in 0..5 {
            self.act(Act::HandOver(to));
            self.load(1);
            if self.nodes[&to].group().is_none_or(|group| group.leader == Some(to)) {
                return;
            }
        }
        panic!("node {to} does not become the leader");
    }

    fn check(&mut self) {
        self.act(Act::Audit);
        self.idle(2);
        assert_eq!(self.world.prepared, BTreeMap::new(), "branches are still prepared");
        assert!(!self.world.effects.is_empty());
        for (node, effects) in &self.world.effects {
            self.world.history.check(effects).unwrap_or_else(|error| panic!("node {node}: {error}"));
        }
    }

    fn act(&mut self, act: Act) {
        self.nodes.values_mut().for_each(|node| node.act(act, &mut self.world));
    }

    fn load(&mut self, seconds: u64) {
        for tick in 0..seconds * TICKS_PER_SECOND {
            for (me, node) in &mut self.nodes {
                if (tick + me).is_multiple_of(TICKS_PER_VALUE) {
                    let next = self.world.history.last() + 1;
                    node.act(Act::Submit, &mut self.world);
                    self.submitters.extend((next..=self.world.history.last()).map(|value| (value, *me)));
                }
            }
            self.tick();
            let mut in_flight = mem::take(&mut self.in_flight);
            in_flight.values_mut().for_each(|packets| packets.retain(|_| !self.draw().is_multiple_of(LOSS)));
            self.in_flight = in_flight;
        }
    }

    fn idle(&mut self, seconds: u64) {
        (0..seconds * TICKS_PER_SECOND).for_each(|_| self.tick());
    }

    fn tick(&mut self) {
        self.world.now += TICK.as_nanos() as u64;
        let mut arrived = mem::take(&mut self.in_flight);
        for (me, node) in &mut self.nodes {
            for (to, packet) in node.serve(arrived.remove(me).unwrap_or_default(), &mut self.world) {
                self.in_flight.entry(to).or_default().push((*me, packet));
            }
        }
    }

    /// A linear congruential generator.
    fn draw(&mut self) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        self.random >> 32
    }
}
