//! A group replaces its replicas, and its clients follow.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate::Run;
use quorate::commit::{self, Mode, Outcome, TxId, Vote, coordinator, participant};
use quorate::commit_on_raft::{CoordinatorOnRaft, MessageOnRaft, ParticipantGroupClient};
use quorate::either::{self, Either};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::Machine;
use quorate::on_raft::{ClientRequest, Group, Managed, Member, Message, Notice, Request};
use quorate::raft::{self, ChangeError, MemberChange, Refusal, Status};
use quorate::testing::{self, Application, Cluster, Random};

use crate::bench::{ALICE, BOB, GROUP, ReplicaNotice};

type Node = Either<Managed<CoordinatorOnRaft<u8>>, Managed<ParticipantGroupClient<u8>>>;

const ID: RequestId = RequestId(1);
const FIRST: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Participants that vote yes, and the outcomes that each has carried out.
#[derive(Default)]
struct Outcomes(BTreeMap<TxId, BTreeMap<NodeId, Outcome>>);

impl Application<Node> for Outcomes {
    fn on_notice(
        &mut self,
        node: &testing::Node<Node>,
        notice: &<Node as Machine>::Notice,
    ) -> Option<<Node as Machine>::Request> {
        let either::Notice::Right(notice) = notice else { return None };
        let (tx, outcome) = match *notice {
            participant::Notice::Prepare { tx, .. } => {
                return Some(Either::Right(ClientRequest::Inner(participant::Request::Vote {
                    tx,
                    vote: Vote::Yes,
                })));
            }
            participant::Notice::Commit { tx, .. } => (tx, Outcome::Commit),
            participant::Notice::Abort { tx, .. } => (tx, Outcome::Abort),
            _ => return None,
        };
        let all = self.0.entry(tx).or_default();
        assert!(all.values().all(|other| *other == outcome), "{tx}: {all:?}, and {outcome:?}");
        all.insert(node.id(), outcome);
        Some(Either::Right(ClientRequest::Inner(participant::Request::Done { tx })))
    }
}

struct Fixture(Cluster<Node, Outcomes>);

fn commit_member(me: NodeId) -> commit::Member {
    commit::Member { me, config: Arc::new(commit::Config::new(ClusterId(1), [GROUP, ALICE, BOB])) }
}

fn client(me: NodeId, replicas: &[NodeId]) -> <Node as Machine>::Config {
    Either::Right((commit_member(me), Group { machine_id: GROUP, replicas: Arc::new(replicas.to_vec()) }))
}

impl Fixture {
    fn new(seed: u32) -> Self {
        let mut fixture = Self(Cluster::with_application(Random::Seeded(seed), Outcomes::default()));
        FIRST.into_iter().for_each(|me| fixture.start_replica(me, &FIRST));
        [ALICE, BOB].into_iter().for_each(|me| fixture.0.add(me, client(me, &FIRST)));
        fixture.wait(2);
        fixture
    }

    fn start_replica(&mut self, me: NodeId, voters: &[NodeId]) {
        let mut config = raft::Config::new(ClusterId(1), voters.iter().copied());
        config.trailing_entries = 2;
        let mut member =
            Member::new(raft::Member { me, config: Arc::new(config) }, GROUP, commit_member(GROUP));
        member.compact_after_bytes = 500;
        let check = |node: &Node| node.left().map_or(Ok(()), |replica| replica.node().check());
        self.0.add_node(testing::Node::new(me, Either::Left(member)).with_check(check));
    }

    fn wait(&mut self, seconds: u64) {
        self.0.advance(Duration::from_secs(seconds));
    }

    fn replica(&self, id: NodeId) -> &CoordinatorOnRaft<u8> {
        self.0.machine(id).left().expect("a replica").node()
    }

    fn leader(&self) -> Option<NodeId> {
        let leads = |node: &&testing::Node<Node>| {
            node.is_up() && node.machine.left().is_some_and(|replica| replica.node().raft().is_leader())
        };
        self.0
            .nodes
            .values()
            .filter(leads)
            .map(testing::Node::id)
            .max_by_key(|id| self.replica(*id).raft().term())
    }

    fn notices(&mut self, id: NodeId) -> Vec<ReplicaNotice> {
        let notices = self.0.take_notices(id).into_iter();
        notices
            .filter_map(|notice| if let either::Notice::Left(notice) = notice { Some(notice) } else { None })
            .collect()
    }

    fn begin(&mut self, at: NodeId, mode: Mode) {
        let begin = coordinator::Request::Begin { id: ID, mode, branches: vec![(ALICE, 1), (BOB, 1)] };
        self.0.request(at, Either::Left(Request::Inner(begin)));
    }

