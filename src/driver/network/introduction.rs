//! The first frames on a connection, which tell the peer where it can reach this node.

use std::net::SocketAddr;

use super::endpoint::Endpoint;
use super::options::Options;
use crate::internal::wire::{announced_name, name_announcement};
use crate::wire::frame::{self, Address, Frame};

/// An [announcement](Options::announce) travels as a host name with this prefix. No host name contains a space, so a release without
/// announcements ignores the frame.
const ANNOUNCEMENT_PREFIX: char = ' ';
pub(super) const MAX_ANNOUNCEMENT_BYTES: usize = 512;

/// The addresses with which a node introduces itself.
#[derive(Clone)]
pub(super) struct Introduction {
    name: Option<Endpoint>,
    /// It may be a wildcard. Beside a name, it serves peers of a release without host names.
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

    /// Appends the frames for a connection from the address `local`, which takes the place of a wildcard.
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

/// The text of the application that `frame` announces.
pub(super) fn announcement_in<'a>(frame: &Frame<'a>) -> Option<&'a str> {
    let text = announced_name(frame)?.strip_prefix(ANNOUNCEMENT_PREFIX)?;
    (text.len() <= MAX_ANNOUNCEMENT_BYTES).then_some(text)
}
