//! The reader of PEM files.

use core::fmt;
use std::path::{Path, PathBuf};

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{TlsError, read_lines};

/// The content of a PEM file, as [`Tls`](super::Tls) reads it. A server can use it for the certificate that it
/// shows to its clients.
///
/// The file may have byte order marks, Windows line ends and indentation. Errors and `Debug` name the file and
/// quote nothing from it, because it may hold a private key.
#[derive(Clone, PartialEq, Eq)]
pub struct PemFile {
    path: PathBuf,
    text: String,
}

impl PemFile {
    /// Reads the file.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(path: impl AsRef<Path>) -> Result<Self, TlsError> {
        let lines = read_lines(path.as_ref())?;
        let text = lines.iter().flat_map(|line| split_joined_markers(line)).flat_map(|line| [line, "\n"]);
        Ok(Self { path: path.as_ref().to_owned(), text: text.collect() })
    }

    /// All certificates in the file, in their order.
    ///
    /// # Errors
    /// The file has no certificate, or is malformed.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(self.text.as_bytes()).collect();
        match found.map_err(|_| self.damaged())? {
            found if found.is_empty() => Err(self.lacks("CERTIFICATE")),
            found => Ok(found),
        }
    }

    /// The first private key in the file.
    ///
    /// # Errors
    /// The file has no key, is malformed, or the key has a password.
    pub fn private_key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        if ["BEGIN ENCRYPTED PRIVATE KEY", "Proc-Type: 4,ENCRYPTED"]
            .iter()
            .any(|mark| self.text.contains(mark))
        {
            let problem = "has a password: remove it with `openssl pkey -in OLD -out NEW`";
            return Err(TlsError::new(&self.path, problem));
        }
        PrivateKeyDer::from_pem_slice(self.text.as_bytes()).map_err(|error| match error {
            pem::Error::NoItemsFound => self.lacks("PRIVATE KEY"),
            _ => self.damaged(),
        })
    }

    fn lacks(&self, section: &str) -> TlsError {
        let remedy = "check the order of the files, and convert DER or PKCS#12 to PEM";
        TlsError::new(&self.path, format!("has no section BEGIN {section}: {remedy}"))
    }

    /// The error for a malformed file. It omits the parser's own message, which quotes the offending line. If
    /// the file has lost its line breaks, that line is the whole private key.
    fn damaged(&self) -> TlsError {
        let problem =
            "has a PEM section that is incomplete or damaged: copy the file again, with its line breaks";
        TlsError::new(&self.path, problem)
    }
}

impl fmt::Debug for PemFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PemFile").field("path", &self.path).finish_non_exhaustive()
    }
}

/// Splits a line in which an `-----END` marker is directly followed by a `-----BEGIN` marker. That happens
/// when a file without a final newline is concatenated with another, and the PEM parser would skip the second
/// section.
fn split_joined_markers(line: &str) -> impl Iterator<Item = &str> {
    let joint = line.find("-----BEGIN ").filter(|_| line.starts_with("-----END "));
    let (first, rest) = line.split_at(joint.unwrap_or(line.len()));
    core::iter::once(first).chain(joint.map(|_| rest))
}
