//! Scheduled jobs: the pure rules, the stored record, and runners on real nodes.

use std::sync::mpsc;
use std::time::Duration;

use quorate::coordination::jobs::{Job, JobError, JobState, Occurrence, Schedule};
use quorate::coordination::keyspace::{Compare, Keyspace, Outcome, Put, Revision, Txn};
use quorate::coordination::{LeaseTerms, UnixMillis};
use quorate::driver::coordination::{JobRun, JobRunner};
use quorate::raft::Index;
use quorate::replicated::StateMachine;

use crate::fixture::{Fixture, PATIENCE};

const MINUTE: Duration = Duration::from_secs(60);

const fn minute(number: u64) -> UnixMillis {
    UnixMillis(number * 60_000)
}

fn every(interval: Duration) -> Job {
    Job::new("j", Schedule::every(interval).unwrap()).unwrap()
}

/// A keyspace with one job, and a runner that never loses its lock.
#[derive(Default)]
struct Calendar(Keyspace);

impl Calendar {
    fn write(&mut self, txn: Txn) -> Option<Revision> {
        let Ok(Outcome::Txn(outcome)) = self.0.apply(Index(1), txn.into()) else { panic!("refused") };
        outcome.succeeded.then_some(outcome.revision)
    }

    /// Whether it has changed the job.
    fn declare(&mut self, job: &Job, now: UnixMillis) -> bool {
        let txn = job.declare(self.0.get(job.key().as_bytes()), now).unwrap();
        txn.and_then(|txn| self.write(txn)).is_some()
    }

    fn poll(&self, job: &Job, now: UnixMillis) -> Result<JobState, JobError> {
        job.poll(self.0.get(job.key().as_bytes()), now)
    }

    fn claim(&mut self, job: &Job, now: UnixMillis) -> Option<(Occurrence, Revision)> {
        let JobState::Due(run) = self.poll(job, now).unwrap() else { return None };
        self.write(run.claim(Compare::absent("lock"))).map(|claimed| (run, claimed))
    }

    /// Runs all that is due, and returns the minutes of those occurrences.
    fn run(&mut self, job: &Job, now: UnixMillis) -> Vec<u64> {
        let mut next = || {
            let (run, claimed) = self.claim(job, now)?;
            self.write(run.finish(claimed, Compare::absent("lock"))).map(|_| run.due.0 / 60_000)
        };
        std::iter::from_fn(&mut next).collect()
    }
}

#[test]
fn one_run_stands_for_missed_ones_beyond_catch_up() {
    for (catch_up, runs) in [(0, vec![1]), (3, vec![1, 8, 9, 10]), (99, (1..=10).collect())] {
        let (mut calendar, mut job) = (Calendar::default(), every(MINUTE));
        job.catch_up = MINUTE * catch_up;
        calendar.declare(&job, minute(0));
        assert_eq!(calendar.run(&job, minute(10)), runs);
        assert_eq!(calendar.poll(&job, minute(2)), Ok(JobState::Waiting(minute(11))), "the clock went back");
    }
}

#[test]
fn a_new_declaration_neither_postpones_nor_repeats() {
    let (mut calendar, job) = (Calendar::default(), Job::new("j", Schedule::once(minute(5))).unwrap());
    assert!(calendar.declare(&job, minute(9)) && !calendar.declare(&job, minute(10)));
    assert_eq!(calendar.run(&job, minute(10)), [5]);
    assert!(!calendar.declare(&job, minute(11)));
    assert_eq!(calendar.poll(&job, minute(11)), Ok(JobState::Ended));
}

#[test]
fn a_new_schedule_retains_a_begun_occurrence() {
    let (mut calendar, old, new) = (Calendar::default(), every(MINUTE), every(MINUTE * 10));
    calendar.declare(&old, minute(0));
    let (run, claimed) = calendar.claim(&old, minute(1)).unwrap();
    assert!(calendar.declare(&new, minute(1)));
    assert_eq!(calendar.write(run.finish(claimed, Compare::absent("lock"))), None);
    assert_eq!(calendar.run(&old, minute(2)), [1]);
    assert_eq!(calendar.poll(&old, minute(2)), Ok(JobState::Waiting(minute(10))));
    calendar.declare(&old, minute(3));
    assert_eq!(calendar.poll(&new, minute(3)), Ok(JobState::Waiting(minute(4))));
}

#[test]
fn failed_attempts_back_off_up_to_five_minutes() {
    let (mut calendar, job, mut now) = (Calendar::default(), every(MINUTE), minute(1));
    calendar.declare(&job, minute(0));
    for attempt in 1..40 {
        let (run, _) = calendar.claim(&job, now).unwrap();
        now = now.after(Duration::from_secs((1 << (attempt - 1)).min(300)));
        assert_eq!((run.due, run.attempt), (minute(1), attempt));
        assert_eq!(calendar.poll(&job, UnixMillis(now.0 - 1)), Ok(JobState::Waiting(now)));
    }
}

#[test]
fn wrong_clocks_and_foreign_values_are_reported() {
    let (mut calendar, job) = (Calendar::default(), every(MINUTE));
    calendar.declare(&job, minute(100));
    assert_eq!(calendar.poll(&job, minute(1)), Err(JobError::ClockBehind(MINUTE * 99)));
    assert_eq!(calendar.poll(&job, minute(600_101)), Err(JobError::ClockAhead(MINUTE * 600_000)));
    calendar.write(Txn::new().then(Put::new(job.key(), "text")));
    assert_eq!(calendar.poll(&job, minute(100)), Err(JobError::Unreadable("quorate/jobs/j".into())));
}

