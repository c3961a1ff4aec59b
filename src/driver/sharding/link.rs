//! RPCs between nodes. Calls and answers travel as *notes*: messages that share the hosts' connections but
//! belong to no Raft group. We never retransmit a call, so it runs at most once.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use super::gate::SharedGate;
use crate::driver::adapter::reply::{Promise, ReplyFuture};
use crate::driver::runtime::{Callers, Executor, OnDrop, lock, random, reached};
use crate::driver::service::Notes;
use crate::id::{NodeId, RequestId};
use crate::internal::sharding::{Answer, Call, Failure, Note, Outcome, Standing};
use crate::machine::Origin;
use crate::wire;

pub(super) struct Link {
    notes: Notes,
    pub(super) gate: Arc<SharedGate>,
    pub(super) message_bytes: u32,
    /// The calls that await an answer, each with the node that was called. The table needs no limit of its
    /// own, because the requests that make these calls are already limited.
    calls: Mutex<Callers<(NodeId, Promise<Answer, Failure>)>>,
    /// For each node whose Raft messages have reached us through a relay since the last report, the latest
    /// such relay.
    pub(super) relayed: Mutex<BTreeMap<NodeId, NodeId>>,
}

impl Link {
    pub(super) fn new(notes: Notes, gate: Arc<SharedGate>, message_bytes: u32) -> Self {
        // Start the call ids at a random value, so that a late answer to a call from before a restart is not
        // mistaken for the answer to a new call.
        let calls = Mutex::new(Callers::after(RequestId(random()), usize::MAX));
        Self { notes, gate, message_bytes, calls, relayed: Mutex::default() }
    }

    /// Sends `call` once and waits for the outcome. Returns `None` if there was no answer within `timeout`.
    pub(super) async fn call(
        &self,
        executor: &Arc<Executor>,
        to: NodeId,
        call: Call,
        timeout: Duration,
    ) -> Option<Outcome> {
        let (promise, reply) = ReplyFuture::new();
        let Ok(id) = lock(&self.calls).insert((to, promise)) else { return Some(Err(Failure::ABSENT)) };
        let _forget = OnDrop(|| {
            let _dropped_after_the_guard = lock(&self.calls).remove(id);
        });
        match self.send(to, &Note::Call(id.0, call)) {
            Ok(()) => executor.timeout(timeout, reply).await,
            Err(failure) => Some(Err(failure)),
        }
    }

    pub(super) fn answer(&self, to: NodeId, id: u64, outcome: Outcome) {
        if self.send(to, &Note::Outcome(id, outcome)).is_err() {
            _ = self.send(to, &Note::Outcome(id, Err(Failure::AnswerNotSent)));
        }
    }

    /// Returns the next incoming call, or `None` once the host has stopped. Answers and relayed messages that
    /// arrive in the meantime are dispatched here too.
    pub(super) async fn next_call(&self) -> Option<(NodeId, Standing, u64, Call)> {
        loop {
            let ((from, origin), bytes) = self.notes.recv().await?;
            match wire::decode(&bytes) {
                Ok(Note::Call(id, call)) => {
                    return Some((from, self.gate.lock().admit(from, origin), id, call));
                }
                Ok(Note::Outcome(id, outcome)) => self.complete(from, origin, RequestId(id), outcome),
                // The receiver of a relayed message trusts the relay about who wrote it. So only proven
                // members of our cluster may use a relay or act as one.
                Ok(Note::Relay(..) | Note::Relayed(..)) if !self.is_member(from, origin) => {}
                Ok(Note::Relay(to, parcel)) => self.notes.relay(from, to, parcel, self.message_bytes),
                Ok(Note::Relayed(author, parcel)) => {
                    reached("sharding: letters are relayed");
                    lock(&self.relayed).insert(author, from);
                    self.notes.deliver_relayed(author, parcel);
                }
                Err(error) => event!(warn, "a note from {from} is unreadable: {error}"),
            }
        }
    }

    fn is_member(&self, from: NodeId, origin: Option<Origin>) -> bool {
        self.gate.lock().admit(from, origin) == Standing::Member
    }

    fn complete(&self, from: NodeId, origin: Option<Origin>, id: RequestId, outcome: Outcome) {
        let mut calls = lock(&self.calls);
        let is_awaited = calls.get(id).is_some_and(|(callee, _)| *callee == from);
        let Some((_, promise)) = is_awaited.then(|| calls.remove(id)).flatten() else {
            // Probes and notifications use id 0 and nobody waits for their answers, so those do not count as
            // late.
            if id != RequestId(0) {
                reached("sharding: a late answer");
            }
            return;
        };
        drop(calls);
        let standing = self.gate.lock().admit_answer(from, origin);
        promise.complete(Failure::screen(standing, outcome));
    }

    /// Provokes an answer from `to`, so that the gate sees that node's origin. Nobody waits for the answer.
    pub(super) fn probe(&self, to: NodeId) {
        _ = self.send(to, &Note::probe());
    }

    /// Makes a call whose answer nobody waits for.
    pub(super) fn notify(&self, to: NodeId, call: Call) {
        _ = self.send(to, &Note::Call(0, call));
    }

    fn send(&self, to: NodeId, note: &Note) -> Result<(), Failure> {
        note.encode(self.message_bytes).map(|bytes| self.notes.send(to, bytes))
    }
}
