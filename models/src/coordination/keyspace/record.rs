//! Ghost state: the keys of every revision, and the age of every lease.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate::coordination::keyspace::{
    Command, Get, KeyRange, KeyValue, Keyspace, KeyspaceError, LeaseId, Operand, Outcome, Relation, Revision,
    Txn, TxnOp, TxnOutcome,
};
use quorate::replicated::StateMachine;
use quorate_check::state_machine::Entry;

use super::{BOUNDED, NEW_LEASES, NOT_LATE, READS, REVISIONS, TRANSACTIONS};

type Verdict = Result<(), &'static str>;

/// What the log has done so far.
#[derive(Clone, Debug, Default, Hash)]
pub struct Record {
    /// The keys after each revision, also after those that a restore has lost.
    contents: BTreeMap<Revision, Vec<KeyValue>>,
    /// The highest revision that was compacted.
    pub(super) compacted: Revision,
    issued: BTreeSet<LeaseId>,
    /// The log time since the first advance after the last grant or renewal.
    ages: BTreeMap<LeaseId, Duration>,
    /// Whether a lease may have ended early for a reason: a revocation or a restore.
    pub(super) is_disturbed: bool,
    /// The revision of the last restore.
    pub(super) restored: Option<Revision>,
}

fn require(holds: bool, property: &'static str) -> Verdict {
    if holds { Ok(()) } else { Err(property) }
}

fn all() -> Get {
    Get::new(KeyRange::all())
}

fn contents(keyspace: &Keyspace) -> Vec<KeyValue> {
    keyspace.range(&all()).map(|found| found.entries).unwrap_or_default()
}

impl Record {
    pub(super) fn at(&self, revision: Revision) -> &[KeyValue] {
        self.contents.range(..=revision).next_back().map_or(&[], |(_, entries)| entries)
    }

    pub(super) fn observe(
        &mut self,
        before: &Keyspace,
        entry: Entry<'_, Keyspace>,
        after: &Keyspace,
    ) -> Verdict {
        match entry {
            Entry::Command { command, response, .. } => {
                self.observe_command(before, command, response, after)
            }
            Entry::Advance { elapsed, .. } => self.observe_advance(before, elapsed, after),
            _ => {
                require(self.contents.keys().all(|old| *old < after.revision()), REVISIONS)?;
                (self.is_disturbed, self.restored) = (true, Some(after.revision()));
                self.ages.clear();
                self.add(after)
            }
        }
    }

    fn add(&mut self, after: &Keyspace) -> Verdict {
        self.contents.insert(after.revision(), contents(after));
        self.ages.retain(|id, _| after.lease(*id, false).is_ok());
        self.compacted = self.compacted.max(after.status().compacted.unwrap_or_default());
        self.check_state(after)
    }

    pub(super) fn observe_command(
        &mut self,
        before: &Keyspace,
        command: &Command,
        response: &Result<Outcome, KeyspaceError>,
        after: &Keyspace,
    ) -> Verdict {
        let Ok(outcome) = response else { return require(before == after, REVISIONS) };
        let (old, new) = (contents(before), contents(after));
        let is_raised = after.revision() == before.revision().next();
        // A transaction may put a new key, and delete it again.
        let is_exact = is_raised == (old != new) || (is_raised && matches!(command, Command::Txn(_)));
        require(is_exact && (is_raised || after.revision() == before.revision()), REVISIONS)?;
        require(outcome.revision() == after.revision(), REVISIONS)?;
        require(new.iter().all(|it| old.contains(it) || it.mod_revision() == after.revision()), REVISIONS)?;
        let (was, is) = (before.status(), after.status());
        require(is.bytes <= was.bytes.max(is.limits.max_bytes), BOUNDED)?;
        let mut granted = None;
        match (command, outcome) {
            (Command::Txn(txn), Outcome::Txn(outcome)) => check_txn(before, txn, outcome, &new)?,
            (Command::Grant { id, .. }, Outcome::Granted(grant)) => {
                require(*id == Some(grant.id) || self.issued.insert(grant.id), NEW_LEASES)?;
                granted = Some(grant.id);
            }
            (Command::Renew(ids), Outcome::Renewed(renewed)) => {
                for (id, _) in ids.iter().zip(&renewed.ttls).filter(|(_, ttl)| ttl.is_some()) {
                    require(before.lease(*id, false).is_ok(), NEW_LEASES)?;
                    self.ages.remove(id);
                }
            }
            (Command::Revoke(_), _) => self.is_disturbed = true,
            _ => {}
        }
        require(after.leases().all(|id| granted == Some(id) || before.lease(id, false).is_ok()), NEW_LEASES)?;
        self.add(after)
    }

    pub(super) fn observe_advance(
        &mut self,
        before: &Keyspace,
        elapsed: Duration,
        after: &Keyspace,
    ) -> Verdict {
        let ended = before.leases().filter(|id| after.lease(*id, false).is_err());
        let with_keys = ended.filter(|id| before.lease(*id, true).is_ok_and(|lease| !lease.keys.is_empty()));
        require(after.revision().0 == before.revision().0 + with_keys.count() as u64, REVISIONS)?;
        for revision in (before.revision().next().0..after.revision().0).map(Revision) {
            self.contents.extend(after.range(&all().at(revision)).map(|found| (revision, found.entries)));
        }
        for lease in after.leases().flat_map(|id| after.lease(id, false)) {
            let age = self.ages.entry(lease.id).and_modify(|age| *age += elapsed).or_default();
            // The keyspace adds a millisecond for the rounding of log time.
            require(age.saturating_sub(lease.ttl) < Duration::from_millis(1), NOT_LATE)?;
        }
        self.add(after)
    }

    fn check_state(&self, keyspace: &Keyspace) -> Verdict {
        let status = keyspace.status();
        for (revision, entries) in self.contents.range(status.compacted.unwrap_or_default()..) {
            let whole = keyspace.range(&all().at(*revision)).map_err(|_| READS)?;
            let page = keyspace.range(&all().at(*revision).limit(1)).map_err(|_| READS)?;
            require(whole.entries == *entries, READS)?;
            require(page.count == entries.len() as u64 && page.more == (entries.len() > 1), READS)?;
        }
        let is_minimal = status.compacted == Some(status.revision);
        require(status.history_bytes <= status.limits.max_history_bytes || is_minimal, BOUNDED)?;
        require(status.leases == 0 || keyspace.next_deadline().is_some(), NOT_LATE)?;
        let mut leases = self.at(status.revision).iter().filter_map(KeyValue::lease);
        require(leases.all(|id| keyspace.lease(id, false).is_ok()), NOT_LATE)
    }
}

/// Checks a single condition on a modification revision, and a last operation that reads all keys.
fn check_txn(before: &Keyspace, txn: &Txn, outcome: &TxnOutcome, after: &[KeyValue]) -> Verdict {
    if let [compare] = &txn.compares[..]
        && let (Relation::Equal, Operand::Mod(expected)) = (compare.relation, &compare.operand)
    {
        let mut found = contents(before);
        found.retain(|entry| compare.keys.contains(entry.key()));
        let holds =
            found.iter().all(|it| it.mod_revision() == *expected) && (!found.is_empty() || expected.0 == 0);
        require(outcome.succeeded == holds, TRANSACTIONS)?;
    }
    let ops = if outcome.succeeded { &txn.success } else { &txn.failure };
    let reads_all = ops.last() == Some(&TxnOp::Get(all()));
    require(!reads_all || outcome.found(ops.len() - 1).is_some_and(|it| it.entries == after), TRANSACTIONS)
}
