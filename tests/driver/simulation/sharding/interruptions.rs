//! Each remote call, read and write of a backup, a restore, a recovery or a salvage fails in turn. An operation that reports success
//! must have every acknowledged write.

use std::time::Duration;

use quorate::driver::sharding::{RecoveryError, SalvageSources, Setup};
use quorate::id::{ClusterId, NodeId};
use quorate::sharding::MAP;
use quorate::testing::simulation::{Fault, Sim, SimNode};
use quorate_core::internal::sharding::{BACKUP_MAGIC, BackupCall, Block, Blocks, Call};

use super::disasters::lose;
use super::fixture::{Fixture, Member, launch, long_scenario, patient, setup_of, sleep};
use super::journals::{Journals, Name, append, key};
use super::lossy::{LossyNetwork, Mishap, is_for_rescue, is_for_snapshot};
use crate::failing_io::{FailingStream, Workstation, copy_store, fail_each_write, on_a_slow_disk};

const SECOND: Duration = Duration::from_secs(1);
const NEW_CLUSTER: ClusterId = ClusterId(2);
/// With two or three founders, each group has some of these journals.
const NAMES: [Name; 4] = [0, 1, 150, 240];

/// The length of each journal.
type Lengths = [usize; NAMES.len()];

fn append_to_all(node: &Member) -> Lengths {
    NAMES.map(|name| node.append(name).unwrap())
}

fn lengths(node: &Member) -> Lengths {
    NAMES.map(|name| node.length(name).unwrap())
}

/// Restores a backup into a new cluster.
fn restored(backup: &[u8]) -> Lengths {
    let node: Member = Fixture::restoring(1, NEW_CLUSTER).any();
    let rescued = node.with(|node| node.restore_from(backup)).unwrap();
    assert_eq!(rescued.lost, []);
    let lengths = lengths(&node);
    assert_eq!(rescued.keys, lengths.iter().filter(|length| **length > 0).count() as u64);
    node.0.destroy();
    lengths
}

fn lossy_cluster(network: &LossyNetwork, founders: usize, replicas: usize) -> Fixture {
    let network = network.clone();
    let fixture = Fixture::with_program(founders, move |boot| {
        let mut setup = setup_of(boot);
        setup.goals.replicas = replicas;
        setup.timing.request_timeout = 3 * SECOND;
        launch(boot, network.attach(setup))
    });
    fixture.node(1).stop_balancing();
    fixture
}

#[test]
fn a_backup_is_whole_or_fails_whichever_call_fails() {
    long_scenario(|_| {
        let network = LossyNetwork::default();
        // This node has no replica, so it fetches each snapshot from another one.
        let node = lossy_cluster(&network, 2, 2).join();
        for turn in 0.. {
            let acknowledged = append_to_all(&node);
            network.fail(is_for_snapshot, turn..turn + 1, Mishap::ReplyLost);
            assert_eq!(restored(&node.back_up()), acknowledged, "call {turn}");
            if !network.heal() {
                assert!(turn >= 6, "two snapshots need more than {turn} calls");
                break;
            }
            for mishap in Mishap::IMMEDIATE {
                network.fail(is_for_snapshot, turn..usize::MAX, mishap);
                let result = node.with(|node| node.backup("/backups/failed"));
                assert!(
                    matches!(result, Err(RecoveryError::NoSnapshot(_))),
                    "call {turn}, {mishap:?}: {result:?}"
                );
                assert!(node.0.files("/backups").unwrap().is_empty());
            }
        }
    });
}

#[test]
fn a_backup_is_whole_if_a_shard_moves_between_its_snapshots() {
    let paths = ["sharding: a move spoils the snapshots of a backup"];
    crate::scenario(0..1).must_reach(paths).run(async |_| {
        let network = LossyNetwork::default();
        let node = lossy_cluster(&network, 2, 2).join();
        node.run(|node| node.split(key(1))).unwrap();
        // The move ends while the backup waits for the snapshot of its source.
        for (turn, neighbour) in [240, 0].into_iter().enumerate() {
            let acknowledged = append_to_all(&node);
            let to = node.owner(neighbour);
            node.run(|node| node.move_shard(key(1), to)).unwrap();
            network.fail(is_for_snapshot, turn..turn + 1, Mishap::Lost);
            assert_eq!(restored(&node.back_up()), acknowledged);
        }
    });
}

