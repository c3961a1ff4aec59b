//! Turns the participants' prepare, commit and abort notices into calls to their resources, and turns the
//! results back into requests. It also runs the *scan*, which lists the branches that are prepared at a
//! resource, and aborts those that belong to no open transaction (orphans).

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::backlog::{Backlog, Waiting, class_of};
use super::first_scan::FirstScan;
use super::places::{Holder, Places};
use super::survey::Survey;
use super::waiters::{Verdict, Waiters};
use super::worker::Worker;
use super::{
    Answer, Call, CallFailure, CallSuccess, Error, Event, Host, Main, Notice, OutdatedStore, Owner, Receipt,
    Request, Roster, Slot, Work,
};
use crate::commit::participant::{self, Phase, Refusal};
use crate::commit::{Nodes, TxId, Vote, coordinator};
use crate::id::{NodeId, RequestId};
use crate::time::Time;

/// The queue length from which [`Dispatcher::check_queue`] may reject new transactions. It is a quarter of the
/// default `max_transactions`.
const LONG_QUEUE: usize = 1024;

/// Something that the driver must do for the dispatcher. The driver starts the actions in the order given,
/// except that it may pass on requests earlier.
#[derive(Debug)]
pub enum Action<W> {
    /// Pass a request to the participant in a slot. This must happen **before the dispatcher's next step**,
    /// because damage reports and the scan rely on requests arriving in the order of the steps.
    Submit(Slot, participant::Request),
    /// Pass a request to the host, in the same order as [`Submit`](Self::Submit).
    Request(Request<W>),
    /// Call a resource, then [`Dispatcher::returned`].
    Call {
        owner: Owner,
        tx: TxId,
        call: Call<W>,
        receipt: Option<String>,
    },
    /// List the prepared branches of a resource, then call [`Dispatcher::listed`].
    List(Owner),
    Report(Event),
    /// Call [`Dispatcher::reported`] after all earlier `Report` actions have been delivered to the
    /// application.
    Reported(AfterReport),
    Answer(RequestId, Result<Answer, Error>),
    /// A graceful shutdown is in progress, and no transaction is left to wait for.
    Drained,
}

/// A step that destroys the only evidence of a problem. It is deferred until the problem has been reported,
/// so that a crash in between cannot hide it.
#[derive(Clone, Copy, Debug)]
pub enum AfterReport {
    AbortOrphan(Slot, TxId),
    ConfirmDamage(Slot, TxId),
}

/// The limits of the calls to each resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CallLimits {
    /// The most prepares that run concurrently at one resource. Commits and aborts together have a separate
    /// limit of the same size.
    pub max_calls: usize,
    pub scan_interval: Duration,
    pub vote_timeout: Duration,
}

/// A resource, and the state of its calls.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Attached<W> {
    name: String,
    owner: Owner,
    /// `None` once the resource is written off, or the node has stopped.
    worker: Option<Worker<W>>,
    places: Places,
    scan: Scan,
    survey: Survey,
}

/// The state of the periodic scan for orphans: branches that the resource lists as prepared, but that our
/// `Worker` does not track.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Scan {
    Due(Time),
    Listing,
    /// The first listing contained these untracked branches, and we are listing again. A branch may look
    /// untracked only because it committed after the listing was taken, and then it is no orphan. Such a
    /// branch is missing from the second listing.
    Confirming(BTreeSet<TxId>),
}

/// Tracks the resource calls and the waiting callers of one node, for the lifetime of one process (or, on
/// Raft, of one leadership).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Dispatcher<W> {
    me: NodeId,
    limits: CallLimits,
    attached: BTreeMap<Slot, Attached<W>>,
    /// The driver limits the number of waiting callers, and with it this backlog.
    backlog: Backlog<Vec<(NodeId, W)>>,
    first_scan: FirstScan,
    waiters: Waiters,
    /// The participant's refusal of the current operator request, kept until `Notice::Handled` tells us which
    /// request to answer.
    refusal: Option<Refusal>,
    /// The number of transactions that a graceful shutdown still waits for.
    unfinished: usize,
    /// Whether a graceful shutdown has begun, and we have not emitted [`Action::Drained`] yet.
    is_draining: bool,
}

