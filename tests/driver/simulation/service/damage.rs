//! Damage at chosen places: in a snapshot, in the log and in the archive.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use quorate::driver::StoreError;
use quorate::driver::service::{BackupError, DamagedPart, Health, Inspection, Service, Setup, SourceVerdict};
use quorate::id::{ClusterId, GroupId, NodeId};
use quorate::raft::Index;
use quorate::replicated::{Cause, Error, StateMachine};
use quorate::testing::simulation::{Daemon, Fault, Sim, SimNode};

use super::fixture::{ELECTION, SECOND, cluster, elected, health, scripted};
use super::journal::Journal;
use super::rot::assert_sound;

type Node = SimNode<Service<Journal>>;

/// Values are this large, so that their bytes occur nowhere by chance.
pub const BASE: u64 = 0x1234_5678_9abc_0000;
/// These cause one snapshot, which covers a page.
pub const WRITES: u64 = 70;
const COMPACT_AFTER_BYTES: u64 = 2000;

pub fn compacting(setup: &mut Setup) {
    setup.config.compact_after_bytes = COMPACT_AFTER_BYTES;
    setup.config.raft.trailing_entries = 20;
}

fn scrubbing(setup: &mut Setup) {
    compacting(setup);
    setup.options.limits.scrub_interval = SECOND;
}

pub async fn write(node: &Node, numbers: Range<u64>) {
    for number in numbers {
        node.call(async |service| service.write(BASE + number).await).await.unwrap().unwrap();
    }
}

pub async fn assert_has(node: &Node, count: u64) {
    let journal = node.call(async |service| service.read(()).await).await.unwrap().unwrap();
    assert_eq!(journal.values(), Vec::from_iter(BASE..BASE + count));
}

/// The number of the last write in the snapshot.
async fn last_covered(node: &Node) -> u64 {
    let snapshot = health(node).await.status.snapshot;
    let journal = node.call(async |service| service.read(()).await).await.unwrap().unwrap();
    journal.entries.iter().rfind(|entry| entry.index <= snapshot).unwrap().value - BASE
}

#[derive(Clone, Copy)]
pub enum Place {
    Log,
    Snapshot,
    Archive,
}

/// The file and the offset of the write with this number.
pub fn find(node: &SimNode<impl Daemon>, place: Place, number: u64) -> (PathBuf, usize) {
    let encoded = postcard::to_vec(&(BASE + number)).unwrap();
    let (extension, bytes) = match place {
        Place::Log => ("log", encoded),
        Place::Snapshot => ("snap", encoded),
        Place::Archive => ("snap", (BASE + number).to_le_bytes().to_vec()),
    };
    let mut files =
        node.files("/data").unwrap().into_iter().filter(|it| it.extension().unwrap() == extension);
    let found = files.find_map(|path| {
        let offset = node.read_file(&path).unwrap().windows(bytes.len()).position(|it| it == bytes)?;
        Some((path, offset))
    });
    found.expect("no file has this write")
}

fn damage(node: &SimNode<impl Daemon>, place: Place, number: u64) {
    let (path, offset) = find(node, place, number);
    node.flip_bit(path, offset).unwrap();
}

pub async fn restart(sim: Sim, node: &SimNode<impl Daemon>) {
    sim.inject(Fault::Kill(node.host()));
    sim.heal_all();
    sim.sleep(ELECTION).await;
}

#[test]
fn a_leader_with_a_rotten_snapshot_replaces_a_follower() {
    scripted(async |sim| {
        let nodes = cluster::<Journal>(sim, 3, compacting);
        let [leader, lost, _] = elected(sim, &nodes).await;
        write(&leader, 0..WRITES).await;
        damage(&leader, Place::Snapshot, 0);
        assert_has(&nodes.replace(lost.id()).await, WRITES).await;
        assert_eq!(health(&leader).await.metrics.damage_found, 1);
        assert_sound(&leader).await;
    });
}

