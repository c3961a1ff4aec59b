//! The port for clients: TLS, HTTP/1.1 and HTTP/2.

use std::convert::Infallible;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use quorate_operator::Error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};

use crate::api::Api;
use crate::{gateway, grpc, log};

const MAX_STREAMS_PER_CONNECTION: u32 = 10_000;
/// The descriptors that clients cannot use, because the store, the peers and the operator need them.
const RESERVED_DESCRIPTORS: u64 = 128;
/// A client that is silent for this long during its handshake, or after a ping, is disconnected.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest pause between two requests of HTTP/1.1.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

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
    pub(crate) fn acceptor(&self) -> Result<Option<TlsAcceptor>, Error> {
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

trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// Accepts clients. While the descriptors are used up, further clients wait.
pub(crate) async fn serve(socket: TcpListener, tls: Option<TlsAcceptor>, api: Arc<Api>) {
    let places = Arc::new(Semaphore::new(max_connections()));
    while let Ok(place) = Arc::clone(&places).acquire_owned().await {
        match socket.accept().await {
            Ok((stream, _)) => {
                let (tls, api) = (tls.clone(), Arc::clone(&api));
                tokio::spawn(async move {
                    if let Ok(Some(connection)) = timeout(SILENCE_TIMEOUT, handshake(stream, tls)).await {
                        converse(connection, api).await;
                    }
                    drop(place);
                });
            }
            Err(error) => {
                log(format_args!("cannot accept a client: {error}"));
                sleep(Duration::from_secs(1)).await;
            }
        }
    }
}

fn max_connections() -> usize {
    #[cfg(unix)]
    let descriptors = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    #[cfg(not(unix))]
    let descriptors = None::<u64>;
    descriptors.unwrap_or(u64::MAX).saturating_sub(RESERVED_DESCRIPTORS).clamp(1, 100_000) as usize
}

async fn handshake(stream: TcpStream, tls: Option<TlsAcceptor>) -> Option<Box<dyn Connection>> {
    stream.set_nodelay(true).ok()?;
    stream.readable().await.ok()?;
    Some(match tls {
        Some(tls) => Box::new(tls.accept(stream).await.ok()?),
        None => Box::new(stream),
    })
}

async fn converse(connection: Box<dyn Connection>, api: Arc<Api>) {
    let route = hyper::service::service_fn(move |request: hyper::Request<Incoming>| {
        let api = Arc::clone(&api);
        let is_grpc = request
            .headers()
            .get(CONTENT_TYPE)
            .is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"));
        let response: Pin<Box<dyn Future<Output = _> + Send>> = if is_grpc {
            Box::pin(grpc::serve(api, request))
        } else {
            Box::pin(gateway::serve(api, request))
        };
        async { Ok::<_, Infallible>(response.await) }
    });
    let mut http = auto::Builder::new(TokioExecutor::new());
    http.http1().timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
    http.http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_STREAMS_PER_CONNECTION)
        .keep_alive_interval(SILENCE_TIMEOUT)
        .keep_alive_timeout(SILENCE_TIMEOUT);
    // An error concerns only this client.
    let _ = http.serve_connection(TokioIo::new(connection), route).await;
}
