//! The safety properties of Raft: those of the paper (figure 3), and those that production users found necessary.

use quorate::Payload;
use quorate::durable::{Image, Record};
use quorate::id::{NodeId, RequestId};
use quorate::ledger::Output;
use quorate::raft::{
    Cell, Entry, HARD_STATE, Index, LOG, Message, Notice, Outcome, Raft, Rejection, SNAPSHOT, Term,
};
use smallvec::SmallVec;

use super::application::has_state;
use super::coverage::{
    acknowledges, applies_more, crashes_after_a_commit, crashes_after_applying, elected_after_a_commit,
    follower_appends, follower_commits, is_contested_election, is_elected, is_second_vote_request,
    is_sent_by_a_peer, leads_with_entries, receives_lower_commit_index, replaces_snapshot,
};
use super::history::{CommittedEntry, History, NodeSet};
use super::{Application, HistoryOf, RaftOf, RaftSpec, answers, availability, members, recovery, snapshots};
use quorate_check::node::PendingInput;
use quorate_check::spec::{Event, Observation, Property, ensure};
use quorate_check::world::World;

/// At most one leader is elected in a term.
pub const ELECTION_SAFETY: &str = "election safety";
/// A node becomes leader only once the term and its vote for itself are on its disk. Otherwise it could lead
/// the same term again after a crash, and write different entries.
pub const LEADS_DURABLE_TERM: &str = "no leader's term is newer than its disk";
/// A leader never overwrites or deletes its own entries.
pub const LEADER_APPEND_ONLY: &str = "leader append-only";
/// Two logs with an entry of the same index and term are equal up to it.
pub const LOG_MATCHING: &str = "log matching";
/// An entry that is committed in a term is in the log of every leader of a later term.
pub const LEADER_COMPLETENESS: &str = "leader completeness";
/// No two nodes consider different entries committed at the same index, or deliver them to their applications.
pub const STATE_MACHINE_SAFETY: &str = "state-machine safety";
/// No node sends two votes in a term, or a vote in an earlier term. No disk's term decreases.
pub const ONE_VOTE_PER_TERM: &str = "at most one vote per term, across crashes";
/// Committed entries, and so all acknowledged ones, are on the disks of a quorum.
pub const COMMITTED_DURABLE: &str = "committed entries are durable on a quorum";
/// Every disk that has an entry of a later term than the last committed entry also has that committed entry.
/// Together with [`COMMITTED_DURABLE`], this means that a node without the committed entry cannot be elected.
pub const LATER_TERMS_HAVE_COMMITTED: &str = "a log with a later term has the last committed entry";
/// An acknowledgement is sent only once the sender's log, up to the acknowledged index, is durable and equals the
/// leader's.
pub const ACKED: &str = "acknowledged entries are durable before the reply is sent";
/// A node's commit index never decreases until the node restarts.
pub const COMMIT_INDEX_MONOTONIC: &str = "the commit index never decreases";
/// Entries that an application applied stay on its node's disk, and equal the committed ones.
pub const APPLIED_DURABLE: &str = "applied entries are never rolled back";
/// Committed entries are delivered in order, without gaps, and once each.
pub const DELIVERED_IN_ORDER: &str = "committed entries are delivered in order, once";
/// Replicas of an application that have applied the same entries are in the same state.
pub const REPLICAS_AGREE: &str = "replicas that applied the same entries have the same state";
/// A node rejects no message of a correct node with a registered store.
pub const NEVER_REJECTED: &str = "correct nodes never reject each other's messages";
/// A snapshot covers only committed entries, and is complete on disk. The chunks that an application reads
/// are the ones that were saved, on whichever node.
pub const SNAPSHOTS_COMMITTED: &str = "a snapshot contains what was committed";
/// The invariants that a node can check itself hold.
pub const INVARIANTS: &str = "a node's own invariants";

