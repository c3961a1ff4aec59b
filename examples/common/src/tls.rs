//! TLS between a server and its clients. The server reads its files every second, so a renewed certificate needs no restart.
//!
//! Errors are messages for the user. They name the options `--client-cert`, `--client-key` and `--client-ca`.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::Duration;

use quorate::driver::PemFile;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig};

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The files and the protocols of a server.
#[derive(Debug)]
pub struct ServerTls {
    /// The chain that the server shows.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// If it is set, clients need a certificate from one of these authorities.
    pub authorities: Option<PathBuf>,
    /// The protocols to offer by ALPN.
    pub protocols: &'static [&'static str],
}

/// The latest usable files of a server. Dropping it ends their reloads.
pub struct Reloader(Arc<Mutex<TlsAcceptor>>);

/// One version of the files. A reload compares contents: a renewal may swap a link or preserve the time, and `chown` changes no time.
#[derive(Clone, PartialEq)]
struct Contents {
    certificate: Pem,
    key: Pem,
    authorities: Option<Pem>,
}

#[derive(Clone, PartialEq)]
struct Pem {
    option: &'static str,
    path: PathBuf,
    file: PemFile,
}

impl Reloader {
    /// Reads the files, and follows their changes on a thread. `log` gets a line for each change.
    pub fn start(server: ServerTls, log: fn(&str)) -> Result<Self, String> {
        let contents = server.read()?;
        let current = Arc::new(Mutex::new(server.acceptor(&contents)?));
        let watched = Arc::downgrade(&current);
        let builder = thread::Builder::new().name("client-tls".to_owned());
        let spawned = builder.spawn(move || server.follow(contents, &watched, log));
        spawned.map_err(|error| format!("cannot start a thread: {error}"))?;
        Ok(Self(current))
    }

    /// The acceptor for a new connection.
    #[must_use]
    pub fn acceptor(&self) -> TlsAcceptor {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// The configuration of a client that trusts the authorities in this file.
pub fn trusting(file: &Path) -> Result<Arc<ClientConfig>, String> {
    let roots = Pem::read("--client-ca", file)?.roots()?;
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()))
}

impl ServerTls {
    fn follow(&self, first: Contents, current: &Weak<Mutex<TlsAcceptor>>, log: fn(&str)) {
        let mut known = Ok(first);
        loop {
            thread::sleep(RELOAD_INTERVAL);
            let Some(current) = current.upgrade() else { return };
            let contents = self.read();
            if contents == known {
                continue;
            }
            known = contents.clone();
            match contents.and_then(|contents| self.acceptor(&contents)) {
                Ok(acceptor) => {
                    *current.lock().unwrap_or_else(PoisonError::into_inner) = acceptor;
                    log("the certificates for clients were reloaded");
                }
                // A renewal writes the certificate and its key one after the other.
                Err(error) => log(&format!("{error}. The previous files remain in use")),
            }
        }
    }

    fn read(&self) -> Result<Contents, String> {
        Ok(Contents {
            certificate: Pem::read("--client-cert", &self.certificate)?,
            key: Pem::read("--client-key", &self.key)?,
            authorities: self.authorities.as_ref().map(|path| Pem::read("--client-ca", path)).transpose()?,
        })
    }

    fn acceptor(&self, Contents { certificate, key, authorities }: &Contents) -> Result<TlsAcceptor, String> {
        let verifier = match authorities {
            Some(file) => WebPkiClientVerifier::builder_with_provider(file.roots()?.into(), provider())
                .build()
                .map_err(|error| file.unusable(error, "name a PEM file with authorities"))?,
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let chain = certificate.certificates()?;
        let private = key.private_key()?;
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain, private)
            .map_err(|error| key.unusable(error, "name the key of --client-cert"))?;
        config.alpn_protocols = self.protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        Ok(Arc::new(config).into())
    }
}

impl Pem {
    fn read(option: &'static str, path: &Path) -> Result<Self, String> {
        let file = PemFile::read(path).map_err(|error| format!("{option}: {error}"))?;
        Ok(Self { option, path: path.to_owned(), file })
    }

    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        self.file.certificates().map_err(|error| format!("{}: {error}", self.option))
    }

    fn private_key(&self) -> Result<PrivateKeyDer<'static>, String> {
        self.file.private_key().map_err(|error| format!("{}: {error}", self.option))
    }

    fn roots(&self) -> Result<RootCertStore, String> {
        let mut roots = RootCertStore::empty();
        for authority in self.certificates()? {
            roots.add(authority).map_err(|error| self.unusable(error, "name a PEM file with authorities"))?;
        }
        Ok(roots)
    }

    fn unusable(&self, error: impl Display, remedy: &str) -> String {
        format!("{} {}: {error}; {remedy}", self.option, self.path.display())
    }
}

#[allow(deprecated, reason = "ring lacks post-quantum key exchange, as SECURITY.md says")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
