//! Under overload the registers serve their capacity, and healthy programs do not pay for that.

use std::time::Duration;

use quorate::leaderless::{Consistency, Error};

use crate::fixture::{A, C};
use crate::links::Access::{Get, Put};
use crate::links::{Answer, Conditions, SECOND, Traffic};

const MILLISECOND: Duration = Duration::from_millis(1);
const FAST: Conditions = Conditions {
    value_bytes: 10,
    byte: Duration::ZERO,
    latency: Duration::from_millis(10),
    loss_percent: 0,
    sync: Duration::ZERO,
};
/// Links of 1 Mbit/s, which carry `CAPACITY` values in a second.
const THIN: Conditions = Conditions { value_bytes: 5000, byte: Duration::from_micros(8), ..FAST };
const CAPACITY: u32 = 24;

#[test]
fn twice_the_capacity_is_served_at_three_quarters_of_it() {
    for access in [Put, Get] {
        let mut traffic = Traffic::new(THIN, |_| {});
        traffic.offer(access, 2 * CAPACITY, 16 * SECOND);
        let answers = traffic.offer(access, 2 * CAPACITY, 20 * SECOND);
        let successes = answers.len() - failures(&answers);
        assert!(successes >= 15 * CAPACITY as usize, "{access:?}: {successes} in 20 s");
        let in_doubt = answers.iter().filter(|it| it.result == Err(Error::InDoubt)).count();
        assert!(in_doubt < failures(&answers) / 5, "most of the excess is never sent, but {in_doubt} were");
    }
}

#[test]
fn a_burst_is_over_in_15_seconds_while_the_load_continues() {
    for access in [Put, Get] {
        let mut traffic = Traffic::new(THIN, |_| {});
        traffic.offer(access, CAPACITY / 2 + 5 * CAPACITY, SECOND);
        traffic.offer(access, CAPACITY / 2, 15 * SECOND);
        let answers = traffic.finish(access, CAPACITY / 2, 5 * SECOND);
        assert_eq!(failures(&answers), 0, "{access:?}");
        assert!(slowest(&answers) < SECOND, "{access:?}: {:?}", slowest(&answers));
    }
}

#[test]
fn slow_values_are_hardly_ever_sent_twice() {
    let mut traffic = Traffic::new(THIN, |_| {});
    (0..100).for_each(|_| traffic.request(Put));
    let answers = traffic.finish(Put, 0, Duration::ZERO);
    assert_eq!((answers.len(), failures(&answers)), (100, 0));
    assert!(traffic.values_sent <= 2 * 110, "{} values went to two members", traffic.values_sent);
}

/// A loss costs at most a few retry intervals, even if one value exceeds the allowance for duplicates.
#[test]
fn a_light_load_with_losses_stays_fast() {
    for value_bytes in [10, 50_000] {
        let mut traffic = Traffic::new(Conditions { value_bytes, loss_percent: 5, ..FAST }, |_| {});
        let answers = traffic.finish(Put, 30, 20 * SECOND);
        assert_eq!(failures(&answers), 0);
        assert!(
            (100 * MILLISECOND..500 * MILLISECOND).contains(&slowest(&answers)),
            "{:?}",
            slowest(&answers)
        );
    }
}

/// The lost operations fill the window. If only the timer retransmitted them, new ones would have to wait.
#[test]
fn what_an_outage_has_lost_is_retransmitted_when_it_ends() {
    for access in [Put, Get] {
        let mut traffic = Traffic::new(Conditions { value_bytes: 5000, loss_percent: 100, ..FAST }, |_| {});
        assert!(traffic.offer(access, 20, 4 * SECOND).is_empty());
        traffic.conditions.loss_percent = 0;
        let answers = traffic.offer(access, 0, SECOND / 2);
        // A few were last retransmitted within the allowance, and wait for the timer.
        assert!(answers.len() >= 75, "{access:?}: {} of 80", answers.len());
        assert_eq!(failures(&answers), 0, "{access:?}");
    }
}

/// A write waits for four fsyncs, so it takes most of its timeout even without any queue.
#[test]
fn slow_disks_do_not_throttle_a_steady_load() {
    let conditions = Conditions { value_bytes: 5000, sync: 700 * MILLISECOND, ..FAST };
    let answers = Traffic::new(conditions, |_| {}).finish(Put, 30, 20 * SECOND);
    assert!(slowest(&answers) > 2 * SECOND);
    assert_eq!(failures(&answers), 0);
}

/// Each write takes almost its whole timeout, so any wait in a queue would make it fail.
#[test]
fn a_load_that_times_nothing_out_is_never_queued() {
    let conditions = Conditions { value_bytes: 5000, sync: 1200 * MILLISECOND, ..FAST };
    let answers = Traffic::new(conditions, |_| {}).finish(Put, 30, 25 * SECOND);
    assert!(slowest(&answers) > 4 * SECOND, "{:?}", slowest(&answers));
    assert_eq!(failures(&answers), 0);
}

#[test]
fn writes_without_a_quorum_do_not_hold_up_reads() {
    let mut traffic = Traffic::new(THIN, |config| {
        config.quorums.write = 3;
        config.quorums.consistency = Consistency::Regular;
    });
    traffic.cluster.network.cut_off = vec![C];
    let answers = traffic.offer(Put, 5, 8 * SECOND);
    assert!(!answers.is_empty() && failures(&answers) == answers.len());
    traffic.request(Get);
    let answers = traffic.offer(Get, 0, SECOND / 2);
    assert_eq!(answers.len() - failures(&answers), 1);
}

#[test]
fn an_idle_member_forgets_the_overload() {
    let mut traffic = Traffic::new(THIN, |_| {});
    assert!(failures(&traffic.finish(Put, 4 * CAPACITY, 6 * SECOND)) > 0);
    assert!(traffic.cluster.node(A).timers().is_empty());
    let before = traffic.cluster.network.len();
    (0..100).for_each(|_| traffic.request(Put));
    assert_eq!(traffic.cluster.network.len() - before, 2 * 100, "each write starts immediately");
}

fn failures(answers: &[Answer]) -> usize {
    answers.iter().filter(|answer| answer.result.is_err()).count()
}

fn slowest(answers: &[Answer]) -> Duration {
    answers.iter().map(|answer| answer.latency).max().unwrap()
}
