//! Availability properties: a working leader stays in office, a failed one is replaced, and no node is shut out by
//! mistake.
//!
//! Safety does not depend on them. Each property looks at one event of one node.

use quorate::Payload;
use quorate::id::NodeId;
use quorate::ledger::{Output, OutputOf};
use quorate::quorum::SlotSet;
use quorate::raft::{Message, Mode, Notice, Outcome, Raft, Rejection, Role, Timer};

use super::{Application, HistoryOf, NoApplication, RaftOf, RaftSpec};
use quorate_check::network::Envelope;
use quorate_check::simulate::Timeline;
use quorate_check::spec::{Event, Observation, Property, ensure};
use quorate_check::world::{Action, ActionOf, World};

/// A heartbeat is answered before the follower's disk has finished its writes.
pub const HEARTBEAT_ANSWERED: &str = "a heartbeat is answered without waiting for the disk";
/// A follower forgets its leader exactly when the shortest election timeout has passed since the leader's last message.
pub const SILENT_LEADER_FORGOTTEN: &str = "a silent leader is forgotten after the shortest timeout";
/// With pre-vote on, a node begins a term only after a majority has granted it pre-votes for that term, or in a
/// leadership transfer.
pub const TERMS_PRE_VOTED: &str = "a term begins with pre-votes of a majority";
/// A node grants no pre-vote to others within the shortest election timeout after a message from its leader. Nor does a leader. Together
/// with [`TERMS_PRE_VOTED`]: while a leader exchanges messages with a majority, no node begins a new term, except with
/// pre-votes that were granted before.
///
/// Checked in simulations only, which have time.
pub const LEADERS_KEPT: &str = "a node that hears its leader grants no pre-vote";
/// With the quorum check on, a node that has a leader does not adopt the term of another candidate, except in a
/// leadership transfer.
pub const LEADER_STICKINESS: &str = "a node with a leader does not adopt a candidate's term";
/// A heartbeat names no entry that its receiver may not have yet. Otherwise it could not overtake appends, and would prove
/// losses that did not happen.
pub const NAMES_ACKNOWLEDGED: &str = "a heartbeat names only acknowledged entries";
/// While a leader waits for the reply to an append that probes a follower's log, its timers do not retransmit
/// entries to that follower.
pub const NO_REPEATED_ENTRIES: &str = "unanswered entries are not repeated";
/// A follower is reported to have lost entries only if it was started with an older copy of its disk, and only once.
pub const LOSSES_ARE_REAL: &str = "a follower that lost no entries is never reported";
/// A node's registration is rejected for having the wrong store id only if its disk was really wiped.
pub const REGISTRATION_ACCEPTED: &str = "a node that kept its disk is not refused";

type RaftObservation<'a, A> = Observation<'a, RaftSpec<A>>;

/// All availability properties.
pub(super) fn all<A: Application>() -> Vec<Property<RaftSpec<A>>> {
    vec![
        Property::observed(HEARTBEAT_ANSWERED).with_premise(|seen, _| heartbeat_sender(seen).is_some()),
        Property::observed(NAMES_ACKNOWLEDGED).with_premise(|seen, _| {
            matches!(seen.event, Event::Expired(Timer::Heartbeat)) && RaftOf::<A>::is_leader(seen.before)
        }),
        Property::observed(SILENT_LEADER_FORGOTTEN).with_premise(|seen, _| is_leader_timeout(seen)),
        Property::observed(TERMS_PRE_VOTED).with_premise(|seen, _| begins_term_by_pre_vote(seen)),
        Property::observed(LEADER_STICKINESS).with_premise(|seen, _| is_disruptive_vote_request(seen)),
        Property::observed(NO_REPEATED_ENTRIES)
            .with_premise(|seen, _| matches!(seen.event, Event::Expired(Timer::Probe))),
        Property::observed(LOSSES_ARE_REAL).with_premise(|seen, _| is_conflict(seen)),
        Property::observed(REGISTRATION_ACCEPTED).with_premise(|seen, _| {
            matches!(seen.event, Event::Received { message: Message::RegisterReply { .. }, .. })
        }),
    ]
}

