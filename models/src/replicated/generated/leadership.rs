//! Elections, transfers of the leadership, priorities, graceful stops, and the limits of a leader's proposals.

use std::time::Duration;

use quorate::id::NodeId;
use quorate::internal::replicated::{StopReport, Stopping, hide_priority};
use quorate::raft::{self, Refusal};
use quorate::replicated::{Cause, Error, Message, Timer};
use quorate::testing::Random;

use super::group::{DISK_TIMEOUT, ELECTION, Group, HEARTBEAT, INTERVAL, LEADER, SECOND, THIRD, has_entries};
use super::{Command, RaftMessage, Request, ms};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

pub(super) const LEADERSHIP: Generator = Generator {
    claim: "each election and each transfer of the leadership ends on time",
    must_reach: &[],
    run,
};

fn run(run: &mut Run) {
    let scenarios: [fn(&mut Dice); 5] = [transfers, priorities, campaigns, graceful_stop, hung_leader];
    let mut dice = run.dice();
    dice.pick(&scenarios)(&mut dice);
    limits_of_proposals(&mut dice);
    let changes: [fn(&mut Dice); 2] = [overtaken_transfer, read_at_new_leader];
    dice.pick(&changes)(&mut dice);
    run.count_events(3);
}

const fn is_timeout_now(message: &Message) -> bool {
    matches!(message, Message::Raft(RaftMessage::TimeoutNow { .. }))
}

fn transfers(dice: &mut Dice) {
    let pre_vote = dice.one_in(2);
    let check_quorum = dice.one_in(2);
    let lease = ms(dice.pick(&[0, 200]));
    let count = dice.pick(&[3, 5]);
    let mut group = Group::new(dice, count, &|config| {
        config.raft.pre_vote = pre_vote;
        config.raft.check_quorum = check_quorum;
        config.raft.lease = lease;
    });
    for _ in 0..4 {
        let from = group.leader().expect("a leader");
        let to = NodeId((from.0 + dice.below(count - 1)) % count + 1);
        // The target lacks entries, and the first requests to campaign are lost.
        group.lose(move |receiver, _| receiver == to);
        (0..dice.below(3)).for_each(|_| group.write(from, Command::default()));
        group.lose(|_, message| is_timeout_now(message));
        let before = group.raft(from).last();
        let transfer = group.ask(from, |id| Request::TransferLeadership { id, to });
        let write = group.submit(from, Command::default());
        let second = group.ask(from, |id| Request::TransferLeadership { id, to });
        assert_eq!(group.result(from, second), Err(Error::NotApplied(Cause::Refused(Refusal::Transferring))));

        let outage = dice.pick(&[Duration::ZERO, HEARTBEAT, ELECTION - ms(1)]);
        group.run_for(outage);
        assert_eq!(group.raft(from).last(), before, "a leader appends nothing during a transfer");
        let began = group.cluster.now;
        if outage <= HEARTBEAT {
            group.heal();
            assert_eq!(group.result(from, transfer), Ok(()), "the request to campaign is repeated");
            assert!(group.cluster.now.since(began) <= HEARTBEAT, "a transfer needs no election timeout");
            assert_eq!((group.leader(), group.raft(to).term().0), (Some(to), before.term.0 + 1));
        } else {
            assert_eq!(group.result(from, transfer), Err(Error::Unknown(Cause::Refused(Refusal::TimedOut))));
            assert_eq!((group.leader(), group.cluster.now.since(began)), (Some(from), ms(1)));
        }
        assert_eq!(group.result(from, write), Ok(()), "a transfer only delays a write");
        group.heal();
        group.run_for(HEARTBEAT);
    }
}

/// A third node wins an election during a transfer. The transfer ends at once, and leaves nothing behind for a later leadership.
fn overtaken_transfer(dice: &mut Dice) {
    let mut group = Group::new(dice, 3, &|config| {
        config.raft.pre_vote = false;
        config.raft.check_quorum = false;
        config.raft.lease = Duration::ZERO;
    });
    group.lose(|_, message| is_timeout_now(message));
    let transfer = group.ask(LEADER, |id| Request::TransferLeadership { id, to: SECOND });
    group.cluster.fire(THIRD, Timer::Raft(raft::Timer::Election));
    group.run_for(Duration::ZERO);
    assert_eq!(group.leader(), Some(THIRD), "the only candidate leads");
    assert_eq!(group.raft(LEADER).transfer_target(), None, "a transfer ends with its leadership");
    assert!(group.result(LEADER, transfer).is_err(), "a transfer fails unless its target leads");

    group.heal();
    let back = group.ask(THIRD, |id| Request::TransferLeadership { id, to: LEADER });
    assert_eq!((group.result(THIRD, back), group.leader()), (Ok(()), Some(LEADER)));
    group.write(LEADER, Command::default());
}

