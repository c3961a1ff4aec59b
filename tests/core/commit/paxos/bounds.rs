//! Every table has a limit, with a refusal when it is reached. Invalid configurations are refused.

use std::sync::Arc;

use quorate::commit::paxos::leader::{self, Refusal};
use quorate::commit::paxos::{Ballot, Config, Leader, Member, Role, acceptor};
use quorate::commit::{Outcome, TxId, Vote, coordinator};
use quorate::durable::{IDENTITY, Identity, Image, Record, Recover, RecoverError};
use quorate::either::Notice;
use quorate::id::{ClusterId, NodeId};
use quorate::machine::{Effect, Input, Machine};
use quorate::time::Time;
use quorate_core::internal::hidden;
use quorate_core::internal::hidden::paxos::Message;

use crate::bench::{A, Bench, L1, L2, R, Work};

#[test]
fn invalid_begin_requests_are_refused_with_a_reason() {
    let mut bench = Bench::with(3, 3, |config| {
        config.commit.max_transactions = 2;
        config.commit.max_participants = 2;
        config.commit.max_work_bytes = 8;
        config.commit.max_bytes = 8;
    });
    let mut begin = |branches: &[(NodeId, u32)]| bench.begin_with(L1, branches.to_vec());
    assert_eq!(begin(&[]), Err(Refusal::NoParticipants));
    assert_eq!(begin(&[(R[0], 1), (R[1], 1), (R[2], 1)]), Err(Refusal::TooManyParticipants { limit: 2 }));
    assert_eq!(begin(&[(A[0], 1)]), Err(Refusal::NotAParticipant(A[0])));
    assert_eq!(begin(&[(L2, 1)]), Err(Refusal::NotAParticipant(L2)));
    assert_eq!(begin(&[(NodeId(99), 1)]), Err(Refusal::NotAParticipant(NodeId(99))));
    assert_eq!(begin(&[(R[1], 1), (R[1], 1)]), Err(Refusal::DuplicateParticipant(R[1])));
    assert!(begin(&[(R[1], 1), (R[0], 1)]).is_ok(), "participants in any order");
    assert_eq!(begin(&[(R[0], 1)]), Err(Refusal::Full), "the limit of bytes");
    bench.cancel(L1, TxId { coordinator: L1, number: 1 });
    assert!(bench.begin_with(L1, vec![(R[0], 1)]).is_ok(), "a cancelled transaction holds no work");
    assert_eq!(bench.begin_with(L1, vec![(R[0], 1)]), Err(Refusal::Full), "the limit of transactions");
    let refused = leader::Notice::Refused { id: quorate::id::RequestId(0), reason: Refusal::NotPending };
    bench.cancel(L1, TxId { coordinator: L1, number: 9 });
    assert!(bench.leader_notified(L1, &refused));
}

#[test]
fn a_full_acceptor_drops_new_transactions_until_it_has_room() {
    let mut bench = Bench::with(1, 3, |config| config.commit.max_transactions = 2);
    let managers: quorate::commit::Nodes = [R[0]].into_iter().collect();
    let of = |coordinator, number| TxId { coordinator, number };
    let vote = |tx| Message::Vote { tx, managers: managers.clone(), vote: Vote::Yes };
    for number in 1..=3 {
        bench.deliver_to(A[0], R[0], vote(of(L1, number)));
    }
    assert_eq!(bench.acceptor(A[0]).in_flight(), 2);
    let overloaded = Notice::Left(Notice::Right(acceptor::Notice::Overloaded { tx: of(L1, 3) }));
    bench.expect_notice(A[0], |notice| *notice == overloaded);
    bench.deliver_to(A[0], L1, Message::Forget { tx: of(L1, 1) });
    bench.deliver_to(A[0], R[0], vote(of(L1, 3)));
    assert!(bench.acceptor(A[0]).phase(of(L1, 3)).is_some());
}

#[test]
fn takeovers_have_their_own_limit_of_transactions() {
    let mut bench = Bench::with(1, 3, |config| config.commit.max_transactions = 1);
    let managers: quorate::commit::Nodes = [R[0]].into_iter().collect();
    let left = |number| TxId { coordinator: L1, number };
    let inquire = |number| Message::Inquire { tx: left(number), managers: managers.clone() };
    bench.begin(L2);
    bench.deliver_to(L2, R[0], inquire(5));
    assert!(bench.leader_notified(L2, &leader::Notice::TookOver { tx: left(5) }));
    assert_eq!(bench.begin_with(L2, vec![(R[0], 1)]), Err(Refusal::Full), "the limit of own transactions");
    bench.deliver_to(L2, R[0], inquire(6));
    assert!(bench.leader_notified(L2, &leader::Notice::Overloaded { tx: left(6) }));
    bench.deliver_all();
    bench.deliver_to(L2, R[0], inquire(6));
    assert!(bench.leader_notified(L2, &leader::Notice::TookOver { tx: left(6) }));
}

#[test]
fn an_acceptor_full_of_votes_still_joins_recovery_ballots() {
    let mut bench = Bench::with(1, 3, |config| config.commit.max_transactions = 1);
    let managers: quorate::commit::Nodes = [R[0]].into_iter().collect();
    let of = |number| TxId { coordinator: L1, number };
    let ballot = Ballot { round: 9, rank: 1 };
    let phase1a = |number| Message::Phase1a { tx: of(number), ballot, managers: managers.clone() };
    bench.deliver_to(A[0], R[0], Message::Vote { tx: of(1), managers: managers.clone(), vote: Vote::Yes });
    // Two leaders, three acceptors and a resource manager can each have one open transaction, so no more can remain.
    for number in 2..=6 {
        bench.deliver_to(A[0], L2, phase1a(number));
        assert!(bench.acceptor(A[0]).phase(of(number)).is_some());
    }
    bench.deliver_to(A[0], L2, phase1a(7));
    assert!(bench.acceptor(A[0]).phase(of(7)).is_none(), "the seventh exceeds the limit");
}

