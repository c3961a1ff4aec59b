//! Callers who do not wait for each other, on a thin link: a steady load, a drawn burst, and the recovery while that load goes on.

use std::fmt::Debug;
use std::time::Duration;

use quorate::testing::simulation::{Daemon, Fault, Sim, SimNodes};

use crate::sites::SLOWEST;

/// The link carries 20 such commands in a second.
pub const COMMAND_BYTES: usize = 6000;
pub const OVERLOADED: &str = "burst: a write fails or is slow";

const SECOND: Duration = Duration::from_secs(1);
/// The steady load is 40 % of the link.
const STEADY_INTERVAL: Duration = Duration::from_millis(125);
/// The time from the end of a burst until each write succeeds promptly. Clients of the keyspace retry for most of it.
const RECOVERY: Duration = Duration::from_secs(30);
const JUDGED: Duration = Duration::from_secs(5);

/// `write` sends one command of [`COMMAND_BYTES`].
pub async fn assert_recovery<H: Daemon, E: Debug>(
    sim: Sim,
    nodes: &SimNodes<H>,
    write: impl AsyncFn(&H) -> Result<(), E>,
) {
    nodes.retry(&write).await;
    sim.set_links(Duration::from_millis(20), Some(SLOWEST));
    let (writes, length) = sim.pick(&[(60, SECOND), (200, SECOND), (400, 10 * SECOND)]);
    sim.note(format_args!("a burst of {writes} writes in {length:?}"));
    let recovered = length + RECOVERY;
    let steady = (0..).map(|at| STEADY_INTERVAL * at).take_while(|time| *time < recovered + JUDGED);
    let arrivals: Vec<_> = steady.chain((0..writes).map(|at| length * at / writes)).collect();

    let all = nodes.all();
    let caller = async |at: usize| {
        sim.sleep(arrivals[at]).await;
        let began = sim.now();
        let result = all[at % all.len()].call(&write).await;
        let taken = sim.now() - began;
        if !matches!(result, Ok(Ok(()))) || taken > 2 * SECOND {
            assert!(
                arrivals[at] < recovered,
                "a write at {:?} ends with {result:?} after {taken:?}",
                arrivals[at]
            );
            sim.count(OVERLOADED);
        }
    };
    // A reset loses the writes that wait in the connections.
    let mishap = async || {
        sim.delay(length + 5 * SECOND).await;
        if sim.one_in(2) {
            sim.inject(Fault::Reset(nodes.any().host()));
        }
    };
    sim.concurrently(
        arrivals.len() + 1,
        async |at| if at < arrivals.len() { caller(at).await } else { mishap().await },
    )
    .await;
}
