//! Derives a cluster's certificate authority from a shared secret, and issues a node's certificate.
//!
//! HKDF turns the secret and the cluster id into the Ed25519 key of the authority, so all nodes compute the same
//! one. Each node signs a certificate for a fresh key of its own. From there on, peers verify each other exactly
//! as with PEM files.
//!
//! Nodes of different releases must derive the same authority, so the constants below can never change.

use core::error::Error;
use std::collections::HashSet;
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ED25519, PublicKeyData, SignatureAlgorithm, SigningKey, date_time_ymd,
};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};

use super::credentials::Credentials;
use super::{TlsError, name, read_lines};
use crate::durable::Identity;
use crate::id::ClusterId;

const SALT: &[u8] = b"quorate secret v1";
/// The purpose of the derived key. A key for any other purpose needs another label, so that it cannot admit a
/// member.
const MEMBER_LABEL: &[u8] = b"member authority";
const AUTHORITY_NAME: &str = "quorate member authority";

const DIGITS: usize = 64;
const REMEDY: &str = "make a secret with the command `secret`, or with `openssl rand -hex 32`";

/// The content of a secret file. It has no `Debug`, so that it cannot reach a log.
#[derive(PartialEq, Eq)]
pub(super) struct Secrets {
    pub(super) path: PathBuf,
    /// The secret that signs our certificate, in lower case.
    first: String,
    /// A further secret whose certificates we accept.
    second: Option<String>,
}

impl Secrets {
    pub(super) fn read(path: &Path) -> Result<Self, TlsError> {
        let mut secrets = Vec::new();
        for (number, line) in (1..).zip(read_lines(path)?).filter(|(_, line)| !line.is_empty()) {
            let secret = line.to_ascii_lowercase();
            if let Some(flaw) = flaw(&secret) {
                return Err(TlsError::new(path, format!("has no secret in line {number}, which {flaw}")));
            }
            secrets.push(secret);
        }
        let problem = match &secrets[..] {
            [] => format!("is empty: {REMEDY}"),
            [first, second] if first == second => {
                "has the same secret twice: remove or replace one".to_owned()
            }
            [first, rest @ ..] if rest.len() <= 1 => {
                return Ok(Self {
                    path: path.to_owned(),
                    first: first.clone(),
                    second: rest.first().cloned(),
                });
            }
            all => format!("has {} secrets: keep one, or two while you replace it", all.len()),
        };
        Err(TlsError::new(path, problem))
    }

    /// Fails if the file now holds other secrets. An operator who has removed a leaked one must learn that we
    /// still accept it. An unreadable or empty file is no problem, because it may have been provided only for
    /// the start.
    pub(super) fn require_unchanged(&self) -> Result<(), TlsError> {
        let has_text = read_lines(&self.path).is_ok_and(|lines| lines.iter().any(|line| !line.is_empty()));
        if has_text && Self::read(&self.path)? != *self {
            let problem = "has changed, but a secret is read only at the start: restart the node";
            return Err(TlsError::new(&self.path, problem));
        }
        Ok(())
    }

    /// For each secret, the first half of the SHA-256 of its authority's public key. That reveals no more about the
    /// secret than a node's certificate does.
    #[cfg(any(feature = "commit", feature = "crdt", feature = "leaderless"))]
    pub(super) fn fingerprints(&self, cluster: ClusterId) -> Vec<String> {
        let fingerprint = |secret: &String| {
            let hash =
                ring::digest::digest(&ring::digest::SHA256, Authority::derive(secret, cluster).der_bytes());
            hash.as_ref()[..16].iter().map(|byte| format!("{byte:02x}")).collect()
        };
        core::iter::once(&self.first).chain(&self.second).map(fingerprint).collect()
    }

