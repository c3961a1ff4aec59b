//! The credentials of a client that is not a member.
//!
//! Its certificate comes from the cluster's authority, but names no node and is not valid for a server. So the port
//! for members rejects it, and its holder cannot act as a node towards other clients either.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, ClientConnection, DigitallySignedStruct, Error, SignatureScheme,
};

use super::credentials::{Verifiers, explain, provider, wall_time};
use super::handshake::Handshake;
use super::{PemFile, Session, TlsError, name};
use crate::driver::network::options::Options;
use crate::driver::network::two_way::FrameReader;
use crate::id::ClusterId;

/// A checked key file: the client's certificate, its private key, and the authorities of the nodes.
#[derive(Clone)]
pub(in crate::driver) struct ClientKey(Arc<ClientConfig>);

impl ClientKey {
    pub(in crate::driver) fn read(path: &Path, cluster: ClusterId) -> Result<Self, TlsError> {
        const REMEDY: &str = "issue it with the command `client-key`";
        let file = PemFile::read(path)?;
        let invalid = |problem: String| TlsError::new(path, format!("{problem}: {REMEDY}"));
        let no_key =
            |error: TlsError| invalid(error.problem.split(':').next().unwrap_or_default().to_owned());
        let chain = file.certificates().map_err(no_key)?;
        let key = file.private_key()?;
        let (own, authorities) = chain.split_first().ok_or_else(|| invalid("is empty".to_owned()))?;
        if !name::is_client(own, cluster) {
            let expected = name::of_client(cluster);
            return Err(invalid(format!(
                "does not begin with a certificate for {expected}, a client of {cluster}"
            )));
        }
        let verifiers = Verifiers::new(authorities)
            .map_err(|_| invalid("lacks the authority's certificate".to_owned()))?;
        let verified = verifiers.of_clients.verify_client_cert(own, authorities, wall_time());
        verified.map_err(|error| TlsError::new(path, explain(&error)))?;
        let config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .and_then(|builder| {
                let verifier = Arc::new(AnyNode { cluster, standard: verifiers.of_servers });
                builder
                    .dangerous()
                    .with_custom_certificate_verifier(verifier)
                    .with_client_auth_cert(chain, key)
            })
            .map_err(|error| invalid(format!("has a private key that does not fit ({error})")))?;
        Ok(Self(Arc::new(config)))
    }

    /// Runs the client's side of the handshake. In TLS 1.3, a rejection of our certificate shows only in the next read.
    pub(in crate::driver) async fn connect(
        &self,
        reader: &mut FrameReader<'_>,
        options: &Options,
    ) -> io::Result<()> {
        // `AnyNode` ignores this name.
        let name =
            ServerName::try_from(name::of_client(options.identity.cluster)).map_err(io::Error::other)?;
        let tls = ClientConnection::new(Arc::clone(&self.0), name).map_err(io::Error::other)?;
        reader.stream.session = Some(Box::new(Session::new(tls.into(), Arc::new(AtomicBool::new(true)))));
        Handshake::begin(&options.runtime, options.limits.handshake_timeout)
            .run(&mut reader.stream)
            .await
            .map(drop)
    }

    /// If `error` means that TLS has failed, says why.
    pub(in crate::driver) fn explain(error: &io::Error) -> Option<String> {
        Some(match error.get_ref()?.downcast_ref::<Error>()? {
            Error::InvalidMessage(_) => {
                "it does not use TLS: give the nodes a secret, or the client no key".to_owned()
            }
            error => format!(
                "TLS has failed ({error}): issue the key with `client-key`, from the present secret and cluster id"
            ),
        })
    }
}

/// Accepts the certificate of any node of one cluster. A client has only addresses, so it cannot know which node
/// will answer. We read the name from the certificate, and leave every other check to rustls.
#[derive(Debug)]
struct AnyNode {
    cluster: ClusterId,
    standard: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for AnyNode {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let node = name::identity_in(certificate).ok().filter(|node| node.cluster == self.cluster);
        let name = node.and_then(|node| ServerName::try_from(name::of(node)).ok());
        let name = name.ok_or(CertificateError::NotValidForName)?;
        self.standard.verify_server_cert(certificate, intermediates, &name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}
