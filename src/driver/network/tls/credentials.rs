//! Builds a node's TLS configuration, and verifies its certificate in the same way as its peers will. A mistake
//! is then reported on the misconfigured node, with the name of the file, instead of as a failed handshake
//! elsewhere.

use core::time::Duration;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{CertificateError, ClientConfig, Error, RootCertStore, ServerConfig};

use super::{PemFile, TlsError, name};
use crate::driver::runtime::Runtime;
use crate::durable::Identity;

const HOUR_SECONDS: u64 = 3600;
const DAY_SECONDS: u64 = 24 * HOUR_SECONDS;
/// We start warning about a certificate at most this long before it expires.
const WARNING_SECONDS_MAX: u64 = 30 * DAY_SECONDS;

#[derive(Debug)]
pub(super) struct Files {
    pub(super) authorities: PathBuf,
    pub(super) certificate: PathBuf,
    pub(super) key: PathBuf,
}

/// The contents of the [`Files`], in their order.
pub(super) type Contents = [PemFile; 3];

impl Files {
    pub(super) fn read(&self) -> Result<Contents, TlsError> {
        Ok([PemFile::read(&self.authorities)?, PemFile::read(&self.certificate)?, PemFile::read(&self.key)?])
    }
}

/// The time for checking certificates. It ignores a paused tokio clock, because certificates expire in real
/// time.
pub(super) fn wall_time() -> UnixTime {
    UnixTime::since_unix_epoch(Runtime::Threads.wall_time())
}

/// The TLS configuration built from one valid version of the PEM files, or from a secret.
pub(super) struct Credentials {
    /// `None` if the credentials are derived from a secret.
    pub(super) contents: Option<Contents>,
    pub(super) identity: Identity,
    pub(super) client: Arc<ClientConfig>,
    pub(super) server: Arc<ServerConfig>,
    /// Shared with every session that uses these credentials. It is cleared when a reload removes one of the
    /// `authorities`, which makes those sessions fail, so that their peers are verified again.
    pub(super) is_trusted: Arc<AtomicBool>,
    authorities: Vec<CertificateDer<'static>>,
    pub(super) validity: Option<Validity>,
}

/// The validity period of our certificate chain, in seconds of Unix time.
#[derive(Clone, Copy)]
pub(super) struct Validity {
    /// The first and the last second of the node's own certificate.
    first: u64,
    last: u64,
    /// The last second in which the whole chain is valid. It is before `last` if an intermediate certificate
    /// expires first.
    pub(super) chain_end: u64,
}

impl Credentials {
    pub(super) fn new(files: &Files, contents: Contents) -> Result<Self, TlsError> {
        let authorities = contents[0].certificates()?;
        let chain = contents[1].certificates()?;
        let key = contents[2].private_key()?;
        let verifiers = Verifiers::new(&authorities).map_err(|error| {
            TlsError::new(
                &files.authorities,
                format!("holds an invalid certificate ({error}): copy the file again"),
            )
        })?;
        let identity =
            verifiers.check(&chain).map_err(|problem| TlsError::new(&files.certificate, problem))?;
        let validity = verifiers.validity(&chain);
        let (client, server) = verifiers.configure(chain, key).map_err(|error| {
            let problem = match error {
                Error::InconsistentKeys(_) => {
                    format!(
                        "is not the key of {}: use the key that it was issued for",
                        files.certificate.display()
                    )
                }
                _ => format!(
                    "is not usable ({error}): use P-256, P-384, Ed25519, or RSA with 2048 to 4096 bits. A curve must be \
                     named: convert explicit parameters with `openssl ec -param_enc named_curve`"
                ),
            };
            TlsError::new(&files.key, problem)
        })?;
        let (client, server, is_trusted) =
            (Arc::new(client), Arc::new(server), Arc::new(AtomicBool::new(true)));
        Ok(Self { contents: Some(contents), identity, client, server, is_trusted, authorities, validity })
    }

    /// The credentials for a certificate that we have just issued ourselves, and that never expires.
    pub(super) fn derived(
        identity: Identity,
        authorities: Vec<CertificateDer<'static>>,
        certificate: CertificateDer<'static>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Self, Box<dyn core::error::Error>> {
        let (client, server) = Verifiers::new(&authorities)?.configure(vec![certificate], key)?;
        Ok(Self {
            contents: None,
            identity,
            client: Arc::new(client),
            server: Arc::new(server),
            is_trusted: Arc::new(AtomicBool::new(true)),
            authorities,
            validity: None,
        })
    }

    /// Prepares these credentials to replace `old`. If they still trust all of the old authorities, existing
    /// connections stay open. Otherwise those connections are made to fail.
    pub(super) fn succeed(mut self, old: &Self) -> Self {
        if old.authorities.iter().all(|authority| self.authorities.contains(authority)) {
            self.is_trusted = Arc::clone(&old.is_trusted);
        } else {
            old.is_trusted.store(false, Ordering::Relaxed);
        }
        self
    }

    /// A warning if the certificate has expired or will soon. The text is meant to follow the file name, as
    /// in "expires in 3 d: renew it".
    pub(super) fn expiry_warning(&self) -> Option<String> {
        let Validity { first, last, chain_end } = self.validity?;
        let which = if chain_end < last { "has an intermediate authority that " } else { "" };
        let Some(left) = chain_end.checked_sub(wall_time().as_secs()) else {
            return Some(format!("{which}has expired, so new connections fail: renew it"));
        };
        let is_soon = left <= (last.saturating_sub(first) / 10).min(WARNING_SECONDS_MAX);
        is_soon.then(|| format!("{which}expires in {}: renew it", roughly(left)))
    }
}

