//! Begins transactions, sends prepares, and handles the vote and resend timers.

use alloc::vec::Vec;

use smallvec::SmallVec;

use super::{Branch, Cell, Coordinator, Notice, Phase, RESERVED, Refusal, Timer, Transaction};
use crate::Payload;
use crate::commit::ids::{Mode, Nodes, TxId};
use crate::commit::message::Message;
use crate::commit::series::Series;
use crate::durable::Record;
use crate::id::{NodeId, RequestId};
use crate::machine::Context;

impl<W: Payload> Coordinator<W> {
    pub(super) fn begin(
        &mut self,
        id: RequestId,
        mode: Mode,
        branches: Vec<(NodeId, W)>,
        unasked: Vec<NodeId>,
        cx: &mut impl Context<Self>,
    ) {
        let bytes = match self.validate_branches(&branches, cx) {
            Ok(bytes) => bytes,
            // A refusal only says that nothing changed, so it need not wait for an fsync.
            Err(reason) => return cx.notify_immediate(Notice::Refused { id, reason }),
        };
        self.reserve_numbers(cx);
        let number = self.next;
        self.next = number.saturating_add(1);
        self.bytes = self.bytes.saturating_add(bytes);
        for (node, work) in &branches {
            self.congestion.on_begin(&[*node], work.size_bytes());
        }
        let is_alone = branches.len() == 1 && mode != Mode::PresumedNothing;
        let phase = if is_alone { Phase::OnePhase } else { Phase::Collecting };
        let mut branches: SmallVec<Branch<W>, 4> =
            branches.into_iter().map(|(node, work)| Branch { node, work: Some(work), vote: None }).collect();
        // Sort the participants, so that the state does not depend on the order in which the caller listed
        // them.
        branches.sort_unstable_by_key(|branch| branch.node);
        let at = self.transactions.len();
        self.transactions.push_back(Transaction {
            number,
            mode,
            phase,
            branches,
            vote_timer_expired: false,
            unanswered: false,
            journal_index: None,
            unasked,
            is_new_turn: false,
            age: 0,
        });
        let tx = self.tx(number);
        cx.notify(Notice::Begun { id, tx });
        if mode.records_participants() && phase == Phase::Collecting {
            // Persist the participants before any prepare is sent, so that recovery finds the transaction and
            // aborts it. Otherwise a crash would make us forget it: presumed commit would then answer
            // inquiries with "commit", and presumed nothing would never tell the participants.
            self.record(at, cx);
        }
        if let Some(transaction) = self.transactions.get(at) {
            send_prepare(tx, transaction, |_, _| true, cx);
        }
        if at == 0 {
            self.set_timers(cx);
        }
    }

    /// Checks whether a new transaction with these branches may begin, and returns the total size of its
    /// work.
    fn validate_branches(&self, branches: &[(NodeId, W)], cx: &impl Context<Self>) -> Result<usize, Refusal> {
        if self.is_refused {
            return Err(Refusal::StoreReplaced);
        }
        if let Some((lost, _)) = branches.iter().find(|(node, _)| self.is_written_off(*node)) {
            return Err(Refusal::WrittenOff(*lost));
        }
        let may_participate = |node| node != self.me && self.config.is_member(node);
        let (tx, mode) = (self.tx(0), Mode::PresumedNothing);
        let prepare = |work: &W| Message::Prepare { tx, mode, peers: SmallVec::new(), work: work.clone() };
        let bytes = self.config.check_branches(branches, self.bytes, may_participate, prepare, cx)?;
        if !branches.iter().all(|(_, work)| cx.can_encode(&|| prepare(work))) {
            return Err(Refusal::Unreadable);
        }
        let is_congested = !branches.iter().all(|(node, _)| self.admits(*node));
        if self.transactions.len() >= self.config.max_transactions || is_congested {
            return Err(Refusal::Full);
        }
        if self.next > self.series().last() { Err(Refusal::Exhausted) } else { Ok(bytes) }
    }

