//! Another program replaces, deletes or empties a file of an open store.

use super::crashes::{fail_each_call, outcomes};
use super::simulated::Tool;
use super::*;

const TOOLS: [Tool; 3] = [Tool::Replace, Tool::Delete, Tool::Truncate];

fn durable_content(volume: &Simulated) -> Content {
    content(&open(&volume.after_power_cut(0, &mut Rng::seeded(1))).unwrap()).unwrap()
}

#[test]
fn a_lost_segment_is_written_anew_before_a_batch_counts() {
    for (tool, sizes) in TOOLS.into_iter().flat_map(|tool| [(tool, SMALL), (tool, Sizes::DEFAULT)]) {
        let volume = create(sizes);
        let mut store = Disk::recover(volume.boxed(), sizes, Mode::Write(IDENTITY)).unwrap();
        for (batch, expected) in history().iter().zip(&contents()[1..]) {
            let name = store.wal.segment.id.name();
            volume.state().apply(tool, &name);
            store.write(batch).unwrap();
            assert_eq!(durable_content(&volume), *expected, "{tool:?}");
            let repaired = Some(volume.path().join(name));
            assert_eq!(store.check_files(64).unwrap(), [ScrubStep { repaired, ..ScrubStep::default() }]);
        }
    }
}

#[test]
fn an_older_copy_in_the_same_inode_is_written_anew() {
    let volume = create(Sizes::DEFAULT);
    let mut store = Disk::recover(volume.boxed(), Sizes::DEFAULT, Mode::Write(IDENTITY)).unwrap();
    let name = store.wal.segment.id.name();
    let older = volume.files().remove(&name).unwrap();
    store.write(&history()[0]).unwrap();
    volume.open(&name, volume::Access::Write).unwrap().write(0, &older).unwrap();
    store.write(&history()[1]).unwrap();
    assert_eq!(durable_content(&volume), contents()[2]);
}

#[test]
fn an_idle_store_writes_its_lost_segment_anew() {
    let ends: [fn(Disk) -> Option<Disk>; 3] = [
        |mut store| store.check_files(64).is_ok().then_some(store),
        |mut store| store.scrub().is_ok().then_some(store),
        |_| None,
    ];
    for (tool, end) in TOOLS.into_iter().flat_map(|tool| ends.map(|end| (tool, end))) {
        let volume = Simulated::of(written(15));
        let store = open(&volume).unwrap();
        volume.state().apply(tool, &store.wal.segment.id.name());
        let _open = end(store);
        assert_eq!(durable_content(&volume), contents()[15]);
    }
}

#[test]
fn a_snapshot_may_lose_its_name_during_a_write() {
    let contents = contents();
    let run = |displacing| {
        let volume = create(SMALL);
        volume.state().displacing = displacing;
        let mut store = open(&volume).unwrap();
        for (batch, expected) in history().iter().zip(&contents[1..]) {
            store.write(batch).unwrap();
            assert_eq!(durable_content(&volume), *expected, "{displacing:?}");
        }
        volume.state().calls.clone()
    };
    let calls = run(None);
    let is_write = |at: &usize| calls[*at].starts_with("write") && calls[*at].ends_with(".snap");
    let writes: Vec<_> = (0..calls.len()).filter(is_write).collect();
    assert!(writes.len() > 4);
    for at in writes {
        run(Some((at, Tool::Replace)));
        run(Some((at, Tool::Delete)));
    }
}

#[test]
fn a_crash_while_a_copy_is_replaced_loses_nothing() {
    let contents = contents();
    let mut rng = Rng::seeded(1);
    let write = |volume: &Simulated| {
        let mut store = Disk::recover(volume.boxed(), SMALL, Mode::Write(IDENTITY)).ok()?;
        volume.state().apply(Tool::Replace, &store.wal.segment.id.name());
        store.write(&history()[0]).ok()
    };
    let roomy = create(Sizes { reserve_bytes: 1000, ..SMALL });
    fail_each_call(&roomy, write, |volume, acknowledged| {
        for volume in outcomes(volume, &mut rng) {
            let found = content(&open(&volume).unwrap()).unwrap();
            assert!(found == contents[1] || (acknowledged.is_none() && found == contents[0]));
        }
    });
}

#[test]
fn a_lost_file_of_chunks_is_reported_and_not_continued() {
    for (tool, log) in [(Tool::Delete, LogId(1)), (Tool::Truncate, LogId(2)), (Tool::Delete, ARCHIVE)] {
        let volume = create(SMALL);
        let mut store = open(&volume).unwrap();
        store.write(&[append(log.0, 1..=2, "chunk")]).unwrap();
        volume.state().apply(tool, &store.wal.growing[&log].name());
        store.write(&[append(log.0, 3..=3, "chunk")]).unwrap();
        let lost = ScrubStep { unreadable: Some((log, 2)), ..ScrubStep::default() };
        assert_eq!(store.check_files(64).unwrap(), [lost]);
        store.write(&[Record::Discard { log, upto: 2 }]).unwrap();
        assert_eq!(store.check_files(64).unwrap(), []);
    }
}

#[test]
fn each_file_of_a_large_store_gets_its_turn() {
    let volume = create(SMALL);
    let mut store = open(&volume).unwrap();
    let large = "x".repeat(400);
    (1..=100).for_each(|index| store.write(&[append(1, index..=index, &large)]).unwrap());
    volume.state().apply(Tool::Delete, &store.wal.growing[&LogId(1)].name());
    let findings = [(); 3].map(|()| store.check_files(64).unwrap().len());
    assert_eq!(findings, [0, 1, 1]);
}

#[test]
fn a_check_without_a_limit_covers_the_files_of_earlier_turns() {
    let volume = create(SMALL);
    let mut store = open(&volume).unwrap();
    store.write(&[append(1, 1..=1, "chunk")]).unwrap();
    assert_eq!(store.check_files(store.wal.files.len()).unwrap(), []);
    volume.state().apply(Tool::Delete, &store.wal.growing[&LogId(1)].name());
    assert_eq!(store.check_files(usize::MAX).unwrap().len(), 1);
}