/// Returns the property that this event violates, if any.
pub(super) fn observe<A: Application>(
    seen: &RaftObservation<'_, A>,
    history: &mut HistoryOf<A>,
) -> Result<(), &'static str> {
    ensure(heartbeat_sender(seen).is_none_or(|from| answers_heartbeat(seen, from)), HEARTBEAT_ANSWERED)?;
    ensure(
        !sent_messages(seen).any(|(to, message)| names_unacknowledged(seen, to, message)),
        NAMES_ACKNOWLEDGED,
    )?;
    ensure(forgets_leader_in_time(seen), SILENT_LEADER_FORGOTTEN)?;
    ensure(!begins_term_by_pre_vote(seen) || has_pre_votes(seen), TERMS_PRE_VOTED)?;
    ensure(!is_disruptive_vote_request(seen) || seen.after.term() == seen.before.term(), LEADER_STICKINESS)?;
    ensure(
        !sent_messages(seen).any(|(to, message)| is_repeated_append(seen, to, message)),
        NO_REPEATED_ENTRIES,
    )?;
    for output in seen.outputs {
        match output {
            Output::Notify(Notice::LostEntries { peer, .. }) => {
                ensure(history.unreported.contains(*peer), LOSSES_ARE_REAL)?;
                history.unreported.remove(*peer);
            }
            Output::Notify(Notice::NotRegistered { reason: Rejection::OtherStore, .. }) => {
                ensure(history.emptied.contains(seen.node), REGISTRATION_ACCEPTED)?;
            }
            _ => {}
        }
    }
    Ok(())
}