impl<W: Work> Dispatcher<W> {
    /// Creates the dispatcher for a `host` that has been recovered but not started. Entries of `resources`
    /// that are written off are skipped.
    pub fn new<M: Main<W>>(
        host: &Host<W, M>,
        resources: impl IntoIterator<Item = (String, Owner)>,
        roster: Arc<Roster>,
        limits: CallLimits,
    ) -> Self {
        let mut attached = BTreeMap::new();
        for (name, owner) in resources {
            let Some(participant) = host.participant(owner.slot) else { continue };
            // The branches from before the restart or leader change are still prepared, so they hold places.
            // We do not know their classes, so we give them the empty one, which no new transaction has.
            let mut places = Places::default();
            for (tx, _) in
                participant.transactions().filter(|(_, phase)| !matches!(phase, Phase::Finished(_)))
            {
                places.take(Holder::Ending(tx), Nodes::new());
            }
            let in_doubt =
                participant.transactions().filter(|(_, phase)| *phase == Phase::InDoubt { heuristic: None });
            let mut worker = Worker::new(limits.max_calls, in_doubt.map(|(tx, _)| tx));
            worker.receipts.extend(host.receipts(owner.slot).map(|it| (it.tx, it.text.clone())));
            let worker = Some(worker);
            attached.insert(
                owner.slot,
                Attached { name, owner, worker, places, scan: Scan::Due(Time::ZERO), survey: Survey::new() },
            );
        }
        let first_scan = host.next_transaction().map(|next| FirstScan::new(next, attached.keys().copied()));
        let waiters = Waiters::new(roster, limits.vote_timeout);
        Self {
            me: host.id(),
            limits,
            attached,
            backlog: Backlog::EMPTY,
            first_scan: first_scan.unwrap_or_default(),
            waiters,
            refusal: None,
            unfinished: 0,
            is_draining: false,
        }
    }

    /// Returns the request that begins a transaction with these [ordered](Roster::order) branches. Returns
    /// `None` if the transaction must wait for admission (see `places.rs`). It is then begun later by an
    /// [`Action::Request`], or fails with an `Action::Answer`.
    pub fn begin(&mut self, id: RequestId, branches: Vec<(NodeId, W)>, now: Time) -> Option<Request<W>> {
        let class = class_of(&branches);
        let has_places = self.first_scan.has_passed() && bottleneck(&self.attached, &class).is_none();
        if has_places && self.backlog.queue(&class).is_none() {
            return Some(self.take_places(id, &class, branches));
        }
        self.backlog
            .push(class, Waiting { id, deadline: now.after(self.place_timeout()), transaction: branches });
        None
    }

    fn take_places(&mut self, id: RequestId, class: &Nodes, branches: Vec<(NodeId, W)>) -> Request<W> {
        for Attached { owner, places, .. } in self.attached.values_mut() {
            if places.limit.is_some() && class.contains(&owner.slot.node()) {
                places.take(Holder::Beginning(id), class.clone());
            }
        }
        Request::Coordinator(self.waiters.begin(id, branches))
    }

    /// Rejects a transaction if the admission queue for its resources is long, and the oldest entry has
    /// waited for a tenth of its timeout. Such a queue would otherwise use up `max_transactions`, and block
    /// transactions on healthy resources too. A short burst is not rejected, because its queue has no old
    /// entries.
    pub fn check_queue(&self, branches: &[(NodeId, W)], now: Time) -> Result<(), Error> {
        let timeout = self.place_timeout();
        let long = self.backlog.queue(&class_of(branches)).filter(|queue| queue.len() >= LONG_QUEUE);
        let waited =
            long.and_then(VecDeque::front).map(|first| timeout.saturating_sub(first.deadline.since(now)));
        if waited >= Some(timeout / 10) { Err(Error::Busy) } else { Ok(()) }
    }

    /// How long a transaction may wait for admission: as long as it could wait for its first vote.
    const fn place_timeout(&self) -> Duration {
        self.limits.vote_timeout.saturating_mul(2)
    }

    /// Bounds the prepared branches of a local resource. Call it before the first transaction, and after each change.
    pub fn limit_prepared(&mut self, slot: Slot, limit: usize) {
        if let Some(Attached { worker: Some(_), places, .. }) = self.attached.get_mut(&slot) {
            places.limit = Some(limit);
        }
    }

    /// Sets how many prepares a resource can serve concurrently. Call it before the first notice.
    pub fn limit_concurrent_prepares(&mut self, slot: Slot, limit: usize) {
        if let Some(Attached { worker: Some(worker), .. }) = self.attached.get_mut(&slot) {
            worker.limit_prepares(limit);
        }
    }

