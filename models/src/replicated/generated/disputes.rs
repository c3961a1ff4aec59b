//! Replicas whose digests differ. The drawn states alone decide which of them count as diverged, and who leads.

use std::time::Duration;

use quorate::id::NodeId;
use quorate::internal::replicated::back_up_unread;
use quorate::raft::LOG;
use quorate::replicated::backup::BackupFault;
use quorate::replicated::{Cause, Error, Message};

use super::group::{Group, INTERVAL, LEADER};
use super::{Command, Notice, Request};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

const OVERRULED: &str = "a majority overrules the digest of the leader";
const BY_RESPONSES: &str = "a majority overrules a replica by its responses";
const UNDECIDED: &str = "no digest has a majority";

pub(super) const DISPUTES: Generator = Generator {
    claim: "a majority of the digests decides which replicas have diverged",
    must_reach: &[OVERRULED, BY_RESPONSES, UNDECIDED],
    run,
};

/// The state of each node. Equal numbers stand for equal states.
struct States(Vec<(NodeId, u64)>);

impl States {
    fn is_majority(&self, counts: impl Fn(u64) -> bool) -> bool {
        self.0.iter().filter(|(_, state)| counts(*state)).count() * 2 > self.0.len()
    }

    fn winner(&self) -> Option<u64> {
        self.0.iter().map(|(_, state)| *state).find(|one| self.is_majority(|other| other == *one))
    }

    /// Without a winner, a replica is trusted if it agrees with the leader, and no majority opposes it.
    fn has_diverged(&self, state: u64) -> bool {
        match self.winner() {
            Some(winner) => state != winner,
            None => state != self.0[0].1 || self.is_majority(|other| other != state),
        }
    }

    fn is_known_to(&self, group: &Group) -> bool {
        let may_lead = |node, state| self.winner().map_or(node == LEADER, |winner| state == winner);
        self.0.iter().any(|(node, state)| group.leader() == Some(*node) && may_lead(*node, *state))
            && self.0.iter().all(|(node, state)| {
                group.replica(*node).status().diverged.is_some() == self.has_diverged(*state)
            })
    }
}

const fn is_dispute(message: &Message) -> bool {
    matches!(message, Message::DisputeDigest { .. } | Message::ReportDigest { .. } | Message::AskComparison)
}

fn run(run: &mut Run) {
    let mut dice = run.dice();
    let count = dice.pick(&[3, 3, 3, 4, 5]);
    let mut group = Group::new(&mut dice, count, &|_| {});
    let lacks_digest = dice.one_in(2);
    (1..=count).for_each(|node| group.replica(NodeId(node)).state().lacks_digest.set(lacks_digest));
    group.write(LEADER, Command::default());
    group.run_for(INTERVAL * 2);
    assert!(!group.cluster.delivered.iter().any(|(.., it)| is_dispute(it)), "equal replicas dispute nothing");

    let mut states = States((1..=count).map(|node| (NodeId(node), dice.pick(&[0, 0, 0, 1, 1, 2]))).collect());
    states.0.iter().for_each(|(node, state)| group.replica(*node).state().bias.set(*state));
    match states.winner() {
        None => run.reach(UNDECIDED),
        Some(winner) if winner != states.0[0].1 => run.reach(OVERRULED),
        Some(_) => {}
    }
    // The first round of the dispute is lost, or a voter misses it.
    match dice.below(3) {
        0 => group.lose(|_, message| is_dispute(message)),
        1 if states.winner().is_some() => group.cluster.network.partition([NodeId(count)]),
        _ => {}
    }
    group.write(LEADER, Command::default());
    group.run_for(INTERVAL * 3);
    group.heal();
    await_verdict(&mut group, &states);
    check_consequences(&mut group, &states);
    run.count_events(count);

    if let Some(winner) = states.winner()
        && let Some(wrong) = states.0.iter().position(|(_, state)| *state != winner)
    {
        if lacks_digest {
            // The replay after a restart would have no bias, and so always rebuild the right responses.
            run.reach(BY_RESPONSES);
        } else {
            restart(&mut group, &mut states, wrong, winner, &mut dice);
        }
    }
}

/// The verdict arrives without a further write, and the log then stops growing.
fn await_verdict(group: &mut Group, states: &States) {
    group.require("each replica knows whether it has diverged", INTERVAL * 30, &|group| {
        states.is_known_to(group)
    });
    group.run_for(INTERVAL * 3);
    let last = group.raft(LEADER).last();
    group.run_for(INTERVAL * 2);
    assert!(states.is_known_to(group), "the verdict on {:?} lasts", states.0);
    assert_eq!(group.raft(LEADER).last(), last, "a dispute on {:?} comes to rest", states.0);
}

/// A state that may be wrong is reported, gives no backup, and replaces no log.
fn check_consequences(group: &mut Group, states: &States) {
    for (node, _) in states.0.iter().copied() {
        let diverged = group.replica(node).status().diverged;
        let notices = group.cluster.take_notices(node);
        let is_reported = notices.iter().any(|notice| matches!(notice, Notice::Diverged { .. }));
        assert!(diverged.is_none() || is_reported, "{node} reports its divergence");
        let refusal = back_up_unread(group.replica(node), Duration::ZERO).err();
        assert_eq!(refusal, diverged.map(BackupFault::Diverged), "the backup of {node}");
    }
    check_answers(group, states);
    let (node, state) = states.0[1];
    if states.has_diverged(state) {
        group.cluster.request(node, Request::Damaged { log: LOG, index: 1 });
        assert_eq!(group.saved(node), 0, "a diverged state repairs no log");
    }
}

/// Exactly the replicas that differ from the majority's state reject requests.
fn check_answers(group: &mut Group, states: &States) {
    let rejected = Err(Error::NotApplied(Cause::Diverged));
    for (node, state) in states.0.iter().copied() {
        let id = group.ask(node, |id| Request::Read { id, query: () });
        if states.winner().is_some_and(|winner| winner != state) {
            assert_eq!(group.result(node, id), rejected, "a read at {node}");
            assert_eq!(group.try_write(node, Command::default()), rejected, "a write at {node}");
        } else {
            assert_eq!(group.result(node, id), Ok(()), "a read at {node}");
        }
    }
}

/// After a restart, a replica rejects requests until the others have judged it again.
fn restart(group: &mut Group, states: &mut States, wrong: usize, winner: u64, dice: &mut Dice) {
    let (node, state) = &mut states.0[wrong];
    if dice.one_in(2) {
        *state = winner;
    }
    let leader = group.leader().expect("a leader");
    group.cluster.crash(*node, 0);
    for _ in 0..dice.below(3) {
        group.write(leader, Command::default());
        group.run_for(INTERVAL);
    }
    // The replay computes only its first digest, where all states were equal.
    group.lose(|_, message| is_dispute(message));
    group.cluster.restart(*node);
    group.await_catching_up(*node, INTERVAL * 2);
    assert_eq!(group.try_write(*node, Command::default()), Err(Error::NotApplied(Cause::Diverged)));
    group.replica(*node).state().bias.set(*state);
    group.heal();
    await_verdict(group, states);
    check_answers(group, states);
    if states.0.iter().all(|(_, state)| *state == winner) {
        group.cluster.delivered.clear();
        group.run_for(INTERVAL * 2);
        assert!(
            !group.cluster.delivered.iter().any(|(.., it)| is_dispute(it)),
            "an agreement ends the dispute"
        );
    }
}
