//! Nodes that know each other by addresses, on a network that hides the source of a packet, as a stream does.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use oorandom::Rand32;
use quorate::durable::Image;
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::node::{NodeWarning, PeerAddress, StreamStep, WireAction, WireNode};
use quorate::raft::{self, MemberChange};
use quorate::replicated::{Notice, Operation, Replica, Request};
use quorate::testing::conformance::Probe;
use quorate::time::Time;
use quorate::wire::frame::{self, Address};

use crate::fixture::{ONE, TWO, options, seeded_options, send};
use crate::lines::{Lines, NODES, member};

const THREE: NodeId = NodeId(3);
const FOUR: NodeId = NodeId(4);

fn port(number: u64) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], number.try_into().unwrap()))
}

/// Each node listens on the port of its id, until it moves.
fn founders() -> BTreeMap<NodeId, SocketAddr> {
    NODES.map(|id| (id, port(id.0))).into()
}

struct Site {
    /// The node and its address, while it runs.
    running: Option<(WireNode<Replica<Lines>, SocketAddr>, SocketAddr)>,
    disk: Image<raft::Cell, raft::Entry<Operation>>,
}

struct Town {
    sites: BTreeMap<NodeId, Site>,
    packets: Vec<(SocketAddr, Vec<u8>)>,
    joining: Option<raft::StoreId>,
    /// The packets for an address at which nobody listens.
    strays: usize,
    random: Rand32,
    now: Time,
}

impl Town {
    fn found(seed: u64) -> Self {
        let random = Rand32::new(seed);
        let mut town = Self {
            sites: BTreeMap::new(),
            packets: Vec::new(),
            joining: None,
            strays: 0,
            random,
            now: Time::ZERO,
        };
        NODES.into_iter().for_each(|id| town.start(id, founders()));
        town.run(4);
        town
    }

    /// Starts a node at its own address in `addresses`.
    fn start(&mut self, id: NodeId, addresses: BTreeMap<NodeId, SocketAddr>) {
        let site = self.sites.entry(id).or_insert_with(|| Site { running: None, disk: Image::default() });
        let own = addresses[&id];
        let options = seeded_options(id, self.random.rand_u32().into()).with_addresses(addresses);
        let member = member(id, if id == FOUR { |config| config.raft.voters.clear() } else { |_| {} });
        site.running = Some((WireNode::recover(options, member, &site.disk, 0).unwrap(), own));
    }

    fn start_at(&mut self, id: NodeId, own: SocketAddr) {
        self.start(id, founders().into_iter().chain([(id, own)]).collect());
    }

    fn stop(&mut self, id: NodeId) {
        self.sites.get_mut(&id).unwrap().running = None;
    }

    fn node(&mut self, id: NodeId) -> &mut WireNode<Replica<Lines>, SocketAddr> {
        &mut self.sites.get_mut(&id).unwrap().running.as_mut().unwrap().0
    }

    fn run(&mut self, seconds: u32) {
        for _ in 0..seconds * 200 {
            self.now = self.now.after(Duration::from_millis(5));
            self.deliver();
            for Site { running, disk } in self.sites.values_mut() {
                let Some((node, _)) = running else { continue };
                while let Some(action) = node.poll(self.now) {
                    match action {
                        WireAction::Send { address, packet, .. } => self.packets.push((address, packet)),
                        WireAction::Store(job) => node.done(job.run(disk).unwrap(), self.now),
                        WireAction::Notify(Notice::Raft(raft::Notice::Joining { store })) => {
                            self.joining = Some(store);
                        }
                        WireAction::Notify(_) | WireAction::Warn(NodeWarning::NoAddress { .. }) => {}
                        WireAction::Warn(warning) => panic!("{warning}"),
                    }
                }
            }
        }
    }

    /// Loses one packet in fifty.
    fn deliver(&mut self) {
        for (address, packet) in std::mem::take(&mut self.packets) {
            let mut running = self.sites.values_mut().filter_map(|site| site.running.as_mut());
            match running.find(|(_, own)| *own == address) {
                Some(_) if self.random.rand_range(0..50) == 0 => {}
                Some((node, _)) => {
                    let step = node.receive_stream(&mut node.accept(None), &packet, self.now);
                    assert_ne!(step, StreamStep::Close);
                }
                None => self.strays += 1,
            }
        }
    }

    fn leader(&self) -> NodeId {
        let leads = |site: &Site| {
            site.running.as_ref().is_some_and(|(node, _)| node.machine().leadership().is_some())
        };
        *self.sites.iter().find(|(_, site)| leads(site)).expect("a leader").0
    }

    fn ask_leader(&mut self, request: Request<String, ()>) {
        let now = self.now;
        self.node(self.leader()).request(request, now);
        self.run(3);
    }

    fn change(&mut self, changes: Vec<MemberChange>) {
        self.ask_leader(Request::ChangeMembers { id: RequestId(1), changes });
    }

    fn lead_from(&mut self, to: NodeId) {
        // One lost packet fails a transfer.
        for _ in 0..3 {
            if self.leader() != to {
                self.ask_leader(Request::TransferLeadership { id: RequestId(1), to });
            }
        }
        assert_eq!(self.leader(), to);
    }

    fn assert_a_write_reaches(&mut self, id: NodeId) {
        self.run(5);
        let line = format!("{:?}", self.now);
        self.ask_leader(Request::Write { id: RequestId(1), command: line.clone(), number: None });
        assert_eq!(self.node(id).machine().state().0.last(), Some(&line));
    }
}