#[test]
fn the_scrub_repairs_a_node_without_peers_or_writes() {
    scripted(async |sim| {
        let node = cluster::<Journal>(sim, 1, scrubbing).any();
        write(&node, 0..WRITES).await;
        let covered = last_covered(&node).await;
        // The second snapshot ends at the same index as the first.
        let places = [(Place::Log, WRITES - 1), (Place::Log, covered), (Place::Snapshot, 0)];
        for (count, (place, number)) in (1..).zip(places) {
            damage(&node, place, number);
            sim.sleep(6 * SECOND).await;
            let report = health(&node).await;
            assert_eq!(
                (report.metrics.damage_found, report.metrics.damage_repaired),
                (count, count),
                "{report}"
            );
        }
        node.flip_bit("/data/quorate.wal", 20).unwrap();
        sim.sleep(2 * SECOND).await;
        assert_sound(&node).await;
        sim.sleep(ELECTION).await;
        assert_has(&node, WRITES).await;
    });
}

#[test]
fn a_damaged_page_is_reported_and_another_leader_sends_it() {
    scripted(async |sim| {
        let nodes = cluster::<Journal>(sim, 3, scrubbing);
        let [leader, lost, _] = elected(sim, &nodes).await;
        write(&leader, 0..WRITES).await;
        let first_page = async |service: &Service<Journal>| service.read_page(0).await;
        let page = leader.call(&first_page).await.unwrap().unwrap();
        damage(&leader, Place::Archive, 0);
        sim.sleep(2 * SECOND).await;
        let report = health(&leader).await;
        assert!(report.is_ready() && report.damage[0].needs_operator, "{report}");
        assert!(
            [".snap is damaged", "Replace it"].iter().all(|part| report.to_string().contains(part)),
            "{report}"
        );
        assert_eq!(leader.call(&first_page).await, Ok(Err(Error::NotApplied(Cause::DamagedPage(0)))));

        let new = nodes.replace(lost.id()).await;
        assert_has(&new, WRITES).await;
        assert_eq!(new.call(&first_page).await, Ok(Ok(page)));
    });
}

#[test]
fn a_read_that_fails_for_a_moment_is_repeated() {
    scripted(async |sim| {
        let node = cluster::<Journal>(sim, 1, compacting).any();
        write(&node, 0..WRITES).await;
        let read = node.call(async |service| {
            sim.inject(Fault::FailingReads(node.host()));
            let reply = service.read_page(0);
            sim.sleep(SECOND / 2).await;
            sim.heal_all();
            reply.await.map(drop)
        });
        assert_eq!(read.await, Ok(Ok(())));
        let metrics = health(&node).await.metrics;
        assert!(metrics.reads_repeated > 0 && metrics.damage_found == 0, "{metrics:?}");
    });
}

#[test]
fn a_read_that_fails_for_a_moment_prevents_no_start() {
    scripted(async |sim| {
        let node = cluster::<Journal>(sim, 1, compacting).any();
        write(&node, 0..WRITES).await;
        let [kill, failing_reads] = [Fault::Kill(node.host()), Fault::FailingReads(node.host())];
        sim.inject(kill);
        sim.inject(failing_reads);
        sim.heal(kill);
        sim.sleep(SECOND).await;
        sim.heal(failing_reads);
        node.started().await;
        assert_eq!((node.starts(), node.last_error()), (2, None));
    });
}

#[test]
fn the_scrub_repeats_a_read_and_checks_its_repair() {
    scripted(async |sim| {
        let node =
            cluster::<Journal>(sim, 1, |setup| setup.options.limits.scrub_interval = SECOND / 10).any();
        write(&node, 0..1).await;
        sim.inject(Fault::FailingReads(node.host()));
        sim.sleep(SECOND / 2).await;
        sim.heal_all();
        sim.sleep(SECOND).await;
        let metrics = health(&node).await.metrics;
        assert!(metrics.reads_repeated > 0 && metrics.damage_found == 0, "{metrics:?}");

        sim.inject(Fault::FailingReads(node.host()));
        sim.sleep(5 * SECOND).await;
        let metrics = health(&node).await.metrics;
        assert!(metrics.damage_found > 1 && metrics.damage_repaired == 0, "{metrics:?}");
        sim.heal_all();
    });
}