/// All properties of a world.
pub(super) fn all<A: Application>(spec: &RaftSpec<A>) -> Vec<Property<RaftSpec<A>>> {
    let mut all = vec![
        Property::observed(ELECTION_SAFETY).with_premise(is_contested_election),
        Property::observed(LEADS_DURABLE_TERM).with_premise(is_elected),
        Property::observed(LEADER_APPEND_ONLY).with_premise(leads_with_entries),
        Property::always(LOG_MATCHING, logs_match).with_premise(follower_appends),
        Property::always(LEADER_COMPLETENESS, leaders_are_complete).with_premise(elected_after_a_commit),
        Property::observed(STATE_MACHINE_SAFETY).with_premise(follower_commits),
        Property::observed(ONE_VOTE_PER_TERM).with_premise(is_second_vote_request),
        Property::always(COMMITTED_DURABLE, committed_is_durable).with_premise(crashes_after_a_commit),
        Property::always(ACKED, acknowledgements_are_durable).with_premise(acknowledges),
        Property::observed(COMMIT_INDEX_MONOTONIC).with_premise(receives_lower_commit_index),
        Property::always(APPLIED_DURABLE, applied_is_durable).with_premise(crashes_after_applying),
        Property::always(LATER_TERMS_HAVE_COMMITTED, later_terms_have_committed)
            .with_premise(elected_after_a_commit),
        Property::observed(DELIVERED_IN_ORDER).with_premise(applies_more),
        Property::observed(NEVER_REJECTED).with_premise(is_sent_by_a_peer),
        recovery::property(),
        Property::observed(INVARIANTS).with_premise(|_, _| true),
        Property::sometimes("a leader is elected", |world| world.machines().any(RaftOf::<A>::is_leader)),
    ];
    if spec.saves_snapshots || !spec.initial_snapshots.is_empty() {
        all.push(Property::observed(SNAPSHOTS_COMMITTED).with_premise(replaces_snapshot));
    }
    let expect = spec.expect;
    if expect.commits {
        all.push(Property::sometimes("a command commits", |world| {
            world.history().committed.iter().any(|chosen| chosen.entry.command().is_some())
        }));
    }
    if expect.overwrites {
        all.push(Property::sometimes("a deposed leader's entry is overwritten", |world| {
            world
                .nodes()
                .iter()
                .any(|node| node.pending_records().any(|record| matches!(record, Record::Truncate { .. })))
        }));
    }
    if expect.reelects {
        all.push(Property::sometimes("another leader is elected", |world| world.history().leaders.len() > 1));
    }
    // Replicas without state trivially agree. The availability properties do not depend on the application,
    // so they are listed only for plain Raft.
    if has_state::<A>() {
        all.push(Property::always(REPLICAS_AGREE, replicas_agree).with_premise(applies_more));
    } else {
        all.extend(availability::all());
    }
    if spec.application.requested(RequestId(0)).is_some() && spec.member_changes.is_empty() {
        all.push(answers::property());
    }
    all.extend(spec.application.properties());
    all
}

/// Observes one event: updates the history, and returns the violated property, if any.
///
/// The properties of the paper are checked before the node's own invariants, so that a bug is reported by the property
/// that it violates.
pub(super) fn observe<A: Application>(
    application: &A,
    seen: &Observation<'_, RaftSpec<A>>,
    history: &mut HistoryOf<A>,
) -> Result<(), &'static str> {
    record_durable_terms(seen, history);
    check_votes(seen, history)?;
    if !matches!(seen.event, Event::Crashed | Event::Recovered) {
        ensure(seen.after.term() >= seen.before.term(), ONE_VOTE_PER_TERM)?;
        ensure(seen.after.commit() >= seen.before.commit(), COMMIT_INDEX_MONOTONIC)?;
        ensure(is_append_only(seen.before, seen.after), LEADER_APPEND_ONLY)?;
    }
    check_commits(seen, history)?;
    if seen.after.is_leader() && !seen.before.is_leader() {
        ensure(history.record_leader(seen.after.term(), seen.node), ELECTION_SAFETY)?;
        let vote = Cell::HardState { term: seen.after.term(), vote: Some(seen.node) };
        ensure(seen.node_after.disk().get(HARD_STATE) == Some(&vote), LEADS_DURABLE_TERM)?;
    }
    check_snapshot(seen, history)?;
    check_delivery_order(seen, history)?;
    update_replicas(application, seen, history)?;
    ensure(!seen.outputs.iter().any(|output| is_rejection(seen.node, output)), NEVER_REJECTED)?;
    availability::observe(seen, history)?;
    answers::observe(application, seen)?;
    recovery::observe(seen, history)?;
    ensure(seen.after.check().is_ok(), INVARIANTS)
}

