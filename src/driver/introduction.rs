//! The first frames on a connection, which tell the peer where it can reach this node.

use std::net::SocketAddr;

use super::endpoint::Endpoint;
use super::options::Options;
use crate::internal::wire::name_announcement;
use crate::wire::frame::{self, Address};

/// The addresses with which a node introduces itself.
#[derive(Clone)]
pub(super) struct Introduction {
    name: Option<Endpoint>,
    /// It may be a wildcard. Beside a name, it serves peers of a release without host names.
    socket: Option<SocketAddr>,
}

impl Introduction {
    /// `None` if the node does not introduce itself.
    pub(super) fn new(options: &Options) -> Option<Self> {
        let own = options.own_endpoint()?;
        Some(match own.socket() {
            Some(socket) => Self { name: None, socket: Some(socket) },
            None => Self { name: Some(own), socket: options.bound_address() },
        })
    }

    /// Appends the frames for a connection from the address `local`, which takes the place of a wildcard.
    pub(super) fn encode(&self, address: Address, local: Option<SocketAddr>, out: &mut Vec<u8>) {
        if let Some(name) = &self.name {
            out.extend(name_announcement(address, &name.to_string()));
        }
        if let Some(mut socket) = self.socket {
            if let Some(local) = local.filter(|_| Endpoint::from(socket).is_wildcard()) {
                socket.set_ip(local.ip());
            }
            frame::encode_introduction(address, socket, out);
        }
    }
}
