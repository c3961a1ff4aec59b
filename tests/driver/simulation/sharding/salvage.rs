//! Which stores a salvage accepts, and which of their replicas it chooses.

use std::time::Duration;

use quorate::driver::service::SourceVerdict;
use quorate::driver::sharding::{Node, SalvageSources, Setup, ShardBackup};
use quorate::id::{ClusterId, NodeId};
use quorate::testing::simulation::SimNode;

use super::fixture::{Fixture, Member, eventually, long_scenario, patient, sleep};
use super::journals::{Append, Journals, Name, append, key};

/// A node in the process of the test, so that one salvage can read the stores of several.
fn local(cluster: ClusterId, me: u64, founders: &[u64]) -> Setup {
    let founders = founders.iter().map(|id| (NodeId(*id), format!("localhost:{}", 7000 + id)));
    patient(Setup::new(cluster, NodeId(me), founders))
}

fn found(setup: Setup) -> Node<Journals> {
    let directory = format!("/{}", setup.service.options.identity.node.0);
    setup.create(&directory).unwrap();
    setup.start(&directory).unwrap()
}

fn stop(node: &Node<Journals>) {
    node.shutdown();
    node.join().unwrap();
}

#[test]
fn a_salvage_takes_the_newest_replica() {
    const FOUNDERS: [u64; 5] = [1, 2, 3, 4, 5];
    long_scenario(|_| {
        let old = |me| {
            let mut setup = local(ClusterId(1), me, &FOUNDERS);
            setup.goals.replicas = FOUNDERS.len();
            setup
        };
        let nodes = FOUNDERS.map(|me| found(old(me)));
        nodes[0].rest().wait().unwrap();
        nodes[3..].iter().for_each(stop);
        assert_eq!(nodes[0].write(append(0)).wait(), Ok(1));
        nodes[..3].iter().for_each(stop);

        // Neither the first store nor the last one has the write.
        let directories = ["/4", "/1", "/5"];
        let plan = old(1).plan_salvage::<Journals>(&SalvageSources::new(&directories)).unwrap();
        let unseen = plan.sources.iter().filter(|it| it.verdict == SourceVerdict::Unseen);
        assert!(unseen.map(|it| &it.name).eq(["n2", "n3"]) && plan.check().is_ok(), "{plan}");
        let salvaged = old(1).salvage::<Journals>(&directories, "/backups/salvaged").unwrap();
        assert_eq!(salvaged.unseen, [2, 3].map(NodeId));
        assert!(salvaged.to_string().contains("n3 was not seen"), "{salvaged}");

        let new = found(local(ClusterId(2), 9, &[9]).restoring());
        let rescued = new.restore("/backups/salvaged").unwrap();
        assert!(rescued.to_string().contains("on only 1 of the nodes"), "{rescued}");
        assert_eq!((rescued.lost, rescued.few_replicas), (vec![], Some(1)));
        assert_eq!(new.write(append(0)).wait(), Ok(2));
    });
}

/// Node 1 stops, and the shard then leaves its group. Of the later disks, only one without that shard remains.
#[test]
fn a_salvage_skips_keys_that_were_given_away() {
    const FOUNDERS: [u64; 5] = [1, 2, 3, 4, 5];
    long_scenario(|_| {
        let nodes = FOUNDERS.map(|me| found(local(ClusterId(1), me, &FOUNDERS)));
        let node = &nodes[4];
        node.rest().wait().unwrap();
        node.set_balancing(false).wait().unwrap();
        node.write(append(0)).wait().unwrap();
        sleep(Duration::from_secs(1));
        stop(&nodes[0]);
        let layout = node.layout();
        let from = layout.shard(&key(0)).unwrap().group;
        let apart = layout.groups().filter(|(_, it)| !it.members.contains(&NodeId(1)));
        let outsiders = apart.flat_map(|(id, group)| {
            (2..=5).map(NodeId).filter(|it| !group.members.contains(it)).map(move |it| (id, it))
        });
        let (to, witness) =
            outsiders.min_by_key(|(_, it)| layout.group(from).unwrap().members.contains(it)).unwrap();
        node.move_shard(key(0), to).wait().unwrap();
        eventually("the group retires", || node.layout().is_retired(from));
        node.write(append(0)).wait().unwrap();
        node.backup("/backups/nightly").unwrap();
        nodes[1..].iter().for_each(stop);

        let old = local(ClusterId(1), 1, &FOUNDERS);
        let mut sources = SalvageSources::new(&["/1".to_owned(), format!("/{}", witness.0)]);
        let plan = old.plan_salvage::<Journals>(&sources).unwrap();
        assert!(
            plan.sources.iter().any(|it| it.group == Some(from) && it.verdict == SourceVerdict::Retired),
            "{plan}"
        );
        let salvaged = old.salvage_from::<Journals>(&sources, "/backups/plain").unwrap();
        assert!(salvaged.retired == [from] && salvaged.missing[0].contains(&key(0)), "{salvaged}");

        // Once it is named, the group supplies the key, unless the backup does.
        sources.retired = vec![from];
        for (backup, id, length) in [(None, 8, 1), (Some("/backups/nightly".into()), 9, 2)] {
            sources.backup = backup;
            let file = format!("/backups/{id}");
            old.salvage_from::<Journals>(&sources, &file).unwrap();
            let new = found(local(ClusterId(id), id, &[id]).restoring());
            assert!(new.restore(&file).unwrap().keys > 0);
            assert_eq!(new.read(0).wait().unwrap().len(), length);
        }
    });
}