/// Whether `output` reports that `node` has rejected a peer's message. `OtherStore` is excluded, because
/// rejecting a node whose disk was wiped is correct.
fn is_rejection<M, C>(node: NodeId, output: &Output<M, Notice<C>>) -> bool {
    matches!(output, Output::Notify(Notice::Rejected { from, reason })
        if *from != node && *reason != Rejection::OtherStore)
}

/// Forgets a node's vote once its disk has a later term, to keep the history small. The node cannot vote in
/// the old term again, because its term never decreases (which is checked), and recovery starts from the
/// disk's term.
fn record_durable_terms<A: Application>(seen: &Observation<'_, RaftSpec<A>>, history: &mut HistoryOf<A>) {
    for record in seen.durable {
        if let Record::Put { cell: HARD_STATE, value: Cell::HardState { term, .. } } = record {
            history.record_durable_term(seen.node, *term);
        }
    }
}

/// Checks `ONE_VOTE_PER_TERM`. A granted `RequestVoteReply` is a vote for its receiver, and a `RequestVote`
/// is the sender's vote for itself.
fn check_votes<A: Application>(
    seen: &Observation<'_, RaftSpec<A>>,
    history: &mut HistoryOf<A>,
) -> Result<(), &'static str> {
    for output in seen.outputs {
        let (term, candidate) = match output {
            Output::Send { to, message: Message::RequestVoteReply { term, granted: true, .. } } => {
                (*term, *to)
            }
            Output::Send { message: Message::RequestVote { term, .. }, .. } => (*term, seen.node),
            _ => continue,
        };
        ensure(history.record_vote(seen.node, term, candidate), ONE_VOTE_PER_TERM)?;
    }
    Ok(())
}

fn is_append_only<C: Payload>(before: &Raft<C>, after: &Raft<C>) -> bool {
    let led_throughout = before.is_leader() && after.is_leader() && before.term() == after.term();
    !led_throughout
        || (after.last().index >= before.last().index
            && before.cached().filter(|(index, _)| *index > after.log_start().index).all(|(index, entry)| {
                after.entry(index).is_none_or(|now| now == entry) && after.term_at(index) == Some(entry.term)
            }))
}

/// Checks the entries that the node newly considers committed against the history, and adds those that no
/// node had committed before. After a restart, this covers all entries that the application has not applied.
fn check_commits<A: Application>(
    seen: &Observation<'_, RaftSpec<A>>,
    history: &mut HistoryOf<A>,
) -> Result<(), &'static str> {
    let mut index = match seen.event {
        Event::Crashed => return Ok(()),
        Event::Recovered => Index(seen.applied_before),
        _ => seen.before.commit(),
    };
    while index < seen.after.commit() {
        index = Index(index.0 + 1);
        if index <= seen.after.log_start().index {
            // The entry is covered by a snapshot, which `check_snapshot` verifies. The log on disk may still
            // hold an obsolete entry at this index, so don't compare it.
            continue;
        }
        let Some(entry) = known_entry(seen, index) else { continue };
        match committed_at(history, index) {
            Some(chosen) => ensure(chosen.entry == entry, STATE_MACHINE_SAFETY)?,
            None => history.committed.push(CommittedEntry { entry, committed_in_term: seen.after.term() }),
        }
    }
    Ok(())
}