    fn change(&mut self, at: NodeId, changes: &[MemberChange]) {
        self.0.request(at, Either::Left(Request::ChangeMembers { id: ID, changes: changes.to_vec() }));
    }

    fn tell_clients(&mut self, replicas: &[NodeId]) {
        for id in [ALICE, BOB] {
            self.0.node_mut(id).config = client(id, replicas);
            if self.0.node(id).is_up() {
                self.0.request(id, Either::Right(ClientRequest::SetReplicas(replicas.to_vec())));
            }
        }
    }

    /// Starts `node`, and returns the changes by which it replaces `old`.
    fn successor(&mut self, node: NodeId, old: NodeId) -> [MemberChange; 2] {
        self.start_replica(node, &[]);
        let [Notice::Joining { store }] = self.notices(node)[..] else { panic!("{node} reports no store") };
        [
            MemberChange::Add { node, store, address: Run::EMPTY },
            MemberChange::Promote { node, replaces: Some(old) },
        ]
    }

    fn status(&self, node: NodeId) -> Option<Status> {
        self.replica(self.leader()?).raft().membership().get(node).map(|member| member.status)
    }

    fn committed(&self) -> usize {
        self.0.application.0.values().filter(|all| all.values().eq(&[Outcome::Commit; 2])).count()
    }
}

#[test]
fn a_new_group_finishes_a_transaction_of_the_old_one() {
    let mut fixture = Fixture::new(1);
    let leader = fixture.leader().unwrap();
    fixture.begin(leader, Mode::PresumedAbort);
    let is_decision =
        |message: &MessageOnRaft<u8>| matches!(message, Message::Inner(commit::Message::Decision { .. }));
    fixture.0.deliver_except(|_, to, message| to == BOB && is_decision(message));
    fixture.0.network.cut_off.push(BOB);
    let new = [4, 5, 6].map(NodeId);
    for (old, node) in FIRST.into_iter().zip(new) {
        let (changes, leader) = (fixture.successor(node, old), fixture.leader().unwrap());
        fixture.change(leader, &changes);
        fixture.wait(2);
        let notices = fixture.notices(leader);
        assert!(notices.contains(&Notice::Done { id: ID }));
        let is_removed =
            |members: &raft::Membership| members.get(old).is_some_and(|it| it.status == Status::Removed);
        assert!(
            notices.iter().any(|it| matches!(it, Notice::MembersChanged { members } if is_removed(members)))
        );
        fixture.0.crash(old, 0);
    }
    fixture.0.network.heal();
    fixture.wait(30);
    let in_flight = |it: &Fixture| it.replica(it.leader().unwrap()).machine().unwrap().in_flight();
    assert_eq!(in_flight(&fixture), 1, "the participants know only the old replicas");
    fixture.tell_clients(&new);
    fixture.wait(60);
    assert_eq!((fixture.committed(), in_flight(&fixture)), (1, 0));
    fixture.begin(fixture.leader().unwrap(), Mode::PresumedCommit);
    fixture.wait(2);
    assert_eq!(fixture.committed(), 2);
}

#[test]
fn outputs_wait_for_records_that_members_have_overtaken() {
    let mut fixture = Fixture::new(1);
    let leader = fixture.leader().unwrap();
    let [add, _] = fixture.successor(NodeId(4), leader);
    // The first transaction keeps all disks busy, so the records of later ones gather.
    fixture.0.node_mut(leader).disk_works = false;
    (0..4).for_each(|_| fixture.begin(leader, Mode::PresumedCommit));
    let before = fixture.replica(leader).raft().last().index;
    fixture.change(leader, &[add]);
    let members = fixture.replica(leader).raft().last().index;
    assert_eq!(members.0, before.0 + 1);
    fixture.0.node_mut(leader).disk_works = true;
    fixture.0.carry_out(leader);
    // Nothing after the members is committed.
    fixture.0.deliver_except(|_, _, message| match message {
        Message::Raft(raft::Message::AppendEntries { prev, entries, .. }) => {
            prev.index.0 + entries.len() as u64 > members.0
        }
        _ => false,
    });
    let replica = fixture.replica(leader);
    assert_eq!(replica.raft().commit(), members);
    let entries = replica.committed().log(quorate::durable::JOURNAL);
    let recorded =
        entries.filter(|(_, entry)| matches!(entry, coordinator::Entry::Collecting { .. })).count();
    let is_prepare =
        |message: &MessageOnRaft<u8>| matches!(message, Message::Inner(commit::Message::Prepare { .. }));
    let prepared =
        fixture.0.delivered.iter().filter(|(_, to, message)| *to == ALICE && is_prepare(message)).count();
    assert!((1..4).contains(&recorded), "{recorded}");
    assert_eq!(prepared, recorded);
}

