//! Decides when the caller of a transaction gets its answer, and which one.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::{CallFailure, Error, Roster, Slot, Status};
use crate::commit::coordinator::{Notice, Phase, Request, WriteOff};
use crate::commit::{Outcome, TxId};
use crate::id::{NodeId, RequestId};
use crate::time::Time;

/// The result of a request that has succeeded.
#[derive(Clone, Debug)]
pub enum Answer {
    Committed(TxId),
    Status(Status),
    WrittenOff(WriteOff),
    /// An operator's request to a served resource is durable.
    Handled,
}

/// The id of a request, and the result to give to its caller.
pub(super) type Verdict = (RequestId, Result<Answer, Error>);

/// A transaction whose caller is still waiting for the result.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Run {
    id: RequestId,
    outcome: Option<Outcome>,
    /// When the caller stops waiting.
    deadline: Time,
    /// The local resources that have not finished their part.
    busy: BTreeSet<Slot>,
    /// A resource that did not prepare, and its error (see `Waiters::blame`).
    blamed: Option<(String, Option<CallFailure>)>,
    /// The resource whose yes vote was missing when the transaction aborted.
    awaited: Option<String>,
}

impl Run {
    fn end(self, tx: TxId) -> Verdict {
        let (resource, cause) = self.blamed.unzip();
        let result = match self.outcome {
            Some(Outcome::Commit) => Ok(Answer::Committed(tx)),
            Some(Outcome::Abort) => {
                let awaited = self.awaited.filter(|_| resource.is_none());
                Err(Error::Aborted { tx, resource, cause: cause.flatten().map(|it| it.0), awaited })
            }
            None => Err(Error::Unknown { tx: Some(tx) }),
        };
        (self.id, result)
    }
}

/// The transactions whose callers wait. The driver bounds their number.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Waiters {
    roster: Arc<Roster>,
    vote_timeout: Duration,
    /// The requests for which the coordinator has not assigned a transaction id yet, each with its number of
    /// prepare rounds: one if the resources prepare in parallel, and otherwise one per resource.
    beginning: BTreeMap<RequestId, u32>,
    runs: BTreeMap<TxId, Run>,
}

impl Waiters {
    pub(super) const fn new(roster: Arc<Roster>, vote_timeout: Duration) -> Self {
        Self { roster, vote_timeout, beginning: BTreeMap::new(), runs: BTreeMap::new() }
    }

    pub(super) fn begin<W>(&mut self, id: RequestId, branches: Vec<(NodeId, W)>) -> Request<W> {
        let turns = if self.roster.has_parallel_prepares { 1 } else { branches.len() };
        self.beginning.insert(id, turns.try_into().unwrap_or(u32::MAX));
        self.roster.begin(id, branches)
    }

    /// Whether any transaction still waits for the coordinator's `Begun` or `Refused`.
    pub(super) fn has_beginning(&self) -> bool {
        !self.beginning.is_empty()
    }

    pub(super) fn on_notice(&mut self, notice: Notice, now: Time) -> Option<Verdict> {
        match notice {
            Notice::Begun { id, tx } => {
                // The coordinator decides within two vote timeouts for the first prepare round, and three for
                // each later one. So this deadline is only a backstop in case no decision is reported.
                let periods = self.beginning.remove(&id)?.saturating_mul(3);
                let deadline = now.after(self.vote_timeout.saturating_mul(periods));
                self.runs.insert(
                    tx,
                    Run { id, outcome: None, deadline, busy: BTreeSet::new(), blamed: None, awaited: None },
                );
                None
            }
            Notice::Refused { id, reason } => {
                self.beginning.remove(&id);
                Some((id, Err(self.roster.explain(reason))))
            }
            Notice::Decided { tx, outcome } => {
                let run = self.runs.get_mut(&tx)?;
                run.outcome = Some(outcome);
                run.deadline = now.after(self.vote_timeout);
                self.end_if_finished(tx)
            }
            Notice::OutcomeUnknown { tx } => Some(self.runs.remove(&tx)?.end(tx)),
            Notice::WrittenOff { id, report } => Some((id, Ok(Answer::WrittenOff(report)))),
            Notice::Status { id, phase, awaited } => {
                let awaited = awaited.into_iter().map(|node| self.roster.name(node)).collect();
                let status = match phase {
                    Some(Phase::Decided(outcome)) => Status::Decided { outcome, awaited },
                    Some(Phase::Collecting | Phase::OnePhase) => Status::Undecided,
                    None => Status::Unknown,
                };
                Some((id, Ok(Answer::Status(status))))
            }
            _ => None,
        }
    }

