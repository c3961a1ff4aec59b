//! Committed entries go to the database, one batch at a time, and then to the replica.

use super::planner::{BATCH_BYTES, Plan, Target};
use super::{Job, OnDisk, Response};
use crate::machine::{Context, Release};
use crate::raft::{self, Position};
use crate::replicated::application::Application;
use crate::replicated::digest::ResponseHash;
use crate::replicated::{Halt, Replica};
use crate::versions::CHECKS_LEVEL;

/// Raft delivers no further entries while more than this waits for a batch. They stay in its log.
const QUEUE_BYTES: u64 = 4 * BATCH_BYTES;

impl<S: Application> OnDisk<S> {
    /// Sends the next batch to the database. If the database has all of its entries already, they go straight
    /// to the replica, and we return true.
    pub(super) fn continue_applying(
        &mut self,
        replica: &mut Replica<S>,
        cx: &impl Context<Replica<S>>,
    ) -> Result<bool, Halt> {
        if self.queue.len == 0 || !self.is_between_batches(replica) {
            return Ok(false);
        }
        let identity = replica.raft().emitted_identity();
        let target = Target {
            cluster: replica.raft().config().cluster,
            identity,
            stamped: self.stamp.map_or(Position::default(), |stamp| stamp.last),
            takes_digest: replica.is_digest_due(cx.now()),
        };
        let (plan, batch) = self.planner.plan(&mut self.queue, target)?;
        let Some(batch) = batch else { return self.deliver(replica, plan, &[], None).map(|()| true) };
        // A committed entry is durable on a majority, so the batch need not wait for our own fsync. The
        // exception is the first stamp with the cluster's identity: that identity must be durable in our
        // store first. Otherwise, after a crash, we would take the database for that of another cluster.
        let is_identity_durable = self.stamp.is_some_and(|stamp| stamp.identity == identity);
        let release = if is_identity_durable { Release::Immediate } else { Release::AfterPersist };
        self.begin_work(Job::Apply(batch), Some(plan), release, cx.now());
        Ok(false)
    }

    pub(super) fn on_applied(
        &mut self,
        replica: &mut Replica<S>,
        responses: &[(Response, ResponseHash)],
        digest: Option<u64>,
    ) -> Result<(), Halt> {
        let plan = self.end_work()?.ok_or(self.failure())?;
        self.deliver(replica, plan, responses, digest)
    }

    /// Passes the entries of a finished batch to the replica.
    fn deliver(
        &mut self,
        replica: &mut Replica<S>,
        plan: Plan,
        responses: &[(Response, ResponseHash)],
        digest: Option<u64>,
    ) -> Result<(), Halt> {
        let Plan { stamp, bytes, wants_digest, .. } = plan;
        let hash = plan.hash_responses(responses, &mut self.recent_responses);
        // Our recent responses may be right although our data are wrong. If they agreed with those of another
        // wrong replica, we could overrule a healthy one, so we make them differ from everyone's.
        let own = replica.is_overruled().then(|| ResponseHash::of(&replica.raft().id()));
        let hash = hash.map(|hash| own.map_or(hash, |own| hash.followed_by(own)));
        let digest =
            digest.or(hash.filter(|_| self.planner.level() >= CHECKS_LEVEL).map(ResponseHash::digest));
        let entries = plan.with_responses(responses).ok_or(self.failure())?;
        self.stamp = stamp.or(self.stamp);
        self.log_bytes = self.log_bytes.saturating_add(bytes);
        if wants_digest && let Some(external) = &mut replica.applier.external {
            external.set_digest(self.planner.last.index, digest);
        }
        replica.applier.backlog.push(entries);
        Ok(())
    }

    /// Backpressure: pauses Raft's delivery of committed entries while our queue is full, to bound its
    /// memory. Returns true if delivery has just resumed.
    pub(super) fn pace_delivery(&self, replica: &mut Replica<S>, cx: &mut impl Context<Replica<S>>) -> bool {
        let queued_bytes = self.unapplied_bytes(replica);
        if let Some(external) = &mut replica.applier.external {
            external.queued_bytes = queued_bytes;
        }
        let is_full = self.queue.bytes > QUEUE_BYTES;
        let was_full = replica.applier.raft.pause_delivery(is_full);
        let resumes = was_full && !is_full;
        if resumes {
            let index = replica.raft().applying();
            replica.applier.request(raft::Request::Restored { index }, cx);
        }
        resumes
    }

    /// Estimates the size of the committed entries that the database has not applied. For those that Raft has
    /// not delivered yet, we assume the average size of the queued ones.
    fn unapplied_bytes(&self, replica: &Replica<S>) -> u64 {
        let in_batch = self.work.as_ref().and_then(|work| work.plan.as_ref()).map_or(0, |plan| plan.bytes);
        let withheld = replica.raft().commit().0.saturating_sub(replica.raft().applying().0);
        let average = self.queue.bytes.checked_div(self.queue.len as u64).unwrap_or(0);
        withheld.saturating_mul(average).saturating_add(self.queue.bytes).saturating_add(in_batch)
    }
}
