//! Changes of the members: the barrier before a removal, promotions, the end of a membership, and refusals.

use std::time::Duration;

use quorate::id::NodeId;
use quorate::internal::replicated::{Condition, Obstacle};
use quorate::raft::MemberChange::{Add, Demote, Force, Move, Promote, Remove};
use quorate::raft::{self, ChangeError, MembershipError, Refusal, Rejection, Status, StoreId};
use quorate::replicated::{Cause, Error};

use super::group::{DISK_TIMEOUT, ELECTION, Group, HEARTBEAT, LEADER, SECOND, THIRD, has_entries};
use super::{Command, Request, ms};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

const JOINER: NodeId = NodeId(4);

pub(super) const MEMBERS: Generator = Generator {
    claim: "a change of the members completes, or is refused for its reason",
    must_reach: &[],
    run,
};

fn run(run: &mut Run) {
    let mut dice = run.dice();
    barrier(&mut dice);
    let scenarios: [fn(&mut Dice); 4] = [promotion, departure, refusals, wrong_stores];
    dice.pick(&scenarios)(&mut dice);
    run.count_events(2);
}

const fn refused(reason: ChangeError) -> Result<(), Error> {
    Err(Error::NotApplied(Cause::Refused(Refusal::MemberChange(reason))))
}

/// The third voter leaves, so the new majority needs the second one.
fn barrier(dice: &mut Dice) {
    let request_timeout = dice.pick(&[DISK_TIMEOUT / 2, DISK_TIMEOUT * 3]);
    let mut group = Group::new(dice, 3, &|config| config.request_timeout = request_timeout);
    let (change, end) =
        dice.pick(&[(Remove { node: THIRD }, Status::Removed), (Demote { node: THIRD }, Status::Learner)]);
    let no_majority = refused(ChangeError::NoLiveMajority(SECOND));
    group.cluster.node_mut(SECOND).disk_works = false;
    let mut expected = Status::Voter;
    match dice.below(5) {
        0 => {
            // The second voter is silent, or has stored nothing for too long.
            if dice.one_in(2) {
                group.lose(|to, _| to == SECOND);
                group.run_for(ELECTION + ms(1));
            } else {
                group.write(LEADER, Command::default());
                group.run_for(DISK_TIMEOUT + ms(1));
            }
            let id = group.change(LEADER, vec![change]);
            assert_eq!(group.answer(LEADER, id), no_majority.err().map(Err), "a refusal needs no barrier");
        }
        1 | 2 => {
            let id = group.change(LEADER, vec![change]);
            let began = group.cluster.now;
            let (limit, result) = if request_timeout < DISK_TIMEOUT {
                (request_timeout, Err(Error::Unknown(Cause::TimedOut)))
            } else {
                (DISK_TIMEOUT, no_majority)
            };
            assert_eq!(group.result(LEADER, id), result, "a hung disk is no part of a majority");
            let waited = group.cluster.now.since(began);
            assert!((limit..=limit + HEARTBEAT).contains(&waited), "the barrier has lasted {waited:?}");
        }
        kind => {
            let first = group.change(LEADER, vec![change.clone()]);
            group.run_for(ms(dice.below(400)));
            assert_eq!(
                group.status_of(THIRD, LEADER),
                Some(Status::Voter),
                "the change waits for the barrier"
            );
            let second = group.change(LEADER, if kind == 3 { vec![change] } else { vec![change, Force] });
            // A forced change replaces the waiting one.
            let (rejected, accepted) = if kind == 3 { (second, first) } else { (first, second) };
            assert_eq!(group.answer(LEADER, rejected), refused(ChangeError::InProgress).err().map(Err));
            repair_disk(&mut group, SECOND);
            let began = group.cluster.now;
            assert_eq!((group.result(LEADER, accepted), group.cluster.now), (Ok(()), began), "the change");
            expected = end;
        }
    }
    group.heal();
    repair_disk(&mut group, SECOND);
    group.run_for(HEARTBEAT * 2);
    assert_eq!(group.status_of(THIRD, SECOND), Some(expected), "only an accepted change takes effect");
    let id = group.change(LEADER, vec![Move { node: SECOND, address: vec![1].into() }]);
    assert_eq!(group.result(LEADER, id), Ok(()), "no change stays in progress");
}

fn repair_disk(group: &mut Group, node: NodeId) {
    group.cluster.node_mut(node).disk_works = true;
    group.cluster.carry_out(node);
}

/// A learner gets its vote once it has caught up, and no voter leaves before that.
fn promotion(dice: &mut Dice) {
    let mut group = Group::new(dice, 3, &|_| {});
    let add = group.start_joiner(JOINER, &|_| {});
    let promote = |replaces| Promote { node: JOINER, replaces };
    let id = group.change(LEADER, vec![add.clone(), promote(None), Demote { node: THIRD }]);
    assert_eq!(group.result(LEADER, id), refused(ChangeError::NotCaughtUp(JOINER)));

    let (changes, end) = dice.pick(&[
        (vec![promote(None)], Status::Voter),
        (vec![promote(Some(THIRD))], Status::Removed),
        (vec![promote(None), Remove { node: THIRD }], Status::Removed),
    ]);
    let is_exchange = dice.one_in(3);
    if is_exchange {
        let id = group.change(LEADER, vec![add]);
        assert_eq!(group.result(LEADER, id), Ok(()));
        let id = group.change(LEADER, changes);
        assert_eq!(group.result(LEADER, id), Ok(()));
    } else {
        group.lose(|to, message| to == JOINER && has_entries(message));
        let id = group.change(LEADER, [vec![add], changes].concat());
        assert_eq!(group.result(LEADER, id), Ok(()));
        group.run_for(ms(dice.pick(&[200, 1500])));
        let is_waiting = matches!(group.status_of(JOINER, LEADER), Some(Status::Promoting { .. }));
        assert!(
            is_waiting && group.status_of(THIRD, LEADER) == Some(Status::Voter),
            "a lagging learner waits"
        );
        group.heal();
    }
    group.require("a learner that has caught up votes", HEARTBEAT * 4, &|group| {
        (group.status_of(JOINER, JOINER), group.status_of(THIRD, JOINER)) == (Some(Status::Voter), Some(end))
    });
    group.write(JOINER, Command::default());
}