    /// Handles a notice of the host. The records that precede it must already be durable, unless the host
    /// has marked it as immediate.
    pub fn on_notice(&mut self, notice: Notice<W>, now: Time, out: &mut Vec<Action<W>>) {
        // Only check for the end of a shutdown after these notices, which come last in a step of the host.
        // Before them, `self.unfinished` may not yet count a transaction that has just begun.
        let ends_step = matches!(notice, Notice::Unfinished(_) | Notice::Tick);
        match notice {
            Notice::Participant(slot, notice) => self.on_participant(slot, notice, out),
            Notice::Prepare { slot, tx, work, class } => self.on_prepare(slot, tx, work, class, out),
            Notice::Coordinator(notice) => self.on_coordinator(notice, now, out),
            Notice::Tick => self.on_tick(now, out),
            Notice::Handled(id) => {
                let result =
                    self.refusal.take().map_or(Ok(Answer::Handled), |reason| Err(Error::NotResolved(reason)));
                out.push(Action::Answer(id, result));
            }
            Notice::Unfinished(count) => {
                self.unfinished = count;
                self.is_draining = true;
            }
            Notice::Declined { tx, from, reason } => {
                report_unseen(tx, self.waiters.declined(tx, from, reason), out);
            }
            Notice::LacksVote(tx, node) => self.waiters.lacks_vote(tx, node),
            Notice::Outdated(tx, node) => {
                // The stop takes a moment, and no outcome that this store presumes may be carried out meanwhile.
                self.attached.values_mut().for_each(|attached| attached.worker = None);
                out.push(Action::Report(Event::OutdatedStore(OutdatedStore {
                    resource: self.waiters.name(node),
                    tx,
                })));
            }
        }
        self.admit(out);
        // `unfinished` counts only the transactions that have reached the host.
        let has_unbegun = self.backlog.len() > 0 || self.waiters.has_beginning();
        if ends_step && self.is_draining && self.unfinished == 0 && !has_unbegun {
            self.is_draining = false;
            out.push(Action::Drained);
        }
    }

    /// Begins the queued transactions that admission control now lets through.
    fn admit(&mut self, out: &mut Vec<Action<W>>) {
        while self.first_scan.has_passed()
            && let Some((class, next)) =
                self.backlog.pop(|class, _| bottleneck(&self.attached, class).is_none())
        {
            out.push(Action::Request(self.take_places(next.id, &class, next.transaction)));
        }
    }

    fn on_prepare(&mut self, slot: Slot, tx: TxId, work: W, class: Nodes, out: &mut Vec<Action<W>>) {
        let Some(Attached { worker: Some(worker), .. }) = self.attached.get_mut(&slot) else { return };
        self.waiters.wait_for_resource(tx, slot);
        worker.push_prepare(tx, Arc::new(work), class);
        self.begin_calls(slot, out);
    }

    fn on_participant(&mut self, slot: Slot, notice: participant::Notice<W>, out: &mut Vec<Action<W>>) {
        use participant::Notice;

        let Some(Attached { name, worker: Some(worker), .. }) = self.attached.get_mut(&slot) else { return };
        match notice {
            // Never arrives here: the host replaces it with `hosted::Notice::Prepare`, which also lists the
            // participants.
            Notice::Prepare { .. } => {}
            Notice::Commit { tx, work, .. } => worker.push(tx, Call::Commit(Arc::new(work))),
            Notice::Abort { tx, .. } => worker.push(tx, Call::Abort),
            // The answer to the scan's `QueryOutcome`. The participant has no pending yes vote for this
            // branch, so it is an orphan and must be aborted, whatever the presumed outcome is.
            Notice::Refused { tx, reason: Refusal::AlreadyFinished } => {
                if !worker.knows(tx) {
                    out.push(Action::Report(Event::OrphanAborted { resource: name.clone(), tx }));
                }
                out.push(Action::Reported(AfterReport::AbortOrphan(slot, tx)));
            }
            Notice::Refused {
                reason: reason @ (Refusal::NotInDoubt | Refusal::TooManyResolved | Refusal::NothingToForget),
                ..
            } => self.refusal = Some(reason),
            Notice::HeuristicDamage { tx, heuristic_outcome, .. } => {
                out.push(Action::Report(Event::HeuristicDamage {
                    tx,
                    participant: self.me,
                    heuristic_outcome,
                }));
                out.push(Action::Reported(AfterReport::ConfirmDamage(slot, tx)));
            }
            Notice::InDoubt { tx } => out.push(Action::Report(Event::InDoubt { tx })),
            Notice::WrittenOff { tx } => out.push(Action::Report(Event::WrittenOff { tx })),
            Notice::Rejected { from, reason } => out.push(Action::Report(Event::Rejected { from, reason })),
            // Nothing to do. If a vote is refused, the participant has already told us to abort, and the
            // worker runs that call after the prepare. The remaining refusals answer duplicate requests.
            Notice::Undecided { .. } | Notice::Refused { .. } => {}
        }
        self.begin_calls(slot, out);
    }

