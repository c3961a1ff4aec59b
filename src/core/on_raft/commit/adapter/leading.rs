//! One leadership: its dispatcher, and the requests that it has accepted.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::asking::Caller;
use super::{LeaderEpoch, Notice, Packed, Progress, Question, Replica, Stop};
use crate::commit::Vote;
use crate::commit::adapter::{
    self, Action, Call, CallSuccess, Dispatcher, Error, Event, Owner, Request, Roster, Slot, Work,
};
use crate::commit::coordinator::{self, Refusal};
use crate::id::{NodeId, RequestId};
use crate::machine::Context;
use crate::time::Time;
use crate::wire::{self, Encoding};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Leading {
    dispatcher: Dispatcher<Packed>,
    roster: Arc<Roster>,
    /// The requests that wait to be passed to the host, in order. They stay here while the Raft log is full.
    /// The queue is bounded, because each entry belongs to a waiting caller or to a branch.
    pub(super) backlog: VecDeque<Request<Packed>>,
    /// Who waits for the answer to each accepted request. This is bounded, because each replica limits its
    /// own callers.
    pub(super) callers: BTreeMap<RequestId, Caller>,
    last_id: RequestId,
    /// Set once we have decided to give up the leadership (see `yielding.rs`). We then accept no new
    /// requests, and start the transfer at this time at the latest.
    pub(super) yields_at: Option<Time>,
}

impl Leading {
    pub(super) fn limit_prepared(&mut self, resource: &str, limit: usize) {
        if let Some(slot) = self.roster.find(resource).ok().and_then(Slot::of) {
            self.dispatcher.limit_prepared(slot, limit);
        }
    }

    /// Accepts a request from `caller`, and queues it for the host or for admission. If this returns an
    /// error, nothing has changed.
    pub(super) fn accept<W: Work>(
        &mut self,
        caller: Caller,
        question: Question,
        now: Time,
    ) -> Result<(), Error> {
        let id = RequestId(self.last_id.0.wrapping_add(1));
        let request = match question {
            Question::Run(branches) => {
                let branches = self.roster.order(branches)?;
                if !branches.iter().all(|(node, work)| is_deliverable::<W>(*node, work)) {
                    return Err(Error::Refused(Refusal::Unreadable));
                }
                self.dispatcher.check_queue(&branches, now)?;
                self.dispatcher.begin(id, branches, now)
            }
            Question::Status(tx) => Some(Request::Coordinator(coordinator::Request::Query { id, tx })),
            Question::WriteOff(resource) => {
                let participant = self.roster.find(&resource)?;
                Some(Request::Coordinator(coordinator::Request::WriteOff { id, participant }))
            }
        };
        self.last_id = id;
        self.callers.insert(id, caller);
        self.backlog.extend(request);
        Ok(())
    }
}

/// Whether `work` can be decoded and sent to `node`, if that is a remote resource. Work for a shared resource
/// always passes, because it is decoded when the resource is called, and that call reports any error.
fn is_deliverable<W: Work>(node: NodeId, work: &[u8]) -> bool {
    Slot::of(node).is_some() || Encoding::decode::<W>(work).is_ok_and(|work| wire::check(&work).is_ok())
}

impl<W: Work> Replica<W> {
    pub(super) fn begin_leading(&mut self) {
        // The leadership may already have ended again, within the step that produced `LeadershipGained`.
        let Some(host) = self.group.node().machine() else { return };
        let catalog = host.0.catalog();
        let mut roster = self.hosted_config.roster.clone();
        for (name, slot) in catalog.slots() {
            roster.nodes.entry(name.into()).or_insert_with(|| slot.node());
        }
        let roster = Arc::new(roster);
        let owner = |slot| Owner { store: catalog.store, slot, is_shared: true };
        let resources = catalog.slots().map(|(name, slot)| (String::from(name), owner(slot)));
        self.called.extend(catalog.slots().map(|(name, slot)| (slot, (String::from(name), owner(slot)))));
        let mut leading = Leading {
            dispatcher: Dispatcher::new(&host.0, resources, Arc::clone(&roster), self.hosted_config.limits),
            roster,
            backlog: VecDeque::new(),
            callers: BTreeMap::new(),
            last_id: RequestId(0),
            yields_at: None,
        };
        for (resource, limit) in &self.max_prepared {
            leading.limit_prepared(resource, *limit);
        }
        for (name, slot) in catalog.slots() {
            if let Some(limit) = self.max_concurrent_prepares.get(name) {
                leading.dispatcher.limit_concurrent_prepares(slot, *limit);
            }
        }
        self.leader_epoch = LeaderEpoch(self.leader_epoch.0.wrapping_add(1));
        self.yielding.forget_failures();
        self.leading = Some(leading);
    }

    /// Shuts down the dispatcher when the leadership ends. Each caller gets the outcome of its request if
    /// that is known, and an error otherwise.
    pub(super) fn end_leading(&mut self, cx: &mut impl Context<Self>) {
        self.dispatch(Dispatcher::stop, cx);
        let Some(ended) = self.leading.take() else { return };
        for caller in ended.callers.into_values() {
            Self::answer(caller, Err(Dispatcher::<Packed>::INTERRUPTED), cx);
        }
    }

