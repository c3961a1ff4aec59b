//! Each occurrence of a job runs until it is finished, and never afterwards.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use quorate::coordination::jobs::{Job, JobError, Schedule};
use quorate::coordination::keyspace::KeyspaceLimits;
use quorate::coordination::{FencingToken, LeaseTerms, RecipeError, UnixMillis};
use quorate::driver::coordination::KeyspaceNode;
use quorate::replicated::Error;
use quorate::testing::simulation::{Fault, Sim, Simulation};

use super::fixture::{
    MOMENT, NODES, PATIENCE, SECOND, assert_margins, by_role, cluster, in_time, on_one_node,
};

const INTERVAL: Duration = Duration::from_secs(2);
const TTL: Duration = Duration::from_secs(1);
const OVERRUN: &str = "job: a run outlasts the next occurrence";

#[derive(Clone, Copy, Debug)]
struct Attempt {
    due: UnixMillis,
    number: u32,
    /// `None` if the outcome is unknown.
    is_finished: Option<bool>,
}

fn periodic() -> Job {
    let mut job = Job::new("report", Schedule::every(INTERVAL).unwrap()).unwrap();
    job.catch_up = 10 * PATIENCE;
    job
}

fn overdue() -> Job {
    Job::new("report", Schedule::once(UnixMillis(1))).unwrap()
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_of_jobs() {
    Simulation::new(0..16).must_reach(["job: repeated", "job: superseded", OVERRUN]).run(async |sim| {
        let nodes = cluster(sim).await;
        let attempts = RefCell::default();
        let client = async |at: usize| {
            while nodes.all()[at].call(async |node| run_job(sim, node, &attempts).await).await != Ok(Ok(())) {
                sim.delay(SECOND).await;
            }
        };
        in_time(sim, "each runner works again", sim.with_faults(sim.concurrently(NODES, client))).await;
        assert_margins(sim, &nodes).await;

        let attempts: Vec<_> = attempts.take().into_values().collect();
        for (earlier, later) in attempts.iter().zip(&attempts[1..]) {
            if later.due == earlier.due {
                sim.count("job: repeated");
                assert!(earlier.is_finished != Some(true), "a finished occurrence runs again: {later:?}");
                assert!(later.number > earlier.number, "{later:?} follows {earlier:?}");
            } else {
                assert!(earlier.is_finished != Some(false), "an occurrence is abandoned: {earlier:?}");
                assert_eq!(later.due, earlier.due.after(INTERVAL), "an occurrence is skipped");
            }
        }
    });
}

/// Runs occurrences until it has finished one after the faults.
async fn run_job(
    sim: Sim,
    node: &KeyspaceNode,
    attempts: &RefCell<BTreeMap<FencingToken, Attempt>>,
) -> Result<(), JobError> {
    let runner = node.job(periodic()).await?.with_terms(LeaseTerms::new(TTL));
    loop {
        let run = runner.next_run().await?.expect("the job has no end");
        let token = run.guard().token();
        let attempt =
            Attempt { due: run.occurrence().due, number: run.occurrence().attempt, is_finished: None };
        let record = |is_finished| attempts.borrow_mut().insert(token, Attempt { is_finished, ..attempt });
        assert!(record(Some(false)).is_none(), "two runs have {token:?}");
        if sim.faults_continue() {
            sim.sleep(if sim.one_in(10) { INTERVAL } else { TTL }).await;
            if sim.one_in(10) {
                continue;
            }
            // An operator deposes the runner.
            if sim.one_in(10) {
                _ = node.delete(run.guard().key()).await;
            }
        }
        record(None);
        let result = run.finish().await;
        record(match &result {
            Ok(()) => Some(true),
            Err(JobError::Keyspace(RecipeError::Unavailable(Error::Unknown(_)))) => None,
            Err(_) => Some(false),
        });
        match result {
            Ok(()) if !sim.faults_continue() => return Ok(()),
            Err(JobError::Superseded) => sim.count("job: superseded"),
            _ => {}
        }
    }
}

#[test]
fn three_runners_finish_each_occurrence_once() {
    const RUNS: usize = 6;
    crate::scenario(0..2).run(async |sim| {
        let nodes = by_role(sim, &sim.keyspace(NODES)).await;
        let runs = RefCell::new(Vec::new());
        let work = async |node: &KeyspaceNode| {
            let runner = node.job(periodic()).await.unwrap();
            while let Some(run) = runner.next_run().await.unwrap() {
                let due = run.occurrence().due;
                let now =
                    UnixMillis(0).after(sim.wall_clock().duration_since(SystemTime::UNIX_EPOCH).unwrap());
                assert!((due..due.after(MOMENT)).contains(&now), "{due:?} runs at {now:?}");
                assert_eq!(run.occurrence().attempt, 1);
                runs.borrow_mut().push((due, run.guard().token()));
                run.finish().await.unwrap();
                if runs.borrow().len() == RUNS {
                    assert_eq!(node.remove_job("report").await, Ok(true));
                }
            }
        };
        sim.concurrently(NODES, async |at| nodes[at].call(&work).await.unwrap()).await;
        let runs = runs.take();
        assert_eq!(runs.len(), RUNS);
        assert!(runs.is_sorted_by(|run, next| next.0 == run.0.after(INTERVAL) && next.1 > run.1), "{runs:?}");
    });
}

#[test]
fn a_deposed_runner_cannot_finish() {
    on_one_node(async |_, node| {
        let runner = node.job(overdue()).await.unwrap();
        let first = runner.next_run().await.unwrap().unwrap();
        let token = first.guard().token();
        node.delete(first.guard().key()).await.unwrap();
        assert_eq!(first.finish().await, Err(JobError::Superseded));

        let second = runner.next_run().await.unwrap().unwrap();
        assert_eq!(second.occurrence().attempt, 2);
        assert!(second.guard().token() > token);
        second.finish().await.unwrap();
        assert!(runner.next_run().await.unwrap().is_none());
    });
}

#[test]
fn another_node_repeats_the_run_of_a_stopped_one() {
    crate::scenario(0..2).run(async |sim| {
        let [leader, follower, _] = by_role(sim, &sim.keyspace(NODES)).await;
        let abandon = async |node: &KeyspaceNode| {
            let runner = node.job(overdue()).await.unwrap().with_terms(LeaseTerms::new(TTL));
            let run = runner.next_run().await.unwrap().unwrap();
            node.service().shutdown_now();
            node.join_async().await.unwrap();
            assert!(matches!(runner.next_run().await, Err(JobError::Keyspace(_))));
            run.guard().token()
        };
        let token = leader.call(abandon).await.unwrap();
        leader.destroy();
        let repeat = async |node: &KeyspaceNode| {
            let run = node.job(overdue()).await.unwrap().next_run().await.unwrap().unwrap();
            assert_eq!((run.occurrence().due, run.occurrence().attempt), (UnixMillis(1), 2));
            assert!(run.guard().token() > token);
            run.finish().await.unwrap();
        };
        follower.call(repeat).await.unwrap();
    });
}

#[test]
fn a_claim_confirmed_after_its_lease_starts_no_run() {
    crate::scenario(0..2).run(async |sim| {
        let [leader, follower, _] = by_role(sim, &sim.keyspace(NODES)).await;
        let host = follower.host();
        // The runner is paused between the commit of its claim and the reply.
        let pause_at_claim = leader.call(async |node| {
            node.job(overdue()).await.unwrap();
            let mut claims = node.watch(overdue().key()).await.unwrap();
            drop(sim.spawn(async move {
                claims.next().await.unwrap();
                sim.inject(Fault::Pause(host));
                sim.sleep(2 * TTL).await;
                sim.heal_all();
            }));
        });
        pause_at_claim.await.unwrap();
        sim.inject(Fault::SlowNetwork(host, MOMENT / 10));
        let script = follower.call(async |node| {
            let runner = node.job(overdue()).await.unwrap().with_terms(LeaseTerms::new(TTL));
            let run = runner.next_run().await.unwrap().unwrap();
            assert!(run.guard().is_valid(), "a run begins without its lock");
            assert_eq!(run.occurrence().attempt, 2);
        });
        script.await.unwrap();
    });
}

#[test]
fn a_runner_waits_while_the_keyspace_is_full() {
    on_one_node(async |sim, node| {
        let runner = node.job(overdue()).await.unwrap();
        let mut limits = KeyspaceLimits::default();
        limits.max_bytes = 2000;
        node.set_limits(limits).await.unwrap();
        let mut junk = 0;
        while node.put(format!("junk/{junk}"), "x").await.is_ok() {
            junk += 1;
        }
        let mut next = runner.next_run();
        let early = sim.timeout(3 * SECOND, &mut next).await;
        assert!(early.is_none(), "{early:?}");
        node.set_limits(KeyspaceLimits::default()).await.unwrap();
        next.await.unwrap().unwrap().finish().await.unwrap();
    });
}

/// The loop of the guide drops a run that takes too long.
#[test]
fn a_hung_run_holds_its_job_until_it_is_dropped() {
    on_one_node(async |sim, node| {
        let runner = node.job(overdue()).await.unwrap();
        let hung = runner.next_run().await.unwrap().unwrap();
        let mut next = runner.next_run();
        assert!(sim.timeout(15 * SECOND, &mut next).await.is_none(), "the lock of a run has expired");
        drop(hung);
        assert_eq!(next.await.unwrap().unwrap().occurrence().attempt, 2);
    });
}

/// The job first has to catch up, so the occurrence that follows each run is already due when it begins.
#[test]
fn only_a_run_that_outlasts_an_occurrence_is_reported() {
    let reports = |work: Duration| {
        let summary = crate::scenario(0..1).repeat_first(0).run(async move |sim| {
            let script = async |node: &KeyspaceNode| {
                let runner = node.job(periodic()).await.unwrap();
                let first = runner.next_run().await.unwrap().unwrap();
                first.finish().await.unwrap();
                sim.sleep(3 * INTERVAL).await;
                drop(runner.next_run().await.unwrap().unwrap());
                let run = runner.next_run().await.unwrap().unwrap();
                sim.sleep(work).await;
                run.finish().await.unwrap();
                sim.sleep(2 * INTERVAL).await;
            };
            sim.keyspace(1).any().call(script).await.unwrap();
        });
        summary.count(OVERRUN)
    };
    assert_eq!(reports(INTERVAL / 10), 0);
    assert_eq!(reports(3 * INTERVAL), 1);
}
