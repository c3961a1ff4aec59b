//! The first line of a connection between nodes. `network.rs` explains its purpose.

use std::io::{self, BufRead, Read, Write};
use std::net::SocketAddr;

/// Enough for any IPv6 address with a scope and a port.
const MAX_LINE_BYTES: u64 = 128;

pub(super) fn write(stream: &mut impl Write, own_address: SocketAddr) -> io::Result<()> {
    stream.write_all(format!("{own_address}\n").as_bytes())
}

/// Returns the sender's address, or `None` if the connection was closed before its first byte.
pub(super) fn read(stream: &mut impl BufRead) -> io::Result<Option<SocketAddr>> {
    let mut line = String::new();
    if stream.take(MAX_LINE_BYTES).read_line(&mut line)? == 0 {
        return Ok(None);
    }
    match line.strip_suffix('\n').map(str::parse) {
        Some(Ok(address)) => Ok(Some(address)),
        _ => Err(io::Error::other(format!("it began with {line:?}, and not with the address of a node"))),
    }
}