fn sent_messages<'a, A: Application>(
    seen: &RaftObservation<'a, A>,
) -> impl Iterator<Item = (NodeId, &'a Message<A::Command>)> + use<'a, A> {
    seen.outputs.iter().filter_map(|output| match output {
        Output::Send { to, message } => Some((*to, message)),
        _ => None,
    })
}

/// The leader whose heartbeat this event delivers.
fn heartbeat_sender<A: Application>(seen: &RaftObservation<'_, A>) -> Option<NodeId> {
    match &seen.event {
        Event::Received { from, message: Message::Heartbeat { .. } } if is_follower_of(seen.after, *from) => {
            Some(*from)
        }
        _ => None,
    }
}

fn answers_heartbeat<A: Application>(seen: &RaftObservation<'_, A>, leader: NodeId) -> bool {
    sent_messages(seen).any(|(to, message)| to == leader && matches!(message, Message::HeartbeatReply { .. }))
}

/// Whether this message is a heartbeat that names an entry which the receiver has not acknowledged.
fn names_unacknowledged<A: Application>(
    seen: &RaftObservation<'_, A>,
    to: NodeId,
    message: &Message<A::Command>,
) -> bool {
    let (Role::Leader(leader), Message::Heartbeat { acknowledged, commit, .. }) =
        (seen.after.role(), message)
    else {
        return false;
    };
    let progress = seen.after.membership().slot_of(to).and_then(|slot| leader.progress.get(slot));
    progress.is_none_or(|progress| acknowledged.index.max(*commit) > progress.matched)
}

fn is_follower_of<C: Payload>(raft: &Raft<C>, leader: NodeId) -> bool {
    *raft.role() == Role::Follower { leader: Some(leader) }
}

fn is_leader_timeout<A: Application>(seen: &RaftObservation<'_, A>) -> bool {
    matches!(seen.event, Event::Expired(Timer::Election))
        && matches!(seen.before.role(), Role::Follower { leader: Some(_) })
}

fn forgets_leader_in_time<A: Application>(seen: &RaftObservation<'_, A>) -> bool {
    let config = seen.after.config();
    let (shortest, protects) = (config.election_timeout.min, config.pre_vote || config.check_quorum);
    match &seen.event {
        Event::Received {
            from,
            message: Message::AppendEntries { term, .. } | Message::Heartbeat { term, .. },
        } if *term == seen.after.term() && is_follower_of(seen.after, *from) => {
            let waits = seen.timers_set.iter().rev().find(|(timer, _)| *timer == Timer::Election);
            !protects || waits.is_some_and(|(_, delay)| delay.max <= shortest)
        }
        // On this first timeout the follower must only forget its leader, so that it can vote for others. It
        // must not campaign yet.
        _ if protects && is_leader_timeout(seen) => {
            seen.after.leader().is_none() && sent_messages(seen).next().is_none()
        }
        _ => true,
    }
}

fn begins_term_by_pre_vote<A: Application>(seen: &RaftObservation<'_, A>) -> bool {
    let is_candidate = matches!(seen.after.role(), Role::Candidate { .. });
    let is_transfer = matches!(seen.event, Event::Received { message: Message::TimeoutNow { .. }, .. });
    seen.after.config().pre_vote && !is_transfer && is_candidate && seen.after.term() > seen.before.term()
}

fn has_pre_votes<A: Application>(seen: &RaftObservation<'_, A>) -> bool {
    let members = seen.after.membership();
    let slot = |node| members.slot_of(node).map_or(SlotSet::EMPTY, SlotSet::of);
    let counted = match seen.before.role() {
        Role::PreCandidate { votes } => *votes,
        _ => SlotSet::EMPTY,
    };
    let last = match &seen.event {
        Event::Received { from, message: Message::PreVoteReply { term, granted: true } }
            if *term == seen.after.term() =>
        {
            slot(*from)
        }
        _ => SlotSet::EMPTY,
    };
    members.is_quorum(counted.union(last).union(slot(seen.node)))
}

/// Checks [`LEADERS_KEPT`].
pub(super) fn observe_time(
    timeline: &mut Timeline,
    action: &ActionOf<RaftSpec>,
    outputs: &[&OutputOf<RaftOf<NoApplication>>],
    after: &World<RaftSpec>,
) -> Result<(), &'static str> {
    let (from, to, message) = match action {
        Action::Deliver(Envelope { from, to, message }, _)
        | Action::Duplicate(Envelope { from, to, message }, _) => (*from, *to, message),
        Action::Crash(node, ..) | Action::WrongStart(node, ..) => {
            timeline.forget(*node);
            return Ok(());
        }
        _ => return Ok(()),
    };
    let Some(raft) = after.node(to).map(|node| &node.machine) else { return Ok(()) };
    let term = raft.term();
    match message {
        Message::AppendEntries { .. } | Message::Heartbeat { .. } | Message::InstallSnapshot { .. }
            if message.term() == term && raft.leader() == Some(from) =>
        {
            timeline.mark(to, term.0);
        }
        // Skip a pre-vote request from the receiver's own leader. That node has crashed or stepped down, so
        // granting it is fine.
        Message::PreVote { .. } if raft.leader() != Some(from) => {
            let grants = |output: &&OutputOf<RaftOf<NoApplication>>| {
                matches!(output, Output::Send { message: Message::PreVoteReply { granted: true, .. }, .. })
            };
            let heard = timeline.since(to, term.0);
            let keeps =
                raft.is_leader() || heard.is_some_and(|since| since < raft.config().election_timeout.min);
            ensure(!keeps || !outputs.iter().any(grants), LEADERS_KEPT)?;
        }
        _ => {}
    }
    Ok(())
}

fn is_disruptive_vote_request<A: Application>(seen: &RaftObservation<'_, A>) -> bool {
    match &seen.event {
        Event::Received { from, message: Message::RequestVote { transfer: false, .. } } => {
            seen.before.config().check_quorum && seen.before.leader().is_some_and(|leader| leader != *from)
        }
        _ => false,
    }
}

/// Whether this message sends entries to a peer that has not replied to the last ones.
fn is_repeated_append<A: Application>(
    seen: &RaftObservation<'_, A>,
    to: NodeId,
    message: &Message<A::Command>,
) -> bool {
    let Role::Leader(leader) = seen.before.role() else { return false };
    let progress = seen.before.membership().slot_of(to).and_then(|slot| leader.progress.get(slot));
    let waits = progress.is_some_and(|progress| matches!(progress.mode, Mode::Probe { sent: Some(_) }));
    matches!(seen.event, Event::Expired(Timer::Heartbeat | Timer::Probe))
        && waits
        && matches!(message, Message::AppendEntries { entries, .. } if !entries.is_empty())
}

fn is_conflict<A: Application>(seen: &RaftObservation<'_, A>) -> bool {
    matches!(
        seen.event,
        Event::Received {
            message: Message::AppendEntriesReply { outcome: Outcome::Conflict { .. }, .. },
            ..
        }
    ) && RaftOf::<A>::is_leader(seen.before)
}
