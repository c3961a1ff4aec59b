//! Which source fills a lost group, and what remains if that fails.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate::driver::service::SourceVerdict;
use quorate::driver::sharding::RecoveryError;
use quorate::id::{ClusterId, GroupId, NodeId};
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::sharding::{Key, KeyRange, Keyed, Layout, MAP, Measure};
use quorate::testing::simulation::{Fault, Sim};

use super::disasters::lose;
use super::fixture::{Fixture, Member, eventually, launch, long_scenario, setup_of, sleep};
use super::holders::assert_waits_for;
use super::journals::{Name, append, key};

const SECOND: Duration = Duration::from_secs(1);
const BACKUP: &str = "/backups/nightly";

fn cluster(founders: usize, replicas: usize) -> Fixture {
    cluster_with_backup(founders, replicas, Arc::default())
}

/// A node that starts once `backup` is set finds it in the file [`BACKUP`].
fn cluster_with_backup(founders: usize, replicas: usize, backup: Arc<OnceLock<Vec<u8>>>) -> Fixture {
    let fixture = Fixture::with_program(founders, move |boot| {
        backup.get().map_or(Ok(()), |bytes| boot.write_file(BACKUP, bytes))?;
        let mut setup = setup_of(boot);
        setup.goals.replicas = replicas;
        setup.timing.request_timeout = 5 * SECOND;
        setup.timing.stuck_after = 3 * SECOND;
        launch(boot, setup)
    });
    fixture.node(1).stop_balancing();
    fixture.node(1).rest();
    fixture
}

fn members(layout: &Layout, group: GroupId) -> Vec<NodeId> {
    layout.group(group).unwrap().members.clone()
}

/// Returns within one round trip of the change.
fn await_layout(node: &Member, condition: impl Fn(&Layout) -> bool) {
    let mut layout = node.layout();
    while !condition(&layout) {
        layout = node.run(|node| node.layout_after(layout.epoch())).unwrap();
    }
}

#[test]
fn a_survivor_yields_to_a_newer_backup() {
    long_scenario(|_| {
        let nightly = Arc::default();
        let fixture = cluster_with_backup(5, 3, Arc::clone(&nightly));
        let group = fixture.node(1).owner(0);
        let mut dead = members(&fixture.node(1).layout(), group);
        let away = dead.pop().unwrap().0;
        let survivor = fixture.node(away);
        survivor.with(|node| node.backup("/backups/early")).unwrap();
        survivor.append(0).unwrap();
        sleep(SECOND);
        fixture.kill(away);
        fixture.node(1).append(0).unwrap();
        nightly.set(fixture.node(1).back_up()).unwrap();
        dead.iter().for_each(|id| fixture.kill(id.0));
        fixture.start(away);
        lose(&fixture, &dead);

        let early = survivor.with(|node| node.plan_recovery(group, Some("/backups/early".as_ref()))).unwrap();
        assert_eq!(early.check(), Ok(()), "{early}");
        let early = fixture.any().with(|node| node.plan_recovery(group, None)).unwrap();
        assert_eq!(early.sources[0].verdict, SourceVerdict::Chosen, "{early}");
        let early = survivor.with(|node| node.plan_restore("/backups/early")).unwrap();
        assert_eq!(early.check().unwrap_err().source.group, Some(group), "{early}");

        let refused = survivor.with(|node| node.recover_group_unless_older(group, BACKUP));
        assert!(
            matches!(&refused, Err(RecoveryError::NewerSource(it)) if it.source.is_backup),
            "{refused:?}"
        );
        assert_eq!(survivor.with(|node| node.restore(BACKUP)).unwrap().lost, []);
        assert_eq!(survivor.length(0), Ok(2));
    });
}

/// A group of four loses two disks. Returns a deposed leader with the longer log, and the survivor with an acknowledged write.
fn two_survivors(sim: Sim, fixture: &Fixture) -> (GroupId, [Member; 2]) {
    let node = fixture.node(1);
    let group = node.owner(0);
    node.append(0).unwrap();
    let leader = node.with(|node| node.leader_of(group)).unwrap();
    let mut dead = members(&node.layout(), group);
    dead.retain(|id| *id != leader);
    let [stale, fresh] = [leader, dead.pop().unwrap()].map(|id| fixture.node(id.0));
    sim.inject(Fault::Isolate(stale.0.host()));
    stale.with(|node| (0..30).for_each(|_| drop(node.write_here(append(1)))));
    sleep(6 * SECOND);
    assert_eq!(fresh.append(0), Ok(2));
    dead.iter().for_each(|id| fixture.kill(id.0));
    // A new leader that still ran would repair the old one.
    sleep(2 * SECOND);
    sim.heal(Fault::Isolate(stale.0.host()));
    lose(fixture, &dead);
    sleep(2 * SECOND);
    (group, [stale, fresh])
}