#[test]
fn each_failed_write_or_read_of_a_file_is_reported() {
    long_scenario(|sim| {
        let old = Fixture::new(2, |_| {});
        let acknowledged = append_to_all(&old.node(1));
        let backup = fail_each_write(|file| old.node(1).with(|node| node.backup_to(file)));
        old.0.all().iter().for_each(SimNode::destroy);

        let cut = backup[..backup.len() - 1].to_vec();
        let new = sim.nodes(1, move |boot| {
            boot.write_file("/cut", &cut)?;
            launch(boot, patient(Setup::new(NEW_CLUSTER, boot.me(), boot.members())).restoring())
        });
        let node: Member = Member(new.any());
        // A file is verified to its end before its first section is restored.
        assert!(node.with(|node| node.restore("/cut")).is_err());
        assert!(node.layout().shard_count() <= 1);
        for calls in 0.. {
            let mut file = FailingStream::after(calls, &backup[..]);
            let result = node.with(|node| node.restore_from(&mut file));
            assert_eq!(result.is_err(), file.has_failed(), "call {calls}: {result:?}");
            if result.is_ok() {
                break;
            }
        }
        assert_eq!(lengths(&node), acknowledged);
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_restore_is_whole_whichever_reply_is_lost() {
    long_scenario(|sim| {
        let old = Fixture::new(2, |_| {});
        let acknowledged = append_to_all(&old.node(1));
        let backup = old.node(1).back_up();
        old.0.all().iter().for_each(SimNode::destroy);

        for turn in 0.. {
            let network = LossyNetwork::default();
            let attached = network.clone();
            let new: Fixture = Fixture(sim.nodes(2, move |boot| {
                let mut setup = patient(Setup::new(NEW_CLUSTER, boot.me(), boot.members())).restoring();
                setup.goals.replicas = 1;
                launch(boot, attached.attach(setup))
            }));
            // A follower calls the map over the network.
            new.any().await_progress("the map is founded", |_, layout| layout.shard_count() > 0);
            let leader = new.any().with(|node| node.leader_of(MAP));
            let node = Member(new.0.all().into_iter().find(|node| Some(node.id()) != leader).unwrap());
            network.fail(is_for_rescue, turn..turn + 1, Mishap::ReplyLost);
            assert_eq!(node.with(|node| node.restore_from(&backup[..])).unwrap().lost, []);
            assert_eq!(lengths(&node), acknowledged, "call {turn}");
            new.0.all().iter().for_each(SimNode::destroy);
            if !network.heal() {
                assert!(turn >= 10, "two moves need more than {turn} calls");
                break;
            }
        }
    });
}

#[test]
fn a_recovery_changes_nothing_without_its_best_survivor() {
    long_scenario(|_| {
        let network = LossyNetwork::default();
        let fixture = lossy_cluster(&network, 6, 4);
        let group = fixture.node(1).owner(0);
        let members = fixture.node(1).layout().group(group).unwrap().members.clone();
        let (dead, survivors) = members.split_at(2);
        let [fresh, stale] = [0, 1].map(|place| fixture.node(survivors[place].0));
        stale.append(0).unwrap();
        fixture.kill(stale.0.id().0);
        assert_eq!(fresh.append(0), Ok(2));
        dead.iter().for_each(|id| fixture.kill(id.0));
        // A leader that still ran would repair the stale replica.
        sleep(SECOND);
        fixture.start(stale.0.id().0);
        lose(&fixture, dead);

        for (turn, mishap) in (0..).flat_map(|turn| Mishap::IMMEDIATE.map(|mishap| (turn, mishap))) {
            network.fail(is_for_snapshot, turn..usize::MAX, mishap);
            let result = stale.with(|node| node.recover_group(group));
            assert_eq!(result.is_err(), network.heal(), "call {turn}, {mishap:?}: {result:?}");
            match result {
                Err(RecoveryError::NewerSource(_)) if turn == 0 => {}
                Err(RecoveryError::SurvivorSilent(_, silent)) => assert_eq!(silent, fresh.0.id()),
                Ok(_) if turn > 2 => break,
                other => panic!("call {turn}, {mishap:?}: {other:?}"),
            }
        }
        assert_eq!(stale.length(0), Ok(2));
    });
}

#[test]
fn a_restore_spares_a_survivor_that_it_cannot_fetch() {
    long_scenario(|_| {
        let network = LossyNetwork::default();
        let fixture = lossy_cluster(&network, 4, 2);
        let group = fixture.node(1).owner(0);
        let members = fixture.node(1).layout().group(group).unwrap().members.clone();
        let outsider = fixture.node((1..=4).find(|id| members.iter().all(|it| it.0 != *id)).unwrap());
        let backup = outsider.back_up();
        outsider.append(0).unwrap();
        lose(&fixture, &members[1..]);

        let is_fetch = |call: &Call| matches!(call, Call::Backup(_, BackupCall::Fetch(..)));
        network.fail(is_fetch, 0..usize::MAX, Mishap::Absent);
        let refusal = outsider.with(|node| node.restore_from(&backup[..])).unwrap_err();
        assert!(matches!(refusal, RecoveryError::NewerSource(_)), "{refusal:?}");
        assert!(refusal.to_string().contains("has not delivered"), "{refusal}");
    });
}

/// The remains of three groups. Each source is ahead of the one before it in another group.
///
/// | source | lengths | |
/// |---|---|---|
/// | `/deposed` | 1, 11, 1, 1 | the longest log of the first group, with uncommitted writes |
/// | `/early` | 2, 1, 1, 1 | |
/// | `/nightly` | 2, 1, 1, 2 | a backup |
/// | `/late` | 2, 1, 2, 2 | |
fn diverged_sources(sim: Sim) -> Workstation {
    let fixture = Fixture::new(3, |_| {});
    let node = fixture.node(1);
    node.stop_balancing();
    append_to_all(&node);
    sleep(SECOND);
    let group = node.owner(0);
    let leader = node.with(|node| node.leader_of(group)).unwrap().0;
    let [deposed, early, late] = [0, 1, 2].map(|after| fixture.node((leader + after - 1) % 3 + 1));
    sim.inject(Fault::Isolate(deposed.0.host()));
    deposed.with(|node| (0..10).for_each(|_| drop(node.write_here(append(1)))));
    sleep(2 * SECOND);
    let mut files = copy_store(&deposed.0, "/deposed");
    deposed.0.destroy();

    early.append(0).unwrap();
    files.extend(copy_store(&early.0, "/early"));
    late.append(240).unwrap();
    files.push(("/nightly".into(), late.back_up()));
    late.append(150).unwrap();
    files.extend(copy_store(&late.0, "/late"));
    fixture.0.all().iter().for_each(SimNode::destroy);
    Workstation::new(sim, files)
}

fn sources(directories: &[&str], backup: Option<&str>) -> SalvageSources {
    let mut sources = SalvageSources::new(directories);
    sources.backup = backup.map(Into::into);
    sources
}

fn operator() -> Setup {
    Setup::new(ClusterId(1), NodeId(1), [(NodeId(1), "n1:7100")])
}

#[test]
fn a_salvage_ranks_diverged_sources_in_any_order() {
    long_scenario(|sim| {
        let host = diverged_sources(sim);
        let cases = [
            (sources(&["/deposed"], None), [1, 11, 1, 1]),
            (sources(&["/deposed", "/early"], None), [2, 1, 1, 1]),
            (sources(&["/early", "/late", "/deposed"], None), [2, 1, 2, 2]),
            (sources(&["/deposed"], Some("/nightly")), [2, 1, 1, 2]),
            (sources(&["/early", "/deposed"], Some("/nightly")), [2, 1, 1, 2]),
            (sources(&["/late", "/early"], Some("/nightly")), [2, 1, 2, 2]),
        ];
        for (number, (sources, expected)) in cases.into_iter().enumerate() {
            let path = format!("/salvaged-{number}");
            host.run(|| operator().salvage_from::<Journals>(&sources, &path)).unwrap();
            assert_eq!(restored(&host.read_file(&path)), expected, "{sources:?}");
        }
    });
}

#[test]
fn a_salvage_mixes_no_two_clusters_with_one_id() {
    long_scenario(|sim| {
        let mut files = Vec::new();
        for name in ["/own", "/foreign"] {
            let node = Fixture::new(1, |_| {}).any();
            append_to_all(&node);
            files.extend(copy_store(&node.0, name));
            files.push((format!("{name}.backup").into(), node.back_up()));
            let copy = copy_store(&node.0, &format!("{name}-without-layout"));
            files.extend(copy.into_iter().filter(|(path, _)| !path.ends_with("layout")));
            node.0.destroy();
        }
        let host = Workstation::new(sim, files);
        let salvage = |sources| host.run(|| operator().salvage_from::<Journals>(&sources, "/salvaged"));
        // Only the layout file has the identity of the cluster.
        let store = salvage(sources(&["/own", "/own-without-layout", "/foreign"], None));
        assert!(
            matches!(&store, Err(RecoveryError::OtherCluster(it)) if it.ends_with("foreign")),
            "{store:?}"
        );
        let backup = salvage(sources(&["/own", "/own-without-layout"], Some("/foreign.backup")));
        assert!(matches!(backup, Err(RecoveryError::ForeignBackup { .. })), "{backup:?}");
        salvage(sources(&["/own-without-layout"], None)).unwrap();
        assert_eq!(restored(&host.read_file("/salvaged")), [1; NAMES.len()]);
    });
}

/// The blocks of a backup after its header, which has the time.
fn content(backup: &[u8]) -> Vec<Block> {
    let mut decoder = Blocks::default();
    let mut blocks = Vec::new();
    let mut rest = &backup[BACKUP_MAGIC.len()..];
    while let Some((length, tail)) = rest.split_first_chunk() {
        let (body, tail) = tail.split_at(u32::from_le_bytes(*length) as usize);
        blocks.push(decoder.decode(body).unwrap());
        rest = tail;
    }
    blocks.split_off(1)
}

/// Whichever read or sync fails, a salvage that reports no damage has the `expected` journals.
fn fail_each_call_of_salvage(host: &Workstation, sources: &SalvageSources, expected: Lengths) {
    let mut salvaged =
        host.fail_each_call("/salvaged", |path| operator().salvage_from::<Journals>(sources, path));
    salvaged.retain(|(_, report)| report.damage.is_empty());
    salvaged.dedup_by_key(|(path, _)| content(&host.read_file(path)));
    assert!(!salvaged.is_empty());
    for (path, report) in salvaged {
        assert_eq!(restored(&host.read_file(&path)), expected, "{path}: {report}");
    }
}

#[test]
fn a_salvage_hides_no_failed_read() {
    on_a_slow_disk().run(async |sim| {
        // The newer source is first the store, and then the backup.
        for is_store_newer in [true, false] {
            let node = Fixture::new(1, |_| {}).any();
            node.append(0).unwrap();
            let mut files = copy_store(&node.0, "/store");
            let mut backup = node.back_up();
            node.append(0).unwrap();
            if is_store_newer {
                files = copy_store(&node.0, "/store");
            } else {
                backup = node.back_up();
            }
            node.0.destroy();
            files.push(("/nightly".into(), backup));
            let host = Workstation::new(sim, files);
            fail_each_call_of_salvage(&host, &sources(&["/store"], Some("/nightly")), [2, 0, 0, 0]);
        }
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_salvage_of_several_groups_hides_no_failed_read() {
    on_a_slow_disk().run(async |sim| {
        fail_each_call_of_salvage(&diverged_sources(sim), &sources(&["/early", "/late"], None), [2, 1, 2, 2]);
    });
}
