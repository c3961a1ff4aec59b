//! Mutual TLS between nodes: TLS 1.3 by rustls, on either runtime.
//!
//! A certificate names one node of one cluster. The node that connects compares that name with the peer that it wants. The node that
//! accepts compares it with the sender of each frame, before the frame has any effect. Host names and IP addresses play no part, so
//! nodes can move.

// | file | job |
// |---|---|
// | `credentials` | checks the certificates, and configures rustls |
// | `pem`, `renewal` | read the PEM files, and follow their changes |
// | `secret` | derives the certificates from a shared secret |
// | `client_key` | the key of a client that is not a member |
// | `name` | the name in a certificate |
// | `handshake` | both sides of a handshake, and the reports of their failures |
// | `session` | encrypts and decrypts the bytes of one connection |

mod client_key;
mod credentials;
mod handshake;
mod name;
mod pem;
mod renewal;
mod secret;
mod session;

use core::fmt;
use core::panic::AssertUnwindSafe;
use core::str::FromStr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use crate::config::ConfigError;
use crate::driver::runtime::{lock, read_file};
use crate::durable::Identity;
use crate::id::{ClusterId, NodeId};
use crate::internal::require;
use credentials::{Credentials, Files};
use renewal::Renewal;
use secret::Secrets;

pub(in crate::driver) use client_key::ClientKey;
pub(in crate::driver) use handshake::Handshaker;
pub(super) use handshake::Opening;
pub use pem::PemFile;
pub(super) use session::Session;

/// The credentials of a node, for [`Options::tls`](crate::driver::Options::tls): a secret that all nodes share, or
/// certificates of your own authority. Clones share them.
///
/// ```no_run
/// # use quorate::driver::{Options, Tls, TlsError};
/// # fn secure(options: &mut Options) -> Result<(), TlsError> {
/// options.tls = Some(Tls::from_secret_file("cluster.secret")?);
/// // or
/// options.tls = Some(Tls::from_pem_files("ca.pem", "node-2.pem", "node-2.key")?);
/// # Ok(()) }
/// ```
///
/// The rest of this page is about [`from_pem_files`](Self::from_pem_files).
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
    source: Source,
    /// The error of the latest reload.
    refusal: Arc<Mutex<Option<TlsError>>>,
    mode: TlsMode,
}

#[derive(Clone)]
enum Source {
    Files(Arc<Renewal>),
    Secret(Arc<Secrets>),
}

