//! Writes that arrive at fixed times, whatever has become of the earlier ones, for services and for shards.

use std::future::poll_fn;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate::testing::simulation::{Daemon, Fault, Sim, SimNode};

const SECOND: Duration = Duration::from_secs(1);
/// A write begins up to this much after its time.
const STEP: Duration = Duration::from_millis(40);

/// A finished write. Its times count from the start of the load.
#[derive(Debug)]
pub struct Arrival {
    pub began: Duration,
    pub ended: Duration,
    pub is_ok: bool,
}

/// The times of `per_second` evenly spaced arrivals in each of these `seconds`.
pub fn evenly(per_second: u32, seconds: Range<u32>) -> Vec<Duration> {
    (seconds.start * per_second..seconds.end * per_second).map(|at| SECOND * at / per_second).collect()
}

/// Calls `write` at each of the sorted `times`, at the `nodes` in turn, and waits for all results.
pub async fn offer<H: Daemon, F, T, E>(
    sim: Sim,
    nodes: &[SimNode<H>],
    times: &[Duration],
    write: fn(&H) -> F,
) -> Vec<Arrival>
where
    F: Future<Output = Result<T, E>>,
{
    let start = sim.now();
    let callers = async |node: &H, first: usize| {
        let mut open: Vec<(Duration, Pin<Box<F>>)> = Vec::new();
        let mut arrivals = Vec::new();
        let mut collect = |open: &mut Vec<(Duration, Pin<Box<F>>)>, cx: &mut Context<'_>| {
            open.retain_mut(|(began, reply)| {
                let Poll::Ready(result) = reply.as_mut().poll(cx) else { return true };
                arrivals.push(Arrival { began: *began, ended: sim.now() - start, is_ok: result.is_ok() });
                false
            });
            if open.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        };
        for &began in times.iter().skip(first).step_by(nodes.len()) {
            // In steps, because thousands of writes may be open, and each wake-up polls them all.
            while start + began > sim.now() {
                let step_end = sim.now() + STEP;
                sim.timeout(STEP, poll_fn(|cx| collect(&mut open, cx))).await;
                sim.sleep(step_end.saturating_sub(sim.now())).await;
            }
            open.push((began, Box::pin(write(node))));
        }
        poll_fn(|cx| collect(&mut open, cx)).await;
        arrivals
    };
    let at_node = async |at: usize| nodes[at].call(async |node| callers(node, at).await).await.unwrap();
    sim.concurrently(nodes.len(), at_node).await.into_iter().flatten().collect()
}

/// The successes per second that have ended in these `seconds`.
pub fn goodput(arrivals: &[Arrival], seconds: Range<u32>) -> f64 {
    let period = SECOND * seconds.start..SECOND * seconds.end;
    let successes = arrivals.iter().filter(|arrival| arrival.is_ok && period.contains(&arrival.ended));
    successes.count() as f64 / seconds.len() as f64
}

/// A long round trip and slow fsyncs are no overload, so a burst must take no longer than a few single writes.
pub async fn assert_latency_limits_no_burst<H: Daemon, F, T, E>(
    sim: Sim,
    nodes: &[SimNode<H>],
    write: fn(&H) -> F,
) where
    F: Future<Output = Result<T, E>>,
{
    let assert_burst_takes = async |limit: Duration| {
        let arrivals = offer(sim, &nodes[..1], &[Duration::ZERO; 500], write).await;
        let late = arrivals.iter().find(|arrival| !arrival.is_ok || arrival.ended > limit);
        assert!(late.is_none(), "{late:?}");
    };
    offer(sim, nodes, &vec![Duration::ZERO; nodes.len()], write).await;
    sim.set_links(Duration::from_millis(160), None);
    sim.sleep(2 * SECOND).await;
    assert_burst_takes(SECOND).await;

    sim.set_links(Duration::ZERO, None);
    for node in nodes {
        sim.inject(Fault::SlowDisk(node.host(), Duration::from_millis(600)));
    }
    assert_burst_takes(3 * SECOND).await;
    let steady = offer(sim, nodes, &evenly(90, 0..8), write).await;
    assert!(steady.iter().all(|arrival| arrival.is_ok));
    sim.heal_all();
}
