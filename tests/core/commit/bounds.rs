//! Every table has a limit, and reaching it is reported.

use quorate::commit::coordinator::Refusal;
use quorate::commit::participant::{Notice, Phase};
use quorate::commit::{Config, Message, Mode, Nodes, Outcome, Rejection, Vote};
use quorate::either::Notice::Right;
use quorate::id::ClusterId;

use crate::bench::{Bench, C, Work, n, tx};

fn prepare(number: u64, work: Work) -> Message<Work> {
    let peers: Nodes = [n(2), n(3)].into_iter().collect();
    Message::Prepare { tx: tx(number), mode: Mode::PresumedAbort, peers, work }
}

#[test]
fn an_invalid_configuration_is_refused() {
    let refused = |change: fn(&mut Config)| {
        let mut config = Config::new(ClusterId(7), [C, n(2), n(3)]);
        config.validate(n(3)).expect("a valid configuration");
        change(&mut config);
        config.validate(n(3)).unwrap_err().to_string()
    };
    assert_eq!(refused(|config| config.members.reverse()), "members must be ascending, without duplicates");
    assert_eq!(refused(|config| config.members.push(n(3))), "members must be ascending, without duplicates");
    assert_eq!(
        refused(|config| config.members.truncate(2)),
        "members does not contain n3, this node itself: add it"
    );
    assert_eq!(
        refused(|config| config.max_transactions = 0),
        "max_transactions is 0, but must be at least 1"
    );
    assert_eq!(
        refused(|config| config.max_participants = 0),
        "max_participants is 0, but must be at least 1"
    );
    assert_eq!(refused(|config| config.max_bytes = 0), "max_bytes is 0, but must be at least 1");
    assert_eq!(refused(|config| config.max_tombstones = 0), "max_tombstones is 0, but must be at least 1");
    assert_eq!(refused(|config| config.set_journal_slack(0)), "journal_slack is 0, but must be at least 1");
    assert_eq!(
        refused(|config| config.set_numbers_reserved(0)),
        "numbers_reserved is 0, but must be at least 1"
    );
}

#[test]
fn a_coordinator_refuses_invalid_or_excess_transactions() {
    let mut bench = Bench::with(3, |config| {
        config.max_transactions = 2;
        config.max_participants = 2;
        config.max_bytes = 20;
    });
    let two = vec![(n(2), 1), (n(3), 1)];
    assert_eq!(bench.begin_with(Mode::PresumedAbort, vec![]), Err(Refusal::NoParticipants));
    let many = Refusal::TooManyParticipants { limit: 2 };
    assert_eq!(bench.begin(Mode::PresumedAbort), Err(many));
    for stranger in [C, n(9)] {
        let refused = bench.begin_with(Mode::PresumedAbort, vec![(n(2), 1), (stranger, 1)]);
        assert_eq!(refused, Err(Refusal::NotAParticipant(stranger)));
    }
    let twice = bench.begin_with(Mode::PresumedAbort, vec![(n(2), 1), (n(2), 1)]);
    assert_eq!(twice, Err(Refusal::DuplicateParticipant(n(2))));
    assert!(bench.begin_with(Mode::PresumedAbort, two.clone()).is_ok());
    assert!(bench.begin_with(Mode::PresumedAbort, two.clone()).is_ok());
    assert_eq!(bench.begin_with(Mode::PresumedAbort, two.clone()), Err(Refusal::Full));
    bench.deliver_all();
    assert!(bench.begin_with(Mode::PresumedAbort, two).is_ok());
}

#[test]
fn a_coordinator_refuses_work_above_the_size_limits() {
    let two = || vec![(n(2), 1), (n(3), 1)];
    let mut bench = Bench::with(2, |config| config.max_work_bytes = 3);
    assert_eq!(bench.begin_with(Mode::PresumedAbort, two()), Err(Refusal::TooLarge { limit: 3 }));
    let mut bench = Bench::with(2, |config| config.max_bytes = 9);
    assert!(bench.begin_with(Mode::PresumedAbort, two()).is_ok());
    assert_eq!(bench.begin_with(Mode::PresumedAbort, two()), Err(Refusal::Full));
    bench.deliver_all();
    assert!(bench.begin_with(Mode::PresumedAbort, two()).is_ok(), "a decided transaction holds no work");
}

#[test]
fn a_full_participant_votes_no_and_repeats_that_vote() {
    let mut bench = Bench::with(2, |config| config.max_transactions = 1);
    bench.deliver_to(n(2), C, prepare(1, 9));
    bench.deliver_to(n(2), C, prepare(2, 9));
    bench.deliver_to(
        n(2),
        C,
        Message::Decision { tx: tx(1), mode: Mode::PresumedAbort, outcome: Outcome::Abort },
    );
    bench.network.clear();
    bench.deliver_to(n(2), C, prepare(2, 9));
    assert_eq!(bench.count_in_flight(|said| matches!(said, Message::Vote { vote: Vote::No, .. })), 1);
    assert_eq!(bench.application(n(2)).prepare_requests, [tx(1)]);
    bench.deliver_to(n(2), C, prepare(3, 9));
    assert_eq!(bench.application(n(2)).prepare_requests, [tx(1), tx(3)]);
}

