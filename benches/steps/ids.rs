//! The cost of minting an id, and of looking at a job that is due.

use std::hint::black_box;
use std::time::Duration;

use criterion::Criterion;
use quorate::coordination::UnixMillis;
use quorate::coordination::ids::{IdConfig, Minter};
use quorate::coordination::jobs::{Job, Schedule};
use quorate::coordination::keyspace::Keyspace;
use quorate::raft::Index;
use quorate::replicated::StateMachine;

use crate::bench;

const NOW: UnixMillis = UnixMillis(1_800_000_000_000);
const DAY: Duration = Duration::from_secs(86_400);

pub(crate) fn all(criterion: &mut Criterion) {
    let mut config = IdConfig::default();
    (config.range, config.max_ahead) = (DAY, DAY * 2);
    let mut minter = Minter::new(config).expect("a valid configuration");
    minter.install(minter.next_range(7, None, NOW).expect("a valid clock"));
    bench(criterion, "ids", "mint", 1, |bencher| {
        bencher.iter(|| black_box(&mut minter).mint(black_box(NOW)).expect("a range of a day"));
    });

    let job = Job::new("report", Schedule::every(DAY).expect("a valid interval")).expect("a valid name");
    let (mut keyspace, declaration) = (Keyspace::default(), job.declare(None, NOW).ok().flatten());
    keyspace.apply(Index(1), declaration.expect("a new job").into()).expect("a valid transaction");
    let entry = keyspace.get(job.key().as_bytes());
    bench(criterion, "jobs", "poll, due", 1, |bencher| {
        bencher.iter(|| job.poll(entry, black_box(NOW.after(DAY))));
    });
}
