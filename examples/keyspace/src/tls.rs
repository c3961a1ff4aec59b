//! TLS for clients. The node reads its files again when they change, so a renewed certificate needs no restart.

use std::net::SocketAddr;
use std::path::PathBuf;

use example_support::tls::{Reloader, ServerTls};
use quorate_operator::{Error, NetworkArgs};

use crate::log;

#[derive(clap::Args)]
#[command(next_help_heading = "TLS for clients")]
pub(crate) struct ClientTls {
    /// Switches on TLS: the certificate that this node shows to clients, as PEM.
    #[arg(long, value_name = "FILE", requires = "client_key")]
    client_cert: Option<PathBuf>,
    /// The private key of that certificate.
    // A script may pass the key itself, which begins with dashes. As an unknown option, clap would print it.
    #[arg(long, allow_hyphen_values = true, value_name = "FILE", requires = "client_cert")]
    client_key: Option<PathBuf>,
    /// Admits only clients with a certificate from this authority.
    #[arg(long, value_name = "FILE", requires = "client_cert")]
    client_ca: Option<PathBuf>,
}

impl ClientTls {
    /// Fails if other hosts could use `address` without a certificate. Without `--client-ca`, TLS only proves the
    /// server's identity, and admits every client.
    pub(crate) fn check_port(&self, address: SocketAddr, network: &NetworkArgs) -> Result<(), Error> {
        if self.client_ca.is_some() {
            return Ok(());
        }
        network.check_client_port(address, "--client-ca, with --client-cert and --client-key")
    }

    /// Reads the files, and follows their changes on a thread. `None` without TLS.
    pub(crate) fn start(self) -> Result<Option<Reloader>, Error> {
        let (Some(certificate), Some(key)) = (self.client_cert, self.client_key) else { return Ok(None) };
        let tls = ServerTls { certificate, key, authorities: self.client_ca, protocols: &["h2", "http/1.1"] };
        Ok(Some(Reloader::start(tls, |line| log(format_args!("{line}")))?))
    }
}