/// The checks of certificates for both sides of a connection.
pub(super) struct Verifiers {
    pub(super) of_servers: Arc<WebPkiServerVerifier>,
    pub(super) of_clients: Arc<dyn ClientCertVerifier>,
}

impl Verifiers {
    pub(super) fn new(authorities: &[CertificateDer<'static>]) -> Result<Self, Box<dyn core::error::Error>> {
        let mut roots = RootCertStore::empty();
        authorities.iter().try_for_each(|authority| roots.add(authority.clone()))?;
        let roots = Arc::new(roots);
        Ok(Self {
            of_servers: WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), provider())
                .build()?,
            of_clients: WebPkiClientVerifier::builder_with_provider(roots, provider()).build()?,
        })
    }

    /// Verifies `chain` for use as both client and server, and returns the node that it names. The error text
    /// is meant to follow the file name.
    fn check(&self, chain: &[CertificateDer<'_>]) -> Result<Identity, String> {
        let (own, intermediates) = chain.split_first().ok_or("is empty")?;
        let now = wall_time();
        let refused = |error| explain(&error);
        self.of_clients.verify_client_cert(own, intermediates, now).map_err(refused)?;
        let identity = name::identity_in(own)?;
        let name = ServerName::try_from(name::of(identity)).map_err(|error| error.to_string())?;
        self.of_servers.verify_server_cert(own, intermediates, &name, &[], now).map_err(refused)?;
        Ok(identity)
    }

    /// Finds the validity period of `chain`. The verifier exposes certificate dates only in its errors, so we
    /// verify at the earliest and the latest possible time, and read the dates from the errors.
    fn validity(&self, chain: &[CertificateDer<'_>]) -> Option<Validity> {
        let (own, intermediates) = chain.split_first()?;
        let bound = |seconds| {
            let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            match self.of_clients.verify_client_cert(own, intermediates, time) {
                Err(Error::InvalidCertificate(
                    CertificateError::NotValidYetContext { not_before: bound, .. }
                    | CertificateError::ExpiredContext { not_after: bound, .. },
                )) => Some(bound.as_secs()),
                _ => None,
            }
        };
        let last = bound(u64::MAX)?;
        // An intermediate certificate may expire before ours. If so, verifying at our expiry time fails with
        // that earlier date. Repeat until we have found the earliest one.
        let ends = core::iter::successors(Some(last), |end| bound(*end).filter(|earlier| earlier < end));
        Some(Validity { first: bound(0).unwrap_or(0), last, chain_end: ends.last()? })
    }

    fn configure(
        self,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<(ClientConfig, ServerConfig), Error> {
        let versions = [&rustls::version::TLS13];
        let mut client = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&versions)?
            .with_webpki_verifier(self.of_servers)
            .with_client_auth_cert(chain.clone(), key.clone_key())?;
        let mut server = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&versions)?
            .with_client_cert_verifier(self.of_clients)
            .with_single_cert(chain, key)?;
        // Disable session resumption, because a resumed session would skip the verification of the peer's
        // certificate.
        client.resumption = Resumption::disabled();
        (server.session_storage, server.send_tls13_tickets) = (Arc::new(NoServerSessionStorage {}), 0);
        Ok((client, server))
    }
}

/// The crypto provider, which is always ring. We do not use rustls's process-wide default, because the
/// application may have installed a different one, or none.
#[allow(deprecated, reason = "ring lacks post-quantum key exchange, as SECURITY.md says")]
pub(super) fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Explains why a certificate was rejected. The text is meant to follow a subject, such as the file name or
/// "its certificate".
pub(super) fn explain(error: &Error) -> String {
    use CertificateError as Reason;
    let between = |early: &UnixTime, late: &UnixTime| roughly(late.as_secs().saturating_sub(early.as_secs()));
    match error {
        Error::InvalidCertificate(Reason::ExpiredContext { time, not_after }) => {
            format!("expired {} ago: renew it, or correct the clock", between(not_after, time))
        }
        Error::InvalidCertificate(Reason::NotValidYetContext { time, not_before }) => {
            format!("becomes valid in {}: wait, or correct the clock", between(time, not_before))
        }
        Error::InvalidCertificate(Reason::UnknownIssuer | Reason::BadSignature) => {
            "is not signed by a trusted authority: add its authority to the file of authorities, or append the \
             intermediate certificates to it"
                .to_owned()
        }
        Error::InvalidCertificate(Reason::InvalidPurpose | Reason::InvalidPurposeContext { .. }) => {
            "is not valid for servers and clients: issue it with the extended key usages serverAuth and clientAuth".to_owned()
        }
        Error::InvalidCertificate(
            Reason::UnsupportedSignatureAlgorithmContext { .. }
            | Reason::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => "is signed with an unsupported algorithm: use an authority with RSA, with Ed25519, or with P-256 or P-384 \
              and SHA-256 or SHA-384"
            .to_owned(),
        Error::InvalidCertificate(Reason::Other(other))
            if other.0.downcast_ref() == Some(&webpki::Error::NameConstraintViolation) =>
        {
            "has a name that its authority must not issue: use an authority whose name constraints permit quorate.internal"
                .to_owned()
        }
        _ => format!(
            "is not valid for a node ({error}): begin the file with the node's own certificate, of X.509 version 3 and no authority's"
        ),
    }
}

fn roughly(seconds: u64) -> String {
    match seconds {
        ..HOUR_SECONDS => "less than an hour".to_owned(),
        HOUR_SECONDS..DAY_SECONDS => format!("{} h", seconds / HOUR_SECONDS),
        _ => format!("{} d", seconds / DAY_SECONDS),
    }
}
