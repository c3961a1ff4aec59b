//! Bottlenecks, and callers who offer a multiple of their capacity. The callers use all nodes in turn, and repeat no write.

use std::collections::BTreeMap;
use std::time::Duration;

use super::cluster::{Cluster, Costs, NODES};

const SECOND: Duration = Duration::from_secs(1);
/// The bytes that the entry of a write has beside its command, roughly.
const ENTRY_BYTES: u32 = 20;
/// Successes are counted in periods of this length.
pub(crate) const PERIOD: Duration = Duration::from_secs(20);

/// A local network, and a fast disk.
pub(crate) const FAST: Costs = Costs {
    round_trip: Duration::from_millis(1),
    sent_byte: Duration::ZERO,
    sync: Duration::from_millis(1),
    stored_byte: Duration::ZERO,
    apply: Duration::ZERO,
};

#[derive(Clone, Debug)]
pub(crate) struct Bottleneck {
    pub(crate) name: String,
    costs: Costs,
    command_bytes: u32,
}

impl Bottleneck {
    pub(crate) fn all() -> [Self; 7] {
        [
            Self::link(1, 100),
            Self::link(1, 30_000),
            Self::link(10, 1000),
            Self::link(10, 30_000),
            Self::link(100, 100_000),
            Self::disk(10, 100_000),
            Self::apply(Duration::from_millis(2)),
        ]
    }

    pub(crate) fn link(megabits: u32, command_bytes: u32) -> Self {
        let sent_byte = SECOND / (megabits * 125_000);
        let costs = Costs { round_trip: Duration::from_millis(20), sent_byte, ..FAST };
        Self { name: format!("{megabits} Mbit/s, {command_bytes} B"), costs, command_bytes }
    }

    fn disk(megabytes: u32, command_bytes: u32) -> Self {
        let costs = Costs { stored_byte: SECOND / (megabytes * 1_000_000), ..FAST };
        Self { name: format!("disk of {megabytes} MB/s, {command_bytes} B"), costs, command_bytes }
    }

    pub(crate) fn apply(apply: Duration) -> Self {
        Self { name: format!("apply of {apply:?}"), costs: Costs { apply, ..FAST }, command_bytes: 100 }
    }

    /// The successes under a lasting `load`, in its second period. The backlog of its start takes most of the first.
    pub(crate) fn goodput(&self, load: f64) -> f64 {
        self.course(load, 2)[1]
    }

    /// The successes in each of the first `periods` of a lasting `load`. Both are multiples of the capacity.
    pub(crate) fn course(&self, load: f64, periods: u32) -> Vec<f64> {
        let mut cluster = Cluster::new(self.costs);
        let start = cluster.now;
        for node in NODES.into_iter().cycle() {
            if cluster.now.since(start) >= PERIOD * periods {
                break;
            }
            cluster.write(node, self.command_bytes as usize);
            cluster.run_for(self.work().div_f64(load));
        }
        let goodput = |period: u32| {
            let times = start.after(PERIOD * period)..start.after(PERIOD * (period + 1));
            let successes =
                cluster.answers.iter().filter(|it| it.result.is_ok() && times.contains(&it.ended));
            successes.count() as f64 * self.work().div_duration_f64(PERIOD)
        };
        (0..periods).map(goodput).collect()
    }

    /// At half load, 10 s of further work arrive within a second. Returns when the last write began that has failed, or `None` if
    /// writes still fail after 30 s.
    pub(crate) fn recovery(&self) -> Option<Duration> {
        let mut cluster = Cluster::new(self.costs);
        let start = cluster.now;
        let mut beginnings = BTreeMap::new();
        for node in NODES.into_iter().cycle() {
            let elapsed = cluster.now.since(start);
            if elapsed >= 40 * SECOND {
                break;
            }
            beginnings.insert(cluster.write(node, self.command_bytes as usize), elapsed);
            let load = if elapsed < SECOND { 10.5 } else { 0.5 };
            cluster.run_for(self.work().div_f64(load));
        }
        // A write without an answer has failed too.
        cluster.run_for(5 * SECOND);
        for answer in cluster.answers.iter().filter(|answer| answer.result.is_ok()) {
            beginnings.remove(&answer.id);
        }
        let last = beginnings.into_values().max().unwrap_or_default();
        (last < 30 * SECOND).then_some(last)
    }

    /// For how long one write occupies the bottleneck.
    fn work(&self) -> Duration {
        let Costs { sent_byte, stored_byte, apply, .. } = self.costs;
        apply.max(sent_byte.max(stored_byte) * (self.command_bytes + ENTRY_BYTES))
    }
}
