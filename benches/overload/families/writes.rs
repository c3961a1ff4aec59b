//! Offers writes to three nodes in turn. The callers do not wait for each other, and retry no write.

use std::error::Error;
use std::fmt::Debug;
use std::time::Duration;

use quorate::testing::simulation::{Boot, Daemon, Sim, SimNodes};

use crate::transactions::{LINK_BYTES_PER_SECOND, MISHAP_AT, ROUND_TRIP, SECOND};
use crate::{BURST_SECONDS, DURATION, PROMPT, Row, simulate};

pub(crate) const NODES: u8 = 3;

/// How to start a node of one family, and how to write through it.
pub(crate) struct Writes<H, F> {
    pub(crate) start: fn(&Boot) -> Result<H, Box<dyn Error>>,
    pub(crate) write: fn(&H) -> F,
}

impl<H, F> Clone for Writes<H, F> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<H, F> Copy for Writes<H, F> {}

#[derive(Debug)]
struct Call {
    began: Duration,
    ended: Duration,
    is_ok: bool,
}

impl<H: Daemon, F: Future<Output = Result<(), E>> + Send + 'static, E: Debug> Writes<H, F> {
    /// `capacity` is in writes per second.
    pub(crate) fn measure(self, capacity: u32) -> Row {
        let overload = simulate(async move |sim| self.offer(sim, SECOND / (2 * capacity), 0).await);
        let period = DURATION * 2 / 3..DURATION;
        let successes = overload.iter().filter(|call| call.is_ok && period.contains(&call.ended));
        let goodput = successes.count() as f64 / (period.end - period.start).as_secs_f64();

        let burst = BURST_SECONDS * capacity;
        let recovery = simulate(async move |sim| self.offer(sim, 2 * SECOND / capacity, burst).await);
        let slow = recovery.iter().filter(|call| !call.is_ok || call.ended - call.began > PROMPT);
        let last_slow = slow.map(|call| call.began).max().unwrap_or_default();
        Row { capacity, goodput, last_slow }
    }

    /// Returns the nodes, once each has written.
    async fn cluster(self, sim: Sim) -> SimNodes<H> {
        sim.set_links(ROUND_TRIP, Some(LINK_BYTES_PER_SECOND));
        let nodes = sim.nodes(NODES.into(), self.start);
        for node in nodes.all() {
            while !matches!(node.call(async |node| (self.write)(node).await).await, Ok(Ok(()))) {
                sim.sleep(SECOND).await;
            }
        }
        nodes
    }

    /// Offers one write in each `interval`, and `burst` further writes at `MISHAP_AT`.
    async fn offer(self, sim: Sim, interval: Duration, burst: u32) -> Vec<Call> {
        let steady = (0..).map(|at| interval * at).take_while(|time| *time < DURATION);
        let mut arrivals: Vec<_> = steady.chain((0..burst).map(|_| MISHAP_AT)).collect();
        arrivals.sort();

        let nodes = self.cluster(sim).await.all();
        let start = sim.now();
        let callers = async |node: &H, first: usize| {
            let mut tasks = Vec::new();
            for &began in arrivals.iter().skip(first).step_by(nodes.len()) {
                sim.sleep((start + began).saturating_sub(sim.now())).await;
                let reply = (self.write)(node);
                tasks.push(sim.spawn(async move {
                    let is_ok = reply.await.is_ok();
                    Call { began, ended: sim.now() - start, is_ok }
                }));
            }
            let mut calls = Vec::new();
            for task in tasks {
                calls.push(task.await.expect("no node stops"));
            }
            calls
        };
        let at_node = async |at: usize| {
            nodes[at].call(async |node| callers(node, at).await).await.expect("no node stops")
        };
        sim.concurrently(nodes.len(), at_node).await.into_iter().flatten().collect()
    }
}