    pub(super) fn on_host_notice(&mut self, notice: adapter::Notice<Packed>, cx: &mut impl Context<Self>) {
        let now = cx.now();
        self.dispatch(|dispatcher, out| dispatcher.on_notice(notice, now, out), cx);
    }

    /// Handles a request that the group refused because too much is uncommitted. A new transaction fails as
    /// busy, and any other request goes back to the front of the backlog. Returns whether we may go on with
    /// the backlog.
    pub(super) fn on_full(&mut self, request: Request<Packed>, cx: &mut impl Context<Self>) -> bool {
        use coordinator::Request::{Begin, BeginInOrder};

        if let Request::Coordinator(Begin { id, .. } | BeginInOrder { id, .. }) = request {
            let refused = coordinator::Notice::Refused { id, reason: Refusal::Full };
            self.on_host_notice(adapter::Notice::Coordinator(refused), cx);
            return true;
        }
        if let Some(leading) = &mut self.leading {
            leading.backlog.push_front(request);
        }
        false
    }

    pub(super) fn on_progress(
        &mut self,
        leader_epoch: LeaderEpoch,
        progress: Progress,
        cx: &mut impl Context<Self>,
    ) {
        // The result belongs to a leadership that has ended. Keep it away from the current dispatcher, which
        // could mistake it for the result of its own call for the same branch.
        if leader_epoch != self.leader_epoch || self.leading.is_none() {
            return self.abort_late_prepare(leader_epoch, &progress, cx);
        }
        let now = cx.now();
        if let Progress::Listed(slot, ids) = &progress {
            self.note_scan(*slot, ids.is_err(), now);
        }
        let step = |dispatcher: &mut Dispatcher<Packed>, out: &mut _| match progress {
            Progress::Returned { slot, tx, call, result } => dispatcher.returned(slot, tx, call, result, out),
            Progress::Listed(slot, ids) => dispatcher.listed(slot, ids, now, out),
            Progress::Reported(step) => dispatcher.reported(step, out),
        };
        self.dispatch(step, cx);
    }

    /// Aborts a branch whose prepare returned after its leadership had ended, so that it releases its locks.
    /// The header of `hosted.rs` explains why that is safe. The abort carries the old `leader_epoch`, so its
    /// own result is ignored. If it fails, the scan removes the branch later.
    fn abort_late_prepare(
        &self,
        leader_epoch: LeaderEpoch,
        progress: &Progress,
        cx: &mut impl Context<Self>,
    ) {
        if let &Progress::Returned { slot, tx, call: Call::Prepare(_), ref result } = progress
            && matches!(result, Ok(CallSuccess { vote: Vote::Yes, .. }) | Err(_))
            && let Some((resource, owner)) = self.called.get(&slot).cloned()
        {
            cx.notify(Notice::Call { leader_epoch, resource, owner, tx, call: Call::Abort, receipt: None });
        }
    }

    fn dispatch(
        &mut self,
        step: impl FnOnce(&mut Dispatcher<Packed>, &mut Vec<Action<Packed>>),
        cx: &mut impl Context<Self>,
    ) {
        let Some(leading) = &mut self.leading else { return };
        let mut actions = Vec::new();
        step(&mut leading.dispatcher, &mut actions);
        for action in actions {
            self.carry_out(action, cx);
        }
    }

    fn carry_out(&mut self, action: Action<Packed>, cx: &mut impl Context<Self>) {
        let Some(leading) = &mut self.leading else { return };
        let leader_epoch = self.leader_epoch;
        match action {
            Action::Submit(slot, request) => leading.backlog.push_back(Request::Participant(slot, request)),
            Action::Request(request) => leading.backlog.push_back(request),
            Action::Call { owner, tx, call, receipt } => {
                let resource = leading.roster.name(owner.slot.node());
                cx.notify(Notice::Call { leader_epoch, resource, owner, tx, call, receipt });
            }
            Action::List(owner) => {
                let resource = leading.roster.name(owner.slot.node());
                let is_survey = leading.dispatcher.is_surveying(owner.slot);
                cx.notify(Notice::List { leader_epoch, resource, owner, is_survey });
            }
            // Don't report unfinished transactions when a leadership ends, because the next leader finishes
            // them.
            Action::Report(Event::Unfinished { .. }) => {}
            Action::Report(event) => cx.notify(Notice::Report(event)),
            Action::Reported(step) => cx.notify(Notice::Reported(leader_epoch, step)),
            Action::Answer(id, result) => {
                // The dispatcher fails a transaction that still waited for admission with `Stopped`. Here
                // only the leadership has ended and the node keeps running, so report `Busy` instead.
                let result =
                    result.map_err(|error| if matches!(error, Error::Stopped) { Error::Busy } else { error });
                if let Some(caller) = leading.callers.remove(&id) {
                    Self::answer(caller, result, cx);
                }
            }
            Action::Drained => {
                if let Stop::Draining(end) = &mut self.stop {
                    *end = Time::ZERO;
                }
            }
        }
    }
}
