//! The costs of the store: calls, space and reads.

use super::*;

#[test]
fn a_batch_costs_one_write_of_values_and_one_sync() {
    let volume = create(Sizes::DEFAULT);
    let mut store = Disk::recover(volume.boxed(), Sizes::DEFAULT, Mode::Write(IDENTITY)).unwrap();
    volume.state().calls.clear();
    store.write(&[put(1, "term"), append(0, 1..=100, "command")]).unwrap();
    assert_eq!(
        volume.state().calls,
        ["write 000000000001.log", "sync 000000000001.log", "write quorate.wal"]
    );
}

#[test]
fn compactions_bound_the_space_and_the_index() {
    let volume = create(SMALL);
    let (mut store, mut used) = (open(&volume).unwrap(), Vec::new());
    for round in 0..40 {
        let (first, spare) = (1000 + round * 20, u8::from(round % 2 == 0));
        (first..first + 20).for_each(|index| store.write(&[append(0, index..=index, "command")]).unwrap());
        (1..=4)
            .for_each(|chunk| store.write(&[append(1 + spare, chunk..=chunk, &"chunk".repeat(50))]).unwrap());
        let truncate = Record::Truncate { log: LogId(2 - spare), from: 0 };
        store
            .write(&[put(3, "snapshot"), Record::Discard { log: LogId(0), upto: first + 17 }, truncate])
            .unwrap();
        let notice = volume.files()["quorate.redb"].len();
        used.push((volume.state().used() - notice) as u64);
        assert_eq!(store.used_bytes(), used.last().copied());
        assert!(store.wal.index.spans().count() < 10);
    }
    assert!(used.iter().all(|used| *used < head::BYTES + 4000), "{used:?}");
}

#[test]
fn a_full_disk_opens_and_accepts_small_batches() {
    let sizes = Sizes { file_bytes: 30_000, extent_bytes: 1000, reserve_bytes: 4000 };
    for capacity in (30_000..70_000).step_by(3000) {
        let volume = create(sizes);
        volume.state().capacity = Some(capacity);
        let open = || Disk::recover(volume.boxed(), sizes, Mode::Write(IDENTITY)).unwrap();
        let (mut store, large) = (open(), "x".repeat(5000));
        let written =
            (1..).take_while(|index| store.write(&[append(0, *index..=*index, &large)]).is_ok()).count();
        volume.state().capacity = Some(0);
        let mut store = open();
        let votes = (0..).take_while(|term| store.write(&[put(1, &term.to_string())]).is_ok()).count();
        assert!(votes > 40, "{votes} batches fit in the reserve");
        assert!(store.wal.files[&store.wal.segment.id] - store.wal.segment.end < 100, "the reserve is used");
        assert_eq!(content(&open()).unwrap().1.len(), written);
    }
}

#[cfg(unix)]
#[test]
fn a_segment_is_postponed_without_a_descriptor() {
    let volume = create(SMALL);
    let mut store = open(&volume).unwrap();
    let first = store.wal.segment.id;
    volume.state().lacks_descriptors = true;
    (1..20).for_each(|index| store.write(&[append(0, index..=index, "command")]).unwrap());
    volume.state().lacks_descriptors = false;
    store.write(&[append(0, 20..=20, "command")]).unwrap();
    assert!(store.wal.segment.id != first);
    assert_eq!(content(&open(&volume.after_kill()).unwrap()).unwrap().1.len(), 20);
}

#[test]
fn a_restart_of_a_service_reads_each_byte_at_most_twice() {
    use crate::driver::service::Setup;
    use crate::raft::Index;
    use crate::replicated::StateMachine;

    #[derive(Default)]
    struct Lines(Vec<String>);

    impl StateMachine for Lines {
        type Command = String;
        type Response = ();
        type Query = ();
        type Answer = usize;
        type Snapshot = Vec<String>;

        fn apply(&mut self, _: Index, line: String) {
            self.0.push(line);
        }

        fn query(&self, (): ()) -> usize {
            self.0.len()
        }

        fn snapshot(&self) -> Vec<String> {
            self.0.clone()
        }

        fn restore(&mut self, line: String) {
            self.0.push(line);
        }
    }

    let sizes = Sizes { file_bytes: 8000, extent_bytes: 2000, reserve_bytes: 100 };
    let start = |volume: &Simulated, compact_after_bytes| {
        let address = std::net::SocketAddr::from(([127, 0, 0, 1], 0));
        let mut setup = Setup::new(IDENTITY.cluster, IDENTITY.node, [(IDENTITY.node, address)]);
        setup.config.request_timeout = core::time::Duration::from_secs(120);
        setup.config.compact_after_bytes = compact_after_bytes;
        (setup.config.raft.max_chunk_bytes, setup.config.raft.max_cached_entries) = (1500, 8);
        setup.options.limits.load_bytes = 700;
        let store = WalStore::recover(volume.boxed(), sizes, Mode::Replay(IDENTITY)).unwrap();
        setup.start_with::<Lines>(store).unwrap()
    };
    let mut volume = create(sizes);
    for compact_after_bytes in [10_000, u64::MAX] {
        let service = start(&volume, compact_after_bytes);
        (0..200).for_each(|line| service.write(format!("{line:100}")).wait().unwrap());
        service.shutdown();
        service.join().unwrap();
        volume = Simulated::of(volume.files());
    }
    let service = start(&volume, u64::MAX);
    assert_eq!(service.read(()).wait(), Ok(400));
    assert_eq!(service.status().wait().unwrap().snapshots_restored, 1);
    assert!(service.metrics().loads > 30, "the log is loaded from the disk");
    assert_eq!(volume.most_reads(), 2);
}
