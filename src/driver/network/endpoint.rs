//! The address of a node: a host name or an IP address, and a port.

use core::fmt;
use core::str::FromStr;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};

/// DNS's length limits for a whole name, and for one label (a part between dots).
const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// A host name or an IP address, and a port: `db1:7100`, `10.0.0.1:7100` or `[::1]:7100`.
///
/// Parsing resolves nothing. A node resolves a name each time that it connects, with its [`Resolver`](crate::driver::Resolver).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Endpoint(Form);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Form {
    Socket(SocketAddr),
    /// The name is in lower case, so that equal names compare equal.
    Name(Box<str>, u16),
}

impl Endpoint {
    /// The host name, or the IP address without brackets.
    #[must_use]
    pub fn host(&self) -> String {
        match &self.0 {
            Form::Socket(socket) => socket.ip().to_string(),
            Form::Name(name, _) => name.to_string(),
        }
    }

    /// The port.
    #[must_use]
    pub const fn port(&self) -> u16 {
        match &self.0 {
            Form::Socket(socket) => socket.port(),
            Form::Name(_, port) => *port,
        }
    }

    /// The IP address and the port; `None` for a host name.
    #[must_use]
    pub const fn socket(&self) -> Option<SocketAddr> {
        match &self.0 {
            Form::Socket(socket) => Some(*socket),
            Form::Name(..) => None,
        }
    }

    /// Whether the host is `0.0.0.0` or `::`. A node can listen there, but other machines cannot connect to it.
    #[must_use]
    pub fn is_wildcard(&self) -> bool {
        self.socket().is_some_and(|socket| socket.ip().to_canonical().is_unspecified())
    }
}

impl From<SocketAddr> for Endpoint {
    fn from(socket: SocketAddr) -> Self {
        Self(Form::Socket(socket))
    }
}

impl FromStr for Endpoint {
    type Err = InvalidEndpoint;

    fn from_str(text: &str) -> Result<Self, InvalidEndpoint> {
        if let Ok(socket) = text.parse() {
            return Ok(Self(Form::Socket(socket)));
        }
        let invalid = |problem| InvalidEndpoint { text: text.to_owned(), problem };
        if text.contains("://") {
            return Err(invalid("is a URL: write only HOST:PORT"));
        }
        let parts = text.rsplit_once(':').filter(|_| !text.ends_with(']'));
        let (host, port) = parts.ok_or_else(|| invalid("has no port: write HOST:PORT, such as db1:7100"))?;
        if host.contains(':') && !host.starts_with('[') {
            return Err(invalid("has several colons: write an IPv6 address as [::1]:7100"));
        }
        let port = port.parse().ok().filter(|port| *port != 0);
        let port = port.ok_or_else(|| invalid("has an invalid port: use a number from 1 to 65535"))?;
        if !is_host_name(host) {
            return Err(invalid(
                "has an invalid host: use an IP address, or a name of letters, digits, `-`, `_` and dots",
            ));
        }
        Ok(Self(Form::Name(host.to_ascii_lowercase().into(), port)))
    }
}

fn is_host_name(host: &str) -> bool {
    let name = host.strip_suffix('.').unwrap_or(host);
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    // Reject a name whose last label is numeric. The system's resolver would interpret a typo such as
    // `10.0.1` or `0` as an abbreviated IP address.
    let ends_in_number = name.rsplit('.').take(1).flat_map(str::bytes).all(|byte| byte.is_ascii_digit());
    name.len() <= NAME_BYTES_MAX && name.split('.').all(is_label) && !ends_in_number
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Form::Socket(socket) => socket.fmt(f),
            Form::Name(name, port) => f.pad(&format!("{name}:{port}")),
        }
    }
}

/// Resolves a name with the system's resolver, which blocks.
impl ToSocketAddrs for Endpoint {
    type Iter = std::vec::IntoIter<SocketAddr>;

    fn to_socket_addrs(&self) -> io::Result<Self::Iter> {
        match &self.0 {
            Form::Socket(socket) => Ok(vec![*socket].into_iter()),
            Form::Name(name, port) => crate::driver::runtime::socket::look_up(name, *port),
        }
    }
}

/// A text is not an [`Endpoint`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} {problem}")]
pub struct InvalidEndpoint {
    text: String,
    problem: &'static str,
}
