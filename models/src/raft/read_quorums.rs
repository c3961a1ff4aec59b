//! Checks each step of the argument that reads are linearizable, as a property of a single node.
//!
//! To observe an actual stale read, a world would need a wrongly confirmed read, a partition, an election and
//! a commit, which takes many states. These properties already fail at the wrong confirmation. Most of them
//! use trials on a copy of the node (see `trial.rs`).

use quorate::Payload;
use quorate::id::{NodeId, RequestId};
use quorate::ledger::Output;
use quorate::machine::{Effect, EffectOf, Input, InputOf};
use quorate::raft::{BatchId, Index, Message, Notice, Position, Raft, Request, Status, StoreId, Term, Timer};
use quorate::time::Time;

use super::members::is_quorum;
use super::reads::{ReadHistory, is_timed};
use super::trial::{Trial, peers, progress, store_of};
use super::{Application, RaftSpec, reconfigured};
use quorate_check::spec::{Event, Observation, Property, ensure};

/// A leader answers a read only if it has committed an entry in its term, and a quorum has either replied to
/// a heartbeat sent after the read arrived or is bound by lease promises.
pub(super) const READS_NEED_QUORUM: &str = "a quorum of voters confirms each read";
/// A read is answered once all members have replied. This also shows that [`READS_NEED_QUORUM`] does not hold
/// merely because the trial reads are never answered.
const READS_END: &str = "a read that all members confirm is answered";
/// Only a member's own heartbeat reply, with the current term and its recorded store id, may confirm a round
/// or extend a lease on its behalf.
const REPLIES_ARE_REAL: &str = "a leader credits a member only with its own replies";
/// A node that has made a lease promise neither votes nor campaigns until it expires. This includes learners,
/// which may become voters, and nodes that restart or install a snapshot.
const PROMISES_BIND: &str = "a node neither votes nor campaigns during its promise";

/// The request id of a trial read, and the batch id of a forwarded trial read. No real read uses these.
const ID: RequestId = RequestId(u64::MAX);
const BATCH: BatchId = BatchId { incarnation: u64::MAX, number: u64::MAX };

pub(super) fn properties<A: Application>() -> [Property<RaftSpec<A>>; 4] {
    [
        Property::observed(READS_NEED_QUORUM).with_premise(|seen, _| is_new_situation(seen)),
        Property::observed(READS_END).with_premise(|seen, _| is_new_situation(seen)),
        Property::observed(REPLIES_ARE_REAL).with_premise(|seen, _| {
            matches!(seen.event, Event::Received { message: Message::HeartbeatReply { .. }, .. })
        }),
        Property::observed(PROMISES_BIND).with_premise(|seen, _| promised_until(seen).is_some()),
    ]
}

pub(super) fn observe<A: Application>(
    seen: &Observation<'_, RaftSpec<A>>,
    reads: &mut ReadHistory,
) -> Result<(), &'static str> {
    let (raft, now) = (seen.after, seen.node_after.now);
    ensure(peers(raft).all(|peer| is_credited_truly(seen, peer)), REPLIES_ARE_REAL)?;
    let is_bound = record_promise(seen, reads);
    if !is_timed(seen) {
        return Ok(());
    }
    ensure(!is_bound || keeps_promise(raft, now), PROMISES_BIND)?;
    if is_bound && matches!(seen.event, Event::Started) {
        ensure(reconfigured::keeps_promise(seen), PROMISES_BIND)?;
    }
    let has_given_up = reads.given_up.contains(&raft.term());
    let is_new = is_new_situation(seen);
    ensure(!is_new || counts_from_heartbeat(raft, now), REPLIES_ARE_REAL)?;
    for reader in readers(raft) {
        let read = TrialRead::begin(raft, now, reader, has_given_up)?;
        if is_new && !read.is_answered {
            read.withhold_replies(raft)?;
            read_under_promises(raft, now, reader, has_given_up)?;
            // A joint membership needs both majorities. Try two orders of replies, so that each majority is
            // completed first once. A leader that checks only one of them then answers too early.
            if raft.membership().is_joint() {
                read.clone().reply(raft, |status| status == Status::Joining)?;
            }
            read.reply(raft, |status| matches!(status, Status::Demoting | Status::Leaving))?;
        }
    }
    Ok(())
}

