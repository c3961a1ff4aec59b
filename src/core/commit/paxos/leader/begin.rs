//! Beginning transactions, requesting votes, and resending everything that was not answered.

use alloc::vec::Vec;

use super::{Branch, Leader, Notice, Phase, Refusal, Timer, Transaction};
use crate::Payload;
use crate::commit::ids::{Nodes, TxId};
use crate::commit::paxos::ballot::Votes;
use crate::commit::paxos::message::Message;
use crate::id::{NodeId, RequestId};
use crate::machine::Context;
use crate::quorum::SlotSet;

impl<W: Payload> Leader<W> {
    pub(super) fn begin(
        &mut self,
        id: RequestId,
        mut branches: Vec<(NodeId, W)>,
        cx: &mut impl Context<Self>,
    ) {
        branches.sort_by_key(|(node, _)| *node);
        let admitted = self.validate_branches(&branches, cx).and_then(|bytes| {
            let number = self.allocate_number(1, cx).ok_or(Refusal::Exhausted)?;
            Ok((bytes, number))
        });
        let (bytes, number) = match admitted {
            Ok(admitted) => admitted,
            // A refusal only says that nothing changed, so it need not wait for an fsync.
            Err(reason) => return cx.notify_immediate(Notice::Refused { id, reason }),
        };
        let tx = TxId { coordinator: self.me, number: self.series.base().saturating_add(number) };
        let branch = |(node, work)| Branch { node, work: Some(work), vote: None, by: SlotSet::EMPTY };
        let transaction = Transaction {
            tx,
            begun_here: true,
            phase: Phase::Voting,
            branches: branches.into_iter().map(branch).collect(),
            phase_timer_expired: false,
            unanswered: false,
            age: 0,
        };
        self.congestion.on_begin(&transaction.managers(), transaction.work_bytes());
        cx.notify(Notice::Begun { id, tx });
        send_prepare(&transaction, cx);
        self.bytes = self.bytes.saturating_add(bytes);
        self.insert(transaction);
        self.set_timers(cx);
    }

    /// Checks whether a new transaction with these branches may begin, and returns the total size of its
    /// work.
    fn validate_branches(&self, branches: &[(NodeId, W)], cx: &impl Context<Self>) -> Result<usize, Refusal> {
        if self.is_refused {
            return Err(Refusal::StoreReplaced);
        }
        let is_manager = |node| self.config.is_manager(node);
        let tx = TxId { coordinator: self.me, number: 0 };
        let prepare = |work: &W| Message::Prepare { tx, managers: Default::default(), work: work.clone() };
        let bytes = self.config.commit.check_branches(branches, self.bytes, is_manager, prepare, cx)?;
        if !branches.iter().all(|(_, work)| cx.can_encode(&|| prepare(work))) {
            return Err(Refusal::Unreadable);
        }
        let managers: Nodes = branches.iter().map(|(node, _)| *node).collect();
        if self.has_room(true) && self.congestion.has_room(&managers) {
            Ok(bytes)
        } else {
            Err(Refusal::Full)
        }
    }

    pub(super) fn cancel(&mut self, id: RequestId, tx: TxId, cx: &mut impl Context<Self>) {
        if self.phase(tx) != Some(Phase::Voting) {
            // A refusal changes nothing and reveals no outcome, so it need not wait for an fsync.
            return cx.notify_immediate(Notice::Refused { id, reason: Refusal::NotPending });
        }
        cx.notify(Notice::Accepted { id });
        self.begin_ballot(tx, cx);
    }

    /// Handles another node's refusal of this store. We begin nothing new, but still take transactions over.
    pub(super) fn on_other_store(&mut self, from: NodeId, tx: TxId, cx: &mut impl Context<Self>) {
        if self.transaction_mut(tx).is_none_or(|it| !it.begun_here || matches!(it.phase, Phase::Decided(_))) {
            return;
        }
        self.is_refused = true;
        cx.notify(Notice::StoreReplaced { tx, participant: from });
        if self.config.slot(from).is_some() {
            // This acceptor takes part in no ballot, and the others probably have the same low watermark.
            self.remove(tx);
            cx.notify(Notice::OutcomeUnknown { tx });
            cx.notify(Notice::Forgotten { tx });
        } else if self.phase(tx) == Some(Phase::Voting) {
            self.begin_ballot(tx, cx);
        }
    }

