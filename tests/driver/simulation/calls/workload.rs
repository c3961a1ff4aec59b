//! Three nodes call each other under random faults.
//!
//! A call runs at most once, receives its own answer, and ends by its deadline. After `NotRun` it never runs. No handler outlives its
//! call for long, and no failed call retains a place.

use std::future::pending;
use std::panic::resume_unwind;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate::driver::rpc::CallError::{self, MayHaveRun, NotRun};
use quorate::driver::rpc::{Call, Cause, Incoming, Method, Rpc, Setup};
use quorate::id::NodeId;
use quorate::testing::simulation::{Boot, Sim, SimNodes, Simulation};
use serde::{Deserialize, Serialize};

const NODES: usize = 3;
const CLIENTS: usize = 4;
const MAX_BURST: u64 = 6;
/// Random faults seldom stop a node with open calls, so the clients do that too.
const CALLS_PER_STOP: u64 = 200;
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_WORK: Duration = Duration::from_millis(500);
const TIMEOUTS: [Duration; 3] =
    [Duration::from_millis(20), Duration::from_millis(500), Duration::from_secs(4)];
/// A call ends within these waits after its deadline. There are several, because a pause of the process can use up one.
const GRACE: [Duration; 5] = [Duration::from_millis(10); 5];
/// After this time without faults, all connections are open and all deadlines have passed.
const RECOVERY: Duration = Duration::from_secs(8);

/// Both answer with the number of their job.
const ASYNCHRONOUS: Method<Job, usize> = Method::new("asynchronous");
const BLOCKING: Method<Job, usize> = Method::new("blocking");

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn a_call_runs_at_most_once() {
    let paths = [
        "answered",
        "not run: caller busy",
        "not run: callee busy",
        "not run: timed out",
        "not run: stopped",
        "may have run: cancelled",
        "may have run: panicked",
        "may have run: session lost",
        "may have run: stopped",
        "may have run: timed out",
    ];
    Simulation::new(0..24).must_reach(paths).run(async |sim| {
        crate::sites::draw_links(sim);
        let ledger = Ledger { sim, jobs: Arc::default() };
        let served = ledger.clone();
        let nodes = sim.nodes(NODES, move |boot| Ok(setup(boot, &served).start()?));
        sim.with_faults(sim.concurrently(CLIENTS, async |_| {
            while sim.faults_continue() {
                let size = 1 + usize::try_from(sim.random(0..MAX_BURST)).unwrap();
                let burst =
                    async |rpc: &Rpc| sim.concurrently(size, async |_| call(&ledger, rpc).await).await;
                _ = nodes.any().call(burst).await;
                sim.delay(LONGEST_PAUSE).await;
            }
        }))
        .await;
        sim.sleep(RECOVERY).await;
        for (number, job) in ledger.jobs().iter().enumerate() {
            assert_ne!(job.stage, Stage::Running, "the handler of job {number} was never dropped");
        }
        check_recovery(&ledger, &nodes).await;
    });
}

fn setup(boot: &Boot, ledger: &Ledger) -> Setup {
    let sim = boot.sim();
    let mut setup = Setup::among(boot.cluster(), boot.me(), boot.members());
    boot.vary_limits(&mut setup.options.limits);
    let config = &mut setup.config;
    config.max_calls = sim.vary("max_calls", config.max_calls, &[2, 4]);
    // One of these places is reserved for other callers.
    config.max_running = sim.vary("max_running", config.max_running, &[3, 4]);
    config.session_timeout =
        sim.vary("session_timeout", config.session_timeout, &[2 * config.retry_interval]);
    let asynchronous = ledger.clone();
    let blocking = ledger.clone();
    setup
        .serve(ASYNCHRONOUS, move |job, incoming| handle(asynchronous.clone(), job, incoming))
        .serve_blocking(BLOCKING, move |job, incoming| sim.block_on(handle(blocking.clone(), job, incoming)))
}

/// Makes one random call. Returns `None` if it has dropped the call.
async fn call(ledger: &Ledger, rpc: &Rpc) -> Option<Result<usize, CallError>> {
    let sim = ledger.sim;
    let (method, task) = match sim.random(0..12) {
        0 => (ASYNCHRONOUS, Task::Hang),
        1 => (sim.pick(&[ASYNCHRONOUS, BLOCKING]), Task::Panic),
        2 | 3 => (sim.pick(&[ASYNCHRONOUS, BLOCKING]), Task::Forward),
        4 | 5 => (BLOCKING, Task::Work),
        _ => (ASYNCHRONOUS, Task::Work),
    };
    let job = ledger.add(task, any_node(sim), sim.pick(&TIMEOUTS));
    let began = sim.now();
    let mut call = rpc.call(job.callee, method, &job, job.timeout);
    if sim.one_in(CALLS_PER_STOP) {
        rpc.shutdown();
    }
    match sim.random(0..10) {
        0 => {
            sim.delay(LONGEST_WORK).await;
            return None;
        }
        1 => {
            sim.delay(job.timeout).await;
            call.cancel();
        }
        _ => {}
    }
    let result = by_deadline(sim, &job, call).await;
    if result.is_err_and(|error| error.cause() == Cause::TimedOut) {
        // Clocks drift by far less than a tenth.
        assert!(sim.now() - began > job.timeout * 9 / 10, "{job:?} has timed out early");
    }
    ledger.judge(&job, result);
    Some(result)
}

