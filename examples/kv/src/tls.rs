//! TLS between clients and a node. Only the node has a certificate; clients prove themselves with the password.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::print_error;

/// The first byte of the reply to a client that does not speak TLS.
pub(crate) const ALERT: u8 = 21;

/// The certificate and the key of a node.
pub(crate) struct Certificate {
    files: [PathBuf; 2],
    modified: [Option<SystemTime>; 2],
    acceptor: TlsAcceptor,
}

impl Certificate {
    pub(crate) fn load(certificate: &Path, key: &Path) -> Result<Self, String> {
        let files = [certificate, key].map(Path::to_owned);
        Ok(Self { modified: modified(&files), acceptor: acceptor(&files)?, files })
    }

    /// The acceptor for a new connection. Reads the files again if they have changed.
    pub(crate) fn acceptor(&mut self) -> TlsAcceptor {
        let modified = modified(&self.files);
        if std::mem::replace(&mut self.modified, modified) != modified {
            match acceptor(&self.files) {
                Ok(acceptor) => self.acceptor = acceptor,
                Err(error) => print_error(&format!("{error}; the previous certificate remains in use")),
            }
        }
        self.acceptor.clone()
    }
}

/// The configuration of a client that trusts the authorities in this file.
pub(crate) fn trusting(file: &Path) -> Result<Arc<ClientConfig>, String> {
    let mut roots = RootCertStore::empty();
    for authority in certificates("--client-ca", file)? {
        roots.add(authority).map_err(|error| format!("--client-ca {}: {error}", file.display()))?;
    }
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    Ok(Arc::new(
        builder.map_err(|error| error.to_string())?.with_root_certificates(roots).with_no_client_auth(),
    ))
}

fn acceptor([certificate, key]: &[PathBuf; 2]) -> Result<TlsAcceptor, String> {
    let chain = certificates("--client-cert", certificate)?;
    let option = format!("--client-key {}", key.display());
    let key = PrivateKeyDer::from_pem_file(key)
        .map_err(|error| format!("{option}: {error}; name a PEM file with a private key"))?;
    let builder = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let config = builder.and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key));
    let config = config.map_err(|error| format!("{option}: {error}; name the key of --client-cert"))?;
    Ok(Arc::new(config).into())
}

#[allow(deprecated, reason = "ring lacks post-quantum key exchange, but it is small and simple to build")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

fn certificates(option: &str, file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let error = match CertificateDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>) {
        Ok(found) if !found.is_empty() => return Ok(found),
        Ok(_) => "no certificate".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(format!("{option} {}: {error}; name a PEM file with certificates", file.display()))
}

fn modified(files: &[PathBuf; 2]) -> [Option<SystemTime>; 2] {
    files.each_ref().map(|file| fs::metadata(file).and_then(|metadata| metadata.modified()).ok())
}
