//! A client that moves to the next node after a failure, and records for each request whether it was applied.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use redis_protocol::resp2::decode::decode;
use redis_protocol::resp2::types::OwnedFrame;

/// What a client knows about a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RequestOutcome {
    /// It was applied, with this reply.
    Done(OwnedFrame),
    /// It was not applied, and never will be.
    NotApplied,
    /// It may have been applied, or may be later.
    Unknown,
}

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

/// A client of a cluster.
pub(crate) struct Client {
    nodes: Vec<SocketAddr>,
    at: SocketAddr,
    connection: Option<Connection>,
}

impl Client {
    pub(crate) fn new(nodes: Vec<SocketAddr>, first: usize) -> Self {
        let at = nodes[first % nodes.len()];
        Self { nodes, at, connection: None }
    }

    /// Sends a request once.
    pub(crate) fn try_once(&mut self, words: &[&[u8]]) -> RequestOutcome {
        if self.connection.is_none() {
            self.connection = Connection::open(self.at).ok();
        }
        let Some(connection) = &mut self.connection else {
            self.try_next_node();
            return RequestOutcome::NotApplied;
        };
        match connection.call(words) {
            Ok(OwnedFrame::Error(error)) => self.failed(&error),
            Ok(reply) => RequestOutcome::Done(reply),
            // The request may have arrived before the connection broke.
            Err(_) => {
                self.try_next_node();
                RequestOutcome::Unknown
            }
        }
    }

    fn failed(&mut self, error: &str) -> RequestOutcome {
        let words: Vec<&str> = error.split(' ').collect();
        match words[..] {
            ["TRYAGAIN" | "CLUSTERDOWN", ..] => {
                self.try_next_node();
                RequestOutcome::NotApplied
            }
            _ if error.ends_with("outcome unknown") => RequestOutcome::Unknown,
            _ => panic!("an unexpected error: {error}"),
        }
    }

    /// Selects the next node for the next attempt.
    pub(crate) fn try_next_node(&mut self) {
        let here = self.nodes.iter().position(|node| *node == self.at).unwrap_or(0);
        self.at = self.nodes[(here + 1) % self.nodes.len()];
        self.connection = None;
        std::thread::sleep(Duration::from_millis(5));
    }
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

/// `INFO` of a node, if it runs.
pub(crate) fn info(address: SocketAddr) -> Option<Info> {
    let reply = Connection::open(address).ok()?.call(&[b"INFO"]).ok()?;
    let text = match reply {
        OwnedFrame::BulkString(text) => text,
        OwnedFrame::Error(error) if error.contains("has stopped") => return None,
        other => panic!("unexpected reply to INFO: {other:?}"),
    };
    let text = String::from_utf8(text).expect("INFO is text");
    let field = |name: &str| {
        let found = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        found.unwrap_or_else(|| panic!("INFO has no field {name}:\n{text}"))
    };
    let leader = field("leader").parse::<usize>().ok().map(|leader| leader - 1);
    let applied = field("applied_index").parse().expect("a number");
    let restored = field("snapshots_restored").parse().expect("a number");
    let is_upgraded = ["level", "state_version"]
        .iter()
        .all(|name| text.contains(&format!("\n{name}:")) && field(name) != "0");
    Some(Info { leader, applied, restored, digest: field("state_digest").to_owned(), is_upgraded })
}