fn committed_at<C, R>(history: &History<C, R>, index: Index) -> Option<&CommittedEntry<C>> {
    usize::try_from(index.0.checked_sub(1)?).ok().and_then(|at| history.committed.get(at))
}

/// The entry at `index` of the node's log, from its cache, its pending writes or its disk, in that order.
pub(super) fn known_entry<A: Application>(
    seen: &Observation<'_, RaftSpec<A>>,
    index: Index,
) -> Option<Entry<A::Command>> {
    let node = seen.node_after;
    let on_the_way =
        node.pending_records().filter(|record| matches!(record, Record::Append { log: LOG, .. }));
    let on_the_way = on_the_way.flat_map(Record::appended);
    let on_the_way = on_the_way.filter(|(at, _)| *at == index.0).map(|(_, entry)| entry);
    let entry = seen.after.entry(index).or_else(|| on_the_way.last());
    entry.or_else(|| node.disk().entry(LOG, index.0)).cloned()
}

fn check_snapshot<A: Application>(
    seen: &Observation<'_, RaftSpec<A>>,
    history: &HistoryOf<A>,
) -> Result<(), &'static str> {
    let read = seen.outputs.iter().all(|output| match output {
        Output::Notify(notice) => snapshots::is_intact(notice),
        _ => true,
    });
    let is_committed = seen.after.snapshot().is_none_or(|snapshot| {
        let last = snapshot.last;
        committed_at(history, last.index).is_some_and(|chosen| chosen.entry.term == last.term)
    });
    let disk = seen.node_after.disk();
    let is_complete = match disk.get(SNAPSHOT) {
        Some(Cell::Snapshot { snapshot, chunks, .. }) => disk.last_index(*chunks) == Some(snapshot.chunks),
        _ => true,
    };
    ensure(read && is_committed && is_complete, SNAPSHOTS_COMMITTED)
}

fn check_delivery_order<A: Application>(
    seen: &Observation<'_, RaftSpec<A>>,
    history: &HistoryOf<A>,
) -> Result<(), &'static str> {
    let mut applied = seen.applied_before;
    for output in seen.outputs {
        if let Output::Notify(Notice::Committed { first, entries }) = output {
            ensure(first.0 == applied + 1 && !entries.is_empty(), DELIVERED_IN_ORDER)?;
            for entry in entries.iter() {
                applied += 1;
                let chosen = committed_at(history, Index(applied));
                ensure(chosen.is_some_and(|chosen| chosen.entry == *entry), STATE_MACHINE_SAFETY)?;
            }
        }
    }
    Ok(())
}

fn update_replicas<A: Application>(
    application: &A,
    seen: &Observation<'_, RaftSpec<A>>,
    history: &mut HistoryOf<A>,
) -> Result<(), &'static str> {
    let Some(replica) = history.replica_mut(seen.node) else { return Ok(()) };
    seen.outputs.iter().try_for_each(|output| match output {
        Output::Notify(notice) => application.on_notice(replica, notice),
        _ => Ok(()),
    })
}

fn replicas_agree<A: Application>(world: &World<RaftSpec<A>>) -> bool {
    let replicas = || world.nodes().iter().zip(&world.history().replicas);
    replicas().enumerate().all(|(at, (node, replica))| {
        replicas().skip(at + 1).all(|(other, same)| node.applied != other.applied || replica == same)
    })
}

/// The terms of all entries of a log, from index 1 on.
type Terms = SmallVec<Term, 64>;

