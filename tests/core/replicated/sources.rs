//! A refused recovery names the source that the operator should use.

use std::time::Duration;

use quorate::id::ClusterId;
use quorate::raft::{Index, Position, Term};
use quorate::replicated::backup::{RecoveryPlan, RecoverySource, SourceVerdict};

fn newer_backup(cluster: u64, [term, index]: [u64; 2], age_seconds: u64) -> RecoverySource {
    let mut source = RecoverySource::default();
    source.is_backup = true;
    source.cluster = Some(ClusterId(cluster));
    source.last = Some(Position { term: Term(term), index: Index(index) });
    source.age = Some(Duration::from_secs(age_seconds));
    source.verdict = SourceVerdict::Newer;
    source
}

#[test]
fn a_refusal_names_the_newest_source() {
    let older = newer_backup(1, [2, 50], 60);
    for newest in [newer_backup(1, [2, 51], 60), newer_backup(1, [3, 49], 60), newer_backup(2, [1, 5], 30)] {
        for sources in [[&older, &newest], [&newest, &older]] {
            let mut plan = RecoveryPlan::default();
            plan.sources.extend(sources.map(Clone::clone));
            assert_eq!(*plan.check().unwrap_err().source, newest);
        }
    }
}