/// Whether `raft` is entitled to answer a read that arrived during heartbeat round `round`. `has_given_up`
/// means that it has sent `TimeoutNow` in this term, after which its lease does not count.
pub(super) fn is_confirmed<C: Payload>(raft: &Raft<C>, round: u64, now: Time, has_given_up: bool) -> bool {
    let confirms = |node| {
        progress(raft, node).is_some_and(|peer| {
            node == raft.id() || peer.round > round || (!has_given_up && now < peer.promised_until)
        })
    };
    has_committed_own_term(raft) && is_quorum(raft.membership(), confirms)
}

fn has_committed_own_term<C: Payload>(raft: &Raft<C>) -> bool {
    raft.term_at(raft.commit()) == Some(raft.term())
}

/// The nodes from which to try a read: the node itself and, if it is a leader, one other member of each
/// status.
fn readers<C: Payload>(raft: &Raft<C>) -> impl Iterator<Item = NodeId> {
    let others = || raft.membership().members().iter().filter(|member| member.node != raft.id());
    let first = others().filter(move |member| {
        raft.is_leader() && others().all(|other| other.status != member.status || other.node >= member.node)
    });
    first.map(|member| member.node).chain([raft.id()])
}

/// Whether this step has changed something at a leader that reads may depend on. The expensive trials, which
/// play through whole heartbeat rounds, run only then.
fn is_new_situation<A: Application>(seen: &Observation<'_, RaftSpec<A>>) -> bool {
    let [before, after] = [seen.before, seen.after].map(|raft| {
        let unconfirmed = raft.pending_reads() - raft.held_reads().count();
        (raft.last(), raft.commit(), raft.log_start(), raft.transfer_target(), unconfirmed)
    });
    let is_forwarded = matches!(seen.event, Event::Received { message: Message::ReadIndex { .. }, .. });
    seen.after.is_leader() && (before != after || is_forwarded)
}

/// A read that is tried on a copy of a node. Every step checks that the read is not answered too early or
/// with a stale index.
#[derive(Clone)]
struct TrialRead<C> {
    trial: Trial<C>,
    /// The node's round and commit index when the read arrived.
    round: u64,
    commit: Index,
    has_given_up: bool,
    is_answered: bool,
    /// Whether the read must be answered once all members have replied. It need not be if the reader was
    /// removed, or if the leader has not committed in its term yet.
    needs_answer: bool,
}