    /// Sets the timers that are needed and not yet set.
    pub(super) fn set_timers(&mut self, cx: &mut impl Context<Self>) {
        let any = |wanted: fn(&Phase) -> bool| self.transactions.iter().any(|it| wanted(&it.phase));
        let votes = any(|phase| *phase == Phase::Voting);
        let ballot = any(|phase| !matches!(phase, Phase::Voting | Phase::Decided(_)));
        let resend = any(|phase| !matches!(phase, Phase::Preempted { .. })) || !self.congestion.is_idle();
        let common = &self.config.commit;
        if votes && !self.armed.votes {
            self.armed.votes = true;
            cx.set_timer(Timer::Votes, common.vote_timeout);
        }
        if ballot && !self.armed.ballot {
            self.armed.ballot = true;
            cx.set_timer(Timer::Ballot, self.config.ballot_timeout);
        }
        if resend && !self.armed.resend {
            self.armed.resend = true;
            cx.set_timer(Timer::Resend, common.resend_interval);
        }
    }

    /// Retransmits the messages that have been unanswered for at least a full timer period.
    pub(super) fn on_resend_timeout(&mut self, cx: &mut impl Context<Self>) {
        self.armed.resend = false;
        let voting = self.transactions.iter().filter(|transaction| transaction.phase == Phase::Voting);
        self.congestion
            .end_period(voting.map(|it| (it.managers(), it.work_bytes(), it.age)), &self.config.commit);
        for transaction in &mut self.transactions {
            let age = transaction.age;
            transaction.age = if self.congestion.is_idle() { 0 } else { age.saturating_add(1) };
            if !core::mem::replace(&mut transaction.unanswered, true) {
                continue;
            }
            let tx = transaction.tx;
            let silent = |by: SlotSet| {
                let acceptors = self.config.acceptors.iter().enumerate();
                acceptors.filter(move |(slot, _)| !by.contains(*slot)).map(|(_, node)| *node)
            };
            match transaction.phase {
                Phase::Voting => {
                    let bytes = transaction.work_bytes();
                    if self.congestion.may_resend(&transaction.managers(), bytes, age, transaction.tx) {
                        send_prepare(transaction, cx);
                    }
                }
                Phase::Promising { ballot, by } => {
                    let managers = transaction.managers();
                    for acceptor in silent(by) {
                        cx.send(acceptor, Message::Phase1a { tx, ballot, managers: managers.clone() });
                    }
                }
                Phase::Proposing { ballot, by } => {
                    let votes = proposed_votes(transaction);
                    for acceptor in silent(by) {
                        cx.send(acceptor, Message::Phase2a { tx, ballot, votes: votes.clone() });
                    }
                }
                Phase::Preempted { .. } => {}
                Phase::Decided(_) => {
                    // `Overdue` only says that we are still waiting, so it need not wait for an fsync.
                    cx.notify_immediate(Notice::Overdue { tx, awaited: transaction.branches.len() });
                    send_decision(transaction, cx);
                }
            }
        }
        self.set_timers(cx);
    }
}

/// Sends a `Prepare` to every resource manager, even when retransmitting. Votes go to the acceptors, which
/// report them only in a batch, so we cannot tell whose vote is missing.
fn send_prepare<W: Payload>(transaction: &Transaction<W>, cx: &mut impl Context<Leader<W>>) {
    let managers = transaction.managers();
    for branch in &transaction.branches {
        if let Some(work) = branch.work.clone() {
            let (tx, managers) = (transaction.tx, managers.clone());
            cx.send(branch.node, Message::Prepare { tx, managers, work });
        }
    }
}

/// Sends the outcome to every resource manager whose acknowledgement is missing.
pub(super) fn send_decision<W: Payload>(transaction: &Transaction<W>, cx: &mut impl Context<Leader<W>>) {
    let Phase::Decided(outcome) = transaction.phase else { return };
    for branch in &transaction.branches {
        cx.send(branch.node, Message::Decision { tx: transaction.tx, outcome });
    }
}

/// The votes that phase 2 proposes, for each instance.
pub(super) fn proposed_votes<W>(transaction: &Transaction<W>) -> Votes {
    let vote = |branch: &Branch<W>| Some((branch.node, branch.vote?.vote));
    transaction.branches.iter().filter_map(vote).collect()
}
