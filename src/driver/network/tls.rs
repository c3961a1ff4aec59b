//! Mutual TLS between nodes: TLS 1.3 by rustls, on either runtime.
//!
//! A certificate names one node of one cluster. The node that connects compares that name with the peer that it wants. The node that
//! accepts compares it with the sender of each frame, before the frame has any effect. Host names and IP addresses play no part, so
//! nodes can move.

// | file | job |
// |---|---|
// | `credentials` | reads and checks the PEM files |
// | `name` | the name in a certificate |
// | `handshake` | both sides of a handshake, and the reports of their failures |
// | `session` | encrypts and decrypts the bytes of one connection |

mod credentials;
mod handshake;
mod name;
mod session;

use core::fmt;
use core::panic::AssertUnwindSafe;
use core::str::FromStr;
use core::time::Duration;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use super::link_error::{LinkError, LinkErrorKind, OnLinkError};
use crate::config::ConfigError;
use crate::driver::runtime::metrics::Counters;
use crate::driver::runtime::monitor::{Monitor, block_for};
use crate::driver::runtime::{Stopwatch, lock, spawn_thread};
use crate::durable::Identity;
use crate::id::{ClusterId, NodeId};
use crate::internal::require;
use credentials::{Credentials, Files};

pub(super) use handshake::{Handshaker, Opening};
pub(super) use session::Session;

/// How often we reread the certificate files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// How often we repeat the report of a persistent problem with the certificate files.
const REMINDER_INTERVAL: Duration = Duration::from_secs(3600);

/// The certificates of a node, for [`Options::tls`](crate::driver::Options::tls). Clones share them.
///
/// ```no_run
/// # use quorate::driver::{Options, Tls, TlsError};
/// # fn secure(options: &mut Options) -> Result<(), TlsError> {
/// options.tls = Some(Tls::from_pem_files("ca.pem", "node-2.pem", "node-2.key")?);
/// # Ok(()) }
/// ```
///
/// # Certificates
/// A node's certificate has its [name](Self::certificate_name) as a DNS name among the subject alternative names, and that of no
/// other node. Wildcards do not count, and other names are ignored. It must be valid for servers and for clients. Only the given
/// authorities are trusted. Give each cluster an authority of its own: every certificate with the right name admits its holder.
///
/// # Renewal
/// A running node reads the files every second, and uses new ones for new connections. While the files are invalid, it reports that,
/// and retains the last valid ones. It also reports a certificate in the last tenth of its lifetime, at most 30 days before its end.
/// An intermediate authority that expires earlier sets that end. Open connections outlive an expiry.
///
/// **While the files are refused, the old authorities stay trusted.** [`Metrics::tls_reloads_failed`](crate::driver::Metrics) then
/// rises every second, and the health of a node with Raft has the reason.
///
/// There are no revocation lists. To replace an authority, add the new one to the file on all nodes, renew all certificates, and
/// remove the old one. When an authority is removed, the node closes its connections, so that all peers are verified again.
#[derive(Clone)]
pub struct Tls {
    files: Arc<Files>,
    /// The credentials in use. Asserting unwind safety is sound because they are only ever replaced as a
    /// whole.
    current: Arc<AssertUnwindSafe<Mutex<Arc<Credentials>>>>,
    /// The error of the latest reload.
    refusal: Arc<Mutex<Option<TlsError>>>,
    mode: TlsMode,
}

impl Tls {
    /// Reads and checks three PEM files, which may be the same file:
    /// - `authorities`: the certificates of one or more certificate authorities;
    /// - `certificate`: this node's certificate, followed by those of any intermediate authorities;
    /// - `key`: its private key without a password, as PKCS#8, SEC1 or PKCS#1. P-256, P-384, Ed25519 and RSA work.
    ///
    /// # Errors
    /// A file is unreadable, the key belongs to another certificate, or peers would refuse the certificate.
    pub fn from_pem_files(
        authorities: impl AsRef<Path>,
        certificate: impl AsRef<Path>,
        key: impl AsRef<Path>,
    ) -> Result<Self, TlsError> {
        // Make the paths absolute, so that reloads still find the files if the process changes its working
        // directory.
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let [authorities, certificate, key] =
            [authorities.as_ref(), certificate.as_ref(), key.as_ref()].map(absolute);
        Self::from_files(Files { authorities, certificate, key })
    }

    fn from_files(files: Files) -> Result<Self, TlsError> {
        let current = Arc::new(Credentials::new(&files, files.read()?)?);
        Ok(Self {
            files: Arc::new(files),
            current: Arc::new(AssertUnwindSafe(Mutex::new(current))),
            refusal: Arc::default(),
            mode: TlsMode::Require,
        })
    }