impl<C: Payload> TrialRead<C> {
    fn begin(raft: &Raft<C>, now: Time, reader: NodeId, has_given_up: bool) -> Result<Self, &'static str> {
        let (trial, round, commit) = (Trial::new(raft, now), raft.rounds(), raft.commit());
        let needs_answer = has_committed_own_term(raft) && super::members::is_expected(raft, reader);
        let mut read = Self { trial, round, commit, has_given_up, is_answered: false, needs_answer };
        read.step(if reader == raft.id() {
            Input::Request(Request::Read { id: ID })
        } else {
            Input::Message { from: reader, message: Message::ReadIndex { term: raft.term(), batch: BATCH } }
        })?;
        Ok(read)
    }

    fn step(&mut self, input: InputOf<Raft<C>>) -> Result<(), &'static str> {
        for effect in self.trial.step(input) {
            match effect {
                Effect::Notify { notice: Notice::ReadReady { id: ID, index }, .. }
                | Effect::Send { message: Message::ReadIndexReply { batch: BATCH, index, .. }, .. } => {
                    self.on_confirmed(index)?;
                }
                Effect::Notify { notice: Notice::Refused { id: ID, .. }, .. } => self.is_answered = true,
                _ => {}
            }
        }
        // A held read is confirmed too. It only waits for its entries, which is not the concern of a trial.
        let held = self.trial.raft.held_reads().find(|(id, _)| *id == ID && !self.is_answered);
        held.map_or(Ok(()), |(_, index)| self.on_confirmed(index))
    }

    fn on_confirmed(&mut self, index: Index) -> Result<(), &'static str> {
        let Trial { raft, now } = &self.trial;
        let is_fresh =
            (self.commit..=raft.commit()).contains(&index) && raft.term_at(index) == Some(raft.term());
        self.is_answered = true;
        ensure(is_fresh && is_confirmed(raft, self.round, *now, self.has_given_up), READS_NEED_QUORUM)
    }

    /// Feeds the leader inputs that must not confirm the read: timeouts, replies from another term or store,
    /// and acknowledgements of entries.
    fn withhold_replies(&self, leader: &Raft<C>) -> Result<(), &'static str> {
        let mut read = self.clone();
        let timers = [Timer::Heartbeat, Timer::Transfer, Timer::Read, Timer::Read];
        timers.into_iter().try_for_each(|timer| read.step(Input::Timer(timer)))?;
        let mut read = self.clone();
        let (round, promise) = (read.trial.raft.rounds(), leader.config().lease);
        let reply = |from, term, store| Input::Message {
            from,
            message: Message::HeartbeatReply { term, store, round, promise, priority: 0 },
        };
        for peer in peers(leader) {
            let store = store_of(leader, peer);
            read.step(reply(peer, leader.term(), StoreId(!store.0)))?;
            read.step(reply(peer, Term(leader.term().0 - 1), store))?;
            ensure(credit(&read.trial.raft, peer) == credit(leader, peer), REPLIES_ARE_REAL)?;
        }
        for node in peers(leader).chain([leader.id()]) {
            read.step(read.trial.acknowledgement(node, leader.last().index))?;
        }
        peers(leader).try_for_each(|peer| read.step(reply(peer, Term(u64::MAX), store_of(leader, peer))))
    }

    /// Lets all members reply to the round from before the read, which must not confirm it, and then to the
    /// current round, which must. Members without a vote reply first, and voters that satisfy `is_last` reply
    /// last.
    fn reply(mut self, leader: &Raft<C>, is_last: fn(Status) -> bool) -> Result<(), &'static str> {
        let mut order: Vec<_> = peers(leader).filter_map(|peer| leader.membership().get(peer)).collect();
        order.sort_by_key(|member| (super::members::votes(member.status), is_last(member.status)));
        for member in &order {
            self.step(self.trial.heartbeat_reply(member.node, self.round))?;
        }
        for member in &order {
            self.step(self.trial.heartbeat_reply(member.node, self.trial.raft.rounds()))?;
        }
        ensure(self.is_answered || !self.needs_answer, READS_END)
    }
}

/// Lets the members make their lease promises one by one, and tries a read after each. The read must not be
/// answered from the lease before a quorum has promised.
fn read_under_promises<C: Payload>(
    leader: &Raft<C>,
    now: Time,
    reader: NodeId,
    has_given_up: bool,
) -> Result<(), &'static str> {
    let mut trial = Trial::new(leader, now);
    trial.step(Input::Timer(Timer::Heartbeat));
    let (term, round, promise) = (leader.term(), trial.raft.rounds(), leader.config().lease);
    for from in peers(leader).filter(|_| !promise.is_zero()) {
        let message =
            Message::HeartbeatReply { term, store: store_of(leader, from), round, promise, priority: 0 };
        trial.step(Input::Message { from, message });
        TrialRead::begin(&trial.raft, now, reader, has_given_up)?;
    }
    Ok(())
}

/// The latest round and the promise expiry that the leader has on record for `node`.
fn credit<C: Payload>(raft: &Raft<C>, node: NodeId) -> (u64, Time) {
    progress(raft, node).map_or((0, Time::ZERO), |peer| (peer.round, peer.promised_until))
}

