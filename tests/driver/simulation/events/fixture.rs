//! An event store with tiny limits, waits with a deadline, and what a caller knows about its write.

use std::fmt::Debug;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use quorate::driver::events::{EventNode, Subscription};
use quorate::driver::service::Setup;
use quorate::events::EventLimits;
use quorate::replicated::Error;
use quorate::testing::simulation::{Fault, Sim, SimNodes, Simulation};

use crate::sites::{assert_ready_nodes_serve, draw_links};

pub type Cluster = SimNodes<EventNode>;

pub const NODES: usize = 3;
pub const SECOND: Duration = Duration::from_secs(1);
/// Enough for a few round trips without faults.
pub const MOMENT: Duration = Duration::from_millis(200);
/// The deadline of each wait. It covers the period of the faults.
pub const PATIENCE: Duration = Duration::from_secs(150);

/// What a caller was told about its write.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Verdict<T> {
    Stored(T),
    NotStored,
    Unknown,
}

impl<T: Debug + PartialEq> Verdict<T> {
    pub fn after(sim: Sim, error: Error) -> Self {
        if matches!(error, Error::Unknown(_)) {
            sim.count("write: unknown");
            Self::Unknown
        } else {
            sim.count("write: not applied");
            Self::NotStored
        }
    }

    /// Compares the verdict with the `places` at which the log has the write.
    pub fn check(&self, sim: Sim, number: usize, places: &[T]) {
        match (self, places) {
            (Self::Stored(told), [place]) if told == place => {}
            (Self::NotStored | Self::Unknown, []) => {}
            (Self::Unknown, [_]) => sim.count("write: ran unacknowledged"),
            _ => panic!("write {number} has the verdict {self:?}, but the log has it at {places:?}"),
        }
    }
}

/// In some seeds a page and the window of ids hold only a few events.
pub fn limits(sim: Sim) -> EventLimits {
    let mut limits = EventLimits::default();
    limits.id_window = sim.vary("id_window", limits.id_window, &[1, 8]);
    limits.page_bytes = sim.vary("page_bytes", limits.page_bytes, &[200, 1000]);
    limits.index_interval = sim.vary("index_interval", limits.index_interval, &[1, 5]);
    limits
}

pub async fn cluster(sim: Sim) -> Cluster {
    draw_links(sim);
    let nodes = sim.events(NODES);
    nodes.retry(async |node| node.set_limits(limits(sim)).await).await;
    nodes
}

pub fn cluster_with(sim: Sim, count: usize, change: impl Fn(&mut Setup) + Send + Sync + 'static) -> Cluster {
    sim.nodes(count, move |boot| {
        let mut setup = boot.service_setup();
        change(&mut setup);
        if boot.is_first() {
            setup.create(boot.directory())?;
        }
        Ok(EventNode::start(setup, boot.directory())?)
    })
}

pub fn scripted() -> Simulation {
    crate::scenario(0..2).time_limit(PATIENCE)
}

/// Runs a script in the process of a single node with the default limits.
pub fn on_one_node(script: impl AsyncFn(Sim, &EventNode) + Send + Sync + 'static) {
    scripted()
        .run(async move |sim| sim.events(1).any().call(async |node| script(sim, node).await).await.unwrap());
}

pub async fn next<T, E: Debug>(subscription: &mut Subscription<T, E>) -> T {
    subscription.recv().await.unwrap().unwrap()
}

pub async fn in_time<T>(sim: Sim, what: &str, work: impl Future<Output = T>) -> T {
    sim.timeout(PATIENCE, work).await.unwrap_or_else(|| panic!("waited in vain until {what}"))
}

/// A caller was told that its node has stopped.
pub async fn assert_stops(sim: Sim, node: &EventNode) {
    _ = in_time(sim, "the node that has reported its stop ends", node.join_async()).await;
}

pub async fn eventually(sim: Sim, what: &str, holds: impl AsyncFn() -> bool) {
    let polls = async {
        while !holds().await {
            sim.sleep(MOMENT).await;
        }
    };
    in_time(sim, what, polls).await;
}

/// Runs `work`, and `count` endless clients beside it until it ends.
pub async fn beside<T>(
    sim: Sim,
    count: usize,
    client: impl AsyncFn(usize),
    work: impl Future<Output = T>,
) -> T {
    let mut clients = Box::pin(sim.concurrently(count, async |number| {
        loop {
            client(number).await;
            sim.delay(SECOND).await;
        }
    }));
    let mut work = Box::pin(work);
    poll_fn(|cx| {
        let _: Poll<Vec<()>> = clients.as_mut().poll(cx);
        work.as_mut().poll(cx)
    })
    .await
}

/// Awaits the reply to a write of the caller's node. Now and then that node receives nothing meanwhile, so the write runs and times out.
/// Random faults alone seldom begin between a request and its reply.
pub async fn late_at_times<T>(sim: Sim, reply: impl Future<Output = T>) -> T {
    /// Heals also if the node is killed.
    struct Outage(Sim, Fault);

    impl Drop for Outage {
        fn drop(&mut self) {
            self.0.heal(self.1);
        }
    }

    let mut reply = Box::pin(reply);
    if sim.faults_continue() && sim.active_faults().is_empty() && sim.one_in(20) {
        let fault = Fault::DropIncoming(sim.host());
        sim.inject(fault);
        let _outage = Outage(sim, fault);
        // These outlast a short attempt, a default attempt, and all retries.
        if let Some(result) = sim.timeout(SECOND * sim.pick(&[2, 6, 12]), &mut reply).await {
            return result;
        }
    }
    reply.await
}

/// Its write concerns no subscriber, so it hides no lost wake-up.
pub async fn assert_recovered(sim: Sim, nodes: &Cluster) {
    let works =
        async |node: &EventNode| node.set_limits(limits(sim)).await.is_ok() && node.health().is_ready();
    for node in nodes.all() {
        eventually(sim, "each node writes and is ready", async || node.call(&works).await == Ok(true)).await;
    }
    let write = async |node: &EventNode| node.set_limits(limits(sim)).await.map(drop);
    assert_ready_nodes_serve(sim, nodes, EventNode::health, write).await;
}
