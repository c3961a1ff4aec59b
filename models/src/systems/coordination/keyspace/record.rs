//! Ghost state: the expected keys of every revision, the age of every lease, and the writes that have run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate::coordination::keyspace::{
    Command, Get, KeyRange, KeyValue, Keyspace, LeaseId, Outcome, Revision, Txn, TxnOp, TxnOutcome,
};
use quorate::internal::replicated::TableReply;
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate_check::spec::ensure;
use quorate_check::state_machine::Entry;

use super::reference::{Change, Keys};
use super::service::{Request, Response, Service, WriteId};
use super::{BOUNDED, COMPACTIONS, KEYS, NEW_LEASES, NOT_LATE, ONCE, READS, REVISIONS, TRANSACTIONS};

type Verdict = Result<(), &'static str>;

/// What the log has done so far.
#[derive(Clone, Debug, Default, Hash)]
pub struct Record {
    /// The keys after each revision, also after those that a restore has lost.
    contents: BTreeMap<Revision, Keys>,
    /// The revision after each entry that has raised it. A backup has the keys of one of them.
    revisions: BTreeMap<Index, Revision>,
    /// The highest revision that was compacted.
    pub(super) compacted: Revision,
    /// Whether a command has set limits. Then the keyspace chooses how far it compacts to stay within them.
    has_limits: bool,
    issued: BTreeSet<LeaseId>,
    /// The log time since the first advance after the last grant or renewal.
    ages: BTreeMap<LeaseId, Duration>,
    /// Whether a lease may have ended early for a reason: a revocation or a restore.
    pub(super) is_disturbed: bool,
    /// The response of each numbered write that has run.
    pub(super) runs: BTreeMap<WriteId, Response>,
    /// Whether a second attempt of a write has got the response of the first.
    pub(super) has_repeated: bool,
}

fn all() -> Get {
    Get::new(KeyRange::all())
}

fn contents(keyspace: &Keyspace) -> Vec<KeyValue> {
    keyspace.range(&all()).map(|found| found.entries).unwrap_or_default()
}

impl Record {
    pub(super) fn at(&self, revision: Revision) -> Keys {
        self.contents.range(..=revision).next_back().map(|(_, keys)| keys.clone()).unwrap_or_default()
    }

    pub(super) fn observe(
        &mut self,
        before: &Keyspace,
        entry: &Entry<'_, Service>,
        after: &Keyspace,
    ) -> Verdict {
        let index = match *entry {
            Entry::Command { index, command, response } => {
                self.observe_request(before, command, response, after)?;
                index
            }
            Entry::Advance { index, elapsed } => {
                self.observe_advance(before, elapsed, after)?;
                index
            }
            Entry::Restored { from, to } => {
                self.observe_restore(from, after)?;
                to
            }
            _ => return Ok(()),
        };
        if after.revision() != before.revision() {
            self.revisions.insert(index, after.revision());
        }
        Ok(())
    }

    fn observe_request(
        &mut self,
        before: &Keyspace,
        request: &Request,
        reply: &TableReply<Response>,
        after: &Keyspace,
    ) -> Verdict {
        match (request, reply) {
            (Request::Numbered(id, command, _), TableReply::Written(response)) => {
                let Some(first) = self.runs.insert(*id, response.clone()) else {
                    return self.observe_command(before, command, response, after);
                };
                self.has_repeated = true;
                ensure(first == *response && before == after, ONCE)
            }
            (Request::Plain(command), TableReply::Written(response)) => {
                self.observe_command(before, command, response, after)
            }
            _ => ensure(before == after, REVISIONS),
        }
    }

    fn observe_restore(&mut self, backup: Index, after: &Keyspace) -> Verdict {
        ensure(self.contents.keys().all(|old| *old < after.revision()), REVISIONS)?;
        let revision = self.revisions.range(..=backup).next_back().map(|(_, revision)| *revision);
        self.is_disturbed = true;
        self.compacted = after.revision();
        self.ages.clear();
        self.add(self.at(revision.unwrap_or_default()), after)
    }

    /// Compares the keyspace with the `expected` keys of its revision, and records them.
    fn add(&mut self, expected: Keys, after: &Keyspace) -> Verdict {
        ensure(expected.are(&contents(after)), KEYS)?;
        self.contents.insert(after.revision(), expected);
        self.ages.retain(|id, _| after.lease(*id, false).is_ok());
        let compacted = after.status().compacted.unwrap_or_default();
        ensure(compacted == self.compacted || (self.has_limits && compacted > self.compacted), COMPACTIONS)?;
        self.compacted = compacted;
        self.check_state(after)
    }

