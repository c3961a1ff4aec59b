//! The acts of an operator: with a state machine that has arguments, with diverged stores, and on a disk that fails.

use quorate::driver::link::MemoryNetwork;
use quorate::driver::service::{Service, Setup, SourceVerdict};
use quorate::id::{ClusterId, NodeId};
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::testing::simulation::{Boot, Fault, Sim, SimNode};

use super::damage::{BASE, WRITES, compacting, write};
use super::fixture::{ELECTION, cluster, elected, scripted};
use super::journal::Journal;
use crate::failing_io::{Workstation, copy_store, fail_each_write, on_a_slow_disk};

/// Retains numbers up to its capacity. The default one has no room.
#[derive(Default)]
struct Shelf {
    capacity: usize,
    numbers: Vec<u64>,
}

impl StateMachine for Shelf {
    type Command = u64;
    type Response = ();
    type Query = ();
    type Answer = Vec<u64>;
    type Snapshot = Vec<u64>;

    fn apply(&mut self, _: Index, number: u64) {
        self.restore(number);
    }

    fn query(&self, (): ()) -> Vec<u64> {
        self.numbers.clone()
    }

    fn snapshot(&self) -> Vec<u64> {
        self.numbers.clone()
    }

    fn restore(&mut self, number: u64) {
        if self.numbers.len() < self.capacity {
            self.numbers.push(number);
        }
    }

    fn empty(&self) -> Self {
        Self { capacity: self.capacity, numbers: Vec::new() }
    }
}

fn setup(boot: &Boot) -> Setup {
    boot.service_setup().with_state(Shelf { capacity: 10, numbers: Vec::new() })
}

#[test]
fn a_backup_is_read_with_the_state_of_the_program() {
    scripted(async |sim| {
        let nodes = sim.nodes::<Service<Shelf>>(1, |boot| {
            if boot.is_first() {
                setup(boot).create(boot.directory())?;
            }
            Ok(setup(boot).start(boot.directory())?)
        });
        nodes.retry(async |shelf| shelf.write(7).await).await;
        let backup = nodes.back_up().await;

        let restored = nodes.restore(&backup, 1).await;
        assert_eq!(restored.retry(async |shelf| shelf.read(()).await).await, [7]);

        let restored = nodes.restore_with(&backup, 1, setup).await;
        assert_eq!(restored.retry(async |shelf| shelf.read(()).await).await, [7]);
    });
}

#[test]
fn a_founder_is_replaced_right_after_the_start() {
    scripted(async |sim| {
        let nodes = sim.service::<Shelf>(3);
        let successor = nodes.replace(NodeId(1)).await;
        assert_eq!(successor.call(async |shelf| shelf.read(()).await).await, Ok(Ok(Vec::new())));
    });
}

/// From the oldest to the newest. The deposed leader has the longest log.
const SOURCES: [&str; 4] = ["/deposed", "/early", "/nightly", "/late"];
/// The writes in the backup `/nightly`. They fill a page that no snapshot covers.
const BACKED_UP: u64 = WRITES + 3;
const ACKNOWLEDGED: u64 = BACKED_UP + 1;

async fn diverged_sources(sim: Sim) -> Workstation {
    let nodes = cluster::<Journal>(sim, 3, compacting);
    let [deposed, early, late] = elected(sim, &nodes).await;
    write(&deposed, 0..WRITES).await;
    sim.inject(Fault::Isolate(deposed.host()));
    deposed.call(async |service| (0..20).for_each(|_| drop(service.write(0)))).await.unwrap();
    sim.sleep(ELECTION).await;
    let mut files = copy_store(&deposed, "/deposed");
    files.extend(copy_store(&early, "/early"));

    write(&late, WRITES..BACKED_UP).await;
    let backup = late.call(async |service| fail_each_write(|file| service.backup_to(file, |_, _| {})));
    files.push(("/nightly".into(), backup.await.unwrap()));
    write(&late, BACKED_UP..ACKNOWLEDGED).await;
    files.extend(copy_store(&late, "/late"));
    nodes.all().iter().for_each(SimNode::destroy);
    Workstation::new(sim, files)
}

fn successor() -> Setup {
    Setup::new(ClusterId(2), NodeId(1), [(NodeId(1), "n1:1")]).with_link(MemoryNetwork::new().link(NodeId(1)))
}

/// The new cluster in `directory` has the first `count` writes, and their three pages.
fn assert_founded(host: &Workstation, directory: &str, count: u64) {
    host.run(|| {
        let service = successor().start::<Journal>(directory).unwrap();
        let journal = service.read(()).wait().unwrap();
        assert_eq!(journal.values(), Vec::from_iter(BASE..BASE + count), "{directory}");
        for page in 0..3 {
            assert_eq!(Some(service.read_page(page).wait().unwrap().to_vec()), journal.page(page));
        }
        service.shutdown_now();
        service.join().unwrap();
    });
}

#[test]
fn a_plan_ranks_each_of_several_diverged_sources() {
    scripted(async |sim| {
        let host = diverged_sources(sim).await;
        for (rank, chosen) in SOURCES.into_iter().enumerate() {
            let others = [2, 3, 0, 1];
            let plan = host
                .run(|| successor().plan_recovery::<Journal>(chosen, &others.map(|it| SOURCES[it])))
                .unwrap();
            let verdicts: Vec<_> = plan.sources[1..].iter().map(|source| source.verdict).collect();
            let expected =
                others.map(|other| if other > rank { SourceVerdict::Newer } else { SourceVerdict::NotNewer });
            assert_eq!(verdicts, expected, "{plan}");
            assert_eq!(plan.check().is_ok(), chosen == "/late", "{plan}");
        }
    });
}

#[test]
fn a_new_cluster_hides_no_failed_read_or_sync() {
    on_a_slow_disk().run(async |sim| {
        let host = diverged_sources(sim).await;
        let restore = |path: &str| successor().restore::<Journal>("/nightly", path, |_, _| {});
        for (path, _) in host.fail_each_call("/restored", restore) {
            assert_founded(&host, &path, BACKED_UP);
        }
        let recover = |path: &str| successor().recover::<Journal>("/late", path, |_, _| {});
        for (path, _) in host.fail_each_call("/recovered", recover) {
            assert_founded(&host, &path, ACKNOWLEDGED);
        }
    });
}
