//! Callers who do not wait for each other, on a thin link: a steady load, a drawn burst, and the recovery while that load goes on.

use std::fmt::Debug;
use std::time::Duration;

use quorate::testing::simulation::{Daemon, Fault, Sim, SimNodes};

use crate::sites::SLOWEST;

/// The link carries 20 such commands in a second.
pub const COMMAND_BYTES: usize = 6000;
pub const OVERLOADED: &str = "burst: a write fails or is slow";

const SECOND: Duration = Duration::from_secs(1);
/// The steady load is 40 % of the link, unless that is over half of the capacity.
const STEADY_INTERVAL: Duration = Duration::from_millis(125);
/// The time from the end of a burst until each write succeeds promptly. Clients of the keyspace retry for most of it.
const RECOVERY: Duration = Duration::from_secs(30);
const JUDGED: Duration = Duration::from_secs(5);

/// What becomes of the writes of a burst that exceed the capacity.
#[derive(Clone, Copy)]
#[allow(dead_code, reason = "a build may have a family of only one kind")]
pub enum Excess {
    Refused,
    /// Their client repeats them, so nearly all are served. At a lower capacity, that takes longer in proportion.
    Repeated,
}

/// `write` sends one command of [`COMMAND_BYTES`].
pub async fn assert_recovery<H: Daemon, F, T, E>(
    sim: Sim,
    nodes: &SimNodes<H>,
    excess: Excess,
    write: fn(&H) -> F,
) where
    F: Future<Output = Result<T, E>> + Send + 'static,
    T: Debug,
    E: Debug,
{
    nodes.retry(async |node| write(node).await).await;
    sim.set_links(Duration::from_millis(20), Some(SLOWEST));
    let (writes, length) = sim.pick(&[(60, SECOND), (200, SECOND), (400, 10 * SECOND)]);
    sim.note(format_args!("a burst of {writes} writes in {length:?}"));
    // Some seeds draw limits under which the nodes cannot fill the link.
    let interval = (2 * time_of_a_write(sim, nodes, write).await).clamp(STEADY_INTERVAL, 2 * STEADY_INTERVAL);
    let recovered = match excess {
        Excess::Refused => length + RECOVERY,
        Excess::Repeated => length + RECOVERY.mul_f64(interval.div_duration_f64(STEADY_INTERVAL)),
    };
    let steady = (0..).map(|at| interval * at).take_while(|time| *time < recovered + JUDGED);
    let mut arrivals: Vec<_> = steady.chain((0..writes).map(|at| length * at / writes)).collect();
    arrivals.sort();

    let start = sim.now();
    let judge = move |arrival: Duration, reply: F| async move {
        let result = reply.await;
        let taken = sim.now() - start - arrival;
        if result.is_err() || taken > 2 * SECOND {
            assert!(arrival < recovered, "a write at {arrival:?} ends with {result:?} after {taken:?}");
            sim.count(OVERLOADED);
        }
    };
    // A reset loses the writes that wait in the connections.
    if sim.one_in(2) {
        let host = nodes.any().host();
        drop(sim.spawn(async move {
            sim.delay(length + 5 * SECOND).await;
            sim.inject(Fault::Reset(host));
        }));
    }
    let all = nodes.all();
    let callers = async |node: &H, first: usize| {
        let mut tasks = Vec::new();
        for arrival in arrivals.iter().skip(first).step_by(all.len()) {
            sim.sleep((start + *arrival).saturating_sub(sim.now())).await;
            tasks.push(sim.spawn(judge(*arrival, write(node))));
        }
        for task in tasks {
            task.await.unwrap();
        }
    };
    sim.concurrently(all.len(), async |at| all[at].call(async |node| callers(node, at).await).await.unwrap())
        .await;
}

/// The inverse of the capacity, as callers find it who wait for their replies.
async fn time_of_a_write<H: Daemon, F, T, E>(sim: Sim, nodes: &SimNodes<H>, write: fn(&H) -> F) -> Duration
where
    F: Future<Output = Result<T, E>>,
    T: Debug,
    E: Debug,
{
    const CALLERS: u32 = 9;
    const ROUNDS: u32 = 6;

    let start = sim.now();
    let caller = async |_| {
        for _ in 0..ROUNDS {
            nodes.retry(async |node| write(node).await).await;
        }
    };
    sim.concurrently(CALLERS as usize, caller).await;
    (sim.now() - start) / (CALLERS * ROUNDS)
}
