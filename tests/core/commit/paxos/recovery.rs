//! Recovery from any prefix of the written records. The bench checks recovery after every record.

use std::sync::Arc;

use quorate::commit::paxos::acceptor::{FINISHED, Phase};
use quorate::commit::paxos::leader;
use quorate::commit::paxos::{Accepted, Acceptor, Ballot, Config, Leader, Member, ResourceManager};
use quorate::commit::{JOURNAL, Outcome, Vote, coordinator, participant};
use quorate::durable::{IDENTITY, Identity, Image, Record, Recover, RecoverError};
use quorate::either::Notice::Left;
use quorate::id::{ClusterId, NodeId};
use quorate_core::internal::hidden::acceptor::{Cell, Entry, FinishedTransactions};
use quorate_core::internal::hidden::leader::Timer;
use quorate_core::internal::hidden::paxos::Message;

use crate::bench::{A, Bench, L1, L2, R, Work, tx};

#[test]
fn any_one_node_may_crash_after_any_message() {
    for crashing in [L1, L2, A[0], A[1], R[0], R[1]] {
        for delivered in 0..30 {
            for kept in [false, true] {
                let mut bench = Bench::new(2);
                let begun = bench.begin(L1);
                for _ in 0..delivered {
                    bench.deliver_one();
                }
                bench.node_mut(crashing).disk_works = kept;
                bench.deliver_one();
                bench.restart(crashing);
                bench.run_until_idle();
                let outcomes = bench.all_outcomes();
                assert!(outcomes.get(&begun).is_none_or(|outcomes| outcomes.len() == 1));
                assert!(bench.is_idle(), "{crashing} after {delivered}, kept: {kept}");
            }
        }
    }
}

#[test]
fn reported_votes_survive_a_crash_of_all_acceptors() {
    let mut bench = Bench::new(2);
    let begun = bench.begin(L1);
    for _ in 0..3 {
        bench.deliver_round();
    }
    assert_eq!(bench.outcomes(L1), [(begun, Outcome::Commit)]);
    A.iter().for_each(|id| bench.restart(*id));
    bench.network.clear();
    bench.network.cut_off = vec![L1];
    bench.run_until_idle();
    assert_eq!(bench.outcomes(L2), [(begun, Outcome::Commit)]);
    assert!(bench.is_idle());
}

#[test]
fn a_promise_survives_a_crash() {
    let mut bench = Bench::new(2);
    let begun = bench.begin(L1);
    bench.deliver_round();
    let votes = bench.network.intercept(|_, _, message| matches!(message, Message::Vote { .. }));
    bench.cancel(L1, begun);
    bench.deliver_round();
    A.iter().for_each(|id| bench.restart(*id));
    for (from, to, message) in votes {
        bench.deliver_to(to, from, message);
    }
    let reports = |(_, _, message): &(_, _, Message<Work>)| {
        matches!(message, Message::Phase2b { ballot: Ballot::ZERO, .. })
    };
    assert!(!bench.network.iter().any(reports), "ballot 0 is over");
    bench.deliver_all();
    assert_eq!(bench.outcomes(L1), [(begun, Outcome::Abort)]);
}

#[test]
fn messages_wait_until_their_records_are_durable() {
    let mut bench = Bench::new(2);
    let begun = bench.begin(L1);
    bench.deliver_round();
    for id in A {
        bench.node_mut(id).disk_works = false;
    }
    bench.deliver_round();
    assert!(bench.network.is_empty(), "no report");
    bench.cancel(L1, begun);
    bench.deliver_round();
    assert!(bench.network.is_empty(), "no promise");
}

#[test]
fn ballots_and_transaction_ids_are_not_reused_after_a_crash() {
    let mut bench = Bench::with(2, 3, |config| config.commit.set_numbers_reserved(2));
    let mut numbers = Vec::new();
    for _ in 0..6 {
        for _ in 0..3 {
            let begun = bench.begin(L1);
            numbers.push(begun.number);
            bench.network.clear();
            bench.cancel(L1, begun);
            let Some((_, _, Message::Phase1a { ballot, .. })) = bench.network.pop_front() else {
                panic!("no ballot")
            };
            numbers.push(ballot.round);
        }
        bench.restart(L1);
    }
    assert!(numbers.is_sorted_by(|a, b| a < b), "{numbers:?}");
}

