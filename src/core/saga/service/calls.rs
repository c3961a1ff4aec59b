//! Handles calls from orchestrators. A call from an old epoch or for a forgotten saga is never carried out.
//! If the stage of its key already determines the answer, we reply directly; otherwise we ask the
//! application.

use super::{KeyRecord, Notice, Owner, PendingCall, Rejection, Service, Stage};
use crate::Payload;
use crate::id::NodeId;
use crate::machine::Context;
use crate::saga::{Action, Call, IdempotencyKey, Outcome, SagaId, StepId};

impl<D: Payload> Service<D> {
    pub(super) fn on_call(&mut self, from: NodeId, call: Call<D>, cx: &mut impl Context<Self>) {
        let key = call.key;
        // The `Rejected` notices in this function only report that a call was dropped. They promise nothing
        // about our durable state, so they need not wait for an fsync.
        if from != key.owner || from == self.me {
            return cx.notify_immediate(Notice::Rejected { from, reason: Rejection::NotTheOwner });
        }
        if key.saga < call.low_watermark {
            return cx.notify_immediate(Notice::Rejected { from, reason: Rejection::Malformed });
        }
        let Some(owner) = self.owner_or_new(from) else {
            return self.answer(call.answer(Outcome::RetryLater), cx);
        };
        // Fencing: a process with a later epoch has taken over this orchestrator. The old process may act on
        // outdated state, so we must not carry out its calls.
        if call.epoch < owner.epoch {
            return self.answer(call.answer(Outcome::Superseded { epoch: owner.epoch }), cx);
        }
        let updated = Owner { epoch: call.epoch, low_watermark: owner.low_watermark.max(call.low_watermark) };
        self.update_owner(from, updated, cx);
        if key.saga < updated.low_watermark {
            // This is a late call for a saga that has ended and been forgotten, so nobody waits for an
            // answer. We have deleted the saga's keys, and would run the step a second time if we took the
            // call for a new one.
            return cx.notify_immediate(Notice::Rejected { from, reason: Rejection::Forgotten });
        }
        match call.action {
            Action::Do | Action::Probe => self.on_do(call, cx),
            Action::Undo => self.on_undo(call, cx),
        }
    }

    /// The epoch and low watermark of the orchestrator `node`, or the defaults if it has not called before.
    /// `None` if it is new and we already track `max_owners` orchestrators.
    pub(super) fn owner_or_new(&self, node: NodeId) -> Option<Owner> {
        let room = self.owners.len() < self.config.max_owners;
        self.owners.get(&node).copied().or_else(|| room.then(Owner::default))
    }

    /// Updates the epoch and low watermark of an orchestrator, and forgets its keys below the low watermark.
    pub(super) fn update_owner(&mut self, node: NodeId, updated: Owner, cx: &mut impl Context<Self>) {
        if self.owners.insert(node, updated) == Some(updated) {
            return;
        }
        // Persist the new epoch and low watermark before we delete any key or act on the call. Otherwise a
        // crash could leave us without the keys and without the watermark that rejects late calls for them.
        self.persist_owners(cx);
        let below = |saga| IdempotencyKey { owner: node, saga, step: StepId(0) };
        while let Some((key, _)) = self.keys.range(below(SagaId(0))..below(updated.low_watermark)).next() {
            let key = *key;
            self.journal.release(self.keys.remove(&key).map(|known| known.log_index));
        }
    }

    fn on_do(&mut self, call: Call<D>, cx: &mut impl Context<Self>) {
        let outcome = match self.keys.get(&call.key) {
            None if call.action == Action::Probe => Outcome::Unseen,
            None if self.keys.len() >= self.config.max_keys => Outcome::RetryLater,
            None if call.input.size_bytes() > self.config.max_input_bytes => {
                self.set_stage(call.key, Stage::Refused, cx);
                Outcome::Refused
            }
            // Persist `Doing` before we ask the application. Otherwise we could crash after the step has had
            // its effect, and answer a later `Undo` for the unknown key without undoing anything.
            None => {
                self.set_stage(call.key, Stage::Doing, cx);
                return self.ask_application(call, cx);
            }
            Some(KeyRecord { stage: Stage::Doing, .. }) => return self.ask_application(call, cx),
            Some(KeyRecord { stage: Stage::Done, .. }) => Outcome::Done,
            Some(KeyRecord { stage: Stage::Refused | Stage::Undone, .. }) => Outcome::Refused,
            Some(KeyRecord { stage: Stage::Undoing, .. }) => Outcome::RetryLater,
        };
        self.answer(call.answer(outcome), cx);
    }

    fn on_undo(&mut self, call: Call<D>, cx: &mut impl Context<Self>) {
        let outcome = match self.keys.get(&call.key) {
            None if self.keys.len() >= self.config.max_keys => Outcome::RetryLater,
            // The undo has overtaken the `Do`, which may still be in flight. Record the key as undone, so
            // that we refuse the `Do` if it arrives later.
            None => {
                self.set_stage(call.key, Stage::Undone, cx);
                Outcome::Undone
            }
            // The application is still doing the step. An undo must not run concurrently with that, so let
            // the orchestrator retry.
            Some(KeyRecord { stage: Stage::Doing, pending_call: Some(_), .. }) => Outcome::RetryLater,
            Some(KeyRecord { stage: Stage::Doing | Stage::Done, .. }) => {
                self.set_stage(call.key, Stage::Undoing, cx);
                return self.ask_application(call, cx);
            }
            Some(KeyRecord { stage: Stage::Undoing, .. }) => return self.ask_application(call, cx),
            Some(KeyRecord { stage: Stage::Refused | Stage::Undone, .. }) => Outcome::Undone,
        };
        self.answer(call.answer(outcome), cx);
    }

    /// Asks the application to do or undo the key, unless it is already working on it. Either way, `call`
    /// becomes the call that we answer when the application reports.
    fn ask_application(&mut self, call: Call<D>, cx: &mut impl Context<Self>) {
        let Some(known) = self.keys.get_mut(&call.key) else { return };
        let at_work = known.pending_call.replace(PendingCall::of(&call)).is_some();
        if at_work {
            return;
        }
        let Call { key, action, task, input, .. } = call;
        cx.notify(match action {
            Action::Do | Action::Probe => Notice::Do { key, task, input },
            Action::Undo => Notice::Undo { key, task, input },
        });
    }
}
