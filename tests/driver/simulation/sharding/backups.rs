//! Backups under faults and moves, and their restore into a new cluster.

use std::cell::RefCell;
use std::io::{self, Write};
use std::time::Duration;

use quorate::driver::service::BackupError;
use quorate::driver::sharding::{Hindrance, Node, RecoveryError, Setup, verify_backup};
use quorate::id::ClusterId;
use quorate::sharding::Obstacle;
use quorate::testing::simulation::{Fault, FaultMix, Sim, SimNode, Simulation};

use super::fixture::{Fixture, Load, Member, launch, long_scenario, sleep};
use super::history::{History, Method};
use super::journals::{ALARM, Journal, Journals, Name, key};

const NAMES: [Name; 6] = [20, 60, 100, 140, 180, 220];
const NEW_CLUSTER: ClusterId = ClusterId(2);
const PAUSE: Duration = Duration::from_millis(400);

/// Runs a call that blocks in a task of its own, so that the clients of the test go on.
async fn blocking<T: Send + std::fmt::Debug + 'static>(
    sim: Sim,
    node: &Node<Journals>,
    call: impl FnOnce(Node<Journals>) -> Result<T, RecoveryError> + Send + 'static,
) -> Result<T, String> {
    let node = node.clone();
    let result = sim.spawn(async move { call(node) }).await;
    result.map_err(|down| down.to_string())?.map_err(|error| error.to_string())
}

fn bytes_of_backup(node: &Node<Journals>) -> Result<Vec<u8>, RecoveryError> {
    let mut bytes = Vec::new();
    node.backup_to(&mut bytes).map(|_| bytes)
}