    /// Sets the step of a roll-out. The default is [`TlsMode::Require`].
    #[must_use]
    pub const fn with_mode(mut self, mode: TlsMode) -> Self {
        self.mode = mode;
        self
    }

    /// The DNS name that the certificate of a node must have: `node-2.cluster-7.quorate.internal`. It is never resolved.
    #[must_use]
    pub fn certificate_name(cluster: ClusterId, node: NodeId) -> String {
        name::of(Identity { cluster, node })
    }

    /// Reads the files now. A running node does this by itself.
    ///
    /// # Errors
    /// As [`from_pem_files`](Self::from_pem_files), or the new certificate names another node. The last valid files remain in use.
    pub fn reload(&self) -> Result<(), TlsError> {
        let outcome = self.replace_credentials();
        *lock(&self.refusal) = outcome.clone().err();
        outcome
    }

    fn replace_credentials(&self) -> Result<(), TlsError> {
        // Read the files without holding the lock on `current`, so that a slow disk does not stall
        // handshakes.
        let (contents, old) = (self.files.read()?, self.credentials());
        if contents == old.contents {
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

    fn credentials(&self) -> Arc<Credentials> {
        Arc::clone(&lock(&self.current))
    }

    /// When the certificate chain in use expires, as the Unix time of its last valid second.
    #[cfg(feature = "raft")]
    pub(in crate::driver) fn expiry(&self) -> Option<u64> {
        self.credentials().validity.map(|validity| validity.chain_end)
    }

    /// Whether the chain in use has expired.
    #[cfg(feature = "raft")]
    pub(in crate::driver) fn has_expired(&self) -> bool {
        self.expiry().is_some_and(|end| end < credentials::wall_time().as_secs())
    }

    /// The error message if the last reload failed, in which case we are still using older certificates.
    #[cfg(feature = "raft")]
    pub(in crate::driver) fn refusal(&self) -> Option<String> {
        lock(&self.refusal).as_ref().map(TlsError::to_string)
    }

    pub(in crate::driver) fn validate(&self, own: Identity) -> Result<(), ConfigError> {
        let (found, file) = (self.credentials().identity, self.files.certificate.display());
        require!(found == own, "tls", "has the certificate {file}, which {}", name::mismatch(found, own));
        Ok(())
    }

    /// Starts a thread that reloads the files, and reports their problems. It ends once the network `is_closed`.
    pub(in crate::driver) fn watch(
        self,
        on_error: OnLinkError,
        counters: Arc<Counters>,
        is_closed: Arc<Monitor<bool>>,
    ) -> io::Result<()> {
        let name = format!("{}-tls", self.credentials().identity.node);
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
        let expiring = self.credentials().expiry_warning().map(|warning| {
            LinkError::new(
                LinkErrorKind::Expiring,
                None,
                format!("{} {warning}", self.files.certificate.display()),
            )
        });
        invalid.into_iter().chain(expiring).collect()
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("files", &self.files).field("mode", &self.mode).finish_non_exhaustive()
    }
}

/// The steps that switch a running cluster to TLS. Restart all nodes with one mode before the first gets the next: only neighbouring
/// modes work together. **Only `Require` keeps strangers out.** A node never falls back from TLS to plain text.
///
/// As text: `accept`, `dial` and `require`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum TlsMode {
    /// Accepts TLS and plain text, and connects in plain text. It works with nodes that have no TLS.
    Accept,
    /// Accepts TLS and plain text, and connects with TLS.
    Dial,
    /// Uses TLS only.
    #[default]
    Require,
}

impl fmt::Display for TlsMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Accept => "accept",
            Self::Dial => "dial",
            Self::Require => "require",
        })
    }
}

impl FromStr for TlsMode {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        let found =
            [Self::Accept, Self::Dial, Self::Require].into_iter().find(|mode| mode.to_string() == text);
        found.ok_or_else(|| ConfigError {
            field: "mode",
            problem: format!("is {text:?}: use accept, dial or require"),
        })
    }
}

/// A file for [`Tls`] cannot be used. The text names the file and the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsError {
    /// The file.
    pub path: PathBuf,
    problem: String,
}

impl TlsError {
    fn new(path: &Path, problem: impl Into<String>) -> Self {
        Self { path: path.to_owned(), problem: problem.into() }
    }
}

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.path.display(), self.problem)
    }
}

impl core::error::Error for TlsError {}