fn moved(node: NodeId, to: SocketAddr) -> MemberChange {
    MemberChange::Move { node, address: to.to_bytes().into() }
}

#[test]
fn a_follower_returns_to_a_leader_that_joined_meanwhile() {
    for seed in 0..3 {
        let mut town = Town::found(seed);
        town.lead_from(ONE);
        town.stop(THREE);
        town.start_at(FOUR, port(4));
        town.run(1);
        let add = MemberChange::Add {
            node: FOUR,
            store: town.joining.unwrap(),
            address: port(4).to_bytes().into(),
        };
        town.change(vec![add, MemberChange::Promote { node: FOUR, replaces: None }]);
        town.lead_from(FOUR);
        town.start(THREE, founders());
        town.assert_a_write_reaches(THREE);
        assert_eq!(town.leader(), FOUR);
    }
}

#[test]
fn a_follower_returns_to_a_leader_that_moved_meanwhile() {
    let mut town = Town::found(1);
    town.lead_from(ONE);
    town.change(vec![moved(TWO, port(2))]);
    town.stop(THREE);
    town.change(vec![moved(TWO, port(22))]);
    town.start_at(TWO, port(22));
    town.run(5);
    town.lead_from(TWO);
    town.start(THREE, founders());
    town.assert_a_write_reaches(THREE);
    assert_eq!(town.leader(), TWO);
    // By now the leader has confirmed its logged address, so nobody sends a copy to the configured one.
    town.strays = 0;
    town.run(1);
    assert_eq!(town.strays, 0);
}

#[test]
fn a_node_that_has_moved_is_reached_although_its_options_have_the_old_address() {
    let mut town = Town::found(1);
    town.lead_from(ONE);
    town.change(vec![moved(TWO, port(22))]);
    town.start(TWO, founders());
    let (_, listens_at) = town.sites.get_mut(&TWO).unwrap().running.as_mut().unwrap();
    *listens_at = port(22);
    town.assert_a_write_reaches(TWO);
}

#[test]
fn a_cluster_restarts_at_addresses_that_its_log_lacks() {
    let mut town = Town::found(1);
    town.change(NODES.map(|id| moved(id, port(id.0))).into());
    for id in NODES {
        town.start(id, NODES.map(|id| (id, port(10 + id.0))).into());
    }
    NODES.into_iter().for_each(|id| town.assert_a_write_reaches(id));
}

/// The generator: one node at a time restarts at a new address, which the log may or may not learn.
#[test]
fn nodes_find_each_other_after_any_moves() {
    for seed in crate::tier::seeds(0..40) {
        let mut town = Town::found(seed);
        let mut current = founders();
        for step in 1..=4 {
            let id = NODES[town.random.rand_range(0..3) as usize];
            current.insert(id, port(100 * step));
            if town.random.rand_range(0..2) == 0 {
                town.change(vec![moved(id, current[&id])]);
            }
            town.start(id, current.clone());
            town.assert_a_write_reaches(id);
        }
    }
}

/// Where a probe sends one message for node 2, and its warnings.
fn destinations(node: &mut WireNode<Probe, SocketAddr>) -> (Vec<SocketAddr>, Vec<NodeWarning<SocketAddr>>) {
    while node.poll(Time::ZERO).is_some() {}
    node.request(send(TWO, 4), Time::ZERO);
    let mut found = (Vec::new(), Vec::new());
    while let Some(action) = node.poll(Time::ZERO) {
        match action {
            WireAction::Send { address, .. } => found.0.push(address),
            WireAction::Warn(warning) => found.1.push(warning),
            _ => {}
        }
    }
    found
}

fn probe(addresses: &[(NodeId, SocketAddr)]) -> WireNode<Probe, SocketAddr> {
    WireNode::recover(options(ONE).with_addresses(addresses.iter().copied()), (), &Image::default(), 0)
        .unwrap()
}

const FROM_TWO: Address = Address { cluster: ClusterId(1), sender: TWO, receiver: ONE };

#[test]
fn a_peer_that_announces_nothing_is_found_by_its_datagrams() {
    let mut node = probe(&[]);
    assert_eq!(destinations(&mut node), (vec![], vec![NodeWarning::NoAddress { to: TWO }]));
    node.receive(port(2), &frame::keep_alive(FROM_TWO), Time::ZERO);
    assert_eq!(destinations(&mut node), (vec![port(2)], vec![]));
}

#[test]
fn an_impostor_does_not_displace_a_listed_address() {
    let mut node = probe(&[(TWO, port(2))]);
    node.receive(port(66), &frame::keep_alive(FROM_TWO), Time::ZERO);
    assert_eq!(destinations(&mut node).0, [port(2), port(66)]);
    node.receive(port(2), &frame::keep_alive(FROM_TWO), Time::ZERO);
    node.receive(port(66), &frame::keep_alive(FROM_TWO), Time::ZERO);
    assert_eq!(destinations(&mut node).0, [port(2)]);
}

#[test]
fn the_introduction_of_a_driver_counts_unless_it_is_a_wildcard() {
    for (own, expected) in [(port(2), vec![port(2)]), ("0.0.0.0:2".parse().unwrap(), vec![])] {
        let mut node = probe(&[]);
        let mut bytes = Vec::new();
        frame::encode_introduction(FROM_TWO, own, &mut bytes);
        assert_ne!(node.receive_stream(&mut node.accept(None), &bytes, Time::ZERO), StreamStep::Close);
        assert_eq!(destinations(&mut node).0, expected);
    }
}
