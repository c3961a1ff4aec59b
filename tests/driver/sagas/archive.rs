//! The warnings about a full archive.

use quorate::driver::sagas::{Event, Saga, Setup};
use tempfile::tempdir;

use crate::{done, ok, outcome, refusal, stop};

#[test]
fn the_archive_warns_at_80_percent_and_at_its_first_rejection() {
    const MAX_BYTES: usize = 20_000;

    let directory = tempdir().unwrap();
    let saga = Saga::new("s").blocking_pivot("a", done);
    let mut setup = Setup::new().with(&saga);
    setup.config.set_sagas_per_block(1);
    setup.config.max_archive_bytes = MAX_BYTES;
    let sagas = setup.open(&directory).unwrap();
    let accepted =
        (0..1000).take_while(|key| outcome(sagas.run(&saga, &key.to_string(), &())).is_ok()).count();
    assert!(accepted > 10);
    refusal(sagas.start(&saga, "rejected again", &()));
    ok(sagas.get("0"));
    stop(sagas.clone());

    let events: Vec<_> = std::iter::from_fn(|| sagas.cluster().next_event()).collect();
    let [Event::ArchiveNearlyFull { bytes: warned, .. }, Event::ArchiveFull { bytes, max_bytes, .. }] =
        events[..]
    else {
        panic!("{events:?}")
    };
    assert_eq!(max_bytes, MAX_BYTES as u64);
    assert!((80..90).contains(&(warned * 100 / max_bytes)) && bytes >= max_bytes, "{events:?}");
}