#[test]
fn salvaged_keys_of_a_predecessor_remain_the_oldest() {
    long_scenario(|_| {
        // The moves of the first cluster have higher ids than those of the second.
        let first = [1, 2].map(|me| found(local(ClusterId(1), me, &[1, 2])));
        first[0].rest().wait().unwrap();
        (0..40).for_each(|_| first[0].set_balancing(false).wait().unwrap());
        let to = first[0].layout().shard(&key(IN_OTHER_GROUP)).unwrap().group;
        first[0].move_shard(key(0), to).wait().unwrap();
        first[0].rest().wait().unwrap();
        first[0].backup("/backups/first").unwrap();
        first.iter().for_each(stop);

        let setup = || local(ClusterId(2), 3, &[3]).restoring();
        let salvage = |backup: &str, file: &str| {
            let mut sources = SalvageSources::new(&["/3"]);
            sources.backup = Some(backup.into());
            setup().salvage_from::<Journals>(&sources, file).unwrap();
            setup().plan_salvage::<Journals>(&sources).unwrap()
        };
        let second = found(setup());
        sleep(Duration::from_secs(5));
        stop(&second);
        assert!(salvage("/backups/first", "/backups/copied").sources[0].is_backup);

        let second: Node<Journals> = setup().start("/3").unwrap();
        assert_eq!(second.restore("/backups/first").unwrap().lost, []);
        second.write(append(0)).wait().unwrap();
        stop(&second);
        let plan = salvage("/backups/copied", "/backups/last");
        assert!(
            plan.sources.iter().all(|it| it.is_backup != (it.verdict == SourceVerdict::Chosen)),
            "{plan}"
        );
    });
}

/// Damages each copy of `bytes` in the store, and returns their number.
fn damage_all(node: &Member, bytes: &[u8]) -> usize {
    let mut copies = 0;
    for path in node.0.files("/data").unwrap() {
        let content = node.0.read_file(&path).unwrap();
        for offset in (0..content.len()).filter(|at| content[*at..].starts_with(bytes)) {
            node.0.flip_bit(&path, offset).unwrap();
            copies += 1;
        }
    }
    copies
}

/// Only its entry has the bytes of this command. A snapshot has the token alone.
const MARKED: Append = Append { token: 0x1234_5678, ..append(7) };
/// With two founders, this journal and the marked one have different owners.
const IN_OTHER_GROUP: Name = 200;
const SNAPSHOT_WRITES: usize = 200;

fn bytes_of(value: &impl serde::Serialize) -> Vec<u8> {
    postcard::to_vec(value).unwrap()
}

const fn compact_often(setup: &mut Setup) {
    setup.service.config.compact_after_bytes = 2000;
}

fn compacting(founders: usize) -> Fixture {
    let fixture = Fixture::new(founders, compact_often);
    fixture.node(1).stop_balancing();
    fixture
}

/// Writes to journal `name` until its group has a snapshot, and waits for the next segment.
fn cause_snapshot(node: &Member, name: Name) {
    node.fill(std::iter::repeat_n(name, SNAPSHOT_WRITES));
    sleep(Duration::from_secs(12));
}

/// Stops the node, damages these bytes in its store, and salvages that. The node then restarts if it can.
fn salvage_without(node: &Member, bytes: &[u8]) -> ShardBackup {
    node.with(|running| {
        stop(running);
        assert!(damage_all(node, bytes) > 0);
        local(ClusterId(1), 1, &[1]).salvage::<Journals>(&["/data"], "/backups/salvaged").unwrap()
    })
}

/// Replaces all nodes by one that has the salvaged keys of node 1.
fn restored(old: &Fixture) -> Member {
    let backup = old.node(1).0.read_file("/backups/salvaged").unwrap();
    old.0.all().iter().for_each(SimNode::destroy);
    let node: Member = Fixture::restoring(1, ClusterId(2)).any();
    assert!(node.with(|node| node.restore_from(&backup[..])).unwrap().shards > 0);
    node
}

