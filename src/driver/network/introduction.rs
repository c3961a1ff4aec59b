//! The first frames on a connection, which tell the peer where it can reach this node.

use std::net::SocketAddr;

use super::endpoint::Endpoint;
use super::options::Options;
use crate::internal::wire::{announced_name, name_announcement};
use crate::wire::frame::{self, Address, Frame};

/// The application's [announcement](Options::announce) is sent in the same kind of frame as a host name,
/// marked with this prefix. No valid host name contains a space, so older releases that do not know
/// announcements ignore the frame.
const ANNOUNCEMENT_PREFIX: char = ' ';
pub(super) const MAX_ANNOUNCEMENT_BYTES: usize = 512;

/// The addresses with which a node introduces itself.
#[derive(Clone)]
pub(super) struct Introduction {
    name: Option<Endpoint>,
    /// Our IP address and port, possibly a wildcard such as `0.0.0.0`. We send it even if we have a `name`,
    /// for peers on older releases that do not understand host names.
    socket: Option<SocketAddr>,
    pub(super) announcement: Option<String>,
}

impl Introduction {
    /// `None` if the node does not introduce itself.
    pub(super) fn new(options: &Options) -> Option<Self> {
        let own = options.own_endpoint()?;
        let announcement = options.announcement.clone();
        Some(match own.socket() {
            Some(socket) => Self { name: None, socket: Some(socket), announcement },
            None => Self { name: Some(own), socket: options.bound_address(), announcement },
        })
    }

    /// Appends the introduction frames to `out`. If our address is a wildcard, we send the IP address of
    /// `local`, our end of this connection, instead.
    pub(super) fn encode(&self, address: Address, local: Option<SocketAddr>, out: &mut Vec<u8>) {
        if let Some(text) = &self.announcement {
            out.extend(name_announcement(address, &format!("{ANNOUNCEMENT_PREFIX}{text}")));
        }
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

/// The application's announcement, if `frame` carries one.
pub(super) fn announcement_in<'a>(frame: &Frame<'a>) -> Option<&'a str> {
    let text = announced_name(frame)?.strip_prefix(ANNOUNCEMENT_PREFIX)?;
    (text.len() <= MAX_ANNOUNCEMENT_BYTES).then_some(text)
}
