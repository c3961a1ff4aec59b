//! Rereads a node's files, so that a renewed certificate needs no restart, and reports their problems.

use core::panic::AssertUnwindSafe;
use core::time::Duration;
use std::io;
use std::sync::{Arc, Mutex};

use super::credentials::{Credentials, Files};
use super::{Tls, TlsError, TlsMode, name};
use crate::driver::network::link_error::{LinkError, LinkErrorKind, OnLinkError};
use crate::driver::runtime::metrics::Counters;
use crate::driver::runtime::monitor::{Monitor, block_for};
use crate::driver::runtime::{Stopwatch, lock, spawn_thread};
use crate::id::NodeId;

/// How often we reread the certificate files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// How often we repeat the report of a persistent problem with the certificate files.
const REMINDER_INTERVAL: Duration = Duration::from_secs(3600);

/// The PEM files of a node, and their last valid version.
pub(super) struct Renewal {
    pub(super) files: Files,
    /// The credentials in use. Asserting unwind safety is sound because they are only ever replaced as a
    /// whole.
    current: AssertUnwindSafe<Mutex<Arc<Credentials>>>,
}

impl Renewal {
    pub(super) fn new(files: Files) -> Result<Self, TlsError> {
        let current = Arc::new(Credentials::new(&files, files.read()?)?);
        Ok(Self { files, current: AssertUnwindSafe(Mutex::new(current)) })
    }

    pub(super) fn reload(&self) -> Result<(), TlsError> {
        // Read the files without holding the lock on `current`, so that a slow disk does not stall
        // handshakes.
        let (contents, old) = (self.files.read()?, self.credentials());
        if old.contents.as_ref() == Some(&contents) {
            return Ok(());
        }
        let new = Credentials::new(&self.files, contents)?;
        if new.identity != old.identity {
            return Err(TlsError::new(&self.files.certificate, name::mismatch(new.identity, old.identity)));
        }
        let mut current = lock(&self.current);
        *current = Arc::new(new.succeed(&current));
        event!(info, "reloaded {}", self.files.certificate.display());
        Ok(())
    }

    pub(super) fn credentials(&self) -> Arc<Credentials> {
        Arc::clone(&lock(&self.current))
    }
}

impl Tls {
    /// Starts a thread that reloads the files, and reports their problems. It ends once the network `is_closed`.
    pub(in crate::driver) fn watch(
        self,
        me: NodeId,
        on_error: OnLinkError,
        counters: Arc<Counters>,
        is_closed: Arc<Monitor<bool>>,
    ) -> io::Result<()> {
        let name = format!("{me}-tls");
        spawn_thread(name, move || {
            let mut previous = Vec::new();
            let mut reported = Vec::<(LinkError, Stopwatch)>::new();
            while block_for(RELOAD_INTERVAL, is_closed.until(|is_closed| is_closed.then_some(()))).is_none() {
                let problems = self.reload_and_check(&counters);
                reported
                    .retain(|(problem, at)| problems.contains(problem) && at.elapsed() < REMINDER_INTERVAL);
                // Report a problem only if the previous check saw it too. A renewal writes the certificate
                // and the key one after the other, so we may briefly see a mismatched pair.
                for problem in problems.iter().filter(|problem| previous.contains(*problem)) {
                    if reported.iter().all(|(known, _)| known != problem) {
                        reported.push((problem.clone(), Stopwatch::start()));
                        on_error.report(problem.clone());
                    }
                }
                previous = problems;
            }
        })
    }

    fn reload_and_check(&self, counters: &Counters) -> Vec<LinkError> {
        let refusal = self.reload().err();
        if refusal.is_some() {
            counters.tls_reloads_failed.increment();
        }
        let invalid = refusal.map(|error| {
            LinkError::new(
                LinkErrorKind::Reload,
                None,
                format!("{error}; the last valid files remain in use, and their authorities stay trusted"),
            )
        });
        let expiring = self.renewal().and_then(|renewal| {
            let warning = renewal.credentials().expiry_warning()?;
            let text = format!("{} {warning}", renewal.files.certificate.display());
            Some(LinkError::new(LinkErrorKind::Expiring, None, text))
        });
        // A running cluster has no other way to switch to TLS, so these modes may start anywhere. But an operator
        // could forget the last round.
        let open = (self.mode != TlsMode::Require).then(|| {
            let text = format!(
                "the TLS mode `{}` accepts plain text, so any host that reaches this node's port can act as a member: \
                 finish the switch to the mode `require`",
                self.mode
            );
            LinkError::new(LinkErrorKind::PlainText, None, text)
        });
        [invalid, expiring, open].into_iter().flatten().collect()
    }
}