#[test]
fn covered_damage_blocks_no_salvage_and_no_start() {
    long_scenario(|_| {
        let node = compacting(1).node(1);
        node.run(|node| node.write(MARKED)).unwrap();
        cause_snapshot(&node, 0);
        let salvaged = salvage_without(&node, &bytes_of(&MARKED));
        assert!(salvaged.damage.is_empty() && salvaged.missing.is_empty(), "{salvaged}");
        sleep(Duration::from_secs(3));
        assert_eq!(node.run(|node| node.read(MARKED.name)), Ok(vec![MARKED.token]));
    });
}

/// The damage also hides what else its batch has changed, so only the end of the segment after the snapshot saves the start.
#[test]
fn a_host_starts_with_a_lost_sector_under_its_snapshot() {
    long_scenario(|_| {
        let node = compacting(1).node(1);
        node.run(|node| node.write(MARKED)).unwrap();
        cause_snapshot(&node, 0);
        node.with(|running| {
            stop(running);
            let marker = bytes_of(&MARKED);
            let place = node.0.files("/data").unwrap().into_iter().find_map(|path| {
                let offset =
                    node.0.read_file(&path).unwrap().windows(marker.len()).position(|it| it == marker)?;
                Some((path, offset))
            });
            let (path, offset) = place.expect("a segment retains the entry");
            (offset..offset + 512).for_each(|at| node.0.flip_bit(&path, at).unwrap());
        });
        sleep(Duration::from_secs(3));
        assert_eq!(node.run(|node| node.read(MARKED.name)), Ok(vec![MARKED.token]));
    });
}

#[test]
fn a_host_starts_with_covered_damage_in_its_newest_segment() {
    long_scenario(|_| {
        let node = compacting(1).node(1);
        // The next snapshots follow this one so soon that they end no segment.
        node.fill(std::iter::repeat_n(0, SNAPSHOT_WRITES));
        sleep(Duration::from_secs(1));
        node.run(|node| node.write(MARKED)).unwrap();
        node.fill(std::iter::repeat_n(0, SNAPSHOT_WRITES));
        sleep(Duration::from_secs(1));
        let salvaged = salvage_without(&node, &bytes_of(&MARKED));
        assert!(salvaged.damage.is_empty() && salvaged.missing.is_empty(), "{salvaged}");
        sleep(Duration::from_secs(3));
        assert_eq!(node.run(|node| node.read(MARKED.name)), Ok(vec![MARKED.token]));
    });
}

#[test]
fn a_host_needs_the_uncovered_entries_of_its_newest_segment() {
    long_scenario(|_| {
        let node = Fixture::new(1, |_| {}).node(1);
        for command in [MARKED, append(MARKED.name)] {
            node.run(|node| node.write(command)).unwrap();
        }
        let refused = node.with(|running| {
            stop(running);
            assert_eq!(damage_all(&node, &bytes_of(&MARKED)), 1);
            local(ClusterId(1), 1, &[1]).service.start_host("/data").map(drop).map_err(|it| it.to_string())
        });
        assert!(refused.as_ref().is_err_and(|it| it.contains("is damaged")), "{refused:?}");
    });
}

#[test]
fn a_damaged_log_is_salvaged_up_to_the_damage() {
    fn salvage_a_log(is_in_newest_segment: bool) {
        let fixture = compacting(2);
        let node = fixture.node(1);
        for command in [append(MARKED.name), MARKED, append(MARKED.name)] {
            node.run(|node| node.write(command)).unwrap();
        }
        if !is_in_newest_segment {
            cause_snapshot(&node, IN_OTHER_GROUP);
        }
        let salvaged = salvage_without(&node, &bytes_of(&MARKED));
        assert_eq!((salvaged.damage.len(), salvaged.missing.len()), (1, 0), "{salvaged}");
        let new = restored(&fixture);
        assert_eq!(new.length(MARKED.name), Ok(1));
        assert_eq!(new.length(IN_OTHER_GROUP), Ok(if is_in_newest_segment { 0 } else { SNAPSHOT_WRITES }));
    }
    long_scenario(|_| salvage_a_log(true));
    long_scenario(|_| salvage_a_log(false));
}

#[test]
fn a_salvage_skips_a_replica_without_its_snapshot() {
    long_scenario(|_| {
        let fixture = Fixture::new(2, |setup| {
            compact_often(setup);
            setup.service.config.raft.trailing_entries = 0;
        });
        let node = fixture.node(1);
        node.stop_balancing();
        node.run(|node| node.write(MARKED)).unwrap();
        cause_snapshot(&node, 0);
        cause_snapshot(&node, IN_OTHER_GROUP);
        let salvaged = salvage_without(&node, &bytes_of(&MARKED.token));
        assert_eq!((salvaged.damage.len(), salvaged.missing.len()), (1, 1), "{salvaged}");
        assert_eq!(restored(&fixture).length(IN_OTHER_GROUP), Ok(SNAPSHOT_WRITES));
    });
}