fn is_credited_truly<A: Application>(seen: &Observation<'_, RaftSpec<A>>, peer: NodeId) -> bool {
    let (mut most, after) = (credit(seen.before, peer), credit(seen.after, peer));
    if let Event::Received { from, message: Message::HeartbeatReply { term, round, promise, .. } } =
        seen.event
        && (from, *term) == (peer, seen.after.term())
    {
        most = (most.0.max(*round), most.1.max(seen.node_after.now.after(*promise)));
    }
    after.0 <= most.0 && after.1 <= most.1
}

/// Whether the leader counts a late promise from the time of the heartbeat that it answers, and not from a
/// later round, and subtracts the clock error.
fn counts_from_heartbeat<C: Payload>(leader: &Raft<C>, now: Time) -> bool {
    let (term, lease, error) = (leader.term(), leader.config().lease, leader.config().max_clock_error);
    let mut trial = Trial::new(leader, now);
    let begin_rounds = |trial: &mut Trial<C>| {
        trial.step(Input::Timer(Timer::Heartbeat));
        trial.step(Input::Request(Request::Read { id: ID }));
        trial.raft.rounds()
    };
    let round = begin_rounds(&mut trial);
    trial.now = now.after(lease / 2);
    begin_rounds(&mut trial);
    // Try a shorter and a longer promise, because members may be configured with a different `lease` than the
    // leader.
    [lease / 2, lease * 2].into_iter().all(|promise| {
        let end = now.after(promise.min(lease).saturating_sub(error));
        peers(leader).all(|from| {
            let message =
                Message::HeartbeatReply { term, store: store_of(leader, from), round, promise, priority: 0 };
            trial.step(Input::Message { from, message });
            credit(&trial.raft, from).1 <= credit(leader, from).1.max(end)
        })
    })
}

/// If the node sends a lease promise in this event, when that promise expires. This is in true time, without
/// the error of the node's clock.
fn promised_until<A: Application>(seen: &Observation<'_, RaftSpec<A>>) -> Option<Time> {
    seen.outputs.iter().find_map(|output| match output {
        Output::Send { message: Message::HeartbeatReply { promise, .. }, .. } if !promise.is_zero() => {
            Some(seen.node_after.true_time().after(*promise))
        }
        _ => None,
    })
}

/// Records any promise that the node makes in this event. Returns whether the node is currently bound by a
/// promise.
fn record_promise<A: Application>(seen: &Observation<'_, RaftSpec<A>>, reads: &mut ReadHistory) -> bool {
    let now = seen.node_after.true_time();
    if let Some(until) = promised_until(seen) {
        reads.promises.insert(seen.node, until);
    }
    let Some(until) = reads.promises.get_mut(&seen.node) else { return false };
    match seen.event {
        // After a restart, the node can only be expected to wait for one `lease` from now. Cap the recorded
        // expiry, in case the clock has stepped back since the promise.
        Event::Started => *until = now.after(seen.after.config().lease).min(*until),
        Event::WrongStart { refused: false, .. } => *until = Time::ZERO,
        _ => {}
    }
    now < *until
}

/// Whether a copy of the node neither votes nor campaigns at `now`. It gets vote requests from candidates
/// with an unbeatable log, then two election timeouts, and then the requests again.
pub(super) fn keeps_promise<C: Payload>(raft: &Raft<C>, now: Time) -> bool {
    let term = Term(raft.term().0 + 1);
    let last = Position { term: raft.term(), index: Index(u64::MAX) };
    let requests = || {
        let message = move || Message::RequestVote { term, last, transfer: false };
        peers(raft).chain([NodeId(u64::MAX)]).map(move |from| Input::Message { from, message: message() })
    };
    let elects = |effect: &EffectOf<Raft<C>>| {
        let Effect::Send { message, .. } = effect else { return false };
        matches!(
            message,
            Message::PreVote { .. }
                | Message::RequestVote { .. }
                | Message::RequestVoteReply { granted: true, .. }
        )
    };
    let mut trial = Trial::new(raft, now);
    let mut inputs = requests().chain([Timer::Election; 2].map(Input::Timer)).chain(requests());
    inputs.all(|input| !trial.step(input).iter().any(elects))
}
