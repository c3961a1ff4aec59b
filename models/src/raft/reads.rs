//! Properties of reads, leases and leadership transfers.

use std::collections::BTreeMap;

use quorate::id::{NodeId, Permutation, Permute, RequestId};
use quorate::ledger::Output;
use quorate::machine::{Effect, Input, Machine};
use quorate::raft::{Index, Message, Notice, Outcome, Request, Role, Status, Term, Timer};
use quorate::time::Time;

use super::read_quorums::{self, READS_NEED_QUORUM, is_confirmed};
use super::trial::progress;
use super::{Application, HistoryOf, RaftSpec};
use quorate_check::spec::{Event, Observation, Property, Spec, ensure};
use quorate_check::world::World;

/// The index of a read is committed, and no later one was committed when the read arrived. So reads are linearizable.
pub const READS_ARE_FRESH: &str = "a read sees all earlier commits";
/// When a read is answered, the application has received or restored the entry at its index.
pub const READS_FOLLOW_ENTRIES: &str = "a read is released after the entries that it needs";
/// A read that arrives after a newer leader was elected is never answered in an older term, even if the new
/// leader has not committed anything yet.
pub const READS_BY_LATEST_LEADER: &str = "a leader confirms no read that arrives after the next election";
/// A leader never answers a read from its lease once a newer leader exists. Each step of a deposed leader
/// tries a read on a copy of it, so the world need not contain that read.
pub const LEASES_END_IN_TIME: &str = "a lease ends before the next leader is elected";
/// Each answer belongs to an open request, and each open request has a timer that will end it.
pub const ANSWERED_ONCE: &str = "a read or a transfer is answered once";
/// A leader sends `TimeoutNow` only to a voter that has acknowledged its whole log.
pub const TARGET_IS_READY: &str = "only a voter that has caught up is asked to campaign";
/// A leader refuses proposals and membership changes during a transfer. Otherwise the target might never
/// catch up.
pub const TRANSFERS_REFUSE: &str = "a leader refuses proposals and changes during a transfer";
/// A vote request that overrides lease promises is only sent if the leader of the previous term has sent
/// `TimeoutNow`, and so has given up its lease.
pub const OVERRIDES_ARE_ASKED: &str = "a transfer campaign was asked for in the term before";
/// A node reports a successful transfer only if the target was elected in the node's current term.
pub const TRANSFERS_ARE_TRUE: &str = "a transfer is reported only after its target is elected";
/// A transfer that the application did not request goes to a voter with a higher priority. Otherwise the
/// leadership could keep moving forever.
pub const PRIORITIES_RISE: &str = "an unrequested transfer goes to a higher priority";

/// The ids of reads and transfers.
pub(super) const IDS: std::ops::Range<u64> = 1 << 38..1 << 39;

/// The ghost state of reads and transfers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct ReadHistory {
    /// The unanswered requests, sorted.
    open: Vec<(NodeId, RequestId, Open)>,
    /// The terms whose leaders have sent `TimeoutNow`, and so have given up their lease. Sorted.
    pub(super) given_up: Vec<Term>,
    /// When each node's latest lease promise expires. This is in true time and not on the node's clock,
    /// because a promise must outlast a restart.
    pub(super) promises: BTreeMap<NodeId, Time>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Open {
    /// A read, with the state at its arrival: the cluster's last committed index, the term of the latest
    /// leader, and the node's heartbeat round.
    Read(Index, Term, u64),
    /// A read that is confirmed at this index, and waits for its entries.
    HeldRead(Index),
    /// A leadership transfer to this node.
    Transfer(NodeId),
}

impl ReadHistory {
    /// An id that no unanswered request of `node` has. Ids are reused after their answer or a crash, as a
    /// restarted application would reuse them.
    pub(super) fn free_id(&self, node: NodeId) -> RequestId {
        let last = self.open.iter().rfind(|(of, ..)| *of == node);
        RequestId(last.map_or(IDS.start, |(_, id, _)| id.0 + 1))
    }

    fn begin(&mut self, node: NodeId, id: RequestId, open: Open) {
        self.open.push((node, id, open));
        self.open.sort_unstable();
    }

    fn end(&mut self, node: NodeId, id: RequestId) -> Result<Open, &'static str> {
        let at = self.open.iter().position(|open| (open.0, open.1) == (node, id)).ok_or(ANSWERED_ONCE)?;
        Ok(self.open.remove(at).2)
    }
}

impl Permute for ReadHistory {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.promises = self.promises.iter().map(|(node, until)| (by.apply(*node), *until)).collect();
        for (node, _, open) in &mut self.open {
            node.permute(by);
            if let Open::Transfer(to) = open {
                to.permute(by);
            }
        }
        self.open.sort_unstable();
    }
}

type RaftObservation<'a, A> = Observation<'a, RaftSpec<A>>;