    fn on_coordinator(&mut self, notice: coordinator::Notice, now: Time, out: &mut Vec<Action<W>>) {
        use coordinator::Notice;

        for attached in self.attached.values_mut() {
            let places = &mut attached.places;
            match notice {
                Notice::Begun { id, tx } => _ = places.pass(Holder::Beginning(id), Holder::Undecided(tx)),
                Notice::Refused { id, .. } => places.release(Holder::Beginning(id)),
                Notice::Decided { tx, .. } if places.pass(Holder::Undecided(tx), Holder::Ending(tx)) => {
                    attached.release_place(tx);
                }
                _ => {}
            }
        }
        match notice {
            Notice::Overdue { tx, .. } => out.push(Action::Report(Event::Overdue { tx })),
            Notice::HeuristicDamage { tx, participant, heuristic_outcome } => {
                out.push(Action::Report(Event::HeuristicDamage { tx, participant, heuristic_outcome }));
            }
            Notice::Rejected { from, reason } => out.push(Action::Report(Event::Rejected { from, reason })),
            Notice::StoreReplaced { tx, participant } => {
                let resource = self.waiters.name(participant);
                let cause = CallFailure(Arc::new(coordinator::Refusal::StoreReplaced));
                // The caller gets at most one error, and the event below names this one in any case.
                self.waiters.blame(tx, &resource, Some(cause));
                out.push(Action::Report(Event::StoreReplaced { resource, tx }));
            }
            Notice::WrittenOff { ref report, .. } => {
                // We never call a written-off resource again, so stop making callers wait for it.
                if let Some(lost) = Slot::of(report.participant).and_then(|slot| self.attached.get_mut(&slot))
                {
                    lost.worker = None;
                    // Without a limit, the queued transactions reach the coordinator, which refuses them.
                    lost.places = Places::default();
                    for (tx, _) in report.transactions.iter() {
                        answer(self.waiters.resource_finished(*tx, lost.owner.slot), out);
                    }
                }
                answer(self.waiters.on_notice(notice, now), out);
            }
            notice => answer(self.waiters.on_notice(notice, now), out),
        }
    }

    /// Retries failed calls, starts the scans that are due, and answers the callers whose deadline has
    /// passed.
    fn on_tick(&mut self, now: Time, out: &mut Vec<Action<W>>) {
        self.first_scan.on_tick();
        for attached in self.attached.values_mut() {
            let Some(worker) = &mut attached.worker else { continue };
            worker.retry(self.limits.max_calls);
            attached.begin_calls(out);
            if matches!(attached.scan, Scan::Due(due) if due <= now) {
                attached.scan = Scan::Listing;
                attached.survey.begin_scan(now);
                out.push(Action::List(attached.owner));
            }
        }
        answer(self.waiters.expire(now), out);
        let crowded = |class: &Nodes| bottleneck(&self.attached, class);
        while let Some((class, late)) =
            self.backlog.pop(|class, deadline| deadline <= now && crowded(class).is_some())
        {
            out.extend(
                crowded(&class)
                    .map(|(name, limit)| Action::Report(Event::Crowded { resource: name.into(), limit })),
            );
            out.push(Action::Answer(late.id, Err(Error::Busy)));
        }
    }

