//! The command `certificates`: a certificate authority for trials of mutual TLS.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use quorate::driver::Tls;
use quorate::id::{ClusterId, NodeId};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

use crate::Error;
use crate::error::cannot;
use crate::node::node_id;
use crate::output::print;

const AUTHORITY: &str = "ca.pem";
/// The file with the authority's private key. We avoid the usual name `ca.key`, so that we never sign with a
/// key that another tool has put in the directory.
const AUTHORITY_KEY: &str = "trial-ca.key";
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Makes TLS certificates for a trial: an authority, and a certificate and a key for each node.
///
/// Run it again with other nodes to sign them by the same authority. In production, use your own authority.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
pub struct Certificates {
    /// The directory for ca.pem, trial-ca.key, node-ID.pem and node-ID.key.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// The number of the cluster.
    #[arg(long, default_value_t = 1)]
    cluster: u64,
    /// The numbers of the nodes.
    #[arg(long, value_name = "ID,...", value_delimiter = ',', default_value = "1,2,3", value_parser = node_id)]
    nodes: Vec<NodeId>,
    /// A name or an IP address that clients connect to, beside localhost. Connections between nodes need none.
    #[arg(long = "host", value_name = "HOST", value_parser = host)]
    hosts: Vec<String>,
    /// The certificates of the nodes expire after so many days.
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u16).range(1..))]
    days: u16,
}

impl Certificates {
    /// Runs the command.
    ///
    /// # Errors
    /// A file exists already, or cannot be written.
    pub fn run(&self) -> Result<(), Error> {
        let out = self.out.display();
        let files = self.make().map_err(cannot(format_args!("make certificates in {out}")))?;
        let mut paths = files.iter().map(|(name, _)| self.out.join(name));
        if let Some(path) = paths.find(|path| path.symlink_metadata().is_ok()) {
            return Err(Error::Exists(path));
        }
        fs::create_dir_all(&self.out).map_err(cannot(format_args!("create {out}")))?;
        for (name, pem) in &files {
            let path = self.out.join(name);
            let mut options = fs::File::options();
            #[cfg(unix)]
            std::os::unix::fs::OpenOptionsExt::mode(
                &mut options,
                if name.ends_with(".key") { 0o600 } else { 0o644 },
            );
            let written = options
                .write(true)
                .create_new(true)
                .open(&path)
                .and_then(|mut file| file.write_all(pem.as_bytes()));
            written.map_err(cannot(format_args!("write {}", path.display())))?;
            print(format_args!("wrote {}", path.display()));
        }
        print(format_args!(
            "Give each node {AUTHORITY} and its own two files, which expire in {} days. Keep {AUTHORITY_KEY} away from the nodes: \
             it can admit any node.",
            self.days
        ));
        Ok(())
    }

    /// Generates the certificates and keys, and returns each as a file name and its PEM text. The authority
    /// is included only if the directory has no key for one yet.
    fn make(&self) -> io::Result<Vec<(String, String)>> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "quorate trial authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let mut files = Vec::new();
        let key = match fs::read_to_string(self.out.join(AUTHORITY_KEY)) {
            Ok(pem) => KeyPair::from_pem(&pem)
                .map_err(|error| io::Error::other(format!("{AUTHORITY_KEY}: {error}")))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let key = KeyPair::generate().map_err(io::Error::other)?;
                files.push((AUTHORITY.to_owned(), params.self_signed(&key).map_err(io::Error::other)?.pem()));
                files.push((AUTHORITY_KEY.to_owned(), key.serialize_pem()));
                key
            }
            Err(error) => return Err(error),
        };
        let authority = Issuer::new(params, key);
        for node in BTreeSet::from_iter(&self.nodes) {
            let (certificate, key) = self.sign(*node, &authority).map_err(io::Error::other)?;
            files.extend([
                (format!("node-{}.pem", node.0), certificate),
                (format!("node-{}.key", node.0), key),
            ]);
        }
        Ok(files)
    }

    fn sign(&self, node: NodeId, authority: &Issuer<'_, KeyPair>) -> Result<(String, String), rcgen::Error> {
        let name = Tls::certificate_name(ClusterId(self.cluster), node);
        let names = [&name, "localhost", "127.0.0.1", "::1"].map(str::to_owned);
        let mut params = CertificateParams::new([&names, self.hosts.as_slice()].concat())?;
        params.distinguished_name.push(DnType::CommonName, format!("node {}", node.0));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        let now = rcgen::date_time_ymd(1970, 1, 1) + SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        // Backdate the certificate by a day, so that a host whose clock is behind accepts it too.
        (params.not_before, params.not_after) = (now - DAY, now + DAY * u32::from(self.days));
        let key = KeyPair::generate()?;
        Ok((params.signed_by(&key, authority)?.pem(), key.serialize_pem()))
    }
}

fn host(text: &str) -> Result<String, &'static str> {
    let is_label = |label: &str| {
        !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
    };
    if text.to_ascii_lowercase().ends_with(".quorate.internal") {
        Err("this domain names nodes: use --cluster and --nodes")
    } else if text.parse::<std::net::IpAddr>().is_ok() || text.split('.').all(is_label) {
        Ok(text.to_owned())
    } else {
        Err("it is neither a host name nor an IP address: give it without a port")
    }
}