pub(super) fn properties<A: Application>(spec: &RaftSpec<A>) -> Vec<Property<RaftSpec<A>>> {
    if !spec.checks_reads {
        return Vec::new();
    }
    let mut all = vec![
        Property::observed(READS_ARE_FRESH).with_premise(answers_read),
        Property::observed(READS_FOLLOW_ENTRIES).with_premise(answers_read),
        Property::observed(READS_BY_LATEST_LEADER).with_premise(is_deposed),
        Property::observed(LEASES_END_IN_TIME).with_premise(is_deposed),
        Property::observed(ANSWERED_ONCE).with_premise(answers_read),
        Property::observed(TARGET_IS_READY).with_premise(|seen, _| begins_transfer(seen)),
        Property::observed(TRANSFERS_REFUSE).with_premise(|seen, _| is_proposal_in_transfer(seen)),
        Property::observed(OVERRIDES_ARE_ASKED).with_premise(|seen, _| {
            matches!(seen.event, Event::Received { message: Message::TimeoutNow { .. }, .. })
        }),
        Property::observed(TRANSFERS_ARE_TRUE)
            .with_premise(|seen, _| notices(seen).any(|notice| matches!(notice, Notice::Transferred { .. }))),
        Property::observed(PRIORITIES_RISE).with_premise(|seen, _| begins_unrequested_transfer(seen)),
    ];
    all.extend(read_quorums::properties());
    if !spec.config.lease.is_zero() {
        all.push(Property::sometimes("a leader holds a promise", holds_promise));
    }
    if spec.expect.transfers {
        all.push(Property::sometimes(
            "a transfer times out after its message has left",
            leads_after_transfer,
        ));
    }
    all
}

pub(super) fn holds_promise<A: Application>(world: &World<RaftSpec<A>>) -> bool {
    world.nodes().iter().any(|node| match node.machine.role() {
        Role::Leader(leader) => leader.progress.iter().any(|peer| node.now < peer.promised_until),
        _ => false,
    })
}

fn leads_after_transfer<A: Application>(world: &World<RaftSpec<A>>) -> bool {
    let given_up = &world.history().reads.given_up;
    world
        .machines()
        .any(|raft| raft.is_leader() && raft.transfer_target().is_none() && given_up.contains(&raft.term()))
}

pub(super) fn observe<A: Application>(
    spec: &RaftSpec<A>,
    seen: &RaftObservation<'_, A>,
    history: &mut HistoryOf<A>,
) -> Result<(), &'static str> {
    if !spec.checks_reads {
        return Ok(());
    }
    check_answers(spec, seen, history)?;
    if is_deposed(seen, history) {
        let read = Input::Request(Request::Read { id: RequestId(0) });
        let (after, effects) = seen.before.stepped(read, seen.node_after.now, &[]);
        let is_ready = |effect: &_| matches!(effect, Effect::Notify { notice: Notice::ReadReady { .. }, .. });
        let is_held = after.held_reads().any(|(id, _)| id == RequestId(0));
        ensure(!is_held && !effects.iter().any(is_ready), LEASES_END_IN_TIME)?;
    }
    check_campaigns(seen, &mut history.reads)?;
    let is_refused = notices(seen).any(|notice| matches!(notice, Notice::Refused { .. }));
    ensure(!is_proposal_in_transfer(seen) || is_refused, TRANSFERS_REFUSE)?;
    let rises = seen.after.transfer_target().is_some_and(|to| spec.priority(to) > spec.priority(seen.node));
    ensure(!begins_unrequested_transfer(seen) || rises, PRIORITIES_RISE)?;
    read_quorums::observe(seen, &mut history.reads)
}