    /// Whether the congestion window of `participant` admits another transaction.
    pub(in crate::commit) fn admits(&self, participant: NodeId) -> bool {
        self.congestion.has_room(&[participant])
    }

    /// Ensures that the next number is reserved durably, so that it is never used again after a crash.
    fn reserve_numbers(&mut self, cx: &mut impl Context<Self>) {
        if self.reserved == 0 && !self.is_standalone {
            self.reserved = Series::pick(cx).base();
            self.next = self.reserved.saturating_add(1);
        }
        if self.next > self.reserved {
            let series = self.series();
            let count = series.reservation(self.config.numbers_reserved);
            self.reserved = self.reserved.saturating_add(count).min(series.last());
            cx.persist(Record::Put { cell: RESERVED, value: Cell::Reserved { upto: self.reserved } });
        }
    }

    pub(super) fn cancel(&mut self, id: RequestId, tx: TxId, cx: &mut impl Context<Self>) {
        if self.phase(tx) != Some(Phase::Collecting) {
            // A refusal changes nothing and reveals no outcome, so it need not wait for an fsync.
            return cx.notify_immediate(Notice::Refused { id, reason: Refusal::NotPending });
        }
        cx.notify(Notice::Accepted { id });
        self.abort(tx.number, cx);
    }

    pub(super) fn start(&mut self, cx: &mut impl Context<Self>) {
        for transaction in &self.transactions {
            if let Phase::Decided(outcome) = transaction.phase {
                let tx = TxId { coordinator: self.me, number: transaction.number };
                cx.notify(Notice::Decided { tx, outcome });
                send_decision(tx, transaction, cx);
            }
        }
        // Abort the transactions that were still collecting votes when we crashed. Their votes were only in
        // memory, and aborting is safe because no decision was recorded.
        let mut from = 0;
        while let Some(number) = self.next_collecting(from) {
            self.abort(number, cx);
            from = number.saturating_add(1);
        }
        if !self.transactions.is_empty() {
            self.set_timers(cx);
        }
    }

    /// Aborts every transaction that has waited for votes for at least a full timer period. A coordinator may
    /// always abort a transaction that it has not decided yet.
    pub(super) fn on_votes_timeout(&mut self, cx: &mut impl Context<Self>) {
        let mut from = 0;
        while let Some(number) = self.next_collecting(from) {
            let at = self.position(number);
            match at.and_then(|at| self.transactions.get_mut(at)) {
                // We asked the next participant partway through this period, so skip this expiry.
                Some(transaction) if transaction.is_new_turn => transaction.is_new_turn = false,
                // All transactions share one timer, so the first expiry may come right after a transaction
                // began. Only the second one shows that it has waited for a full period.
                Some(transaction) if !transaction.vote_timer_expired => transaction.vote_timer_expired = true,
                _ => self.abort(number, cx),
            }
            from = number.saturating_add(1);
        }
        if !self.transactions.is_empty() {
            cx.set_timer(Timer::Votes, self.config.vote_timeout);
        }
    }

    /// The transactions that the next vote timeout will abort. Each comes with the first participant that was
    /// sent a prepare and has not voted.
    #[cfg(feature = "wire")]
    pub(in crate::commit) fn overdue_votes(&self) -> impl Iterator<Item = (TxId, NodeId)> {
        let is_due = |it: &&Transaction<W>| it.phase == Phase::Collecting && it.vote_timer_expired;
        self.transactions.iter().filter(is_due).filter_map(|due| {
            let is_silent =
                |branch: &&Branch<W>| branch.vote.is_none() && !due.unasked.contains(&branch.node);
            Some((self.tx(due.number), due.branches.iter().find(is_silent)?.node))
        })
    }

