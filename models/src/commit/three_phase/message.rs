//! Messages, requests, notices and durable state of a site in three-phase commit.

use quorate::commit::Outcome;
use quorate::id::{NodeId, Permute};
use serde::{Deserialize, Serialize};

/// A message between two sites.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Permute)]
pub enum Message {
    /// The coordinator asks for a vote.
    VoteRequest,
    /// Answers [`Message::VoteRequest`].
    Vote {
        /// Whether the site can commit. After a yes it no longer aborts alone.
        yes: bool,
    },
    /// The leader reports that all sites have voted yes.
    PreCommit,
    /// Answers [`Message::PreCommit`].
    Acknowledge,
    /// The decision, sent by the leader, or as the answer to [`Message::Inquire`].
    Decision {
        /// The decision.
        outcome: Outcome,
    },
    /// Termination protocol: a new leader asks for the phase of each site.
    StateRequest,
    /// Answers [`Message::StateRequest`].
    State {
        /// The phase of the site.
        phase: Phase,
    },
    /// A site that recovered from a crash asks for the decision.
    Inquire,
}

/// The phase of a site, in the terms of the literature (Bernstein, Hadzilacos and Goodman 1987, figure 7-7).
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Permute,
)]
pub enum Phase {
    /// The site has not voted.
    #[default]
    Initial,
    /// Uncertain: the site has voted yes.
    Wait,
    /// Committable: the site knows that all have voted yes.
    PreCommitted,
    /// The site has decided.
    Decided(Outcome),
}

/// An input from the application, or from the site's failure detector.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Permute)]
pub enum Request {
    /// Begins the transaction. Only for the coordinator.
    Begin,
    /// Answers [`Notice::Asked`].
    Vote {
        /// Whether it can commit.
        yes: bool,
    },
    /// Timeout of the failure detector: the site was silent for so long that it must have crashed, provided that
    /// message delays are bounded.
    Suspect {
        /// The site.
        site: NodeId,
    },
}

/// A notice to the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Permute)]
pub enum Notice {
    /// The application is asked to vote.
    Asked,
    /// The site has decided, irrevocably.
    Decided {
        /// The decision.
        outcome: Outcome,
    },
}

/// The durable state of a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Permute)]
pub enum DurableState {
    /// The site has started, and has not voted.
    Joined,
    /// The site has voted yes, or has asked others to vote.
    Voted,
    /// The site has decided.
    Decided(Outcome),
}