/// The term of each entry in a node's log. For entries that a snapshot has replaced, the terms come from the
/// committed history.
fn terms<C: Payload, R>(raft: &Raft<C>, history: &History<C, R>) -> Terms {
    let runs = raft.term_starts();
    let in_memory = raft.cached().next().map_or(raft.last().index.0 + 1, |(first, _)| first.0);
    let ends = runs.iter().skip(1).map(|run| run.index.0).chain([in_memory]);
    let mut terms = Terms::new();
    let replaced = usize::try_from(raft.log_start().index.0).unwrap_or(usize::MAX);
    terms.extend(history.committed.iter().take(replaced).map(|chosen| chosen.entry.term));
    for (run, end) in runs.iter().zip(ends) {
        let length = usize::try_from(end.saturating_sub(run.index.0)).unwrap_or(0);
        terms.extend(std::iter::repeat_n(run.term, length));
    }
    terms.extend(raft.cached().map(|(_, entry)| entry.term));
    terms
}

fn logs_match<A: Application>(world: &World<RaftSpec<A>>) -> bool {
    let logs = world.machines().map(|raft| (raft, terms(raft, world.history())));
    let logs: SmallVec<(&RaftOf<A>, Terms), 5> = logs.collect();
    logs.iter().enumerate().all(|(at, a)| logs.iter().skip(at + 1).all(|b| match_up(a, b)))
}

/// Checks that two logs never agree again after they diverge, and that their entries are equal before that.
fn match_up<C: Payload>((a, a_terms): &(&Raft<C>, Terms), (b, b_terms): &(&Raft<C>, Terms)) -> bool {
    let differ = |(a, b): (&Term, &Term)| a != b;
    let both = || a_terms.iter().zip(b_terms);
    let agreed = both().position(differ).unwrap_or(a_terms.len().min(b_terms.len()));
    if !both().skip(agreed).all(differ) {
        return false;
    }
    let first = |raft: &Raft<C>| raft.cached().next().map_or(u64::MAX, |(index, _)| index.0);
    let in_both = first(a).max(first(b))..=agreed as u64;
    in_both.map(Index).all(|index| a.entry(index) == b.entry(index))
}

fn leaders_are_complete<A: Application>(world: &World<RaftSpec<A>>) -> bool {
    let committed = &world.history().committed;
    world.machines().filter(|raft| raft.is_leader()).all(|leader| {
        let terms = terms(leader, world.history());
        (1..).zip(committed).enumerate().all(|(at, (index, chosen))| {
            chosen.committed_in_term >= leader.term()
                || (terms.get(at) == Some(&chosen.entry.term)
                    && leader.entry(Index(index)).is_none_or(|entry| *entry == chosen.entry))
        })
    })
}

/// Checks that every acknowledgement in flight is backed by the sender's disk. This applies only while the
/// receiver leads the acknowledgement's term and the sender is still in that term, because a later leader may
/// truncate the entries.
fn acknowledgements_are_durable<A: Application>(world: &World<RaftSpec<A>>) -> bool {
    let flying = world.network().iter().map(|envelope| (envelope.from, envelope.to, &envelope.message));
    let owed = world.ids().zip(world.nodes()).flat_map(|(id, node)| {
        node.inbox.iter().filter_map(move |owed| match owed {
            PendingInput::Loopback(message) => Some((id, id, message)),
            PendingInput::Loaded { .. } | PendingInput::Request(_) => None,
        })
    });
    // If the log is durable up to an index, it is durable up to any lower one. So only the highest acknowledgement need
    // be checked.
    let mut farthest: SmallVec<(NodeId, NodeId, Term, Index), 8> = SmallVec::new();
    for (from, to, message) in flying.chain(owed) {
        if let Message::AppendEntriesReply { term, outcome: Outcome::Matched(index), .. } = message {
            let same =
                |place: &&mut (NodeId, NodeId, Term, Index)| (place.0, place.1, place.2) == (from, to, *term);
            match farthest.iter_mut().find(same) {
                Some(place) => place.3 = place.3.max(*index),
                None => farthest.push((from, to, *term, *index)),
            }
        }
    }
    farthest.into_iter().all(|(from, to, term, index)| is_durable(world, from, to, term, index))
}

