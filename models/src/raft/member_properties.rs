//! Safety of membership changes: every copy of the members agrees with the log, and only voters decide.

use quorate::Payload;
use quorate::durable::Record;
use quorate::ledger::Output;
use quorate::machine::Input;
use quorate::raft::{Cell, Index, MemberChange, Membership, Message, Notice, Request, Role, Timer};

use super::members::{MAJORITIES, REQUEST, committed_up_to, is_quorum, logged, voters};
use super::trial::{Trial, peers, progress};
use super::{Application, HistoryOf, RaftSpec};
use quorate_check::spec::{Event, Observation, Property, ensure};

/// A node always uses the latest membership in its log, including after a truncation, a snapshot installation
/// or a restart.
const MEMBERS_FOLLOW_LOG: &str = "a node uses the latest members in its log";
/// A snapshot carries the membership in effect at its last index, both on disk and in each chunk that a
/// leader sends.
const SNAPSHOT_MEMBERS: &str = "a snapshot has the members of its last index";
/// The application is notified of the membership at each change and after each start, because it needs the
/// members' addresses.
const MEMBERS_NOTIFIED: &str = "the application is notified of the members in the log";
/// A leader appends a membership only when the previous one is committed, and the previous new voters are its
/// old voters. So consecutive quorums overlap.
const CHANGES_OVERLAP: &str = "voters change in committed joint steps";
/// Elections, commits and check-quorum need a majority of both the old and the new voters. When a change
/// moves members to other slots, none inherits another's acknowledgements.
const VOTERS_DECIDE: &str = "only a quorum of voters decides";
/// A leader refuses a change if most of the new voters are not replying, unless it is forced. Otherwise an
/// operator who removes the wrong node would stop the cluster.
const NEW_VOTERS_REPLY: &str = "voters change only if most of the new ones reply";

type RaftObservation<'a, A> = Observation<'a, RaftSpec<A>>;

pub(super) fn properties<A: Application>() -> [Property<RaftSpec<A>>; 6] {
    [
        Property::observed(MEMBERS_FOLLOW_LOG).with_premise(|seen, _| changes_members(seen)),
        Property::observed(SNAPSHOT_MEMBERS).with_premise(super::coverage::replaces_snapshot),
        Property::observed(MEMBERS_NOTIFIED).with_premise(|seen, _| changes_members(seen)),
        Property::observed(CHANGES_OVERLAP).with_premise(|seen, _| changes_members(seen)),
        Property::observed(VOTERS_DECIDE).with_premise(|seen, _| changes_members(seen)),
        Property::observed(NEW_VOTERS_REPLY).with_premise(|seen, _| leader_commits(seen)),
    ]
}

pub(super) fn observe<A: Application>(
    seen: &RaftObservation<'_, A>,
    history: &HistoryOf<A>,
) -> Result<(), &'static str> {
    let (before, after) = (seen.before, seen.after);
    ensure(snapshots_have_members(seen, history), SNAPSHOT_MEMBERS)?;
    if matches!(seen.event, Event::Crashed | Event::WrongStart { .. } | Event::Recovered) {
        return Ok(());
    }
    let (starts, changes) = (matches!(seen.event, Event::Started), changes_members(seen));
    let mut must_notify = changes;
    if starts || changes || (before.last(), before.snapshot()) != (after.last(), after.snapshot()) {
        let end = after.snapshot().map_or(Index(0), |snapshot| snapshot.last.index);
        let mut all = Vec::from_iter(committed_up_to(history, end));
        all.extend(logged(seen.node_after).into_iter().filter(|(index, _)| *index > end));
        let nodes = after.membership().members().iter().map(|member| &member.node);
        let is_latest = match all.pop() {
            Some((_, members)) => {
                must_notify |= starts;
                *members == **after.membership()
            }
            None => nodes.eq(&after.config().voters) && !after.membership().is_joint(),
        };
        ensure(is_latest, MEMBERS_FOLLOW_LOG)?;
        if changes && after.is_leader() {
            let is_committed = all.last().is_none_or(|(index, _)| *index <= after.commit());
            ensure(is_committed && overlap(before.membership(), after.membership()), CHANGES_OVERLAP)?;
            ensure(needs_quorum(Trial::new(after, seen.node_after.now)), VOTERS_DECIDE)?;
        }
    }
    let notified = seen.outputs.iter().rev().find_map(|output| match output {
        Output::Notify(Notice::MembersChanged { members }) => Some(members),
        _ => None,
    });
    ensure(notified.map_or(!must_notify, |members| members == after.membership()), MEMBERS_NOTIFIED)?;
    ensure(
        !leader_commits(seen) || keeps_last_peer(Trial::new(after, seen.node_after.now)),
        NEW_VOTERS_REPLY,
    )?;
    ensure(!after.is_leader() || has_quorum(seen), VOTERS_DECIDE)
}