    /// Issues a certificate for the node `own`.
    pub(super) fn credentials(&self, own: Identity) -> Result<Credentials, Box<dyn Error>> {
        let signer = Authority::derive(&self.first, own.cluster);
        let mut trusted = vec![signer.certificate()?];
        if let Some(second) = &self.second {
            trusted.push(Authority::derive(second, own.cluster).certificate()?);
        }
        let key = KeyPair::generate_for(&PKCS_ED25519)?;
        let mut params = everlasting(vec![name::of(own)], &format!("node {}", own.node.0))?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(&key, &Issuer::new(Authority::params()?, signer))?;
        Credentials::derived(
            own,
            trusted,
            certificate.into(),
            PrivatePkcs8KeyDer::from(key.serialize_der()).into(),
        )
    }

    /// Issues the content of a client's key file. The client trusts the authorities of both secrets, so that it keeps
    /// working while the nodes change from one to the other.
    pub(super) fn client_key(&self, cluster: ClusterId) -> Result<String, rcgen::Error> {
        let key = KeyPair::generate_for(&PKCS_ED25519)?;
        let mut params = everlasting(vec![name::of_client(cluster)], "client")?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let issuer = Issuer::new(Authority::params()?, Authority::derive(&self.first, cluster));
        let mut text = params.signed_by(&key, &issuer)?.pem() + &key.serialize_pem();
        for secret in core::iter::once(&self.first).chain(&self.second) {
            text += &Authority::params()?.self_signed(&Authority::derive(secret, cluster))?.pem();
        }
        Ok(text)
    }
}

/// Whether `text` contains most of a secret, whatever surrounds it.
pub(super) fn contains_secret(text: &str) -> bool {
    text.split(|char: char| !char.is_ascii_hexdigit()).any(|digits| digits.len() > DIGITS * 3 / 4)
}

/// Why `line` is no secret. Any caller sees a node's certificate, and can test guesses against it offline. So we
/// accept only the form that a generator gives, and reject the patterns that people type to fill it.
fn flaw(line: &str) -> Option<String> {
    if line.contains('\0') {
        Some("is UTF-16 or binary: save the file as UTF-8".to_owned())
    } else if line.len() < DIGITS || !line.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        Some(format!("is not {DIGITS} hexadecimal digits: {REMEDY}"))
    } else if line.len() > DIGITS {
        Some(format!("has {} digits, and not {DIGITS}: put each secret on a line of its own", line.len()))
    } else if repeats_itself(line.as_bytes()) {
        Some(format!("repeats itself, and so is not random: {REMEDY}"))
    } else {
        None
    }
}

/// Whether a run of digits occurs twice. For a random secret, the chance of that is below one in 10^11.
fn repeats_itself(digits: &[u8]) -> bool {
    let mut seen = HashSet::new();
    !digits.windows(12).all(|run| seen.insert(run))
}

/// The parameters of a certificate that is valid whatever a host's clock says.
fn everlasting(dns_names: Vec<String>, common_name: &str) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(dns_names)?;
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = date_time_ymd(1970, 1, 1);
    params.not_after = date_time_ymd(9999, 12, 31);
    Ok(params)
}

/// The key that signs the certificates of a cluster's nodes.
struct Authority(Ed25519KeyPair);

impl Authority {
    fn derive(secret: &str, cluster: ClusterId) -> Self {
        let mut seed = [0; 32];
        let info = [MEMBER_LABEL, &cluster.0.to_be_bytes()];
        let key = Salt::new(HKDF_SHA256, SALT).extract(secret.as_bytes());
        key.expand(&info, HKDF_SHA256)
            .and_then(|output| output.fill(&mut seed))
            .expect("SHA-256 has 32 bytes");
        Self(Ed25519KeyPair::from_seed_unchecked(&seed).expect("any 32 bytes are a seed"))
    }

    fn params() -> Result<CertificateParams, rcgen::Error> {
        let mut params = everlasting(Vec::new(), AUTHORITY_NAME)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        Ok(params)
    }

    fn certificate(&self) -> Result<CertificateDer<'static>, rcgen::Error> {
        Ok(Self::params()?.self_signed(self)?.into())
    }
}

impl PublicKeyData for Authority {
    fn der_bytes(&self) -> &[u8] {
        self.0.public_key().as_ref()
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ED25519
    }
}

impl SigningKey for Authority {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        Ok(self.0.sign(message).as_ref().to_vec())
    }
}
