//! A recovery and a restore fail closed: beside a silent node that may have the lost keys, and without enough nodes for them.

use std::time::Duration;

use quorate::driver::sharding::{RecoveryError, Rescued};
use quorate::id::{GroupId, NodeId};
use quorate::sharding::Obstacle;

use super::disasters::lose;
use super::fixture::{Fixture, Member, eventually, long_scenario, sleep};

const SECOND: Duration = Duration::from_secs(1);
const BACKUP: &str = "/backups/nightly";

/// A group of two has lost a disk, and its other node is off. The journal 0 has one entry in the backup, and two on that node.
struct Outage {
    fixture: Fixture,
    group: GroupId,
    survivor: NodeId,
    /// A node without a replica of the group. It has the backup.
    outsider: Member,
    /// The same state as in that file.
    backup: Vec<u8>,
}

fn outage(is_in_maintenance: bool) -> Outage {
    let fixture = Fixture::new(5, |setup| {
        setup.goals.replicas = 2;
        setup.goals.max_moves = 0;
        setup.timing.request_timeout = 3 * SECOND;
        setup.timing.down_after = 2 * SECOND;
    });
    let group = fixture.node(1).owner(0);
    let members = fixture.node(1).layout().group(group).unwrap().members.clone();
    let [survivor, dead] = members[..] else { panic!("{members:?}") };
    let outsider = fixture.node((1..=5).find(|id| !members.contains(&NodeId(*id))).unwrap());
    outsider.append(0).unwrap();
    outsider.with(|node| node.backup(BACKUP)).unwrap();
    let backup = outsider.back_up();
    outsider.append(0).unwrap();
    if is_in_maintenance {
        outsider.run(|node| node.set_maintenance(survivor, true)).unwrap();
    }
    fixture.kill(survivor.0);
    fixture.node(dead.0).0.destroy();
    remove(&outsider, dead);
    if !is_in_maintenance {
        eventually("the survivor is down", || outsider.layout().node(survivor).unwrap().is_down);
    }
    Outage { fixture, group, survivor, outsider, backup }
}

fn remove(at: &Member, dead: NodeId) {
    eventually("the node is removed", || at.run(|node| node.remove(dead)).is_ok());
}

#[track_caller]
pub fn assert_waits_for(node: NodeId, result: Result<Rescued, RecoveryError>) {
    let refusal = result.unwrap_err();
    assert!(matches!(refusal, RecoveryError::NewerSource(_)), "{refusal:?}");
    let text = refusal.to_string();
    for part in [node.to_string().as_str(), "start", "run `recover`", "remove"] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn a_survivor_that_is_only_off_is_spared() {
    fn spare(is_in_maintenance: bool) {
        let Outage { fixture, group, survivor, outsider, .. } = outage(is_in_maintenance);
        assert_waits_for(survivor, outsider.with(|node| node.restore(BACKUP)));
        assert_waits_for(survivor, outsider.with(|node| node.recover_group(group)));
        assert_waits_for(survivor, outsider.with(|node| node.recover_group_unless_older(group, BACKUP)));

        fixture.start(survivor.0);
        sleep(2 * SECOND);
        assert_eq!(fixture.node(survivor.0).with(|node| node.recover_group(group)).unwrap().keys, 1);
        assert_eq!(outsider.length(0), Ok(2));
    }
    long_scenario(|_| spare(false));
    long_scenario(|_| spare(true));
}

#[test]
fn a_restore_spares_a_newer_survivor_that_answers() {
    long_scenario(|_| {
        let Outage { fixture, group, survivor, outsider, backup } = outage(false);
        fixture.start(survivor.0);
        sleep(2 * SECOND);
        let survivor = fixture.node(survivor.0);
        let of_file = outsider.with(|node| node.restore(BACKUP));
        let of_stream = survivor.with(|node| node.restore_from(&backup[..]));
        for refusal in [of_file, of_stream].map(Result::unwrap_err) {
            assert!(matches!(refusal, RecoveryError::NewerSource(_)), "{refusal:?}");
            assert!(refusal.to_string().contains(&format!("`recover {}`", group.0)), "{refusal}");
        }
        assert_eq!(survivor.with(|node| node.recover_group(group)).unwrap().keys, 1);
        assert_eq!(outsider.length(0), Ok(2));
    });
}

#[test]
fn a_stream_replaces_an_older_survivor() {
    long_scenario(|_| {
        let fixture = Fixture::new(5, |setup| setup.goals.max_moves = 0);
        let node = fixture.node(1);
        let mut dead = node.layout().group(node.owner(0)).unwrap().members.clone();
        let away = dead.pop().unwrap().0;
        node.append(0).unwrap();
        sleep(SECOND);
        fixture.kill(away);
        node.append(0).unwrap();
        let backup = node.back_up();
        dead.iter().for_each(|id| fixture.kill(id.0));
        fixture.start(away);
        lose(&fixture, &dead);

        let survivor = fixture.node(away);
        assert_eq!(survivor.with(|node| node.restore_from(&backup[..])).unwrap().lost, []);
        assert_eq!(survivor.length(0), Ok(2));
    });
}

#[test]
fn a_restore_goes_on_once_the_silent_node_is_removed() {
    long_scenario(|_| {
        let Outage { group, survivor, outsider, .. } = outage(false);
        remove(&outsider, survivor);
        let refused = outsider.with(|node| node.recover_group(group));
        assert!(matches!(&refused, Err(RecoveryError::NoReplica(_, at)) if at.is_empty()), "{refused:?}");
        assert_eq!(outsider.with(|node| node.restore(BACKUP)).unwrap().lost, []);
        assert_eq!(outsider.length(0), Ok(1));
    });
}

#[test]
fn a_restore_goes_on_once_the_loss_is_accepted() {
    long_scenario(|_| {
        let Outage { outsider, .. } = outage(false);
        let rescued = outsider.with(|node| node.restore_accepting_loss(BACKUP)).unwrap();
        assert_eq!((rescued.lost, rescued.few_replicas), (vec![], None));
        assert_eq!(outsider.length(0), Ok(1));
    });
}

#[test]
fn a_rescue_needs_nodes_for_a_majority_of_its_replicas() {
    long_scenario(|_| {
        let fixture = Fixture::new(5, |setup| setup.goals.max_moves = 0);
        let group = fixture.node(1).owner(0);
        let members = fixture.node(1).layout().group(group).unwrap().members.clone();
        let survivor = fixture.node(members[0].0);
        survivor.append(0).unwrap();
        sleep(SECOND);
        lose(&fixture, &members[1..]);
        let set_maintenance = |is_on| {
            for other in (1..=5).map(NodeId).filter(|id| !members.contains(id)) {
                survivor.run(|node| node.set_maintenance(other, is_on)).unwrap();
            }
        };
        set_maintenance(true);
        let refused = survivor.with(|node| node.recover_group(group));
        assert!(matches!(refused, Err(RecoveryError::Obstructed(Obstacle::NoDestination))), "{refused:?}");

        set_maintenance(false);
        assert_eq!(survivor.with(|node| node.recover_group(group)).unwrap().keys, 1);
        assert_eq!(survivor.layout().group(survivor.owner(0)).unwrap().members.len(), 3);
    });
}