/// A read waits for the first commit of a new leader, but for no timer. A later repetition of the read would hide a stall.
fn read_at_new_leader(dice: &mut Dice) {
    let mut group = Group::new(dice, 3, &|_| {});
    group.ask(LEADER, |id| Request::TransferLeadership { id, to: SECOND });
    group.require("the target leads", Duration::ZERO, &|group| group.raft(SECOND).is_leader());
    let began = group.cluster.now;
    let read = group.ask(SECOND, |id| Request::Read { id, query: () });
    assert_eq!(group.result(SECOND, read), Ok(()));
    assert_eq!(group.cluster.now, began, "the first commit of a leader releases its reads");
}

fn priorities(dice: &mut Dice) {
    let mut group = Group::new(dice, 3, &|config| config.raft.priority = 1);
    group.restart_with(THIRD, &|config| config.raft.priority = 3);
    hide_priority(&mut group.cluster.node_mut(THIRD).machine);
    group.lose(|to, message| to == SECOND && has_entries(message));
    group.write(LEADER, Command::default());
    group.restart_with(SECOND, &|config| config.raft.priority = 2);
    let transfers = |group: &Group| group.raft(LEADER).transfer_target().is_some();
    let early = group.run_until(ELECTION, &mut |group| transfers(group));
    assert_eq!(early, None, "a hidden priority, and that of a lagging voter, cause no transfer");

    group.lose(|_, message| is_timeout_now(message));
    group.require("a preferred voter is offered the leadership", HEARTBEAT * 2, &transfers);
    for failures in 0..dice.pick(&[0, 1, 1, 2]) {
        assert_eq!(group.require("a transfer ends", ELECTION, &|group| !transfers(group)), ELECTION);
        let backoff = ELECTION * (32 << failures);
        let pause = group.require("a failed transfer is repeated", backoff + HEARTBEAT, &transfers);
        assert!(pause >= backoff, "after {failures} earlier failures, the pause is only {pause:?}");
    }
    group.heal();
    group.require("the preferred voter leads", HEARTBEAT, &|group| group.leader() == Some(SECOND));
    group.restart_with(THIRD, &|config| config.raft.priority = 2);
    group.run_for(ELECTION * 2);
    assert_eq!(group.leader(), Some(SECOND), "an equal priority causes no transfer");
}

/// Each failed campaign doubles the longest wait, until a leader is known again.
fn campaigns(dice: &mut Dice) {
    let mut group = Group::new(dice, 3, &|config| config.raft.pre_vote = false);
    group.cluster.node_mut(THIRD).random = Random::Fixed(u32::MAX);
    for _ in 0..2 {
        [LEADER, SECOND].into_iter().for_each(|node| group.cluster.crash(node, 0));
        let next_campaign = |group: &mut Group, limit| {
            let term = group.raft(THIRD).term();
            group.require("a voter without a leader campaigns", limit, &|group| {
                group.raft(THIRD).term() > term
            })
        };
        next_campaign(&mut group, ELECTION * 3);
        for failures in 0..dice.roll(1..=7) {
            let longest = ELECTION * (1 << failures.min(5));
            let wait = next_campaign(&mut group, longest);
            assert!(wait > longest - ms(1), "after {failures} failures, the longest wait is only {wait:?}");
        }
        [LEADER, SECOND].into_iter().for_each(|node| group.cluster.restart(node));
        group.await_catching_up(THIRD, ELECTION * 128);
        group.run_for(HEARTBEAT);
    }
}