fn is_durable<A: Application>(
    world: &World<RaftSpec<A>>,
    from: NodeId,
    to: NodeId,
    term: Term,
    index: Index,
) -> bool {
    let (Some(node), Some(leader)) = (world.node(from), world.node(to)) else { return false };
    let counts = leader.machine.is_leader() && leader.machine.term() == term && node.machine.term() == term;
    let history = world.history();
    let has_lost = history.emptied.contains(from) || history.outdated.contains(from);
    if !counts || has_lost {
        return true;
    }
    let replaced = snapshot_end(node.disk());
    let mut durable = node.disk().log(LOG).skip_while(|(index, _)| *index <= replaced);
    let led = terms(&leader.machine, history);
    led.len() as u64 >= index.0
        && (1..=index.0)
            .zip(&led)
            .filter(|(at, _)| *at > replaced)
            .all(|(at, led)| durable.next().is_some_and(|(index, entry)| index == at && entry.term == *led))
}

/// The last index of the snapshot on a disk; 0 if there is none.
fn snapshot_end<C>(disk: &Image<Cell, Entry<C>>) -> u64 {
    match disk.get(SNAPSHOT) {
        Some(Cell::Snapshot { snapshot, .. }) => snapshot.last.index.0,
        _ => 0,
    }
}

fn committed_is_durable<A: Application>(world: &World<RaftSpec<A>>) -> bool {
    let (nodes, committed) = (world.nodes(), &world.history().committed);
    let mut holders: SmallVec<NodeSet, 64> =
        std::iter::repeat_n(NodeSet::default(), committed.len()).collect();
    for (id, node) in world.ids().zip(nodes) {
        // Count a wiped disk as if it still held the entries. Its node no longer takes part, so it cannot
        // help to elect a leader that lacks them.
        if world.history().emptied.contains(id) {
            holders.iter_mut().for_each(|holders| holders.insert(id));
            continue;
        }
        let replaced = snapshot_end(node.disk());
        let in_snapshot = usize::try_from(replaced).unwrap_or(usize::MAX);
        holders.iter_mut().take(in_snapshot).for_each(|holders| holders.insert(id));
        for (index, entry) in node.disk().log(LOG).take_while(|(index, _)| *index <= committed.len() as u64) {
            if index <= replaced {
                continue;
            }
            let place = usize::try_from(index).ok().and_then(|index| index.checked_sub(1));
            let Some(at) = place else { continue };
            if committed.get(at).is_some_and(|chosen| chosen.entry == *entry) {
                holders[at].insert(id);
            }
        }
    }
    members::holders(world).into_iter().all(|(voters, upto)| {
        let held = holders.iter().take(usize::try_from(upto.0).unwrap_or(usize::MAX));
        held.into_iter().all(|holders| holders.intersection(voters).len() > voters.len() / 2)
    })
}

fn later_terms_have_committed<A: Application>(world: &World<RaftSpec<A>>) -> bool {
    let committed = &world.history().committed;
    let Some(CommittedEntry { entry, .. }) = committed.last() else { return true };
    let index = committed.len() as u64;
    world.nodes().iter().map(|node| node.disk()).all(|disk| {
        let last = disk.last_index(LOG).and_then(|last| disk.entry(LOG, last));
        let has_later_term = last.is_some_and(|last| last.term > entry.term);
        !has_later_term || index <= snapshot_end(disk) || disk.entry(LOG, index) == Some(entry)
    })
}

fn applied_is_durable<A: Application>(world: &World<RaftSpec<A>>) -> bool {
    let committed = &world.history().committed;
    world.nodes().iter().all(|node| {
        let replaced = snapshot_end(node.disk());
        let mut durable = node.disk().log(LOG).skip_while(|(index, _)| *index <= replaced);
        let mut chosen = committed.iter().skip(usize::try_from(replaced).unwrap_or(usize::MAX));
        (replaced + 1..=node.applied).all(|at| match (durable.next(), chosen.next()) {
            (Some((index, entry)), Some(chosen)) => index == at && chosen.entry == *entry,
            _ => false,
        })
    })
}