    pub(super) fn observe_command(
        &mut self,
        before: &Keyspace,
        command: &Command,
        response: &Response,
        after: &Keyspace,
    ) -> Verdict {
        let Ok(outcome) = response else { return ensure(before == after, REVISIONS) };
        let old = self.at(before.revision());
        let mut change = Change::new(&old, before.revision().next());
        let mut granted = None;
        match (command, outcome) {
            (Command::Put(put), _) => change.put(put),
            (Command::Delete(delete), _) => change.delete(&delete.keys),
            (Command::Txn(txn), Outcome::Txn(outcome)) => {
                change.transact(txn);
                check_txn(&old, txn, outcome, &contents(after))?;
            }
            (Command::Grant { id, ttl, .. }, Outcome::Granted(grant)) => {
                ensure(*id == Some(grant.id) || self.issued.insert(grant.id), NEW_LEASES)?;
                ensure(ttl_of(after, grant.id) == Some(*ttl), NOT_LATE)?;
                granted = Some(grant.id);
            }
            (Command::Renew(ids), Outcome::Renewed(renewed)) => {
                for (id, ttl) in ids.iter().zip(&renewed.ttls) {
                    let granted = ttl_of(before, *id);
                    ensure(ttl_of(after, *id) == granted, NOT_LATE)?;
                    // A revoked lease exists until its last key is deleted, but cannot be renewed.
                    ensure(*ttl == granted || (ttl.is_none() && self.is_disturbed), NOT_LATE)?;
                }
                for (id, _) in ids.iter().zip(&renewed.ttls).filter(|(_, ttl)| ttl.is_some()) {
                    ensure(before.lease(*id, false).is_ok(), NEW_LEASES)?;
                    self.ages.remove(id);
                }
            }
            (Command::Revoke(lease), _) => {
                change.revoke(*lease);
                self.is_disturbed = true;
            }
            (Command::Compact(revision), _) => self.compacted = *revision,
            (Command::SetLimits(_), _) => self.has_limits = true,
            // The outcome belongs to another kind of command.
            _ => return Err(KEYS),
        }
        let revision = if change.has_written { before.revision().next() } else { before.revision() };
        ensure(after.revision() == revision && outcome.revision() == revision, REVISIONS)?;
        let (was, is) = (before.status(), after.status());
        ensure(is.bytes <= was.bytes.max(is.limits.max_bytes), BOUNDED)?;
        ensure(after.leases().all(|id| granted == Some(id) || before.lease(id, false).is_ok()), NEW_LEASES)?;
        self.add(change.new, after)
    }

    pub(super) fn observe_advance(
        &mut self,
        before: &Keyspace,
        elapsed: Duration,
        after: &Keyspace,
    ) -> Verdict {
        let old = self.at(before.revision());
        let with_keys: BTreeSet<_> = old.leases().collect();
        let ended: Vec<_> = with_keys.into_iter().filter(|id| after.lease(*id, false).is_err()).collect();
        ensure(after.revision().0 == before.revision().0 + ended.len() as u64, REVISIONS)?;
        // The keyspace chooses the order in which the leases end. Each revision lacks the keys of one more.
        for (count, revision) in (1..).zip(before.revision().next().0..after.revision().0) {
            let Ok(found) = after.range(&all().at(Revision(revision))) else { continue };
            let mut gone = ended.clone();
            gone.retain(|id| found.entries.iter().all(|entry| entry.lease() != Some(*id)));
            ensure(gone.len() == count, KEYS)?;
            self.contents.insert(Revision(revision), old.without(&gone));
        }
        for lease in after.leases().flat_map(|id| after.lease(id, false)) {
            let age = self.ages.entry(lease.id).and_modify(|age| *age += elapsed).or_default();
            // The keyspace adds a millisecond for the rounding of log time.
            ensure(age.saturating_sub(lease.ttl) < Duration::from_millis(1), NOT_LATE)?;
        }
        self.add(old.without(&ended), after)
    }

    fn check_state(&self, keyspace: &Keyspace) -> Verdict {
        let status = keyspace.status();
        for (revision, keys) in self.contents.range(self.compacted..) {
            let whole = keyspace.range(&all().at(*revision)).map_err(|_| READS)?;
            let page = keyspace.range(&all().at(*revision).limit(1)).map_err(|_| READS)?;
            ensure(keys.are(&whole.entries), READS)?;
            ensure(page.count == keys.len() as u64 && page.more == (keys.len() > 1), READS)?;
        }
        let is_minimal = status.compacted == Some(status.revision);
        ensure(status.history_bytes <= status.limits.max_history_bytes || is_minimal, BOUNDED)?;
        ensure(status.leases == 0 || keyspace.next_deadline().is_some(), NOT_LATE)?;
        ensure(self.at(status.revision).leases().all(|id| keyspace.lease(id, false).is_ok()), NOT_LATE)
    }
}

/// Checks the conditions, and a last operation that reads all keys.
fn check_txn(old: &Keys, txn: &Txn, outcome: &TxnOutcome, after: &[KeyValue]) -> Verdict {
    ensure(outcome.succeeded == old.satisfy(txn), TRANSACTIONS)?;
    let ops = if outcome.succeeded { &txn.success } else { &txn.failure };
    let reads_all = ops.last() == Some(&TxnOp::Get(all()));
    ensure(!reads_all || outcome.found(ops.len() - 1).is_some_and(|it| it.entries == after), TRANSACTIONS)
}

fn ttl_of(keyspace: &Keyspace, id: LeaseId) -> Option<Duration> {
    keyspace.lease(id, false).ok().map(|lease| lease.ttl)
}
