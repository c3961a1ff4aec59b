//! An application that only follows its instructions is left with no prepared work.

use std::time::Duration;

use quorate::commit::participant::{Notice, Phase, Refusal, Request};
use quorate::commit::{Message, Mode, Outcome, TxId, Vote};
use quorate::either::Notice::Right;

use crate::bench::{Bench, C, Work, n, tx};

const YES: Request = Request::Vote { tx: TxId { coordinator: C, number: 1 }, vote: Vote::Yes };

/// The position of each abort that n2 has ordered for the first transaction.
fn aborts(bench: &Bench) -> Vec<u64> {
    let position = |notice: &Notice<Work>| match *notice {
        Notice::Abort { tx: aborted, position, .. } if aborted == tx(1) => Some(position),
        _ => None,
    };
    bench.notices_at(n(2)).filter_map(position).collect()
}

/// Lets enough transactions finish for the low watermark to pass the first one.
fn forget_first(bench: &mut Bench) {
    bench.votes(n(2), Vote::Yes);
    for _ in 0..3 {
        bench.begin(Mode::PresumedAbort).expect("accepted");
        bench.deliver_all();
    }
    assert_eq!(bench.phase(n(2), tx(1)), Some(Phase::Forgotten));
}

/// The participant crashes after each number of records, and returns when the coordinator has long given up.
#[test]
fn prepared_work_ends_after_a_restart() {
    let mut interrupted = 0;
    for records in 0..6 {
        let mut bench = Bench::new(2);
        bench.node_mut(n(2)).crash_after = Some(records);
        bench.begin(Mode::PresumedAbort).expect("accepted");
        bench.advance(Duration::from_secs(15));
        let asked = bench.application(n(2)).prepare_requests.clone();
        interrupted += usize::from(asked.len() > bench.outcomes_at(n(2)).len());
        bench.node_mut(n(2)).crash_after = None;
        bench.restart(n(2));
        bench.advance(Duration::from_secs(30));
        let decided = bench.outcomes()[0];
        assert!(asked.is_empty() || bench.outcomes_at(n(2)).contains(&decided), "after {records} records");
        assert_eq!(bench.participant(n(2)).in_flight(), 0);
    }
    assert!(interrupted >= 2, "crashes must come before and after the vote, but there are {interrupted}");
}

#[test]
fn a_prepare_that_outlasts_its_abort_is_aborted_again() {
    for (late, is_forgotten) in [(YES, false), (YES, true), (Request::Fail { tx: tx(1) }, false)] {
        let mut bench = Bench::with(2, |config| config.max_tombstones = 2);
        bench.votes(n(2), None);
        bench.begin(Mode::PresumedAbort).expect("accepted");
        bench.advance(Duration::from_secs(15));
        assert_eq!(aborts(&bench).len(), 1);
        if is_forgotten {
            forget_first(&mut bench);
        }
        bench.application(n(2)).carries_out = false;
        bench.ask(n(2), late);
        bench.application(n(2)).carries_out = true;
        bench.restart(n(2));
        let [first, second, after_restart] = aborts(&bench)[..] else { panic!("{:?}", aborts(&bench)) };
        assert!(first < second && second == after_restart, "{:?}", aborts(&bench));
        assert_eq!(bench.participant(n(2)).in_flight(), 0);
    }
}

/// Release 0.1.4 recorded nothing before the vote. The coordinator's abort may arrive before the query, or after it.
#[test]
fn work_without_a_record_is_aborted_after_a_query() {
    let abort = Message::Decision { tx: tx(1), mode: Mode::PresumedAbort, outcome: Outcome::Abort };
    for has_tombstone in [false, true] {
        let mut bench = Bench::new(2);
        if has_tombstone {
            bench.deliver_to(n(2), C, abort.clone());
        }
        bench.ask(n(2), Request::QueryOutcome { tx: tx(1) });
        assert_eq!(bench.outcomes_at(n(2)), [(tx(1), Outcome::Abort)]);
        bench.begin(Mode::PresumedAbort).expect("accepted");
        bench.deliver_all();
        assert_eq!(bench.application(n(2)).prepare_requests, [], "a delayed prepare must not run");
        assert_eq!(bench.outcomes(), [(tx(1), Outcome::Abort)]);
    }
}

#[test]
fn a_duplicate_vote_never_turns_a_commit_into_an_abort() {
    let mut bench = Bench::with(2, |config| config.max_tombstones = 2);
    bench.begin(Mode::PresumedAbort).expect("accepted");
    bench.deliver_all();
    bench.ask(n(2), YES);
    assert_eq!(aborts(&bench), []);
    bench
        .expect_notice(n(2), |it| *it == Right(Notice::Refused { tx: tx(1), reason: Refusal::AlreadyVoted }));

    // Once the participant has forgotten the commit, it orders an abort, which finds nothing to undo.
    forget_first(&mut bench);
    bench.application(n(2)).carries_out = false;
    bench.ask(n(2), YES);
    bench.deliver_to(n(2), n(3), Message::InquirePeer { tx: tx(1) });
    assert_eq!(bench.intercept(n(3)), [Message::Answer { tx: tx(1), outcome: None }]);
    bench.deliver_to(n(2), C, Message::OnePhase { tx: tx(1), work: 9 });
    bench.deliver_to(
        n(2),
        C,
        Message::Decision { tx: tx(1), mode: Mode::PresumedAbort, outcome: Outcome::Commit },
    );
    let acknowledge = Message::Acknowledge { tx: tx(1), heuristic_outcome: None };
    assert_eq!(bench.intercept(C), [Message::Answer { tx: tx(1), outcome: None }, acknowledge]);
}

#[test]
fn a_full_participant_still_aborts_leftover_work() {
    let mut bench = Bench::with(2, |config| config.max_transactions = 1);
    let peers = [n(2), n(3)].into_iter().collect();
    bench.deliver_to(n(2), C, Message::Prepare { tx: tx(2), mode: Mode::PresumedAbort, peers, work: 9 });
    bench.application(n(2)).carries_out = false;
    bench.ask(n(2), YES);
    assert_eq!((aborts(&bench).len(), bench.participant(n(2)).in_flight()), (1, 1));
}