/// A setup for the recovered cluster. It runs in the process of the old node.
fn successor() -> Setup {
    Setup::new(ClusterId(2), NodeId(1), [(NodeId(1), "n1:7200")])
}

/// Stops the node, and runs `act` on its host before it restarts.
async fn while_stopped(node: &Node, act: impl FnOnce()) {
    let acted = node.call(async |service| {
        service.shutdown_now();
        service.join_async().await.unwrap();
        act();
    });
    acted.await.unwrap();
}

fn damaged_parts() -> Vec<DamagedPart> {
    Inspection::of("/data").unwrap().flaws.iter().map(|flaw| flaw.part).collect()
}

#[test]
fn damage_under_a_snapshot_blocks_no_start_and_no_recovery() {
    scripted(async |sim| {
        let node = cluster::<Journal>(sim, 1, compacting).any();
        write(&node, 0..WRITES).await;
        let last = health(&node).await.last;
        // This also covers the lengths of records, and the header of a frame.
        let (path, offset) = find(&node, Place::Log, last_covered(&node).await - 3);
        (offset - 80..=offset).for_each(|at| node.flip_bit(&path, at).unwrap());
        while_stopped(&node, || {
            assert_eq!(damaged_parts(), [DamagedPart::CoveredEntries]);
            assert_eq!(successor().recover::<Journal>("/data", "/new", |_, _| {}).unwrap().last.index, last);
        })
        .await;
        sim.sleep(ELECTION).await;
        assert_has(&node, WRITES).await;
        assert_sound(&node).await;
        sim.sleep(ELECTION).await;
        assert_has(&node, WRITES).await;
    });
}

#[test]
fn a_log_that_has_lost_entries_is_only_salvaged() {
    scripted(async |sim| {
        let node = cluster::<Journal>(sim, 1, compacting).any();
        write(&node, 0..WRITES).await;
        let last = health(&node).await.last;
        // The damage reaches beyond the entry, so nothing tells what else its batch has changed.
        let (path, offset) = find(&node, Place::Log, WRITES - 3);
        (offset..offset + 30).for_each(|at| node.flip_bit(&path, at).unwrap());
        while_stopped(&node, || {
            assert_eq!(damaged_parts(), [DamagedPart::Log]);
            let refused = successor().recover::<Journal>("/data", "/new", |_, _| {});
            assert!(matches!(refused, Err(BackupError::Store(StoreError::Damaged { .. }))), "{refused:?}");
            let salvaged = successor().salvage::<Journal>("/data", "/new", |_, _| {}).unwrap();
            assert_eq!(
                (salvaged.restored.last.index.0, salvaged.lost_batches),
                (last.0 - 3, 3),
                "{salvaged}"
            );
        })
        .await;
        sim.sleep(ELECTION).await;
        assert!(!node.is_running() && node.last_error().unwrap().contains("damaged"));
    });
}