    /// Notes that a local resource was asked to prepare, so the caller must wait for it to finish. This is
    /// always called before the decision arrives, because the host delivers local messages within the same
    /// step.
    pub(super) fn wait_for_resource(&mut self, tx: TxId, slot: Slot) {
        if let Some(run) = self.runs.get_mut(&tx) {
            run.busy.insert(slot);
        }
    }

    /// Stops waiting for a local resource, which has finished its part or has failed once to commit or abort.
    /// Returns the caller's result if nothing else is outstanding.
    pub(super) fn resource_finished(&mut self, tx: TxId, slot: Slot) -> Option<Verdict> {
        self.runs.get_mut(&tx)?.busy.remove(&slot);
        self.end_if_finished(tx)
    }

    /// Records that `resource` failed to prepare or voted no, for the caller's error. Returns an error that
    /// no caller will see, with its resource, because nobody waits or because the caller gets another one.
    ///
    /// The caller gets the first error, unless a later one is `BranchEnded`. Otherwise it could take the
    /// abort for transient, and its retry would apply the work of that branch again.
    pub(super) fn blame(
        &mut self,
        tx: TxId,
        resource: &str,
        cause: Option<CallFailure>,
    ) -> Option<(String, CallFailure)> {
        let has_priority = cause.as_ref().is_some_and(CallFailure::is_branch_ended);
        let blamed = (resource.into(), cause);
        let (resource, cause) = match self.runs.get_mut(&tx) {
            Some(run) if run.blamed.is_none() || has_priority => run.blamed.replace(blamed)?,
            _ => blamed,
        };
        Some((resource, cause?))
    }

    /// A remote resource has sent the reason for its vote. Its own node reports that reason, so we return
    /// only an error of another resource that the reason has displaced (see `blame`).
    pub(super) fn declined(
        &mut self,
        tx: TxId,
        node: NodeId,
        reason: Option<String>,
    ) -> Option<(String, CallFailure)> {
        let name = self.roster.name(node);
        self.blame(tx, &name, reason.map(CallFailure::from_reason)).filter(|(resource, _)| *resource != name)
    }

    pub(super) fn name(&self, resource: NodeId) -> String {
        self.roster.name(resource)
    }

    pub(super) fn lacks_vote(&mut self, tx: TxId, node: NodeId) {
        if let Some(run) = self.runs.get_mut(&tx) {
            run.awaited = Some(self.roster.name(node));
        }
    }

    /// Answers the callers whose deadline has passed, for example because a resource hangs in a commit. They
    /// get the outcome if it is known, and `Error::Unknown` otherwise.
    pub(super) fn expire(&mut self, now: Time) -> Vec<Verdict> {
        let due: Vec<TxId> =
            self.runs.iter().filter(|(_, run)| run.deadline <= now).map(|(tx, _)| *tx).collect();
        due.into_iter().filter_map(|tx| Some(self.runs.remove(&tx)?.end(tx))).collect()
    }

    /// Called when the node stops. Answers each transaction that has an id: with the outcome if it is known,
    /// and with `Error::Unknown` otherwise.
    pub(super) fn stop(&mut self) -> impl Iterator<Item = Verdict> + use<> {
        self.beginning.clear();
        core::mem::take(&mut self.runs).into_iter().map(|(tx, run)| run.end(tx))
    }

    fn end_if_finished(&mut self, tx: TxId) -> Option<Verdict> {
        self.runs.get(&tx).filter(|run| run.outcome.is_some() && run.busy.is_empty())?;
        Some(self.runs.remove(&tx)?.end(tx))
    }
}
