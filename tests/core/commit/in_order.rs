//! Participants that prepare one after the other.

use quorate::commit::coordinator::Request;
use quorate::commit::{Message, Mode, Outcome};
use quorate::either::Either;
use quorate::id::RequestId;
use quorate_core::internal::hidden::coordinator::Timer;

use crate::bench::{Bench, C, n, tx};

/// n3 prepares before n2.
fn begin(bench: &mut Bench) {
    let branches = vec![(n(3), 1), (n(2), 1)];
    bench.request(
        C,
        Either::Left(Request::BeginInOrder { id: RequestId(99), mode: Mode::PresumedCommit, branches }),
    );
}

#[test]
fn a_participant_takes_part_after_a_lost_announcement() {
    let mut bench = Bench::new(2);
    begin(&mut bench);
    let announcement = Message::Announce { tx: tx(1) };
    assert_eq!(bench.intercept(n(2)), [announcement]);
    bench.deliver_all();
    assert_eq!(bench.outcomes_at(n(2)), [(tx(1), Outcome::Commit)]);
}

#[test]
fn a_later_participant_has_two_full_periods() {
    let mut bench = Bench::new(2);
    bench.votes(n(2), None);
    begin(&mut bench);
    assert!(bench.expire_if_set(C, Either::Left(Timer::Votes), 1));
    bench.deliver_all();
    bench.votes_timeout();
    assert_eq!(bench.outcomes(), []);
    assert!(bench.expire_if_set(C, Either::Left(Timer::Votes), 1));
    assert_eq!(bench.outcomes(), [(tx(1), Outcome::Abort)]);
}