#[test]
fn a_damaged_store_counts_up_to_its_damage() {
    scripted(async |sim| {
        let node = cluster::<Journal>(sim, 1, |_| {}).any();
        write(&node, 0..10).await;
        let backup =
            node.call(async |service| service.backup("/backups/last", |_, _| {})).await.unwrap().unwrap();
        write(&node, 10..12).await;
        while_stopped(&node, || {
            let plan = |chosen, other| successor().plan_recovery::<Journal>(chosen, &[other]).unwrap();
            assert_eq!(plan("/data", "/backups/last").check(), Ok(()));
            assert_eq!(plan("/backups/last", "/data").sources[1].verdict, SourceVerdict::Newer);
            assert_eq!(
                plan("/data", "/backups/typo").check().unwrap_err().source.verdict,
                SourceVerdict::Uncertain
            );

            damage(&node, Place::Log, 2);
            let damaged = plan("/data", "/backups/last");
            assert_eq!(damaged.check().unwrap_err().source.last, Some(backup.last), "{damaged}");
            let reached = successor().salvage::<Journal>("/data", "/new", |_, _| {}).unwrap().restored.last;
            assert_eq!(damaged.sources[0].last, Some(reached));
            assert_eq!(Inspection::of("/data").unwrap().replicas[0].last, Some(reached));
        })
        .await;
    });
}

/// All writes are in the log before the snapshot is saved. So the segment that then ends has entries on both sides of it.
#[test]
fn skipping_covered_damage_hides_no_later_damage() {
    scripted(async |sim| {
        let node = cluster::<Journal>(sim, 1, compacting).any();
        write(&node, 0..1).await;
        let pipelined = node.call(async |service| {
            for reply in Vec::from_iter((1..WRITES).map(|number| service.write(BASE + number))) {
                reply.await.unwrap();
            }
        });
        pipelined.await.unwrap();
        sim.sleep(SECOND).await;
        let (path, offset) = find(&node, Place::Log, last_covered(&node).await);
        (offset - 80..=offset).for_each(|at| node.flip_bit(&path, at).unwrap());
        damage(&node, Place::Log, WRITES - 3);
        while_stopped(&node, || {
            assert_eq!(damaged_parts(), [DamagedPart::CoveredEntries, DamagedPart::Log]);
            let salvaged = successor().salvage::<Journal>("/data", "/new", |_, _| {}).unwrap();
            assert_eq!((salvaged.lost_entries, salvaged.lost_batches), (3, 0), "{salvaged}");
        })
        .await;
        sim.sleep(ELECTION).await;
        assert!(!node.is_running() && node.last_error().unwrap().contains("damaged"));
    });
}

/// The second snapshot follows the first so soon that it ends no segment.
#[test]
fn covered_damage_in_the_newest_segment_blocks_no_start() {
    scripted(async |sim| {
        let node = cluster::<Journal>(sim, 1, scrubbing).any();
        write(&node, 0..2 * WRITES).await;
        let covered = last_covered(&node).await;
        let (path, _) = find(&node, Place::Log, covered);
        assert_eq!(path, find(&node, Place::Log, 2 * WRITES - 1).0, "the entry is in the newest segment");
        damage(&node, Place::Log, covered - 1);
        damage(&node, Place::Log, covered);
        restart(sim, &node).await;
        assert_has(&node, 2 * WRITES).await;
        // The start has discarded the damaged entries.
        assert_sound(&node).await;
        sim.sleep(ELECTION).await;
        assert_has(&node, 2 * WRITES).await;
    });
}

#[test]
fn an_uncovered_entry_of_the_newest_segment_is_needed() {
    scripted(async |sim| {
        let node = cluster::<Journal>(sim, 1, compacting).any();
        write(&node, 0..2 * WRITES).await;
        let first_uncovered = last_covered(&node).await + 1;
        damage(&node, Place::Log, first_uncovered);
        while_stopped(&node, || {
            assert_eq!(damaged_parts(), [DamagedPart::Log]);
            let salvaged = successor().salvage::<Journal>("/data", "/new", |_, _| {}).unwrap();
            assert_eq!((salvaged.lost_entries, salvaged.lost_batches), (2 * WRITES - first_uncovered, 0));
        })
        .await;
        sim.sleep(ELECTION).await;
        assert!(!node.is_running() && node.last_error().unwrap().contains("damaged"));
    });
}

