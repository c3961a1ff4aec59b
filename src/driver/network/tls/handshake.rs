//! Both sides of a TLS handshake, and the reports of their failures.

use core::time::Duration;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{CertificateError, ClientConnection, Error, ServerConnection};

use super::credentials::explain;
use super::{Keyring, Session, TlsMode, name};
use crate::config::ConfigError;
use crate::driver::network::link_error::{LinkError, LinkErrorKind, OnLinkError};
use crate::driver::network::options::Options;
use crate::driver::network::stream::{Stream, is_timeout};
use crate::driver::network::two_way::FrameReader;
use crate::driver::runtime::metrics::Counters;
use crate::driver::runtime::{Runtime, lock};
use crate::durable::Identity;
use crate::id::NodeId;
use crate::time::Time;
use crate::wire::frame;

/// The first byte of a TLS handshake. Our plain-text frames start with a different byte, so this
/// distinguishes the two.
const HANDSHAKE_RECORD: u8 = 0x16;

/// Secures the connections of one node.
#[derive(Clone)]
pub(in crate::driver) struct Handshaker {
    keyring: Keyring,
    mode: TlsMode,
    own: Identity,
    runtime: Runtime,
    timeout: Duration,
    counters: Arc<Counters>,
    on_error: OnLinkError,
}

/// How an incoming connection has begun.
pub(in crate::driver::network) enum Opening {
    /// With a TLS handshake, in which the peer presented a valid certificate for this node id.
    Certified(NodeId),
    /// In plain text. This is the first byte, which we have already consumed.
    Plain(u8),
}

impl Handshaker {
    /// `None` for a node without TLS.
    pub(in crate::driver) fn new(
        options: &Options,
        counters: &Arc<Counters>,
    ) -> Result<Option<Self>, ConfigError> {
        let Some(tls) = &options.tls else { return Ok(None) };
        Ok(Some(Self {
            keyring: tls.keyring(options.identity)?,
            mode: tls.mode,
            own: options.identity,
            runtime: options.runtime.clone(),
            timeout: options.limits.handshake_timeout,
            counters: Arc::clone(counters),
            on_error: options.on_link_error.clone(),
        }))
    }