#[test]
fn a_recovered_leader_ends_transactions_only_on_inquiry() {
    let mut bench = Bench::new(2);
    let begun = bench.begin(L1);
    bench.deliver_round();
    bench.deliver_round();
    bench.restart(L1);
    assert_eq!(bench.leader(L1).in_flight(), 0);
    bench.deliver_all();
    assert!(bench.outcomes(L1).is_empty());
    bench.doubt(R[0]);
    bench.doubt(R[0]);
    bench.deliver_all();
    assert_eq!(bench.outcomes(L1), [(begun, Outcome::Commit)]);
    bench.expire_twice(L1, Timer::Resend);
    assert!(bench.is_idle());
}

fn member(me: NodeId) -> Member {
    let config = Config::new(ClusterId(7), [L1, L2], A, [R[0], R[1]]);
    Member { me, config: Arc::new(config) }
}

fn disk<V, E: Clone>(records: Vec<Record<V, E>>) -> Image<V, E> {
    let mut disk = Image::default();
    for record in records {
        disk.apply(record).expect("applies");
    }
    disk
}

#[test]
fn foreign_and_contradictory_records_of_an_acceptor_are_refused() {
    let identity = |node| Record::Put {
        cell: IDENTITY,
        value: Cell::Identity(Identity { cluster: ClusterId(7), node }),
    };
    let ended = |low_watermark, spans: &[(u64, u64)]| Record::Put {
        cell: FINISHED,
        value: Cell::Finished(vec![FinishedTransactions {
            coordinator: L1,
            low_watermark,
            spans: spans.to_vec(),
        }]),
    };
    let ballot = |round| Ballot { round, rank: 1 };
    let ballots = |number, promised, accepted| Entry::Ballots {
        tx: tx(number),
        promised: ballot(promised),
        accepted: [(R[0], Some(Accepted { ballot: ballot(accepted), vote: Vote::Yes })), (R[1], None)]
            .into_iter()
            .collect(),
    };
    let append = |index, entry| Record::append(JOURNAL, index, entry);
    let recover = |records| Acceptor::<Work>::recover(member(A[0]), &disk(records), 0);
    let is = |records, wanted: fn(&RecoverError) -> bool| match recover(records) {
        Ok(_) => false,
        Err(corrupt) => wanted(&corrupt),
    };
    assert!(is(vec![identity(A[1])], |it| matches!(it, RecoverError::Foreign { .. })));
    assert!(is(vec![ended(0, &[])], |it| *it == RecoverError::Missing(IDENTITY)));
    assert!(is(vec![append(1, ballots(1, 1, 1))], |it| *it == RecoverError::Missing(IDENTITY)));
    let inconsistent: fn(&RecoverError) -> bool = |it| matches!(it, RecoverError::Inconsistent(_));
    assert!(is(vec![identity(A[0]), ended(5, &[(5, 6)])], inconsistent));
    assert!(is(vec![identity(A[0]), ended(0, &[(2, 3), (4, 5)])], inconsistent));
    assert!(is(vec![identity(A[0]), append(1, ballots(1, 1, 2))], inconsistent));
    assert!(is(vec![identity(A[0]), append(1, ballots(0, 1, 1))], inconsistent));
    assert!(is(vec![identity(A[0]), append(u64::MAX - 1, ballots(1, 1, 1))], inconsistent));
    assert!(is(vec![identity(L1)], |it| matches!(it, RecoverError::Foreign { .. })));

    let good = vec![
        identity(A[0]),
        append(4, ballots(1, 2, 1)),
        append(5, ballots(2, 1, 1)),
        append(6, Entry::Finished { tx: tx(2) }),
        ended(0, &[(2, 3)]),
    ];
    let node = recover(good).expect("recovers");
    assert!(matches!(node.phase(tx(1)), Some(Phase::Live { promised, .. }) if promised == ballot(2)));
    assert_eq!(
        (node.phase(tx(2)), node.phase(tx(3)), node.phase(tx(4))),
        (Some(Phase::Finished), Some(Phase::Finished), None)
    );
    assert_eq!((node.in_flight(), node.check()), (1, Ok(())));
}