    /// Completes [`Action::Reported`].
    pub fn reported(&mut self, step: AfterReport, out: &mut Vec<Action<W>>) {
        let (AfterReport::AbortOrphan(slot, tx) | AfterReport::ConfirmDamage(slot, tx)) = step;
        let Some(Attached { worker: Some(worker), scan, .. }) = self.attached.get_mut(&slot) else { return };
        match step {
            AfterReport::AbortOrphan(..) => {
                // Another late prepare may be waiting for this orphan's locks, and would become an orphan
                // too. So scan again on the next tick.
                if let Scan::Due(due) = scan {
                    *due = Time::ZERO;
                }
                worker.push(tx, Call::Abort);
            }
            // The resource is still carrying out the operator's decision. We send `Done` when that call
            // succeeds, which also tells the participant that the damage has been handled.
            AfterReport::ConfirmDamage(..) if worker.knows(tx) => {}
            AfterReport::ConfirmDamage(..) => {
                out.push(Action::Submit(slot, participant::Request::Done { tx }));
            }
        }
        self.begin_calls(slot, out);
    }

    /// Handles the result of a prepare, commit or abort.
    pub fn returned(
        &mut self,
        slot: Slot,
        tx: TxId,
        call: Call<W>,
        result: Result<CallSuccess, CallFailure>,
        out: &mut Vec<Action<W>>,
    ) {
        let Some(Attached { name, worker, .. }) = self.attached.get_mut(&slot) else { return };
        let has_declined = matches!(result, Ok(CallSuccess { vote: Vote::No, .. }) | Err(_));
        if slot == Slot::MAIN && matches!(call, Call::Prepare(_)) && has_declined {
            let reason = result.as_ref().err().map(CallFailure::to_reason);
            out.push(Action::Request(Request::Decline { tx, reason }));
        }
        let has_finished = match (call, result) {
            (Call::Prepare(_), Ok(CallSuccess { vote, receipt })) => {
                if vote == Vote::No {
                    self.waiters.blame(tx, name, None);
                }
                let has_left_nothing = vote != Vote::Yes;
                let is_wanted =
                    worker.as_mut().is_some_and(|worker| worker.prepare_returned(tx, has_left_nothing));
                if is_wanted && let Some(worker) = worker {
                    out.push(match receipt.filter(|_| vote == Vote::Yes) {
                        Some(text) => {
                            worker.receipts.insert(tx, text.clone());
                            Action::Request(Request::Prepared(Receipt { slot, tx, text }))
                        }
                        None => Action::Submit(slot, participant::Request::Vote { tx, vote }),
                    });
                }
                is_wanted && has_left_nothing
            }
            (Call::Prepare(_), Err(cause)) => {
                report_unseen(tx, self.waiters.blame(tx, name, Some(cause)), out);
                // The failed prepare may have left part of the work behind. Unlike a no vote, `Fail` makes
                // the participant order an abort.
                if worker.as_mut().is_some_and(|worker| worker.prepare_returned(tx, false)) {
                    out.push(Action::Submit(slot, participant::Request::Fail { tx }));
                }
                false
            }
            (_, Ok(_)) => {
                if let Some(worker) = worker {
                    worker.ended(tx);
                    out.push(Action::Submit(slot, participant::Request::Done { tx }));
                }
                true
            }
            (call, Err(CallFailure(cause))) => {
                if let Some(worker) = worker {
                    worker.failed(tx, call);
                }
                out.push(Action::Report(Event::Failed { resource: name.clone(), tx: Some(tx), cause }));
                true
            }
        };
        if has_finished {
            answer(self.waiters.resource_finished(tx, slot), out);
        }
        if let Some(attached) = self.attached.get_mut(&slot) {
            attached.begin_calls(out);
            attached.release_place(tx);
        }
        self.admit(out);
    }

    /// Whether the current [`Action::List`] of a resource also asks for the branches of other stores.
    pub fn is_surveying(&self, slot: Slot) -> bool {
        self.attached.get(&slot).is_some_and(|attached| attached.survey.is_running)
    }

