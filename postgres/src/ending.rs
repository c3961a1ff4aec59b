//! Commits and rolls back prepared transactions, and detects those that are lost.
//!
//! **The identity of a server only refuses.** A commit fails at another server than that of its receipt, and so does other work
//! while that commit is due. An equal identity proves nothing, because physical copies share it: there the [receipt](crate::receipt) decides.
//!
//! **A branch that is missing at the first attempt is lost.** A refused connection is no attempt. A reloaded receipt counts as attempted
//! before. So does that of a branch which the replicas of a coordinator share, because another replica may have committed it.
//!
//! An abort needs no evidence. If it reaches another server, the scan aborts the branch once the right one is back.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate::driver::transactions::{BranchId, Outcome};
use tokio_postgres::error::SqlState;

use crate::Error;
use crate::receipt::{Finding, Receipt};
use crate::session::{Session, literal};

/// How long a shared branch is retained without an attempt to commit. Another replica may end it, and this process never learns that.
const SHARED_LIFETIME: Duration = Duration::from_secs(3600);
/// How long a commit counts as due after an attempt. A coordinator that still needs it repeats it far sooner.
const DUE_LIFETIME: Duration = Duration::from_secs(60);

/// The branches that this process has prepared or tried to commit, until they have ended.
pub(crate) struct Branches {
    retained: Mutex<BTreeMap<String, Retained>>,
    accepted_server: Option<String>,
}

struct Retained {
    /// `None` for a branch without a receipt, and for one that an operator has resolved.
    evidence: Option<Arc<Evidence>>,
    is_shared: bool,
    is_committing: bool,
    last_call: Instant,
}

pub(crate) struct Evidence {
    /// Several, if one resource has prepared the branch at several servers. Never empty.
    receipts: Vec<Receipt>,
    has_reached_server: AtomicBool,
    /// Once set, it remains set: later transactions can erase the evidence.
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

    /// The evidence for an attempt to commit.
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

    /// Commits the branch `name`. The result is false if an earlier attempt has committed it.
    pub(crate) async fn commit(
        &self,
        session: &Session,
        name: &str,
        evidence: &Evidence,
    ) -> Result<bool, Error> {
        let receipt = self.receipt_at(session, name, evidence)?;
        let is_first = !evidence.has_reached_server.swap(true, Ordering::SeqCst);
        // This fails at a standby, which may only lag.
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

    /// Refuses the server of `session` while a commit is due at another one.
    pub(crate) fn check_server(&self, session: &Session) -> Result<(), Error> {
        for (name, branch) in self.retained().iter() {
            let is_due = branch.is_committing && branch.last_call.elapsed() < DUE_LIFETIME;
            if is_due && let Some(evidence) = &branch.evidence {
                self.receipt_at(session, name, evidence)?;
            }
        }
        Ok(())
    }

    /// The receipt of the server of `session`. `None` at another server that the operator has accepted.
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
        // The next connection may reach the right server.
        session.set_reusable(false);
        let expected: Vec<&str> = evidence.receipts.iter().map(|receipt| receipt.server.as_str()).collect();
        Err(Error::OtherServer {
            branch: name.to_owned(),
            expected: expected.join(" and "),
            found: session.server.clone(),
        })
    }

    /// An operator ends the branch. A commit that is being repeated must not reload its receipt.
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

    pub(crate) fn expire(&self) {
        self.retained().retain(|_, branch| !branch.is_shared || branch.last_call.elapsed() < SHARED_LIFETIME);
    }

    fn retained(&self) -> MutexGuard<'_, BTreeMap<String, Retained>> {
        self.retained.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Commits or rolls back the prepared transaction `name`. The result is false if there is none.
///
/// While an earlier attempt still waits for the standby, the server answers that the transaction is busy, which is an error.
pub(crate) async fn end(session: &Session, name: &str, outcome: Outcome) -> Result<bool, Error> {
    let client = &session.client;
    let verb = if outcome == Outcome::Commit { "COMMIT" } else { "ROLLBACK" };
    let statement = format!("{verb} PREPARED {}", literal(name));
    let mut result = client.batch_execute(&statement).await;
    if result.as_ref().is_err_and(|error| error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE)) {
        // Another role owns the transaction, for example one that an earlier release prepared after `SET LOCAL ROLE`.
        // The server lets this user assume that role only as a member of it.
        session.set_reusable(false);
        let assume = "SELECT set_config('role', owner, false) FROM pg_prepared_xacts WHERE gid = $1";
        client.execute(assume, &[&name]).await?;
        result = client.batch_execute(&statement).await;
    }
    match result {
        Err(error) if error.code() == Some(&SqlState::UNDEFINED_OBJECT) => Ok(false),
        result => Ok(result.map(|()| true)?),
    }
}
