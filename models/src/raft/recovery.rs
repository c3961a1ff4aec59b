//! Checks crash recovery: a restarted node must still have the vote and the entries that it has confirmed to
//! others.
//!
//! Other checks can miss a forgotten vote or entry. It violates Raft's safety properties only if a rival asks
//! at the right time, which may take more terms or nodes than a world has. And `check_durable_state` only
//! compares a node's memory with its disk, so it cannot tell that a reply was sent before the write was
//! durable.

use quorate::id::{NodeId, Permutation, Permute};
use quorate::ledger::Output;
use quorate::raft::{Cell, HARD_STATE, Index, LOG, Message, Outcome, Term};

use super::{Application, HistoryOf, RaftOf, RaftSpec};
use quorate_check::spec::{Event, Observation, Property, ensure};

/// A restarted node is either in the term of its last vote or acknowledgement and still has that vote and
/// those entries, or its disk has moved on to a later term.
const PROMISES_SURVIVE: &str = "a recovered node has what it promised";

type RaftObservation<'a, A> = Observation<'a, RaftSpec<A>>;

/// The highest acknowledgement that each node has sent, sorted by node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Acknowledgements(Vec<Acknowledgement>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Acknowledgement {
    node: NodeId,
    term: Term,
    index: Index,
    /// The term of the entry at `index`, unless a snapshot had replaced it.
    entry_term: Option<Term>,
}

pub(super) fn property<A: Application>() -> Property<RaftSpec<A>> {
    Property::<RaftSpec<A>>::observed(PROMISES_SURVIVE).with_premise(|seen, history| {
        matches!(seen.event, Event::Recovered) && history.acknowledged.of(seen.node).is_some()
    })
}

pub(super) fn observe<A: Application>(
    seen: &RaftObservation<'_, A>,
    history: &mut HistoryOf<A>,
) -> Result<(), &'static str> {
    match seen.event {
        Event::Recovered => {
            ensure(has_vote::<A>(seen.after, history), PROMISES_SURVIVE)?;
            ensure(has_entries::<A>(seen.after, history), PROMISES_SURVIVE)?;
        }
        // The operator has started the node with a wiped or older disk. That loss is not Raft's fault, so
        // forget what the node had acknowledged.
        Event::WrongStart { refused: false, .. } => history.acknowledged.remove(seen.node),
        _ => history.acknowledged.record(seen),
    }
    Ok(())
}

fn has_vote<A: Application>(raft: &RaftOf<A>, history: &HistoryOf<A>) -> bool {
    let Some((term, candidate)) = history.vote(raft.id()) else { return true };
    raft.term() > term || (raft.term() == term && raft.vote() == Some(candidate))
}

fn has_entries<A: Application>(raft: &RaftOf<A>, history: &HistoryOf<A>) -> bool {
    let Some(sent) = history.acknowledged.of(raft.id()) else { return true };
    let is_in_snapshot = raft.snapshot().is_some_and(|snapshot| sent.index <= snapshot.last.index);
    let is_in_log = sent.entry_term.is_some() && raft.term_at(sent.index) == sent.entry_term;
    raft.term() >= sent.term && (is_in_snapshot || is_in_log)
}

impl Acknowledgements {
    fn of(&self, node: NodeId) -> Option<Acknowledgement> {
        self.0.iter().copied().find(|sent| sent.node == node)
    }

    fn remove(&mut self, node: NodeId) {
        self.0.retain(|sent| sent.node != node);
    }

    fn record<A: Application>(&mut self, seen: &RaftObservation<'_, A>) {
        let node = seen.node;
        let disk = seen.node_after.disk();
        for output in seen.outputs {
            if let Output::Send { message, .. } = output
                && let Message::AppendEntriesReply { term, outcome: Outcome::Matched(index), .. } = *message
                && index > Index(0)
                && self.of(node).is_none_or(|sent| (sent.term, sent.index) < (term, index))
            {
                let entry_term = disk.entry(LOG, index.0).map(|entry| entry.term);
                self.remove(node);
                self.0.push(Acknowledgement { node, term, index, entry_term });
                self.0.sort_unstable();
            }
        }
        // Forget the acknowledgement once the disk is in a later term, because that term's leader may
        // legitimately overwrite the entries.
        if let Some(Cell::HardState { term, .. }) = disk.get(HARD_STATE) {
            self.0.retain(|sent| sent.node != node || sent.term >= *term);
        }
    }
}

impl Permute for Acknowledgements {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.0.iter_mut().for_each(|sent| sent.node.permute(by));
        self.0.sort_unstable();
    }
}
