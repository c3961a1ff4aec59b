//! The addresses of the members: which of the configured, the logged and the answering one counts.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate::Run as Bytes;
use quorate::id::NodeId;
use quorate::internal::replicated::{AddressBook, PeerChange, Place};
use quorate::raft::{ChangeError, MemberChange, MemberInfo, Membership, Refusal, Status, StoreId};

use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

const ME: NodeId = NodeId(1);
const NODES: [NodeId; 4] = [ME, NodeId(2), NodeId(3), NodeId(4)];
const WILDCARD: u8 = 0;
const BOOKS: u64 = 10;

pub(super) const ADDRESSES: Generator =
    Generator { claim: "a node dials and records the newest address of each member", must_reach: &[], run };

/// A port, and a part that a move retains.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Address {
    port: u8,
    name: u8,
}

impl Place for Address {
    type Endpoint = u8;

    fn decode(bytes: &[u8]) -> Option<Self> {
        if let [port, name] = *bytes { Some(Self { port, name }) } else { None }
    }

    fn encode(&self) -> Bytes<u8> {
        vec![self.port, self.name].into()
    }

    fn endpoint(&self) -> &u8 {
        &self.port
    }

    fn is_wildcard(&self) -> bool {
        self.port == WILDCARD
    }

    fn moved_to(self, port: u8) -> Self {
        Self { port, ..self }
    }
}

struct Reference {
    configured: BTreeMap<NodeId, Address>,
    /// The members at the start, and after each change.
    lists: Vec<Arc<Membership>>,
    /// The port at which each peer answers.
    answers: BTreeMap<NodeId, u8>,
    is_hosted: bool,
}

fn run(run: &mut Run) {
    let mut dice = run.dice();
    for _ in 0..BOOKS {
        let configured = for_some_nodes(&mut dice, |dice| (!dice.one_in(3)).then(|| address(dice)));
        let first = members(&Membership::default(), &mut dice);
        let is_hosted = dice.one_in(2);
        let mut book = AddressBook::new(ME, configured.clone(), Arc::clone(&first), is_hosted);
        let mut joining = Some(StoreId(4));
        book.joining = joining;
        let mut reference = Reference { configured, lists: vec![first], answers: BTreeMap::new(), is_hosted };
        for _ in 0..4 {
            reference.answers =
                for_some_nodes(&mut dice, |dice| dice.one_in(2).then(|| dice.pick(&[1, 2, 3])));
            reference.check_views(&book, &mut dice);

            let next = members(reference.latest(), &mut dice);
            let changes = book.follow(Arc::clone(&next), &|node| reference.answers.get(&node).copied());
            assert_eq!(changes, reference.peer_changes(&next), "the peers for {next:?}");
            joining.take_if(|_| next.get(NodeId(4)).is_some());
            assert_eq!(book.joining, joining, "a node waits until its store is a member");
            reference.lists.push(next);
        }
    }
    run.count_events(BOOKS);
}

fn for_some_nodes<T>(dice: &mut Dice, draw: fn(&mut Dice) -> Option<T>) -> BTreeMap<NodeId, T> {
    NODES.into_iter().filter_map(|node| Some((node, draw(dice)?))).collect()
}

fn address(dice: &mut Dice) -> Address {
    Address { port: dice.pick(&[WILDCARD, 1, 1, 2, 2]), name: dice.pick(&[0, 1]) }
}

/// Most members retain their address. Others have none, or one in the application's own format.
fn members(before: &Membership, dice: &mut Dice) -> Arc<Membership> {
    let mut members = Vec::new();
    for node in NODES {
        let drawn = [address(dice).encode(), address(dice).encode(), Vec::new().into(), vec![9].into()];
        let retained = before.get(node).filter(|_| !dice.one_in(3)).map(|member| member.address.clone());
        let address = retained.unwrap_or_else(|| dice.pick(&drawn));
        let status = if node == ME {
            Status::Voter
        } else {
            dice.pick(&[Status::Voter, Status::Learner, Status::Removed])
        };
        if node == ME || !dice.one_in(4) {
            members.push(MemberInfo { node, store: StoreId(node.0), address, status });
        }
    }
    Arc::new(members.try_into().expect("the members are valid"))
}

impl Reference {
    fn latest(&self) -> &Membership {
        &self.lists[self.lists.len() - 1]
    }

    /// A wildcard in the log counts only without a configured address.
    fn logged(&self, member: &MemberInfo) -> Option<Address> {
        Address::decode(&member.address)
            .filter(|it| it.port != WILDCARD || !self.configured.contains_key(&member.node))
    }

    fn location(&self, member: &MemberInfo) -> Option<Address> {
        let configured = self.configured.get(&member.node).copied();
        let Some(logged) = self.logged(member) else { return configured };
        let is_from_before_start =
            self.lists[0].get(member.node).map(|it| &it.address) == Some(&member.address);
        let own_port = configured.map(|it| it.port).filter(|port| *port != WILDCARD);
        let port = if member.node == ME { own_port } else { self.answers.get(&member.node).copied() };
        match port {
            Some(port) if self.lists.len() > 1 && is_from_before_start && port != logged.port => {
                configured.filter(|it| it.port == port).or(Some(Address { port, ..logged }))
            }
            _ => Some(logged),
        }
    }

    fn check_views(&self, book: &AddressBook<Address>, dice: &mut Dice) {
        let answers_at = |node| self.answers.get(&node).copied();
        let present: Vec<_> =
            self.latest().members().iter().filter(|it| it.status != Status::Removed).collect();
        assert!(book.present().eq(present.iter().copied()), "the present members");
        let mut expected = Vec::new();
        for member in present {
            let location = self.location(member);
            assert_eq!(book.location(member, &answers_at), location, "the location of {member:?}");
            // Only a configured address is recorded, and never over bytes of the application.
            let recorded =
                location.filter(|it| it.port != WILDCARD && self.configured.get(&member.node) == Some(it));
            let address = recorded
                .map(|it| it.encode())
                .filter(|it| *it != member.address && member.address.len() != 1);
            expected.extend(address.map(|address| MemberChange::Move { node: member.node, address }));
        }

        let node = dice.pick(&NODES);
        let place = address(dice);
        let address = place.encode();
        let change = dice.pick(&[
            MemberChange::Move { node, address: address.clone() },
            MemberChange::Add { node, store: StoreId(9), address },
        ]);
        expected.push(change.clone());
        let refusal = Refusal::MemberChange(ChangeError::WildcardAddress(node));
        let expected = if place.port == WILDCARD { Err(refusal) } else { Ok(expected) };
        assert_eq!(book.with_addresses(vec![change], &answers_at), expected);
    }

    fn peer_changes(&self, next: &Membership) -> Vec<PeerChange<u8>> {
        let has_left = |node: &NodeId| self.latest().get(*node).is_some() && next.get(*node).is_none();
        let mut changes: Vec<_> = NODES
            .into_iter()
            .filter(|node| !self.is_hosted && has_left(node))
            .map(PeerChange::Remove)
            .collect();
        for member in next.members() {
            let node = member.node;
            let is_known = self.latest().get(node).is_some_and(|it| it.address == member.address);
            // Another group of the host may know better.
            let is_withheld =
                member.status == Status::Removed || (is_known && self.answers.contains_key(&node));
            let configured = self.configured.get(&node).filter(|_| !self.is_hosted).map(|it| it.port);
            let logged = self.logged(member).filter(|_| !self.is_hosted || !is_withheld).map(|it| it.port);
            changes.extend(configured.or(logged).map(|_| PeerChange::Assign { node, configured, logged }));
        }
        changes
    }
}
