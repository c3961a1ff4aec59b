//! The messages between a command and a running node. Each is a line of JSON, and a connection carries one request.
//!
//! During an upgrade, a newer command may talk to an older node. So any field that is added needs a default.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::path::Path;
use std::time::Duration;

use quorate::id::NodeId;
use quorate::raft::MemberChange;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::Error;
use crate::error::cannot;
use crate::report::Report;
use crate::socket::{self, Stream};

/// How long the command or the node waits for the other to send or read something before it gives up.
pub(crate) const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);
const LINE_BYTES_MAX: u64 = 1 << 20;

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    Status,
    Change(Vec<MemberChange>),
    Backup,
    /// An [`Operated::Request`](crate::Operated::Request).
    Own(serde_json::Value),
    Lead(NodeId),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Response {
    /// The node's health, as `text` for people and as a structured `report` for programs.
    Status {
        text: String,
        report: Box<Report>,
    },
    /// Announces a chunk of a backup: this many raw bytes follow the line. An empty chunk is a keep-alive.
    Bytes(u64),
    Done,
    /// The request had no effect, and may succeed later at this node.
    Busy(String),
    Failed(String),
    /// An [`Operated::Answer`](crate::Operated::Answer).
    Own(serde_json::Value),
}

pub(crate) fn send(mut stream: &Stream, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    stream.write_all(&line)
}

pub(crate) fn receive<T: DeserializeOwned>(reader: &mut impl BufRead) -> io::Result<T> {
    let mut line = Vec::new();
    match reader.take(LINE_BYTES_MAX).read_until(b'\n', &mut line) {
        Ok(0) => Err(io::Error::new(ErrorKind::UnexpectedEof, "it has closed the connection")),
        Ok(_) => Ok(serde_json::from_slice(&line)?),
        Err(error) if error.kind() == ErrorKind::WouldBlock => {
            Err(io::Error::new(ErrorKind::TimedOut, "it is silent, so it may be paused or overloaded"))
        }
        Err(error) => Err(error),
    }
}

/// The command's end of a connection on which it has sent a request and is reading the responses.
pub(crate) struct Call(pub(crate) BufReader<Stream>);

impl Call {
    pub(crate) fn start(directory: &Path, request: &Request, timeout: Duration) -> Result<Self, Error> {
        let started = socket::connect(directory).and_then(|stream| {
            stream.set_read_timeout(Some(timeout))?;
            send(&stream, request)?;
            Ok(Self(BufReader::new(stream)))
        });
        started.map_err(|error| match error.kind() {
            ErrorKind::NotFound | ErrorKind::ConnectionRefused => Error::NotRunning(directory.to_owned()),
            ErrorKind::PermissionDenied => Error::Refused(format!(
                "only the user of the node in {} may operate it: run this command as that user",
                directory.display()
            )),
            _ => Error::Io(format!("reach the node in {}", directory.display()), error),
        })
    }

    /// Reads the node's next response, and turns `Response::Failed` into an error.
    pub(crate) fn response(&mut self) -> Result<Response, Error> {
        match receive(&mut self.0).map_err(cannot("read the node's response"))? {
            Response::Failed(reason) => Err(Error::Refused(reason)),
            response => Ok(response),
        }
    }
}

pub(crate) fn unexpected() -> Error {
    Error::Refused(
        "the node's response does not fit the request: use the program that the node runs".to_owned(),
    )
}
