//! The ghost state of two-phase commit: what the properties remember of the past.
//!
//! It is kept as small as possible, since two states that differ only in their history are explored separately.

use quorate::commit::{Mode, Nodes, Outcome, TxId, Vote};
use quorate::id::{NodeId, Permutation, Permute, RequestId};
use smallvec::SmallVec;

/// The past events that properties and applications depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct History {
    /// How many transactions were requested.
    pub requested: u64,
    /// How many heuristic decisions operators have made.
    pub resolved: usize,
    /// The requests to begin a transaction that the coordinator has not answered yet. A crash of the
    /// coordinator drops them.
    pub pending: SmallVec<Pending, 1>,
    /// The transactions whose id the coordinator has reported in `Begun`, sorted by id.
    pub transactions: SmallVec<TransactionHistory, 2>,
    /// The write-off that an operator has requested.
    pub write_off: Option<Box<WriteOffHistory>>,
}

/// An operator's request to write off a participant, that is, to declare it lost for good.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct WriteOffHistory {
    /// The participant.
    pub participant: NodeId,
    /// The numbers of the transactions that were waiting for this participant.
    pub numbers: Vec<u64>,
    /// Whether it was requested since the coordinator last started.
    pub is_requested: bool,
}

/// A requested transaction that has no id yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Pending {
    /// The request.
    pub id: RequestId,
    /// The coordinator that received it.
    pub coordinator: NodeId,
    /// Its mode.
    pub mode: Mode,
    /// Its participants, ascending.
    pub participants: Nodes,
}

/// A transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TransactionHistory {
    /// The request that began it.
    pub id: RequestId,
    /// Its id.
    pub tx: TxId,
    /// The mode, which says what outcome is presumed if the coordinator has no record of the transaction.
    pub mode: Mode,
    /// The outcome that was first sent or reported.
    pub outcome: Option<Outcome>,
    /// Whether the coordinator has reported the outcome (or `OutcomeUnknown`) to its application since it
    /// last started.
    pub outcome_notified: bool,
    /// Its participants, ascending.
    pub participants: SmallVec<ParticipantHistory, 3>,
}

/// A participant of a transaction, and its application.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ParticipantHistory {
    /// The node.
    pub node: NodeId,
    /// The state of its application.
    pub app: ApplicationState,
    /// The first vote that the participant sent. In a one-phase transaction, this is the last vote that its
    /// application gave.
    pub vote: Option<Vote>,
    /// Whether the participant has sent or reported something that rules out a later yes vote, such as a no
    /// vote or an outcome.
    pub cannot_vote_yes: bool,
    /// The `Commit` or `Abort` notice that the application has received, if any.
    pub instruction: Option<Instruction>,
    /// An operator's decision, as reported to its application.
    pub heuristic: Option<Outcome>,
    /// Whether the application was notified of heuristic damage: an operator's decision here contradicts the
    /// outcome.
    pub damage_notified: bool,
    /// Whether the coordinator's application was notified of that damage.
    pub damage_notified_at_coordinator: bool,
    /// Whether the application has work that the participant does not expect.
    pub leftover: Leftover,
}

/// Work of an application for which its participant awaits no vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Leftover {
    /// There is none.
    None,
    /// An abort has overtaken the prepare, which is still running.
    Preparing,
    /// The application has reported such work, with a vote or a query. It needs another abort.
    Reported,
}

/// An instruction to an application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Instruction {
    /// Commit: apply the work. Abort: undo it.
    pub outcome: Outcome,
    /// The sequence number of the instruction at its participant, by which an application can detect
    /// duplicates.
    pub position: u64,
}

/// The state of an application in a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ApplicationState {
    /// The application does not know the transaction.
    Idle,
    /// It was asked to prepare.
    Preparing,
    /// It has voted yes, or has reported that its prepare failed. In both cases it waits for an instruction.
    Ready,
    /// It voted no or read-only. A crash resets it to idle if the node forgets the transaction.
    Declined,
    /// It has restarted after a crash, and may hold prepared work.
    Recovered,
    /// It has asked for the outcome after a crash.
    Inquiring,
    /// It received an instruction or a report of damage, and has not confirmed it.
    Executing,
    /// It confirmed an operator's decision, and was later notified that this did damage.
    HeuristicDamage,
    /// It has confirmed its instruction.
    Done,
}

impl TransactionHistory {
    /// Whether the transaction has a single participant, which then decides the outcome itself.
    #[must_use]
    pub fn is_one_phase(&self) -> bool {
        self.participants.len() == 1
    }

    /// The history of `node` in this transaction.
    #[must_use]
    pub fn participant(&self, node: NodeId) -> Option<&ParticipantHistory> {
        self.participants.iter().find(|part| part.node == node)
    }
}

impl ParticipantHistory {
    const fn new(node: NodeId) -> Self {
        Self {
            node,
            app: ApplicationState::Idle,
            vote: None,
            cannot_vote_yes: false,
            instruction: None,
            heuristic: None,
            damage_notified: false,
            damage_notified_at_coordinator: false,
            leftover: Leftover::None,
        }
    }

    /// Whether an operator's decision here contradicts `outcome`.
    #[must_use]
    pub fn is_damaged_by(&self, outcome: Option<Outcome>) -> bool {
        self.heuristic.zip(outcome).is_some_and(|(took, outcome)| took != outcome)
    }
}

impl History {
    /// The transaction with this id.
    #[must_use]
    pub fn transaction(&self, tx: TxId) -> Option<&TransactionHistory> {
        self.transactions.iter().find(|transaction| transaction.tx == tx)
    }

    pub(super) fn transaction_mut(&mut self, tx: TxId) -> Option<&mut TransactionHistory> {
        self.transactions.iter_mut().find(|transaction| transaction.tx == tx)
    }

    pub(super) fn participant_mut(&mut self, tx: TxId, node: NodeId) -> Option<&mut ParticipantHistory> {
        self.transaction_mut(tx)?.participants.iter_mut().find(|part| part.node == node)
    }

    /// Records that the coordinator has assigned the id `tx` to the request `id`.
    pub(super) fn begin(&mut self, id: RequestId, tx: TxId) {
        let same = |pending: &Pending| pending.id == id && pending.coordinator == tx.coordinator;
        let Some(at) = self.pending.iter().position(same) else { return };
        let Pending { mode, participants, .. } = self.pending.remove(at);
        let parts = participants.into_iter().map(ParticipantHistory::new).collect();
        self.transactions.push(TransactionHistory {
            id,
            tx,
            mode,
            outcome: None,
            outcome_notified: false,
            participants: parts,
        });
        self.transactions.sort_by_key(|transaction| transaction.tx);
    }

    /// All transactions in which `node` is a participant.
    pub(super) fn transactions_of(&self, node: NodeId) -> impl Iterator<Item = (TxId, &ParticipantHistory)> {
        self.transactions
            .iter()
            .filter_map(move |transaction| Some((transaction.tx, transaction.participant(node)?)))
    }
}

impl Permute for History {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.write_off.iter_mut().for_each(|write_off| write_off.participant.permute(by));
        for pending in &mut self.pending {
            pending.coordinator.permute(by);
            pending.participants.iter_mut().for_each(|node| node.permute(by));
            pending.participants.sort_unstable();
        }
        for transaction in &mut self.transactions {
            transaction.tx.permute(by);
            transaction.participants.iter_mut().for_each(|part| part.node.permute(by));
            transaction.participants.sort_unstable_by_key(|part| part.node);
        }
        self.transactions.sort_unstable_by_key(|transaction| transaction.tx);
    }
}