fn changes_members<A: Application>(seen: &RaftObservation<'_, A>) -> bool {
    seen.before.membership() != seen.after.membership()
}

fn leader_commits<A: Application>(seen: &RaftObservation<'_, A>) -> bool {
    seen.after.is_leader() && seen.after.commit() > seen.before.commit()
}

/// Lets all peers but one fall silent on a copy of the leader, and asks to remove that one. Returns whether
/// the leader refuses. Trivially true if it has fewer than two other voters.
fn keeps_last_peer<C: Payload>(mut trial: Trial<C>) -> bool {
    let members = Membership::clone(trial.raft.membership());
    let Some(node) = voters(&members, MAJORITIES[1]).filter(|node| *node != trial.raft.id()).nth(1) else {
        return true;
    };
    trial.now = trial.now.after(trial.raft.config().election_timeout.max * 2);
    trial.step(trial.heartbeat_reply(node, 0));
    trial.step(Input::Request(Request::ChangeMembers {
        id: REQUEST,
        changes: vec![MemberChange::Remove { node }],
    }));
    **trial.raft.membership() == members
}

fn snapshots_have_members<A: Application>(seen: &RaftObservation<'_, A>, history: &HistoryOf<A>) -> bool {
    let saved = seen.durable.iter().filter_map(|record| match record {
        Record::Put { value: Cell::Snapshot { snapshot, members, .. }, .. } => Some((snapshot, members)),
        _ => None,
    });
    let sent = seen.outputs.iter().filter_map(|output| match output {
        Output::Send { message: Message::InstallSnapshot { chunk, .. }, .. } => {
            Some((&chunk.snapshot, &chunk.members))
        }
        _ => None,
    });
    saved.chain(sent).all(|(snapshot, members)| {
        members.as_deref() == committed_up_to(history, snapshot.last.index).map(|(_, members)| members)
    })
}

fn overlap(before: &Membership, after: &Membership) -> bool {
    let [old, new] = MAJORITIES;
    voters(before, new).eq(voters(after, old))
}

/// Whether a leader's election or commit in this event has the quorum that it needs.
fn has_quorum<A: Application>(seen: &RaftObservation<'_, A>) -> bool {
    let (before, after, members) = (seen.before, seen.after, seen.before.membership());
    let is_sender = |node| matches!(seen.event, Event::Received { from, .. } if from == node);
    if let Role::Candidate { votes } = before.role() {
        let has_voted = |node| members.slot_of(node).is_some_and(|slot| votes.contains(slot));
        return is_quorum(members, |node| is_sender(node) || has_voted(node));
    }
    let matched = |raft, node| progress(raft, node).map_or(Index(0), |peer| peer.matched);
    peers(after).all(|peer| is_sender(peer) || matched(after, peer) <= matched(before, peer))
        && (after.commit() == before.commit()
            || is_quorum(members, |node| matched(after, node) >= after.commit()))
}

/// Whether check-quorum deposes a copy of the leader if half of the old voters are silent and all other
/// members reply, and likewise for the new voters.
fn needs_quorum<C: Payload>(leader: Trial<C>) -> bool {
    let raft = &leader.raft;
    let steps_down = |majority| {
        let all = || voters(raft.membership(), majority);
        let silent: Vec<_> =
            all().filter(|node| *node != raft.id()).take(all().count().div_ceil(2)).collect();
        let mut trial = leader.clone();
        trial.step(Input::Timer(Timer::Election));
        for peer in peers(raft).filter(|peer| !silent.contains(peer)) {
            trial.step(trial.heartbeat_reply(peer, 0));
        }
        trial.step(Input::Timer(Timer::Election));
        silent.is_empty() || !trial.raft.is_leader()
    };
    !raft.config().check_quorum || MAJORITIES.into_iter().all(steps_down)
}