#[test]
fn a_host_scrubs_its_store_and_labels_its_groups() {
    scripted(async |sim| {
        let node = sim.nodes(1, super::start_host).any();
        node.call(async |host| host.groups[1].write(BASE).await).await.unwrap().unwrap();
        damage(&node, Place::Log, 0);
        sim.sleep(62 * SECOND).await;
        restart(sim, &node).await;
        let journal = node.call(async |host| host.groups[1].read(()).await).await.unwrap().unwrap();
        assert_eq!(journal.values(), [BASE]);

        sim.inject(Fault::HungDisk(node.host()));
        sim.sleep(4 * SECOND).await;
        let all =
            node.call(async |host| Vec::from_iter(host.groups.iter().map(Service::health))).await.unwrap();
        sim.heal_all();
        assert_eq!(all[1].group, Some(GroupId(1)));
        let page = Health::all_to_prometheus(&all);
        assert!(page.contains("quorate_ready{cluster=\"1\",node=\"1\",group=\"1\"} 0\n"), "{page}");
        let series: Vec<_> = page.lines().map(|line| line.rsplit_once(' ').unwrap().0).collect();
        assert_eq!(std::collections::BTreeSet::from_iter(&series).len(), series.len(), "{page}");
    });
}

#[test]
fn the_scrub_reads_a_long_segment_to_its_end() {
    const COUNT: u64 = 4000;
    scripted(async |sim| {
        let node = cluster::<Journal>(sim, 1, |setup| setup.options.limits.scrub_interval = SECOND).any();
        write(&node, 0..COUNT).await;
        let (path, offset) = find(&node, Place::Log, COUNT - 1);
        assert!(offset > 256 << 10, "byte {offset} is in the first piece");
        node.flip_bit(path, offset).unwrap();
        sim.sleep(5 * SECOND).await;
        assert_eq!(health(&node).await.metrics.damage_repaired, 1);
    });
}

/// Counts its commands. A query makes the count of one replica wrong, as a fault of the memory would.
#[derive(Default)]
struct Fragile {
    count: u64,
    is_wrong: AtomicBool,
}

impl Fragile {
    fn count(&self) -> u64 {
        self.count + u64::from(self.is_wrong.load(Relaxed))
    }
}

impl StateMachine for Fragile {
    type Command = u64;
    type Response = ();
    type Query = ();
    type Answer = ();
    type Snapshot = [u64; 1];

    fn apply(&mut self, _: Index, _: u64) {
        self.count += 1;
    }
    fn query(&self, (): ()) {
        self.is_wrong.store(true, Relaxed);
    }
    fn snapshot(&self) -> [u64; 1] {
        [self.count()]
    }
    fn restore(&mut self, count: u64) {
        self.count = count;
    }
    fn digest(&self) -> Option<u64> {
        Some(self.count())
    }
}

#[test]
fn a_diverged_replica_saves_no_snapshot_for_a_repair() {
    scripted(async |sim| {
        sim.tolerate_node_errors();
        let nodes = cluster::<Fragile>(sim, 3, |setup| {
            setup.config.compact_after_bytes = COMPACT_AFTER_BYTES;
            setup.options.limits.scrub_interval = SECOND;
        });
        let [leader, wrong, sound] = elected(sim, &nodes).await;
        let write = async |value| leader.call(async |it| it.write(value).await).await.unwrap().unwrap();
        write(BASE).await;
        while health(&wrong).await.status.snapshot == Index(0) {
            write(0).await;
        }
        wrong.call(async |service| service.read_local(()).await).await.unwrap().unwrap();
        write(0).await;
        sim.sleep(3 * SECOND).await;
        let before = health(&wrong).await.status;
        assert!(before.diverged.is_some());

        damage(&wrong, Place::Log, 0);
        damage(&sound, Place::Log, 0);
        sim.sleep(6 * SECOND).await;
        assert_eq!(health(&sound).await.metrics.damage_repaired, 1);
        let after = health(&wrong).await;
        assert_eq!((after.metrics.damage_found, after.status.snapshot), (1, before.snapshot));
    });
}