    /// Runs the client side of the handshake with `peer`, unless our mode is to connect in plain text.
    ///
    /// In TLS 1.3, the peer verifies our certificate only after our side of the handshake has finished. So a
    /// rejection shows up as the error of a later read. Pass that to
    /// [`report_failure`](Self::report_failure), like an error from this call.
    pub(in crate::driver::network) async fn connect(
        &self,
        stream: &mut Stream<'_>,
        peer: NodeId,
    ) -> io::Result<()> {
        if self.mode == TlsMode::Accept {
            return Ok(());
        }
        let (credentials, expected) = (self.keyring.credentials(), Identity { node: peer, ..self.own });
        let name = ServerName::try_from(name::of(expected)).map_err(io::Error::other)?;
        let tls = ClientConnection::new(Arc::clone(&credentials.client), name).map_err(io::Error::other)?;
        stream.session = Some(Box::new(Session::new(tls.into(), Arc::clone(&credentials.is_trusted))));
        let shaken = self.begin().run(stream).await.and_then(node_in).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => refusal(
                LinkErrorKind::Handshake,
                "the peer closed it during the TLS handshake: give it the secret or a certificate. While a running \
                 cluster switches to TLS, use the mode `accept` here",
            ),
            _ => error,
        });
        match shaken? {
            found if found == expected => Ok(()),
            found => Err(wrong_certificate(&name::mismatch(found, expected))),
        }
    }

    /// Secures an incoming connection, unless it begins in plain text and the mode allows that.
    pub(in crate::driver::network) async fn accept(&self, stream: &mut Stream<'_>) -> io::Result<Opening> {
        let handshake = self.begin();
        match handshake.first_byte(stream).await? {
            HANDSHAKE_RECORD => {}
            byte if self.mode != TlsMode::Require => return Ok(Opening::Plain(byte)),
            byte if byte == frame::MAGIC[0] => {
                let text = "it is in plain text, but this node requires TLS: give that node the secret or a certificate, and the mode `dial` or `require`";
                return Err(refusal(LinkErrorKind::PlainText, text));
            }
            _ => return Err(refusal(LinkErrorKind::PlainText, "it is not TLS: this port is for nodes only")),
        }
        match node_in(self.serve(stream, handshake).await?)? {
            found if found.cluster == self.own.cluster => Ok(Opening::Certified(found.node)),
            found => {
                Err(wrong_certificate(&name::mismatch(found, Identity { node: found.node, ..self.own })))
            }
        }
    }

    /// As [`accept`](Self::accept), on the port for clients. Returns false if the connection begins in plain text.
    pub(in crate::driver) async fn accept_client(&self, reader: &mut FrameReader<'_>) -> io::Result<bool> {
        let handshake = self.begin();
        let first = handshake.first_byte(&mut reader.stream).await?;
        if first != HANDSHAKE_RECORD {
            reader.unread(first);
            return Ok(false);
        }
        if name::is_client(&self.serve(&mut reader.stream, handshake).await?, self.own.cluster) {
            return Ok(true);
        }
        let problem = format!("its certificate lacks the name {}", name::of_client(self.own.cluster));
        Err(io::Error::new(io::ErrorKind::InvalidData, problem))
    }

    pub(in crate::driver) fn admits_plain_text(&self) -> bool {
        self.mode != TlsMode::Require
    }

    fn begin(&self) -> Handshake<'_> {
        Handshake::begin(&self.runtime, self.timeout)
    }

    /// Runs the server's side of a handshake whose first byte has been read.
    async fn serve(
        &self,
        stream: &mut Stream<'_>,
        handshake: Handshake<'_>,
    ) -> io::Result<CertificateDer<'static>> {
        let credentials = self.keyring.credentials();
        let tls = ServerConnection::new(Arc::clone(&credentials.server)).map_err(io::Error::other)?;
        let session = Session::new(tls.into(), Arc::clone(&credentials.is_trusted));
        stream.session.insert(Box::new(session)).decrypt(&[HANDSHAKE_RECORD])?;
        handshake.run(stream).await
    }

    /// Reports a frame whose sender is not the node of the connection's certificate.
    pub(in crate::driver::network) fn report_sender(
        &self,
        other: Option<SocketAddr>,
        certified: NodeId,
        sender: NodeId,
    ) {
        let [found, expected] = [certified, sender].map(|node| Identity { node, ..self.own });
        self.report_failure(&wrong_certificate(&name::mismatch(found, expected)), None, other);
    }

    /// Reports why the connection with `other` has failed, if TLS is the cause.
    pub(in crate::driver::network) fn report_failure(
        &self,
        error: &io::Error,
        peer: Option<NodeId>,
        other: Option<SocketAddr>,
    ) {
        let Some(cause) = error.get_ref() else { return };
        let Some(cause) = cause
            .downcast_ref::<LinkError>()
            .cloned()
            .or_else(|| cause.downcast_ref().map(|error| describe(error, &self.keyring)))
        else {
            return;
        };
        self.counters.rejected_tls.increment();
        let other = other.map_or_else(|| "an unknown address".to_owned(), |other| other.to_string());
        let text = match peer {
            Some(peer) => format!("the connection to {peer} at {other} failed: {cause}"),
            None => format!("a connection from {other} was refused: {cause}"),
        };
        self.on_error.report(LinkError::new(cause.kind, peer, text));
    }
}

/// One handshake, with its timeout.
#[derive(Clone, Copy)]
pub(super) struct Handshake<'a> {
    runtime: &'a Runtime,
    deadline: Time,
}

