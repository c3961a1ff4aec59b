//! Identifies the client whose rate limit a request counts against, by IP address or by name.

use core::net::{IpAddr, Ipv6Addr, SocketAddr};

use crate::driver::runtime::secret_hash;

use http::{HeaderMap, HeaderName};

/// By default, IPv6 addresses that share this many leading bits count as one client.
pub(super) const IPV6_PREFIX: u8 = 64;

/// The key of a client in a rate limiter. Its size is fixed, and it is valid only within one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientKey(Key);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Key {
    Address(IpAddr),
    Name([u64; 2]),
}

impl ClientKey {
    /// The key of an IPv4 address, or of the /64 of an IPv6 address, because one host usually owns all of that.
    #[must_use]
    pub fn address(address: IpAddr) -> Self {
        Self::network(address, IPV6_PREFIX)
    }

    /// The key of an IPv4 address, or of the first `ipv6_prefix` bits of an IPv6 address. From 128 on, that is the whole address.
    #[must_use]
    pub fn network(address: IpAddr, ipv6_prefix: u8) -> Self {
        let host_bits = u128::MAX.checked_shr(ipv6_prefix.into()).unwrap_or(0);
        // A dual-stack socket reports IPv4 clients as `::ffff:a.b.c.d`. Those all lie in one /64 and would
        // share a quota, so convert them back to IPv4.
        Self(Key::Address(match address.to_canonical() {
            // The same goes for IPv4 clients behind a NAT64 translator, which appear under the prefix
            // `64:ff9b::/96` (RFC 6052).
            IpAddr::V6(address) if address.segments()[..6] == [0x64, 0xff9b, 0, 0, 0, 0] => {
                let [.., a, b, c, d] = address.octets();
                [a, b, c, d].into()
            }
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & !host_bits).into(),
            address @ IpAddr::V4(_) => address,
        }))
    }

    /// The key of a user or an API key: a hash of 128 bits with a secret seed. Authenticate the name first, or a client
    /// can invent names to get new quotas and to fill the limiter.
    #[must_use]
    pub fn name(name: impl AsRef<[u8]>) -> Self {
        Self(Key::Name([0_u8, 1].map(|half| secret_hash((half, name.as_ref())))))
    }
}

/// The address of the client behind proxies: the nearest hop in `header`, usually `X-Forwarded-For`, that is no proxy.
///
/// Each proxy appends its peer, so all that lies further left is the client's own text.
/// An entry that is no address ends the search at the proxy that wrote it.
pub fn forwarded_for(
    peer: IpAddr,
    headers: &HeaderMap,
    header: &HeaderName,
    is_proxy: impl Fn(IpAddr) -> bool,
) -> IpAddr {
    let lines = headers.get_all(header).iter().rev();
    let mut hops = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b',')).map(parse_hop);
    let mut client = peer.to_canonical();
    while is_proxy(client)
        && let Some(Some(hop)) = hops.next()
    {
        client = hop.to_canonical();
    }
    client
}

fn parse_hop(bytes: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(bytes).ok()?.trim();
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    bare.parse().or_else(|_| text.parse().map(|with_port: SocketAddr| with_port.ip())).ok()
}
