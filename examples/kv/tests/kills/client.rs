//! A client of one node.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use redis_protocol::resp2::decode::decode;
use redis_protocol::resp2::types::OwnedFrame;

/// One connection.
pub(crate) struct Connection {
    pub(crate) stream: TcpStream,
    buffer: Vec<u8>,
}

impl Connection {
    pub(crate) fn open(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, Duration::from_secs(5))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Duration::from_secs(20)))?;
        Ok(Self { stream, buffer: Vec::new() })
    }

    pub(crate) fn send(&mut self, words: &[&[u8]]) -> io::Result<()> {
        self.stream.write_all(&request(words))
    }

    /// The next reply.
    pub(crate) fn reply(&mut self) -> io::Result<OwnedFrame> {
        loop {
            let decoded = decode(&self.buffer).map_err(|error| io::Error::other(error.to_string()))?;
            if let Some((reply, length)) = decoded {
                self.buffer.drain(..length);
                return Ok(reply);
            }
            let mut chunk = [0; 16 << 10];
            match self.stream.read(&mut chunk)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                read => self.buffer.extend_from_slice(&chunk[..read]),
            }
        }
    }

    pub(crate) fn call(&mut self, words: &[&[u8]]) -> io::Result<OwnedFrame> {
        self.send(words)?;
        self.reply()
    }

    /// Whether the server has closed the connection, and all replies were read.
    pub(crate) fn is_closed(&mut self) -> bool {
        self.buffer.is_empty() && matches!(self.stream.read(&mut [0; 1]), Ok(0))
    }
}

/// The bytes of a request.
pub(crate) fn request(words: &[&[u8]]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        bytes.extend_from_slice(word);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}

/// The reply to `INFO`.
#[derive(Clone, Debug)]
pub(crate) struct Info {
    /// The leader, numbered from 0.
    pub(crate) leader: Option<usize>,
    pub(crate) applied: u64,
    /// The number of snapshots that the node has restored since its start.
    pub(crate) restored: u64,
    pub(crate) digest: String,
    /// Whether the cluster has left level 0 and version 0, those of the first release.
    pub(crate) is_upgraded: bool,
}

/// The lines of `INFO`, by name.
pub(crate) type Fields = BTreeMap<String, String>;

/// `INFO` of a node, if it runs.
pub(crate) fn fields(address: SocketAddr) -> Option<Fields> {
    sections(address, "default")
}

/// The master of each slot, if `CLUSTER SLOTS` names one for all of them.
pub(crate) fn masters(address: SocketAddr) -> Option<Vec<SocketAddr>> {
    use OwnedFrame::{Array, Integer};
    let Array(ranges) = Connection::open(address).ok()?.call(&[b"CLUSTER", b"SLOTS"]).ok()? else {
        return None;
    };
    let mut masters = Vec::new();
    for range in ranges {
        let Array(range) = range else { return None };
        let [Integer(first), Integer(last), Array(master), ..] = &range[..] else { return None };
        let Integer(port) = master[1] else { return None };
        assert_eq!(usize::try_from(*first), Ok(masters.len()), "the ranges ascend without a gap");
        masters.resize(usize::try_from(last + 1).ok()?, SocketAddr::new(address.ip(), port.try_into().ok()?));
    }
    (masters.len() == 16_384).then_some(masters)
}

/// One section of `INFO`, if the node runs.
pub(crate) fn sections(address: SocketAddr, name: &str) -> Option<Fields> {
    let OwnedFrame::BulkString(text) =
        Connection::open(address).ok()?.call(&[b"INFO", name.as_bytes()]).ok()?
    else {
        return None;
    };
    let text = String::from_utf8(text).expect("INFO is text");
    let lines = text.lines().filter_map(|line| line.split_once(':'));
    Some(lines.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}

/// A summary of [`fields`].
pub(crate) fn info(address: SocketAddr) -> Option<Info> {
    let fields = fields(address)?;
    let number = |name: &str| fields[name].parse::<u64>().expect("a number");
    Some(Info {
        leader: fields["leader"].parse::<usize>().ok().map(|leader| leader - 1),
        applied: number("applied_index"),
        restored: number("snapshots_restored"),
        digest: fields.get("state_digest")?.clone(),
        is_upgraded: number("level") > 0 && number("state_version") > 0,
    })
}
