//! Another system with a limited capacity.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::testing::simulation::Sim;

/// Workers behind one queue, which is served in order and has no bound.
#[derive(Clone)]
pub struct Workers {
    sim: Sim,
    free_at: Arc<Mutex<Vec<Duration>>>,
}

impl Workers {
    pub fn new(sim: Sim, count: usize) -> Self {
        Self { sim, free_at: Arc::new(Mutex::new(vec![Duration::ZERO; count])) }
    }

    /// Waits for a worker, and occupies it for `length`. The work remains if the caller gives up.
    pub async fn work(&self, length: Duration) {
        let wait = self.enqueue(length);
        self.sim.sleep(wait).await;
    }

    fn enqueue(&self, length: Duration) -> Duration {
        let now = self.sim.now();
        let mut free_at = self.free_at.lock().unwrap();
        let first = free_at.iter_mut().min().unwrap();
        *first = now.max(*first) + length;
        *first - now
    }
}