#[test]
fn a_leader_out_of_ballots_leaves_the_decision_to_another() {
    let mut bench = Bench::new(1);
    let begun = bench.begin(L1);
    bench.deliver_round();
    bench.cancel(L1, begun);
    let Some((_, _, Message::Phase1a { ballot, .. })) = bench.network.pop_back() else { panic!("no ballot") };
    let promised = Ballot { round: u64::MAX / 2, rank: 1 };
    bench.deliver_to(L1, A[0], Message::Preempted { tx: begun, ballot, promised });
    bench.expire_twice(L1, hidden::leader::Timer::Ballot);
    assert!(bench.leader_notified(L1, &leader::Notice::Exhausted { tx: begun }));
    bench.network.clear();
    for _ in 0..3 {
        bench.doubt(R[0]);
    }
    bench.deliver_all();
    assert_eq!(bench.outcomes(L1), [(begun, Outcome::Abort)], "learned from the leader that took over");
}

#[test]
fn a_leader_out_of_ballots_takes_over_nothing() {
    let mut disk = Image::default();
    let config = Arc::new(Config::new(ClusterId(7), [L1, L2], A, R));
    let identity = coordinator::Cell::Identity(Identity { cluster: ClusterId(7), node: L2 });
    let reserved = coordinator::Cell::Reserved { upto: u64::MAX };
    for (cell, value) in [(IDENTITY, identity), (coordinator::RESERVED, reserved)] {
        disk.apply(Record::Put { cell, value }).unwrap();
    }
    let leader = Leader::<Work>::recover(Member { me: L2, config }, &disk, 0).unwrap();
    let (tx, managers) = (TxId { coordinator: L1, number: 5 }, [R[0]].into_iter().collect());
    let asked = Input::Message { from: R[0], message: Message::Inquire { tx, managers } };
    let (leader, effects) = leader.stepped(asked, Time::ZERO, &[]);
    assert_eq!(leader.check(), Ok(()));
    assert_eq!(leader.in_flight(), 0);
    let told = |effect: &_| matches!(effect, Effect::Notify { notice: leader::Notice::Exhausted { .. }, .. });
    assert!(effects.iter().any(told), "{effects:?}");
}

#[test]
fn an_invalid_configuration_is_refused() {
    let check = |change: &dyn Fn(&mut Config)| {
        let mut config = Config::new(ClusterId(7), [L1, L2], A, R);
        change(&mut config);
        config.validate(A[0], Role::Acceptor).map_err(|error| error.to_string())
    };
    let refused = |error: &str| Err(String::from(error));
    let twice = |node| format!("leaders contains {node}, which is listed twice among leaders and acceptors");
    assert_eq!(check(&|_| {}), Ok(()));
    assert_eq!(check(&|it| it.leaders.clear()), refused("leaders has 0 nodes: use 1 to 64"));
    assert_eq!(
        check(&|it| it.leaders = (100..200).map(NodeId).collect()),
        refused("leaders has 100 nodes: use 1 to 64")
    );
    assert_eq!(
        check(&|it| _ = it.acceptors.pop()),
        refused("acceptors has 2 nodes: use an odd number up to 64")
    );
    assert_eq!(
        check(&|it| it.acceptors.clear()),
        refused("acceptors has 0 nodes: use an odd number up to 64")
    );
    assert_eq!(
        check(&|it| it.acceptors.swap(0, 1)),
        refused("acceptors must be ascending, without duplicates")
    );
    assert_eq!(
        check(&|it| it.leaders[1] = NodeId(99)),
        refused("leaders contains n99, which is not a member")
    );
    assert_eq!(check(&|it| it.leaders[1] = L1), refused(&twice(L1)));
    assert_eq!(check(&|it| it.leaders[1] = A[1]), refused(&twice(A[1])));
    assert_eq!(check(&|it| it.initial_acceptors = 1), refused("initial_acceptors is 1, but must be 2 to 3"));
    assert_eq!(check(&|it| it.initial_acceptors = 4), refused("initial_acceptors is 4, but must be 2 to 3"));
    let zero = |limit| refused(&format!("{limit} is 0, but must be at least 1"));
    assert_eq!(check(&|it| it.set_max_gaps(0)), zero("max_gaps"));
    assert_eq!(check(&|it| it.commit.max_transactions = 0), zero("max_transactions"));
    let mut config = Config::new(ClusterId(7), [L1, L2], A, R);
    config.leaders.clear();
    let recovered =
        Leader::<Work>::recover(Member { me: L1, config: Arc::new(config) }, &Image::default(), 0);
    assert!(
        matches!(&recovered, Err(RecoverError::Config(why)) if why.contains("leaders has 0 nodes")),
        "{recovered:?}"
    );
    let config = Config::new(ClusterId(7), [L1, L2], A, R);
    assert_eq!(config.validate(L1, Role::Acceptor).unwrap_err().field, "me");
    assert_eq!(config.validate(R[0], Role::ResourceManager), Ok(()));
    assert_eq!(config.quorum(), 2);
    let absent = NodeId(99);
    assert_eq!(config.validate(absent, Role::Leader).unwrap_err().field, "members");
}