impl<'a> Handshake<'a> {
    pub(super) fn begin(runtime: &'a Runtime, timeout: Duration) -> Self {
        Self { runtime, deadline: runtime.now().after(timeout) }
    }

    async fn first_byte(self, stream: &mut Stream<'_>) -> io::Result<u8> {
        let mut first = [0];
        while !self.is_done(stream.read(&mut first).await.and_then(require_bytes))? {}
        Ok(first[0])
    }

    /// Runs the handshake of the stream's session. Returns the other side's certificate, which rustls has verified.
    pub(super) async fn run(self, stream: &mut Stream<'_>) -> io::Result<CertificateDer<'static>> {
        let mut buffer = [0; 4096];
        loop {
            while !self.is_done(stream.write(&mut &[][..]).await)? {}
            let Some(session) = &stream.session else { return Err(io::ErrorKind::NotConnected.into()) };
            if !lock(&session.tls).is_handshaking() {
                let certificate = lock(&session.tls).peer_certificates().and_then(<[_]>::first).cloned();
                return certificate.ok_or_else(|| io::Error::other(Error::NoCertificatesPresented));
            }
            if let Err(error) = self.is_done(stream.receive(&mut buffer).await.and_then(require_bytes)) {
                // Try to flush the TLS alert that rustls may have queued, so that the other side learns why
                // the handshake failed.
                let _ = stream.write(&mut &[][..]).await;
                return Err(error);
            }
        }
    }

    /// Interprets the `result` of a read or write during the handshake. A timeout or an interruption becomes
    /// `Ok(false)`, meaning "try again". Fails on any other error, or once the whole handshake has taken too
    /// long.
    fn is_done(self, result: io::Result<bool>) -> io::Result<bool> {
        match result {
            Err(error) if !is_timeout(&error) && error.kind() != io::ErrorKind::Interrupted => Err(error),
            _ if self.runtime.now() >= self.deadline => Err(io::ErrorKind::TimedOut.into()),
            result => Ok(result.unwrap_or(false)),
        }
    }
}

fn node_in(certificate: CertificateDer<'_>) -> io::Result<Identity> {
    name::identity_in(&certificate).map_err(|problem| wrong_certificate(&problem))
}

fn require_bytes(count: usize) -> io::Result<bool> {
    if count == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(true) }
}

fn refusal(kind: LinkErrorKind, text: &str) -> io::Error {
    io::Error::other(LinkError::new(kind, None, text.to_owned()))
}

fn wrong_certificate(problem: &str) -> io::Error {
    refusal(LinkErrorKind::WrongCertificate, &format!("its certificate {problem}"))
}

fn describe(error: &Error, keyring: &Keyring) -> LinkError {
    const SAME_SECRET: &str = "give all nodes the same secret file and cluster id";
    let has_secret = matches!(keyring, Keyring::Derived(_));
    let (kind, text) = match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)
            if has_secret =>
        {
            (
                LinkErrorKind::WrongCertificate,
                format!("it has another secret, or belongs to another cluster: {SAME_SECRET}"),
            )
        }
        Error::AlertReceived(alert) if has_secret => (
            LinkErrorKind::Handshake,
            format!("the other side answered {alert:?}: see its reports, and {SAME_SECRET}"),
        ),
        Error::InvalidCertificate(name @ CertificateError::NotValidForNameContext { .. }) => (
            LinkErrorKind::WrongCertificate,
            format!("{name}: check the address, and give each node its own certificate"),
        ),
        Error::InvalidCertificate(_) => {
            (LinkErrorKind::WrongCertificate, format!("its certificate {}", explain(error)))
        }
        Error::AlertReceived(alert) => (
            LinkErrorKind::Handshake,
            format!(
                "the other side answered {alert:?}: see its reports, and check its authorities and this node's certificate"
            ),
        ),
        _ => (
            LinkErrorKind::Handshake,
            format!("{error}: check that the other side is a node with a certificate"),
        ),
    };
    LinkError::new(kind, None, text)
}
