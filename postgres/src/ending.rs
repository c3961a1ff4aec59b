//! Commits and rolls back prepared transactions, and detects those that have been lost.
//!
//! A *branch* is this database's part of a distributed transaction, which PostgreSQL holds as a prepared
//! transaction. If `COMMIT PREPARED` does not find it, either an earlier attempt has committed it or it was
//! lost, for example in a failover. Reporting success for a lost branch would break atomicity, so these rules
//! tell the two apart.
//!
//! **A different server identity is an error, but an equal one proves nothing.** If our address leads to
//! another server than the one that prepared the branch, the commit fails. So do new prepares and scans, for
//! as long as that commit is being retried. Physical copies of a server share its identity, so when it
//! matches, the branch's [receipt](crate::receipt) has to decide.
//!
//! **A branch that is missing at our first attempt is lost**, since nobody else should have committed it.
//! Failing to connect does not count as an attempt. We cannot know that an attempt is the first if we
//! reloaded the receipt from the coordinator, or if the replicas of a coordinator share the branch, because
//! another process may have committed it.
//!
//! An abort needs no such evidence. If it reaches the wrong server, the coordinator's periodic scan for
//! orphaned branches aborts the branch once the right server is back.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate::driver::transactions::{BranchId, Outcome};
use tokio_postgres::error::SqlState;

use crate::Error;
use crate::receipt::{Finding, Receipt};
use crate::session::{Session, literal};

/// How long we remember a branch that is shared by a coordinator's replicas, if we make no attempt to commit
/// it. Another replica may finish it without our ever finding out, so the entry has to expire.
const SHARED_LIFETIME: Duration = Duration::from_secs(3600);
/// For how long after an attempt to commit a branch `check_server` assumes that the commit is still
/// outstanding. A coordinator that still needs it retries much sooner.
const DUE_LIFETIME: Duration = Duration::from_secs(60);

/// The branches that this process has prepared or tried to commit, by name. Each is kept until we commit it
/// or roll it back, except that shared ones also expire (see `SHARED_LIFETIME`).
pub(crate) struct Branches {
    retained: Mutex<BTreeMap<String, Retained>>,
    accepted_server: Option<String>,
}

struct Retained {
    /// What we need to tell whether the branch was lost. If this is `None`, a missing branch counts as
    /// committed. That is so for a branch without a receipt, and for one that an operator has resolved by
    /// hand.
    evidence: Option<Arc<Evidence>>,
    is_shared: bool,
    is_committing: bool,
    last_call: Instant,
}

pub(crate) struct Evidence {
    /// The branch's receipts, at least one. There are several if one resource has prepared it at several
    /// servers.
    receipts: Vec<Receipt>,
    has_reached_server: AtomicBool,
    /// Set once we have found the branch to be lost. It is never cleared, because the server's later
    /// transactions can make the receipt look as if it had committed.
    is_lost: AtomicBool,
}

impl Retained {
    fn new(id: &BranchId, receipts: Vec<Receipt>, has_reached_server: bool) -> Self {
        let evidence =
            Evidence { receipts, has_reached_server: has_reached_server.into(), is_lost: false.into() };
        Self {
            evidence: (!evidence.receipts.is_empty()).then(|| Arc::new(evidence)),
            is_shared: id.is_shared(),
            is_committing: false,
            last_call: Instant::now(),
        }
    }
}

impl Branches {
    pub(crate) fn new(accepted_server: Option<String>) -> Self {
        Self { retained: Mutex::default(), accepted_server }
    }

    pub(crate) fn prepared(&self, id: &BranchId, receipt: Receipt) {
        id.add_receipt(&receipt.to_string());
        let has_reached_server = id.is_shared();
        self.retained().insert(id.to_string(), Retained::new(id, vec![receipt], has_reached_server));
    }

    /// Records that we are trying to commit branch `id`, and returns the evidence with which to check for its
    /// loss. If we don't know the branch, for example after a restart, uses the receipts that the coordinator
    /// has stored.
    pub(crate) fn begin_commit(&self, id: &BranchId) -> Option<Arc<Evidence>> {
        let reload = || {
            let has_reached_server = true;
            Retained::new(id, id.receipts().filter_map(Receipt::parse).collect(), has_reached_server)
        };
        let mut retained = self.retained();
        let branch = retained.entry(id.to_string()).or_insert_with(reload);
        branch.is_committing = true;
        branch.last_call = Instant::now();
        branch.evidence.clone()
    }