#[test]
fn a_difference_between_a_node_and_its_disk_is_detected() {
    let mut bench = Bench::new(2);
    bench.begin(L1);
    bench.deliver_round();
    bench.deliver_round();
    for id in [L1, A[0], R[0]] {
        let host = bench.node_mut(id);
        assert_eq!(host.machine.check_durable_state(&host.disk), Ok(()));
        assert!(host.machine.check_durable_state(&Image::default()).is_err(), "{id:?} has written something");
        let mut fewer = host.disk.clone();
        if let Some(last) = fewer.last_index(JOURNAL) {
            fewer.apply(Record::Truncate { log: JOURNAL, from: last }).unwrap();
            assert!(host.machine.check_durable_state(&fewer).is_err(), "the last entry is missing");
        }
    }
}

#[test]
fn recovery_in_the_wrong_role_is_refused() {
    let wrong = |corrupt: Option<RecoverError>| matches!(corrupt, Some(RecoverError::Config(_)));
    assert!(wrong(Acceptor::<Work>::recover(member(L1), &Image::default(), 0).err()));
    assert!(wrong(Leader::<Work>::recover(member(R[0]), &Image::default(), 0).err()));
    assert!(wrong(ResourceManager::<Work>::recover(member(A[0]), &Image::default(), 0).err()));
    let foreign = disk(vec![Record::Put {
        cell: IDENTITY,
        value: coordinator::Cell::Identity(Identity { cluster: ClusterId(8), node: L1 }),
    }]);
    let found = Err(RecoverError::Foreign { found: Identity { cluster: ClusterId(8), node: L1 } });
    assert_eq!(Leader::<Work>::recover(member(L1), &foreign, 0).map(|_| ()), found);
}

#[test]
fn a_manager_reports_damage_whose_notice_a_crash_lost() {
    let mut bench = Bench::new(2);
    bench.application(R[0]).carries_out = false;
    let tx = bench.begin(L1);
    bench.deliver_round();
    bench.ask(R[0], participant::Request::Resolve { tx, outcome: Outcome::Abort });
    // The commit arrives just before the application confirms the abort, and one fsync covers both.
    bench.node_mut(R[0]).disk_works = false;
    bench.deliver_all();
    bench.ask(R[0], participant::Request::Done { tx });
    bench.crash(R[0], 2);
    let heuristic_outcome = Outcome::Abort;
    let damage = participant::Notice::HeuristicDamage { tx, heuristic_outcome, outcome: Outcome::Commit };
    let damage = Left(Left(damage));
    assert!(!bench.node(R[0]).notices().contains(&damage));

    bench.node_mut(R[0]).disk_works = true;
    bench.restart(R[0]);
    bench.deliver_all();
    assert!(bench.node(R[0]).notices().contains(&damage));
    let at_leader = leader::Notice::HeuristicDamage { tx, participant: R[0], heuristic_outcome };
    assert!(bench.leader_notified(L1, &at_leader));
}

#[test]
fn a_prepare_that_a_crash_interrupts_aborts_everywhere() {
    let mut bench = Bench::new(2);
    bench.votes(R[0], None);
    let begun = bench.begin(L1);
    bench.deliver_all();
    bench.restart(R[0]);
    assert_eq!(bench.outcomes_at(R[0]), [(begun, Outcome::Abort)], "the application need not ask");
    bench.votes(R[0], Vote::Yes);
    bench.run_until_idle();
    assert_eq!(bench.application(R[0]).prepare_requests, [begun]);
    assert_eq!(bench.outcomes_at(R[1]), [(begun, Outcome::Abort)]);
    assert!(bench.is_idle());
}
