//! The options that protect the ports of a node.

use std::net::SocketAddr;
#[cfg(feature = "tls")]
use std::path::PathBuf;

use quorate::driver::Options;
#[cfg(feature = "tls")]
use quorate::driver::{Tls, TlsMode};

use crate::Error;
use crate::yielding::INSECURE;
#[cfg(feature = "tls")]
use crate::yielding::SECRET_FILE;

/// The options `--secret-file`, `--insecure` and `--tls-*`, for `#[command(flatten)]`.
/// [`NodeArgs`](crate::NodeArgs) contains them.
///
/// If a command has its own `--secret-file` or `--insecure` beside `NodeArgs`, ours is called
/// `--quorate-secret-file` or `--quorate-insecure`.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
#[group(skip)]
pub struct NetworkArgs {
    /// Admits only nodes that have the secret in this file, and encrypts the connections to them. The command
    /// `secret` writes such a file.
    #[cfg(feature = "tls")]
    #[arg(id = SECRET_FILE.id, long = SECRET_FILE.name, value_name = "FILE", group = "quorate-credentials")]
    secret_file: Option<PathBuf>,
    /// Lets the node listen beyond loopback without credentials. Use it only if a service mesh or a VPN protects
    /// its ports.
    #[arg(id = INSECURE.id, long = INSECURE.name)]
    insecure: bool,
    /// Instead of a secret: your own authority that signs the certificates of the nodes, as PEM.
    #[cfg(feature = "tls")]
    #[arg(long, value_name = "FILE", requires_all = ["tls_cert", "tls_key"], group = "quorate-credentials")]
    tls_ca: Option<PathBuf>,
    /// The certificate that this node shows to other nodes.
    #[cfg(feature = "tls")]
    #[arg(long, value_name = "FILE", requires = "tls_ca", conflicts_with = SECRET_FILE.id)]
    tls_cert: Option<PathBuf>,
    /// The private key of --tls-cert.
    // A script may pass the key itself, which begins with dashes. As an unknown option, clap would print it.
    #[cfg(feature = "tls")]
    #[arg(long, allow_hyphen_values = true, value_name = "FILE", requires = "tls_ca", conflicts_with = SECRET_FILE.id)]
    tls_key: Option<PathBuf>,
    /// To give a running cluster a secret or certificates, restart all nodes with `accept`, then with `dial`, then
    /// with `require` (the default). Only `require` keeps strangers out.
    #[cfg(feature = "tls")]
    #[arg(long, value_name = "MODE", requires = "quorate-credentials")]
    tls_mode: Option<TlsMode>,
}

impl NetworkArgs {
    /// Reads the secret or the certificates, and applies the options.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn apply(&self, options: &mut Options) -> Result<(), Error> {
        options.insecure |= self.insecure;
        #[cfg(feature = "tls")]
        {
            let tls = match (&self.secret_file, &self.tls_ca, &self.tls_cert, &self.tls_key) {
                (Some(file), ..) => Tls::from_secret_file(file),
                (None, Some(authority), Some(certificate), Some(key)) => {
                    Tls::from_pem_files(authority, certificate, key)
                }
                _ => return Ok(()),
            };
            let tls = tls.map_err(|error| error.to_string())?;
            options.tls = Some(tls.with_mode(self.tls_mode.unwrap_or_default()));
        }
        Ok(())
    }

    /// Applies the rule for nodes to a port whose clients need no credentials: it must be on loopback, unless
    /// `--insecure` is given. Call this before you bind `address`. `credentials` names the option that would make
    /// clients prove themselves, such as `--password-file`.
    ///
    /// # Errors
    /// Other hosts could reach the port.
    pub fn check_client_port(&self, address: SocketAddr, credentials: &str) -> Result<(), Error> {
        if self.insecure || address.ip().to_canonical().is_loopback() {
            return Ok(());
        }
        Err(Error::Invalid(format!(
            "clients connect to {address} without credentials, so any host that reaches it would have all rights: \
             add {credentials}. If a service mesh or a VPN protects the port, add --insecure"
        )))
    }
}