async fn move_a_shard(sim: Sim, node: &Node<Journals>) {
    let groups: Vec<_> = node.layout().groups().map(|(group, _)| group).collect();
    let at = key(sim.pick(&NAMES));
    if !groups.is_empty() {
        _ = node.split(at.clone()).await;
        _ = node.move_shard(at, sim.pick(&groups)).await;
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_with_backups_and_restores() {
    let paths = ["sharding: a move spoils the snapshots of a backup"];
    Simulation::new(0..4).must_reach(paths).run(async |sim| {
        let old: Fixture = Fixture::with_program(3, |boot| {
            let mut setup = Setup::from(boot.service_setup());
            setup.goals.replicas = boot.sim().vary("goals.replicas", 2, &[1, 3]);
            setup.timing.chunk_bytes = boot.sim().vary("timing.chunk_bytes", 1024, &[1]);
            launch(boot, setup)
        });
        let history = History::new(sim);
        let backups = RefCell::new(Vec::new());
        let back_up = async |node: &Node<Journals>| {
            move_a_shard(sim, node).await;
            sim.delay(PAUSE / 8).await;
            let began = sim.now();
            let bytes = blocking(sim, node, |node| bytes_of_backup(&node)).await?;
            backups.borrow_mut().push((began, bytes));
            Ok::<_, String>(())
        };
        let work = sim.concurrently(3, async |role| {
            while sim.faults_continue() {
                match role {
                    0 => old.0.retry(&back_up).await,
                    _ => _ = history.call(&old.0.any(), Method::Write, sim.pick(&NAMES)).await,
                }
                sim.delay(PAUSE).await;
            }
        });
        sim.with_fault_mix(FaultMix::default().lasting(Duration::from_secs(10)), work).await;
        let journals = read_all(&old).await;
        old.0.all().iter().for_each(SimNode::destroy);

        let (began, bytes) = sim.pick(&backups.take());
        assert_eq!(verify_backup(&bytes[..]).unwrap().missing, []);
        let restored = read_all(&restore_under_faults(sim, &bytes).await).await;
        for ((name, journal), restored) in NAMES.into_iter().zip(journals).zip(restored) {
            history.check(name, &journal);
            assert!(journal.starts_with(&restored), "journal {name} never was {restored:?}");
            assert!(
                restored.len() >= history.acknowledged(name, began),
                "journal {name} lacks a write: {restored:?}"
            );
        }
    });
}

async fn read_all(fixture: &Fixture) -> Vec<Journal> {
    let mut journals = Vec::new();
    for name in NAMES {
        journals.push(fixture.0.retry(async |node| node.read(name).await).await);
    }
    journals
}

async fn restore_under_faults(sim: Sim, bytes: &[u8]) -> Fixture {
    let new = Fixture::restoring(sim.pick(&[1, 3, 4]), NEW_CLUSTER);
    let restore = new.0.retry(async |node| {
        let bytes = bytes.to_vec();
        blocking(sim, node, move |node| match node.restore_from(&bytes[..]) {
            // An attempt was killed at its very end.
            Err(RecoveryError::NothingLost) => Ok(()),
            result => result.map(|rescued| assert_eq!(rescued.lost, [])),
        })
        .await
    });
    sim.with_fault_mix(FaultMix::default().lasting(Duration::from_secs(5)), restore).await;
    new
}

#[test]
fn an_interrupted_restore_serves_no_missing_key() {
    long_scenario(|sim| {
        let old = Fixture::new(3, |_| {});
        old.node(1).stop_balancing();
        old.node(1).fill(Load::names());
        let bytes = old.node(2).back_up();
        old.0.all().iter().for_each(SimNode::destroy);

        let node: Member = Fixture::restoring(3, NEW_CLUSTER).any();
        let cut = node.with(|node| node.restore_from(&bytes[..bytes.len() - 20]));
        assert!(matches!(cut, Err(RecoveryError::Data(BackupError::Truncated))), "{cut:?}");
        node.await_hindrance(&Hindrance::NotRestored);
        assert_eq!(node.append(0), Ok(2));
        assert_eq!(node.with(|node| sim.block_on(sim.timeout(5 * PAUSE, node.read(248)))), None);
        assert_eq!(node.with(|node| sim.block_on(sim.timeout(PAUSE, node.ready()))), None);

        assert_eq!(node.with(|node| node.restore_from(&bytes[..])).unwrap().lost, []);
        node.run(Node::ready).unwrap();
        assert_eq!(node.rest().hindrances, []);
        Load::names().for_each(|name| assert_eq!(node.length(name), Ok(if name == 0 { 2 } else { 1 })));
    });
}

#[test]
fn mistakes_with_backups_are_refused() {
    long_scenario(|_| {
        let node = Fixture::new(1, |_| {}).node(1);
        node.fill(NAMES.into_iter());
        let written = node.with(|node| node.backup("/backups/first")).unwrap();
        let bytes = node.0.read_file("/backups/first").unwrap();
        assert_eq!(verify_backup(&bytes[..]).unwrap(), written);
        assert_eq!(written.bytes, bytes.len() as u64);
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert!(
                verify_backup(&damaged[..]).is_err() && verify_backup(&bytes[..at]).is_err(),
                "byte {at}"
            );
        }
        assert!(verify_backup(&[&bytes[..], &[0]].concat()[..]).is_err());

        let again = node.with(|node| node.backup("/backups/first"));
        assert!(matches!(again, Err(RecoveryError::Data(BackupError::Exists { .. }))), "{again:?}");
        let over_live_keys = node.with(|node| node.restore("/backups/first"));
        assert!(matches!(over_live_keys, Err(RecoveryError::NothingLost)), "{over_live_keys:?}");
        let twin: Member = Fixture::restoring(1, written.cluster).any();
        let same_id = twin.with(|node| node.restore_from(&bytes[..]));
        assert!(matches!(same_id, Err(RecoveryError::SameCluster(_))), "{same_id:?}");

        node.append(ALARM).unwrap();
        let useless = node.with(bytes_of_backup);
        assert!(matches!(useless, Err(RecoveryError::Obstructed(Obstacle::LogTime))), "{useless:?}");
    });
}

/// Blocks once, for this long, and discards all bytes.
pub struct SlowFile(pub Duration);

impl Write for SlowFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        sleep(std::mem::take(&mut self.0));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_backup_outlasts_the_retention_of_its_snapshots() {
    long_scenario(|_| {
        let node = Fixture::new(1, |_| {}).node(1);
        node.fill(NAMES.into_iter());
        let written = node.with(|node| node.backup_to(SlowFile(Duration::from_secs(70))));
        assert_eq!(written.unwrap().missing, []);
    });
}

#[test]
fn a_fifth_backup_displaces_none_that_runs() {
    long_scenario(|sim| {
        let node = Fixture::new(1, |_| {}).node(1);
        let back_up = async |node: &Node<Journals>| {
            blocking(sim, node, |node| node.backup_to(SlowFile(Duration::from_secs(20)))).await.is_ok()
        };
        let results = sim.block_on(sim.concurrently(5, async |turn| {
            sim.sleep(Duration::from_secs(3 * turn as u64)).await;
            node.0.call(&back_up).await.unwrap()
        }));
        assert_eq!(results, [true, true, true, true, false]);
    });
}

#[test]
fn a_backup_waits_only_once_for_a_node_that_lags() {
    const TIMEOUT: Duration = Duration::from_secs(3);
    long_scenario(|sim| {
        let fixture = Fixture::new(3, |setup| setup.service.config.request_timeout = TIMEOUT);
        let full = fixture.node(1);
        full.stop_balancing();
        sim.inject(Fault::FullDisk(full.0.host()));
        for _ in 0..2 {
            sleep(2 * TIMEOUT);
            fixture.node(2).fill(NAMES.into_iter());
        }
        let began = sim.now();
        let backup = full.back_up();
        assert!((began + TIMEOUT..began + 2 * TIMEOUT).contains(&sim.now()), "{began:?} to {:?}", sim.now());

        fixture.0.all().iter().for_each(SimNode::destroy);
        let node: Member = Fixture::restoring(1, NEW_CLUSTER).any();
        assert_eq!(node.with(|node| node.restore_from(&backup[..])).unwrap().lost, []);
        NAMES.into_iter().for_each(|name| assert_eq!(node.length(name), Ok(2)));
    });
}

#[test]
fn the_sessions_of_a_backup_mask_no_write_of_a_new_cluster() {
    long_scenario(|sim| {
        // Below level 2, all clusters issue the same session ids.
        let old = Fixture::new(1, |setup| setup.service.config.max_level = 1).node(1);
        old.append(0).unwrap();
        let bytes = old.back_up();
        old.0.destroy();

        let new = sim.nodes(1, |boot| {
            let mut setup = Setup::new(NEW_CLUSTER, boot.me(), boot.members()).restoring();
            setup.service.config.max_level = 1;
            launch(boot, setup)
        });
        let node = Member(new.any());
        assert_eq!(node.with(|node| node.restore_from(&bytes[..])).unwrap().lost, []);
        assert_eq!(node.append(0), Ok(2));
    });
}

/// With `QUORATE_BLESS=1`, a missing file is written.
#[test]
fn a_backup_of_the_first_format_is_restored() {
    long_scenario(|_| {
        let path =
            std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../data/golden/sharding/backup.bin");
        if !path.exists() && std::env::var_os("QUORATE_BLESS").is_some() {
            let old = Fixture::new(2, |_| {}).node(1);
            old.fill(NAMES.into_iter());
            std::fs::write(&path, old.back_up()).unwrap();
        }
        let golden = std::fs::read(path).unwrap();
        let node: Member = Fixture::restoring(1, NEW_CLUSTER).any();
        assert_eq!(node.with(|node| node.restore_from(&golden[..])).unwrap().lost, []);
        NAMES.into_iter().for_each(|name| assert_eq!(node.append(name), Ok(2)));
    });
}
