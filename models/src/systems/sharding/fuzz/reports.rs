//! Fuzzing of the sizes that the leader of a group reports to the map, while its shards grow and split.

use quorate::internal::sharding::Reporter;
use quorate::raft::Index;
use quorate::sharding::{Change, GroupLimits, KeyRange, Measure};
use quorate_check::fuzz::Outcome;
use quorate_check::spec::ensure;

use crate::sharding::cluster::{Cluster, GROUPS, key};

const CURRENT: &str = "after a report, the map knows the size of each shard within a few percent";

const KEYS: usize = 8;

/// Each pair of bytes changes the size of a key, splits a shard, or reports.
#[inline]
pub(super) fn reports(bytes: &[u8]) -> Outcome {
    let mut layout = Cluster::founded(GroupLimits::default(), 0).0.map.layout().clone();
    let mut reporter = Reporter::new(GROUPS[0]);
    let mut sizes = [0_u64; KEYS];
    let mut applied = Index(0);
    for &[kind, number] in bytes.as_chunks::<2>().0 {
        let at = usize::from(kind / 4) % KEYS;
        let size_of = |range: &KeyRange| -> u64 {
            (b'a'..).zip(sizes).filter(|(name, _)| range.contains(&key(*name))).map(|(_, size)| size).sum()
        };
        match kind % 4 {
            0 => _ = layout.apply(&Change::Split { at: key(b'a' + number % 8) }),
            1 => {
                for batch in reporter.due(&layout, applied) {
                    let measure = |range| (KeyRange::clone(range), Measure::new(1, size_of(range), None));
                    if let Some(report) = reporter.report(&layout, batch.iter().map(measure).collect()) {
                        layout.apply(&report).map_err(|error| error.to_string())?;
                    }
                }
                reporter.on_reported(&layout, applied);
                let is_close = |known: u64, real: u64| known.abs_diff(real) <= real / 20;
                ensure(layout.shards().all(|it| is_close(it.weight, size_of(&it.range))), CURRENT)?;
            }
            _ => {
                sizes[at] = u64::from(number) * 10;
                applied = Index(applied.0 + 1);
            }
        }
    }
    Ok(bytes.len() as u64 / 2)
}
