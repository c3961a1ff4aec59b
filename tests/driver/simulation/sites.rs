//! The links that `docs/operate/network.md` permits between sites, and what readiness promises on them.
#![allow(dead_code, reason = "a build may have only some families")]

use std::time::Duration;

use quorate::testing::simulation::Sim;

/// The longest round trip for the default election timeout.
pub const FAR: Duration = Duration::from_millis(160);
/// The longest round trip in the manual.
pub const FARTHEST: Duration = Duration::from_millis(300);
/// 1 Mbit/s, the lowest rate in the manual.
pub const SLOWEST: u64 = 125_000;

/// Lets the seed draw links that need no change of the settings. Call it before the nodes start.
pub fn draw_links(sim: Sim) {
    draw_links_up_to(sim, FAR);
}

/// Returns the round trip.
pub fn draw_links_up_to(sim: Sim, longest: Duration) -> Duration {
    let round_trip = sim.vary("round trip", Duration::ZERO, &[longest / 8, longest / 2, longest]);
    let rate = sim.vary("bytes per second", None, &[Some(SLOWEST), Some(10 * SLOWEST)]);
    sim.set_links(round_trip, rate);
    round_trip
}

/// Sets the shortest election timeout. The longest one and the heartbeat follow in the ratios of the defaults.
#[cfg(feature = "raft")]
pub fn set_election_timeout(raft: &mut quorate::raft::Config, shortest: Duration) {
    raft.election_timeout = quorate::time::Delay::between(shortest, 2 * shortest);
    raft.heartbeat_interval = shortest / 3;
}

/// Makes one `request` at each node. It must succeed at a node that reports ready before and after it, under one leader.
///
/// Call it once the faults have ended, and the nodes have recovered.
#[cfg(feature = "raft")]
pub async fn assert_ready_nodes_serve<H: quorate::testing::simulation::Daemon, E: std::fmt::Debug>(
    sim: Sim,
    nodes: &quorate::testing::simulation::SimNodes<H>,
    health: impl Fn(&H) -> quorate::driver::service::Health,
    request: impl AsyncFn(&H) -> Result<(), E>,
) {
    let probe = async |node: &H| {
        let before = health(node);
        let result = request(node).await;
        let after = health(node);
        if before.is_ready() && after.is_ready() && before.status.term == after.status.term {
            assert!(result.is_ok(), "{result:?} at a ready node:\n{after}");
            sim.count("a ready node serves");
        }
    };
    let all = nodes.all();
    sim.concurrently(all.len(), async |at| _ = all[at].call(&probe).await).await;
}
