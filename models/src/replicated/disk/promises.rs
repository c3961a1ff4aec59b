//! What a replica has promised in its votes and acknowledgements. It must have that after each crash.

use quorate::id::NodeId;
use quorate::raft::{self, Outcome, Position, Raft, Term};
use quorate::replicated::{Message, Operation};

pub(crate) const PROMISES: &str = "a recovered node has what it promised";

/// The promises of one node in its latest term. A later term has another vote, and its leader may replace the entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Promises {
    term: Term,
    vote: Option<NodeId>,
    acknowledged: Option<Position>,
}

impl Promises {
    /// `message` has left the node. A leader acknowledges its own entries to itself.
    pub(crate) fn on_sent(&mut self, sender: &Raft<Operation>, to: NodeId, message: &Message) {
        let Message::Raft(message) = message else { return };
        let (term, vote, index) = match *message {
            raft::Message::RequestVote { term, .. } => (term, Some(sender.id()), None),
            raft::Message::RequestVoteReply { term, granted: true, .. } => (term, Some(to), None),
            raft::Message::AppendEntriesReply { term, outcome: Outcome::Matched(index), .. } => {
                (term, None, Some(index))
            }
            _ => return,
        };
        if term > self.term {
            *self = Self { term, ..Self::default() };
        }
        // While the message waited for the disk, the node may have entered another term, with other entries.
        if term == sender.term() {
            let entry = index.and_then(|index| Some(Position { term: sender.term_at(index)?, index }));
            self.vote = self.vote.or(vote);
            self.acknowledged = self.acknowledged.max(entry);
        }
    }

    pub(crate) fn are_kept_by(&self, recovered: &Raft<Operation>) -> bool {
        let has_vote = self.vote.is_none() || recovered.vote() == self.vote;
        let has_entries = self.acknowledged.is_none_or(|last| {
            last.index < recovered.log_start().index || recovered.term_at(last.index) == Some(last.term)
        });
        recovered.term() > self.term || (recovered.term() == self.term && has_vote && has_entries)
    }
}
