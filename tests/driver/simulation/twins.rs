//! The proof that two clusters have met.

use std::time::Duration;

use quorate::testing::simulation::{Fault, Sim};

pub const TWINS_MEET: &str = "twins: addresses stay swapped until the peers dial again";
/// A peer whose connection was reset dials again within this time.
const REDIAL: Duration = Duration::from_secs(1);

/// Watches the faults until they end.
pub async fn count_meetings(sim: Sim) {
    while sim.faults_continue() {
        let earlier = sim.active_faults();
        sim.sleep(REDIAL).await;
        let has_lasted = |fault: &Fault| matches!(fault, Fault::SwapAddresses(..)) && earlier.contains(fault);
        if sim.active_faults().iter().any(has_lasted) {
            sim.count(TWINS_MEET);
        }
    }
}