fn check_answers<A: Application>(
    spec: &RaftSpec<A>,
    seen: &RaftObservation<'_, A>,
    history: &mut HistoryOf<A>,
) -> Result<(), &'static str> {
    let (node, term, committed) = (seen.node, seen.after.term(), Index(history.committed.len() as u64));
    let latest = history.leaders.last().map_or(Term(0), |(term, _)| *term);
    let reads = &mut history.reads;
    match seen.event {
        Event::Requested(Request::Read { id }) => {
            reads.begin(node, *id, Open::Read(committed, latest, seen.before.rounds()));
        }
        Event::Requested(Request::TransferLeadership { id, to }) => {
            reads.begin(node, *id, Open::Transfer(*to));
        }
        Event::Crashed | Event::WrongStart { .. } => reads.open.retain(|(of, ..)| *of != node),
        _ => {}
    }
    let check_confirmation = |reads: &ReadHistory, open: Open, index: Index| {
        let Open::Read(earlier, led, round) = open else { return Err(ANSWERED_ONCE) };
        ensure((earlier..=committed).contains(&index), READS_ARE_FRESH)?;
        ensure(term >= led, READS_BY_LATEST_LEADER)?;
        let is_confirmed = match seen.event {
            Event::Received { message: Message::ReadIndexReply { index: confirmed, .. }, .. } => {
                index >= *confirmed
            }
            _ => is_confirmed(seen.after, round, seen.node_after.now, reads.given_up.contains(&term)),
        };
        ensure(is_confirmed, READS_NEED_QUORUM)
    };
    // A read is confirmed when the node begins to hold it, or when the node answers it without holding it.
    for (id, index) in seen.after.held_reads().filter(|read| !seen.before.held_reads().any(|it| it == *read))
    {
        let open = reads.end(node, id)?;
        check_confirmation(reads, open, index)?;
        reads.begin(node, id, Open::HeldRead(index));
    }
    let mut applied = seen.applied_before;
    for notice in notices(seen) {
        applied = applied.max(spec.applied_index(notice).unwrap_or(0));
        match notice {
            Notice::ReadReady { id, index } => {
                match reads.end(node, *id)? {
                    Open::HeldRead(confirmed) => ensure(*index == confirmed, READS_ARE_FRESH)?,
                    open => check_confirmation(reads, open, *index)?,
                }
                ensure(index.0 <= applied, READS_FOLLOW_ENTRIES)?;
            }
            Notice::Transferred { id } => {
                let Open::Transfer(to) = reads.end(node, *id)? else { return Err(ANSWERED_ONCE) };
                ensure(history.leaders.contains(&(term, to)), TRANSFERS_ARE_TRUE)?;
            }
            Notice::Refused { id, .. } if IDS.contains(&id.0) => _ = reads.end(node, *id)?,
            _ => {}
        }
    }
    let will_end = |open: &Open| {
        let timer = match open {
            Open::Read(..) => Timer::Read,
            Open::HeldRead(_) => Timer::Delivery,
            Open::Transfer(_) => Timer::Transfer,
        };
        seen.node_after.ledger.timers().iter().any(|(set, _)| set == timer)
    };
    ensure(reads.open.iter().all(|(of, _, open)| *of != node || will_end(open)), ANSWERED_ONCE)
}

fn check_campaigns<A: Application>(
    seen: &RaftObservation<'_, A>,
    reads: &mut ReadHistory,
) -> Result<(), &'static str> {
    for output in seen.outputs {
        match output {
            Output::Send { to, message: Message::TimeoutNow { term } } => {
                ensure(is_ready(seen, *to), TARGET_IS_READY)?;
                if let Err(at) = reads.given_up.binary_search(term) {
                    reads.given_up.insert(at, *term);
                }
            }
            Output::Send { message: Message::RequestVote { term, transfer: true, .. }, .. } => {
                ensure(reads.given_up.contains(&Term(term.0 - 1)), OVERRIDES_ARE_ASKED)?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Whether `to` is a voter that has acknowledged the leader's whole log. A leader that has lost its vote
/// steps down in the step that sends `TimeoutNow`, which discards its progress. In that case we take the
/// acknowledged index from the message that it received.
fn is_ready<A: Application>(seen: &RaftObservation<'_, A>, to: NodeId) -> bool {
    let Some(peer) = progress(seen.after, to).or_else(|| progress(seen.before, to)) else { return false };
    let matched = match seen.event {
        Event::Received {
            from,
            message: Message::AppendEntriesReply { outcome: Outcome::Matched(index), .. },
        } if from == to && !seen.after.is_leader() => *index,
        _ => peer.matched,
    };
    matched == seen.after.last().index
        && seen.after.membership().get(to).is_some_and(|member| member.status == Status::Voter)
}

fn notices<'a, A: Application>(
    seen: &RaftObservation<'a, A>,
) -> impl Iterator<Item = &'a Notice<A::Command>> + use<'a, A> {
    seen.outputs.iter().filter_map(|output| match output {
        Output::Notify(notice) => Some(notice),
        _ => None,
    })
}

fn answers_read<A: Application>(seen: &RaftObservation<'_, A>, _: &HistoryOf<A>) -> bool {
    notices(seen).any(|notice| matches!(notice, Notice::ReadReady { .. }))
}

/// Whether the event is a start, a message, a timer or a request. Only in these events is a simulated node's
/// clock up to date.
pub(super) const fn is_timed<A: Application>(seen: &RaftObservation<'_, A>) -> bool {
    matches!(seen.event, Event::Started | Event::Received { .. } | Event::Expired(_) | Event::Requested(_))
}

/// Whether the node still believes that it leads, although a leader of a later term has been elected.
fn is_deposed<A: Application>(seen: &RaftObservation<'_, A>, history: &HistoryOf<A>) -> bool {
    is_timed(seen)
        && seen.before.is_leader()
        && history.leaders.last().is_some_and(|(term, _)| *term > seen.before.term())
}

fn begins_transfer<A: Application>(seen: &RaftObservation<'_, A>) -> bool {
    seen.before.transfer_target().is_none() && seen.after.transfer_target().is_some()
}

fn begins_unrequested_transfer<A: Application>(seen: &RaftObservation<'_, A>) -> bool {
    begins_transfer(seen) && !matches!(seen.event, Event::Requested(_))
}

fn is_proposal_in_transfer<A: Application>(seen: &RaftObservation<'_, A>) -> bool {
    matches!(seen.event, Event::Requested(Request::Propose { .. } | Request::ChangeMembers { .. }))
        && seen.before.transfer_target().is_some()
}