#[test]
fn a_durable_low_watermark_replaces_old_tombstones() {
    let mut bench = Bench::with(2, |config| {
        config.max_tombstones = 4;
        config.set_journal_slack(4);
    });
    for number in 2..=20 {
        bench.deliver_to(n(2), C, prepare(number, 9));
        let decision =
            Message::Decision { tx: tx(number), mode: Mode::PresumedAbort, outcome: Outcome::Commit };
        bench.deliver_to(n(2), C, decision);
        assert!(bench.participant(n(2)).transactions().count() <= 4);
    }
    bench.restart(n(2));
    bench.network.clear();
    bench.application(n(2)).prepare_requests.clear();
    for number in 1..=20 {
        bench.deliver_to(n(2), C, prepare(number, 9));
    }
    assert_eq!(bench.application(n(2)).prepare_requests, [], "a late prepare must not reach the application");
    assert_eq!(bench.network.len(), 0);
    assert_eq!(bench.phase(n(2), tx(1)), Some(Phase::Forgotten));
    let late = Right(Notice::Rejected { from: C, reason: Rejection::TooLate });
    bench.expect_notice(n(2), |it| *it == late);
    // The coordinator may still wait for an acknowledgement of the decision.
    let decision = Message::Decision { tx: tx(2), mode: Mode::PresumedAbort, outcome: Outcome::Commit };
    bench.deliver_to(n(2), C, decision);
    assert_eq!(bench.count_in_flight(|said| matches!(said, Message::Acknowledge { .. })), 1);
    // The answer to a peer is that this node does not know, not that it aborted.
    bench.network.clear();
    bench.deliver_to(n(2), n(3), Message::InquirePeer { tx: tx(2) });
    assert_eq!(bench.count_in_flight(|said| matches!(said, Message::Answer { outcome: None, .. })), 1);
}

#[test]
fn a_transaction_in_doubt_below_the_watermark_is_not_forgotten() {
    let mut bench = Bench::with(2, |config| {
        config.max_tombstones = 2;
        config.set_journal_slack(2);
    });
    bench.deliver_to(n(2), C, prepare(1, 9));
    for number in 2..=30 {
        bench.deliver_to(n(2), C, prepare(number, 9));
        let decision =
            Message::Decision { tx: tx(number), mode: Mode::PresumedAbort, outcome: Outcome::Commit };
        bench.deliver_to(n(2), C, decision);
        let machine = &bench.participant(n(2));
        assert!(machine.journal_len() <= 20, "{} entries, at most 4 are needed", machine.journal_len());
    }
    bench.restart(n(2));
    assert_eq!(bench.phase(n(2), tx(1)), Some(Phase::InDoubt { heuristic: None }));
    let decision = Message::Decision { tx: tx(1), mode: Mode::PresumedAbort, outcome: Outcome::Commit };
    bench.deliver_to(n(2), C, decision);
    assert!(bench.outcomes_at(n(2)).contains(&(tx(1), Outcome::Commit)));
    assert_eq!(bench.phase(n(2), tx(1)), Some(Phase::Forgotten));
}

#[test]
fn a_silent_participant_does_not_make_the_journal_grow() {
    let mut bench = Bench::with(3, |config| config.set_journal_slack(4));
    let pair = |id| vec![(n(2), 1), (n(id), 1)];
    bench.begin_with(Mode::PresumedAbort, pair(4)).expect("accepted");
    bench.deliver_round();
    bench.network.cut_off = vec![n(4)];
    bench.deliver_all();
    assert_eq!(bench.outcomes(), [], "the vote of n4 is missing");
    bench.network.cut_off.clear();
    bench.resend();
    bench.deliver_round();
    bench.deliver_round();
    bench.network.cut_off = vec![n(4)];
    bench.deliver_all();
    assert_eq!(bench.outcomes(), [(tx(1), Outcome::Commit)]);
    for _ in 0..50 {
        bench.begin_with(Mode::PresumedAbort, pair(3)).expect("accepted");
        bench.deliver_all();
        let length = bench.coordinator().journal_len();
        assert!(length <= 10, "{length} entries, at most 2 are needed");
    }
    bench.restart(C);
    assert_eq!(bench.coordinator().in_flight(), 1);
    bench.network.cut_off.clear();
    bench.resend();
    bench.deliver_all();
    assert_eq!(bench.coordinator().in_flight(), 0);
}