impl Tls {
    /// Reads a secret that all nodes of the cluster share. Each node derives the cluster's certificate authority
    /// from it, and issues its own certificate when it starts. Nothing expires.
    ///
    /// The file has a line of 64 random hexadecimal digits, as `openssl rand -hex 32` prints. A program that
    /// knows it can act as any node, so give each cluster its own.
    ///
    /// A change of the file takes effect at the next start. To replace the secret, the file may have a second line: the node proves itself with
    /// the first secret, and admits peers with either. Restart all nodes with the new secret as the second line,
    /// then with the lines swapped, and then with the new secret alone.
    ///
    /// # Errors
    /// The file is unreadable, or does not hold one or two such lines.
    pub fn from_secret_file(path: impl AsRef<Path>) -> Result<Self, TlsError> {
        let secrets = Secrets::read(&absolute(path.as_ref()))?;
        Ok(Self::new(Source::Secret(Arc::new(secrets))))
    }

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
        let [authorities, certificate, key] =
            [authorities.as_ref(), certificate.as_ref(), key.as_ref()].map(absolute);
        let renewal = Renewal::new(Files { authorities, certificate, key })?;
        Ok(Self::new(Source::Files(Arc::new(renewal))))
    }

    fn new(source: Source) -> Self {
        Self { source, refusal: Arc::default(), mode: TlsMode::Require }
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

    /// Issues a key for the clients of a service that are not members, as the content of a PEM file. Store it where only
    /// they can read it. It never expires, and nodes accept it for as long as they accept the first secret of this file.
    ///
    /// # Errors
    /// These credentials are certificates of your own authority, so only that can issue the key.
    pub fn client_key(&self, cluster: ClusterId) -> Result<String, TlsError> {
        match &self.source {
            Source::Secret(secrets) => secrets.client_key(cluster).map_err(|error| {
                TlsError::new(
                    &secrets.path,
                    format!("cannot issue a key ({error}): check the source of randomness"),
                )
            }),
            Source::Files(renewal) => {
                let problem = format!("is no secret: let your authority issue {}", name::of_client(cluster));
                Err(TlsError::new(&renewal.files.authorities, problem))
            }
        }
    }

    /// Reads the files now. A running node does this by itself.
    ///
    /// # Errors
    /// As [`from_pem_files`](Self::from_pem_files), or the new certificate names another node. The last valid files remain in use.
    /// A secret file that has changed is an error too, because a new secret needs a restart.
    pub fn reload(&self) -> Result<(), TlsError> {
        let outcome = match &self.source {
            Source::Files(renewal) => renewal.reload(),
            Source::Secret(secrets) => secrets.require_unchanged(),
        };
        *lock(&self.refusal) = outcome.clone().err();
        outcome
    }

    fn renewal(&self) -> Option<&Arc<Renewal>> {
        match &self.source {
            Source::Files(renewal) => Some(renewal),
            Source::Secret(_) => None,
        }
    }

    /// When the certificate chain in use expires, as the Unix time of its last valid second.
    pub(in crate::driver) fn expiry(&self) -> Option<u64> {
        self.renewal()?.credentials().validity.map(|validity| validity.chain_end)
    }

    /// Whether the chain in use has expired.
    pub(in crate::driver) fn has_expired(&self) -> bool {
        self.expiry().is_some_and(|end| end < credentials::wall_time().as_secs())
    }

    /// The error message if the last reload failed, in which case we are still using older certificates.
    pub(in crate::driver) fn refusal(&self) -> Option<String> {
        lock(&self.refusal).as_ref().map(TlsError::to_string)
    }

    #[cfg(any(feature = "commit", feature = "crdt", feature = "leaderless"))]
    pub(super) fn fingerprints(&self, cluster: ClusterId) -> Vec<String> {
        match &self.source {
            Source::Files(_) => Vec::new(),
            Source::Secret(secrets) => secrets.fingerprints(cluster),
        }
    }

    /// The credentials of the node `own`. Fails if the certificate file belongs to another node.
    fn keyring(&self, own: Identity) -> Result<Keyring, ConfigError> {
        match &self.source {
            Source::Files(renewal) => {
                let (found, file) = (renewal.credentials().identity, renewal.files.certificate.display());
                require!(
                    found == own,
                    "tls",
                    "has the certificate {file}, which {}",
                    name::mismatch(found, own)
                );
                Ok(Keyring::Files(Arc::clone(renewal)))
            }
            Source::Secret(secret) => {
                let credentials = secret.credentials(own).map_err(|error| ConfigError {
                    field: "tls",
                    problem: format!(
                        "cannot issue a certificate ({error}): check the system's source of randomness"
                    ),
                })?;
                Ok(Keyring::Derived(Arc::new(AssertUnwindSafe(Arc::new(credentials)))))
            }
        }
    }
}

/// Where a running node gets the credentials for each new connection.
#[derive(Clone)]
enum Keyring {
    Files(Arc<Renewal>),
    /// Derived from a secret at the start. Asserting unwind safety is sound because they never change.
    Derived(Arc<AssertUnwindSafe<Arc<Credentials>>>),
}

impl Keyring {
    fn credentials(&self) -> Arc<Credentials> {
        match self {
            Self::Files(renewal) => renewal.credentials(),
            Self::Derived(credentials) => Arc::clone(&credentials.0),
        }
    }
}

/// Makes `path` absolute, so that reloads still find the file if the process changes its working directory.
fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// Reads a file, and strips the byte order marks and the indentation that editors and templates sometimes add.
fn read_lines(path: &Path) -> Result<Vec<String>, TlsError> {
    let bytes = read_file(path).map_err(|error| {
        // A script may pass the content of a file where its name belongs. The error must not repeat that.
        let name = path.to_string_lossy();
        let last = path.file_name().unwrap_or_default().to_string_lossy();
        // Kubernetes shows a PEM file in base64, where it begins with the second of these.
        let is_key = ["PRIVATE KEY", "LS0tLS1CRUdJTi"].iter().any(|mark| name.contains(mark));
        if is_key || secret::contains_secret(&last) {
            let problem = "looks like a key or a secret: put that into a file, and give the file's name";
            return TlsError::new(Path::new("the file name"), problem);
        }
        TlsError::new(path, format!("cannot be read ({error}): check the path and its permissions"))
    })?;
    let text = String::from_utf8_lossy(&bytes);
    Ok(text.lines().map(|line| line.trim_start_matches('\u{feff}').trim().to_owned()).collect())
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Tls");
        match &self.source {
            Source::Files(renewal) => fields.field("files", &renewal.files),
            Source::Secret(secrets) => fields.field("secret_file", &secrets.path),
        };
        fields.field("mode", &self.mode).finish_non_exhaustive()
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
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[error("{} {problem}", path.display())]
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