#[test]
fn each_request_of_an_operator_is_answered() {
    let mut fixture = Fixture::new(1);
    let leader = fixture.leader().unwrap();
    let other = FIRST.into_iter().find(|node| *node != leader).unwrap();
    let refused = |reason| Notice::Refused { id: ID, reason };
    let [add, _] = fixture.successor(NodeId(4), leader);
    fixture.change(other, std::slice::from_ref(&add));
    assert!(fixture.notices(other).contains(&refused(Refusal::NotLeader { leader: Some(leader) })));
    fixture
        .change(leader, &[MemberChange::Add { node: GROUP, store: raft::StoreId(1), address: Run::EMPTY }]);
    assert!(
        fixture.notices(leader).contains(&refused(Refusal::MemberChange(ChangeError::AlreadyAMember(GROUP))))
    );
    fixture.0.request(leader, Either::Left(Request::TransferLeadership { id: ID, to: other }));
    fixture.change(leader, std::slice::from_ref(&add));
    fixture.wait(1);
    let notices = fixture.notices(leader);
    assert!(notices.contains(&refused(Refusal::MemberChange(ChangeError::InProgress))));
    assert!(notices.contains(&Notice::Done { id: ID }));
    fixture.0.network.cut_off.push(other);
    fixture.change(other, &[add]);
    fixture.wait(2);
    assert!(fixture.notices(other).contains(&Notice::Interrupted { id: ID }));
}

#[test]
fn transactions_stay_atomic_while_members_change_under_faults() {
    for seed in 0..crate::tier::cases(9) {
        let mut fixture = Fixture::new(seed);
        let (new, old) = (NodeId(4), FIRST[seed as usize % 3]);
        let changes = fixture.successor(new, old);
        fixture.tell_clients(&[1, 2, 3, 4].map(NodeId));
        for round in 0..40 {
            if let Some(leader) = fixture.leader() {
                fixture.begin(leader, [Mode::PresumedAbort, Mode::PresumedCommit][round % 2]);
                if round > 3 && fixture.0.node(leader).is_up() && fixture.status(new).is_none() {
                    fixture.change(leader, &changes);
                }
            }
            fixture.0.random_events(30);
            if round % 4 == 3 {
                fixture.0.heal();
                fixture.0.advance(Duration::from_millis(100));
            }
        }
        fixture.0.heal();
        fixture.wait(10);
        if fixture.status(new).is_none() {
            fixture.change(fixture.leader().unwrap(), &changes);
        }
        fixture.wait(30);
        assert_eq!(
            (fixture.status(new), fixture.status(old)),
            (Some(Status::Voter), Some(Status::Removed)),
            "{seed}"
        );
        assert_eq!(fixture.replica(fixture.leader().unwrap()).machine().unwrap().in_flight(), 0, "{seed}");
        let is_whole = |all: &BTreeMap<_, _>| all.len() == 2 || all.values().all(|it| *it == Outcome::Abort);
        assert!(fixture.0.application.0.values().all(is_whole) && fixture.committed() > 0, "{seed}");
    }
}

#[test]
fn a_removal_waits_for_the_disks_of_the_new_majority() {
    let mut fixture = Fixture::new(1);
    let leader = fixture.leader().unwrap();
    let followers: Vec<_> = FIRST.into_iter().filter(|node| *node != leader).collect();
    let removal = [MemberChange::Remove { node: followers[0] }];
    fixture.0.node_mut(followers[1]).disk_works = false;
    fixture.change(leader, &removal);
    fixture.wait(4);
    let reason = Refusal::MemberChange(ChangeError::NoLiveMajority(followers[1]));
    assert!(fixture.notices(leader).contains(&Notice::Refused { id: ID, reason }));

    fixture.0.node_mut(followers[1]).disk_works = true;
    fixture.0.carry_out(followers[1]);
    fixture.wait(1);
    // The empty entry does not displace the records of this step.
    fixture.begin(leader, Mode::PresumedCommit);
    fixture.change(leader, &removal);
    fixture.wait(2);
    assert!(fixture.notices(leader).contains(&Notice::Done { id: ID }));
    assert_eq!((fixture.status(followers[0]), fixture.committed()), (Some(Status::Removed), 1));
}
