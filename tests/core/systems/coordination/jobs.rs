//! Scheduled jobs: the pure rules, and the stored record.

use std::time::Duration;

use quorate::coordination::UnixMillis;
use quorate::coordination::jobs::{Job, JobError, JobState, Occurrence, Schedule};
use quorate::coordination::keyspace::{Compare, Delete, Keyspace, Outcome, Put, Revision, Txn};
use quorate::raft::Index;
use quorate::replicated::StateMachine;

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
fn only_the_same_attempt_is_rescheduled() {
    let mut calendar = Calendar::default();
    let job = every(MINUTE);
    calendar.declare(&job, minute(0));
    let (run, claimed) = calendar.claim(&job, minute(1)).unwrap();
    let rescheduled = |calendar: &Calendar| run.rescheduled(claimed, calendar.0.get(job.key().as_bytes())?);
    assert_eq!(rescheduled(&calendar), None);
    calendar.declare(&every(MINUTE * 10), minute(1));
    assert_eq!(rescheduled(&calendar).unwrap().following, Some(minute(10)));
    calendar.claim(&job, minute(2)).unwrap();
    assert_eq!(rescheduled(&calendar), None, "another attempt has begun");

    calendar.write(Txn::new().then(Delete::new(job.key())));
    calendar.declare(&job, minute(0));
    calendar.claim(&job, minute(1)).unwrap();
    assert_eq!(rescheduled(&calendar), None, "another job has the same record");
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
    let mut calendar = Calendar::default();
    let mut job = every(MINUTE);
    job.max_clock_error = 60 * MINUTE;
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

#[cfg(feature = "cron")]
#[test]
fn dialects_of_cron_are_stored_in_the_strict_syntax() {
    let cases = [
        (Schedule::cron("0/5 * * * *"), "0-59/5 * * * *"),
        (Schedule::cron("1,5/15 2/6 3/7 FEB/3 *"), "1,5-59/15 2-23/6 3-31/7 FEB-12/3 *"),
        (Schedule::cron("0 0/5 * * * ? 2030/2"), "0 0-59/5 * * * ? 2030-5000/2"),
        (Schedule::crontab("0 0 1 * MON"), "0 0 1 * MON"),
        (Schedule::crontab("0 0 1 * */2"), "0 0 1 * +*/2"),
        (Schedule::quartz("0 0 0 ? * 2/2,1,3-7"), "0 0 0 ? * 1-6/2,0,2-6"),
        (Schedule::quartz("0 0 0 1 1 ? */3,/7"), "0 0 0 1 1 ? 1970-5000/3,1970-5000/7"),
        (Schedule::quartz("0 /5 1 * * ?"), "0 */5 1 * * ?"),
        (Schedule::quartz("0 0 0 ? * 6#3"), "0 0 0 ? * 5#3"),
        (Schedule::quartz("0 0 0 ? * 6L"), "0 0 0 ? * 5L"),
        (Schedule::quartz("0 0 0 ? * L"), "0 0 0 ? * 6"),
    ];
    for (schedule, strict) in cases {
        assert_eq!(schedule.unwrap(), Schedule::cron(strict).unwrap());
    }
    for expression in ["0 0 0 ? * 0", "0 0 0 ? * 8", "0 0 0 ? * 12", "0 0 * * 2", "0 60/5 0 ? * 2"] {
        assert_eq!(Schedule::quartz(expression).unwrap_err().field, "cron", "{expression}");
    }
}

#[cfg(feature = "cron")]
#[test]
fn each_dialect_of_cron_has_its_own_days() {
    // The 5th of January 1970 was a Monday.
    let cases = [
        (Schedule::cron("0 0 */2 * MON"), [3, 5]),
        (Schedule::crontab("0 0 */2 * MON"), [5, 19]),
        (Schedule::crontab("0 0 * * *"), [2, 3]),
        (Schedule::cron("0 0 0 ? * 2"), [6, 13]),
        (Schedule::quartz("0 0 0 ? * 2"), [5, 12]),
    ];
    for (schedule, dates) in cases {
        let job = Job::new("j", schedule.unwrap()).unwrap();
        let [first, second] = dates.map(|date| minute((date - 1) * 24 * 60));
        let mut calendar = Calendar::default();
        calendar.declare(&job, minute(0));
        let (run, _) = calendar.claim(&job, first).unwrap();
        assert_eq!((run.due, run.following), (first, Some(second)), "{job:?}");
    }
}

#[cfg(feature = "cron")]
#[test]
fn a_new_job_needs_a_date_in_the_future() {
    let job = Job::new("j", Schedule::cron("0 1 0 1 1 * 1970").unwrap()).unwrap();
    assert!(job.declare(None, minute(2)).unwrap_err().to_string().contains("check the year"));

    let mut calendar = Calendar::default();
    calendar.declare(&job, minute(0));
    assert_eq!(calendar.run(&job, minute(1)), [1]);
    assert!(!calendar.declare(&job, minute(2)), "a process may restart after the last run");
}

#[test]
fn a_clock_in_another_time_zone_fails_no_other_runner() {
    let mut calendar = Calendar::default();
    let job = every(60 * MINUTE);
    calendar.declare(&job, minute(0));
    assert_eq!(calendar.run(&job, minute(14 * 60)), [60]);
    assert!(!calendar.declare(&job, minute(0)));
    assert_eq!(calendar.poll(&job, minute(0)), Ok(JobState::Waiting(minute(15 * 60))));

    calendar.run(&job, minute(27 * 60));
    assert_eq!(calendar.poll(&job, minute(0)), Err(JobError::ClockBehind(27 * 60 * MINUTE)));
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