    /// Commits the branch `name`. Returns false if an earlier attempt had already committed it, and an error
    /// if it is missing and we cannot show that it committed.
    pub(crate) async fn commit(
        &self,
        session: &Session,
        name: &str,
        evidence: &Evidence,
    ) -> Result<bool, Error> {
        let receipt = self.receipt_at(session, name, evidence)?;
        let is_first = !evidence.has_reached_server.swap(true, Ordering::SeqCst);
        // A standby rejects this statement with an error. So we never examine the receipt at a standby, where
        // the branch may be missing merely because of replication lag.
        if end(session, name, Outcome::Commit).await? {
            return Ok(true);
        }
        let is_lost = is_first || evidence.is_lost.load(Ordering::SeqCst);
        let finding = match receipt {
            Some(receipt) if !is_lost => receipt.examine(&session.client).await?,
            _ => Finding::Lost,
        };
        match finding {
            Finding::Committed => Ok(false),
            Finding::Unproven => Err(Error::Unproven(name.to_owned())),
            Finding::Lost => {
                evidence.is_lost.store(true, Ordering::SeqCst);
                Err(Error::Vanished(name.to_owned()))
            }
        }
    }

    /// Fails if we are still trying to commit a branch that was prepared at a different server from the one
    /// that `session` has reached, unless the operator has accepted that server.
    pub(crate) fn check_server(&self, session: &Session) -> Result<(), Error> {
        for (name, branch) in self.retained().iter() {
            let is_due = branch.is_committing && branch.last_call.elapsed() < DUE_LIFETIME;
            if is_due && let Some(evidence) = &branch.evidence {
                self.receipt_at(session, name, evidence)?;
            }
        }
        Ok(())
    }

    /// The branch's receipt from the server that `session` is connected to. If the branch was prepared
    /// elsewhere, this fails, or returns `None` if the operator has accepted this server as a replacement.
    fn receipt_at<'a>(
        &self,
        session: &Session,
        name: &str,
        evidence: &'a Evidence,
    ) -> Result<Option<&'a Receipt>, Error> {
        let receipt = evidence.receipts.iter().find(|receipt| receipt.server == session.server);
        if receipt.is_some() || self.accepted_server.as_ref() == Some(&session.server) {
            return Ok(receipt);
        }
        // Don't put this session back into the pool, because a new connection may reach the right server.
        session.set_reusable(false);
        let expected: Vec<&str> = evidence.receipts.iter().map(|receipt| receipt.server.as_str()).collect();
        Err(Error::OtherServer {
            branch: name.to_owned(),
            expected: expected.join(" and "),
            found: session.server.clone(),
        })
    }

    /// Drops the evidence for branch `name`, because it is being aborted or an operator is resolving it by
    /// hand. If its commit is being retried, keep an empty entry, or `begin_commit` would reload the receipt
    /// and go on reporting the branch as lost.
    pub(crate) fn resolve(&self, name: &str) {
        let mut retained = self.retained();
        match retained.get_mut(name) {
            Some(branch) if branch.is_committing => branch.evidence = None,
            _ => drop(retained.remove(name)),
        }
    }

    pub(crate) fn committed(&self, name: &str) {
        self.retained().remove(name);
    }

    /// Whether we know of no branch that still needs a commit or rollback.
    pub(crate) fn is_empty(&self) -> bool {
        self.retained().is_empty()
    }

    pub(crate) fn expire(&self) {
        self.retained().retain(|_, branch| !branch.is_shared || branch.last_call.elapsed() < SHARED_LIFETIME);
    }

    fn retained(&self) -> MutexGuard<'_, BTreeMap<String, Retained>> {
        self.retained.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Commits or rolls back the prepared transaction `name`. Returns false if there is no such transaction.
///
/// If an earlier attempt is still waiting for the standby, the server reports that the transaction is busy,
/// and we return that as an error.
pub(crate) async fn end(session: &Session, name: &str, outcome: Outcome) -> Result<bool, Error> {
    let verb = if outcome == Outcome::Commit { "COMMIT" } else { "ROLLBACK" };
    let statement = format!("{verb} PREPARED {}", literal(name));
    let mut result = session.execute_durably(&statement).await;
    if result.as_ref().is_err_and(|error| error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE)) {
        // Only the owner of a prepared transaction may finish it, and this one belongs to another role. For
        // example, an earlier release may have prepared it after `SET LOCAL ROLE`. Switch to that role and
        // try again, which works only if our user is a member of it.
        session.set_reusable(false);
        let assume = "SELECT set_config('role', owner, false) FROM pg_prepared_xacts WHERE gid = $1";
        session.client.execute(assume, &[&name]).await?;
        result = session.execute_durably(&statement).await;
    }
    match result {
        Err(error) if error.code() == Some(&SqlState::UNDEFINED_OBJECT) => Ok(false),
        result => Ok(result.map(|()| true)?),
    }
}
