//! The rule that a node without TLS listens only on loopback.
//!
//! Nothing but TLS proves who has sent a frame. Without it, any host that reaches the port can act as a member.

use std::net::SocketAddr;

use super::options::Options;
use crate::config::ConfigError;
use crate::driver::runtime::socket::is_exposed;
use crate::internal::require;

const SECRET_REMEDY: &str = if cfg!(feature = "tls") {
    "`with_secret_file` (--secret-file)"
} else {
    "`with_secret_file` (--secret-file), which needs the feature `tls`"
};

/// Fails if a node with these options must not listen on `address`.
pub(in crate::driver) fn check(options: &Options, address: SocketAddr) -> Result<(), ConfigError> {
    require!(
        is_protected(options, address),
        "listener",
        "is {address} without TLS, so any host that reaches it could act as a member: give all nodes one secret \
         with {SECRET_REMEDY}. If a service mesh or a VPN protects the port, use `insecure()` (--insecure)"
    );
    Ok(())
}

/// As [`check`], for the port on which a service serves its clients.
pub(in crate::driver) fn check_client_port(
    options: &Options,
    address: SocketAddr,
) -> Result<(), ConfigError> {
    require!(
        is_protected(options, address),
        "serve_clients",
        "listens on {address} without TLS, so any host that reaches it could read and write: give all nodes one \
         secret with {SECRET_REMEDY}. If a service mesh or a VPN protects the port, use `insecure()` (--insecure)"
    );
    Ok(())
}

fn is_protected(options: &Options, address: SocketAddr) -> bool {
    #[cfg(feature = "tls")]
    if options.tls.is_some() {
        return true;
    }
    options.insecure || !is_exposed(address)
}