fn graceful_stop(dice: &mut Dice) {
    let request_timeout = ELECTION * 3;
    let mut group = Group::new(dice, 3, &|config| config.request_timeout = request_timeout);
    let node = dice.pick(&[LEADER, LEADER, LEADER, SECOND]);
    let unable = dice.pick(&[&[][..], &[SECOND], &[THIRD], &[SECOND, THIRD]]);
    group.lose(move |to, message| unable.contains(&to) && is_timeout_now(message));
    let mut stopping = Stopping::new(group.replica(node).config(), group.cluster.now);
    let mut report = None;
    let elapsed = group.run_until(request_timeout + HEARTBEAT, &mut |group| {
        let now = group.cluster.now;
        if let Some(to) = stopping.next_transfer(group.raft(node), now) {
            assert_eq!(group.raft(node).transfer_target(), None, "a stop makes one transfer at a time");
            group.ask(node, |id| Request::TransferLeadership { id, to });
        }
        report = stopping.report(group.raft(node), now);
        report.is_some()
    });
    let (expected, duration) = match unable {
        _ if node != LEADER => (StopReport::HandedOver(true), Duration::ZERO),
        [_, _] => (StopReport::Overdue, request_timeout),
        // The successors take turns.
        [SECOND] => (StopReport::HandedOver(true), ELECTION),
        _ => (StopReport::HandedOver(true), Duration::ZERO),
    };
    assert_eq!((report, elapsed), (Some(expected), Some(duration)), "the stop of {node} beside {unable:?}");
    assert_eq!(stopping.report(group.raft(node), group.cluster.now), report, "the last report is repeated");
    let has_successor = group.raft(node).leader().is_some_and(|leader| leader != node);
    assert_eq!(has_successor, expected != StopReport::Overdue, "another node leads before the stop");
}

/// A leader whose disk hangs steps down after `disk_timeout`, and does not campaign until that disk works.
fn hung_leader(dice: &mut Dice) {
    let mut group = Group::new(dice, 3, &|_| {});
    group.cluster.node_mut(LEADER).disk_works = false;
    group.submit(LEADER, Command::default());
    group.run_for(ms(dice.below(900)));
    // A disk that is only slow gets the whole time for each write.
    group.cluster.node_mut(LEADER).disk_works = true;
    group.cluster.carry_out(LEADER);
    group.cluster.node_mut(LEADER).disk_works = false;
    group.submit(LEADER, Command::default());
    let deposed =
        group.require("the leader steps down", DISK_TIMEOUT, &|group| !group.raft(LEADER).is_leader());
    assert_eq!(deposed, DISK_TIMEOUT, "a leader waits for its disk");

    group.cluster.network.partition([LEADER]);
    let campaigns = |group: &Group| !matches!(group.raft(LEADER).role(), raft::Role::Follower { .. });
    assert_eq!(
        group.run_until(ELECTION * 2, &mut |group| campaigns(group)),
        None,
        "a hung disk is no candidate"
    );
    group.cluster.node_mut(LEADER).disk_works = true;
    group.cluster.carry_out(LEADER);
    group.require("a repaired voter campaigns", ELECTION, &campaigns);
}

/// While nothing commits, a leader accepts and gathers exactly as many proposals as its limits permit.
fn limits_of_proposals(dice: &mut Dice) {
    let max_entries = dice.pick(&[3, 5, 100]);
    let max_bytes = dice.pick(&[1, 60, 64, 10_000]);
    let max_gathered = dice.pick(&[1, 2, 3]);
    let mut group = Group::new(dice, 3, &|config| {
        config.raft.max_uncommitted_entries = max_entries;
        config.raft.max_uncommitted_bytes = max_bytes;
        config.raft.set_max_gathered_entries(max_gathered);
        config.raft.max_cached_entries = 4;
    });
    for _ in 0..2 {
        group.lose(|_, message| has_entries(message));
        let is_disk_busy = dice.one_in(2);
        group.cluster.node_mut(LEADER).disk_works = !is_disk_busy;
        let before = group.raft(LEADER).last().index.0;
        let mut accepted = 0;
        let mut bytes = 0;
        let mut writes = Vec::new();
        for _ in 0..8 {
            let size = dice.pick(&[16, 16, 20, 32]);
            writes.push(group.submit(LEADER, Command::of_size(size)));
            if accepted < max_entries && (bytes == 0 || bytes + size <= max_bytes) {
                accepted += 1;
                bytes += size;
            }
            // The first proposal finds an idle disk.
            let gathered = if is_disk_busy { (accepted - 1) % max_gathered } else { 0 };
            assert_eq!(
                group.raft(LEADER).last().index.0 - before,
                (accepted - gathered) as u64,
                "the new entries"
            );
        }
        group.heal();
        group.cluster.node_mut(LEADER).disk_works = true;
        group.cluster.carry_out(LEADER);
        for write in writes {
            assert_eq!(group.result(LEADER, write), Ok(()), "backpressure only delays a write");
        }
        group.run_for(INTERVAL);
    }
}