#[test]
fn invalid_schedules_and_names_are_refused() {
    for interval in [Duration::ZERO, Duration::from_micros(1_500)] {
        assert_eq!(Schedule::every(interval).unwrap_err().field, "interval");
    }
    for name in ["", "a/b"] {
        assert_eq!(Job::new(name, Schedule::once(minute(0))).unwrap_err().field, "name");
    }
}

#[cfg(feature = "cron")]
#[test]
fn cron_follows_the_calendar_in_utc() {
    const DAY: u64 = 24 * 60;
    // 1970-01-01 was a Thursday, and 1972 the first leap year.
    let cases = [
        ("30 2 * * MON-FRI", DAY + 150, 4 * DAY + 150),
        ("@daily", 0, DAY),
        ("0 0 29 2 *", 0, 789 * DAY),
        ("0 */5 * * * *", 7, 10),
    ];
    for (expression, now, next) in cases {
        let (mut calendar, job) =
            (Calendar::default(), Job::new("j", Schedule::cron(expression).unwrap()).unwrap());
        calendar.declare(&job, minute(now));
        assert_eq!(calendar.poll(&job, minute(now)), Ok(JobState::Waiting(minute(next))), "{expression}");
        assert_eq!(calendar.run(&job, UnixMillis(minute(next).0 + 1)), [next]);
    }
    for expression in ["", "* * *", "61 * * * *", "0 0 30 2 *", "*/0 * * * *"] {
        assert_eq!(Schedule::cron(expression).unwrap_err().field, "cron", "{expression}");
    }
}

#[test]
fn the_stored_record_is_pinned() {
    let (mut calendar, job) = (Calendar::default(), every(MINUTE));
    let line = |calendar: &Calendar| format!("{:02x?}\n", calendar.0.get(b"quorate/jobs/j").unwrap().value());
    calendar.declare(&Job::new("j", Schedule::once(minute(1))).unwrap(), minute(0));
    let once = line(&calendar);
    calendar.declare(&job, minute(0));
    calendar.run(&job, minute(1));
    calendar.claim(&job, minute(2));
    let (stored, golden) = (once + &line(&calendar), include_str!("jobs.txt"));
    assert_eq!(stored, golden[..stored.len().min(golden.len())]);
    #[cfg(feature = "cron")]
    {
        calendar.declare(&Job::new("j", Schedule::cron("@daily").unwrap()).unwrap(), minute(2));
        assert_eq!(stored + &line(&calendar), golden);
    }
}

fn next_run(runner: &JobRunner) -> Option<JobRun> {
    runner.next_run().wait_timeout(PATIENCE).unwrap().unwrap()
}

#[test]
fn three_runners_finish_each_occurrence_once() {
    let (cluster, (sender, receiver)) = (Fixture::new(3), mpsc::channel());
    let mut job = every(Duration::from_millis(100));
    job.catch_up = MINUTE * 10;
    std::thread::scope(|scope| {
        for node in &cluster.nodes {
            let (runner, sender) = (node.job(job.clone()).wait().unwrap(), sender.clone());
            scope.spawn(move || {
                while let Some(run) = next_run(&runner) {
                    assert!(run.occurrence().due <= UnixMillis::now());
                    sender
                        .send((run.occurrence().due, run.occurrence().attempt, run.guard().token()))
                        .unwrap();
                    let _superseded_by_the_removal = run.finish().wait();
                }
            });
        }
        let runs: Vec<_> = (0..6).map_while(|_| receiver.recv_timeout(PATIENCE).ok()).collect();
        assert_eq!(cluster.nodes[0].remove_job("j").wait(), Ok(true));
        // On a loaded machine a lock may expire. The occurrence then has another attempt.
        let follows = |(due, attempt, token), next| match next {
            (next_due, 1, next_token) => {
                next_due == UnixMillis::after(due, Duration::from_millis(100)) && next_token > token
            }
            (next_due, next_attempt, next_token) => {
                next_token > token && (next_due > due || next_attempt > attempt)
            }
        };
        assert!(runs.len() == 6 && runs.windows(2).all(|pair| follows(pair[0], pair[1])), "{runs:?}");
    });
}

#[test]
fn a_deposed_runner_cannot_finish() {
    let cluster = Fixture::new(1);
    let runner = cluster.nodes[0].job(Job::new("j", Schedule::once(minute(1))).unwrap()).wait().unwrap();
    let first = next_run(&runner).unwrap();
    let token = first.guard().token();
    cluster.nodes[0].delete(first.guard().key()).wait().unwrap();
    assert_eq!(first.finish().wait(), Err(JobError::Superseded));

    let second = next_run(&runner).unwrap();
    assert!(second.occurrence().attempt > 1 && second.guard().token() > token);
    second.finish().wait().unwrap();
    assert!(next_run(&runner).is_none());
}

#[test]
fn another_node_repeats_the_run_of_a_stopped_one() {
    let (cluster, job) = (Fixture::new(3), Job::new("j", Schedule::once(minute(1))).unwrap());
    let (dying, runner) =
        (cluster.leader(), |at: usize| cluster.nodes[at % 3].job(job.clone()).wait().unwrap());
    let (first, other) =
        (runner(dying).with_terms(LeaseTerms::new(Duration::from_secs(2))), runner(dying + 1));
    let abandoned = next_run(&first).unwrap();
    cluster.stop(dying);
    assert!(matches!(first.next_run().wait(), Err(JobError::Keyspace(_))));
    let repeated = next_run(&other).unwrap();
    assert!(repeated.occurrence().due == minute(1) && repeated.guard().token() > abandoned.guard().token());
    repeated.finish().wait().unwrap();
}
