//! Runs sagas of three steps on a real store, and prints one line of JSON. See the script `run`.
//!
//! Each client awaits one saga after the other. Three empty steps pass a result on. DBOS runs in one Python
//! process. The three replicas share one process and one disk.
//!
//! In the mode `hung`, orders call two services, the warehouse and the bank. A third one, the mail server, never answers the
//! newsletters that were started before them.

mod retention;

use std::error::Error;
use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate::driver::sagas::{Failure, Filter, Saga, Sagas, Setup, Status, Step};
use quorate::id::{ClusterId, NodeId};

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

const USAGE: &str = "usage: durable-sagas async|blocking|hung|replicated DIR CLIENTS SECONDS, or waiting DIR SAGAS, \
                     or retention SECONDS SAGAS_A_SECOND";
/// Far more than the calls that a node makes at once.
const NEWSLETTERS: u64 = 1000;

fn main() -> Outcome<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    match &args[..] {
        [mode, dir, sagas] if mode == "waiting" => waiting(Path::new(dir), sagas.parse()?),
        [mode, seconds, rate] if mode == "retention" => retention::run(seconds.parse()?, rate.parse()?),
        [mode, dir, clients, seconds] => runtime.block_on(rate(
            mode,
            Path::new(dir),
            clients.parse()?,
            Duration::try_from_secs_f64(seconds.parse()?)?,
        )),
        _ => Err(USAGE.into()),
    }
}

fn reserve(step: Step<u64>) -> Result<u64, Failure> {
    Ok(step.input + 1)
}

fn charge(step: Step<u64>) -> Result<u64, Failure> {
    Ok(step.result::<u64>("reserve")? + 1)
}

fn ship(step: Step<u64>) -> Result<u64, Failure> {
    Ok(step.result::<u64>("charge")? + 1)
}

/// Each client runs one saga after the other, and verifies its result.
async fn rate(mode: &str, dir: &Path, clients: u64, window: Duration) -> Outcome<()> {
    let saga = Saga::new("order");
    let saga = match mode {
        "blocking" => {
            let saga = saga.blocking_step("reserve", reserve, |_, _| Ok(()));
            saga.blocking_pivot("charge", charge).blocking_retriable("ship", ship)
        }
        "async" | "hung" | "replicated" => {
            let saga = saga.step("reserve", |step| async { reserve(step) }, |_, _| async { Ok(()) });
            saga.pivot("charge", |step| async { charge(step) }).retriable("ship", |step| async { ship(step) })
        }
        _ => return Err(USAGE.into()),
    };
    let nodes = match mode {
        "replicated" => replicas(&saga, dir)?,
        "hung" => vec![beside_a_hung_service(&saga, dir).await?],
        _ => vec![Setup::new().with(&saga).open(dir)?],
    };
    let (sagas, begun) = (leader(&nodes)?, Instant::now());
    let client = |client| {
        let (sagas, saga) = (sagas.clone(), saga.clone());
        tokio::spawn(async move {
            let mut times = Vec::new();
            while begun.elapsed() < window {
                let (started, input) = (Instant::now(), times.len() as u64);
                let report = sagas.run(&saga, &format!("order-{client}-{input}"), &input).await?;
                assert_eq!(report.result::<u64>("ship")?, input + 3);
                times.push(started.elapsed().as_secs_f64() * 1e3);
            }
            Outcome::Ok(times)
        })
    };
    let mut times = Vec::new();
    for task in (0..clients).map(client).collect::<Vec<_>>() {
        times.extend(task.await??);
    }
    let rate = times.len() as f64 / begun.elapsed().as_secs_f64();
    times.sort_by(f64::total_cmp);
    let percentile = |share: usize| times.get(times.len() * share / 100).ok_or("no saga has run");
    println!(r#"{{"rate": {rate}, "p50": {}, "p99": {}}}"#, percentile(50)?, percentile(99)?);
    if nodes.len() > 1 {
        let stopped = Instant::now();
        sagas.shutdown();
        leader(&nodes)?.run(&saga, "after", &0).await?;
        eprintln!("a new leader with {} sagas took {:.1?}", times.len(), stopped.elapsed());
    }
    Ok(())
}

async fn beside_a_hung_service(saga: &Saga<u64>, dir: &Path) -> Outcome<Sagas> {
    let newsletter = Saga::new("newsletter").pivot("send", |_| std::future::pending::<Result<(), Failure>>());
    let sagas = Setup::new().with(saga).with(&newsletter).open(dir)?;
    let start = |number| sagas.start(&newsletter, &format!("newsletter-{number}"), &number);
    for reply in (0..NEWSLETTERS).map(start).collect::<Vec<_>>() {
        reply.await?;
    }
    Ok(sagas)
}

/// Three nodes in this process, on loopback.
fn replicas(saga: &Saga<u64>, dir: &Path) -> Outcome<Vec<Sagas>> {
    let listeners = (0..3).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    let addresses = listeners.iter().map(TcpListener::local_addr).collect::<Result<Vec<_>, _>>()?;
    let open = |(me, listener): (NodeId, _)| {
        let nodes = (1..).map(NodeId).zip(addresses.iter().copied());
        let (mut setup, dir) =
            (Setup::new().with(saga).replicated(ClusterId(1), me, nodes), dir.join(me.to_string()));
        setup.options.listener = Some(listener);
        setup.create(&dir)?;
        Ok(setup.open(dir)?)
    };
    (1..).map(NodeId).zip(listeners).map(open).collect()
}

fn leader(nodes: &[Sagas]) -> Outcome<&Sagas> {
    for sagas in nodes.iter().cycle().take(3000) {
        if sagas.leader() == Some(sagas.health().node) && sagas.list(Filter::All, None, 0).wait().is_ok() {
            return Ok(sagas);
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    Err("no leader was elected".into())
}

/// Opens the store, and starts sagas until `count` wait for a signal behind their first step. A second run only recovers them.
fn waiting(dir: &Path, count: u64) -> Outcome<()> {
    let saga = Saga::new("order").blocking_step("reserve", reserve, |_, _| Ok(()));
    let saga = saga.signal::<bool>("approval", Duration::from_secs(86_400));
    let saga = saga.blocking_pivot("charge", charge).blocking_retriable("ship", ship);
    let begun = Instant::now();
    let sagas = Setup::new().with(&saga).open(dir)?;
    let key = |number: u64| format!("{number:036}");
    let is_new = sagas.list(Filter::All, None, 1).wait()?.is_empty();
    let opened = begun.elapsed().as_secs_f64();
    for first in (0..count).step_by(1000) {
        let numbers = first..count.min(first + 1000);
        if is_new {
            let replies: Vec<_> =
                numbers.clone().map(|number| sagas.start(&saga, &key(number), &number)).collect();
            replies.into_iter().try_for_each(|reply| reply.wait().map(drop))?;
        }
        for (number, reply) in numbers.map(|number| (number, sagas.get(&key(number)))).collect::<Vec<_>>() {
            let mut report = reply.wait()?;
            while report.result::<u64>("reserve").is_err() {
                report = sagas.get(&key(number)).wait()?;
            }
            assert_eq!(report.status(), Status::Running);
        }
    }
    let status = std::fs::read_to_string("/proc/self/status")?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
    println!(r#"{{"peak_kib": {}, "open_seconds": {opened}}}"#, peak.ok_or("no VmHWM")?);
    sagas.shutdown();
    Ok(sagas.join()?)
}
