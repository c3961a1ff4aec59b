//! TLS for clients. The node reads its files again when they change, so a renewed certificate needs no restart.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, thread};

use quorate_operator::Error;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};

use crate::{cannot, log};

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The acceptor with the latest usable files.
pub(crate) type CurrentTls = watch::Receiver<TlsAcceptor>;

#[derive(clap::Args)]
#[command(next_help_heading = "TLS for clients")]
pub(crate) struct ClientTls {
    /// Switches on TLS: the certificate that this node shows to clients, as PEM.
    #[arg(long, value_name = "FILE", requires = "client_key")]
    client_cert: Option<PathBuf>,
    /// The private key of that certificate.
    #[arg(long, value_name = "FILE", requires = "client_cert")]
    client_key: Option<PathBuf>,
    /// Admits only clients with a certificate from this authority.
    #[arg(long, value_name = "FILE", requires = "client_cert")]
    client_ca: Option<PathBuf>,
}

impl ClientTls {
    /// Reads the files, and follows their changes on a thread. `None` without TLS.
    pub(crate) fn start(self) -> Result<Option<CurrentTls>, Error> {
        let contents = self.contents();
        let Some(acceptor) = self.acceptor()? else { return Ok(None) };
        let (sender, current) = watch::channel(acceptor);
        let reloader = thread::Builder::new().name("client-tls".to_owned());
        reloader.spawn(move || self.reload(contents, &sender)).map_err(cannot("watch --client-cert"))?;
        Ok(Some(current))
    }

    fn reload(&self, mut known: [Option<Vec<u8>>; 3], current: &watch::Sender<TlsAcceptor>) {
        while !current.is_closed() {
            thread::sleep(RELOAD_INTERVAL);
            let contents = self.contents();
            if contents == known {
                continue;
            }
            known = contents;
            match self.acceptor() {
                Ok(Some(acceptor)) => {
                    current.send_replace(acceptor);
                    log(format_args!("the certificates for clients were reloaded"));
                }
                Ok(None) => return,
                // A renewal writes the certificate and its key one after the other.
                Err(error) => log(format_args!("{error}. The previous files remain in use")),
            }
        }
    }

    /// A change of contents is more reliable than one of times: a renewal may swap a symbolic link, or preserve the time.
    fn contents(&self) -> [Option<Vec<u8>>; 3] {
        [&self.client_cert, &self.client_key, &self.client_ca].map(|path| fs::read(path.as_ref()?).ok())
    }

    fn acceptor(&self) -> Result<Option<TlsAcceptor>, Error> {
        let (Some(certificate), Some(key)) = (&self.client_cert, &self.client_key) else { return Ok(None) };
        #[allow(deprecated, reason = "ring lacks post-quantum key exchange, as SECURITY.md says")]
        let provider = Arc::new(ring::default_provider());
        let mut verifier = WebPkiClientVerifier::no_client_auth();
        if let Some(path) = &self.client_ca {
            let mut roots = RootCertStore::empty();
            for authority in certificates("--client-ca", path)? {
                roots.add(authority).map_err(|error| unusable("--client-ca", path, &error))?;
            }
            let built =
                WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider)).build();
            verifier = built.map_err(|error| unusable("--client-ca", path, &error))?;
        }
        let private =
            PrivateKeyDer::from_pem_file(key).map_err(|error| unusable("--client-key", key, &error))?;
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_client_cert_verifier(verifier)
            .with_single_cert(certificates("--client-cert", certificate)?, private)
            .map_err(|error| unusable("--client-cert", certificate, &error))?;
        config.alpn_protocols = vec![b"h2".into(), b"http/1.1".into()];
        Ok(Some(Arc::new(config).into()))
    }
}

fn certificates(option: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    CertificateDer::pem_file_iter(path)
        .and_then(Iterator::collect)
        .map_err(|error| unusable(option, path, &error))
}

fn unusable(option: &str, path: &Path, error: &dyn Display) -> Error {
    format!("{option} {} is not usable: {error}. Name the right file, in PEM format", path.display()).into()
}