/// A removed member learns of its removal, deposes nobody, and is then sent nothing. A removed leader hands over at once.
fn departure(dice: &mut Dice) {
    let mut group = Group::new(dice, 3, &|_| {});
    let node = dice.pick(&[LEADER, THIRD, THIRD]);
    let is_down = node == THIRD && dice.one_in(2);
    if is_down {
        group.cluster.crash(node, 0);
    }
    let began = group.cluster.now;
    let id = group.change(LEADER, vec![Remove { node }]);
    assert_eq!((group.result(LEADER, id), group.cluster.now), (Ok(()), began), "a removal takes no time");
    let leader = group.leader().filter(|leader| *leader != node).expect("another voter leads at once");
    let term = group.raft(leader).term();
    let check_silence = |group: &mut Group| {
        group.run_for(ELECTION + HEARTBEAT * 2);
        group.cluster.delivered.clear();
        group.write(leader, Command::default());
        group.run_for(ELECTION * 2);
        assert!(group.cluster.delivered.iter().all(|(_, to, _)| *to != node), "a removed member is retired");
    };
    check_silence(&mut group);
    if is_down {
        group.cluster.restart(node);
        let is_informed = |group: &Group| group.status_of(node, node) == Some(Status::Removed);
        group.require("the campaign of a removed voter recalls it", ELECTION * 2, &is_informed);
        check_silence(&mut group);
    }
    assert_eq!((group.vitals(node).condition, group.raft(leader).term()), (Condition::Removed, term));
}

fn refusals(dice: &mut Dice) {
    let mut group = Group::new(dice, 3, &|_| {});
    let node = dice.pick(&[LEADER, SECOND, THIRD]);
    let add = |store| Add { node, store, address: Vec::new().into() };
    let moved = |bytes| Move { node, address: vec![1; bytes].into() };
    let invalid = |reason| refused(ChangeError::Invalid(reason));
    let mut cases = vec![
        (vec![Remove { node: JOINER }], refused(ChangeError::NotAMember(JOINER))),
        (vec![Promote { node, replaces: Some(JOINER) }], refused(ChangeError::NotAMember(JOINER))),
        (vec![Promote { node, replaces: None }], refused(ChangeError::NotALearner(node))),
        (vec![add(group.store_id(node))], refused(ChangeError::AlreadyAMember(node))),
        (vec![add(StoreId(5))], refused(ChangeError::IdInUse(node))),
        ([LEADER, SECOND, THIRD].map(|node| Demote { node }).into(), invalid(MembershipError::NoVoters)),
        (vec![moved(raft::MAX_ADDRESS_BYTES + 1)], invalid(MembershipError::AddressTooLong)),
        (vec![moved(raft::MAX_ADDRESS_BYTES)], Ok(())),
    ];
    dice.shuffle(&mut cases);
    for (changes, expected) in cases {
        let id = group.change(LEADER, changes.clone());
        assert_eq!(group.result(LEADER, id), expected, "{changes:?}");
    }
    let id = group.change(SECOND, vec![moved(1)]);
    let not_leader = Refusal::NotLeader { leader: Some(LEADER) };
    assert_eq!(group.result(SECOND, id), Err(Error::NotApplied(Cause::Refused(not_leader))));
    let id = group.ask(LEADER, |id| Request::TransferLeadership { id, to: JOINER });
    assert_eq!(group.result(LEADER, id), Err(Error::NotApplied(Cause::Refused(Refusal::NotAVoter))));
}

/// A node with an emptied disk stays out, and the health of both sides names the reason.
fn wrong_stores(dice: &mut Dice) {
    let mut group = Group::new(dice, 3, &|_| {});
    if dice.one_in(2) {
        group.start(THIRD, group.replica(THIRD).config().clone());
        group.run_for(ELECTION);
        let vitals = group.vitals(THIRD);
        let is_rejected = matches!(&vitals.condition, Condition::Registering { missing, rejection, .. }
            if *missing == [LEADER, SECOND] && *rejection == Some((LEADER, Rejection::OtherStore)));
        assert!(is_rejected, "an emptied voter is not {:?}", vitals.condition);
    } else {
        let add = group.start_joiner(JOINER, &|_| {});
        let id = group.change(LEADER, vec![add]);
        assert_eq!(group.result(LEADER, id), Ok(()));
        group.start_joiner(JOINER, &|_| {});
        group.run_for(ELECTION * 5);
        assert_eq!(group.raft(JOINER).last().index.0, 0, "another store receives no entry");
        let vitals = group.vitals(LEADER);
        let obstacle = vitals.members.last().and_then(|member| member.waits_for);
        assert_eq!(obstacle, Some(Obstacle::OtherStore));
    }
    group.write(SECOND, Command::default());
    group.await_catching_up(SECOND, Duration::ZERO);
}