    /// Retransmits the prepares and decisions that have been unanswered for at least a full timer period.
    pub(super) fn on_resend_timeout(&mut self, cx: &mut impl Context<Self>) {
        self.congestion.end_period(self.transactions.iter().flat_map(unanswered_prepares), &self.config);
        for transaction in &mut self.transactions {
            let age = transaction.age;
            transaction.age = if self.congestion.is_idle() { 0 } else { age.saturating_add(1) };
            if !core::mem::replace(&mut transaction.unanswered, true) {
                continue;
            }
            let tx = TxId { coordinator: self.me, number: transaction.number };
            let may_resend = |node, work: &W| self.congestion.may_resend(&[node], work.size_bytes(), age, tx);
            if transaction.phase == Phase::Collecting {
                send_prepare(tx, transaction, may_resend, cx);
                continue;
            }
            // `Overdue` only says that we are still waiting, so it need not wait for an fsync.
            cx.notify_immediate(Notice::Overdue { tx, awaited: transaction.branches.len() });
            match transaction.phase {
                Phase::Decided(_) => send_decision(tx, transaction, cx),
                Phase::OnePhase | Phase::Collecting => send_prepare(tx, transaction, may_resend, cx),
            }
        }
        if !self.transactions.is_empty() || !self.congestion.is_idle() {
            cx.set_timer(Timer::Resend, self.config.resend_interval);
        }
    }

    fn set_timers(&self, cx: &mut impl Context<Self>) {
        cx.set_timer(Timer::Votes, self.config.vote_timeout);
        // Otherwise the timer is still running, and setting it again could postpone its expiry for ever.
        if self.congestion.is_idle() {
            cx.set_timer(Timer::Resend, self.config.resend_interval);
        }
    }

    /// The first transaction at number `from` or above that is still collecting votes.
    fn next_collecting(&self, from: u64) -> Option<u64> {
        let at = self.transactions.partition_point(|transaction| transaction.number < from);
        let mut later = self.transactions.iter().skip(at);
        later.find(|transaction| transaction.phase == Phase::Collecting).map(|transaction| transaction.number)
    }
}

/// The prepares that are sent and not answered, as `Congestion::end_period` takes them.
fn unanswered_prepares<W: Payload>(
    transaction: &Transaction<W>,
) -> impl Iterator<Item = (Nodes, usize, u32)> {
    let asked = transaction.branches.iter().filter(|branch| !transaction.unasked.contains(&branch.node));
    asked.filter_map(|it| Some((Nodes::from([it.node]), it.work.as_ref()?.size_bytes(), transaction.age)))
}

/// Sends a prepare to every participant that has not voted, if `may_send` agrees. With `BeginInOrder`, a
/// participant that is not to be asked yet gets an `Announce` instead (see `turns.rs`).
pub(super) fn send_prepare<W: Payload>(
    tx: TxId,
    transaction: &Transaction<W>,
    mut may_send: impl FnMut(NodeId, &W) -> bool,
    cx: &mut impl Context<Coordinator<W>>,
) {
    let peers: Nodes = transaction.branches.iter().map(|branch| branch.node).collect();
    for branch in &transaction.branches {
        if transaction.unasked.contains(&branch.node) {
            cx.send(branch.node, Message::Announce { tx });
            continue;
        }
        let Some(work) = branch.work.as_ref().filter(|work| may_send(branch.node, work)).cloned() else {
            continue;
        };
        let message = if transaction.phase == Phase::OnePhase {
            Message::OnePhase { tx, work }
        } else {
            Message::Prepare { tx, mode: transaction.mode, peers: Nodes::from(&peers[..]), work }
        };
        cx.send(branch.node, message);
    }
}

/// Sends the outcome to every participant that has not acknowledged it.
pub(super) fn send_decision<W: Payload>(
    tx: TxId,
    transaction: &Transaction<W>,
    cx: &mut impl Context<Coordinator<W>>,
) {
    let Phase::Decided(outcome) = transaction.phase else { return };
    for branch in &transaction.branches {
        cx.send(branch.node, Message::Decision { tx, mode: transaction.mode, outcome });
    }
}