async fn by_deadline(sim: Sim, job: &Job, mut call: Call<usize>) -> Result<usize, CallError> {
    for wait in [job.timeout].into_iter().chain(GRACE) {
        if let Some(result) = sim.timeout(wait, &mut call).await {
            return result;
        }
    }
    panic!("{job:?} has outlasted its deadline");
}

async fn handle(ledger: Ledger, job: Job, incoming: Incoming) -> usize {
    let sim = ledger.sim;
    assert_eq!(sim.host(), job.callee.into(), "{job:?} runs at another node");
    assert!(incoming.time_left() <= job.timeout, "{job:?} has gained time");
    let _running = ledger.begin(&job);
    sim.delay(LONGEST_WORK).await;
    match job.task {
        Task::Work => {}
        Task::Hang => pending().await,
        // Unlike `panic!`, this does not fail the run.
        Task::Panic => resume_unwind(Box::new("on purpose")),
        Task::Forward => {
            let nested = ledger.add(Task::Work, any_node(sim), incoming.time_left());
            let call = incoming.call(nested.callee, ASYNCHRONOUS, &nested);
            ledger.judge(&nested, by_deadline(sim, &nested, call).await);
        }
    }
    job.number
}

/// Each node is healthy, and can fill the smallest limits at each callee.
async fn check_recovery(ledger: &Ledger, nodes: &SimNodes<Rpc>) {
    for caller in nodes.all() {
        for callee in nodes.all() {
            let jobs = [(); 2].map(|()| ledger.add(Task::Work, callee.id(), RECOVERY));
            let both = async |rpc: &Rpc| {
                let [first, second] = jobs.map(|job| rpc.call(job.callee, ASYNCHRONOUS, &job, job.timeout));
                [first.await, second.await]
            };
            assert_eq!(caller.call(both).await, Ok(jobs.map(|job| Ok(job.number))), "after the faults");
        }
        let health = caller.call(async |rpc| rpc.health()).await.unwrap();
        let connected = health.peers.iter().filter(|peer| peer.is_connected).count();
        assert!(health.is_running() && connected == NODES - 1, "{health}");
    }
}

fn any_node(sim: Sim) -> NodeId {
    NodeId(1 + sim.random(0..NODES as u64))
}

/// The request of one call.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Job {
    number: usize,
    task: Task,
    callee: NodeId,
    timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Task {
    Work,
    Hang,
    Panic,
    /// Makes a nested call.
    Forward,
}

/// What has really happened to each job, by its number.
#[derive(Clone)]
struct Ledger {
    sim: Sim,
    jobs: Arc<Mutex<Vec<Entry>>>,
}

struct Entry {
    stage: Stage,
    is_told_not_run: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    NotBegun,
    Running,
    Ended,
}

impl Ledger {
    fn jobs(&self) -> MutexGuard<'_, Vec<Entry>> {
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, task: Task, callee: NodeId, timeout: Duration) -> Job {
        let mut jobs = self.jobs();
        jobs.push(Entry { stage: Stage::NotBegun, is_told_not_run: false });
        Job { number: jobs.len() - 1, task, callee, timeout }
    }

    fn begin(&self, job: &Job) -> Running<'_> {
        let entry = &mut self.jobs()[job.number];
        assert!(entry.stage == Stage::NotBegun, "a call runs twice: {job:?}");
        assert!(!entry.is_told_not_run, "a call runs after NotRun: {job:?}");
        entry.stage = Stage::Running;
        Running { ledger: self, number: job.number }
    }

    /// Compares what the caller is told with what has happened.
    fn judge(&self, job: &Job, result: Result<usize, CallError>) {
        let entry = &mut self.jobs()[job.number];
        match result {
            Ok(number) => assert!(number == job.number, "the answer to job {number} reaches {job:?}"),
            Err(NotRun(cause)) => {
                assert!(entry.stage == Stage::NotBegun, "NotRun({cause:?}), but it has run: {job:?}");
                entry.is_told_not_run = true;
            }
            Err(MayHaveRun(_)) => {}
        }
        self.sim.count(match result {
            Ok(_) => "answered",
            Err(NotRun(Cause::CallerBusy)) => "not run: caller busy",
            Err(NotRun(Cause::CalleeBusy)) => "not run: callee busy",
            Err(NotRun(Cause::Cancelled)) => "not run: cancelled",
            Err(NotRun(Cause::Stopped)) => "not run: stopped",
            Err(NotRun(Cause::TimedOut)) => "not run: timed out",
            Err(MayHaveRun(Cause::Cancelled)) => "may have run: cancelled",
            Err(MayHaveRun(Cause::Panicked)) if job.task == Task::Panic => "may have run: panicked",
            Err(MayHaveRun(Cause::SessionLost)) => "may have run: session lost",
            Err(MayHaveRun(Cause::Stopped)) => "may have run: stopped",
            Err(MayHaveRun(Cause::TimedOut)) => "may have run: timed out",
            Err(error) => panic!("{error:?} has no reason: {job:?}"),
        });
    }
}

/// A handler that has not returned, panicked or been dropped.
struct Running<'a> {
    ledger: &'a Ledger,
    number: usize,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.ledger.jobs()[self.number].stage = Stage::Ended;
    }
}
