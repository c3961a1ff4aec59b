//! Certificate authorities, and the files of a node.

use std::path::PathBuf;

use quorate::driver::{Tls, TlsError};
use quorate::id::NodeId;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tempfile::TempDir;

use crate::fixture::CLUSTER;

pub(crate) struct Authority {
    pub(crate) pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    pub(crate) fn new(name: &str) -> Self {
        Self::below(None, name)
    }

    pub(crate) fn below(parent: Option<&Self>, name: &str) -> Self {
        Self::below_with(parent, name, |_| ())
    }

    pub(crate) fn below_with(
        parent: Option<&Self>,
        name: &str,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Self {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        change(&mut params);
        let certificate = match parent {
            Some(parent) => params.signed_by(&key, &parent.issuer),
            None => params.self_signed(&key),
        };
        Self { pem: certificate.unwrap().pem(), issuer: Issuer::new(params, key) }
    }

    /// The files of `node`.
    pub(crate) fn issue(&self, node: NodeId) -> Files {
        self.issue_with(&[&Tls::certificate_name(CLUSTER, node), "localhost"], |_| ())
    }

    pub(crate) fn issue_with(&self, names: &[&str], change: impl FnOnce(&mut CertificateParams)) -> Files {
        self.issue_for(&KeyPair::generate().unwrap(), names, change)
    }

    pub(crate) fn issue_for(
        &self,
        key: &KeyPair,
        names: &[&str],
        change: impl FnOnce(&mut CertificateParams),
    ) -> Files {
        let mut params =
            CertificateParams::new(names.iter().map(|&name| name.to_owned()).collect::<Vec<_>>()).unwrap();
        change(&mut params);
        let files = Files(tempfile::tempdir().unwrap());
        files.write(AUTHORITIES, &self.pem);
        files.write(CERTIFICATE, params.signed_by(key, &self.issuer).unwrap().pem());
        files.write(KEY, key.serialize_pem());
        files
    }
}

pub(crate) const AUTHORITIES: &str = "ca.pem";
pub(crate) const CERTIFICATE: &str = "node.pem";
pub(crate) const KEY: &str = "node.key";

/// A directory with the three files of a node.
pub(crate) struct Files(TempDir);

impl Files {
    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    pub(crate) fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.path(file)).unwrap()
    }

    pub(crate) fn write(&self, file: &str, contents: impl AsRef<[u8]>) {
        std::fs::write(self.path("new"), contents).unwrap();
        std::fs::rename(self.path("new"), self.path(file)).unwrap();
    }

    /// Replaces the certificate and the key.
    pub(crate) fn renew(&self, other: &Self) {
        [CERTIFICATE, KEY].into_iter().for_each(|file| self.write(file, other.read(file)));
    }

    pub(crate) fn load(&self) -> Result<Tls, TlsError> {
        Tls::from_pem_files(self.path(AUTHORITIES), self.path(CERTIFICATE), self.path(KEY))
    }
}
