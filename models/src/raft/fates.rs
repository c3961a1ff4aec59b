//! Checks what a node reports about the fate of each proposal that it has accepted, against the committed log.

use quorate::id::{NodeId, Permutation, Permute, RequestId};
use quorate::ledger::{Output, PendingEffect};
use quorate::machine::{Effect, Input};
use quorate::raft::{Fate, Index, Notice, Position, Request, Term, Timer};
use quorate::time::Time;

use super::history::CommittedEntry;
use super::trial::Trial;
use super::{Application, HistoryOf, RaftSpec};
use quorate_check::spec::{Event, Observation, Property, Spec, ensure};

/// The commands that are reported as committed are committed, and the application already has them. Those that
/// are reported as lost can never commit. A fate is unknown only after a snapshot or a timeout.
pub const FATES_ARE_TRUE: &str = "a proposal is settled with its true fate";
/// Each `Settled` belongs to an accepted proposal, and comes as soon as the application's entries decide it. A
/// node that receives no more entries gives up after some time.
pub const SETTLED_ONCE: &str = "an accepted proposal is settled once";

/// The ghost state: the proposals that are neither refused nor settled, by node and then by arrival.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Proposals(Vec<Proposal>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Proposal {
    node: NodeId,
    id: RequestId,
    entries: u64,
    /// The position of the first entry, once the proposal is accepted.
    first: Option<Position>,
}

impl Proposals {
    fn begin(&mut self, node: NodeId, id: RequestId, entries: u64) {
        let at = self.0.partition_point(|proposal| proposal.node <= node);
        self.0.insert(at, Proposal { node, id, entries, first: None });
    }

    /// The oldest proposal `id` of `node` that is accepted, or is not. Some worlds use one id several times.
    fn position(&self, node: NodeId, id: RequestId, is_accepted: bool) -> Option<usize> {
        self.0.iter().position(|it| (it.node, it.id, it.first.is_some()) == (node, id, is_accepted))
    }
}

impl Permute for Proposals {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.0.iter_mut().for_each(|proposal| proposal.node.permute(by));
        self.0.sort_by_key(|proposal| proposal.node);
    }
}

type RaftObservation<'a, A> = Observation<'a, RaftSpec<A>>;

pub(super) fn properties<A: Application>() -> [Property<RaftSpec<A>>; 2] {
    [FATES_ARE_TRUE, SETTLED_ONCE].map(|name| {
        Property::observed(name).with_premise(|seen: &RaftObservation<'_, A>, _| {
            seen.outputs.iter().any(|output| matches!(output, Output::Notify(Notice::Settled { .. })))
        })
    })
}

pub(super) fn observe<A: Application>(
    spec: &RaftSpec<A>,
    seen: &RaftObservation<'_, A>,
    history: &mut HistoryOf<A>,
) -> Result<(), &'static str> {
    let node = seen.node;
    let proposals = &mut history.proposals;
    match seen.event {
        Event::Requested(Request::Propose { id, commands }) => {
            proposals.begin(node, *id, commands.len() as u64);
        }
        Event::Requested(Request::ChangeMembers { id, .. }) => proposals.begin(node, *id, 1),
        _ => {}
    }
    let mut applied = seen.applied_before;
    for output in seen.outputs {
        let Output::Notify(notice) = output else { continue };
        applied = applied.max(spec.applied_index(notice).unwrap_or(0));
        match *notice {
            Notice::Refused { id, .. } => {
                _ = proposals.position(node, id, false).map(|at| proposals.0.remove(at));
            }
            Notice::Accepted { id, index, term } => {
                let at = proposals.position(node, id, false).ok_or(SETTLED_ONCE)?;
                proposals.0[at].first = Some(Position { term, index });
            }
            Notice::Settled { id, outcome } => {
                let proposal = proposals.0.remove(proposals.position(node, id, true).ok_or(SETTLED_ONCE)?);
                let is_true = match outcome {
                    Fate::Unknown => may_be_unknown(seen, proposal),
                    known => fate_of(proposal, &history.committed, applied) == Some(known),
                };
                ensure(is_true, FATES_ARE_TRUE)?;
            }
            _ => {}
        }
    }
    if matches!(seen.event, Event::Crashed | Event::WrongStart { .. }) {
        proposals.0.retain(|proposal| proposal.node != node);
    }
    // A node settles proposals only after the application has told it that a restore is complete.
    let is_caught_up = seen.after.applying().0 >= applied;
    let is_overdue = |proposal: &Proposal| {
        proposal.node == node
            && fate_of(*proposal, &history.committed, applied).is_some()
            && !is_about_to_settle(seen, proposal.id)
    };
    ensure(!is_caught_up || !proposals.0.iter().any(is_overdue), SETTLED_ONCE)?;
    ensure(gives_up(seen), SETTLED_ONCE)
}

/// The fate of `proposal` according to the first `applied` entries of `log`. `None` if they leave it open.
fn fate_of<C>(proposal: Proposal, log: &[CommittedEntry<C>], applied: u64) -> Option<Fate> {
    let Position { term, index } = proposal.first?;
    let terms = || (1..=applied).zip(log).map(|(at, committed)| (at, committed.entry.term));
    let is_proposed =
        |(at, of): &(u64, Term)| *of == term && (index.0..index.0 + proposal.entries).contains(at);
    match terms().filter(is_proposed).count() as u64 {
        all if all == proposal.entries => Some(Fate::Committed { index }),
        _ if terms().all(|(_, of)| of <= term) => None,
        0 => Some(Fate::Lost),
        commands => Some(Fate::Partial { index, commands }),
    }
}

/// Whether a snapshot has replaced the proposal's first entry, or the clock has run long enough for a timeout.
fn may_be_unknown<A: Application>(seen: &RaftObservation<'_, A>, proposal: Proposal) -> bool {
    let first = proposal.first.map_or(Index(0), |first| first.index);
    first < seen.after.log_start().index
        || seen.node_after.true_time().since(Time::ZERO) >= seen.after.config().disk_timeout
}

/// Whether the `Settled` of the proposal `id` waits for the node's disk.
fn is_about_to_settle<A: Application>(seen: &RaftObservation<'_, A>, id: RequestId) -> bool {
    seen.node_after.ledger.pending().any(|effect| {
        matches!(effect, PendingEffect::Output(Output::Notify(Notice::Settled { id: of, .. })) if *of == id)
    })
}

/// Whether a copy of the node settles all its proposals when a timer fires much later. The clocks of the worlds
/// never get that far. We try this whenever a proposal is appended, and when a leader steps down.
fn gives_up<A: Application>(seen: &RaftObservation<'_, A>) -> bool {
    let open = seen.after.unsettled_proposals();
    let is_new =
        open > seen.before.unsettled_proposals() || seen.before.is_leader() != seen.after.is_leader();
    if open == 0 || !is_new {
        return true;
    }
    let timer = if seen.after.is_leader() { Timer::Heartbeat } else { Timer::Election };
    let effects = Trial::new(seen.after, Time(u64::MAX)).step(Input::Timer(timer));
    let is_unknown = |effect: &&_| {
        matches!(effect, Effect::Notify { notice: Notice::Settled { outcome: Fate::Unknown, .. }, .. })
    };
    effects.iter().filter(is_unknown).count() == open
}