    /// Handles the ids that a resource has listed as prepared. If a branch of ours is untracked in two
    /// consecutive listings, we ask its participant for the outcome, which leads to an abort if it is an
    /// orphan.
    pub fn listed(
        &mut self,
        slot: Slot,
        ids: Result<Vec<String>, CallFailure>,
        now: Time,
        out: &mut Vec<Action<W>>,
    ) {
        if let Some(Attached { owner, .. }) = self.attached.get(&slot) {
            let own = ids.iter().flatten().filter_map(|id| owner.transaction(id));
            // A branch that our store cannot have begun proves that the store is an older copy. The host checks
            // its number again when we ask for its outcome, and then stops the node with `Notice::Outdated`.
            let proof = self.first_scan.listed(slot, own);
            out.extend(proof.map(|tx| Action::Submit(slot, participant::Request::QueryOutcome { tx })));
            self.admit(out);
        }
        let Some(Attached { name, owner, worker, scan, survey, .. }) = self.attached.get_mut(&slot) else {
            return;
        };
        let ids = match ids {
            Ok(ids) => ids,
            Err(CallFailure(cause)) => {
                *scan = Scan::Due(Time::ZERO);
                return out.push(Action::Report(Event::Failed { resource: name.clone(), tx: None, cause }));
            }
        };
        for branch in survey.listed(ids.iter().filter_map(|id| owner.foreign(id)), now, &self.limits) {
            out.push(Action::Report(Event::ForeignBranch { resource: name.clone(), branch }));
        }
        let own = ids.iter().filter_map(|id| owner.transaction(id));
        let unknown: BTreeSet<TxId> =
            own.filter(|tx| worker.as_ref().is_some_and(|worker| !worker.knows(*tx))).collect();
        match core::mem::replace(scan, Scan::Due(now.after(self.limits.scan_interval))) {
            Scan::Confirming(_) if !self.first_scan.has_passed() => *scan = Scan::Due(Time::ZERO),
            Scan::Confirming(first) => {
                // Newest first: if one proves that the store is outdated, the older ones must not be aborted.
                for tx in unknown.iter().rev().filter(|tx| first.contains(tx)) {
                    out.push(Action::Submit(slot, participant::Request::QueryOutcome { tx: *tx }));
                }
            }
            _ if unknown.is_empty() => {}
            _ => {
                *scan = Scan::Confirming(unknown);
                out.push(Action::List(*owner));
            }
        }
    }

    /// Called when the node stops or loses the leadership. Starts no further calls, and answers the waiting
    /// callers with what is known. The caller of `stop` must fail any remaining requests with
    /// [`Self::INTERRUPTED`].
    pub fn stop(&mut self, out: &mut Vec<Action<W>>) {
        for attached in self.attached.values_mut() {
            attached.worker = None;
        }
        answer(self.waiters.stop(), out);
        while let Some((_, unbegun)) = self.backlog.pop(|_, _| true) {
            out.push(Action::Answer(unbegun.id, Err(Error::Stopped)));
        }
        if self.unfinished > 0 {
            out.push(Action::Report(Event::Unfinished { count: self.unfinished }));
        }
    }

    /// The error of a request that the machine had not answered when the node stopped.
    pub const INTERRUPTED: Error = Error::Unknown { tx: None };

    fn begin_calls(&mut self, slot: Slot, out: &mut Vec<Action<W>>) {
        if let Some(attached) = self.attached.get_mut(&slot) {
            attached.begin_calls(out);
        }
    }
}

impl<W> Attached<W> {
    fn begin_calls(&mut self, out: &mut Vec<Action<W>>) {
        let Some(worker) = &mut self.worker else { return };
        while let Some((tx, call)) = worker.pop() {
            let receipt = worker.receipts.get(&tx).cloned();
            out.push(Action::Call { owner: self.owner, tx, call, receipt });
        }
    }

    /// Releases the place of `tx`, if it is decided and its branch here is gone.
    fn release_place(&mut self, tx: TxId) {
        if !self.worker.as_ref().is_some_and(|worker| worker.knows(tx)) {
            self.places.release(Holder::Ending(tx));
        }
    }
}

/// The first resource that has no place for `class`, and its limit.
fn bottleneck<'a, W>(attached: &'a BTreeMap<Slot, Attached<W>>, class: &Nodes) -> Option<(&'a str, usize)> {
    let mut resources = class.iter().filter_map(|node| attached.get(&Slot::of(*node)?));
    resources.find_map(|it| Some((it.name.as_str(), it.places.exhausted_for(class)?)))
}

/// Reports the error of a prepare that no caller receives, if there is one.
fn report_unseen<W>(tx: TxId, unseen: Option<(String, CallFailure)>, out: &mut Vec<Action<W>>) {
    if let Some((resource, CallFailure(cause))) = unseen {
        out.push(Action::Report(Event::NotPrepared { resource, tx, cause }));
    }
}

fn answer<W>(verdicts: impl IntoIterator<Item = Verdict>, out: &mut Vec<Action<W>>) {
    out.extend(verdicts.into_iter().map(|(id, result)| Action::Answer(id, result)));
}