#[test]
fn a_recovery_prefers_the_later_term() {
    long_scenario(|sim| {
        let fixture = cluster(6, 4);
        let (group, [stale, fresh]) = two_survivors(sim, &fixture);
        let plan = stale.with(|node| node.plan_recovery(group, None)).unwrap();
        let [own, other] = [0, 1].map(|place| plan.sources[place].last.unwrap());
        assert!(own.index > other.index && own.term < other.term, "{plan}");
        for node in fixture.0.all().into_iter().map(Member) {
            let plan = node.with(|node| node.plan_recovery(group, None)).unwrap();
            let chosen = plan.sources.iter().filter(|source| source.verdict == SourceVerdict::Chosen);
            assert!(chosen.map(|source| &source.name).eq([&fresh.0.id().to_string()]), "{plan}");
        }
        assert!(stale.with(|node| node.recover_group(group)).unwrap().keys > 0);
        assert_eq!([0, 1].map(|name| stale.length(name)), [Ok(2), Ok(0)]);
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_silent_survivor_needs_a_confirmation() {
    long_scenario(|sim| {
        let fixture = cluster(7, 4);
        let (group, [stale, fresh]) = two_survivors(sim, &fixture);
        fixture.kill(fresh.0.id().0);
        sleep(10 * SECOND);
        let refused = stale.with(|node| node.recover_group(group));
        assert!(
            matches!(&refused, Err(RecoveryError::NewerSource(it)) if it.source.last.is_none()),
            "{refused:?}"
        );
        assert!(stale.with(|node| node.recover_group_accepting_loss(group)).unwrap().keys > 0);
        assert_eq!(stale.length(0), Ok(1));
    });
}

#[test]
fn a_node_that_dies_in_its_drain_is_not_written_off() {
    long_scenario(|_| {
        let fixture = Fixture::new(5, |setup| {
            setup.goals.max_moves = 0;
            setup.timing.down_after = 2 * SECOND;
        });
        let group = fixture.node(1).owner(0);
        let [survivor, draining, dead] = members(&fixture.node(1).layout(), group)[..] else { panic!() };
        let survivor = fixture.node(survivor.0);
        survivor.run(|node| node.drain(draining)).unwrap();
        fixture.kill(draining.0);
        sleep(5 * SECOND);
        fixture.node(dead.0).0.destroy();
        eventually("the node is removed", || survivor.run(|node| node.remove(dead)).is_ok());
        let refused = survivor.with(|node| node.recover_group(group));
        assert!(matches!(refused, Err(RecoveryError::NotLost(_))), "{refused:?}");

        lose(&fixture, &[draining]);
        let plan = survivor.with(|node| node.plan_recovery(group, None)).unwrap();
        let verdicts: Vec<_> = plan.sources.iter().map(|source| source.verdict).collect();
        assert_eq!(verdicts, [SourceVerdict::Chosen, SourceVerdict::Removed, SourceVerdict::Removed]);
    });
}

/// A move whose destination was lost just after the decision. Its survivor has missed the copy.
struct MissedMove {
    name: Name,
    from: GroupId,
    to: GroupId,
    survivor: Member,
}

fn miss_a_move(fixture: &Fixture, loses_source: bool) -> MissedMove {
    let layout = fixture.node(1).layout();
    let groups = || layout.groups().map(|(id, _)| id);
    let shared =
        |from, to| members(&layout, from).iter().filter(|id| members(&layout, to).contains(id)).count();
    let mut pairs = groups().flat_map(|from| groups().map(move |to| (from, to)));
    let (from, to) = pairs.find(|(from, to)| shared(*from, *to) == 1 + usize::from(loses_source)).unwrap();
    let name = (0..Name::MAX).find(|name| layout.shard(&key(*name)).unwrap().group == from).unwrap();
    let mut dead = members(&layout, to);
    dead.sort_by_key(|id| !members(&layout, from).contains(id));
    let away = dead.pop().unwrap().0;

    let node = fixture.node(dead[0].0);
    node.append(name).unwrap();
    fixture.kill(away);
    sleep(3 * SECOND);
    let leader = fixture.node(node.with(|node| node.leader_of(MAP)).unwrap().0);
    leader.run(|node| node.move_shard(key(name), to)).unwrap();
    await_layout(&leader, |layout| layout.shard(&key(name)).unwrap().group == to);
    dead.iter().for_each(|id| fixture.kill(id.0));
    fixture.start(away);
    lose(fixture, &dead);
    sleep(2 * SECOND);
    assert!(fixture.node(away).layout().moves().any(|task| task.to == to), "the move has ended");
    MissedMove { name, from, to, survivor: fixture.node(away) }
}

#[test]
fn a_failed_recovery_can_be_repeated() {
    long_scenario(|sim| {
        let fixture = cluster(5, 3);
        let loses_source = false;
        let MissedMove { name, from, to, survivor } = miss_a_move(&fixture, loses_source);
        let node = survivor.0.clone();
        let first = sim.spawn(async move { sim.block_on(node.call(async |node| node.recover_group(to))) });
        await_layout(&survivor, |layout| layout.moves().any(|task| task.from == Some(to)));
        fixture.kill(survivor.0.id().0);
        assert!(!matches!(sim.block_on(first), Ok(Ok(Ok(_)))));
        fixture.start(survivor.0.id().0);
        // The previous owner and the map have time to end the move.
        sleep(10 * SECOND);

        let plan = survivor.with(|node| node.plan_recovery(to, None)).unwrap();
        assert!(plan.to_string().contains("it runs, and is asked for the shard"), "{plan}");
        assert_eq!(survivor.with(|node| node.recover_group(to)).unwrap().keys, 1);
        assert_eq!(survivor.length(name), Ok(1));
        eventually("both groups retire", || [from, to].iter().all(|id| survivor.layout().is_retired(*id)));
    });
}

#[test]
fn a_previous_owner_without_a_leader_is_awaited() {
    long_scenario(|_| {
        let fixture = cluster(5, 3);
        let loses_source = false;
        let MissedMove { name, from, to, survivor } = miss_a_move(&fixture, loses_source);
        eventually("the map has three voters", || survivor.layout().voters().len() == 3);
        let layout = survivor.layout();
        let off = members(&layout, from).into_iter().find(|id| !layout.node(*id).unwrap().is_down).unwrap();
        fixture.kill(off.0);
        sleep(10 * SECOND);
        assert_waits_for(off, survivor.with(|node| node.recover_group(to)));
        let plan = survivor.with(|node| node.plan_recovery(to, None)).unwrap();
        assert!(plan.check().is_err(), "{plan}");

        // The survivor lacks the shard, so it remains lost, and its previous owner retains it.
        let rescued = survivor.with(|node| node.recover_group_accepting_loss(to)).unwrap();
        assert!(rescued.shards > 0 && rescued.lost.contains(&(to, 1)), "{rescued}");
        fixture.start(off.0);
        sleep(3 * SECOND);
        assert_eq!(survivor.with(|node| node.recover_group(to)).unwrap().keys, 1);
        assert_eq!(survivor.length(name), Ok(1));
    });
}

#[test]
fn a_shard_between_two_lost_groups_is_recovered() {
    fn recover(is_source_first: bool) {
        let fixture = cluster(5, 3);
        let loses_source = true;
        let MissedMove { name, from, to, survivor } = miss_a_move(&fixture, loses_source);
        let group = if is_source_first { from } else { to };
        let layout = survivor.layout();
        let at = members(&layout, group).into_iter().find(|id| !layout.node(*id).unwrap().is_down).unwrap();
        assert_eq!(fixture.node(at.0).with(|node| node.recover_group(group)).unwrap().keys, 1);
        assert_eq!(survivor.length(name), Ok(1));
    }
    long_scenario(|_| recover(true));
    long_scenario(|_| recover(false));
}

#[test]
fn no_revision_repeats_after_a_second_restore() {
    long_scenario(|_| {
        let first: Member<Revisions> = Fixture::with_program(1, |boot| launch(boot, setup_of(boot))).any();
        let mut backup = first.back_up();
        first.0.destroy();
        let revisions = [2, 3, 4].map(|id| {
            let node: Member<Revisions> = Fixture::restoring(1, ClusterId(id)).any();
            assert_eq!(node.with(|node| node.restore_from(&backup[..])).unwrap().lost, []);
            let revision = node.run(|node| node.write(())).unwrap();
            if id == 2 {
                backup = node.back_up();
            }
            node.0.destroy();
            revision
        });
        assert!(revisions.is_sorted_by(|earlier, later| earlier < later), "{revisions:?}");
    });
}

/// Responds with the index of each write, and stores nothing.
#[derive(Default)]
struct Revisions;

impl StateMachine for Revisions {
    type Command = ();
    type Response = Index;
    type Query = ();
    type Answer = ();
    type Snapshot = Vec<u8>;

    fn apply(&mut self, index: Index, (): ()) -> Index {
        index
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(&mut self, _: u8) {}
}

impl Keyed for Revisions {
    type Value = u8;

    fn command_keys((): &()) -> Vec<Key> {
        vec![Key::slot("only")]
    }

    fn query_keys((): &()) -> Vec<Key> {
        Self::command_keys(&())
    }

    fn export(&self, _: &KeyRange) -> impl Iterator<Item = (Key, u8)> {
        std::iter::empty()
    }

    fn import(&mut self, _: Key, _: u8) {}

    fn drop_range(&mut self, _: &KeyRange, _: usize) -> usize {
        0
    }

    fn measure(&self, _: &KeyRange) -> Measure {
        Measure::new(0, 0, None)
    }
}
